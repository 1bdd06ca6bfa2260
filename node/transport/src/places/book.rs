//! Counts connections and selects the one to evict. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use tokio_util::sync::CancellationToken;

use super::{NoPlace, PlaceOptions};

/// The connection counts of one port.
#[derive(Debug, Default)]
pub(super) struct PlaceBook {
    taken: usize,
    strangers: usize,
    last_id: u64,
    /// The number of evictions since the last call to `take_evicted`.
    turned_out: usize,
    sources: HashMap<IpAddr, PlaceSource>,
    /// Source addresses, ordered by their number of unauthenticated connections.
    crowds: BTreeSet<(usize, IpAddr)>,
}

/// The connections from one source address.
#[derive(Debug, Default)]
struct PlaceSource {
    places: usize,
    /// Unauthenticated connections, oldest first. Cancelling the token evicts the connection.
    strangers: BTreeMap<u64, CancellationToken>,
}

impl PlaceBook {
    /// Admits a connection from `source` and returns its ID. `eviction` is the token that evicts an
    /// unauthenticated connection, or `None` for a trusted one.
    pub(super) fn take(
        &mut self,
        options: &PlaceOptions,
        source: IpAddr,
        stranger: Option<CancellationToken>,
    ) -> Result<u64, NoPlace> {
        let PlaceOptions { total, per_source, .. } = *options;
        let most = if stranger.is_some() { total - total / KEPT } else { total };
        if stranger.is_some() {
            let taken = self.sources.get(&source).map_or(0, |known| known.places);
            if taken >= per_source && !self.turn_out(Some(source)) {
                return Err(NoPlace::Source);
            }
            if self.strangers >= (total / STRANGERS).max(1) {
                self.turn_out(None);
            }
        }
        if self.taken >= most && !self.turn_out(None) {
            return Err(NoPlace::Total);
        }
        Ok(self.enter(source, stranger))
    }

    /// Returns the number of evictions since the last call.
    pub(super) fn turned_out(&mut self) -> usize {
        std::mem::take(&mut self.turned_out)
    }

    fn enter(&mut self, source: IpAddr, stranger: Option<CancellationToken>) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        self.taken += 1;
        let known = self.sources.entry(source).or_default();
        known.places += 1;
        if let Some(stranger) = stranger {
            let before = known.strangers.len();
            known.strangers.insert(id, stranger);
            self.recount(source, before);
        }
        id
    }

    /// Evicts the oldest unauthenticated connection of `source` or, given `None`, of the address
    /// that has the most. Returns false if there is none.
    fn turn_out(&mut self, source: Option<IpAddr>) -> bool {
        let Some(source) = source.or_else(|| Some(self.crowds.last()?.1)) else { return false };
        let Some(known) = self.sources.get_mut(&source) else { return false };
        let before = known.strangers.len();
        let Some((_, stranger)) = known.strangers.pop_first() else { return false };
        stranger.cancel();
        self.turned_out += 1;
        self.recount(source, before);
        self.give_back(source);
        true
    }

    /// Exempts a connection from eviction. Returns false if it was already evicted.
    pub(super) fn keep(&mut self, source: IpAddr, id: u64) -> bool {
        let Some(known) = self.sources.get_mut(&source) else { return false };
        let before = known.strangers.len();
        let was_there = known.strangers.remove(&id).is_some();
        self.recount(source, before);
        was_there
    }

    /// Removes a closed connection. An evicted connection was already subtracted at eviction.
    pub(super) fn leave(&mut self, source: IpAddr, id: u64, is_kept: bool) {
        if is_kept || self.keep(source, id) {
            self.give_back(source);
        }
    }

    fn give_back(&mut self, source: IpAddr) {
        self.taken = self.taken.saturating_sub(1);
        let Some(known) = self.sources.get_mut(&source) else { return };
        known.places = known.places.saturating_sub(1);
        if known.places == 0 {
            self.sources.remove(&source);
        }
    }

    /// Updates the totals after the number of unauthenticated connections of `source` changed from
    /// `before`.
    fn recount(&mut self, source: IpAddr, before: usize) {
        let after = self.sources.get(&source).map_or(0, |known| known.strangers.len());
        self.strangers = (self.strangers + after).saturating_sub(before);
        self.crowds.remove(&(before, source));
        if after > 0 {
            self.crowds.insert((after, source));
        }
    }
}

/// One in this many connections is reserved for known addresses.
const KEPT: usize = 8;

/// At most one in this many connections may be unauthenticated.
const STRANGERS: usize = 2;
