//! How an operator disables a trunk on all nodes.

use std::sync::Arc;

use holdline_model::{Command, Name, NodeId, SetTrunk, TrunkDirection};
use holdline_routing::TrunksView;
use holdline_runtime::{Replica, ReplicaError};
use tokio::time::timeout;

use crate::health::monitor::TrunkMonitor;
use crate::peers::{Peers, QUERY_TIMEOUT};
use crate::queries::AwaitTrunk;

/// Enables and disables trunks.
#[derive(Debug)]
pub struct Trunks {
    pub(crate) replica: Replica,
    pub monitor: Arc<TrunkMonitor>,
    pub(crate) peers: Peers,
}

impl Trunks {
    /// Enables or disables a trunk, and waits for the members to follow. Returns the log index, and
    /// the members that did not confirm in time.
    pub async fn set(
        &self,
        trunk: &Name,
        disabled: Option<TrunkDirection>,
    ) -> Result<(u64, Vec<NodeId>), ReplicaError> {
        let set = SetTrunk { trunk: trunk.clone(), disabled, at: self.replica.clock.utc() };
        let index = self.replica.committed(&Command::SetTrunk(set)).await?;
        let is_routed_to = disabled.is_none_or(|direction| direction == TrunkDirection::Inbound);
        let responses = self.peers.query_members(&AwaitTrunk(trunk.clone(), is_routed_to)).await;
        Ok((index, responses.missing))
    }

    /// Serves [`AwaitTrunk`]. Shards read the view before each batch of messages.
    pub(crate) async fn await_state(&self, trunk: &Name, enabled: bool) -> Result<(), String> {
        let mut view = self.monitor.view.clone();
        let is_done = |view: &Arc<TrunksView>| view.disabled.contains(trunk) != enabled;
        let is_done = matches!(timeout(QUERY_TIMEOUT, view.wait_for(is_done)).await, Ok(Ok(_)));
        is_done.ok_or_else(|| format!("the state of trunk {trunk} has not changed yet"))
    }
}
