//! Commits the file named by `cluster.initial_config` as version 1 of the cluster configuration.
//!
//! Every node that names a file proposes it, and the first proposal wins.
//!
//! Invariant: the file is read only after a linearizable read has shown that the cluster has no
//! configuration. A node that restarts with an empty data directory therefore does not depend on a
//! file that was deleted or is out of date.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::{NewConfig, PlanError, read_cluster_file};
use holdline_model::access::ApiToken;
use holdline_switch::runtime::NodeRuntime;
use tracing::warn;

use crate::admin_backend::api::NodeApi;
use crate::error::ClusterApiError;
use crate::plan::ConfigChange;

/// Runs until the cluster has a configuration. An unreadable or invalid file stops the node.
pub(crate) async fn run(runtime: NodeRuntime, api: Arc<NodeApi>) {
    let Some(path) = &runtime.config.cluster.initial_config else { return };
    if let Err(error) = seed(&api, path).await {
        runtime.fail(format!("cluster.initial_config was rejected:\n{error}"));
    }
}

async fn seed(api: &NodeApi, path: &Path) -> Result<(), PlanError> {
    while api.state.config().is_none() {
        if api.state.cluster().is_none() || !api.raft.knows_time() || api.linearize().await.is_err()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        if api.state.config().is_some() {
            break;
        }
        match propose(api, path).await {
            Err(ClusterApiError::Config(invalid)) => return Err(invalid),
            Err(cause) if api.state.config().is_none() => {
                warn!(
                    event = "config.set_failed", %cause,
                    "could not commit cluster.initial_config; retrying"
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            // Either this node's proposal won or another one did.
            Ok(()) | Err(_) => break,
        }
    }
    Ok(())
}

async fn propose(api: &NodeApi, path: &Path) -> Result<(), ClusterApiError> {
    let file = path.to_owned();
    let (text, warnings) =
        api.read(move |_| read_cluster_file(&file).map_err(PlanError::from)).await?;
    let change = ConfigChange {
        expected: Some(0),
        author: ApiToken::CLUSTER.to_owned(),
        comment: "initial configuration".to_owned(),
        ..ConfigChange::new(NewConfig::Text(text))
    };
    api.change_config(change).await?;
    for warning in warnings {
        warn!(event = "config.warning", "{warning}");
    }
    Ok(())
}

/// How often to check whether the cluster has formed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause after a failed proposal.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
