//! Encryption of gossip datagrams. A datagram consists of a version, a nonce, and the ciphertext
//! with its tag. The cluster ID is authenticated too, so a datagram from another cluster with the
//! same key (from a copied configuration) is rejected.
//!
//! Nonces are 24 random bytes, so no counter has to survive a restart.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chacha20poly1305::aead::{Aead, Generate as _, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use holdline_rpc::ClusterIdCell;

use super::GossipKey;

/// Encrypts and decrypts datagrams with one key.
#[derive(Clone)]
pub(super) struct GossipCipher {
    cipher: XChaCha20Poly1305,
    cluster: ClusterIdCell,
}

/// Encrypts with the active key, and decrypts with any accepted key. Clones share the keys.
#[derive(Clone)]
pub struct GossipKeyring {
    cluster: ClusterIdCell,
    /// The active key comes first.
    all: Arc<ArcSwap<Vec<GossipCipher>>>,
}

impl GossipKeyring {
    /// Returns a keyring with the given keys. The first one is the active key.
    #[must_use]
    pub fn new(cluster: ClusterIdCell, keys: &[GossipKey]) -> Self {
        let keyring = Self { cluster, all: Arc::default() };
        keyring.set(keys);
        keyring
    }

    /// Replaces the keys. The first one is the active key.
    pub fn set(&self, keys: &[GossipKey]) {
        self.all.store(Arc::new(
            keys.iter().map(|key| GossipCipher::new(key, self.cluster.clone())).collect(),
        ));
    }

    /// Returns whether this node belongs to a cluster. Until then it takes no part in gossip.
    pub(super) fn has_cluster(&self) -> bool {
        self.cluster.get().is_some()
    }

    /// Returns whether a datagram is encrypted with the active key.
    #[must_use]
    pub fn is_current(&self, datagram: &[u8]) -> bool {
        self.all.load().first().is_some_and(|cipher| cipher.decrypt(datagram).is_ok())
    }

    pub(super) fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.all.load().first()?.encrypt(plain)
    }

    pub(super) fn decrypt(&self, datagram: &[u8]) -> Result<Vec<u8>, ForeignDatagram> {
        self.all
            .load()
            .iter()
            .find_map(|cipher| cipher.decrypt(datagram).ok())
            .ok_or(ForeignDatagram)
    }
}

impl fmt::Debug for GossipKeyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipKeyring")
            .field("keys", &self.all.load().len())
            .finish_non_exhaustive()
    }
}

/// The datagram is not from this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not encrypted with this cluster's key and ID")]
pub(super) struct ForeignDatagram;

impl GossipCipher {
    pub(super) fn new(key: &GossipKey, cluster: ClusterIdCell) -> Self {
        let cipher = XChaCha20Poly1305::new(&key.derive(LABEL));
        Self { cipher, cluster }
    }

    /// Encrypts one datagram. Returns `None` if the result would be too long for UDP.
    pub(super) fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        if plain.len() > MAX_PLAIN_BYTES {
            return None;
        }
        let nonce = XNonce::generate();
        let payload = Payload { msg: plain, aad: &self.aad()? };
        let ciphertext = self.cipher.encrypt(&nonce, payload).ok()?;
        Some([&[VERSION], nonce.as_slice(), &ciphertext].concat())
    }

    /// Authenticates and decrypts one datagram.
    pub(super) fn decrypt(&self, datagram: &[u8]) -> Result<Vec<u8>, ForeignDatagram> {
        let rest = datagram.strip_prefix(&[VERSION]).ok_or(ForeignDatagram)?;
        let (nonce, ciphertext) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(ForeignDatagram)?;
        let payload = Payload { msg: ciphertext, aad: &self.aad().ok_or(ForeignDatagram)? };
        self.cipher.decrypt(nonce.into(), payload).map_err(|_| ForeignDatagram)
    }

    /// Returns the part of the nonce that identifies an authenticated datagram for replay
    /// protection.
    pub(super) fn mark(datagram: &[u8]) -> u64 {
        let nonce = datagram.get(1..).and_then(<[u8]>::first_chunk);
        u64::from_be_bytes(nonce.copied().unwrap_or_default())
    }

    fn aad(&self) -> Option<[u8; 9]> {
        let mut aad = [VERSION; 9];
        if let Some(id) = aad.last_chunk_mut() {
            *id = self.cluster.get()?.0.to_be_bytes();
        }
        Some(aad)
    }
}

const LABEL: &[u8] = b"holdline gossip v1";
const VERSION: u8 = 1;
const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;

/// The largest UDP payload over IPv4, in bytes.
pub(super) const MAX_DATAGRAM_BYTES: usize = 65_507;
const MAX_PLAIN_BYTES: usize = MAX_DATAGRAM_BYTES - 1 - NONCE_BYTES - TAG_BYTES;

#[cfg(test)]
mod tests {
    use holdline_model::ClusterId;

    use super::*;

    fn cipher(key: &str, cluster: u64) -> GossipCipher {
        GossipCipher::new(&key.parse().unwrap(), ClusterId(cluster).into())
    }

    const KEY: &str = "0123456789abcdef";

    #[test]
    fn encryption_hides_the_content_and_round_trips() {
        let datagram = cipher(KEY, 7).encrypt(b"node 1 is at 10.0.0.1").unwrap();
        assert!(!datagram.windows(6).any(|part| part == b"node 1"));
        assert_eq!(cipher(KEY, 7).decrypt(&datagram).unwrap(), b"node 1 is at 10.0.0.1");
    }

    #[test]
    fn both_keys_decrypt_during_a_rotation() {
        let keys: [GossipKey; 2] = [KEY.parse().unwrap(), "fedcba9876543210".parse().unwrap()];
        let [old, new] = keys.clone().map(|key| GossipKeyring::new(ClusterId(7).into(), &[key]));
        let both = GossipKeyring::new(ClusterId(7).into(), &keys);
        for keyring in [&old, &new] {
            assert_eq!(both.decrypt(&keyring.encrypt(b"x").unwrap()).unwrap(), b"x");
        }
        assert!(old.decrypt(&both.encrypt(b"x").unwrap()).is_ok());
        assert!(both.is_current(&old.encrypt(b"x").unwrap()));
        assert!(!both.is_current(&new.encrypt(b"x").unwrap()), "it is only accepted");
        both.set(&keys[1..]);
        assert!(new.decrypt(&both.encrypt(b"x").unwrap()).is_ok());
        assert!(both.decrypt(&old.encrypt(b"x").unwrap()).is_err());
    }

    #[test]
    fn nonces_differ() {
        assert_ne!(cipher(KEY, 7).encrypt(b"x"), cipher(KEY, 7).encrypt(b"x"));
    }

    #[test]
    fn another_key_or_cluster_is_rejected() {
        let datagram = cipher(KEY, 7).encrypt(b"x").unwrap();
        assert_eq!(
            cipher("another key that is long enough", 7).decrypt(&datagram),
            Err(ForeignDatagram)
        );
        assert_eq!(cipher(KEY, 8).decrypt(&datagram), Err(ForeignDatagram));
    }

    #[test]
    fn any_modification_is_rejected() {
        let datagram = cipher(KEY, 7).encrypt(b"hello").unwrap();
        for index in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[index] ^= 1;
            assert_eq!(cipher(KEY, 7).decrypt(&changed), Err(ForeignDatagram), "byte {index}");
            assert_eq!(
                cipher(KEY, 7).decrypt(&datagram[..index]),
                Err(ForeignDatagram),
                "first {index}"
            );
        }
    }

    #[test]
    fn the_longest_datagram_fits_udp_and_a_longer_one_is_not_encrypted() {
        let longest = cipher(KEY, 7).encrypt(&vec![0; MAX_PLAIN_BYTES]).unwrap();
        assert_eq!(longest.len(), MAX_DATAGRAM_BYTES);
        assert_eq!(cipher(KEY, 7).encrypt(&vec![0; MAX_PLAIN_BYTES + 1]), None);
    }
}
