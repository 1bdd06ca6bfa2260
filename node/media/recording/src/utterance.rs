//! Finds the start and the end of speech by its level above the line's noise. No I/O.

use std::time::Duration;

use audio_codec_algorithms::decode_ulaw;

use crate::segment::SAMPLES_PER_MS;

/// What a frame has revealed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UtteranceEvent {
    Began,
    /// It has the speech as µ-law, which is empty if it was not kept or there was none.
    Ended(Vec<u8>),
}

/// The speech that one `Record` or `Gather` waits for. All lengths are numbers of samples.
#[derive(Debug)]
pub struct Utterance {
    ends_after: usize,
    is_kept: bool,
    has_begun: bool,
    has_ended: bool,
    /// Whether this listener has heard speech itself. A successor may not have.
    has_speech: bool,
    /// The level of the noise. It falls at once, and rises over seconds.
    noise: f32,
    /// The recent loud audio less the quiet audio.
    loud: usize,
    /// The time since the last speech.
    quiet: usize,
    audio: Vec<u8>,
}

impl Utterance {
    /// If the speech `is_kept`, silence counts only once it has begun, and it ends after 60 s at the
    /// latest. It `has_begun` already if another node has reported that.
    #[must_use]
    pub fn new(ends_after: Duration, is_kept: bool, has_begun: bool) -> Self {
        Self {
            ends_after: (ends_after.as_millis() as usize).saturating_mul(SAMPLES_PER_MS),
            is_kept,
            has_begun,
            has_ended: false,
            has_speech: false,
            noise: MAX_NOISE,
            loud: 0,
            quiet: 0,
            audio: Vec::new(),
        }
    }

    /// Handles a frame of µ-law. Each event is returned at most once.
    pub fn push(&mut self, mulaw: &[u8]) -> Option<UtteranceEvent> {
        if self.has_ended || mulaw.is_empty() {
            return None;
        }
        let is_loud = self.measure(mulaw);
        self.loud = match is_loud {
            true => MIN_SPEECH.min(self.loud + mulaw.len()),
            false => self.loud.saturating_sub(mulaw.len()),
        };
        let is_speech = self.loud >= MIN_SPEECH;
        self.has_speech |= is_speech;
        self.quiet = if is_speech { 0 } else { self.quiet + mulaw.len() };
        if self.is_kept {
            self.audio.extend_from_slice(mulaw);
            if !self.has_speech {
                let excess = self.audio.len().saturating_sub(MARGIN);
                self.audio.drain(..excess);
            }
        }
        if is_speech && !std::mem::replace(&mut self.has_begun, true) {
            return Some(UtteranceEvent::Began);
        }
        let is_over =
            !is_loud && self.quiet >= self.ends_after && (self.has_begun || !self.is_kept);
        self.has_ended = is_over || self.audio.len() >= MAX_LENGTH;
        self.has_ended.then(|| UtteranceEvent::Ended(self.take_speech()))
    }

    /// Returns whether a frame is louder than the noise.
    fn measure(&mut self, mulaw: &[u8]) -> bool {
        let sum: f32 = mulaw.iter().map(|sample| f32::from(decode_ulaw(*sample)).abs()).sum();
        let level = sum / mulaw.len() as f32;
        // Digital silence stands for missing packets, and says nothing about the line.
        if level > 0.0 {
            self.noise = (self.noise + (level - self.noise) * RISE).min(level).min(MAX_NOISE);
        }
        level > MIN_LEVEL.max(self.noise * ABOVE_NOISE)
    }

    fn take_speech(&mut self) -> Vec<u8> {
        let mut audio = std::mem::take(&mut self.audio);
        let length = audio.len().saturating_sub(self.quiet.saturating_sub(MARGIN));
        audio.truncate(if self.has_speech { length } else { 0 });
        audio
    }
}

/// Levels are mean amplitudes of 16-bit samples. These two are about -41 and -35 dBFS.
const MIN_LEVEL: f32 = 250.0;
const MAX_NOISE: f32 = 500.0;
const ABOVE_NOISE: f32 = 3.0;
const RISE: f32 = 0.005;

/// A shorter sound is a click.
const MIN_SPEECH: usize = 100 * SAMPLES_PER_MS;
/// The audio that is kept before and after the speech.
const MARGIN: usize = 500 * SAMPLES_PER_MS;
const MAX_LENGTH: usize = 60_000 * SAMPLES_PER_MS;

#[cfg(test)]
mod tests {
    use audio_codec_algorithms::encode_ulaw;

    use super::*;

    /// Plays sounds, each with its level and its milliseconds. Returns the time of each event, with
    /// the milliseconds of audio at the end.
    fn hear(mut utterance: Utterance, sounds: &[(i16, usize)]) -> Vec<(usize, Option<usize>)> {
        let levels = sounds.iter().flat_map(|(level, ms)| std::iter::repeat_n(*level, ms / 20));
        let events = levels.enumerate().filter_map(|(frame, level)| {
            let kept = match utterance.push(&[encode_ulaw(level); 160])? {
                UtteranceEvent::Began => None,
                UtteranceEvent::Ended(audio) => Some(audio.len() / SAMPLES_PER_MS),
            };
            Some((20 * (frame + 1), kept))
        });
        events.collect()
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn speech_is_told_from_noise_and_clicks_and_kept_with_a_margin() {
        let sounds = [(400, 2_000), (8_000, 40), (400, 960), (4_000, 1_000), (400, 5_000)];
        let events = hear(Utterance::new(SECOND, true, false), &sounds);
        assert_eq!(events, [(3_100, None), (5_000, Some(1_920))]);
    }

    #[test]
    fn silence_alone_ends_a_recording_and_a_resumed_utterance() {
        for (is_kept, has_begun) in [(false, false), (true, true)] {
            let events = hear(Utterance::new(SECOND, is_kept, has_begun), &[(0, 3_000)]);
            assert_eq!(events, [(1_000, Some(0))]);
        }
    }

    #[test]
    fn only_kept_speech_is_limited_in_length() {
        let events = |is_kept| hear(Utterance::new(SECOND, is_kept, false), &[(4_000, 61_000)]);
        assert_eq!(events(true), [(100, None), (60_000, Some(60_000))]);
        assert_eq!(events(false), [(100, None)]);
    }
}
