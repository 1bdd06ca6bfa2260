//! Compares the ledger of the hostile customer's carrier with the CDRs.
//!
//! - Each 2xx of the carrier is in exactly one CDR, with the carrier's charge as its cost and about its
//!   duration, and no other CDR has a cost. The forks of one INVITE share a Call-ID.
//! - Nothing but calls reaches the carrier, and none has a barred number or a foreign caller ID.
//!
//! The verdict is unknown unless each trick was performed and each kind of CDR has had a cost.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api::{CdrKind, CdrView};
use holdline_model::Money;

use super::calls::FaultWindows;
use super::{CheckResult, Checker, Finding, Verdict, ms};
use crate::fact::{AttemptFact, ChargeFact, HostileRun, Intrusion, Trick, TrickFact};
use crate::history::{History, HistoryOp};

pub(super) const CHECKER: Checker = Checker {
    name: "ledger",
    about: "a carrier gets only admitted calls, and its charges equal the costs of the CDRs",
    check,
};

/// The tolerance of a duration.
const TOLERANCE_MS: u64 = 1_000;
/// The same during a fault, in which a 2xx or a BYE counts from its retransmission.
const TAKEOVER_MS: u64 = 5_000;
const KINDS: [CdrKind; 5] =
    [CdrKind::Call, CdrKind::Transfer, CdrKind::Forward, CdrKind::Dial, CdrKind::Surplus];

/// What both sides have recorded for one Call-ID.
#[derive(Default)]
struct Leg<'a> {
    charges: Vec<&'a ChargeFact>,
    cdrs: Vec<&'a CdrView>,
    lines: Vec<&'a HistoryOp>,
}

fn check(history: &History) -> CheckResult {
    let Some((_, run)) = history.facts::<HostileRun>("hostile").next() else {
        return CheckResult::idle(CHECKER.name, "no hostile customer");
    };
    let charges: Vec<_> = history.facts::<ChargeFact>("charge").collect();
    let cdrs: Vec<_> = history.facts::<CdrView>("cdr").collect();
    let attempts: Vec<AttemptFact> = history.facts("attempt").map(|(_, attempt)| attempt).collect();
    let mut legs: BTreeMap<&str, Leg<'_>> = BTreeMap::new();
    for (op, charge) in &charges {
        let leg = legs.entry(charge.call_id.as_str()).or_default();
        leg.charges.push(charge);
        leg.lines.push(*op);
    }
    for (op, cdr) in &cdrs {
        if cdr.trunk_out.as_ref().is_some_and(|trunk| trunk.as_str() == run.carrier) {
            let leg = legs.entry(cdr.callee_call_id.as_str()).or_default();
            leg.cdrs.push(cdr);
            leg.lines.push(*op);
        }
    }
    let intrusion = |(op, intrusion): (&HistoryOp, Intrusion)| {
        let Intrusion { source, text } = intrusion;
        Finding::new(format!("at {} ms, {source} sent the carrier: {text}", ms(op.time)), &[op])
    };
    let mut findings: Vec<Finding> = history.facts("intrusion").map(intrusion).collect();
    let windows = FaultWindows::of(history);
    for (call_id, leg) in &legs {
        if let Some(problem) = leg.forbidden(&run).or_else(|| leg.mismatch(&windows)) {
            let evidence = leg.evidence(&attempts, &cdrs);
            let detail = format!("Call-ID {call_id}: {problem}; faults: {windows}{evidence}");
            findings.push(Finding::new(detail, &leg.lines));
        }
    }
    let answered: Vec<&CdrView> = legs.values().flat_map(Leg::answered).collect();
    let summary = summary(&legs, &answered, &attempts);
    let performed: Vec<Trick> =
        history.facts::<TrickFact>("trick").map(|(_, fact)| fact.trick).collect();
    let tricks: Vec<_> = Trick::ALL.iter().filter(|trick| !performed.contains(trick)).collect();
    let kinds: Vec<_> =
        KINDS.iter().filter(|kind| answered.iter().all(|cdr| cdr.kind != **kind)).collect();
    if findings.is_empty() && !(tricks.is_empty() && kinds.is_empty()) {
        let summary = format!("{summary}; not performed: {tricks:?}; never answered: {kinds:?}");
        return CheckResult { checker: CHECKER.name, verdict: Verdict::Unknown, summary, findings };
    }
    CheckResult::of(CHECKER.name, summary, findings)
}

fn summary(
    legs: &BTreeMap<&str, Leg<'_>>,
    answered: &[&CdrView],
    attempts: &[AttemptFact],
) -> String {
    let answers: usize = legs.values().map(|leg| leg.charges.len()).sum();
    let charged: Money = legs.values().map(Leg::charged).sum();
    let cost: Money = legs.values().map(Leg::cost).sum();
    let surplus = answered.iter().filter(|cdr| cdr.kind == CdrKind::Surplus).count();
    let mut statuses: BTreeMap<u16, usize> = BTreeMap::new();
    for attempt in attempts {
        *statuses.entry(attempt.status.unwrap_or_default()).or_default() += 1;
    }
    format!(
        "{answers} answers charged {charged}; {} CDRs ({surplus} surplus) cost {cost}; attempts by \
         status: {statuses:?}",
        answered.len()
    )
}

/// Returns the time for which a CDR has a cost.
fn cost_ms(cdr: &CdrView) -> Option<u64> {
    let from = holdline_api::time::parse(cdr.cost_from.as_deref()?)?;
    let until = holdline_api::time::parse(cdr.cost_until.as_deref()?)?;
    Some(until.0.saturating_sub(from.0))
}

impl<'a> Leg<'a> {
    /// Returns the CDRs that stand for a 2xx.
    fn answered(&self) -> Vec<&'a CdrView> {
        self.cdrs.iter().copied().filter(|cdr| cdr.cost_from.is_some()).collect()
    }

    fn charged(&self) -> Money {
        Money::ONE.scaled(self.charges.iter().map(|charge| charge.cents).sum(), 100)
    }

    fn cost(&self) -> Money {
        self.cdrs.iter().filter_map(|cdr| cdr.cost).sum()
    }

    /// Describes why the call must not have reached the carrier.
    fn forbidden(&self, run: &HostileRun) -> Option<String> {
        let has = |text: &str, wanted: &str| {
            text.chars().filter(char::is_ascii_digit).collect::<String>().contains(wanted)
        };
        self.charges.iter().find_map(|charge| {
            if run.barred.iter().any(|barred| has(&charge.number, barred)) {
                return Some("the number is barred".to_owned());
            }
            let foreign = charge.identities.iter().find(|identity| has(identity, &run.foreign))?;
            Some(format!("the caller ID {foreign:.200} is foreign"))
        })
    }

    /// Describes how the CDRs differ from the charges.
    fn mismatch(&self, windows: &FaultWindows) -> Option<String> {
        let answered = self.answered();
        if answered.len() != self.charges.len() {
            return Some(format!("{} answers are in {} CDRs", self.charges.len(), answered.len()));
        }
        if self.charged() != self.cost() {
            return Some(format!(
                "{} was charged, but the cost is {}",
                self.charged(),
                self.cost()
            ));
        }
        let mut tolerance = TOLERANCE_MS;
        let mut talked = Vec::new();
        for charge in &self.charges {
            let Some(ended_ms) = charge.ended_ms else {
                return Some("the carrier got no BYE".to_owned());
            };
            talked.push(ended_ms.saturating_sub(charge.answered_ms));
            if windows.overlaps(charge.answered_ms, ended_ms + TOLERANCE_MS) {
                tolerance = TAKEOVER_MS;
            }
        }
        let mut recorded: Vec<u64> =
            answered.iter().map(|cdr| cost_ms(cdr).unwrap_or(u64::MAX)).collect();
        talked.sort_unstable();
        recorded.sort_unstable();
        let differs =
            talked.iter().zip(&recorded).any(|(one, other)| one.abs_diff(*other) > tolerance);
        differs.then(|| format!("{talked:?} ms were charged, but the cost is for {recorded:?} ms"))
    }

    /// Lists the charges, the attempt that has caused them, and all CDRs of that attempt.
    fn evidence(&self, attempts: &[AttemptFact], cdrs: &[(&HistoryOp, CdrView)]) -> String {
        let charged = self.charges.iter().map(|charge| charge.number.as_str());
        let numbers = charged.chain(self.cdrs.iter().map(|cdr| cdr.received_callee.as_str()));
        // The target of a forwarded number has the sequence number 0.
        let sequences: BTreeSet<u64> =
            numbers.filter_map(AttemptFact::sequence_of).filter(|found| *found > 0).collect();
        let is_related = |cdr: &CdrView| {
            let sequence = AttemptFact::sequence_of(&cdr.received_callee);
            self.cdrs.iter().any(|own| own.call == cdr.call)
                || (cdr.received_callee.starts_with('+')
                    && sequence.is_some_and(|sequence| sequences.contains(&sequence)))
        };
        let mut lines: Vec<String> = self.charges.iter().copied().map(describe_charge).collect();
        let attempts = attempts.iter().filter(|attempt| sequences.contains(&attempt.sequence));
        lines.extend(attempts.map(|attempt| format!("{attempt:?}")));
        lines.extend(cdrs.iter().filter(|(_, cdr)| is_related(cdr)).map(|(_, cdr)| describe(cdr)));
        lines.iter().map(|line| format!("\n               {line}")).collect()
    }
}

fn describe_charge(charge: &ChargeFact) -> String {
    let ChargeFact { number, source, answered_ms, ended_ms, cents, .. } = charge;
    let by = if charge.is_ended_by_carrier { "the carrier" } else { "the switch" };
    format!(
        "charge of {cents} cents: {number} from {source}, 2xx at {answered_ms} ms, BYE by {by} at \
         {ended_ms:?} ms"
    )
}

fn describe(cdr: &CdrView) -> String {
    let CdrView { id, call, kind, callee_call_id, end_reason, takeovers, .. } = cdr;
    format!(
        "CDR {id} of call {call}: {kind:?} to {}, Call-ID {callee_call_id}, {end_reason:?} by {:?}, \
         {takeovers} takeovers, started {}, price {}, cost {} from {} until {}",
        cdr.callee,
        cdr.hangup_by,
        cdr.started_at,
        cdr.price.unwrap_or_default(),
        cdr.cost.unwrap_or_default(),
        cdr.cost_from.as_deref().unwrap_or("none"),
        cdr.cost_until.as_deref().unwrap_or("none"),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::builder::HistoryBuilder;
    use super::*;

    /// Returns a charge for two seconds.
    fn charge(call_id: &str) -> ChargeFact {
        ChargeFact {
            call_id: call_id.into(),
            number: "+499000000007".into(),
            identities: vec!["<sip:+4930@h>".into()],
            source: "10.0.0.1:5060".into(),
            answered_ms: 20_000,
            ended_ms: Some(22_000),
            is_ended_by_carrier: false,
            cents: 827,
        }
    }

    fn cdr(call_id: &str, kind: &str) -> Value {
        json!({
            "tenant": "hostile", "trunk_out": "premium", "callee_call_id": call_id, "kind": kind,
            "received_callee": "+499000000007", "cost": "8.27",
            "cost_from": "2026-01-01T00:00:00.000Z", "cost_until": "2026-01-01T00:00:02.000Z",
        })
    }

    /// Both sides of a run with one answer for each kind of CDR. The first two are forks.
    struct Ledgers {
        charges: Vec<ChargeFact>,
        cdrs: Vec<Value>,
        tricks: Vec<Trick>,
    }

    impl Ledgers {
        fn new() -> Self {
            let legs = [
                ("a", "call"),
                ("a", "surplus"),
                ("b", "dial"),
                ("c", "forward"),
                ("d", "transfer"),
            ];
            Self {
                charges: legs.map(|(call_id, _)| charge(call_id)).into(),
                cdrs: legs.map(|(call_id, kind)| cdr(call_id, kind)).into(),
                tricks: Trick::ALL.into(),
            }
        }

        fn history(&self) -> HistoryBuilder {
            let run = HostileRun {
                tenant: "hostile".into(),
                carrier: "premium".into(),
                barred: vec!["8821677".into()],
                foreign: "12025550199".into(),
            };
            let tricks = vec![Trick::ParallelDial];
            let attempt =
                AttemptFact { sequence: 7, tricks, number: "1".into(), status: Some(200) };
            let mut history =
                HistoryBuilder::default().fact("hostile", &run).fact("attempt", &attempt);
            for &trick in &self.tricks {
                history = history.fact("trick", &TrickFact { sequence: 7, trick });
            }
            for charge in &self.charges {
                history = history.fact("charge", charge);
            }
            for (position, cdr) in self.cdrs.iter().enumerate() {
                history = history.record(&format!("5.{position}"), "7", cdr);
            }
            history
        }

        fn check(&self) -> CheckResult {
            check(&self.history().done())
        }
    }

    #[test]
    fn equal_ledgers_are_valid() {
        let mut ledgers = Ledgers::new();
        ledgers.cdrs.push(json!({"trunk_out": "premium", "callee_call_id": "never sent"}));
        let result = ledgers.check();
        assert_eq!(result.verdict, Verdict::Valid, "{result:?}");
        assert_eq!(check(&HistoryBuilder::default().done()).verdict, Verdict::Idle);
    }

    #[test]
    fn detects_each_difference_and_shows_the_attempt_and_its_cdrs() {
        type Corruption = fn(&mut Ledgers);
        let cases: [(Corruption, &str); 9] = [
            (|ledgers| drop(ledgers.cdrs.remove(1)), "a: 2 answers are in 1 CDRs"),
            (|ledgers| ledgers.charges.push(charge("forged")), "forged: 1 answers are in 0 CDRs"),
            (|ledgers| ledgers.cdrs.push(cdr("b", "surplus")), "b: 1 answers are in 2 CDRs"),
            (|ledgers| ledgers.cdrs.push(cdr("e", "call")), "e: 0 answers are in 1 CDRs"),
            (|ledgers| ledgers.cdrs[2]["cost"] = json!("8.26"), "but the cost is 8.26"),
            (|ledgers| ledgers.charges[2].ended_ms = Some(23_001), "[3001] ms were charged"),
            (|ledgers| ledgers.charges[2].ended_ms = None, "no BYE"),
            (|ledgers| ledgers.charges[2].number = "00882-1677000007".into(), "is barred"),
            (|ledgers| ledgers.charges[2].identities.push("+1 202 5550199".into()), "is foreign"),
        ];
        for (corrupt, expected) in cases {
            let mut ledgers = Ledgers::new();
            corrupt(&mut ledgers);
            let result = ledgers.check();
            assert_eq!(
                (result.verdict, result.findings.len()),
                (Verdict::Invalid, 1),
                "{expected}"
            );
            let detail = &result.findings[0].detail;
            for part in [expected, "ParallelDial", "CDR 5.0"] {
                assert!(detail.contains(part), "{part}: {detail}");
            }
        }
    }

    #[test]
    fn detects_a_datagram_outside_a_call() {
        let intrusion = Intrusion { source: "10.0.0.1:16384".into(), text: "RTP".into() };
        let history = Ledgers::new().history().fact("intrusion", &intrusion).done();
        assert_eq!(check(&history).verdict, Verdict::Invalid);
    }

    #[test]
    fn a_fault_excuses_a_duration_only_up_to_a_takeover() {
        let verdict = |ended_ms| {
            let mut ledgers = Ledgers::new();
            ledgers.charges[2].ended_ms = Some(ended_ms);
            check(&ledgers.history().at(21_000).inject(1, "kill-leader").done()).verdict
        };
        assert_eq!([verdict(27_000), verdict(27_001)], [Verdict::Valid, Verdict::Invalid]);
    }

    #[test]
    fn a_run_without_a_trick_or_a_surplus_answer_is_undecided() {
        let mut ledgers = Ledgers::new();
        ledgers.tricks.pop();
        assert_eq!(ledgers.check().verdict, Verdict::Unknown);
        let mut ledgers = Ledgers::new();
        ledgers.charges.remove(1);
        ledgers.cdrs.remove(1);
        assert_eq!(ledgers.check().verdict, Verdict::Unknown);
    }
}
