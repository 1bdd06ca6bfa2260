//! Events: what has happened to calls, registrations, trunks and alarms (ADR 19).
//!
//! Apply derives them, so every node has the same events in the same order. An event of a tenant
//! contains nothing that this tenant may not see.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::alarm::Finding;
use crate::conference::{ConferenceEvent, ConferenceEventKind};
use crate::program::{CallEventKind, CallStatus, Origin};
use crate::recording::{RecordingEvent, RecordingEventKind};
use crate::{Aor, CallId, Currency, Keyed, Keyspace, Millis, Money, Name, Side};

/// The ID of an event: the position in the Raft log of the command that caused it. IDs therefore
/// order all events, including those of one call, and a restore never reuses one.
///
/// The text form is `evt_` and 28 hexadecimal digits. It sorts like the ID.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct EventId {
    /// The index of the log entry.
    pub index: u64,
    /// The position of the command within that entry.
    pub position: u16,
    /// The position of the event among those of that command.
    pub number: u32,
}

impl EventId {
    /// Returns the following ID.
    #[must_use]
    pub const fn next(self) -> Self {
        Self { number: self.number.saturating_add(1), ..self }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "evt_{:016x}{:04x}{:08x}", self.index, self.position, self.number)
    }
}

/// The text is not a valid [`EventId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid event ID: expected evt_ followed by 28 hexadecimal digits")]
pub struct InvalidEventId;

impl FromStr for EventId {
    type Err = InvalidEventId;

    fn from_str(text: &str) -> Result<Self, InvalidEventId> {
        let is_valid =
            |text: &&str| text.len() == 28 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let parse = |digits: &str| {
            Some(Self {
                index: u64::from_str_radix(digits.get(..16)?, 16).ok()?,
                position: u16::from_str_radix(digits.get(16..20)?, 16).ok()?,
                number: u32::from_str_radix(digits.get(20..)?, 16).ok()?,
            })
        };
        text.strip_prefix("evt_").filter(is_valid).and_then(parse).ok_or(InvalidEventId)
    }
}

/// The type of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EventType {
    Call(CallEventKind),
    RegistrationAdded,
    RegistrationRemoved,
    TrunkUp,
    TrunkDown,
    AlarmRaised,
    AlarmCleared,
    Recording(RecordingEventKind),
    Conference(ConferenceEventKind),
}

impl EventType {
    pub const ALL: [Self; 25] = [
        Self::Call(CallEventKind::Initiated),
        Self::Call(CallEventKind::Ringing),
        Self::Call(CallEventKind::Answered),
        Self::Call(CallEventKind::Held),
        Self::Call(CallEventKind::Resumed),
        Self::Call(CallEventKind::Transferred),
        Self::Call(CallEventKind::TakenOver),
        Self::Call(CallEventKind::Completed),
        Self::RegistrationAdded,
        Self::RegistrationRemoved,
        Self::TrunkUp,
        Self::TrunkDown,
        Self::AlarmRaised,
        Self::AlarmCleared,
        Self::Recording(RecordingEventKind::Started),
        Self::Recording(RecordingEventKind::Completed),
        Self::Recording(RecordingEventKind::Transcribed),
        Self::Conference(ConferenceEventKind::Started),
        Self::Conference(ConferenceEventKind::Ended),
        Self::Conference(ConferenceEventKind::Joined),
        Self::Conference(ConferenceEventKind::Left),
        Self::Conference(ConferenceEventKind::Muted),
        Self::Conference(ConferenceEventKind::Unmuted),
        Self::Conference(ConferenceEventKind::Held),
        Self::Conference(ConferenceEventKind::Resumed),
    ];

    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Call(CallEventKind::Initiated) => "call.initiated",
            Self::Call(CallEventKind::Ringing) => "call.ringing",
            Self::Call(CallEventKind::Answered) => "call.answered",
            Self::Call(CallEventKind::Held) => "call.held",
            Self::Call(CallEventKind::Resumed) => "call.resumed",
            Self::Call(CallEventKind::Transferred) => "call.transferred",
            Self::Call(CallEventKind::TakenOver) => "call.taken_over",
            Self::Call(CallEventKind::Completed) => "call.completed",
            Self::RegistrationAdded => "registration.added",
            Self::RegistrationRemoved => "registration.removed",
            Self::TrunkUp => "trunk.up",
            Self::TrunkDown => "trunk.down",
            Self::AlarmRaised => "alarm.raised",
            Self::AlarmCleared => "alarm.cleared",
            Self::Recording(RecordingEventKind::Started) => "recording.started",
            Self::Recording(RecordingEventKind::Completed) => "recording.completed",
            Self::Recording(RecordingEventKind::Transcribed) => "recording.transcribed",
            Self::Conference(kind) => kind.event_type(),
        }
    }

    /// Returns the types that a pattern selects: a type, or a group such as `call` or `call.*`.
    ///
    /// # Errors
    /// The pattern selects no type.
    pub fn matching(pattern: &str) -> Result<Vec<Self>, UnknownEventType> {
        let group = pattern.trim_suffix(".*");
        let matches = |kind: &Self| {
            kind.as_str() == pattern || kind.as_str().split('.').next() == Some(group)
        };
        let types: Vec<_> = Self::ALL.into_iter().filter(matches).collect();
        if types.is_empty() { Err(UnknownEventType) } else { Ok(types) }
    }
}

/// The text names no [`EventType`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown event type: expected one of {}, or a group such as call.*",
    EventType::ALL.map(EventType::as_str).join(", ")
)]
pub struct UnknownEventType;

/// Something that has happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub id: EventId,
    /// The time in UTC.
    pub at: Millis,
    /// `None` if the event concerns the cluster, and no tenant may see it.
    pub tenant: Option<Name>,
    pub body: EventBody,
}

impl Event {
    /// Returns the type.
    #[must_use]
    pub const fn kind(&self) -> EventType {
        match &self.body {
            EventBody::Call(call) => EventType::Call(call.kind),
            EventBody::RegistrationAdded(_) => EventType::RegistrationAdded,
            EventBody::RegistrationRemoved(..) => EventType::RegistrationRemoved,
            EventBody::TrunkUp(_) => EventType::TrunkUp,
            EventBody::TrunkDown(_) => EventType::TrunkDown,
            EventBody::AlarmRaised(..) => EventType::AlarmRaised,
            EventBody::AlarmCleared(..) => EventType::AlarmCleared,
            EventBody::Recording(recording) => EventType::Recording(recording.kind),
            EventBody::Conference(conference) => EventType::Conference(conference.kind),
        }
    }

    /// Returns the body of a recording's event.
    #[must_use]
    pub fn recording(&self) -> Option<&RecordingEvent> {
        if let EventBody::Recording(recording) = &self.body { Some(recording) } else { None }
    }

    /// Returns the body of a call's event.
    #[must_use]
    pub const fn call(&self) -> Option<&CallEvent> {
        if let EventBody::Call(call) = &self.body { Some(call) } else { None }
    }
}

impl Keyed for Event {
    const KEYSPACE: Keyspace = Keyspace::Events;
}

/// The subject of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventBody {
    Call(CallEvent),
    RegistrationAdded(RegisteredContact),
    RegistrationRemoved(RegisteredContact, RemovalReason),
    /// The `trunk_down` alarm of this trunk was cleared.
    TrunkUp(Name),
    /// The `trunk_down` alarm of this trunk was raised.
    TrunkDown(Name),
    /// The ID of the alarm, and its problem.
    AlarmRaised(u64, Finding),
    AlarmCleared(u64, Finding),
    Recording(Box<RecordingEvent>),
    Conference(Box<ConferenceEvent>),
}

/// An event of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallEvent {
    pub call: CallId,
    /// The number of the child call that it describes instead. Only status callbacks have such events.
    pub child: Option<u8>,
    pub kind: CallEventKind,
    /// The status after the event.
    pub status: CallStatus,
    /// [`Origin::Inbound`] for every call that began with an INVITE.
    pub origin: Origin,
    /// Whether the call was routed as an emergency call.
    pub is_emergency: bool,
    /// The calling party without its host, or `anonymous`.
    pub from: String,
    /// The called party in the same form.
    pub to: String,
    pub metadata: BTreeMap<String, String>,
    /// Set for [`CallEventKind::Transferred`]: the end that has a new party.
    pub side: Option<Side>,
    /// The number or user of that party, if the event's tenant pays for it.
    pub party: Option<String>,
    /// Set for [`CallEventKind::Completed`].
    pub end: Option<CallEnd>,
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallEnd {
    /// The time from the answer to the end, or 0 without an answer.
    pub duration_ms: u64,
    /// The sum of the tenant's CDRs of the call, or `None` if none has a price.
    pub price: Option<Money>,
    pub currency: Option<Currency>,
    pub sip_status: u16,
    /// See [`crate::EndReason::for_tenant`].
    pub end_reason: crate::EndReason,
    /// See [`crate::Cause::tenant_text`].
    pub cause: Option<String>,
}

impl CallEnd {
    /// Returns the duration in seconds. A started second counts in full, as it does for billing.
    #[must_use]
    pub const fn duration_s(&self) -> u64 {
        self.duration_ms.div_ceil(1_000)
    }
}

/// A binding of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredContact {
    pub aor: Aor,
    pub contact: String,
}

/// Why a binding was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalReason {
    /// A REGISTER removed or replaced it.
    Unregistered,
    Expired,
    /// An administrator removed it, or its user.
    Admin,
}

impl RemovalReason {
    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unregistered => "unregistered",
            Self::Expired => "expired",
            Self::Admin => "admin",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_round_trips_and_its_text_sorts_like_it() {
        let ids = [(9, 0xffff, u32::MAX), (16, 0, 0), (16, 0, 10), (16, 1, 0)]
            .map(|(index, position, number)| EventId { index, position, number });
        assert!(ids.map(|id| id.to_string()).is_sorted());
        for id in ids {
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        for text in ["", "evt_", "4711.0", "evt_+000000000000010000000000000"] {
            assert_eq!(text.parse::<EventId>(), Err(InvalidEventId), "{text}");
        }
    }

    #[test]
    fn a_pattern_selects_a_type_or_a_group() {
        assert_eq!(EventType::matching("trunk.up"), Ok(vec![EventType::TrunkUp]));
        for group in ["call", "call.*"] {
            assert_eq!(
                EventType::matching(group),
                Ok(CallEventKind::ALL.map(EventType::Call).into())
            );
        }
        assert_eq!(EventType::matching("call.answerd"), Err(UnknownEventType));
    }
}
