//! Property tests: no sequence of commands bills a call twice, makes replicas differ, leaves a
//! record inconsistent, or makes a limit count anything but the stored calls.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdline_model::program::Origin;
use holdline_model::{
    Attempt, BranchFailed, CallChange, CallId, Cancel, CancelCause, Command, Early, Epoch,
    Exchange, HangupBy, LegId, LocalRequest, Millis, NodeId, Phase, Pracked, Reply, ScriptChange,
    Side, SlotId, SlotMove, Target, TransferReason, TransferSlots, Updated, limits,
};
use proptest::prelude::*;
use proptest::sample::select;

use super::calls::{answer, end};
use super::joining::{
    accepted, failure, offer, offer_answered, origination, party, program, replacement, retargeted,
    scripted, skipped,
};
use super::session::reinvited;
use super::{Cluster, admit, call_command, node_up, target};

fn index() -> impl Strategy<Value = u16> {
    prop_oneof![12 => 0u16..3, 3 => 3u16..20, 1 => Just(u16::MAX)]
}

fn leg() -> impl Strategy<Value = LegId> {
    prop_oneof![1 => Just(LegId::Inbound), 3 => index().prop_map(LegId::Outbound)]
}

fn cseq() -> impl Strategy<Value = u32> {
    prop_oneof![8 => 0u32..3_000, 1 => Just(u32::MAX)]
}

fn exchange() -> impl Strategy<Value = Exchange> {
    (leg(), cseq(), leg(), cseq()).prop_map(|(from, cseq, to, sent_cseq)| Exchange {
        from,
        cseq,
        to,
        sent_cseq,
    })
}

fn targets() -> impl Strategy<Value = Vec<Target>> {
    let one = (select(&["out-1", "out-2", "out-3", "out-4"][..]), prop::bool::weighted(0.3))
        .prop_map(|(trunk, parallel)| Target { parallel, ..target(trunk) });
    prop_oneof![9 => prop::collection::vec(one.clone(), 0..4), 1 => prop::collection::vec(one, 14)]
}

fn admission() -> impl Strategy<Value = CallChange> {
    let origin = prop::option::of(select(&[Origin::Inbound, Origin::Api][..]));
    (targets(), origin).prop_map(|(mut targets, origin)| {
        targets.retain(|_| origin != Some(Origin::Inbound));
        let CallChange::Admit(mut admit) = admit() else { panic!("not an admission") };
        admit.targets = targets;
        admit.program = origin.map(program);
        CallChange::Admit(admit)
    })
}

fn dialing() -> impl Strategy<Value = CallChange> {
    prop_oneof![
        (select(&Side::BOTH[..]), targets())
            .prop_map(|(side, to)| CallChange::Dial(party(side, to))),
        (index(), targets()).prop_map(|(index, targets)| {
            CallChange::Attempt(Box::new(Attempt { targets, ..Attempt::new(index) }))
        }),
        index().prop_map(|attempt| {
            CallChange::BranchFailed(Box::new(BranchFailed {
                attempt,
                best: None,
                retry: None,
                cancels: false,
            }))
        }),
        (index(), any::<Option<u32>>()).prop_map(|(attempt, rseq)| {
            CallChange::Early(Early {
                attempt,
                status: 180,
                response: Bytes::new(),
                rseq,
                ringing: Bytes::new(),
            })
        }),
        index().prop_map(|attempt| {
            let CallChange::Answer(mut answer) = answer() else { panic!("not an answer") };
            answer.callee.attempt = attempt;
            CallChange::Answer(answer)
        }),
        index().prop_map(accepted),
        Just(CallChange::AckSeen(Bytes::new())),
        (leg(), leg()).prop_map(|(to, of)| offer(to, of)),
        (leg(), select(&[200, 200, 488, 491][..]))
            .prop_map(|(to, status)| offer_answered(to, status)),
        Just(CallChange::Released),
    ]
}

fn scripting() -> impl Strategy<Value = CallChange> {
    let dropped = |by| ScriptChange::Dropped { by, cause: failure(0, false).cause };
    prop_oneof![
        4 => (select(&Side::BOTH[..]), targets()).prop_map(|(side, to)| scripted(side, to)),
        1 => Just(skipped()),
        1 => Just(CallChange::Cancel(Cancel { cause: CancelCause::NoAnswer })),
        1 => select(&[HangupBy::Callee, HangupBy::Timer][..])
            .prop_map(move |by| CallChange::Script(Box::new(dropped(by)))),
    ]
}

fn in_dialog() -> impl Strategy<Value = CallChange> {
    prop_oneof![
        (leg(), cseq(), cseq())
            .prop_map(|(to, cseq, seen)| CallChange::LocalRequest(LocalRequest { to, cseq, seen })),
        exchange().prop_map(CallChange::CseqAdvanced),
        (exchange(), 0u16..7).prop_map(|(exchange, class)| {
            let CallChange::Reinvited(mut change) = reinvited(0, class * 100) else {
                panic!("no 2xx")
            };
            change.reinvite.exchange = exchange;
            if class == 0 {
                CallChange::Reinviting(change.reinvite.into())
            } else {
                CallChange::Reinvited(change)
            }
        }),
        leg().prop_map(|from| CallChange::ReinviteAcked { from, ack: Bytes::from_static(b"ACK") }),
        exchange().prop_map(|exchange| {
            let targets = [None, None];
            let sdp = ["v=0 offer", "v=0 answer"].map(Bytes::from);
            CallChange::Updated(Box::new(Updated { exchange, targets, sdp, session_by: None }))
        }),
        (0u32..3)
            .prop_map(|rseq| CallChange::Pracked(Pracked { rseq, sdp: <_>::default() }.into())),
        leg().prop_map(retargeted),
    ]
}

fn ending() -> impl Strategy<Value = CallChange> {
    prop_oneof![
        Just(CallChange::Cancel(Cancel { cause: CancelCause::Caller })),
        (index(), any::<bool>()).prop_map(|(at, late)| CallChange::DialFailed(failure(at, late))),
        (index(), any::<bool>()).prop_map(|(at, late)| CallChange::Fail(failure(at, late))),
        select(&[HangupBy::Caller, HangupBy::Admin][..]).prop_map(end),
    ]
}

/// The parts are boxed because their nested value trees would overflow an unoptimized test's stack.
fn change() -> impl Strategy<Value = CallChange> {
    prop_oneof![
        1 => admission().boxed(),
        10 => dialing().boxed(),
        3 => scripting().boxed(),
        2 => in_dialog().boxed(),
        2 => ending().boxed(),
    ]
}

/// Generates the first steps of a call, so that every state of a join is a likely starting point.
fn start() -> impl Strategy<Value = Vec<CallChange>> {
    let valid = (select(vec![replacement(), origination()]), 1usize..9);
    prop_oneof![
        valid.prop_map(|(changes, steps)| changes.into_iter().take(steps).collect()),
        admission().prop_map(|admission| vec![admission]),
    ]
}

/// Applies a change as the next step of a call, and checks the record and the limit's counts.
fn step(cluster: &mut Cluster, nonce: u64, change: CallChange) -> Reply {
    let call = CallId { slot: SlotId(0), nonce };
    let before = cluster.state.calls.get(&call).cloned();
    let step = before.as_ref().map_or(1, |record| record.step.next().0);
    let reply = cluster.run(&call_command(call, 1, step, 2_000, change));
    if matches!(reply, Reply::Rejected(_) | Reply::Limited(_)) {
        assert_eq!(cluster.state.calls.get(&call), before.as_ref());
    }
    let mut restarted = Cluster::with_trunk_limit(1).state.limits;
    for record in cluster.state.calls.values() {
        record.assert_consistent();
        assert!(record.targets.len() <= limits::MAX_TARGETS);
        assert!(record.legs.iter().all(|leg| leg.reliable().count() <= limits::MAX_RELIABLE));
        restarted.restore_call(record);
    }
    assert_eq!(cluster.state.limits.view().concurrent, restarted.view().concurrent);
    assert!(cluster.state.limits.calls_after(None).eq(restarted.calls_after(None)));
    reply
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        8 => (0u64..2, 1u64..4, 1u32..8, prop_oneof![1 => Just(admit()), 9 => change()]).prop_map(|(nonce, epoch, step, change)| {
            let call = CallId { slot: SlotId(0), nonce };
            call_command(call, epoch, step, 2_000 + u64::from(step), change)
        }),
        1 => (1u64..4, 1u64..4).prop_map(|(expected, to)| {
            Command::TransferSlots(TransferSlots {
                moves: vec![SlotMove { slot: SlotId(0), expected: Epoch(expected), to: NodeId(to) }],
                reason: TransferReason::Failure,
                at: Millis(4_000),
            })
        }),
        1 => (1u64..4, 1u64..3).prop_map(|(node, run)| node_up(NodeId(node), run)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn after_any_changes_a_call_can_be_ended_and_is_no_longer_counted(
        starts in [start(), start()],
        changes in prop::collection::vec((0u64..2, change()), 1..80),
    ) {
        let mut cluster = Cluster::with_trunk_limit(1);
        let starts = (0..).zip(starts).flat_map(|(call, start)| std::iter::repeat(call).zip(start));
        for (call, change) in starts.chain(changes) {
            step(&mut cluster, call, change);
        }
        for call in 0..2 {
            step(&mut cluster, call, CallChange::Fail(failure(0, false)));
            step(&mut cluster, call, end(HangupBy::Admin));
        }
        let billed = cluster.state.calls.values().map(|record| 1 + record.charged().len());
        prop_assert_eq!(cluster.state.cdrs.len(), billed.sum::<usize>());
        prop_assert!(cluster.state.limits.view().concurrent[0].fullest.is_empty());
    }

    #[test]
    fn every_call_is_billed_at_most_once_and_replicas_agree(
        commands in prop::collection::vec(command(), 1..120),
    ) {
        let mut one = Cluster::new();
        let mut other = Cluster::new();
        let mut epoch = Epoch(1);
        for command in &commands {
            let reply = one.run(command);
            prop_assert_eq!(&reply, &other.run(command));
            let now = one.state.slots[&SlotId(0)].epoch;
            prop_assert!(now >= epoch, "epochs never decrease");
            epoch = now;
        }
        prop_assert_eq!(&one.state, &other.state);
        let mut billed = BTreeMap::new();
        for cdr in one.state.cdrs.iter().filter(|cdr| cdr.details.kind.is_none()) {
            *billed.entry(cdr.call).or_insert(0) += 1;
        }
        prop_assert!(billed.values().all(|count| *count == 1));
        for record in one.state.calls.values() {
            let finished = record.phase == Phase::Finished;
            prop_assert_eq!(finished, billed.contains_key(&record.call));
            prop_assert_eq!(finished, record.end.is_some());
        }
    }
}
