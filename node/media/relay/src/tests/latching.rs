use super::*;
use crate::context::Counters;
use crate::latch::{Component, Latches, Source};
use crate::protocol::{Dropped, MAX_REJECTED_SOURCES, RejectedSource};
use crate::secure::Srtp;

fn other_stream() -> Vec<u8> {
    Header { ssrc: 0xbad, ..header(1) }.packet(&[0])
}

#[test]
fn a_third_party_can_neither_redirect_nor_inject() {
    let mut rig = Rig::new(|_| {});
    for _before_and_after_latching in 0..2 {
        assert_eq!(rig.send_from(A, attacker(), &audio(1)), []);
        assert_eq!(rig.send_from(A, attacker(), &rtcp(201, 0, &[0xaaaa])), []);
        assert_eq!(rig.destination_of_a(), Some(peer(A, 4_000)));
        rig.send(A, &audio(1));
        rig.wait(10_000);
    }
}

/// Sends packets to leg A, and returns the sources that the next status would report.
fn rejected_sources(rig: &mut Rig, from: SocketAddr, packets: u16) -> Vec<RejectedSource> {
    (0..packets).for_each(|sequence| drop(rig.send_from(A, from, &audio(sequence))));
    std::mem::take(&mut rig.relay.cx.counters.rejected_sources)
}

#[test]
fn the_main_source_of_a_silent_leg_is_reported_once_per_status() {
    // The address in an SDP is no destination if it is private.
    let mut rig = Rig::new(|session| session.endpoints[A].remote = None);
    let source = SocketAddr::from(([203, 0, 113, 1], 4_000));
    let rejected = RejectedSource { call: CALL, leg: LEGS[A], source };
    assert_eq!(rejected_sources(&mut rig, source, 99), []);
    assert_eq!(rejected_sources(&mut rig, attacker(), 1), []);
    assert_eq!(rejected_sources(&mut rig, source, 2), [rejected]);
    assert_eq!(rejected_sources(&mut rig, source, 5_000), [rejected]);
    rig.send(A, &audio(1));
    assert_eq!(rejected_sources(&mut rig, source, 500), []);
}

#[test]
fn no_source_is_reported_before_the_sdp_or_on_hold_or_with_ice() {
    let changes: [fn(&mut Endpoint); 3] = [
        |endpoint| endpoint.sources.clear(),
        |endpoint| endpoint.direction.sends = false,
        |endpoint| endpoint.ice = ice(),
    ];
    for change in changes {
        let mut rig = Rig::new(|session| change(&mut session.endpoints[A]));
        assert_eq!(rejected_sources(&mut rig, attacker(), 500), []);
        assert_eq!(rig.relay.cx.counters.dropped[&Dropped::UnknownSource], 500);
    }
}

#[test]
fn a_status_has_a_bounded_number_of_rejected_sources() {
    let mut counters = Counters::default();
    for leg in (0..100).map(LegId::Outbound) {
        counters.add_rejected_source(RejectedSource { call: CALL, leg, source: attacker() });
    }
    assert_eq!(counters.rejected_sources.len(), MAX_REJECTED_SOURCES);
}

#[test]
fn only_a_valid_packet_latches() {
    let mut rig = Rig::new(|_| {});
    let unknown_type = Header { payload_type: 3, ..header(1) }.packet(&[0]);
    for packet in [&audio(1)[..11], &unknown_type, &rtcp(201, 1, &[1]), b"hello"] {
        assert_eq!(rig.send_from(A, peer(A, 9), packet), []);
    }
    assert_eq!(rig.destination_of_a(), Some(peer(A, 4_000)));
}

#[test]
fn another_port_needs_the_same_ssrc_or_silence_and_yields_to_the_sdp() {
    let mut rig = Rig::new(|_| {});
    let steps = [
        (0, 5, audio(1), 5),
        (0, 6, other_stream(), 5),
        (0, 7, audio(2), 7),
        (3_000, 6, other_stream(), 6),
        (0, 4_000, audio(3), 4_000),
        (20, 8, audio(4), 4_000),
    ];
    for (ms, port, packet, latched) in steps {
        rig.wait(ms);
        assert_eq!(rig.send_from(A, peer(A, port), &packet).len(), usize::from(port == latched));
        assert_eq!(rig.destination_of_a(), Some(peer(A, latched)));
    }
}

#[test]
fn latch_reports_are_limited_and_repeated_until_committed() {
    let mut rig = Rig::new(|_| {});
    let latches = |rig: &Rig| rig.count(|report| matches!(report, Observed::Latched { .. }));
    (1..100).for_each(|port| drop(rig.send_from(A, peer(A, port), &audio(port))));
    assert_eq!(latches(&rig), 4);
    rig.wait(4_000);
    assert_eq!(latches(&rig), 6);
    rig.commit();
    rig.wait(10_000);
    assert_eq!(latches(&rig), 0);
    assert_eq!(Rig::start(rig.session, 1).destination_of_a(), Some(peer(A, 99)));
}

#[test]
fn a_new_path_voids_the_latch_and_late_packets_do_not_restore_it() {
    let mut rig = Rig::new(|_| {});
    rig.send_from(A, peer(A, 5), &audio(1));
    rig.commit();
    rig.put(|session| {
        (session.endpoints[A].path, session.endpoints[A].remote) = (2, Some(peer(A, 4_002)))
    });
    assert_eq!(rig.send_from(A, peer(A, 5), &audio(2)).len(), 1);
    assert_eq!(rig.destination_of_a(), Some(peer(A, 4_002)));
    assert_eq!(rig.send_from(A, peer(A, 6), &other_stream()).len(), 1);
    assert_eq!(rig.destination_of_a(), Some(peer(A, 6)));
}

#[test]
fn reserved_and_own_ports_are_neither_sent_to_nor_latched() {
    let own = |port| SocketAddr::new(local(A).ip(), port);
    for address in [peer(A, 7_000), own(5_060), ([127, 0, 0, 9], 5_060).into(), local(B)] {
        let mut rig = Rig::new(|session| session.endpoints[A].remote = Some(address));
        let sockets = vec![peer(A, 7_000), ([0, 0, 0, 0], 5_060).into()];
        rig.relay.cx.destinations.reserve(Reserved { sockets, ..Reserved::default() });
        assert_eq!(rig.send_from(A, address, &audio(1)), []);
        assert_eq!(rig.destination_of_a(), None);
        assert_eq!(rig.send_from(A, peer(A, 5_060), &audio(1)).len(), 1);
    }
}

#[test]
fn with_ice_only_an_authenticated_check_latches() {
    let mut rig = Rig::new(|session| session.endpoints[A].ice = ice());
    let check = hex::decode(CHECK).unwrap();
    let mut forged = check.clone();
    forged[10] ^= 1;
    assert_eq!(rig.send(A, &audio(1)), None);
    assert_eq!(rig.send_from(A, attacker(), &forged), []);
    for port in [5, 6] {
        assert_eq!(rig.send_from(A, peer(A, port), &check)[0].to, peer(A, port));
        assert_eq!(rig.send_from(A, peer(A, port), &audio(port)).len(), 1);
        assert_eq!(rig.destination_of_a(), Some(peer(A, 5)));
    }
    (0..1_000).for_each(|_| drop(rig.send_from(A, attacker(), &forged)));
    assert_eq!(rig.send_from(A, peer(A, 5), &check).len(), 1);
    rig.commit();
    assert_eq!(Rig::start(rig.session, 1).send_from(A, peer(A, 5), &audio(7)).len(), 1);
}

#[test]
fn the_nominated_address_wins() {
    let now = Rig::new(|_| {}).now;
    let mut latches = Latches::new(now, 1, false);
    for (seconds, port, nominates, latched) in [(0, 5, false, 5), (0, 6, true, 6), (9, 5, false, 6)]
    {
        let source = Source { component: Component::Rtp, address: peer(A, port) };
        latches.check(now + Duration::from_secs(seconds), source, nominates);
        assert_eq!(latches.address(Component::Rtp), Some(peer(A, latched)));
    }
}

const KINDS: [Latching; 4] = [Latching::Auto, Latching::Off, Latching::Nat, Latching::Roaming];

/// An address that neither the SDP nor the SIP messages of A name.
fn elsewhere(port: u16) -> SocketAddr {
    ([198, 18, 0, 7], port).into()
}

fn of_kind(latching: Latching, change: impl FnOnce(&mut Endpoint)) -> Rig {
    Rig::new(|session| {
        session.endpoints[A].latching = latching;
        change(&mut session.endpoints[A]);
    })
}

impl Rig {
    /// Sends a packet of A. Returns whether it is forwarded, and where A is then sent its audio.
    fn step(&mut self, from: SocketAddr, packet: &[u8]) -> (bool, SocketAddr) {
        let is_forwarded = !self.send_from(A, from, packet).is_empty();
        let sequence = self.relay.cx.counters.packets as u16;
        (is_forwarded, self.send_from(B, peer(B, 4_000), &audio(sequence))[0].to)
    }

    fn successor(&mut self) -> Self {
        self.wait(REPORTED_MS);
        self.commit();
        Self::start(self.session.clone(), 1)
    }
}

/// The time within which a latch is reported, even after many changes.
const REPORTED_MS: u64 = 2_000;

#[test]
fn a_gateway_that_sends_from_another_port_receives_at_the_one_in_its_sdp() {
    for (latching, ports) in KINDS.into_iter().zip([[4_000, 4_001], [4_000, 4_001], [6, 9], [6, 9]])
    {
        let mut rig = of_kind(latching, |endpoint| endpoint.rtcp_mux = false);
        let report = rtcp(201, 0, &[0xaaaa]);
        rig.send_from(A, peer(A, 6), &audio(1));
        rig.relay.receive(
            rig.now,
            (local(A).ip(), local(A).port() + 1).into(),
            peer(A, 9),
            &report,
        );
        assert_eq!(rig.drain().len(), 1);
        for mut rig in [rig.successor(), rig] {
            assert_eq!(rig.step(peer(A, 6), &audio(2)), (true, peer(A, ports[0])), "{latching:?}");
            assert_eq!(rig.send_from(B, peer(B, 4_000), &report)[0].to, peer(A, ports[1]));
        }
    }
}

#[test]
fn an_asymmetric_gateway_receives_fax_at_the_port_in_its_sdp() {
    let mut rig = of_kind(Latching::Auto, |endpoint| endpoint.kind = StreamKind::Opaque);
    rig.put(|session| session.endpoints[B].kind = StreamKind::Opaque);
    assert_eq!(rig.send_from(B, peer(B, 4_000), b"\0\0one"), []);
    assert_eq!(rig.step(peer(A, 6), b"\0\0two"), (true, peer(A, 4_000)));
}

#[test]
fn a_trunk_is_sent_to_its_source_once_its_packets_show_a_nat() {
    // Its SDP names no usable address, or a host other than the one of all its packets.
    for remote in [None, Some(elsewhere(4_000))] {
        let mut rig = of_kind(Latching::Auto, |endpoint| endpoint.remote = remote);
        assert_eq!(rig.step(peer(A, 6), &audio(1)), (true, peer(A, 6)));
        assert_eq!(rig.successor().destination_of_a(), Some(peer(A, 6)));
    }
    // Its stream leaves the port in its SDP.
    for (latching, port) in [(Latching::Auto, 6), (Latching::Off, 4_000)] {
        let mut rig = of_kind(latching, |_| {});
        rig.send(A, &audio(1));
        rig.wait(200);
        assert_eq!(rig.step(peer(A, 6), &audio(11)), (true, peer(A, port)));
        assert_eq!(rig.successor().destination_of_a(), Some(peer(A, port)));
        assert_eq!(rig.step(peer(A, 4_000), &audio(12)), (true, peer(A, 4_000)));
    }
}

#[test]
fn a_nat_that_a_trunk_has_shown_is_remembered_at_a_new_relay() {
    let mut rig = of_kind(Latching::Auto, |_| {});
    rig.send(A, &audio(1));
    rig.wait(200);
    rig.send_from(A, peer(A, 6), &audio(11));
    let mut session = rig.successor().session;
    session.endpoints[A].path = 2;
    assert_eq!(Rig::start(session, 2).step(peer(A, 7), &audio(12)), (true, peer(A, 7)));
}

#[test]
fn only_an_asymmetric_gateway_may_change_its_port_and_ssrc_after_a_short_pause() {
    for (latching, first, expected) in [
        (Latching::Auto, 6, (true, peer(A, 4_000))),
        (Latching::Auto, 4_000, (false, peer(A, 4_000))),
        (Latching::Nat, 6, (false, peer(A, 6))),
    ] {
        let mut rig = of_kind(latching, |_| {});
        rig.send_from(A, peer(A, first), &audio(1));
        rig.wait(200);
        assert_eq!(rig.step(peer(A, 8), &other_stream()), expected, "{latching:?} {first}");
    }
}

#[test]
fn a_trunk_may_send_from_its_networks_unless_they_are_too_wide() {
    let sdp = peer(A, 4_000);
    for (latching, network, expected) in [
        (Latching::Auto, "198.18.0.0/16", (true, sdp)),
        (Latching::Off, "198.18.0.7", (true, sdp)),
        (Latching::Nat, "198.18.0.0/28", (true, elsewhere(6))),
        (Latching::Nat, "198.18.0.0/15", (false, sdp)),
        (Latching::Auto, "198.19.0.0/16", (false, sdp)),
        (Latching::Roaming, "198.18.0.0/16", (true, elsewhere(6))),
    ] {
        let networks = vec![network.parse().unwrap()];
        let mut rig = of_kind(latching, |endpoint| endpoint.networks = networks);
        assert_eq!(rig.step(elsewhere(6), &other_stream()), expected, "{latching:?} {network}");
        assert!(rig.step(peer(A, 6), &audio(1)).0, "a host that signaling names comes first");
    }
}

#[test]
fn only_a_phone_may_continue_its_plain_stream_at_another_host() {
    for latching in KINDS {
        let mut rig = of_kind(latching, |_| {});
        rig.send(A, &audio(1));
        rig.wait(199);
        assert_eq!(rig.step(elsewhere(6), &audio(10)), (false, peer(A, 4_000)));
        rig.wait(1);
        let roams = latching == Latching::Roaming;
        let to = if roams { elsewhere(6) } else { peer(A, 4_000) };
        assert_eq!(rig.step(elsewhere(6), &audio(11)), (roams, to), "{latching:?}");
        assert_eq!(rig.successor().step(elsewhere(6), &audio(12)), (roams, to));
    }
}

#[test]
fn a_phone_that_has_moved_takes_its_rtcp_along_and_leaves_its_old_host_behind() {
    let mut rig = of_kind(Latching::Roaming, |endpoint| endpoint.rtcp_mux = false);
    let socket = SocketAddr::new(local(A).ip(), local(A).port() + 1);
    let report = rtcp(201, 0, &[0xaaaa]);
    for (sequence, from) in [(1, peer(A, 6)), (11, elsewhere(6))] {
        rig.wait(200);
        assert_eq!(rig.step(from, &audio(sequence)), (true, from));
        let control = SocketAddr::new(from.ip(), 9);
        rig.relay.receive(rig.now, socket, control, &report);
        rig.drain();
        rig.commit();
        assert_eq!(rig.send_from(B, peer(B, 4_000), &report)[0].to, control);
    }
    rig.wait(1_000);
    assert_eq!(rig.step(peer(A, 7), &other_stream()), (false, elsewhere(6)));
}

#[test]
fn a_request_from_a_new_network_moves_the_latch_even_if_the_sdp_is_the_same() {
    let mut rig = of_kind(Latching::Roaming, |endpoint| endpoint.remote = None);
    rig.send_from(A, peer(A, 6), &audio(1));
    rig.commit();
    rig.put(|session| session.endpoints[A].sources = vec![elsewhere(0).ip()]);
    assert_eq!(rig.step(elsewhere(6), &other_stream()), (true, elsewhere(6)));
    assert_eq!(rig.step(peer(A, 6), &audio(2)), (false, elsewhere(6)));
}

#[test]
fn a_silent_peer_is_not_displaced_by_guesses() {
    let guesses = [
        other_stream(),
        audio(100),
        audio(99),
        audio(3_100),
        Header { timestamp: 1 << 30, ..header(101) }.packet(&[0]),
        rtcp(201, 0, &[0xaaaa]),
    ];
    for latching in KINDS {
        let mut rig = of_kind(latching, |_| {});
        assert_eq!(rig.step(attacker(), &audio(99)), (false, peer(A, 4_000)));
        rig.send(A, &audio(100));
        rig.wait(60_000);
        for guess in &guesses {
            assert_eq!(rig.step(attacker(), guess), (false, peer(A, 4_000)), "{latching:?}");
        }
    }
}

#[test]
fn a_peer_that_was_displaced_in_a_pause_returns_with_its_next_packet() {
    let mut rig = of_kind(Latching::Roaming, |_| {});
    rig.send_from(A, peer(A, 6), &audio(1));
    for neighbor in [7, 8] {
        rig.wait(3_000);
        assert!(rig.step(peer(A, neighbor), &other_stream()).0);
    }
    assert_eq!(rig.step(peer(A, 6), &audio(2)), (true, peer(A, 6)));
    assert_eq!(rig.step(peer(A, 8), &other_stream()), (false, peer(A, 6)));
}

/// Returns a relay that A sends SRTP, and a function that protects the packets of A.
fn secure(latching: Latching) -> (Rig, impl FnMut(Vec<u8>) -> Vec<u8>) {
    let mut srtp = Srtp::new(&keys().1).unwrap();
    let protect = move |mut packet: Vec<u8>| {
        srtp.protect_rtp(&mut packet).unwrap();
        packet
    };
    (of_kind(latching, |endpoint| endpoint.security = Security::Sdes(keys().0)), protect)
}

#[test]
fn srtp_is_accepted_from_any_host_and_a_flood_does_not_keep_the_peer_out() {
    for (latching, to) in [(Latching::Auto, peer(A, 4_000)), (Latching::Roaming, elsewhere(6))] {
        let (mut rig, mut protect) = secure(latching);
        assert_eq!(rig.step(attacker(), &audio(1)), (false, peer(A, 4_000)));
        assert_eq!(rig.step(elsewhere(6), &protect(audio(1))), (true, to));

        // After a move, only the host that has proved itself is accepted.
        let mut session = rig.successor().session;
        session.endpoints[A].path = 2;
        let mut rig = Rig::start(session, 2);
        let packet = protect(audio(2));
        assert_eq!(rig.step(attacker(), &packet), (false, peer(A, 4_000)));
        assert_eq!(rig.step(elsewhere(6), &packet), (true, to));
    }
    let (mut rig, mut protect) = secure(Latching::Nat);
    (0..1_000).for_each(|sequence| drop(rig.send_from(A, attacker(), &audio(sequence))));
    assert_eq!(rig.step(peer(A, 6), &protect(audio(1))), (true, peer(A, 6)));
}

#[test]
fn new_srtp_moves_the_latch_and_replayed_srtp_does_not_even_after_a_takeover() {
    for latching in [Latching::Auto, Latching::Nat, Latching::Roaming] {
        let (mut rig, mut protect) = secure(latching);
        let recorded = [protect(other_stream()), protect(audio(1)), protect(audio(3))];
        recorded.iter().for_each(|packet| assert!(rig.send(A, packet).is_some()));
        let withheld = protect(audio(2));
        let [fourth, fifth] = [4, 5].map(|sequence| protect(audio(sequence)));
        for mut rig in [rig.successor(), rig] {
            for _before_and_after_a_packet_of_the_peer in 0..2 {
                rig.wait(5_000);
                for packet in recorded.iter().chain([&withheld]) {
                    assert_eq!(rig.step(attacker(), packet), (false, peer(A, 4_000)));
                }
                rig.send(A, &fourth);
            }
            assert_eq!(rig.step(elsewhere(6), &fifth), (true, elsewhere(6)), "{latching:?}");
        }
    }
    let (mut rig, mut protect) = secure(Latching::Roaming);
    rig.send(A, &protect(audio(1)));
    rig.wait(200);
    assert_eq!(rig.step(elsewhere(6), &protect(other_stream())), (true, elsewhere(6)));
}

#[test]
fn a_host_that_signaling_has_left_cannot_keep_the_audio_with_its_srtp() {
    for has_new_key in [true, false] {
        let (mut rig, mut protect) = secure(Latching::Nat);
        rig.send(A, &protect(audio(1)));
        rig.commit();
        rig.put(|session| {
            let endpoint = &mut session.endpoints[A];
            endpoint.path = 2;
            endpoint.remote = Some(elsewhere(4_000));
            endpoint.sources = vec![elsewhere(0).ip()];
            let remote = vec![2 + u8::from(has_new_key); 30];
            endpoint.security = Security::Sdes(SrtpKeys::new(keys().0.suite, vec![1; 30], remote));
        });
        let late = rig.step(peer(A, 4_000), &protect(audio(2)));
        if has_new_key {
            assert_eq!(late, (true, elsewhere(4_000)));
        } else {
            assert_eq!(rig.step(elsewhere(6), &protect(audio(3))), (true, elsewhere(6)));
        }
    }
}

#[test]
fn srtp_from_before_a_stream_was_disabled_latches_no_third_party() {
    let (mut rig, mut protect) = secure(Latching::Nat);
    let recorded = protect(audio(1));
    rig.send(A, &recorded);
    rig.commit();
    for (path, security) in [(2, Security::Blocked), (3, Security::Sdes(keys().0))] {
        rig.put(|session| {
            session.endpoints[A].path = path;
            session.endpoints[A].security = security;
        });
    }
    assert_eq!(rig.step(attacker(), &recorded), (false, peer(A, 4_000)));
}
