use std::collections::HashSet;

use super::*;
use crate::rtp::u32_at;
use crate::secure::{Dtls, Identity, Srtp, decrypt_keys, encrypt_keys, fingerprint};

const PEER_SEED: CertificateSeed = Secret([2; 32]);

/// Returns a relay that encrypts toward B, and B's context.
fn sdes() -> (Rig, Srtp) {
    let rig = Rig::new(|session| session.endpoints[B].security = Security::Sdes(keys().0));
    (rig, Srtp::new(&keys().1).unwrap())
}

fn protected(srtp: &mut Srtp, mut packet: Vec<u8>) -> Vec<u8> {
    srtp.protect_rtp(&mut packet).unwrap();
    packet
}

fn is_heard(rig: &mut Rig, srtp: &mut Srtp, sequence: u16) -> bool {
    rig.send(A, &audio(sequence)).is_some_and(|mut packet| srtp.unprotect_rtp(&mut packet).is_ok())
}

#[test]
fn no_index_is_used_twice_while_earlier_relays_still_send() {
    let session = sdes().0.session;
    let mut rigs = [0, 1, 2].map(|seed| Rig::start(session.clone(), seed));
    let mut rtp = HashSet::new();
    let mut reports = HashSet::new();
    // The source wraps, repeats itself, and jumps both ways.
    for (round, first) in [65_530u16, 65_530, 40_000, 65_530, 100].into_iter().enumerate() {
        for rig in &mut rigs {
            if round == 4 {
                rig.put(|session| session.endpoints[B].security = Security::Blocked);
                rig.put(|session| session.endpoints[B].security = Security::Sdes(keys().0));
            }
            let sent: Vec<_> = (0..12)
                .filter_map(|offset| rig.send(A, &audio(first.wrapping_add(offset))))
                .collect();
            assert!(sent.len() >= 9, "round {round}");
            for header in sent.iter().map(|packet| header_of(packet)) {
                assert!(header.sequence < 1 << 15 && rtp.insert((header.ssrc, header.sequence)));
            }
            let report = rig.send(A, &rtcp(201, 0, &[0xaaaa])).unwrap();
            assert!(reports.insert((u32_at(&report, 4), u32_at(&report, 8))));
        }
    }
}

#[test]
fn a_put_keeps_the_context_and_its_replay_protection() {
    let (mut rig, mut phone) = sdes();
    let first = header_of(&rig.send(A, &audio(1)).unwrap());
    let packet = protected(&mut phone, audio(1));
    assert_eq!(rig.send(B, &packet), Some(audio(1)));
    rig.put(|session| session.endpoints[B].receives.push(PCMA));
    assert_eq!((rig.send(B, &packet), rig.send(B, &audio(2))), (None, None));
    assert_eq!(rig.send_from(B, peer(B, 9), &packet), []);
    let second = header_of(&rig.send(A, &audio(2)).unwrap());
    assert_eq!((second.ssrc, second.sequence), (first.ssrc, first.sequence + 1));
}

#[test]
fn a_successor_resumes_past_a_wrap() {
    let (mut rig, mut phone) = sdes();
    for sequence in [65_535, 0] {
        assert!(rig.send(B, &protected(&mut phone, audio(sequence))).is_some());
        assert!(is_heard(&mut rig, &mut phone, sequence));
    }
    let mut rig = Rig::start(rig.session, 1);
    assert_eq!(rig.send(B, &protected(&mut phone, audio(1))), Some(audio(1)));
    assert!(is_heard(&mut rig, &mut phone, 1));
}

#[test]
fn a_source_that_keeps_changing_its_ssrc_does_not_silence_the_stream() {
    let (mut rig, mut phone) = sdes();
    for ssrc in 0..1_100 {
        rig.send(A, &Header { ssrc, timestamp: ssrc, ..header(1) }.packet(&[0]));
        rig.wait(20);
    }
    assert!(is_heard(&mut rig, &mut phone, 1));
}

#[test]
fn rtcp_is_translated_both_ways() {
    let (mut rig, mut phone) = sdes();
    let Header { ssrc, sequence, .. } = header_of(&rig.send(A, &audio(50_000)).unwrap());
    let from_a = |ssrc| [rtcp(200, 0, &[ssrc, 1, 2, 3, 4, 5]), rtcp(203, 1, &[ssrc])].concat();
    let mut received = rig.send(A, &from_a(0xaaaa)).unwrap();
    phone.unprotect_rtcp(&mut received).unwrap();
    assert_eq!(received, from_a(ssrc));

    let from_b = |ssrc, sequence: u32| {
        let report = rtcp(201, 1, &[9, ssrc, 0, sequence, 0, 0, 0]);
        let nack = rtcp(205, 1, &[9, ssrc, sequence << 16 | 3]);
        [report, nack, rtcp(206, 1, &[9, ssrc]), rtcp(206, 4, &[9, 0, ssrc, 1])].concat()
    };
    let mut packet = [from_b(ssrc, sequence.into()), rtcp(206, 1, &[9, !ssrc])].concat();
    phone.protect_rtcp(&mut packet).unwrap();
    assert_eq!(rig.send(B, &packet), Some(from_b(0xaaaa, 50_000)));
}

fn dtls(is_client: bool) -> Rig {
    let peer = fingerprint(&PEER_SEED);
    Rig::new(|session| {
        session.endpoints[B].security = Security::Dtls { is_client, peer, certificate: CERTIFICATE }
    })
}

/// Runs a handshake as B, and returns B's context if B has completed it.
fn handshake(rig: &mut Rig, seed: &CertificateSeed, is_client: bool) -> Option<Srtp> {
    let identity = Identity::new(seed).unwrap();
    let ours = fingerprint(&CERTIFICATE);
    let mut dtls = Dtls::new(&identity, is_client, ours, rig.now).unwrap();
    let mut sent = rig.drain();
    for _flight in 0..6 {
        sent.drain(..).try_for_each(|datagram| dtls.handle(rig.now, &datagram.packet)).ok()?;
        while let Some(datagram) = dtls.poll_transmit() {
            sent.extend(rig.send_from(B, peer(B, 4_000), &datagram));
        }
    }
    Some(Srtp::new(&dtls.take_keys()?).unwrap())
}

#[test]
fn dtls_keys_are_used_once_committed_and_resume_without_a_handshake() {
    for is_client in [true, false] {
        let mut rig = dtls(is_client);
        let mut phone = handshake(&mut rig, &PEER_SEED, !is_client).unwrap();
        let keys = |rig: &Rig| rig.count(|report| matches!(report, Observed::Keys { .. }));
        rig.wait(2_000);
        assert_eq!((keys(&rig), rig.send(A, &audio(1))), (3, None));
        rig.commit();
        assert!(is_heard(&mut rig, &mut phone, 2));
        assert_eq!((rig.wait(30_000), keys(&rig)), (vec![], 0));

        let mut rig = Rig::start(rig.session, 1);
        assert_eq!(rig.wait(30_000), []);
        let mut renewed = handshake(&mut rig, &PEER_SEED, true).unwrap();
        assert!(is_heard(&mut rig, &mut phone, 3));
        rig.commit();
        assert!(is_heard(&mut rig, &mut renewed, 4));

        rig.put(|session| {
            session.endpoints[B].security =
                Security::Dtls { is_client, peer: Fingerprint::default(), certificate: CERTIFICATE }
        });
        assert_eq!(rig.send(A, &audio(5)), None);
    }
}

#[test]
fn both_relays_of_a_move_use_the_dtls_keys_and_follow_a_new_handshake() {
    let mut former = dtls(false);
    let mut phone = handshake(&mut former, &PEER_SEED, true).unwrap();
    former.commit();
    let mut current = Rig::start(former.session.clone(), 1);
    let tunnel =
        Tunnel { is_former: true, routes: Vec::new(), keys: keys().0, arrived: Vec::new() };
    former.put(|session| session.tunnel = Some(tunnel));
    for (sequence, rig) in [(1, &mut former), (2, &mut current)] {
        assert!(is_heard(rig, &mut phone, sequence));
        assert!(rig.send(B, &protected(&mut phone, audio(sequence))).is_some());
    }

    let mut renewed = handshake(&mut current, &PEER_SEED, true).unwrap();
    current.commit();
    former.put(|session| session.learned = current.session.learned.clone());
    assert!(former.send(B, &protected(&mut phone, audio(3))).is_some(), "it was in flight");
    assert!(is_heard(&mut former, &mut renewed, 3) && is_heard(&mut current, &mut renewed, 4));
}

#[test]
fn a_trunk_with_dtls_is_sent_its_packets_at_their_source() {
    let mut rig = dtls(false);
    let mut phone = handshake(&mut rig, &PEER_SEED, true).unwrap();
    rig.session.endpoints[B].latching = Latching::Auto;
    rig.commit();
    rig.send_from(B, peer(B, 6), &protected(&mut phone, audio(1)));
    assert_eq!(rig.send_from(A, peer(A, 4_000), &audio(1))[0].to, peer(B, 6));
}

#[test]
fn a_handshake_with_the_wrong_certificate_fails_and_is_restarted() {
    let mut rig = dtls(true);
    assert!(handshake(&mut rig, &Secret([3; 32]), false).is_none());
    assert_eq!((rig.wait(999), rig.reports.len()), (vec![], 0));
    rig.now += Duration::from_millis(1);
    rig.relay.tick(rig.now);
    assert!(handshake(&mut rig, &PEER_SEED, false).is_some());
}

#[test]
fn the_node_decrypts_stored_keys_only_for_their_call_and_secret() {
    let plain = ExportedKeys::Plaintext(keys().0);
    let encrypt = || {
        let keys = DtlsKeys { peer: Fingerprint::default(), srtp: plain.clone() };
        let observed = Observed::Keys { leg: LEGS[B], stream: 0, keys };
        let mut report = MediaReport { call: CALL, moves: 0, observed };
        encrypt_keys(&Secret([1; 32]), &mut report);
        let Observed::Keys { keys, .. } = report.observed else { return None };
        matches!(keys.srtp, ExportedKeys::Encrypted(_)).then_some(keys)
    };
    assert_ne!(encrypt(), encrypt());
    for (secret, nonce, is_decrypted) in
        [(1, CALL.nonce, true), (2, CALL.nonce, false), (1, 0, false)]
    {
        let mut session = Session { call: CallId { nonce, ..CALL }, ..session() };
        let stored = LearnedEndpoint { leg: LEGS[B], stream: 0, latch: None, keys: encrypt() };
        session.learned.endpoints.push(stored);
        decrypt_keys(&Secret([secret; 32]), &mut session);
        let keys = session.learned.endpoints[0].keys.as_ref().unwrap();
        assert_eq!(keys.srtp == plain, is_decrypted);
    }
}

#[test]
fn another_suite_keeps_the_old_key_for_packets_in_flight_and_sends_with_a_new_ssrc() {
    let (mut rig, mut phone) = sdes();
    let before = header_of(&rig.send(A, &audio(1)).unwrap());
    assert!(rig.send(B, &protected(&mut phone, audio(1))).is_some());
    let gcm =
        |local, remote| SrtpKeys::new(SrtpSuite::AeadAes256Gcm, vec![local; 44], vec![remote; 44]);
    rig.put(|session| session.endpoints[B].security = Security::Sdes(gcm(3, 4)));
    assert_eq!(rig.send(B, &protected(&mut phone, audio(2))), Some(audio(2)));
    let mut phone = Srtp::new(&gcm(4, 3)).unwrap();
    assert_eq!(rig.send(B, &protected(&mut phone, audio(3))), Some(audio(3)));
    let mut packet = rig.send(A, &audio(2)).unwrap();
    phone.unprotect_rtp(&mut packet).unwrap();
    assert_ne!(header_of(&packet).ssrc, before.ssrc);
}

#[test]
fn a_peer_with_a_new_key_gets_a_new_stream_if_ours_has_rolled_over() {
    for (step, is_new_stream) in [(1, false), (2_900, true)] {
        let (mut rig, _) = sdes();
        let ssrc = |rig: &mut Rig, count: u16| {
            header_of(&rig.send(A, &audio(count.wrapping_mul(step))).unwrap()).ssrc
        };
        let before = ssrc(&mut rig, 0);
        assert!((1..25).all(|count| ssrc(&mut rig, count) == before));
        let renewed = SrtpKeys::new(keys().0.suite, vec![1; 30], vec![3; 30]);
        rig.put(|session| session.endpoints[B].security = Security::Sdes(renewed));
        assert_eq!(ssrc(&mut rig, 25) != before, is_new_stream);
    }
}
