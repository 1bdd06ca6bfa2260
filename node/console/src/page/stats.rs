//! The statistics page, grouped by trunk, tenant, destination or PoP.

use holdline_api as api;
use holdline_api::{CallStatsView, StatsParams, StatsView};
use maud::{Markup, html};

use super::trends::Trends;
use super::{PageQuery, chart};
use crate::client::ConsoleUser;
use crate::search::CallSearch;
use crate::text::{dash, duration, given, grouped, with_options};
use crate::widget::{Tone, card, notice, render, select, table, tile};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Markup {
    // A tenant must not learn which carriers its calls use.
    let groupings = &GROUPINGS[..if user.identity.tenant.is_some() { 2 } else { GROUPINGS.len() }];
    let (by, column) = *groupings.iter().find(|it| it.0 == query.by).unwrap_or(&GROUPINGS[0]);
    let (since, period, step) =
        *PERIODS.iter().find(|it| it.0 == query.since).unwrap_or(&PERIODS[0]);
    let [over_time, in_rows] = [("step", step), ("by", by)]
        .map(|it| [it, ("since", since), ("tenant", &*query.tenant), ("trunk", &*query.trunk)]);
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
    let rows = render(&rows, |stats| {
        html! {
            (table(&format!("{column}|>Active|>Minutes|>SEER|>ISA|>MOS|>Loss|{COLUMNS}"), "No calls in this period.", &html! {
                @for row in &stats.rows { tr {
                    th { (row.subject.name) }
                    td.num { (grouped(row.active_calls)) }
                    td.num { (format!("{:.1}", row.stats.minutes)) }
                    td.num { (percent(row.stats.seer_percent)) }
                    td.num { (percent(row.stats.isa_percent)) }
                    td.num { (dash(row.stats.mos.map(|it| format!("{it:.1}")))) }
                    td.num { (percent(row.stats.loss_percent)) }
                    (cells(Some(&row.stats)))
                } }
            }))
            @if stats.omitted > 0 { p.more.muted { "And " (stats.omitted) " more with fewer attempts." } }
        }
    });
    html! {
        form.filter data-submit="filter" data-page="stats" data-keep {
            (select("Group by", "by", by, groupings))
            (select("Last", "since", since, &PERIODS.map(|it| (it.0, it.1))))
            @if user.identity.tenant.is_none() {
                label { "Tenant" input name="tenant" value=(query.tenant); }
                label { "Outbound trunk" input name="trunk" value=(query.trunk); }
            }
            button.primary { "Show" }
        }
        (render(&total, |stats| html! {
            (tiles(stats, &format!("in the last {period}")))
            (card(&format!("Calls per {step}"), &with_options("stats", &over_time), &chart::attempts(&stats.total.series)))
            (graphs)
            @if !stats.rejections.is_empty() { div #rejections { (card("Rejected calls", "", &rejections(user, stats))) } }
        }))
        (card(&format!("By {}", column.to_lowercase()), &with_options("stats", &in_rows), &rows))
    }
}

fn rejections(user: &ConsoleUser, stats: &StatsView) -> Markup {
    let rows = html! { @for it in &stats.rejections { tr {
        @let search = CallSearch {
            tenant: it.tenant.clone(),
            trunk: it.trunk_in.clone(),
            status: it.status.to_string(),
            from: stats.from.to_string(),
            ..CallSearch::default()
        };
        @let reason = it.reason.replace('_', " ");
        th { @if user.identity.may(&api::list_cdrs::ENDPOINT) { a href={ "#/calls?" (search.query()) } { (reason) } } @else { (reason) } }
        td.num { (grouped(it.count)) }
        td { (it.status) }
        td { (it.tenant) }
        td { (it.trunk_in) }
    } } };
    table("Reason|>Calls|Status|Tenant|Inbound trunk", "None.", &rows)
}

pub(super) fn tiles(stats: &StatsView, period: &str) -> Markup {
    let (total, all) = (&stats.total, &stats.total.stats);
    let peak = |peak: Option<u32>| format!("peak {}", dash(peak.map(|it| grouped(it.into()))));
    html! {
        @if let Some(why) = &stats.incomplete { (notice(Tone::Warn, why, "")) }
        dl.tiles {
            (tile("Active calls", &grouped(total.active_calls), &peak(all.calls_peak)))
            (tile("CPS", &dash(total.current_cps.map(|it| format!("{it:.1}"))), &peak(all.cps_peak)))
            (tile("Attempts", &grouped(all.attempts), period))
            (tile("ASR", &percent(all.asr_percent), &format!("NER {}", percent(all.ner_percent))))
            (tile("ACD", &dash(all.acd_ms.map(duration)), &format!("{} minutes", grouped(all.duration_ms / 60_000))))
            (tile("PDD, median", &delay(all.pdd_p50_ms), &format!("p95 {}", delay(all.pdd_p95_ms))))
            @if let Some(mos) = all.mos { (tile("MOS", &format!("{mos:.1}"), &format!("{} packet loss", percent(all.loss_percent)))) }
            @if !all.stir_results.is_empty() {
                @let verified = all.stir_results.iter().map(|it| it.count).sum();
                @let results: Vec<_> = all.stir_results.iter().map(|it| format!("{} {}", it.result, grouped(it.count))).collect();
                (tile("STIR/SHAKEN checks", &grouped(verified), &results.join(", ")))
            }
        }
    }
}

/// Renders the cells for [`COLUMNS`].
pub(super) fn cells(stats: Option<&CallStatsView>) -> Markup {
    let Some(it) = stats else {
        return html! { @for _ in 0..5 { td.num.muted { "–" } } td {} };
    };
    html! {
        td.num { (grouped(it.attempts)) }
        td.num { (percent(it.asr_percent)) }
        td.num { (percent(it.ner_percent)) }
        td.num { (dash(it.acd_ms.map(duration))) }
        td.num { (delay(it.pdd_p95_ms)) }
        td { @for failure in it.statuses.iter().filter(|it| it.status >= 300).take(3) {
            span.tag { b { (failure.status) } " × " (grouped(failure.count)) } " "
        } }
    }
}

fn percent(ratio: Option<f64>) -> String {
    dash(ratio.map(|it| format!("{it:.1} %")))
}

fn delay(ms: Option<u64>) -> String {
    dash(ms.map(|it| format!("{} ms", grouped(it))))
}

pub(super) const COLUMNS: &str = ">Attempts|>ASR|>NER|>ACD|>PDD p95|Top failures";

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
