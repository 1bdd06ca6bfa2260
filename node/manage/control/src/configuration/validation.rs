//! Validates a planned configuration on every reachable node, against its listeners and its files.

use std::sync::Arc;

use holdline_config::{Config, ConfigPlan, PlanError};
use holdline_raft::offload;
use holdline_runtime::active_config::ActiveConfig;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use crate::active_config::requirements::{NodeSetup, Validation};
use crate::peers::Peers;
use crate::plan::ConfigOutcome;
use crate::queries::ValidateConfig;

/// Sends and serves [`ValidateConfig`].
#[derive(Debug)]
pub(crate) struct Validator {
    pub(crate) peers: Peers,
    pub(crate) node_file: Arc<Config>,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    /// Whether this node has a name server.
    pub(crate) has_dns: bool,
    pub(crate) tasks: TaskTracker,
}

impl Validator {
    /// Rejects a plan that adds a problem on any node. Existing problems, and the nodes that could not
    /// be checked, become warnings.
    pub(super) async fn validate_on_nodes(
        &self,
        plan: &ConfigPlan,
        outcome: &mut ConfigOutcome,
    ) -> Result<(), PlanError> {
        // The rollback of an unconfirmed version must never be rejected.
        if outcome.changes.is_empty() || plan.command.if_unconfirmed {
            return Ok(());
        }
        let query = ValidateConfig(plan.command.config.text.clone());
        let responses = self.peers.query_members(&query).await;
        outcome.warnings.extend(responses.missing.iter().map(|node| format!(
            "node {node} is unreachable, so the change was not validated there; it will raise an alarm if it cannot use a resource"
        )));
        let mut rejections = Vec::new();
        for (node, Validation { added, remaining }) in responses.by_node {
            rejections
                .extend(added.iter().map(|problem| format!("node {node} could not use {problem}")));
            let remaining = remaining
                .iter()
                .map(|problem| format!("node {node} still has a problem with {problem}"));
            outcome.warnings.extend(remaining);
        }
        if rejections.is_empty() { Ok(()) } else { Err(PlanError::Unusable(rejections)) }
    }

    /// This node's part of [`Self::validate_on_nodes`].
    pub(crate) async fn validate_here(&self, text: String) -> Result<Validation, String> {
        let active = Arc::clone(&self.config.borrow());
        let node_file = Arc::clone(&self.node_file);
        let has_dns = self.has_dns;
        let validate =
            move || NodeSetup { config: &node_file, has_dns }.validate(&active.shared, &text);
        offload(&self.tasks, validate).await.map_err(|error| error.to_string())
    }
}
