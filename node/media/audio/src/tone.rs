//! Call progress tones (ITU-T E.180).

use std::f64::consts::TAU;

use holdline_types::audio::Tone;

use crate::protocol::CLIP_RATE_HZ;

/// The amplitude of a tone's frequencies together: -13 dBm0 for one, and -19 dBm0 for each of two.
const AMPLITUDE: f64 = 5_100.0;
/// A burst fades in and out over this many samples, so that it does not click.
const RAMP: f64 = 64.0;

/// Returns one period of a tone, as the bytes of [`crate::protocol::Samples::Linear`].
#[must_use]
pub fn tone(tone: Tone) -> Vec<u8> {
    // A cadence lists the milliseconds of each burst and of the pause after it.
    let (frequencies, cadence): (&[f64], &[[u32; 2]]) = match tone {
        Tone::Ringback => (&[425.0], &[[1_000, 4_000]]),
        Tone::RingbackUs => (&[440.0, 480.0], &[[2_000, 4_000]]),
        Tone::RingbackUk => (&[400.0, 450.0], &[[400, 200], [400, 2_000]]),
        Tone::Chime => (&[392.0, 494.0, 587.0, 784.0], &[[200, 100], [400, 5_300]]),
        Tone::Beep => (&[1_000.0], &[[300, 100]]),
    };
    let mut bytes = Vec::new();
    for part in cadence {
        let [on, off] = part.map(|ms| ms * CLIP_RATE_HZ / 1_000);
        for index in 0..on + off {
            let seconds = f64::from(index) / f64::from(CLIP_RATE_HZ);
            let gain = (f64::from(index.min(on.saturating_sub(index))) / RAMP).min(1.0);
            let sum: f64 = frequencies.iter().map(|hz| (TAU * hz * seconds).sin()).sum();
            let sample = (AMPLITUDE * gain * sum / frequencies.len() as f64) as i16;
            bytes.extend(sample.to_le_bytes());
        }
    }
    bytes
}
