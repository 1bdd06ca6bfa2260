//! Composes the messages of a leg. Each is a pure function of the leg's record and its content.

use std::borrow::Cow;

use bytes::Bytes;
use holdline_model::negotiation::{Carrier, RequestId};
use holdline_model::{AckBody, CallIdentifier, Dialog, Flow, LegId, Sdp, SessionTimer, Target};
use holdline_routing::{OurVia, is_sips};
use holdline_sdp::describe;
use holdline_sip::message::{Builder, HeaderName, Message, Method, ReceivedRequest};
use serde::{Deserialize, Serialize};

use crate::guarded_body::{Body, SDP, guarded};
use crate::header_policy::{self, MessageKind, TimerRewrite, copy_headers, with_allow};
use crate::reply::{reason_of, status_of};
use crate::view::{LegView, RequestKind};
use crate::{dialog, digest};

/// The Max-Forwards of our own requests, also assumed for a request without the header.
const DEFAULT_MAX_FORWARDS: u32 = 70;

/// The feature tag in our Contact toward a recorder, and the headers of its metadata (RFC 7866 sections
/// 6.1 and 9).
const RECORDING_CLIENT: &str = ";+sip.src";
pub(crate) const METADATA_TYPE: &str = "application/rs-metadata+xml";
pub(crate) const METADATA_DISPOSITION: &str = "recording-session";

/// The methods that a recorder may send.
const RECORDER_ALLOW: &str = "INVITE, ACK, CANCEL, BYE, OPTIONS, UPDATE";

/// The end-to-end part of a request.
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    Empty,
    /// The body and the relayable headers of a request that arrived elsewhere.
    Relayed(&'a Message),
    /// An SDP offer, exactly as it is to be sent.
    Offer(&'a [u8]),
    /// A body of our own, whose Content-Type is among the request's `fields`.
    Body(&'a [u8]),
}

/// An in-dialog request other than ACK and CANCEL.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    pub kind: RequestKind,
    pub method: Method,
    pub content: Content<'a>,
    /// Additional headers.
    pub fields: Vec<(HeaderName, Vec<u8>)>,
    /// Our response to a challenge, as `Name: value`. By default, the credentials of the initial
    /// INVITE are reused.
    pub authorization: Option<String>,
}

impl<'a> Request<'a> {
    /// Returns a request without additional headers.
    #[must_use]
    pub const fn new(kind: RequestKind, method: Method, content: Content<'a>) -> Self {
        Self { kind, method, content, fields: Vec::new(), authorization: None }
    }
}

/// A response to the initial INVITE of an inbound leg.
#[derive(Clone, Copy, Debug)]
pub struct InviteResponse<'a> {
    pub status: u16,
    /// Our To tag.
    pub tag: &'a str,
    /// The response whose body and headers are relayed.
    pub content: Option<&'a Message>,
    /// Set for a reliable provisional response (RFC 3262).
    pub rseq: Option<u32>,
    pub timer: TimerRewrite,
}

/// The Reason headers of a CANCEL (RFC 3326) and its extension headers, by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CancelReason(Vec<(String, Vec<u8>)>);

impl CancelReason {
    /// Another target has answered, so the phone should show no missed call.
    #[must_use]
    pub fn completed_elsewhere() -> Self {
        Self(vec![(
            "Reason".to_owned(),
            b"SIP;cause=200;text=\"Call completed elsewhere\"".to_vec(),
        )])
    }

    /// Copies the reasons of a CANCEL or BYE.
    #[must_use]
    pub fn of(request: &Message) -> Self {
        let headers = request.headers();
        let kept = headers.filter(|header| {
            header.name == HeaderName::Reason || header_policy::is_extension(header)
        });
        Self(kept.map(|header| (header.raw_name.to_owned(), header.value.to_vec())).collect())
    }
}

impl LegView<'_> {
    /// Composes the initial request from `content`: an INVITE, or a request outside a call. Returns
    /// `None` for a leg without a target.
    ///
    /// One of several parallel targets is not offered `100rel`, because their RSeq sequences would
    /// interleave.
    #[must_use]
    pub fn invite(&self, content: &Message, is_parallel: bool) -> Option<Bytes> {
        let target = self.target?;
        let contact = self.contact_on(target.flow, is_sips(&target.uri));
        let mut builder =
            self.initial(target, content.method(), None, initial_max_forwards(content));
        // A MESSAGE and its 2xx must not have a Contact (RFC 3428 sections 4 and 7).
        if *content.method() != Method::Message {
            builder = builder.header(HeaderName::Contact, with_features(contact, content));
        }
        for mark in &self.admission.permit.marks {
            builder = with_field(builder, Some(mark));
        }
        let allows_transfer = self.allows_transfer();
        builder = with_allow(builder, Some(content), allows_transfer);
        for field in target.fields.iter() {
            builder = with_field(builder, Some(field));
        }
        let kind = if is_parallel { MessageKind::Parallel } else { MessageKind::Initial };
        let body = self.body_of(content, false, || self.described(None, Carrier::Invite));
        let is_removed =
            |name: &str| header_policy::is_removed(target, name) || is_replaced(&body, name);
        let builder =
            copy_headers(builder, content, kind, self.timer(), allows_transfer, is_removed);
        Some(body.finish(builder))
    }

    /// Composes the INVITE to a SIPREC recorder (RFC 7866 section 6.1).
    pub(crate) fn recorder_invite(&self, metadata: &str) -> Option<Bytes> {
        let target = self.target?;
        let sdp = String::from_utf8(self.described(None, Carrier::Invite)?).ok()?;
        let body = format!(
            "--holdline\r\nContent-Type: {SDP}\r\n\r\n{sdp}\r\n\
             --holdline\r\nContent-Type: {METADATA_TYPE}\r\n\
             Content-Disposition: {METADATA_DISPOSITION}\r\n\r\n{metadata}\r\n--holdline--\r\n"
        );
        let contact = self.contact_on(target.flow, false);
        let builder = self
            .initial(target, &Method::Invite, None, DEFAULT_MAX_FORWARDS)
            .header(HeaderName::Contact, format!("{contact}{RECORDING_CLIENT}"))
            .header(HeaderName::Require, "siprec")
            .header(HeaderName::Allow, RECORDER_ALLOW)
            .header(HeaderName::Accept, format!("{SDP}, {METADATA_TYPE}"))
            .header(HeaderName::ContentType, "multipart/mixed;boundary=holdline");
        Some(with_field(builder, digest::credentials_in(target)).body(body.as_bytes()))
    }

    /// Composes the 200 to a recorder's re-INVITE or UPDATE.
    #[must_use]
    pub fn recorder_ok(&self, request: &ReceivedRequest) -> Option<Bytes> {
        let contact = self.contact(self.dialog()?);
        let builder = Builder::response_to(&request.message, 200, "")
            .with_source(request.flow.peer)
            .header(HeaderName::Contact, format!("{contact}{RECORDING_CLIENT}"))
            .header(HeaderName::Allow, RECORDER_ALLOW);
        Some(match self.described(None, Carrier::Response(request_id(&request.message)?)) {
            Some(sdp) => builder.header(HeaderName::ContentType, SDP).body(&sdp),
            None => builder.finish(),
        })
    }

    /// Returns whether the INVITEs of two legs are known to be equally long, apart from their
    /// Request-URIs.
    #[must_use]
    pub fn has_invite_size_of(&self, other: &Self) -> bool {
        let parts = |leg: &Self| {
            // Each leg of a relayed call has its own SDP, and a longer CSeq number adds bytes.
            let target =
                leg.target.filter(|_| leg.call.media.is_none() && leg.invite_cseq() < 10)?;
            let ours = [
                leg.advertised(target.flow, false),
                leg.contact_on(target.flow, is_sips(&target.uri)),
            ]
            .map(|contact| {
                (
                    contact.flow.transport,
                    contact.flow.local,
                    contact.host,
                    contact.via_host,
                    contact.secure,
                )
            });
            Some((
                ours,
                target.party,
                leg.allows_transfer(),
                [&target.from, &target.to],
                &target.fields,
                [&target.routes, &target.removed_fields],
            ))
        };
        parts(self).is_some_and(|ours| Some(ours) == parts(other))
    }

    /// Composes the CANCEL of an INVITE that was sent on `flow` (RFC 3261 section 9.1).
    pub(crate) fn cancel(
        &self,
        kind: RequestKind,
        flow: Flow,
        reason: &CancelReason,
    ) -> Option<Bytes> {
        let builder = self.same_transaction(kind, flow, &Method::Cancel, None)?;
        let is_removed =
            |name| self.target.is_some_and(|target| header_policy::is_removed(target, name));
        let kept = reason.0.iter().filter(|(name, _)| !is_removed(name.as_str()));
        Some(kept.fold(builder, |all, (name, value)| all.header_named(name, value)).finish())
    }

    /// Composes the ACK of a failure, with the To of that response (section 17.1.1.3).
    pub(crate) fn failure_ack(
        &self,
        kind: RequestKind,
        flow: Flow,
        failure: &Message,
    ) -> Option<Bytes> {
        Some(self.same_transaction(kind, flow, &Method::Ack, Some(failure.to().raw))?.finish())
    }

    /// Returns whether a response's Via has the transport and address of an in-dialog request on `flow`.
    pub(crate) fn is_in_via(&self, flow: Flow, response: &Message) -> bool {
        let ours = OurVia(&self.contact_on(flow, false), "").to_string();
        ours.split(';').next() == response.top_via().raw.split(';').next()
    }

    /// Composes the ACK of a 2xx (section 13.2.2.4). For the initial INVITE it repeats that
    /// request's credentials.
    pub(crate) fn success_ack(
        &self,
        kind: RequestKind,
        dialog: &Dialog,
        body: Option<&AckBody>,
    ) -> Bytes {
        let cseq = kind.cseq().unwrap_or_else(|| self.invite_cseq());
        let branch = self.ack_branch(kind);
        let builder =
            self.in_dialog(dialog, dialog.flow, &Method::Ack, cseq, branch, DEFAULT_MAX_FORWARDS);
        let credentials =
            self.target.filter(|_| kind.cseq().is_none()).and_then(digest::credentials_in);
        let builder = with_field(builder, credentials);
        let ack = match body {
            Some(AckBody::Relayed(ack)) => Message::parse(ack.clone()).ok(),
            Some(AckBody::Sdp(sdp)) => {
                let answer = match kind.cseq() {
                    Some(cseq) if self.is_relayed() => {
                        self.described(None, Carrier::ReinviteAck(cseq)).map(Cow::Owned)
                    }
                    Some(_) | None => self.answer(sdp),
                };
                return match answer {
                    Some(sdp) => builder.header(HeaderName::ContentType, SDP).body(&sdp),
                    None => builder.finish(),
                };
            }
            None => None,
        };
        let Some(ack) = ack else { return builder.finish() };
        let carrier = kind.cseq().map_or(Carrier::Ack, Carrier::ReinviteAck);
        let body = self.body_of(&ack, true, || self.described(None, carrier));
        self.with_content(builder, &ack, MessageKind::Within, TimerRewrite::Strip, &body)
    }

    /// Composes an in-dialog request that is sent on `flow`.
    pub(crate) fn request(&self, dialog: &Dialog, flow: Flow, request: &Request<'_>) -> Bytes {
        let Request { kind, method, content, .. } = request;
        let cseq = kind.cseq().unwrap_or_else(|| dialog.local_cseq.saturating_add(1));
        let relayed = match (kind, content) {
            (RequestKind::Relayed(_), Content::Relayed(message)) => Some(*message),
            _ => None,
        };
        let hops = relayed.map_or(DEFAULT_MAX_FORWARDS, next_max_forwards);
        let mut builder = self.in_dialog(dialog, flow, method, cseq, self.branch(*kind), hops);
        if let Some(message) = relayed {
            builder = self.with_contact(builder, dialog, message);
        } else if matches!(method, Method::Invite | Method::Update | Method::Notify) {
            let features = if self.id.is_recorder() { RECORDING_CLIENT } else { "" };
            let contact = self.contact(dialog);
            builder =
                builder.header_display(HeaderName::Contact, format_args!("{contact}{features}"));
        }
        builder =
            request.fields.iter().fold(builder, |all, (name, value)| all.header(*name, value));
        builder = with_field(builder, request.authorization.as_deref());
        match content {
            Content::Empty => builder.finish(),
            Content::Body(body) => builder.body(body),
            Content::Offer(sdp) => {
                let builder = self.with_own_capabilities(builder);
                let ours = self.is_relayed().then(|| self.described(None, Carrier::Offer(cseq)));
                match ours.map_or(Cow::Borrowed(*sdp), |ours| Cow::Owned(ours.unwrap_or_default()))
                {
                    sdp if sdp.is_empty() => builder.finish(),
                    sdp => builder.header(HeaderName::ContentType, SDP).body(&sdp),
                }
            }
            Content::Relayed(message) => {
                let timer = if relayed.is_some() { self.timer() } else { TimerRewrite::Strip };
                let body = self.body_of(message, true, || {
                    let to = if self.id == LegId::Inbound { &dialog.local } else { &dialog.remote };
                    self.described(dialog::tag_of(to), Carrier::Request(request_id(message)?, cseq))
                });
                self.with_content(builder, message, MessageKind::Within, timer, &body)
            }
        }
    }

    /// Composes a response to the initial INVITE. One below 300 creates a dialog (section 12.1.1).
    #[must_use]
    pub fn invite_response(&self, invite: &Message, response: InviteResponse<'_>) -> Bytes {
        let InviteResponse { status, tag, content, rseq, timer } = response;
        let reason =
            content.filter(|message| message.status() == Some(status)).map_or("", reason_of);
        let mut builder = Builder::response_to(invite, status, reason)
            .with_source(self.admission.flow.peer)
            .to_tag(tag);
        let Some(content) = content else { return builder.finish() };
        if status < 300 && *invite.method() != Method::Message {
            let contact = self.contact_on(self.admission.flow, is_sips(&self.admission.to));
            builder = builder
                .record_routes_of(invite)
                .header(HeaderName::Contact, with_features(contact, content));
        }
        if status < 300 || status == header_policy::NOT_ALLOWED {
            builder = with_allow(builder, Some(content), self.allows_transfer());
        }
        if let Some(rseq) = rseq {
            builder = builder.header_display(HeaderName::RSeq, rseq);
        }
        let kind = match status {
            // The Contacts of a 3xx or 485 are alternative destinations, so they are relayed.
            300..=399 | 485 => MessageKind::Redirection,
            // A response that is not sent reliably must not carry `100rel`.
            ..300 if rseq.is_none() => MessageKind::Within,
            _ => MessageKind::Initial,
        };
        let body = self.body_of(content, false, || match status {
            ..200 => {
                let has_sdp = Sdp::in_body(content.body()).is_some()
                    || rseq.is_some_and(|rseq| self.owes_offer(invite, rseq, content));
                has_sdp.then(|| self.described(Some(tag), Carrier::Provisional))?
            }
            200..300 => self.described(Some(tag), Carrier::Success),
            300.. => None,
        });
        self.with_content(builder, content, kind, timer, &body)
    }

    /// Returns whether a reliable provisional response must have an offer: the INVITE has none, and the
    /// response is the first reliable one of its dialog (RFC 3262 section 5).
    fn owes_offer(&self, invite: &Message, rseq: u32, content: &Message) -> bool {
        let mut sent = self.record.into_iter().flat_map(|leg| leg.reliable());
        let is_of_dialog = |response: &Bytes| {
            Message::parse(response.clone()).is_ok_and(|known| known.to().tag == content.to().tag)
        };
        !invite.has_sdp() && !sent.any(|(ours, known)| ours < rseq && is_of_dialog(&known.response))
    }

    /// Composes the response to an in-dialog request from a response that arrived elsewhere.
    #[must_use]
    pub fn relayed_response(
        &self,
        dialog: &Dialog,
        request: &ReceivedRequest,
        content: &Message,
        timer: TimerRewrite,
    ) -> Bytes {
        let status = header_policy::relayed_status(status_of(content));
        let reason = if status == status_of(content) { reason_of(content) } else { "" };
        let builder = Builder::response_to(&request.message, status, reason);
        let builder = self.with_contact(builder.with_source(request.flow.peer), dialog, content);
        let body = self.body_of(content, true, || {
            let message = &request.message;
            let id = request_id(message).filter(|_| (200..300).contains(&status))?;
            // A PRACK may be in another early dialog than the latest.
            let tag = if self.id == LegId::Inbound { message.to().tag } else { message.from().tag };
            self.described(tag, Carrier::Response(id))
        });
        self.with_content(builder, content, MessageKind::Within, timer, &body)
    }

    /// Returns the answer to the offer in the peer's 2xx or link, given another party's. Returns `None` if
    /// the relay has made the offer itself.
    #[must_use]
    pub fn answer<'m>(&self, sdp: &'m [u8]) -> Option<Cow<'m, [u8]>> {
        if !self.is_relayed() {
            return Some(sdp.into());
        }
        let state = self.call.media.as_deref().and_then(|media| media.negotiation(self.id));
        // The party was given up before anybody could answer.
        let is_abandoned = state.is_none_or(|state| state.sent.is_empty());
        let rejection = || is_abandoned.then(|| Sdp::rejecting(sdp).to_vec());
        self.described(None, Carrier::Ack).or_else(rejection).map(Cow::Owned)
    }

    const fn is_relayed(&self) -> bool {
        self.call.media.is_some() && self.media_keys.is_some()
    }

    /// Returns the relay's SDP for a message. See [`describe`].
    fn described(&self, tag: Option<&str>, carrier: Carrier) -> Option<Vec<u8>> {
        describe(self.call, self.media_keys?, self.id, tag, carrier)
    }

    /// Returns the body to relay. That of a relayed call has no SDP but `ours`. Within a dialog, other SDP
    /// gets our own origin if this leg maintains one, and is inactive while the switch holds the call.
    fn body_of<'m>(
        &self,
        message: &'m Message,
        in_dialog: bool,
        ours: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Body<'m> {
        let body = message.body();
        if self.is_relayed() && (*message.method() != Method::Message || message.has_sdp()) {
            return guarded(message, ours());
        }
        let origin = self.record.map(|leg| &leg.sdp).filter(|sdp| sdp.owns_origin && in_dialog);
        let is_held = in_dialog && self.call.is_held_by_order();
        let is_changed = (origin.is_some() || is_held) && message.has_sdp();
        let Some(sdp) = is_changed.then(|| Sdp::in_body(body)).flatten() else {
            return Body::Kept(body.into());
        };
        let (before, rest) = body.split_at(sdp.as_ptr().addr() - body.as_ptr().addr());
        let held = is_held.then(|| Sdp::inactive(sdp));
        let continued =
            origin.map(|origin| origin.continued(held.as_deref().unwrap_or(sdp))).or(held);
        let changed = continued.as_deref().unwrap_or(sdp);
        Body::Kept([before, changed, rest.split_at(sdp.len()).1].concat().into())
    }

    const fn timer(&self) -> TimerRewrite {
        match self.admission.timer {
            SessionTimer::Off => TimerRewrite::Strip,
            SessionTimer::Pass | SessionTimer::Insert => TimerRewrite::Keep,
        }
    }

    /// Completes a message with the relayable headers of `content`, the option tags that the switch
    /// implements, and a body.
    fn with_content(
        &self,
        builder: Builder,
        content: &Message,
        kind: MessageKind,
        timer: TimerRewrite,
        body: &Body<'_>,
    ) -> Bytes {
        let is_removed = |name: &str| is_replaced(body, name);
        body.finish(copy_headers(builder, content, kind, timer, self.allows_transfer(), is_removed))
    }

    /// Adds Allow and Supported to a re-INVITE of our own.
    fn with_own_capabilities(&self, builder: Builder) -> Builder {
        let allows_transfer = self.allows_transfer();
        let builder = with_allow(builder, None, allows_transfer);
        match allows_transfer {
            true => {
                builder.header(HeaderName::Supported, header_policy::TRANSFER_OPTIONS.join(", "))
            }
            false => builder,
        }
    }

    /// Adds our Contact if the relayed message has one, and Allow where it applies.
    fn with_contact(&self, mut builder: Builder, dialog: &Dialog, content: &Message) -> Builder {
        if content.contact_uri().is_some() {
            builder =
                builder.header(HeaderName::Contact, with_features(self.contact(dialog), content));
        }
        let needs_allow = content.status() == Some(header_policy::NOT_ALLOWED)
            || matches!(content.method(), Method::Invite | Method::Update);
        if needs_allow {
            with_allow(builder, Some(content), self.allows_transfer())
        } else {
            builder
        }
    }

    /// Starts a CANCEL or ACK with the branch and CSeq number of its INVITE.
    fn same_transaction(
        &self,
        kind: RequestKind,
        flow: Flow,
        method: &Method,
        to: Option<&[u8]>,
    ) -> Option<Builder> {
        Some(match kind.cseq() {
            Some(cseq) => {
                let branch = self.branch(kind);
                self.in_dialog(self.dialog()?, flow, method, cseq, branch, DEFAULT_MAX_FORWARDS)
            }
            None => self.initial(self.target?, method, to, DEFAULT_MAX_FORWARDS),
        })
    }

    /// Starts a request with the headers that the initial INVITE, its CANCEL and its ACK share. The
    /// Via identifies the transaction, so it keeps even a dead address.
    fn initial(&self, target: &Target, method: &Method, to: Option<&[u8]>, hops: u32) -> Builder {
        let via = OurVia(&self.advertised(target.flow, false), &self.branch(RequestKind::Invite));
        let dialed = target.to.clone().unwrap_or_else(|| format!("<{}>", self.admission.to));
        let builder = Builder::request(method, &target.uri)
            .header_display(HeaderName::Via, via)
            .header_display(HeaderName::MaxForwards, hops);
        with_routes(builder, &target.routes)
            .header(HeaderName::From, self.our_from(target))
            .header(HeaderName::To, to.unwrap_or(dialed.as_bytes()))
            .header(HeaderName::CallId, self.identifiers.call_id(target.party))
            .header_display(HeaderName::CSeq, format_args!("{} {method}", self.invite_cseq()))
    }

    /// Starts an in-dialog request with its mandatory headers (section 12.2.1.1).
    fn in_dialog(
        &self,
        dialog: &Dialog,
        flow: Flow,
        method: &Method,
        cseq: u32,
        branch: String,
        hops: u32,
    ) -> Builder {
        let addressing = dialog::address(dialog);
        let builder = Builder::request(method, addressing.uri)
            .header_display(HeaderName::Via, OurVia(&self.contact_on(flow, false), &branch));
        with_routes(builder, &addressing.routes)
            .header_display(HeaderName::MaxForwards, hops)
            .header(HeaderName::From, &dialog.local)
            .header(HeaderName::To, self.remote(dialog, method).as_bytes())
            .header(HeaderName::CallId, &dialog.call_id)
            .header_display(HeaderName::CSeq, format_args!("{cseq} {method}"))
    }

    /// Returns the To value of an in-dialog request, which has a tag even if the peer has sent none.
    ///
    /// A carrier's ACK and BYE are the exception. They cannot start a call, and the carrier would go on
    /// charging if it failed to match them.
    fn remote<'d>(&self, dialog: &'d Dialog, method: &Method) -> Cow<'d, str> {
        let must_match = || matches!(method, Method::Ack | Method::Bye) && self.is_carrier();
        if dialog::tag_of(&dialog.remote).is_some() || must_match() {
            return Cow::Borrowed(dialog.remote.as_str());
        }
        Cow::Owned(format!("{};tag={}", dialog.remote, dialog::STAND_IN_TAG))
    }
}

/// Identifies a peer's in-dialog request, if its method can have an offer or an answer.
#[must_use]
pub fn request_id(request: &Message) -> Option<RequestId> {
    let method = request.method();
    let cseq = request.cseq().number;
    let sdp = Sdp::in_body(request.body()).unwrap_or_default();
    if *method == Method::Invite {
        Some(RequestId::invite(cseq, sdp))
    } else if *method == Method::Update {
        Some(RequestId::update(cseq, sdp))
    } else {
        (*method == Method::Prack).then(|| RequestId::prack(sdp))
    }
}

/// Returns whether a header describes a body that another has replaced.
fn is_replaced(body: &Body<'_>, name: &str) -> bool {
    !matches!(body, Body::Kept(_)) && header_policy::is_named(name, "Content-*")
}

/// Returns our Contact with the feature tags of the Contact that it replaces.
fn with_features(contact: impl std::fmt::Display, content: &Message) -> String {
    format!("{contact}{}", header_policy::feature_tags(content))
}

/// Halves Max-Forwards for a request that this or another cluster has sent. Each pass through a cluster
/// is a call with a CDR, so a loop between clusters must end after 8 passes and not after 70.
fn initial_max_forwards(request: &Message) -> u32 {
    let hops = next_max_forwards(request);
    let is_from_cluster = CallIdentifier::from_tag(request.call_id().as_bytes()).is_some();
    if is_from_cluster { hops.min(DEFAULT_MAX_FORWARDS).div_ceil(2) } else { hops }
}

fn next_max_forwards(request: &Message) -> u32 {
    request.max_forwards().unwrap_or(DEFAULT_MAX_FORWARDS).saturating_sub(1)
}

fn with_routes(builder: Builder, routes: &[String]) -> Builder {
    routes.iter().fold(builder, |builder, route| builder.header(HeaderName::Route, route))
}

/// Adds a header field, given as `Name: value`.
fn with_field(builder: Builder, field: Option<&str>) -> Builder {
    match field.and_then(|field| field.split_once(": ")) {
        Some((name, value)) => builder.header_named(name, value),
        None => builder,
    }
}
