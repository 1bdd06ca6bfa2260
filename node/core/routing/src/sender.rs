//! The sender of a request, as identified by its connection.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use holdline_model::{CertificatePolicy, Flow, PeerCertificate};

/// The certificates that peers have presented on this node's connections.
pub trait Certificates: fmt::Debug + Send + Sync {
    /// Returns the peer's certificate, or `None` if it presented none.
    fn certificate(&self, flow: Flow) -> Option<Arc<PeerCertificate>>;
}

/// Reports no certificate for any connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoCertificates;

impl Certificates for NoCertificates {
    fn certificate(&self, _flow: Flow) -> Option<Arc<PeerCertificate>> {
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
    /// The certificate that it has presented.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// Whether the sender is a web page. Any page can connect from a browser's address, so the
    /// address does not authenticate it.
    pub is_browser: bool,
}

impl Sender {
    /// Returns true if the sender's certificate satisfies `policy`.
    pub fn is(&self, policy: &CertificatePolicy) -> bool {
        self.certificate.as_ref().is_some_and(|shown| policy.accepts(shown))
    }
}

impl From<IpAddr> for Sender {
    /// Creates a sender without a certificate.
    fn from(address: IpAddr) -> Self {
        Self { address, port: None, certificate: None, is_browser: false }
    }
}
