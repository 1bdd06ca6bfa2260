//! The jitter buffer of one speaker in a mixer.
//!
//! Invariant: the library receives only whole frames, with timestamps that increase in small steps and
//! never wrap. Its arithmetic overflows on any others.

use neteq::delay_manager::DelayConfig;
use neteq::neteq::SpeechType;
use neteq::{AudioPacket, NetEq, NetEqConfig, RtpHeader};

use crate::pcm::Pcm;
use crate::protocol::{CLIP_RATE_HZ, MIX_FRAME_BYTES};

pub(crate) const FRAME_SAMPLES: usize = MIX_FRAME_BYTES / 2;
/// The value of a 16-bit sample that is 1.0 in a mixer.
pub(crate) const FULL_SCALE: f32 = 32_768.0;

/// The library returns 10 ms at a time.
const PULL_SAMPLES: usize = FRAME_SAMPLES / 2;
/// The maximum number of buffered frames. A further one discards all but the target delay.
const MAX_FRAMES: usize = 16;
const MAX_TARGET_MS: u32 = 200;
/// A longer pause counts as this many frames. The library overflows if its frames span 268 s.
const MAX_STEP: u32 = 700;
/// The buffer is replaced at this timestamp, which it reaches after 37 hours.
const MAX_TIMESTAMP: u32 = 1 << 31;
/// Audio that has not been needed for this many frames is skipped. The library itself removes a delay
/// of less than 140 ms only during silence, which a noisy line never has.
const TRIM_AFTER: u32 = 25;

pub(crate) struct JitterBuffer {
    neteq: NetEq,
    /// The sender's number of the latest frame.
    number: Option<u32>,
    timestamp: u32,
    /// Whether it can return nothing until a further frame arrives.
    is_drained: bool,
    /// The fewest samples that it has held before any of the latest `pulls`.
    lowest: usize,
    pulls: u32,
}

impl JitterBuffer {
    pub(crate) fn new() -> Option<Self> {
        let config = NetEqConfig {
            sample_rate: CLIP_RATE_HZ,
            max_packets_in_buffer: MAX_FRAMES,
            max_delay_ms: MAX_TARGET_MS,
            // With resampling, the target would be the maximum until the first interval has passed.
            delay_config: DelayConfig { resample_interval_ms: None, ..DelayConfig::default() },
            ..NetEqConfig::default()
        };
        let mut neteq = NetEq::new(config).ok()?;
        // After an underrun it starts with a reserve. Otherwise it would interrupt the first frame.
        neteq.get_audio().ok()?;
        let lowest = usize::MAX;
        Some(Self { neteq, number: None, timestamp: 0, is_drained: true, lowest, pulls: 0 })
    }

    /// Adds a frame. One of another size is ignored.
    pub(crate) fn push(&mut self, number: u32, frame: &[u8]) {
        if frame.len() != MIX_FRAME_BYTES {
            return;
        }
        if self.timestamp >= MAX_TIMESTAMP {
            let Some(new) = Self::new() else { return };
            *self = new;
        }
        let step = self.number.replace(number).map_or(1, |latest| number.wrapping_sub(latest));
        self.timestamp += step.clamp(1, MAX_STEP) * FRAME_SAMPLES as u32;
        let samples = Pcm::from_linear(frame).samples.into_iter();
        let floats = samples.flat_map(|sample| (f32::from(sample) / FULL_SCALE).to_le_bytes());
        let header = RtpHeader::new(number as u16, self.timestamp, 0, 0, false);
        let packet = AudioPacket::new(header, floats.collect(), CLIP_RATE_HZ, 1, 20);
        self.is_drained &= self.neteq.insert_packet(packet).is_err();
    }

    /// Returns the next [`FRAME_SAMPLES`], or `None` if the speaker is silent. Call it every 20 ms.
    pub(crate) fn pull(&mut self) -> Option<Vec<f32>> {
        if self.is_drained {
            return None;
        }
        let skipped = self.excess();
        let mut samples = Vec::with_capacity(FRAME_SAMPLES);
        self.is_drained = true;
        for _ in 0..2 + skipped {
            let part = self.neteq.get_audio().ok()?;
            self.is_drained &= part.speech_type == SpeechType::Expand;
            samples.extend(part.samples);
        }
        let later = samples.get(skipped * PULL_SAMPLES..)?;
        let fade = |(index, (from, to)): (usize, (&f32, &f32))| {
            from + (to - from) * index as f32 / FRAME_SAMPLES as f32
        };
        Some(samples.iter().zip(later).enumerate().map(fade).collect())
    }

    /// Returns how many times 10 ms are to be skipped now.
    fn excess(&mut self) -> usize {
        self.lowest = self.lowest.min(self.neteq.current_buffer_size_samples());
        self.pulls = (self.pulls + 1) % TRIM_AFTER;
        if self.pulls > 0 {
            return 0;
        }
        let needed = self.neteq.target_delay_ms() as usize / 10 + 1;
        (std::mem::replace(&mut self.lowest, usize::MAX) / PULL_SAMPLES).saturating_sub(needed)
    }
}
