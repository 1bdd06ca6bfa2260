//! A 1 kHz tone in G.711 that carries a mark of 64 bits.
//!
//! Each set bit inverts one sample. Conversion between A-law and µ-law keeps the signs, and changes
//! the magnitudes only slightly.

/// The samples in one packet.
pub(super) const SAMPLES: usize = 160;
/// One period, sampled so that no sample is near zero.
const PERIOD: [i32; 8] = [3061, 7391, 7391, 3061, -3061, -7391, -7391, -3061];
/// The bit that is set in a positive sample, in both laws.
const POSITIVE: u8 = 0x80;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum G711 {
    #[default]
    Pcmu,
    Pcma,
}

impl G711 {
    pub(super) const fn payload_type(self) -> u8 {
        match self {
            Self::Pcmu => 0,
            Self::Pcma => 8,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Pcmu => "PCMU",
            Self::Pcma => "PCMA",
        }
    }

    /// Returns the linear value of a sample (ITU-T G.711 tables 1 and 2).
    pub(super) fn expand(self, sample: u8) -> i32 {
        let bits = i32::from(if self == Self::Pcmu { !sample } else { sample ^ 0x55 });
        let segment = bits >> 4 & 7;
        let step = bits & 15;
        let magnitude = match (self, segment) {
            (Self::Pcmu, _) => (((step << 3) + 132) << segment) - 132,
            (Self::Pcma, 0) => (step << 4) + 8,
            (Self::Pcma, _) => ((step << 4) + 264) << (segment - 1),
        };
        if sample & POSITIVE == 0 { -magnitude } else { magnitude }
    }

    pub(super) fn compress(self, linear: i32) -> u8 {
        (0..=u8::MAX).min_by_key(|byte| (self.expand(*byte) - linear).abs()).unwrap_or_default()
    }
}

/// A codec that a phone can only return as it receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wideband {
    G722,
    Opus,
}

impl Wideband {
    /// Returns its payload type, and its name and clock rate in SDP.
    pub(super) const fn rtpmap(self) -> (u8, &'static str) {
        match self {
            Self::G722 => (9, "G722/8000"),
            Self::Opus => (111, "opus/48000/2"),
        }
    }
}

/// The tone in one law.
#[derive(Debug)]
pub(super) struct Tone {
    pub(super) codec: G711,
    samples: [u8; SAMPLES],
    /// For each sample value, the magnitude in [`PERIOD`] that it is close to, or 0.
    magnitudes: [i32; 256],
}

impl Tone {
    pub(super) fn new(codec: G711) -> Self {
        let period = PERIOD.map(|linear| codec.compress(linear));
        let mut magnitudes = [0; 256];
        for (sample, magnitude) in (0..=u8::MAX).zip(&mut magnitudes) {
            let is_close = |level: &i32| (codec.expand(sample).abs() - level).abs() < level / 12;
            *magnitude = PERIOD.into_iter().find(is_close).unwrap_or(0);
        }
        Self { codec, samples: std::array::from_fn(|at| period[at % 8]), magnitudes }
    }

    pub(super) fn marked(&self, mark: u64) -> [u8; SAMPLES] {
        let mut samples = self.samples;
        for (bit, sample) in samples[..64].iter_mut().enumerate() {
            *sample ^= if mark >> bit & 1 == 1 { POSITIVE } else { 0 };
        }
        samples
    }

    /// Returns the mark of a payload, or `None` if it is not the tone in this law.
    pub(super) fn mark(&self, payload: &[u8]) -> Option<u64> {
        let payload: &[u8; SAMPLES] = payload.try_into().ok()?;
        let mut mark = 0;
        for (bit, sample) in payload[..64].iter().enumerate() {
            if self.magnitudes[usize::from(*sample)] != PERIOD[bit % 8].abs() {
                return None;
            }
            mark |= u64::from((sample ^ self.samples[bit]) & POSITIVE != 0) << bit;
        }
        Some(mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_survives_conversion_but_not_a_change_of_the_payload_type_alone() {
        let mark = 0x8123_4567_89ab_cdef;
        for (from, to) in [(G711::Pcmu, G711::Pcma), (G711::Pcma, G711::Pcmu)] {
            let payload = Tone::new(from).marked(mark);
            let converted = payload.map(|sample| to.compress(from.expand(sample)));
            assert_eq!(Tone::new(from).mark(&payload), Some(mark));
            assert_eq!(Tone::new(to).mark(&converted), Some(mark));
            assert_eq!(Tone::new(to).mark(&payload), None);
        }
    }
}
