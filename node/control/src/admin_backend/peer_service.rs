//! Admin operations that must run on a specific node: hanging up its calls, reading its traces and
//! checking its host.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdline_admin::alarm::NodeReport;
use holdline_call::Input;
use holdline_cluster::forward::{HangUpOutcome, PeerRequests, QueryRejection};
use holdline_model::{CallId, CertifiedNode, NodeId, Phase};
use holdline_raft::Lease;
use holdline_storage::StateReader;
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::clock::Clock;
use holdline_switch::shard::ToShard;
use holdline_switch::shard_of;
use holdline_switch::traces::Traces;
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

use super::config_api::ActivationQuery;
use crate::admin_backend::diagnostics::Diagnostics;
use crate::key_rotation::KeyRotation;

/// Serves both the local admin API and requests from other nodes.
#[derive(Clone, Debug)]
pub struct PeerService {
    pub me: NodeId,
    pub diagnostics: Diagnostics,
    pub state: StateReader,
    pub shards: Vec<mpsc::Sender<ToShard>>,
    pub lease: Lease,
    /// This node's latest alarm report, which the leader collects.
    pub alarm_report: watch::Sender<Option<NodeReport>>,
    pub clock: Clock,
    pub tasks: TaskTracker,
    pub traces: Arc<Traces>,
    pub keys: KeyRotation,
    pub config: watch::Receiver<Arc<ActiveConfig>>,
}

#[async_trait]
impl PeerRequests for PeerService {
    async fn hang_up(&self, call: CallId) -> HangUpOutcome {
        let state = self.state.clone();
        let record = holdline_raft::offload(&self.tasks, move || state.call(call)).await;
        let phase = match record {
            Ok(Ok(Some(record))) => record.phase,
            Ok(Ok(None)) => return HangUpOutcome::NotFound,
            Ok(Err(_)) | Err(_) => return HangUpOutcome::Unavailable,
        };
        match self.state.slot(call.slot) {
            None => return HangUpOutcome::NotFound,
            Some(slot) if slot.owner != self.me => return HangUpOutcome::Moved(slot.owner),
            Some(_) => {}
        }
        if phase == Phase::Finished {
            return HangUpOutcome::AlreadyOver;
        }
        if !self.lease.is_valid(self.clock.monotonic()) {
            return HangUpOutcome::Unavailable;
        }
        let Some(shard) = self.shards.get(shard_of(call.slot, self.shards.len())) else {
            return HangUpOutcome::Unavailable;
        };
        match shard.try_send(ToShard::Engine(Input::HangUp { call })) {
            Ok(()) => HangUpOutcome::HungUp,
            Err(_) => HangUpOutcome::Unavailable,
        }
    }

    async fn handle_query(
        &self,
        from: Option<CertifiedNode>,
        query: Bytes,
    ) -> Result<Bytes, QueryRejection> {
        if let Ok(query) = serde_json::from_slice(&query) {
            return self.traces.handle(query).await;
        }
        if let Ok(query) = serde_json::from_slice(&query) {
            return Ok(self.diagnostics.handle(self.me, query).await);
        }
        if let Ok(query) = serde_json::from_slice::<ActivationQuery>(&query) {
            return query.handle(&self.config).await;
        }
        self.keys.handle(from, &query).await
    }
}
