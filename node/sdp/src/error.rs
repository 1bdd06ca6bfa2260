//! The error of parsing or checking a description.

/// Why a description is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SdpError {
    /// It cannot be parsed.
    #[error("the SDP is malformed")]
    Malformed,
    /// The policy requires SRTP.
    #[error("the SDP offers unencrypted media, but srtp is \"required\"")]
    Unencrypted,
    /// The policy forbids SRTP.
    #[error("the SDP requires SRTP, but srtp is \"off\"")]
    Encrypted,
    /// It requires SRTP, and has no keys that we can use.
    #[error("the SDP has no supported crypto suite or fingerprint")]
    NoCryptoSuite,
    /// The policy allows none of its audio codecs.
    #[error("the SDP has no allowed audio codec")]
    NoCodec,
    /// Its connection address is a host name, which the relay does not resolve.
    #[error("the SDP has a host name instead of an IP address")]
    HostName,
    /// It rejects every stream that the other party can use.
    #[error("the SDP accepts no stream")]
    NoStream,
}
