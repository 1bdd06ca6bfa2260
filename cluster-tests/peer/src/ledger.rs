//! The record of each call as one party observed it. Tests and the demo verify calls against it.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::num::ParseIntError;

use serde::{Deserialize, Serialize};

use super::message::{Malformed, UaMessage, UaMethod, UaStartLine};

/// Maximum number of events per call. Further events are counted in [`Entry::unrecorded`].
const EVENT_LIMIT: usize = 512;
/// Maximum number of strays. Further strays are counted in [`Ledger::unrecorded_strays`].
const STRAY_LIMIT: usize = 1024;

/// Which side of a call the agent was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UaRole {
    Caller,
    Callee,
}

/// Direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Way {
    Sent,
    Received,
}

/// Kind of a message. Its text form is `INVITE` or `200 INVITE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Kind {
    Request(UaMethod),
    /// A response, with the method from its CSeq.
    Response(u16, UaMethod),
}

impl Kind {
    #[must_use]
    pub fn of(message: &UaMessage) -> Self {
        match message.start {
            UaStartLine::Request { method, .. } => Self::Request(method),
            UaStartLine::Response { status } => Self::Response(status, message.cseq().1),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(method) => write!(f, "{method}"),
            Self::Response(status, method) => write!(f, "{status} {method}"),
        }
    }
}

impl From<Kind> for String {
    fn from(kind: Kind) -> Self {
        kind.to_string()
    }
}

impl TryFrom<String> for Kind {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(match text.split_once(' ') {
            Some((status, method)) => Self::Response(status.parse()?, UaMethod::read(method)),
            None => Self::Request(UaMethod::read(&text)),
        })
    }
}

/// A message that was sent or received.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LedgerEvent<T> {
    pub at: T,
    pub way: Way,
    pub kind: Kind,
    /// The destination of a sent message, or the source of a received one.
    pub peer: SocketAddr,
    /// Whether it was a retransmission.
    pub repeat: bool,
}

/// A protocol violation or timeout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Anomaly {
    /// A message that is invalid in the current state.
    Unexpected(Kind),
    /// A retransmission that differed from the original.
    Altered(Kind),
    /// The same INVITE arrived as a second transaction.
    SecondInvite,
    /// A second BYE transaction for a call that had ended.
    SecondBye,
    /// The CSeq of an in-dialog request did not increase.
    CSeqBackwards,
    /// The remote tag changed.
    TagChanged,
    /// A required SDP body was missing.
    NoSdp(Kind),
    /// A request received no final response within 32 s.
    Unanswered(UaMethod),
    /// A 2xx was not acknowledged within 32 s.
    NoAck,
    /// A failure response was not acknowledged within 32 s.
    FailureNotAcked,
    /// A response came from an address other than the request's destination.
    WrongSource(Kind),
    /// A request had the wrong destination, Request-URI, route, tag or branch.
    Misaddressed(Kind),
    /// A 481 was received.
    DoesNotExist(UaMethod),
}

/// The record of one call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry<T> {
    /// The called number.
    pub number: String,
    pub role: UaRole,
    /// The Call-ID of this leg.
    pub call_id: String,
    /// All messages sent and received, in order.
    pub events: Vec<LedgerEvent<T>>,
    /// Number of events dropped because of the limit.
    pub unrecorded: u32,
    pub anomalies: Vec<Anomaly>,
    /// Whether the call has ended for this party: a BYE transaction completed or a failure response
    /// was acknowledged.
    pub over: bool,
    /// The audio address in the SDP that this party last received in a successful exchange.
    pub remote_audio: Option<SocketAddr>,
}

impl<T: Copy + Ord> Entry<T> {
    /// Returns the record of a call without any message.
    #[must_use]
    pub fn new(number: &str, role: UaRole, call_id: &str) -> Self {
        Self {
            number: number.to_owned(),
            role,
            call_id: call_id.to_owned(),
            events: Vec::new(),
            unrecorded: 0,
            anomalies: Vec::new(),
            over: false,
            remote_audio: None,
        }
    }

    pub(super) fn record(&mut self, event: LedgerEvent<T>) {
        if self.events.len() < EVENT_LIMIT {
            self.events.push(event);
        } else {
            self.unrecorded += 1;
        }
    }

    /// Returns a copy whose times are converted.
    #[must_use]
    pub fn map_time<U>(&self, convert: impl Fn(T) -> U) -> Entry<U> {
        let event = |event: &LedgerEvent<T>| {
            let LedgerEvent { at, way, kind, peer, repeat } = *event;
            LedgerEvent { at: convert(at), way, kind, peer, repeat }
        };
        Entry {
            number: self.number.clone(),
            role: self.role,
            call_id: self.call_id.clone(),
            events: self.events.iter().map(event).collect(),
            unrecorded: self.unrecorded,
            anomalies: self.anomalies.clone(),
            over: self.over,
            remote_audio: self.remote_audio,
        }
    }

    /// Returns when a message of this kind was first sent.
    #[must_use]
    pub fn sent(&self, kind: Kind) -> Option<T> {
        self.first(Way::Sent, kind).map(|event| event.at)
    }

    /// Returns when a message of this kind was first received.
    #[must_use]
    pub fn received(&self, kind: Kind) -> Option<T> {
        self.first(Way::Received, kind).map(|event| event.at)
    }

    /// Counts messages of this kind and direction, including retransmissions.
    #[must_use]
    pub fn count(&self, way: Way, kind: Kind) -> usize {
        self.events.iter().filter(|event| event.way == way && event.kind == kind).count()
    }

    /// Returns the final status of the INVITE, as received by the caller or sent by the callee.
    #[must_use]
    pub fn final_status(&self) -> Option<u16> {
        let way = match self.role {
            UaRole::Caller => Way::Received,
            UaRole::Callee => Way::Sent,
        };
        self.events.iter().filter(|event| event.way == way).find_map(|event| match event.kind {
            Kind::Response(status, UaMethod::Invite) if status >= 200 => Some(status),
            Kind::Request(_) | Kind::Response(..) => None,
        })
    }

    /// Returns when the first response after `since` was received.
    #[must_use]
    pub fn response_after(&self, since: T) -> Option<T> {
        let response = |event: &&LedgerEvent<T>| {
            event.way == Way::Received
                && event.at > since
                && matches!(event.kind, Kind::Response(..))
        };
        self.events.iter().find(response).map(|event| event.at)
    }

    /// Returns whether an 18x was sent or received.
    #[must_use]
    pub fn rang(&self) -> bool {
        self.events
            .iter()
            .any(|event| matches!(event.kind, Kind::Response(101..=199, UaMethod::Invite)))
    }

    /// Returns whether the call is answered, acknowledged and not ended.
    #[must_use]
    pub fn up(&self) -> bool {
        let ack = Kind::Request(UaMethod::Ack);
        let acked = match self.role {
            UaRole::Caller => self.sent(ack),
            UaRole::Callee => self.received(ack),
        };
        self.final_status().is_some_and(|status| status < 300) && acked.is_some() && !self.over
    }

    /// Returns the first message of this direction and kind.
    #[must_use]
    pub fn first(&self, way: Way, kind: Kind) -> Option<LedgerEvent<T>> {
        self.events.iter().find(|event| event.way == way && event.kind == kind).copied()
    }
}

/// A message that belongs to no call of the agent.
#[derive(Clone, Debug)]
pub struct Stray<T> {
    pub at: T,
    pub from: SocketAddr,
    /// The kind of message, or the parse error.
    pub what: Result<Kind, Malformed>,
    /// The Call-ID, or an empty string if the message is malformed.
    pub call_id: String,
}

/// All calls of one agent.
#[derive(Debug)]
pub struct Ledger<T> {
    entries: Vec<Entry<T>>,
    by_number: HashMap<String, Vec<usize>>,
    strays: Vec<Stray<T>>,
    /// Number of strays dropped because of the limit.
    pub unrecorded_strays: u64,
}

impl<T> Default for Ledger<T> {
    fn default() -> Self {
        let entries = Vec::new();
        let strays = Vec::new();
        Self { entries, by_number: HashMap::new(), strays, unrecorded_strays: 0 }
    }
}

impl<T> Ledger<T> {
    /// All calls, in the order of their INVITEs.
    #[must_use]
    pub fn entries(&self) -> &[Entry<T>] {
        &self.entries
    }

    /// Returns the first call to `number`.
    #[must_use]
    pub fn call(&self, number: &str) -> Option<&Entry<T>> {
        self.entries.get(*self.by_number.get(number)?.first()?)
    }

    /// Returns all calls to `number`. More than one at the callee means that the call was
    /// duplicated.
    pub fn calls<'a>(&'a self, number: &str) -> impl Iterator<Item = &'a Entry<T>> {
        let indexes = self.by_number.get(number).map_or(&[][..], Vec::as_slice);
        indexes.iter().filter_map(|index| self.entries.get(*index))
    }

    /// Messages that belonged to no call.
    #[must_use]
    pub fn strays(&self) -> &[Stray<T>] {
        &self.strays
    }

    /// All anomalies of all calls, with the call's number.
    #[must_use]
    pub fn anomalies(&self) -> Vec<(&str, &Anomaly)> {
        let entries = self.entries.iter();
        entries
            .flat_map(|entry| entry.anomalies.iter().map(|one| (entry.number.as_str(), one)))
            .collect()
    }

    pub(super) fn open(&mut self, entry: Entry<T>) -> usize {
        let index = self.entries.len();
        self.by_number.entry(entry.number.clone()).or_default().push(index);
        self.entries.push(entry);
        index
    }

    pub(super) fn entry(&mut self, index: usize) -> Option<&mut Entry<T>> {
        self.entries.get_mut(index)
    }

    pub(super) fn stray(&mut self, stray: Stray<T>) {
        if self.strays.len() < STRAY_LIMIT {
            self.strays.push(stray);
        } else {
            self.unrecorded_strays += 1;
        }
    }
}
