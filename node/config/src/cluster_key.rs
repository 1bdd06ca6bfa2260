//! The cluster's key: two secrets, which are the same until the key is exchanged for the first time.
//!
//! Nodes prove to each other who they are by the first, the *link*; an exchange (`holdline key rotate
//! --cluster`) makes a new one. What is said to peers and phones is signed with the second, the *root*:
//! it stays, so that calls outlive an exchange.
//!
//! As text the first key of a cluster is 32 bytes in hexadecimal or base64, and a later one
//! `NUMBER:LINK:ROOT`.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use sha2::{Digest, Sha256};

use super::error::ConfigFault;

/// The secrets that all members share. Its debug form hides them. Later ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterKey {
    /// How often the key was exchanged before.
    number: u64,
    link: [u8; 32],
    root: [u8; 32],
}

impl ClusterKey {
    /// The first key of a cluster.
    #[must_use]
    pub const fn first(bytes: [u8; 32]) -> Self {
        Self { number: 0, link: bytes, root: bytes }
    }

    /// What the key is exchanged for, made of new random bytes.
    #[must_use]
    pub const fn next(&self, random: [u8; 32]) -> Self {
        Self { number: self.number.saturating_add(1), link: random, root: self.root }
    }

    /// What everything that outlives an exchange is derived from.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.root
    }

    /// What nodes prove to each other who they are by.
    #[must_use]
    pub const fn link(&self) -> &[u8; 32] {
        &self.link
    }

    /// Whether both are keys of one cluster, before and after exchanges.
    #[must_use]
    pub fn is_kin(&self, other: &Self) -> bool {
        self.root == other.root
    }

    /// What it is called where everybody may read: says nothing about the key.
    #[must_use]
    pub fn id(&self) -> String {
        let digest = Sha256::new().chain_update(b"holdline key id v1").chain_update(self.to_text());
        hex::encode(digest.finalize().get(..8).unwrap_or_default())
    }

    /// Reads the first word of a text.
    pub fn read(text: &str) -> Result<Self, ConfigFault> {
        let word = text.split_whitespace().next().unwrap_or_default();
        let mut parts = word.split(':');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(number), Some(link), Some(root), None) => {
                let number =
                    number.parse().map_err(|_| bad("it begins with no number".to_owned()))?;
                Ok(Self { number, link: secret(link)?, root: secret(root)? })
            }
            (_, None, ..) => secret(word).map(Self::first),
            _ => Err(bad("it is neither 32 bytes nor NUMBER:LINK:ROOT".to_owned())),
        }
    }

    /// The same as text, to be kept as a secret.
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

fn secret(text: &str) -> Result<[u8; 32], ConfigFault> {
    let bytes = match hex::decode(text).ok().filter(|bytes| bytes.len() == 32) {
        Some(bytes) => bytes,
        None => BASE64.decode(text).map_err(|error| bad(error.to_string()))?,
    };
    let length = bytes.len();
    <[u8; 32]>::try_from(bytes).map_err(|_| bad(format!("it has {length} bytes")))
}

const fn bad(detail: String) -> ConfigFault {
    ConfigFault::BadKey { detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_back_and_keeps_its_root_when_it_is_exchanged() {
        let first = ClusterKey::first([7; 32]);
        assert_eq!(first.to_text(), "07".repeat(32), "as it was configured");
        let next = first.next([8; 32]);
        assert!(next > first && next.is_kin(&first) && next.bytes() == first.bytes());
        assert_ne!((next.id(), next.link()), (first.id(), first.link()));
        for key in [first, next] {
            assert_eq!(ClusterKey::read(&format!("{}\n0:another line\n", key.to_text())), Ok(key));
        }
        assert_eq!(ClusterKey::read(&BASE64.encode([7; 32])), Ok(first));
        for odd in ["", "07", "1:07:07", "x:y", &format!("-1:{0}:{0}", "07".repeat(32))] {
            assert!(ClusterKey::read(odd).is_err(), "{odd}");
        }
        assert!(!format!("{next:?}").contains("0808"));
    }
}
