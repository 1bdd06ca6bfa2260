//! Decodes a WAV or MP3 file to mono audio at [`CLIP_RATE_HZ`].
//!
//! The samples are converted as they are read, so the memory in use is that of the file and the result.
//! WAV is parsed here because the libraries read neither G.711 nor the headers of streamed files.

use std::ops::RangeInclusive;
use std::time::Duration;

use audio_codec_algorithms::{decode_alaw, decode_ulaw};

use crate::pcm::Resampler;
use crate::protocol::CLIP_RATE_HZ;

/// The maximum size of an audio file.
pub const MAX_FILE_BYTES: usize = 32 << 20;
/// The maximum duration of an audio file.
pub const MAX_CLIP: Duration = Duration::from_secs(600);

const RATES_HZ: RangeInclusive<u32> = 1_000..=384_000;
/// The format tag whose subformat holds the real one.
const EXTENSIBLE: u16 = 0xfffe;
/// The samples of each channel that are converted at a time.
const BATCH: usize = 1_024;

/// Why a file cannot be played.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FileError {
    #[error("the file is larger than {} MiB", MAX_FILE_BYTES >> 20)]
    TooLarge,
    #[error("the audio is longer than {} minutes", MAX_CLIP.as_secs() / 60)]
    TooLong,
    #[error("the file is neither WAV nor MP3")]
    UnknownFormat,
    #[error("the file contains no audio")]
    Empty,
    #[error("the WAV file has no valid \"{0}\" chunk")]
    Chunk(&'static str),
    #[error("WAV format {tag} with {bits} bits is not supported: use PCM, float, µ-law or A-law")]
    Encoding { tag: u16, bits: u16 },
    #[error("a sample rate of {0} Hz is not supported: use 8000 to 48000 Hz")]
    Rate(u32),
    #[error("the MP3 file changes its sample rate or its channels: encode it again")]
    FormatChanged,
}

/// Returns the audio of a file, in an even number of samples.
pub(crate) fn decode(file: &[u8]) -> Result<Vec<i16>, FileError> {
    if file.len() > MAX_FILE_BYTES {
        Err(FileError::TooLarge)
    } else if let Some((header, chunks)) = file.split_at_checked(12)
        && header.starts_with(b"RIFF")
        && header.ends_with(b"WAVE")
    {
        decode_wav(chunks)
    } else if nanomp3::detect(file) {
        decode_mp3(file)
    } else {
        Err(if file.is_empty() { FileError::Empty } else { FileError::UnknownFormat })
    }
}

fn decode_mp3(file: &[u8]) -> Result<Vec<i16>, FileError> {
    let options = nanomp3::Options::default().skip_scan(true);
    let mut reader = nanomp3::SliceReader::<i16>::with_options(file, options);
    let channels = match reader.channels().ok_or(FileError::Empty)? {
        nanomp3::Channels::Mono => 1,
        nanomp3::Channels::Stereo => 2,
    };
    let mut clip = Clip::new(reader.sample_rate(), channels)?;
    while let Some(frame) = reader.read_frame().map_err(|_| FileError::FormatChanged)? {
        clip.push(frame)?;
    }
    clip.finish()
}

fn decode_wav(chunks: &[u8]) -> Result<Vec<i16>, FileError> {
    let format = chunk(chunks, b"fmt ").filter(|format| format.len() >= 16);
    let format = format.ok_or(FileError::Chunk("fmt"))?;
    let field = |at: usize| {
        let bytes = format.get(at..).and_then(<[u8]>::first_chunk::<2>);
        bytes.copied().map_or(0, u16::from_le_bytes)
    };
    let tag = if field(0) == EXTENSIBLE { field(24) } else { field(0) };
    let channels = usize::from(field(2));
    let rate_hz = u32::from(field(4)) | (u32::from(field(6)) << 16);
    let bits = field(14);
    let sample: fn(&[u8]) -> i16 = match (tag, bits) {
        (1, 8) => |bytes| (i16::from(bytes[0]) - 128) << 8,
        (1, 16 | 24 | 32) => |bytes| i16::from_le_bytes(last(bytes)),
        (3, 32) => |bytes| (f32::from_le_bytes(last(bytes)) * 32_768.0) as i16,
        (3, 64) => |bytes| (f64::from_le_bytes(last(bytes)) * 32_768.0) as i16,
        (6, 8) => |bytes| decode_alaw(bytes[0]),
        (7, 8) => |bytes| decode_ulaw(bytes[0]),
        _ => return Err(FileError::Encoding { tag, bits }),
    };
    if channels == 0 {
        return Err(FileError::Chunk("fmt"));
    }
    let width = usize::from(bits / 8);
    let mut clip = Clip::new(rate_hz, channels)?;
    let data = chunk(chunks, b"data").ok_or(FileError::Chunk("data"))?;
    for batch in data.chunks(BATCH * channels * width) {
        clip.push(&batch.chunks_exact(width).map(sample).collect::<Vec<_>>())?;
    }
    clip.finish()
}

/// Returns the last bytes of a sample, which are its most significant.
fn last<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.last_chunk().copied().unwrap_or([0; N])
}

/// Returns the body of the first chunk with an ID.
fn chunk<'a>(mut chunks: &'a [u8], wanted: &[u8; 4]) -> Option<&'a [u8]> {
    loop {
        let (id, rest) = chunks.split_first_chunk::<4>()?;
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let length = u32::from_le_bytes(*length) as usize;
        if id == wanted {
            // A program that streams its output does not know the length, and writes zero or a huge one.
            return Some(rest.get(..length).filter(|body| !body.is_empty()).unwrap_or(rest));
        }
        chunks = rest.get(length.checked_next_multiple_of(2)?..)?;
    }
}

/// The result, while it grows.
struct Clip {
    rate_hz: u32,
    channels: usize,
    /// The samples of each channel that have been read.
    read: u64,
    resampler: Option<Resampler>,
    samples: Vec<i16>,
}

impl Clip {
    fn new(rate_hz: u32, channels: usize) -> Result<Self, FileError> {
        if !RATES_HZ.contains(&rate_hz) {
            return Err(FileError::Rate(rate_hz));
        }
        let resampler = (rate_hz != CLIP_RATE_HZ).then(|| Resampler::new(rate_hz, CLIP_RATE_HZ));
        Ok(Self { rate_hz, channels, read: 0, resampler, samples: Vec::new() })
    }

    fn push(&mut self, interleaved: &[i16]) -> Result<(), FileError> {
        let mix = |samples: &[i16]| {
            (samples.iter().copied().map(i64::from).sum::<i64>() / samples.len() as i64) as i16
        };
        let mono: Vec<i16> = interleaved.chunks_exact(self.channels).map(mix).collect();
        self.read += mono.len() as u64;
        if self.read > MAX_CLIP.as_secs() * u64::from(self.rate_hz) {
            return Err(FileError::TooLong);
        }
        match &mut self.resampler {
            Some(resampler) => resampler.process(&mono, &mut self.samples),
            None => self.samples.extend(mono),
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<i16>, FileError> {
        if let Some(resampler) = &mut self.resampler {
            // Silence pushes the end of the audio out of the filter.
            resampler.process(&vec![0; self.rate_hz as usize / 10], &mut self.samples);
            self.samples.drain(..resampler.delay().min(self.samples.len()));
        }
        let length = self.read * u64::from(CLIP_RATE_HZ) / u64::from(self.rate_hz);
        self.samples.truncate(length as usize / 2 * 2);
        if self.samples.is_empty() { Err(FileError::Empty) } else { Ok(self.samples) }
    }
}
