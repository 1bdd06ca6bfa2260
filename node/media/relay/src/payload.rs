//! Translates a payload from the payload types of one leg to those of another.

use audio_codec_algorithms::{convert_alaw_to_ulaw, convert_ulaw_to_alaw};
use holdline_types::media::{Codec, Payload};

/// The bit that shows in the header of a redundant block that another follows (RFC 2198 section 3).
const FOLLOWS: u8 = 0x80;
const BLOCK_HEADER_BYTES: usize = 4;

/// Returns the meaning of a payload type.
pub(crate) fn find(types: &[Payload], number: u8) -> Option<Payload> {
    types.iter().find(|payload| payload.number == number).copied()
}

/// Returns the payload type with which a peer receives a format. Of several that differ only in
/// parameters that we do not know, the one with the same number is the right one.
pub(crate) fn number_in(receives: &[Payload], format: Payload) -> Option<u8> {
    let same = receives.iter().filter(|other| other.is_same(format));
    same.map(|other| other.number).min_by_key(|number| *number != format.number)
}

/// Returns the payload type with which a peer that `receives` these can be sent a payload from one that
/// `sends` those, and changes the payload as needed. Returns `None` if it cannot be sent.
pub(crate) fn translate(
    format: Payload,
    payload: &mut [u8],
    sends: &[Payload],
    receives: &[Payload],
) -> Option<u8> {
    if let Some(number) = number_in(receives, format) {
        if format.codec == Codec::Red {
            renumber_blocks(payload, |block| number_in(receives, find(sends, block)?));
        }
        return Some(number);
    }
    let (codec, convert): (Codec, fn(u8) -> u8) = match format.codec {
        Codec::Pcmu => (Codec::Pcma, convert_ulaw_to_alaw),
        Codec::Pcma => (Codec::Pcmu, convert_alaw_to_ulaw),
        // Events share the timestamps of the audio, so their rate is only nominal.
        Codec::Events => return Payload::events_in(receives).map(|events| events.number),
        Codec::G722
        | Codec::Opus
        | Codec::ComfortNoise
        | Codec::Red
        | Codec::Rtx(_)
        | Codec::Other(_) => return None,
    };
    let number = number_in(receives, Payload { codec, ..format })?;
    payload.iter_mut().for_each(|sample| *sample = convert(*sample));
    Some(number)
}

/// Returns whether a peer that `receives` these can be sent any of the codecs that another has `agreed` on.
pub(crate) fn has_common_codec(agreed: &[Payload], receives: &[Payload]) -> bool {
    let mut codecs = agreed
        .iter()
        .filter(|format| format.is_decodable() || matches!(format.codec, Codec::Other(_)));
    codecs.any(|format| translate(*format, &mut [], &[], receives).is_some())
}

/// Replaces the payload type of each block of a redundant payload. One that we do not know stays, so that
/// its receiver can still use the others.
fn renumber_blocks(payload: &mut [u8], renumber: impl Fn(u8) -> Option<u8>) {
    for first in payload.iter_mut().step_by(BLOCK_HEADER_BYTES) {
        let number = *first & !FOLLOWS;
        *first = (*first & FOLLOWS) | renumber(number).unwrap_or(number);
        if *first & FOLLOWS == 0 {
            break;
        }
    }
}
