//! The index of relayed calls, and the commands that bring the relay in line with it. No I/O.
//!
//! Every collection holds at most one entry per call of the replicated state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

use holdline_media::protocol::ToRelay;
use holdline_model::media::Session;
use holdline_model::{CallId, SlotId};
use tokio::time::Instant;

/// An active relayed call.
#[derive(Debug)]
pub(super) struct Relayed {
    /// There are two during a planned move.
    pub(super) anchors: Vec<SocketAddr>,
    /// `None` unless this node relays the call.
    pub(super) session: Option<Session>,
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// The anchors of every relayed call in the cluster.
    index: BTreeMap<CallId, Vec<SocketAddr>>,
    /// The anchors that this node serves. One that is being handed over has the end of its overlap.
    held: BTreeMap<SocketAddr, Option<Instant>>,
    /// The calls that must be read again.
    stale: BTreeSet<CallId>,
    /// The sessions as they were last sent.
    running: BTreeMap<CallId, Session>,
    /// The number of endpoints in `running` at each address.
    endpoints: BTreeMap<IpAddr, usize>,
    has_changed: bool,
    is_restarting: bool,
    pub(super) outbox: VecDeque<ToRelay>,
}

impl Sessions {
    pub(super) fn mark(&mut self, call: CallId) {
        self.stale.insert(call);
    }

    /// Marks the calls that a scan has found in a slot, and those that were known there.
    pub(super) fn mark_slot(&mut self, slot: SlotId, found: Vec<CallId>) {
        let known = self.index.range(CallId { slot, nonce: 0 }..=CallId { slot, nonce: u64::MAX });
        self.stale.extend(known.map(|(call, _)| *call).chain(found));
    }

    pub(super) fn has_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    pub(super) fn take_stale(&mut self, limit: usize) -> Vec<CallId> {
        std::iter::from_fn(|| self.stale.pop_first()).take(limit).collect()
    }

    pub(super) fn anchors(&self) -> BTreeSet<SocketAddr> {
        self.held.keys().copied().collect()
    }

    /// Replaces the anchors of this node. The sessions of the others run until `overlap_end`.
    pub(super) fn hold(&mut self, anchors: BTreeSet<SocketAddr>, overlap_end: Instant) {
        for until in self.held.values_mut() {
            until.get_or_insert(overlap_end);
        }
        for anchor in anchors {
            if self.held.insert(anchor, None).is_none() {
                self.stale.extend(calls_at(&self.index, anchor));
            }
        }
        self.expire(Instant::now());
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.held.values().flatten().min().copied()
    }

    /// Removes the sessions of the anchors whose overlap has ended.
    pub(super) fn expire(&mut self, now: Instant) {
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
    pub(super) fn update(&mut self, call: CallId, relayed: Option<Relayed>) {
        match &relayed {
            Some(relayed) => self.index.insert(call, relayed.anchors.clone()),
            None => self.index.remove(&call),
        };
        self.set(call, relayed.and_then(|relayed| relayed.session));
    }

    /// Prepares for a relay that has no sessions. They are read again, because the quality totals
    /// that they continue from change without an action.
    pub(super) fn restart(&mut self) {
        self.outbox.clear();
        self.endpoints.clear();
        self.stale.extend(std::mem::take(&mut self.running).into_keys());
        self.has_changed = true;
        self.is_restarting = true;
    }

    /// Returns the addresses that carry sessions, if they may have changed.
    pub(super) fn take_addresses(&mut self) -> Option<BTreeSet<IpAddr>> {
        // After a restart the set is incomplete until the sessions have been read again. A node
        // without a lease would give up an address that is missing from it.
        self.is_restarting &= self.has_stale();
        let is_due = !self.is_restarting && std::mem::take(&mut self.has_changed);
        is_due.then(|| self.endpoints.keys().copied().collect())
    }

    fn set(&mut self, call: CallId, session: Option<Session>) {
        if self.running.get(&call) == session.as_ref() {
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

fn calls_at(
    index: &BTreeMap<CallId, Vec<SocketAddr>>,
    anchor: SocketAddr,
) -> impl Iterator<Item = CallId> {
    index.iter().filter(move |(_, at)| at.contains(&anchor)).map(|(call, _)| *call)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use super::*;

    const CALL: CallId = CallId { slot: SlotId(3), nonce: 7 };
    const ANCHOR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5060);

    /// Reads the stale calls as the supervisor does, and returns the commands.
    fn settle(sessions: &mut Sessions, moves: Option<u32>) -> Vec<&'static str> {
        for call in sessions.take_stale(8) {
            let session = |moves| Session {
                call,
                moves,
                endpoints: Vec::new(),
                timeout: None,
                watched: Vec::new(),
                digits: Vec::new(),
                learned: Default::default(),
                tunnel: None,
            };
            let is_held = sessions.anchors().contains(&ANCHOR);
            let relayed =
                |moves| Relayed { anchors: vec![ANCHOR], session: is_held.then(|| session(moves)) };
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
        sessions.restart();
        assert_eq!(settle(&mut sessions, Some(1)), ["put"]);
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
