//! Links: dialogs between two calls of the cluster, from a node's SIP address to itself.
//!
//! An attended transfer connects the far ends of two calls, which may have different owners. If the
//! transfer target does not support Replaces, the first call sends the second an INVITE, and each
//! replaces the transferor by that dialog. Both peers then see nothing but a re-INVITE.
//!
//! The INVITE has a To tag: the one that the second call would give its next party. It makes any
//! node find that call, and authenticates the request, because that tag has not been disclosed.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::{
    CallIdentifier, CallRecord, CseqShift, Dialog, Flow, Link, Millis, Sdp, Side, Target,
};
use holdline_sip::message::{HeaderName, Method, ReceivedRequest, Uri};

const URI_PREFIX: &str = "sip:link@";
const SIDES: [&str; 2] = ["caller", "callee"];

/// Returns the target whose INVITE replaces one end of another call.
pub(crate) fn target(local: SocketAddr, other: &CallRecord, side: Side) -> Target {
    let uri = uri(local);
    let tag = other.identifiers().outbound_tag(other.next_party());
    let from = Some(format!("<{uri}>"));
    let to = Some(format!("<{uri}>;tag={tag}"));
    let uri = format!("{uri};replaces={}", side.of(&SIDES));
    Target { from, to, ..Target::new(Target::USERS.into(), Flow::udp(local, local), uri) }
}

fn uri(local: SocketAddr) -> String {
    format!("{URI_PREFIX}{local}")
}

/// Returns whether a target is either end of a link.
pub(crate) fn is_link(target: &Target) -> bool {
    target.flow.peer == target.flow.local && target.uri.starts_with(URI_PREFIX)
}

/// Returns the end that a request asks to replace, if it is the INVITE of a link.
pub(crate) fn replaced_side(ReceivedRequest { flow, message }: &ReceivedRequest) -> Option<Side> {
    let is_ours = flow.peer == flow.local && *message.method() == Method::Invite;
    let uri = message.request_uri().filter(|uri| is_ours && uri.starts_with(URI_PREFIX))?;
    let name = Uri::parse(uri).ok()?.param("replaces")?;
    Side::BOTH.into_iter().find(|side| *side.of(&SIDES) == name)
}

/// Returns the link that an INVITE asks for, unless the call has changed since it was sent.
pub(crate) fn accept(
    record: &CallRecord,
    request: &ReceivedRequest,
    answer_by: Millis,
) -> Option<Link> {
    let ReceivedRequest { flow, message } = request;
    let party = record.next_party();
    let tag = CallIdentifier::from_tag(message.to().tag?.as_bytes())?;
    let is_possible =
        tag.party() == Some(party) && record.may_replace() && record.spare_targets() > 0;
    let side = replaced_side(request).filter(|_| is_possible)?;
    let dialog = Dialog {
        call_id: message.call_id().to_owned(),
        local: message.to().text().into_owned(),
        remote: message.from().text().into_owned(),
        local_cseq: 0,
        own_cseq: 0,
        shift: CseqShift::of(0),
        remote_cseq: message.cseq().number,
        remote_target: uri(flow.local),
        route_set: Vec::new(),
        flow: *flow,
        lacks_refer: true,
    };
    let target = Target { party, ..Target::new(Target::USERS.into(), *flow, uri(flow.local)) };
    Some(Link { side, target, dialog, offer: Sdp::in_message(message.bytes()), answer_by })
}

/// Returns the final response to the INVITE of a link: a 200 if there is an SDP answer.
pub(crate) fn response(request: &ReceivedRequest, answer: Option<&[u8]>) -> (u16, Bytes) {
    let Some(answer) = answer else { return (488, request.stateless_response(488, "").finish()) };
    let ok = request.stateless_response(200, "");
    let ok = ok.header(HeaderName::Contact, format!("<{}>", uri(request.flow.local)));
    (200, ok.header(HeaderName::ContentType, "application/sdp").body(answer))
}

/// Returns a peer's last SDP as an offer to another party. The transferor has usually put the peer on
/// hold, which must not carry over.
pub(crate) fn resumed(sdp: &[u8]) -> String {
    String::from_utf8_lossy(&Sdp::resumed(sdp)).into_owned()
}
