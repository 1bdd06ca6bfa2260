//! Derivation of secrets from the cluster key.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

/// Returns the HMAC-SHA256 of `label`. A secret reveals nothing about those with other labels.
pub fn derive_secret(key: &[u8; 32], label: &str) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.chain_update(label).finalize().into_bytes().into()
}
