//! What the transport needs to know about the configured peers. There may be one for each customer,
//! so it looks them up and keeps no copy.

use holdline_types::TrunkKey;

use super::TlsPeer;
use crate::TrustedSources;

/// An immutable view of the configuration. No method may depend on the number of customers.
pub trait KnownPeers: TrustedSources {
    /// Returns whether this lower-case domain is served. Its web pages may open WebSockets, unless
    /// [`crate::StreamOptions::web_origins`] is set.
    fn has_domain(&self, domain: &str) -> bool;

    /// Returns the TLS identity of a trunk that [`crate::Streams::set_trunks`] does not list.
    fn tls_peer(&self, trunk: TrunkKey) -> Option<TlsPeer>;

    /// Returns whether such a trunk has pinned the certificate with this fingerprint.
    fn is_pinned(&self, fingerprint: &[u8; 32]) -> bool;

    /// Returns a number that differs between two views if one of those identities does.
    fn tls_changes(&self) -> u64;
}
