//! The subject, issuer, expiry and SIP identities of an X.509 certificate (RFC 5922 section 7).
//! The certificate chain is verified in `identity`.

use std::net::IpAddr;
use std::time::Duration;

use x509_parser::extensions::GeneralName;

/// The fields of a certificate that are shown to operators or used to authenticate a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The subject's distinguished name, such as `CN=sip.example.com, O=Example`.
    pub subject: String,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// DNS names and IP addresses, in lower case.
    pub names: Vec<String>,
    /// The domains of the `sip:` URIs. If there are any, they are the only SIP identities.
    pub sip_domains: Vec<String>,
    /// The expiry time, since the Unix epoch.
    pub not_after: Duration,
}

impl CertificateInfo {
    /// Parses a DER-encoded certificate. Returns `None` if it is malformed.
    #[must_use]
    pub fn read(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let not_after = u64::try_from(certificate.validity().not_after.timestamp()).ok()?;
        let mut parsed = Self {
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            not_after: Duration::from_secs(not_after),
            ..Self::default()
        };
        if let Some(extension) = certificate.subject_alternative_name().ok()? {
            extension.value.general_names.iter().for_each(|name| parsed.add_name(name));
        }
        if parsed.names.is_empty() && parsed.sip_domains.is_empty() {
            // Section 7.1: the common name counts only if there is no subject alternative name.
            let common_name = certificate.subject().iter_common_name().next();
            let common_name = common_name.and_then(|name| str::from_utf8(name.as_slice()).ok());
            parsed.names.extend(common_name.map(str::to_ascii_lowercase));
        }
        Some(parsed)
    }

    /// Returns the SIP identities and the IP addresses that the certificate asserts.
    #[must_use]
    pub fn identities(&self) -> Vec<String> {
        let counts = |name: &&String| self.sip_domains.is_empty() || name.parse::<IpAddr>().is_ok();
        self.sip_domains.iter().chain(self.names.iter().filter(counts)).cloned().collect()
    }

    fn add_name(&mut self, name: &GeneralName<'_>) {
        match *name {
            GeneralName::DNSName(name) => self.names.push(name.to_ascii_lowercase()),
            GeneralName::URI(uri) => {
                // A URI with a user part identifies a person, not a domain.
                let uri = uri.to_ascii_lowercase();
                let domain = uri.strip_prefix("sip:").filter(|domain| !domain.contains('@'));
                self.sip_domains.extend(domain.map(str::to_owned));
            }
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let ip = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                self.names.extend(ip.map(|ip| ip.to_string()));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_an_expiry_in_generalized_time() {
        let parsed = info(|params| params.not_after = rcgen::date_time_ymd(2050, 1, 1));
        assert_eq!(parsed.not_after, Duration::from_secs(2_524_608_000));
    }

    #[test]
    fn another_subject_attribute_cannot_pose_as_the_common_name() {
        let parsed = info(|params| {
            params.distinguished_name.push(rcgen::DnType::OrganizationName, "x, CN=bank.example");
        });
        assert_eq!(parsed.identities(), ["sip.example.org"]);
    }

    fn info(change: impl FnOnce(&mut rcgen::CertificateParams)) -> CertificateInfo {
        let mut params = rcgen::CertificateParams::new(Vec::<String>::new()).unwrap();
        params.not_after = rcgen::date_time_ymd(2031, 5, 6);
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "Example");
        params.distinguished_name.push(rcgen::DnType::CommonName, "SIP.example.org");
        change(&mut params);
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        CertificateInfo::read(params.self_signed(&key).unwrap().der()).unwrap()
    }

    #[test]
    fn parses_the_subject_names_and_expiry_of_a_certificate() {
        let info = info(|params| {
            params.subject_alt_names = vec![
                rcgen::SanType::DnsName("Example.org".try_into().unwrap()),
                rcgen::SanType::IpAddress([192, 0, 2, 7].into()),
            ];
        });
        assert_eq!(info.subject, "O=Example, CN=SIP.example.org");
        assert_eq!(info.issuer, info.subject);
        assert_eq!(info.names, ["example.org", "192.0.2.7"]);
        assert_eq!(info.not_after, Duration::from_secs(1_935_792_000));
        assert_eq!(info.identities(), info.names, "the common name does not count");
        assert_eq!(CertificateInfo::read(b"noise"), None);
    }

    #[test]
    fn sip_uris_take_precedence_over_dns_names_and_the_common_name_is_the_fallback() {
        let with_uri = info(|params| {
            params.subject_alt_names = vec![
                rcgen::SanType::DnsName("other.example.org".try_into().unwrap()),
                rcgen::SanType::URI("sip:example.org".try_into().unwrap()),
                rcgen::SanType::URI("sip:alice@example.com".try_into().unwrap()),
            ];
        });
        assert_eq!(with_uri.identities(), ["example.org"]);
        assert_eq!(info(|_| {}).identities(), ["sip.example.org"]);
    }

    #[test]
    fn fuzzed_certificates_cause_no_panic() {
        let params =
            rcgen::CertificateParams::new(["a.example".to_owned(), "192.0.2.7".to_owned()]);
        let signed = params
            .unwrap()
            .self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        holdline_fuzz::bytes(&[signed.der().to_vec()], 1_000, |der| {
            CertificateInfo::read(der).map(|info| info.identities()).is_some()
        });
    }
}
