//! The two sessions of a call whose relay is being moved (docs/concepts/internals/relocation.md).

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_model::CallRecord;
use holdline_model::media::{
    CallMedia, Endpoint, EndpointId, Latch, LegMedia, MediaState, Security, Session, Tunnel,
};

use crate::keys::MediaKeys;
use crate::session::session;

/// Returns the session that the holder of one of a call's [`CallMedia::anchors`] runs. It is the
/// ordinary [`session`], except during a planned move.
#[must_use]
pub fn session_at(
    anchor: SocketAddr,
    record: &CallRecord,
    learned: MediaState,
    keys: &MediaKeys,
) -> Option<Session> {
    let media = record.media.as_deref()?;
    let Some(former) = media.former.as_deref() else { return session(record, learned, keys) };
    let current = session(record, learned.clone(), keys)?;
    let arrived = arrived(media, &current).collect();
    if anchor == media.anchor {
        let routes = routes(&media.legs, &former.legs);
        let keys = keys.tunnel(record, anchor, former.anchor);
        let tunnel = Tunnel { is_former: false, routes, keys, arrived };
        return Some(Session { tunnel: Some(tunnel), ..current });
    }
    let mut before = record.clone();
    before.media = Some(Arc::new(CallMedia { anchor, legs: former.legs.clone(), ..media.clone() }));
    let tunnel = Tunnel {
        is_former: true,
        routes: routes(&former.legs, &media.legs),
        keys: keys.tunnel(record, anchor, media.anchor),
        arrived,
    };
    Some(Session { tunnel: Some(tunnel), timeout: None, ..session(&before, learned, keys)? })
}

/// Returns whether the relay at a call's anchor can reach all peers, so that none needs the former one.
#[must_use]
pub fn have_all_arrived(record: &CallRecord, learned: MediaState, keys: &MediaKeys) -> bool {
    let (Some(media), Some(session)) = (record.media.as_deref(), session(record, learned, keys))
    else {
        return true;
    };
    arrived(media, &session).count() == session.endpoints.len()
}

/// Returns the endpoints whose peers have accepted the anchor, and can be reached from there.
fn arrived<'a>(
    media: &'a CallMedia,
    session: &'a Session,
) -> impl Iterator<Item = EndpointId> + 'a {
    let has_arrived = move |endpoint: &&Endpoint| {
        let mut learned = session.learned.endpoints.iter();
        let learned = learned.find(|learned| (learned.leg, learned.stream) == endpoint.id());
        let latch = learned.and_then(|learned| learned.latch);
        !media.outdated.contains(&endpoint.leg)
            && !latch.is_some_and(|latch| must_send_first(endpoint, latch))
    };
    session.endpoints.iter().filter(has_arrived).map(Endpoint::id)
}

/// Returns whether a peer's packets have shown that it is not at the address in its SDP, and it has sent
/// no RTP to this endpoint yet.
fn must_send_first(endpoint: &Endpoint, latch: Latch) -> bool {
    let is_elsewhere = match latch.rtp {
        Some(_) => latch.path != endpoint.path && latch.rtp != endpoint.remote,
        None => latch.rtcp.is_some() && latch.rtcp != endpoint.remote_rtcp,
    };
    is_elsewhere
        && endpoint.is_sent_to_source(latch.shows_nat)
        && endpoint.security != Security::Blocked
}

/// Pairs the first port of each leg with that at the other relay. Behind a static NAT, either of its
/// addresses may be the one that works.
fn routes(here: &[LegMedia], there: &[LegMedia]) -> Vec<(SocketAddr, SocketAddr)> {
    let mut routes = Vec::new();
    for ours in here {
        let Some(theirs) = there.iter().find(|theirs| theirs.leg == ours.leg) else { continue };
        let (Some(from), Some(to)) = (ours.ports.first(), theirs.ports.first()) else { continue };
        let local = SocketAddr::new(ours.address, *from);
        let hosts = [theirs.address, theirs.advertised].into_iter();
        let hosts = hosts.filter(|host| host.is_ipv4() == local.is_ipv4());
        routes.extend(hosts.map(|host| (local, SocketAddr::new(host, *to))));
    }
    routes.dedup();
    routes
}
