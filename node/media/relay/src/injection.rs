//! Makes one RTP stream of the audio worker's packets for one endpoint (docs/concepts/internals/audio.md).
//!
//! The stream has an SSRC that this relay has drawn. Splicing it into a forwarded stream would shift that
//! stream's timestamps, and they would jump back after a takeover. A new SSRC instead tells the receiver
//! to start afresh.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use holdline_types::audio::AudioPacket;
use rand::RngExt as _;

use crate::budget::Budget;
use crate::context::Context;
use crate::rtp::Header;

/// How long after a packet of the audio worker forwarded audio is withheld.
const ACTIVE_FOR: Duration = Duration::from_millis(60);
/// The packets per second and the burst. Audio normally has 50 per second.
const RATE: u32 = 500;
/// The steps between sequence numbers that are kept, so that the receiver conceals the loss.
const KEPT_STEPS: RangeInclusive<u16> = 1..=8;

#[derive(Debug)]
pub(crate) struct Injector {
    /// The SSRC, and the sequence number and the timestamp of the latest packet.
    header: Header,
    /// When the latest packet arrived.
    arrived: Instant,
    /// The audio worker's SSRC and clock rate, and what is added to its timestamps.
    origin: Option<((u32, u32), u32)>,
    /// The audio worker's latest sequence number.
    sequence: u16,
    /// Whether no other audio has been sent since the latest packet.
    is_heard: bool,
    budget: Budget,
}

impl Injector {
    pub(crate) fn new(cx: &mut Context) -> Self {
        Self {
            header: Header {
                marker: false,
                payload_type: 0,
                sequence: cx.rng.random(),
                timestamp: cx.rng.random(),
                ssrc: cx.rng.random(),
            },
            arrived: cx.now,
            origin: None,
            sequence: 0,
            is_heard: false,
            budget: Budget::new(cx.now, RATE, RATE),
        }
    }

    /// Returns the stream's SSRC while it replaces the forwarded audio.
    pub(crate) fn active(&self, now: Instant) -> Option<u32> {
        (now < self.arrived + ACTIVE_FOR).then_some(self.header.ssrc)
    }

    /// Records that other audio is sent. Returns whether that begins a talkspurt (RFC 3551 section 4.1).
    pub(crate) fn interrupt(&mut self) -> bool {
        std::mem::take(&mut self.is_heard)
    }

    /// Returns the header of a packet, unless it exceeds the rate. The timestamps follow the clock when
    /// the audio worker has restarted or has changed its codec.
    pub(crate) fn next(
        &mut self,
        now: Instant,
        packet: &AudioPacket,
        number: u8,
    ) -> Option<Header> {
        if !self.budget.take(now) {
            return None;
        }
        let source = (packet.ssrc, packet.format.clock_hz);
        let known = self.origin.filter(|origin| origin.0 == source).map(|origin| origin.1);
        let offset = known.unwrap_or_else(|| {
            // The latest packet itself covers about 20 ms.
            let ticks = (now - self.arrived).as_millis().max(20) * u128::from(source.1) / 1_000;
            self.header.timestamp.wrapping_add(ticks as u32).wrapping_sub(packet.timestamp)
        });
        let step = packet.sequence.wrapping_sub(self.sequence);
        let step =
            if known.is_some() && self.is_heard && KEPT_STEPS.contains(&step) { step } else { 1 };
        self.sequence = packet.sequence;
        self.header = Header {
            marker: packet.marker || known.is_none() || !self.is_heard,
            payload_type: number,
            sequence: self.header.sequence.wrapping_add(step),
            timestamp: packet.timestamp.wrapping_add(offset),
            ssrc: self.header.ssrc,
        };
        self.origin = Some((source, offset));
        self.arrived = now;
        self.is_heard = true;
        Some(self.header)
    }
}
