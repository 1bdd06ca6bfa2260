//! Verifies the certificates of SIP peers, as servers and as clients (RFC 5922 section 7).
//!
//! This module establishes the facts, and a [`CertificatePolicy`] decides on them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use holdline_types::{CertificatePolicy, PeerCertificate, TrunkKey};
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sha2::{Digest as _, Sha256};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::x509::X509Version;

use super::pinned::{is_signed_by, verify_tls12, verify_tls13};
use super::{CertificateInfo, Tls};

/// The TLS identity of a trunk, in both directions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsPeer {
    /// Applies when we connect. Without a name, the host that the request is addressed to counts.
    pub server: CertificatePolicy,
    /// Applies when the trunk connects, if it is authenticated by its certificate.
    pub client: Option<CertificatePolicy>,
    /// Our certificate and the CAs for this trunk, if not those of the node.
    pub tls: Option<Tls>,
}

pub(super) type TlsPeers = BTreeMap<TrunkKey, TlsPeer>;

/// Returns the CAs of the trunks that have their own, by file.
pub(super) fn authorities(trunks: &TlsPeers) -> BTreeMap<&Option<String>, &Tls> {
    let with_ca = trunks.values().filter(|trunk| trunk.server.ca.is_some());
    with_ca.filter_map(|trunk| Some((&trunk.server.ca, trunk.tls.as_ref()?))).collect()
}

/// The certificate chain of an open connection. CAs may be added or removed after the handshake, so
/// the chain is examined again when it is next needed.
#[derive(Debug)]
pub(super) struct PresentedChain {
    chain: Vec<CertificateDer<'static>>,
    /// Expiry is checked against this time, so that an unrelated reload does not affect the peer.
    handshake_at: UnixTime,
    /// The result of the last examination, with the version of the CAs at that time.
    examined: Mutex<Option<(u64, Arc<PeerCertificate>)>>,
}

impl PresentedChain {
    pub(super) fn new(chain: &[CertificateDer<'_>]) -> Self {
        let chain = chain.iter().map(|der| der.clone().into_owned()).collect();
        Self { chain, handshake_at: UnixTime::now(), examined: Mutex::default() }
    }

    /// Describes the certificate, checking it against the current CAs of the node and of each trunk.
    pub(super) fn certificate(
        &self,
        node: &Tls,
        trunks: &TlsPeers,
        ca_version: u64,
    ) -> Option<Arc<PeerCertificate>> {
        let mut examined = self.examined.lock();
        if let Some((version, known)) = &*examined
            && *version >= ca_version
        {
            return Some(Arc::clone(known));
        }
        let (leaf, intermediates) = self.chain.split_first()?;
        let mut issuers = authorities(trunks);
        issuers.insert(&None, node);
        issuers.retain(|_, tls| {
            tls.current().is_some_and(|tls| {
                verify_chain(leaf, intermediates, &tls.roots, self.handshake_at, &tls.algorithms)
                    .is_ok()
            })
        });
        let certificate = Arc::new(describe(leaf, issuers.into_keys().cloned().collect()));
        *examined = Some((ca_version, Arc::clone(&certificate)));
        Some(certificate)
    }
}

fn describe(leaf: &CertificateDer<'_>, valid_under: Vec<Option<String>>) -> PeerCertificate {
    let names = CertificateInfo::read(leaf).map(|info| info.identities()).unwrap_or_default();
    PeerCertificate { fingerprint: Sha256::digest(leaf).into(), names, valid_under }
}

/// Accepts a certificate for servers, clients or SIP domains in either role: a SIP peer is both, and
/// public CAs no longer issue certificates for clients.
fn verify_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), webpki::Error> {
    let verify = |usage: KeyUsage| {
        let leaf = EndEntityCert::try_from(leaf)?;
        let anchors = &roots.roots;
        leaf.verify_for_usage(algorithms.all, anchors, intermediates, now, usage, None, None)
            .map(drop)
    };
    verify(KeyUsage::server_auth()).or_else(|error| {
        let others = [KeyUsage::client_auth(), KeyUsage::required(SIP_DOMAIN_USAGE)];
        let is_for_other_usage = matches!(error, webpki::Error::RequiredEkuNotFoundContext(_))
            && others.into_iter().any(|usage| verify(usage).is_ok());
        let is_valid = is_for_other_usage || is_homemade(leaf, roots, now, algorithms);
        if is_valid { Ok(()) } else { Err(error) }
    })
}

/// Returns whether a trusted CA has directly signed a certificate of a kind that the Web PKI forbids,
/// but that `openssl` creates by default: version 1, or self-signed and marked as a CA.
fn is_homemade(
    leaf: &CertificateDer<'_>,
    roots: &RootCertStore,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let Ok((_, leaf)) = x509_parser::parse_x509_certificate(leaf) else { return false };
    let issuer = leaf.issuer().as_raw();
    let validity = leaf.validity();
    let period = validity.not_before.timestamp()..=validity.not_after.timestamp();
    let is_version_1 = leaf.version() == X509Version::V1;
    let mut anchors = roots.roots.iter().filter(|anchor| anchor.name_constraints.is_none());
    period.contains(&now.as_secs().cast_signed())
        && anchors.any(|anchor| {
            if sequence(&anchor.subject) != issuer {
                return false;
            }
            let key = sequence(&anchor.subject_public_key_info);
            let signed = leaf.tbs_certificate.as_ref();
            let signature = &*leaf.signature_value.data;
            (is_version_1 || key == leaf.public_key().raw)
                && is_signed_by(&key, algorithms.all, signed, signature)
        })
}

/// Restores the DER header that a trust anchor omits from its fields.
fn sequence(contents: &[u8]) -> Vec<u8> {
    let length = contents.len().to_be_bytes();
    let mut length: Vec<u8> = length.into_iter().skip_while(|byte| *byte == 0).collect();
    if contents.len() >= 0x80 {
        length.insert(0, 0x80 | u8::try_from(length.len()).unwrap_or_default());
    }
    [&[0x30], length.as_slice(), contents].concat()
}

/// Verifies the server of one connection.
#[derive(Debug)]
pub(super) struct SipVerifier {
    pub(super) policy: CertificatePolicy,
    pub(super) roots: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// Why a server's certificate was rejected, for the log.
#[derive(thiserror::Error)]
#[error("{0}")]
struct RejectedCertificate(String);

/// rustls prints the cause of an error in this form.
impl std::fmt::Debug for RejectedCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl ServerCertVerifier for SipVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let chain = verify_chain(leaf, intermediates, &self.roots, now, &self.algorithms);
        let shown = describe(leaf, chain.iter().map(|()| self.policy.ca.clone()).collect());
        if self.policy.accepts(&shown) {
            return Ok(ServerCertVerified::assertion());
        }
        let mut why = match chain {
            _ if !self.policy.fingerprints.is_empty() => "it is not in tls_fingerprints".to_owned(),
            Err(webpki::Error::UnsupportedCertVersion | webpki::Error::CaUsedAsEndEntity) => {
                "it is self-signed or of version 1, and is expired or not from a trusted CA; put its \
                 issuer into tls_ca, or pin it with tls_fingerprints"
                    .to_owned()
            }
            Err(error) => format!(
                "its chain is not valid ({error}); put its CA and any missing intermediate into \
                 tls_ca, or pin it with tls_fingerprints"
            ),
            Ok(()) => format!(
                "it is for {:?} and not for {:?}; check tls_server_name and tls_wildcards",
                shown.names,
                self.policy.name.as_deref().unwrap_or_default()
            ),
        };
        why.push_str("; its SHA-256 fingerprint is ");
        shown.fingerprint.iter().for_each(|byte| _ = write!(why, "{byte:02x}"));
        let why = rustls::OtherError(Arc::new(RejectedCertificate(why)));
        Err(CertificateError::Other(why).into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The OID of `id-kp-sipDomain` (RFC 5924), 1.3.6.1.5.5.7.3.20.
const SIP_DOMAIN_USAGE: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 20];
