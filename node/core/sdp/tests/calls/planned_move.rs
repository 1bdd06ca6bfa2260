//! The sessions of a call whose relay is being moved.

use std::net::SocketAddr;

use holdline_model::media::{FormerRelay, Latch, LearnedEndpoint, MediaState, Session};
use holdline_model::{CallRecord, Transport};
use holdline_sdp::{have_all_arrived, session_at};

use super::call::{A, ASTERISK, B, call, keys, session};
use super::{answered, any_policy, endpoint, media, plain_call};

fn address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

/// Moves the relay from 10.0.0.1 to 10.0.1.1, which has no NAT. No peer has accepted that yet.
fn moved(mut call: CallRecord) -> CallRecord {
    let media = media(&mut call);
    media.legs.truncate(2);
    media.former = Some(Box::new(FormerRelay { anchor: media.anchor, legs: media.legs.clone() }));
    media.anchor = address("10.0.1.1:5060");
    media.outdated = vec![A, B];
    for leg in &mut media.legs {
        leg.address = media.anchor.ip();
        leg.advertised = leg.address;
    }
    call
}

fn at(anchor: &str, call: &CallRecord) -> Session {
    session_at(address(anchor), call, MediaState::default(), &keys()).unwrap()
}

#[test]
fn the_former_relay_keeps_its_endpoints_and_has_a_tunnel_to_the_current_one() {
    let before = call(ASTERISK, Transport::Wss, [any_policy(), any_policy()]);
    assert_eq!(at("10.0.0.1:5060", &before), session(&before));
    let after = moved(before.clone());
    let former = at("10.0.0.1:5060", &after);
    let current = at("10.0.1.1:5060", &after);
    assert!(former.endpoints.contains(&endpoint(&before, B, 0)));
    assert_eq!(current.endpoints, session(&after).endpoints);

    let former = former.tunnel.unwrap();
    let current = current.tunnel.unwrap();
    assert!(former.is_former && !current.is_former);
    assert_eq!(former.keys.local, current.keys.remote[0].key);
    assert_ne!(former.keys.local, current.keys.local);
    let ours = address("10.0.1.1:30000");
    let theirs = ["10.0.0.1:30000", "203.0.113.1:30000"].map(address);
    assert_eq!(current.routes[..2], theirs.map(|theirs| (ours, theirs)));
    assert_eq!((former.routes[0], former.routes.len()), ((theirs[0], ours), 2));
}

#[test]
fn a_peer_has_arrived_once_it_has_accepted_and_the_current_relay_can_reach_it() {
    let mut call = moved(answered(plain_call(ASTERISK), &super::audio("RTP/AVP 0")));
    assert!(!have_all_arrived(&call, MediaState::default(), &keys()));
    media(&mut call).outdated.clear();
    let path = endpoint(&call, B, 0).path;
    let signaled = Some(address("10.0.0.3:4000"));
    let translated = Some(address("10.0.0.3:50000"));
    for (latch, has_arrived) in [
        (None, true),
        (Some(Latch { path: !path, rtp: signaled, rtcp: None, shows_nat: true }), true),
        (Some(Latch { path: !path, rtp: translated, rtcp: None, shows_nat: true }), false),
        // A gateway that sends from another port receives at the one in its SDP.
        (Some(Latch { path: !path, rtp: translated, rtcp: None, shows_nat: false }), true),
        (Some(Latch { path, rtp: None, rtcp: translated, shows_nat: true }), false),
        (Some(Latch { path, rtp: translated, rtcp: None, shows_nat: true }), true),
    ] {
        let endpoints = vec![LearnedEndpoint { leg: B, stream: 0, latch, keys: None }];
        let learned = MediaState { endpoints, ..MediaState::default() };
        assert_eq!(have_all_arrived(&call, learned, &keys()), has_arrived, "{latch:?}");
    }
}
