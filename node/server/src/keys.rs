//! Secrets derived from the cluster key. All but the gossip key survive a key rotation.

use holdline_config::ClusterKey;
use holdline_model::media::{MediaSecret, Secret};
use holdline_rpc::ClusterSecret;
use holdline_sip::digest::NonceKey;
use holdline_storage::encryption::EncryptionKey;
use holdline_trust::derive_secret;

/// Returns the cluster secret, which authenticates RPCs.
pub(crate) fn cluster_secret(key: &ClusterKey) -> ClusterSecret {
    let digits = hex::encode(derive_secret(key.bytes(), "holdline rpc token v1"));
    digits.parse().expect("64 hexadecimal digits are a valid secret")
}

/// Returns the gossip key as 64 hexadecimal digits.
pub(crate) fn gossip_key(key: &ClusterKey) -> String {
    hex::encode(derive_secret(key.link(), "holdline gossip key v1"))
}

/// Returns the secret behind the media relay's keys and certificate.
pub(crate) fn media_secret(key: &ClusterKey) -> MediaSecret {
    Secret(derive_secret(key.bytes(), "holdline media secret v1"))
}

/// Returns the key that protects the peers' SDES keys on a node without storage encryption.
pub(crate) fn sdes_storage_key(key: &ClusterKey) -> EncryptionKey {
    EncryptionKey::new(derive_secret(key.bytes(), "holdline stored sdes keys v1"))
}

/// Returns the key that signs digest nonces.
pub(crate) fn nonce_key(key: &ClusterKey) -> NonceKey {
    NonceKey::new(derive_secret(key.bytes(), "holdline digest nonce v1"))
}
