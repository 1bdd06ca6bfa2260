//! Secrets derived from the cluster key. All but that of gossip survive a key rotation.

use holdline_config::ClusterKey;
use holdline_model::media::{MediaSecret, Secret};
use holdline_rpc::ClusterSecret;
use holdline_sip::digest::NonceKey;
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

/// Returns the key that signs digest nonces.
pub(crate) fn nonce_key(key: &ClusterKey) -> NonceKey {
    NonceKey::new(derive_secret(key.bytes(), "holdline digest nonce v1"))
}

#[cfg(test)]
mod tests {
    use holdline_config::SecretCipher;
    use holdline_trust::store_keys::store_key;

    use super::*;

    #[test]
    fn golden_file_is_current() {
        let key = ClusterKey::first([1; 32]).next([2; 32]);
        let mut golden = holdline_golden::Golden::new("secrets");
        golden.bytes("gossip-key", gossip_key(&key).as_bytes());
        golden.bytes("media-secret", &media_secret(&key).0);
        golden.bytes("sdes-key", &store_key(&ClusterKey::first(*key.bytes())).derive(b""));

        let cipher = SecretCipher::new(&key);
        let document = "[[trunk]]\nname = 'a'\ncredentials.password = 'secret'\n";
        assert!(!cipher.encrypt(document).contains("secret"));
        golden.bytes("document", cipher.encrypt(document).as_bytes());
        let token = cipher.encrypt_auth_token(&"acme".into(), "secret");
        golden.bytes("auth-token", &token.encrypted);
        let recording = "RE00000000000000000001000000000001".parse().unwrap();
        golden.bytes("recording-key", &cipher.encrypt_recording_key(recording, 1, &[3; 32]));
        golden.check();
    }
}
