//! Validates a planned configuration on every reachable node, and waits for all nodes to follow the
//! disabling of a trunk.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdline_admin::cluster_api::{ClusterApiError, ConfigOutcome, DiagnosticsError};
use holdline_config::{ConfigPlan, PlanError};
use holdline_model::{Name, NodeId};
use holdline_routing::{TrunkState, TrunksView};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::api::NodeApi;
use crate::active_config::requirements::{NodeSetup, Validation};
use crate::admin_backend::diagnostics::{DiagnosticRequest, query};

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
        let request = DiagnosticRequest::Validate { text: plan.command.config.text.clone() };
        let mut rejections = Vec::new();
        for (node, validation) in self.query_members::<Validation>(&request).await {
            let Some(Validation { added, remaining }) = validation else {
                outcome.warnings.push(format!(
                    "node {node} is unreachable, so the change was not validated there; it will raise an alarm if it cannot use a resource"
                ));
                continue;
            };
            rejections.extend(added.iter().map(|it| format!("node {node} could not use {it}")));
            let remaining =
                remaining.iter().map(|it| format!("node {node} still has a problem with {it}"));
            outcome.warnings.extend(remaining);
        }
        if rejections.is_empty() { Ok(()) } else { Err(PlanError::Unusable(rejections).into()) }
    }

    /// This node's part of [`NodeApi::validate_on_nodes`].
    pub(crate) async fn validate_here(&self, text: String) -> Result<Validation, DiagnosticsError> {
        let (active, config) = (Arc::clone(&self.config.borrow()), Arc::clone(&self.node_config));
        let has_dns = self.locator.has_dns();
        let validate =
            move || NodeSetup { config: &config, has_dns }.validate(&active.shared, &text);
        let validated = holdline_raft::offload(&self.tasks, validate).await;
        validated.map_err(|_| DiagnosticsError::Silent(format!("node {} is stopping", self.me)))
    }

    /// Waits until all members route calls with the trunk in the given state, and returns those that
    /// did not confirm it in time.
    pub(super) async fn nodes_behind_trunk(&self, trunk: &Name, enabled: bool) -> Vec<NodeId> {
        let request = DiagnosticRequest::AwaitTrunk { trunk: trunk.clone(), enabled };
        let responses = self.query_members::<bool>(&request).await.into_iter();
        responses.filter(|(_, is_done)| *is_done != Some(true)).map(|(node, _)| node).collect()
    }

    /// This node's part of [`NodeApi::nodes_behind_trunk`]. Shards read the view before each batch of
    /// messages. Returns false on timeout.
    pub(crate) async fn await_trunk(&self, trunk: &Name, enabled: bool) -> bool {
        let mut view = self.trunk_view.clone();
        let is_done = |view: &Arc<TrunksView>| {
            view.trunks.get(trunk).is_some_and(|it| (it.state != TrunkState::Disabled) == enabled)
        };
        matches!(timeout(QUERY_TIMEOUT, view.wait_for(is_done)).await, Ok(Ok(_)))
    }

    /// Sends a request to all members, including this node. `None` stands for a member that is down or
    /// did not respond in time.
    async fn query_members<T: DeserializeOwned>(
        &self,
        request: &DiagnosticRequest,
    ) -> Vec<(NodeId, Option<T>)> {
        let queries = self.status_without_calls().members.into_iter().map(|member| async move {
            // A node without a lease does not count as alive, but it can still be reachable.
            if !member.alive && member.impairment.is_none() && member.node != self.me {
                return (member.node, None);
            }
            let response = timeout(QUERY_TIMEOUT, query(self, member.node, request.clone())).await;
            (member.node, response.ok().and_then(Result::ok))
        });
        join_all(queries).await
    }
}

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
