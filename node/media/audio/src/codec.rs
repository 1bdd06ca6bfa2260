//! The encoders and decoders of G.711, G.722 and Opus. An error costs only the packet in which it occurs.

use audio_codec::g722::{G722Decoder, G722Encoder};
use audio_codec::{Decoder as _, Encoder as _};
use audio_codec_algorithms::{decode_alaw, encode_alaw, encode_ulaw};
use holdline_types::media::Codec;
use opus::{Application, Bitrate, Channels};

use crate::pcm::{Pcm, Rate};

/// On a scale to 10. Higher values double the cost, and speech at this bit rate gains little.
const OPUS_COMPLEXITY: i32 = 2;
const OPUS_BITS_PER_SECOND: i32 = 24_000;
/// The maximum size of one frame (RFC 6716 section 3.2.1), and its header.
const MAX_OPUS_BYTES: usize = 1_276;

/// Returns the rate at which a codec's audio is processed.
pub(crate) fn rate(codec: Codec) -> Rate {
    if matches!(codec, Codec::G722 | Codec::Opus) { Rate::Wide } else { Rate::Narrow }
}

/// Returns the RTP timestamp units in a tick. That of G.722 is not its sample rate (RFC 3551 section 4.5.2).
pub(crate) fn clock_per_tick(codec: Codec) -> u32 {
    if codec == Codec::Opus { 6 } else { 1 }
}

pub(crate) enum Encoder {
    Pcmu,
    Pcma,
    G722(Box<G722Encoder>),
    Opus(opus::Encoder),
}

impl Encoder {
    /// Returns `None` for any other codec.
    pub(crate) fn new(codec: Codec) -> Option<Self> {
        Some(match codec {
            Codec::Pcmu => Self::Pcmu,
            Codec::Pcma => Self::Pcma,
            Codec::G722 => Self::G722(Box::default()),
            Codec::Opus => {
                let mut opus =
                    opus::Encoder::new(Rate::Wide.hz(), Channels::Mono, Application::Voip).ok()?;
                opus.set_complexity(OPUS_COMPLEXITY).ok()?;
                opus.set_bitrate(Bitrate::Bits(OPUS_BITS_PER_SECOND)).ok()?;
                Self::Opus(opus)
            }
            _ => return None,
        })
    }

    /// Encodes one frame at the codec's [`rate`].
    pub(crate) fn encode(&mut self, frame: &[i16]) -> Option<Vec<u8>> {
        match self {
            Self::Pcmu => Some(frame.iter().copied().map(encode_ulaw).collect()),
            Self::Pcma => Some(frame.iter().copied().map(encode_alaw).collect()),
            Self::G722(g722) => Some(g722.encode(frame)),
            Self::Opus(opus) => opus.encode_vec(frame, MAX_OPUS_BYTES).ok(),
        }
    }
}

pub(crate) enum Decoder {
    Pcmu,
    Pcma,
    G722(Box<G722Decoder>),
    Opus(opus::Decoder),
}

impl Decoder {
    /// Returns `None` for any other codec.
    pub(crate) fn new(codec: Codec) -> Option<Self> {
        Some(match codec {
            Codec::Pcmu => Self::Pcmu,
            Codec::Pcma => Self::Pcma,
            Codec::G722 => Self::G722(Box::default()),
            Codec::Opus => Self::Opus(opus::Decoder::new(Rate::Wide.hz(), Channels::Mono).ok()?),
            _ => return None,
        })
    }

    /// Returns the ticks of audio in a payload, without decoding it.
    pub(crate) fn ticks(codec: Codec, payload: &[u8]) -> Option<usize> {
        let ticks = match codec {
            Codec::Pcmu | Codec::Pcma | Codec::G722 => payload.len(),
            Codec::Opus => opus::packet::get_nb_samples(payload, Rate::Narrow.hz()).ok()?,
            _ => return None,
        };
        (ticks > 0).then_some(ticks)
    }

    /// Decodes a payload of `ticks`.
    pub(crate) fn decode(&mut self, payload: &[u8], ticks: usize) -> Option<Pcm> {
        match self {
            Self::Pcmu => Some(Pcm::from_mulaw(payload)),
            Self::Pcma => {
                let samples = payload.iter().copied().map(decode_alaw).collect();
                Some(Pcm { rate: Rate::Narrow, samples })
            }
            Self::G722(g722) => Some(Pcm { rate: Rate::Wide, samples: g722.decode(payload) }),
            Self::Opus(opus) => decode_opus(opus, payload, ticks, false),
        }
    }

    /// Returns a substitute for the `ticks` that were lost before `payload`. Only Opus has one: the
    /// redundancy in that payload, or else an extrapolation.
    pub(crate) fn conceal(&mut self, payload: &[u8], ticks: usize) -> Option<Pcm> {
        let Self::Opus(opus) = self else { return None };
        decode_opus(opus, payload, ticks, true)
    }
}

fn decode_opus(
    opus: &mut opus::Decoder,
    payload: &[u8],
    ticks: usize,
    is_lost: bool,
) -> Option<Pcm> {
    let mut pcm = Pcm::silence(Rate::Wide, ticks);
    opus.decode(payload, &mut pcm.samples, is_lost).ok()?;
    Some(pcm)
}
