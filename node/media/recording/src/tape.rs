//! Aligns the two tracks of a recording with the cluster clock, and cuts them into segments. No I/O.
//!
//! Frames have no timestamps. A track that falls behind the clock is padded with silence. If its audio
//! was only delayed and then arrives in a burst, that silence is removed again. One rule thus covers
//! lost packets, silence suppression, drifting clocks, and stalls of the network, the worker and the node.
//!
//! Invariant: a frame is placed at most [`MAX_LEAD_MS`] after its arrival, and before it by more than
//! [`MAX_LAG_MS`] only if it has arrived late.

use std::ops::Range;

use audio_codec_algorithms::{decode_ulaw, encode_ulaw};
use holdline_model::Millis;
use holdline_model::recording::{Channels, SEGMENT_MS};

use crate::segment::SAMPLES_PER_MS;

/// A silent sample in µ-law.
pub const SILENCE: u8 = 0xff;

/// At most [`SEGMENT_MS`] of a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The time of its first sample.
    pub from: Millis,
    pub is_dual: bool,
    /// A whole number of milliseconds, with interleaved channels.
    pub mulaw: Vec<u8>,
}

impl Segment {
    #[must_use]
    pub fn length_ms(&self) -> u32 {
        (self.mulaw.len() / self.bytes_per_ms()) as u32
    }

    /// Returns the time that follows its last sample.
    #[must_use]
    pub fn until(&self) -> Millis {
        self.from.plus_ms(self.length_ms().into())
    }

    /// Replaces the audio of a period with silence.
    pub fn blank(&mut self, from: Millis, until: Millis) {
        let start = self.offset_of(from);
        let end = self.offset_of(until).max(start);
        self.mulaw[start..end].fill(SILENCE);
    }

    /// Removes the audio from a time on.
    pub fn truncate(&mut self, at: Millis) {
        let length = self.offset_of(at);
        self.mulaw.truncate(length);
    }

    fn offset_of(&self, at: Millis) -> usize {
        at.since(self.from).min(self.length_ms().into()) as usize * self.bytes_per_ms()
    }

    fn bytes_per_ms(&self) -> usize {
        SAMPLES_PER_MS * (1 + usize::from(self.is_dual))
    }
}

/// The audio of one recording that is not yet part of a segment.
#[derive(Debug)]
pub struct Tape {
    channels: Channels,
    /// The time of the tracks' first sample. `None` after an interruption.
    from: Option<Millis>,
    /// Inbound and outbound.
    tracks: [Track; 2],
    segments: Vec<Segment>,
    /// The number of polls since the last frame.
    idle_polls: u32,
    /// Whether audio has been moved since the last poll, and for how many polls that has delayed a cut.
    has_moved: bool,
    delayed_polls: u32,
}

#[derive(Debug, Default)]
struct Track {
    samples: Vec<u8>,
    /// The latest padding, and the silence that follows it. Late audio may take its place.
    slack: Range<usize>,
}

impl Tape {
    /// How often [`Self::poll`] must be called, in milliseconds.
    pub const POLL_MS: u64 = 100;
    /// How far before and after its arrival a frame that is on time may be placed, in milliseconds.
    pub const TOLERANCE_MS: [u64; 2] = [MAX_LAG_MS as u64, MAX_LEAD_MS as u64];

    #[must_use]
    pub fn new(channels: Channels, now: Millis) -> Self {
        Self {
            channels,
            from: Some(now),
            tracks: Default::default(),
            segments: Vec::new(),
            idle_polls: 0,
            has_moved: false,
            delayed_polls: 0,
        }
    }

    /// Adds a frame that has just arrived.
    pub fn push(&mut self, now: Millis, is_inbound: bool, mulaw: &[u8]) {
        let unwanted = if is_inbound { Channels::Outbound } else { Channels::Inbound };
        if self.channels == unwanted || mulaw.len() > SEGMENT_SAMPLES {
            return;
        }
        self.idle_polls = 0;
        let began = Millis(now.0.saturating_sub((mulaw.len() / SAMPLES_PER_MS) as u64));
        if self.from.is_some_and(|from| began.since(from) > MAX_HELD_MS) {
            self.flush();
        }
        let start = began.since(*self.from.get_or_insert(began)) as usize * SAMPLES_PER_MS;
        self.has_moved |= self.tracks[usize::from(!is_inbound)].push(start, mulaw);
    }

    /// Returns the segments that are complete. It counts polls and not time, so a stall of this
    /// process is not taken for one of the worker.
    pub fn poll(&mut self) -> Vec<Segment> {
        self.idle_polls = self.idle_polls.saturating_add(1);
        if self.idle_polls > MAX_IDLE_POLLS {
            self.flush();
        } else if std::mem::take(&mut self.has_moved) && self.delayed_polls < MAX_DELAYED_POLLS {
            // A burst may be under way.
            self.delayed_polls += 1;
        } else {
            self.delayed_polls = 0;
            while self.longest() >= SEGMENT_SAMPLES + HOLD_MS * SAMPLES_PER_MS {
                self.cut(SEGMENT_SAMPLES);
            }
        }
        std::mem::take(&mut self.segments)
    }

    /// Makes all audio ready for the next poll. What follows begins after a gap.
    pub fn flush(&mut self) {
        while self.longest() >= SAMPLES_PER_MS {
            self.cut(SEGMENT_SAMPLES.min(self.longest() / SAMPLES_PER_MS * SAMPLES_PER_MS));
        }
        self.tracks = Default::default();
        self.from = None;
    }

    /// Notes a frame that must not be recorded. What follows begins after a gap.
    pub fn skip(&mut self) {
        self.flush();
        self.idle_polls = 0;
    }

    /// Returns for how many milliseconds no frame has arrived.
    #[must_use]
    pub fn idle_ms(&self) -> u64 {
        u64::from(self.idle_polls) * Self::POLL_MS
    }

    fn longest(&self) -> usize {
        self.tracks[0].samples.len().max(self.tracks[1].samples.len())
    }

    fn cut(&mut self, count: usize) {
        let [inbound, outbound] = self.tracks.each_mut().map(|track| track.take(count));
        let pairs = inbound.into_iter().zip(outbound);
        let is_dual = self.channels == Channels::Dual;
        let mulaw = match is_dual {
            true => pairs.flat_map(<[u8; 2]>::from).collect(),
            false => pairs.map(|(inbound, outbound)| mix(inbound, outbound)).collect(),
        };
        if let Some(from) = self.from {
            let segment = Segment { from, is_dual, mulaw };
            self.from = Some(segment.until());
            self.segments.push(segment);
        }
    }
}

impl Track {
    /// Adds a frame that belongs at `start` if it is on time. Returns whether silence was added or removed.
    fn push(&mut self, start: usize, frame: &[u8]) -> bool {
        let length = self.samples.len();
        if start > length + MAX_LAG_MS * SAMPLES_PER_MS {
            let slack_start = if self.slack.end == length { self.slack.start } else { length };
            self.samples.resize(start, SILENCE);
            self.slack = slack_start..start;
        } else if start < length {
            let rest = self.slack.len().saturating_sub(length - start);
            // A small remainder would be heard as a click.
            let end =
                self.slack.start + if rest < MIN_SLACK_MS * SAMPLES_PER_MS { 0 } else { rest };
            self.samples.drain(end..self.slack.end);
            self.slack.end = end;
        }
        let placed_at = self.samples.len();
        if placed_at <= start + MAX_LEAD_MS * SAMPLES_PER_MS {
            self.samples.extend_from_slice(frame);
            if self.slack.end == placed_at && frame.iter().all(|sample| *sample == SILENCE) {
                self.slack.end = self.samples.len();
            }
        }
        placed_at != length
    }

    /// Removes samples from the front. Those that are lacking are silent.
    fn take(&mut self, count: usize) -> Vec<u8> {
        let available = count.min(self.samples.len());
        let mut taken: Vec<u8> = self.samples.drain(..available).collect();
        taken.resize(count, SILENCE);
        self.slack = self.slack.start.saturating_sub(count)..self.slack.end.saturating_sub(count);
        taken
    }
}

fn mix(one: u8, other: u8) -> u8 {
    match (one, other) {
        (SILENCE, sample) | (sample, SILENCE) => sample,
        _ => encode_ulaw(decode_ulaw(one).saturating_add(decode_ulaw(other)).max(-i16::MAX)),
    }
}

const SEGMENT_SAMPLES: usize = SEGMENT_MS as usize * SAMPLES_PER_MS;

/// A track that is further behind the clock is padded, and one that is further ahead loses frames.
const MAX_LAG_MS: usize = 60;
const MAX_LEAD_MS: usize = 200;
const MIN_SLACK_MS: usize = 20;

/// How far one track must have passed the end of a segment, so that the other has too.
const HOLD_MS: usize = 100;

/// A longer stall of the node, or more polls without a frame, leave a gap and not silence.
const MAX_HELD_MS: u64 = 10_000;
const MAX_IDLE_POLLS: u32 = 5;

const MAX_DELAYED_POLLS: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    /// Records 6 s. Each frame is filled with a value that gives its time. `arrival` maps the time at
    /// which an inbound frame ends to that at which it arrives. The outbound track is on time.
    fn record(arrival: impl Fn(u64) -> Option<u64>) -> Vec<Segment> {
        let mut tape = Tape::new(Channels::Dual, Millis(0));
        let mut segments = Vec::new();
        for now in (20..=6_000).step_by(20) {
            for end in (20..=now).step_by(20).filter(|end| arrival(*end) == Some(now)) {
                tape.push(Millis(now), true, &[value(end); 160]);
            }
            tape.push(Millis(now), false, &[value(now); 160]);
            if now % Tape::POLL_MS == 0 {
                segments.extend(tape.poll());
            }
        }
        tape.flush();
        segments.extend(tape.poll());
        segments
    }

    fn value(end: u64) -> u8 {
        (end / 20 % 200) as u8
    }

    /// Returns the numbers of inbound samples that are silent, and that are at the wrong time.
    fn errors(segments: &[Segment]) -> (usize, usize) {
        let starts: Vec<_> = segments.iter().map(|segment| segment.from.0).collect();
        assert_eq!(starts, [0, 2_000, 4_000]);
        let pairs = || segments.iter().flat_map(|segment| segment.mulaw.chunks(2));
        let silent = pairs().filter(|pair| pair[0] == SILENCE).count();
        (silent, pairs().filter(|pair| pair[0] != pair[1]).count() - silent)
    }

    #[test]
    fn a_burst_after_a_stall_returns_to_its_time() {
        let stalled = |end: u64| Some(if (2_500..3_500).contains(&end) { 3_500 } else { end });
        assert_eq!(errors(&record(stalled)), (0, 0));
    }

    #[test]
    fn missing_audio_becomes_silence_and_shifts_nothing() {
        let lossy = |end: u64| (!(500..600).contains(&(end % 1_000))).then_some(end);
        assert_eq!(errors(&record(lossy)), (6 * 100 * SAMPLES_PER_MS, 0));
    }

    #[test]
    fn a_worker_that_is_down_leaves_a_gap() {
        let mut tape = Tape::new(Channels::Mono, Millis(0));
        tape.push(Millis(20), true, &[1; 160]);
        let mut segments: Vec<_> = (0..10).flat_map(|_| tape.poll()).collect();
        tape.push(Millis(1_020), false, &[2; 160]);
        tape.flush();
        segments.extend(tape.poll());
        let segment =
            |from, value| Segment { from: Millis(from), is_dual: false, mulaw: vec![value; 160] };
        assert_eq!(segments, [segment(0, 1), segment(1_000, 2)]);
    }

    #[test]
    fn a_sender_that_is_too_fast_cannot_run_ahead() {
        let mut tape = Tape::new(Channels::Inbound, Millis(0));
        (1..=100).for_each(|frame| tape.push(Millis(10 * frame), true, &[1; 160]));
        assert!(tape.longest() <= (1_000 + MAX_LEAD_MS) * SAMPLES_PER_MS);
    }
}
