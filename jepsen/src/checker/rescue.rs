//! Checks what became of the calls whose server was killed.

use super::{CheckResult, Checker, Finding};
use crate::fact::RescueFact;
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "rescue",
    about: "a call whose server is killed goes on with exactly one other, which gets its BYE",
    check,
};

fn check(history: &History) -> CheckResult {
    let calls: Vec<_> = history.facts::<RescueFact>("rescue").map(|(_, call)| call).collect();
    if calls.is_empty() {
        return CheckResult::idle(CHECKER.name, "no server was killed during a call");
    }
    let of_call = Finding::of_calls(history);
    let finding = |call: &RescueFact| {
        let problem = match *call {
            RescueFact { is_hung_up: true, .. } => "was hung up on",
            RescueFact { connected: 0, .. } => "was not rescued",
            RescueFact { connected: 2.., .. } => "had several dialogs at once",
            RescueFact { left_open: 1.., .. } => "has left its new server connected",
            RescueFact { .. } => return None,
        };
        Some(of_call(format!("call {} {problem}", call.number), &call.number))
    };
    let summary = format!("{} calls lost their server", calls.len());
    CheckResult::of(CHECKER.name, summary, calls.iter().filter_map(finding).collect())
}

#[cfg(test)]
mod tests {
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_each_anomaly() {
        for (connected, is_hung_up, left_open, expected) in [
            (1, false, 0, ""),
            (1, true, 0, "call 7 was hung up on"),
            (0, false, 0, "call 7 was not rescued"),
            (2, false, 0, "call 7 had several dialogs at once"),
            (1, false, 1, "call 7 has left its new server connected"),
        ] {
            let call = RescueFact { number: "7".into(), connected, is_hung_up, left_open };
            let findings = check(&HistoryBuilder::default().fact("rescue", &call).done()).findings;
            assert_eq!(findings.into_iter().map(|it| it.detail).collect::<String>(), expected);
        }
    }
}
