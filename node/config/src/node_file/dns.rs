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
    let cache = &mut locator.cache;
    keys! { table:
        /// The name servers, also for the host names of nodes. The port defaults to 53.
        servers: ty::list(ty::address_with_default(53)), defaults_to("from `/etc/resolv.conf`");
        /// The timeout for one attempt.
        timeout_ms: ty::timeout() => resolver.timeout;
        /// The number of retries after a failed attempt.
        retries: ty::int(0..=5) => resolver.attempts;
        /// Shorter TTLs are raised to this value.
        min_ttl_ms: ty::timeout() => cache.min_ttl;
        /// Longer TTLs are lowered to this value.
        max_ttl_ms: ty::timeout() => cache.max_ttl;
        /// The minimum time for which a negative response is cached.
        min_negative_ttl_ms: ty::timeout() => cache.min_negative_ttl;
        /// The maximum time for which a negative response is cached.
        max_negative_ttl_ms: ty::timeout() => cache.max_negative_ttl;
        /// How long an expired record is still used while no name server responds.
        serve_stale_ms: ty::timeout() => cache.stale;
        /// The delay before a failed lookup is repeated.
        retry_interval_ms: ty::timeout() => cache.retry;
        /// The maximum number of cached lookups.
        cache_size: ty::int(64..=65_536) => cache.capacity;
    }
    table.ordered(("min_ttl_ms", cache.min_ttl), ("max_ttl_ms", cache.max_ttl));
    table.ordered(
        ("min_negative_ttl_ms", cache.min_negative_ttl),
        ("max_negative_ttl_ms", cache.max_negative_ttl),
    );
    locator.capacity = cache.capacity;
    // A lookup may use the first attempt, all retries, and one more timeout as a margin.
    locator.timeout = resolver.timeout * (resolver.attempts as u32 + 2);
    resolver.servers = servers.unwrap_or_default();
    Some(DnsConfig { servers: resolver, locator })
}
