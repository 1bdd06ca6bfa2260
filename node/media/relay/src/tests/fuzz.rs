//! Sends random and mutated packets. `HOLDLINE_FUZZ` multiplies the number of sessions, and
//! `HOLDLINE_FUZZ_SEED` sets the first seed.

use rand::RngExt as _;

use super::*;
use crate::rtp::Protocol;
use crate::secure::{Dtls, Identity, Srtp, fingerprint};

fn samples(now: Instant) -> Vec<Vec<u8>> {
    let identity = Identity::new(&CERTIFICATE).unwrap();
    let mut client = Dtls::new(&identity, true, Fingerprint::default(), now).unwrap();
    let report = rtcp(200, 1, &[0xaaaa, 1, 2, 3, 4, 5, 0xaaaa, 0, 1, 2, 0x1_0000, 4]);
    vec![
        audio(1),
        [&[0xb1, 0], &audio(2)[2..16], &[0, 0, 0, 1, 9, 9, 9, 9, 7, 7, 0, 2]].concat(),
        Header { payload_type: 101, ..header(3) }.packet(&[1, 0x8a, 1, 0]),
        [report, rtcp(202, 1, &[1, 0x0101_6100]), rtcp(203, 2, &[1, 2])].concat(),
        [rtcp(205, 1, &[1, 0xaaaa, 5]), rtcp(206, 4, &[1, 0, 0xaaaa, 1])].concat(),
        rtcp(206, 15, &[1, 0, u32::from_be_bytes(*b"REMB"), 1 << 24, 0xaaaa]),
        hex::decode(CHECK).unwrap(),
        client.poll_transmit().unwrap(),
    ]
}

fn mutate(rng: &mut ChaCha20Rng, packet: &mut Vec<u8>) {
    for _ in 0..rng.random_range(0..4) {
        let at = rng.random_range(0..=packet.len());
        match rng.random_range(0..8) {
            0 => packet.truncate(at),
            1 => packet.insert(at, rng.random()),
            2 => packet.iter_mut().skip(at).for_each(|byte| *byte = rng.random()),
            3 | 4 => packet.iter_mut().skip(at % 12).take(1).for_each(|byte| *byte = rng.random()),
            _ => packet
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|byte| *byte ^= 1 << rng.random_range(0..8)),
        }
    }
}

fn reconfigure(rng: &mut ChaCha20Rng, session: &mut Session, peer: &Fingerprint) {
    let endpoint = &mut session.endpoints[rng.random_range(0..2)];
    endpoint.path = rng.random_range(0..2);
    endpoint.ice = ice().filter(|_| rng.random_ratio(1, 5));
    endpoint.rtcp_mux = rng.random();
    endpoint.latching = [Latching::Auto, Latching::Off, Latching::Nat][rng.random_range(0..3)];
    endpoint.kind = if rng.random_ratio(1, 9) { StreamKind::Opaque } else { StreamKind::Audio };
    endpoint.receives = vec![if rng.random() { PCMU } else { PCMA }];
    let clock_hz = rng.random::<u32>() >> rng.random_range(0..32);
    endpoint.receives.extend(rng.random::<bool>().then_some(Payload {
        number: 96,
        clock_hz,
        ..EVENTS
    }));
    endpoint.security = match rng.random_range(0..5) {
        0 => {
            Security::Dtls { is_client: rng.random(), peer: peer.clone(), certificate: CERTIFICATE }
        }
        1 | 2 => Security::Sdes(keys().0),
        _ => Security::Plain,
    };
    let number = session.digits.len() as u32;
    let digit = Digit {
        to: endpoint.leg,
        event: rng.random(),
        duration_ms: rng.random::<u16>() >> rng.random_range(0..16),
    };
    session.digits.push(PlayedDigit { number, cseq: 0, digit });
}

#[test]
fn no_packet_panics_or_reaches_a_third_party() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("HOLDLINE_FUZZ_SEED").unwrap_or(1);
    let certificate = fingerprint(&CERTIFICATE);
    for seed in first..first + 10 * number("HOLDLINE_FUZZ").unwrap_or(1) {
        println!("seed {seed}");
        let mut rng = ChaCha20Rng::seed_from_u64(seed);
        let mut rig = Rig::start(session(), !seed);
        let samples = samples(rig.now);
        let mut phone = Srtp::new(&keys().1).unwrap();
        for step in 1..1_000u16 {
            if step % 50 == 0 {
                rig.put(|session| reconfigure(&mut rng, session, &certificate));
            }
            let side = rng.random_range(0..2);
            let mut packet = samples[rng.random_range(0..samples.len())].clone();
            if Protocol::of(&packet) == Protocol::Rtp {
                packet[2..4].copy_from_slice(&step.to_be_bytes());
            }
            mutate(&mut rng, &mut packet);
            // An attacker that had the sample check or an SRTP key would be the peer.
            if Protocol::of(&packet) != Protocol::Stun {
                assert_eq!(rig.send_from(side, attacker(), &packet), []);
            }
            if rig.session.endpoints[side].security != Security::Plain {
                let _may_fail = match Protocol::of(&packet) {
                    Protocol::Rtp => phone.protect_rtp(&mut packet),
                    Protocol::Rtcp => phone.protect_rtcp(&mut packet),
                    _ => Ok(()),
                };
            }
            let mut sent = rig.send_from(side, peer(side, rng.random_range(4_000..4_002)), &packet);
            sent.extend(rig.wait(rng.random_range(0..40)));
            assert!(sent.iter().all(|datagram| datagram.to != attacker()));
        }
    }
}
