//! Uncompressed mono audio, and the conversion of its sample rate.

use std::time::Duration;

use audio_codec_algorithms::decode_ulaw;
use bytes::Bytes;
use rubato::audioadapter_buffers::direct::InterleavedSlice;
use rubato::{
    Async, FixedAsync, Resampler as _, Resizable as _, SincInterpolationParameters,
    SincInterpolationType, WindowFunction,
};

/// The audio in each packet that the worker sends.
pub(crate) const FRAME: Duration = Duration::from_millis(20);
/// Audio is measured in *ticks*, which are samples at 8 kHz.
pub(crate) const TICK: Duration = Duration::from_micros(125);
pub(crate) const FRAME_TICKS: usize = 160;

/// Returns the number of whole ticks in a time.
pub(crate) fn ticks_in(time: Duration) -> usize {
    (time.as_micros() / TICK.as_micros()) as usize
}

/// The sample rates at which the worker processes audio.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    /// 8 kHz.
    Narrow,
    /// 16 kHz.
    Wide,
}

impl Rate {
    /// Returns the number of samples in `ticks`.
    pub(crate) const fn samples(self, ticks: usize) -> usize {
        match self {
            Self::Narrow => ticks,
            Self::Wide => 2 * ticks,
        }
    }

    pub(crate) const fn hz(self) -> u32 {
        self.samples(8_000) as u32
    }
}

/// A whole number of ticks of audio.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pcm {
    pub(crate) rate: Rate,
    pub(crate) samples: Vec<i16>,
}

impl Pcm {
    pub(crate) fn silence(rate: Rate, ticks: usize) -> Self {
        Self { rate, samples: vec![0; rate.samples(ticks)] }
    }

    /// Decodes µ-law so that encoding it again gives the same bytes, even for the negative zero.
    pub(crate) fn from_mulaw(bytes: &[u8]) -> Self {
        let decode = |&byte: &u8| if byte == 0x7f { -1 } else { decode_ulaw(byte) };
        Self { rate: Rate::Narrow, samples: bytes.iter().map(decode).collect() }
    }

    /// Reads [`crate::protocol::Samples::Linear`].
    pub(crate) fn from_linear(bytes: &[u8]) -> Self {
        let samples = bytes.as_chunks().0.iter().copied().map(i16::from_le_bytes).collect();
        Self { rate: Rate::Wide, samples }
    }

    /// Returns the samples in the form that [`Self::from_linear`] reads.
    pub(crate) fn to_linear(&self) -> Bytes {
        self.samples.iter().flat_map(|sample| sample.to_le_bytes()).collect()
    }

    pub(crate) const fn ticks(&self) -> usize {
        self.samples.len() / self.rate.samples(1)
    }
}

/// Collects audio of either rate, and returns it in frames of one rate.
#[derive(Debug)]
pub(crate) struct Framer {
    pending: Pcm,
    resampler: Option<Box<Resampler>>,
}

impl Framer {
    pub(crate) fn new(rate: Rate) -> Self {
        Self { pending: Pcm::silence(rate, 0), resampler: None }
    }

    pub(crate) const fn ticks(&self) -> usize {
        self.pending.ticks()
    }

    pub(crate) fn push(&mut self, pcm: &Pcm) {
        let rate = self.pending.rate;
        if pcm.rate == rate {
            // What remains in the filter must not be played before the next audio of the other rate.
            self.resampler = None;
            self.pending.samples.extend(&pcm.samples);
        } else {
            let resampler = || Box::new(Resampler::new(pcm.rate.hz(), rate.hz()));
            let resampler = self.resampler.get_or_insert_with(resampler);
            resampler.process(&pcm.samples, &mut self.pending.samples);
        }
    }

    pub(crate) fn push_silence(&mut self, ticks: usize) {
        self.push(&Pcm::silence(self.pending.rate, ticks));
    }

    /// Removes the first `ticks` of the audio, if there are that many.
    pub(crate) fn take(&mut self, ticks: usize) -> Option<Pcm> {
        let Pcm { rate, samples } = &mut self.pending;
        let length = rate.samples(ticks);
        (samples.len() >= length)
            .then(|| Pcm { rate: *rate, samples: samples.drain(..length).collect() })
    }
}

/// Converts a stream to another rate. It passes 85 % of the lower rate's band, and delays the audio by
/// 32 samples of that rate.
#[derive(Debug)]
pub(crate) struct Resampler(Async<f32>);

impl Resampler {
    const CHUNK: usize = 320;

    /// Both rates must be above zero.
    pub(crate) fn new(from_hz: u32, to_hz: u32) -> Self {
        let ratio = f64::from(to_hz) / f64::from(from_hz);
        // Between the worker's rates, each sample falls on one of two phases of the filter.
        let (interpolation, oversampling_factor) = if from_hz == 2 * to_hz || to_hz == 2 * from_hz {
            (SincInterpolationType::Nearest, 2)
        } else {
            (SincInterpolationType::Linear, 128)
        };
        let parameters = SincInterpolationParameters {
            sinc_len: (64.0 / ratio.min(1.0)) as usize,
            f_cutoff: Some(0.92),
            interpolation,
            oversampling_factor,
            window: WindowFunction::Blackman,
        };
        let filter = Async::new_sinc(ratio, 1.0, &parameters, Self::CHUNK, 1, FixedAsync::Input);
        let mut resampler = Self(filter.expect("the ratio and the chunk size are above zero"));
        // The first output is a few samples short, which would hold back a whole frame ever after.
        resampler.process(&[0; 8], &mut Vec::new());
        resampler
    }

    /// Returns the delay in samples of the output.
    pub(crate) fn delay(&self) -> usize {
        self.0.output_delay()
    }

    pub(crate) fn process(&mut self, input: &[i16], output: &mut Vec<i16>) {
        for chunk in input.chunks(Self::CHUNK) {
            let converted = self.convert(chunk).unwrap_or_default();
            output.extend(converted.into_iter().map(|sample| sample as i16));
        }
    }

    fn convert(&mut self, chunk: &[i16]) -> Option<Vec<f32>> {
        self.0.set_chunk_size(chunk.len()).ok()?;
        let input: Vec<f32> = chunk.iter().copied().map(f32::from).collect();
        let length = self.0.output_frames_next();
        let mut output = vec![0.0; length];
        let source = InterleavedSlice::new(&input[..], 1, input.len()).ok()?;
        let mut target = InterleavedSlice::new_mut(&mut output[..], 1, length).ok()?;
        self.0.process_into_buffer(&source, &mut target, None).ok()?;
        Some(output)
    }
}
