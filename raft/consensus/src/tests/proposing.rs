//! Every proposal gets exactly one outcome, on any node and across leader changes.

use std::assert_matches;
use std::collections::BTreeMap;

use holdline_model::{CdrId, Command, Reply};
use holdline_storage::CdrQuery;
use tokio::sync::mpsc;

use super::calls;
use super::cluster::{Cluster, Kind, TIMEOUT, eventually, test_tuning};
use crate::{AppliedEffect, RaftTuning, ReplyTo, SubmitError};

async fn follower_and_leader_can_propose(kind: Kind) {
    let cluster = Cluster::formed(kind, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    assert_eq!(cluster.handle(leader).propose(&calls::admit(1)).await.unwrap(), Reply::Done);
    assert_eq!(cluster.handle(follower).propose(&calls::admit(2)).await.unwrap(), Reply::Done);
    let ended = cluster.handle(follower).propose(&calls::fail(2)).await.unwrap();
    let Reply::Ended(cdr) = ended else { panic!("{ended:?}") };
    // A duplicate command gets the original reply.
    let again = cluster.handle(leader).propose(&calls::fail(2)).await.unwrap();
    assert_eq!(again, Reply::Ended(cdr));
    for id in cluster.running() {
        cluster.has_call(id, 1).await;
        let state = cluster.handle(id).state();
        let all = holdline_storage::CdrQuery::default();
        let is_there = || state.cdrs(&all).unwrap().cdrs.iter().any(|stored| stored.id == cdr);
        eventually("the CDR", || is_there().then_some(())).await;
        let formed = AppliedEffect::Action(holdline_apply::Action::Formed);
        eventually("the action", || cluster.applied(id).contains(&formed).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_and_the_leader_can_propose_in_memory() {
    follower_and_leader_can_propose(Kind::Memory).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_and_the_leader_can_propose_on_rocksdb() {
    follower_and_leader_can_propose(Kind::Rocks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_is_a_cluster() {
    let cluster = Cluster::formed(Kind::Memory, 1, test_tuning()).await;
    let leader = cluster.leader().await;
    assert_eq!(cluster.handle(leader).propose(&calls::admit(1)).await.unwrap(), Reply::Done);
    let lease = cluster.handle(leader).lease();
    eventually("the lease", || lease.is_valid(crate::clock::now()).then_some(())).await;
    let status = cluster.handle(leader).status();
    assert_eq!(status.failures_tolerated, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn proposals_in_flight_survive_the_leaders_death() {
    const CALLS: u64 = 300;
    const AGAIN: u64 = u64::MAX;
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    // The capacity exceeds the number of outcomes.
    let (to, mut decided) = mpsc::channel(usize::try_from(CALLS * 3).unwrap());
    let submit = |cluster: &Cluster, token: u64, command: &Command| {
        let reply_to = ReplyTo { token, to: to.clone() };
        cluster.handle(follower).submit(command, reply_to).unwrap();
    };
    for number in 0..CALLS {
        submit(&cluster, number, &calls::admit(number));
    }
    let mut replies = BTreeMap::new();
    let mut again = None;
    // Like a real call, propose the next command when the previous one has a reply.
    while replies.len() < usize::try_from(CALLS * 2).unwrap() + 1 {
        let next = tokio::time::timeout(TIMEOUT, decided.recv()).await.unwrap().unwrap();
        let token = next.token;
        let reply = next.outcome.unwrap();
        assert_eq!(replies.insert(token, reply), None, "two outcomes of {token}");
        if token < CALLS {
            submit(&cluster, CALLS + token, &calls::fail(token));
        } else if again.is_none() {
            // Kill the leader while other proposals are in flight. The duplicate must get the
            // original reply.
            again = Some(token);
            submit(&cluster, AGAIN, &calls::fail(token - CALLS));
            cluster.kill(leader);
        }
    }
    assert_eq!(again.and_then(|token| replies.get(&token)), replies.get(&AGAIN));
    let ended: Vec<CdrId> = (0..CALLS).map(|number| cdr_of(&replies[&(CALLS + number)])).collect();
    assert!((0..CALLS).all(|number| replies[&number] == Reply::Done));
    for id in cluster.running() {
        let state = cluster.handle(id).state();
        let all = CdrQuery { limit: 10_000, ..CdrQuery::default() };
        let cdrs = eventually("all CDRs", || {
            let page = state.cdrs(&all).unwrap();
            (page.cdrs.len() >= ended.len()).then_some(page.cdrs)
        })
        .await;
        // Each call has exactly one CDR, the one in its proposer's reply.
        let by_call: BTreeMap<_, _> = cdrs.iter().map(|cdr| (cdr.call, cdr.id)).collect();
        assert_eq!((cdrs.len(), by_call.len()), (ended.len(), ended.len()));
        for (number, cdr) in (0..CALLS).zip(&ended) {
            assert_eq!(by_call[&calls::call(number)], *cdr);
        }
    }
}

fn cdr_of(reply: &Reply) -> CdrId {
    match reply {
        Reply::Ended(cdr) => *cdr,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_proposals_time_out_and_a_full_queue_rejects() {
    let tuning = RaftTuning {
        propose_timeout: test_tuning().lease,
        propose_queue: std::num::NonZeroUsize::new(8).unwrap(),
        ..test_tuning()
    };
    let mut cluster = Cluster::formed(Kind::Memory, 3, tuning).await;
    let leader = cluster.leader().await;
    let rest = cluster.follower().await;
    let last = cluster.running().into_iter().find(|id| *id != leader && *id != rest).unwrap();
    cluster.kill(leader);
    cluster.kill(rest);
    let (to, mut decided) = mpsc::channel(10_000);
    let mut accepted = 0_u64;
    let rejected = loop {
        let reply_to = ReplyTo { token: accepted, to: to.clone() };
        match cluster.handle(last).submit(&calls::admit(accepted), reply_to) {
            Ok(()) => accepted += 1,
            Err(error) => break error,
        }
        assert!(accepted < 1_000);
    };
    assert_matches!(rejected, SubmitError::QueueFull { limit } if limit > 0);
    drop(to);
    let mut outcomes = 0;
    while let Ok(Some(one)) = tokio::time::timeout(TIMEOUT, decided.recv()).await {
        assert_matches!(one.outcome, Err(crate::UnknownOutcome::TimedOut { .. }), "{one:?}");
        outcomes += 1;
    }
    assert_eq!(outcomes, accepted);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_transferred_when_the_leader_stops() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let rejected = cluster.handle(follower).transfer_leader(follower).await;
    assert_matches!(rejected, Err(crate::TransferError::NotLeader { .. }));
    cluster.handle(leader).transfer_leader(follower).await.unwrap();
    assert_eq!(cluster.leader().await, follower);
    cluster.stop(follower).await;
    let next = cluster.leader().await;
    assert_eq!(cluster.handle(next).propose(&calls::admit(1)).await.unwrap(), Reply::Done);
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_appends_do_not_prevent_an_election_after_a_failed_transfer() {
    let cluster = Cluster::formed(Kind::Memory, 3, test_tuning()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let old = cluster.handle(leader);
    old.shared.peers.is_lossy().store(true, std::sync::atomic::Ordering::Relaxed);
    // The result depends on which follower wins the election.
    old.transfer_leader(follower).await.ok();
    let next = cluster.leader_of_the_others(leader).await;
    assert_eq!(cluster.handle(next).propose(&calls::admit(1)).await.unwrap(), Reply::Done);
}

/// At a shutdown, the task that follows the leadership can end before a retry has seen the cancellation.
#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_is_not_retried_once_the_leadership_is_no_longer_followed() {
    let tuning = RaftTuning { propose_timeout: std::time::Duration::from_secs(2), ..test_tuning() };
    let cluster = Cluster::formed(Kind::Memory, 1, tuning).await;
    let shared = &cluster.handle(cluster.leader().await).shared;
    let (_, ended) = tokio::sync::watch::channel(crate::Leadership::default());
    let proposals = crate::proposal::Proposals::start(
        &shared.raft,
        &shared.peers,
        &ended,
        shared.early.clone(),
        Default::default(),
        &Default::default(),
        &Default::default(),
    );
    let outcome = proposals.propose(&calls::admit(1)).await;
    assert_matches!(outcome, Err(crate::ProposeError::Undecided(crate::UnknownOutcome::Stopped)));
}
