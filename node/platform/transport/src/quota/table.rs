//! Counts connections and selects the one to evict. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use tokio_util::sync::CancellationToken;

use super::{QuotaExceeded, QuotaOptions};

/// The connection counts of one port.
#[derive(Debug, Default)]
pub(super) struct QuotaTable {
    taken: usize,
    unauthenticated: usize,
    last_id: u64,
    /// The number of evictions since the last call to `take_evicted`.
    evicted: usize,
    sources: HashMap<IpAddr, SourceConnections>,
    /// Source addresses, ordered by their number of unauthenticated connections.
    by_count: BTreeSet<(usize, IpAddr)>,
}

/// The connections from one source address.
#[derive(Debug, Default)]
struct SourceConnections {
    connections: usize,
    /// Unauthenticated connections, oldest first. Cancelling the token evicts the connection.
    unauthenticated: BTreeMap<u64, CancellationToken>,
}

impl QuotaTable {
    /// Admits a connection from `source` and returns its ID. `eviction` is the token that evicts an
    /// unauthenticated connection, or `None` for a trusted one.
    pub(super) fn acquire(
        &mut self,
        options: &QuotaOptions,
        source: IpAddr,
        eviction: Option<CancellationToken>,
    ) -> Result<u64, QuotaExceeded> {
        let QuotaOptions { total, per_source, .. } = *options;
        let limit = if eviction.is_some() { total - total / RESERVED_DIVISOR } else { total };
        if eviction.is_some() {
            let taken = self.sources.get(&source).map_or(0, |entry| entry.connections);
            if taken >= per_source && !self.evict(Some(source)) {
                return Err(QuotaExceeded::Source);
            }
            if self.unauthenticated >= (total / UNAUTHENTICATED_DIVISOR).max(1) {
                self.evict(None);
            }
        }
        if self.taken >= limit && !self.evict(None) {
            return Err(QuotaExceeded::Total);
        }
        Ok(self.insert(source, eviction))
    }

    /// Returns the number of evictions since the last call.
    pub(super) fn take_evicted(&mut self) -> usize {
        std::mem::take(&mut self.evicted)
    }

    fn insert(&mut self, source: IpAddr, eviction: Option<CancellationToken>) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        self.taken += 1;
        let entry = self.sources.entry(source).or_default();
        entry.connections += 1;
        if let Some(eviction) = eviction {
            let before = entry.unauthenticated.len();
            entry.unauthenticated.insert(id, eviction);
            self.recount(source, before);
        }
        id
    }

    /// Evicts the oldest unauthenticated connection of `source` or, given `None`, of the address
    /// that has the most. Returns false if there is none.
    fn evict(&mut self, source: Option<IpAddr>) -> bool {
        let Some(source) = source.or_else(|| Some(self.by_count.last()?.1)) else { return false };
        let Some(entry) = self.sources.get_mut(&source) else { return false };
        let before = entry.unauthenticated.len();
        let Some((_, eviction)) = entry.unauthenticated.pop_first() else { return false };
        eviction.cancel();
        self.evicted += 1;
        self.recount(source, before);
        self.release(source);
        true
    }

    /// Exempts a connection from eviction. Returns false if it was already evicted.
    pub(super) fn mark_trusted(&mut self, source: IpAddr, id: u64) -> bool {
        let Some(entry) = self.sources.get_mut(&source) else { return false };
        let before = entry.unauthenticated.len();
        let was_there = entry.unauthenticated.remove(&id).is_some();
        self.recount(source, before);
        was_there
    }

    /// Removes a closed connection. An evicted connection was already subtracted at eviction.
    pub(super) fn remove(&mut self, source: IpAddr, id: u64, is_trusted: bool) {
        if is_trusted || self.mark_trusted(source, id) {
            self.release(source);
        }
    }

    fn release(&mut self, source: IpAddr) {
        self.taken = self.taken.saturating_sub(1);
        let Some(entry) = self.sources.get_mut(&source) else { return };
        entry.connections = entry.connections.saturating_sub(1);
        if entry.connections == 0 {
            self.sources.remove(&source);
        }
    }

    /// Updates the totals after the number of unauthenticated connections of `source` changed from
    /// `before`.
    fn recount(&mut self, source: IpAddr, before: usize) {
        let after = self.sources.get(&source).map_or(0, |entry| entry.unauthenticated.len());
        self.unauthenticated = (self.unauthenticated + after).saturating_sub(before);
        self.by_count.remove(&(before, source));
        if after > 0 {
            self.by_count.insert((after, source));
        }
    }
}

/// One in this many connections is reserved for known addresses.
const RESERVED_DIVISOR: usize = 8;

/// At most one in this many connections may be unauthenticated.
const UNAUTHENTICATED_DIVISOR: usize = 2;
