//! Proposals that reach the leader late.

use std::assert_matches;

use holdline_model::Reply;

use super::calls;
use super::cluster::{Cluster, Kind, TIMEOUT, eventually, test_tuning};
use crate::wire::{Proposal, ProposeResponse, ProposerWait};
use crate::{ProposeError, RaftTuning, UnknownOutcome};

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_expires_by_age_and_a_new_leader_knows_it() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let old = cluster.leader().await;
    let leader = cluster.follower().await;
    let seen = cluster.handle(old).applied_index().unwrap();
    cluster.handle(old).propose(&calls::admit(1)).await.unwrap();
    let horizon = cluster.handle(leader).shared.peers.horizon();
    eventually("the horizon", || (horizon.get() > seen).then_some(())).await;
    cluster.handle(old).transfer_leader(leader).await.unwrap();
    assert_eq!(cluster.leader().await, leader);
    // A new leader leaves proposals undecided until a quorum has acknowledged it.
    cluster.handle(leader).propose(&calls::admit(3)).await.unwrap();
    let peers = &cluster.handle(old).shared.peers;
    let commands = vec![(1, holdline_codec::encode_command(&calls::admit(2)).unwrap().into())];
    let waits_for = ProposerWait::Replies;
    let late = peers.envelope(leader, Proposal { budget_ms: 10_000, seen, commands, waits_for });
    let response = peers.propose(&cluster.members[&leader].rpc, late).await.unwrap();
    assert_matches!(response, ProposeResponse::Expired { .. });
    assert!(cluster.handle(leader).state().call(calls::call(2)).unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_that_expires_at_its_first_attempt_is_renewed() {
    // A follower that is late for an early commit could not know that its first attempt expired.
    let tuning = RaftTuning { early_commit_wait: TIMEOUT, ..test_tuning() };
    let cluster = Cluster::formed(Kind::Memory, 3, tuning).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    // No node has seen this index yet, as if the follower lagged far behind.
    let next = cluster.handle(leader).applied_index().unwrap() + 1;
    cluster.handle(leader).shared.peers.horizon().advance(next);
    assert_eq!(cluster.handle(follower).propose(&calls::admit(1)).await.unwrap(), Reply::Done);
    cluster.has_call(leader, 1).await;
    assert_eq!(cluster.handle(leader).applied_index(), Some(next + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_forwards_its_proposals_but_not_its_decisions() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let old = cluster.leader().await;
    let handle = cluster.handle(old);
    let fences = [eventually("a fence", || handle.fence_alive(old)).await];
    assert_eq!(handle.propose_fenced(&calls::admit(1), &fences).await.unwrap(), Reply::Done);
    cluster.isolate(old, true);
    let heal = async {
        let new = cluster.leader_of_the_others(old).await;
        cluster.handle(new).propose(&calls::admit(2)).await.unwrap();
        cluster.isolate(old, false);
        new
    };
    let decision = calls::admit(3);
    let proposal = calls::admit(4);
    let (decided, proposed, new) =
        tokio::join!(handle.propose_fenced(&decision, &fences), handle.propose(&proposal), heal);
    assert_eq!(proposed.unwrap(), Reply::Done);
    assert_matches!(decided, Err(ProposeError::Undecided(UnknownOutcome::Deposed)));
    let unfenced = handle.propose_fenced(&decision, &[]).await;
    assert_matches!(unfenced, Err(ProposeError::Undecided(UnknownOutcome::Deposed)));
    cluster.has_call(new, 4).await;
    assert!(cluster.handle(new).state().call(calls::call(3)).unwrap().is_none());
}
