//! Compares the alarm events that the webhook received with those that the cluster committed.

use holdline_cluster_tests::webhook::AlarmLedger;

use super::{CheckResult, Checker, Finding};
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "alarms",
    about: "no alarm is duplicated; the webhook receives exactly the committed events, in order and with stable ids",
    check,
};

fn check(history: &History) -> CheckResult {
    let ledger = history.facts::<AlarmLedger>("alarm-ledger").next();
    let Some((op, ledger)) = ledger.filter(|(_, ledger)| *ledger != AlarmLedger::default()) else {
        return CheckResult::idle(CHECKER.name, "no alarm deliveries");
    };
    let alarms = ledger.alarms.len();
    let posts = ledger.posts.len();
    let rejected = ledger.posts.iter().filter(|post| !post.taken).count();
    let findings = ledger.faults().into_iter().map(|detail| Finding::new(detail, &[op])).collect();
    CheckResult::of(
        CHECKER.name,
        format!("{alarms} alarms, {posts} posts, {rejected} rejected"),
        findings,
    )
}

#[cfg(test)]
mod tests {
    use holdline_cluster_tests::webhook::WebhookPost;
    use serde_json::json;

    use super::super::builder::HistoryBuilder;
    use super::*;

    #[test]
    fn detects_each_anomaly() {
        let alarm = json!({"id": 1, "started_at": "1", "ended_at": "3"});
        let post = |(seq, step): (u64, &str)| {
            let body = json!({"type": step, "seq": seq, "data": alarm}).to_string();
            WebhookPost { id: seq.to_string(), body, taken: true, ..WebhookPost::default() }
        };
        let posts = [(1, "alarm.raised"), (2, "alarm.cleared"), (1, "alarm.raised")].map(post);
        for (corrupt, expected) in [
            ((|_| {}) as fn(&mut AlarmLedger), ""),
            (|ledger| ledger.alarms.clear(), "never committed"),
            (|ledger| ledger.posts[1].taken = false, "never delivered"),
            (|ledger| ledger.posts[2].id.push('x'), "different ID"),
            (|ledger| ledger.posts.swap(0, 1), "out of order"),
            (|ledger| ledger.alarms.push(r#"{"id": 2, "started_at": "2"}"#.into()), "duplicates"),
        ] {
            let mut ledger = AlarmLedger { posts: posts.to_vec(), alarms: vec![alarm.to_string()] };
            corrupt(&mut ledger);
            let result = check(&HistoryBuilder::default().fact("alarm-ledger", &ledger).done());
            let found: String = result.findings.into_iter().map(|finding| finding.detail).collect();
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{found}");
        }
    }
}
