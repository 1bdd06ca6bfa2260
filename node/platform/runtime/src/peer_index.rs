//! What the switch looks up about trunks and tenants, apart from routing: trusted sources, TLS
//! identities, host names, probes and quota rates.
//!
//! Invariant: a clone takes constant time, and a change takes time in proportion to the row or the
//! document that has changed.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::ops::Bound::{Excluded, Unbounded};

use holdline_config::{SharedConfig, TenantConfig, TenantRow, TrunkConfig};
use holdline_guard::CidrSet;
use holdline_model::persistent::{OrderedMap, OrderedSet, PersistentMap};
use holdline_model::{CertificatePolicy, Cidr, Name, PeerCertificate, TrunkKey};
use holdline_routing::{TrunkAddress, TrunkLocal};
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::Uri;
use holdline_transport::TlsPeer;

/// The index of one [`crate::active_config::ActiveConfig`].
#[derive(Clone, Debug, Default)]
pub struct PeerIndex {
    /// The addresses that are never rate-limited or banned, of the document and the rows.
    pub sources: CidrSet,
    /// The `commits_per_second` of each tenant that has one, of the document and the rows.
    pub rates: PersistentMap<Name, NonZeroU32>,
    /// The trunks of the rows. The remaining fields concern only those.
    trunks: PersistentMap<TrunkKey, IndexedTrunk>,
    pub probed: OrderedSet<Name>,
    /// The trunks with a host name, by their serial numbers.
    named: OrderedMap<u64, Name>,
    /// The number of trunks that have been indexed so far.
    serial: u64,
    /// The number of trunks that pin each fingerprint.
    pinned: OrderedMap<[u8; 32], usize>,
    /// The number of trunks that each feature of a client certificate authenticates.
    certified: OrderedMap<Credential, usize>,
    /// The number of trunks to which we advertise each address.
    advertised: OrderedMap<IpAddr, usize>,
    /// How often a TLS identity has been added or removed.
    pub(crate) tls_changes: u64,
}

#[derive(Clone, Debug)]
struct IndexedTrunk {
    name: Name,
    tenant: Name,
    serial: u64,
}

/// What authenticates a client. A row names no CA, so a name must be valid under those of the node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Credential {
    Fingerprint([u8; 32]),
    /// In lower case, and possibly a wildcard.
    Name(String),
}

/// The settings of a row's trunk that the index depends on.
#[derive(Debug, PartialEq, Eq)]
struct IndexedSettings<'a> {
    name: &'a Name,
    tenant: &'a Name,
    sources: Vec<Cidr>,
    host: Option<&'a LocateRequest>,
    is_probed: bool,
    tls: TlsPeer,
    advertised: Option<IpAddr>,
}

impl PeerIndex {
    /// Adds a document. The rows that it overrides must have been removed.
    pub fn add_document(&mut self, document: &SharedConfig) {
        document.sources().into_iter().for_each(|block| self.sources.insert(block));
        self.add_rates(&document.tenants);
    }

    pub fn remove_document(&mut self, document: &SharedConfig) {
        document.sources().into_iter().for_each(|block| self.sources.remove(block));
        self.remove_rates(&document.tenants);
    }

    /// Replaces the effective row of a tenant. `None` stands for no row, or for an overridden one.
    pub fn replace_row(&mut self, old: Option<&TenantRow>, new: Option<&TenantRow>) {
        if let Some(old) = old {
            self.remove_rates(&old.resources.tenants);
        }
        if let Some(new) = new {
            self.add_rates(&new.resources.tenants);
        }
        let [old, new] = [old, new].map(|row| {
            let trunks = row.into_iter().flat_map(|row| &row.resources.trunks);
            Vec::from_iter(trunks.map(IndexedSettings::of))
        });
        if old != new {
            old.iter().for_each(|trunk| self.remove_trunk(trunk));
            new.iter().for_each(|trunk| self.add_trunk(trunk));
        }
    }

    /// Returns the name of a row's trunk.
    pub fn trunk(&self, key: TrunkKey) -> Option<&Name> {
        self.trunks.get(&key).map(|trunk| &trunk.name)
    }

    /// Returns the trunks with a host name that were indexed after the one with this serial number,
    /// each with its own. A watcher thus finds what is new without comparing all of them.
    pub(crate) fn named_after(&self, serial: u64) -> impl Iterator<Item = (&u64, &Name)> {
        self.named.range((Excluded(serial), Unbounded))
    }

    pub(crate) fn is_pinned(&self, fingerprint: &[u8; 32]) -> bool {
        self.pinned.contains_key(fingerprint)
    }

    /// Returns whether a certificate authenticates a trunk of a row.
    pub fn knows(&self, certificate: &PeerCertificate) -> bool {
        let names = certificate.names.iter().filter(|_| certificate.valid_under.contains(&None));
        let mut names = names.map(|name| Credential::Name(name.to_ascii_lowercase()));
        self.certified.contains_key(&Credential::Fingerprint(certificate.fingerprint))
            || names.any(|name| self.certified.contains_key(&name))
    }

    /// Returns the addresses that we advertise to the trunks of rows.
    pub fn advertised(&self) -> impl Iterator<Item = IpAddr> {
        self.advertised.keys().copied()
    }

    fn add_rates(&mut self, tenants: &[TenantConfig]) {
        for tenant in tenants {
            if let Some(rate) = tenant.commits_per_second {
                self.rates.insert_mut(tenant.name.clone(), rate);
            }
        }
    }

    fn remove_rates(&mut self, tenants: &[TenantConfig]) {
        for tenant in tenants.iter().filter(|tenant| tenant.commits_per_second.is_some()) {
            self.rates.remove_mut(&tenant.name);
        }
    }

    fn add_trunk(&mut self, trunk: &IndexedSettings<'_>) {
        trunk.sources.iter().for_each(|block| self.sources.insert(*block));
        self.count(trunk, 1);
        let key = TrunkKey::of(trunk.name);
        self.unlist(key);
        self.serial += 1;
        let name = trunk.name.clone();
        if trunk.is_probed {
            self.probed.insert_mut(name.clone());
        }
        if trunk.host.is_some() {
            self.named.insert_mut(self.serial, name.clone());
        }
        let tenant = trunk.tenant.clone();
        self.trunks.insert_mut(key, IndexedTrunk { name, tenant, serial: self.serial });
    }

    fn remove_trunk(&mut self, trunk: &IndexedSettings<'_>) {
        trunk.sources.iter().for_each(|block| self.sources.remove(*block));
        self.count(trunk, -1);
        let key = TrunkKey::of(trunk.name);
        // The name may already have passed to a row that was loaded first.
        if self.trunks.get(&key).is_some_and(|listed| listed.tenant == *trunk.tenant) {
            self.unlist(key);
        }
    }

    fn unlist(&mut self, key: TrunkKey) {
        if let Some(listed) = self.trunks.get(&key) {
            self.probed.remove_mut(&listed.name);
            self.named.remove_mut(&listed.serial);
            self.trunks.remove_mut(&key);
        }
    }

    fn count(&mut self, trunk: &IndexedSettings<'_>, by: isize) {
        for fingerprint in &trunk.tls.server.fingerprints {
            count(&mut self.pinned, *fingerprint, by);
        }
        for credential in trunk.tls.client.iter().flat_map(credentials) {
            count(&mut self.certified, credential, by);
        }
        if let Some(address) = trunk.advertised {
            count(&mut self.advertised, address, by);
        }
        self.tls_changes += u64::from(trunk.tls != TlsPeer::default());
    }
}

impl<'a> IndexedSettings<'a> {
    fn of(trunk: &'a TrunkConfig) -> Self {
        let mut sources = trunk.sources.clone().unwrap_or_default();
        if let TrunkAddress::Socket(next) = trunk.next().0 {
            sources.push(Cidr::host(next.ip().to_canonical()));
        }
        Self {
            name: &trunk.name,
            tenant: &trunk.tenant,
            sources,
            host: host_name(trunk),
            is_probed: trunk.probe,
            tls: tls_peer(trunk),
            advertised: advertised_address(&trunk.policy.local),
        }
    }
}

fn credentials(policy: &CertificatePolicy) -> Vec<Credential> {
    let Some(name) = policy.name.as_ref().filter(|_| policy.fingerprints.is_empty()) else {
        return policy.fingerprints.iter().copied().map(Credential::Fingerprint).collect();
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let parent = name.split_once('.').filter(|_| policy.wildcards);
    let wildcard = parent.map(|(_, parent)| format!("*.{parent}"));
    wildcard.into_iter().chain([name]).map(Credential::Name).collect()
}

fn count<K: Ord>(counts: &mut OrderedMap<K, usize>, key: K, by: isize) {
    match counts.get(&key).copied().unwrap_or(0).saturating_add_signed(by) {
        0 => _ = counts.remove_mut(&key),
        count => counts.insert_mut(key, count),
    }
}

/// Returns the DNS query for a trunk's next hop, if that is a host name.
pub fn host_name(trunk: &TrunkConfig) -> Option<&LocateRequest> {
    match trunk.next().0 {
        TrunkAddress::Name(query) => Some(query),
        TrunkAddress::Socket(_) => None,
    }
}

/// Returns the TLS identity of a trunk that uses the node's certificate and CAs.
pub(crate) fn tls_peer(trunk: &TrunkConfig) -> TlsPeer {
    let client = trunk.policy.proof.by_certificate.clone();
    TlsPeer { server: trunk.tls.server.clone(), client, tls: None }
}

/// Returns the host that we advertise to a trunk, if it is an IP address.
pub fn advertised_address(local: &TrunkLocal) -> Option<IpAddr> {
    let uri = format!("sip:{}", local.advertise.as_ref()?);
    Uri::parse(&uri).ok()?.host_ip()
}
