//! A prompt whose pitch rises steadily, so that each packet shows its position, whatever has
//! resampled or transcoded it.

use std::f64::consts::TAU;
use std::time::Duration;

use super::clock::{PACKET_TIME, Tick};

/// The length of the prompt.
const SWEEP: Duration = Duration::from_secs(12);
const FIRST_HZ: f64 = 600.0;
const HZ_PER_SECOND: f64 = 200.0;
const RATE_HZ: u32 = 22_050;

/// Returns the prompt as a WAV file.
#[must_use]
pub fn sweep_file() -> Vec<u8> {
    let samples = RATE_HZ * SWEEP.as_secs() as u32;
    let word = u32::to_le_bytes;
    // PCM and one channel; then two bytes in a sample, of 16 bits.
    let format = [word(0x0001_0001), word(RATE_HZ), word(2 * RATE_HZ), word(0x0010_0002)];
    let header = [*b"RIFF", word(36 + 2 * samples), *b"WAVE", *b"fmt ", word(16)];
    let mut file = [&header[..], &format, &[*b"data", word(2 * samples)]].concat().concat();
    for index in 0..samples {
        let seconds = f64::from(index) / f64::from(RATE_HZ);
        let periods = (FIRST_HZ + HZ_PER_SECOND * seconds / 2.0) * seconds;
        file.extend(((8_000.0 * (TAU * periods).sin()) as i16).to_le_bytes());
    }
    file
}

/// One packet of G.711 that a stream has received.
#[derive(Clone, Copy, Debug)]
pub struct Sound {
    /// The tick at which it was read.
    pub tick: Tick,
    pub is_loud: bool,
    /// Its frequency, if it is a single loud tone.
    pub hz: Option<f64>,
}

impl Sound {
    pub(super) fn measure(tick: Tick, samples: &[f64]) -> Self {
        // In a sine, the neighbors of a sample add up to 2 cos(ω) times that sample.
        let sum = |term: fn(f64, f64) -> f64| -> f64 {
            samples.windows(3).map(|three| term(three[1], (three[0] + three[2]) / 2.0)).sum()
        };
        let energy = sum(|sample, _| sample * sample);
        let cosine = sum(|sample, neighbors| sample * neighbors) / energy;
        let residue = sum(|_, neighbors| neighbors * neighbors) / energy - cosine * cosine;
        let is_loud = energy > 500.0 * 500.0 * samples.len() as f64;
        let hz = (is_loud && residue < 0.002).then(|| cosine.acos() * 8_000.0 / TAU);
        Self { tick, is_loud, hz }
    }

    /// Returns its position in the prompt, to about 40 ms.
    #[must_use]
    pub fn position(&self) -> Option<Duration> {
        Duration::try_from_secs_f64((self.hz? - FIRST_HZ) / HZ_PER_SECOND).ok()
    }
}

/// The worst interruptions in a recording of the prompt.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interruption {
    /// The longest time without the prompt.
    pub gap: Duration,
    /// The longest step back, and the longest step ahead.
    pub repeated: Duration,
    pub skipped: Duration,
}

impl Interruption {
    #[must_use]
    pub fn of(recording: &[Sound]) -> Self {
        let placed = recording.iter().filter_map(|sound| Some((sound.tick, sound.position()?)));
        let mut worst = Self::default();
        for ((from, before), (to, after)) in placed.clone().zip(placed.skip(1)) {
            let expected = before + PACKET_TIME;
            worst.gap = worst.gap.max(PACKET_TIME * (to - from).saturating_sub(1));
            worst.repeated = worst.repeated.max(expected.saturating_sub(after));
            worst.skipped = worst.skipped.max(after.saturating_sub(expected));
        }
        worst
    }

    /// Returns whether the prompt resumed at most 2 s earlier, and no later than the packets in
    /// flight and the precision of a position explain.
    #[must_use]
    pub fn keeps_the_promise(&self) -> bool {
        self.repeated <= Duration::from_secs(2) && self.skipped <= Duration::from_millis(150)
    }
}
