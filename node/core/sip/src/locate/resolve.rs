//! Resolves a URI to addresses (RFC 3263 section 4).

use std::net::IpAddr;

use holdline_types::Transport;

use super::{
    CacheLookup, DnsAnswer, DnsQuery, DnsRecordKind, DnsView, LocateRequest, LocatedServer,
    Location, Naptr, Srv,
};

/// The transports and address families that this node can use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocateCapabilities {
    /// The transports, in our order of preference.
    pub transports: Vec<Transport>,
    /// Whether the node has an IPv4 address.
    pub v4: bool,
    /// Whether the node has an IPv6 address.
    pub v6: bool,
}

/// How many records of a name are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocateLimits {
    /// SRV records per name.
    servers: usize,
    /// Addresses per host.
    addresses: usize,
}

impl LocateLimits {
    /// For a name that a peer or a tenant has chosen.
    pub const PEER: Self = Self { servers: 16, addresses: 8 };
    /// For a name in the operator's configuration, which may stand for a server farm.
    pub const FARM: Self = Self { servers: 1_000, addresses: 1_000 };
}

/// The progress of a resolution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocateStep {
    /// These queries are needed, and may be sent concurrently. Never empty.
    Query(Vec<DnsQuery>),
    /// Resolution has succeeded or failed.
    Done(Result<Location, LocateError>),
}

/// The reason why a host does not resolve. `request` is the host, and `query` is a DNS record type
/// and name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocateError {
    /// The node does not support the required transport.
    #[error("{request} requires {transport}, but this node has no listener for it")]
    NoTransport { request: String, transport: Transport },
    /// A `sips:` URI specifies an insecure transport.
    #[error("{request} requires a secure transport, but specifies {transport}")]
    NotSecure { request: String, transport: Transport },
    /// The SRV record's target is `.`, which means that the service is not offered.
    #[error("{query} indicates that the service is not offered (its target is \".\")")]
    NotOffered { query: String },
    /// None of the queried records exists.
    #[error("{request}: no DNS records found (queried {})", queries.join(", "))]
    NoRecords {
        request: String,
        /// The queries that found no records, in order.
        queries: Vec<String>,
    },
    /// The host has no address in a family that the node can use.
    #[error("{request}: {query} has no address in an IP family that this node listens on")]
    NoFamily { request: String, query: String },
    /// A query timed out or the server returned an error.
    #[error("{request}: cannot resolve {query}: {reason}")]
    Failed { request: String, query: String, reason: String },
}

/// Resolves `request` as far as the cached responses allow.
pub fn locate(
    request: &LocateRequest,
    capabilities: &LocateCapabilities,
    limits: LocateLimits,
    cached: &impl DnsView,
) -> LocateStep {
    let mut resolution = Resolution {
        request,
        capabilities,
        limits,
        cached,
        missing: Vec::new(),
        not_found: Vec::new(),
        failed: None,
    };
    let found = resolution.find();
    if !resolution.missing.is_empty() {
        return LocateStep::Query(resolution.missing);
    }
    LocateStep::Done(match found {
        Ok(groups) if groups.is_empty() => Err(resolution.into_error()),
        Ok(groups) => Ok(Location { groups }),
        Err(error) => Err(error),
    })
}

struct Resolution<'a, K> {
    request: &'a LocateRequest,
    capabilities: &'a LocateCapabilities,
    limits: LocateLimits,
    cached: &'a K,
    missing: Vec<DnsQuery>,
    not_found: Vec<String>,
    failed: Option<LocateError>,
}

type Groups = Vec<Vec<LocatedServer>>;

impl<K: DnsView> Resolution<'_, K> {
    fn find(&mut self) -> Result<Groups, LocateError> {
        if let Some(ip) = self.request.ip() {
            let transport = self.default_transport()?;
            let port = self.request.port.unwrap_or(transport.default_port());
            return Ok(Location::at(transport, (ip.to_canonical(), port).into()).groups);
        }
        if let Some(port) = self.request.port {
            let transport = self.default_transport()?;
            return self.single(transport, port);
        }
        if self.request.transport.is_some() {
            let transport = self.default_transport()?;
            return match self.servers(transport, &srv_name(transport, &self.request.host))? {
                Some(groups) => Ok(groups),
                None => self.single(transport, transport.default_port()),
            };
        }
        self.by_naptr()
    }

    /// Returns the explicit transport, or by default UDP for `sip:` and TLS for `sips:` (section
    /// 4.1).
    fn default_transport(&self) -> Result<Transport, LocateError> {
        let request = || self.request.to_string();
        let default = if self.request.secure { Transport::Tls } else { Transport::Udp };
        let transport = self.request.transport.unwrap_or(default);
        if self.request.secure && !transport.is_secure() {
            return Err(LocateError::NotSecure { request: request(), transport });
        }
        if self.capabilities.transports.contains(&transport) {
            Ok(transport)
        } else {
            Err(LocateError::NoTransport { request: request(), transport })
        }
    }

    /// Selects transports by the domain's NAPTR records, falling back to SRV and then to address
    /// records (section 4.1).
    fn by_naptr(&mut self) -> Result<Groups, LocateError> {
        let query = DnsQuery::new(DnsRecordKind::Naptr, &self.request.host);
        let offered = match self.answer(&query)? {
            Some(DnsAnswer::Naptr(records)) => self.usable(records),
            Some(DnsAnswer::Srv(_) | DnsAnswer::Host(_)) | None => Vec::new(),
        };
        if !self.missing.is_empty() {
            return Ok(Vec::new());
        }
        if !offered.is_empty() {
            return Ok(self.all_servers(offered)?.unwrap_or_default());
        }
        let host = &self.request.host;
        let named = self.transports().into_iter().map(|each| (each, srv_name(each, host)));
        match self.all_servers(named.collect())? {
            Some(groups) => Ok(groups),
            None if !self.missing.is_empty() => Ok(Groups::new()),
            None => {
                let transport = self.default_transport()?;
                self.single(transport, transport.default_port())
            }
        }
    }

    /// Returns the servers of several SRV names in order, or `None` if none of the names exists. A
    /// transport that is not offered is skipped.
    fn all_servers(
        &mut self,
        names: Vec<(Transport, String)>,
    ) -> Result<Option<Groups>, LocateError> {
        let mut all = None;
        for (transport, name) in names {
            match self.servers(transport, &name) {
                Ok(Some(groups)) => all.get_or_insert_with(Groups::new).extend(groups),
                Ok(None) => {}
                Err(error @ LocateError::NotOffered { .. }) => {
                    all.get_or_insert_with(Groups::new);
                    self.failed.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(all)
    }

    /// Returns the usable NAPTR records with the lowest order, sorted by preference (RFC 3403
    /// section 4.1).
    fn usable(&self, mut records: Vec<Naptr>) -> Vec<(Transport, String)> {
        records.sort_by_key(|record| (record.order, record.preference));
        let mut order = None;
        let mut usable = Vec::new();
        for record in records {
            let Some(transport) = service(&record) else { continue };
            let allowed = !self.request.secure || transport.is_secure();
            if !allowed || !self.capabilities.transports.contains(&transport) {
                continue;
            }
            if *order.get_or_insert(record.order) != record.order {
                break;
            }
            usable.push((transport, record.replacement));
        }
        usable
    }

    /// Returns the eligible outbound transports, in our order of preference.
    fn transports(&self) -> Vec<Transport> {
        let dialled = [Transport::Udp, Transport::Tcp, Transport::Tls];
        let ours = self.capabilities.transports.iter().copied();
        ours.filter(|ours| dialled.contains(ours) && (!self.request.secure || ours.is_secure()))
            .collect()
    }

    /// Returns the servers of one SRV name grouped by priority, or `None` if there are no records.
    fn servers(&mut self, transport: Transport, name: &str) -> Result<Option<Groups>, LocateError> {
        let query = DnsQuery::new(DnsRecordKind::Srv, name);
        let Some(DnsAnswer::Srv(mut records)) = self.answer(&query)? else { return Ok(None) };
        if let [Srv { target, .. }] = records.as_slice()
            && target.is_empty()
        {
            return Err(LocateError::NotOffered { query: query.to_string() });
        }
        records.sort_by(|a, b| {
            let key = |srv: &Srv| (srv.priority, srv.target.clone(), srv.port);
            key(a).cmp(&key(b))
        });
        records.truncate(self.limits.servers);
        let mut groups = Groups::new();
        let mut priority = None;
        for Srv { priority: of, weight, port, target } in records {
            if target.is_empty() {
                continue;
            }
            let addresses = self.addresses(&target)?;
            if addresses.is_empty() {
                continue;
            }
            if priority.replace(of) != Some(of) {
                groups.push(Vec::new());
            }
            let server = LocatedServer { name: target, transport, port, weight, addresses };
            if let Some(group) = groups.last_mut() {
                group.push(server);
            }
        }
        Ok(Some(groups))
    }

    /// Returns the host itself as the only server.
    fn single(&mut self, transport: Transport, port: u16) -> Result<Groups, LocateError> {
        let addresses = self.addresses(&self.request.host)?;
        if addresses.is_empty() {
            return Ok(Groups::new());
        }
        let name = self.request.host.clone();
        Ok(vec![vec![LocatedServer { name, transport, port, weight: 0, addresses }]])
    }

    /// Returns the usable addresses of a host, IPv4 first. A failed query for an SRV target yields
    /// no addresses instead of an error, so that the other targets are still used.
    fn addresses(&mut self, host: &str) -> Result<Vec<IpAddr>, LocateError> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![ip]);
        }
        let query = DnsQuery::new(DnsRecordKind::Host, host);
        let all = match self.answer(&query) {
            Ok(Some(DnsAnswer::Host(all))) => all,
            Ok(Some(DnsAnswer::Naptr(_) | DnsAnswer::Srv(_)) | None) => return Ok(Vec::new()),
            Err(error) if host == self.request.host => return Err(error),
            Err(error) => {
                self.failed.get_or_insert(error);
                return Ok(Vec::new());
            }
        };
        let mut usable: Vec<IpAddr> = all.iter().map(IpAddr::to_canonical).collect();
        usable.retain(|ip| if ip.is_ipv4() { self.capabilities.v4 } else { self.capabilities.v6 });
        usable.sort_unstable();
        usable.dedup();
        usable.truncate(self.limits.addresses);
        if usable.is_empty() && !all.is_empty() {
            let request = self.request.to_string();
            let query = query.to_string();
            self.failed.get_or_insert(LocateError::NoFamily { request, query });
        }
        Ok(usable)
    }

    /// Returns the cached records for `query`, or `None` if there are none or the query must still
    /// be sent.
    fn answer(&mut self, query: &DnsQuery) -> Result<Option<DnsAnswer>, LocateError> {
        match self.cached.lookup(query) {
            CacheLookup::Answer(answer) => Ok(Some(answer)),
            CacheLookup::NoRecords => {
                self.not_found.push(query.to_string());
                Ok(None)
            }
            CacheLookup::Failed(reason) => {
                let request = self.request.to_string();
                let query = query.to_string();
                Err(LocateError::Failed { request, query, reason })
            }
            CacheLookup::Unknown => {
                if !self.missing.contains(query) {
                    self.missing.push(query.clone());
                }
                Ok(None)
            }
        }
    }

    fn into_error(self) -> LocateError {
        let request = self.request.to_string();
        let queries = self.not_found;
        self.failed.unwrap_or(LocateError::NoRecords { request, queries })
    }
}

/// Returns the transport of a NAPTR record, if it offers SIP over UDP, TCP or TLS (RFC 3263 section
/// 4.1).
fn service(record: &Naptr) -> Option<Transport> {
    if !record.flags.eq_ignore_ascii_case("s") {
        return None;
    }
    match record.services.to_ascii_uppercase().as_str() {
        "SIP+D2U" => Some(Transport::Udp),
        "SIP+D2T" => Some(Transport::Tcp),
        "SIPS+D2T" => Some(Transport::Tls),
        _ => None,
    }
}

/// Returns the default SRV name for a transport and domain.
fn srv_name(transport: Transport, host: &str) -> String {
    let prefix = match transport {
        Transport::Udp => "_sip._udp",
        Transport::Tcp => "_sip._tcp",
        Transport::Tls => "_sips._tcp",
        // These names are not registered, and the node never opens WebSockets.
        Transport::Ws => "_sip._ws",
        Transport::Wss => "_sips._ws",
    };
    format!("{prefix}.{host}")
}
