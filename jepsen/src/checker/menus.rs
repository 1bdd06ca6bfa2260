//! Compares the digits that callers sent by INFO with those that the application received.

use std::collections::BTreeMap;

use holdline_check::Dialog;
use holdline_cluster_tests::ua::{Kind, UaMethod, Way};
use serde::Deserialize;

use super::api_calls::altered_requests;
use super::{Calls, CheckResult, Checker, Finding};
use crate::fact::{FetchFact, MenuFact};
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "menus",
    about: "each digit that got a 200 reaches the application exactly once and in order",
    check,
};

/// The body of a request to the `action` of a `Gather`.
#[derive(Debug, Deserialize)]
struct Action {
    to: String,
    digits: String,
    finished_on: Option<char>,
}

fn check(history: &History) -> CheckResult {
    let menus: Vec<_> = history.facts::<MenuFact>("menu").map(|(_, menu)| menu).collect();
    if menus.is_empty() {
        return CheckResult::idle(CHECKER.name, "no menu was called");
    }
    let calls = Calls::of(history).history;
    let received = received(history);
    let of_call = Finding::of_calls(history);
    let mut findings = altered_requests(history);
    let mut completed = 0;
    for MenuFact { number, keys } in &menus {
        let Some(call) = calls.calls.get(number) else { continue };
        let got = received.get(number).map_or("", String::as_str);
        let owed = call.caller.as_ref().map(|caller| acknowledged(caller, keys));
        let owed = owed.unwrap_or_default();
        if !is_subsequence(&owed, got) || !is_subsequence(got, keys) {
            let detail = format!(
                "call {number} got a 200 for \"{owed}\" of \"{keys}\", but the application got \"{got}\""
            );
            findings.push(of_call(detail, number));
        }
        if call.connected().is_some() && call.bills.len() != 1 {
            findings.push(of_call(format!("call {number} has {} CDRs", call.bills.len()), number));
        }
        completed += usize::from(got == keys.as_str());
    }
    if completed == 0 {
        findings.push(Finding::new("no menu was completed", &[]));
    }
    let requests = history.facts::<FetchFact>("fetch").count();
    let summary =
        format!("{} menus, {completed} completed; {requests} application requests", menus.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Returns the keys that the application received, by called number. A repeated request counts once.
fn received(history: &History) -> BTreeMap<String, String> {
    let mut actions = BTreeMap::new();
    for (_, FetchFact { id, body, .. }) in history.facts("fetch") {
        let Ok(action) = serde_json::from_str::<Action>(&body) else { continue };
        // An id ends in the request's number, so the longer of a call's two ids is the later.
        actions.entry((id.len(), id)).or_insert(action);
    }
    let mut received = BTreeMap::<String, String>::new();
    for action in actions.into_values().filter(|action| action.digits != "hangup") {
        let keys = received.entry(action.to).or_default();
        keys.extend(action.digits.chars().chain(action.finished_on));
    }
    received
}

/// Returns the keys whose INFO got a 200. A caller has one INFO pending at a time.
fn acknowledged(caller: &Dialog, keys: &str) -> String {
    let mut keys = keys.chars();
    let mut pending = None;
    let mut acknowledged = String::new();
    for event in caller.events.iter().filter(|event| !event.repeat) {
        match (event.way, event.kind) {
            (Way::Sent, Kind::Request(UaMethod::Info)) => pending = keys.next(),
            (Way::Received, Kind::Response(200, UaMethod::Info)) => {
                acknowledged.extend(pending.take());
            }
            _ => {}
        }
    }
    acknowledged
}

fn is_subsequence(part: &str, whole: &str) -> bool {
    let mut rest = whole.chars();
    part.chars().all(|key| rest.any(|other| other == key))
}

#[cfg(test)]
mod tests {
    use holdline_check::example::dialog;
    use holdline_cluster_tests::ua::UaRole;
    use serde_json::json;

    use super::super::builder::HistoryBuilder;
    use super::*;

    /// Returns the findings for a call whose keys 1 and 2 got a 200, and whose 3 got no response.
    fn findings(requests: &[(u8, &str)], cdrs: usize) -> String {
        let events =
            "0>INVITE, 1<200 INVITE, 1>ACK, 2>INFO, 3<200 INFO, 4>INFO, 5<200 INFO, 6>INFO";
        let caller = dialog("7", UaRole::Caller, events);
        let mut builder = HistoryBuilder::default()
            .fact("menu", &MenuFact { number: "7".into(), keys: "123".into() })
            .fact("dialog", &caller);
        for (number, digits) in requests {
            let body = json!({"to": "7", "digits": digits}).to_string();
            let fetch = FetchFact { id: format!("a-{number}"), path: "menu".into(), body };
            builder = builder.fact("fetch", &fetch);
        }
        for id in 0..cdrs {
            builder = builder.cdr(&format!("{id}.0"), "7", 10);
        }
        check(&builder.done()).findings.into_iter().map(|finding| finding.detail).collect()
    }

    #[test]
    fn a_repeated_request_counts_once() {
        assert_eq!(findings(&[(9, "12"), (10, "3"), (9, "12"), (11, "hangup")], 1), "");
    }

    #[test]
    fn a_digit_without_a_response_may_be_lost_but_some_menu_must_complete() {
        assert_eq!(findings(&[(2, "12")], 1), "no menu was completed");
    }

    #[test]
    fn detects_each_anomaly() {
        for (found, expected) in [
            (findings(&[(2, "13")], 1), "application got \"13\""),
            (findings(&[(2, "12"), (3, "23")], 1), "application got \"1223\""),
            (findings(&[(2, "13"), (3, "2")], 1), "application got \"132\""),
            (findings(&[(2, "123"), (2, "12")], 1), "different requests"),
            (findings(&[(2, "123")], 0), "has 0 CDRs"),
            (findings(&[(2, "123")], 2), "has 2 CDRs"),
        ] {
            assert!(found.contains(expected), "{found}");
        }
    }
}
