//! The policy for relaying headers. A B2BUA is not bound by RFC 3261 section 16, but headers that
//! the switch does not act on are relayed unchanged.
//!
//! The following are not relayed:
//!
//! - headers specific to one leg: Via, routes, From, To, Contact, CSeq and credentials;
//! - headers that reveal the other side's software: User-Agent, Server and the agent of a Warning;
//! - the option tags that `is_transparent` rejects. Any other is left to the endpoints.
//!
//! Headers restricted by trust are removed when a message arrives ([`filter_headers`]). One
//! table classifies headers for both steps.

use holdline_model::Target;
use holdline_routing::Trust;
use holdline_sip::message::{Address, Builder, Header, HeaderName, Message, Method, Start};

use crate::guarded_body::without_location;

/// The methods that we handle or relay, for the Allow header.
pub(crate) const ALLOW: &str =
    "INVITE, ACK, CANCEL, BYE, OPTIONS, PRACK, UPDATE, INFO, REFER, NOTIFY, SUBSCRIBE, MESSAGE";

/// The event packages for busy lamps (RFC 4235) and message waiting (RFC 3842).
pub const DIALOG_EVENT: &str = "dialog";
pub const MESSAGE_SUMMARY_EVENT: &str = "message-summary";

/// The packages that a SUBSCRIBE outside a call may name, for the Allow-Events header.
pub(crate) const ALLOW_EVENTS: &str = "dialog, message-summary";

/// The methods that work regardless of the other side's capabilities.
const ALWAYS: &[&str] = &["INVITE", "ACK", "CANCEL", "BYE", "OPTIONS"];

/// The option tags of a transfer (RFC 3891, RFC 4488). The switch carries one out itself if the other
/// side cannot.
pub(crate) const TRANSFER_OPTIONS: &[&str] = &["replaces", "norefersub"];

/// Option tags that are not relayed.
const REMOVED_OPTIONS: &[&str] = &[
    // These concern a registration or the first hop.
    "path",
    "outbound",
    "gruu",
    "gin",
    "pref",
    "sec-agree",
    "mediasec",
    // These need a header that we replace or remove.
    "join",
    "from-change",
    // These list further destinations in a body, where no barring or limit would apply to them.
    "multiple-refer",
    "recipient-list-invite",
    "recipient-list-message",
    "recipient-list-subscribe",
];

/// The option tag for reliable provisional responses (RFC 3262).
const RELIABLE: &str = "100rel";

/// The kind of message, which determines the headers and option tags to relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    /// The initial INVITE or a response to it.
    Initial,
    /// The initial INVITE to one of several parallel targets.
    Parallel,
    /// A 3xx or 485, whose Contacts are relayed.
    Redirection,
    /// An in-dialog request or a response to one.
    Within,
}

/// How the session timer headers of a relayed message are treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerRewrite {
    /// Relay them unchanged.
    Keep,
    /// Remove them.
    Strip,
    /// Add this interval in seconds to a 2xx that has none, with the UAC as refresher.
    Add(u32),
}

/// Returns whether an option tag of `message` is supported across the switch.
pub(crate) fn is_transparent(option: &str, message: &Message, kind: MessageKind) -> bool {
    let is = |name: &&str| name.eq_ignore_ascii_case(option);
    if is(&RELIABLE) {
        return kind == MessageKind::Initial;
    }
    // Preconditions are negotiated in reliable provisional responses (RFC 3312 section 11).
    if is(&"precondition") && message.is_request() && kind != MessageKind::Within {
        return kind == MessageKind::Initial && has_option(message, RELIABLE);
    }
    !REMOVED_OPTIONS.iter().any(is)
}

fn has_option(message: &Message, option: &str) -> bool {
    message.supported().iter().chain(&message.require()).any(|tag| tag.eq_ignore_ascii_case(option))
}

/// Returns whether a request can succeed only with reliable provisional responses.
#[must_use]
pub fn needs_reliability(invite: &Message) -> bool {
    let is_needy =
        |tag: &&str| [RELIABLE, "precondition"].iter().any(|o| o.eq_ignore_ascii_case(tag));
    invite.require().iter().any(is_needy)
}

/// Returns the status with which a peer's response is relayed.
///
/// A challenge concerns our credentials, so the other party cannot satisfy it. A 503 from us would
/// declare the whole switch unavailable (RFC 3261 section 16.7, step 6).
#[must_use]
pub const fn relayed_status(status: u16) -> u16 {
    if matches!(status, 401 | 407 | 503) { 500 } else { status }
}

/// Returns the feature tags of a message's Contact (RFC 3840 section 9), which describe the party.
/// The other parameters describe its address or its registration, which we hide.
pub(crate) fn feature_tags(message: &Message) -> String {
    const BASE: &[&str] = &[
        "audio",
        "video",
        "text",
        "data",
        "control",
        "application",
        "type",
        "automata",
        "actor",
        "isfocus",
        "class",
        "duplex",
        "mobility",
        "language",
        "description",
        "events",
        "priority",
    ];
    let is_feature = |name: &str| {
        let name = name.to_ascii_lowercase();
        let is_of_device = name == "+sip.instance" || name.starts_with("+sip.pns");
        BASE.contains(&name.as_str()) || (name.starts_with('+') && !is_of_device)
    };
    let contact =
        message.header(HeaderName::Contact).and_then(|header| Address::parse(header).ok());
    contact.map(|contact| contact.params_where(is_feature)).unwrap_or_default()
}

/// Returns whether a header is unknown to us and not restricted by trust.
pub(crate) fn is_extension(header: &Header<'_>) -> bool {
    header.name == HeaderName::Other && verdict(header) == HeaderRule::Pass
}

/// The headers in IANA's registry that have neither a [`HeaderName`] nor a rule.
const REGISTERED: &[&str] = &[
    "Accept-Resource-Priority",
    "AlertMsg-Error",
    "Content-*",
    "Feature-Caps",
    "Geolocation-*",
    "Info-Package",
    "Max-Breadth",
    "Recv-Info",
    "Refer-*",
    "SIP-*",
    "Session-ID",
    "Suppress-If-Match",
    "User-to-User",
];

/// Returns whether a header is an invention of its sender.
#[must_use]
pub fn is_private(header: &Header<'_>) -> bool {
    is_extension(header) && !REGISTERED.iter().any(|name| is_named(header.raw_name, name))
}

/// The status whose response must include Allow (RFC 3261 section 21.4.6).
pub(crate) const NOT_ALLOWED: u16 = 405;

/// Adds Allow with the methods that both we and the sender of `from` support, or all of ours if
/// there is no such message or it has no Allow. Those of a transfer depend on `allows_transfer`.
pub(crate) fn with_allow(
    builder: Builder,
    from: Option<&Message>,
    allows_transfer: bool,
) -> Builder {
    let from = from.filter(|from| from.header(HeaderName::Allow).is_some());
    if from.is_none() && allows_transfer {
        return builder.header(HeaderName::Allow, ALLOW);
    }
    let theirs = from.map(|from| from.list(HeaderName::Allow));
    let is_allowed = |method: &&str| match *method {
        "REFER" => allows_transfer,
        // Teams sends REFER only to a peer that lists both.
        "NOTIFY" if allows_transfer => true,
        _ => ALWAYS.contains(method) || theirs.as_ref().is_none_or(|all| all.contains(method)),
    };
    let allowed: Vec<&str> = ALLOW.split(", ").filter(is_allowed).collect();
    builder.header(HeaderName::Allow, allowed.join(", "))
}

/// Copies the relayable headers of `from`. `timer` selects how session timer headers are treated.
///
/// Those for which `is_removed` returns true are skipped. With `allows_transfer`, an INVITE and a response
/// that creates or refreshes its dialog also list [`TRANSFER_OPTIONS`] in Supported.
pub(crate) fn copy_headers(
    mut builder: Builder,
    from: &Message,
    kind: MessageKind,
    timer: TimerRewrite,
    allows_transfer: bool,
    is_removed: impl Fn(&str) -> bool,
) -> Builder {
    // In a 5xx, Retry-After would make the recipient avoid the switch instead of this one peer. The
    // exception is the 500 for overlapping requests in a dialog (RFC 3261 section 14.2).
    let is_of_peer = match from.status() {
        Some(500..=599) if kind != MessageKind::Within => true,
        status => status == Some(503),
    };
    for header in from.headers().filter(|header| !is_removed(header.raw_name)) {
        if is_of_peer && header.name == HeaderName::RetryAfter {
            continue;
        }
        let is_timer = matches!(header.name, HeaderName::SessionExpires | HeaderName::MinSe);
        if is_timer && timer == TimerRewrite::Strip {
            continue;
        }
        match verdict(&header) {
            // Restricted headers that are not allowed were removed on arrival.
            HeaderRule::Pass | HeaderRule::Restricted(_) => {
                // Compact header names are sent in their long form.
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
    let adds_options = allows_transfer
        && *from.method() == Method::Invite
        && from.status().is_none_or(|status| status < 300);
    for name in [HeaderName::Require, HeaderName::Supported] {
        let kept: Vec<&str> = from
            .list(name)
            .into_iter()
            .filter(|option| is_transparent(option, from, kind))
            .collect();
        let is_kept =
            |option: &&str| timer != TimerRewrite::Strip || !option.eq_ignore_ascii_case("timer");
        let mut kept: Vec<&str> = kept.into_iter().filter(is_kept).collect();
        if adds_options && name == HeaderName::Supported {
            kept.retain(|option| {
                !TRANSFER_OPTIONS.iter().any(|own| own.eq_ignore_ascii_case(option))
            });
            kept.extend_from_slice(TRANSFER_OPTIONS);
        }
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

/// Replaces the agent of a Warning with our name, to hide its origin (RFC 3261 section 20.43).
fn with_our_agent(warning: &str) -> Option<String> {
    let (code, rest) = warning.split_once(' ')?;
    let (_agent, text) = rest.trim_start().split_once(' ')?;
    Some(format!("{code} {AGENT} {text}"))
}

/// The warn-agent in our Warning headers.
pub(crate) const AGENT: &str = "holdline";

/// How a header is relayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HeaderRule {
    /// Relayed unchanged.
    Pass,
    /// Relayed unchanged if the trust levels of sender and recipient allow it.
    Restricted(HeaderTrust),
    /// Relayed only in a redirect.
    Contact,
    /// Relayed with only the supported option tags.
    Options,
    /// Relayed with our name as the agent.
    Warning,
    /// Not relayed.
    Stop,
}

/// The trust required to send and to receive a header (RFC 3323, RFC 3325).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HeaderTrust {
    /// Accepted from an untrusted party ([`Trust::Untrusted`]), such as a user's phone.
    from_untrusted: bool,
    /// Sent to an untrusted party.
    to_untrusted: bool,
    /// Sent to an untrusted party even if the sender requested privacy.
    despite_privacy: bool,
}

/// Asserted identity, call history and caller information.
const IDENTITY: HeaderRule = restricted(false, true, false);
/// Instructions to the receiving device, such as distinctive ringing or auto-answer.
const COMMAND: HeaderRule = restricted(false, true, true);
/// Information exchanged between networks: priority, charging and point of origin.
const NETWORK: HeaderRule = restricted(false, false, true);
/// Information that users provide about themselves.
const PERSONAL: HeaderRule = restricted(true, true, false);

const fn restricted(from_untrusted: bool, to_untrusted: bool, despite_privacy: bool) -> HeaderRule {
    HeaderRule::Restricted(HeaderTrust { from_untrusted, to_untrusted, despite_privacy })
}

/// The header with the sender's location (RFC 6442). Its rule also applies to a location in the body.
const GEOLOCATION: &str = "Geolocation";

/// The header with the number of a rescue, from 1.
pub const RESCUE: &str = "X-Holdline-Rescue";

/// The header with the Call-ID that the dead server knew.
pub const FORMER_CALL_ID: &str = "X-Holdline-Rescue-Call-ID";

/// The rules for headers without a [`HeaderName`]. Any other `P-` header is treated as [`NETWORK`]
/// (RFC 5727 section 4).
const OTHERS: &[(&str, HeaderRule)] = &[
    // These identify a dialog of one leg (RFC 4538, RFC 3911).
    ("Target-Dialog", HeaderRule::Stop),
    ("Join", HeaderRule::Stop),
    // This predecessor of REFER makes the recipient of a BYE or INVITE call a third party.
    ("Also", HeaderRule::Stop),
    // These negotiate the security of one hop (RFC 3329).
    ("Security-Client", HeaderRule::Stop),
    ("Security-Server", HeaderRule::Stop),
    ("Security-Verify", HeaderRule::Stop),
    // A server trusts these to resume the call that they name.
    (RESCUE, HeaderRule::Stop),
    (FORMER_CALL_ID, HeaderRule::Stop),
    ("Remote-Party-ID", IDENTITY),
    (GEOLOCATION, PERSONAL),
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
        // `Priority: psap-callback` can bypass call screening (RFC 7090).
        H::AlertInfo | H::ErrorInfo | H::Priority => COMMAND,
        H::Organization | H::Subject | H::ReplyTo | H::InReplyTo | H::ReferredBy => PERSONAL,
        H::Contact => HeaderRule::Contact,
        H::Warning => HeaderRule::Warning,
        H::Require | H::Supported => HeaderRule::Options,
        // Specific to one leg, or generated by us.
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
        // These would reveal the peer's software.
        | H::UserAgent
        | H::Server
        | H::RSeq
        | H::RAck
        // Rewritten, because each side has a different dialog (see `replaces`).
        | H::Replaces
        | H::ReferTo => HeaderRule::Stop,
        H::ContentType
        // Lists the extensions that the caller must omit on a retry (RFC 3261 section 8.2.2.3).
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

/// The trust levels of a message's sender and recipient.
#[derive(Clone, Copy, Debug)]
pub struct TrustBoundary {
    pub from: Trust,
    pub to: Trust,
    /// The sender requested privacy in an earlier message.
    pub is_withheld: bool,
}

/// Removes the headers, and a location in the body, that may not cross the trust boundary. Messages are
/// filtered once, before they are stored, so everything built from them is safe. Returns `None` if the
/// result does not parse.
pub fn filter_headers(
    message: Message,
    between: impl FnOnce() -> TrustBoundary,
) -> Option<Message> {
    let new_body = without_location(&message);
    let is_restricted = |header: Header<'_>| matches!(verdict(&header), HeaderRule::Restricted(_));
    if new_body.is_none() && !message.headers().any(is_restricted) {
        return Some(message);
    }
    let mut between = between();
    between.is_withheld |= is_withheld(&message);
    let new_body = new_body.filter(|_| !may_disclose(GEOLOCATION, "", between));
    let loses_body = new_body.as_ref().is_some_and(Vec::is_empty);
    let is_allowed = |header: &Header<'_>| match verdict(header) {
        _ if loses_body && is_named(header.raw_name, "Content-*") => false,
        HeaderRule::Restricted(trust) => trust.allows(header.value, between),
        HeaderRule::Pass
        | HeaderRule::Contact
        | HeaderRule::Options
        | HeaderRule::Warning
        | HeaderRule::Stop => true,
    };
    retain_headers(message, new_body, is_allowed)
}

/// Returns a message with only some of its headers, and with another body if there is one. Returns `None` if
/// the result does not parse.
pub fn retain_headers(
    message: Message,
    new_body: Option<Vec<u8>>,
    is_allowed: impl Fn(&Header<'_>) -> bool,
) -> Option<Message> {
    if new_body.is_none() && message.headers().all(|header| is_allowed(&header)) {
        return Some(message);
    }
    let builder = match message.start() {
        Start::Request { method, uri } => Builder::request(method, uri),
        Start::Response { status, reason } => Builder::response(status, reason),
    };
    let kept = message.headers().filter(is_allowed);
    let builder =
        kept.fold(builder, |builder, header| builder.header_named(header.raw_name, header.value));
    Message::parse(builder.body(new_body.as_deref().unwrap_or(message.body()))).ok()
}

/// Returns whether header rules may modify a header. Headers that transactions, dialogs, session
/// timers or the body depend on are protected.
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

/// Returns whether rules removed one of the caller's headers for this target.
pub fn is_removed(target: &Target, name: &str) -> bool {
    target.removed_fields.iter().any(|pattern| is_named(name, pattern)) && is_editable(name)
}

/// Returns whether a header name matches `pattern`, ignoring case and compact forms. A trailing `*`
/// matches a prefix.
pub fn is_named(name: &str, pattern: &str) -> bool {
    let long = |name| match HeaderName::from_bytes(str::as_bytes(name)) {
        known if known != HeaderName::Other => known.as_str(),
        _ => name,
    };
    match pattern.strip_suffix('*') {
        Some(prefix) => {
            long(name).get(..prefix.len()).is_some_and(|head| head.eq_ignore_ascii_case(prefix))
        }
        None => long(name).eq_ignore_ascii_case(long(pattern)),
    }
}

/// Returns whether a header from outside a message's header section, such as a URI header, may
/// cross the trust boundary.
pub fn may_disclose(name: &str, value: &str, between: TrustBoundary) -> bool {
    let known = HeaderName::from_bytes(name.as_bytes());
    let value = value.as_bytes();
    match verdict(&Header { name: known, raw_name: name, value }) {
        HeaderRule::Pass => true,
        HeaderRule::Restricted(trust) => trust.allows(value, between),
        HeaderRule::Contact | HeaderRule::Options | HeaderRule::Warning | HeaderRule::Stop => false,
    }
}

/// Returns whether the sender requests privacy for its identity (RFC 3323 section 4.2, RFC 3325
/// section 9.3).
pub fn is_withheld(message: &Message) -> bool {
    let values = message.header_values(HeaderName::Privacy);
    let values = values.filter_map(|value| std::str::from_utf8(value).ok());
    let mut values = values.flat_map(|value| value.split([';', ',']));
    values.any(|value| {
        ["id", "user", "header", "session"]
            .iter()
            .any(|kind| value.trim().eq_ignore_ascii_case(kind))
    })
}

/// Returns whether a header value has its own privacy marker, such as `privacy=full` in Diversion
/// or `Privacy=history` in History-Info.
fn withholds(value: &[u8]) -> bool {
    let value = String::from_utf8_lossy(value).to_ascii_lowercase();
    let mut parts = value.split("privacy=").skip(1);
    parts.any(|part| {
        let part = part.trim_start_matches('"');
        !(part.starts_with("off") || part.starts_with("none"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SDP: &str = "--b\r\nContent-Type: application/sdp\r\n\r\nv=0\r\n\r\n";
    const LOCATION: &str = "--b\r\ncontent-type: Application/PIDF+xml\r\n\r\n<here/>\r\n";

    /// Returns the Content-Type and the body of a phone's request after filtering.
    fn filtered(method: &str, privacy: &str, to: Trust, kind: &str, body: &str) -> [String; 2] {
        let text = format!(
            "{method} sip:1@h SIP/2.0\r\nv: SIP/2.0/UDP h;branch=z9hG4bK1\r\nf: <sip:a@h>;tag=1\r\n\
             t: <sip:1@h>\r\ni: c\r\nCSeq: 1 {method}\r\nPrivacy: {privacy}\r\nc: {kind}\r\n\
             l: {}\r\n\r\n{body}",
            body.len()
        );
        let message = Message::parse(text.into_bytes().into()).unwrap();
        let between = TrustBoundary { from: Trust::Untrusted, to, is_withheld: false };
        let message = filter_headers(message, || between).unwrap();
        let kind = message.content_type().unwrap_or_default().to_owned();
        [kind, String::from_utf8(message.body().to_vec()).unwrap()]
    }

    #[test]
    fn privacy_keeps_a_location_part_from_untrusted_parties_only() {
        let both = format!("{SDP}{LOCATION}--b--\r\n");
        let body = |privacy, to| {
            let [_, body] = filtered("INVITE", privacy, to, "multipart/mixed;boundary=b", &both);
            body
        };
        assert_eq!(body("id", Trust::Untrusted), format!("{SDP}--b--\r\n"));
        assert_eq!(body("none", Trust::Untrusted), both);
        assert_eq!(body("id", Trust::Trusted), both);
        // The recipient of an emergency call counts as internal.
        assert_eq!(body("id", Trust::Internal), both);
    }

    #[test]
    fn privacy_removes_a_body_that_is_only_a_location_but_not_presence() {
        let kind = "application/pidf+xml";
        let sent = |method| filtered(method, "id", Trust::Untrusted, kind, "<here/>");
        assert_eq!(sent("INVITE"), ["", ""]);
        assert_eq!(sent("NOTIFY"), [kind, "<here/>"]);
    }
}
