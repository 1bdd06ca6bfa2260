use super::*;
use crate::latch::{Component, Latches, Source};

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
    let mut latches = Latches::new(now, 1);
    for (seconds, port, nominates, latched) in [(0, 5, false, 5), (0, 6, true, 6), (9, 5, false, 6)]
    {
        let source = Source { component: Component::Rtp, address: peer(A, port) };
        latches.check(now + Duration::from_secs(seconds), source, nominates);
        assert_eq!(latches.address(Component::Rtp), Some(peer(A, latched)));
    }
}
