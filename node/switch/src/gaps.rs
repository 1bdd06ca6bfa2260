//! Observes the gaps in the service at the cluster's addresses, so that a BYE that was lost in one is
//! not billed until its retransmission.
//!
//! Each node observes for itself, from the probes that it sends anyway. A call's owner need not hold the
//! addresses of its legs, so it observes all of them.
//!
//! Invariant: a gap starts no later than the service has stopped.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use holdline_call::Gap;
use holdline_model::{Millis, NodeId};

/// A holder that is silent for longer is in a gap. It exceeds the interval of the probes, and is below
/// T1, after which the first copy of a lost BYE can arrive.
pub(crate) const SILENCE_MS: u64 = 450;

/// The longest that a holder fails to serve while it responds to probes, before it loses its addresses.
const IMPAIRED_MS: u64 = 3_500;

/// How long a holder's report of uncommitted changes counts. It outlasts their timeout and the lease.
const REPORT_MS: u64 = 3_000;

/// The most by which such reports date a gap back, because an overloaded holder always has some.
const MAX_UNCOMMITTED_MS: u64 = 10_000;

/// How long an address may be unserved before and after a node learns that it has moved.
const MOVE_MS: u64 = 100;

/// How long a gap is remembered: the longest window, and a chain of gaps before it.
const KEPT_MS: u64 = 120_000;

/// The most gaps that are remembered for one address. Beyond that, the oldest two become one.
const MAX_GAPS: usize = 16;

/// What is known about an address now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting {
    pub(crate) holder: NodeId,
    /// When the holder last responded, or `None` if it is known not to serve the address.
    pub(crate) heard_at: Option<Millis>,
    /// How much of the time since then this node was stalled, and could not hear the holder.
    pub(crate) stalled_ms: u64,
    /// See [`holdline_runtime::switch_handle::SwitchStatus::uncommitted_since`], as the holder reports it.
    pub(crate) uncommitted_since: Option<Millis>,
}

/// The gaps at each address.
#[derive(Debug, Default)]
pub(crate) struct GapWatch {
    addresses: BTreeMap<SocketAddr, Service>,
}

#[derive(Debug)]
struct Service {
    holder: NodeId,
    /// The last time at which the address is known to have been served.
    served_at: Millis,
    /// From the holder's oldest uncommitted change to its last report of one. A BYE that it has received
    /// in that time is lost with it.
    uncommitted: Option<Range<Millis>>,
    /// In order. Only the last can be open.
    gaps: Vec<Gap>,
}

impl GapWatch {
    /// Records a sighting. `was_impaired` returns whether a former holder has lost the address for a
    /// fault that has left it running.
    pub(crate) fn observe(
        &mut self,
        now: Millis,
        address: SocketAddr,
        sighting: Sighting,
        was_impaired: impl FnOnce(NodeId) -> bool,
    ) {
        let Sighting { holder, heard_at, stalled_ms, uncommitted_since } = sighting;
        let first = Service { holder, served_at: now, uncommitted: None, gaps: Vec::new() };
        let service = self.addresses.entry(address).or_insert(first);
        service.uncommitted.take_if(|reported| now.since(reported.end) > REPORT_MS);
        let former = std::mem::replace(&mut service.holder, holder);
        if former != holder {
            let is_unnoticed = !service.is_in_gap() && was_impaired(former);
            let lead_ms = if is_unnoticed { IMPAIRED_MS } else { MOVE_MS };
            service.open(
                now,
                address,
                service.served_at.min(Millis(now.0.saturating_sub(lead_ms))),
            );
            service.uncommitted = None;
        }
        if let Some(since) = uncommitted_since {
            let since = service.uncommitted.as_ref().map_or(since, |known| known.start.min(since));
            service.uncommitted =
                Some(since.max(Millis(now.0.saturating_sub(MAX_UNCOMMITTED_MS)))..now);
        }
        match heard_at.filter(|at| now.since(*at).saturating_sub(stalled_ms) <= SILENCE_MS) {
            Some(at) => {
                service.served_at = service.served_at.max(at);
                if let Some(gap) = service.gaps.last_mut().filter(|gap| gap.until.is_none()) {
                    gap.until = Some(now.plus_ms(MOVE_MS));
                }
            }
            None => service.open(now, address, service.served_at),
        }
    }

    /// Forgets the gaps that no BYE can have fallen into any more, and returns the others.
    pub(crate) fn gaps(&mut self, now: Millis) -> Arc<[Gap]> {
        for service in self.addresses.values_mut() {
            service.gaps.retain(|gap| gap.until.is_none_or(|until| now.since(until) < KEPT_MS));
        }
        self.addresses.values().flat_map(|service| &service.gaps).copied().collect()
    }
}

impl Service {
    fn is_in_gap(&self) -> bool {
        self.gaps.last().is_some_and(|gap| gap.until.is_none())
    }

    fn open(&mut self, now: Millis, address: SocketAddr, since: Millis) {
        if self.is_in_gap() {
            return;
        }
        let since = self.uncommitted.as_ref().map_or(since, |reported| reported.start.min(since));
        self.gaps.push(Gap { address, since, noticed_at: now, until: None });
        if self.gaps.len() > MAX_GAPS {
            let oldest = self.gaps.remove(0);
            self.gaps[0].since = self.gaps[0].since.min(oldest.since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: SocketAddr =
        SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 5060);

    /// Observes `(now, holder, heard_at, stalled_ms)` in turn, and returns the gaps.
    fn gaps(is_impaired: bool, seen: &[(u64, u64, Option<u64>, u64)]) -> Vec<(u64, Option<u64>)> {
        let mut watch = GapWatch::default();
        for &(now, holder, heard_at, stalled_ms) in seen {
            let sighting = Sighting {
                holder: NodeId(holder),
                heard_at: heard_at.map(Millis),
                stalled_ms,
                uncommitted_since: None,
            };
            watch.observe(Millis(now), ADDRESS, sighting, |_| is_impaired);
        }
        let gaps = watch.gaps(Millis(seen.last().unwrap().0));
        gaps.iter().map(|gap| (gap.since.0, gap.until.map(|until| until.0))).collect()
    }

    const SERVED: (u64, u64, Option<u64>, u64) = (10_000, 1, Some(9_900), 0);

    #[test]
    fn a_silent_holder_is_in_a_gap_from_its_last_response() {
        let heard = (10_200, 1, Some(10_150), 0);
        assert_eq!(gaps(false, &[SERVED, heard, (10_600, 1, Some(10_150), 0)]), []);
        let silent = (10_700, 1, Some(10_150), 0);
        assert_eq!(gaps(false, &[SERVED, heard, silent]), [(10_150, None)]);
        let taken = [SERVED, heard, silent, (11_500, 2, None, 0), (11_600, 2, Some(11_600), 0)];
        assert_eq!(gaps(true, &taken), [(10_150, Some(11_700))]);
    }

    #[test]
    fn a_gap_starts_with_the_changes_that_the_holder_has_just_failed_to_commit() {
        for (moved_at, expected) in [(16_000, 10_100), (19_000, 18_900)] {
            let mut watch = GapWatch::default();
            let reports = [(11_000, 1, Some(10_100)), (13_500, 1, Some(12_000)), (15_900, 1, None)];
            for (now, holder, since) in
                reports.into_iter().chain([(moved_at - 100, 1, None), (moved_at, 2, None)])
            {
                let (now, uncommitted_since) = (Millis(now), since.map(Millis));
                let sighting = Sighting {
                    holder: NodeId(holder),
                    heard_at: Some(now),
                    stalled_ms: 0,
                    uncommitted_since,
                };
                watch.observe(now, ADDRESS, sighting, |_| false);
            }
            assert_eq!(watch.gaps(Millis(moved_at))[0].since, Millis(expected));
        }
    }

    #[test]
    fn our_own_stall_is_no_gap() {
        assert_eq!(gaps(false, &[SERVED, (12_000, 1, Some(9_900), 1_900)]), []);
    }

    #[test]
    fn every_move_is_a_gap_and_that_from_an_impaired_holder_is_longer() {
        let moved = [SERVED, (10_050, 2, Some(10_050), 0)];
        assert_eq!(gaps(false, &moved), [(9_950, Some(10_150))]);
        assert_eq!(gaps(true, &moved), [(6_550, Some(10_150))]);
    }

    #[test]
    fn gaps_are_bounded_in_number_and_age() {
        let flap = |round: u64| {
            let at = 10_000 + round * 1_000;
            [(at, 1, Some(at), 0), (at + 500, 1, None, 0)]
        };
        let mut seen: Vec<_> = (0..40).flat_map(flap).collect();
        let many = gaps(false, &seen);
        assert_eq!((many.len(), many[0].0), (MAX_GAPS, 10_000));
        seen.extend([(60_000, 1, Some(60_000), 0), (200_000, 1, Some(200_000), 0)]);
        assert_eq!(gaps(false, &seen), []);
    }
}
