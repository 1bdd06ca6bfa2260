//! Checks the run itself: every planned fault was injected, took effect, hit calls in every phase,
//! and was healed. Otherwise the run proves nothing.

use std::collections::HashMap;

use super::{CheckResult, Checker, Finding};
use crate::fact::{CallFact, Effect, Heal, Inject, Run};
use crate::history::{History, Process, pairs};

pub(super) const CHECKER: Checker = Checker {
    name: "effect",
    about: "every planned fault took effect and hit calls in every phase",
    check,
};

fn check(history: &History) -> CheckResult {
    let Some(run) = Run::of(history) else {
        let detail = Finding::new("the history has no `run` entry", &[]);
        return CheckResult::of(CHECKER.name, "unknown run".into(), vec![detail]);
    };
    let injects: Vec<_> = history.facts::<Inject>("inject").collect();
    let effects: HashMap<u64, Effect> =
        history.facts("effect").map(|(_, effect): (_, Effect)| (effect.id, effect)).collect();
    let healed: Vec<u64> = history.facts("healed").map(|(_, heal): (_, Heal)| heal.id).collect();
    let calls: Vec<CallFact> =
        pairs(history, &["call"]).iter().filter_map(|p| p.invoke.decode().ok()).collect();
    let mut findings = Vec::new();
    let happened: Vec<&str> = injects.iter().map(|(_, inject)| inject.fault.as_str()).collect();
    for fault in &run.planned {
        let planned = run.planned.iter().filter(|other| *other == fault).count();
        let seen = happened.iter().filter(|other| **other == fault.as_str()).count();
        let known = findings.iter().any(|f: &Finding| f.detail.starts_with(&format!("{fault}:")));
        if seen < planned && !known {
            findings
                .push(Finding::new(format!("{fault}: planned {planned}, injected {seen}"), &[]));
        }
    }
    for (op, inject) in &injects {
        let mut wrong = |detail: String| {
            findings.push(Finding::new(
                format!("{} (fault {}): {detail}", inject.fault, inject.id),
                &[op],
            ));
        };
        match effects.get(&inject.id) {
            None => wrong("its effect was not verified".into()),
            Some(effect) if !effect.took_effect => {
                wrong(format!("had no effect: {}", effect.evidence));
            }
            Some(_) => {}
        }
        if !healed.contains(&inject.id) {
            wrong("was not healed".into());
        }
        for phase in &run.phases {
            let targeted =
                |call: &&CallFact| call.fault_id == Some(inject.id) && call.phase == *phase;
            if !calls.iter().any(|call| targeted(&call)) {
                wrong(format!("hit no call in phase {phase}"));
            }
        }
    }
    let attempts = history.ops.iter().filter(|op| matches!(op.process, Process::Client(_))).count();
    if attempts == 0 {
        findings.push(Finding::new("the history has no client operations", &[]));
    }
    let summary = format!("{} of {} planned faults", injects.len(), run.planned.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn run() -> HistoryBuilder {
        let run =
            Run { planned: vec!["pause".into()], phases: vec!["talking".into()], ..Run::default() };
        HistoryBuilder::default().fact("run", &run)
    }

    fn effect(took_effect: bool) -> Effect {
        Effect { id: 1, took_effect, evidence: "seen".into() }
    }

    #[test]
    fn a_complete_run_is_valid() {
        let builder = run().inject(1, "pause").fact("effect", &effect(true));
        let history = builder.call(1, "1", Some(1)).fact("healed", &Heal { id: 1 }).done();
        assert_eq!(check(&history).verdict, Verdict::Valid, "{:?}", check(&history));
    }

    #[test]
    fn any_missing_step_makes_the_run_invalid() {
        let healed = Heal { id: 1 };
        let bad = [
            run().call(1, "1", None).done(),
            run().inject(1, "pause").call(1, "1", Some(1)).fact("healed", &healed).done(),
            run()
                .inject(1, "pause")
                .fact("effect", &effect(false))
                .call(1, "1", Some(1))
                .fact("healed", &healed)
                .done(),
            run().inject(1, "pause").fact("effect", &effect(true)).call(1, "1", Some(1)).done(),
            run()
                .inject(1, "pause")
                .fact("effect", &effect(true))
                .call(1, "1", None)
                .fact("healed", &healed)
                .done(),
            HistoryBuilder::default().call(1, "1", None).done(),
        ];
        for history in bad {
            assert_eq!(check(&history).verdict, Verdict::Invalid, "{history:?}");
        }
    }
}
