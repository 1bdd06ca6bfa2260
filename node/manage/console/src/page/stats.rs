//! The statistics page, grouped by trunk, tenant, destination or PoP.

use holdline_api as api;
use holdline_api::{Grid, RejectedCallsView, StatsParams, StatsView};
use maud::{Html, html};

use super::trends::Trends;
use super::{PageQuery, chart};
use crate::client::ConsoleUser;
use crate::list::{self, List};
use crate::search::CallSearch;
use crate::text::{dash, duration, given, grouped, with_options};
use crate::widget::{Tone, card, notice, render, select, tile};

/// The values of `by` with their labels. A tenant gets only the first two, because it must not learn
/// which carriers its calls use.
const GROUPINGS: &[(&str, &str)] = &[
    ("destination", "Destination"),
    ("trunk_in", "Inbound trunk"),
    ("trunk", "Outbound trunk"),
    ("tenant", "Tenant"),
    ("pop", "PoP"),
];

/// The selectable periods: the API's value, the label, and the chart's step.
const PERIODS: [(&str, &str, &str); 3] =
    [("1h", "hour", "minute"), ("24h", "day", "hour"), ("30d", "30 days", "day")];

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let groupings = if user.identity.tenant.is_some() { &GROUPINGS[..2] } else { GROUPINGS };
    let grouping = groupings.iter().find(|(by, _)| *by == query.by);
    let (by, label) = *grouping.unwrap_or(&GROUPINGS[0]);
    let period = PERIODS.iter().find(|(since, ..)| *since == query.since);
    let (since, period, step) = *period.unwrap_or(&PERIODS[0]);
    let filter = StatsParams {
        since: given(since),
        tenant: given(&query.tenant),
        trunk: given(&query.trunk),
        ..Default::default()
    };
    let total = api::show_stats(&filter).query(&[("step", step)]);
    let rows = api::show_stats(&StatsParams { by: given(by), ..filter });
    let trends = Trends { tenant: &query.tenant, trunk: &query.trunk, since, step };
    let (total, rows, graphs) =
        tokio::join!(user.read(total), user.read(rows), trends.graphs(user));
    let rows = render(&rows, |stats| groups(user, stats, label));
    let filters = [("since", since), ("tenant", &*query.tenant), ("trunk", &*query.trunk)];
    let over_time = with_options(&format!("stats --step {step}"), &filters);
    let in_groups = with_options(&format!("stats --by {by}"), &filters);
    html! {
        form.filter data-submit="filter" data-page="stats" data-keep {
            (select("Group by", "by", by, groupings))
            (select("Last", "since", since, &PERIODS.map(|(since, label, _)| (since, label))))
            @if user.identity.tenant.is_none() {
                label { "Tenant" input name="tenant" value=(query.tenant); }
                label { "Outbound trunk" input name="trunk" value=(query.trunk); }
            }
            button.primary { "Show" }
        }
        (render(&total, |stats| html! {
            (tiles(stats, &format!("in the last {period}")))
            (card(&format!("Calls per {step}"), &over_time, &chart::attempts(&stats.total.series)))
            div #concurrent { (card(&format!("Concurrent calls, peak per {step}"), "", &chart::concurrent_calls(&stats.total.series))) }
            (graphs)
            @if !stats.rejections.is_empty() { div #rejections { (card("Rejected calls", "", &rejections(user, stats))) } }
        }))
        (card(&format!("By {}", label.to_lowercase()), &in_groups, &rows))
    }
}

fn groups(user: &ConsoleUser, stats: &StatsView, label: &str) -> Html {
    let mut columns = vec!["Name", "Active", "Minutes", "SEER", "ISA", "MOS", "Loss"];
    columns.extend(["Attempts", "ASR", "NER", "ACD", "PDD p95", "Failures"]);
    let mut grid = Grid::wide(&stats.rows).only(&columns);
    grid.columns[0] = label.to_owned();
    html! {
        (list::grid(&grid, user.now(), "No calls in this period."))
        @if stats.omitted > 0 { p.more.muted { "And " (stats.omitted) " more with fewer attempts." } }
    }
}

fn rejections(user: &ConsoleUser, stats: &StatsView) -> Html {
    let calls_url = |rejected: &RejectedCallsView| {
        let search = CallSearch {
            tenant: rejected.tenant.to_string(),
            trunk: rejected.trunk_in.to_string(),
            status: rejected.status.to_string(),
            from: stats.from.to_string(),
            ..CallSearch::default()
        };
        format!("#/calls?{}", search.query())
    };
    let mut list = List::new(&stats.rejections, user.now());
    if user.identity.may(&api::list_cdrs::ENDPOINT) {
        list = list.link("Reason", calls_url);
    }
    list.render_or("None.")
}

pub(super) fn tiles(stats: &StatsView, period: &str) -> Html {
    let total = &stats.total;
    let all = &stats.total.stats;
    let peak = |peak: Option<u32>| format!("peak {}", dash(peak.map(|peak| grouped(peak.into()))));
    html! {
        @if let Some(why) = &stats.incomplete { (notice(Tone::Warn, why, "")) }
        dl.tiles {
            (tile("Active calls", grouped(total.active_calls), peak(all.calls_peak)))
            (tile("CPS", dash(total.current_cps.map(|cps| format!("{cps:.1}"))), peak(all.cps_peak)))
            (tile("Attempts", grouped(all.attempts), period))
            (tile("ASR", percent(all.asr_percent), format!("NER {}", percent(all.ner_percent))))
            (tile("ACD", dash(all.acd_ms.map(duration)), format!("{} minutes", grouped(all.duration_ms / 60_000))))
            (tile("PDD, median", delay(all.pdd_p50_ms), format!("p95 {}", delay(all.pdd_p95_ms))))
            @if let Some(mos) = all.mos { (tile("MOS", format!("{mos:.1}"), format!("{} packet loss", percent(all.loss_percent)))) }
            @if !all.stir_results.is_empty() {
                @let verified = all.stir_results.iter().map(|counted| counted.count).sum();
                @let results: Vec<_> = all.stir_results.iter().map(|counted| format!("{} {}", counted.result, grouped(counted.count))).collect();
                (tile("STIR/SHAKEN checks", grouped(verified), results.join(", ")))
            }
        }
    }
}

fn percent(ratio: Option<f64>) -> String {
    dash(ratio.map(|ratio| format!("{ratio:.1} %")))
}

fn delay(ms: Option<u64>) -> String {
    dash(ms.map(|ms| format!("{} ms", grouped(ms))))
}
