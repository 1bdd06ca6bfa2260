//! The sender of a request, as identified by its connection.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use holdline_model::Flow;

/// The certificates that peers have presented on this node's connections.
pub trait Certificates: fmt::Debug + Send + Sync {
    /// Returns the lower-case SIP identities (RFC 5922 section 7.1) in the peer's verified
    /// certificate, or `None` if it presented none.
    fn identities(&self, flow: Flow) -> Option<Arc<[String]>>;
}

/// Reports no certificate for any connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoCertificates;

impl Certificates for NoCertificates {
    fn identities(&self, _flow: Flow) -> Option<Arc<[String]>> {
        None
    }
}

/// The sender of a request.
#[derive(Clone, Debug)]
pub struct Sender {
    /// Source address.
    pub address: IpAddr,
    /// Source port, or `None` to match any.
    pub port: Option<u16>,
    /// The identities in its certificate.
    pub identities: Option<Arc<[String]>>,
    /// Whether the sender is a web page. Any page can connect from a browser's address, so the
    /// address does not authenticate it.
    pub is_browser: bool,
}

impl Sender {
    /// Returns true if the sender's certificate is valid for `domain`.
    pub fn is(&self, domain: &str) -> bool {
        let mut identities = self.identities.iter().flat_map(|all| all.iter());
        identities.any(|identity| identity.eq_ignore_ascii_case(domain))
    }
}

impl From<IpAddr> for Sender {
    /// Creates a sender without a certificate.
    fn from(address: IpAddr) -> Self {
        Self { address, port: None, identities: None, is_browser: false }
    }
}
