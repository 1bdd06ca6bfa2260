//! The encoding of everything that is stored or sent between nodes: one version byte, then bincode.
//!
//! The version byte is the number of the [`Format`] that introduced the value's layout. A type with
//! a single layout uses [`encode`] and [`decode`]. A type that gains a second layout gets an enum
//! with one variant per version, and uses [`encode_as`], [`version_of`] and [`decode_as`];
//! `tables/users.rs` in `storage/store` is the example to follow.
//!
//! This is the only crate that depends on `bincode`. The round-trip tests of all records and
//! commands are in the `formats` module of `storage/store`.
//!
//! Invariant: decoding hostile bytes neither panics nor allocates more than a fixed multiple
//! ([`AMPLIFICATION`]) of the size class of the input ([`SIZE_CLASSES`]).
//! Invariant: what [`encode`] accepts, [`decode`] reads back.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation)]

mod error;
mod scratch;

use bincode::config;
use holdline_types::Format;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use error::CodecError;

/// The version byte of every type that has only one layout.
pub const FORMAT_VERSION: u8 = Format::OLDEST.0;

/// The maximum size of an encoded command.
pub const MAX_COMMAND_BYTES: usize = 512 << 10;

/// The maximum size of an encoded record. A valid command never produces a larger one: most records
/// hold the contents of only a few commands, and apply checks the size of a call's record.
pub const MAX_RECORD_BYTES: usize = 4 << 20;

/// The maximum size of an encoded log entry or message between nodes.
pub const MAX_MESSAGE_BYTES: usize = 32 << 20;

/// The bytes of memory that a decoder may allocate per byte of the input's size class. It is well
/// above 1 because a small integer takes one byte when encoded and eight when decoded.
pub const AMPLIFICATION: usize = 16;

/// The size classes of inputs. Classes are needed because bincode's allocation limit is a
/// compile-time constant.
pub const SIZE_CLASSES: [usize; 4] = [SMALL, MEDIUM, MAX_RECORD_BYTES, MAX_MESSAGE_BYTES];

const SMALL: usize = 4 << 10;
const MEDIUM: usize = 64 << 10;

/// Encodes a command.
///
/// # Errors
/// As [`encode`], with the limit [`MAX_COMMAND_BYTES`].
pub fn encode_command<C: Serialize>(command: &C) -> Result<Vec<u8>, CodecError> {
    encode_within(command, MAX_COMMAND_BYTES)
}

/// Decodes a command.
///
/// # Errors
/// As [`decode`], with the limit [`MAX_COMMAND_BYTES`].
pub fn decode_command<C: DeserializeOwned>(bytes: &[u8]) -> Result<C, CodecError> {
    decode_within(bytes, MAX_COMMAND_BYTES)
}

/// Encodes a record.
///
/// # Errors
/// [`CodecError::TooLarge`] above [`MAX_RECORD_BYTES`], or [`CodecError::Unencodable`] if bincode
/// does not support the type.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_within(value, MAX_RECORD_BYTES)
}

/// Returns the size that a value has when it is encoded, or `None` if it cannot be encoded.
#[must_use]
pub fn encoded_len<T: Serialize + ?Sized>(value: &T) -> Option<usize> {
    let mut size = bincode::enc::write::SizeWriter::default();
    bincode::serde::encode_into_writer((FORMAT_VERSION, value), &mut size, base()).ok()?;
    Some(size.bytes_written)
}

/// Encodes one version of a record that has several.
///
/// # Errors
/// As [`encode`].
pub fn encode_as<T: Serialize + ?Sized>(format: Format, value: &T) -> Result<Vec<u8>, CodecError> {
    encode_in(format.0, value, MAX_RECORD_BYTES)
}

/// Decodes one version of a record that has several.
///
/// # Errors
/// As [`decode`].
pub fn decode_as<T: DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<T, CodecError> {
    decode_in(format.0, bytes, MAX_RECORD_BYTES)
}

/// Returns the version of an encoded value.
///
/// # Errors
/// [`CodecError::Empty`] if there are no bytes.
pub fn version_of(bytes: &[u8]) -> Result<Format, CodecError> {
    bytes.first().copied().map(Format).ok_or(CodecError::Empty)
}

/// Decodes the leading fields of a record as a `T` and ignores the rest, which is much cheaper when
/// many records are counted or filtered.
///
/// # Errors
/// As [`decode`], except [`CodecError::Trailing`].
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (value, _) = decode_payload(payload(FORMAT_VERSION, bytes, MAX_RECORD_BYTES)?)?;
    Ok(value)
}

/// Encodes a log entry or a message between nodes.
///
/// # Errors
/// As [`encode`], with the limit [`MAX_MESSAGE_BYTES`].
pub fn encode_message<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_within(value, MAX_MESSAGE_BYTES)
}

/// Decodes a record. Trailing bytes are an error.
///
/// # Errors
/// Any [`CodecError`] except `Unencodable`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_within(bytes, MAX_RECORD_BYTES)
}

/// Decodes a log entry or a message between nodes.
///
/// # Errors
/// As [`decode`], with the limit [`MAX_MESSAGE_BYTES`].
pub fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_within(bytes, MAX_MESSAGE_BYTES)
}

fn encode_within<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Vec<u8>, CodecError> {
    encode_in(FORMAT_VERSION, value, limit)
}

fn encode_in<T: Serialize + ?Sized>(
    format: u8,
    value: &T,
    limit: usize,
) -> Result<Vec<u8>, CodecError> {
    scratch::encode(|out| {
        // Encoding the version and the value as one tuple avoids copying the value behind a prefix.
        bincode::serde::encode_into_writer((format, value), &mut *out, base())
            .map_err(CodecError::Unencodable)?;
        if out.len() > limit {
            return Err(CodecError::TooLarge { bytes: out.len(), limit });
        }
        Ok(())
    })
}

fn decode_within<T: DeserializeOwned>(bytes: &[u8], limit: usize) -> Result<T, CodecError> {
    decode_in(FORMAT_VERSION, bytes, limit)
}

fn decode_in<T: DeserializeOwned>(format: u8, bytes: &[u8], limit: usize) -> Result<T, CodecError> {
    let payload = payload(format, bytes, limit)?;
    let (value, read) = decode_payload(payload)?;
    match payload.len().checked_sub(read) {
        Some(0) => Ok(value),
        left => Err(CodecError::Trailing { bytes: left.unwrap_or(0) }),
    }
}

/// Checks the size and the version byte, and returns the bytes after it.
fn payload(format: u8, bytes: &[u8], limit: usize) -> Result<&[u8], CodecError> {
    if bytes.len() > limit {
        return Err(CodecError::TooLarge { bytes: bytes.len(), limit });
    }
    match bytes.split_first() {
        None => Err(CodecError::Empty),
        Some((&found, payload)) if found == format => Ok(payload),
        Some((&found, _)) => Err(CodecError::UnknownVersion { found, known: format }),
    }
}

fn decode_payload<T: DeserializeOwned>(payload: &[u8]) -> Result<(T, usize), CodecError> {
    let len = payload.len();
    if len <= SMALL {
        with_limit::<T, { AMPLIFICATION * SMALL }>(payload)
    } else if len <= MEDIUM {
        with_limit::<T, { AMPLIFICATION * MEDIUM }>(payload)
    } else if len <= MAX_RECORD_BYTES {
        with_limit::<T, { AMPLIFICATION * MAX_RECORD_BYTES }>(payload)
    } else {
        with_limit::<T, { AMPLIFICATION * MAX_MESSAGE_BYTES }>(payload)
    }
}

fn with_limit<T: DeserializeOwned, const LIMIT: usize>(
    payload: &[u8],
) -> Result<(T, usize), CodecError> {
    bincode::serde::decode_from_slice(payload, base().with_limit::<LIMIT>())
        .map_err(CodecError::Malformed)
}

/// Returns the bincode settings, which are part of the format: little endian, variable-length
/// integers.
const fn base() -> config::Configuration {
    config::standard()
}
