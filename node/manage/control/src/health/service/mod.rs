//! Serves the health verdict. The leader computes it for each request from reports that it collects
//! at that moment, and the other nodes pass the request on.

mod customers;
mod delivery;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdline_api::{AlarmKind, HealthStatus, ReplicasView};
use holdline_cluster::forward::{Forwarder, Query};
use holdline_delivery::{Cursors, Outbox, Queues};
use holdline_model::NodeId;
use holdline_model::alarm::{AlarmTable, Finding};
use holdline_model::replica_check::ReplicaChecks;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::customers::CustomerWatch;
use crate::health::monitor::ClusterMonitor;
use crate::health::queries::{GetAlarmReport, GetHealth};
use crate::health::rules;
use crate::health::rules::{HealthVerdict, NodeReport, Observation};
use crate::health::status::ClusterStatus;

/// Gathers what [`crate::health::rules`] evaluates.
#[derive(Debug)]
pub struct HealthMonitor {
    pub(crate) replica: Replica,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) forwarder: Forwarder,
    pub(crate) cluster: Arc<ClusterMonitor>,
    pub(crate) outbox: Outbox,
    pub(crate) cursors: Cursors,
    pub(crate) queues: Queues,
    pub(crate) customers: Mutex<CustomerWatch>,
    /// Set by the leader while it cannot delete the audio of recordings.
    pub(crate) undeleted: Arc<Mutex<Option<Finding>>>,
    /// Has the recordings that the leader has found with fewer than two copies.
    pub(crate) recording_copies: Arc<Mutex<Vec<Finding>>>,
    /// The alerts about addresses that several tenants claim.
    pub(crate) contested: Arc<Mutex<Vec<Finding>>>,
}

impl HealthMonitor {
    /// Returns the leader's verdict, or this node's own, which is never green, if no leader provides
    /// it in time.
    pub async fn verdict(&self) -> Result<HealthVerdict, ReplicaError> {
        let is_late = match timeout(LEADER_WITHIN, self.request()).await {
            Ok(Some(verdict)) => return Ok(verdict),
            Ok(None) => false,
            Err(_) => true,
        };
        let table = self.replica.singleton::<AlarmTable>().await?;
        let reports = self.reports(QUICKLY).await;
        let status = self.cluster.status_without_calls();
        let has_lease = self.replica.raft.lease().is_valid(self.replica.clock.monotonic());
        Ok(if is_late && has_lease {
            rules::overdue(&status, &reports, &table)
        } else {
            rules::unconfirmed(&status, &reports, &table)
        })
    }

    /// Requests the verdict from the leader, and from its successor if one is elected meanwhile.
    async fn request(&self) -> Option<HealthVerdict> {
        let mut leadership = self.replica.raft.leadership();
        let query = GetHealth();
        loop {
            let leader = leadership.borrow().leader.clone()?;
            let is_replaced = async {
                leadership.wait_for(|now| now.leader.as_ref() != Some(&leader)).await.is_ok()
            };
            tokio::select! {
                biased;
                verdict = self.forwarder.query(leader.0, &query) => return verdict.ok().flatten(),
                is_replaced = is_replaced => if !is_replaced { return None },
            }
        }
    }

    /// Computes the verdict. Returns `None` if this node is not the leader or cannot read its alarms.
    pub(crate) async fn as_leader(&self) -> Option<HealthVerdict> {
        let table = self.replica.singleton::<AlarmTable>().await.ok()?;
        let reports = self.reports(REPORT_WITHIN).await;
        let status = self.cluster.status_without_calls();
        // Before the observation, so that a result is never shown without its alarm.
        let replicas = self.replicas(&status).await;
        let seen = self.observe(&status, &reports, &table).await;
        let is_leader = self.replica.raft.leadership().borrow().is_me;
        let verdict = is_leader.then(|| rules::verdict(&status, &reports, &seen, &table))?;
        Some(HealthVerdict { replicas, ..verdict })
    }

    async fn replicas(&self, status: &ClusterStatus) -> Option<ReplicasView> {
        let checks = self.replica.singleton::<ReplicaChecks>().await.ok()?;
        let formed_at = self.replica.state.cluster()?.formed_at;
        let age_ms =
            rules::replicas::agreement_age_ms(&checks, formed_at, self.replica.clock.utc());
        Some(rules::replicas::view(&checks, if status.members.len() > 1 { age_ms } else { 0 }))
    }

    /// Collects the reports, and returns the conditions that the alarms are reviewed against.
    pub(crate) async fn conditions(&self, table: &AlarmTable) -> Observation {
        let reports = self.reports(REPORT_WITHIN).await;
        self.observe(&self.cluster.status_without_calls(), &reports, table).await
    }

    /// Returns the conditions that hold now. Both the alarms and the health verdict derive from it.
    async fn observe(
        &self,
        status: &ClusterStatus,
        reports: &BTreeMap<NodeId, NodeReport>,
        table: &AlarmTable,
    ) -> Observation {
        let Replica { state, clock, .. } = &self.replica;
        let mut seen = Observation::of_cluster(status, reports, table);
        if let Ok(checks) = self.replica.singleton::<ReplicaChecks>().await {
            let is_member = |node| status.members.iter().any(|member| member.node == node);
            let open = checks.differences.iter().filter(|difference| is_member(difference.node));
            seen.found.extend(rules::replicas::findings(open));
        } else {
            seen.unknown.push(AlarmKind::ReplicasDiverged.matcher(None));
        }
        seen.found.extend(self.of_retention().await);
        seen.found.extend(self.undeleted.lock().clone());
        seen.found.extend(self.recording_copies.lock().clone());
        let active = Arc::clone(&self.config.borrow());
        let config = &active.shared;
        let retention = state.cdr_retention();
        delivery::observe_feeds(&self.outbox, config, &retention, &mut seen);
        delivery::observe_cursors(&self.cursors, config, &retention, clock.now(), &mut seen).await;
        delivery::observe_webhooks(&self.queues, config, clock.now(), &mut seen).await;
        seen.found.extend(self.customers.lock().of_platform.iter().cloned());
        if config.is_paused {
            // These would blame the other side for the pause.
            let effects =
                [AlarmKind::TrunkDown, AlarmKind::TrunkRegistrationFailed, AlarmKind::SinkLagging];
            seen.found.retain(|found| effects.iter().all(|kind| kind.as_str() != found.key.kind));
            let kind = AlarmKind::OutboundPaused;
            let cause = "outbound traffic is paused: no trunk, sink or webhook is contacted";
            seen.found.push(kind.finding("cluster", cause, kind.remedy()));
        }
        seen
    }

    /// Returns a finding if a pause or a grace period keeps CDRs that the configured retention purges.
    async fn of_retention(&self) -> Option<Finding> {
        let retention = self.replica.state.cdr_retention();
        let clock = self.replica.clock.read();
        let finding = rules::of_retention(&retention, clock)?;
        let cutoff = retention.configured_cutoff(clock.now)?;
        let oldest = self.replica.read(move |state| state.oldest_cdrs(cutoff, None, 1, true));
        (oldest.await.ok()?.records > 0).then_some(finding)
    }

    /// Collects the members' reports. It waits up to `within` for a member that is alive, and only
    /// briefly for the others.
    async fn reports(&self, within: Duration) -> BTreeMap<NodeId, NodeReport> {
        self.query_members(&GetAlarmReport(), within).await
    }

    async fn query_members<Q: Query>(
        &self,
        query: &Q,
        within: Duration,
    ) -> BTreeMap<NodeId, Q::Response> {
        let members = self.replica.raft.status().members.into_keys();
        let deadline = |node| timeout(within, self.seems_down(node)).map(drop);
        self.forwarder.query_all(members, query, deadline).await.by_node
    }

    async fn seems_down(&self, node: NodeId) {
        sleep(QUICKLY).await;
        while self.cluster.is_alive(node) {
            sleep(QUICKLY).await;
        }
    }

    /// Keeps the health metrics current.
    pub(crate) async fn export_metrics(self: Arc<Self>) {
        export(HealthStatus::Red, 0);
        loop {
            sleep(EXPORT_EVERY).await;
            let mut pending = std::pin::pin!(self.verdict());
            match timeout(LEADER_WITHIN * 2, &mut pending).await {
                Ok(Ok(verdict)) => export(verdict.status, verdict.failure_tolerance),
                Ok(Err(_)) => export(HealthStatus::Red, 0),
                Err(_) => {
                    // The disk hangs. Wait for the read, so that reads do not pile up.
                    export(HealthStatus::Red, 0);
                    let _outdated = pending.await;
                }
            }
        }
    }
}

fn export(status: HealthStatus, failure_tolerance: usize) {
    holdline_metrics::health_status().set(f64::from(status as u8));
    holdline_metrics::failure_tolerance().set(failure_tolerance as f64);
}

/// The conditions of a node that responds more slowly are unknown.
const REPORT_WITHIN: Duration = Duration::from_secs(1);

/// Time for the leader to collect the reports, plus an intercontinental round trip.
const LEADER_WITHIN: Duration = Duration::from_millis(1_500);

/// How long to wait for a node that is probably down.
const QUICKLY: Duration = Duration::from_millis(300);

const EXPORT_EVERY: Duration = Duration::from_secs(2);
