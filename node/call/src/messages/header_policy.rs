//! Which header fields go through the switch (RFC 3261 section 16 does not bind a back-to-back user
//! agent; what it does not act on it passes on, byte for byte).
//!
//! Not passed: what belongs to one leg (Via, routes, identities, Contact, CSeq, credentials), and
//! what says who or what the other side is (User-Agent, Server, the agent of a Warning), and what
//! offers or asks for an extension that the switch would have to take part in and does not.
//!
//! What only some may say, or hear, is taken off each message when it comes in ([`cleaned`]). [`verdict`] is the
//! one table for both.

use holdline_sip::message::{Builder, Header, HeaderName, Message, Start};

use crate::session_timer::TimerRewrite;
use holdline_routing::Trust;

/// Methods that we take, for Allow: those that we act on, and those that go through.
pub(super) const ALLOW: &str =
    "INVITE, ACK, CANCEL, BYE, OPTIONS, PRACK, UPDATE, INFO, REFER, NOTIFY, SUBSCRIBE, MESSAGE";

/// Those of them that work whatever the other side can do.
const ALWAYS: &[&str] = &["INVITE", "ACK", "CANCEL", "BYE", "OPTIONS"];

/// Option tags that work through us because all they ask for is that header fields pass.
const TRANSPARENT_OPTIONS: &[&str] =
    &["histinfo", "resource-priority", "answermode", "norefersub", "timer", "replaces", "tdialog"];

/// Those that work through us in the call's INVITE and its answers only.
const INITIAL_OPTIONS: &[&str] = &["100rel"];

/// What a message is, for what goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    /// The call's INVITE, or an answer to it.
    Initial,
    /// An answer whose Contacts are what it is about.
    Redirection,
    /// A request within a dialog, or an answer to one.
    Within,
}

/// Whether an option tag that a peer insists on is one that works through us.
pub(crate) fn is_transparent(option: &str, kind: MessageKind) -> bool {
    let initial = if kind == MessageKind::Initial { INITIAL_OPTIONS } else { &[] };
    let mut options = TRANSPARENT_OPTIONS.iter().chain(initial);
    options.any(|known| known.eq_ignore_ascii_case(option))
}

/// The status of an answer that must have an Allow (RFC 3261 section 21.4.6).
pub(super) const NOT_ALLOWED: u16 = 405;

/// Adds Allow: what we take of that which the other side, which said `from`, takes. All that we take
/// if it did not say.
pub(super) fn with_allow(builder: Builder, from: &Message) -> Builder {
    if from.header(HeaderName::Allow).is_none() {
        return builder.header(HeaderName::Allow, ALLOW);
    }
    let theirs = from.list(HeaderName::Allow);
    let both = ALLOW.split(", ").filter(|ours| ALWAYS.contains(ours) || theirs.contains(ours));
    builder.header(HeaderName::Allow, both.collect::<Vec<_>>().join(", "))
}

/// Adds the header fields of `from` that go through.
///
/// `timer`: what becomes of its session timer.
pub(super) fn copy_headers(
    builder: Builder,
    from: &Message,
    kind: MessageKind,
    timer: TimerRewrite,
) -> Builder {
    copy_headers_except(builder, from, kind, timer, |_| false)
}

/// The same without those whose names are removed.
pub(super) fn copy_headers_except(
    mut builder: Builder,
    from: &Message,
    kind: MessageKind,
    timer: TimerRewrite,
    is_removed: impl Fn(&str) -> bool,
) -> Builder {
    for header in from.headers().filter(|header| !is_removed(header.raw_name)) {
        let is_timer = matches!(header.name, HeaderName::SessionExpires | HeaderName::MinSe);
        if is_timer && timer == TimerRewrite::Strip {
            continue;
        }
        match verdict(&header) {
            // What may not be told was taken off when it came in.
            HeaderRule::Pass | HeaderRule::Restricted(_) => {
                // Names that have a compact form go out in the long one.
                builder = builder.header_named(header.raw_name, header.value);
            }
            HeaderRule::Contact if kind == MessageKind::Redirection => {
                builder = builder.header(HeaderName::Contact, header.value);
            }
            HeaderRule::Contact | HeaderRule::Stop | HeaderRule::Options | HeaderRule::Warning => {}
        }
    }
    for warning in from.list(HeaderName::Warning) {
        if let Some(warning) = with_our_agent(warning) {
            builder = builder.header(HeaderName::Warning, warning);
        }
    }
    for name in [HeaderName::Require, HeaderName::Supported] {
        let kept: Vec<&str> =
            from.list(name).into_iter().filter(|option| is_transparent(option, kind)).collect();
        let is_kept =
            |option: &&str| timer != TimerRewrite::Strip || !option.eq_ignore_ascii_case("timer");
        let kept: Vec<&str> = kept.into_iter().filter(is_kept).collect();
        if !kept.is_empty() {
            builder = builder.header(name, kept.join(", "));
        }
    }
    if let TimerRewrite::Add(seconds) = timer {
        let value = format!("{seconds};refresher=uac");
        builder = builder.header(HeaderName::SessionExpires, value);
        builder = builder.header(HeaderName::Require, "timer");
    }
    builder
}

/// A Warning as if it were ours: who gave it is hidden (RFC 3261 section 20.43).
fn with_our_agent(warning: &str) -> Option<String> {
    let (code, rest) = warning.split_once(' ')?;
    let (_agent, text) = rest.trim_start().split_once(' ')?;
    Some(format!("{code} {AGENT} {text}"))
}

/// Our name where one must be given.
pub(super) const AGENT: &str = "holdline";

/// What becomes of a header field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HeaderRule {
    /// Goes through as it is.
    Pass,
    /// Goes through as it is, as far as its sender may say it and the other side hear it.
    Restricted(HeaderTrust),
    /// Goes through in a redirection only.
    Contact,
    /// Goes through with the option tags that work through us.
    Options,
    /// Goes through in our name.
    Warning,
    /// Ends here.
    Stop,
}

/// Who may say a header field, and who hears it (RFC 3323, RFC 3325).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HeaderTrust {
    /// A party that is not believed ([`Trust::Untrusted`]: users' phones) may say it.
    from_untrusted: bool,
    /// A party that is not believed hears it.
    to_untrusted: bool,
    /// A party that is not believed hears it although its sender withholds who it is.
    despite_privacy: bool,
}

/// Who somebody is, or was called as; with a picture to fetch.
const IDENTITY: HeaderRule = restricted(false, true, false);
/// What the far end's device is to do: ring like an alarm, answer by itself.
const COMMAND: HeaderRule = restricted(false, true, true);
/// What networks tell each other: rank, charges, where a call came in.
const NETWORK: HeaderRule = restricted(false, false, true);
/// What people say about themselves.
const PERSONAL: HeaderRule = restricted(true, true, false);

const fn restricted(from_untrusted: bool, to_untrusted: bool, despite_privacy: bool) -> HeaderRule {
    HeaderRule::Restricted(HeaderTrust { from_untrusted, to_untrusted, despite_privacy })
}

/// The same for header fields that the lexer has no name for. All others that begin with `P-` are of a network
/// (RFC 5727 section 4).
const OTHERS: &[(&str, HeaderRule)] = &[
    // They name a dialog of one side (RFC 4538, RFC 3911).
    ("Target-Dialog", HeaderRule::Stop),
    ("Join", HeaderRule::Stop),
    ("Remote-Party-ID", IDENTITY),
    // Where somebody is (RFC 6442).
    ("Geolocation", PERSONAL),
    ("P-Charge-Info", IDENTITY),
    ("Identity-Info", IDENTITY),
    ("Additional-Identity", IDENTITY),
    ("Answer-Mode", COMMAND),
    ("Priv-Answer-Mode", COMMAND),
    ("Resource-Priority", NETWORK),
    ("Attestation-Info", NETWORK),
    ("Origination-Id", NETWORK),
    ("Relayed-Charge", NETWORK),
    ("Restoration-Info", NETWORK),
    ("Service-Interact-Info", NETWORK),
    ("Cellular-Network-Info", NETWORK),
];

fn verdict(header: &Header<'_>) -> HeaderRule {
    if header.name != HeaderName::Other {
        return of_known(header.name);
    }
    let name = header.raw_name;
    let mut others = OTHERS.iter();
    match others.find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((_, verdict)) => *verdict,
        None if name.get(..2).is_some_and(|start| start.eq_ignore_ascii_case("P-")) => NETWORK,
        None => HeaderRule::Pass,
    }
}

fn of_known(name: HeaderName) -> HeaderRule {
    use HeaderName as H;
    match name {
        H::Identity
        | H::PAssertedIdentity
        | H::PPreferredIdentity
        | H::Diversion
        | H::HistoryInfo
        | H::CallInfo => IDENTITY,
        // `Priority: psap-callback` opens doors (RFC 7090).
        H::AlertInfo | H::ErrorInfo | H::Priority => COMMAND,
        H::Organization | H::Subject | H::ReplyTo | H::InReplyTo | H::ReferredBy => PERSONAL,
        H::Contact => HeaderRule::Contact,
        H::Warning => HeaderRule::Warning,
        H::Require | H::Supported => HeaderRule::Options,
        // One leg's own, or written anew.
        H::Via
        | H::From
        | H::To
        | H::CallId
        | H::CSeq
        | H::MaxForwards
        | H::ContentLength
        | H::Route
        | H::RecordRoute
        | H::Path
        | H::ServiceRoute
        | H::Authorization
        | H::ProxyAuthorization
        | H::AuthenticationInfo
        | H::WwwAuthenticate
        | H::ProxyAuthenticate
        | H::Timestamp
        | H::ProxyRequire
        | H::Allow
        // What a side runs on is its own.
        | H::UserAgent
        | H::Server
        | H::RSeq
        | H::RAck
        // Named anew, because each side knows another dialog ([`crate::replaces`]).
        | H::Replaces
        | H::ReferTo => HeaderRule::Stop,
        H::ContentType
        // What the caller is to try again without (RFC 3261 section 8.2.2.3).
        | H::Unsupported
        | H::SessionExpires
        | H::MinSe
        | H::Expires
        | H::MinExpires
        | H::Reason
        | H::RetryAfter
        | H::Date
        | H::Accept
        | H::AcceptEncoding
        | H::AcceptLanguage
        | H::AcceptContact
        | H::RejectContact
        | H::RequestDisposition
        | H::MimeVersion
        | H::ContentDisposition
        | H::ContentEncoding
        | H::ContentLanguage
        | H::Event
        | H::AllowEvents
        | H::SubscriptionState
        | H::Privacy
        | H::Other => HeaderRule::Pass,
    }
}

impl HeaderTrust {
    fn allows(self, value: &[u8], between: TrustBoundary) -> bool {
        let TrustBoundary { from, to, is_withheld } = between;
        let is_withheld = is_withheld || withholds(value);
        (self.from_untrusted || from != Trust::Untrusted)
            && (self.to_untrusted || to != Trust::Untrusted)
            && (self.despite_privacy || to != Trust::Untrusted || !is_withheld)
    }
}

/// Who says something, and who is to hear it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrustBoundary {
    pub(crate) from: Trust,
    pub(crate) to: Trust,
    /// Who says it has withheld who it is before.
    pub(crate) is_withheld: bool,
}

/// A message without what its sender may not say, or the other side not hear: what comes in is cleaned once, before
/// it is kept, so all that is made of it is clean. `None` if nothing can be made of the rest.
pub(crate) fn filter_headers(
    message: Message,
    between: impl FnOnce() -> TrustBoundary,
) -> Option<Message> {
    if !message.headers().any(|header| matches!(verdict(&header), HeaderRule::Restricted(_))) {
        return Some(message);
    }
    let mut between = between();
    between.is_withheld |= is_withheld(&message);
    let is_allowed = |header: &Header<'_>| match verdict(header) {
        HeaderRule::Restricted(trust) => trust.allows(header.value, between),
        HeaderRule::Pass
        | HeaderRule::Contact
        | HeaderRule::Options
        | HeaderRule::Warning
        | HeaderRule::Stop => true,
    };
    if message.headers().all(|header| is_allowed(&header)) {
        return Some(message);
    }
    let builder = match message.start() {
        Start::Request { method, uri } => Builder::request(method, uri),
        Start::Response { status, reason } => Builder::response(status, reason),
    };
    let kept = message.headers().filter(is_allowed);
    let builder =
        kept.fold(builder, |builder, header| builder.header_named(header.raw_name, header.value));
    Message::parse(builder.body(message.body())).ok()
}

/// Whether header rules may touch a field: not one that transactions, dialogs, session timers or the body depend on.
#[must_use]
pub fn is_editable(raw_name: &str) -> bool {
    use HeaderName as H;
    let name = H::from_bytes(raw_name.as_bytes());
    let passes = matches!(
        verdict(&Header { name, raw_name, value: &[] }),
        HeaderRule::Pass | HeaderRule::Restricted(_)
    );
    let is_needed =
        matches!(name, H::ContentType | H::ContentEncoding | H::SessionExpires | H::MinSe);
    (passes && !is_needed) || name == H::UserAgent
}

/// Whether a header field goes through that stands elsewhere than in a message's own.
pub(crate) fn may_disclose(name: &str, value: &str, between: TrustBoundary) -> bool {
    let (known, value) = (HeaderName::from_bytes(name.as_bytes()), value.as_bytes());
    match verdict(&Header { name: known, raw_name: name, value }) {
        HeaderRule::Pass => true,
        HeaderRule::Restricted(trust) => trust.allows(value, between),
        HeaderRule::Contact | HeaderRule::Options | HeaderRule::Warning | HeaderRule::Stop => false,
    }
}

/// Whether the sender of a message withholds who it is (RFC 3323 section 4.2, RFC 3325 section 9.3).
pub(crate) fn is_withheld(message: &Message) -> bool {
    let values = message.header_values(HeaderName::Privacy);
    let values = values.filter_map(|value| std::str::from_utf8(value).ok());
    let mut values = values.flat_map(|value| value.split([';', ',']));
    values.any(|value| {
        ["id", "user", "header", "session"]
            .iter()
            .any(|kind| value.trim().eq_ignore_ascii_case(kind))
    })
}

/// Whether a value is withheld by itself: `privacy=full` of a Diversion, `Privacy=history` in a History-Info.
fn withholds(value: &[u8]) -> bool {
    let value = String::from_utf8_lossy(value).to_ascii_lowercase();
    let mut parts = value.split("privacy=").skip(1);
    parts.any(|part| {
        let part = part.trim_start_matches('"');
        !(part.starts_with("off") || part.starts_with("none"))
    })
}
