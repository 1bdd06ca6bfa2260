//! Where a SIP URI leads: transport, address and port by DNS (RFC 3263, with RFC 2782 for SRV and
//! RFC 3403 for NAPTR). PURE.
//!
//! Nothing here asks a name server. [`locate`] looks at what is known and says what has to be asked
//! next; whoever asks puts the answers into a [`DnsCache`] and calls it again. What it finds is a
//! [`Location`], from which [`Location::draw`] makes the order of trying for one call.
//!
//! | file | what |
//! |---|---|
//! | `request` | what is looked for: host, port, transport, security |
//! | `record` | questions and the answers to them |
//! | `resolve` | the way from one to the other |
//! | `location` | what is found; the order by priority and weight |
//! | `cache` | what is known, for how long, and what is served when no server answers |

mod request;
mod cache;
mod location;
mod record;
mod resolve;

#[cfg(test)]
mod tests;

pub use request::{InvalidHost, LocateRequest};
pub use cache::{CacheOptions, DnsCache, DnsReply};
pub use location::{LocatedServer, Location, ServerAddress};
pub use record::{DnsAnswer, DnsView, DnsQuery, DnsRecordKind, CacheLookup, Naptr, Srv};
pub use resolve::{LocateError, LocateCapabilities, LocateStep, locate};
