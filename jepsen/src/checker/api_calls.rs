//! Checks the calls that the API placed or an application controlled, against the parties' ledgers
//! and the CDRs.

use std::collections::BTreeMap;

use holdline_check::api::{Progress, Request, is_billed, problems};

use super::{Calls, CheckResult, Checker, Finding};
use crate::fact::{ApiCallFact, FetchFact, InboundCallFact, Run};
use crate::history::{History, OpType, pairs};

pub(super) const CHECKER: Checker = Checker {
    name: "api-calls",
    about: "a call with a 201 is placed and billed exactly once, a rejected one never, and no party twice",
    check,
};

fn check(history: &History) -> CheckResult {
    let calls = Calls::of(history).history;
    // Other faults can make the fallback URL fail too, or end a call before its second party.
    let must_dial = Run::of(history)
        .is_none_or(|run| run.planned.iter().all(|fault| fault.starts_with("kill-")));
    let progress = if must_dial { Progress::Dialed } else { Progress::Placed };
    let all = requested(history);
    let mut findings = altered_requests(history);
    let mut connected = 0;
    let of_call = Finding::of_calls(history);
    for (number, request) in &all {
        let is_connected = calls.calls.get(&request.parties[1]).is_some_and(is_billed);
        connected += usize::from(!request.ids.is_empty() && is_connected);
        for problem in problems(&calls, request, progress) {
            findings.push(of_call(format!("call {number} {problem}"), number));
        }
    }
    if findings.is_empty() && connected == 0 {
        return CheckResult::idle(CHECKER.name, "no call by API was connected");
    }
    let summary = format!(
        "{} calls with a 201, {connected} connected, {} rejected; {} inbound; {} application requests",
        all.values().filter(|request| !request.ids.is_empty()).count(),
        all.values().filter(|request| request.is_rejected).count(),
        history.facts::<InboundCallFact>("inbound-call").count(),
        history.facts::<FetchFact>("fetch").count(),
    );
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Returns the calls by their first number.
fn requested(history: &History) -> BTreeMap<String, Request> {
    let new = |number, party| Request { parties: [number, party], ..Request::default() };
    let inbound = history.facts::<InboundCallFact>("inbound-call");
    let inbound = inbound.map(|(_, call)| (call.number.clone(), new(call.number, call.party)));
    let mut all: BTreeMap<_, _> = inbound.collect();
    for pair in pairs(history, &["api-call"]) {
        let last = pair.end.unwrap_or(pair.invoke);
        let Ok(ApiCallFact { number, party, id }) = last.decode() else { continue };
        let call = all.entry(number.clone()).or_insert_with(|| new(number, party));
        call.ids.extend((pair.outcome() == OpType::Ok).then(|| id.unwrap_or_default()));
        call.is_rejected |= pair.outcome() == OpType::Fail;
    }
    all
}

/// Finds requests to the application that reuse an id. The fallback URL gets the same request.
pub(super) fn altered_requests(history: &History) -> Vec<Finding> {
    let mut first = BTreeMap::new();
    let mut findings = Vec::new();
    for (op, FetchFact { id, body, .. }) in history.facts("fetch") {
        let (earlier, expected) = first.entry(id.clone()).or_insert_with(|| (op, body.clone()));
        if *expected != body {
            let detail = format!("the application got different requests with the id \"{id}\"");
            findings.push(Finding::new(detail, &[earlier, op]));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use holdline_cluster_tests::ua::UaRole;

    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    const CALL: &str = "0007000000000000000a";

    fn request(builder: HistoryBuilder, outcome: OpType, id: &str) -> HistoryBuilder {
        let call = ApiCallFact { number: "1".into(), party: "2".into(), id: Some(id.into()) };
        builder.op(OpType::Invoke, 1, "api-call", &call).op(outcome, 1, "api-call", &call)
    }

    fn dialog(builder: HistoryBuilder, number: &str) -> HistoryBuilder {
        builder.dialog(number, UaRole::Callee, "0<INVITE")
    }

    fn fetch(builder: HistoryBuilder, body: &str) -> HistoryBuilder {
        builder.fact("fetch", &FetchFact { id: "a-1".into(), path: "p".into(), body: body.into() })
    }

    fn created() -> HistoryBuilder {
        request(HistoryBuilder::default(), OpType::Ok, CALL)
    }

    fn answered() -> HistoryBuilder {
        dialog(created(), "1").cdr_of(CALL, "call", "1")
    }

    fn connected() -> HistoryBuilder {
        fetch(dialog(answered(), "2").cdr_of(CALL, "dial", "2"), "x")
    }

    #[test]
    fn repeats_are_valid() {
        let history = fetch(request(connected(), OpType::Ok, CALL), "x").done();
        assert_eq!(check(&history).verdict, Verdict::Valid);
    }

    #[test]
    fn detects_each_anomaly() {
        for (builder, expected) in [
            (created(), "never placed"),
            (answered(), "never dialed"),
            (request(connected(), OpType::Ok, "b"), "different IDs"),
            (request(connected(), OpType::Fail, CALL), "rejected but rang"),
            (fetch(connected(), "y"), "different requests"),
        ] {
            let findings = check(&builder.done()).findings;
            assert!(findings.iter().any(|finding| finding.detail.contains(expected)), "{expected}");
        }
    }

    #[test]
    fn a_run_without_a_connected_call_is_undecided() {
        let run = Run { checkers: vec![CHECKER.name.into()], ..Run::default() };
        let history =
            request(HistoryBuilder::default().fact("run", &run), OpType::Info, CALL).done();
        let results = super::super::check_all(&history);
        let result = results.iter().find(|result| result.checker == CHECKER.name).unwrap();
        assert_eq!(result.verdict, Verdict::Unknown);
    }
}
