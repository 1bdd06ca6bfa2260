//! The keys that sign call identifiers, so that a peer can neither forge one nor derive one from
//! another (see [`crate::CallIdentifier`]).
//!
//! The cluster has one random key. It is replicated, and is independent of the cluster key and of
//! certificates. Each call has its own key, derived from it and stored in the call's record, so the
//! identifiers remain a pure function of the record. The MAC is SipHash-2-4, which is fast on short
//! inputs.

use std::fmt;

use serde::{Deserialize, Serialize};
use siphasher::{sip, sip128};

use crate::CallId;

/// The cluster's key, from which the key of every call is derived. `FormCluster` sets it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentifierKey([u8; 16]);

/// The key that signs the identifiers of one call.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallKey([u8; 16]);

impl IdentifierKey {
    /// Wraps secret random bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Derives the key of a call.
    #[must_use]
    pub fn for_call(&self, call: CallId) -> CallKey {
        let mut text = [0; 10];
        let (slot, nonce) = text.split_at_mut(2);
        slot.copy_from_slice(&call.slot.0.to_be_bytes());
        nonce.copy_from_slice(&call.nonce.to_be_bytes());
        CallKey(sip128::SipHasher24::new_with_key(&self.0).hash(&text).as_bytes())
    }
}

impl CallKey {
    /// The all-zero key of `Admit::blank`.
    pub const BLANK: Self = Self([0; 16]);

    pub(crate) fn mac(&self, text: &[u8]) -> u64 {
        sip::SipHasher24::new_with_key(&self.0).hash(text)
    }
}

/// Hides the key.
impl fmt::Debug for IdentifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IdentifierKey(..)")
    }
}

/// Hides the key.
impl fmt::Debug for CallKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CallKey(..)")
    }
}
