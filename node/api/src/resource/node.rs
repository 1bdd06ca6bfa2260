//! TLS certificates.

use holdline_model::Millis;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use crate::cluster_api::NodeCertificate;

/// A certificate loaded by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    /// The file that it was loaded from.
    pub file: String,
    /// The trunk that it is presented to; `null` for the listeners' default certificate.
    pub trunk: Option<String>,
    /// The subject.
    pub subject: String,
    /// The issuer.
    pub issuer: String,
    /// The DNS names and IP addresses that it is valid for.
    pub names: Vec<String>,
    /// The domains of its SIP URIs. If there are any, the DNS names are ignored (RFC 5922).
    pub sip_domains: Vec<String>,
    /// When the certificate expires.
    pub not_after: Timestamp,
    /// Whole days until expiry; negative if it has expired.
    pub days_left: i64,
}

impl CertificateView {
    /// Returns the view of a certificate at time `now`.
    #[must_use]
    pub fn new(certificate: &NodeCertificate, now: Millis) -> Self {
        let NodeCertificate { path, trunk, contents } = certificate;
        let not_after = Millis::from(contents.not_after);
        Self {
            file: path.display().to_string(),
            trunk: trunk.clone(),
            subject: contents.subject.clone(),
            issuer: contents.issuer.clone(),
            names: contents.names.clone(),
            sip_domains: contents.sip_domains.clone(),
            not_after: time::format(not_after),
            days_left: days_left(certificate, now),
        }
    }
}

/// Returns the days until a certificate expires, rounded down.
fn days_left(certificate: &NodeCertificate, now: Millis) -> i64 {
    let end = i64::try_from(certificate.contents.not_after.as_millis()).unwrap_or(i64::MAX);
    end.saturating_sub(i64::try_from(now.0).unwrap_or(i64::MAX)).div_euclid(DAY_MS)
}

const DAY_MS: i64 = 86_400_000;
