//! DNS resolution and caching.
//!
//! [`holdline_sip::locate`] implements the RFC 3263 logic without I/O. This module adds the DNS
//! client ([`Resolver`], implemented by [`NameServers`]) and the [`Locator`], which combines the
//! two.
//!
//! Invariants:
//! - Only [`Locator::find`] waits. [`Locator::last`] never does, so message handlers can call it.
//! - The number of pending queries and the size of the caches are bounded.

mod hickory;
mod host_table;
mod locator;

use std::fmt::Debug;

use async_trait::async_trait;
use holdline_sip::locate::{DnsQuery, DnsReply};

pub use hickory::{DnsError, DnsOptions, NameServers};
pub use host_table::HostTable;
pub use locator::{Locator, LocatorOptions};

/// A DNS client. Tests substitute their own implementation.
#[async_trait]
pub trait Resolver: Debug + Send + Sync {
    /// Sends one query. It needs no timeout of its own, because the [`Locator`] applies one.
    async fn query(&self, query: &DnsQuery) -> DnsReply;
}
