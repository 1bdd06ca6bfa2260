//! Checks that the cluster rides out stalls, short cuts, a CPU quota and overload: no slot moves, no
//! leader is elected and no connection closes. Under overload, no node loses its lease either.

use super::{CheckResult, Checker, Finding};
use crate::fact::{Disturbance, Inject, Overrun};
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "undisturbed",
    about: "stalls, short cuts, a CPU quota and overload cause no takeover and close no connection",
    check,
};

fn check(history: &History) -> CheckResult {
    let all: Vec<_> = history.facts::<Disturbance>("disturbance").collect();
    if all.is_empty() {
        return CheckResult::idle(CHECKER.name, "no fault that must be harmless");
    }
    let mut findings = Vec::new();
    for (op, seen) in &all {
        let mut faults = history.facts::<Inject>("inject").map(|(_, inject)| inject);
        let fault = faults
            .find(|inject| inject.id == seen.id)
            .map(|inject| inject.fault)
            .unwrap_or_default();
        // After a stall, a lease may lapse until its next renewal, which no party notices.
        let leases_lost = if fault == "overload" { seen.leases_lost } else { 0 };
        if leases_lost + seen.slots_moved + seen.elections + seen.connections_closed > 0 {
            findings.push(Finding::new(format!("{fault}: {seen:?}"), &[*op]));
        }
    }
    let lapses: u64 = all.iter().map(|(_, seen)| seen.leases_lost).sum();
    let overruns = history.facts::<Overrun>("overrun").count();
    let summary = format!(
        "{} of {} faults disturbed the cluster; {lapses} leases lapsed; {overruns} more lasted too long",
        findings.len(),
        all.len()
    );
    CheckResult::of(CHECKER.name, summary, findings)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict::{Idle, Invalid, Valid};
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_a_takeover_an_election_a_closed_connection_and_a_lease_lost_to_overload() {
        let none = Disturbance { id: 1, ..Disturbance::default() };
        for (fault, seen, expected) in [
            ("stall", none, Valid),
            ("stall", Disturbance { slots_moved: 1, ..none }, Invalid),
            ("stall", Disturbance { elections: 1, ..none }, Invalid),
            ("stall", Disturbance { connections_closed: 1, ..none }, Invalid),
            ("stall", Disturbance { leases_lost: 1, ..none }, Valid),
            ("overload", Disturbance { leases_lost: 1, ..none }, Invalid),
        ] {
            let run = HistoryBuilder::default().inject(1, fault).fact("disturbance", &seen);
            assert_eq!(check(&run.done()).verdict, expected, "{fault}: {seen:?}");
        }
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Idle);
    }
}
