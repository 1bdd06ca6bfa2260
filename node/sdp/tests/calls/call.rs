//! A relayed call between a caller and two targets, which are rung in parallel.

use std::sync::Arc;

use bytes::Bytes;
use holdline_model::media::{CallMedia, Fingerprint, LegMedia, MediaPolicy, MediaState, Session};
use holdline_model::{
    Admit, CallId, CallRecord, Epoch, Flow, LegId, Millis, SlotId, Step, Target, Transport,
};
use holdline_sdp::{MediaKeys, Role};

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
        invite: message(offer),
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
        outdated: Vec::new(),
        watched: Vec::new(),
        former: None,
        is_pinned: false,
        began_direct: false,
        timeout: Some(std::time::Duration::from_secs(60)),
        digits: Vec::new(),
    }));
    record
}

/// Returns the rewritten description, with LF as the line ending.
pub(crate) fn rewrite(
    call: &CallRecord,
    to: LegId,
    sdp: impl AsRef<[u8]>,
    role: Role<'_>,
) -> String {
    let sdp = holdline_sdp::rewrite(call, &keys(), to, sdp.as_ref(), role).unwrap();
    let text = String::from_utf8(sdp).unwrap();
    assert_eq!(text.matches("\r\n").count(), text.matches('\n').count());
    text.replace("\r\n", "\n")
}

pub(crate) fn session(call: &CallRecord) -> Session {
    holdline_sdp::session(call, MediaState::default(), &keys()).unwrap()
}
