//! What a peer must not make the relay do.

use super::*;
use crate::secure::Srtp;

const FAX: &[u8] = b"\0\0fax";
const INVITE: &[u8] = b"\r\nINVITE sip:+8821234@carrier.example sip/2.0\r\n";

fn at(address: &str) -> SocketAddr {
    address.parse().unwrap()
}

/// A carrier, and two nodes with a relay each and a control address.
fn reserved() -> Reserved {
    Reserved {
        sockets: vec![at("203.0.113.7:5080"), at("0.0.0.0:7060")],
        hosts: vec![[192, 0, 2, 9].into()],
        relays: vec![(local(A).ip(), 20_000..=20_999), ([192, 0, 2, 2].into(), 20_000..=20_999)],
    }
}

fn cluster(change: impl FnOnce(&mut Session)) -> Rig {
    let mut rig = Rig::new(change);
    rig.relay.cx.destinations.reserve(reserved());
    rig
}

fn make_fax(session: &mut Session) {
    session.endpoints.iter_mut().for_each(|endpoint| endpoint.kind = StreamKind::Opaque);
}

/// Returns whether A is sent audio, RTCP and a DTLS handshake at an address that its SDP names.
fn is_sent_to(address: SocketAddr, networks: &[&str]) -> [bool; 3] {
    let mut rig = cluster(|session| {
        let endpoint = &mut session.endpoints[A];
        endpoint.remote = Some(address);
        endpoint.remote_rtcp = Some(address);
        endpoint.rtcp_mux = false;
        endpoint.networks = networks.iter().map(|network| network.parse().unwrap()).collect();
    });
    let dtls =
        Security::Dtls { is_client: true, peer: Fingerprint::default(), certificate: CERTIFICATE };
    [
        rig.send(B, &audio(1)).is_some(),
        rig.send(B, &rtcp(201, 0, &[1])).is_some(),
        !rig.put(|session| session.endpoints[A].security = dtls).is_empty(),
    ]
}

#[test]
fn no_sip_port_is_sent_to() {
    let addresses = "203.0.113.7:5080 [::ffff:203.0.113.7]:5080 203.0.113.8:5060 203.0.113.8:5061 \
        198.51.100.1:5070 198.51.100.2:5070 192.0.2.2:7060 255.255.255.255:4000 224.0.0.1:4000";
    for address in addresses.split(' ') {
        assert_eq!(is_sent_to(at(address), &["0.0.0.0/0"]), [false; 3], "{address}");
    }
    assert_eq!(is_sent_to(at("203.0.113.7:5082"), &[]), [true; 3]);
}

#[test]
fn a_port_that_becomes_reserved_loses_its_latch() {
    let mut rig = cluster(|_| {});
    rig.send_from(A, peer(A, 9), &audio(1));
    rig.commit();
    for mut rig in [Rig::start(rig.session.clone(), 1), rig] {
        assert_eq!(rig.destination_of_a(), Some(peer(A, 9)));
        rig.relay.cx.destinations.reserve(Reserved { sockets: vec![peer(A, 9)], ..reserved() });
        assert_eq!(rig.destination_of_a(), None);
        assert_eq!(rig.send_from(A, peer(A, 9), &audio(2)), []);
    }
}

#[test]
fn our_hosts_are_reached_only_at_a_relay_or_within_the_networks() {
    for address in ["192.0.2.1:8125", "192.0.2.2:8125", "192.0.2.9:20000", "127.0.0.1:8125"] {
        assert_eq!(is_sent_to(at(address), &[]), [false; 3], "{address}");
        let networks = ["192.0.2.0/24", "127.0.0.1"];
        assert_eq!(is_sent_to(at(address), &networks), [true; 3], "{address}");
    }
    assert_eq!(is_sent_to(at("192.0.2.2:20000"), &[]), [true; 3]);

    let mut rig = cluster(|session| session.endpoints[A].ice = ice());
    assert_eq!(rig.send_from(A, at("192.0.2.2:8125"), &hex::decode(CHECK).unwrap()), []);
}

#[test]
fn a_peer_on_our_own_host_must_send_first() {
    let address = at("192.0.2.1:8125");
    let mut rig = cluster(|session| {
        session.endpoints[A].flow.peer = at("192.0.2.1:5070");
        session.endpoints[A].remote = Some(address);
    });
    assert_eq!(rig.destination_of_a(), None);
    assert_eq!(rig.send_from(A, address, &audio(1)).len(), 1);
    assert_eq!(rig.destination_of_a(), Some(address));
}

#[test]
fn fax_goes_only_to_an_address_that_has_sent_first_or_to_a_relay() {
    let mut rig = cluster(make_fax);
    assert_eq!(rig.send_from(B, attacker(), FAX), []);
    assert_eq!(rig.send_from(A, peer(A, 9), FAX), []);
    let expected = Sent { socket: local(A), to: peer(A, 9), packet: FAX.to_vec() };
    assert_eq!(rig.send_from(B, peer(B, 4_000), FAX), [expected]);
    rig.commit();
    assert!(Rig::start(rig.session, 1).send(B, FAX).is_some());

    let mut joined = cluster(|session| {
        make_fax(session);
        session.endpoints[B].remote = Some(at("192.0.2.2:20000"));
    });
    assert!(joined.send(A, FAX).is_some());
}

#[test]
fn fax_goes_to_a_new_port_of_a_host_that_has_sent_audio() {
    let own = at("192.0.2.1:8125");
    for (source, gateway, is_sent) in [
        (peer(A, 4_000), peer(A, 4_002), true),
        (peer(A, 4_000), attacker(), false),
        (at("192.0.2.1:20100"), own, false),
        (at("127.0.0.21:4000"), at("127.0.0.21:4002"), true),
    ] {
        let mut rig = cluster(|session| {
            session.endpoints[A].remote = Some(source);
            session.endpoints[A].networks =
                vec!["192.0.2.0/24".parse().unwrap(), "127.0.0.0/24".parse().unwrap()];
        });
        assert_eq!(rig.send_from(A, source, &audio(1)).len(), 1);
        rig.commit();
        rig.put(|session| {
            make_fax(session);
            session.endpoints[A].path = 2;
            session.endpoints[A].remote = Some(gateway);
        });
        let mut successor = Rig::start(rig.session.clone(), 1);
        for rig in [&mut rig, &mut successor] {
            let sent = rig.send_from(B, peer(B, 4_000), FAX).pop();
            assert_eq!(sent.map(|sent| sent.to), is_sent.then_some(gateway), "{gateway}");
        }
    }
}

#[test]
fn sip_is_not_forwarded_in_any_disguise() {
    let mut fax = cluster(make_fax);
    fax.send(B, FAX);
    assert_eq!((fax.send(A, INVITE), fax.send(A, FAX).is_some()), (None, true));
    assert_eq!(cluster(|_| {}).send(A, &header(1).packet(INVITE)), None);

    // The sender knows the other leg's key, and so chooses the ciphertext.
    let mut rig = cluster(|session| session.endpoints[B].security = Security::Sdes(keys().0));
    let first = header_of(&rig.send(A, &audio(1)).unwrap());
    let mut disguised = Header { sequence: first.sequence + 1, ..first }.packet(INVITE);
    Srtp::new(&keys().0).unwrap().protect_rtp(&mut disguised).unwrap();
    assert_eq!(rig.send(A, &header(2).packet(&disguised[12..12 + INVITE.len()])), None);
    assert!(rig.send(A, &audio(3)).is_some());
}

/// Sends packets to A, and returns to A whatever B is sent, `ms` later. Returns the number of rounds
/// until no packet is left, or 300.
fn circle(rig: &mut Rig, ms: u64, mut packets: Vec<Vec<u8>>) -> usize {
    let mut rounds = 0;
    while !packets.is_empty() && rounds < 300 {
        packets = packets.iter().filter_map(|packet| rig.send(A, packet)).collect();
        rig.wait(ms);
        rounds += 1;
    }
    rounds
}

#[test]
fn a_packet_does_not_circle() {
    for ms in [10, 1_000, 20_000] {
        for packet in [audio(1), rtcp(201, 0, &[1])] {
            assert_eq!(circle(&mut cluster(|_| {}), ms, vec![packet]), 11);
        }
        let mut fax = cluster(make_fax);
        fax.send(B, FAX);
        assert_eq!(circle(&mut fax, ms, vec![FAX.to_vec()]), 11);
    }
    assert!(circle(&mut cluster(|_| {}), 1_000, (0..400).map(audio).collect()) < 300);
}

#[test]
fn a_packet_does_not_circle_under_ever_new_numbers() {
    let mut rig = cluster(|session| {
        // A receives with the key with which B sends.
        session.endpoints[A].security = Security::Sdes(keys().1);
        session.endpoints[B].security = Security::Sdes(keys().0);
    });
    let mut packet = audio(1);
    Srtp::new(&keys().0).unwrap().protect_rtp(&mut packet).unwrap();
    assert_eq!(circle(&mut rig, 10, vec![packet]), 11);
}

#[test]
fn repeated_events_and_echoed_audio_pass() {
    let mut rig = cluster(|_| {});
    for sequence in 0..200 {
        let echo = rig.send(A, &audio(sequence)).unwrap();
        assert_eq!(rig.send(B, &echo), Some(audio(sequence)));
        rig.wait(20);
    }
    let end = Header { payload_type: 101, ..header(200) }.packet(&[5, 0x8a, 3, 32]);
    assert!((0..10).all(|_| rig.send(A, &end).is_some()));
}

#[test]
fn the_video_streams_of_a_leg_share_one_limit() {
    let mut rig = cluster(|session| {
        session.endpoints.iter_mut().for_each(|endpoint| endpoint.kind = StreamKind::OtherRtp);
        let second = Endpoint { stream: 1, local: local(2), ..session.endpoints[A].clone() };
        session.endpoints.push(second);
    });
    assert_eq!((0..2_000).filter_map(|sequence| rig.send(A, &audio(sequence))).count(), 1_250);
}

#[test]
fn a_compound_packet_causes_bounded_work() {
    let bye = rtcp(203, 20, &[7; 20]).repeat(20);
    assert_eq!(cluster(|_| {}).send(A, &bye), Some(rtcp(203, 4, &[7; 4]).repeat(16)));
}

#[test]
fn packets_that_were_not_negotiated_are_counted_and_are_not_silence() {
    let mut rig = cluster(|session| {
        session.endpoints[B].sends.clear();
        session.timeout = Some(Duration::from_secs(10));
    });
    for sequence in 0..4 {
        assert_eq!(rig.send(B, &audio(sequence)), None);
        rig.wait(9_000);
    }
    assert_eq!(rig.count(|report| matches!(report, Observed::TimedOut { .. })), 0);
    rig.commit();
    assert_eq!(rig.session.learned.quality[0].1.packets, 4);
}
