//! The keys of the trunk index: the places at which a trunk is listed, and the details that tell the
//! trunks of a crowded place apart.
//!
//! A detail is as fine as its lookup, so that any trunk with it will do. Keys are stored as hashes, and
//! each lookup checks the trunks that it finds.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, SocketAddr};

use holdline_model::{CertificatePolicy, PeerCertificate, Transport};
use holdline_sip::locate::LocateRequest;

use super::{Cidr, Trunk, TrunkAuth, TrunkRole};
use crate::TrunkAddress;

/// The hash of a [`Place`] or a [`Detail`].
pub(super) type Key = u64;

/// What trunks are looked up by. Most places have one trunk.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Place<'a> {
    Name(&'a str),
    Tenant(&'a str),
    /// A source, or the address of a trunk or of its proxy.
    Hosts(Hosts<'a>),
    Certificate(Subject<'a>),
    /// A digest user name.
    Login(&'a str),
    /// The voicemail servers of a tenant, or those that serve all.
    Voicemail(Option<&'a str>),
    /// The trunks that we register with.
    Accounts,
}

/// What a trunk is to one of its places.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Detail<'a> {
    /// It matches a sender.
    Sender(Proof<'a>, Pick<'a>),
    /// It has an identity, with any user name or none.
    Identity(Identity<'a>),
    /// It has an identity, with this user name.
    Login(Identity<'a>, Option<&'a str>),
    /// It is identified by its password alone. `None` stands for any realm.
    Realm(Option<Caseless<'a>>),
    /// The place is a source, or the fixed address of its next hop.
    Known,
    /// The place is one of its [`Trunk::networks`].
    Network(TrunkRole),
    /// It or its proxy is at the place.
    Server(TrunkRole),
    /// It or its proxy is at the place, and it is called at this port.
    Listener(TrunkRole, ServerPort),
    Destination(Transport, SocketAddr),
}

/// A set of hosts.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Hosts<'a> {
    /// The source does not matter.
    Anywhere,
    Block(Cidr),
    Named(&'a LocateRequest),
}

/// What a certificate is recognized by. A name comes with the CA file under which it is valid.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Subject<'a> {
    Fingerprint(&'a [u8; 32]),
    Name(Option<&'a str>, Caseless<'a>),
    /// A wildcard for the hosts of this domain.
    Below(Option<&'a str>, Caseless<'a>),
}

/// One way in which a trunk matches senders.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Proof<'a> {
    pub(super) subject: Option<Subject<'a>>,
    pub(super) hosts: Hosts<'a>,
    pub(super) port: SourcePort,
    pub(super) has_digest: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SourcePort {
    Unrestricted,
    Only(u16),
    /// Any [`Self::Only`], for a sender whose port is not known.
    Restricted,
}

/// Selects among the trunks that match a sender equally well.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Pick<'a> {
    /// The role, and the length of the technical prefix.
    Kind(TrunkRole, usize),
    TechPrefix(&'a str),
    /// A customer that is at these hosts, and is called at this port.
    Customer(Hosts<'a>, ServerPort),
}

/// The port at which a trunk is called, relative to one of its addresses.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum ServerPort {
    Fixed(u16),
    /// One that DNS has for this address.
    OfHost,
    /// One that DNS has for the proxy in front of this address.
    OfProxy,
}

/// What two trunks must not have in common, unless they have different digest user names. Source prefixes
/// may nest, because the longest wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Identity<'a> {
    pub(super) certificate: Option<CertificateIdentity<'a>>,
    /// Port 0 stands for any port.
    pub(super) source: Option<(Cidr, u16)>,
    tech_prefix: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct CertificateIdentity<'a> {
    /// `None` for a pinned certificate, which is the same whatever name the trunk has.
    pub(super) name: Option<&'a str>,
    ca: Option<&'a str>,
    fingerprints: &'a [[u8; 32]],
}

/// A domain name, hashed without regard to case.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caseless<'a>(pub(super) &'a str);

impl Hash for Caseless<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.0.len());
        self.0.bytes().for_each(|byte| state.write_u8(byte.to_ascii_lowercase()));
    }
}

impl Place<'_> {
    pub(super) fn key(self) -> Key {
        key_of(self)
    }
}

impl Detail<'_> {
    /// Returns the key of the trunks that have this detail at `place`.
    pub(super) fn key(self, place: Key) -> Key {
        key_of((place, self))
    }
}

fn key_of(value: impl Hash) -> Key {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl<'a> Hosts<'a> {
    pub(super) fn at(ip: IpAddr) -> Self {
        Self::Block(Cidr::host(ip.to_canonical()))
    }

    fn of(address: &'a TrunkAddress) -> Self {
        match address {
            TrunkAddress::Socket(address) => Self::at(address.ip()),
            TrunkAddress::Name(host) => Self::Named(host),
        }
    }
}

impl<'a> Subject<'a> {
    /// Returns the subjects of the certificates that satisfy a policy.
    fn accepted_by(policy: &'a CertificatePolicy) -> Vec<Self> {
        let name = policy.name.as_deref().filter(|_| policy.fingerprints.is_empty());
        let Some(name) = name else {
            return policy.fingerprints.iter().map(Self::Fingerprint).collect();
        };
        let name = name.trim_suffix('.');
        let ca = policy.ca.as_deref();
        let parent = name.split_once('.').filter(|_| policy.wildcards);
        let below = parent.map(|(_, parent)| Self::Below(ca, Caseless(parent)));
        [Self::Name(ca, Caseless(name))].into_iter().chain(below).collect()
    }

    pub(super) fn of(certificate: &'a PeerCertificate) -> Vec<Self> {
        let mut subjects = vec![Self::Fingerprint(&certificate.fingerprint)];
        for ca in certificate.valid_under.iter().map(Option::as_deref) {
            subjects.extend(certificate.names.iter().map(|name| match name.strip_prefix("*.") {
                Some(domain) => Self::Below(ca, Caseless(domain)),
                None => Self::Name(ca, Caseless(name)),
            }));
        }
        subjects
    }
}

impl<'a> Proof<'a> {
    /// Returns where the trunks with this proof are listed, apart from their login.
    pub(super) fn place(subject: Option<Subject<'a>>, hosts: Hosts<'a>) -> Place<'a> {
        subject.map_or(Place::Hosts(hosts), Place::Certificate)
    }
}

impl Identity<'_> {
    pub(super) fn place(self) -> Place<'static> {
        Place::Hosts(self.source.map_or(Hosts::Anywhere, |(block, _)| Hosts::Block(block)))
    }
}

impl Trunk {
    /// Calls `visit` for each place of the trunk, once for each of its details there.
    pub(super) fn visit_keys(&self, visit: &mut dyn FnMut(Place<'_>, Option<Detail<'_>>)) {
        visit(Place::Name(&self.name), None);
        visit(Place::Tenant(&self.tenant), None);
        if self.policy.is_voicemail {
            visit(
                Place::Voicemail(self.role.owner(&self.tenant).map(|owner| owner.as_str())),
                None,
            );
        }
        if self.policy.account.is_some() {
            visit(Place::Accounts, None);
        }
        let mut at =
            |hosts: Hosts<'_>, detail: Detail<'_>| visit(Place::Hosts(hosts), Some(detail));
        for block in &self.sources {
            at(Hosts::Block(*block), Detail::Known);
        }
        for block in self.networks() {
            at(Hosts::Block(*block), Detail::Network(self.role));
        }
        if let TrunkAddress::Socket(next) = self.next().0 {
            at(Hosts::at(next.ip()), Detail::Known);
        }
        if let TrunkAddress::Socket(address) = self.address {
            at(Hosts::at(address.ip()), Detail::Destination(self.transport, address));
        }
        for (hosts, port) in self.listeners() {
            at(hosts, Detail::Server(self.role));
            at(hosts, Detail::Listener(self.role, port));
        }
        if let Some(secret) = self.password_alone() {
            at(Hosts::Anywhere, Detail::Realm(None));
            at(Hosts::Anywhere, Detail::Realm(Some(Caseless(&secret.realm))));
        }
        for identity in self.identities() {
            visit(identity.place(), Some(Detail::Identity(identity)));
            visit(identity.place(), Some(Detail::Login(identity, self.login())));
        }
        self.visit_sender_keys(visit);
    }

    fn visit_sender_keys(&self, visit: &mut dyn FnMut(Place<'_>, Option<Detail<'_>>)) {
        let prefix = self.policy.tech_prefix.as_str();
        let mut picks = vec![Pick::Kind(self.role, prefix.len()), Pick::TechPrefix(prefix)];
        if self.role == TrunkRole::Customer {
            picks.extend(self.listeners().map(|(hosts, port)| Pick::Customer(hosts, port)));
        }
        for proof in self.proofs() {
            let has_claim = proof.subject.is_some() || self.policy.proof.by_source;
            let own = has_claim.then(|| Proof::place(proof.subject, proof.hosts));
            for place in own.into_iter().chain(self.login().map(Place::Login)) {
                picks.iter().for_each(|pick| visit(place, Some(Detail::Sender(proof, *pick))));
            }
        }
    }

    /// Returns every way in which [`Trunk::claims`] can match a sender. A trunk that is identified by its
    /// password alone has one, which matches anywhere.
    fn proofs(&self) -> Vec<Proof<'_>> {
        let TrunkAuth { by_source, by_certificate, by_digest } = &self.policy.proof;
        let subjects = match by_certificate {
            Some(policy) => Subject::accepted_by(policy).into_iter().map(Some).collect(),
            None => vec![None],
        };
        let mut sources = Vec::new();
        if !by_source {
            sources.push((Hosts::Anywhere, SourcePort::Unrestricted));
        } else if self.sources.is_empty() {
            sources.push((Hosts::of(self.next().0), SourcePort::Unrestricted));
        }
        for block in self.sources.iter().filter(|_| *by_source) {
            let any = match self.ports_of(*block).next() {
                Some(_) => SourcePort::Restricted,
                None => SourcePort::Unrestricted,
            };
            let ports = self.ports_of(*block).map(SourcePort::Only).chain([any]);
            sources.extend(ports.map(|port| (Hosts::Block(*block), port)));
        }
        let has_digest = by_digest.is_some();
        let mut proofs = Vec::new();
        for subject in subjects {
            proofs.extend(sources.iter().map(|&(hosts, port)| Proof {
                subject,
                hosts,
                port,
                has_digest,
            }));
        }
        proofs
    }

    /// Returns the hosts of the trunk and of its proxy, each with the port at which the trunk is called.
    fn listeners(&self) -> impl Iterator<Item = (Hosts<'_>, ServerPort)> {
        self.addresses().map(|address| {
            let port = match self.next().0 {
                TrunkAddress::Socket(next) => ServerPort::Fixed(next.port()),
                next @ TrunkAddress::Name(_) if next == address => ServerPort::OfHost,
                TrunkAddress::Name(_) => ServerPort::OfProxy,
            };
            (Hosts::of(address), port)
        })
    }

    /// Returns what no other trunk may have. An account has nothing, because its requests name it.
    pub(super) fn identities(&self) -> Vec<Identity<'_>> {
        if self.policy.account.is_some() || !self.sends_calls() {
            return Vec::new();
        }
        let TrunkAuth { by_source, by_certificate, by_digest } = &self.policy.proof;
        let certificate = by_certificate.as_ref().map(|policy| CertificateIdentity {
            name: policy.name.as_deref().filter(|_| policy.fingerprints.is_empty()),
            ca: policy.ca.as_deref(),
            fingerprints: &policy.fingerprints,
        });
        let implied = match self.next().0 {
            TrunkAddress::Socket(address) => Some(Cidr::host(address.ip().to_canonical())),
            // The addresses of a host name are not known yet.
            TrunkAddress::Name(_) => None,
        };
        let implied = implied.filter(|_| self.sources.is_empty());
        let mut sources = Vec::new();
        for block in self.sources.iter().chain(&implied).filter(|_| *by_source) {
            let any = self.ports_of(*block).next().is_none().then_some(0);
            sources.extend(self.ports_of(*block).chain(any).map(|port| Some((*block, port))));
        }
        if !by_source && (certificate.is_some() || by_digest.is_some()) {
            sources.push(None);
        }
        let tech_prefix = self.policy.tech_prefix.as_str();
        sources.into_iter().map(|source| Identity { certificate, source, tech_prefix }).collect()
    }
}
