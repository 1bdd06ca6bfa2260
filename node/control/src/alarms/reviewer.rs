//! Observes the cluster while this node is the leader, and proposes to raise and clear alarms.

use std::sync::Arc;

use holdline_model::alarm::{AlarmCommand, AlarmKey, AlarmReview, Finding};
use tracing::{info, warn};

use super::hysteresis::Hysteresis;
use super::{period, still_leads};
use crate::admin_backend::api::NodeApi;
use crate::admin_backend::health::{REPORT_WITHIN, leading_term, observe, reports};
use crate::health::{AlarmKind, Observation};

pub(super) async fn run(api: Arc<NodeApi>) {
    api.clock.wait_until_set().await;
    loop {
        holdline_metrics::alarms_suppressed().set(0.0);
        tokio::time::sleep(period(&api)).await;
        if let Some(term) = leading_term(&api) {
            lead(&api, term).await;
        }
    }
}

/// Runs for one leadership term. No in-memory state outlives the term.
async fn lead(api: &Arc<NodeApi>, term: u64) {
    let mut hysteresis = Hysteresis::default();
    while leading_term(api) == Some(term) {
        let Ok(table) = api.alarms().await else { return };
        let active = Arc::clone(&api.config.borrow());
        let config = &active.shared.alarms;
        let reports = reports(api, REPORT_WITHIN).await;
        let mut observation = observe(api, &api.status_without_calls(), &reports, &table).await;
        // `no_quorum` could be committed only once it is no longer true. While it holds, all other
        // conditions are unknown.
        if observation.found.iter().any(|it| it.key.kind == AlarmKind::NoQuorum.as_str()) {
            observation = Observation { found: Vec::new(), unknown: vec![Default::default()] };
        }
        let review = hysteresis.review(api.clock.utc(), &observation, &table, config);
        holdline_metrics::alarms_suppressed().set(hysteresis.suppressed() as f64);
        // A partitioned leader sees all other nodes as down, so confirm leadership after observing.
        if let Some(mut review) = review
            && still_leads(api, term).await
        {
            if api.state.config().is_some_and(|newest| newest.version != active.version) {
                review.receivers = table.receivers.keys().cloned().collect();
            }
            if review.changes(&table) {
                propose(api, review).await;
            }
        }
        tokio::time::sleep(period(api)).await;
    }
}

/// Proposes a review. If it is not committed, the next round decides again.
async fn propose(api: &NodeApi, review: AlarmReview) {
    if api.change_alarms(AlarmCommand::Review(review.clone())).await.is_err() {
        return;
    }
    for Finding { key: AlarmKey { kind, subject }, severity, cause, next_step } in review.begin {
        let severity = severity.as_str();
        warn!(event = "alarm.raised", kind, subject, severity, cause, next_step, "alarm raised");
    }
    for AlarmKey { kind, subject } in review.end {
        info!(event = "alarm.cleared", kind, subject, "alarm cleared");
    }
}
