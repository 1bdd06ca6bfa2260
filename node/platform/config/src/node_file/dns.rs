//! `[dns]`: the resolver and its cache.

use holdline_transport::dns::{DnsOptions, LocatorOptions};

use crate::reader::{Table, keys, ty};

/// The `[dns]` section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsConfig {
    pub servers: DnsOptions,
    pub locator: LocatorOptions,
}

pub(super) fn read(table: &Table<'_>) -> Option<DnsConfig> {
    let DnsConfig { servers: mut resolver, mut locator } = DnsConfig::default();
    keys! { table:
        /// The name servers, also for the host names of nodes. The port defaults to 53.
        servers: ty::list(ty::address_with_default(53)), defaults_to("from `/etc/resolv.conf`");
        /// The timeout for one attempt.
        timeout_ms: ty::timeout() => resolver.timeout;
        /// The number of retries after a failed attempt.
        retries: ty::int(0..=5) => resolver.attempts;
        /// Shorter TTLs are raised to this value.
        min_ttl_ms: ty::millis(1..=3_600_000) => locator.cache.min_ttl;
    }
    // A lookup may use the first attempt, all retries, and one more timeout as a margin.
    locator.timeout = resolver.timeout * (resolver.attempts as u32 + 2);
    resolver.servers = servers.unwrap_or_default();
    Some(DnsConfig { servers: resolver, locator })
}
