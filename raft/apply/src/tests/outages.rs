//! Which events count as an outage, and the index of INVITEs.

use holdline_limit::LimitTable;
use holdline_model::{
    AddressScope, CallChange, CallId, Command, HangupBy, Millis, NodeId, NodeRole, Outage,
    Rejection, Reply, ServiceHistory, SetFailed, SlotId, SlotMove, State as _, TransferReason,
    TransferSlots,
};

use super::calls::{answer, end};
use super::{CALL, Cluster, admit, call_command, node_up};

impl Cluster {
    /// Returns a cluster with a call that was answered at 3,000, and was in service at 4,000.
    fn with_call() -> Self {
        let mut cluster = Self::new();
        cluster.call(1, 1, 2_000, admit());
        cluster.call(1, 2, 3_000, answer());
        cluster.run(&Command::InService(Millis(4_000)));
        cluster
    }

    fn outages(&self) -> Vec<Outage> {
        self.state.keyed::<ServiceHistory>(&[]).unwrap().unwrap_or_default().outages
    }

    fn move_call(&mut self, to: u64, reason: TransferReason, at: u64) {
        let expected = self.state.slots[&CALL.slot].epoch;
        let moves = vec![SlotMove { slot: CALL.slot, expected, to: NodeId(to) }];
        self.run(&Command::TransferSlots(TransferSlots { moves, reason, at: Millis(at) }));
    }
}

#[test]
fn a_gap_in_service_is_an_outage_unless_the_cluster_was_idle() {
    let mut cluster = Cluster::with_call();
    cluster.run(&Command::InService(Millis(7_000)));
    assert_eq!(cluster.outages(), []);
    cluster.run(&Command::InService(Millis(12_001)));
    assert_eq!(
        cluster.outages(),
        [Outage { since: Millis(7_000), until: Millis(12_001), slots: None, addresses: vec![] }]
    );
}

#[test]
fn a_restart_without_a_takeover_is_an_outage_however_short() {
    let mut cluster = Cluster::with_call();
    cluster.move_call(2, TransferReason::Failure, 4_100);
    assert_eq!(cluster.outages(), []);
    cluster.run(&node_up(NodeId(2), 2));
    let outages = cluster.outages();
    assert!(outages.len() == 1 && outages[0].affects(&cluster.state.calls[&CALL]), "{outages:?}");
}

#[test]
fn a_restart_is_no_outage_for_the_calls_of_other_nodes() {
    let mut cluster = Cluster::with_call();
    cluster.run(&node_up(NodeId(2), 2));
    cluster.run(&Command::InService(Millis(5_000)));
    cluster.move_call(2, TransferReason::Failure, 5_100);
    let outages = cluster.outages();
    assert!(outages.len() == 1 && !outages[0].affects(&cluster.state.calls[&CALL]), "{outages:?}");
}

#[test]
fn a_restart_is_an_outage_for_the_calls_of_a_node_that_does_not_return() {
    let mut cluster = Cluster::with_call();
    cluster.run(&node_up(NodeId(2), 2));
    cluster.actions.clear();
    cluster.move_call(2, TransferReason::Failure, 4_000);
    assert!(cluster.actions.contains(&crate::Action::OutageRecorded));
    let outages = cluster.outages();
    assert!(outages.len() == 1 && outages[0].affects(&cluster.state.calls[&CALL]), "{outages:?}");
}

#[test]
fn a_takeover_outside_the_scope_of_the_address_is_an_outage_since_the_last_known_service() {
    use AddressScope::{Cluster as Everywhere, Node, Pop};
    let cases =
        [(Pop, "pop-a", 0), (Pop, "pop-b", 1), (Node, "pop-a", 1), (Everywhere, "pop-b", 0)];
    for (scope, pop, count) in cases {
        let mut cluster = Cluster::with_call();
        cluster.state.nodes.get_mut(&NodeId(1)).unwrap().address_scope = scope;
        cluster.state.nodes.get_mut(&NodeId(2)).unwrap().pop = pop.into();
        cluster.move_call(2, TransferReason::Failure, 5_000);
        let slots = Some(vec![CALL.slot]);
        let addresses = Vec::new();
        let outage = Outage { since: Millis(4_000), until: Millis(5_000), slots, addresses };
        assert_eq!(cluster.outages(), vec![outage.clone(); count], "{scope:?} {pop}");
        cluster.move_call(1, TransferReason::Failback, 65_000);
        assert_eq!(cluster.outages(), vec![outage; count], "the return adds nothing");
    }
}

#[test]
fn a_drain_is_no_outage_but_the_loss_of_the_node_that_the_calls_moved_to_is() {
    let mut cluster = Cluster::with_call();
    cluster.state.nodes.get_mut(&NodeId(2)).unwrap().pop = "pop-b".into();
    cluster.move_call(2, TransferReason::Drain, 4_500);
    assert_eq!(cluster.outages(), []);
    cluster.move_call(1, TransferReason::Failure, 5_000);
    let outages = cluster.outages();
    assert!(outages.len() == 1 && outages[0].affects(&cluster.state.calls[&CALL]), "{outages:?}");
}

#[test]
fn the_loss_of_an_address_is_an_outage_for_its_calls_in_the_slots_of_other_nodes() {
    for has_leg_there in [true, false] {
        let mut cluster = Cluster::with_call();
        let call = cluster.state.calls[&CALL].clone();
        let dead = cluster.state.nodes.get_mut(&NodeId(2)).unwrap();
        let used = call.legs.iter().find_map(|leg| Some(leg.dialog.as_ref()?.flow.local)).unwrap();
        dead.sip = vec![if has_leg_there { used } else { "127.0.0.99:5060".parse().unwrap() }];
        dead.address_scope = AddressScope::Node;
        let node = dead.node;
        let incarnation = dead.incarnation;
        let set =
            SetFailed { at: Millis(5_000), node, incarnation, failed: true, since: Millis(4_500) };
        cluster.run(&Command::SetFailed(set));
        let outages = cluster.outages();
        assert_eq!((outages.len(), outages[0].affects(&call)), (1, has_leg_there));
    }
}

#[test]
fn a_witness_does_not_save_the_addresses_of_a_failed_node() {
    for (role, outages) in [(NodeRole::Full, 0), (NodeRole::Witness, 1)] {
        let mut cluster = Cluster::with_call();
        cluster.state.nodes.get_mut(&NodeId(1)).unwrap().pop = "elsewhere".into();
        cluster.state.nodes.get_mut(&NodeId(3)).unwrap().role = role;
        let dead = cluster.state.nodes.get_mut(&NodeId(2)).unwrap();
        dead.sip = vec!["127.0.0.99:5060".parse().unwrap()];
        dead.address_scope = AddressScope::Pop;
        let node = dead.node;
        let incarnation = dead.incarnation;
        let set =
            SetFailed { at: Millis(5_000), node, incarnation, failed: true, since: Millis(4_500) };
        cluster.run(&Command::SetFailed(set));
        assert_eq!(cluster.outages().len(), outages, "{role:?}");
    }
}

#[test]
fn the_outage_of_an_address_begins_when_its_node_fell_silent() {
    let mut cluster = Cluster::with_call();
    let dead = cluster.state.nodes.get_mut(&NodeId(1)).unwrap();
    dead.address_scope = AddressScope::Node;
    let node = dead.node;
    let incarnation = dead.incarnation;
    let addresses = dead.sip.clone();
    cluster.run(&Command::InService(Millis(8_000)));
    let since = Millis(4_400);
    let at = Millis(8_900);
    cluster.run(&Command::SetFailed(SetFailed { at, node, incarnation, failed: true, since }));
    let outage = Outage { since, until: at, slots: Some(Vec::new()), addresses };
    assert_eq!(cluster.outages().last(), Some(&outage));
}

#[test]
fn a_takeover_does_not_mark_a_node_as_failed_and_a_restart_clears_the_mark() {
    let mut cluster = Cluster::with_call();
    let is_failed = |cluster: &Cluster| cluster.state.nodes[&NodeId(1)].failed;
    let incarnation = cluster.state.nodes[&NodeId(1)].incarnation;
    let at = Millis(6_000);
    let node = NodeId(1);
    let set = |failed| Command::SetFailed(SetFailed { at, node, incarnation, failed, since: at });
    cluster.move_call(2, TransferReason::Failure, 5_000);
    assert!(!is_failed(&cluster));
    cluster.run(&set(true));
    cluster.run(&set(false));
    assert!(!is_failed(&cluster));
    cluster.run(&set(true));
    assert!(is_failed(&cluster));
    cluster.run(&node_up(NodeId(1), 77));
    cluster.run(&set(true));
    assert!(!is_failed(&cluster), "a late command does not affect the next run");
}

#[test]
fn the_index_of_invites_is_rebuilt_from_the_records_and_emptied_when_they_expire() {
    let mut cluster = Cluster::with_call();
    cluster.call(1, 3, 5_000, end(HangupBy::Caller));
    let mut rebuilt = LimitTable::default();
    rebuilt.restore_call(&cluster.state.calls[&CALL]);
    assert_eq!(rebuilt.invites(), cluster.state.limits.invites());
    let CallChange::Admit(mut copy) = admit() else { panic!("not an admission") };
    copy.flow.local = "127.0.0.12:5060".parse().unwrap();
    let second = CallId { slot: SlotId(1), nonce: 1 };
    let copy = call_command(second, 1, 1, 6_000, CallChange::Admit(copy));
    assert_eq!(cluster.run(&copy), Reply::Rejected(Rejection::Merged { call: CALL }));
    cluster.expire(40_000);
    assert_eq!(cluster.state.limits.invites(), LimitTable::default().invites());
    assert_eq!(cluster.run(&copy), Reply::Done);
}
