//! Validates a planned configuration on every reachable node, and waits for all nodes to follow the
//! disabling of a trunk.

use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::forward::{Query, Responses};
use holdline_config::{ConfigPlan, PlanError};
use holdline_model::{Name, NodeId};
use holdline_routing::{TrunkState, TrunksView};
use tokio::time::{sleep, timeout};

use super::api::NodeApi;
use crate::active_config::requirements::{NodeSetup, Validation};
use crate::error::ClusterApiError;
use crate::plan::ConfigOutcome;
use crate::queries::{AwaitTrunk, ValidateConfig};

impl NodeApi {
    /// Rejects a plan that adds a problem on any node. Existing problems, and the nodes that could not
    /// be checked, become warnings.
    pub(super) async fn validate_on_nodes(
        &self,
        plan: &ConfigPlan,
        outcome: &mut ConfigOutcome,
    ) -> Result<(), ClusterApiError> {
        // The rollback of an unconfirmed version must never be rejected.
        if outcome.changes.is_empty() || plan.command.if_unconfirmed {
            return Ok(());
        }
        let responses = self.query_members(&ValidateConfig(plan.command.config.text.clone())).await;
        outcome.warnings.extend(responses.missing.iter().map(|node| format!(
            "node {node} is unreachable, so the change was not validated there; it will raise an alarm if it cannot use a resource"
        )));
        let mut rejections = Vec::new();
        for (node, Validation { added, remaining }) in responses.by_node {
            rejections.extend(added.iter().map(|it| format!("node {node} could not use {it}")));
            let remaining =
                remaining.iter().map(|it| format!("node {node} still has a problem with {it}"));
            outcome.warnings.extend(remaining);
        }
        if rejections.is_empty() { Ok(()) } else { Err(PlanError::Unusable(rejections).into()) }
    }

    /// This node's part of [`NodeApi::validate_on_nodes`].
    pub(crate) async fn validate_here(&self, text: String) -> Result<Validation, String> {
        let (active, config) = (Arc::clone(&self.config.borrow()), Arc::clone(&self.node_config));
        let has_dns = self.locator.has_dns();
        let validate =
            move || NodeSetup { config: &config, has_dns }.validate(&active.shared, &text);
        holdline_raft::offload(&self.tasks, validate).await.map_err(|error| error.to_string())
    }

    /// Waits until all members route calls with the trunk in the given state, and returns those that
    /// did not confirm it in time.
    pub(super) async fn nodes_behind_trunk(&self, trunk: &Name, enabled: bool) -> Vec<NodeId> {
        self.query_members(&AwaitTrunk(trunk.clone(), enabled)).await.missing
    }

    /// This node's part of [`NodeApi::nodes_behind_trunk`]. Shards read the view before each batch of
    /// messages.
    pub(crate) async fn await_trunk(&self, trunk: &Name, enabled: bool) -> Result<(), String> {
        let mut view = self.trunk_view.clone();
        let is_done = |view: &Arc<TrunksView>| {
            view.trunks.get(trunk).is_some_and(|it| (it.state != TrunkState::Disabled) == enabled)
        };
        let is_done = matches!(timeout(QUERY_TIMEOUT, view.wait_for(is_done)).await, Ok(Ok(_)));
        is_done
            .then_some(())
            .ok_or_else(|| format!("the state of trunk {trunk} has not changed yet"))
    }

    /// Sends a query to all members, including this node, with a short deadline for those that
    /// seem to be down.
    async fn query_members<Q: Query>(&self, query: &Q) -> Responses<Q::Response> {
        let mut up = self.status_without_calls().members;
        let members: Vec<NodeId> = up.iter().map(|member| member.node).collect();
        // A node without a lease does not count as alive, but it can still be reachable.
        up.retain(|it| it.alive || it.impairment.is_some() || it.node == self.me);
        let deadline = |node| {
            sleep(if up.iter().any(|it| it.node == node) { QUERY_TIMEOUT } else { SUSPECT_TIMEOUT })
        };
        self.forwarder.query_all(members, query, deadline).await
    }
}

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The deadline for a member that this node does not know to be alive. It is not skipped, because
/// gossip reports a member that has just started only after a few rounds.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(1);
