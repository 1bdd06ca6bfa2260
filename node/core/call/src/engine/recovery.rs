//! Takeover: rebuilds calls from their records and retransmits messages that were committed but
//! possibly not sent. Retransmissions are paced to avoid a burst. An established call that
//! has nothing to do starts as an idle call.
//!
//! Each slot retransmits at half its recent message rate, estimated from its tombstones, so that
//! new calls and retransmissions together stay below twice the usual rate. Slots are paced
//! independently.
//!
//! Active calls and the newest tombstones go first, because the previous owner may have sent
//! nothing for them. Older tombstones follow after a delay, newest first. The previous owner has
//! already retransmitted their messages, and right after a takeover the callers' own
//! retransmissions double the load.

use std::cmp::Reverse;
use std::net::SocketAddr;

use holdline_model::hash::mix;
use holdline_model::{CallId, CallRecord, Epoch, Millis, Phase, SlotId, TransferReason, limits};

use super::CallEngine;
use crate::controller::gained::Gained;
use crate::controller::{Call, CallInput, SettledCall, has_nothing_to_resend};
use crate::{DropReason, Event, GainedCall};

/// Assigns retransmission times to the calls of one slot.
#[derive(Clone, Debug)]
pub(crate) struct ResendPacer {
    interval_us: u64,
    /// The next retransmission time, in microseconds.
    next_us: u64,
    /// A one-time offset after the first call, so that slots gained together do not send in
    /// lockstep.
    phase_us: u64,
}

impl ResendPacer {
    /// Creates a pacer for a slot gained at `now`.
    pub(crate) fn new(now: Millis, slot: SlotId, ended: EndedCalls) -> Self {
        let usual_per_s = ended.calls.saturating_mul(MESSAGES_PER_CALL * 1_000) / ended.within_ms();
        let per_s = (usual_per_s / 2).clamp(MIN_RESENDS_PER_S, MAX_RESENDS_PER_S);
        let interval_us = 1_000_000 / per_s.max(1);
        let phase_us = mix(u64::from(slot.0)) % interval_us.max(1);
        Self { interval_us, next_us: now.plus_ms(1).0.saturating_mul(1_000), phase_us }
    }

    /// Returns the retransmission time for the next call.
    pub(crate) fn next(&mut self) -> Millis {
        let at_us = self.next_us;
        let phase_us = std::mem::take(&mut self.phase_us);
        self.next_us = at_us.saturating_add(self.interval_us).saturating_add(phase_us);
        Millis(at_us / 1_000)
    }
}

/// A summary of a slot's tombstones, for estimating its call rate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EndedCalls {
    calls: u64,
    oldest: Option<Millis>,
    youngest: Option<Millis>,
}

impl EndedCalls {
    fn of<'a>(records: impl IntoIterator<Item = &'a CallRecord>) -> Self {
        let mut all = Self::default();
        for at in records.into_iter().filter_map(|record| Some(record.end.as_ref()?.at)) {
            all.calls += 1;
            all.oldest = Some(all.oldest.map_or(at, |oldest| oldest.min(at)));
            all.youngest = all.youngest.max(Some(at));
        }
        all
    }

    /// Returns the period over which the calls ended, clamped to a range that gives a usable
    /// estimate.
    fn within_ms(self) -> u64 {
        let span = self.oldest.zip(self.youngest).map(|(oldest, youngest)| youngest.since(oldest));
        span.unwrap_or_default().clamp(MIN_SPAN_MS, limits::TOMBSTONE_MS)
    }
}

/// The shortest period over which a call rate is estimated.
const MIN_SPAN_MS: u64 = 2_000;

/// The messages that we send for a typical call: 100, INVITE, 180, 200, ACK, BYE, 200.
const MESSAGES_PER_CALL: u64 = 7;

/// The minimum rate per slot, used when there are few or no tombstones.
const MIN_RESENDS_PER_S: u64 = 25;

/// The highest rate at which the calls of one slot retransmit, however busy the slot was.
const MAX_RESENDS_PER_S: u64 = 2_000;

/// A tombstone that is this much older than the newest was handled by the previous owner. The value
/// exceeds the delay from commit to send, even on a busy node.
const YOUNG_MS: u64 = 200;

/// The delay for older tombstones. It lets the peers' retransmissions at 500 and 1,500 ms pass
/// first (RFC 3261 section 17.1.2.2).
const OLDER_AFTER_MS: u64 = 2_000;

impl CallEngine {
    /// Runs [`Self::verify_slot`] for all slots.
    pub(crate) fn verify_all(&mut self, now: Millis) {
        for slot in self.slots.keys().copied().collect::<Vec<_>>() {
            self.verify_slot(now, slot);
        }
    }

    /// Schedules probes for the calls of a slot that may have ended during an outage, at
    /// [`MIN_RESENDS_PER_S`] calls per second. A suspended engine does this when it resumes.
    pub(crate) fn verify_slot(&mut self, now: Millis, slot: SlotId) {
        if self.outages.is_empty() || self.suspension.is_some() {
            return;
        }
        let mut pacer = ResendPacer::new(now, slot, EndedCalls::default());
        for id in self.calls.of_slot(slot) {
            let until = match self.calls.idle(id) {
                Some(idle) => self.outages.latest_end(idle.is_affected(slot)),
                None => self
                    .record(id)
                    .and_then(|record| self.outages.latest_end(|outage| outage.affects(&record))),
            };
            let Some(outage_until) = until else { continue };
            let at = pacer.next();
            if self.calls.verify_idle(id, outage_until, at) {
                self.resume(now, id);
            } else {
                self.feed(now, id, CallInput::Verify { outage_until, at });
            }
        }
    }

    /// Handles a [`crate::Input::TakenOver`].
    pub(crate) fn taken_over(&mut self, now: Millis, addresses: &[SocketAddr]) {
        self.outages.taken_over.extend(addresses.iter().map(|address| (*address, now)));
        for address in addresses {
            self.env.peers.excuse(now, Some(*address), now);
        }
        for slot in self.slots.keys().copied().collect::<Vec<_>>() {
            self.check_connections(now, slot, addresses);
        }
    }

    /// Schedules checks for the calls of a slot that had a connection at one of these addresses, at
    /// [`MIN_RESENDS_PER_S`] calls per second.
    pub(crate) fn check_connections(
        &mut self,
        now: Millis,
        slot: SlotId,
        addresses: &[SocketAddr],
    ) {
        if addresses.is_empty() {
            return;
        }
        let mut pacer = ResendPacer::new(now, slot, EndedCalls::default());
        for id in self.calls.of_slot(slot) {
            self.calls.check_connections(id, addresses, || pacer.next());
        }
    }

    /// Rebuilds the calls of a slot that are not yet in the call table.
    pub(crate) fn recover(
        &mut self,
        now: Millis,
        slot: SlotId,
        epoch: Epoch,
        reason: TransferReason,
        calls: Vec<GainedCall>,
    ) {
        let mut records = Vec::new();
        for call in calls {
            if self.calls.contains(call.call()) {
                continue;
            }
            match call.0 {
                Gained::Settled(settled) => self.recover_settled(now, epoch, reason, *settled),
                Gained::Busy(record) if is_swept(&record, now) => {}
                Gained::Busy(record) => records.push(*record),
            }
        }
        records.sort_by_cached_key(turn);
        let ended = EndedCalls::of(&records);
        let pacer = |from| ResendPacer::new(from, slot, ended);
        let mut first = pacer(now);
        let mut later = pacer(now.plus_ms(OLDER_AFTER_MS));
        for record in records {
            let id = record.call;
            let resend_at = match record.phase {
                Phase::Confirmed if has_nothing_to_resend(&record) => now,
                Phase::Finished if is_older(&record, ended.youngest) => later.next(),
                Phase::Inviting | Phase::Answered | Phase::Confirmed | Phase::Finished => {
                    first.next()
                }
            };
            let served_until = self.outages.served_until(now, slot, record.admission.at, reason);
            match Call::recover(&mut self.split(now).1, record, epoch, resend_at) {
                Ok(mut call) => {
                    served_until.into_iter().for_each(|at| call.note_fault(at));
                    let resent = call.has_resends();
                    self.insert(now, call);
                    self.event(Event::Recovered { call: id, resent });
                }
                Err(_) => self.dropped(DropReason::BadRecord),
            }
        }
    }

    fn recover_settled(
        &mut self,
        now: Millis,
        epoch: Epoch,
        reason: TransferReason,
        settled: SettledCall,
    ) {
        let id = settled.call;
        let served_until = self.outages.served_until(now, id.slot, settled.admitted_at, reason);
        let (calls, ctx) = self.split(now);
        let (idle, listing, deadline) = settled.recover(&ctx, epoch, served_until);
        calls.insert_idle(id, idle, &listing, deadline);
        self.event(Event::Recovered { call: id, resent: false });
    }
}

/// Returns the sort key for retransmission: active calls, then tombstones from newest to oldest.
/// Ties are broken by a hash, so that adjacent calls do not retransmit together.
fn turn(record: &CallRecord) -> (Option<Reverse<Millis>>, u64, CallId) {
    let ended = record.end.as_ref().map(|end| Reverse(end.at));
    (ended, mix(record.call.nonce), record.call)
}

/// Returns whether a tombstone is more than [`YOUNG_MS`] older than the newest.
fn is_older(record: &CallRecord, youngest: Option<Millis>) -> bool {
    let ended = record.end.as_ref().map(|end| end.at.plus_ms(YOUNG_MS));
    ended.is_some_and(|ended| youngest.is_some_and(|youngest| ended < youngest))
}

/// Returns whether a tombstone has expired.
fn is_swept(record: &CallRecord, now: Millis) -> bool {
    record.end.as_ref().is_some_and(|end| end.at.plus_ms(limits::TOMBSTONE_MS) <= now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(calls: u64, within_ms: u64) -> EndedCalls {
        EndedCalls { calls, oldest: Some(Millis(50)), youngest: Some(Millis(50 + within_ms)) }
    }

    fn times(ended: EndedCalls, count: usize) -> Vec<u64> {
        let mut pacer = ResendPacer::new(Millis(1_000), SlotId(3), ended);
        (0..count).map(|_| pacer.next().0).collect()
    }

    #[test]
    fn a_slot_retransmits_at_half_its_recent_message_rate() {
        // 10 CPS produce 70 messages per second.
        for (calls, within_ms) in [(320, 32_000), (100, 10_000), (20, 500)] {
            let times = times(ended(calls, within_ms), 37);
            assert_eq!(times[0], 1_001);
            assert_eq!(times[36] - times[1], 1_000, "35 per second");
        }
    }

    #[test]
    fn the_retransmission_rate_has_a_minimum_and_a_maximum() {
        let span = |times: Vec<u64>| times.last().unwrap() - times[1];
        assert_eq!(span(times(EndedCalls::default(), 27)), 1_000);
        assert_eq!(span(times(ended(1_000_000, 32_000), 2_002)), 1_000);
    }
}
