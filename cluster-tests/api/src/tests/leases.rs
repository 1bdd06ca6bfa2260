//! What a node that declines its lease does with its slots.

use holdline_model::NodeId;
use tokio::time::Instant;

use crate::{TestCluster, wait_until};

#[test]
fn a_leader_that_declines_its_lease_keeps_its_slots_until_that_has_expired() {
    let cluster = TestCluster::of(3);
    let raft_of = |id: u8| &cluster.node(id.into()).raft;
    let id = (1..=3).find(|id| raft_of(*id).leadership().borrow().is_me).unwrap();
    let lease = raft_of(id).lease();
    let state = raft_of(id).state();
    let end = Instant::from_std(lease.valid_until().unwrap());
    wait_until("the lease has expired", || {
        // The node's watchdog keeps withdrawing this.
        lease.set_loop_stalled(true);
        let has_slots = state.slots().iter().any(|slot| slot.owner == NodeId(id.into()));
        let has_expired = Instant::now() >= end;
        assert!(has_slots || has_expired, "the slots have moved under a valid lease");
        has_expired
    });
}
