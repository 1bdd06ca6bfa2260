//! Checks that at most one node serves a slot at a time: the slot counts of all nodes that hold a
//! lease must never add up to more than the number of slots.
//!
//! Nodes are sampled at different times. A node that serves slots both shortly before and shortly
//! after another node's sample is assumed to have served them in between, because losing and
//! regaining slots takes longer than that. The assumption does not hold during a planned move
//! (drain, undrain, rolling restart), in which both nodes may serve a slot for a few milliseconds,
//! so samples taken then are ignored.

use super::{CheckResult, Checker, Finding};
use crate::fact::{Acting, Converged, Inject, Slots};
use crate::history::{History, HistoryOp, OpType, pairs};

/// Samples further apart than this are not compared.
const GAP_NS: u64 = 400_000_000;

/// How long slots may keep moving after a drain or undrain request.
const MOVING_NS: u64 = 1_500_000_000;

pub(super) const CHECKER: Checker =
    Checker { name: "fencing", about: "no two nodes serve the same slot at the same time", check };

fn check(history: &History) -> CheckResult {
    let total = history.facts::<Slots>("slots").map(|(_, seen)| seen.slots.len() as u64).max();
    let all: Vec<(&HistoryOp, Acting)> = history.facts("acting").collect();
    let Some(total) = total.filter(|_| !all.is_empty()) else {
        return CheckResult::idle(CHECKER.name, "no samples");
    };
    // A missing metric reads as 0, which would make every history valid.
    if !all.iter().any(|(_, sample)| sample.lease && sample.slots > 0) {
        return CheckResult::idle(CHECKER.name, "no sample shows a node serving slots");
    }
    let mut nodes: Vec<u64> = all.iter().map(|(_, acting)| acting.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let planned = planned_moves(history);
    let mut findings = Vec::new();
    for (position, (op, one)) in all.iter().enumerate() {
        let moving = planned.iter().any(|(from, to)| (*from..=*to).contains(&op.time));
        if !one.lease || one.slots == 0 || moving {
            continue;
        }
        let mut sum = one.slots;
        let mut lines = vec![*op];
        for node in nodes.iter().filter(|node| **node != one.node) {
            let of_node = |(other_op, other): &&(&HistoryOp, Acting)| {
                other.node == *node && other_op.time.abs_diff(op.time) < GAP_NS
            };
            let before = all[..position].iter().rev().find(of_node);
            let before = before.filter(|(other_op, _)| other_op.time <= one.requested_at);
            let after = all[position..]
                .iter()
                .find(|entry| of_node(entry) && entry.1.requested_at >= op.time);
            if let (Some((first, a)), Some((last, b))) = (before, after)
                && a.lease
                && b.lease
            {
                sum += a.slots.min(b.slots);
                lines.extend([*first, *last]);
            }
        }
        if sum > total {
            let detail = format!("nodes serve {sum} slots in total, but only {total} exist");
            findings.push(Finding::new(detail, &lines));
        }
    }
    CheckResult::of(CHECKER.name, format!("{} samples", all.len()), findings)
}

/// Returns the time intervals of planned slot moves.
fn planned_moves(history: &History) -> Vec<(u64, u64)> {
    let mut moves: Vec<(u64, u64)> = pairs(history, &["write"])
        .iter()
        .map(|pair| {
            // A drain with an unknown outcome may take effect late.
            let end = pair.end.map_or(pair.invoke.time, |end| end.time);
            let late = if pair.outcome() == OpType::Ok { MOVING_NS } else { 4 * MOVING_NS };
            (pair.invoke.time, end + late)
        })
        .collect();
    for (op, inject) in history.facts::<Inject>("inject") {
        if PLANNED.contains(&inject.fault.as_str()) {
            let back = history
                .facts::<Converged>("converged")
                .find(|(_, converged)| converged.after == Some(inject.id))
                .map_or(u64::MAX, |(op, _)| op.time);
            moves.push((op.time, back));
        }
    }
    moves
}

/// Faults that move slots gracefully.
const PLANNED: [&str; 3] = ["drain", "short-drain", "rolling-restart"];

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn history(samples: &[(u64, bool, u64)]) -> History {
        let mut builder = HistoryBuilder::default()
            .fact("slots", &Slots { node: 1, slots: vec![(0, 1, 1), (1, 1, 1)] });
        for (position, (node, lease, slots)) in samples.iter().enumerate() {
            let requested_at = (position as u64 + 1) * 1_000_000;
            let acting = Acting { node: *node, lease: *lease, slots: *slots, requested_at };
            builder = builder.fact("acting", &acting);
        }
        builder.done()
    }

    #[test]
    fn is_idle_if_no_node_ever_serves_a_slot() {
        let no_lease = [(1, false, 2), (2, false, 2), (1, false, 2)];
        assert_eq!(check(&history(&no_lease)).verdict, Verdict::Idle);
        let no_slots = [(1, true, 0), (2, true, 0), (1, true, 0)];
        assert_eq!(check(&history(&no_slots)).verdict, Verdict::Idle);
    }

    #[test]
    fn detects_two_nodes_serving_the_same_slot() {
        let at_once = [(1, true, 2), (2, true, 2), (1, true, 2)];
        assert_eq!(check(&history(&at_once)).verdict, Verdict::Invalid);
        let deposed = [(1, true, 2), (2, true, 2), (1, false, 2)];
        assert_eq!(check(&history(&deposed)).verdict, Verdict::Valid);
        let shared = [(1, true, 1), (2, true, 1), (1, true, 1)];
        assert_eq!(check(&history(&shared)).verdict, Verdict::Valid);
    }
}
