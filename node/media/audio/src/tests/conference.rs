//! Participants and their mixer in one worker. The tests pass the messages on as a node does.

use holdline_types::conference::{ConferenceId, Mixed, Voice};

use super::*;
use crate::jitter::JitterBuffer;
use crate::protocol::MixerSettings;

pub(super) const ROOM: ConferenceId = ConferenceId { call: CALL, number: 1 };

pub(super) fn settings(speakers: &[CallId]) -> MixerSettings {
    MixerSettings { speakers: speakers.to_vec(), beeps: 0, is_recorded: false }
}

pub(super) fn voice(call: CallId, number: u32, samples: &[i16]) -> Voice {
    let frame = samples.iter().flat_map(|sample| sample.to_le_bytes()).collect();
    Voice { conference: ROOM, call, number, frame }
}

fn call(index: usize) -> CallId {
    CallId { nonce: 100 + index as u64, ..CALL }
}

struct Room {
    rig: Rig,
    calls: Vec<CallId>,
    /// The number of the rig's messages that have been passed on.
    passed: usize,
}

impl Room {
    fn new(codecs: &[Codec]) -> Self {
        let mut rig = Rig::new(&[], &[]);
        let calls: Vec<_> = (0..codecs.len()).map(call).collect();
        for (&call, &codec) in calls.iter().zip(codecs) {
            let legs = vec![AudioLeg { fills_silence: true, ..leg(A, codec) }];
            rig.handle(ToAudio::Put { call, legs, captures: vec![(A, Tracks::Outbound)] });
            let mixed = Some(Mixed { conference: ROOM, leg: A, is_muted: false });
            rig.handle(ToAudio::Join { call, mixed });
        }
        rig.handle(ToAudio::PutMixer(ROOM, settings(&calls)));
        Self { rig, calls, passed: 0 }
    }

    fn wait(&mut self, ms: u64) {
        for _ in 0..ms {
            while let Some((_, message)) = self.rig.messages.get(self.passed).cloned() {
                self.passed += 1;
                if let FromAudio::Voice(voice) = message {
                    self.rig.handle(ToAudio::Voice(voice));
                } else if let FromAudio::Mix { conference, common, own, .. } = message {
                    for call in self.calls.clone() {
                        let own = own.iter().find(|(speaker, _)| *speaker == call);
                        let frame = own.map_or(&common, |(_, frame)| frame).clone();
                        self.rig.handle(ToAudio::Mix { conference, calls: vec![call], frame });
                    }
                }
            }
            self.rig.wait(1);
        }
    }

    /// Lets the first participants each send a tone, given by its codec, frequency and amplitude.
    fn speak(&mut self, ms: u32, tones: &[(Codec, f64, f64)]) {
        let encode = |&(codec, hz, level): &(Codec, f64, f64)| {
            packets(codec, 20, &sines(codec::rate(codec).hz(), ms, &[(hz, level)]))
        };
        let streams: Vec<_> = tones.iter().map(encode).collect();
        for frame in 0..ms as usize / 20 {
            for (index, stream) in streams.iter().enumerate() {
                self.rig.receive(&AudioPacket { call: call(index), ..stream[frame].clone() });
            }
            self.wait(20);
        }
    }

    /// Returns the frames that a participant has been sent, each with its time.
    fn heard(&self, index: usize, codec: Codec) -> Vec<(u64, Vec<i16>)> {
        let mut decoder = Decoder::new(codec).unwrap();
        let sent = self.rig.sent.iter().filter(|(_, packet)| packet.call == call(index));
        sent.map(|(ms, packet)| (*ms, decoder.decode(&packet.payload, 160).unwrap().samples))
            .collect()
    }

    /// Returns the mean amplitude of a frequency in a participant's last ten frames.
    fn level(&self, index: usize, codec: Codec, hz: f64) -> f64 {
        let heard = self.heard(index, codec);
        let last = heard.iter().rev().take(10);
        last.map(|(_, frame)| amplitude(frame, codec::rate(codec).hz(), hz)).sum::<f64>() / 10.0
    }
}

#[test]
fn each_participant_hears_the_loudest_three_but_never_itself() {
    let codecs = [Codec::Pcmu, Codec::Opus, Codec::G722, Codec::Pcma];
    let levels = [5_000.0, 5_000.0, 5_000.0, 2_000.0];
    let tones: Vec<_> = (0..4).map(|n| (codecs[n], 400.0 + 500.0 * n as f64, levels[n])).collect();
    let mut room = Room::new(&codecs);
    room.speak(1_000, &tones);
    for (listener, codec) in codecs.into_iter().enumerate() {
        for (speaker, (_, hz, _)) in tones.iter().enumerate() {
            let level = room.level(listener, codec, *hz);
            let expected = if speaker == listener || speaker == 3 { 0.0..500.0 } else { 2e3..7e3 };
            assert!(expected.contains(&level), "{listener} hears {speaker} at {level}");
        }
    }
    assert!(room.rig.captured(false).iter().any(|byte| *byte < 0x40), "the mix is captured");
}

#[test]
fn the_first_words_pass_within_60_ms_and_loud_speakers_are_not_clipped() {
    let mut room = Room::new(&[Codec::Pcmu; 4]);
    room.wait(105);
    room.speak(600, &[400.0, 900.0, 1_400.0].map(|hz| (Codec::Pcmu, hz, 30_000.0)));
    let heard = room.heard(3, Codec::Pcmu);
    let peak = |frame: &[i16]| frame.iter().map(|sample| sample.unsigned_abs()).max().unwrap();
    let (first, _) = heard.iter().find(|(_, frame)| peak(frame) > 1_000).unwrap();
    assert!(*first <= 165, "{first}");
    assert!(heard.iter().rev().take(20).all(|(_, frame)| peak(frame) < 32_000));
    assert!(room.level(3, Codec::Pcmu, 900.0) > 5_000.0);
}

#[test]
fn silence_and_muted_audio_stay_at_their_node() {
    let mut room = Room::new(&[Codec::Pcma; 2]);
    let mixed = Some(Mixed { conference: ROOM, leg: A, is_muted: true });
    room.rig.handle(ToAudio::Join { call: call(1), mixed });
    room.speak(200, &[(Codec::Pcma, 400.0, 0.0), (Codec::Pcma, 900.0, 8_000.0)]);
    assert!(!room.rig.messages.iter().any(|(_, message)| matches!(message, FromAudio::Voice(_))));
}

#[test]
fn a_beep_is_mixed_and_silence_replaces_a_missing_mix() {
    let mut room = Room::new(&[Codec::Pcmu]);
    room.rig.handle(ToAudio::PutMixer(ROOM, MixerSettings { beeps: 1, ..settings(&[]) }));
    room.wait(280);
    assert!(room.level(0, Codec::Pcmu, 1_000.0) > 4_000.0);
    room.rig.handle(ToAudio::RemoveMixer(ROOM));
    room.wait(1_000);
    assert!(room.level(0, Codec::Pcmu, 1_000.0) < 1.0);
    assert!(room.rig.times().windows(2).all(|pair| pair[1] - pair[0] <= 80));
    let (_, timestamp_ms, _) = *room.rig.numbers().last().unwrap();
    assert!((1_240..=1_320).contains(&timestamp_ms), "{timestamp_ms}");
}

#[test]
fn a_jitter_buffer_survives_any_frames_and_sheds_the_delay_of_a_burst() {
    let mut buffer = JitterBuffer::new().unwrap();
    let frame = |level: i16| voice(CALL, 0, &[level; 320]).frame;
    for number in 0..200_u32 {
        buffer.push(number.wrapping_mul(0x9e37_79b1), &frame(8_000));
        buffer.push(number, &[0; 7]);
    }
    for number in 0..100 {
        buffer.push(number, &frame(8_000));
        assert_eq!(buffer.pull().unwrap().len(), 320);
    }
    let remaining = std::iter::from_fn(|| buffer.pull()).take(20).count();
    assert!(remaining <= 3, "{remaining}");
}
