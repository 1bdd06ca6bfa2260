//! The index of trunks. The document has one, and all rows together have another.
//!
//! Each trunk is listed at a few places, such as its name and its source. Its details are listed too only
//! where it shares a place with another trunk. An ordinary customer thus needs few entries, and a lookup
//! among thousands behind one SBC still goes straight to one of them.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use holdline_model::persistent::{OrderedSet, PersistentMap};

use super::keys::{Detail, Identity, Key, Place};
use super::media::with_source_networks;
use super::{Cidr, ResolvedGroup, RoutingError, Trunk};
use crate::TrunkAddress;

/// The trunks of the document, or of one row.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TrunkList {
    trunks: Box<[Trunk]>,
    /// For each trunk, the group of the calls that go directly to it.
    groups: Box<[ResolvedGroup]>,
    is_row: bool,
}

/// A trunk in the index. The order is that of the document, and then by position and name for the rows.
#[derive(Clone)]
pub(super) struct Listed {
    list: Arc<TrunkList>,
    position: usize,
}

/// Trunks by their keys. A clone takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TrunkIndex {
    buckets: PersistentMap<Key, Bucket>,
    /// The lengths of the source prefixes that have been listed.
    source_lengths: Arc<BTreeSet<u8>>,
    /// The lengths of the technical prefixes that have been listed.
    tech_prefix_lengths: Arc<BTreeSet<usize>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Bucket {
    One(Listed),
    /// At least two.
    Many(OrderedSet<Listed>),
}

impl TrunkList {
    pub(super) fn of_document(trunks: Vec<Trunk>) -> Arc<Self> {
        Self::shared(trunks, false)
    }

    pub(super) fn of_row(trunks: Vec<Trunk>) -> Arc<Self> {
        Self::shared(trunks, true)
    }

    fn shared(trunks: Vec<Trunk>, is_row: bool) -> Arc<Self> {
        let direct = |trunk: &Trunk| ResolvedGroup::in_order(vec![trunk.name.clone()]);
        let groups = trunks.iter().map(direct).collect();
        let trunks = trunks.into_iter().map(with_source_networks).collect();
        Arc::new(Self { trunks, groups, is_row })
    }

    pub(super) fn as_slice(&self) -> &[Trunk] {
        &self.trunks
    }

    fn listed(self: &Arc<Self>) -> impl Iterator<Item = Listed> {
        (0..self.trunks.len()).map(move |position| Listed { list: Arc::clone(self), position })
    }
}

impl Listed {
    pub(super) fn trunk(&self) -> &Trunk {
        self.list.trunks.get(self.position).expect("it is a position in this list")
    }

    /// Returns the group that has only this trunk.
    pub(super) fn group(&self) -> &ResolvedGroup {
        self.list.groups.get(self.position).expect("each trunk has a group")
    }

    pub(super) fn is_row(&self) -> bool {
        self.list.is_row
    }

    /// While an import moves a trunk, two rows have its name.
    fn rank(&self) -> (bool, usize, &str, &str) {
        let trunk = self.trunk();
        (self.is_row(), self.position, trunk.name.as_str(), trunk.tenant.as_str())
    }

    fn places(&self) -> BTreeSet<Key> {
        let mut places = BTreeSet::new();
        self.trunk().visit_keys(&mut |place, _| {
            places.insert(place.key());
        });
        places
    }

    fn details_at(&self, at: Key) -> BTreeSet<Key> {
        let mut details = BTreeSet::new();
        self.trunk().visit_keys(&mut |place, detail| {
            details.extend(detail.filter(|_| place.key() == at).map(|detail| detail.key(at)));
        });
        details
    }
}

impl TrunkIndex {
    /// Builds the index of a list, and checks that every request maps to one of its trunks.
    pub(super) fn checked(list: &Arc<TrunkList>) -> Result<Self, RoutingError> {
        let mut index = Self::default();
        for listed in list.listed() {
            check_address(listed.trunk())?;
            if let Some(conflict) = index.conflict(listed.trunk(), &|_| true) {
                return Err(conflict);
            }
            index.insert(&listed);
        }
        Ok(index)
    }

    pub(super) fn insert_all(&mut self, list: &Arc<TrunkList>) {
        list.listed().for_each(|listed| self.insert(&listed));
    }

    pub(super) fn remove_all(&mut self, list: &Arc<TrunkList>) {
        list.listed().for_each(|listed| self.remove(&listed));
    }

    /// Returns the trunks with a key, in order.
    pub(super) fn all(&self, key: Key) -> impl DoubleEndedIterator<Item = &Listed> {
        let (one, many) = match self.buckets.get(&key) {
            None => (None, None),
            Some(Bucket::One(listed)) => (Some(listed), None),
            Some(Bucket::Many(set)) => (None, Some(set.iter())),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    /// Returns the trunks that have a detail at a place, in order. If the place has only one trunk, that
    /// is returned whatever its details.
    pub(super) fn find<'a>(
        &'a self,
        place: Key,
        detail: Detail<'_>,
    ) -> impl Iterator<Item = &'a Listed> + use<'a> {
        self.all(if self.is_crowded(place) { detail.key(place) } else { place })
    }

    pub(super) fn has(&self, place: Key) -> bool {
        self.buckets.contains_key(&place)
    }

    /// Returns whether several trunks share a place, so that their details are listed.
    pub(super) fn is_crowded(&self, place: Key) -> bool {
        matches!(self.buckets.get(&place), Some(Bucket::Many(_)))
    }

    pub(super) fn named(&self, name: &str) -> Option<&Listed> {
        self.all(Place::Name(name).key()).find(|listed| listed.trunk().name.as_str() == name)
    }

    /// Returns the prefixes around an address that a trunk may be listed at, longest first.
    pub(super) fn blocks_around(&self, ip: IpAddr) -> impl Iterator<Item = Cidr> {
        let host = Cidr::host(ip.to_canonical());
        let wider = self.source_lengths.range(..host.prefix()).rev();
        [host].into_iter().chain(wider.map(move |length| Cidr::around(ip, *length)))
    }

    pub(super) fn tech_prefix_lengths(&self) -> impl Iterator<Item = usize> {
        self.tech_prefix_lengths.iter().copied()
    }

    /// Returns the conflict between a trunk that is not listed and one of the selected trunks that are.
    pub(super) fn conflict(
        &self,
        trunk: &Trunk,
        is_selected: &dyn Fn(&Trunk) -> bool,
    ) -> Option<RoutingError> {
        let mut namesakes = self.all(Place::Name(&trunk.name).key()).map(Listed::trunk);
        if namesakes.any(|other| other.name == trunk.name && is_selected(other)) {
            return Some(RoutingError::DuplicateTrunk { trunk: trunk.name.clone() });
        }
        trunk.identities().into_iter().find_map(|identity| {
            let first = self.rival(identity, trunk.login(), is_selected)?.name.clone();
            let second = trunk.name.clone();
            Some(match (identity.source, identity.certificate) {
                (Some((block, _)), _) => RoutingError::SharedSource { first, second, block },
                (None, Some(certificate)) => {
                    let domain = certificate.name.unwrap_or("one fingerprint").to_owned();
                    RoutingError::SharedCertificate { first, second, domain }
                }
                (None, None) => RoutingError::SharedLogin { first, second },
            })
        })
    }

    /// Returns the first selected trunk that has an identity, and no other user name than `login`.
    fn rival(
        &self,
        identity: Identity<'_>,
        login: Option<&str>,
        is_selected: &dyn Fn(&Trunk) -> bool,
    ) -> Option<&Trunk> {
        let details = match login {
            Some(_) => vec![Detail::Login(identity, login), Detail::Login(identity, None)],
            None => vec![Detail::Identity(identity)],
        };
        let is_rival = |other: &Trunk| {
            is_selected(other)
                && login.zip(other.login()).is_none_or(|(one, two)| one == two)
                && other.identities().contains(&identity)
        };
        let place = identity.place().key();
        let rivals = details
            .into_iter()
            .filter_map(|detail| self.find(place, detail).find(|other| is_rival(other.trunk())));
        rivals.min().map(Listed::trunk)
    }

    fn insert(&mut self, listed: &Listed) {
        let trunk = listed.trunk();
        for block in &trunk.sources {
            note(&mut self.source_lengths, block.prefix());
        }
        note(&mut self.tech_prefix_lengths, trunk.policy.tech_prefix.len());
        for place in listed.places() {
            if let Some(Bucket::One(first)) = self.buckets.get(&place) {
                let first = first.clone();
                first.details_at(place).into_iter().for_each(|key| self.add(key, &first));
            }
            if self.has(place) {
                listed.details_at(place).into_iter().for_each(|key| self.add(key, listed));
            }
            self.add(place, listed);
        }
    }

    fn remove(&mut self, listed: &Listed) {
        for place in listed.places() {
            if self.is_crowded(place) {
                listed.details_at(place).into_iter().for_each(|key| self.take(key, listed));
            }
            self.take(place, listed);
            if let Some(Bucket::One(last)) = self.buckets.get(&place) {
                let last = last.clone();
                last.details_at(place).into_iter().for_each(|key| self.take(key, &last));
            }
        }
    }

    fn add(&mut self, key: Key, listed: &Listed) {
        let bucket = match self.buckets.get(&key) {
            None => Bucket::One(listed.clone()),
            Some(Bucket::One(first)) => {
                Bucket::Many([first.clone(), listed.clone()].into_iter().collect())
            }
            Some(Bucket::Many(set)) => Bucket::Many(set.insert(listed.clone())),
        };
        self.buckets.insert_mut(key, bucket);
    }

    fn take(&mut self, key: Key, listed: &Listed) {
        let rest = match self.buckets.get(&key) {
            None => None,
            Some(Bucket::One(only)) => (only != listed).then(|| Bucket::One(only.clone())),
            Some(Bucket::Many(set)) => match set.remove(listed) {
                rest if rest.size() > 1 => Some(Bucket::Many(rest)),
                rest => rest.first().cloned().map(Bucket::One),
            },
        };
        if let Some(rest) = rest {
            self.buckets.insert_mut(key, rest);
        } else {
            self.buckets.remove_mut(&key);
        }
    }
}

/// Adds a length to a set, which is copied only if the length is new.
fn note<T: Clone + Ord>(lengths: &mut Arc<BTreeSet<T>>, length: T) {
    if !lengths.contains(&length) {
        Arc::make_mut(lengths).insert(length);
    }
}

/// Checks that a trunk has a name, and that calls can be sent to it.
fn check_address(trunk: &Trunk) -> Result<(), RoutingError> {
    if trunk.name.is_empty() {
        return Err(RoutingError::UnnamedTrunk { address: trunk.address.to_string() });
    }
    for address in trunk.addresses() {
        if let TrunkAddress::Socket(address) = *address
            && (address.port() == 0 || address.ip().is_unspecified())
        {
            return Err(RoutingError::UnusableAddress { trunk: trunk.name.clone(), address });
        }
    }
    Ok(())
}

impl PartialEq for Listed {
    fn eq(&self, other: &Self) -> bool {
        self.rank() == other.rank()
    }
}

impl Eq for Listed {}

impl PartialOrd for Listed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Listed {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl fmt::Debug for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.trunk().name, f)
    }
}

#[cfg(test)]
mod tests;
