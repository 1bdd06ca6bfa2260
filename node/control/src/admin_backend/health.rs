//! Serves the health verdict. The leader computes it for each request from reports that it collects
//! at that moment, and the other nodes pass the request on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdline_api::HealthStatus;
use holdline_model::NodeId;
use holdline_model::alarm::{AlarmTable, Finding};
use tokio::time::{sleep, timeout};

use crate::admin_backend::api::NodeApi;
use crate::error::ClusterApiError;
use crate::health::{self, HealthVerdict, NodeReport, Observation};
use crate::queries::{GetAlarmReport, GetHealth};
use crate::status::ClusterStatus;

impl NodeApi {
    /// Returns the leader's verdict, or a red one if no leader provides it in time.
    pub async fn health(&self) -> Result<HealthVerdict, ClusterApiError> {
        if let Ok(Some(verdict)) = timeout(LEADER_WITHIN, request(self)).await {
            return Ok(verdict);
        }
        let (table, reports) = (self.alarms().await?, reports(self, QUICKLY).await);
        Ok(health::unconfirmed(&self.status_without_calls(), &reports, &table))
    }
}

/// Requests the verdict from the leader, and from its successor if one is elected meanwhile.
async fn request(api: &NodeApi) -> Option<HealthVerdict> {
    let (mut leadership, query) = (api.raft.leadership(), GetHealth());
    loop {
        let leader = leadership.borrow().leader.clone()?;
        let is_replaced =
            async { leadership.wait_for(|it| it.leader.as_ref() != Some(&leader)).await.is_ok() };
        tokio::select! {
            biased;
            verdict = api.forwarder.query(leader.0, &query) => return verdict.ok().flatten(),
            is_replaced = is_replaced => if !is_replaced { return None },
        }
    }
}

/// Computes the verdict. Returns `None` if this node is not the leader or cannot read its alarms.
pub(crate) async fn as_leader(api: &NodeApi) -> Option<HealthVerdict> {
    let table = api.alarms().await.ok()?;
    let reports = reports(api, REPORT_WITHIN).await;
    let status = api.status_without_calls();
    let seen = observe(api, &status, &reports, &table).await;
    leading_term(api).map(|_| health::verdict(&status, &reports, &seen, &table))
}

/// Returns the conditions that hold now. Both the alarms and the health verdict derive from it.
pub(crate) async fn observe(
    api: &NodeApi,
    status: &ClusterStatus,
    reports: &BTreeMap<NodeId, NodeReport>,
    table: &AlarmTable,
) -> Observation {
    let mut observation = Observation::of_cluster(status, reports, table);
    observation.found.extend(of_retention(api).await);
    super::sink_api::observe(api, &mut observation).await;
    super::webhook_api::observe(api, &mut observation).await;
    for (tenant, account) in api.balances().accounts().await.unwrap_or_default() {
        observation.found.extend(health::of_account(&tenant, &account, api.clock.utc()));
    }
    observation
}

/// Returns a finding if a pause or a grace period keeps CDRs that the configured retention purges.
async fn of_retention(api: &NodeApi) -> Option<Finding> {
    let (retention, clock) = (api.state.cdr_retention(), api.clock.read());
    let finding = health::of_retention(&retention, clock)?;
    let cutoff = retention.configured_cutoff(clock.now)?;
    let oldest = api.read(move |state| state.oldest_cdrs(cutoff, None, 1, true)).await.ok()?;
    (oldest.records > 0).then_some(finding)
}

/// Returns the current term if this node believes that it is the leader.
pub(crate) fn leading_term(api: &NodeApi) -> Option<u64> {
    let leadership = api.raft.leadership();
    let leadership = leadership.borrow();
    leadership.is_me.then_some(leadership.term)
}

/// Collects the members' reports. It waits up to `within` for a member that is alive, and only
/// briefly for the others.
pub(crate) async fn reports(api: &NodeApi, within: Duration) -> BTreeMap<NodeId, NodeReport> {
    let members = api.raft.status().members.into_keys();
    let deadline = |node| timeout(within, seems_down(api, node)).map(drop);
    api.forwarder.query_all(members, &GetAlarmReport(), deadline).await.by_node
}

async fn seems_down(api: &NodeApi, node: NodeId) {
    sleep(QUICKLY).await;
    while api.status_without_calls().members.iter().any(|it| it.node == node && it.alive) {
        sleep(QUICKLY).await;
    }
}

/// Keeps the health metrics current.
pub(crate) async fn export_metrics(api: Arc<NodeApi>) {
    let mut current = (HealthStatus::Red, 0);
    loop {
        holdline_metrics::health_status().set(f64::from(current.0 as u8));
        holdline_metrics::failure_tolerance().set(current.1 as f64);
        sleep(EXPORT_EVERY).await;
        let mut pending = std::pin::pin!(api.health());
        current = match timeout(LEADER_WITHIN * 2, &mut pending).await {
            Ok(Ok(verdict)) => (verdict.status, verdict.failure_tolerance),
            Ok(Err(_)) => (HealthStatus::Red, 0),
            Err(_) => {
                // The disk hangs. Wait for the read, so that reads do not pile up.
                holdline_metrics::health_status().set(f64::from(HealthStatus::Red as u8));
                holdline_metrics::failure_tolerance().set(0.0);
                let _outdated = pending.await;
                (HealthStatus::Red, 0)
            }
        };
    }
}

/// The conditions of a node that responds more slowly are unknown.
pub(crate) const REPORT_WITHIN: Duration = Duration::from_secs(1);

/// Time for the leader to collect the reports, plus an intercontinental round trip.
const LEADER_WITHIN: Duration = Duration::from_millis(1_500);

/// How long to wait for a node that is probably down.
const QUICKLY: Duration = Duration::from_millis(300);

const EXPORT_EVERY: Duration = Duration::from_secs(2);
