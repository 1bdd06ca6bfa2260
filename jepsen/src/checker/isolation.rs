//! Checks that a hostile customer delays neither the calls of other tenants, nor their events, nor
//! their CDRs, by more than a second. A wait counts unless a fault overlaps that first second.

use std::collections::BTreeMap;

use holdline_api::CdrView;
use holdline_check::{ANSWER, Call};

use super::calls::FaultWindows;
use super::{Calls, CheckResult, Checker, Finding, Verdict, ms};
use crate::fact::{CdrPageFact, HostileRun, Notified};
use crate::history::History;

pub(super) const CHECKER: Checker = Checker {
    name: "isolation",
    about: "a hostile customer delays no other tenant's calls, events or CDRs by more than 1 s",
    check,
};

const LIMIT_MS: u64 = 1_000;
/// The CDR consumer polls at this interval, which is not the switch's delay.
const POLL_MS: u64 = 400;
const CDR: &str = "CDR";
/// What a call waits for, in the order of [`waits`].
const AWAITED: [&str; 5] = ["INVITE", "answer", "call.answered", "call.completed", CDR];

/// When each event and each CDR was first received, by the call's ID and its name in [`AWAITED`].
type Arrivals = BTreeMap<(String, String), u64>;

fn check(history: &History) -> CheckResult {
    if history.facts::<HostileRun>("hostile").next().is_none() {
        return CheckResult::idle(CHECKER.name, "no hostile customer");
    }
    let calls = Calls::of(history);
    let windows = FaultWindows::of(history);
    let arrivals = arrivals(history);
    let of_call = Finding::of_calls(history);
    let mut longest: BTreeMap<&str, u64> = BTreeMap::new();
    let mut measured = 0;
    let mut findings = Vec::new();
    // A caller on TCP notices only when it sends that an earlier fault has broken its connection.
    for fact in calls.facts.values().filter(|fact| fact.phase != "tcp") {
        let Some(call) = calls.history.calls.get(&fact.number) else { continue };
        // The checker `harm` reports a call that was rejected or has no CDR.
        let Some(id) = call.bills.first().map(|bill| bill.call.as_str()) else { continue };
        for (what, (since, until)) in AWAITED.into_iter().zip(waits(call, id, &arrivals)) {
            let limit = if what == CDR { LIMIT_MS + POLL_MS } else { LIMIT_MS };
            let Some(since) = since.filter(|since| !windows.overlaps(*since, since + limit)) else {
                continue;
            };
            let waited = until.map(|until| until.saturating_sub(since));
            measured += 1;
            let most = longest.entry(what).or_default();
            *most = waited.unwrap_or_default().max(*most);
            if waited.is_none_or(|waited| waited > limit) {
                let number = &fact.number;
                let detail = format!(
                    "call {number} ({id}, node {}): its {what} was due at {since} ms, and arrived \
                     after {waited:?} ms; faults: {windows}",
                    fact.via
                );
                findings.push(of_call(detail, number));
            }
        }
    }
    let summary = format!("{measured} waits between faults, the longest in ms: {longest:?}");
    if findings.is_empty() && longest.len() < AWAITED.len() {
        return CheckResult { checker: CHECKER.name, verdict: Verdict::Unknown, summary, findings };
    }
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Returns when each of [`AWAITED`] became due, if it did, and when it arrived.
fn waits(call: &Call, id: &str, arrivals: &Arrivals) -> [(Option<u64>, Option<u64>); 5] {
    let arrived = |what: &str| arrivals.get(&(id.to_owned(), what.to_owned())).copied();
    let rung = call.callees.first().and_then(|callee| callee.events.first()).map(|event| event.at);
    let answered = call.callee().and_then(|callee| callee.sent(ANSWER));
    let ended = match call.connected() {
        Some(_) => call.first_bye().map(|(bye, _)| bye.at),
        None => call.response().map(|(_, at)| at),
    };
    [
        (call.placed(), rung),
        (answered, call.connected()),
        (call.connected(), arrived("call.answered")),
        (ended, arrived("call.completed")),
        (ended, arrived(CDR)),
    ]
}

fn arrivals(history: &History) -> Arrivals {
    let mut arrivals = Arrivals::new();
    for (op, Notified { call, kind }) in history.facts("notified") {
        arrivals.entry((call, kind)).or_insert(ms(op.time));
    }
    let cdrs = history.facts::<CdrView>("cdr");
    let calls: BTreeMap<String, String> =
        cdrs.map(|(_, cdr)| (cdr.id.to_string(), cdr.call.to_string())).collect();
    for (op, page) in history.facts::<CdrPageFact>("cdr-page") {
        for call in page.ids.iter().filter_map(|id| calls.get(id)) {
            arrivals.entry((call.clone(), CDR.to_owned())).or_insert(ms(op.time));
        }
    }
    arrivals
}

#[cfg(test)]
mod tests {
    use holdline_cluster_tests::ua::UaRole;

    use super::super::builder::HistoryBuilder;
    use super::*;

    /// Returns a run with one call that is placed at 0, answered at 2 s and hung up at 5 s. The
    /// delays are in the order of [`AWAITED`].
    fn run(delays: [u64; 5]) -> HistoryBuilder {
        let [invite, answer, answered, completed, cdr] = delays;
        let connected = 2_000 + answer;
        let notified = |kind: &str| Notified { call: format!("{:0>20}", "100"), kind: kind.into() };
        let page = CdrPageFact { node: 1, after: None, ids: vec!["5.0".into()] };
        let caller = format!("0>INVITE, {connected}<200 INVITE, 5000>BYE");
        let callee = format!("{invite}<INVITE, 2000>200 INVITE, 5001<BYE");
        HistoryBuilder::default()
            .fact("hostile", &HostileRun::default())
            .call(1, "100", None)
            .dialog("100", UaRole::Caller, &caller)
            .dialog("100", UaRole::Callee, &callee)
            .cdr("5.0", "100", 3_000)
            .at(connected + answered)
            .fact("notified", &notified("call.answered"))
            .at(5_000 + completed)
            .fact("notified", &notified("call.completed"))
            .at(5_000 + cdr)
            .fact("cdr-page", &page)
    }

    #[test]
    fn detects_each_delay_of_more_than_a_second() {
        let limits = [1_000, 1_000, 1_000, 1_000, 1_400];
        let result = check(&run(limits).done());
        assert_eq!(result.verdict, Verdict::Valid, "{result:?}");
        for (position, what) in AWAITED.iter().enumerate() {
            let mut delays = limits;
            delays[position] += 1;
            let findings = check(&run(delays).done()).findings;
            assert_eq!(findings.len(), 1, "{what}: {findings:?}");
            assert!(findings[0].detail.contains(&format!("its {what} ")), "{findings:?}");
        }
    }

    #[test]
    fn a_fault_excuses_only_a_wait_whose_first_second_it_overlaps() {
        let verdict = |fault_ms| {
            check(&run([0, 0, 0, 18_000, 0]).at(fault_ms).inject(1, "kill-leader").done()).verdict
        };
        // With the only completion excused, nothing is known about completions.
        assert_eq!([verdict(6_000), verdict(6_001)], [Verdict::Unknown, Verdict::Invalid]);
    }
}
