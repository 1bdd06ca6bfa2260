//! The reviewer: while this node leads it observes the cluster, and proposes that alarms begin and end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdline_admin::alarm::{AlarmKind, Hysteresis, NodeReport, Observation};
use holdline_admin::cluster_api::AlarmApi as _;
use holdline_model::alarm::{AlarmCommand, AlarmKey, AlarmReview, AlarmTable, Finding};
use holdline_model::NodeId;
use tracing::{info, warn};

use super::notifier::Notifier;
use super::{AlarmSender, REPORT_QUESTION, leading_term, period, still_leads};
use crate::admin_backend::api::NodeApi;

pub(super) async fn run(api: Arc<NodeApi>, sender: Arc<dyn AlarmSender>) {
    api.clock.wait_until_set().await;
    loop {
        holdline_metrics::alarms_suppressed().set(0.0);
        tokio::time::sleep(period(&api)).await;
        if let Some(term) = leading_term(&api) {
            lead(&api, &sender, term).await;
        }
    }
}

/// Nothing in memory outlives the term.
async fn lead(api: &Arc<NodeApi>, sender: &Arc<dyn AlarmSender>, term: u64) {
    let mut hysteresis = Hysteresis::default();
    let mut notifier = Notifier::new(Arc::clone(api), Arc::clone(sender), term);
    while leading_term(api) == Some(term) {
        let Ok(table) = api.alarms().await else { return };
        let active = Arc::clone(&api.config.borrow());
        let config = &active.shared.alarms;
        notifier.tend(&config.receivers, &table);
        let mut seen = observe(api, &table).await;
        notifier.observe(&mut seen);
        let review = hysteresis.review(api.clock.now(), &seen, &table, config);
        holdline_metrics::alarms_suppressed().set(hysteresis.without_room() as f64);
        // A leader that is cut off finds all others down: so it asks the majority after it has looked.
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

async fn observe(api: &NodeApi, table: &AlarmTable) -> Observation {
    let facts = api.facts_without_calls();
    let alive = facts.members.iter().filter(|member| member.alive).map(|member| member.node);
    let asked: Vec<_> = alive.map(|node| report_of(api, node)).collect();
    let reports: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
    let mut seen = Observation::of_cluster(&facts, &reports, table);
    // It could only be committed when it is no longer true. Until then the spare is not back.
    if seen.found.iter().any(|it| it.key.kind == AlarmKind::NoQuorum.as_str()) {
        seen = Observation { found: Vec::new(), unknown: vec![Default::default()] };
    }
    seen
}

async fn report_of(api: &NodeApi, node: NodeId) -> Option<(NodeId, NodeReport)> {
    if node == api.me {
        return Some((node, api.alarm_report()?));
    }
    let asked = api.forwarder.query(node, Bytes::from_static(REPORT_QUESTION));
    let answer = tokio::time::timeout(REPORT_WITHIN, asked).await.ok()?.ok()?;
    Some((node, serde_json::from_slice(&answer).ok()?))
}

/// What is not committed is decided anew in the next round.
async fn propose(api: &NodeApi, review: AlarmReview) {
    if api.change_alarms(AlarmCommand::Review(review.clone())).await.is_err() {
        return;
    }
    for Finding { key: AlarmKey { kind, subject }, severity, cause, next_step } in review.begin {
        let severity = severity.as_str();
        warn!(event = "alarm.raised", kind, subject, severity, cause, next_step, "an alarm began");
    }
    for AlarmKey { kind, subject } in review.end {
        info!(event = "alarm.cleared", kind, subject, "an alarm ended");
    }
}


/// A node that is slower is not known in this round.
const REPORT_WITHIN: Duration = Duration::from_secs(1);
