use holdline_types::media::Secret;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// The master key and salt of RFC 3711 appendix B.3.
const KEY: &str = "e1f97a0d3e018be0d64fa32c06de41390ec675ad498afeebb6960b3aabe6";

const SUITES: [SrtpSuite; 6] = [
    SrtpSuite::AesCm128HmacSha1_80,
    SrtpSuite::AesCm128HmacSha1_32,
    SrtpSuite::AesCm256HmacSha1_80,
    SrtpSuite::AesCm256HmacSha1_32,
    SrtpSuite::AeadAes128Gcm,
    SrtpSuite::AeadAes256Gcm,
];

fn keys() -> SrtpKeys {
    let key = hex::decode(KEY).unwrap();
    SrtpKeys::new(SrtpSuite::AesCm128HmacSha1_80, key.clone(), key)
}

/// Returns the same key for both directions. Its bytes count up from `first`.
fn keys_of(suite: SrtpSuite, first: u8) -> SrtpKeys {
    let key: Vec<u8> = (first..).take(suite.master_bytes()).collect();
    SrtpKeys::new(suite, key.clone(), key)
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

/// Returns the packet of SSRC 1 with any index.
fn packet_at(keys: &SrtpKeys, index: u64) -> Vec<u8> {
    let mut packet = rtp(1, index);
    Outbound::new(keys).unwrap().rtp.protect(&mut packet, index).unwrap();
    packet
}

fn stream(start: u64) -> impl Iterator<Item = Vec<u8>> {
    (start..).map(|index| packet_at(&keys(), index))
}

/// Each line is from libsrtp 2.5: a suite, an MKI, an RTP packet with a CSRC and an extension after a
/// wrap, and an RTCP packet with and without encryption.
#[test]
fn every_suite_matches_libsrtp_with_and_without_an_mki() {
    let plain = "910f0005decafbadcafebabe00000007bede000110aa0000abababababababab";
    let plain = hex::decode(plain).unwrap();
    let report = hex::decode("80c90002cafebabe01020304").unwrap();
    let mut lines = include_str!("libsrtp.txt").lines();
    for suite in SUITES.into_iter().flat_map(|suite| [suite; 2]) {
        let line = lines.next().unwrap().strip_prefix(&format!("{suite:?} ")).unwrap();
        let fields = line.split(' ').map(|field| hex::decode(field.trim_matches('-')).unwrap());
        let [mki, audio, encrypted, authenticated]: [Vec<u8>; 4] =
            fields.collect::<Vec<_>>().try_into().unwrap();
        let mut keys = keys_of(suite, 0);
        keys.remote[0].mki.clone_from(&mki);
        for (encrypts_rtcp, control) in [(true, encrypted), (false, authenticated)] {
            let mut srtp = Srtp::new(&SrtpKeys { encrypts_rtcp, ..keys.clone() }).unwrap();
            let mut received = [audio.clone(), control.clone()];
            srtp.unprotect_rtp(&mut received[0]).unwrap();
            srtp.unprotect_rtcp(&mut received[1]).unwrap();
            assert_eq!(received, [plain.clone(), report.clone()], "{suite:?}");

            protect(&mut srtp, 0xcafe_babe, 0xffff).unwrap();
            srtp.protect_rtp(&mut received[0]).unwrap();
            srtp.protect_rtcp(&mut received[1]).unwrap();
            assert_eq!(received == [audio.clone(), control], mki.is_empty(), "{suite:?}");
        }
    }
}

#[test]
fn every_suite_rejects_any_changed_byte_and_then_finds_the_rollover_counter() {
    for suite in SUITES {
        let keys = keys_of(suite, 0);
        let mut report = vec![0x80, 201, 0, 2, 0, 0, 0, 1, 1, 2, 3, 4];
        let mut srtp = Srtp::new(&keys).unwrap();
        srtp.protect_rtcp(&mut report).unwrap();
        for (kind, packet) in [(Kind::Rtp, packet_at(&keys, 9)), (Kind::Rtcp, report)] {
            for at in 0..packet.len() {
                let mut forged = packet.clone();
                forged[at] ^= 0x80;
                let before = forged.clone();
                let result = match kind {
                    Kind::Rtp => srtp.unprotect_rtp(&mut forged),
                    Kind::Rtcp => srtp.unprotect_rtcp(&mut forged),
                };
                assert!(result.is_err() && forged == before, "{suite:?} {kind:?} {at}");
            }
        }
        let mut packets = (20 << 16..).take(8).map(|index| packet_at(&keys, index));
        assert!(packets.any(|mut packet| srtp.unprotect_rtp(&mut packet).is_ok()), "{suite:?}");
    }
}

#[test]
fn the_mki_selects_among_several_keys() {
    let [one, two] = [0, 1].map(|first| keys_of(SrtpSuite::AeadAes128Gcm, first));
    let identified = |keys: &SrtpKeys, mki| PeerKey { key: keys.local.clone(), mki: vec![mki] };
    let remote = vec![identified(&one, 1), identified(&two, 2)];
    let mut srtp = Srtp::new(&SrtpKeys { remote, ..one.clone() }).unwrap();
    let packets =
        [(&one, 1, true), (&two, 2, true), (&one, 1, true), (&one, 2, false), (&one, 3, false)];
    for (index, (keys, mki, is_accepted)) in (1..).zip(packets) {
        let mut packet = packet_at(keys, index);
        packet.push(mki);
        assert_eq!(srtp.unprotect_rtp(&mut packet).is_ok(), is_accepted, "packet {index}");
    }
}

#[test]
fn a_new_key_loses_no_packet_and_ends_the_old_one_when_it_is_used() {
    let new = keys_of(SrtpSuite::AeadAes256Gcm, 0);
    let late = 31 << 16;
    // The sender either keeps its rollover counter, or starts again.
    for next in [late + 102, 7] {
        let mut srtp = srtp();
        let is_heard = |srtp: &mut Srtp, keys: &SrtpKeys, index| {
            srtp.unprotect_rtp(&mut packet_at(keys, index)).is_ok()
        };
        assert!((late..late + 8).any(|index| is_heard(&mut srtp, &keys(), index)));
        // A key that is never used does not displace the one in use.
        srtp.update(&keys_of(SrtpSuite::AesCm128HmacSha1_80, 9)).unwrap();
        srtp.update(&new).unwrap();
        assert!(is_heard(&mut srtp, &keys(), late + 100));
        assert!(is_heard(&mut srtp, &new, next));
        assert!(!is_heard(&mut srtp, &keys(), late + 101));
        assert_eq!(srtp.inbound.len(), 1);
    }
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
        assert_eq!(receiver.inbound[0].sources.0.len(), 1);
    }
}

/// Returns the number of counters that the search of the higher range has tried in vain.
fn tried(receiver: &Srtp) -> u64 {
    receiver.inbound[0].search.next[1] - SEARCHED[1].start
}

#[test]
fn forged_packets_search_only_once() {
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
fn an_update_forgets_no_index() {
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

    receiver.update(&keys()).unwrap();
    assert_eq!(receiver.unprotect_rtp(&mut packet.clone()), Err(SecureError::Replayed));
    assert_eq!(receiver.unprotect_rtcp(&mut report), Err(SecureError::Replayed));

    protect(&mut receiver, 2, 1).unwrap();
    let remote = vec![PeerKey { key: Secret(vec![1; 30]), mki: Vec::new() }];
    receiver.update(&SrtpKeys { remote, ..keys() }).unwrap();
    assert_eq!(receiver.unprotect_rtp(&mut { packet }), Err(SecureError::Replayed));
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
    assert_eq!(receiver.inbound[0].sources.0.len(), MAX_INBOUND_SOURCES);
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
        suite in prop::sample::select(SUITES.to_vec()),
    ) {
        let mut packet = [&[first][..], &[1; 11], &profile, &[0, words], &rest].concat();
        packet.truncate(length);
        let mut srtp = Srtp::new(&keys_of(suite, 0)).unwrap();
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
