//! Founds the cluster, changes its members, drains them, and finalizes their upgrade.

use holdline_model::{ClusterId, Command, Format, NodeId, SetDraining, SetFormat};
use holdline_raft::{ChangedMembership, Founded, InitError, MemberChange};
use holdline_runtime::{Replica, ReplicaError};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::error::ClusterApiError;
use crate::health::monitor::MemberChanges;
use crate::recording_copies::RecordingCopies;

/// Changes the membership through this node. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Membership {
    pub(crate) replica: Replica,
    pub(crate) changes: MemberChanges,
    pub(crate) recordings: RecordingCopies,
}

impl Membership {
    /// Founds a cluster of this node and the other configured members. With `force`, a minority of
    /// them may be unreachable.
    pub async fn init(&self, force: bool) -> Result<Founded, ClusterApiError> {
        let fresh = getrandom::u64().map_err(|error| InitError::Storage(error.to_string()))?;
        Ok(self.replica.raft.init(ClusterId(fresh), force).await?)
    }

    /// Changes the membership through the leader. Returns once the change and its slot moves are
    /// committed.
    pub async fn change(&self, change: MemberChange) -> Result<ChangedMembership, ClusterApiError> {
        if let MemberChange::Remove { node, force: false, .. }
        | MemberChange::Replace { old: node, force: false, .. } = change
            && self.replica.state.format() >= Format::V2
            && let count @ 1.. = self.recordings.evacuate(node).await?
        {
            return Err(ClusterApiError::OnlyRecordings { node, count });
        }
        let raft = self.replica.raft.clone();
        let changes = self.changes.clone();
        // The change runs in its own task, so a step in progress survives a client disconnect.
        let client_gone = CancellationToken::new();
        let _cancel_on_drop = client_gone.clone().drop_guard();
        let number = changes.begin(self.replica.clock.utc(), &change);
        let work = async move {
            let outcome = raft.change_members(change, &client_gone).await;
            changes.finish(number, &outcome);
            outcome
        };
        match self.replica.tasks.spawn(work.in_current_span()).await {
            Ok(outcome) => Ok(outcome?),
            Err(_) => Err(ReplicaError::Stopping.into()),
        }
    }

    /// Switches the cluster to `format`, which every member must support, and returns the log index.
    pub async fn set_format(&self, format: Format) -> Result<u64, ReplicaError> {
        let at = self.replica.clock.utc();
        self.replica.committed(&Command::SetFormat(SetFormat { format, at })).await
    }

    /// Starts or stops draining a node, and returns the log index. The leader moves the slots
    /// afterwards.
    pub async fn set_draining(&self, node: NodeId, draining: bool) -> Result<u64, ReplicaError> {
        let at = self.replica.clock.utc();
        self.replica.committed(&Command::SetDraining(SetDraining { node, draining, at })).await
    }
}
