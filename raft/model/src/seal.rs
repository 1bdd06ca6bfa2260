//! What our tokens are sealed with, so that nobody can make one, or one out of another (see [`crate::CallToken`]).
//!
//! The cluster has one key, drawn at random once and replicated, so every node has it, whatever becomes of other
//! keys and certificates. Of that each call has a seal of its own, which is in its record: what its tokens are
//! is a function of the record, as before. The algorithm is SipHash-2-4, made for short texts: a token costs less
//! than copying it.

use std::fmt;

use serde::{Deserialize, Serialize};
use siphasher::{sip, sip128};

use crate::{CallId, CallToken, TokenKind};

/// The key of which the seals of all calls are made. Drawn once; see [`crate::FormCluster`].
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenKey([u8; 16]);

/// The key of one call's tokens.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal([u8; 16]);

impl TokenKey {
    /// The key of these bytes, which nobody else knows.
    #[must_use]
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The seal of a call.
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

    /// Whether a token was made with this.
    pub(crate) fn is_of(&self, token: &CallToken<'_>) -> bool {
        token.mac == Some(self.mac(token.name))
    }
}

/// Shows nothing.
impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey(..)")
    }
}

/// Shows nothing.
impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seal(..)")
    }
}
