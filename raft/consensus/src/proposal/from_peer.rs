//! Handles batches that followers forward to the leader. Each batch becomes one log entry. It
//! bypasses the leader's queue, and retries are the sender's responsibility.

use std::time::Duration;

use holdline_model::{NodeId, limits};

use crate::network::peers::Peers;
use crate::proposal::commit::CommitAttempt;
use crate::proposal::early::EarlyCommits;
use crate::proposal::local;
use crate::types::CommandBatch;
use crate::wire::{Proposal, ProposeResponse, ProposerWait};
use crate::{RaftInstance, clock};

/// Writes the batch of `follower` and waits up to `propose_timeout` for its outcome.
pub(crate) async fn write_forwarded(
    raft: &RaftInstance,
    peers: &Peers,
    early: &EarlyCommits,
    follower: NodeId,
    proposal: Proposal,
) -> ProposeResponse {
    let batch = CommandBatch {
        seen: proposal.seen,
        commands: proposal.commands,
        ..CommandBatch::default()
    };
    let fits = (1..=limits::MAX_BATCH_COMMANDS).contains(&batch.commands.len())
        && batch.bytes() <= limits::MAX_BATCH_BYTES;
    if !fits {
        return ProposeResponse::Decided(Vec::new());
    }
    let limit = Duration::from_millis(proposal.budget_ms).min(peers.tuning().propose_timeout);
    if proposal.waits_for == ProposerWait::LeaderSync
        && peers.followers().expedite(follower, peers.tuning(), clock::now())
        && let Some(watch) = early.watch_forwarded(&batch)
    {
        let raft = raft.clone();
        let peers = peers.clone();
        let write = async move { write(&raft, &peers, batch, limit).await };
        return early.lead(follower, watch, write).await;
    }
    write(raft, peers, batch, limit).await
}

async fn write(
    raft: &RaftInstance,
    peers: &Peers,
    batch: CommandBatch,
    limit: Duration,
) -> ProposeResponse {
    match local::write(raft, peers, batch, limit).await {
        CommitAttempt::Decided(replies) => ProposeResponse::Decided(replies),
        CommitAttempt::Expired { index } => ProposeResponse::Expired { index },
        CommitAttempt::NoLeader
        | CommitAttempt::Unknown
        | CommitAttempt::Late
        | CommitAttempt::Stopped => ProposeResponse::Decided(Vec::new()),
    }
}
