//! DNS queries and records.

use std::fmt;
use std::net::IpAddr;

/// A DNS query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DnsQuery {
    pub kind: DnsRecordKind,
    /// The name, in lower case and without a trailing dot.
    pub name: String,
}

/// The record type of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DnsRecordKind {
    /// NAPTR: the transports that a domain supports.
    Naptr,
    /// SRV: the servers and their ports.
    Srv,
    /// A and AAAA together: the addresses of a host.
    Host,
}

/// The records in a DNS response. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsAnswer {
    Naptr(Vec<Naptr>),
    Srv(Vec<Srv>),
    /// A and AAAA records.
    Host(Vec<IpAddr>),
}

/// A NAPTR record (RFC 3403 section 4.1), without its regular expression: SIP uses none (RFC 3263
/// section 4.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naptr {
    /// Only the records with the lowest usable order are considered.
    pub order: u16,
    /// Among records with the same order, lower values are preferred.
    pub preference: u16,
    /// `s` means that the replacement names an SRV record.
    pub flags: String,
    /// The service, such as `SIP+D2T`.
    pub services: String,
    /// The next name to query.
    pub replacement: String,
}

/// An SRV record (RFC 2782).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Srv {
    /// Lower values are tried first.
    pub priority: u16,
    /// The relative share of traffic among records with the same priority.
    pub weight: u16,
    pub port: u16,
    /// The host name. Empty (`.` in the zone) if the service is not offered.
    pub target: String,
}

/// The result of looking up a query in the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheLookup {
    /// The records are cached.
    Answer(DnsAnswer),
    /// The name or the record type does not exist.
    NoRecords,
    /// The query failed recently, for the given reason.
    Failed(String),
    /// The query must be sent.
    Unknown,
}

/// A source of cached DNS responses.
pub trait DnsView {
    /// Looks up a query without sending it.
    fn lookup(&self, query: &DnsQuery) -> CacheLookup;
}

impl DnsQuery {
    /// Creates a query, normalizing `name`.
    #[must_use]
    pub fn new(kind: DnsRecordKind, name: &str) -> Self {
        Self { kind, name: name.trim_suffix('.').to_ascii_lowercase() }
    }
}

impl fmt::Display for DnsQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.as_str(), self.name)
    }
}

impl DnsRecordKind {
    /// Returns the record type's name, which is also its metric label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Naptr => "NAPTR",
            Self::Srv => "SRV",
            Self::Host => "A/AAAA",
        }
    }
}
