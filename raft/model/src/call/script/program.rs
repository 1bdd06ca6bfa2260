//! Programmable calls: what an application or an API request tells a call to do (ADR 19).
//!
//! A programmed call serves one party, its *anchor*: the caller of an inbound call, or the party
//! that an API request has called. Its script dials further parties for the opposite end.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use holdline_types::audio::{Recognition, RepeatedSound, StreamSettings};
use serde::{Deserialize, Serialize};

use crate::hash::Sha256Hash;
use crate::{Aor, CallRecord, Disposition, Name, Phase, Side};

pub use crate::conference::MAX_LABEL_BYTES;
pub use crate::endpoint::{Dialect, Endpoint, HttpMethod, MAX_URL_BYTES, Origin};

/// The maximum number of verbs in one document.
pub const MAX_VERBS: usize = 32;
/// The maximum number of parties in one `Dial`.
pub const MAX_PARTIES: usize = 10;
/// The maximum number of requests to applications in a row. A digit, or a verb whose audio lasts for a
/// second, starts the count again.
pub const MAX_FETCHES: u16 = 20;
/// The maximum number of documents, pauses, short sounds and skipped parties in a row, counted like
/// [`MAX_FETCHES`]. Each costs a commit.
pub const MAX_STEPS: u8 = 100;
/// The maximum size of a document's verbs with their resolved URLs, in bytes.
pub const MAX_SCRIPT_BYTES: usize = 192 << 10;
/// The maximum size of a stream's URL, name and parameters, in bytes.
pub const MAX_STREAM_BYTES: usize = 8 << 10;
/// The maximum size of the hints of a `Gather`, in bytes.
pub const MAX_HINTS_BYTES: usize = 1_024;
/// The longest time between the answer of a party that is screened and its connection.
pub const MAX_SCREENING: Duration = Duration::from_secs(120);
/// The maximum size of a document, in bytes.
pub const MAX_DOCUMENT_BYTES: usize = 32 << 10;
/// The maximum total size of a call's metadata, and of its added headers, in bytes.
pub const MAX_METADATA_BYTES: usize = 1_024;
/// The maximum number of digits that wait to be sent.
pub const MAX_PENDING_DIGITS: usize = 64;
/// The maximum size of a call's cookies as they are stored, in bytes.
pub const MAX_COOKIE_BYTES: usize = 4_096;
/// The default time in which an application must respond.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time that can be allowed for that.
pub const MAX_FETCH_TIMEOUT: Duration = Duration::from_secs(15);

/// The state of a call as the API and applications see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CallStatus {
    Queued,
    Ringing,
    InProgress,
    Completed,
    Busy,
    Failed,
    NoAnswer,
    Canceled,
}

impl CallStatus {
    /// All statuses.
    pub const ALL: [Self; 8] = [
        Self::Queued,
        Self::Ringing,
        Self::InProgress,
        Self::Completed,
        Self::Busy,
        Self::Failed,
        Self::NoAnswer,
        Self::Canceled,
    ];

    /// Returns the name used in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Ringing => "ringing",
            Self::InProgress => "in-progress",
            Self::Completed => "completed",
            Self::Busy => "busy",
            Self::Failed => "failed",
            Self::NoAnswer => "no-answer",
            Self::Canceled => "canceled",
        }
    }

    /// Returns the status of an active call. That of an ended call is in its CDR.
    #[must_use]
    pub fn of_active(record: &CallRecord) -> Option<Self> {
        let has_rung = || record.legs.iter().any(|leg| leg.early.is_some());
        match record.phase {
            Phase::Inviting if has_rung() => Some(Self::Ringing),
            Phase::Inviting => Some(Self::Queued),
            Phase::Answered | Phase::Confirmed => Some(Self::InProgress),
            Phase::Finished => None,
        }
    }

    /// Returns the status of a child call after one of its [`crate::ChargedParty::child_events`].
    #[must_use]
    pub const fn after(event: CallEventKind) -> Self {
        match event {
            CallEventKind::Initiated => Self::Queued,
            CallEventKind::Ringing => Self::Ringing,
            CallEventKind::Answered
            | CallEventKind::Held
            | CallEventKind::Resumed
            | CallEventKind::Transferred
            | CallEventKind::TakenOver => Self::InProgress,
            CallEventKind::Completed => Self::Completed,
        }
    }
}

impl From<Disposition> for CallStatus {
    fn from(disposition: Disposition) -> Self {
        match disposition {
            Disposition::Answered => Self::Completed,
            Disposition::NoAnswer => Self::NoAnswer,
            Disposition::Busy => Self::Busy,
            Disposition::Failed => Self::Failed,
            Disposition::Canceled => Self::Canceled,
        }
    }
}

/// Something that happens to a call and is reported as an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CallEventKind {
    Initiated,
    Ringing,
    Answered,
    Held,
    Resumed,
    Transferred,
    TakenOver,
    Completed,
}

impl CallEventKind {
    pub const ALL: [Self; 8] = [
        Self::Initiated,
        Self::Ringing,
        Self::Answered,
        Self::Held,
        Self::Resumed,
        Self::Transferred,
        Self::TakenOver,
        Self::Completed,
    ];

    /// Returns the name used in the API. The event's type is this name after `call.`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Initiated => "initiated",
            Self::Ringing => "ringing",
            Self::Answered => "answered",
            Self::Held => "held",
            Self::Resumed => "resumed",
            Self::Transferred => "transferred",
            Self::TakenOver => "taken_over",
            Self::Completed => "completed",
        }
    }
}

/// An endpoint that responds with verbs, and what happens if it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    /// Its name in the configuration, or `None` if an API request has given the URL.
    pub name: Option<Name>,
    pub endpoint: Endpoint,
    /// Requested if the endpoint fails.
    pub fallback: Option<Endpoint>,
    /// Dialed if both fail.
    pub fallback_to: Option<Destination>,
    /// The deadline of each request, at most [`MAX_FETCH_TIMEOUT`].
    pub timeout: Duration,
}

/// Where the events of one call are sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusCallback {
    pub endpoint: Endpoint,
    pub events: Vec<CallEventKind>,
}

/// A party that can be dialed. The text forms are `+4930555100`, `sip:USER@HOST`, `user:NAME@DOMAIN`
/// and `user:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Destination {
    /// Digits with an optional `+`, which are routed like a dialed number.
    Number(String),
    /// A `sip:` or `sips:` URI.
    Sip(String),
    /// A registered user.
    User(Aor),
    /// A registered user in the tenant's only domain, or else in the first that has it: `user:NAME`.
    Client(String),
}

/// The text is not a [`Destination`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a number such as +4930555100, sip:USER@HOST, user:NAME@DOMAIN or user:NAME")]
pub struct InvalidDestination;

impl FromStr for Destination {
    type Err = InvalidDestination;

    fn from_str(text: &str) -> Result<Self, InvalidDestination> {
        // A bracket, quote or control character could add a header to the INVITE.
        let is_plain = text.len() <= crate::limits::MAX_AOR_BYTES
            && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>\"\\?".contains(&byte));
        let parsed = match text.split_once(':') {
            Some(("sip" | "sips", rest)) => (rest.split_once('@'))
                .filter(|(user, host)| !user.is_empty() && !host.is_empty())
                .map(|_| Self::Sip(text.to_owned())),
            Some(("user", name)) => match name.split_once('@') {
                Some((user, host)) => Aor::new(user, host).ok().map(Self::User),
                None => Aor::new(name, "invalid").ok().map(|_| Self::Client(name.to_owned())),
            },
            Some(_) => None,
            None => {
                let digits = crate::DialedNumber::new(text).plain_digits();
                let is_number = digits.is_some_and(|digits| digits.len() <= 32);
                is_number.then(|| Self::Number(text.to_owned()))
            }
        };
        parsed.filter(|_| is_plain).ok_or(InvalidDestination)
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(text) | Self::Sip(text) => f.write_str(text),
            Self::User(aor) => write!(f, "user:{}", aor.as_str()),
            Self::Client(name) => write!(f, "user:{name}"),
        }
    }
}

/// One instruction of an application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    /// Connects the anchor to another party, and continues when that has failed or hung up.
    Dial(DialVerb),
    /// Ends an unanswered call with 486 if `is_busy`, otherwise with 603. Hangs up an answered one.
    Reject {
        is_busy: bool,
    },
    Hangup,
    /// Replaces the remaining verbs by those that this endpoint returns.
    Redirect(Endpoint),
    Pause(Duration),
    /// `Play` or `Say`. As early media, it does not answer the call.
    Play {
        sound: RepeatedSound,
        is_early: bool,
    },
    /// `Play digits`: sends digits to the anchor, in the form of [`Order::Digits`].
    SendDigits(String),
    /// Collects digits while its prompts play. Without any, the next verb follows.
    Gather(GatherVerb),
    /// `Connect/Stream`: exchanges the anchor's audio with a WebSocket until that closes.
    Connect {
        stream: StreamSettings,
        /// Requested afterwards. Its response replaces the remaining verbs.
        action: Option<Endpoint>,
    },
    /// `Start/Stream`: copies the anchor's audio to a WebSocket, and continues at once.
    StartStream(StreamSettings),
    /// `Stop/Stream`: closes the stream with this name or SID.
    StopStream(String),
    /// Records what the anchor says. If it says nothing, the next verb follows.
    Record(Box<RecordVerb>),
    /// `Dial/Conference`: keeps the anchor in a conference until it is removed or that ends.
    Conference(Box<ConferenceVerb>),
}

/// The parameters of [`Verb::Record`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordVerb {
    /// Its announcement is the beep.
    pub recording: crate::recording::RecordingSettings,
    /// The silence that ends it, if any does.
    pub timeout: Option<Duration>,
    /// The keys that end it.
    pub finish_on: String,
    pub max_length: Duration,
    /// Receives the recording's URL. See [`GatherVerb::action`].
    pub action: Option<Endpoint>,
}

/// The parameters of [`Verb::Conference`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConferenceVerb {
    pub join: crate::conference::JoinSettings,
    /// The time after which the anchor leaves.
    pub time_limit: Option<Duration>,
    /// Whether the anchor leaves by pressing `*`.
    pub leaves_on_star: bool,
    /// Requested afterwards like that of a `Dial`.
    pub action: Option<Endpoint>,
    /// Set if the anchor's own call is recorded meanwhile.
    pub recording: Option<crate::recording::RecordingSettings>,
}

impl From<crate::conference::JoinSettings> for Verb {
    fn from(join: crate::conference::JoinSettings) -> Self {
        Self::Conference(Box::new(ConferenceVerb {
            join,
            time_limit: None,
            leaves_on_star: false,
            action: None,
            recording: None,
        }))
    }
}

/// How a [`Verb::Gather`] takes speech.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpeechInput {
    pub recognition: Recognition,
    /// The silence that ends the speech.
    pub ends_after: Duration,
    /// Whether digits count as well. The first one ends the wait for speech.
    pub allows_digits: bool,
}

/// The parameters of [`Verb::Gather`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatherVerb {
    /// The nested `Play`, `Say` and `Pause` verbs, at most [`MAX_VERBS`].
    pub prompts: Vec<RepeatedSound>,
    /// Whether the first digit stops the prompts. Otherwise digits count only after them.
    pub allows_barge_in: bool,
    /// The number of digits that completes it, at most [`MAX_PENDING_DIGITS`].
    pub digits: Option<u8>,
    /// The keys that complete it, and are not part of the result.
    pub finish_on: String,
    /// The wait for the first digit after the prompts, and for each further one.
    pub timeout: Duration,
    /// Receives the digits, and returns the verbs that replace the remaining ones. The parser supplies
    /// the document's own URL by default. It is `None` only in a document that has no URL.
    pub action: Option<Endpoint>,
    /// Whether `action` is also requested if no digit was pressed.
    pub acts_on_empty: bool,
    /// Set if speech completes it.
    pub speech: Option<Box<SpeechInput>>,
}

impl GatherVerb {
    /// Returns whether it takes digits.
    #[must_use]
    pub fn allows_digits(&self) -> bool {
        self.speech.as_ref().is_none_or(|speech| speech.allows_digits)
    }
}

/// One party of a [`DialVerb`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DialedParty {
    pub to: Destination,
    /// Sent to the party once it has answered, in the form of [`Order::Digits`].
    pub send_digits: String,
    /// Returns verbs that run for the party between its answer and its connection (call screening).
    pub url: Option<Endpoint>,
    /// Receives the events of the party's own call.
    pub callback: Option<StatusCallback>,
    /// Headers for its INVITE. Each name starts with `X-`, or is `User-to-User`.
    pub headers: Vec<(String, String)>,
}

impl From<Destination> for DialedParty {
    fn from(to: Destination) -> Self {
        Self { to, send_digits: String::new(), url: None, callback: None, headers: Vec::new() }
    }
}

/// Returns whether applications may send and receive a header. No such header asserts an identity or
/// alters a dialog.
#[must_use]
pub fn is_application_header(name: &str, value: &str) -> bool {
    let rest = name.strip_prefix(['X', 'x']).and_then(|rest| rest.strip_prefix('-'));
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_extension = rest.is_some_and(|rest| !rest.is_empty() && rest.bytes().all(is_token));
    (is_extension || name.eq_ignore_ascii_case("User-to-User")) && !value.contains(char::is_control)
}

/// Checks the headers that an application or an API request adds to an INVITE.
///
/// # Errors
/// Returns what is wrong with them.
pub fn check_headers(headers: &[(String, String)]) -> Result<(), String> {
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > MAX_METADATA_BYTES {
        Err(format!("the headers have more than {MAX_METADATA_BYTES} bytes"))
    } else if headers.iter().all(|(name, value)| is_application_header(name, value)) {
        Ok(())
    } else {
        Err("a header must start with X- or be User-to-User, and have no control characters".into())
    }
}

/// What an application learns from the INVITE of an inbound call, besides its parties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerDetails {
    /// The display name.
    pub name: Option<String>,
    /// The number or user that has last forwarded the call.
    pub forwarded_from: Option<String>,
    /// Set if the call was verified by STIR/SHAKEN.
    pub stir: Option<crate::StirResult>,
    /// See [`crate::application_headers`].
    pub headers: Vec<(String, String)>,
}

/// What an application has returned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    pub verbs: Vec<Verb>,
    /// The call's cookies, if the response has changed them. Only `holdline_http` reads the text, which
    /// has at most [`MAX_COOKIE_BYTES`].
    pub cookies: Option<String>,
}

impl From<Vec<Verb>> for Document {
    fn from(verbs: Vec<Verb>) -> Self {
        Self { verbs, cookies: None }
    }
}

/// The input of a [`Verb::Gather`], or the key that has ended a [`Verb::Record`], for its `action`. The
/// digits are `hangup` if the call has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gathered {
    pub digits: String,
    /// The key of [`GatherVerb::finish_on`] that has completed it.
    pub finished_on: Option<char>,
    /// The words that were recognized.
    pub speech: Option<String>,
}

/// The parameters of [`Verb::Dial`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DialVerb {
    /// From 1 to [`MAX_PARTIES`] parties. The first that answers is connected.
    pub parties: Vec<DialedParty>,
    /// Whether the parties are tried in turn instead of at once.
    pub is_sequential: bool,
    /// The caller ID, which the tenant must own. By default, that of the call.
    pub caller_id: Option<String>,
    /// How long each party may ring.
    pub timeout: Duration,
    /// The time after the answer at which the dialed party is hung up.
    pub time_limit: Option<Duration>,
    /// Receives the outcome, and returns the verbs that replace the remaining ones.
    pub action: Option<Endpoint>,
    /// It starts when a party is connected.
    pub recording: Option<Box<crate::recording::RecordingSettings>>,
}

impl DialVerb {
    /// The default of `timeout`.
    pub const TIMEOUT: Duration = Duration::from_secs(30);

    /// Returns the verb that dials one party with the default settings.
    #[must_use]
    pub fn to(party: Destination) -> Self {
        Self {
            parties: vec![party.into()],
            is_sequential: false,
            caller_id: None,
            timeout: Self::TIMEOUT,
            time_limit: None,
            action: None,
            recording: None,
        }
    }
}

/// What a call is to do next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Instructions {
    Verbs(Vec<Verb>),
    Application(Application),
}

/// The outcome of a [`Verb::Dial`], for its `action`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DialOutcome {
    /// A final status.
    pub status: CallStatus,
    /// The SIP status code of the failure, or 200.
    pub sip_status: u16,
    /// The party that answered, or else the last one that was tried. A conference has none.
    pub party: Option<Destination>,
    /// The number of its child call, unless it could not be dialed.
    pub child: Option<u8>,
    /// The time from that party's answer to its end.
    pub duration: Duration,
    /// The final status of the call, if that has ended with the `Dial`.
    pub call_status: Option<CallStatus>,
    /// The conference that the call has joined and left.
    pub conference: Option<holdline_types::conference::ConferenceId>,
}

/// The replicated state of a programmed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The tenant whose application runs the call. It pays for the parties that are dialed.
    pub tenant: Name,
    pub origin: Origin,
    pub dialect: Dialect,
    /// The calling party as applications and events see it: a number, a URI or `anonymous`.
    pub from: String,
    /// The called party in the same form.
    pub to: String,
    /// Set for an inbound call whose INVITE has any of these.
    pub caller: Option<Box<CallerDetails>>,
    /// The client's own data, returned in every request and event.
    pub metadata: BTreeMap<String, String>,
    pub callback: Option<StatusCallback>,
    pub script: crate::Script,
}

impl Program {
    /// Returns the end of the call that the script serves.
    #[must_use]
    pub const fn anchor(&self) -> Side {
        match self.origin {
            Origin::Inbound => Side::Caller,
            Origin::Api => Side::Callee,
        }
    }
}

/// The `Idempotency-Key` of a request that places a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestKey {
    /// The storage key of its [`crate::access::IdempotencyRecord`].
    pub key: Sha256Hash,
    /// The hash of the request.
    pub fingerprint: Sha256Hash,
    /// Whether the API has drawn the key because the client sent none.
    pub is_drawn: bool,
}

/// A request to place a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCall {
    pub tenant: Name,
    /// The caller ID: a number or a user that the tenant owns.
    pub from: Destination,
    pub to: Destination,
    /// Sent to `to` once it has answered, in the form of [`Order::Digits`].
    pub send_digits: String,
    /// Run after that.
    pub instructions: Instructions,
    pub dialect: Dialect,
    pub callback: Option<StatusCallback>,
    /// How long `to` may ring.
    pub timeout: Duration,
    /// Shortens the configured maximum duration.
    pub max_duration: Option<Duration>,
    /// Headers for the INVITE to `to`. See [`is_application_header`].
    pub headers: Vec<(String, String)>,
    pub metadata: BTreeMap<String, String>,
    /// Set if the call is recorded from its answer.
    pub recording: Option<Box<crate::recording::RecordingSettings>>,
    /// The API draws a random key if the client has sent none, so that its own retries are safe.
    pub key: RequestKey,
}

/// What an API request asks of an active call, however that call began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Puts both parties on hold.
    Hold,
    Resume,
    /// Replaces one end, once the new party has answered. The tenant pays for that party.
    Transfer {
        tenant: Name,
        side: Side,
        to: Destination,
    },
    /// Hangs up the party opposite the anchor, and replaces the call's script.
    Redirect {
        tenant: Name,
        dialect: Dialect,
        instructions: Instructions,
    },
    /// Sends `0` to `9`, `*`, `#` and `A` to `D` to one end. `w` waits for half a second.
    Digits {
        side: Side,
        digits: String,
    },
    /// Starts, pauses, resumes or stops recordings of this tenant.
    Recording {
        tenant: Name,
        order: crate::recording::RecordingOrder,
    },
}

/// Why a call was not placed, or an order was not accepted. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CallError {
    /// The tenant may not present this caller ID.
    #[error("{0}")]
    CallerId(String),
    /// The party cannot be routed, or a rule rejects it.
    #[error("{}", .0.text)]
    Unroutable(crate::Cause),
    /// A limit, a balance or a suspension rejects the call.
    #[error("{}", .cause.text)]
    Limited { cause: crate::Cause, retry_after_ms: Option<u64> },
    #[error("the idempotency key was already used for a different request")]
    KeyReused,
    #[error("the call does not exist, or has ended")]
    NotFound,
    /// The state of the call does not allow the order.
    #[error("{0}")]
    Conflict(String),
    /// The call's owner cannot act now. The same request may be repeated.
    #[error("the node that owns the call is not available")]
    Unavailable,
}

/// A request to an application. Every owner of the call builds the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    pub call: crate::CallId,
    /// Numbers the requests of the call, from 1.
    pub number: u16,
    /// For a `Redirect` or an `action`, its endpoint with the call's fallback and timeout.
    pub application: Application,
    pub tenant: Name,
    pub origin: Origin,
    pub dialect: Dialect,
    pub from: String,
    pub to: String,
    pub status: CallStatus,
    pub metadata: BTreeMap<String, String>,
    pub caller: Option<Box<CallerDetails>>,
    /// With `dialed`, the child call that it reports. Otherwise, the one that is being screened.
    pub child: Option<crate::ChildCall>,
    /// Set for the `action` of a `Dial`.
    pub dialed: Option<DialOutcome>,
    /// Set for the `action` of a `Gather` or `Record`.
    pub gathered: Option<Gathered>,
    /// The number and the length of the recording that the verb of an `action` has made.
    pub recorded: Option<(u16, Duration)>,
    /// See [`Document::cookies`].
    pub cookies: Option<String>,
}

impl Fetch {
    /// Returns whether the request only reports the last verb of a call that has ended. Its response
    /// needs no verbs.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.dialed
            .as_ref()
            .map_or(self.status == CallStatus::Completed, |dialed| dialed.call_status.is_some())
    }
}
