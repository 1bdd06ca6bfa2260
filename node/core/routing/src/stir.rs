//! STIR/SHAKEN as the call engine sees it: the settings of a trunk, and the node's keys.

use std::fmt;
use std::time::Duration;

use holdline_model::{Attestation, Cause, Millis};

/// The STIR/SHAKEN settings of a trunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrunkStir {
    /// Whether calls to the trunk are signed.
    pub sign: bool,
    pub verify: VerifyPolicy,
    /// The strongest attestation for calls from the trunk, if it is configured.
    pub attestation: Option<Attestation>,
}

impl TrunkStir {
    /// Returns the strongest attestation for calls from the trunk. One that exchanges signatures
    /// with us is a carrier, whose callers we do not know.
    #[must_use]
    pub fn strongest(self) -> Attestation {
        let is_carrier = self.sign || self.verify != VerifyPolicy::Off;
        self.attestation.unwrap_or(if is_carrier { Attestation::C } else { Attestation::A })
    }
}

/// Whether calls from a trunk are verified, and which of them are rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VerifyPolicy {
    #[default]
    Off,
    /// Every call continues, with its result.
    Pass,
    /// A call whose signature fails is rejected.
    RejectFailed,
    /// A call without a valid signature is rejected.
    Require,
}

/// The time limits of verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyTimes {
    /// How far a signature's date may be from now, in either direction.
    pub max_age: Duration,
    /// The longest that a call waits for certificates.
    pub fetch_timeout: Duration,
}

/// A signature to verify.
#[derive(Clone, Copy, Debug)]
pub struct Signed<'a> {
    /// The URL of the signer's certificate.
    pub url: &'a str,
    pub message: &'a [u8],
    /// An ES256 signature (RFC 7518 section 3.4).
    pub signature: &'a [u8],
    /// The number, in digits, for which the certificate must have authority.
    pub number: &'a str,
}

/// The node's signing key and its cache of other signers' certificates. No method blocks, and all
/// times are UTC.
pub trait StirKeys: fmt::Debug + Send + Sync {
    /// Returns the URL of our certificate, or `None` if there is no key that is valid now.
    fn certificate_url(&self, now: Millis) -> Option<&str>;

    /// Returns the ES256 signature of a message.
    fn sign(&self, message: &[u8]) -> Option<Vec<u8>>;

    /// Returns `None` if the node has no trusted roots, and so cannot verify.
    fn verify_times(&self) -> Option<VerifyTimes>;

    /// Verifies a signature. Returns `None` if its certificate must be fetched first.
    fn verify(&self, now: Millis, signed: &Signed<'_>) -> Option<Result<(), Cause>>;
}
