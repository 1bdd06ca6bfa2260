//! Our DTLS certificate for one leg.
//!
//! It derives from its seed alone, so any node can continue what another has begun. Each leg has its
//! own, so that a relay cannot pose as our end of a call that it does not carry.

use std::fmt;

use holdline_types::media::{CertificateSeed, Fingerprint};
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{DerSignature, SigningKey};
use p256::pkcs8::EncodePrivateKey;
use ring::{digest, hmac};
use rtc_dtls::crypto::Certificate;
use rtc_dtls::crypto_provider::providers::RingProvider;
use rtc_dtls::crypto_provider::{RTCCryptoProvider, SignatureScheme};

use super::SecureError;

/// Returns the SHA-256 fingerprint of the certificate that derives from `seed`.
#[must_use]
pub fn fingerprint(seed: &CertificateSeed) -> Fingerprint {
    let certificate = signing_key(seed).and_then(|key| self_signed(&key));
    let certificate = certificate.expect("one seed in 2²⁵⁶ has no key, and the rest is constant");
    let digest = digest::digest(&digest::SHA256, certificate.der());
    Fingerprint { algorithm: "sha-256".into(), digest: digest.as_ref().to_vec() }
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

/// A certificate with its private key.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(super) certificate: Certificate,
}

impl Identity {
    pub(crate) fn new(seed: &CertificateSeed) -> Result<Self, SecureError> {
        let key = signing_key(seed)?;
        let chain = vec![self_signed(&key)?.der().clone()];
        let pkcs8 = p256::SecretKey::from(key).to_pkcs8_der().map_err(failed)?;
        let key = RingProvider::new()
            .crypto()
            .import_signing_key(SignatureScheme::EcdsaP256Sha256, pkcs8.as_bytes())
            .map_err(failed)?;
        Ok(Self { certificate: Certificate::from_signing_key(chain, key) })
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

pub(super) fn derive(secret: &[u8; 32], purpose: &[u8]) -> hmac::Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    hmac::sign(&key, &[b"holdline media relay: ", purpose].concat())
}

fn signing_key(seed: &CertificateSeed) -> Result<SigningKey, SecureError> {
    // One value in 2³² is not a valid P-256 key.
    (0..8)
        .map(|attempt| derive(&seed.0, format!("certificate {attempt}").as_bytes()))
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
    let public = key.verifying_key().to_sec1_point(false);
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
    use holdline_types::media::Secret;

    use super::*;

    /// Nodes of different versions serve one call, so no upgrade may change the certificate.
    #[test]
    fn the_certificate_depends_only_on_its_seed() {
        let ours = fingerprint(&Secret([1; 32]));
        let identity = Identity::new(&Secret([1; 32])).unwrap();
        assert!(has_fingerprint(&identity.certificate.certificate[0], &ours));
        assert_ne!(ours, fingerprint(&Secret([2; 32])));
        let pinned = "cd8ba1c71a9a20a65c9140cd1ab8a35c83a72916cce08275111dd72106ffe648";
        assert_eq!(hex::encode(ours.digest), pinned);
    }
}
