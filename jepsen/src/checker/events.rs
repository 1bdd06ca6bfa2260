//! Compares the events that the webhook, the status callbacks and the stream delivered with each
//! other and with the CDRs.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api::enums::CallDirection;
use holdline_api::{CallStatusName, CdrDisposition, CdrKind, CdrView, EventView};

use super::{CheckResult, Checker, Finding};
use crate::fact::{Channel, EventFact};
use crate::history::{History, HistoryOp};

pub(super) const CHECKER: Checker = Checker {
    name: "events",
    about: "webhook, callbacks and stream get every event of a call, in order, and agree with its CDR",
    check,
};

/// The events that one channel has accepted, by call, in the order of their first acceptance.
type Accepted<'a> = BTreeMap<String, Vec<(&'a HistoryOp, EventView)>>;

fn check(history: &History) -> CheckResult {
    let all: Vec<_> = history.facts::<EventFact>("event").collect();
    if all.is_empty() {
        return CheckResult::idle(CHECKER.name, "no events");
    }
    let mut findings = Vec::new();
    let channels = [Channel::Webhook, Channel::Callback, Channel::Stream]
        .map(|channel| (channel, accepted(&all, channel, &mut findings)));
    let mut calls = BTreeSet::new();
    for (op, cdr) in history.facts::<CdrView>("cdr").filter(|(_, cdr)| cdr.kind == CdrKind::Call) {
        let call = cdr.call.to_string();
        let [webhook, callback, stream] = channels
            .each_ref()
            .map(|(_, by_call)| by_call.get(&call).map_or(&[][..], Vec::as_slice));
        let is_placed = cdr.direction == CallDirection::OutboundApi;
        // A call that is rejected at once has no events.
        if !is_placed
            && cdr.disposition == CdrDisposition::Failed
            && webhook.is_empty()
            && stream.is_empty()
        {
            continue;
        }
        let mut compared = vec![(Channel::Webhook, webhook), (Channel::Stream, stream)];
        compared.extend(is_placed.then_some((Channel::Callback, callback)));
        for (channel, received) in compared {
            let events: Vec<_> = received.iter().map(|(_, event)| event).collect();
            let differs = !webhook.iter().map(|(_, event)| event).eq(events.iter().copied());
            let lines: Vec<_> = received.iter().map(|(op, _)| *op).chain([op]).collect();
            let differs = differs.then_some("the events differ from the webhook's");
            for problem in problems(&events, &cdr).chain(differs) {
                let detail = format!("call {call}, {channel:?}: {problem}");
                findings.push(Finding::new(detail, &lines));
            }
        }
        calls.insert(call);
    }
    for (channel, accepted) in &channels {
        for (call, events) in accepted.iter().filter(|(call, _)| !calls.contains(*call)) {
            let lines: Vec<_> = events.iter().map(|(op, _)| *op).collect();
            findings.push(Finding::new(format!("call {call}, {channel:?}: no CDR"), &lines));
        }
    }
    if findings.is_empty() && channels.iter().any(|(_, accepted)| accepted.is_empty()) {
        return CheckResult::idle(CHECKER.name, "a channel has delivered no events");
    }
    let failed = all.iter().filter(|(_, delivery)| !delivery.accepted).count();
    let summary = format!("{} calls, {} deliveries, {failed} failed", calls.len(), all.len());
    CheckResult::of(CHECKER.name, summary, findings)
}

/// Checks the deliveries of one channel, and returns the events that it has accepted.
fn accepted<'a>(
    all: &[(&'a HistoryOp, EventFact)],
    channel: Channel,
    findings: &mut Vec<Finding>,
) -> Accepted<'a> {
    let mut first = BTreeMap::new();
    let mut taken = BTreeSet::new();
    let mut calls = Accepted::new();
    let mut previous = "";
    for (op, delivery) in all.iter().filter(|(_, delivery)| delivery.channel == channel) {
        let EventFact { id, body, .. } = delivery;
        let mut report = |problem: &str| {
            findings.push(Finding::new(format!("event {id}, {channel:?}: {problem}"), &[op]));
        };
        if channel == Channel::Stream && id.as_str() <= std::mem::replace(&mut previous, id) {
            report("repeated or reordered in the stream");
        }
        if *first.entry(id).or_insert(body) != body {
            report("redelivered with a different body");
        }
        let Some(event) =
            serde_json::from_str::<EventView>(body).ok().filter(|event| event.id == *id)
        else {
            report(&format!("a gap, or not the event with this id: {body}"));
            continue;
        };
        let call = event.data.call_id.map(|call| call.to_string()).unwrap_or_default();
        let events = calls.entry(call).or_default();
        if taken.contains(id) {
            continue;
        }
        if events.last().is_some_and(|(_, last)| last.id > *id) {
            report("arrived after a later event of its call");
        }
        if delivery.accepted {
            taken.insert(id);
            events.push((*op, event));
        }
    }
    for id in first.keys().filter(|id| !taken.contains(*id)) {
        findings.push(Finding::new(format!("event {id}, {channel:?}: never accepted"), &[]));
    }
    calls
}

/// Compares the events of one call with its CDR.
fn problems(events: &[&EventView], cdr: &CdrView) -> impl Iterator<Item = &'static str> + use<> {
    let count = |kind: &str| events.iter().filter(|event| event.kind == kind).count();
    let starts = events.first().is_some_and(|event| event.kind == "call.initiated");
    let end = events.last().filter(|event| event.kind == "call.completed").map(|event| &event.data);
    let is_answered = cdr.disposition == CdrDisposition::Answered;
    let status = match is_answered {
        true => "completed".to_owned(),
        false => cdr.disposition.as_str().to_lowercase().replace([' ', '_'], "-"),
    };
    let expected = (Some(status.as_str()), Some(cdr.duration_ms.div_ceil(1_000)));
    [
        (!starts || count("call.initiated") > 1, "call.initiated is not first, once"),
        (end.is_none() || count("call.completed") > 1, "call.completed is not last, once"),
        (count("call.answered") != usize::from(is_answered), "call.answered contradicts the CDR"),
        (
            end.is_some_and(|data| {
                (data.status.map(CallStatusName::as_str), data.duration_s) != expected
            }),
            "call.completed contradicts the CDR",
        ),
    ]
    .into_iter()
    .filter_map(|(is_found, problem)| is_found.then_some(problem))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::Verdict;
    use super::super::builder::HistoryBuilder;
    use super::*;

    const CALL: &str = "0007000000000000000a";

    /// Returns the three events of a call for the webhook, the callback and the stream in turn.
    fn deliveries() -> Vec<EventFact> {
        let of = |channel| {
            [("1", "initiated"), ("2", "answered"), ("3", "completed")].map(|(id, kind)| {
                let data = json!({"call_id": CALL, "status": "completed", "duration_s": 1});
                let kind = format!("call.{kind}");
                let body = json!({"id": id, "type": kind, "timestamp": "t", "data": data});
                EventFact { channel, id: id.into(), body: body.to_string(), accepted: true }
            })
        };
        [Channel::Webhook, Channel::Callback, Channel::Stream].map(of).concat()
    }

    fn checked(deliveries: &[EventFact]) -> CheckResult {
        let builder = HistoryBuilder::default().cdr_of(CALL, "call", "1");
        check(&deliveries.iter().fold(builder, |all, delivery| all.fact("event", delivery)).done())
    }

    #[test]
    fn a_redelivery_is_valid_and_a_run_without_events_is_idle() {
        let mut all = deliveries();
        all.insert(0, EventFact { accepted: false, ..all[0].clone() });
        all.push(all[1].clone());
        assert_eq!(checked(&all).verdict, Verdict::Valid);
        assert_eq!(checked(&[]).verdict, Verdict::Idle);
    }

    #[test]
    fn detects_each_anomaly() {
        fn alter(event: &EventFact, from: &str, to: &str) -> EventFact {
            EventFact { body: event.body.replace(from, to), ..event.clone() }
        }
        for (corrupt, expected) in [
            (
                (|deliveries| drop(deliveries.remove(0))) as fn(&mut Vec<EventFact>),
                "Webhook: call.initiated",
            ),
            (|deliveries| drop(deliveries.remove(4)), "Callback: call.answered"),
            (|deliveries| drop(deliveries.remove(8)), "Stream: call.completed is not"),
            (|deliveries| deliveries[2].accepted = false, "never accepted"),
            (|deliveries| deliveries.swap(3, 4), "after a later event"),
            (|deliveries| deliveries.push(deliveries[8].clone()), "repeated or reordered"),
            (|deliveries| deliveries[7].body = r#"{"type": "stream.gap"}"#.into(), "a gap"),
            (|deliveries| deliveries[1].id.push('0'), "not the event with this id"),
            (
                |deliveries| deliveries.push(alter(&deliveries[0], "\"t\"", "\"u\"")),
                "different body",
            ),
            (
                |deliveries| deliveries[6] = alter(&deliveries[6], "\"t\"", "\"u\""),
                "Stream: the events differ",
            ),
            (
                |deliveries| deliveries[2] = alter(&deliveries[2], ":1", ":2"),
                "call.completed contradicts",
            ),
            (
                |deliveries| deliveries[0] = alter(&deliveries[0], CALL, "0007000000000000000b"),
                "call 0007000000000000000b, Webhook: no CDR",
            ),
        ] {
            let mut all = deliveries();
            corrupt(&mut all);
            let findings = checked(&all).findings;
            assert!(findings.iter().any(|finding| finding.detail.contains(expected)), "{expected}");
        }
    }
}
