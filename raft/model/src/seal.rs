//! The keys that sign call identifiers, so that a peer can neither forge one nor derive one from
//! another (see [`crate::CallToken`]).
//!
//! The cluster has one random key. It is replicated, and is independent of the cluster key and of
//! certificates. Each call has its own key, derived from it and stored in the call's record, so the
//! identifiers remain a pure function of the record. The MAC is SipHash-2-4, which is fast on short
//! inputs.

use std::fmt;

use serde::{Deserialize, Serialize};
use siphasher::{sip, sip128};

use crate::{CallId, CallToken, TokenKind};

/// The key of which the seals of all calls are made. Drawn once; see [`crate::FormCluster`].
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenKey([u8; 16]);

/// The key that signs the identifiers of one call.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal([u8; 16]);

impl TokenKey {
    /// Wraps secret random bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Derives the key of a call.
    #[must_use]
    pub fn seal(&self, call: CallId) -> Seal {
        let mut text = [0; 10];
        let (slot, nonce) = text.split_at_mut(2);
        slot.copy_from_slice(&call.slot.0.to_be_bytes());
        nonce.copy_from_slice(&call.nonce.to_be_bytes());
        Seal(sip128::SipHasher24::new_with_key(&self.0).hash(&text).as_bytes())
    }

    /// Returns whether an identifier has a wrong MAC, or lacks the MAC that its kind requires.
    #[must_use]
    pub fn is_forged(&self, token: &CallToken<'_>) -> bool {
        let is_public = matches!(token.kind, TokenKind::Stateless | TokenKind::HandedOver(_));
        (token.is_sealed() || !is_public) && !self.seal(token.call).is_of(token)
    }
}

impl Seal {
    /// The all-zero key of [`crate::Admit::blank`].
    pub(crate) const BLANK: Self = Self([0; 16]);

    pub(crate) fn mac(&self, text: &[u8]) -> u64 {
        sip::SipHasher24::new_with_key(&self.0).hash(text)
    }

    /// Returns whether the identifier was signed with this key.
    pub(crate) fn is_of(&self, token: &CallToken<'_>) -> bool {
        token.mac == Some(self.mac(token.name))
    }
}

/// Hides the key.
impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey(..)")
    }
}

/// Hides the key.
impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seal(..)")
    }
}
