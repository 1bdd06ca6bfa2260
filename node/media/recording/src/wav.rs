//! The layout of a recording's file: a header, and its timeline as 16-bit PCM at 8 kHz.

use std::ops::Range;
use std::time::Duration;

use audio_codec_algorithms::decode_ulaw;
use holdline_model::recording::{Manifest, SEGMENT_MS, Stretch};

use crate::segment::SAMPLES_PER_MS;

pub(crate) const HEADER_BYTES: u64 = 44;

/// A stretch of the file that lies within one segment, or that is silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    /// The indexes of the run and of the segment.
    pub(crate) segment: Option<(usize, u32)>,
    /// Its place in the segment's PCM.
    pub(crate) bytes: Range<usize>,
}

/// Returns the size of a recording's WAV file, in bytes.
#[must_use]
pub fn wav_length(manifest: &Manifest) -> u64 {
    HEADER_BYTES + bytes_in(manifest.duration(), manifest.recording.settings.channels.count())
}

/// Returns the header of a file with this much PCM.
pub(crate) fn header(channels: u16, pcm_bytes: u64) -> Vec<u8> {
    let size = |bytes: u64| u32::try_from(bytes).unwrap_or(u32::MAX).to_le_bytes();
    let fields: [&[u8]; 12] = [
        b"RIFF",
        &size(pcm_bytes + HEADER_BYTES - 8),
        b"WAVEfmt ",
        &size(16),
        &1_u16.to_le_bytes(),
        &channels.to_le_bytes(),
        &size(8_000),
        &size(bytes_in(Duration::from_secs(1), channels)),
        &(2 * channels).to_le_bytes(),
        &16_u16.to_le_bytes(),
        b"data",
        &size(pcm_bytes),
    ];
    fields.concat()
}

/// Returns a whole file with one channel.
pub(crate) fn mono(mulaw: &[u8]) -> Vec<u8> {
    [header(1, 2 * mulaw.len() as u64), pcm(mulaw)].concat()
}

pub(crate) fn pcm(mulaw: &[u8]) -> Vec<u8> {
    mulaw.iter().flat_map(|sample| decode_ulaw(*sample).to_le_bytes()).collect()
}

/// Returns the parts that make up a range of the PCM.
pub(crate) fn parts(timeline: &[Stretch], channels: u16, range: Range<u64>) -> Vec<Part> {
    let segment_bytes = bytes_in(Duration::from_millis(SEGMENT_MS.into()), channels);
    let mut parts = Vec::new();
    let mut position = 0;
    for stretch in timeline {
        let (run, offset) = match *stretch {
            Stretch::Audio { run, offset, .. } => (Some(run), bytes_in(offset, channels)),
            Stretch::Paused(_) | Stretch::Gap(_) => (None, 0),
        };
        let end = position + bytes_in(stretch.length(), channels);
        let mut from = range.start.max(position);
        while from < range.end.min(end) {
            let within = offset + from - position;
            let start = within % segment_bytes;
            let count = (range.end.min(end) - from).min(segment_bytes - start);
            parts.push(Part {
                segment: run.map(|run| (run, (within / segment_bytes) as u32)),
                bytes: start as usize..(start + count) as usize,
            });
            from += count;
        }
        position = end;
    }
    parts
}

fn bytes_in(length: Duration, channels: u16) -> u64 {
    length.as_millis() as u64 * SAMPLES_PER_MS as u64 * 2 * u64::from(channels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_at_segments_and_stretches() {
        let second = Duration::from_secs(1);
        let timeline = [
            Stretch::Audio { run: 0, offset: second, length: 2 * second },
            Stretch::Gap(second),
            Stretch::Audio { run: 1, offset: Duration::ZERO, length: second },
        ];
        let part = |segment, bytes| Part { segment, bytes };
        assert_eq!(
            parts(&timeline, 1, 3..48_001),
            [
                part(Some((0, 0)), 16_003..32_000),
                part(Some((0, 1)), 0..16_000),
                part(None, 0..16_000),
                part(Some((1, 0)), 0..1),
            ]
        );
        assert!(parts(&timeline, 2, 128_000..u64::MAX).is_empty());
    }

    #[test]
    fn the_header_describes_stereo_pcm() {
        let expected = b"RIFF\x28\0\0\0WAVEfmt \x10\0\0\0\x01\0\x02\0\x40\x1f\0\0\0\x7d\0\0\x04\0\x10\0data\x04\0\0\0";
        assert_eq!(header(2, 4), expected);
    }
}
