//! Tests of RFC 3263 and RFC 2782 against an in-memory zone.

mod cache;
mod order;
mod resolve;

use std::collections::BTreeMap;

use holdline_types::Transport;

use super::{
    CacheLookup, DnsAnswer, DnsQuery, DnsRecordKind, DnsView, LocateCapabilities, LocateRequest,
    LocateStep, Naptr, Srv, locate,
};

/// An in-memory zone. Any record that is not listed does not exist.
#[derive(Default)]
struct Zone {
    records: BTreeMap<DnsQuery, CacheLookup>,
    /// The queries sent so far. Only their responses count as cached.
    queried: Vec<DnsQuery>,
}

impl DnsView for Zone {
    fn lookup(&self, query: &DnsQuery) -> CacheLookup {
        if !self.queried.contains(query) {
            return CacheLookup::Unknown;
        }
        self.records.get(query).cloned().unwrap_or(CacheLookup::NoRecords)
    }
}

impl Zone {
    fn naptr(mut self, name: &str, records: &[(u16, u16, &str, &str)]) -> Self {
        let records = records.iter().map(|(order, preference, services, replacement)| Naptr {
            order: *order,
            preference: *preference,
            flags: "s".to_owned(),
            services: (*services).to_owned(),
            replacement: (*replacement).to_owned(),
        });
        let answer = DnsAnswer::Naptr(records.collect());
        self.records.insert(DnsQuery::new(DnsRecordKind::Naptr, name), CacheLookup::Answer(answer));
        self
    }

    fn srv(mut self, name: &str, records: &[(u16, u16, u16, &str)]) -> Self {
        let records = records.iter().map(|(priority, weight, port, target)| Srv {
            priority: *priority,
            weight: *weight,
            port: *port,
            target: (*target).to_owned(),
        });
        let answer = DnsAnswer::Srv(records.collect());
        self.records.insert(DnsQuery::new(DnsRecordKind::Srv, name), CacheLookup::Answer(answer));
        self
    }

    fn host(mut self, name: &str, addresses: &[&str]) -> Self {
        let addresses = addresses.iter().map(|ip| ip.parse().unwrap());
        let answer = DnsAnswer::Host(addresses.collect());
        self.records.insert(DnsQuery::new(DnsRecordKind::Host, name), CacheLookup::Answer(answer));
        self
    }

    fn failing(mut self, kind: DnsRecordKind, name: &str) -> Self {
        let failed = CacheLookup::Failed("timed out".to_owned());
        self.records.insert(DnsQuery::new(kind, name), failed);
        self
    }

    /// Resolves `request` to completion. Returns the addresses in their stored order, or the error
    /// message.
    fn resolve(
        &mut self,
        request: &LocateRequest,
        capabilities: &LocateCapabilities,
    ) -> Result<Vec<String>, String> {
        for _ in 0..8 {
            match locate(request, capabilities, super::LocateLimits::PEER, self) {
                LocateStep::Query(queries) => {
                    assert!(!queries.is_empty());
                    for query in queries {
                        assert!(!self.queried.contains(&query), "{query} is queried twice");
                        self.queried.push(query);
                    }
                }
                LocateStep::Done(Ok(location)) => {
                    let target = |target: super::ServerAddress| {
                        format!("{} {}", target.transport.param(), target.address)
                    };
                    return Ok(location.addresses().map(target).collect());
                }
                LocateStep::Done(Err(error)) => return Err(error.to_string()),
            }
        }
        panic!("resolution does not terminate: {:?}", self.queried);
    }

    fn find(&mut self, uri: &str) -> Result<Vec<String>, String> {
        let uri = crate::message::Uri::parse(uri).unwrap();
        self.resolve(&LocateRequest::of(&uri).unwrap(), &all())
    }

    fn queries(&self) -> Vec<String> {
        self.queried.iter().map(ToString::to_string).collect()
    }
}

fn all() -> LocateCapabilities {
    let transports = vec![Transport::Udp, Transport::Tcp, Transport::Tls];
    LocateCapabilities { transports, v4: true, v6: true }
}

#[test]
fn a_farm_has_up_to_a_thousand_servers() {
    let ip = |index: u32| std::net::Ipv4Addr::from_bits(0x0a00_0001 + index).to_string();
    let ips: Vec<String> = (0..1_001).map(ip).collect();
    let names: Vec<String> = (0..1_001).map(|index| format!("s{index}.test")).collect();
    let records: Vec<_> = names.iter().map(|name| (0, 0, 5060, name.as_str())).collect();
    let all_ips: Vec<&str> = ips.iter().map(String::as_str).collect();
    let mut zone = Zone::default().host("a.test", &all_ips).srv("_sip._udp.srv.test", &records);
    for (name, ip) in names.iter().zip(all_ips) {
        zone = zone.host(name, &[ip]);
    }
    for name in ["a.test", "srv.test"] {
        let request = LocateRequest::name(name, None).unwrap();
        let found = loop {
            match locate(&request, &all(), super::LocateLimits::FARM, &zone) {
                LocateStep::Query(queries) => zone.queried.extend(queries),
                LocateStep::Done(found) => break found.unwrap(),
            }
        };
        assert_eq!(found.addresses().count(), 1_000, "{name}");
    }
}
