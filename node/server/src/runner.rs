//! Runs a node until it is stopped or fails.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use holdline_control::raft_timing::RaftTiming;
use holdline_model::{Command, NodeId, SetDraining};
use holdline_raft::Eviction;
use holdline_storage::mark_corrupt;
use holdline_switch::context::NodeContext;
use holdline_switch::egress::Egress;
use holdline_switch::unanswered;
use holdline_transport::Streams;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::NodeError;
use crate::enroll::{EnrolledNode, enroll};
use crate::machine::{Machine, RealMachine};
use crate::node_runner::NodeRunner;
use crate::start::{JoinState, RunningNode};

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
        let enrolled = tokio::select! {
            () = context.stop.cancelled() => return Ok(()),
            enrolled = enroll(&self.machine, context.config.clone(), &context.clock) => enrolled?,
        };
        let EnrolledNode { mut config, seeds, admitted_to } = enrolled;
        let measure = |nodes: Vec<_>| async move { self.machine.round_trip(&nodes).await };
        let timing = RaftTiming::new(&mut config, &seeds, measure)
            .await
            .map_err(|cause| NodeError::Write { path: config.node.data_dir.clone(), cause })?;
        let context = NodeContext { config, ..context };
        let join_state = JoinState { seeds, admitted_to, timing };
        let halt = CancellationToken::new();
        // Stop all tasks however this function returns.
        let _halt = halt.clone().drop_guard();
        let mut parts = RunningNode::start(&self.machine, &context, join_state, &halt).await?;
        let outcome = tokio::select! {
            () = context.stop.cancelled() => Ok(()),
            stopped = parts.raft.fatal() => Err(NodeError::Stopped(stopped)),
            why = parts.raft.evicted() => Err(eviction_error(why, &context.config.node.data_dir)),
            by = parts.revocations.revoked() => Err(NodeError::Revoked { node: parts.me, by }),
            Some(failed) = parts.failed.recv() => Err(NodeError::Failed(failed)),
        };
        if outcome.is_ok() {
            parts.leave().await;
        }
        parts.raft.shutdown().await;
        halt.cancel();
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

impl RunningNode {
    /// Drains this node's slots, so that the other nodes need not detect a failure. The drain is
    /// skipped in a single-node cluster, and times out without a quorum.
    async fn leave(&mut self) {
        self.stopping.send_replace(true);
        let others = self.raft.leadership().borrow().members.len() > 1;
        if !others {
            return;
        }
        if tokio::time::timeout(DRAIN_TIMEOUT, self.drain_slots(self.me)).await.is_err() {
            warn!(
                event = "node.drain_timed_out",
                "drain timed out; the other nodes will take over the remaining slots"
            );
        }
        let Egress { ports, unanswered, .. } = &self.egress;
        let answered = async {
            while !ports.streams().is_none_or(Streams::is_drained) || !unanswered.is_empty() {
                tokio::time::sleep(unanswered::POLL_INTERVAL).await;
            }
        };
        // No other node can redeliver requests that arrived on this node's connections.
        let _late = tokio::time::timeout(RESPONSE_TIMEOUT, answered).await;
    }

    async fn drain_slots(&self, me: NodeId) {
        if self.progress.borrow().slots == 0 {
            return;
        }
        info!(event = "node.draining", "draining slots before shutdown");
        let at = self.clock.utc();
        let drain = Command::SetDraining(SetDraining { node: me, draining: true, at });
        if let Err(error) = self.raft.propose(&drain).await {
            warn!(event = "node.drain_failed", %error, "cannot commit the drain request");
            return;
        }
        let mut progress = self.progress.clone();
        // This fails only if the publishing task has ended.
        let _ended = progress.wait_for(|progress| progress.slots == 0).await;
    }
}

/// How long a stopping node waits for its slots to move. A move may itself wait for calls that are
/// being set up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);

/// How long it then waits for peers to close their connections and for their pending requests to
/// get responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
