//! The lease: an expiry time that any thread can read without a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use holdline_model::mutant;
use parking_lot::Mutex;

use crate::clock::{self, ClockOffsets};
use crate::store::PendingSyncs;
use crate::wire::Impairment;

/// The time until which this node may act as the owner of its slots. Clones share the lease.
///
/// Code that is about to act (send, bind an address, fire a timer) must call [`Lease::is_valid`]
/// with the current time. Expiry is not signalled: a lease ends by itself, even if every task is
/// stuck. It also ends if the machine has been paused, whatever the monotonic clock shows.
#[derive(Clone, Debug)]
pub struct Lease {
    cell: Arc<Cell>,
}

#[derive(Debug)]
struct Cell {
    /// The origin of `until`.
    base: Instant,
    /// The expiry, in nanoseconds since `base`. 0 before the first grant.
    until: AtomicU64,
    /// Until when this node may hold its addresses without a lease, like `until`.
    hold_until: AtomicU64,
    /// The clock offsets at the time of the last granted request.
    boot_ahead: AtomicI64,
    wall_ahead: AtomicI64,
    /// The leader reported that calls may fail over to this node.
    safe: AtomicBool,
    /// Why this node has declined to hold a lease, if it has.
    declined: Mutex<Option<Impairment>>,
    is_loop_stalled: AtomicBool,
    pending: PendingSyncs,
    /// A disk has stalled if a sync takes longer than this.
    sync_limit: Duration,
}

impl Lease {
    pub(crate) fn new(pending: PendingSyncs, sync_limit: Duration) -> Self {
        Self {
            cell: Arc::new(Cell {
                base: clock::now(),
                until: AtomicU64::new(0),
                hold_until: AtomicU64::new(0),
                boot_ahead: AtomicI64::new(0),
                wall_ahead: AtomicI64::new(0),
                safe: AtomicBool::new(false),
                declined: Mutex::new(None),
                is_loop_stalled: AtomicBool::new(false),
                pending,
                sync_limit,
            }),
        }
    }

    /// Returns whether this node may act as owner at `now`.
    #[must_use]
    pub fn is_valid(&self, now: Instant) -> bool {
        let until = self.cell.until.load(Ordering::Acquire);
        if mutant::is("no-lease") && until > 0 {
            return true;
        }
        self.nanos(now) < until && !ClockOffsets::read().shows_a_gap_since(self.granted())
    }

    /// Returns whether no other node can have been given this node's addresses at `now`. This
    /// outlasts the lease during an election, but does not permit acting on calls.
    #[must_use]
    pub fn may_hold_addresses(&self, now: Instant) -> bool {
        self.is_valid(now)
            || (self.nanos(now) < self.cell.hold_until.load(Ordering::Acquire)
                && !ClockOffsets::read().shows_a_gap_since(self.granted()))
    }

    /// Extends the hold on the addresses, unless it has ended. They may have moved then, and only a
    /// new lease shows that this node knows where.
    pub(crate) fn hold_addresses(&self, until: Instant, now: Instant) {
        if self.may_hold_addresses(now) {
            self.cell.hold_until.fetch_max(self.nanos(until), Ordering::AcqRel);
        }
    }

    /// Returns when the lease ends or ended, or `None` if none was ever granted.
    #[must_use]
    pub fn valid_until(&self) -> Option<Instant> {
        let until = self.cell.until.load(Ordering::Acquire);
        (until > 0).then(|| self.cell.base + Duration::from_nanos(until))
    }

    /// Returns whether the leader last reported that calls may fail over to this node. Meaningful
    /// only while the lease is valid.
    #[must_use]
    pub fn is_safe(&self) -> bool {
        self.cell.safe.load(Ordering::Acquire)
    }

    /// Declines leases for `cause`, or accepts them again with `None`, and returns the previous
    /// setting. A node declines when it cannot serve calls; its slots then move as if it were dead.
    pub fn decline(&self, cause: Option<Impairment>) -> Option<Impairment> {
        std::mem::replace(&mut *self.cell.declined.lock(), cause)
    }

    /// Declines leases while a loop that serves calls is stuck, which Raft's threads cannot notice.
    pub fn set_loop_stalled(&self, is_stalled: bool) {
        self.cell.is_loop_stalled.store(is_stalled, Ordering::Release);
    }

    /// Returns whether this node must not hold a lease, because it has declined or its disk has
    /// stalled.
    #[must_use]
    pub fn is_declined(&self) -> bool {
        self.declined().is_some()
    }

    /// Returns the impairment that this node has detected by itself.
    pub(crate) fn declined(&self) -> Option<Impairment> {
        let cause = *self.cell.declined.lock();
        let is_stalled = self.cell.pending.oldest() > Some(self.cell.sync_limit);
        let is_loop_stalled = self.cell.is_loop_stalled.load(Ordering::Acquire);
        cause
            .or(is_stalled.then_some(Impairment::DiskStalled))
            .or(is_loop_stalled.then_some(Impairment::LoopStalled))
    }

    pub(crate) fn set_safe(&self, safe: bool) {
        self.cell.safe.store(safe, Ordering::Release);
    }

    /// Applies a grant that lasts until `until` and was requested at the given clock offsets. Each
    /// grant is valid on its own, so an earlier expiry does not shorten the lease, unless the
    /// machine was paused since the previous grant. Only one task may call this.
    pub(crate) fn extend(&self, until: Instant, at_request: ClockOffsets) {
        let until = self.nanos(until);
        if at_request.shows_a_gap_since(self.granted()) {
            self.cell.until.store(until, Ordering::Release);
            self.cell.hold_until.store(0, Ordering::Release);
        } else {
            self.cell.until.fetch_max(until, Ordering::AcqRel);
        }
        // Store the offsets last. A concurrent reader may then see a valid lease as expired, but
        // never the reverse.
        self.cell.boot_ahead.store(at_request.boot, Ordering::Release);
        self.cell.wall_ahead.store(at_request.wall, Ordering::Release);
    }

    fn granted(&self) -> ClockOffsets {
        let boot = self.cell.boot_ahead.load(Ordering::Acquire);
        ClockOffsets { boot, wall: self.cell.wall_ahead.load(Ordering::Acquire) }
    }

    /// Converts to nanoseconds since `base`. A `u64` covers 584 years.
    fn nanos(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.cell.base).as_nanos()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_valid_until_just_before_its_expiry() {
        let lease = Lease::new(PendingSyncs::default(), Duration::MAX);
        let now = clock::now();
        assert!(!lease.is_valid(now));
        assert_eq!(lease.valid_until(), None);
        let end = now + Duration::from_millis(300);
        lease.extend(end, ClockOffsets::read());
        assert!(lease.is_valid(end - Duration::from_nanos(1)));
        assert!(!lease.is_valid(end));
        assert_eq!(lease.valid_until(), Some(end));
    }

    #[test]
    fn a_hold_on_the_addresses_outlasts_the_lease_but_is_never_revived() {
        let lease = Lease::new(PendingSyncs::default(), Duration::MAX);
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        lease.extend(at(300), ClockOffsets::read());
        lease.hold_addresses(at(500), at(299));
        lease.hold_addresses(at(700), at(499));
        assert!(lease.may_hold_addresses(at(699)) && !lease.is_valid(at(300)));
        lease.hold_addresses(at(900), at(700));
        assert!(!lease.may_hold_addresses(at(700)));
    }

    #[test]
    fn a_shorter_grant_does_not_shorten_the_lease() {
        let lease = Lease::new(PendingSyncs::default(), Duration::MAX);
        let end = clock::now() + Duration::from_millis(300);
        lease.extend(end, ClockOffsets::read());
        lease.extend(end - Duration::from_millis(100), ClockOffsets::read());
        assert_eq!(lease.valid_until(), Some(end));
    }

    #[test]
    fn a_lease_from_before_a_machine_pause_is_void() {
        const PAUSE: i64 = 3_000_000_000;
        let now = clock::now();
        let end = now + Duration::from_millis(300);
        let running = ClockOffsets::read();
        // Either the boot clock or the corrected wall clock has gained 3 s since the grant.
        for before in [
            ClockOffsets { boot: running.boot - PAUSE, ..running },
            ClockOffsets { wall: running.wall - PAUSE, ..running },
        ] {
            let lease = Lease::new(PendingSyncs::default(), Duration::MAX);
            lease.extend(end, before);
            assert!(!lease.is_valid(now));
            let shorter = end - Duration::from_millis(100);
            lease.extend(shorter, running);
            assert!(lease.is_valid(now));
            assert_eq!(lease.valid_until(), Some(shorter), "the old grant is discarded");
        }
    }
}
