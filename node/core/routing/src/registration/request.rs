//! Our REGISTER requests, and what the responses to them mean (RFC 3261 section 10.2).

use bytes::Bytes;
use holdline_model::SlotId;
use holdline_sip::digest::{Challenge, ClientCredentials};
use holdline_sip::message::{Address, Builder, HeaderName, Message, Method, Uri};

use crate::routing::account::LINE;
use crate::{OurContact, OurVia, Trunk, TrunkAccount, TrunkCredentials};

/// The start of a REGISTER's branch. The slot follows, so that any node can forward the response.
const MARK: &str = "z9hG4bKhlreg";

/// The maximum number of earlier contacts that one request removes.
const MAX_FORMER: usize = 2;

/// The challenge statuses, each with its header and the header that responds to it.
const CHALLENGES: [(u16, HeaderName, HeaderName); 2] = [
    (401, HeaderName::WwwAuthenticate, HeaderName::Authorization),
    (407, HeaderName::ProxyAuthenticate, HeaderName::ProxyAuthorization),
];

/// Returns the slot of the registration that one of our REGISTERs, or a response to it, belongs to.
#[must_use]
pub fn registration_slot(message: &Message) -> Option<SlotId> {
    let (slot, _) = message.top_via().branch?.strip_prefix(MARK)?.split_once('.')?;
    slot.parse().ok().map(SlotId).filter(|_| *message.method() == Method::Register)
}

/// The content of a REGISTER. Each request derives from the previous one, so a binding can be removed
/// when its trunk is no longer configured.
#[derive(Debug)]
pub(super) struct Draft {
    uri: String,
    routes: Vec<String>,
    aor: String,
    call_id: String,
    tag: String,
    cseq: u32,
    /// The Contact URI to register, or `None` if the request only removes bindings.
    pub(super) contact: Option<String>,
    /// The Contact URIs to remove.
    pub(super) former: Vec<String>,
    pub(super) expires_s: u32,
    /// The challenges to respond to, in the order of [`CHALLENGES`], each with its nonce count.
    challenges: [Option<(Challenge, u32)>; 2],
}

impl Draft {
    /// Starts the first request of a registration.
    pub(super) fn first(account: &TrunkAccount, random: u128) -> Self {
        Self {
            uri: String::new(),
            routes: Vec::new(),
            aor: account.aor(),
            call_id: format!("reg{random:032x}"),
            tag: format!("{:08x}", random >> 96),
            cseq: 1,
            contact: None,
            former: Vec::new(),
            expires_s: 0,
            challenges: [None, None],
        }
    }

    /// Starts the request after `last`, with the same content and without credentials.
    pub(super) fn after(last: &Message) -> Self {
        let expires_s = last.expires().unwrap_or(0);
        let mut contacts = contacts(last).into_iter().map(|(uri, _)| uri.to_owned());
        Self {
            uri: last.request_uri().unwrap_or_default().to_owned(),
            routes: last.routes().into_iter().map(str::to_owned).collect(),
            aor: last.to().uri.to_owned(),
            call_id: last.call_id().to_owned(),
            tag: last.from().tag.unwrap_or_default().to_owned(),
            cseq: last.cseq().number.saturating_add(1),
            contact: (expires_s > 0).then(|| contacts.next()).flatten(),
            former: contacts.collect(),
            expires_s,
            challenges: [None, None],
        }
    }

    /// Makes the request register `ours` with a trunk, in place of the previous contact. One request
    /// does both, so the carrier never has no binding, nor one too many.
    pub(super) fn register(&mut self, trunk: &Trunk, account: &TrunkAccount, ours: &OurContact) {
        let is_own_domain = account.domain != trunk.address.host();
        self.uri = if is_own_domain { format!("sip:{}", account.domain) } else { trunk.uri("") };
        self.routes = trunk.routes();
        let plain = ours.to_string();
        let plain = plain.trim_matches(['<', '>']).replacen(':', &format!(":{}@", account.user), 1);
        self.replace_contact(Some(format!("{plain};{LINE}={}", account.line())));
    }

    pub(super) fn replace_contact(&mut self, contact: Option<String>) {
        let old = std::mem::replace(&mut self.contact, contact);
        self.former.splice(..0, old);
        self.former.retain(|uri| Some(uri) != self.contact.as_ref());
        self.former.truncate(MAX_FORMER);
    }

    /// Carries the credentials of `last`, request number `round` of its exchange, over to this one,
    /// and adds those that `response` demands. A proxy and the registrar may each send a challenge.
    ///
    /// # Errors
    /// Returns why a challenge cannot be met.
    pub(super) fn authorize(
        &mut self,
        last: &Message,
        round: u8,
        response: &Message,
        credentials: Option<&TrunkCredentials>,
    ) -> Result<(), &'static str> {
        for ((status, theirs, ours), slot) in CHALLENGES.into_iter().zip(&mut self.challenges) {
            let before = Challenge::best(last.header_values(ours));
            if response.status() != Some(status) {
                *slot = before.map(|challenge| (challenge, u32::from(round)));
                continue;
            }
            let credentials = credentials.ok_or("the trunk has no `credentials`")?;
            let new = Challenge::best_of(response.header_values(theirs), |challenge| {
                credentials.knows(challenge)
            });
            let new = new.ok_or("no digest algorithm of the challenge is usable")?;
            if before.is_some() && !new.stale {
                return Err("the credentials were rejected");
            }
            *slot = Some((new, 1));
        }
        Ok(())
    }

    /// Builds the request. `random` makes its branch unguessable.
    pub(super) fn build(
        &self,
        ours: &OurContact,
        slot: SlotId,
        random: u64,
        credentials: Option<&TrunkCredentials>,
    ) -> Bytes {
        let Self { uri, aor, tag, cseq, .. } = self;
        let branch = format!("{MARK}{}.{random:016x}", slot.0);
        let mut builder = Builder::request(&Method::Register, uri)
            .header(HeaderName::Via, format!("{};rport", OurVia(ours, &branch)))
            .header(HeaderName::MaxForwards, "70");
        for route in &self.routes {
            builder = builder.header(HeaderName::Route, route);
        }
        builder = builder
            .header(HeaderName::From, format!("<{aor}>;tag={tag}"))
            .header(HeaderName::To, format!("<{aor}>"))
            .header(HeaderName::CallId, &self.call_id)
            .header(HeaderName::CSeq, format!("{cseq} REGISTER"));
        if let Some(contact) = &self.contact {
            builder = builder.header(HeaderName::Contact, format!("<{contact}>"));
        }
        for former in &self.former {
            builder = builder.header(HeaderName::Contact, format!("<{former}>;expires=0"));
        }
        for ((.., header), challenge) in CHALLENGES.into_iter().zip(&self.challenges) {
            let Some(((challenge, nc), secret)) = challenge.as_ref().zip(credentials) else {
                continue;
            };
            let username = &secret.username;
            let ha1 = &secret.ha1(&challenge.realm);
            let method = "REGISTER";
            let nc = *nc;
            let cnonce = &format!("{random:016x}");
            let value = ClientCredentials { username, ha1, method, uri, nc, cnonce }.to(challenge);
            builder = builder.header(header, value);
        }
        let expires_s = if self.contact.is_some() { self.expires_s } else { 0 };
        builder.header_display(HeaderName::Expires, expires_s).finish()
    }
}

/// Returns the expiry in seconds that a 2xx grants to the Contact of `request` (section 10.2.4).
pub(super) fn granted_s(request: &Message, response: &Message) -> u32 {
    let requested = request.expires().unwrap_or(0);
    let ours = contacts(request).first().map(|contact| contact.0);
    let ours = ours.and_then(|uri| Uri::parse(uri).ok());
    let listed = contacts(response);
    let is_ours = |uri: &str| {
        Uri::parse(uri).ok().zip(ours.as_ref()).is_some_and(|(uri, ours)| uri.is_equivalent(ours))
    };
    let exact = listed.iter().find(|(uri, _)| is_ours(uri)).and_then(|(_, expires)| *expires);
    // An SBC may have rewritten our Contact. Refreshing too early does no harm.
    let shortest =
        listed.iter().filter_map(|(_, expires)| *expires).filter(|seconds| *seconds > 0).min();
    exact.or(response.expires()).or(shortest).unwrap_or(requested).min(requested)
}

/// Returns the number at the start of a header, such as Retry-After or Min-Expires.
pub(super) fn seconds(response: &Message, header: HeaderName) -> Option<u32> {
    let value = std::str::from_utf8(response.header(header)?).ok()?;
    value.trim_start().split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the Contact URIs of a message, each with its `expires` parameter.
fn contacts(message: &Message) -> Vec<(&str, Option<u32>)> {
    let all = message.list(HeaderName::Contact).into_iter();
    let all = all.filter_map(|contact| Address::parse(contact.as_bytes()).ok());
    let expires =
        |contact: &Address<'_>| std::str::from_utf8(contact.param("expires")?).ok()?.parse().ok();
    all.map(|contact| (contact.uri, expires(&contact))).collect()
}
