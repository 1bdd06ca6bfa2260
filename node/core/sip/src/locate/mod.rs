//! Locates SIP servers: resolves a URI to transports, addresses and ports (RFC 3263, with RFC 2782
//! for SRV and RFC 3403 for NAPTR).
//!
//! This module performs no I/O. [`locate`] reads cached records and returns the queries that are
//! still needed. The caller sends them, inserts the responses into a [`DnsCache`] and calls it
//! again. The result is a [`Location`], and [`Location::draw`] orders its addresses for one call.
//!
//! | Module | Contents |
//! |---|---|
//! | `request` | the host, port and transport to resolve |
//! | `record` | DNS queries and records |
//! | `resolve` | the RFC 3263 algorithm |
//! | `location` | the result, and ordering by priority and weight |
//! | `cache` | caching, including serving expired records while DNS is down |

mod cache;
mod location;
mod record;
mod request;
mod resolve;

#[cfg(test)]
mod tests;

pub use cache::{CacheOptions, DnsCache, DnsReply};
pub use location::{LocatedServer, Location, ServerAddress};
pub use record::{CacheLookup, DnsAnswer, DnsQuery, DnsRecordKind, DnsView, Naptr, Srv};
pub use request::{InvalidHost, LocateRequest};
pub use resolve::{LocateCapabilities, LocateError, LocateLimits, LocateStep, locate};
