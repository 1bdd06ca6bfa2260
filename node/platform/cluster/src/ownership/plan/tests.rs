use holdline_model::{AddressScope, Epoch, Name, SlotId};
use proptest::prelude::*;

use super::*;

const OPTIONS: PlanOptions = PlanOptions { failback_delay: Duration::from_millis(1000) };

fn slot(slot: u16, preferred_owner: u64, owner: u64) -> SlotRecord {
    SlotRecord {
        slot: SlotId(slot),
        preferred_owner: NodeId(preferred_owner),
        owner: NodeId(owner),
        epoch: Epoch(u64::from(slot) + 10),
        history: Vec::new(),
        origin: NodeId(preferred_owner),
    }
}

/// Returns slots assigned round-robin. `owners` lists pairs of preferred owner and current owner.
fn round_robin(count: u16, owners: &[(u64, u64)]) -> Vec<SlotRecord> {
    let turns = owners.iter().cycle();
    (0..count)
        .zip(turns)
        .map(|(number, (preferred_owner, owner))| slot(number, *preferred_owner, *owner))
        .collect()
}

fn up(node: u64) -> NodeState {
    NodeState {
        node: NodeId(node),
        pop: Name::from("a"),
        address_scope: AddressScope::Pop,
        verdict: Presence::Alive,
        caught_up: true,
        up_for_ms: 60_000,
        draining: false,
        media_overloaded: false,
        is_leader: false,
        voter: true,
        may_own: true,
    }
}

fn dead(node: u64) -> NodeState {
    NodeState { verdict: Presence::Dead, caught_up: false, up_for_ms: 0, ..up(node) }
}

/// Returns the plan as `(reason, [(slot, to)])`.
fn moves(slots: &[SlotRecord], nodes: &[NodeState]) -> Vec<(TransferReason, Vec<(u16, u64)>)> {
    let short = |step: &SlotMove| (step.slot.0, step.to.0);
    let short = |(reason, moves): (_, Vec<SlotMove>)| (reason, moves.iter().map(short).collect());
    plan(slots, nodes, &OPTIONS).into_iter().map(short).collect()
}

fn make(slots: &mut [SlotRecord], transfers: &[(TransferReason, Vec<SlotMove>)]) {
    for step in transfers.iter().flat_map(|(_, moves)| moves) {
        let record = slots.iter_mut().find(|record| record.slot == step.slot).unwrap();
        assert_eq!(record.epoch, step.expected);
        record.owner = step.to;
        record.epoch = record.epoch.next();
    }
}

#[test]
fn nothing_moves_in_a_healthy_cluster() {
    let slots = round_robin(6, &[(1, 1), (2, 2), (3, 3)]);
    assert_eq!(moves(&slots, &[up(1), up(2), up(3)]), []);
}

#[test]
fn slots_of_a_dead_node_go_to_one_survivor_with_their_expected_epochs() {
    let slots = round_robin(6, &[(1, 1), (2, 2), (3, 3)]);
    let nodes = [up(1), dead(2), up(3)];
    let expected = [
        SlotMove { slot: SlotId(1), expected: Epoch(11), to: NodeId(1) },
        SlotMove { slot: SlotId(4), expected: Epoch(14), to: NodeId(1) },
    ];
    let got = plan(&slots, &nodes, &OPTIONS);
    assert_eq!(got, [(TransferReason::Failure, expected.to_vec())]);
}

#[test]
fn the_survivor_with_the_fewest_slots_is_chosen() {
    let slots = [slot(0, 1, 1), slot(1, 1, 1), slot(2, 2, 2), slot(3, 3, 3)];
    let got = moves(&slots, &[up(1), dead(2), up(3)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(2, 3)])]);
}

#[test]
fn slots_of_two_dead_nodes_go_to_different_survivors() {
    let slots = round_robin(10, &[(1, 1), (2, 2), (3, 3), (4, 4), (5, 5)]);
    let got = moves(&slots, &[up(1), up(2), dead(3), up(4), dead(5)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(2, 1), (7, 1), (4, 2), (9, 2)])]);
}

#[test]
fn a_survivor_in_the_same_pop_is_preferred_to_one_with_fewer_slots() {
    let slots = [slot(0, 1, 1), slot(1, 1, 1), slot(2, 2, 2), slot(3, 3, 3)];
    let elsewhere = NodeState { pop: Name::from("b"), ..up(3) };
    let got = moves(&slots, &[up(1), dead(2), elsewhere]);
    assert_eq!(got, [(TransferReason::Failure, vec![(2, 1)])]);
}

#[test]
fn the_leader_succeeds_a_failed_node_only_if_the_calls_must_move() {
    let slots = [slot(0, 1, 1), slot(1, 2, 2), slot(2, 3, 3)];
    for (address_scope, successor) in [(AddressScope::Node, 3), (AddressScope::Pop, 2)] {
        let nodes =
            [NodeState { address_scope, ..dead(1) }, up(2), NodeState { is_leader: true, ..up(3) }];
        assert_eq!(moves(&slots, &nodes), [(TransferReason::Failure, vec![(0, successor)])]);
    }
}

#[test]
fn slots_leave_the_scope_of_their_address_only_while_no_node_in_it_can_take_them() {
    let far = |node| NodeState { pop: Name::from("b"), ..up(node) };
    let mut slots = [slot(0, 1, 1), slot(1, 2, 2)];
    let transfers = plan(&slots, &[dead(1), dead(2), far(3), far(4), far(5)], &OPTIONS);
    make(&mut slots, &transfers);
    assert_eq!(slots.each_ref().map(|record| record.owner.0), [3, 4]);
    let back = |second| moves(&slots, &[dead(1), second, far(3), far(4), far(5)]);
    assert_eq!(back(NodeState { up_for_ms: 999, ..up(2) }), []);
    assert_eq!(back(up(2)), [(TransferReason::Failback, vec![(0, 2), (1, 2)])]);
}

#[test]
fn a_node_that_is_behind_or_draining_gets_slots_only_if_there_is_no_other() {
    let slots = round_robin(6, &[(1, 1), (2, 2), (3, 3)]);
    let behind = NodeState { caught_up: false, ..up(1) };
    let draining = NodeState { draining: true, ..up(1) };
    let to = |one: &NodeState, three: NodeState| {
        let got = moves(&slots, &[one.clone(), dead(2), three]);
        let failure = got.into_iter().find(|(reason, _)| *reason == TransferReason::Failure);
        failure.map(|(_, moves)| moves.iter().map(|(_, to)| *to).collect::<Vec<_>>())
    };
    assert_eq!(to(&behind, up(3)), Some(vec![3, 3]));
    assert_eq!(to(&draining, up(3)), Some(vec![3, 3]));
    assert_eq!(to(&draining, NodeState { caught_up: false, ..up(3) }), Some(vec![3, 3]));
    assert_eq!(to(&draining, NodeState { draining: true, ..up(3) }), Some(vec![1, 1]));
}

#[test]
fn a_suspect_node_keeps_its_slots_and_gains_none() {
    let slots = round_robin(6, &[(1, 1), (2, 2), (3, 3)]);
    let suspect = NodeState { verdict: Presence::Suspect, ..up(2) };
    assert_eq!(moves(&slots, &[up(1), suspect.clone(), up(3)]), []);
    let got = moves(&round_robin(4, &[(1, 1), (2, 4)]), &[up(1), suspect, up(3), dead(4), up(5)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(1, 3), (3, 3)])]);
}

#[test]
fn nothing_moves_without_a_quorum() {
    let slots = round_robin(6, &[(1, 1), (2, 2), (3, 3)]);
    assert_eq!(moves(&slots, &[up(1), dead(2), dead(3)]), []);
    let suspect = NodeState { verdict: Presence::Suspect, ..up(3) };
    assert_eq!(moves(&slots, &[up(1), dead(2), suspect]), []);
    let four = [up(1), up(2), dead(3), dead(4)];
    assert_eq!(moves(&slots, &four), []);
}

#[test]
fn an_owner_that_is_no_longer_a_member_counts_as_dead() {
    let slots = round_robin(4, &[(1, 1), (9, 9)]);
    let got = moves(&slots, &[up(1), up(2)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(1, 2), (3, 2)])]);
}

#[test]
fn slots_fail_back_only_when_the_preferred_owner_is_settled() {
    let slots = round_robin(6, &[(1, 1), (2, 1), (3, 3)]);
    let with = |preferred_owner: NodeState| moves(&slots, &[up(1), preferred_owner, up(3)]);
    assert_eq!(with(up(2)), [(TransferReason::Failback, vec![(1, 2), (4, 2)])]);
    for unsettled in [
        NodeState { up_for_ms: 999, ..up(2) },
        NodeState { caught_up: false, ..up(2) },
        NodeState { draining: true, ..up(2) },
        NodeState { verdict: Presence::Suspect, ..up(2) },
        dead(2),
    ] {
        assert_eq!(with(unsettled.clone()), [], "{unsettled:?}");
    }
    assert_eq!(with(NodeState { up_for_ms: 1000, ..up(2) }).len(), 1);
}

#[test]
fn slots_go_to_a_node_with_an_overloaded_relay_only_if_there_is_no_other() {
    let slots = round_robin(3, &[(1, 1), (2, 2), (3, 3)]);
    let draining = || NodeState { draining: true, ..up(1) };
    let overloaded = |node| NodeState { media_overloaded: true, ..up(node) };
    for (third, to) in [(up(3), 3), (overloaded(3), 2)] {
        let got = moves(&slots, &[draining(), overloaded(2), third]);
        assert_eq!(got, [(TransferReason::Drain, vec![(0, to)])]);
    }
}

#[test]
fn a_drain_moves_each_group_of_slots_to_one_healthy_survivor() {
    let slots = round_robin(6, &[(1, 1), (2, 2), (3, 1)]);
    let draining = NodeState { draining: true, ..up(1) };
    let got = moves(&slots, &[draining.clone(), up(2), up(3)]);
    // Node 3 is settled, so its slots fail back. Those of node 1 then go to the node with the
    // fewest.
    assert_eq!(
        got,
        [
            (TransferReason::Failback, vec![(2, 3), (5, 3)]),
            (TransferReason::Drain, vec![(0, 2), (3, 2)])
        ]
    );
    let behind = |node| NodeState { caught_up: false, ..up(node) };
    assert_eq!(moves(&slots, &[draining, behind(2), behind(3)]), []);
}

#[test]
fn a_flapping_preferred_owner_is_skipped_when_the_current_owner_dies() {
    let slots = round_robin(4, &[(1, 3), (2, 2)]);
    let flapping = NodeState { up_for_ms: 10, ..up(1) };
    let got = moves(&slots, &[flapping.clone(), up(2), dead(3)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(0, 2), (2, 2)])]);
    // Serving from a node that may be flapping is better than not serving.
    let got = moves(&slots, &[flapping, NodeState { draining: true, ..up(2) }, dead(3)]);
    let failure = (TransferReason::Failure, vec![(0, 1), (2, 1)]);
    assert!(got.contains(&failure), "{got:?}");
}

#[test]
fn an_ineligible_node_gains_no_slots_and_loses_its_own() {
    let witness = || NodeState { may_own: false, ..up(2) };
    let slots = round_robin(4, &[(1, 1), (3, 3)]);
    let got = moves(&slots, &[up(1), witness(), dead(3)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(1, 1), (3, 1)])]);
    let slots = round_robin(4, &[(1, 1), (2, 2)]);
    let got = moves(&slots, &[up(1), witness(), up(3)]);
    assert_eq!(got, [(TransferReason::Drain, vec![(1, 3), (3, 3)])]);
}

#[test]
fn only_voters_count_towards_the_quorum() {
    let learner = |node| NodeState { voter: false, may_own: false, ..dead(node) };
    let slots = round_robin(4, &[(1, 1), (2, 2)]);
    let got = moves(&slots, &[up(1), dead(2), up(3), learner(4), learner(5)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(1, 3), (3, 3)])]);
    let alive = |node| NodeState { voter: false, may_own: false, ..up(node) };
    assert_eq!(moves(&slots, &[up(1), dead(2), dead(3), alive(4), alive(5)]), []);
}

#[test]
fn split_slots_of_one_preferred_owner_are_reunited() {
    let slots = [slot(0, 4, 1), slot(1, 4, 2), slot(2, 1, 1), slot(3, 1, 1)];
    let got = moves(&slots, &[up(1), dead(2), up(3), dead(4), up(5)]);
    assert_eq!(got, [(TransferReason::Failure, vec![(1, 1)])]);
}

fn any_node(node: u64) -> impl Strategy<Value = NodeState> {
    let verdict = prop_oneof![
        4 => Just(Presence::Alive),
        1 => Just(Presence::Suspect),
        2 => Just(Presence::Dead)
    ];
    let scope = prop::sample::select(AddressScope::ALL.to_vec());
    (verdict, any::<bool>(), 0u64..2000, any::<bool>(), 0u8..2, scope).prop_map(
        move |(verdict, caught_up, up_for_ms, draining, pop, address_scope)| NodeState {
            address_scope,
            node: NodeId(node),
            pop: Name::from(if pop == 0 { "a" } else { "b" }),
            verdict,
            caught_up,
            up_for_ms,
            draining,
            media_overloaded: false,
            is_leader: node == 1,
            voter: true,
            may_own: true,
        },
    )
}

fn any_cluster() -> impl Strategy<Value = (Vec<SlotRecord>, Vec<NodeState>)> {
    (1u64..8).prop_flat_map(|count| {
        let nodes: Vec<_> = (1..=count).map(any_node).collect();
        // Owners and preferred owners may be nodes that are no longer members.
        let records = prop::collection::vec((1..=count + 1, 1..=count + 1), 0..40);
        let records = records.prop_map(|pairs| {
            let numbered = (0u16..).zip(pairs);
            numbered
                .map(|(number, (preferred_owner, owner))| slot(number, preferred_owner, owner))
                .collect()
        });
        (records, nodes)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn one_round_reaches_a_fixed_point((mut slots, nodes) in any_cluster()) {
        let transfers = plan(&slots, &nodes, &OPTIONS);
        make(&mut slots, &transfers);
        prop_assert_eq!(plan(&slots, &nodes, &OPTIONS), []);
    }

    #[test]
    fn the_order_of_arguments_does_not_matter((slots, nodes) in any_cluster()) {
        let mut turned = slots.clone();
        let mut round = nodes.clone();
        turned.reverse();
        round.rotate_left(nodes.len() / 2);
        prop_assert_eq!(plan(&slots, &nodes, &OPTIONS), plan(&turned, &round, &OPTIONS));
    }

    #[test]
    fn every_move_has_a_valid_reason_and_an_eligible_destination((slots, nodes) in any_cluster()) {
        let state = |node| nodes.iter().find(|state| state.node == node);
        let mut seen = std::collections::BTreeSet::new();
        for (reason, moves) in plan(&slots, &nodes, &OPTIONS) {
            prop_assert!(!moves.is_empty());
            for step in moves {
                prop_assert!(seen.insert(step.slot), "slot {} moves twice", step.slot);
                let record = slots.iter().find(|record| record.slot == step.slot).unwrap();
                prop_assert_eq!(record.epoch, step.expected);
                prop_assert_ne!(record.owner, step.to);
                let to = state(step.to).unwrap();
                prop_assert_eq!(to.verdict, Presence::Alive);
                let owner = state(record.owner).map(|owner| owner.verdict);
                match reason {
                    TransferReason::Failure => {
                        prop_assert!(matches!(owner, None | Some(Presence::Dead)));
                    }
                    TransferReason::Failback => {
                        prop_assert_eq!(owner, Some(Presence::Alive));
                        let home = state(record.preferred_owner).unwrap();
                        let can_hold = |node: &NodeState| {
                            home.address_scope.includes(home.node, &home.pop, node.node, &node.pop)
                        };
                        let regains_address = can_hold(to) && !can_hold(state(record.owner).unwrap());
                        prop_assert!(step.to == record.preferred_owner || regains_address);
                        prop_assert!(to.up_for_ms >= 1000 && to.caught_up && !to.draining);
                    }
                    TransferReason::Drain => {
                        prop_assert_eq!(owner, Some(Presence::Alive));
                        prop_assert!(state(record.owner).unwrap().draining);
                        prop_assert!(to.caught_up && !to.draining);
                    }
                    TransferReason::Formed | TransferReason::Restart => prop_assert!(false),
                }
            }
        }
    }

    #[test]
    fn with_a_quorum_no_slot_stays_with_a_dead_owner((mut slots, nodes) in any_cluster()) {
        let alive = nodes.iter().filter(|state| state.verdict == Presence::Alive).count();
        let transfers = plan(&slots, &nodes, &OPTIONS);
        if alive * 2 <= nodes.len() {
            prop_assert_eq!(transfers, []);
            return Ok(());
        }
        make(&mut slots, &transfers);
        for record in &slots {
            let owner = nodes.iter().find(|state| state.node == record.owner);
            prop_assert!(owner.is_some_and(|state| state.verdict != Presence::Dead));
        }
    }

    /// No slot fails back to a node while it flaps, and all do once it is stable.
    #[test]
    fn slots_do_not_fail_back_to_a_flapping_node(ups in prop::collection::vec(0u64..1000, 1..20)) {
        let mut slots = round_robin(12, &[(1, 1), (2, 2), (3, 3)]);
        let mut round = |first: NodeState| {
            let transfers = plan(&slots, &[first, up(2), up(3)], &OPTIONS);
            make(&mut slots, &transfers);
            slots.iter().filter(|record| record.owner == NodeId(1)).count()
        };
        for up_for_ms in ups {
            prop_assert_eq!(round(dead(1)), 0);
            prop_assert_eq!(round(NodeState { up_for_ms, ..up(1) }), 0);
        }
        prop_assert_eq!(round(NodeState { up_for_ms: 1000, ..up(1) }), 4);
    }
}
