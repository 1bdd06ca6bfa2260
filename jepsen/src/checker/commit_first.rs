//! Checks the rule "commit before you speak". A node without quorum must send nothing for a new
//! call, to either the caller or the callee, and must not hang up a call that reaches its maximum
//! duration.

use std::collections::HashMap;

use holdline_check::{BYE, Dialog, Event};
use holdline_cluster_tests::ua::Way;

use super::{CheckResult, Checker, Finding, ms};
use crate::fact::{CallFact, Effect, Heal, Inject};
use crate::history::{History, pairs};

/// The name of the fault that takes quorum away.
pub const FAULT: &str = "quorum-loss";
/// The name of the fault that takes quorum away while calls reach their maximum duration.
pub const TIMER_FAULT: &str = "quorum-loss-timer";
/// The phase of calls that are about to reach their maximum duration.
pub const PHASE: &str = "expiring";

pub(super) const CHECKER: Checker = Checker {
    name: "commit-first",
    about: "a node without quorum sends nothing for new or expiring calls",
    check,
};

fn check(history: &History) -> CheckResult {
    let gone: HashMap<u64, u64> = history
        .facts::<Inject>("inject")
        .filter(|(_, inject)| inject.fault == FAULT || inject.fault == TIMER_FAULT)
        .map(|(_, inject)| (inject.id, u64::MAX))
        .collect();
    let mut windows: HashMap<u64, (u64, u64)> = HashMap::new();
    for (op, effect) in history.facts::<Effect>("effect") {
        if effect.took_effect && gone.contains_key(&effect.id) {
            windows.insert(effect.id, (op.time, u64::MAX));
        }
    }
    for (op, heal) in history.facts::<Heal>("heal") {
        if let Some(window) = windows.get_mut(&heal.id) {
            window.1 = window.1.min(op.time);
        }
    }
    let mut silent: HashMap<String, (u64, u64, bool)> = HashMap::new();
    for pair in pairs(history, &["call"]) {
        let Ok(call) = pair.invoke.decode::<CallFact>() else { continue };
        let window = call.fault_id.and_then(|id| windows.get(&id));
        let expiring = call.phase == PHASE;
        if let Some((from, to)) = window.filter(|window| pair.invoke.time > window.0 || expiring) {
            silent.insert(call.number, (*from, *to, expiring));
        }
    }
    if silent.is_empty() {
        return CheckResult::idle(CHECKER.name, "no call was placed during quorum loss");
    }
    let mut findings = Vec::new();
    for (op, Dialog { number, role, events, .. }) in history.facts("dialog") {
        let Some((from, to, expiring)) = silent.get(&number) else { continue };
        let is_early = |event: &&Event| {
            let counts = !*expiring || event.kind == BYE;
            event.way == Way::Received && event.at > ms(*from) && event.at < ms(*to) && counts
        };
        if let Some(Event { kind, .. }) = events.iter().find(is_early) {
            let detail = format!("call {number}: the {role:?} received {kind} during quorum loss");
            findings.push(Finding::new(detail, &[op]));
        }
    }
    let summary = format!("{} calls placed or expiring during quorum loss", silent.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use holdline_cluster_tests::ua::UaRole;

    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn history(answered_at_ms: u64) -> History {
        HistoryBuilder::default()
            .inject(1, FAULT)
            .fact("effect", &Effect { id: 1, took_effect: true, evidence: String::new() })
            .call(1, "1", Some(1))
            .fact("heal", &Heal { id: 1 })
            .dialog("1", UaRole::Caller, &format!("{answered_at_ms}<100 INVITE"))
            .done()
    }

    #[test]
    fn detects_an_uncommitted_bye() {
        let with = |kind: &str| {
            let call = CallFact {
                number: "1".into(),
                phase: PHASE.into(),
                via: 1,
                expect: "answered".into(),
                fault_id: Some(1),
            };
            let history = HistoryBuilder::default()
                .op(crate::history::OpType::Invoke, 1, "call", &call)
                .inject(1, TIMER_FAULT)
                .fact("effect", &Effect { id: 1, took_effect: true, evidence: String::new() })
                .dialog("1", UaRole::Caller, &format!("3<{kind}"))
                .fact("heal", &Heal { id: 1 });
            check(&history.done()).verdict
        };
        assert_eq!(with("BYE"), Verdict::Invalid);
        assert_eq!(with("200 INVITE"), Verdict::Valid);
    }

    #[test]
    fn detects_a_response_during_quorum_loss() {
        assert_eq!(check(&history(3)).verdict, Verdict::Invalid);
        assert_eq!(check(&history(9)).verdict, Verdict::Valid);
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
    }
}
