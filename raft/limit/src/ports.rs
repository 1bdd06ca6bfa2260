//! The relay's pairs of ports at each address (docs/concepts/internals/media.md). A pair is named by
//! its even port.
//!
//! The pairs in use are rebuilt from the call records, so none can leak. Only the order in which pairs
//! were freed is stored.
//!
//! Invariant: a pair is assigned only while no other active call has it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use holdline_model::media::{CallMedia, UNASSIGNED_PORT};
use holdline_model::{CallId, CallRecord, Name, Phase};

/// The reserve is one in this many of an address's pairs.
const RESERVE_ONE_IN: usize = 8;

/// A tenant may hold this many times the pairs that are still free: two thirds of an idle address, and
/// less of a busy one. [`holdline_model::access`] shares the pools of the admin API in the same way.
const QUOTA_PER_FREE: usize = 2;

/// The pairs of one call with video, which are within any quota.
const MIN_QUOTA: usize = 4;

/// Which pairs a call may be assigned.
#[derive(Clone, Copy, Debug)]
pub struct PortRequest<'a> {
    /// The ports of each address.
    pub range: &'a RangeInclusive<u16>,
    pub may_use_reserve: bool,
    /// Whether the quota of the call's tenant applies.
    pub has_quota: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PortTable {
    /// The sockets of each active call, with the tenant against whose quota they count.
    calls: BTreeMap<CallId, BTreeSet<(SocketAddr, Name)>>,
    pools: BTreeMap<IpAddr, Pool>,
}

/// The pairs of one address.
#[derive(Clone, Debug, Default)]
struct Pool {
    used: BTreeSet<u16>,
    /// The number of pairs of each tenant that has any.
    by_tenant: BTreeMap<Name, usize>,
    /// The value of `releases` when each pair was last freed. A pair that was never used has no entry.
    freed: BTreeMap<u16, u64>,
    releases: u64,
    /// The range of the latest request.
    range: Option<RangeInclusive<u16>>,
    /// The free pairs of `range`, in the order in which they are assigned: those that have been idle
    /// for longest first, so that a peer's late packets do not reach another call.
    free: BTreeSet<(u64, u16)>,
}

impl PortTable {
    /// Replaces as many [`UNASSIGNED_PORT`]s as the request allows. They are taken only by
    /// [`Self::follow`], so the caller may discard the result.
    pub(crate) fn assign(&mut self, call: CallId, media: &mut CallMedia, request: PortRequest<'_>) {
        let held = self.calls.get(&call).into_iter().flatten().map(|(socket, _)| *socket);
        let mut released: Vec<SocketAddr> =
            held.filter(|socket| media.sockets().all(|kept| kept != *socket)).collect();
        let mut taken_at: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for leg in &mut media.legs {
            let address = leg.address;
            let pool = self.pools.entry(address).or_default();
            pool.set_range(request.range);
            let taken = taken_at.entry(address).or_default();
            for port in leg.ports.iter_mut().filter(|port| **port == UNASSIGNED_PORT) {
                if let Some(free) = pool.next_free(*taken, &media.tenant, request) {
                    *port = free;
                    *taken += 1;
                } else if let Some(own) = released.iter().position(|own| own.ip() == address) {
                    // A failover can always use the ports of the target that has failed.
                    *port = released.remove(own).port();
                }
            }
        }
    }

    /// Follows a change to a call. Returns the sockets that it has freed.
    pub(crate) fn follow(&mut self, record: &CallRecord) -> Vec<SocketAddr> {
        let mut after = BTreeSet::new();
        if let Some(media) = record.media.as_deref().filter(|_| record.phase != Phase::Finished) {
            after.extend(media.sockets().map(|socket| (socket, media.tenant.clone())));
        }
        let before = self.calls.remove(&record.call).unwrap_or_default();
        let mut freed = Vec::new();
        for (socket, tenant) in before.difference(&after) {
            self.pools.entry(socket.ip()).or_default().release(socket.port(), tenant);
            freed.push(*socket);
        }
        for (socket, tenant) in after.difference(&before) {
            self.pools.entry(socket.ip()).or_default().hold(socket.port(), tenant);
        }
        if !after.is_empty() {
            self.calls.insert(record.call, after);
        }
        freed
    }

    /// Forgets the addresses without calls, which may no longer exist. Returns the sockets whose
    /// records are to be deleted.
    pub(crate) fn forget_idle(&mut self) -> Vec<SocketAddr> {
        let mut forgotten = Vec::new();
        for (ip, pool) in self.pools.extract_if(.., |_, pool| pool.used.is_empty()) {
            forgotten.extend(pool.freed.into_keys().map(|port| SocketAddr::new(ip, port)));
        }
        forgotten
    }

    /// Returns the position of a pair in the order in which those of its address were freed.
    pub(crate) fn stored(&self, socket: SocketAddr) -> Option<u64> {
        self.pools.get(&socket.ip())?.freed.get(&socket.port()).copied()
    }

    /// Adds a result of [`Self::stored`] to a table that has not served a request.
    pub(crate) fn restore(&mut self, socket: SocketAddr, position: u64) {
        let pool = self.pools.entry(socket.ip()).or_default();
        pool.freed.insert(socket.port(), position);
        pool.releases = pool.releases.max(position);
    }

    fn freed(&self) -> impl Iterator<Item = (&IpAddr, &BTreeMap<u16, u64>)> {
        let freed = self.pools.iter().map(|(ip, pool)| (ip, &pool.freed));
        freed.filter(|(_, freed)| !freed.is_empty())
    }
}

/// The other fields are derived from those that are compared, some of them on demand.
impl PartialEq for PortTable {
    fn eq(&self, other: &Self) -> bool {
        self.calls == other.calls && self.freed().eq(other.freed())
    }
}

impl Eq for PortTable {}

impl Pool {
    /// Lists the free pairs. That takes a pass over the range, but only after a restart or a change of
    /// `media.ports`.
    fn set_range(&mut self, range: &RangeInclusive<u16>) {
        if self.range.as_ref() != Some(range) {
            let pairs = range.clone().filter(|port| is_pair_in(range, *port));
            let free = pairs.filter(|port| !self.used.contains(port));
            self.free = free.map(|port| self.queue_entry(port)).collect();
            self.range = Some(range.clone());
        }
    }

    /// Returns the pair for a call that has just been assigned `taken` others, if it may have one.
    fn next_free(&self, taken: usize, tenant: &Name, request: PortRequest<'_>) -> Option<u16> {
        let pairs = request.range.len() / 2;
        let reserve = if request.may_use_reserve { 0 } else { pairs / RESERVE_ONE_IN };
        let held = self.by_tenant.get(tenant).copied().unwrap_or(0) + taken;
        let is_limited = request.has_quota && held >= MIN_QUOTA;
        let for_others = if is_limited { held / QUOTA_PER_FREE } else { 0 };
        let (_, port) = self.free.iter().nth(taken)?;
        (self.free.len() > taken + reserve + for_others).then_some(*port)
    }

    fn hold(&mut self, port: u16, tenant: &Name) {
        let is_new = self.used.insert(port);
        debug_assert!(is_new, "two calls have port {port}");
        let entry = self.queue_entry(port);
        self.free.remove(&entry);
        *self.by_tenant.entry(tenant.clone()).or_default() += 1;
    }

    fn release(&mut self, port: u16, tenant: &Name) {
        self.used.remove(&port);
        self.releases += 1;
        self.freed.insert(port, self.releases);
        if self.range.as_ref().is_some_and(|range| is_pair_in(range, port)) {
            self.free.insert((self.releases, port));
        }
        if let Some(held @ 2..) = self.by_tenant.remove(tenant) {
            self.by_tenant.insert(tenant.clone(), held - 1);
        }
    }

    fn queue_entry(&self, port: u16) -> (u64, u16) {
        (self.freed.get(&port).copied().unwrap_or(0), port)
    }
}

/// Returns whether a port is even, and is in the range with its successor (RFC 3550 section 11).
fn is_pair_in(range: &RangeInclusive<u16>, port: u16) -> bool {
    port != UNASSIGNED_PORT
        && port.is_multiple_of(2)
        && (*range.start()..*range.end()).contains(&port)
}
