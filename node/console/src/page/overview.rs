//! The overview: is everything well, and if not, what now. It reads no personal data, so it may stay on a wall.

use holdline_admin::Problem;
use holdline_admin::health::HealthStatus;
use holdline_admin::view::{AlarmsView, ClusterHealthView, PageView, StatsView, TrunkView};
use maud::{Markup, html};

use super::{alarms, chart, cluster, figures, trunks};
use crate::client::Visitor;
use crate::text::counted;
use crate::widget::{Tone, card, failure, notice, shown};

pub(super) async fn page(visitor: &Visitor) -> Markup {
    let (health, alarms, stats, trunks) = tokio::join!(
        visitor.read::<ClusterHealthView>("/v1/cluster/health"),
        visitor.read::<AlarmsView>("/v1/alarms"),
        visitor.read::<StatsView>("/v1/stats?since=1h&step=minute"),
        visitor.read::<PageView<TrunkView>>("/v1/trunks"),
    );
    shown(&health, |health| {
        html! {
            (verdict(health, &alarms, trunks.as_ref().map_or(&[], |it| &it.items)))
            (shown(&stats, |stats| html! {
                (figures::tiles(stats, "in the last hour"))
                (card("Calls per minute", "stats --since 1h", &chart::attempts(&stats.total.series)))
            }))
            div.columns {
                (card("Nodes", "status", &cluster::summary(health)))
                (card("Trunks", "trunk list", &shown(&trunks, |it| trunks::summary(&it.items))))
            }
        }
    })
}

/// Alarms begin only after a while, so the health of this moment counts, too.
fn verdict(
    health: &ClusterHealthView,
    alarms: &Result<AlarmsView, Problem>,
    trunks: &[TrunkView],
) -> Markup {
    let raised = alarms.as_ref().map_or(&[][..], |it| &it.items);
    let reasons =
        health.reasons.iter().map(|it| (tone(it.status), it.detail.clone(), &*it.next_step));
    let mut findings: Vec<_> = reasons.collect();
    // Without a majority, alarms only repeat what health says.
    let is_cut_off = health.reasons.iter().any(|it| it.code == "no_quorum");
    for alarm in raised.iter().filter(|_| !is_cut_off) {
        findings.retain(|(_, what, _)| *what != alarm.cause);
        findings.push((alarms::tone(alarm), alarm.cause.clone(), &alarm.next_step));
    }
    for trunk in trunks.iter().filter(|it| it.state == "down") {
        if !raised.iter().any(|alarm| alarm.subject == trunk.name) {
            let what = format!("trunk {} fails, and gets no calls", trunk.name);
            findings.push((Tone::Warn, what, "look at its answers under Trunks"));
        }
    }
    findings.sort_by_key(|(tone, ..)| std::cmp::Reverse(*tone));
    let (worst, words) = match findings.first() {
        _ if health.status == HealthStatus::Red => (Tone::Bad, "Some or all calls are not served"),
        Some((Tone::Bad, ..)) => (Tone::Bad, "Something needs you now"),
        None if alarms.is_ok() => (Tone::Good, "All is well"),
        Some(_) | None => (Tone::Warn, "Calls are served, but take a look"),
    };
    html! { section.verdict.(worst) {
        h2 aria-live="polite" { (words) }
        p.muted {
            "Cluster " b { (health.cluster) } ": " (health.members.iter().filter(|it| it.alive).count())
            " of " (counted(health.members.len(), "node")) " up, and "
            @if health.failure_tolerance == 0 { "none" } @else { (health.failure_tolerance) } " may fail. "
            @if !raised.is_empty() { a href="#/alarms" { (counted(raised.len(), "alarm")) } }
        }
        @for (tone, what, next_step) in findings.iter().take(FINDINGS) { (notice(*tone, what, next_step)) }
        @if findings.len() > FINDINGS { p.muted { "And " (findings.len() - FINDINGS) " more." } }
        @if let Err(problem) = alarms { (failure(problem)) }
    } }
}

const fn tone(status: HealthStatus) -> Tone {
    match status {
        HealthStatus::Green => Tone::Good,
        HealthStatus::Yellow => Tone::Warn,
        HealthStatus::Red => Tone::Bad,
    }
}

const FINDINGS: usize = 6;
