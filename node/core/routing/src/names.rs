//! Cached DNS results. The call engine reads them, and never queries or waits for a name server.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use holdline_sip::locate::{LocateRequest, Location};

/// A read-only view of resolved host names.
pub trait Names: fmt::Debug + Send + Sync {
    /// Returns the last result for a host, or `None` if it is unresolved or has no addresses.
    fn location(&self, host: &LocateRequest) -> Option<Arc<Location>>;

    /// Returns the host names of trunks whose [`Names::location`] has `ip`, which is canonical, in the
    /// order in which they got it. Other hosts may be included. This is called for each message, and must not scan all names.
    fn hosts_at(&self, ip: IpAddr) -> Vec<LocateRequest>;

    /// Returns `false` if a lookup would add to what [`Names::location`] knows.
    fn is_fresh(&self, _host: &LocateRequest) -> bool {
        true
    }
}

/// Resolves no names.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoNames;

impl Names for NoNames {
    fn location(&self, _host: &LocateRequest) -> Option<Arc<Location>> {
        None
    }

    fn hosts_at(&self, _ip: IpAddr) -> Vec<LocateRequest> {
        Vec::new()
    }
}
