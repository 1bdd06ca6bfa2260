//! SRTP, DTLS and ICE checks, as sans-IO wrappers over libraries.
//!
//! No cryptography is written here, and no library type leaves this module.

mod dtls;
mod ice;
mod identity;
mod srtp;

pub(crate) use dtls::Dtls;
pub(crate) use ice::answer_check;
pub(crate) use identity::Identity;
pub use identity::fingerprint;
pub(crate) use srtp::Srtp;

/// The length of an SRTP master key, in bytes.
const KEY_BYTES: usize = 16;

/// The length of an SRTP master salt, in bytes.
const SALT_BYTES: usize = 14;

/// Why a key, packet or handshake was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecureError {
    #[error("cannot create the DTLS certificate: {0}")]
    Certificate(String),
    #[error("an SRTP master key and its salt must have 30 bytes")]
    BadKey,
    #[error("the packet is malformed")]
    Malformed,
    /// The packet is forged, or its rollover counter has not been found yet.
    #[error("the packet is not authentic")]
    NotAuthentic,
    #[error("the packet has been received before, or is too old")]
    Replayed,
    /// If the stream does not return to unused sequence numbers, it needs a new SSRC.
    #[error("the packet's index may already have been used with this key and SSRC")]
    IndexUsed,
    #[error("too many SSRCs have been used with this key")]
    TooManySources,
    #[error("the DTLS handshake failed: {0}")]
    Handshake(String),
}
