//! Compares each indexed lookup with a scan of all trunks.

use std::net::SocketAddr;

use holdline_model::{CertificatePolicy, Name, PeerCertificate, Transport};
use holdline_sip::locate::{LocateRequest, Location};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::*;
use crate::routing::identity::is_by_own_name;
use crate::{
    Names, NoNames, PeerSecret, Routing, Sender, TenantRoutes, TrunkAuth, TrunkPolicy, TrunkProxy,
    TrunkRole,
};

const IPS: [&str; 5] = ["10.0.0.1", "10.0.0.2", "10.1.0.1", "192.0.2.1", "2001:db8::1"];
const BLOCKS: [&str; 7] =
    ["0.0.0.0/0", "10.0.0.0/8", "10.0.0.0/24", "10.0.0.1", "10.0.0.2", "2001:db8::/32", "::/0"];
const PORTS: [u16; 3] = [5060, 5062, 5064];
const HOSTS: [(&str, &str); 3] =
    [("a.test", "10.0.0.1:5060"), ("b.test", "10.0.0.1:5062"), ("c.test", "192.0.2.1:5060")];
const LOGINS: [&str; 4] = ["ann", "bob", "cy", "di"];
const URIS: [&str; 5] = ["sip:9@h", "sip:19@h", "sip:129@h", "sip:2%239@h", "urn:service:sos"];

#[derive(Debug)]
struct Dns;

impl Names for Dns {
    fn location(&self, host: &LocateRequest) -> Option<Arc<Location>> {
        let (_, address) = HOSTS.iter().find(|(name, _)| *name == host.host)?;
        Some(Arc::new(Location::at(Transport::Udp, address.parse().unwrap())))
    }

    fn hosts_at(&self, ip: IpAddr) -> Vec<LocateRequest> {
        let hosts = HOSTS.iter().map(|(name, _)| LocateRequest::name(name, None).unwrap());
        hosts.filter(|host| self.location(host).unwrap().has(ip)).collect()
    }
}

struct Random(SplitMix64);

impl Random {
    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.random_range(0..choices.len())]
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.0.random_range(0..count) == 0
    }

    fn socket(&mut self) -> SocketAddr {
        SocketAddr::new(self.one_of(&IPS).parse().unwrap(), self.one_of(&PORTS))
    }

    fn address(&mut self) -> TrunkAddress {
        if self.one_in(4) { self.one_of(&HOSTS).0.parse().unwrap() } else { self.socket().into() }
    }

    fn trunk(&mut self, number: usize) -> Trunk {
        let mut trunk = customer(number, self.address());
        trunk.role = self.one_of(&TrunkRole::ALL);
        if self.one_in(5) {
            trunk.proxy = Some(TrunkProxy { address: self.address(), transport: Transport::Udp });
        }
        for _ in 0..self.one_of(&[0, 1, 1, 2]) {
            let block: Cidr = self.one_of(&BLOCKS).parse().unwrap();
            trunk.sources.push(block);
            if block.prefix() == 32 && self.one_in(2) {
                trunk.policy.source_ports.push((block.network(), self.one_of(&PORTS)).into());
            }
        }
        trunk.policy.tech_prefix = self.one_of(&["", "", "1", "12", "2#", "3"]).to_owned();
        let certificate = CertificatePolicy {
            wildcards: self.one_in(2),
            fingerprints: if self.one_in(4) { vec![[1; 32]] } else { Vec::new() },
            ..CertificatePolicy::named(self.one_of(&["x.c.test", "Y.c.test."]))
        };
        let secret = PeerSecret::new(self.one_of(&LOGINS), self.one_of(&["r", "S"]), "password");
        trunk.policy.proof = TrunkAuth {
            by_source: !self.one_in(4),
            by_certificate: self.one_in(4).then_some(certificate),
            by_digest: self.one_in(2).then_some(secret),
        };
        trunk
    }

    fn sender(&mut self) -> Sender {
        let socket = self.socket();
        let certificate = PeerCertificate {
            fingerprint: [self.one_of(&[0, 0, 1]); 32],
            names: vec![self.one_of(&["x.c.test", "y.c.test", "*.c.test"]).to_owned()],
            valid_under: if self.one_in(5) { Vec::new() } else { vec![None] },
        };
        let address = match socket.ip() {
            IpAddr::V4(ip) if self.one_in(4) => ip.to_ipv6_mapped().into(),
            ip @ (IpAddr::V4(_) | IpAddr::V6(_)) => ip,
        };
        Sender {
            address,
            port: (!self.one_in(5)).then_some(socket.port()),
            certificate: self.one_in(3).then(|| Arc::new(certificate)),
            is_browser: self.one_in(5),
        }
    }
}

fn customer(number: usize, address: TrunkAddress) -> Trunk {
    let name = Name::from(format!("t{number:05}"));
    Trunk {
        name: name.clone(),
        tenant: name,
        role: TrunkRole::Customer,
        address,
        transport: Transport::Udp,
        proxy: None,
        sources: Vec::new(),
        policy: TrunkPolicy::default(),
    }
}

fn row(trunk: &Trunk) -> TenantRoutes {
    TenantRoutes { tenant: trunk.tenant.clone(), trunks: vec![trunk.clone()], ..Default::default() }
}

fn are_rivals(one: &Trunk, other: &Trunk) -> bool {
    one.login().zip(other.login()).is_none_or(|(first, second)| first == second)
        && one.identities().iter().any(|identity| other.identities().contains(identity))
}

/// All trunks in order. The first `in_document` are the document's.
struct Scan {
    trunks: Vec<Trunk>,
    in_document: usize,
}

impl Scan {
    /// Returns a random table, in which some rows have been removed again.
    fn random(random: &mut Random) -> (Self, Routing) {
        let count = random.one_of(&[3, 12, 60]);
        let mut trunks: Vec<Trunk> = Vec::new();
        for trunk in (0..random.one_of(&[0, count])).map(|number| random.trunk(number)) {
            if !trunks.iter().any(|other| are_rivals(&trunk, other)) {
                trunks.push(trunk);
            }
        }
        let in_document = trunks.len();
        let mut routing = Routing::new(trunks.clone(), Vec::new()).unwrap();
        for number in count..2 * count {
            let trunk = random.trunk(number);
            let has_rival = trunks.iter().any(|other| are_rivals(&trunk, other));
            assert_eq!(routing.conflict(&row(&trunk)).is_some(), has_rival, "{trunk:?}");
            if !has_rival {
                routing.put_tenant(row(&trunk));
                trunks.push(trunk);
            }
            if trunks.len() > in_document && random.one_in(4) {
                let position = random.0.random_range(in_document..trunks.len());
                routing.remove_tenant(&trunks.remove(position).tenant);
            }
        }
        (Self { trunks, in_document }, routing)
    }

    fn best<R: Ord>(&self, rank: impl Fn(&Trunk) -> Option<R>) -> Option<&Name> {
        let ranked = self.trunks.iter().enumerate().filter_map(|(position, trunk)| {
            let is_in_document = position < self.in_document;
            let is_by_dns = trunk.policy.proof.by_source
                && trunk.sources.is_empty()
                && trunk.host_name().is_some();
            Some((rank(trunk)?, is_in_document, is_in_document || !is_by_dns, &trunk.name))
        });
        ranked.max().map(|(.., name)| name)
    }

    /// Returns the selected customers that only their host name puts at the address of somebody else.
    fn latecomers(&self, sender: &Sender, is_selected: impl Fn(&Trunk) -> bool) -> BTreeSet<&Name> {
        let found = self
            .trunks
            .iter()
            .filter(|trunk| is_selected(trunk) && trunk.claims(sender, &Dns).is_some());
        let (named, mut holders): (Vec<&Trunk>, Vec<&Trunk>) =
            found.partition(|trunk| is_by_own_name(trunk));
        holders.retain(|trunk| {
            trunk.policy.proof.by_source
                && (trunk.sources.is_empty()
                    || trunk.networks().any(|block| block.contains(sender.address)))
        });
        for host in Dns.hosts_at(sender.address.to_canonical()) {
            if holders.is_empty() {
                holders.extend(named.iter().filter(|trunk| trunk.host_name() == Some(&host)));
            }
        }
        let is_late =
            |trunk: &&Trunk| !holders.iter().any(|holder| holder.is_customer_of(&trunk.tenant));
        named.iter().copied().filter(is_late).map(|trunk| &trunk.name).collect()
    }

    /// Returns the latecomers, and the selected trunks that match a sender by their host name only, and yield to a network.
    fn captors(&self, sender: &Sender, is_selected: impl Fn(&Trunk) -> bool) -> BTreeSet<&Name> {
        let late = self.latecomers(sender, &is_selected);
        let is_selected = |trunk: &Trunk| is_selected(trunk) && !late.contains(&trunk.name);
        let mut by_name = Vec::new();
        let mut others = Vec::new();
        for (position, trunk) in self.trunks.iter().enumerate() {
            let Some(claim) = trunk.claims(sender, &Dns).filter(|_| is_selected(trunk)) else {
                continue;
            };
            let is_named = !claim.0 && trunk.sources.is_empty() && trunk.host_name().is_some();
            if is_named && position >= self.in_document {
                by_name.push((claim, &trunk.name));
            } else {
                others.push((claim, trunk));
            }
        }
        let mut networks = others.iter().flat_map(|(_, trunk)| trunk.networks());
        let host = Cidr::host(sender.address.to_canonical());
        let has_network = networks.any(|block| *block != host && block.contains(sender.address));
        by_name.retain(|(own, _)| has_network && others.iter().all(|(other, _)| other < own));
        by_name.into_iter().map(|(_, name)| name).chain(late).collect()
    }

    fn check_sources(&self, routing: &Routing, sender: &Sender, named: SocketAddr) {
        let captors = self.captors(sender, |_| true);
        let claim =
            |trunk: &Trunk| trunk.claims(sender, &Dns).filter(|_| !captors.contains(&trunk.name));
        let best = self.trunks.iter().filter_map(claim).max();
        let is_source = |trunk: &Trunk| best.is_some() && claim(trunk) == best;
        let all: Vec<&Trunk> = self.trunks.iter().filter(|trunk| is_source(trunk)).collect();
        let sources = routing.sources(sender, &Dns);
        assert_eq!(sources.is_empty(), all.is_empty());
        assert_eq!(name(sources.only()), name(all.first().copied().filter(|_| all.len() == 1)));
        assert!(self.trunks.iter().all(|trunk| sources.contains(&trunk.name) == is_source(trunk)));
        let customers = || all.iter().filter(|trunk| trunk.role == TrunkRole::Customer);
        assert_eq!(sources.has_customer(), customers().next().is_some());
        let is_there = customers().any(|trunk| trunk.listens_at(named, &Dns));
        assert_eq!(sources.has_customer_at(named), is_there);
        let shortest = all.iter().copied().min_by_key(|trunk| trunk.policy.tech_prefix.len());
        assert_eq!(name(routing.source(sender, &Dns)), name(shortest));
    }

    fn check_request(&self, routing: &Routing, sender: &Sender, login: &str, uri: &str) {
        let is_dialed = |trunk: &Trunk| {
            trunk.policy.tech_prefix.is_empty() || trunk.without_tech_prefix(uri).is_some()
        };
        let captors = self.captors(sender, is_dialed);
        let by_source = self.best(|trunk| {
            let claim = trunk.claims(sender, &Dns)?;
            let is_candidate = is_dialed(trunk) && !captors.contains(&trunk.name);
            is_candidate.then_some((claim, trunk.policy.tech_prefix.len()))
        });
        assert_eq!(name(routing.source_of(sender, &Dns, uri)), by_source, "{sender:?} {uri}");
        let by_login = self.best(|trunk| {
            let claim = trunk.claims(sender, &Dns);
            let prefix = trunk.without_tech_prefix(uri).map(|_| trunk.policy.tech_prefix.len());
            let is_allowed = claim.is_some() || trunk.password_alone().is_some();
            let rank = (claim, prefix, trunk.policy.tech_prefix.is_empty());
            (is_allowed && trunk.login() == Some(login)).then_some(rank)
        });
        let found = routing.with_login(["other", login], sender, &Dns, uri);
        assert_eq!(name(found), by_login, "{sender:?} {login} {uri}");
    }

    fn check_address(&self, routing: &Routing, address: SocketAddr) {
        let ip = address.ip();
        let first = self.trunks.iter().find(|trunk| trunk.address == TrunkAddress::Socket(address));
        assert_eq!(name(routing.at(Transport::Udp, address)), name(first));
        let is_known = self.trunks.iter().any(|trunk| {
            trunk.sources.iter().any(|block| block.contains(ip))
                || trunk.servers(&NoNames).iter().any(|server| server.address.ip() == ip)
        });
        assert_eq!(routing.is_known_source(ip), is_known);
        for role in TrunkRole::ALL {
            let trunks = || self.trunks.iter().filter(|trunk| trunk.role == role);
            assert_eq!(
                names(routing.trunks_at(role, ip, &Dns)),
                names(trunks().filter(|trunk| trunk.is_at(ip, &Dns)))
            );
            assert_eq!(
                names(routing.trunks_listening_at(role, address, &Dns)),
                names(trunks().filter(|trunk| trunk.listens_at(address, &Dns)))
            );
            let is_selected = |trunk: &Trunk| !trunk.name.ends_with(['0', '1', '2']);
            let networks = trunks().filter(|trunk| is_selected(trunk)).flat_map(Trunk::networks);
            let longest = networks.filter(|block| block.contains(ip)).map(Cidr::prefix).max();
            assert_eq!(routing.longest_network(role, ip, &is_selected), longest);
        }
    }
}

fn name(trunk: Option<&Trunk>) -> Option<&Name> {
    trunk.map(|trunk| &trunk.name)
}

fn names<'a>(trunks: impl Iterator<Item = &'a Trunk>) -> BTreeSet<&'a Name> {
    trunks.map(|trunk| &trunk.name).collect()
}

#[test]
fn every_lookup_equals_a_scan_of_all_trunks() {
    for seed in 0..40 {
        println!("seed {seed}");
        let mut random = Random(SplitMix64::seed_from_u64(seed));
        let (scan, mut routing) = Scan::random(&mut random);
        for _ in 0..40 {
            let sender = random.sender();
            scan.check_sources(&routing, &sender, random.socket());
            scan.check_request(&routing, &sender, random.one_of(&LOGINS), random.one_of(&URIS));
            scan.check_address(&routing, random.socket());
        }
        for realm in [None, Some("s"), Some("other")] {
            let secrets = scan.trunks.iter().filter_map(Trunk::password_alone);
            let first = secrets.min_by_key(|secret| {
                realm.is_none_or(|realm| !secret.realm.eq_ignore_ascii_case(realm))
            });
            assert_eq!(routing.known_by_digest(realm), first);
        }
        for trunk in &scan.trunks {
            routing.remove_tenant(&trunk.tenant);
        }
        assert!(routing.rows.trunks.buckets.is_empty(), "removed rows leave no entries");
    }
}

#[test]
fn trunks_behind_one_address_differ_by_port_prefix_or_user_name() {
    let sbc: SocketAddr = "192.0.2.1:5060".parse().unwrap();
    let mut routing = Routing::default();
    for number in 0..300_u16 {
        let mut trunk = customer(number.into(), sbc.into());
        trunk.sources = vec![Cidr::host(sbc.ip())];
        match number % 3 {
            0 => trunk.policy.source_ports = vec![(sbc.ip(), 6_000 + number).into()],
            1 => trunk.policy.tech_prefix = format!("{number}#"),
            _ => {
                trunk.policy.proof.by_digest = Some(PeerSecret::new(&trunk.name, "r", "password"));
            }
        }
        assert_eq!(routing.conflict(&row(&trunk)), None);
        routing.put_tenant(row(&trunk));
    }
    let from = |port| Sender { port: Some(port), ..Sender::from(sbc.ip()) };
    let found = |trunk: Option<&Trunk>| trunk.unwrap().name.to_string();
    assert_eq!(found(routing.source_of(&from(6_150), &NoNames, "sip:1@h")), "t00150");
    assert_eq!(found(routing.source_of(&from(999), &NoNames, "sip:151%231@h")), "t00151");
    assert_eq!(found(routing.with_login(["t00152"; 2], &from(999), &NoNames, "sip:1@h")), "t00152");
}

#[test]
fn the_host_name_of_a_row_captures_no_address_in_the_network_of_another_trunk() {
    let sender = Sender::from("10.0.0.1".parse::<IpAddr>().unwrap());
    for (block, expected) in [("10.0.0.0/24", "t00000"), ("0.0.0.0/0", "t00001")] {
        let mut carrier = customer(0, "192.0.2.9:5060".parse().unwrap());
        carrier.role = TrunkRole::Carrier;
        carrier.sources = vec![block.parse().unwrap()];
        let mut routing = Routing::new(vec![carrier], Vec::new()).unwrap();
        routing.put_tenant(row(&customer(1, "a.test".parse().unwrap())));
        assert_eq!(routing.source_of(&sender, &Dns, "sip:1@h").unwrap().name.as_str(), expected);
        assert!(routing.sources(&sender, &Dns).contains(expected));
    }
}

/// Counts the lookups, of which there is one for each comparison with a trunk that has a host name.
#[derive(Debug, Default)]
struct Counting(std::sync::atomic::AtomicUsize);

impl Names for Counting {
    fn location(&self, host: &LocateRequest) -> Option<Arc<Location>> {
        self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Dns.location(host)
    }

    fn hosts_at(&self, ip: IpAddr) -> Vec<LocateRequest> {
        Dns.hosts_at(ip)
    }
}

#[test]
fn the_work_of_a_lookup_does_not_grow_with_the_trunks_at_its_address() {
    let comparisons = |count: usize| {
        let mut routing = Routing::default();
        for number in 0..count {
            let mut trunk = customer(number, "a.test".parse().unwrap());
            trunk.policy.tech_prefix = format!("{number:05}#");
            routing.put_tenant(row(&trunk));
        }
        let dns = Counting::default();
        let closed: SocketAddr = "10.0.0.1:999".parse().unwrap();
        let sender = Sender::from(closed.ip());
        assert!(routing.source_of(&sender, &dns, "sip:00003%231@h").is_some());
        assert!(routing.source_of(&sender, &dns, "sip:1234567@h").is_none());
        assert!(routing.source(&Sender { is_browser: true, ..sender.clone() }, &dns).is_none());
        assert!(!routing.sources(&sender, &dns).has_customer_at(closed));
        assert!(routing.trunks_at(TrunkRole::Customer, closed.ip(), &dns).next().is_some());
        assert!(routing.trunks_listening_at(TrunkRole::Customer, closed, &dns).next().is_none());
        dns.0.into_inner()
    };
    assert_eq!(comparisons(10), comparisons(500));
}
