//! Validates a signer's certificate chain (RFC 5280 section 6, RFC 8226).

use std::ops::Range;
use std::time::Duration;

use holdline_model::Millis;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter};
use x509_parser::asn1_rs::{Any, Class, FromDer as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::OID_EC_P256;
use x509_parser::time::ASN1Time;

/// The telephone numbers for which a certificate has authority (RFC 8226 section 9).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TnAuthList {
    /// A service provider code. It stands for any number, since no public data maps it to numbers.
    has_code: bool,
    /// The first number of each range, and the count.
    ranges: Vec<(String, u64)>,
}

impl TnAuthList {
    /// Returns `None` if the extension is missing, or has no valid entry.
    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Option<Self> {
        let mut extensions = certificate.extensions().iter();
        let extension = extensions.find(|extension| extension.oid.as_bytes() == TN_AUTH_LIST)?;
        let mut list = Self::default();
        let text = |any: Any<'_>| String::from_utf8_lossy(any.data).into_owned();
        let entries = elements(elements(extension.value).next()?.data);
        for entry in entries.filter(|entry| entry.class() == Class::ContextSpecific) {
            let value = elements(entry.data).next()?;
            match entry.tag().0 {
                0 => list.has_code |= !value.data.is_empty(),
                1 => {
                    let mut fields = elements(value.data);
                    list.ranges.push((text(fields.next()?), fields.next()?.as_u64().ok()?));
                }
                2 => list.ranges.push((text(value), 1)),
                _ => {}
            }
        }
        (list != Self::default()).then_some(list)
    }

    pub(crate) fn covers(&self, number: &str) -> bool {
        let is_within = |(first, count): &(String, u64)| {
            let offset = || number.parse::<u64>().ok()?.checked_sub(first.parse().ok()?);
            first.len() == number.len() && offset().is_some_and(|offset| offset < *count)
        };
        self.has_code || self.ranges.iter().any(is_within)
    }
}

/// Returns the consecutive DER elements in `bytes`, up to the first malformed one.
pub(crate) fn elements(mut bytes: &[u8]) -> impl Iterator<Item = Any<'_>> {
    std::iter::from_fn(move || {
        let (rest, element) = Any::from_der(bytes).ok()?;
        bytes = rest;
        Some(element)
    })
}

/// Returns the certificates in a PEM text, or else the bytes as one certificate in DER.
pub(crate) fn chain(bytes: &[u8]) -> Vec<Vec<u8>> {
    let all = holdline_http::certificates(bytes);
    if all.is_empty() { vec![bytes.to_vec()] } else { all }
}

pub(crate) fn parse_all(chain: &[Vec<u8>]) -> Option<Vec<X509Certificate<'_>>> {
    chain.iter().map(|der| Some(X509Certificate::from_der(der).ok()?.1)).collect()
}

/// Returns the public key, if it is a P-256 key.
pub(crate) fn es256_key<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    let key = certificate.public_key();
    let curve = key.algorithm.parameters.as_ref()?.as_oid().ok()?;
    (curve == OID_EC_P256).then_some(key.subject_public_key.data.as_ref())
}

/// Returns the period in which all of the certificates are valid.
pub(crate) fn validity(chain: &[X509Certificate<'_>]) -> Range<Millis> {
    let start = chain.iter().map(|certificate| millis(certificate.validity().not_before)).max();
    let end = chain.iter().map(|certificate| millis(certificate.validity().not_after)).min();
    start.unwrap_or_default()..end.unwrap_or_default()
}

fn millis(time: ASN1Time) -> Millis {
    Millis(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1_000))
}

/// The trusted root certificates.
#[derive(Debug)]
pub(crate) struct Roots {
    anchors: Vec<TrustAnchor<'static>>,
    /// The certificate of each anchor, in DER.
    certificates: Vec<Vec<u8>>,
}

impl Roots {
    /// Returns `None` if the text has no valid certificate.
    pub(crate) fn parse(pem: &[u8]) -> Option<Self> {
        let anchor = |der: Vec<u8>| {
            let certificate = CertificateDer::from(der.clone());
            Some((webpki::anchor_from_trusted_cert(&certificate).ok()?.to_owned(), der))
        };
        let (anchors, certificates): (Vec<_>, Vec<_>) =
            holdline_http::certificates(pem).into_iter().filter_map(anchor).unzip();
        (!anchors.is_empty()).then_some(Self { anchors, certificates })
    }

    /// Returns the path from the first certificate of `chain` to a root, which is included.
    pub(crate) fn path(
        &self,
        now: Millis,
        chain: Vec<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, &'static str> {
        let chain: Vec<CertificateDer<'_>> = chain.into_iter().map(Into::into).collect();
        let (first, others) = chain.split_first().ok_or(MALFORMED)?;
        if chain.len() > MAX_CHAIN {
            return Err("the certificate chain is too long");
        }
        let signer = EndEntityCert::try_from(first).map_err(|_| MALFORMED)?;
        let time = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
        let algorithms = webpki::ALL_VERIFICATION_ALGS;
        let found = signer
            .verify_for_usage(algorithms, &self.anchors, others, time, AnyUsage, None, None)
            .map_err(|error| match error {
                webpki::Error::CertExpired { .. } => "the certificate has expired",
                webpki::Error::CertNotValidYet { .. } => "the certificate is not valid yet",
                webpki::Error::CaUsedAsEndEntity => "the certificate is that of a CA",
                _ => "the certificate does not chain to a trusted root",
            })?;
        let mut roots = self.anchors.iter().zip(&self.certificates);
        let root = roots.find(|(anchor, _)| *anchor == found.anchor()).map(|(_, der)| der.clone());
        let between =
            found.intermediate_certificates().map(|certificate| certificate.der().to_vec());
        Ok([first.to_vec()].into_iter().chain(between).chain(root).collect())
    }
}

/// STIR defines no extended key usage.
struct AnyUsage;

impl ExtendedKeyUsageValidator for AnyUsage {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        Ok(())
    }
}

pub(crate) const MALFORMED: &str = "the certificate is malformed";

/// The encoding of id-pe-TNAuthList, 1.3.6.1.5.5.7.1.26.
const TN_AUTH_LIST: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 26];

/// Bounds the work of building a path from a hostile chain.
const MAX_CHAIN: usize = 6;
