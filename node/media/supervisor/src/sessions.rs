//! The index of relayed calls, and the commands that bring the relay in line with it. No I/O.
//!
//! Every collection holds at most one entry per call of the replicated state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

use holdline_model::media::{MediaState, Session};
use holdline_model::{CallId, CallRecord, Millis, SlotId};
use holdline_relay::protocol::ToRelay;
use tokio::time::Instant;

pub(crate) fn anchor_of(record: &CallRecord) -> Option<SocketAddr> {
    record.media.as_ref().filter(|_| record.end.is_none()).map(|media| media.anchor)
}

/// An active relayed call.
#[derive(Debug)]
pub(crate) struct Relayed {
    /// There are two during a planned move.
    pub(crate) anchors: Vec<SocketAddr>,
    /// `None` unless this node relays the call.
    pub(crate) session: Option<Session>,
}

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// The anchors of every relayed call in the cluster.
    index: BTreeMap<CallId, Vec<SocketAddr>>,
    /// The anchors that this node serves. One that is being handed over has the end of its overlap.
    held: BTreeMap<SocketAddr, Option<Instant>>,
    /// The calls that must be read again.
    stale: BTreeSet<CallId>,
    /// The calls of a new anchor or a restarted worker, which have no audio until they have been read.
    unranked: BTreeSet<CallId>,
    /// The same, once they have been put in order of urgency.
    ranked: VecDeque<CallId>,
    /// The calls of `running` whose worker has been restarted since they were sent.
    lost: BTreeSet<CallId>,
    /// The sessions as they were last sent.
    running: BTreeMap<CallId, Session>,
    /// The number of endpoints in `running` at each address.
    endpoints: BTreeMap<IpAddr, usize>,
    has_changed: bool,
    pub(crate) outbox: VecDeque<ToRelay>,
}

impl Sessions {
    pub(crate) fn mark(&mut self, call: CallId) {
        self.stale.insert(call);
    }

    /// Marks the calls that a scan has found in a slot, and those that were known there.
    pub(crate) fn mark_slot(&mut self, slot: SlotId, found: Vec<CallId>) {
        let known = self.index.range(CallId { slot, nonce: 0 }..=CallId { slot, nonce: u64::MAX });
        self.stale.extend(known.map(|(call, _)| *call).chain(found));
    }

    pub(crate) fn has_stale(&self) -> bool {
        !(self.stale.is_empty() && self.unranked.is_empty() && self.ranked.is_empty())
    }

    /// Returns up to `limit` calls that are being resumed, and up to `limit` that have changed, so that
    /// neither kind waits for the other.
    pub(crate) fn take_stale(&mut self, limit: usize) -> Vec<CallId> {
        let count = self.ranked.len().min(limit);
        let changed = std::iter::from_fn(|| self.stale.pop_first()).take(limit);
        self.ranked.drain(..count).chain(changed).collect()
    }

    /// Returns all calls that wait to be resumed, if new ones are among them. The caller must read them
    /// or pass them to [`Self::resume`].
    pub(crate) fn take_unranked(&mut self) -> Vec<CallId> {
        if !self.unranked.is_empty() {
            self.unranked.extend(self.ranked.drain(..));
        }
        std::mem::take(&mut self.unranked).into_iter().collect()
    }

    /// Queues calls to be read in the given order.
    pub(crate) fn resume(&mut self, calls: Vec<CallId>) {
        self.ranked.extend(calls);
    }

    pub(crate) fn anchors(&self) -> BTreeSet<SocketAddr> {
        self.held.keys().copied().collect()
    }

    /// Replaces the anchors of this node. The sessions of the others run until `overlap_end`.
    pub(crate) fn hold(&mut self, anchors: BTreeSet<SocketAddr>, overlap_end: Instant) {
        for until in self.held.values_mut() {
            until.get_or_insert(overlap_end);
        }
        for anchor in anchors {
            if self.held.insert(anchor, None).is_none() {
                self.unranked.extend(calls_at(&self.index, anchor));
            }
        }
        self.expire(Instant::now());
    }

    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.held.values().flatten().min().copied()
    }

    /// Removes the sessions of the anchors whose overlap has ended.
    pub(crate) fn expire(&mut self, now: Instant) {
        let ended = self.held.extract_if(.., |_, until| until.is_some_and(|at| at <= now));
        let calls: Vec<_> = ended.flat_map(|(anchor, _)| calls_at(&self.index, anchor)).collect();
        for call in calls {
            let mut anchors = self.index.get(&call).into_iter().flatten();
            if anchors.any(|anchor| self.held.contains_key(anchor)) {
                self.mark(call);
            } else {
                self.set(call, None);
            }
        }
    }

    /// Records the current state of a call. `None` means that it has ended or is not relayed.
    pub(crate) fn update(&mut self, call: CallId, relayed: Option<Relayed>) {
        match &relayed {
            Some(relayed) => self.index.insert(call, relayed.anchors.clone()),
            None => self.index.remove(&call),
        };
        self.set(call, relayed.and_then(|relayed| relayed.session));
    }

    /// Sends the sessions of a restarted worker again. They are read again first, because the quality
    /// totals that they continue from change without an action.
    pub(crate) fn resend(&mut self, calls: Vec<CallId>) {
        self.lost.extend(&calls);
        self.unranked.extend(calls);
    }

    /// Returns the addresses that carry sessions, if they may have changed.
    pub(crate) fn take_addresses(&mut self) -> Option<BTreeSet<IpAddr>> {
        std::mem::take(&mut self.has_changed).then(|| self.endpoints.keys().copied().collect())
    }

    fn set(&mut self, call: CallId, session: Option<Session>) {
        let is_lost = self.lost.remove(&call);
        if !is_lost && self.running.get(&call) == session.as_ref() {
            return;
        }
        for endpoint in self.running.remove(&call).iter().flat_map(|session| &session.endpoints) {
            self.endpoints.entry(endpoint.local.ip()).and_modify(|count| *count -= 1);
        }
        for endpoint in session.iter().flat_map(|session| &session.endpoints) {
            *self.endpoints.entry(endpoint.local.ip()).or_default() += 1;
        }
        self.endpoints.retain(|_, count| *count > 0);
        self.has_changed = true;
        self.running.extend(session.clone().map(|session| (call, session)));
        self.outbox.push_back(
            session.map_or(ToRelay::Remove(call), |session| ToRelay::Put(session.into())),
        );
    }
}

/// Sorts calls by their last packet, latest first, given what the relay has learned about each.
pub(crate) fn rank(calls: &mut [CallId], learned: impl Fn(CallId) -> Option<MediaState>) {
    // A latch or a key without a report on quality means that the audio has only just begun.
    let last_audio = |learned: MediaState| learned.last_packet.unwrap_or(Millis(u64::MAX));
    calls.sort_by_cached_key(|call| Reverse(learned(*call).map(last_audio)));
}

fn calls_at(
    index: &BTreeMap<CallId, Vec<SocketAddr>>,
    anchor: SocketAddr,
) -> impl Iterator<Item = CallId> {
    index.iter().filter(move |(_, at)| at.contains(&anchor)).map(|(call, _)| *call)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    const CALL: CallId = CallId { slot: SlotId(3), nonce: 7 };
    const ANCHOR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5060);

    pub(crate) fn session(call: CallId, moves: u32) -> Session {
        Session {
            call,
            moves,
            endpoints: Vec::new(),
            timeout: None,
            watched: Vec::new(),
            digits: Vec::new(),
            learned: Default::default(),
            tunnel: None,
        }
    }

    /// Reads the stale calls as the supervisor does, and returns the commands.
    fn settle(sessions: &mut Sessions, moves: Option<u32>) -> Vec<&'static str> {
        for call in [sessions.take_unranked(), sessions.take_stale(8)].concat() {
            let is_held = sessions.anchors().contains(&ANCHOR);
            let relayed = |moves| Relayed {
                anchors: vec![ANCHOR],
                session: is_held.then(|| session(call, moves)),
            };
            sessions.update(call, moves.map(relayed));
        }
        let name = |command| if matches!(command, ToRelay::Put(_)) { "put" } else { "remove" };
        sessions.outbox.drain(..).map(name).collect()
    }

    fn running() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.mark(CALL);
        assert!(settle(&mut sessions, Some(0)).is_empty(), "another node holds the anchor");
        sessions.hold([ANCHOR].into(), Instant::now());
        assert_eq!(settle(&mut sessions, Some(0)), ["put"]);
        sessions
    }

    #[test]
    fn a_session_is_sent_when_it_changes_and_to_a_new_relay() {
        let mut sessions = running();
        sessions.mark(CALL);
        assert!(settle(&mut sessions, Some(0)).is_empty());
        sessions.mark(CALL);
        assert_eq!(settle(&mut sessions, Some(1)), ["put"]);
        sessions.resend(vec![CALL]);
        assert_eq!(settle(&mut sessions, Some(1)), ["put"]);
        sessions.resend(vec![CALL]);
        assert_eq!(settle(&mut sessions, None), ["remove"]);
    }

    #[test]
    fn calls_with_the_latest_audio_are_resumed_first() {
        let heard = |last_packet| Some(MediaState { last_packet, ..MediaState::default() });
        let mut calls = [0, 1, 2, 3].map(|nonce| CallId { nonce, ..CALL });
        rank(&mut calls, |call| match call.nonce {
            0 => None,
            1 => heard(Some(Millis(1_000))),
            2 => heard(None),
            _ => heard(Some(Millis(9_000))),
        });
        assert_eq!(calls.map(|call| call.nonce), [2, 3, 1, 0]);
    }

    #[test]
    fn resumed_calls_keep_their_order_and_do_not_delay_a_change() {
        let call = |nonce| CallId { nonce, ..CALL };
        let mut sessions = Sessions::default();
        sessions.resume([5, 3, 4].map(call).into());
        sessions.mark(call(9));
        assert!(sessions.take_unranked().is_empty());
        assert_eq!(sessions.take_stale(2), [5, 3, 9].map(call));
        // A second failure may affect more urgent calls, so the rest are ranked again with those.
        sessions.resend(vec![call(8)]);
        assert_eq!(sessions.take_unranked(), [4, 8].map(call));
        assert!(!sessions.has_stale());
    }

    #[test]
    fn a_scan_removes_a_call_whose_end_was_missed() {
        let mut sessions = running();
        sessions.mark_slot(CALL.slot, Vec::new());
        assert_eq!(settle(&mut sessions, None), ["remove"]);
    }

    #[test]
    fn a_session_outlasts_its_anchor_by_the_overlap() {
        let mut sessions = running();
        let end = Instant::now() + Duration::from_secs(60);
        sessions.hold(BTreeSet::new(), end);
        sessions.hold(BTreeSet::new(), end + Duration::from_secs(1));
        assert!(settle(&mut sessions, Some(0)).is_empty());
        sessions.expire(end);
        assert_eq!(settle(&mut sessions, Some(0)), ["remove"]);
    }
}
