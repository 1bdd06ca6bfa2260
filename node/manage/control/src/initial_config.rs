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
use holdline_runtime::{NodeRuntime, Replica};
use tracing::warn;

use crate::configuration::Configuration;
use crate::error::ClusterApiError;
use crate::plan::ConfigChange;

/// Runs until the cluster has a configuration. An unreadable or invalid file stops the node.
pub(crate) async fn run(runtime: NodeRuntime, replica: Replica, configuration: Arc<Configuration>) {
    let Some(path) = &runtime.config.cluster.initial_config else { return };
    if let Err(error) = seed(&replica, &configuration, path).await {
        runtime.fail(format!("cluster.initial_config was rejected:\n{error}"));
    }
}

async fn seed(
    replica: &Replica,
    configuration: &Configuration,
    path: &Path,
) -> Result<(), PlanError> {
    while replica.state.config().is_none() {
        if replica.state.cluster().is_none()
            || !replica.raft.knows_time()
            || replica.linearize().await.is_err()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        if replica.state.config().is_some() {
            break;
        }
        match propose(replica, configuration, path).await {
            Err(ClusterApiError::Config(invalid)) => return Err(invalid),
            Err(cause) if replica.state.config().is_none() => {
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

async fn propose(
    replica: &Replica,
    configuration: &Configuration,
    path: &Path,
) -> Result<(), ClusterApiError> {
    let file = path.to_owned();
    let (text, warnings) =
        replica.run(move |_| read_cluster_file(&file)).await?.map_err(PlanError::from)?;
    let change = ConfigChange {
        expected: Some(0),
        author: ApiToken::CLUSTER.to_owned(),
        comment: "initial configuration".to_owned(),
        ..ConfigChange::new(NewConfig::Text(text))
    };
    configuration.change(change).await?;
    for warning in warnings {
        warn!(event = "config.warning", "{warning}");
    }
    Ok(())
}

/// How often to check whether the cluster has formed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause after a failed proposal.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
