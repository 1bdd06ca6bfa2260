//! SRTP, DTLS and ICE checks, without I/O.
//!
//! The ciphers, DTLS and STUN come from libraries, none of whose types leaves this module.

mod dtls;
mod ice;
mod identity;
mod srtp;
mod stored;

pub(crate) use dtls::Dtls;
pub(crate) use ice::answer_check;
pub(crate) use identity::Identity;
pub use identity::fingerprint;
pub(crate) use srtp::Srtp;
pub use stored::{decrypt_keys, encrypt_keys};

/// Why a key, packet or handshake was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SecureError {
    #[error("cannot create the DTLS certificate: {0}")]
    Certificate(String),
    #[error("an SRTP master key has the wrong length for its suite")]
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
