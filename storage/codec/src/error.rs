//! Encoding and decoding errors.

/// A value could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The input is empty.
    #[error("cannot decode empty input")]
    Empty,
    /// The value was written in a version that this binary does not support.
    #[error("cannot decode a value of format {found}: this binary supports format {known}")]
    UnknownVersion {
        /// The version byte of the value.
        found: u8,
        /// The version that this binary expected.
        known: u8,
    },
    /// The encoding exceeds its size limit.
    #[error("the encoded value has {bytes} bytes, which exceeds the limit of {limit}")]
    TooLarge {
        /// The size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The input is not an encoding of the requested type.
    #[error("the encoded value is malformed")]
    Malformed(#[source] bincode::error::DecodeError),
    /// The input continues after the value.
    #[error("{bytes} unexpected bytes follow the encoded value")]
    Trailing {
        /// The number of extra bytes.
        bytes: usize,
    },
    /// The type cannot be encoded with bincode.
    #[error("the value cannot be encoded")]
    Unencodable(#[source] bincode::error::EncodeError),
}
