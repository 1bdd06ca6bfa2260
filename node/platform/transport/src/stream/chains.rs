//! Our own certificate chains, and the choice between them by SNI (RFC 6066 section 3).

use std::sync::Arc;

use holdline_types::is_valid_for;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use super::CertificateInfo;
use super::pinned::public_key;

/// A certificate with its intermediates and its key.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) certified: Arc<CertifiedKey>,
    /// The certificate followed by its intermediates.
    pub(super) info: Vec<CertificateInfo>,
    /// The names that select it.
    names: Vec<String>,
}

impl Chain {
    /// Takes the certificates in any order, as CAs deliver them. Peers need the one that belongs to
    /// the key first, and many need each followed by its issuer.
    pub(super) fn new(
        mut all: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        provider: &CryptoProvider,
    ) -> Result<Self, Error> {
        let key = provider.key_provider.load_private_key(key)?;
        let ours = key.public_key().ok_or(InconsistentKeys::Unknown)?;
        let leaf = all
            .iter()
            .position(|certificate| public_key(certificate).is_ok_and(|key| key == ours.as_ref()));
        let mut next = Some(leaf.ok_or(InconsistentKeys::KeyMismatch)?);
        let mut chain = Vec::new();
        while let Some(der) = next.map(|index| all.remove(index)) {
            let issuer = CertificateInfo::read(&der).map(|info| info.issuer);
            next = all.iter().position(|certificate| {
                CertificateInfo::read(certificate).map(|info| info.subject) == issuer
            });
            chain.push(der);
        }
        chain.append(&mut all);
        let info: Vec<_> = chain.iter().filter_map(|der| CertificateInfo::read(der)).collect();
        let names = info.first().map(|leaf| [leaf.names.as_slice(), &leaf.sip_domains].concat());
        let certified = Arc::new(CertifiedKey::new(chain, key));
        Ok(Self { certified, info, names: names.unwrap_or_default() })
    }
}

/// The chains of a listener. The first is the default.
#[derive(Debug)]
pub(super) struct Chains(pub(super) Vec<Chain>);

impl ResolvesServerCert for Chains {
    /// Prefers an exact name to a wildcard, and that to the default.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let find = |wildcards| {
            let host = hello.server_name()?;
            self.0.iter().find(|chain| is_valid_for(&chain.names, host, wildcards))
        };
        let chain = find(false).or_else(|| find(true)).or_else(|| self.0.first())?;
        Some(Arc::clone(&chain.certified))
    }
}
