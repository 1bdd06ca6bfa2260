//! Appends and proposals go to near members by direct calls, and to all others as before.

use holdline_model::{NodeId, Reply};

use super::calls;
use super::cluster::{Cluster, Kind, PATIENCE, eventually, patient};
use crate::clock;

/// Proposes at `from` until the leader has had its proposals, and `from` the leader's appends, by direct calls.
async fn until_direct(cluster: &Cluster, from: NodeId, number: &mut u64) {
    let (leader, began) = (cluster.leader().await, clock::now());
    while cluster.direct_calls(leader, "Proposals") == 0
        || cluster.direct_calls(from, "Appends") == 0
    {
        assert!(clock::now() - began < PATIENCE, "no direct calls between {leader} and {from}");
        *number += 1;
        let reply = cluster.handle(from).propose(&calls::admit(*number)).await;
        assert_eq!(reply.unwrap(), Reply::Done);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_move_to_direct_calls_and_go_on_when_the_leader_dies() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, patient()).await;
    let mut number = 0;
    for _ in 0..2 {
        let (leader, follower) = (cluster.leader().await, cluster.follower().await);
        until_direct(&cluster, follower, &mut number).await;
        cluster.kill(leader);
        let calls_of = |id| cluster.direct_calls(id, "Appends");
        let handshakes = || cluster.running().into_iter().map(calls_of).sum::<usize>();
        let before = handshakes();
        number += 1;
        let reply = cluster.handle(follower).propose(&calls::admit(number)).await;
        assert_eq!(reply.unwrap(), Reply::Done);
        // The other follower may have been about to move.
        assert!(handshakes() <= before + 1, "a new leader finds its place over HTTP/2");
        cluster.boot(leader);
        cluster.has_call(leader, number).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_goes_back_to_a_program_without_them_gets_everything_over_http2() {
    let mut cluster = Cluster::formed(Kind::Memory, 3, patient()).await;
    let (leader, old, mut number) = (cluster.leader().await, cluster.follower().await, 0);
    until_direct(&cluster, old, &mut number).await;
    cluster.kill(old);
    cluster.only_http2.insert(old);
    cluster.boot(old);
    let other = cluster.running().into_iter().find(|id| ![leader, old].contains(id)).unwrap();
    until_direct(&cluster, other, &mut number).await;
    cluster.leader().await;
    cluster.handle(leader).transfer_leader(old).await.unwrap();
    let reply = cluster.handle(other).propose(&calls::admit(number + 1)).await;
    assert_eq!(reply.unwrap(), Reply::Done);
    cluster.has_call(old, number + 1).await;
    let (near, address) = (cluster.handle(other).shared.peers.near(), cluster.members[&old].rpc);
    eventually("an ordinary member", || (!near.contains(address)).then_some(())).await;
}
