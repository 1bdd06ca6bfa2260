//! Leadership moves to the node that proposes the commands, if that node is distant.

use std::time::Duration;

use super::calls;
use super::cluster::{Cluster, Kind, eventually, test_tuning};
use crate::{RaftTuning, clock};

fn tuning(above: Duration) -> RaftTuning {
    let leader_affinity_delay = Duration::from_millis(400);
    let lease_renew = Duration::from_millis(20);
    RaftTuning {
        leader_affinity_min_rtt: above,
        leader_affinity_delay,
        lease_renew,
        ..test_tuning()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_follows_the_calls() {
    // All nodes on 127.0.0.1 are nearby, so set the distance threshold to zero.
    // Every tenth of the delay must see a batch commit, also on a busy machine.
    let leader_affinity_delay = Duration::from_secs(2);
    let tuning = RaftTuning { leader_affinity_delay, ..tuning(Duration::ZERO) };
    let cluster = Cluster::formed(Kind::Memory, 3, tuning).await;
    let first = cluster.leader().await;
    let follower = cluster.follower().await;
    let handle = cluster.handle(follower);
    let mut number = 0;
    let started = clock::now();
    while !handle.leadership().borrow().is_me {
        assert!(clock::now() - started < super::cluster::TIMEOUT, "leadership did not move");
        let some = (number..number + 50).map(calls::admit).collect::<Vec<_>>();
        let all = some.iter().map(|admit| handle.propose(admit));
        assert!(futures::future::join_all(all).await.into_iter().all(|reply| reply.is_ok()));
        number += 50;
    }
    assert_eq!(cluster.leader().await, follower);
    // The former leader is now a follower, and no command was lost.
    eventually("all calls", || {
        let state = cluster.handle(first).state();
        (0..number).all(|call| state.call(calls::call(call)).unwrap().is_some()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_stays_when_the_calls_are_near() {
    let cluster = Cluster::formed(Kind::Memory, 3, tuning(Duration::from_secs(1))).await;
    let leader = cluster.leader().await;
    let handle = cluster.handle(cluster.follower().await);
    // Run for longer than the minimum tenure, which is three times 400 ms.
    let started = clock::now();
    let mut number = 0;
    while clock::now() - started < Duration::from_millis(2_000) {
        let some = (number..number + 50).map(calls::admit).collect::<Vec<_>>();
        futures::future::join_all(some.iter().map(|admit| handle.propose(admit))).await;
        number += 50;
    }
    assert_eq!(cluster.leader().await, leader);
}
