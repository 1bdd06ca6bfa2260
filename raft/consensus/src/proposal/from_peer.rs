//! Handles batches that followers forward to the leader. Each batch becomes one log entry. It
//! bypasses the leader's queue, and retries are the sender's responsibility.

use std::time::Duration;

use holdline_model::limits;

use crate::RaftInstance;
use crate::network::wire::{Proposal, ProposeResponse};
use crate::proposal::commit::CommitAttempt;
use crate::proposal::local;
use crate::types::CommandBatch;

/// Writes the batch and waits up to `longest` for its outcome.
pub(crate) async fn write_forwarded(
    raft: &RaftInstance,
    proposal: Proposal,
    longest: Duration,
) -> ProposeResponse {
    let batch = CommandBatch { commands: proposal.commands };
    let fits = (1..=limits::MAX_BATCH_COMMANDS).contains(&batch.commands.len())
        && batch.bytes() <= limits::MAX_BATCH_BYTES;
    if !fits {
        return ProposeResponse::Decided(Vec::new());
    }
    let limit = Duration::from_millis(proposal.budget_ms).min(longest);
    match local::write(raft, batch, limit).await {
        CommitAttempt::Decided(replies) => ProposeResponse::Decided(replies),
        CommitAttempt::Unknown | CommitAttempt::Stopped => ProposeResponse::Decided(Vec::new()),
    }
}
