//! Writing a batch on this node, which leads.

use std::time::Duration;

use openraft::errors::{ClientWriteError, RaftError};
use tokio::time::timeout;

use crate::RaftInstance;
use crate::proposal::commit::CommitAttempt;
use crate::types::CommandBatch;

/// Writes the batch as one entry and waits until it is applied, for `limit` at most.
///
/// Not cancel-safe: the entry stays in the log, and may be committed, when the future is dropped.
/// Whoever drops it does not know the outcome.
pub(super) async fn write(
    raft: &RaftInstance,
    batch: CommandBatch,
    limit: Duration,
) -> CommitAttempt {
    let Ok(written) = timeout(limit, raft.client_write(batch)).await else {
        return CommitAttempt::Unknown;
    };
    match written {
        Ok(written) => CommitAttempt::Decided(written.data.0.into_iter().map(Some).collect()),
        Err(RaftError::Fatal(_)) => CommitAttempt::Stopped,
        Err(RaftError::APIError(error)) => match error {
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
                CommitAttempt::Unknown
            }
            // Neither can come of a write of commands; trying again is right for any error.
            ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_) => CommitAttempt::Unknown,
        },
    }
}
