//! Runs a node until it is stopped or fails.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use holdline_control::raft_timing::RaftTiming;
use holdline_raft::Eviction;
use holdline_runtime::NodeRuntime;
use holdline_storage::mark_corrupt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::enroll::enroll;
use crate::machine::{Machine, RealMachine};
use crate::node_runner::{NodeContext, NodePhase, NodeRunner};
use crate::start::{RunningNode, start};
use crate::{NodeError, names};

/// A node on a [`Machine`], by default the real one.
#[derive(Clone, Debug, Default)]
pub struct Node<M = RealMachine> {
    machine: M,
}

impl Node {
    /// Returns a node on the real machine. It is instantiated here so that it is compiled once, not
    /// in every binary.
    #[inline(never)]
    pub fn real() -> Box<dyn NodeRunner> {
        Box::new(Self::on(RealMachine))
    }
}

impl<M> Node<M> {
    /// Returns a node on `machine`.
    pub const fn on(machine: M) -> Self {
        Self { machine }
    }
}

#[async_trait]
impl<M: Machine> NodeRunner for Node<M> {
    async fn run(&self, context: NodeContext) -> Result<(), Box<dyn Error + Send + Sync>> {
        let NodeContext { mut config, clock, tasks, stop, metrics, phase, relay, raft_threads } =
            context;
        phase.send_replace(NodePhase::Joining);
        let join_state = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            enrolled = enroll(&self.machine, &mut config, &clock) => enrolled?,
        };
        phase.send_replace(NodePhase::Starting);
        let me = config.node.id;
        let data_dir = config.node.data_dir.clone();
        let names = names::resolver(&self.machine, &config)?;
        let measure = |nodes: Vec<_>| async move {
            self.machine.round_trip(&names.resolve_all(&nodes).await).await
        };
        let timing = RaftTiming::new(&mut config, &join_state.seeds, measure)
            .await
            .map_err(|cause| NodeError::Write { path: data_dir.clone(), cause })?;

        let (failed, mut failures) = mpsc::channel(1);
        let halt = CancellationToken::new();
        // Stop all tasks however this function returns.
        let _halt = halt.clone().drop_guard();
        let runtime = NodeRuntime { config: Arc::new(config), clock, tasks, halt, failed };
        let RunningNode { raft, table, switch, recorder, revocations, stopping, handle } =
            start(&self.machine, &runtime, join_state, timing, &metrics, relay, &raft_threads)
                .await?;
        phase.send_replace(NodePhase::Running(handle));
        let outcome = tokio::select! {
            () = stop.cancelled() => Ok(()),
            stopped = raft.fatal() => Err(NodeError::Stopped(stopped)),
            why = raft.evicted() => Err(eviction_error(why, &data_dir)),
            by = revocations.revoked() => Err(NodeError::Revoked { node: me, by }),
            Some(reason) = failures.recv() => Err(NodeError::Failed(reason)),
        };
        if outcome.is_ok() {
            stopping.send_replace(true);
            holdline_control::drain(&runtime, &raft, &table, &*switch).await;
            recorder.flush().await;
        }
        raft.shutdown().await;
        outcome.map_err(Into::into)
    }
}

/// Converts an eviction into a fatal error. A store that was rolled back is marked as corrupt, so
/// that the next start quarantines it.
fn eviction_error(why: Eviction, data_dir: &Path) -> NodeError {
    let what = match why {
        Eviction::Rejected(why) => return NodeError::Rejected(why),
        Eviction::RolledBack(what) => what,
    };
    match mark_corrupt(data_dir, &what) {
        Ok(()) => NodeError::RolledBack { path: data_dir.to_owned(), what },
        Err(cause) => NodeError::Write { path: data_dir.to_owned(), cause },
    }
}
