//! A relayed call between a caller and two targets, which are rung in parallel.

use std::sync::Arc;

use bytes::Bytes;
use holdline_model::media::{CallMedia, Fingerprint, LegMedia, MediaPolicy, MediaState, Session};
use holdline_model::negotiation::{Carrier, DialogId, RequestId};
use holdline_model::{
    Admit, CallId, CallRecord, Epoch, Flow, LegId, Millis, SlotId, Step, Target, Transport,
};
use holdline_sdp::{Content, MediaKeys, Negotiator, describe};

pub(crate) const CHROMIUM: &str = include_str!("../samples/chromium.sdp");
pub(crate) const BARESIP: &str = include_str!("../samples/baresip.sdp");
pub(crate) const ASTERISK: &str = include_str!("../samples/asterisk.sdp");
pub(crate) const FAX: &str = include_str!("../samples/fax.sdp");

pub(crate) const A: LegId = LegId::Inbound;
pub(crate) const B: LegId = LegId::Outbound(0);
pub(crate) const C: LegId = LegId::Outbound(1);

pub(crate) fn keys() -> MediaKeys {
    MediaKeys {
        fingerprint: |_| Fingerprint { algorithm: "sha-256".into(), digest: vec![0xab, 0x01] },
        ..MediaKeys::default()
    }
}

pub(crate) fn message(sdp: impl AsRef<[u8]>) -> Bytes {
    [b"SIP\r\n\r\n", sdp.as_ref()].concat().into()
}

/// Returns a call that is ringing. `transport` is the targets'.
pub(crate) fn call(
    offer: impl AsRef<[u8]>,
    transport: Transport,
    [caller, callee]: [MediaPolicy; 2],
) -> CallRecord {
    let flow = |transport, peer: &str| {
        Flow::new(transport, "10.0.0.1:5060".parse().unwrap(), peer.parse().unwrap())
    };
    let first = Target::new("out".into(), flow(transport, "10.0.0.3:5060"), "sip:b".to_owned());
    let admit = Admit {
        invite: message(&offer),
        targets: vec![first.clone(), Target { parallel: true, ..first }],
        ..Admit::blank(flow(Transport::Udp, "10.0.0.2:5060"))
    };
    let id = CallId { slot: SlotId(1), nonce: 2 };
    let mut record = CallRecord::admitted(id, Step(1), Epoch(1), Millis(5), &admit);
    let leg = |leg, port: u16, policy: &MediaPolicy| LegMedia {
        leg,
        address: [10, 0, 0, 1].into(),
        advertised: [203, 0, 113, 1].into(),
        ports: vec![port, port + 2],
        policy: Arc::new(policy.clone()),
    };
    record.media = Some(Arc::new(CallMedia {
        tenant: "acme".into(),
        anchor: admit.flow.local,
        moves: 0,
        legs: vec![leg(A, 30_000, &caller), leg(B, 31_000, &callee), leg(C, 32_000, &callee)],
        negotiations: Vec::new(),
        outdated: Vec::new(),
        watched: Vec::new(),
        former: None,
        is_pinned: false,
        is_optional: false,
        began_direct: false,
        own: None,
        timeout: Some(std::time::Duration::from_secs(60)),
        digits: Vec::new(),
    }));
    for to in [B, C] {
        pass_offer(&mut record, [A, to], Carrier::Invite, &offer);
    }
    record
}

pub(crate) fn media(call: &mut CallRecord) -> &mut CallMedia {
    Arc::make_mut(call.media.as_mut().unwrap())
}

pub(crate) fn negotiate(
    call: &mut CallRecord,
    dialog: impl Into<DialogId>,
    step: impl FnOnce(&mut Negotiator<'_>),
) {
    let record = call.clone();
    step(&mut Negotiator::new(&record, media(call), dialog.into()).unwrap());
}

/// Returns the SDP of a message with LF as the line ending. It is empty if there is none.
pub(crate) fn sent(call: &CallRecord, to: LegId, carrier: Carrier) -> String {
    let sdp = describe(call, &keys(), to, None, carrier).unwrap_or_default();
    let text = String::from_utf8(sdp).unwrap();
    assert_eq!(text.matches("\r\n").count(), text.matches('\n').count());
    text.replace("\r\n", "\n")
}

/// Returns the offer that is made from another peer's.
pub(crate) fn pass_offer(
    call: &mut CallRecord,
    [from, to]: [LegId; 2],
    carrier: Carrier,
    sdp: impl AsRef<[u8]>,
) -> String {
    let media = call.media.as_deref().unwrap();
    if let Some(content) = Content::offered(call, media, from.into(), sdp.as_ref()) {
        negotiate(call, to, |dialog| dialog.offer(carrier, &content));
    }
    sent(call, to, carrier)
}

/// Completes the caller's offer with the callee's answer. Returns the answer that the caller gets.
pub(crate) fn pass_answer(
    call: &mut CallRecord,
    [request, response]: [Carrier; 2],
    offer: impl AsRef<[u8]>,
    answer: impl AsRef<[u8]>,
) -> String {
    negotiate(call, B, |dialog| dialog.accept(request, answer.as_ref()));
    if let Some(content) = Content::agreed(media(call), B.into()) {
        negotiate(call, A, |dialog| dialog.answer(response, offer.as_ref(), &content));
    }
    sent(call, A, response)
}

/// Relays a re-INVITE of the caller. Returns what the callee is offered, and the caller's answer.
pub(crate) fn reinvite(
    call: &mut CallRecord,
    cseq: u32,
    offer: impl AsRef<[u8]>,
    answer: impl AsRef<[u8]>,
) -> [String; 2] {
    let id = RequestId::invite(cseq, offer.as_ref());
    let request = Carrier::Request(id, cseq);
    let offered = pass_offer(call, [A, B], request, &offer);
    [offered, pass_answer(call, [request, Carrier::Response(id)], offer, answer)]
}

pub(crate) fn session(call: &CallRecord) -> Session {
    holdline_sdp::session(call, MediaState::default(), &keys()).unwrap()
}
