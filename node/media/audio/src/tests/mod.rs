//! Signals, measurements, and a worker on virtual time.

mod conference;
mod digits;
mod files;
mod playing;
mod process;
mod transcoding;

use std::f64::consts::TAU;
use std::process::Command;
use std::time::{Duration, Instant};

use holdline_types::audio::{AudioLeg, AudioPacket, Tracks};
use holdline_types::media::{Codec, Payload};
use holdline_types::{CallId, LegId, SlotId};
use rand::SeedableRng as _;
use rand_chacha::ChaCha20Rng;

use crate::codec::{self, Decoder, Encoder};
use crate::protocol::{FromAudio, Samples, ToAudio};
use crate::worker::Worker;

const CALL: CallId = CallId { slot: SlotId(1), nonce: 1 };
const A: LegId = LegId::Inbound;
const B: LegId = LegId::Outbound(0);
const CODECS: [Codec; 4] = [Codec::Pcmu, Codec::Pcma, Codec::G722, Codec::Opus];

fn format(codec: Codec) -> Payload {
    Payload { number: 96, codec, clock_hz: 8_000 * codec::clock_per_tick(codec) }
}

fn leg(leg: LegId, codec: Codec) -> AudioLeg {
    AudioLeg {
        leg,
        format: format(codec),
        fills_silence: false,
        detects_tones: false,
        transcodes_to: None,
        hears: None,
    }
}

/// Returns the sum of some sines, each given by its frequency and amplitude.
fn sines(rate_hz: u32, ms: u32, tones: &[(f64, f64)]) -> Vec<i16> {
    let sample = |index: u32| {
        let seconds = f64::from(index) / f64::from(rate_hz);
        tones.iter().map(|(hz, amplitude)| amplitude * (TAU * hz * seconds).sin()).sum::<f64>()
    };
    (0..rate_hz * ms / 1_000).map(|index| sample(index) as i16).collect()
}

fn amplitude(samples: &[i16], rate_hz: u32, hz: f64) -> f64 {
    let part = |wave: fn(f64) -> f64| {
        let angle = |index: usize| TAU * hz * index as f64 / f64::from(rate_hz);
        let terms = samples.iter().enumerate();
        terms.map(|(index, sample)| f64::from(*sample) * wave(angle(index))).sum::<f64>()
    };
    2.0 * part(f64::sin).hypot(part(f64::cos)) / samples.len() as f64
}

/// Asserts that the samples are a sine of amplitude 8,000 within 2 dB, and little else.
#[track_caller]
fn assert_tone(samples: &[i16], rate_hz: u32, hz: f64, context: &str) {
    let found = amplitude(samples, rate_hz, hz);
    let energy: f64 = samples.iter().map(|sample| f64::from(*sample).powi(2)).sum();
    let share = found * found / 2.0 / (energy / samples.len() as f64);
    assert!((6_300.0..10_000.0).contains(&found), "{context}: the amplitude is {found}");
    assert!(share > 0.9, "{context}: the tone has {share} of the energy");
}

fn linear(samples: &[i16]) -> Samples {
    Samples::Linear(samples.iter().flat_map(|sample| sample.to_le_bytes()).collect())
}

/// Returns the WAV file in which espeak-ng speaks a text.
fn speak(voice: &str, text: &str) -> Vec<u8> {
    let output = Command::new("espeak-ng").args(["--stdout", "-v", voice, text]).output();
    output.expect("espeak-ng is not installed: run .ci/setup").stdout
}

/// Returns the packets in which leg A sends audio that has the codec's rate.
fn packets(codec: Codec, ptime_ms: u32, samples: &[i16]) -> Vec<AudioPacket> {
    let mut encoder = Encoder::new(codec).unwrap();
    let frames = samples.chunks_exact(codec::rate(codec).samples(8 * ptime_ms as usize));
    let packet = |(frame, index): (&[i16], u16)| AudioPacket {
        stream: 0,
        call: CALL,
        leg: A,
        format: format(codec),
        ssrc: 7,
        // Both wrap early.
        sequence: index.wrapping_sub(3),
        timestamp: (u32::from(index) * ptime_ms * format(codec).clock_hz / 1_000).wrapping_sub(960),
        marker: false,
        payload: encoder.encode(frame).unwrap().into(),
    };
    frames.zip(0..).map(packet).collect()
}

struct Rig {
    worker: Worker,
    start: Instant,
    now: Instant,
    /// The output, each with its time in milliseconds.
    sent: Vec<(u64, AudioPacket)>,
    messages: Vec<(u64, FromAudio)>,
}

impl Rig {
    #[expect(clippy::disallowed_methods, reason = "virtual time needs an origin")]
    fn new(legs: &[AudioLeg], captures: &[(LegId, Tracks)]) -> Self {
        let start = Instant::now();
        let worker = Worker::new(ChaCha20Rng::seed_from_u64(1));
        let mut rig = Self { worker, start, now: start, sent: Vec::new(), messages: Vec::new() };
        rig.handle(ToAudio::Put { call: CALL, legs: legs.to_vec(), captures: captures.to_vec() });
        rig
    }

    fn collect(&mut self) {
        let ms = (self.now - self.start).as_millis() as u64;
        let outbox = &mut self.worker.outbox;
        self.sent.extend(outbox.packets.drain(..).map(|packet| (ms, packet)));
        self.messages.extend(outbox.messages.drain(..).map(|message| (ms, message)));
    }

    fn handle(&mut self, message: ToAudio) {
        self.worker.handle(self.now, message);
        self.collect();
    }

    fn enqueue(&mut self, leg: LegId, samples: Samples) {
        self.handle(ToAudio::Enqueue { call: CALL, leg, samples });
    }

    fn receive(&mut self, packet: &AudioPacket) {
        self.worker.receive(self.now, packet);
        self.collect();
    }

    /// Receives packets at their pace.
    fn stream(&mut self, ptime_ms: u32, packets: &[AudioPacket]) {
        for packet in packets {
            self.receive(packet);
            self.wait(ptime_ms.into());
        }
    }

    fn wait(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        while let Some(timer) = self.worker.next_timer().filter(|timer| *timer <= end) {
            self.now = self.now.max(timer);
            self.worker.tick(self.now);
            self.collect();
        }
        self.now = end;
    }

    fn times(&self) -> Vec<u64> {
        self.sent.iter().map(|(ms, _)| *ms).collect()
    }

    /// Returns each packet's sequence number and its timestamp in milliseconds, both relative to the
    /// first packet's, and its marker.
    fn numbers(&self) -> Vec<(u16, u32, bool)> {
        let first = &self.sent[0].1;
        let numbers = |(_, packet): &(u64, AudioPacket)| {
            let ms =
                packet.timestamp.wrapping_sub(first.timestamp) / (first.format.clock_hz / 1_000);
            (packet.sequence.wrapping_sub(first.sequence), ms, packet.marker)
        };
        self.sent.iter().map(numbers).collect()
    }

    /// Decodes all packets that were sent.
    fn audio(&self) -> Vec<i16> {
        let mut decoder = Decoder::new(self.sent[0].1.format.codec).unwrap();
        let frames = self.sent.iter().map(|(_, packet)| decoder.decode(&packet.payload, 160));
        frames.flat_map(|frame| frame.unwrap().samples).collect()
    }

    fn captured(&self, inbound: bool) -> Vec<u8> {
        let pieces = self.messages.iter().filter_map(|(_, message)| match message {
            FromAudio::Captured { is_inbound, mulaw, .. } if *is_inbound == inbound => Some(mulaw),
            _ => None,
        });
        pieces.inspect(|piece| assert_eq!(piece.len(), 160)).flatten().copied().collect()
    }
}
