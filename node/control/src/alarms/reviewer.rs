//! Observes the cluster while this node is the leader, and proposes to raise and clear alarms.

use std::sync::Arc;

use holdline_model::Command;
use holdline_model::alarm::{AlarmCommand, AlarmKey, AlarmReview, AlarmTable, Finding};
use holdline_replica::Replica;
use holdline_switch::active_config::ActiveConfig;
use tokio::sync::watch;
use tracing::{info, warn};

use super::hysteresis::Hysteresis;
use crate::health::{AlarmKind, Observation};
use crate::health_monitor::HealthMonitor;

pub(super) struct Reviewer {
    pub(super) replica: Replica,
    pub(super) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(super) health: Arc<HealthMonitor>,
}

impl Reviewer {
    pub(super) async fn run(self) {
        self.replica.clock.wait_until_set().await;
        loop {
            holdline_metrics::alarms_suppressed().set(0.0);
            self.pause().await;
            if let Some(term) = self.leading_term() {
                self.lead(term).await;
            }
        }
    }

    /// Runs for one leadership term. No in-memory state outlives the term.
    async fn lead(&self, term: u64) {
        let mut hysteresis = Hysteresis::default();
        while self.leading_term() == Some(term) {
            let Ok(table) = self.replica.singleton::<AlarmTable>().await else { return };
            let active = Arc::clone(&self.config.borrow());
            let config = &active.shared.alarms;
            let mut observation = self.health.conditions(&table).await;
            // `no_quorum` could be committed only once it is no longer true. While it holds, all other
            // conditions are unknown.
            let no_quorum = AlarmKind::NoQuorum.as_str();
            if observation.found.iter().any(|finding| finding.key.kind == no_quorum) {
                observation = Observation { found: Vec::new(), unknown: vec![Default::default()] };
            }
            let review = hysteresis.review(self.replica.clock.utc(), &observation, &table, config);
            holdline_metrics::alarms_suppressed().set(hysteresis.suppressed() as f64);
            // A partitioned leader sees all other nodes as down, so confirm leadership after observing.
            if let Some(mut review) = review
                && self.still_leads(term).await
            {
                let newest = self.replica.state.config();
                if newest.is_some_and(|newest| newest.version != active.version) {
                    review.receivers = table.receivers.keys().cloned().collect();
                }
                if review.changes(&table) {
                    self.propose(review).await;
                }
            }
            self.pause().await;
        }
    }

    /// Proposes a review. If it is not committed, the next round decides again.
    async fn propose(&self, review: AlarmReview) {
        let command = Command::Alarm(Box::new(AlarmCommand::Review(review.clone())));
        if self.replica.committed(&command).await.is_err() {
            return;
        }
        for Finding { key: AlarmKey { kind, subject }, severity, cause, next_step } in review.begin
        {
            let severity = severity.as_str();
            warn!(
                event = "alarm.raised",
                kind, subject, severity, cause, next_step, "alarm raised"
            );
        }
        for AlarmKey { kind, subject } in review.end {
            info!(event = "alarm.cleared", kind, subject, "alarm cleared");
        }
    }

    /// Returns the current term if this node believes that it is the leader.
    fn leading_term(&self) -> Option<u64> {
        let leadership = self.replica.raft.leadership();
        let now = leadership.borrow();
        now.is_me.then_some(now.term)
    }

    /// Returns whether a quorum confirms that this node leads in `term`. If so, the node has also
    /// applied all earlier commits.
    async fn still_leads(&self, term: u64) -> bool {
        self.replica.linearize().await.is_ok() && self.leading_term() == Some(term)
    }

    async fn pause(&self) {
        let period = self.config.borrow().shared.alarms.period();
        tokio::time::sleep(period).await;
    }
}
