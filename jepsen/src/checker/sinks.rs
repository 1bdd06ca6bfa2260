//! Compares what each sink's destination has with the cluster's CDRs.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api::CdrView;

use super::{CheckResult, Checker, Finding, Verdict};
use crate::fact::{Inject, SinkAhead, SinkContent};
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "sinks",
    about: "each sink has every CDR that passes its filter and no other; PostgreSQL and S3 have it once",
    check,
};

fn check(history: &History) -> CheckResult {
    let contents: Vec<_> = history.facts::<SinkContent>("sink-content").collect();
    if contents.is_empty() {
        return CheckResult::idle(CHECKER.name, "no sinks");
    }
    let cdrs: Vec<_> = history.facts::<CdrView>("cdr").map(|(_, cdr)| cdr).collect();
    let mut findings = Vec::new();
    for (op, SinkContent { sink, exactly_once, answered_only, ids }) in &contents {
        let owed = cdrs.iter().filter(|cdr| !answered_only || cdr.answered_at.is_some());
        let owed: BTreeSet<_> = owed.map(|cdr| cdr.id.to_string()).collect();
        let mut times = BTreeMap::<_, usize>::new();
        ids.iter().for_each(|id| *times.entry(id.clone()).or_default() += 1);
        let repeated = times.iter().filter(|(_, times)| *exactly_once && **times > 1);
        let faults: [(_, Vec<_>); 3] = [
            ("lacks", owed.iter().filter(|id| !times.contains_key(*id)).collect()),
            ("should not have", times.keys().filter(|id| !owed.contains(*id)).collect()),
            ("got repeats of", repeated.map(|(id, _)| id).collect()),
        ];
        for (fault, ids) in faults.iter().filter(|(_, ids)| !ids.is_empty()) {
            let detail = format!("sink {sink} {fault} {} CDRs, such as {}", ids.len(), ids[0]);
            findings.push(Finding::new(detail, &[*op]));
        }
    }
    let faults = history.facts::<Inject>("inject").map(|(_, inject)| inject);
    let of_leader =
        faults.filter(|fault| fault.leader.is_some_and(|node| fault.targets.contains(&node)));
    let of_leader: BTreeSet<_> = of_leader.map(|fault| fault.id).collect();
    let ahead = history.facts::<SinkAhead>("sink-ahead");
    let hits = ahead.filter(|(_, sample)| of_leader.contains(&sample.fault)).count();
    let summary = format!(
        "{} CDRs; a fault hit the leader between {hits} writes and their commits",
        cdrs.len()
    );
    if findings.is_empty() && hits == 0 {
        return CheckResult { checker: CHECKER.name, verdict: Verdict::Unknown, summary, findings };
    }
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn verdict(ids: &[&str], exactly_once: bool, fault: u64) -> Verdict {
        let sink = "s".to_owned();
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        let content = SinkContent { sink, exactly_once, answered_only: false, ids };
        let inject =
            Inject { id: 1, fault: "kill-leader".into(), targets: vec![2], leader: Some(2) };
        let history = HistoryBuilder::default()
            .fact("sink-ahead", &SinkAhead { fault, ..SinkAhead::default() })
            .fact("inject", &inject)
            .cdr("5.0", "101", 1_000)
            .cdr("6.0", "102", 1_000)
            .fact("sink-content", &content);
        check(&history.done()).verdict
    }

    #[test]
    fn detects_a_lost_a_repeated_and_an_invented_cdr_and_a_run_that_proves_nothing() {
        assert_eq!(verdict(&["5.0", "6.0"], true, 1), Verdict::Valid);
        assert_eq!(verdict(&["5.0", "5.0", "6.0"], false, 1), Verdict::Valid);
        for ids in [&["5.0"][..], &["5.0", "5.0", "6.0"], &["5.0", "6.0", "7.0"]] {
            assert_eq!(verdict(ids, true, 1), Verdict::Invalid, "{ids:?}");
        }
        assert_eq!(verdict(&["5.0", "6.0"], true, 2), Verdict::Unknown);
    }
}
