//! Appends a batch to the log on the leader.

use std::time::Duration;

use holdline_codec::decode_command;
use holdline_model::{Command, Rejection, Reply};
use openraft::errors::{ClientWriteError, RaftError};
use tokio::time::timeout;

use crate::RaftInstance;
use crate::network::peers::Peers;
use crate::proposal::commit::CommitAttempt;
use crate::types::CommandBatch;

/// Writes the batch as one entry and waits up to `limit` for it to be applied.
///
/// Not cancel-safe: if the future is dropped, the entry stays in the log and may still be
/// committed.
pub(super) async fn write(
    raft: &RaftInstance,
    peers: &Peers,
    mut batch: CommandBatch,
    limit: Duration,
) -> CommitAttempt {
    if let Some(replies) = reject_malformed(&batch) {
        return CommitAttempt::Decided(replies);
    }
    batch.horizon = peers.horizon().get();
    batch.now = peers.time().now().unwrap_or_default();
    let Ok(written) = timeout(limit, raft.client_write(batch)).await else {
        return CommitAttempt::Unknown;
    };
    match written {
        Ok(written) => match written.data.0 {
            Some(replies) => CommitAttempt::Decided(replies.into_iter().map(Some).collect()),
            None => CommitAttempt::Expired { index: written.log_id.index },
        },
        Err(RaftError::Fatal(_)) => CommitAttempt::Stopped,
        Err(RaftError::APIError(error)) => match error {
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
                CommitAttempt::Unknown
            }
            // A write of commands cannot cause these errors, and a retry is always safe.
            ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_) => CommitAttempt::Unknown,
        },
    }
}

/// Returns `None` if every command decodes. Otherwise returns a rejection for each command that
/// does not, and no reply for the others, which makes their proposer retry them.
///
/// A committed entry that cannot be decoded would stop every replica, so this check covers the
/// leader's own commands as well as those from peers.
fn reject_malformed(batch: &CommandBatch) -> Option<Vec<Option<Reply>>> {
    let error =
        batch.commands.iter().find_map(|(_, bytes)| decode_command::<Command>(bytes).err())?;
    tracing::error!(
        event = "proposal.malformed", %error,
        "rejected a proposed command that this node cannot decode: check that all nodes run compatible versions"
    );
    let what = "the encoding of a command".to_owned();
    let rejection = Reply::Rejected(Rejection::OutOfBounds { what });
    let replies = batch.commands.iter().map(|(_, bytes)| decode_command::<Command>(bytes).err());
    Some(replies.map(|error| error.map(|_| rejection.clone())).collect())
}
