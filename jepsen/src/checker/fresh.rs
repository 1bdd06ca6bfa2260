//! Checks liveness: all calls placed after the last fault is healed succeed.

use super::ledgers::{judged, lines_of};
use super::{Checker, Finding, Opinion};
use crate::history::History;

/// The phase of calls placed after healing.
pub const PHASE: &str = "fresh";

pub(super) const CHECKER: Checker =
    Checker { name: "liveness", about: "calls placed after healing succeed", check };

fn check(history: &History) -> Opinion {
    let fresh: Vec<_> = judged(history).into_iter().filter(|it| it.call.phase == PHASE).collect();
    if fresh.is_empty() {
        return Opinion::idle(CHECKER.name, "no calls after healing");
    }
    let lost = fresh.iter().filter_map(|judged| {
        let (number, loss) = judged.verdict.lost.first()?;
        let lines = lines_of(history, number, judged.invoke);
        Some(Finding::new(format!("call {number}, placed after healing: {loss}"), &lines))
    });
    Opinion::of(CHECKER.name, format!("{} calls after healing", fresh.len()), lost.collect())
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::forge::Forge;
    use super::*;
    use crate::fact::CallFact;
    use crate::history::OpType;

    #[test]
    fn detects_a_failed_call_after_healing() {
        let call = CallFact {
            number: "100".into(),
            phase: PHASE.into(),
            via: 1,
            expect: "answered".into(),
            under: None,
        };
        let with = |without: &[&str]| {
            let forge = Forge::default().op(OpType::Invoke, 1, "call", &call);
            check(&forge.ledgers("100", 5, without).cdr("1.0", "100", 5).done()).verdict
        };
        assert_eq!(with(&[]), Verdict::Valid);
        assert_eq!(with(&["caller over"]), Verdict::Invalid);
        assert_eq!(check(&Forge::default().done()).verdict, Verdict::Idle);
    }
}
