//! A DNS client built on hickory. Its own cache is disabled, because [`super::Locator`] caches
//! responses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{
    ConnectionConfig, LookupIpStrategy, NameServerConfig, ResolverConfig,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError as HickoryError, NetError};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use holdline_sip::locate::{DnsAnswer, DnsQuery, DnsRecordKind, DnsReply, Naptr, Srv};

use super::Resolver;

/// The name servers to query, with timeout and retry settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsOptions {
    /// The name servers. If empty, those in `/etc/resolv.conf` are used.
    pub servers: Vec<SocketAddr>,
    /// The timeout for one attempt.
    pub timeout: Duration,
    /// The number of retries after a failed attempt.
    pub attempts: usize,
}

impl Default for DnsOptions {
    fn default() -> Self {
        Self { servers: Vec::new(), timeout: Duration::from_secs(2), attempts: 1 }
    }
}

/// The DNS client could not be created.
#[derive(Debug, thiserror::Error)]
#[error("cannot set up the DNS client: {reason}; list the name servers in dns.servers")]
pub struct DnsError {
    reason: String,
}

/// A [`Resolver`] that queries real name servers.
#[derive(Clone)]
pub struct NameServers {
    resolver: TokioResolver,
}

impl std::fmt::Debug for NameServers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NameServers").finish_non_exhaustive()
    }
}

impl NameServers {
    /// Creates the client without sending a query. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the system's resolver configuration cannot be read.
    pub fn new(options: &DnsOptions) -> Result<Self, DnsError> {
        let failed = |error: NetError| DnsError { reason: error.to_string() };
        let provider = TokioRuntimeProvider::default();
        let mut builder = if options.servers.is_empty() {
            TokioResolver::builder(provider).map_err(failed)?
        } else {
            let servers = options.servers.iter().map(|server| {
                let mut connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()];
                for connection in &mut connections {
                    connection.port = server.port();
                }
                NameServerConfig::new(server.ip(), true, connections.into())
            });
            let config = ResolverConfig::from_name_servers(servers.collect());
            TokioResolver::builder_with_config(config, provider)
        };
        let opts = builder.options_mut();
        opts.cache_size = 0;
        opts.timeout = options.timeout;
        opts.attempts = options.attempts;
        opts.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        opts.try_tcp_on_error = true;
        Ok(Self { resolver: builder.build().map_err(failed)? })
    }

    async fn hosts(&self, name: Name) -> Result<DnsReply, NetError> {
        let found = self.resolver.lookup_ip(name).await?;
        let records = found.as_lookup().answers();
        let addresses: Vec<IpAddr> = found.iter().collect();
        Ok(reply(records, DnsAnswer::Host(addresses.clone()), addresses.is_empty()))
    }

    async fn naptrs(&self, name: Name) -> Result<DnsReply, NetError> {
        let found = self.resolver.lookup(name, RecordType::NAPTR).await?;
        let all = found.answers().iter().filter_map(|record| match &record.data {
            RData::NAPTR(naptr) => Some(Naptr {
                order: naptr.order,
                preference: naptr.preference,
                flags: text(&naptr.flags),
                services: text(&naptr.services),
                replacement: normalize(&naptr.replacement),
            }),
            _ => None,
        });
        let all: Vec<Naptr> = all.collect();
        let is_empty = all.is_empty();
        Ok(reply(found.answers(), DnsAnswer::Naptr(all), is_empty))
    }

    async fn srvs(&self, name: Name) -> Result<DnsReply, NetError> {
        let found = self.resolver.lookup(name, RecordType::SRV).await?;
        let all = found.answers().iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => Some(Srv {
                priority: srv.priority,
                weight: srv.weight,
                port: srv.port,
                target: normalize(&srv.target),
            }),
            _ => None,
        });
        let all: Vec<Srv> = all.collect();
        let is_empty = all.is_empty();
        Ok(reply(found.answers(), DnsAnswer::Srv(all), is_empty))
    }
}

#[async_trait]
impl Resolver for NameServers {
    async fn query(&self, query: &DnsQuery) -> DnsReply {
        // The trailing dot makes the name fully qualified, which disables the system's search
        // domains.
        let name = match Name::from_ascii(format!("{}.", query.name)) {
            Ok(name) => name,
            Err(error) => return DnsReply::Failed { reason: error.to_string() },
        };
        let result = match query.kind {
            DnsRecordKind::Host => self.hosts(name).await,
            DnsRecordKind::Naptr => self.naptrs(name).await,
            DnsRecordKind::Srv => self.srvs(name).await,
        };
        result.unwrap_or_else(|error| match error {
            NetError::Dns(HickoryError::NoRecordsFound(none)) => {
                let ttl = none.negative_ttl.map(|seconds| Duration::from_secs(seconds.into()));
                DnsReply::NoRecords { ttl }
            }
            error => DnsReply::Failed { reason: error.to_string() },
        })
    }
}

fn reply(records: &[Record], answer: DnsAnswer, is_empty: bool) -> DnsReply {
    if is_empty {
        return DnsReply::NoRecords { ttl: None };
    }
    let ttl = records.iter().map(|record| record.ttl).min().unwrap_or(0);
    DnsReply::Answer { answer, ttl: Duration::from_secs(ttl.into()) }
}

/// Returns the name in lower case without the trailing dot. The root becomes an empty string.
fn normalize(name: &Name) -> String {
    let name = name.to_ascii();
    name.trim_suffix('.').to_ascii_lowercase()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_responses_cause_no_panic() {
        // An SRV and a NAPTR record, whose names point to that of the question.
        let response = b"\0\x01\x81\x80\0\x01\0\x02\0\0\0\0\x01a\x04test\0\0\x21\0\x01\
            \xc0\x0c\0\x21\0\x01\0\0\0\x3c\0\x08\0\x01\0\x02\x13\xc4\xc0\x0c\
            \xc0\x0c\0\x23\0\x01\0\0\0\x3c\0\x11\0\x01\0\x02\x01S\x07SIP+D2U\0\xc0\x0c";
        holdline_fuzz::bytes(&[response], 2_000, |bytes| {
            let Ok(message) = hickory_proto::op::Message::from_vec(bytes) else { return false };
            for record in &message.answers {
                match &record.data {
                    RData::SRV(srv) => _ = normalize(&srv.target),
                    RData::NAPTR(naptr) => {
                        _ = (normalize(&naptr.replacement), text(&naptr.services))
                    }
                    _ => {}
                }
            }
            true
        });
    }
}
