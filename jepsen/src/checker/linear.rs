//! Checks that the admin API's registers are linearizable, by searching for an order in which each
//! operation takes effect between its invocation and its completion, and every read returns the
//! latest write.
//!
//! This is the Wing and Gong algorithm with Lowe's memoization. It runs per key, because
//! linearizability is local (Herlihy and Wing). The todc-utils crate is unsuitable because it
//! requires every operation to complete, while a write that timed out may take effect at any later
//! time, or never.

use std::collections::{BTreeMap, HashSet};

use super::{CheckResult, Checker, Finding, Verdict};
use crate::fact::RegisterFact;
use crate::history::{History, HistoryOp, OpType, pairs};

/// States to explore before the search stops with the verdict `Unknown`.
const STATES: usize = 2_000_000;

pub(super) const CHECKER: Checker = Checker {
    name: "linearizable",
    about: "admin API writes and reads are linearizable (search per key)",
    check,
};

/// An operation on one register.
#[derive(Clone, Copy, Debug)]
struct RegisterOp<'a> {
    op: &'a HistoryOp,
    from: u64,
    /// Completion time; `None` if the outcome is unknown.
    to: Option<u64>,
    write: bool,
    value: bool,
}

enum Search {
    Found,
    /// No valid order exists.
    Impossible,
    GaveUp,
}

fn check(history: &History) -> CheckResult {
    let mut keys: BTreeMap<u64, Vec<RegisterOp<'_>>> = BTreeMap::new();
    for pair in pairs(history, &["write", "read"]) {
        let invoke = pair.invoke;
        let outcome = pair.outcome();
        let write = invoke.f == "write";
        let known = if write { Some(invoke) } else { pair.end };
        let Some(register) = known.and_then(|op| op.decode::<RegisterFact>().ok()) else {
            continue;
        };
        let to = pair.end.filter(|_| outcome == OpType::Ok).map(|end| end.time);
        // Reads without a result and writes that definitely failed do not constrain the order.
        let counts = if write { outcome != OpType::Fail } else { outcome == OpType::Ok };
        if let Some(value) = register.value.filter(|_| counts) {
            let one = RegisterOp { op: invoke, from: invoke.time, to, write, value };
            keys.entry(register.key).or_default().push(one);
        }
    }
    if keys.is_empty() {
        return CheckResult::idle(CHECKER.name, "no admin writes");
    }
    let mut findings = Vec::new();
    let mut unknown = false;
    let count: usize = keys.values().map(Vec::len).sum();
    for (key, ops) in &keys {
        match search(ops) {
            Search::Found => {}
            Search::Impossible => findings.push(shortest(*key, ops)),
            Search::GaveUp => unknown = true,
        }
    }
    let mut result = CheckResult::of(
        CHECKER.name,
        format!("{count} operations on {} keys", keys.len()),
        findings,
    );
    if unknown && result.verdict == Verdict::Valid {
        result.verdict = Verdict::Unknown;
        result.summary.push_str(", search limit exceeded");
    }
    result
}

/// Reports the shortest prefix of the history that is not linearizable.
fn shortest(key: u64, ops: &[RegisterOp<'_>]) -> Finding {
    let mut ends: Vec<u64> = ops.iter().filter_map(|one| one.to).collect();
    ends.sort_unstable();
    let impossible = |end: &u64| {
        let early: Vec<RegisterOp<'_>> = ops
            .iter()
            .filter(|one| one.from < *end)
            .map(|one| RegisterOp { to: one.to.filter(|to| to <= end), ..*one })
            // Reads that complete after the prefix are dropped.
            .filter(|one| one.write || one.to.is_some())
            .collect();
        matches!(search(&early), Search::Impossible)
    };
    let position = ends.partition_point(|end| !impossible(end));
    let end = ends.get(position).copied().unwrap_or(u64::MAX);
    let near: Vec<&HistoryOp> = ops
        .iter()
        .filter(|one| one.from <= end && one.to.is_none_or(|to| to + NEAR_NS > end))
        .map(|one| one.op)
        .collect();
    Finding::new(
        format!("register {key}: the history up to {} ms is not linearizable", end / 1_000_000),
        &near,
    )
}

/// How much of the history before a violation is included in the finding.
const NEAR_NS: u64 = 2_000_000_000;

fn search(ops: &[RegisterOp<'_>]) -> Search {
    let words = ops.len().div_ceil(64);
    let mut seen: HashSet<(Vec<u64>, bool)> = HashSet::new();
    // The register's initial value is false.
    let mut stack = vec![(vec![0_u64; words], false)];
    while let Some((done, value)) = stack.pop() {
        let is_done = |position: usize| {
            done.get(position / 64).is_some_and(|w| w >> (position % 64) & 1 == 1)
        };
        let open = || ops.iter().enumerate().filter(|(position, _)| !is_done(*position));
        // The next operation must have been invoked before the earliest pending completion.
        let Some(limit) = open().filter_map(|(_, one)| one.to).min() else { return Search::Found };
        for (position, one) in open().filter(|(_, one)| one.from <= limit) {
            if !one.write && one.value != value {
                continue;
            }
            let mut next = done.clone();
            if let Some(word) = next.get_mut(position / 64) {
                *word |= 1 << (position % 64);
            }
            let state = (next, if one.write { one.value } else { value });
            if seen.insert(state.clone()) {
                stack.push(state);
            }
        }
        if seen.len() > STATES {
            return Search::GaveUp;
        }
    }
    Search::Impossible
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::*;
    use OpType::{Fail, Info, Invoke, Ok};

    fn verdict(builder: HistoryBuilder) -> Verdict {
        check(&builder.done()).verdict
    }

    fn written(value: bool) -> HistoryBuilder {
        HistoryBuilder::default().write(Invoke, 1, value, None).write(Ok, 1, value, None)
    }

    #[test]
    fn reads_see_the_last_write() {
        assert_eq!(verdict(written(true).read(2, true, 1)), Verdict::Valid);
        assert_eq!(verdict(written(true).read(2, false, 1)), Verdict::Invalid);
        assert_eq!(verdict(HistoryBuilder::default()), Verdict::Idle);
    }

    #[test]
    fn a_timed_out_write_may_take_effect_later_or_never() {
        let lost = || written(false).write(Invoke, 1, true, None).write(Info, 1, true, None);
        assert_eq!(verdict(lost().read(2, false, 1).read(2, true, 1)), Verdict::Valid);
        assert_eq!(verdict(lost().read(2, false, 1)), Verdict::Valid);
        // It takes effect at most once.
        let back = lost().read(2, true, 1).write(Invoke, 3, false, None).write(Ok, 3, false, None);
        assert_eq!(verdict(back.read(2, false, 1).read(2, true, 1)), Verdict::Invalid);
    }

    #[test]
    fn a_failed_write_never_takes_effect() {
        let failed = || written(false).write(Invoke, 1, true, None).write(Fail, 1, true, None);
        assert_eq!(verdict(failed().read(2, false, 1)), Verdict::Valid);
        assert_eq!(verdict(failed().read(2, true, 1)), Verdict::Invalid);
    }

    #[test]
    fn concurrent_writes_may_take_effect_in_either_order() {
        let both = || {
            let begun = HistoryBuilder::default()
                .write(Invoke, 1, true, None)
                .write(Invoke, 2, false, None);
            begun.write(Ok, 1, true, None).write(Ok, 2, false, None)
        };
        assert_eq!(verdict(both().read(3, true, 1)), Verdict::Valid);
        assert_eq!(verdict(both().read(3, false, 1)), Verdict::Valid);
        assert_eq!(verdict(both().read(3, false, 1).read(3, true, 1)), Verdict::Invalid);
    }

    #[test]
    fn long_histories_are_searched_quickly() {
        let mut builder = HistoryBuilder::default();
        for round in 0..200 {
            builder = builder.write(Invoke, 1, round % 2 == 0, None).write(Invoke, 2, true, None);
            builder = builder.write(Ok, 1, round % 2 == 0, None).write(Ok, 2, true, None);
            builder = builder.read(3, true, 1);
        }
        assert_eq!(verdict(builder), Verdict::Valid);
    }
}
