//! Checks the calls that the API placed or an application controlled, against the parties' ledgers
//! and the CDRs.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api::CdrView;
use holdline_cluster_tests::ua::UaRole;

use super::ledgers::lines_of;
use super::{CheckResult, Checker, Finding};
use crate::fact::{ApiCallFact, FetchFact, InboundCallFact, Run};
use crate::history::{EntryRecord, History, HistoryOp, OpType, edn, entries, pairs};

pub(super) const CHECKER: Checker = Checker {
    name: "api-calls",
    about: "a call with a 201 is placed and billed exactly once, a rejected one never, and no party twice",
    check,
};

/// All requests with one idempotency key, or one inbound call.
struct Requested<'a> {
    op: &'a HistoryOp,
    party: String,
    /// The ids in the 201 responses.
    ids: BTreeSet<Option<String>>,
    is_rejected: bool,
}

/// The dialogs and the CDRs of one number.
#[derive(Default)]
struct Observed {
    dialogs: Vec<EntryRecord>,
    cdrs: Vec<CdrView>,
}

impl Observed {
    fn is_answered(&self) -> bool {
        self.cdrs.iter().any(|cdr| cdr.disposition == "ANSWERED")
    }
}

fn check(history: &History) -> CheckResult {
    let mut observed: BTreeMap<String, Observed> = BTreeMap::new();
    for entry in entries(history, UaRole::Callee).chain(entries(history, UaRole::Caller)) {
        observed.entry(entry.number.clone()).or_default().dialogs.push(entry);
    }
    for (_, cdr) in history.facts::<CdrView>("cdr") {
        observed.entry(cdr.number().to_owned()).or_default().cdrs.push(cdr);
    }
    // Other faults can make the fallback URL fail too, or end a call before its second party.
    let must_dial =
        Run::of(history).is_none_or(|run| run.planned.iter().all(|it| it.starts_with("kill-")));
    let (all, nothing) = (requested(history), Observed::default());
    let (mut findings, mut connected) = (altered_requests(history), 0);
    for (number, call) in &all {
        let [first, second] = [number, &call.party].map(|it| observed.get(it).unwrap_or(&nothing));
        connected += usize::from(!call.ids.is_empty() && second.is_answered());
        for problem in problems(call, first, second, must_dial) {
            let lines = lines_of(history, number, call.op);
            findings.push(Finding::new(format!("call {number} {problem}"), &lines));
        }
    }
    if findings.is_empty() && connected == 0 {
        return CheckResult::idle(CHECKER.name, "no call by API was connected");
    }
    let summary = format!(
        "{} calls with a 201, {connected} connected, {} rejected; {} inbound; {} application requests",
        all.values().filter(|it| !it.ids.is_empty()).count(),
        all.values().filter(|it| it.is_rejected).count(),
        history.facts::<InboundCallFact>("inbound-call").count(),
        history.facts::<FetchFact>("fetch").count(),
    );
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Returns the calls by their first number.
fn requested(history: &History) -> BTreeMap<String, Requested<'_>> {
    let new = |op, party| Requested { op, party, ids: BTreeSet::new(), is_rejected: false };
    let inbound = history.facts::<InboundCallFact>("inbound-call");
    let mut all: BTreeMap<_, _> = inbound.map(|(op, it)| (it.number, new(op, it.party))).collect();
    for pair in pairs(history, &["api-call"]) {
        let last = pair.end.unwrap_or(pair.invoke);
        let Ok(ApiCallFact { number, party, id }) = edn::from_value(&last.value) else { continue };
        let call = all.entry(number).or_insert_with(|| new(pair.invoke, party));
        call.ids.extend((pair.outcome() == OpType::Ok).then_some(id));
        call.is_rejected |= pair.outcome() == OpType::Fail;
    }
    all
}

fn problems(
    call: &Requested<'_>,
    first: &Observed,
    second: &Observed,
    must_dial: bool,
) -> impl Iterator<Item = &'static str> + use<> {
    let is_created = !call.ids.is_empty();
    let mut dialogs = first.dialogs.iter().chain(&second.dialogs);
    let was_answered = |it: &EntryRecord| it.first(false, "200 INVITE").is_some();
    let own = first.cdrs.first();
    let is_named = |cdr: &CdrView| call.ids.iter().all(|id| id.as_ref() == Some(&cdr.call));
    let is_of_call =
        |cdr: &CdrView| cdr.kind == "dial" && own.is_some_and(|it| it.call == cdr.call);
    [
        (call.ids.len() > 1, "got different ids for one key"),
        (is_created && first.dialogs.is_empty(), "got a 201 but was never placed"),
        (is_created && own.is_none(), "got a 201 but has no CDR"),
        (
            first.dialogs.iter().any(was_answered) && !first.is_answered(),
            "was connected but not billed",
        ),
        (call.is_rejected && dialogs.clone().next().is_some(), "was rejected but rang"),
        (first.dialogs.len() > 1, "was placed more than once"),
        (first.cdrs.len() > 1, "has more than one CDR"),
        (own.is_some_and(|it| it.kind != "call" || !is_named(it)), "has the CDR of another call"),
        (second.dialogs.len() > 1, "dialed its party more than once"),
        (second.cdrs.len() > 1, "billed its party more than once"),
        (!second.dialogs.is_empty() && second.cdrs.is_empty(), "has no CDR for its party"),
        (!second.cdrs.iter().all(is_of_call), "billed its party under another call"),
        (must_dial && first.is_answered() && second.dialogs.is_empty(), "never dialed its party"),
        (dialogs.any(|it| !it.over), "left a party in the call"),
    ]
    .into_iter()
    .filter_map(|(is_found, problem)| is_found.then_some(problem))
}

/// Finds requests to the application that reuse an id. The fallback URL gets the same request.
fn altered_requests(history: &History) -> Vec<Finding> {
    let (mut first, mut findings) = (BTreeMap::new(), Vec::new());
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
    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    fn request(builder: HistoryBuilder, outcome: OpType, id: &str) -> HistoryBuilder {
        let call = ApiCallFact { number: "1".into(), party: "2".into(), id: Some(id.into()) };
        builder.op(OpType::Invoke, 1, "api-call", &call).op(outcome, 1, "api-call", &call)
    }

    fn dialog(builder: HistoryBuilder, number: &str, over: bool) -> HistoryBuilder {
        let (number, call_id) = (number.into(), String::new());
        let entry = EntryRecord { number, call_id, over, anomalies: vec![], events: vec![] };
        builder.fact("callee-call", &entry)
    }

    fn fetch(builder: HistoryBuilder, body: &str) -> HistoryBuilder {
        builder.fact("fetch", &FetchFact { id: "a-1".into(), path: "p".into(), body: body.into() })
    }

    fn created() -> HistoryBuilder {
        request(HistoryBuilder::default(), OpType::Ok, "a")
    }

    fn answered() -> HistoryBuilder {
        dialog(created(), "1", true).cdr_of("a", "call", "1")
    }

    fn connected() -> HistoryBuilder {
        fetch(dialog(answered(), "2", true).cdr_of("a", "dial", "2"), "x")
    }

    #[test]
    fn repeats_are_valid() {
        let history = fetch(request(connected(), OpType::Ok, "a"), "x").done();
        assert_eq!(check(&history).verdict, Verdict::Valid);
    }

    #[test]
    fn detects_each_anomaly() {
        for (builder, expected) in [
            (created(), "never placed"),
            (dialog(created(), "1", true), "has no CDR"),
            (dialog(created(), "1", true).cdr_of("b", "call", "1"), "CDR of another call"),
            (answered(), "never dialed"),
            (dialog(answered(), "2", true), "no CDR for its party"),
            (dialog(answered(), "2", false), "left a party"),
            (dialog(answered(), "2", true).cdr_of("b", "dial", "2"), "under another call"),
            (request(connected(), OpType::Ok, "b"), "different ids"),
            (request(connected(), OpType::Fail, "a"), "rejected but rang"),
            (dialog(connected(), "1", true), "placed more than once"),
            (dialog(connected(), "2", true), "dialed its party more"),
            (connected().cdr_of("a", "call", "1"), "more than one CDR"),
            (connected().cdr_of("a", "dial", "2"), "billed its party more"),
            (fetch(connected(), "y"), "different requests"),
        ] {
            let findings = check(&builder.done()).findings;
            assert!(findings.iter().any(|it| it.detail.contains(expected)), "{expected}");
        }
    }

    #[test]
    fn a_run_without_a_connected_call_is_undecided() {
        let run = Run { checkers: vec![CHECKER.name.into()], ..Run::default() };
        let history =
            request(HistoryBuilder::default().fact("run", &run), OpType::Info, "a").done();
        let results = super::super::check_all(&history);
        let result = results.iter().find(|it| it.checker == CHECKER.name).unwrap();
        assert_eq!(result.verdict, Verdict::Unknown);
    }
}
