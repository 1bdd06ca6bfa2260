//! The overview page: overall health and next steps. It reads no personal data, so it is safe for a
//! wall display.

use holdline_admin::Problem;
use holdline_admin::health::HealthStatus;
use holdline_admin::view::{AlarmsView, ClusterHealthView, PageView, StatsView, TrunkView};
use maud::{Markup, html};

use super::{alarms, chart, cluster, stats, trunks};
use crate::client::ConsoleUser;
use crate::text::counted;
use crate::widget::{Tone, card, failure, notice, render};

pub(super) async fn page(user: &ConsoleUser) -> Markup {
    let (health, alarms, stats, trunks) = tokio::join!(
        user.read::<ClusterHealthView>("/v1/cluster/health"),
        user.read::<AlarmsView>("/v1/alarms"),
        user.read::<StatsView>("/v1/stats?since=1h&step=minute"),
        user.read::<PageView<TrunkView>>("/v1/trunks"),
    );
    render(&health, |health| {
        html! {
            (verdict(health, &alarms, trunks.as_ref().map_or(&[], |it| &it.items)))
            (render(&stats, |stats| html! {
                (stats::tiles(stats, "in the last hour"))
                (card("Calls per minute", "stats --since 1h", &chart::attempts(&stats.total.series)))
            }))
            div.columns {
                (card("Nodes", "status", &cluster::summary(health)))
                (card("Trunks", "trunk list", &render(&trunks, |it| trunks::summary(&it.items))))
            }
        }
    })
}

/// Renders the overall status. Alarms are raised after a delay, so current health reasons are
/// included too.
fn verdict(
    health: &ClusterHealthView,
    alarms: &Result<AlarmsView, Problem>,
    trunks: &[TrunkView],
) -> Markup {
    let raised = alarms.as_ref().map_or(&[][..], |it| &it.items);
    let reasons =
        health.reasons.iter().map(|it| (tone(it.status), it.detail.clone(), &*it.next_step));
    let mut findings: Vec<_> = reasons.collect();
    // Without a quorum, the alarms only repeat the health reasons.
    let lacks_quorum = health.reasons.iter().any(|it| it.code == "no_quorum");
    for alarm in raised.iter().filter(|_| !lacks_quorum) {
        findings.retain(|(_, what, _)| *what != alarm.cause);
        findings.push((alarms::tone(alarm), alarm.cause.clone(), &alarm.next_step));
    }
    for trunk in trunks.iter().filter(|it| it.state == "down") {
        if !raised.iter().any(|alarm| alarm.subject == trunk.name) {
            let what = format!("trunk {} is down and receives no calls", trunk.name);
            findings.push((Tone::Warn, what, "check its responses on the Trunks page"));
        }
    }
    findings.sort_by_key(|(tone, ..)| std::cmp::Reverse(*tone));
    let (worst, words) = match findings.first() {
        _ if health.status == HealthStatus::Red => {
            (Tone::Bad, "Some or all calls are not being served")
        }
        Some((Tone::Bad, ..)) => (Tone::Bad, "Immediate action required"),
        None if alarms.is_ok() => (Tone::Good, "Healthy"),
        Some(_) | None => (Tone::Warn, "Calls are being served, but attention is needed"),
    };
    html! { section.verdict.(worst) {
        h2 aria-live="polite" { (words) }
        p.muted {
            "Cluster " b title=[health.cluster_id.as_ref().map(|id| format!("Cluster ID {id}"))] { (health.cluster) } ": " (health.members.iter().filter(|it| it.alive).count())
            " of " (counted(health.members.len(), "node")) " up, failure tolerance "
            (health.failure_tolerance) ". "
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
