//! Mixes the loudest speakers of each conference every 20 ms (docs/concepts/internals/conferences.md).
//!
//! Invariant: each speaker whose audio is in a frame gets a version of that frame without it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use audio_codec_algorithms::encode_ulaw;
use bytes::Bytes;
use holdline_types::CallId;
use holdline_types::audio::Tone;
use holdline_types::conference::ConferenceId;

use crate::jitter::{FRAME_SAMPLES, FULL_SCALE, JitterBuffer};
use crate::pcm::{FRAME, FRAME_TICKS, Framer, Pcm, Rate};
use crate::protocol::{FromAudio, MAX_MIXED, MixerSettings, Voice};
use crate::tone::tone;

/// A frame that is later than this starts a new schedule.
const MAX_CATCH_UP: Duration = Duration::from_millis(60);
/// A speaker's level follows a rise at once, and keeps this share per frame: it halves in 130 ms.
const LEVEL_DECAY: f32 = 0.9;
/// A speaker replaces another only with this many times its energy, which is 3 dB.
const HYSTERESIS: f32 = 2.0;
/// A speaker fades in or out over 5 ms.
const RAMP_SAMPLES: f32 = 80.0;
/// The limiter's highest output, which leaves a margin for resampling, and its recovery per frame.
const CEILING: f32 = 0.9;
const RELEASE: f32 = 0.02;

/// The mixers of a worker. They share one clock, so that the node can send their frames together.
#[derive(Default)]
pub(crate) struct Mixers {
    mixers: BTreeMap<ConferenceId, Mixer>,
    next_at: Option<Instant>,
}

struct Mixer {
    speakers: BTreeMap<CallId, Speaker>,
    beeps: u32,
    /// What remains of a beep.
    beep: Vec<i16>,
    /// The limiter's gain at the end of the latest frame.
    gain: f32,
    recording: Option<Framer>,
}

#[derive(Default)]
struct Speaker {
    /// It is created for the first frame, because most participants of a large conference never speak.
    buffer: Option<Box<JitterBuffer>>,
    /// The recent energy per frame.
    level: f32,
    is_mixed: bool,
}

impl Mixers {
    pub(crate) fn put(&mut self, now: Instant, id: ConferenceId, settings: &MixerSettings) {
        let new = || Mixer {
            speakers: BTreeMap::new(),
            beeps: settings.beeps,
            beep: Vec::new(),
            gain: 1.0,
            recording: None,
        };
        self.mixers.entry(id).or_insert_with(new).configure(settings);
        self.next_at.get_or_insert(now);
    }

    pub(crate) fn remove(&mut self, id: ConferenceId) {
        self.mixers.remove(&id);
        self.next_at = self.next_at.filter(|_| !self.mixers.is_empty());
    }

    pub(crate) fn receive(&mut self, voice: &Voice) {
        let Some(mixer) = self.mixers.get_mut(&voice.conference) else { return };
        let Some(speaker) = mixer.speakers.get_mut(&voice.call) else { return };
        if speaker.buffer.is_none() {
            speaker.buffer = JitterBuffer::new().map(Box::new);
        }
        if let Some(buffer) = &mut speaker.buffer {
            buffer.push(voice.number, &voice.frame);
        }
    }

    pub(crate) const fn due(&self) -> Option<Instant> {
        self.next_at
    }

    /// Produces one frame of each conference, if that is due.
    pub(crate) fn tick(&mut self, now: Instant, messages: &mut Vec<FromAudio>) {
        let Some(due) = self.next_at.filter(|due| *due <= now) else { return };
        self.next_at = Some(if now >= due + MAX_CATCH_UP { now } else { due } + FRAME);
        messages.extend(self.mixers.iter_mut().map(|(id, mixer)| mixer.mix(*id)));
    }
}

impl Mixer {
    fn configure(&mut self, settings: &MixerSettings) {
        let mut former = std::mem::take(&mut self.speakers);
        let keep = |call: &CallId| (*call, former.remove(call).unwrap_or_default());
        self.speakers = settings.speakers.iter().map(keep).collect();
        let has_beep = std::mem::replace(&mut self.beeps, settings.beeps) != settings.beeps;
        if has_beep && self.beep.is_empty() {
            self.beep = Pcm::from_linear(&tone(Tone::Beep)).samples;
        }
        let framer = self.recording.take().unwrap_or_else(|| Framer::new(Rate::Narrow));
        self.recording = settings.is_recorded.then_some(framer);
    }

    fn mix(&mut self, conference: ConferenceId) -> FromAudio {
        let voices = self.select();
        let beep: Vec<i16> = self.beep.drain(..self.beep.len().min(FRAME_SAMPLES)).collect();
        let sum_without = |left_out: Option<CallId>| {
            let mut sum: Vec<f32> =
                beep.iter().map(|sample| f32::from(*sample) / FULL_SCALE).collect();
            sum.resize(FRAME_SAMPLES, 0.0);
            for (_, voice) in voices.iter().filter(|(call, _)| Some(*call) != left_out) {
                sum.iter_mut().zip(voice).for_each(|(sum, sample)| *sum += sample);
            }
            sum
        };
        let all = sum_without(None);
        let others: Vec<_> =
            voices.iter().map(|(call, _)| (*call, sum_without(Some(*call)))).collect();

        // One gain serves all versions, so the volume does not jump when a listener becomes a speaker.
        let samples = all.iter().chain(others.iter().flat_map(|(_, sum)| sum));
        let highest = CEILING / samples.fold(CEILING, |peak, sample| peak.max(sample.abs()));
        let first = self.gain.min(highest);
        self.gain = (first + RELEASE).min(highest);
        let slope = (self.gain - first) / FRAME_SAMPLES as f32;
        let limit = |sum: &[f32]| {
            let scale = |(index, sample): (usize, &f32)| {
                (sample * (first + slope * index as f32) * FULL_SCALE) as i16
            };
            Pcm { rate: Rate::Wide, samples: sum.iter().enumerate().map(scale).collect() }
        };

        let common = limit(&all);
        let recorded = self.recording.as_mut().and_then(|framer| {
            framer.push(&common);
            let frame = framer.take(FRAME_TICKS)?;
            Some(frame.samples.into_iter().map(encode_ulaw).collect::<Bytes>())
        });
        let own = others.iter().map(|(call, sum)| (*call, encode(&limit(sum)))).collect();
        FromAudio::Mix { conference, common: encode(&common), own, recorded }
    }

    /// Returns the audio of the loudest speakers, and of those that they have just replaced.
    fn select(&mut self) -> Vec<(CallId, Vec<f32>)> {
        let mut active = Vec::new();
        for (call, speaker) in &mut self.speakers {
            speaker.level *= LEVEL_DECAY;
            let Some(voice) = speaker.buffer.as_mut().and_then(|buffer| buffer.pull()) else {
                speaker.is_mixed = false;
                continue;
            };
            let energy: f32 = voice.iter().map(|sample| sample * sample).sum();
            speaker.level = speaker.level.max(energy);
            let score = speaker.level * if speaker.is_mixed { HYSTERESIS } else { 1.0 };
            active.push((score, *call, speaker, voice));
        }
        active.sort_by(|one, other| other.0.total_cmp(&one.0));
        let mut voices = Vec::new();
        for (rank, (_, call, speaker, mut voice)) in active.into_iter().enumerate() {
            let is_mixed = rank < MAX_MIXED;
            let was_mixed = std::mem::replace(&mut speaker.is_mixed, is_mixed);
            if is_mixed != was_mixed {
                for (index, sample) in voice.iter_mut().enumerate() {
                    let rise = (index as f32 / RAMP_SAMPLES).min(1.0);
                    *sample *= if is_mixed { rise } else { 1.0 - rise };
                }
            }
            if is_mixed || was_mixed {
                voices.push((call, voice));
            }
        }
        voices
    }
}

/// Returns the bytes of a frame, which has none if it is silent.
fn encode(frame: &Pcm) -> Bytes {
    if frame.samples.iter().all(|sample| *sample == 0) { Bytes::new() } else { frame.to_linear() }
}
