//! The cluster key. It consists of two secrets, which are equal until the first key rotation.
//!
//! - The *link* secret authenticates nodes to each other. `holdline key rotate --cluster`
//!   replaces it.
//! - The *root* secret signs values that are sent to SIP peers. It never changes, so that active
//!   calls survive a rotation.
//!
//! The text form of the first key is 32 bytes in hexadecimal or base64. A rotated key is written as
//! `NUMBER:LINK:ROOT`.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use sha2::{Digest, Sha256};

use crate::error::{InvalidValue, invalid};

/// The secrets that all nodes share. Keys are ordered by rotation, and `Debug` prints only the ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterKey {
    /// The number of rotations so far.
    number: u64,
    link: [u8; 32],
    root: [u8; 32],
}

impl ClusterKey {
    /// Returns a key that has never been rotated.
    #[must_use]
    pub const fn first(bytes: [u8; 32]) -> Self {
        Self { number: 0, link: bytes, root: bytes }
    }

    /// Returns the rotated key, with `random` as its link secret.
    #[must_use]
    pub const fn next(&self, random: [u8; 32]) -> Self {
        Self { number: self.number.saturating_add(1), link: random, root: self.root }
    }

    /// Returns the root secret, from which all keys that must survive a rotation are derived.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.root
    }

    /// Returns the secret that authenticates nodes to each other.
    #[must_use]
    pub const fn link(&self) -> &[u8; 32] {
        &self.link
    }

    /// Returns whether both keys derive from the same first key.
    #[must_use]
    pub fn has_same_root(&self, other: &Self) -> bool {
        self.root == other.root
    }

    /// Returns a fingerprint that is safe to log.
    #[must_use]
    pub fn id(&self) -> String {
        let digest = Sha256::new().chain_update(b"holdline key id v1").chain_update(self.to_text());
        hex::encode(digest.finalize().get(..8).unwrap_or_default())
    }

    /// Parses the first word of `text`.
    ///
    /// # Errors
    /// The word is not a key. The error does not quote it.
    pub fn read(text: &str) -> Result<Self, InvalidValue> {
        let word = text.split_whitespace().next().unwrap_or_default();
        match word.split(':').collect::<Vec<_>>()[..] {
            [first] => decode(first).map(Self::first),
            [number, link, root] => {
                let number =
                    number.parse().map_err(|_| bad_key("it does not start with a number"))?;
                Ok(Self { number, link: decode(link)?, root: decode(root)? })
            }
            _ => Err(bad_key("it is neither a single value nor NUMBER:LINK:ROOT")),
        }
    }

    /// Returns the text form, which must be kept secret.
    #[must_use]
    pub fn to_text(self) -> String {
        match self.number {
            0 => hex::encode(self.root),
            number => format!("{number}:{}:{}", hex::encode(self.link), hex::encode(self.root)),
        }
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey({})", self.id())
    }
}

fn decode(text: &str) -> Result<[u8; 32], InvalidValue> {
    let bytes = match hex::decode(text).ok().filter(|bytes| bytes.len() == 32) {
        Some(bytes) => bytes,
        None => BASE64.decode(text).map_err(bad_key)?,
    };
    <[u8; 32]>::try_from(bytes).map_err(|bytes| bad_key(format!("it has {} bytes", bytes.len())))
}

fn bad_key(detail: impl fmt::Display) -> InvalidValue {
    let problem = format!("the key is not 32 bytes in hexadecimal or base64 ({detail})");
    invalid(problem, "generate one with: openssl rand -hex 32")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_round_trips_and_keeps_its_root_when_rotated() {
        let first = ClusterKey::first([7; 32]);
        assert_eq!(first.to_text(), "07".repeat(32));
        let next = first.next([8; 32]);
        assert!(next > first && next.has_same_root(&first) && next.bytes() == first.bytes());
        assert_ne!((next.id(), next.link()), (first.id(), first.link()));
        for key in [first, next] {
            assert_eq!(ClusterKey::read(&format!("{}\n0:another line\n", key.to_text())), Ok(key));
        }
        assert_eq!(ClusterKey::read(&BASE64.encode([7; 32])), Ok(first));
        for text in ["", "07", "1:07:07", "x:y", &format!("-1:{0}:{0}", "07".repeat(32))] {
            assert!(ClusterKey::read(text).is_err(), "{text}");
        }
        assert!(!format!("{next:?}").contains("0808"));
    }
}
