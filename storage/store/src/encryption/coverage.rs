//! Selects the values of a database that are encrypted.

/// What a [`super::Keyring`] encrypts in the database. Snapshot files are always encrypted whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// All values. Keys that contain personal data are hashed.
    Everything,
    /// Only the log entries and call records that contain a peer's SDES key.
    SdesKeys,
}

/// Returns whether an encoded value contains the key method `inline:` (RFC 4568 section 6.1).
///
/// The codec stores messages and SDP verbatim, so this finds a key in any field. A false match only
/// costs an encryption.
pub(crate) fn has_sdes_key(value: &[u8]) -> bool {
    memchr::memchr_iter(b':', value).any(|colon| {
        let word = value.get(..colon).and_then(|before| before.last_chunk::<6>());
        word.is_some_and(|word| word.eq_ignore_ascii_case(b"inline"))
    })
}
