//! Checks that configuration versions are linearizable, never lost, and applied atomically.
//!
//! Each write carries a unique mark and each response names a version, so the order is known and
//! needs no search. The order is a linearization if versions map one-to-one to marks and it is
//! consistent with real time. A lost version shows up as a stale read or as a reused version
//! number.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, Finding};
use crate::fact::ConfigFact;
use crate::history::{History, HistoryOp, OpType, pairs};

pub(super) const CHECKER: Checker = Checker {
    name: "configuration",
    about: "configuration versions are linearizable, never lost, and applied atomically",
    check,
};

const WRITE: &str = "config-write";
const READ: &str = "config-read";

fn check(history: &History) -> CheckResult {
    let fact = |op: &HistoryOp| op.decode::<ConfigFact>().ok();
    let all = pairs(history, &[WRITE, READ]);
    let possible =
        all.iter().filter(|pair| pair.invoke.f == WRITE && pair.outcome() != OpType::Fail);
    let writes: BTreeMap<_, _> = possible
        .filter_map(|pair| {
            fact(pair.invoke).map(|request| (request.mark, (pair.invoke, request.expected)))
        })
        .collect();
    let done = all.iter().filter(|pair| pair.outcome() == OpType::Ok);
    let done: Vec<_> =
        done.filter_map(|pair| Some((pair.invoke, pair.end?, fact(pair.end?)?))).collect();
    let newest_before = |op: &HistoryOp| {
        done.iter()
            .filter(|operation| operation.1.index < op.index)
            .map(|operation| operation.2.version)
            .max()
            .unwrap_or(0)
    };
    let mut marks = BTreeMap::new();
    let mut versions = BTreeMap::new();
    let mut findings = Vec::new();
    for (invoke, end, ConfigFact { version, mark, parts, acting, .. }) in &done {
        let write = writes.get(mark).filter(|(write, _)| write.index < end.index);
        let violations = [
            (marks.entry(*version).or_insert(*mark) != mark, "has two different documents"),
            (
                versions.entry(*mark).or_insert(*version) != version,
                "is a write that took effect twice",
            ),
            (*version < newest_before(invoke), "is older than a version observed earlier"),
            // Mark 0 is the version that was active before the first write.
            (*mark > 0 && write.is_none(), "was rejected or not yet written"),
            (
                write.is_some_and(|write| *version <= newest_before(write.0)),
                "is not newer than a version observed before its write began",
            ),
            (
                write.and_then(|write| write.1).is_some_and(|expected| expected + 1 != *version),
                "violates its version precondition",
            ),
            (parts.iter().any(|part| part != mark), "is partially applied"),
            (acting.iter().any(|active| active < version), "was acknowledged before it was active"),
        ];
        let found = violations.iter().filter(|violation| violation.0);
        findings.extend(found.map(|violation| {
            Finding::new(format!("version {version} {}", violation.1), &[invoke, end])
        }));
    }
    let whole = done.iter().filter(|operation| !operation.2.parts.is_empty()).count();
    let acting: usize = done.iter().map(|operation| operation.2.acting.len()).sum();
    if findings.is_empty() && (whole == 0 || acting == 0) {
        return CheckResult::idle(CHECKER.name, "no version was observed to be active");
    }
    let operations = all.len();
    let versions = marks.values().filter(|mark| **mark > 0).count();
    let summary = format!("{operations} operations, {versions} versions, {whole} complete reads");
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_each_anomaly() {
        let of = |version, mark| ConfigFact { version, mark, ..ConfigFact::default() };
        for (f, last, expected) in [
            (READ, ConfigFact { parts: vec![20; 3], ..of(2, 20) }, ""),
            (READ, of(3, 40), ""),
            (READ, of(1, 10), "is older"),
            (WRITE, of(2, 50), "two different documents"),
            (READ, of(3, 20), "twice"),
            (READ, of(3, 0), "twice"),
            (READ, of(3, 30), "was rejected"),
            (WRITE, ConfigFact { expected: Some(1), ..of(3, 50) }, "version precondition"),
            (READ, ConfigFact { parts: vec![20, 10, 20], ..of(2, 20) }, "partially applied"),
            (WRITE, ConfigFact { acting: vec![3, 2], ..of(3, 50) }, "before it was active"),
        ] {
            let ops = [
                (READ, OpType::Ok, of(0, 0)),
                (WRITE, OpType::Ok, of(1, 10)),
                (WRITE, OpType::Ok, of(2, 20)),
                (WRITE, OpType::Fail, of(0, 30)),
                (WRITE, OpType::Info, of(0, 40)),
                (f, OpType::Ok, last),
            ];
            let builder = ops.iter().zip(1..).fold(
                HistoryBuilder::default(),
                |builder, ((f, ty, fact), process)| {
                    builder.op(OpType::Invoke, process, f, fact).op(*ty, process, f, fact)
                },
            );
            let found: String =
                check(&builder.done()).findings.into_iter().map(|finding| finding.detail).collect();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{expected}: {found}"
            );
        }
    }
}
