//! Our signing key.

use std::ops::Range;
use std::sync::Arc;

use holdline_model::Millis;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::asn1_rs::{FromDer as _, Sequence};

use crate::certificate::{self, TnAuthList};
use crate::options::{SigningOptions, read, unusable};

/// A private key, and what we need of its certificate.
#[derive(Debug)]
pub(crate) struct Signer {
    pub(crate) options: SigningOptions,
    /// The period in which the whole chain is valid.
    pub(crate) validity: Range<Millis>,
    chain: Vec<Vec<u8>>,
    key: EcdsaKeyPair,
}

impl Signer {
    /// Loads the files. Returns `known` if they still hold the same credential.
    pub(crate) fn load(
        options: &SigningOptions,
        known: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, String> {
        let bad = |why| unusable("certificate", &options.certificate, why);
        let chain = certificate::chain(&read("certificate", &options.certificate)?);
        let parsed = certificate::parse_all(&chain).unwrap_or_default();
        let ours = parsed.first().ok_or_else(|| bad("it holds no valid certificate"))?;
        let public = certificate::es256_key(ours).ok_or_else(|| bad("its key is not P-256"))?;
        TnAuthList::of(ours).ok_or_else(|| bad("it has no TNAuthList, so verifiers reject it"))?;
        let key = key_pair(&read("key", &options.key)?, public).ok_or_else(|| {
            unusable("key", &options.key, "it does not hold the certificate's private key in PEM")
        })?;
        let validity = certificate::validity(&parsed);
        Ok(match known.filter(|known| known.chain == chain) {
            Some(known) => Arc::clone(known),
            None => Arc::new(Self { options: options.clone(), validity, chain, key }),
        })
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        Some(self.key.sign(&SystemRandom::new(), message).ok()?.as_ref().to_vec())
    }
}

/// Parses a private key. Returns `None` unless it belongs to `public`.
fn key_pair(pem: &[u8], public: &[u8]) -> Option<EcdsaKeyPair> {
    let rng = SystemRandom::new();
    let pair = match PrivateKeyDer::from_pem_slice(pem).ok()? {
        PrivateKeyDer::Pkcs8(key) => EcdsaKeyPair::from_pkcs8(&ES256, key.secret_pkcs8_der(), &rng),
        // What `openssl ecparam -genkey` writes: a version and then the key (RFC 5915).
        PrivateKeyDer::Sec1(key) => {
            let (_, fields) = Sequence::from_der(key.secret_sec1_der()).ok()?;
            let private = certificate::elements(&fields.content).nth(1)?.data;
            EcdsaKeyPair::from_private_key_and_public_key(&ES256, private, public, &rng)
        }
        _ => return None,
    };
    pair.ok().filter(|pair| pair.public_key().as_ref() == public)
}
