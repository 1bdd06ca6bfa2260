//! What STIR/SHAKEN (RFC 8224, RFC 8588) determined for a call.

use serde::{Deserialize, Serialize};

use crate::Cause;

/// How far a signer vouches for the calling number (RFC 8588 section 4). The strongest sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Attestation {
    /// The signer knows the customer, and that the customer may use the number.
    A,
    /// The signer knows the customer.
    B,
    /// The signer knows only where the call entered its network.
    C,
}

impl Attestation {
    pub const ALL: [Self; 3] = [Self::A, Self::B, Self::C];

    /// Returns the value of the `attest` claim.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        ["A", "B", "C"][self as usize]
    }
}

/// The result of verifying a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StirResult {
    /// The signature is valid, and has attestation A.
    A,
    /// The signature is valid, and has attestation B.
    B,
    /// The signature is valid, and has attestation C.
    C,
    /// The signature is valid, but is a base PASSporT (RFC 8225), which has no attestation.
    Valid,
    /// The signature is invalid, or its certificate cannot be used.
    Failed,
    /// There is no signature that applies to the call.
    #[default]
    Unsigned,
}

impl StirResult {
    pub const ALL: [Self; 6] =
        [Self::A, Self::B, Self::C, Self::Valid, Self::Failed, Self::Unsigned];

    /// Returns the name used in routes, the API and metric labels.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        ["A", "B", "C", "valid", "failed", "unsigned"][self as usize]
    }
}

/// The verification of an inbound call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub result: StirResult,
    /// The calling number that a valid signature covers, in digits.
    pub number: Option<String>,
    /// The signer's identifier for traceback, from a valid signature.
    pub origid: Option<String>,
    /// Why the call has no valid signature, with the status of RFC 8224 section 6.2.2.
    pub failure: Option<Cause>,
}
