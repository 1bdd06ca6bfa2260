//! Founds a cluster of one node without running that node (`holdline init`).
//!
//! Only the store and Raft are started, so no port is opened and no virtual IP is claimed. The
//! cluster is formed, and gets its initial configuration, when the node first runs.

use std::sync::Arc;

use holdline_config::Config;
use holdline_model::ClusterId;
use holdline_raft::RaftNode;
use holdline_runtime::NodeRuntime;
use holdline_runtime::clock::Clock;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::enroll::JoinState;
use crate::links::PeerLinks;
use crate::machine::RealMachine;
use crate::options::{self, GROUP};
use crate::{NodeError, store};

/// Stores a new cluster ID and the first log entry in the data directory, as `holdline cluster init`
/// does on a running node. This node must be the only one in `cluster.members`.
///
/// # Errors
/// The data directory is unusable.
pub async fn found(config: Config) -> Result<(), NodeError> {
    let (data_dir, storage) = store::open(&config, GROUP)?;
    let links = PeerLinks::new(&RealMachine, &config)?;
    let tasks = TaskTracker::new();
    let halt = CancellationToken::new();
    let failed = mpsc::channel(1).0;
    let _halt = halt.clone().drop_guard();
    let runtime =
        NodeRuntime { config: Arc::new(config), clock: Clock::start(), tasks, halt, failed };
    let options = options::raft(&runtime, JoinState::default(), &data_dir, links.connect);
    let raft = RaftNode::start(options, storage, runtime.tasks, runtime.halt).await?.handle;
    let founded = raft.init(ClusterId(getrandom::u64()?), false).await;
    raft.shutdown().await;
    founded.map(drop).map_err(|error| NodeError::Failed(error.to_string()))
}
