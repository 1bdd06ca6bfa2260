//! Identifies the trunk of a sender, by its source, certificate, technical prefix and digest user name.
//!
//! Each lookup takes a few candidates from the index, which stand for all trunks that are alike in what
//! it compares, and ranks them by [`Trunk::claims`].
//!
//! Invariant: a row's trunk never wins a tie against the document's.
//!
//! Invariant: a customer controls its host name, so that never takes an address from another tenant: not a
//! configured one, and not one that another host name had first.

use std::net::{IpAddr, SocketAddr};

use holdline_sip::digest::Credentials;
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::Uri;

use super::hosts::listeners_at;
use super::index::{Listed, TrunkIndex};
use super::keys::{Caseless, Detail, Hosts, Key, Pick, Place, Proof, SourcePort, Subject};
use super::trunk::{Claim, prefixed_number};
use super::{Cidr, PeerSecret, Routing, Trunk, TrunkRole};
use crate::{Names, Sender};

/// The trunks whose source addresses or certificate match a sender best. A certificate match takes
/// precedence, followed by the longest matching CIDR prefix and then the port. There are several if
/// technical prefixes or credentials distinguish them.
#[derive(Debug)]
pub struct Sources<'a> {
    routing: &'a Routing,
    names: &'a dyn Names,
    sender: Sender,
    best: Option<Claim>,
    /// In order. It has the first and last of each role and length of technical prefix.
    sample: Vec<&'a Trunk>,
}

/// A search for the trunks that match a sender.
struct Search<'a> {
    sender: &'a Sender,
    /// The host names at the sender's address.
    hosts: Vec<LocateRequest>,
    /// Searches the trunks with this digest user name, also those that need nothing else.
    login: Option<&'a str>,
    /// Searches only the trunks with this claim.
    claim: Option<Claim>,
}

impl<'a> Sources<'a> {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.best.is_none()
    }

    /// Returns the trunk, unless there are several.
    #[must_use]
    pub fn only(&self) -> Option<&'a Trunk> {
        self.sample.first().copied().filter(|_| self.sample.len() == 1)
    }

    /// Returns whether the trunk with this name is one of them.
    #[must_use]
    pub fn contains(&self, trunk: &str) -> bool {
        self.routing.named(trunk).is_some_and(|trunk| self.has(trunk))
    }

    /// Returns whether their source is restricted to the sender's port.
    #[must_use]
    pub fn is_by_port(&self) -> bool {
        let mut ports = self.sample.iter().flat_map(|trunk| &trunk.policy.source_ports);
        ports.any(|source| {
            source.ip().to_canonical() == self.sender.address.to_canonical()
                && Some(source.port()) == self.sender.port
        })
    }

    #[must_use]
    pub fn has_customer(&self) -> bool {
        self.sample.iter().any(|trunk| trunk.role == TrunkRole::Customer)
    }

    /// Returns whether one of them is a customer that [listens at](Trunk::listens_at) `address`.
    #[must_use]
    pub fn has_customer_at(&self, address: SocketAddr) -> bool {
        let hosts = self.names.hosts_at(address.ip().to_canonical());
        let listeners = listeners_at(address, &hosts, self.names);
        let picks: Vec<_> =
            listeners.into_iter().map(|(hosts, port)| Pick::Customer(hosts, port)).collect();
        let is_match = |trunk: &Trunk| {
            trunk.role == TrunkRole::Customer
                && self.has(trunk)
                && trunk.listens_at(address, self.names)
        };
        let search = Search { claim: self.best, ..Search::new(&self.sender, self.names) };
        !self.is_empty() && !self.routing.candidates(&search, &picks, &is_match).is_empty()
    }

    fn has(&self, trunk: &Trunk) -> bool {
        let shares_with = |holder: &&Trunk| {
            holder.is_customer_of(&trunk.tenant)
                || (is_by_own_name(holder) && holder.host_name() == trunk.host_name())
        };
        if is_by_own_name(trunk) && !self.sample.iter().any(shares_with) {
            return false;
        }
        !self.is_empty() && trunk.claims(&self.sender, self.names) == self.best
    }
}

impl Routing {
    /// Returns the trunks that match a sender best.
    pub fn sources<'a>(&'a self, sender: &Sender, names: &'a dyn Names) -> Sources<'a> {
        let (best, sample) = self.best_sources(sender, names);
        Sources { routing: self, names, sender: sender.clone(), best, sample }
    }

    /// Returns one of the [`Routing::sources`] of a sender, preferably one without a technical prefix.
    #[must_use]
    pub fn source(&self, sender: &Sender, names: &dyn Names) -> Option<&Trunk> {
        let (_, sample) = self.best_sources(sender, names);
        sample.into_iter().min_by_key(|trunk| trunk.policy.tech_prefix.len())
    }

    /// Returns the trunk that a request for `uri` belongs to by its sender and technical prefix.
    #[must_use]
    pub fn source_of(&self, sender: &Sender, names: &dyn Names, uri: &str) -> Option<&Trunk> {
        let rank = |trunk: &Trunk| {
            let claim = trunk.claims(sender, names)?;
            let length = trunk.policy.tech_prefix.len();
            (length == 0 || trunk.without_tech_prefix(uri).is_some()).then_some((claim, length))
        };
        let number = self.has_tech_prefixes().then(|| prefixed_number(uri)).flatten();
        let picks = self.tech_prefixes_of(number.as_deref().unwrap_or_default());
        let search = Search::new(sender, names);
        let found = self.candidates(&search, &picks, &|trunk| rank(trunk).is_some());
        best_of(without_captors(found, sender, names), rank)
    }

    /// Returns the trunk that a sender would be if `credentials` for a request to `uri` are valid.
    #[must_use]
    pub fn named_by(
        &self,
        credentials: &Credentials,
        sender: &Sender,
        names: &dyn Names,
        uri: &str,
    ) -> Option<(&Trunk, &PeerSecret)> {
        let logins = [credentials.username.as_str(), credentials.user()];
        let trunk = self.with_login(logins, sender, names, uri)?;
        Some((trunk, trunk.policy.proof.by_digest.as_ref()?))
    }

    pub(super) fn with_login(
        &self,
        logins: [&str; 2],
        sender: &Sender,
        names: &dyn Names,
        uri: &str,
    ) -> Option<&Trunk> {
        let rank = |trunk: &Trunk| {
            trunk.login().filter(|login| logins.contains(login))?;
            let claim = trunk.claims(sender, names);
            let prefix = trunk.without_tech_prefix(uri).map(|_| trunk.policy.tech_prefix.len());
            let is_allowed = claim.is_some() || trunk.password_alone().is_some();
            is_allowed.then_some((claim, prefix, trunk.policy.tech_prefix.is_empty()))
        };
        let number = self.has_tech_prefixes().then(|| prefixed_number(uri)).flatten();
        let mut picks = self.tech_prefixes_of(number.as_deref().unwrap_or_default());
        picks.extend(self.kinds());
        let mut search = Search::new(sender, names);
        let mut found: Vec<&Listed> = Vec::new();
        for login in logins {
            search.login = Some(login);
            found.extend(self.candidates(&search, &picks, &|trunk| rank(trunk).is_some()));
        }
        best_of(found, rank)
    }

    /// Returns the secret of a trunk that is identified by it alone, from any source: preferably of one
    /// with this realm.
    #[must_use]
    pub fn known_by_digest(&self, realm: Option<&str>) -> Option<&PeerSecret> {
        let place = Place::Hosts(Hosts::Anywhere).key();
        let with_realm = |realm: Option<&str>| {
            let detail = Detail::Realm(realm.map(Caseless));
            let trunks = self.indexes().flat_map(|index| index.find(place, detail));
            let mut secrets = trunks.filter_map(|listed| listed.trunk().password_alone());
            secrets
                .find(|secret| realm.is_none_or(|realm| secret.realm.eq_ignore_ascii_case(realm)))
        };
        with_realm(realm).or_else(|| with_realm(None))
    }

    /// Returns the first trunk that has this claim to a sender, and that we do not register with.
    pub(super) fn without_account(
        &self,
        sender: &Sender,
        names: &dyn Names,
        claim: Claim,
    ) -> Option<&Trunk> {
        let search = Search { claim: Some(claim), ..Search::new(sender, names) };
        let is_match = |trunk: &Trunk| {
            trunk.policy.account.is_none() && trunk.claims(sender, names) == Some(claim)
        };
        let mut found = self.candidates(&search, &self.kinds(), &is_match).into_iter();
        // A customer's host name must not attract the calls from a carrier's address.
        found.find(|listed| !is_row_by_dns(listed)).map(Listed::trunk)
    }

    /// Returns the trunks that have lost an address to another tenant or a carrier, because only their host
    /// name puts them there, and then one that has kept it. `None` if there is no such conflict.
    #[must_use]
    pub fn contest(&self, address: IpAddr, names: &dyn Names) -> Option<(Vec<&Trunk>, &Trunk)> {
        let sender = Sender::from(address);
        let search = Search::new(&sender, names);
        let is_match = |trunk: &Trunk| trunk.claims(&sender, names).is_some();
        let mut found = self.candidates(&search, &self.kinds(), &is_match);
        let kept = without_latecomers(found.clone(), &sender, names);
        found.retain(|listed| !kept.contains(listed));
        let holder =
            kept.into_iter().map(Listed::trunk).max_by_key(|trunk| trunk.claims(&sender, names))?;
        (!found.is_empty()).then(|| (found.into_iter().map(Listed::trunk).collect(), holder))
    }

    /// Returns the trunk of the document that a call for `uri` comes from, if it has arrived on `trunk` and
    /// names the host that we advertise to another one at the same address. Microsoft Teams sends the calls of
    /// all its tenants from the same servers, and distinguishes them only so.
    #[must_use]
    pub fn advertised_to<'a>(&'a self, trunk: &'a Trunk, uri: &str) -> &'a Trunk {
        if trunk.policy.proof.by_certificate.is_none() || self.index.named(&trunk.name).is_none() {
            return trunk;
        }
        let Ok(Uri { host, .. }) = Uri::parse(uri) else { return trunk };
        let is_named = |other: &Trunk| {
            let advertised = other.policy.local.advertise.as_deref().unwrap_or_default();
            other.address == trunk.address
                && advertised.split(':').next().is_some_and(|name| name.eq_ignore_ascii_case(host))
        };
        [trunk].into_iter().chain(self.trunks()).find(|other| is_named(other)).unwrap_or(trunk)
    }

    /// Returns the best claim to a sender, and a sample of the trunks that have it.
    fn best_sources(&self, sender: &Sender, names: &dyn Names) -> (Option<Claim>, Vec<&Trunk>) {
        let claim = |trunk: &Trunk| trunk.claims(sender, names);
        let search = Search::new(sender, names);
        let found = self.candidates(&search, &self.kinds(), &|trunk| claim(trunk).is_some());
        let found = without_captors(found, sender, names);
        let mut sample: Vec<&Trunk> = found.into_iter().map(Listed::trunk).collect();
        let best = sample.iter().filter_map(|trunk| claim(trunk)).max();
        sample.retain(|trunk| claim(trunk) == best);
        (best, sample)
    }

    /// Returns the first and the last matching trunk for each pick and each way to match the sender, in
    /// order.
    fn candidates(
        &self,
        search: &Search<'_>,
        picks: &[Pick<'_>],
        is_match: &dyn Fn(&Trunk) -> bool,
    ) -> Vec<&Listed> {
        let mut found: Vec<&Listed> = Vec::new();
        for index in self.indexes() {
            for key in search.keys(index, picks) {
                let mut trunks = index.all(key).filter(|listed| {
                    // The rest of the call would look this name up, and get the document's trunk.
                    let is_hidden =
                        listed.is_row() && self.index.named(&listed.trunk().name).is_some();
                    !is_hidden && is_match(listed.trunk())
                });
                found.extend(trunks.next());
                found.extend(trunks.next_back());
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    fn tech_prefix_lengths(&self) -> impl Iterator<Item = usize> {
        let mut lengths: Vec<_> =
            self.indexes().flat_map(TrunkIndex::tech_prefix_lengths).collect();
        lengths.sort_unstable();
        lengths.dedup();
        lengths.into_iter()
    }

    fn has_tech_prefixes(&self) -> bool {
        self.indexes().flat_map(TrunkIndex::tech_prefix_lengths).any(|length| length > 0)
    }

    /// Returns the picks that together cover all trunks.
    fn kinds(&self) -> Vec<Pick<'static>> {
        let lengths = self.tech_prefix_lengths();
        lengths.flat_map(|length| TrunkRole::ALL.map(|role| Pick::Kind(role, length))).collect()
    }

    /// Returns the picks for the technical prefixes that a number may start with, the empty one too.
    fn tech_prefixes_of<'a>(&self, number: &'a str) -> Vec<Pick<'a>> {
        let prefixes = self.tech_prefix_lengths().filter_map(|length| number.get(..length));
        prefixes.map(Pick::TechPrefix).collect()
    }
}

impl<'a> Search<'a> {
    fn new(sender: &'a Sender, names: &dyn Names) -> Self {
        let hosts = names.hosts_at(sender.address.to_canonical());
        Self { sender, hosts, login: None, claim: None }
    }

    /// Returns the keys under which an index may list the trunks that are searched for.
    fn keys(&self, index: &TrunkIndex, picks: &[Pick<'_>]) -> Vec<Key> {
        let of_login = self.login.map(|login| Place::Login(login).key());
        if let Some(place) = of_login.filter(|place| !index.is_crowded(*place)) {
            return vec![place];
        }
        let mut shown = self.sender.certificate.as_deref().map(Subject::of).unwrap_or_default();
        shown.retain(|subject| index.has(Place::Certificate(*subject).key()));
        let mut keys = Vec::new();
        for subject in shown.into_iter().map(Some).chain([None]) {
            let anywhere = (subject.is_some() || of_login.is_some()).then_some(Hosts::Anywhere);
            let blocks = index.blocks_around(self.sender.address).map(Hosts::Block);
            for hosts in blocks.chain(self.hosts.iter().map(Hosts::Named)).chain(anywhere) {
                let place = of_login.unwrap_or_else(|| Proof::place(subject, hosts).key());
                if index.is_crowded(place) {
                    for proof in self.proofs(subject, hosts) {
                        keys.extend(
                            picks.iter().map(|pick| Detail::Sender(proof, *pick).key(place)),
                        );
                    }
                } else if index.has(place) {
                    keys.push(place);
                }
            }
        }
        keys
    }

    /// Returns the proofs that the sender satisfies with this certificate and from these hosts.
    fn proofs<'b>(&self, subject: Option<Subject<'b>>, hosts: Hosts<'b>) -> Vec<Proof<'b>> {
        let length = match hosts {
            Hosts::Anywhere => 0,
            Hosts::Block(block) => block.prefix(),
            Hosts::Named(_) => Cidr::host(self.sender.address.to_canonical()).prefix(),
        };
        let restricted = self.sender.port.map_or(SourcePort::Restricted, SourcePort::Only);
        let needs_digest = self.login.is_some() || (self.sender.is_browser && subject.is_none());
        let mut proofs = Vec::new();
        for port in [SourcePort::Unrestricted, restricted] {
            let claim = (subject.is_some(), (length, port == restricted));
            if self.claim.is_none_or(|wanted| wanted == claim) {
                let digests = [true].into_iter().chain((!needs_digest).then_some(false));
                proofs.extend(digests.map(|has_digest| Proof { subject, hosts, port, has_digest }));
            }
        }
        proofs
    }
}

/// Returns the trunk with the highest rank. Of equals that the module's invariant does not decide
/// between, that is the last.
fn best_of<R: Ord>(found: Vec<&Listed>, rank: impl Fn(&Trunk) -> Option<R>) -> Option<&Trunk> {
    let best = found.into_iter().max_by_key(|listed| {
        (rank(listed.trunk()), !listed.is_row(), !is_row_by_dns(listed), *listed)
    });
    best.map(Listed::trunk)
}

/// Removes the customers' trunks that only their host name puts at an address of another tenant or a carrier.
fn without_latecomers<'a>(
    mut found: Vec<&'a Listed>,
    sender: &Sender,
    names: &dyn Names,
) -> Vec<&'a Listed> {
    let trunks = || found.iter().copied().map(Listed::trunk);
    if found.len() < 2 || !trunks().any(is_by_own_name) {
        return found;
    }
    let is_configured = |trunk: &&Trunk| {
        let is_there = trunk.sources.is_empty()
            || trunk.networks().any(|block| block.contains(sender.address));
        trunk.policy.proof.by_source && !is_by_own_name(trunk) && is_there
    };
    let mut holders: Vec<&Trunk> = trunks().filter(is_configured).collect();
    for host in names.hosts_at(sender.address.to_canonical()) {
        if holders.is_empty() {
            holders.extend(
                trunks().filter(|trunk| is_by_own_name(trunk) && trunk.host_name() == Some(&host)),
            );
        }
    }
    found.retain(|listed| {
        let trunk = listed.trunk();
        !is_by_own_name(trunk) || holders.iter().any(|holder| holder.is_customer_of(&trunk.tenant))
    });
    found
}

/// Returns whether a customer's sources are the addresses of its host name, and it needs no certificate.
pub(super) fn is_by_own_name(trunk: &Trunk) -> bool {
    trunk.role == TrunkRole::Customer
        && trunk.policy.proof.by_source
        && trunk.policy.proof.by_certificate.is_none()
        && trunk.sources.is_empty()
        && trunk.host_name().is_some()
}

/// Removes the latecomers, and the rows' trunks whose host name would take a sender out of another trunk's
/// network, because it counts as a single address.
fn without_captors<'a>(
    found: Vec<&'a Listed>,
    sender: &Sender,
    names: &dyn Names,
) -> Vec<&'a Listed> {
    let mut found = without_latecomers(found, sender, names);
    let is_captor = |listed: &Listed| {
        is_row_by_dns(listed) && listed.trunk().policy.proof.by_certificate.is_none()
    };
    if !found.iter().copied().any(is_captor) {
        return found;
    }
    let host = Cidr::host(sender.address.to_canonical());
    let by_name = Some((false, (host.prefix(), false)));
    let others = || found.iter().copied().filter(|listed| !is_captor(listed)).map(Listed::trunk);
    let has_network = |trunk: &Trunk| {
        trunk.policy.proof.by_source
            && trunk.networks().any(|block| *block != host && block.contains(sender.address))
    };
    let is_captured =
        others().any(has_network) && others().all(|trunk| trunk.claims(sender, names) < by_name);
    if is_captured {
        found.retain(|listed| !is_captor(listed));
    }
    found
}

/// Returns whether a trunk is a row's, and its sources are the addresses of its host name.
fn is_row_by_dns(listed: &Listed) -> bool {
    let trunk = listed.trunk();
    listed.is_row()
        && trunk.policy.proof.by_source
        && trunk.sources.is_empty()
        && trunk.host_name().is_some()
}
