//! Decides whether an in-dialog request comes from the peer of its leg.
//!
//! The Call-ID and the tags are not proof enough. A customer that learns those of a carrier's leg could send
//! its BYE, which closes the CDR while the carrier stays connected.
//!
//! The decision uses the record and the configuration only, so every owner makes the same one.

use std::net::{IpAddr, SocketAddr};

use holdline_leg::LegView;
use holdline_leg::reply::ErrorResponse;
use holdline_model::{CallRecord, Flow, LegId, Target};
use holdline_sip::message::{Address, Method, ReceivedRequest, Uri};

use super::Outbox;
use crate::environment::Environment;
use crate::{DropReason, RejectReason};

/// Returns whether the peer of a leg may have sent a request. Otherwise it is rejected with 403, or
/// dropped if it is an ACK.
pub(crate) fn accepts(
    env: &Environment,
    out: &mut Outbox,
    record: &CallRecord,
    leg: LegId,
    request: &ReceivedRequest,
) -> bool {
    if is_peer(env, record, leg, request.flow) {
        return true;
    }
    if matches!(request.message.method(), Method::Ack) {
        out.dropped(DropReason::UnexpectedSource);
    } else {
        out.reject(request, RejectReason::UnexpectedSource.with(ErrorResponse::Forbidden));
    }
    false
}

fn is_peer(env: &Environment, record: &CallRecord, leg: LegId, came: Flow) -> bool {
    let view = LegView::of(record, leg);
    let known = flows(view);
    // Any transport will do otherwise, because a peer may use TCP only for its large requests.
    if known.iter().all(|flow| flow.transport.is_secure()) && !came.transport.is_secure() {
        return false;
    }
    if known.iter().any(|flow| is_same(flow.peer, came.peer)) {
        return true;
    }
    let ip = came.peer.ip().to_canonical();
    let is_known_host = known.iter().any(|flow| flow.peer.ip().to_canonical() == ip);
    let sources = env.sources(came);
    let other = record.opposite(leg).map(|other| LegView::of(record, other));
    let other = other.filter(|other| other.trunk() != view.trunk() || is_user(view));
    let is_other =
        other.is_some_and(|other| flows(other).iter().any(|flow| is_same(flow.peer, came.peer)));
    if is_user(view) {
        // A device may change networks, and its NAT may give it another address at any time.
        let is_other_trunk = other.is_some_and(|other| sources.contains(other.trunk()));
        return !is_other && (is_known_host || !is_other_trunk);
    }
    if sources.contains(view.trunk()) {
        // Two trunks may share all their sources, but a user is not the trunk at whose host it is.
        return !(is_other && other.is_some_and(is_user));
    }
    if is_known_host {
        return !is_other && !sources.is_by_port();
    }
    let is_server =
        || env.routing.trunk(view.trunk()).is_some_and(|trunk| trunk.is_at(ip, &*env.names));
    !is_other && sources.is_empty() && (is_named_by(view, ip) || is_server())
}

/// Returns the flows of a leg's INVITE and of its dialog.
fn flows(view: LegView<'_>) -> [Flow; 2] {
    [view.invite_flow(), view.dialog().map_or_else(|| view.invite_flow(), |dialog| dialog.flow)]
}

fn is_user(view: LegView<'_>) -> bool {
    view.trunk().as_str() == Target::USERS
}

fn is_same(one: SocketAddr, other: SocketAddr) -> bool {
    one.ip().to_canonical() == other.ip().to_canonical() && one.port() == other.port()
}

/// Returns whether the peer has named a host in its Contact or Record-Route.
fn is_named_by(view: LegView<'_>, ip: IpAddr) -> bool {
    let Some(dialog) = view.dialog() else { return false };
    let routes = dialog.route_set.iter().filter_map(|route| Address::parse(route.as_bytes()).ok());
    let uris = routes.map(|route| route.uri).chain([dialog.remote_target.as_str()]);
    uris.filter_map(|uri| Uri::parse(uri).ok()?.host_ip()).any(|host| host.to_canonical() == ip)
}
