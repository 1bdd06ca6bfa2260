//! Checks in linear time that the admin API's registers are linearizable, using the Raft log index
//! in each response as the order.
//!
//! If write A completes before write B is invoked, A's index must not exceed B's. The indexes may
//! be equal because one entry holds a batch of commands. A read at applied index `i` must return
//! the last write up to `i` (any of them, if that entry holds several), or the value of a timed-out
//! write, whose index is unknown.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, Finding};
use crate::fact::RegisterFact;
use crate::history::{History, HistoryOp, OpType, Pair, pairs};

pub(super) const CHECKER: Checker = Checker {
    name: "log-index",
    about: "admin API writes and reads are consistent with their Raft log indexes",
    check,
};

/// The writes to one register, by log index.
type Writes<'a> = BTreeMap<u64, Vec<(bool, &'a HistoryOp)>>;

fn check(history: &History) -> CheckResult {
    let all = pairs(history, &["write", "read"]);
    let mut writes: BTreeMap<u64, Writes<'_>> = BTreeMap::new();
    let mut lost: Vec<(u64, bool, u64)> = Vec::new();
    let mut ended: Vec<(u64, u64, &HistoryOp)> = Vec::new();
    for pair in all.iter().filter(|pair| pair.invoke.f == "write") {
        let Some(tried) = register(pair.invoke) else { continue };
        let done = pair.end.filter(|end| end.ty == OpType::Ok);
        let index = done.and_then(|end| register(end)?.index);
        match (done, index, tried.value) {
            (Some(end), Some(index), Some(value)) => {
                let of_key = writes.entry(tried.key).or_default();
                of_key.entry(index).or_default().push((value, end));
                ended.push((end.time, index, end));
            }
            (_, _, Some(value)) if pair.outcome() != OpType::Fail => {
                lost.push((tried.key, value, pair.invoke.time));
            }
            _ => {}
        }
    }
    if ended.is_empty() {
        return CheckResult::idle(CHECKER.name, "no write has a log index");
    }
    let mut findings = order(&all, &mut ended);
    let mut read = 0;
    for pair in all.iter().filter(|pair| pair.invoke.f == "read") {
        let Some(end) = pair.end.filter(|end| end.ty == OpType::Ok) else { continue };
        let Some(RegisterFact { key, value: Some(value), index: Some(upto), .. }) = register(end)
        else {
            continue;
        };
        read += 1;
        let last = writes.get(&key).and_then(|of_key| of_key.range(..=upto).next_back());
        let last = last.map_or(&[][..], |(_, all)| all.as_slice());
        // The register's initial value is false.
        let fits = last.iter().any(|(written, _)| *written == value) || last.is_empty() && !value;
        let maybe = lost.iter().any(|(k, v, from)| *k == key && *v == value && *from < end.time);
        if !fits && !maybe {
            let detail = format!("register {key}: unexpected value {value} at index {upto}");
            let lines: Vec<&HistoryOp> = last.iter().map(|(_, op)| *op).chain([end]).collect();
            findings.push(Finding::new(detail, &lines));
        }
    }
    CheckResult::of(CHECKER.name, format!("{} writes, {read} reads", ended.len()), findings)
}

fn register(op: &HistoryOp) -> Option<RegisterFact> {
    op.decode().ok()
}

/// Finds writes whose log index is lower than that of a write that completed before they were
/// invoked.
fn order(all: &[Pair<'_>], ended: &mut [(u64, u64, &HistoryOp)]) -> Vec<Finding> {
    ended.sort_unstable_by_key(|(time, ..)| *time);
    let mut findings = Vec::new();
    let mut next = ended.iter().peekable();
    let mut highest: Option<(u64, &HistoryOp)> = None;
    for pair in all.iter().filter(|pair| pair.invoke.f == "write") {
        while let Some((_, index, op)) = next.next_if(|(time, ..)| *time < pair.invoke.time) {
            if highest.is_none_or(|(known, _)| known < *index) {
                highest = Some((*index, op));
            }
        }
        let Some(end) = pair.end.filter(|end| end.ty == OpType::Ok) else { continue };
        let index = register(end).and_then(|fact| fact.index);
        if let (Some(index), Some((earlier, op))) = (index, highest)
            && index < earlier
        {
            let detail =
                format!("a write has index {index}, but an earlier write has index {earlier}");
            findings.push(Finding::new(detail, &[op, end]));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;
    use OpType::{Info, Invoke, Ok};

    fn write(builder: HistoryBuilder, process: u64, value: bool, index: u64) -> HistoryBuilder {
        builder.write(Invoke, process, value, None).write(Ok, process, value, Some(index))
    }

    fn verdict(builder: HistoryBuilder) -> Verdict {
        check(&builder.done()).verdict
    }

    #[test]
    fn reads_are_checked_against_the_log() {
        let written = || write(write(HistoryBuilder::default(), 1, true, 5), 1, false, 9);
        assert_eq!(verdict(written().read(2, false, 9).read(2, true, 8)), Verdict::Valid);
        assert_eq!(verdict(written().read(2, false, 4)), Verdict::Valid);
        assert_eq!(verdict(written().read(2, true, 9)), Verdict::Invalid);
        assert_eq!(verdict(HistoryBuilder::default().read(2, true, 9)), Verdict::Idle);
    }

    #[test]
    fn detects_a_log_order_that_contradicts_real_time() {
        let backwards = write(write(HistoryBuilder::default(), 1, true, 9), 1, false, 5);
        assert_eq!(verdict(backwards), Verdict::Invalid);
    }

    #[test]
    fn either_of_two_writes_in_one_entry_may_win() {
        let both = || write(write(HistoryBuilder::default(), 1, true, 9), 1, false, 9);
        assert_eq!(verdict(both().read(2, true, 9)), Verdict::Valid);
        assert_eq!(verdict(both().read(2, false, 9)), Verdict::Valid);
        let same = || write(write(HistoryBuilder::default(), 1, true, 9), 1, true, 9);
        assert_eq!(verdict(same().read(2, false, 9)), Verdict::Invalid);
    }

    #[test]
    fn a_timed_out_write_explains_only_later_reads() {
        let lost = |builder: HistoryBuilder| {
            builder.write(Invoke, 2, true, None).write(Info, 2, true, None)
        };
        let written = write(HistoryBuilder::default(), 1, false, 5);
        assert_eq!(verdict(lost(written).read(3, true, 7)), Verdict::Valid);
        let before = write(HistoryBuilder::default(), 1, false, 5).read(3, true, 7);
        assert_eq!(verdict(lost(before)), Verdict::Invalid);
    }
}
