//! Checks that a CDR consumer that keeps its cursor receives every CDR exactly once and in order,
//! from any node and under any fault.

use std::collections::BTreeSet;

use holdline_api::CdrView;

use super::{CheckResult, Checker, Finding};
use crate::fact::CdrPageFact;
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "cdr-cursor",
    about: "a consumer with a cursor receives every CDR exactly once, in order",
    check,
};

fn check(history: &History) -> CheckResult {
    let pages: Vec<_> = history.facts::<CdrPageFact>("cdr-page").collect();
    if pages.is_empty() {
        return CheckResult::idle(CHECKER.name, "no consumer");
    }
    let mut findings = Vec::new();
    let mut last: Option<(u64, u64)> = None;
    let mut got = BTreeSet::new();
    for (op, page) in &pages {
        for id in &page.ids {
            let position = position(id);
            if position.is_none() || position <= last {
                findings.push(Finding::new(
                    format!("CDR {id} is duplicated or out of order: it follows {last:?}"),
                    &[op],
                ));
            }
            last = position.max(last);
            got.insert(id.clone());
        }
    }
    for (op, cdr) in history.facts::<CdrView>("cdr") {
        if !got.contains(&cdr.id.to_string()) {
            findings.push(Finding::new(format!("CDR {} was never delivered", cdr.id), &[op]));
        }
    }
    let summary = format!("{} CDRs in {} pages", got.len(), pages.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Parses a CDR id into its Raft log index and its position within the entry.
fn position(id: &str) -> Option<(u64, u64)> {
    let (index, position) = id.split_once('.')?;
    Some((index.parse().ok()?, position.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn verdict(pages: &[&[&str]]) -> Verdict {
        let mut builder = HistoryBuilder::default();
        for ids in pages {
            let ids = ids.iter().map(|&id| id.to_owned()).collect();
            builder = builder.fact("cdr-page", &CdrPageFact { node: 1, after: None, ids });
        }
        check(&builder.cdr("5.0", "1", 1).cdr("10.1", "2", 1).done()).verdict
    }

    #[test]
    fn detects_duplicated_missing_and_reordered_cdrs() {
        assert_eq!(verdict(&[&["5.0"], &["10.1"]]), Verdict::Valid);
        assert_eq!(verdict(&[&["5.0", "10.1"], &["10.1"]]), Verdict::Invalid);
        assert_eq!(verdict(&[&["10.1"], &["5.0"]]), Verdict::Invalid);
        assert_eq!(verdict(&[&["5.0"]]), Verdict::Invalid);
        assert_eq!(verdict(&[]), Verdict::Idle);
    }
}
