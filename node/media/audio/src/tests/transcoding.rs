//! Audio that a leg sends: transcoding, captures and hostile packets.

use proptest::prelude::*;

use super::*;
use crate::pcm::Pcm;

fn rig(from: Codec, to: Codec) -> Rig {
    let legs = [AudioLeg { transcodes_to: Some(B), ..leg(A, from) }, leg(B, to)];
    Rig::new(&legs, &[(A, Tracks::Inbound)])
}

fn tone(codec: Codec, ptime_ms: u32, ms: u32) -> Vec<AudioPacket> {
    packets(codec, ptime_ms, &sines(codec::rate(codec).hz(), ms, &[(1_000.0, 8_000.0)]))
}

#[test]
fn every_pair_of_codecs_is_transcoded_without_waiting() {
    for from in CODECS {
        for to in CODECS {
            let mut rig = rig(from, to);
            rig.stream(20, &tone(from, 20, 400));
            let context = format!("{from:?} to {to:?}");
            assert_eq!(rig.times(), Vec::from_iter((0..400).step_by(20)), "{context}");
            let audio = rig.audio();
            assert_tone(&audio[audio.len() / 2..], codec::rate(to).hz(), 1_000.0, &context);
            let captured = Pcm::from_mulaw(&rig.captured(true)).samples;
            assert_tone(&captured[1_600..], 8_000, 1_000.0, &context);
        }
    }
}

#[test]
fn any_packet_time_becomes_20_ms() {
    for (codec, ptime_ms) in [(Codec::Pcma, 10), (Codec::G722, 30), (Codec::Opus, 120)] {
        let mut rig = rig(codec, Codec::Pcmu);
        rig.stream(ptime_ms, &tone(codec, ptime_ms, 480));
        let expected = (0..24).map(|index| (index, u32::from(index) * 20, index == 0));
        assert_eq!(rig.numbers(), Vec::from_iter(expected), "{codec:?}");
        assert_tone(&rig.audio()[1_920..], 8_000, 1_000.0, &format!("{codec:?}"));
    }
}

#[test]
fn loss_pauses_and_new_sources_keep_their_place_in_time() {
    let mut rig = rig(Codec::Pcmu, Codec::Opus);
    let sent = tone(Codec::Pcmu, 20, 1_000);
    // The third packet is late, and the fourth comes twice.
    rig.stream(20, &[0, 1, 3, 2, 3].map(|index| sent[index].clone()));
    rig.wait(500);
    rig.stream(20, &[AudioPacket { sequence: sent[4].sequence, ..sent[30].clone() }]);
    rig.wait(100);
    rig.stream(20, &[AudioPacket { ssrc: 8, ..sent[0].clone() }]);
    rig.wait(100);
    rig.stream(20, &[AudioPacket { ssrc: 8, timestamp: 1 << 30, ..sent[1].clone() }]);
    let expected = [
        (0, 0, true),
        (1, 20, false),
        (3, 60, false),
        (4, 600, true),
        (5, 720, true),
        (6, 840, true),
    ];
    assert_eq!(rig.numbers(), expected);
}

#[test]
fn lost_opus_is_concealed() {
    let mut rig = rig(Codec::Opus, Codec::Pcmu);
    let mut sent = tone(Codec::Opus, 20, 400);
    sent.remove(15);
    rig.stream(20, &sent);
    assert_eq!(rig.numbers()[19], (19, 380, false));
    assert!(amplitude(&rig.audio()[15 * 160..16 * 160], 8_000, 1_000.0) > 2_000.0);
}

#[test]
fn played_audio_replaces_the_other_leg_in_the_packets_and_in_the_outbound_track() {
    for transcodes_to in [None, Some(B)] {
        let from = AudioLeg { transcodes_to, ..leg(A, Codec::Pcmu) };
        let to = AudioLeg { hears: Some(A), ..leg(B, Codec::Pcmu) };
        let mut rig = Rig::new(&[from, to], &[(B, Tracks::Outbound)]);
        let sent = packets(Codec::Pcmu, 20, &[0; 160 * 10]);
        rig.stream(20, &sent[..2]);
        rig.enqueue(B, Samples::Mulaw(vec![0x20; 320].into()));
        rig.stream(20, &sent[2..]);
        let frames: Vec<u8> = rig.captured(false).into_iter().step_by(160).collect();
        assert_eq!(frames, [0xff, 0xff, 0x20, 0x20, 0xff, 0xff, 0xff]);
        let expected: &[u64] =
            if transcodes_to.is_some() { &[0, 20, 40, 60, 140, 160, 180] } else { &[40, 60] };
        assert_eq!(rig.times(), expected);
        let stamps = rig.numbers().into_iter().map(|(_, ms, _)| u64::from(ms) + expected[0]);
        assert_eq!(Vec::from_iter(stamps), expected);
    }
}

#[test]
fn a_track_without_packets_continues_as_silence() {
    let mut rig = rig(Codec::Pcmu, Codec::Pcma);
    rig.stream(20, &tone(Codec::Pcmu, 20, 20));
    rig.wait(120);
    assert_eq!(Vec::from_iter(rig.messages.iter().map(|(ms, _)| *ms)), [0, 100, 120, 140]);
    assert_eq!(rig.captured(true)[160..], [0xff; 480]);
}

#[test]
fn a_flood_is_decoded_at_no_more_than_twice_real_time() {
    let mut rig = rig(Codec::Opus, Codec::Pcmu);
    let mut packet = tone(Codec::Opus, 120, 120).remove(0);
    for _ in 0..1_000 {
        packet.sequence = packet.sequence.wrapping_add(1);
        packet.timestamp = packet.timestamp.wrapping_add(120 * 48);
        rig.receive(&packet);
        rig.wait(2);
    }
    // The 2 s allow 4 s, and a burst of 1 s.
    assert!((200..=250).contains(&rig.sent.len()), "{} packets", rig.sent.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn garbage_yields_only_whole_frames_at_a_bounded_rate(
        to in 0..4_usize,
        garbage in prop::collection::vec(
            (0..4_usize, 0..4_u16, 0..2_000_u32, prop::collection::vec(any::<u8>(), 0..700)),
            0..40,
        ),
    ) {
        let from = AudioLeg { transcodes_to: Some(B), detects_tones: true, ..leg(A, Codec::Pcmu) };
        let mut rig = Rig::new(&[from, leg(B, CODECS[to])], &[(A, Tracks::Both), (B, Tracks::Both)]);
        let mut packet = tone(Codec::Pcmu, 20, 20).remove(0);
        for (codec, step, clock, payload) in garbage {
            // Most packets keep the codec, so that gaps are measured.
            packet.format = if step == 0 { format(CODECS[codec]) } else { packet.format };
            packet.sequence = packet.sequence.wrapping_add(step);
            packet.timestamp = packet.timestamp.wrapping_add(clock);
            packet.payload = payload.into();
            rig.receive(&packet);
            rig.wait(5);
        }
        prop_assert!(rig.sent.len() < 120);
        prop_assert_eq!(rig.captured(true).len() % 160, 0);
        for (_, packet) in &rig.sent {
            prop_assert_eq!(Decoder::ticks(CODECS[to], &packet.payload), Some(160));
        }
    }
}
