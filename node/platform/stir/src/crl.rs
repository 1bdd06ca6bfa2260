//! Certificate revocation lists (RFC 5280 section 5), including the indirect lists in which a SHAKEN
//! policy administrator revokes the certificates of all CAs.

use std::collections::{HashMap, HashSet};

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::asn1_rs::FromDer as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{DistributionPointName, GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_X509_EXT_ISSUER;
use x509_parser::revocation_list::{CertificateRevocationList, RevokedCertificate};

use crate::certificate::elements;

/// The serial numbers of revoked certificates, by the name of their issuer.
#[derive(Debug, Default)]
pub(crate) struct Revoked(HashMap<Vec<u8>, HashSet<Vec<u8>>>);

impl Revoked {
    /// Adds the lists in `bytes`, which are PEM or DER. Returns `None` if one is malformed, or if
    /// `is_authentic` rejects it.
    pub(crate) fn add(
        &mut self,
        bytes: &[u8],
        is_authentic: impl Fn(&CertificateRevocationList<'_>) -> bool,
    ) -> Option<()> {
        let pem = CertificateRevocationListDer::pem_slice_iter(bytes);
        let mut all = pem.collect::<Result<Vec<_>, _>>().unwrap_or_default();
        if all.is_empty() {
            all.push(bytes.into());
        }
        for der in &all {
            let (_, list) = CertificateRevocationList::from_der(der).ok()?;
            is_authentic(&list).then_some(())?;
            let mut issuer = list.issuer().as_raw().to_vec();
            for entry in list.iter_revoked_certificates() {
                // An entry without an issuer has that of the previous one (section 5.3.3).
                issuer = issuer_of(entry).unwrap_or(issuer);
                self.0.entry(issuer.clone()).or_default().insert(entry.raw_serial().to_vec());
            }
        }
        Some(())
    }

    pub(crate) fn has(&self, certificate: &X509Certificate<'_>) -> bool {
        let serials = self.0.get(certificate.issuer().as_raw());
        serials.is_some_and(|serials| serials.contains(certificate.raw_serial()))
    }
}

/// Returns the directory name in an entry's Certificate Issuer extension.
fn issuer_of(entry: &RevokedCertificate<'_>) -> Option<Vec<u8>> {
    const DIRECTORY_NAME: u32 = 4;
    let extension =
        entry.extensions().iter().find(|extension| extension.oid == OID_X509_EXT_ISSUER)?;
    let mut names = elements(elements(extension.value).next()?.data);
    Some(names.find(|name| name.tag().0 == DIRECTORY_NAME)?.data.to_vec())
}

/// Returns whether the holder of a certificate has signed a list.
pub(crate) fn is_signed_by(list: &CertificateRevocationList<'_>, by: &X509Certificate<'_>) -> bool {
    let key = &by.public_key().subject_public_key.data;
    let signature = &list.signature_value.data;
    let mut algorithms = webpki::ALL_VERIFICATION_ALGS.iter();
    algorithms.any(|algorithm| {
        algorithm.verify_signature(key, list.tbs_cert_list.as_ref(), signature).is_ok()
    })
}

/// Returns the first HTTP or HTTPS URL among a certificate's CRL distribution points.
pub(crate) fn url_of<'a>(certificate: &X509Certificate<'a>) -> Option<&'a str> {
    let points = certificate.extensions().iter().find_map(|extension| {
        match extension.parsed_extension() {
            ParsedExtension::CRLDistributionPoints(points) => Some(points),
            _ => None,
        }
    })?;
    let names = points.iter().filter_map(|point| match &point.distribution_point {
        Some(DistributionPointName::FullName(names)) => Some(names),
        _ => None,
    });
    names.flatten().find_map(|name| match name {
        GeneralName::URI(url) if url.starts_with("http") => Some(*url),
        _ => None,
    })
}
