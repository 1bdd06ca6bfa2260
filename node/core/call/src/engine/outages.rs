//! The periods in which calls were not served: the outages that the leader has recorded, and the gaps
//! in this node's lease. A call may have missed its BYE in either.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_model::{Millis, Outage, SlotId, TransferReason, limits};

/// The total time without a lease after which calls are probed: a quarter of Timer F.
const MAX_LEASE_GAPS_MS: u64 = 8_000;

/// The longest that a node is silent before its slots are taken over, if no outage is recorded.
const MAX_TAKEOVER_MS: u64 = 7_000;

/// The outages that an engine knows of.
#[derive(Debug, Default)]
pub(super) struct Outages {
    /// See [`crate::Input::Outages`].
    pub(super) recorded: Arc<[Outage]>,
    pub(super) lease_gaps: LeaseGaps,
    /// When each address of the cluster was last taken from a failed node.
    pub(super) taken_over: BTreeMap<SocketAddr, Millis>,
}

impl Outages {
    pub(super) fn is_empty(&self) -> bool {
        self.recorded.is_empty() && self.lease_gaps.outage.is_none()
    }

    /// Returns the addresses of a failed node whose slots may still be arriving.
    pub(super) fn just_taken_over(&self, now: Millis) -> Vec<SocketAddr> {
        let recent =
            self.taken_over.iter().filter(|(_, at)| now.since(**at) < limits::TOMBSTONE_MS);
        recent.map(|(address, _)| *address).collect()
    }

    /// Returns the end of the latest outage during which a call may have ended.
    pub(super) fn latest_end(&self, is_affected: impl Fn(&Outage) -> bool) -> Option<Millis> {
        let outages = self.recorded.iter().chain(&self.lease_gaps.outage);
        outages.filter(|outage| is_affected(outage)).map(|outage| outage.until).max()
    }

    /// Returns until when a call's previous owner is known to have worked, or `None` if it has handed
    /// the call over without a fault.
    pub(super) fn served_until(
        &self,
        now: Millis,
        slot: SlotId,
        admitted_at: Millis,
        reason: TransferReason,
    ) -> Option<Millis> {
        let is_covered = |outage: &&Outage| {
            outage.until >= admitted_at
                && outage.slots.as_ref().is_none_or(|slots| slots.contains(&slot))
        };
        let recorded = self.recorded.iter().filter(is_covered).map(|outage| outage.since).min();
        let is_planned = matches!(reason, TransferReason::Drain | TransferReason::Failback);
        recorded.or((!is_planned).then_some(Millis(now.0.saturating_sub(MAX_TAKEOVER_MS))))
    }
}

/// Detects a lease that is lost so often that every retransmission of a BYE may be dropped, even
/// though the leader records no outage. The calls are probed, but their end is not estimated.
#[derive(Debug, Default)]
pub(super) struct LeaseGaps {
    /// The total length of the current series of gaps.
    total_ms: u64,
    last_end: Millis,
    /// Set when the total reaches [`MAX_LEASE_GAPS_MS`].
    outage: Option<Outage>,
}

impl LeaseGaps {
    /// Adds a period without a lease. A series ends after a transaction's lifetime without a gap.
    pub(super) fn add(
        &mut self,
        since: Millis,
        until: Millis,
        slots: impl Iterator<Item = SlotId>,
    ) {
        if since.since(self.last_end) > limits::TOMBSTONE_MS {
            self.total_ms = 0;
        }
        self.total_ms = self.total_ms.saturating_add(until.since(since));
        self.last_end = until;
        if self.total_ms >= MAX_LEASE_GAPS_MS {
            self.total_ms = 0;
            let slots = Some(slots.collect());
            self.outage = Some(Outage { since: until, until, slots, addresses: Vec::new() });
        }
    }
}
