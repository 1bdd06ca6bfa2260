//! Resolves a URI to addresses (RFC 3263 section 4).

use std::net::IpAddr;

use holdline_model::Transport;

use super::{
    DnsAnswer, DnsKnowledge, DnsQuestion, DnsRecordKind, KnownAnswer, LocateRequest, LocatedServer,
    Location, Naptr, Srv,
};

/// The transports and address families that this node can use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocateMeans {
    /// The transports, in our order of preference.
    pub transports: Vec<Transport>,
    /// Whether the node has an IPv4 address.
    pub v4: bool,
    /// Whether the node has an IPv6 address.
    pub v6: bool,
}

/// The progress of a resolution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocateStep {
    /// These queries are needed, and may be sent concurrently. Never empty.
    Ask(Vec<DnsQuestion>),
    /// Resolution has succeeded or failed.
    Done(Result<Location, LocateError>),
}

/// The reason why a host does not resolve. `request` is the host, and `query` is a DNS record type
/// and name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocateError {
    /// The node does not support the required transport.
    #[error("{request} is to be reached over {transport}, for which this node has no listener")]
    NoTransport {
        request: String,
        transport: Transport,
    },
    /// A `sips:` URI specifies an insecure transport.
    #[error("{request} has to be reached securely, which {transport} is not")]
    NotSecure {
        request: String,
        transport: Transport,
    },
    /// The SRV record's target is `.`, which means that the service is not offered.
    #[error("{query} indicates that the service is not offered (its target is \".\")")]
    NotOffered {
        question: String,
    },
    /// None of the queried records exists.
    #[error("{request}: there is no {}", questions.join(", "))]
    Nothing {
        request: String,
        /// The queries that found no records, in order.
        questions: Vec<String>,
    },
    /// The host has no address in a family that the node can use.
    #[error("{request}: {question} has only addresses of a kind that no listener of this node has")]
    NoFamily {
        request: String,
        question: String,
    },
    /// A query timed out or the server returned an error.
    #[error("{request}: {question} cannot be asked: {reason}")]
    Failed {
        request: String,
        question: String,
        reason: String,
    },
}

/// Resolves `request` as far as the cached responses allow.
pub fn locate(request: &LocateRequest, means: &LocateMeans, known: &impl DnsKnowledge) -> LocateStep {
    let mut walk =
        LocateWalk { request, means, known, missing: Vec::new(), nothing: Vec::new(), failed: None };
    let found = walk.find();
    if !walk.missing.is_empty() {
        return LocateStep::Ask(walk.missing);
    }
    LocateStep::Done(match found {
        Ok(groups) if groups.is_empty() => Err(walk.why_not()),
        Ok(groups) => Ok(Location { groups }),
        Err(error) => Err(error),
    })
}

struct LocateWalk<'a, K> {
    request: &'a LocateRequest,
    means: &'a LocateMeans,
    known: &'a K,
    missing: Vec<DnsQuestion>,
    nothing: Vec<String>,
    failed: Option<LocateError>,
}

type Groups = Vec<Vec<LocatedServer>>;

impl<K: DnsKnowledge> LocateWalk<'_, K> {
    fn find(&mut self) -> Result<Groups, LocateError> {
        if let Some(ip) = self.request.ip() {
            let transport = self.by_rule()?;
            let port = self.request.port.unwrap_or(transport.default_port());
            return Ok(Location::at(transport, (ip.to_canonical(), port).into()).groups);
        }
        if let Some(port) = self.request.port {
            let transport = self.by_rule()?;
            return self.single(transport, port);
        }
        if self.request.transport.is_some() {
            let transport = self.by_rule()?;
            return match self.servers(transport, &srv_name(transport, &self.request.host))? {
                Some(groups) => Ok(groups),
                None => self.single(transport, transport.default_port()),
            };
        }
        self.by_naptr()
    }

    /// Returns the explicit transport, or by default UDP for `sip:` and TLS for `sips:` (section
    /// 4.1).
    fn by_rule(&self) -> Result<Transport, LocateError> {
        let request = || self.request.to_string();
        let default = if self.request.secure { Transport::Tls } else { Transport::Udp };
        let transport = self.request.transport.unwrap_or(default);
        if self.request.secure && !transport.is_secure() {
            return Err(LocateError::NotSecure { request: request(), transport });
        }
        if self.means.transports.contains(&transport) {
            Ok(transport)
        } else {
            Err(LocateError::NoTransport { request: request(), transport })
        }
    }

    /// Selects transports by the domain's NAPTR records, falling back to SRV and then to address
    /// records (section 4.1).
    fn by_naptr(&mut self) -> Result<Groups, LocateError> {
        let question = DnsQuestion::new(DnsRecordKind::Naptr, &self.request.host);
        let offered = match self.answer(&question)? {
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
                let transport = self.by_rule()?;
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
            if !allowed || !self.means.transports.contains(&transport) {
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
        let ours = self.means.transports.iter().copied();
        ours.filter(|ours| dialled.contains(ours) && (!self.request.secure || ours.is_secure()))
            .collect()
    }

    /// Returns the servers of one SRV name grouped by priority, or `None` if there are no records.
    fn servers(&mut self, transport: Transport, name: &str) -> Result<Option<Groups>, LocateError> {
        let question = DnsQuestion::new(DnsRecordKind::Srv, name);
        let Some(DnsAnswer::Srv(mut records)) = self.answer(&question)? else { return Ok(None) };
        if let [Srv { target, .. }] = records.as_slice()
            && target.is_empty()
        {
            return Err(LocateError::NotOffered { question: question.to_string() });
        }
        records.sort_by(|a, b| {
            let key = |srv: &Srv| (srv.priority, srv.target.clone(), srv.port);
            key(a).cmp(&key(b))
        });
        records.truncate(MAX_SERVERS);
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
        let question = DnsQuestion::new(DnsRecordKind::Host, host);
        let all = match self.answer(&question) {
            Ok(Some(DnsAnswer::Host(all))) => all,
            Ok(Some(DnsAnswer::Naptr(_) | DnsAnswer::Srv(_)) | None) => return Ok(Vec::new()),
            Err(error) if host == self.request.host => return Err(error),
            Err(error) => {
                self.failed.get_or_insert(error);
                return Ok(Vec::new());
            }
        };
        let mut usable: Vec<IpAddr> = all.iter().map(IpAddr::to_canonical).collect();
        usable.retain(|ip| if ip.is_ipv4() { self.means.v4 } else { self.means.v6 });
        usable.sort_unstable();
        usable.dedup();
        usable.truncate(MAX_ADDRESSES);
        if usable.is_empty() && !all.is_empty() {
            let (request, question) = (self.request.to_string(), question.to_string());
            self.failed.get_or_insert(LocateError::NoFamily { request, question });
        }
        Ok(usable)
    }

    /// Returns the cached records for `query`, or `None` if there are none or the query must still
    /// be sent.
    fn answer(&mut self, question: &DnsQuestion) -> Result<Option<DnsAnswer>, LocateError> {
        match self.known.known(question) {
            KnownAnswer::Answer(answer) => Ok(Some(answer)),
            KnownAnswer::Nothing => {
                self.nothing.push(question.to_string());
                Ok(None)
            }
            KnownAnswer::Failed(reason) => {
                let (request, question) = (self.request.to_string(), question.to_string());
                Err(LocateError::Failed { request, question, reason })
            }
            KnownAnswer::Unknown => {
                if !self.missing.contains(question) {
                    self.missing.push(question.clone());
                }
                Ok(None)
            }
        }
    }

    fn why_not(self) -> LocateError {
        let (request, questions) = (self.request.to_string(), self.nothing);
        self.failed.unwrap_or(LocateError::Nothing { request, questions })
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

/// The maximum number of SRV records used per name.
const MAX_SERVERS: usize = 16;

/// The maximum number of addresses used per host.
const MAX_ADDRESSES: usize = 8;
