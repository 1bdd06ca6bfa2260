//! The queue of a leg: pacing, marks and silence.

use super::*;
use crate::pcm::Pcm;

fn mulaw(ms: usize) -> Samples {
    Samples::Mulaw(vec![0x20; 8 * ms].into())
}

fn rig(fills_silence: bool) -> Rig {
    Rig::new(&[AudioLeg { fills_silence, ..leg(A, Codec::Pcmu) }], &[])
}

fn mark(rig: &mut Rig, mark: u64) {
    rig.handle(ToAudio::Mark { call: CALL, leg: A, mark });
}

fn played(rig: &Rig) -> Vec<(u64, u64)> {
    let marks = rig.messages.iter().filter_map(|(ms, message)| match message {
        FromAudio::Played { mark, .. } => Some((*mark, *ms)),
        _ => None,
    });
    marks.collect()
}

#[test]
fn both_kinds_of_samples_are_played_and_captured_in_every_codec() {
    let tone = [(1_000.0, 8_000.0)];
    let narrow = Encoder::Pcmu.encode(&sines(8_000, 400, &tone)).unwrap();
    for codec in CODECS {
        for samples in [linear(&sines(16_000, 400, &tone)), Samples::Mulaw(narrow.clone().into())] {
            let mut rig = Rig::new(&[leg(A, codec)], &[(A, Tracks::Outbound)]);
            rig.enqueue(A, samples);
            rig.wait(400);
            assert_eq!(rig.times(), Vec::from_iter((0..400).step_by(20)), "{codec:?}");
            assert_eq!(rig.numbers()[19], (19, 380, false));
            let audio = rig.audio();
            let context = format!("{codec:?}");
            assert_tone(&audio[audio.len() / 2..], codec::rate(codec).hz(), 1_000.0, &context);
            let captured = Pcm::from_mulaw(&rig.captured(false)).samples;
            assert_tone(&captured[1_600..3_200], 8_000, 1_000.0, &context);
        }
    }
}

#[test]
fn mulaw_reaches_a_pcmu_leg_unchanged() {
    let bytes: Vec<u8> = (0..=255).cycle().take(320).collect();
    let mut rig = rig(false);
    bytes.chunks(7).for_each(|piece| rig.enqueue(A, Samples::Mulaw(piece.to_vec().into())));
    rig.wait(100);
    assert_eq!([&rig.sent[0].1.payload[..], &rig.sent[1].1.payload[..]].concat(), bytes);
}

#[test]
fn what_g711_cannot_carry_is_removed_and_not_folded_down() {
    let mut rig = rig(false);
    rig.enqueue(A, linear(&sines(16_000, 400, &[(3_200.0, 8_000.0), (4_500.0, 8_000.0)])));
    rig.wait(400);
    let audio = &rig.audio()[1_600..];
    assert!(amplitude(audio, 8_000, 3_200.0) > 7_500.0);
    assert!(amplitude(audio, 8_000, 3_500.0) < 80.0);
}

#[test]
fn late_timers_do_not_slow_the_pace_and_a_stall_causes_no_burst() {
    let mut rig = rig(false);
    rig.enqueue(A, mulaw(140));
    for ms in [27, 43, 60, 500, 520, 540] {
        rig.now = rig.start + Duration::from_millis(ms);
        rig.wait(0);
    }
    assert_eq!(rig.times(), [0, 27, 43, 60, 500, 520, 540]);
    assert_eq!(rig.numbers()[3..6], [(3, 60, false), (4, 500, true), (5, 520, false)]);
    assert_eq!(rig.worker.outbox.late, 1);
}

#[test]
fn an_echo_is_not_delayed_by_silence_or_by_earlier_jitter() {
    let mut rig = rig(true);
    for pause in [27, 20, 55, 1, 4, 20] {
        rig.wait(pause);
        rig.enqueue(A, mulaw(20));
    }
    assert_eq!(rig.times(), [0, 20, 27, 47, 102, 103, 107, 127]);
    assert_eq!(rig.numbers()[7], (7, 140, false));
    // Silence follows, with the timestamp of the present.
    rig.wait(100);
    assert_eq!(rig.times()[8..], [207, 227]);
    assert_eq!(rig.numbers()[8], (8, 200, true));
    assert_eq!(rig.sent[9].1.payload, vec![0xff; 160]);
}

#[test]
fn a_partial_frame_is_padded_and_marks_return_after_their_audio() {
    let mut rig = rig(false);
    mark(&mut rig, 1);
    rig.enqueue(A, mulaw(40));
    mark(&mut rig, 2);
    rig.enqueue(A, mulaw(5));
    mark(&mut rig, 3);
    rig.wait(1_000);
    assert_eq!(rig.times(), [0, 20, 70]);
    assert_eq!(rig.sent[2].1.payload, [vec![0x20; 40], vec![0xff; 120]].concat());
    assert_eq!(played(&rig), [(1, 0), (2, 20), (3, 70)]);
    assert_eq!(rig.worker.next_timer(), None);
}

#[test]
fn clearing_drops_audio_and_marks_and_keeps_the_pace() {
    let mut rig = rig(false);
    rig.enqueue(A, mulaw(1_000));
    mark(&mut rig, 1);
    rig.wait(25);
    rig.handle(ToAudio::Clear { call: CALL, leg: A });
    rig.enqueue(A, mulaw(20));
    mark(&mut rig, 2);
    rig.wait(1_000);
    assert_eq!(rig.times(), [0, 20, 40]);
    assert_eq!(played(&rig), [(2, 40)]);
}

#[test]
fn the_queue_is_limited_survives_a_new_codec_and_ends_with_its_call() {
    let mut rig = rig(false);
    rig.enqueue(A, mulaw(9_000));
    rig.handle(ToAudio::Put { call: CALL, legs: vec![leg(A, Codec::G722)], captures: Vec::new() });
    rig.wait(9_000);
    assert_eq!(rig.sent.len(), 200);
    assert_eq!(rig.sent[199].1.format.codec, Codec::G722);
    rig.enqueue(A, mulaw(100));
    rig.handle(ToAudio::Remove(CALL));
    assert_eq!(rig.worker.next_timer(), None);
}
