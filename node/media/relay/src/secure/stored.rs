//! Encrypts the keys of DTLS handshakes for the replicated state.
//!
//! **Invariant:** only the node calls this module. Its relay never has the media secret.

use chacha20poly1305::aead::{Aead, Generate as _, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use holdline_types::CallId;
use holdline_types::media::{ExportedKeys, MediaReport, MediaSecret, Observed, Session, SrtpKeys};

use super::identity::derive;

const NONCE_BYTES: usize = 24;

/// Prepares a report of the relay for the log: its keys become a random nonce and their ciphertext.
pub fn encrypt_keys(secret: &MediaSecret, report: &mut MediaReport) {
    if let Observed::Keys { keys, .. } = &mut report.observed
        && let ExportedKeys::Plaintext(srtp) = &keys.srtp
    {
        // Keys that are too long to be encoded are not real ones, and fail to decode later.
        let plain = holdline_codec::encode(srtp).unwrap_or_default();
        let nonce = XNonce::generate();
        let call = report.call.to_string();
        let payload = Payload { msg: &plain, aad: call.as_bytes() };
        let encrypted = cipher(secret).encrypt(&nonce, payload).unwrap_or_default();
        keys.srtp = ExportedKeys::Encrypted([&nonce[..], &encrypted].concat().into());
    }
}

/// Prepares a session for the relay. Keys of another call or secret stay encrypted, and are not used.
pub fn decrypt_keys(secret: &MediaSecret, session: &mut Session) {
    for keys in session.learned.endpoints.iter_mut().filter_map(|endpoint| endpoint.keys.as_mut()) {
        if let ExportedKeys::Encrypted(encrypted) = &keys.srtp
            && let Some(srtp) = decrypt(secret, session.call, encrypted)
        {
            keys.srtp = ExportedKeys::Plaintext(srtp);
        }
    }
}

fn decrypt(secret: &MediaSecret, call: CallId, encrypted: &[u8]) -> Option<SrtpKeys> {
    let (nonce, msg) = encrypted.split_first_chunk::<NONCE_BYTES>()?;
    let call = call.to_string();
    let payload = Payload { msg, aad: call.as_bytes() };
    holdline_codec::decode(&cipher(secret).decrypt(&XNonce::from(*nonce), payload).ok()?).ok()
}

fn cipher(secret: &MediaSecret) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new_from_slice(derive(&secret.0, b"stored keys").as_ref())
        .expect("SHA-256 yields the 32 bytes of a key")
}
