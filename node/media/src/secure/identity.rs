//! The cluster's DTLS certificate, and the encryption of stored SRTP keys.
//!
//! Both derive from the media secret alone, so any node can continue what another has begun.

use std::fmt;

use bytes::Bytes;
use chacha20poly1305::aead::{Aead, AeadCore, OsRng, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use holdline_types::CallId;
use holdline_types::media::{Fingerprint, MediaSecret, Secret, SrtpKeys, SrtpSuite};
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{DerSignature, SigningKey};
use p256::pkcs8::EncodePrivateKey;
use ring::{digest, hmac};
use rtc_dtls::crypto::Certificate;
use rtc_dtls::crypto_provider::providers::RingProvider;
use rtc_dtls::crypto_provider::{RTCCryptoProvider, SignatureScheme};

use super::{KEY_BYTES, SALT_BYTES, SecureError};

const NONCE_BYTES: usize = 24;

/// Returns the SHA-256 fingerprint of the certificate that derives from `secret`.
pub fn fingerprint(secret: &MediaSecret) -> Result<Fingerprint, SecureError> {
    let certificate = self_signed(&signing_key(secret)?)?;
    let digest = digest::digest(&digest::SHA256, certificate.der());
    Ok(Fingerprint { algorithm: "sha-256".into(), digest: digest.as_ref().to_vec() })
}

/// Returns whether a DER certificate has the fingerprint. An unknown hash function never matches.
pub(super) fn has_fingerprint(certificate: &[u8], expected: &Fingerprint) -> bool {
    let algorithm = match &*expected.algorithm {
        "sha-1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        "sha-256" => &digest::SHA256,
        "sha-384" => &digest::SHA384,
        "sha-512" => &digest::SHA512,
        _ => return false,
    };
    digest::digest(algorithm, certificate).as_ref() == expected.digest
}

/// The keys that a relay derives from the media secret.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(super) certificate: Certificate,
    cipher: XChaCha20Poly1305,
}

impl Identity {
    pub(crate) fn new(secret: &MediaSecret) -> Result<Self, SecureError> {
        let key = signing_key(secret)?;
        let chain = vec![self_signed(&key)?.der().clone()];
        let pkcs8 = p256::SecretKey::from(key).to_pkcs8_der().map_err(failed)?;
        let key = RingProvider::new()
            .crypto()
            .import_signing_key(SignatureScheme::EcdsaP256Sha256, pkcs8.as_bytes())
            .map_err(failed)?;
        let cipher = XChaCha20Poly1305::new_from_slice(derive(secret, b"stored keys").as_ref());
        Ok(Self {
            certificate: Certificate::from_signing_key(chain, key),
            cipher: cipher.map_err(failed)?,
        })
    }

    /// Encrypts keys for one call: a random nonce, then the suite and both keys as ciphertext.
    pub(crate) fn encrypt(&self, call: CallId, keys: &SrtpKeys) -> Bytes {
        let suite = match keys.suite {
            SrtpSuite::AesCm128HmacSha1_80 => 1,
            SrtpSuite::AesCm128HmacSha1_32 => 2,
        };
        let plain = [&[suite][..], &keys.local.0, &keys.remote.0].concat();
        let nonce = XChaCha20Poly1305::generate_nonce(&mut OsRng);
        let call = call.to_string();
        let encrypted = self.cipher.encrypt(&nonce, Payload { msg: &plain, aad: call.as_bytes() });
        [&nonce[..], &encrypted.expect("only 256 GiB are too long to encrypt")].concat().into()
    }

    /// Reverses [`Self::encrypt`]. Returns `None` for another call or secret, or damaged bytes.
    pub(crate) fn decrypt(&self, call: CallId, encrypted: &[u8]) -> Option<SrtpKeys> {
        let (nonce, msg) = encrypted.split_first_chunk::<NONCE_BYTES>()?;
        let call = call.to_string();
        let payload = Payload { msg, aad: call.as_bytes() };
        let plain = self.cipher.decrypt(&XNonce::from(*nonce), payload).ok()?;
        let (suite, keys) = match plain.split_first()? {
            (1, keys) => (SrtpSuite::AesCm128HmacSha1_80, keys),
            (2, keys) => (SrtpSuite::AesCm128HmacSha1_32, keys),
            _ => return None,
        };
        let (local, remote) = keys.split_at_checked(KEY_BYTES + SALT_BYTES)?;
        Some(SrtpKeys { suite, local: Secret(local.to_vec()), remote: Secret(remote.to_vec()) })
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

fn derive(secret: &MediaSecret, purpose: &[u8]) -> hmac::Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &secret.0);
    hmac::sign(&key, &[b"holdline media relay: ", purpose].concat())
}

fn signing_key(secret: &MediaSecret) -> Result<SigningKey, SecureError> {
    // One value in 2³² is not a valid P-256 key.
    (0..8)
        .map(|attempt| derive(secret, format!("certificate {attempt}").as_bytes()))
        .find_map(|bytes| SigningKey::from_slice(bytes.as_ref()).ok())
        .ok_or_else(|| failed("no valid key"))
}

fn self_signed(key: &SigningKey) -> Result<rcgen::Certificate, SecureError> {
    let mut params = rcgen::CertificateParams::default();
    params.serial_number = Some(1.into());
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(2120, 1, 1);
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(rcgen::DnType::CommonName, "holdline");
    let public = key.verifying_key().to_encoded_point(false);
    params.self_signed(&Deterministic { key, public: public.as_bytes() }).map_err(failed)
}

/// Signs without randomness (RFC 6979), which ring cannot do.
struct Deterministic<'a> {
    key: &'a SigningKey,
    public: &'a [u8],
}

impl rcgen::PublicKeyData for Deterministic<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.public
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for Deterministic<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: DerSignature =
            self.key.try_sign(message).map_err(|_| rcgen::Error::RemoteKeyError)?;
        Ok(signature.as_bytes().to_vec())
    }
}

fn failed(error: impl fmt::Display) -> SecureError {
    SecureError::Certificate(error.to_string())
}

#[cfg(test)]
mod tests {
    use holdline_types::SlotId;

    use super::*;

    /// Nodes of different versions serve one call, so no upgrade may change the certificate.
    #[test]
    fn the_certificate_depends_only_on_the_secret() {
        let ours = fingerprint(&Secret([1; 32])).unwrap();
        let identity = Identity::new(&Secret([1; 32])).unwrap();
        assert!(has_fingerprint(&identity.certificate.certificate[0], &ours));
        assert_ne!(ours, fingerprint(&Secret([2; 32])).unwrap());
        let pinned = "cd8ba1c71a9a20a65c9140cd1ab8a35c83a72916cce08275111dd72106ffe648";
        assert_eq!(hex::encode(ours.digest), pinned);
    }

    #[test]
    fn stored_keys_open_only_for_their_call_and_secret() {
        let identity = |byte| Identity::new(&Secret([byte; 32])).unwrap();
        let call = |nonce| CallId { slot: SlotId(1), nonce };
        let suite = SrtpSuite::AesCm128HmacSha1_32;
        let keys = SrtpKeys { suite, local: Secret(vec![3; 30]), remote: Secret(vec![4; 30]) };
        let encrypted = identity(1).encrypt(call(1), &keys);
        assert_ne!(encrypted, identity(1).encrypt(call(1), &keys));
        assert_eq!(identity(1).decrypt(call(1), &encrypted), Some(keys));
        assert_eq!(identity(1).decrypt(call(2), &encrypted), None);
        assert_eq!(identity(2).decrypt(call(1), &encrypted), None);
        assert_eq!(identity(1).decrypt(call(1), &encrypted[..10]), None);
    }
}
