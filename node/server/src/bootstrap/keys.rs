//! What is derived from the cluster key, each with its own label, so that no use of the key says
//! anything about another. All but the secret of gossip outlives an exchange of the key.

use hmac::{Hmac, Mac};
use holdline_config::ClusterKey;
use holdline_sip::digest::NonceKey;
use sha2::Sha256;

/// The bearer token of calls between nodes, as 64 hexadecimal digits.
pub(super) fn rpc_token(key: &ClusterKey) -> String {
    hex::encode(mac(key.bytes(), b"holdline rpc token v1"))
}

/// The secret of gossip, as 64 hexadecimal digits.
pub(super) fn gossip_key(key: &ClusterKey) -> String {
    hex::encode(mac(key.link(), b"holdline gossip key v1"))
}

/// The key that digest nonces are signed with.
pub(super) fn nonce_key(key: &ClusterKey) -> NonceKey {
    NonceKey::new(mac(key.bytes(), b"holdline digest nonce v1"))
}

fn mac(key: &[u8; 32], label: &[u8]) -> [u8; 32] {
    let mac = <Hmac<Sha256> as Mac>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(label).finalize().into_bytes().into()
}
