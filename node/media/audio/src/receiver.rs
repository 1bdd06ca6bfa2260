//! Decodes the packets of one leg as they arrive. There is no jitter buffer, because the far end
//! has one. A packet that a later one has overtaken therefore counts as lost.

use std::time::{Duration, Instant};

use holdline_types::audio::AudioPacket;
use holdline_types::media::Codec;

use crate::codec::{self, Decoder};
use crate::pcm::{FRAME_TICKS, Pcm, ticks_in};

/// A longer gap is a pause, even if sequence numbers are missing: RTP events take some too.
const MAX_LOSS_TICKS: usize = 3 * FRAME_TICKS;
/// How far the timestamps of one source may run ahead of the time between its packets.
const MAX_JITTER: Duration = Duration::from_millis(200);
/// A larger step back in the sequence numbers is a restart (RFC 3550 appendix A.1).
const MAX_MISORDER: i16 = 100;

/// A leg may send this many times as much audio as time passes. The rest is not decoded.
const MAX_SPEED: usize = 2;
/// The audio that it may send at once: 1 s.
const BURST_TICKS: usize = 8_000;
/// A shorter packet counts as this long: 10 ms.
const MIN_COST_TICKS: usize = 80;

/// What lies between some audio and the audio before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    None,
    /// This many ticks were lost.
    Lost(usize),
    /// The source sent no audio for this many ticks.
    Pause(usize),
    /// The audio is from another source, or the first.
    Unknown,
}

#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) gap: Gap,
    pub(crate) pcm: Pcm,
    /// The RTP timestamp that follows the audio.
    pub(crate) end: u32,
}

pub(crate) struct Receiver {
    source: Option<Source>,
    /// The ticks that may still be decoded, as of `budget_at`.
    budget: usize,
    budget_at: Instant,
}

struct Source {
    codec: Codec,
    decoder: Decoder,
    latest: Option<Latest>,
}

/// The latest packet that was decoded.
#[derive(Clone, Copy)]
struct Latest {
    ssrc: u32,
    sequence: u16,
    end: u32,
    at: Instant,
}

impl Latest {
    /// Returns the gap before a packet, or `None` if the packet is late or a duplicate.
    fn gap_to(self, now: Instant, packet: &AudioPacket) -> Option<Gap> {
        let step = packet.sequence.wrapping_sub(self.sequence).cast_signed();
        let clock = packet.timestamp.wrapping_sub(self.end);
        let ticks = (clock / codec::clock_per_tick(packet.format.codec)) as usize;
        Some(if packet.ssrc != self.ssrc {
            Gap::Unknown
        } else if (-MAX_MISORDER..=0).contains(&step) {
            return None;
        } else if ticks == 0 {
            Gap::None
        } else if ticks > ticks_in(now - self.at + MAX_JITTER) {
            Gap::Unknown
        } else if step > 1 && ticks <= MAX_LOSS_TICKS {
            Gap::Lost(ticks)
        } else {
            Gap::Pause(ticks)
        })
    }
}

impl Receiver {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { source: None, budget: BURST_TICKS, budget_at: now }
    }

    /// Returns the audio of a packet, unless that is late, malformed or over the leg's budget.
    pub(crate) fn receive(&mut self, now: Instant, packet: &AudioPacket) -> Option<Received> {
        let codec = packet.format.codec;
        let ticks = Decoder::ticks(codec, &packet.payload)?;
        let source = self.source.as_ref().filter(|source| source.codec == codec);
        let is_new = source.is_none();
        let latest = source.and_then(|source| source.latest);
        let mut gap = latest.map_or(Some(Gap::Unknown), |latest| latest.gap_to(now, packet))?;
        let lost = if let Gap::Lost(lost) = gap { lost } else { 0 };
        self.spend(now, ticks + lost)?;
        if is_new {
            self.source = Some(Source { codec, decoder: Decoder::new(codec)?, latest: None });
        }
        let source = self.source.as_mut()?;
        let substitute = (lost > 0).then(|| source.decoder.conceal(&packet.payload, lost));
        let mut pcm = source.decoder.decode(&packet.payload, ticks)?;
        if let Some(Some(substitute)) = substitute {
            pcm.samples.splice(..0, substitute.samples);
            gap = Gap::None;
        }
        let end = packet.timestamp.wrapping_add(ticks as u32 * codec::clock_per_tick(codec));
        source.latest = Some(Latest { ssrc: packet.ssrc, sequence: packet.sequence, end, at: now });
        Some(Received { gap, pcm, end })
    }

    fn spend(&mut self, now: Instant, ticks: usize) -> Option<()> {
        let budget = BURST_TICKS.min(self.budget + MAX_SPEED * ticks_in(now - self.budget_at));
        self.budget = budget.checked_sub(ticks.max(MIN_COST_TICKS))?;
        self.budget_at = now;
        Some(())
    }
}
