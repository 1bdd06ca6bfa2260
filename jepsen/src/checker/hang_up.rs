//! Checks that no call outlives its first BYE: the other party receives a BYE and billing stops,
//! even if the first BYE gets no response.
//!
//! [`super::duration`] is more precise but covers only completed BYE transactions. A BYE over TCP
//! or TLS is not retransmitted and may never get a response.

use std::collections::HashMap;

use holdline_api::CdrView;
use holdline_cluster_tests::ua::UaRole;

use super::duration::lines;
use super::{CheckResult, Checker, Finding};
use crate::history::{History, entries};

/// The lifetime of a BYE transaction (RFC 3261, Timer F).
const LIMIT_MS: u64 = 32_000;

pub(super) const CHECKER: Checker =
    Checker { name: "hang-up", about: "the call and its billing end after the first BYE", check };

fn check(history: &History) -> CheckResult {
    let callees = entries(history, UaRole::Callee).map(|entry| (entry.number.clone(), entry));
    let callees: HashMap<_, _> = callees.collect();
    let cdrs = history.facts::<CdrView>("cdr").map(|it| (it.1.number().to_owned(), it));
    let cdrs: HashMap<_, _> = cdrs.collect();
    if cdrs.is_empty() {
        return CheckResult::idle(CHECKER.name, "no CDRs");
    }
    let (mut checked, mut worst, mut findings) = (0, 0, Vec::new());
    for caller in entries(history, UaRole::Caller) {
        let number = &caller.number;
        let Some(callee) = callees.get(number) else { continue };
        let sides = [&caller, callee];
        let hung_up = sides.iter().filter_map(|side| side.first(true, "BYE")).min();
        let Some((answered, hung_up)) = callee.first(true, "200 INVITE").zip(hung_up) else {
            continue;
        };
        checked += 1;
        let Some((op, cdr)) = cdrs.get(number) else {
            findings.push(Finding::new(format!("call {number} was hung up but has no CDR"), &[]));
            continue;
        };
        let beyond = cdr.duration_ms.saturating_sub(super::ms(hung_up.saturating_sub(answered)));
        worst = worst.max(beyond);
        let all_know = sides.iter().all(|side| {
            let knew = [true, false].into_iter().filter_map(|sent| side.first(sent, "BYE")).min();
            knew.is_some_and(|at| super::ms(at.saturating_sub(hung_up)) <= LIMIT_MS)
        });
        let detail = if beyond > LIMIT_MS {
            format!("call {number} is billed for {beyond} ms after its BYE")
        } else if !all_know {
            format!("call {number} was hung up, but the other party received no BYE in time")
        } else {
            continue;
        };
        findings.push(Finding::new(detail, &lines(history, number, op)));
    }
    CheckResult::of(
        CHECKER.name,
        format!("{checked} hang-ups, billed at most {worst} ms past the BYE"),
        findings,
    )
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_a_lost_bye() {
        let verdict = |billed: &str, ms, without: &str| {
            let builder =
                HistoryBuilder::default().ledgers("100", 5000, &["caller 200 BYE", without]);
            check(&builder.cdr("5.0", billed, ms).done()).verdict
        };
        assert_eq!(verdict("100", 6_000, ""), Verdict::Valid);
        assert_eq!(verdict("100", 40_000, ""), Verdict::Invalid);
        assert_eq!(verdict("100", 6_000, "callee BYE"), Verdict::Invalid);
        assert_eq!(verdict("101", 6_000, ""), Verdict::Invalid);
    }
}
