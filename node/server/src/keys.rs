//! Secrets derived from the cluster key. Each has its own label, so that none reveals anything
//! about another. All but the gossip key survive a key rotation.

use hmac::{Hmac, Mac};
use holdline_config::ClusterKey;
use holdline_rpc::ClusterSecret;
use holdline_sip::digest::NonceKey;
use sha2::Sha256;

/// Returns the cluster secret, which authenticates RPCs.
pub(crate) fn cluster_secret(key: &ClusterKey) -> ClusterSecret {
    let digits = hex::encode(mac(key.bytes(), b"holdline rpc token v1"));
    digits.parse().expect("64 hexadecimal digits are a valid secret")
}

/// Returns the gossip key as 64 hexadecimal digits.
pub(crate) fn gossip_key(key: &ClusterKey) -> String {
    hex::encode(mac(key.link(), b"holdline gossip key v1"))
}

/// Returns the key that signs digest nonces.
pub(crate) fn nonce_key(key: &ClusterKey) -> NonceKey {
    NonceKey::new(mac(key.bytes(), b"holdline digest nonce v1"))
}

fn mac(key: &[u8; 32], label: &[u8]) -> [u8; 32] {
    let mac = <Hmac<Sha256> as Mac>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.chain_update(label).finalize().into_bytes().into()
}
