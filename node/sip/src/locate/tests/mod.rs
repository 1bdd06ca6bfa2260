//! Tests of RFC 3263 and RFC 2782 against an in-memory zone.

mod cached;
mod order;
mod walked;

use std::collections::BTreeMap;

use holdline_model::Transport;

use super::{
    DnsAnswer, DnsKnowledge, DnsQuestion, DnsRecordKind, KnownAnswer, LocateMeans, LocateRequest,
    LocateStep, Naptr, Srv, locate,
};

/// An in-memory zone. Any record that is not listed does not exist.
#[derive(Default)]
struct Zone {
    records: BTreeMap<DnsQuestion, KnownAnswer>,
    /// The queries sent so far. Only their responses count as cached.
    queried: Vec<DnsQuestion>,
}

impl DnsKnowledge for Zone {
    fn known(&self, question: &DnsQuestion) -> KnownAnswer {
        if !self.queried.contains(question) {
            return KnownAnswer::Unknown;
        }
        self.records.get(question).cloned().unwrap_or(KnownAnswer::Nothing)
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
        self.records
            .insert(DnsQuestion::new(DnsRecordKind::Naptr, name), KnownAnswer::Answer(answer));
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
        self.records
            .insert(DnsQuestion::new(DnsRecordKind::Srv, name), KnownAnswer::Answer(answer));
        self
    }

    fn host(mut self, name: &str, addresses: &[&str]) -> Self {
        let addresses = addresses.iter().map(|ip| ip.parse().unwrap());
        let answer = DnsAnswer::Host(addresses.collect());
        self.records
            .insert(DnsQuestion::new(DnsRecordKind::Host, name), KnownAnswer::Answer(answer));
        self
    }

    fn failing(mut self, kind: DnsRecordKind, name: &str) -> Self {
        let failed = KnownAnswer::Failed("timed out".to_owned());
        self.records.insert(DnsQuestion::new(kind, name), failed);
        self
    }

    /// Resolves `request` to completion. Returns the addresses in their stored order, or the error
    /// message.
    fn walk(&mut self, request: &LocateRequest, means: &LocateMeans) -> Result<Vec<String>, String> {
        for _ in 0..8 {
            match locate(request, means, self) {
                LocateStep::Ask(questions) => {
                    assert!(!questions.is_empty());
                    for question in questions {
                        assert!(!self.queried.contains(&question), "{query} is queried twice");
                        self.queried.push(question);
                    }
                }
                LocateStep::Done(Ok(location)) => {
                    let place = |place: super::ServerAddress| {
                        format!("{} {}", place.transport.param(), place.address)
                    };
                    return Ok(location.places().map(place).collect());
                }
                LocateStep::Done(Err(error)) => return Err(error.to_string()),
            }
        }
        panic!("resolution does not terminate: {:?}", self.queried);
    }

    fn find(&mut self, uri: &str) -> Result<Vec<String>, String> {
        let uri = crate::message::Uri::parse(uri).unwrap();
        self.walk(&LocateRequest::of(&uri).unwrap(), &all())
    }

    fn questions(&self) -> Vec<String> {
        self.queried.iter().map(ToString::to_string).collect()
    }
}

fn all() -> LocateMeans {
    let transports = vec![Transport::Udp, Transport::Tcp, Transport::Tls];
    LocateMeans { transports, v4: true, v6: true }
}
