//! The overview page: overall health and next steps. It reads no personal data, so it is safe for a
//! wall display.

use holdline_api as api;
use holdline_api::{ClusterHealthView, HealthStatus, StatsParams, StatsStep};
use maud::{Html, html};

use super::{chart, cluster, stats, trunks};
use crate::client::ConsoleUser;
use crate::text::counted;
use crate::widget::{Tone, card, notice, render};

pub(super) async fn page(user: &ConsoleUser) -> Html {
    let hour = StatsParams { step: Some(StatsStep::Minute), ..StatsParams::default() };
    let (health, stats, trunks) = tokio::join!(
        user.read(api::cluster_health()),
        user.read(api::show_stats(&hour)),
        user.read(api::list_trunks(&api::TrunkQuery::of_document())),
    );
    render(&health, |health| {
        html! {
            (verdict(health))
            (render(&stats, |stats| html! {
                (stats::tiles(stats, "in the last hour"))
                div.columns {
                    (card("Calls per minute", "stats --since 1h", &chart::attempts(&stats.total.series)))
                    div #concurrent { (card("Concurrent calls, peak per minute", "", &chart::concurrent_calls(&stats.total.series))) }
                }
            }))
            div.columns {
                (card("Nodes", "status", &cluster::summary(user, health)))
                (card("Trunks", "trunk list", &render(&trunks, |page| trunks::summary(&page.items))))
            }
        }
    })
}

fn verdict(health: &ClusterHealthView) -> Html {
    let words = match health.status {
        HealthStatus::Green => "Green: healthy",
        HealthStatus::Yellow => "Yellow: attention is needed",
        HealthStatus::Red => "Red: immediate action required",
    };
    let reasons = &health.reasons;
    let raised = reasons.iter().filter(|reason| reason.alarm.is_some()).count();
    let alerts: usize = health.alerts.values().sum();
    html! { section.verdict.(tone(health.status)) {
        h2 aria-live="polite" { (words) }
        p.muted {
            "Cluster " b title=[health.cluster_id.as_ref().map(|id| format!("Cluster ID {id}"))] { (health.cluster) } ": " (health.members.iter().filter(|node| node.alive).count())
            " of " (counted(health.members.len(), "node")) " up"
            @if !health.standalone { ", failure tolerance " (health.failure_tolerance) }
            ". "
            @if raised > 0 { a href="#/alarms" { (counted(raised, "alarm")) } ". " }
            @if alerts > 0 { a href="#/alerts" { (counted(alerts, "open customer alert")) } "." }
        }
        @for reason in reasons.iter().take(FINDINGS) { (notice(tone(reason.status), &reason.detail, &reason.next_step)) }
        @if reasons.len() > FINDINGS { p.muted { "And " (reasons.len() - FINDINGS) " more." } }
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
