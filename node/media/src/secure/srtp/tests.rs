use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// The master key and salt of RFC 3711 appendix B.3.
const KEY: &str = "e1f97a0d3e018be0d64fa32c06de41390ec675ad498afeebb6960b3aabe6";

fn keys() -> SrtpKeys {
    let key = Secret(hex::decode(KEY).unwrap());
    SrtpKeys { suite: SrtpSuite::AesCm128HmacSha1_80, local: key.clone(), remote: key }
}

fn srtp() -> Srtp {
    Srtp::new(&keys()).unwrap()
}

fn rtp(ssrc: u32, index: u64) -> Vec<u8> {
    let sequence = (index as u16).to_be_bytes();
    [&[0x80, 0x0f][..], &sequence, &[0xde, 0xca, 0xfb, 0xad], &ssrc.to_be_bytes(), &[0xab; 16]]
        .concat()
}

fn protect(sender: &mut Srtp, ssrc: u32, index: u64) -> Result<Vec<u8>, SecureError> {
    let mut packet = rtp(ssrc, index);
    sender.protect_rtp(&mut packet).map(|()| packet)
}

/// Returns the packets of SSRC 1 from `start` on, as the library alone protects them.
fn stream(start: u64) -> impl Iterator<Item = Vec<u8>> {
    let mut context = srtp().outbound;
    for index in (0..start).step_by(20_000) {
        context.encrypt_rtp(&rtp(1, index)).unwrap();
    }
    (start..).map(move |index| context.encrypt_rtp(&rtp(1, index)).unwrap().to_vec())
}

#[test]
fn a_packet_matches_the_reference_implementation() {
    let mut packet = protect(&mut srtp(), 0xcafe_babe, 0x1234).unwrap();
    let expected = "800f1234decafbadcafebabe4e55dc4ce79978d88ca4d215949d2402b78d6acc99ea179b8dbb";
    assert_eq!(hex::encode(&packet), expected);
    srtp().unprotect_rtp(&mut packet).unwrap();
    assert_eq!(packet, rtp(0xcafe_babe, 0x1234));
}

#[test]
fn the_rollover_counter_is_found_in_the_middle_of_a_stream() {
    for (counter, most_lost) in [(0, 0), (1, 0), (11, 2), (31, 7), (32, 0), (400, 92), (543, 127)] {
        let mut receiver = srtp();
        let start = counter << 16 | 40_000;
        let mut packets = stream(start).zip(start..);
        let mut receive = || {
            let (mut packet, index) = packets.next().unwrap();
            receiver.unprotect_rtp(&mut packet).is_ok() && packet == rtp(1, index)
        };
        assert!((0..=most_lost).any(|_| receive()), "counter {counter}");
        assert!((0..100).all(|_| receive()), "counter {counter}");
    }
}

#[test]
fn forged_packets_do_not_stop_the_search() {
    for forged in 1..8 {
        let mut receiver = srtp();
        let found = stream(11 << 16).take(8_000).any(|mut packet| {
            for ssrc in 0..forged {
                assert!(receiver.unprotect_rtp(&mut rtp(ssrc, 7)).is_err());
            }
            receiver.unprotect_rtp(&mut packet).is_ok()
        });
        assert!(found, "{forged} forged packets for each real one");
        assert_eq!(receiver.inbound.sources.known.len(), 1);
    }
}

/// Returns the number of counters that the search of the higher range has tried in vain.
fn tried(receiver: &Srtp) -> u64 {
    let search = &receiver.inbound.recovery.searches[1];
    search.next - search.counters.start
}

#[test]
fn forged_packets_search_only_once_and_derive_no_keys() {
    for has_stream in [true, false] {
        let mut receiver = srtp();
        let forge = |receiver: &mut Srtp, count: u32| {
            let is_rejected = |ssrc| receiver.unprotect_rtp(&mut rtp(ssrc, 7)).is_err();
            assert!((0..count).all(is_rejected));
        };
        if has_stream {
            receiver.unprotect_rtp(&mut stream(0).next().unwrap()).unwrap();
        } else {
            forge(&mut receiver, EAGER_PACKETS as u32);
        }
        let before = tried(&receiver);
        forge(&mut receiver, 320);
        assert!(tried(&receiver) - before < 40, "{before} to {}", tried(&receiver));
        assert!(receiver.inbound.sources.spare.is_some());

        // A stream is still found, however long the forging has lasted.
        let mut packets = stream(11 << 16).take(8_000);
        assert!(packets.any(|mut packet| receiver.unprotect_rtp(&mut packet).is_ok()));
    }
}

#[test]
fn a_stream_is_found_again_after_a_long_gap_and_its_past_stays_rejected() {
    let mut receiver = srtp();
    let old = stream(1 << 16).next().unwrap();
    receiver.unprotect_rtp(&mut old.clone()).unwrap();
    assert!(
        stream(5 << 16).take(1_000).any(|mut packet| receiver.unprotect_rtp(&mut packet).is_ok())
    );
    assert!((0..20).all(|_| receiver.unprotect_rtp(&mut old.clone()).is_err()));
}

#[test]
fn replays_are_rejected_until_the_key_changes() {
    let mut sender = srtp();
    let mut receiver = srtp();
    let packet = protect(&mut sender, 1, 9).unwrap();
    let plain = vec![0x80, 201, 0, 2, 0, 0, 0, 1, 1, 2, 3, 4];
    let mut report = plain.clone();
    sender.protect_rtcp(&mut report).unwrap();
    let mut received = report.clone();
    receiver.unprotect_rtcp(&mut received).unwrap();
    assert_eq!(received, plain);
    receiver.unprotect_rtp(&mut packet.clone()).unwrap();

    receiver.set_remote(&keys()).unwrap();
    assert_eq!(receiver.unprotect_rtp(&mut packet.clone()), Err(SecureError::Replayed));
    assert_eq!(receiver.unprotect_rtcp(&mut report), Err(SecureError::Replayed));

    protect(&mut receiver, 2, 1).unwrap();
    receiver.set_remote(&SrtpKeys { remote: Secret(vec![1; 30]), ..keys() }).unwrap();
    assert_eq!(receiver.unprotect_rtp(&mut { packet }), Err(SecureError::NotAuthentic));
    assert_eq!(protect(&mut receiver, 2, 1), Err(SecureError::IndexUsed));
}

#[test]
fn an_index_is_never_used_twice() {
    let mut sender = srtp();
    let sent = [0, 0, 65_535, 65_536, 65_535, 65_534, 90_000, 70_000, 90_001];
    let allowed = [true, false, true, true, false, true, true, false, true];
    assert_eq!(sent.map(|index| protect(&mut sender, 1, index).is_ok()), allowed);
    assert!(protect(&mut sender, 2, 70_000).is_ok());
}

#[test]
fn the_number_of_sources_is_bounded() {
    let mut sender = srtp();
    let mut receiver = srtp();
    for ssrc in 0..MAX_OUTBOUND_SOURCES as u32 {
        receiver.unprotect_rtp(&mut protect(&mut sender, ssrc, 1).unwrap()).unwrap();
    }
    assert_eq!(receiver.inbound.sources.known.len(), MAX_INBOUND_SOURCES);
    assert_eq!(protect(&mut sender, u32::MAX, 1), Err(SecureError::TooManySources));
    assert_eq!(protect(&mut sender, 0, 1), Err(SecureError::IndexUsed));
}

proptest! {
    /// Equal packets would have equal ciphertext if they had the same index.
    #[test]
    fn any_jumps_give_fresh_packets_that_a_receiver_follows(
        jumps in vec(prop_oneof![any::<i16>(), -3..3i16, Just(i16::MAX), Just(i16::MIN)], 1..60),
    ) {
        let mut sender = srtp();
        let mut receiver = srtp();
        let mut sequence = 0u16;
        let mut seen = Vec::new();
        for jump in jumps {
            sequence = sequence.wrapping_add_signed(jump);
            let Ok(mut packet) = protect(&mut sender, 1, sequence.into()) else { continue };
            prop_assert!(!seen.contains(&packet));
            seen.push(packet.clone());
            prop_assert_eq!(receiver.unprotect_rtp(&mut packet), Ok(()));
            prop_assert_eq!(packet, rtp(1, sequence.into()));
        }
    }

    #[test]
    fn random_bytes_are_never_authentic_and_never_panic(
        first in prop_oneof![any::<u8>(), Just(0x80), Just(0x90)],
        profile in prop_oneof![Just([0xbe, 0xde]), Just([0x10, 0]), any::<[u8; 2]>()],
        words in 0..4u8,
        rest in vec(prop_oneof![any::<u8>(), 0..3u8], 0..40),
        length in 0..70usize,
    ) {
        let mut packet = [&[first][..], &[1; 11], &profile, &[0, words], &rest].concat();
        packet.truncate(length);
        let mut srtp = srtp();
        prop_assert!(srtp.unprotect_rtp(&mut packet).is_err());
        prop_assert!(srtp.unprotect_rtcp(&mut packet).is_err());
        let _ = srtp.protect_rtcp(&mut packet.clone());
        let mut copy = packet.clone();
        if srtp.protect_rtp(&mut copy).is_ok() {
            prop_assert_eq!(srtp.unprotect_rtp(&mut copy), Ok(()));
            prop_assert_eq!(copy, packet);
        }
    }
}
