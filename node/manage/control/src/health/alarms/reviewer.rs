//! Observes the cluster while this node is the leader, and proposes to raise and clear alarms.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join;
use holdline_model::Command;
use holdline_model::alarm::{Alarm, AlarmCommand, AlarmKey, AlarmReview, AlarmTable, Finding};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::StateError;
use tokio::sync::watch;
use tracing::{info, warn};

use super::hysteresis::Hysteresis;
use crate::health::rules::alerts::OpenAlerts;
use crate::health::rules::{AlarmKind, Observation};
use crate::health::service::HealthMonitor;

pub(crate) struct Reviewer {
    pub(crate) replica: Replica,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) health: Arc<HealthMonitor>,
}

impl Reviewer {
    pub(crate) async fn run(self) {
        self.replica.clock.wait_until_set().await;
        loop {
            holdline_metrics::alarms_suppressed().set(0.0);
            self.health.forget_customers();
            self.pause().await;
            if let Some(term) = self.leading_term() {
                // After a failed read, the next round starts afresh.
                _ = self.lead(term).await;
            }
        }
    }

    /// Runs for one leadership term. No in-memory state outlives the term.
    async fn lead(&self, term: u64) -> Result<(), ReplicaError> {
        let mut hysteresis = Hysteresis::default();
        let mut alerts = AlertCache::load(&self.replica).await?;
        while self.leading_term() == Some(term) {
            let table = self.replica.singleton::<AlarmTable>().await?;
            alerts.update(&self.replica, table.revision).await?;
            let active = Arc::clone(&self.config.borrow());
            let observation = self.observe(&table, &alerts.open).await;
            let now = self.replica.clock.utc();
            let document = Arc::clone(&active.shared);
            // Thousands of alerts would hold up the other tasks of this thread.
            let decided = self.replica.run(move |_| {
                let config = &document.alarms;
                let review = hysteresis.review(now, &observation, &table, &alerts.open, config);
                (review, table, hysteresis, alerts)
            });
            let (review, table, timers, cache) = decided.await?;
            hysteresis = timers;
            alerts = cache;
            holdline_metrics::alarms_suppressed().set(hysteresis.suppressed() as f64);
            // A partitioned leader sees all other nodes as down, so confirm leadership after observing.
            if let Some(mut review) = review
                && self.still_leads(term).await
            {
                let newest = self.replica.state.config();
                if newest.is_some_and(|newest| newest.version != active.version) {
                    review.receivers = table.platform.receivers.keys().cloned().collect();
                }
                if review.changes(&table) {
                    alerts.expect(&review);
                    self.propose(review).await;
                }
            }
            self.pause().await;
        }
        Ok(())
    }

    /// Returns the conditions of the platform, followed by those of the customers.
    async fn observe(&self, table: &AlarmTable, alerts: &OpenAlerts) -> Observation {
        let (mut seen, of_customers) =
            join(self.health.conditions(table), self.health.of_customers(alerts)).await;
        // `no_quorum` could be committed only once it is no longer true. While it holds, all other
        // conditions are unknown.
        if seen.found.iter().any(|finding| finding.key.kind == AlarmKind::NoQuorum.as_str()) {
            return Observation::all_unknown();
        }
        seen.found.extend(of_customers.found);
        seen.unknown.extend(of_customers.unknown);
        seen.undecided = of_customers.undecided;
        seen
    }

    /// Proposes a review. If it is not committed, the next round decides again.
    async fn propose(&self, review: AlarmReview) {
        let command = Command::Alarm(Box::new(AlarmCommand::Review(review.clone())));
        if self.replica.committed(&command).await.is_err() {
            return;
        }
        for Finding { key, severity, cause, next_step } in &review.begin {
            let AlarmKey { tenant, kind, subject } = key;
            let severity = severity.as_str();
            match tenant.as_deref() {
                None => warn!(
                    event = "alarm.raised",
                    kind, subject, severity, cause, next_step, "alarm raised"
                ),
                Some(tenant) => {
                    info!(event = "alert.raised", tenant, kind, subject, cause, "alert raised");
                }
            }
        }
        for AlarmKey { tenant, kind, subject } in &review.end {
            match tenant.as_deref() {
                None => info!(event = "alarm.cleared", kind, subject, "alarm cleared"),
                Some(tenant) => {
                    info!(event = "alert.cleared", tenant, kind, subject, "alert cleared")
                }
            }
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

/// The leader's copy of the open alerts. Within a term, only its own reviews change them.
struct AlertCache {
    open: OpenAlerts,
    /// The alerts that a proposed review changes, until the table has moved beyond `revision`.
    proposed: BTreeSet<AlarmKey>,
    revision: u64,
}

impl AlertCache {
    async fn load(replica: &Replica) -> Result<Self, ReplicaError> {
        replica.linearize().await?;
        let all = replica.read(|state| state.scan_keyed::<Alarm>(&[], usize::MAX)).await?;
        let open = all.into_iter().map(|(_, alert)| (alert.finding.key.clone(), alert)).collect();
        Ok(Self { open, proposed: BTreeSet::new(), revision: 0 })
    }

    /// Notes a review that may take effect, even after its proposal has timed out.
    fn expect(&mut self, review: &AlarmReview) {
        let keys = review.begin.iter().map(|finding| &finding.key).chain(&review.end);
        self.proposed.extend(keys.filter(|key| key.tenant.is_some()).cloned());
        self.revision = review.revision;
    }

    /// Reads the alerts that have changed, given the table's current revision.
    async fn update(&mut self, replica: &Replica, revision: u64) -> Result<(), ReplicaError> {
        if revision == self.revision || self.proposed.is_empty() {
            return Ok(());
        }
        let keys = std::mem::take(&mut self.proposed);
        self.open.retain(|key, _| !keys.contains(key));
        let stored = replica.read(move |state| {
            let stored = keys.iter().map(|key| state.keyed::<Alarm>(key.path().as_bytes()));
            stored.collect::<Result<Vec<_>, StateError>>()
        });
        let stored = stored.await?.into_iter().flatten();
        self.open.extend(stored.map(|alert| (alert.finding.key.clone(), alert)));
        Ok(())
    }
}
