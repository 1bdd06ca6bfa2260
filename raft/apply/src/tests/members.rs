//! Node IDs, preferred owners and the removal of nodes.

use std::assert_matches;

use holdline_model::{
    AdmitNode, Command, MemberState, Millis, Name, NodeId, NodeRole, PreferredOwnerChange,
    Rejection, Removal, RemoveNode, Reply, SetDraining, SetManualPromotion, SetPreferredOwners,
    SlotId, SlotMove, TransferReason, TransferSlots,
};

use super::{Cluster, node_up};
use crate::Action;

fn admit(node: Option<u64>, port: u16) -> Command {
    Command::AdmitNode(Box::new(AdmitNode {
        node: node.map(NodeId),
        expected: false,
        rpc: ([127, 0, 0, 9], port).into(),
        pop: Name::from("pop-b"),
        role: NodeRole::Full,
        manual_promotion: false,
        at: Millis(2_000),
    }))
}

fn remove(node: u64, successor: Option<u64>) -> Command {
    let successor = successor.map(NodeId);
    Command::RemoveNode(RemoveNode { node: NodeId(node), successor, at: Millis(3_000) })
}

fn preferred_owner(slot: u16, expected: u64, preferred_owner: u64) -> PreferredOwnerChange {
    PreferredOwnerChange {
        slot: SlotId(slot),
        expected: NodeId(expected),
        preferred_owner: NodeId(preferred_owner),
    }
}

fn preferred_owners(cluster: &Cluster) -> Vec<u64> {
    cluster.state.slots.values().map(|slot| slot.preferred_owner.0).collect()
}

fn empty(cluster: &mut Cluster, node: u64, to: u64) {
    let slots = cluster.state.slots.values().filter(|slot| slot.owner == NodeId(node));
    let moves = slots.map(|s| SlotMove { slot: s.slot, expected: s.epoch, to: NodeId(to) });
    let moves = moves.collect();
    let reason = TransferReason::Drain;
    let at = Millis(2_500);
    cluster.run(&Command::TransferSlots(TransferSlots { moves, reason, at }));
}

#[test]
fn ids_are_assigned_above_the_highest_and_once_per_address() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.run(&admit(None, 1)), Reply::Node(NodeId(4)));
    assert_eq!(cluster.run(&admit(None, 1)), Reply::Node(NodeId(4)), "a retry");
    assert_eq!(cluster.run(&admit(None, 2)), Reply::Node(NodeId(5)), "another machine");
    assert_eq!(cluster.run(&admit(Some(9), 3)), Reply::Node(NodeId(9)), "a requested ID");
    let used = Reply::Rejected(Rejection::NodeUsed { node: NodeId(6), highest: NodeId(9) });
    assert_eq!(cluster.run(&admit(Some(6), 4)), used, "below the highest ID");
    assert_eq!(cluster.run(&admit(None, 5)), Reply::Node(NodeId(10)));
}

#[test]
fn an_expected_node_gets_its_reserved_id_and_a_used_address_is_rejected() {
    let mut cluster = Cluster::new();
    let Command::AdmitNode(node) = admit(None, 1) else { panic!("not an AdmitNode") };
    let expect = Command::AdmitNode(Box::new(AdmitNode { expected: true, ..*node }));
    assert_eq!(cluster.run(&expect), Reply::Node(NodeId(4)));
    let roster = |cluster: &Cluster| cluster.state.cluster.clone().unwrap().roster;
    assert_eq!(roster(&cluster).entry(NodeId(4)).unwrap().state, MemberState::Expected);
    assert_eq!(cluster.run(&admit(None, 2)), Reply::Node(NodeId(5)), "another node");
    assert_eq!(cluster.run(&admit(None, 1)), Reply::Node(NodeId(4)));
    assert_eq!(roster(&cluster).entry(NodeId(4)).unwrap().state, MemberState::Admitted);
    // All nodes of the test cluster have this RPC address.
    let rpc: holdline_model::NodeAddress = "127.0.0.1:7060".parse().unwrap();
    let mut taken = admit(None, 3);
    if let Command::AdmitNode(admit) = &mut taken {
        admit.rpc = rpc.clone();
    }
    let rejected = Rejection::AddressTaken { rpc, node: NodeId(1) };
    assert_eq!(cluster.run(&taken), Reply::Rejected(rejected));
}

#[test]
fn a_removed_node_leaves_its_slots_to_its_successor_and_cannot_return() {
    let mut cluster = Cluster::new();
    let owns = Reply::Rejected(Rejection::StillOwner { node: NodeId(3), slots: 2 });
    assert_eq!(cluster.run(&remove(3, Some(1))), owns);
    empty(&mut cluster, 3, 2);
    let no_successor = Reply::Rejected(Rejection::OutOfBounds { what: "successor".to_owned() });
    assert_eq!(cluster.run(&remove(3, None)), no_successor);
    let origins: Vec<_> = cluster.state.slots.values().map(|slot| slot.origin).collect();
    cluster.actions.clear();
    assert_matches!(cluster.run(&remove(3, Some(1))), Reply::At(_));
    assert_eq!(cluster.actions, [Action::NodeChanged(NodeId(3))]);
    assert_eq!(preferred_owners(&cluster), [1, 2, 1, 1, 2, 1]);
    let after: Vec<_> = cluster.state.slots.values().map(|slot| slot.origin).collect();
    assert_eq!(after, origins, "the mapping of calls to slots must not change");
    let removed = cluster.state.nodes[&NodeId(3)].removed;
    assert_eq!(removed, Some(Removal { at: Millis(3_000), successor: Some(NodeId(1)) }));
    let gone = Reply::Rejected(Rejection::NodeRemoved { node: NodeId(3) });
    assert_eq!(cluster.run(&node_up(NodeId(3), 99)), gone);
    let step = SlotMove { slot: SlotId(0), expected: holdline_model::Epoch(1), to: NodeId(3) };
    let moves = vec![step];
    let reason = TransferReason::Failure;
    let at = Millis(4_000);
    let back = Command::TransferSlots(TransferSlots { moves, reason, at });
    assert_eq!(cluster.run(&back), gone, "a removed node gets no slots");
    assert_eq!(cluster.run(&admit(None, 1)), Reply::Node(NodeId(4)));
    assert_eq!(
        cluster.run(&remove(8, None)),
        Reply::Rejected(Rejection::UnknownNode { node: NodeId(8) })
    );
    // A removed node cannot be a successor.
    let unknown = Reply::Rejected(Rejection::UnknownNode { node: NodeId(3) });
    empty(&mut cluster, 2, 1);
    assert_eq!(cluster.run(&remove(2, Some(3))), unknown);
}

#[test]
fn a_preferred_owner_changes_only_from_the_expected_one() {
    let mut cluster = Cluster::new();
    let set = |preferred_owners| {
        Command::SetPreferredOwners(SetPreferredOwners { preferred_owners, at: Millis(2_000) })
    };
    let before = cluster.state.slots.clone();
    assert_eq!(cluster.run(&set(vec![preferred_owner(0, 2, 3)])), Reply::Count(0));
    assert_eq!(cluster.state.slots, before);
    assert!(cluster.actions.is_empty());
    assert_eq!(
        cluster.run(&set(vec![preferred_owner(0, 1, 3), preferred_owner(1, 2, 3)])),
        Reply::Count(2)
    );
    assert_eq!(cluster.actions, [Action::PreferredOwnersChanged]);
    assert_eq!(preferred_owners(&cluster), [3, 3, 3, 1, 2, 3]);
    let owners = |slots: &std::collections::BTreeMap<SlotId, holdline_model::SlotRecord>| {
        slots.values().map(|slot| (slot.owner, slot.epoch)).collect::<Vec<_>>()
    };
    assert_eq!(owners(&cluster.state.slots), owners(&before), "the owners must not change");
    let unknown = Reply::Rejected(Rejection::UnknownNode { node: NodeId(9) });
    assert_eq!(cluster.run(&set(vec![preferred_owner(3, 1, 9)])), unknown);
}

#[test]
fn manual_promotion_can_be_set_and_cleared() {
    let mut cluster = Cluster::new();
    let hold = |node, manual_promotion| {
        Command::SetManualPromotion(SetManualPromotion {
            node: NodeId(node),
            manual_promotion,
            at: Millis(2_000),
        })
    };
    let needs_manual_promotion = |cluster: &Cluster| {
        cluster.state.cluster.clone().unwrap().roster.needs_manual_promotion(NodeId(2))
    };
    assert_matches!(cluster.run(&hold(2, true)), Reply::At(_));
    assert!(needs_manual_promotion(&cluster));
    assert_matches!(cluster.run(&hold(2, false)), Reply::At(_));
    assert!(!needs_manual_promotion(&cluster));
    let unknown = Reply::Rejected(Rejection::UnknownNode { node: NodeId(9) });
    assert_eq!(cluster.run(&hold(9, true)), unknown);
    empty(&mut cluster, 2, 1);
    let drain = SetDraining { node: NodeId(2), draining: true, at: Millis(2_600) };
    cluster.run(&Command::SetDraining(drain));
    cluster.run(&remove(2, Some(1)));
    assert!(!cluster.state.nodes[&NodeId(2)].draining, "removal ends the drain");
    let gone = Reply::Rejected(Rejection::NodeRemoved { node: NodeId(2) });
    assert_eq!(cluster.run(&hold(2, true)), gone);
}
