//! Composes the messages of a leg. Each is a pure function of the leg's record and its content.

use std::borrow::Cow;

use bytes::Bytes;
use holdline_model::{AckBody, Dialog, Flow, Sdp, SessionTimer, Target};
use holdline_routing::{OurVia, is_sips};
use holdline_sdp::{Role, peer_sdp, rewrite};
use holdline_sip::message::{Builder, HeaderName, Message, Method, ReceivedRequest};

use crate::guarded_body::{Replacement, guarded};
use crate::header_policy::{self, MessageKind, TimerRewrite, copy_headers, with_allow};
use crate::reply::{reason_of, status_of};
use crate::view::{LegView, RequestKind};
use crate::{dialog, digest};

/// The Max-Forwards of our own requests, also assumed for a request without the header.
const DEFAULT_MAX_FORWARDS: u32 = 70;

const SDP: &str = "application/sdp";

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
#[derive(Clone, Debug, Default)]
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
        let mut builder = self.initial(target, content.method(), None, next_max_forwards(content));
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
        let is_removed = |name: &str| header_policy::is_removed(target, name);
        let builder = header_policy::copy_headers_except(
            builder,
            content,
            kind,
            self.timer(),
            allows_transfer,
            is_removed,
        );
        Some(builder.body(&self.body_of(content, Role::Offer, false)))
    }

    /// Returns whether the INVITEs of two legs are known to be equally long, apart from their
    /// Request-URIs.
    #[must_use]
    pub fn has_invite_size_of(&self, other: &Self) -> bool {
        let parts = |leg: &Self| {
            // The relay rewrites the SDP for each leg, and a longer CSeq number adds bytes.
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
                return builder.header(HeaderName::ContentType, SDP).body(&self.answer(sdp));
            }
            None => None,
        };
        let Some(ack) = ack else { return builder.finish() };
        let role = Role::Answer { offer: &self.peer_offer() };
        copy_headers(builder, &ack, MessageKind::Within, TimerRewrite::Strip)
            .body(&self.body_of(&ack, role, true))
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
            builder = builder.header_display(HeaderName::Contact, self.contact(dialog));
        }
        builder =
            request.fields.iter().fold(builder, |all, (name, value)| all.header(*name, value));
        builder = with_field(builder, request.authorization.as_deref());
        match content {
            Content::Empty => builder.finish(),
            Content::Body(body) => builder.body(body),
            Content::Offer([]) => self.with_own_capabilities(builder).finish(),
            Content::Offer(sdp) => self
                .with_own_capabilities(builder)
                .header(HeaderName::ContentType, SDP)
                .body(&self.rewritten(Cow::Borrowed(sdp), Role::Offer)),
            Content::Relayed(message) => {
                let timer = if relayed.is_some() { self.timer() } else { TimerRewrite::Strip };
                // A PRACK answers the offer of a reliable provisional response (RFC 3262 section 5).
                let is_answer = *method == Method::Prack
                    && Sdp::in_message(&self.call.invite).is_empty()
                    && self.record.is_none_or(|leg| leg.sdp.local.is_empty());
                let offer = is_answer.then(|| self.peer_offer());
                let role = offer.as_deref().map_or(Role::Offer, |offer| Role::Answer { offer });
                self.copy_headers(builder, message, MessageKind::Within, timer)
                    .body(&self.body_of(message, role, true))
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
        let body = self.body_of(content, role_in_response(invite), false);
        self.copy_headers(builder, content, kind, timer).body(&body)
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
        let body = self.body_of(content, role_in_response(&request.message), true);
        self.copy_headers(builder, content, MessageKind::Within, timer).body(&body)
    }

    /// Returns another party's SDP as the answer to the peer's latest offer.
    #[must_use]
    pub fn answer<'m>(&self, sdp: &'m [u8]) -> Cow<'m, [u8]> {
        self.rewritten(sdp.into(), Role::Answer { offer: &self.peer_offer() })
    }

    /// Returns the peer's latest offer. It is empty for a direct call, whose SDP is not rewritten.
    fn peer_offer(&self) -> Bytes {
        if self.call.media.is_some() { peer_sdp(self.call, self.id) } else { Bytes::new() }
    }

    /// Returns SDP that describes the relay if the call uses it, and otherwise `sdp` itself.
    fn rewritten<'m>(&self, sdp: Cow<'m, [u8]>, role: Role<'_>) -> Cow<'m, [u8]> {
        let ours = self.media_keys.and_then(|keys| rewrite(self.call, keys, self.id, &sdp, role));
        ours.map_or(sdp, Cow::Owned)
    }

    /// Returns the body to relay. Within a dialog, its SDP gets our own origin if this leg maintains
    /// one, and is inactive while the switch holds the call.
    fn body_of<'m>(&self, message: &'m Message, role: Role<'_>, in_dialog: bool) -> Cow<'m, [u8]> {
        let body = message.body();
        let origin = self.record.map(|leg| &leg.sdp).filter(|sdp| sdp.owns_origin && in_dialog);
        let is_guarded = self.call.media.is_some() && *message.method() != Method::Message;
        let is_held = in_dialog && self.call.is_held_by_order();
        if (origin.is_none() && self.call.media.is_none() && !is_held) || !message.has_sdp() {
            return if is_guarded { guarded(message, None).into() } else { body.into() };
        }
        // SDP that we cannot locate must not pass a relay unchanged.
        let Some(sdp) = Sdp::in_body(body) else { return self.rewritten(body.into(), role) };
        let (before, rest) = body.split_at(sdp.as_ptr().addr() - body.as_ptr().addr());
        let held = is_held.then(|| Sdp::inactive(sdp));
        let continued =
            origin.map(|origin| origin.continued(held.as_deref().unwrap_or(sdp))).or(held);
        let ours = self.rewritten(continued.as_deref().unwrap_or(sdp).into(), role);
        if is_guarded {
            let ours = Replacement { start: before.len(), len: sdp.len(), sdp: &ours };
            return guarded(message, Some(ours)).into();
        }
        [before, &ours, rest.split_at(sdp.len()).1].concat().into()
    }

    const fn timer(&self) -> TimerRewrite {
        match self.admission.timer {
            SessionTimer::Off => TimerRewrite::Strip,
            SessionTimer::Pass | SessionTimer::Insert => TimerRewrite::Keep,
        }
    }

    /// Copies the relayable headers of a message, and adds the option tags that the switch implements.
    fn copy_headers(
        &self,
        builder: Builder,
        from: &Message,
        kind: MessageKind,
        timer: TimerRewrite,
    ) -> Builder {
        let allows_transfer = self.allows_transfer();
        header_policy::copy_headers_except(builder, from, kind, timer, allows_transfer, |_| false)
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

/// Returns the role of the SDP in a response to `request` (RFC 6337 section 2.2).
fn role_in_response(request: &Message) -> Role<'_> {
    let offer = Sdp::in_body(request.body()).filter(|_| request.has_sdp());
    offer.map_or(Role::Offer, |offer| Role::Answer { offer })
}

/// Returns our Contact with the feature tags of the Contact that it replaces.
fn with_features(contact: impl std::fmt::Display, content: &Message) -> String {
    format!("{contact}{}", header_policy::feature_tags(content))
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
