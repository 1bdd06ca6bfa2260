//! Invariants: every call ends, every admitted call has exactly one CDR, and nothing acknowledged
//! is lost.
//!
//! The checker compares the caller's ledger, the callees' ledgers and the CDRs in the reference
//! state. A provisional response to the caller acknowledges that the call was admitted, and a 2xx
//! that it was answered.

use std::collections::BTreeMap;

use holdline_cluster_tests::ua::{Anomaly, Entry, Kind, Ledger, UaMethod, Way};
use holdline_model::{Cdr, Disposition};
use holdline_storage::{CdrQuery, StateReader};

/// All CDRs, by the caller's Call-ID.
pub type Records = BTreeMap<String, Vec<Cdr>>;

/// Compares the caller's ledger with the state and its CDRs at the end of a run.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn violations(
    caller: &Ledger,
    state: &StateReader,
    records: &Records,
) -> anyhow::Result<Vec<String>> {
    let mut violations = Vec::new();
    for (slot, counts) in state.count_calls()? {
        if counts.active() > 0 {
            violations
                .push(format!("leak: slot {slot} still has {} active calls", counts.active()));
        }
    }
    for (call_id, cdrs) in records {
        // `api_calls` checks those without a caller.
        if cdrs
            .iter()
            .filter(|it| it.details.kind.is_none() && it.details.program.is_none())
            .count()
            > 1
        {
            violations.push(format!("CDRs: {} records for call {call_id}", cdrs.len()));
        }
    }
    for entry in caller.entries() {
        let record = records.get(&entry.call_id).and_then(|cdrs| cdrs.first());
        violations.extend(against_record(entry, record));
    }
    Ok(violations)
}

/// Reads all CDRs.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn records(state: &StateReader) -> anyhow::Result<Records> {
    let mut records = Records::new();
    let mut query = CdrQuery { limit: 1000, ..CdrQuery::default() };
    loop {
        let page = state.cdrs(&query)?;
        for cdr in page.cdrs {
            records.entry(cdr.caller_call_id.clone()).or_default().push(cdr);
        }
        match page.next {
            Some(next) => query.after = Some(next),
            None => return Ok(records),
        }
    }
}

fn against_record(entry: &Entry, record: Option<&Cdr>) -> Option<String> {
    let what = &entry.number;
    let violation = |text: &str| Some(format!("CDRs: call {what}: {text}"));
    let answered = entry.received(Kind::Response(200, UaMethod::Invite)).is_some();
    match record {
        None if answered => violation("was answered but has no CDR"),
        None if was_admitted(entry) => violation("was admitted but has no CDR"),
        None => None,
        Some(record) if answered && record.disposition != Disposition::Answered => {
            violation(&format!("was answered but its disposition is {:?}", record.disposition))
        }
        Some(record) if answered && record.answered_at.is_none() => {
            violation("was answered but its CDR has no answer time")
        }
        Some(_) => None,
    }
}

/// Returns whether the caller received a provisional response.
fn was_admitted(entry: &Entry) -> bool {
    let provisional = |kind| matches!(kind, Kind::Response(100..=199, UaMethod::Invite));
    entry.events.iter().any(|event| event.way == Way::Received && provisional(event.kind))
}

/// Returns whether a user agent's transaction timed out.
#[must_use]
pub const fn is_timeout(anomaly: &Anomaly) -> bool {
    matches!(anomaly, Anomaly::Unanswered(_) | Anomaly::NoAck | Anomaly::FailureNotAcked)
}

/// Returns whether a duplicate INVITE got 503 instead of 482. An overloaded node rejects an INVITE
/// before it could know that it is a duplicate. A second call would still show as a second CDR.
#[must_use]
pub const fn is_rejected_duplicate(anomaly: &Anomaly) -> bool {
    matches!(anomaly, Anomaly::Unexpected(Kind::Response(503, UaMethod::Other)))
}

/// Returns the violations in one party's view of a call.
pub fn ended(entry: &Entry, is_excused: impl Fn(&Anomaly) -> bool) -> Vec<String> {
    let mut violations = Vec::new();
    let role = entry.role;
    // If a call with a late offer is hung up before the caller's ACK, the switch still acknowledges
    // the callee's 2xx, without SDP.
    let unoffered = |anomaly: &&Anomaly| {
        let ack = Kind::Request(UaMethod::Ack);
        **anomaly == Anomaly::NoSdp(ack) && entry.received(Kind::Request(UaMethod::Bye)).is_some()
    };
    let anomalies = entry.anomalies.iter().filter(|it| !unoffered(it));
    for anomaly in anomalies.filter(|it| !is_excused(it)) {
        violations.push(format!("ledgers: {role:?} of {}: {anomaly:?}", entry.number));
    }
    let gave_up = entry.anomalies.iter().any(|it| is_timeout(it) && is_excused(it));
    if !entry.over && !gave_up {
        let status = entry.final_status();
        violations.push(format!(
            "leak: {role:?} of {}: the call never ended (final response {status:?})",
            entry.number
        ));
    }
    violations
}
