//! Trunks: whether calls are sent to them, their figures, and those that have broken away.

use holdline_admin::view::{PageView, StatsComparisonView, StatsView, TrunkView};
use maud::{Markup, html};

use super::figures;
use crate::action::ConsoleAction;
use crate::client::Visitor;
use crate::text::{dash, grouped, with_query};
use crate::widget::{Tone, badge, card, failure, notice, shown, table};

pub(super) async fn page(visitor: &Visitor) -> Markup {
    let is_tenant = visitor.identity.tenant.is_some();
    let (by, side) = if is_tenant { ("trunk_in", "from") } else { ("trunk", "to") };
    let path = format!("/v1/stats?by={by}&since=1h&limit=1000");
    let (trunks, stats, compared) = tokio::join!(
        visitor.read::<PageView<TrunkView>>("/v1/trunks"),
        visitor.read::<StatsView>(&path),
        visitor.part::<StatsComparisonView>("/v1/stats/compare"),
    );
    let of = |name: &str| {
        let mut rows = stats.as_ref().ok()?.rows.iter();
        rows.find(|it| {
            [&it.subject.trunk, &it.subject.trunk_in].iter().any(|it| it.as_deref() == Some(name))
        })
    };
    let columns = format!("Trunk|State|>Latency|>Up|{}|", figures::COLUMNS);
    let list = shown(&trunks, |trunks| {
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
                    td { (state(trunk)) @if let Some(why) = &trunk.lookup_error { small.wrap { (why) } } }
                    (load(trunk))
                    (figures::cells(of(&trunk.name).map(|it| &it.stats)))
                    td.num { (action(trunk.name.clone()).button(visitor)) }
                }
            } },
        )
    });
    html! {
        @if let Err(problem) = &stats { (failure(problem)) }
        @if let Ok(StatsView { incomplete: Some(why), .. }) = &stats { (notice(Tone::Warn, why, "")) }
        @if let Some(compared) = &compared { (shown(compared, |it| html! {
            @for broken in it.anomalies.iter().take(8) { (notice(Tone::Warn, &broken.summary, "holdline stats compare")) }
        })) }
        div #trunks {
            (card(&format!("Trunks, and the last hour's calls {side} them"), &format!("stats --by {by} --since 1h"), &list))
        }
        p { a href="#/figures?by=trunk_in" { "Figures of the calls that come from them" } }
    }
}

/// Those that are not well first.
pub(super) fn summary(trunks: &[TrunkView]) -> Markup {
    let mut first: Vec<_> = trunks.iter().collect();
    first.sort_by_key(|it| std::cmp::Reverse(standing(it).0));
    first.truncate(8);
    html! {
        (table("Trunk|State|>Latency|>Calls to it", NONE, &html! { @for trunk in &first {
            tr { th { (link(trunk)) } td { (state(trunk)) } (load(trunk)) }
        } }))
        @if first.len() < trunks.len() { a.more href="#/trunks" { "All " (trunks.len()) } }
    }
}

fn link(trunk: &TrunkView) -> Markup {
    html! { a href=(with_query("#/figures", &[("trunk", &trunk.name)])) { (trunk.name) } }
}

fn load(trunk: &TrunkView) -> Markup {
    html! {
        td.num { (dash(trunk.latency_ms.map(|ms| format!("{ms} ms")))) }
        td.num { (grouped(trunk.calls)) }
    }
}

fn state(trunk: &TrunkView) -> Markup {
    let (tone, word) = standing(trunk);
    badge(tone, word)
}

fn standing(trunk: &TrunkView) -> (Tone, &str) {
    match (&*trunk.state, &*trunk.reachability) {
        ("down", _) => (Tone::Bad, "down"),
        ("up", _) if trunk.lookup_error.is_some() => (Tone::Bad, "not resolved"),
        ("up", "reachable") => (Tone::Good, "up"),
        ("up", other) | (other, _) => (Tone::Warn, other),
    }
}

const NONE: &str = "No trunk is configured.";
