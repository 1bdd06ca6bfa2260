//! The SSRCs and sequence numbers of the packets that one endpoint is sent.
//!
//! Plain RTP keeps both, so that its receiver does not notice a takeover. With SRTP, each source gets
//! a random SSRC that lives no longer than the SRTP context (ADR 18). In both cases an offset keeps
//! the sequence numbers consecutive when the relay inserts or withholds packets.

use std::ops::Range;
use std::time::Instant;

use rand::RngExt as _;

use crate::context::Context;
use crate::rtp::Header;

/// The maximum number of sources. A further one replaces the least recently used.
const MAX_SOURCES: usize = 8;

/// The steps between sequence numbers that loss or reordering explains (RFC 3550 appendix A.1).
pub(crate) const PLAUSIBLE_STEPS: Range<i16> = -100..3_000;

/// An SRTP stream starts far from a wrap, so that its receiver is right to assume a rollover counter
/// of zero even if the first packets are lost or reordered.
const FIRST_SEQUENCES: Range<u16> = 1 << 10..1 << 14;

#[derive(Debug, Default)]
pub(crate) struct Numbering {
    is_secure: bool,
    sources: Vec<Source>,
}

#[derive(Debug)]
struct Source {
    original: u32,
    sent_as: u32,
    used: Instant,
    /// `None` while the source is known only from RTCP.
    position: Option<Position>,
}

#[derive(Clone, Copy, Debug)]
struct Position {
    /// The source's highest sequence number, extended by its wraps.
    highest: i64,
    /// Added to the source's sequence numbers.
    offset: u16,
    /// The lowest extended sequence number for which `offset` is right.
    valid_from: i64,
    /// The source's latest timestamp, and when it arrived.
    clock: (u32, Instant),
}

/// A stream that an endpoint is sent, as its source knows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) ssrc: u32,
    position: Option<Position>,
}

impl Origin {
    /// Translates an extended sequence number from the endpoint's numbering to the source's.
    pub(crate) fn sequence(self, sent: u32) -> u32 {
        let Some(position) = self.position.filter(|position| position.offset != 0) else {
            return sent;
        };
        let step = position.step_to((sent as u16).wrapping_sub(position.offset));
        (position.highest + i64::from(step)) as u32
    }
}

impl Position {
    fn step_to(&self, sequence: u16) -> i16 {
        sequence.wrapping_sub(self.highest as u16) as i16
    }
}

impl Numbering {
    pub(crate) const fn new(is_secure: bool) -> Self {
        Self { is_secure, sources: Vec::new() }
    }

    fn source(&mut self, cx: &mut Context, original: u32) -> &mut Source {
        let index = self.sources.iter().position(|source| source.original == original);
        let index = index.unwrap_or_else(|| {
            if self.sources.len() == MAX_SOURCES {
                self.sources.sort_by_key(|source| std::cmp::Reverse(source.used));
                self.sources.pop();
            }
            let sent_as = if self.is_secure { cx.rng.random() } else { original };
            self.sources.push(Source { original, sent_as, used: cx.now, position: None });
            self.sources.len() - 1
        });
        let source = &mut self.sources[index];
        source.used = cx.now;
        source
    }

    /// Returns the SSRC under which the endpoint knows a source.
    pub(crate) fn ssrc(&mut self, cx: &mut Context, original: u32) -> u32 {
        self.source(cx, original).sent_as
    }

    /// Looks up an SSRC that the endpoint has named in RTCP.
    pub(crate) fn origin(&self, sent_as: u32) -> Option<Origin> {
        match self.sources.iter().find(|source| source.sent_as == sent_as) {
            Some(source) => Some(Origin { ssrc: source.original, position: source.position }),
            None => (!self.is_secure).then_some(Origin { ssrc: sent_as, position: None }),
        }
    }

    /// Forgets a source, so that its next packet draws a new SSRC.
    pub(crate) fn forget(&mut self, sent_as: u32) {
        self.sources.retain(|source| source.sent_as != sent_as);
    }

    /// Records a packet. Returns its SSRC toward the endpoint, the position of its source, and its
    /// distance from the previous highest sequence number.
    fn advance(&mut self, cx: &mut Context, header: Header) -> (u32, &mut Position, i16) {
        let is_secure = self.is_secure;
        let source = self.source(cx, header.ssrc);
        let position = source.position.get_or_insert_with(|| {
            let first =
                if is_secure { cx.rng.random_range(FIRST_SEQUENCES) } else { header.sequence };
            Position {
                highest: i64::from(header.sequence) - 1,
                offset: first.wrapping_sub(header.sequence),
                valid_from: i64::MIN,
                clock: (header.timestamp, cx.now),
            }
        });
        let mut step = position.step_to(header.sequence);
        if !PLAUSIBLE_STEPS.contains(&step) {
            // The source has restarted. An SRTP receiver would take the jump for a replay or a wrap.
            if is_secure {
                position.offset = position.offset.wrapping_sub(step as u16).wrapping_add(1);
            }
            position.highest = i64::from(header.sequence) - 1;
            position.valid_from = position.highest + 1;
            step = 1;
        }
        if step > 0 {
            position.highest += i64::from(step);
            // The packets of one event or video frame repeat the timestamp of the first.
            if position.clock.0 != header.timestamp {
                position.clock = (header.timestamp, cx.now);
            }
        }
        (source.sent_as, position, step)
    }

    /// Returns the header with which a packet is forwarded, or `None` if it is so late that its
    /// sequence number has gone to another packet.
    pub(crate) fn forward(&mut self, cx: &mut Context, header: Header) -> Option<Header> {
        let (ssrc, position, step) = self.advance(cx, header);
        let sequence = header.sequence.wrapping_add(position.offset);
        let is_valid = position.highest + i64::from(step.min(0)) >= position.valid_from;
        is_valid.then_some(Header { ssrc, sequence, ..header })
    }

    /// Closes the gap of a packet that is not forwarded.
    pub(crate) fn withhold(&mut self, cx: &mut Context, header: Header) {
        let (_, position, step) = self.advance(cx, header);
        if step > 0 {
            position.offset = position.offset.wrapping_sub(1);
            position.valid_from = position.highest + 1;
        }
    }

    /// Translates the original sequence number in the payload of a retransmission from the source `ssrc`
    /// (RFC 4588 section 4). It repeats a packet of the other source whose numbers are nearest.
    pub(crate) fn renumber_retransmission(&self, ssrc: u32, payload: &mut [u8]) {
        // A packet that only probes the bandwidth has no payload.
        let Some(field) = payload.first_chunk_mut::<2>() else { return };
        let original = u16::from_be_bytes(*field);
        let others = self.sources.iter().filter(|source| source.original != ssrc);
        let positions = others.filter_map(|source| source.position);
        let nearest = positions.min_by_key(|position| position.step_to(original).unsigned_abs());
        *field = original.wrapping_add(nearest.map_or(0, |position| position.offset)).to_be_bytes();
    }

    /// Numbers a packet that the relay adds to the source `header.ssrc`.
    pub(crate) fn insert(&mut self, cx: &mut Context, header: Header) -> Header {
        let source = self.source(cx, header.ssrc);
        let position = source.position.get_or_insert_with(|| Position {
            highest: i64::from(cx.rng.random_range(FIRST_SEQUENCES)),
            offset: 0,
            valid_from: i64::MIN,
            clock: (header.timestamp, cx.now),
        });
        position.offset = position.offset.wrapping_add(1);
        position.valid_from = position.highest + 1;
        let sequence = (position.highest as u16).wrapping_add(position.offset);
        Header { ssrc: source.sent_as, sequence, ..header }
    }

    /// Returns the original SSRC of the latest source, and its present timestamp at a clock rate.
    /// `heard` is the source that counts as the latest, because the others are withheld.
    pub(crate) fn latest(&self, now: Instant, rate: u32, heard: Option<u32>) -> Option<(u32, u32)> {
        let clocks = self
            .sources
            .iter()
            .filter_map(|source| Some((source.original, source.position?.clock)));
        let (ssrc, (timestamp, at)) =
            clocks.max_by_key(|(ssrc, (_, at))| (Some(*ssrc) == heard, *at))?;
        // The latest packet itself covers about 20 ms.
        let ticks = (now - at).as_millis().max(20) * u128::from(rate) / 1_000;
        Some((ssrc, timestamp.wrapping_add(ticks as u32)))
    }
}
