//! Forwards a batch to the leader.

use std::time::Duration;

use holdline_model::{NodeAddress, NodeId};
use tokio::time::timeout;

use crate::network::peers::Peers;
use crate::proposal::commit::CommitAttempt;
use crate::proposal::early::EarlyCommits;
use crate::types::CommandBatch;
use crate::wire::{Proposal, ProposeResponse, ProposerWait};
use crate::{clock, millis};

/// Sends the batch and waits up to `limit` for the leader's response.
pub(super) async fn send(
    peers: &Peers,
    early: &EarlyCommits,
    leader: NodeId,
    address: &NodeAddress,
    limit: Duration,
    batch: CommandBatch,
    mut waits_for: ProposerWait,
) -> CommitAttempt {
    if peers.is_cut(leader) {
        return CommitAttempt::Unknown;
    }
    let mut watch = None;
    if waits_for == ProposerWait::LeaderSync {
        // The entry may arrive before the response, so the watch must precede the request.
        watch = early.watch(&batch);
        if watch.is_none() {
            waits_for = ProposerWait::Replies;
        }
    }
    let budget_ms = millis::whole(limit);
    let proposal = Proposal { budget_ms, seen: batch.seen, commands: batch.commands, waits_for };
    let sent = clock::now();
    let call = peers.propose(address, peers.envelope(leader, proposal));
    let mut response = match timeout(limit, call).await {
        Ok(Ok(response)) => response,
        Ok(Err(status)) => {
            tracing::debug!(%leader, %status, "failed to forward a batch of proposals to the leader");
            return CommitAttempt::Unknown;
        }
        Err(_) => return CommitAttempt::Unknown,
    };
    if let ProposeResponse::Synced(entry) = response
        && let Some(watch) = watch
    {
        let took = clock::now().saturating_duration_since(sent);
        let Some(own) = early.follow(watch, entry, took).await else { return CommitAttempt::Late };
        response = own;
    }
    match response {
        ProposeResponse::Decided(replies) => CommitAttempt::Decided(replies),
        ProposeResponse::Expired { index } => CommitAttempt::Expired { index },
        ProposeResponse::NotLeader | ProposeResponse::Busy | ProposeResponse::Synced(_) => {
            CommitAttempt::Unknown
        }
    }
}
