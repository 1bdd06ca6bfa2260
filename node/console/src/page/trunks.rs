//! The trunks page: state, statistics and anomalies.

use holdline_api as api;
use holdline_api::{CompareParams, StatsParams, StatsView, TrunkView};
use maud::{Markup, html};

use super::stats;
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::{Form, Resource};
use crate::text::{dash, given, grouped, with_query};
use crate::widget::{Tone, badge, card, failure, heading, notice, render, table};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let is_tenant = user.identity.tenant.is_some();
    let (by, side) = if is_tenant { ("trunk_in", "from") } else { ("trunk", "to") };
    let hour = StatsParams { by: given(by), limit: Some(1000), ..StatsParams::default() };
    let (trunks, stats, compared) = tokio::join!(
        user.read(api::list_trunks()),
        user.read(api::show_stats(&hour)),
        user.part(api::compare_stats(&CompareParams::default())),
    );
    let of = |name: &str| {
        let mut rows = stats.as_ref().ok()?.rows.iter();
        rows.find(|it| {
            [&it.subject.trunk, &it.subject.trunk_in].iter().any(|it| it.as_deref() == Some(name))
        })
    };
    let columns = format!("Trunk|State|>Latency|>Active|{}|", stats::COLUMNS);
    let list = render(&trunks, |trunks| {
        table(
            &columns,
            NONE,
            &html! { @for trunk in &trunks.items {
                @let action = if trunk.state == "disabled" { ConsoleAction::EnableTrunk } else { ConsoleAction::DisableTrunk };
                tr id={ "trunk-" (trunk.name) } {
                    th {
                        @if is_tenant { (trunk.name) } @else { (link(trunk)) }
                        small { (trunk.address) }
                    }
                    td { (state(trunk)) @if let Some(why) = trunk.unusable_cause.as_ref().or(trunk.lookup_error.as_ref()) { small.wrap { (why) } } (registrations(trunk)) }
                    (load(trunk))
                    (stats::cells(of(&trunk.name).map(|it| &it.stats)))
                    td.num { (EDIT.button(user, "Edit", &trunk.name)) " " (action(trunk.name.clone()).button(user)) }
                }
            } },
        )
    });
    html! {
        (heading("Trunks", &EDIT.button(user, "Add a trunk", "")))
        @if let Err(problem) = &stats { (failure(problem)) }
        @if let Ok(StatsView { incomplete: Some(why), .. }) = &stats { (notice(Tone::Warn, why, "")) }
        @if let Some(compared) = &compared { (render(compared, |it| html! {
            @for broken in it.anomalies.iter().take(8) { (notice(Tone::Warn, &broken.summary, "holdline stats compare")) }
        })) }
        div #trunks {
            (card(&format!("Trunks, with calls {side} them in the last hour"), &format!("stats --by {by} --since 1h"), &list))
        }
        p { a href="#/stats?by=trunk_in" { "Statistics for inbound calls" } }
    }
}

/// Renders up to eight trunks, unhealthy ones first.
pub(super) fn summary(trunks: &[TrunkView]) -> Markup {
    let mut first: Vec<_> = trunks.iter().collect();
    first.sort_by_key(|it| std::cmp::Reverse(status(it).0));
    first.truncate(8);
    html! {
        (table("Trunk|State|>Latency|>Active calls", NONE, &html! { @for trunk in &first {
            tr { th { (link(trunk)) } td { (state(trunk)) } (load(trunk)) }
        } }))
        @if first.len() < trunks.len() { a.more href="#/trunks" { "All " (trunks.len()) } }
    }
}

fn registrations(trunk: &TrunkView) -> Markup {
    html! { @for it in &trunk.registrations {
        small.wrap { (it.summary()) @if let Some(why) = &it.failure { ": " (why) } }
    } }
}

fn link(trunk: &TrunkView) -> Markup {
    html! { a href=(with_query("#/stats", &[("trunk", &trunk.name)])) { (trunk.name) } }
}

fn load(trunk: &TrunkView) -> Markup {
    html! {
        td.num { (dash(trunk.latency_ms.map(|ms| format!("{ms} ms")))) }
        td.num { (grouped(trunk.calls)) }
    }
}

fn state(trunk: &TrunkView) -> Markup {
    let (tone, word) = status(trunk);
    badge(tone, word)
}

fn status(trunk: &TrunkView) -> (Tone, &str) {
    match (&*trunk.state, &*trunk.reachability) {
        (state @ ("down" | "unusable"), _) => (Tone::Bad, state),
        ("up", _) if trunk.registrations.iter().any(|it| it.state == "failed") => {
            (Tone::Bad, "not registered")
        }
        ("up", "reachable") => (Tone::Good, "up"),
        ("up", other) | (other, _) => (Tone::Warn, other),
    }
}

const EDIT: Form = Form::Resource(Resource::Trunk);
const NONE: &str = "No trunks are configured.";
