//! What a SIP peer's TLS certificate proves, and what a trunk requires of it (RFC 5922 section 7).
//!
//! A connection stores only facts, so a changed policy also applies to open connections.

/// The certificate of a peer that has proved possession of its private key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The SHA-256 hash of the certificate in DER.
    pub fingerprint: [u8; 32],
    /// The domains and IP addresses that it claims, in lower case.
    pub names: Vec<String>,
    /// The CA files under which its chain is valid. `None` stands for the node's own.
    pub valid_under: Vec<Option<String>>,
}

/// What a peer's certificate must satisfy.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CertificatePolicy {
    /// The domain or IP address that it must have. Without one, only a pinned certificate passes.
    pub name: Option<String>,
    /// Whether `*` may stand for the leftmost label of `name`.
    pub wildcards: bool,
    /// The CA file under which its chain must be valid. `None` stands for the node's own.
    pub ca: Option<String>,
    /// The pinned certificates. If there are any, the issuer, names and expiry are not checked.
    pub fingerprints: Vec<[u8; 32]>,
}

impl CertificatePolicy {
    /// Requires a certificate for exactly this name from the node's CAs.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self { name: Some(name.to_owned()), ..Self::default() }
    }

    /// Returns whether the certificate satisfies the policy.
    #[must_use]
    pub fn accepts(&self, certificate: &PeerCertificate) -> bool {
        if !self.fingerprints.is_empty() {
            return self.fingerprints.contains(&certificate.fingerprint);
        }
        let has = |name: &String| is_valid_for(&certificate.names, name, self.wildcards);
        certificate.valid_under.contains(&self.ca) && self.name.as_ref().is_some_and(has)
    }
}

/// Returns whether a certificate with these names is valid for `host`. A wildcard stands for exactly
/// one whole label, and never for a part of an IP address or for `*.com` (RFC 6125 section 6.4.3).
#[must_use]
pub fn is_valid_for(names: &[String], host: &str, wildcards: bool) -> bool {
    let host = host.trim_suffix('.');
    let parent = host.split_once('.').map(|(_, parent)| parent).filter(|parent| {
        wildcards && parent.contains('.') && host.parse::<std::net::IpAddr>().is_err()
    });
    names.iter().any(|name| match name.strip_prefix("*.") {
        Some(domain) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_whole_label() {
        for (name, host, is_valid) in [
            ("*.x.example", "A.x.example", true),
            ("*.x.example", "a.x.example.", true),
            ("*.x.example", "x.example", false),
            ("*.x.example", "a.b.x.example", false),
            ("a*.x.example", "ab.x.example", false),
            ("*.example", "x.example", false),
            ("*.0.2.1", "192.0.2.1", false),
        ] {
            assert_eq!(is_valid_for(&[name.to_owned()], host, true), is_valid, "{name} {host}");
            assert!(!is_valid_for(&[name.to_owned()], host, false), "{name} {host}");
        }
    }

    #[test]
    fn the_ca_of_one_trunk_vouches_for_no_other_and_a_pin_replaces_all_checks() {
        let ca = Some("/a.pem".to_owned());
        let names = vec!["b.example".to_owned()];
        let shown = PeerCertificate { fingerprint: [1; 32], names, valid_under: vec![ca.clone()] };
        assert!(!CertificatePolicy::named("b.example").accepts(&shown));
        let own = CertificatePolicy { ca, ..CertificatePolicy::named("b.example") };
        assert!(own.accepts(&shown));
        assert!(!CertificatePolicy { fingerprints: vec![[2; 32]], ..own }.accepts(&shown));
        let pinned = CertificatePolicy { fingerprints: vec![[1; 32]], ..Default::default() };
        assert!(pinned.accepts(&shown));
    }
}
