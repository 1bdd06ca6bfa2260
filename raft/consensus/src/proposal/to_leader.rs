//! Forwards a batch to the leader.

use std::time::Duration;

use holdline_model::{NodeAddress, NodeId};
use tokio::time::timeout;

use crate::millis;
use crate::network::peers::Peers;
use crate::proposal::commit::CommitAttempt;
use crate::types::CommandBatch;
use crate::wire::{Proposal, ProposeResponse};

/// Sends the batch and waits up to `limit` for the outcome.
pub(super) async fn send(
    peers: &Peers,
    leader: NodeId,
    address: &NodeAddress,
    limit: Duration,
    batch: CommandBatch,
) -> CommitAttempt {
    if peers.is_cut(leader) {
        return CommitAttempt::Unknown;
    }
    let proposal =
        Proposal { budget_ms: millis::whole(limit), seen: batch.seen, commands: batch.commands };
    let call = peers.propose(address, peers.envelope(leader, proposal));
    match timeout(limit, call).await {
        Ok(Ok(ProposeResponse::Decided(replies))) => CommitAttempt::Decided(replies),
        Ok(Ok(ProposeResponse::Expired { index })) => CommitAttempt::Expired { index },
        Ok(Ok(ProposeResponse::NotLeader | ProposeResponse::Busy)) | Err(_) => {
            CommitAttempt::Unknown
        }
        Ok(Err(status)) => {
            tracing::debug!(%leader, %status, "failed to forward a batch of proposals to the leader");
            CommitAttempt::Unknown
        }
    }
}
