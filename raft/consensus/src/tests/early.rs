//! Early commits (ADR 25). The leader ignores the acknowledgements of its entries here, so it commits
//! nothing, and a follower can get a reply only from its own apply, after one round trip.

use std::sync::atomic::Ordering;
use std::time::Duration;

use holdline_model::{Command, NodeId, Reply};
use tokio::time::timeout;

use super::calls;
use super::cluster::{Cluster, Kind, TIMEOUT, eventually, test_tuning};
use crate::{RaftTuning, read};

/// Ample for a reply that must not arrive.
const A_WHILE: Duration = Duration::from_millis(300);

struct Stage {
    cluster: Cluster,
    leader: NodeId,
    owner: NodeId,
    third: NodeId,
}

impl Stage {
    async fn new(size: u64, early_commit_wait: Duration) -> Self {
        let tuning =
            RaftTuning { early_commit_wait, non_quorum_delay: Duration::ZERO, ..test_tuning() };
        let cluster = Cluster::formed(Kind::Memory, size, tuning).await;
        let leader = cluster.leader().await;
        let owner = cluster.follower().await;
        let third = cluster.running().into_iter().find(|id| ![leader, owner].contains(id)).unwrap();
        // openraft sends entries without waiting for responses once it knows a follower's log.
        for number in [101, 102] {
            cluster.handle(leader).propose(&calls::admit(number)).await.unwrap();
            for id in cluster.running() {
                cluster.has_call(id, number).await;
            }
        }
        cluster.handle(leader).shared.peers.ignores_acks().store(true, Ordering::Relaxed);
        Self { cluster, leader, owner, third }
    }

    /// Lets the leader commit again. That takes a new entry, because no response is repeated.
    async fn resume(&self) {
        let leader = self.cluster.handle(self.leader);
        leader.shared.peers.ignores_acks().store(false, Ordering::Relaxed);
        leader.propose(&calls::admit(103)).await.unwrap();
    }

    async fn propose(&self, command: &Command, within: Duration) -> Option<Reply> {
        let reply = timeout(within, self.cluster.handle(self.owner).propose(command)).await;
        reply.ok().map(Result::unwrap)
    }

    fn has_call(&self, id: NodeId) -> bool {
        self.cluster.handle(id).state().call(calls::call(1)).unwrap().is_some()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_commits_before_the_leader_and_reads_wait_for_that_entry() {
    let stage = Stage::new(3, TIMEOUT).await;
    assert_eq!(stage.propose(&calls::admit(1), TIMEOUT).await, Some(Reply::Done));
    assert!(stage.has_call(stage.owner));
    assert!(!stage.has_call(stage.leader) && !stage.has_call(stage.third));

    let entry = stage.cluster.handle(stage.owner).applied_index();
    let leader = stage.cluster.handle(stage.leader);
    for on_lease in [false, true] {
        let index = async {
            loop {
                match read::here(leader, on_lease).await {
                    None => tokio::time::sleep(Duration::from_millis(2)).await,
                    index => break index,
                }
            }
        };
        assert_eq!(timeout(TIMEOUT, index).await.unwrap(), entry);
    }
    let third = stage.cluster.handle(stage.third);
    assert!(third.linearize(A_WHILE).await.is_err());
    stage.resume().await;
    third.linearize(TIMEOUT).await.unwrap();
    assert!(stage.has_call(stage.third));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_commit_survives_on_either_of_its_two_disks() {
    for is_leader_back in [false, true] {
        let mut stage = Stage::new(3, TIMEOUT).await;
        stage.cluster.break_path(stage.leader, stage.third);
        assert_eq!(stage.propose(&calls::admit(1), TIMEOUT).await, Some(Reply::Done));
        stage.cluster.kill(stage.leader);
        if is_leader_back {
            stage.cluster.kill(stage.owner);
            stage.cluster.boot(stage.leader);
            stage.cluster.isolate(stage.leader, false);
        }
        stage.cluster.has_call(stage.third, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_voters_and_other_commands_wait_for_the_leader() {
    let node_up = calls::node_up(NodeId(1), holdline_model::Incarnation(7));
    for (size, command) in [(5, calls::admit(1)), (3, node_up)] {
        let stage = Stage::new(size, TIMEOUT).await;
        assert_eq!(stage.propose(&command, A_WHILE).await, None, "{size} voters");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "holding the lock simulates a stalled disk")]
async fn nothing_is_committed_until_both_have_synced() {
    for is_leader_stalled in [false, true] {
        let stage = Stage::new(3, TIMEOUT).await;
        let stalled = if is_leader_stalled { stage.leader } else { stage.owner };
        let stall = stage.cluster.handle(stalled).shared.early.syncs().stall();
        assert_eq!(stage.propose(&calls::admit(1), A_WHILE).await, None);
        assert!(!stage.has_call(stage.owner));
        drop(stall);
        stage.cluster.has_call(stage.owner, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "holding the lock simulates a stalled disk")]
async fn an_owner_with_a_stalled_disk_proposes_again_and_gets_the_leaders_reply() {
    let stage = Stage::new(3, A_WHILE).await;
    let observer = &stage.cluster.handle(stage.leader).shared.observer;
    let copy = observer.last_log().map(|index| index + 2);
    let _stall = stage.cluster.handle(stage.owner).shared.early.syncs().stall();
    let resume = async {
        eventually("the copy", || (observer.last_log() == copy).then_some(())).await;
        stage.resume().await;
    };
    let admit = calls::admit(1);
    let (reply, ()) = tokio::join!(stage.propose(&admit, TIMEOUT), resume);
    assert_eq!(reply, Some(Reply::Done));
}
