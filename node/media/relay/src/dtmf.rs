//! Converts between DTMF digits and RTP events (RFC 4733).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use holdline_types::media::{Digit, Payload};
use rand::RngExt as _;

use crate::budget::Budget;
use crate::context::Context;
use crate::numbering::Numbering;
use crate::rtp::Header;

/// The maximum number of digits that wait to be played. Further ones are dropped.
const MAX_QUEUED: usize = 32;
const UPDATE_MS: u32 = 20;
/// The shortest digit that receivers must recognize (ITU-T Q.24).
const MIN_DURATION_MS: u16 = 40;
/// The time from a digit's last packet to the next digit.
const PAUSE: Duration = Duration::from_millis(60);
/// RFC 4733 section 2.5.1.4.
const END_PACKETS: u8 = 3;
const END: u8 = 0x80;
/// In -dBm0.
const VOLUME: u8 = 10;
/// The event code of D. Higher codes are not digits.
const LAST_DIGIT: u8 = 15;
/// Each reported digit costs a Raft entry and an INFO request.
const DIGITS_PER_SECOND: u32 = 10;
const DIGIT_BURST: u32 = 32;

/// Finds the digits in a peer's events.
#[derive(Debug)]
pub(crate) struct Detector {
    /// The SSRCs and timestamps of the latest events that have ended.
    ended: [Option<(u32, u32)>; 4],
    budget: Budget,
}

impl Detector {
    pub(crate) fn new(now: Instant) -> Self {
        Self { ended: [None; 4], budget: Budget::new(now, DIGITS_PER_SECOND, DIGIT_BURST) }
    }

    /// Returns the event code and the duration in milliseconds at the first end packet of a digit.
    pub(crate) fn detect(
        &mut self,
        now: Instant,
        header: Header,
        payload: &[u8],
        rate: u32,
    ) -> Option<(u8, u16)> {
        let [event, flags, high, low] = *payload.first_chunk()?;
        let id = Some((header.ssrc, header.timestamp));
        if flags & END == 0 || event > LAST_DIGIT || self.ended.contains(&id) {
            return None;
        }
        self.ended.rotate_right(1);
        self.ended[0] = id;
        let duration_ms = u32::from(u16::from_be_bytes([high, low])) * 1_000 / rate.max(1);
        self.budget.take(now).then(|| (event, duration_ms.try_into().unwrap_or(u16::MAX)))
    }
}

/// Plays digits to one endpoint.
#[derive(Debug)]
pub(crate) struct Player {
    queue: VecDeque<Digit>,
    playing: Option<Playing>,
    /// The earliest time of the next packet.
    due: Instant,
}

#[derive(Debug)]
struct Playing {
    digit: Digit,
    /// The original SSRC of the source whose audio the digit replaces.
    ssrc: u32,
    timestamp: u32,
    elapsed_ms: u32,
    end_packets: u8,
}

impl Player {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { queue: VecDeque::new(), playing: None, due: now }
    }

    pub(crate) fn enqueue(&mut self, digit: Digit) {
        if self.queue.len() < MAX_QUEUED {
            self.queue.push_back(digit);
        }
    }

    pub(crate) const fn is_playing(&self) -> bool {
        self.playing.is_some()
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        (self.is_playing() || !self.queue.is_empty()).then_some(self.due)
    }

    /// Returns the packet that is due, if any. `events` is the endpoint's payload type, and `injected`
    /// the SSRC of the audio worker's stream while that is heard.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context,
        numbering: &mut Numbering,
        events: Option<Payload>,
        injected: Option<u32>,
    ) -> Option<Vec<u8>> {
        let Some(Payload { number: payload_type, clock_hz: rate, .. }) = events else {
            *self = Self::new(cx.now);
            return None;
        };
        if self.due > cx.now {
            return None;
        }
        if self.playing.is_none() {
            let digit = self.queue.pop_front()?;
            let latest = numbering.latest(cx.now, rate, injected);
            let (ssrc, timestamp) = latest.unwrap_or_else(|| (cx.rng.random(), cx.rng.random()));
            self.playing = Some(Playing { digit, ssrc, timestamp, elapsed_ms: 0, end_packets: 0 });
        }
        let playing = self.playing.as_mut()?;
        let Playing { digit, ssrc, timestamp, elapsed_ms, .. } = *playing;
        playing.elapsed_ms += UPDATE_MS;
        // The duration field has 16 bits.
        let longest_ms = u32::from(u16::MAX) * 1_000 / rate.max(1);
        let total_ms = u32::from(digit.duration_ms.max(MIN_DURATION_MS)).min(longest_ms);
        let is_end = playing.elapsed_ms >= total_ms;
        let ticks = (playing.elapsed_ms.min(total_ms) * rate / 1_000) as u16;
        playing.end_packets += u8::from(is_end);
        self.due = cx.now + Duration::from_millis(UPDATE_MS.into());
        if playing.end_packets == END_PACKETS {
            self.playing = None;
            self.due = cx.now + PAUSE;
        }
        let [high, low] = ticks.to_be_bytes();
        let flags = if is_end { END | VOLUME } else { VOLUME };
        let header = Header { marker: elapsed_ms == 0, payload_type, sequence: 0, timestamp, ssrc };
        Some(numbering.insert(cx, header).packet(&[digit.event, flags, high, low]))
    }
}
