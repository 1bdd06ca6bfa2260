//! Converts between user agent ledgers and history facts.

use holdline_cluster_tests::ua::{
    Anomaly, Entry, Kind, Ledger, LedgerEvent, UaMethod, UaRole, Way,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

use super::{History, Recorder};

/// `:caller-call`, `:callee-call`: one call as one party observed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRecord {
    /// The called number.
    pub number: String,
    /// The Call-ID of the leg.
    pub call_id: String,
    /// Whether the call ended for this party.
    pub over: bool,
    /// The protocol violations observed, as text forms of [`Anomaly`].
    pub anomalies: Vec<String>,
    /// All messages sent and received.
    pub events: Vec<EventRecord>,
}

/// A SIP message that was sent or received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRecord {
    /// Nanoseconds since the start of the run.
    pub at: u64,
    /// Whether it was sent; otherwise it was received.
    pub sent: bool,
    /// `INVITE`, or `200 INVITE`.
    pub kind: String,
    /// Whether the message is a retransmission.
    pub retransmission: bool,
}

/// `:stray`: a message that belongs to no call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayRecord {
    /// `caller` or `callee`.
    pub side: String,
    /// Nanoseconds since the start of the run.
    pub at: u64,
    /// The kind of message, or its parse error.
    pub kind: String,
    pub call_id: String,
}

impl EntryRecord {
    /// Converts a ledger entry, making its times relative to the start of the run.
    #[must_use]
    pub fn new(entry: &Entry, recorder: &Recorder) -> Self {
        let event = |event: &LedgerEvent| EventRecord {
            at: recorder.nanos(event.at),
            sent: event.way == Way::Sent,
            kind: kind_text(event.kind),
            retransmission: event.repeat,
        };
        Self {
            number: entry.number.clone(),
            call_id: entry.call_id.clone(),
            over: entry.over,
            anomalies: entry.anomalies.iter().map(anomaly_text).collect(),
            events: entry.events.iter().map(event).collect(),
        }
    }

    fn entry(&self, role: UaRole, start: Instant) -> Entry {
        let event = |event: &EventRecord| {
            let way = if event.sent { Way::Sent } else { Way::Received };
            let at = start + Duration::from_nanos(event.at);
            Some(LedgerEvent { at, way, kind: kind(&event.kind)?, repeat: event.retransmission })
        };
        Entry {
            number: self.number.clone(),
            role,
            call_id: self.call_id.clone(),
            events: self.events.iter().filter_map(event).collect(),
            unrecorded: 0,
            remote_audio: None,
            anomalies: self.anomalies.iter().filter_map(|text| anomaly(text)).collect(),
            over: self.over,
        }
    }

    /// Returns the time of the first message of the given direction and kind.
    #[must_use]
    pub fn first(&self, sent: bool, kind: &str) -> Option<u64> {
        self.events.iter().find(|e| e.sent == sent && e.kind == kind).map(|event| event.at)
    }
}

/// Returns the calls of one party.
pub fn entries<'a>(history: &'a History, role: UaRole) -> impl Iterator<Item = EntryRecord> + 'a {
    history.facts(word(role)).map(|(_, record)| record)
}

/// Rebuilds one party's ledger, with times relative to `start`.
#[must_use]
pub fn ledger(history: &History, role: UaRole, start: Instant) -> Ledger {
    entries(history, role).map(|record| record.entry(role, start)).collect()
}

/// Returns the `:f` of a party's facts.
#[must_use]
pub const fn word(role: UaRole) -> &'static str {
    match role {
        UaRole::Caller => "caller-call",
        UaRole::Callee => "callee-call",
    }
}

/// Formats a message kind as `INVITE` or `200 INVITE`.
#[must_use]
pub fn kind_text(kind: Kind) -> String {
    match kind {
        Kind::Request(method) => method.to_string(),
        Kind::Response(status, method) => format!("{status} {method}"),
    }
}

fn method(text: &str) -> Option<UaMethod> {
    Some(UaMethod::read(text)).filter(|method| method.as_str() == text)
}

fn kind(text: &str) -> Option<Kind> {
    match text.split_once(' ') {
        Some((status, of)) => Some(Kind::Response(status.parse().ok()?, method(of)?)),
        None => method(text).map(Kind::Request),
    }
}

/// Formats an anomaly as its name, followed by the message that it concerns.
#[must_use]
fn anomaly_text(anomaly: &Anomaly) -> String {
    let with = |word: &str, kind: &Kind| format!("{word}: {}", kind_text(*kind));
    match anomaly {
        Anomaly::Unexpected(kind) => with("unexpected", kind),
        Anomaly::Altered(kind) => with("altered", kind),
        Anomaly::NoSdp(kind) => with("no-sdp", kind),
        Anomaly::WrongSource(kind) => with("wrong-source", kind),
        Anomaly::Misaddressed(kind) => with("misaddressed", kind),
        Anomaly::Unanswered(method) => format!("unanswered: {method}"),
        Anomaly::DoesNotExist(method) => format!("does-not-exist: {method}"),
        Anomaly::SecondInvite => "second-invite".into(),
        Anomaly::SecondBye => "second-bye".into(),
        Anomaly::CSeqBackwards => "cseq-backwards".into(),
        Anomaly::TagChanged => "tag-changed".into(),
        Anomaly::NoAck => "no-ack".into(),
        Anomaly::FailureNotAcked => "failure-not-acked".into(),
    }
}

fn anomaly(text: &str) -> Option<Anomaly> {
    let (word, about) = text.split_once(": ").unwrap_or((text, ""));
    Some(match word {
        "unexpected" => Anomaly::Unexpected(kind(about)?),
        "altered" => Anomaly::Altered(kind(about)?),
        "no-sdp" => Anomaly::NoSdp(kind(about)?),
        "wrong-source" => Anomaly::WrongSource(kind(about)?),
        "misaddressed" => Anomaly::Misaddressed(kind(about)?),
        "unanswered" => Anomaly::Unanswered(method(about)?),
        "does-not-exist" => Anomaly::DoesNotExist(method(about)?),
        "second-invite" => Anomaly::SecondInvite,
        "second-bye" => Anomaly::SecondBye,
        "cseq-backwards" => Anomaly::CSeqBackwards,
        "tag-changed" => Anomaly::TagChanged,
        "no-ack" => Anomaly::NoAck,
        "failure-not-acked" => Anomaly::FailureNotAcked,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anomalies_and_message_kinds_round_trip() {
        let about = Kind::Response(200, UaMethod::Bye);
        let all = [
            Anomaly::Unexpected(about),
            Anomaly::Altered(Kind::Request(UaMethod::Other)),
            Anomaly::NoSdp(about),
            Anomaly::WrongSource(about),
            Anomaly::Misaddressed(about),
            Anomaly::Unanswered(UaMethod::Cancel),
            Anomaly::DoesNotExist(UaMethod::Bye),
            Anomaly::SecondInvite,
            Anomaly::SecondBye,
            Anomaly::CSeqBackwards,
            Anomaly::TagChanged,
            Anomaly::NoAck,
            Anomaly::FailureNotAcked,
        ];
        for one in all {
            assert_eq!(anomaly(&anomaly_text(&one)), Some(one));
        }
    }
}
