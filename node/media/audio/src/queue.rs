//! The audio that waits to be played to one leg, and the times at which its frames are due.
//!
//! A frame is due 20 ms after the previous one *was due*, so the pace does not drift. Audio that
//! arrives a little late is sent at once, and the frames after it keep their times. The peer's jitter
//! buffer absorbs that, whereas silence in its place would delay all later audio for good.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::pcm::{FRAME, FRAME_TICKS, Pcm};
use crate::protocol::{MAX_QUEUED_MS, Samples};

/// A frame that is later than this starts a new schedule, so a stall is not followed by a burst.
const MAX_CATCH_UP: Duration = Duration::from_millis(60);
/// How long a partial frame waits for more audio before it is padded.
const PAD_AFTER: Duration = Duration::from_millis(30);
const MAX_TICKS: usize = MAX_QUEUED_MS as usize * 8;
/// The maximum number of marks. A further one makes the oldest return early.
const MAX_MARKS: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Queue {
    pieces: VecDeque<Samples>,
    /// The ticks that have been added, and those that have been played or cleared.
    added: usize,
    removed: usize,
    /// Each mark, after the value of `removed` at which it returns.
    marks: VecDeque<(usize, u64)>,
    /// When audio was last added to less than a frame.
    ready_at: Instant,
    /// When the frame after the latest one is due.
    next_at: Instant,
    /// Whether the latest frame was queued audio, and the next may still continue it.
    is_playing: bool,
    fills_silence: bool,
}

/// A frame that is due.
#[derive(Debug)]
pub(crate) struct Frame {
    /// Its audio. What is missing from 20 ms is silence.
    pub(crate) pieces: Vec<Pcm>,
    /// Whether it does not follow directly on the previous frame.
    pub(crate) is_after_pause: bool,
    /// How long it has been due.
    pub(crate) delay: Duration,
}

/// Returns the bytes of some audio, and how many of them make a tick.
const fn bytes_of(samples: &mut Samples) -> (&mut Bytes, usize) {
    match samples {
        Samples::Linear(bytes) => (bytes, 4),
        Samples::Mulaw(bytes) => (bytes, 1),
    }
}

impl Queue {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            pieces: VecDeque::new(),
            added: 0,
            removed: 0,
            marks: VecDeque::new(),
            ready_at: now,
            next_at: now,
            is_playing: false,
            fills_silence: false,
        }
    }

    const fn ticks(&self) -> usize {
        self.added - self.removed
    }

    /// Returns whether the leg's audio comes from this queue, so that any other must be withheld.
    pub(crate) const fn is_active(&self) -> bool {
        self.is_playing || self.fills_silence
    }

    /// Returns whether audio is being played, or is about to be.
    pub(crate) const fn has_audio(&self) -> bool {
        self.is_playing || self.ticks() > 0
    }

    pub(crate) const fn fill_silence(&mut self, now: Instant, fills_silence: bool) {
        if fills_silence && !self.is_active() {
            self.next_at = now;
        }
        self.fills_silence = fills_silence;
    }

    pub(crate) fn push(&mut self, now: Instant, mut samples: Samples) {
        let (bytes, per_tick) = bytes_of(&mut samples);
        let ticks = (bytes.len() / per_tick).min(MAX_TICKS - self.ticks());
        if ticks == 0 {
            return;
        }
        bytes.truncate(ticks * per_tick);
        if self.ticks() < FRAME_TICKS {
            self.ready_at = now;
        }
        self.added += ticks;
        self.pieces.push_back(samples);
    }

    pub(crate) fn mark(&mut self, mark: u64) {
        self.marks.push_back((self.added, mark));
    }

    /// The schedule remains, so that clearing cannot speed up the packets.
    pub(crate) fn clear(&mut self) {
        self.pieces.clear();
        self.marks.clear();
        self.removed = self.added;
    }

    /// Returns the next mark whose audio has been played.
    pub(crate) fn played(&mut self) -> Option<u64> {
        let &(position, mark) = self.marks.front()?;
        let is_played = position <= self.removed || self.marks.len() > MAX_MARKS;
        is_played.then(|| self.marks.pop_front()).map(|_| mark)
    }

    /// Returns when [`Self::poll`] has something to do.
    pub(crate) fn due(&self) -> Option<Instant> {
        // The first frame does not wait for the schedule of the silence before it.
        let ready_at =
            if self.is_playing { self.next_at.max(self.ready_at) } else { self.ready_at };
        match self.ticks() {
            0 if self.is_playing => Some(self.next_at + MAX_CATCH_UP),
            0 => self.fills_silence.then_some(self.next_at),
            1..FRAME_TICKS => Some(ready_at + PAD_AFTER),
            FRAME_TICKS.. => Some(ready_at),
        }
    }

    /// Returns the next frame, if it is due.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Frame> {
        let due = self.due().filter(|due| *due <= now)?;
        let pieces = self.take_frame();
        let was_active = self.is_active();
        let starts = !self.is_playing && !pieces.is_empty();
        self.is_playing = !pieces.is_empty();
        if !self.is_active() {
            return None;
        }
        let is_after_pause = !was_active || now >= self.next_at + MAX_CATCH_UP;
        self.next_at = if is_after_pause || starts { now } else { self.next_at } + FRAME;
        Some(Frame { pieces, is_after_pause, delay: now - due })
    }

    fn take_frame(&mut self) -> Vec<Pcm> {
        let mut pieces = Vec::new();
        let end = self.removed + FRAME_TICKS;
        while self.removed < end
            && let Some(first) = self.pieces.front_mut()
        {
            let (bytes, per_tick) = bytes_of(first);
            let taken = bytes.split_to(bytes.len().min((end - self.removed) * per_tick));
            let is_used_up = bytes.is_empty();
            self.removed += taken.len() / per_tick;
            pieces.push(match first {
                Samples::Linear(_) => Pcm::from_linear(&taken),
                Samples::Mulaw(_) => Pcm::from_mulaw(&taken),
            });
            if is_used_up {
                self.pieces.pop_front();
            }
        }
        pieces
    }
}
