//! Checks for SIP protocol violations, even in calls that survive: a retransmission that differs
//! from the original, a second transaction for one request, a decreasing CSeq, a response from the
//! wrong address, or a request without a response.

use holdline_cluster_tests::ua::UaRole;

use super::{CheckResult, Checker, Finding};
use crate::history::{EntryRecord, History, ledger_fact_name};

pub(super) const CHECKER: Checker = Checker {
    name: "protocol",
    about: "retransmissions are identical, no INVITE or BYE is duplicated, CSeq never decreases",
    check,
};

fn check(history: &History) -> CheckResult {
    let mut findings = Vec::new();
    let mut messages = 0;
    for role in [UaRole::Caller, UaRole::Callee] {
        for (op, entry) in history.facts::<EntryRecord>(ledger_fact_name(role)) {
            messages += entry.events.len();
            for anomaly in entry.anomalies.iter().filter(|a| !a.starts_with("does-not-exist")) {
                let detail = format!("call {}, {role:?}: {anomaly}", entry.number);
                findings.push(Finding::new(detail, &[op]));
            }
        }
    }
    if messages == 0 {
        return CheckResult::idle(CHECKER.name, "no messages");
    }
    CheckResult::of(CHECKER.name, format!("{messages} messages"), findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;
    use crate::history::EventRecord;

    #[test]
    fn detects_an_anomaly() {
        let event = EventRecord { at: 0, sent: true, kind: "INVITE".into(), retransmission: false };
        let entry = |anomalies: Vec<String>| EntryRecord {
            number: "1".into(),
            call_id: "c".into(),
            over: true,
            anomalies,
            events: vec![event.clone()],
        };
        let with =
            |entry| check(&HistoryBuilder::default().fact("callee-call", &entry).done()).verdict;
        assert_eq!(with(entry(vec![])), Verdict::Valid);
        assert_eq!(with(entry(vec!["altered: BYE".into()])), Verdict::Invalid);
    }
}
