//! A UDP DNS server that serves records set by the test and logs the queries.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, NAPTR, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio_util::task::AbortOnDropHandle;

/// A running DNS server, stopped on drop.
#[derive(Debug)]
pub struct NameServer {
    address: SocketAddr,
    zone: Arc<Mutex<Zone>>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct Zone {
    records: BTreeMap<(String, RecordType), Vec<RData>>,
    ttl: u32,
    silent: bool,
    queries: Vec<String>,
}

impl NameServer {
    /// Starts a server with no records. All records get a TTL of `ttl_s` seconds.
    pub async fn start(address: SocketAddr, ttl_s: u32) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        let address = socket.local_addr()?;
        let zone = Arc::new(Mutex::new(Zone { ttl: ttl_s, ..Zone::default() }));
        let serve = serve(socket, Arc::clone(&zone));
        let task = tokio_util::task::TaskTracker::new().spawn(serve);
        Ok(Self { address, zone, _task: AbortOnDropHandle::new(task) })
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Replaces the A and AAAA records of `name`.
    pub fn host(&self, name: &str, addresses: &[IpAddr]) {
        let mut v4 = Vec::new();
        let mut v6 = Vec::new();
        for address in addresses {
            match address {
                IpAddr::V4(ip) => v4.push(RData::A(A(*ip))),
                IpAddr::V6(ip) => v6.push(RData::AAAA(AAAA(*ip))),
            }
        }
        self.set(name, RecordType::A, v4);
        self.set(name, RecordType::AAAA, v6);
    }

    /// Replaces the SRV records of `name`. Each is priority, weight, port and host.
    pub fn srv(&self, name: &str, servers: &[(u16, u16, u16, &str)]) {
        let record = |(priority, weight, port, host): &(u16, u16, u16, &str)| {
            RData::SRV(SRV::new(*priority, *weight, *port, to_name(host)))
        };
        self.set(name, RecordType::SRV, servers.iter().map(record).collect());
    }

    /// Replaces the NAPTR records of `name`. Each is order, preference, service and replacement.
    pub fn naptr(&self, name: &str, offers: &[(u16, u16, &str, &str)]) {
        let record = |(order, preference, services, replacement): &(u16, u16, &str, &str)| {
            let flags = b"s".as_slice().into();
            let services = services.as_bytes().into();
            let replacement = to_name(replacement);
            let order = *order;
            let preference = *preference;
            RData::NAPTR(NAPTR::new(
                order,
                preference,
                flags,
                services,
                Box::default(),
                replacement,
            ))
        };
        self.set(name, RecordType::NAPTR, offers.iter().map(record).collect());
    }

    /// Sets whether the server drops all queries.
    pub fn drop_queries(&self, silent: bool) {
        self.zone.lock().silent = silent;
    }

    /// Returns the queries received so far, such as `SRV _sip._udp.example.com`.
    #[must_use]
    pub fn queries(&self) -> Vec<String> {
        self.zone.lock().queries.clone()
    }

    fn set(&self, name: &str, kind: RecordType, records: Vec<RData>) {
        self.zone.lock().records.insert((name.to_ascii_lowercase(), kind), records);
    }
}

async fn serve(socket: UdpSocket, zone: Arc<Mutex<Zone>>) {
    let mut buffer = vec![0; 4_096];
    loop {
        let Ok((length, peer)) = socket.recv_from(&mut buffer).await else { continue };
        let Some(query) = buffer.get(..length).and_then(|bytes| Message::from_vec(bytes).ok())
        else {
            continue;
        };
        let answer = zone.lock().answer(&query).and_then(|answer| answer.to_vec().ok());
        if let Some(answer) = answer {
            let _sent = socket.send_to(&answer, peer).await;
        }
    }
}

impl Zone {
    fn answer(&mut self, query: &Message) -> Option<Message> {
        let question = query.queries.first()?;
        let name = question.name().to_ascii().to_ascii_lowercase();
        let name = name.trim_suffix('.').to_owned();
        self.queries.push(format!("{} {name}", question.query_type()));
        if self.silent {
            return None;
        }
        let mut answer = Message::response(query.metadata.id, OpCode::Query);
        answer.metadata.recursion_desired = query.metadata.recursion_desired;
        answer.metadata.recursion_available = true;
        answer.add_query(question.clone());
        let exists = self.records.keys().any(|(known, _)| *known == name);
        let records = self.records.get(&(name, question.query_type()));
        for data in records.into_iter().flatten() {
            let record = Record::from_rdata(question.name().clone(), self.ttl, data.clone());
            answer.add_answer(record);
        }
        if answer.answers.is_empty() {
            let code = if exists { ResponseCode::NoError } else { ResponseCode::NXDomain };
            answer.metadata.response_code = code;
            let ttl = i32::try_from(self.ttl).unwrap_or(i32::MAX);
            let soa =
                SOA::new(to_name("ns.test"), to_name("root.test"), 1, ttl, ttl, ttl, self.ttl);
            answer.add_authority(Record::from_rdata(to_name("test"), self.ttl, RData::SOA(soa)));
        }
        Some(answer)
    }
}

/// Parses a domain name. The empty string is the root.
fn to_name(text: &str) -> Name {
    Name::from_ascii(format!("{text}.")).unwrap_or_default()
}
