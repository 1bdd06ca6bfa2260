//! The gaps in our service, and whether a hang-up may have fallen into one.
//!
//! A BYE that is lost in a gap is retransmitted, and nothing in the copy shows that. A copy can arrive
//! only within a *window* after the gap, which follows from the retransmission schedule. Each BYE in that
//! window gets the benefit of the doubt.
//!
//! Invariant: the result is never later than the first BYE that the peer has sent.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use holdline_model::{Millis, Outage, SlotId};
use holdline_sip::transaction::TimerConfig;

/// Added to each window, for the peer's timers and the time in transit.
const SLACK_MS: u64 = 250;

/// The end of a gap is noticed at most this much later, by a probe or by gossip.
const END_LAG_MS: u64 = 3_000;

/// A recorded outage starts at most this much before a node stops answering calls: the interval of
/// `InService`, plus the most by which that is dated back.
const START_LEAD_MS: u64 = 4_000;

/// A period in which a message to one of the cluster's addresses may have been lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The address.
    pub address: SocketAddr,
    /// The last time at which the address is known to have been served.
    pub since: Millis,
    /// When the gap was noticed. The service had stopped by then.
    pub noticed_at: Millis,
    /// When it was served again, or `None` if the gap lasts.
    pub until: Option<Millis>,
}

/// The gaps that an engine knows of.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// See [`crate::Input::Gaps`].
    pub(crate) observed: Arc<[Gap]>,
    /// See [`crate::Input::Outages`].
    pub(crate) recorded: Arc<[Outage]>,
}

/// How the switch learns that a party has hung up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// By a BYE over UDP, which is retransmitted at intervals of at most T2.
    Datagram,
    /// By a BYE over a connection. TCP doubles its intervals without that limit.
    Stream,
    /// By a 481 to a request of ours. The BYE went to a connection that has died.
    NoDialog,
}

/// A hang-up that has reached the switch, or may be on its way when the call ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hangup<'a> {
    pub(crate) notice: Notice,
    pub(crate) arrived: Millis,
    pub(crate) slot: SlotId,
    /// The address at which the BYE has arrived, or is expected.
    pub(crate) local: SocketAddr,
    /// The addresses to which the party may have sent a BYE.
    pub(crate) addresses: &'a [SocketAddr],
    /// Whether the party has not moved away from a dead address, so that its BYE cannot arrive.
    pub(crate) is_stranded: bool,
    pub(crate) answered_at: Millis,
    /// See [`holdline_leg::Peer::alive_at`].
    pub(crate) alive_at: Millis,
    /// See [`holdline_model::AnswerState::verified_at`]. Unlike `alive_at`, it outlasts a takeover.
    pub(crate) verified_at: Millis,
}

impl Gaps {
    /// Returns the earliest time at which a party may have hung up, if a gap may have hidden that.
    pub(crate) fn earliest(&self, hangup: Hangup<'_>, timers: TimerConfig) -> Option<Millis> {
        let timeout_ms = timers.transaction_timeout_ms();
        let mut earliest = hangup.arrived;
        let doubled_ms = |gap: &Range<Millis>| {
            let lasted_ms = gap.end.since(gap.start.max(hangup.answered_at));
            lasted_ms.saturating_add(timers.t1_ms().into())
        };
        // The longest time from the end of a gap to the next copy of a BYE that fell into it.
        let copy_within_ms = |gap: &Range<Millis>| match hangup.notice {
            Notice::Datagram => Some(doubled_ms(gap).min(timers.t2_ms().into())),
            Notice::Stream => Some(doubled_ms(gap).min(timeout_ms)),
            Notice::NoDialog => None,
        };
        let mut gaps = self.periods(hangup, timeout_ms);
        gaps.retain(|gap| gap.end > hangup.answered_at);
        // A gap in the window of an earlier one may swallow a late copy, however short it is. The next
        // copy then comes as late as after one gap that spans both.
        gaps.dedup_by(|next, kept| {
            let may_swallow =
                copy_within_ms(kept).is_some_and(|ms| next.start.since(kept.end) <= ms + SLACK_MS);
            if may_swallow {
                kept.end = next.end;
            }
            may_swallow
        });
        let outlived_until = hangup.alive_at.max(hangup.verified_at);
        for gap in gaps.into_iter().rev() {
            let window_ms = match copy_within_ms(&gap) {
                Some(window_ms) => window_ms,
                // We learn of it only when we ask. A party that was active well after the gap has
                // lost its dialog in some other way.
                None if hangup.alive_at.since(gap.end) > doubled_ms(&gap) => break,
                // A later gap explains it, and the party has outlived this one.
                None if earliest < hangup.arrived && outlived_until >= gap.end => break,
                None => timeout_ms,
            };
            if earliest.since(gap.end) <= window_ms + SLACK_MS {
                earliest = earliest.min(gap.start);
            }
        }
        // A BYE lives for one timeout, and for another if it is sent again on a new connection.
        let oldest = Millis(hangup.arrived.0.saturating_sub(2 * timeout_ms));
        let earliest = earliest.max(oldest).max(hangup.alive_at).max(hangup.answered_at);
        (earliest < hangup.arrived).then_some(earliest)
    }

    /// Returns the gaps that concern a hang-up, in order and without overlaps.
    fn periods(&self, hangup: Hangup<'_>, timeout_ms: u64) -> Vec<Range<Millis>> {
        // An address may stay dead for good, but a party that has moved no longer uses it.
        let end_of = |gap: &Gap| match gap.until {
            Some(until) => until,
            None if hangup.is_stranded || hangup.local == gap.address => hangup.arrived,
            None => hangup.arrived.min(gap.since.plus_ms(timeout_ms)),
        };
        // A call that was answered in the last moments of a gap shows that it was over already.
        let was_over = |stopped_by: Millis, end: Millis| {
            hangup.answered_at > stopped_by && end.since(hangup.answered_at) <= END_LAG_MS
        };
        let observed = self.observed.iter().filter(|gap| hangup.addresses.contains(&gap.address));
        let observed = observed.filter(|gap| !was_over(gap.noticed_at, end_of(gap)));
        let observed = observed.map(|gap| gap.since..end_of(gap));
        let recorded = self.recorded.iter().filter(|outage| {
            outage.covers(hangup.slot, hangup.addresses.iter().copied(), hangup.answered_at)
                // On an idle cluster `since` is long past, and a slot answers no call before its outage ends.
                && (outage.slots.is_some() || !was_over(outage.since.plus_ms(START_LEAD_MS), outage.until))
        });
        let mut all: Vec<Range<Millis>> =
            observed.chain(recorded.map(|outage| outage.since..outage.until)).collect();
        all.sort_unstable_by_key(|period| period.start);
        all.dedup_by(|next, kept| {
            let overlaps = next.start <= kept.end;
            if overlaps {
                kept.end = kept.end.max(next.end);
            }
            overlaps
        });
        all
    }
}
