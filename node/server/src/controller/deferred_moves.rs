//! Planned moves of slots (a drain, a hand-back) that wait for calls in set-up.
//!
//! A home's address moves with its slots, and its connections end with that. Calls that are up notice nothing; but a
//! phone whose connection breaks before the answer often gives its call up, and one that rings forgets who called. So
//! such a move waits for a moment without them, though not for ever: there may be none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use holdline_cluster::ownership::PlanOptions;
use holdline_model::{CallRecord, NodeId, Phase, SlotId, SlotMove, TransferReason};
use holdline_storage::StateReader;
use tracing::info;

use super::leader::LeaderLoop;

/// The homes whose slots are to move, each with when it was to do so first, and when it is looked at again.
#[derive(Debug, Default)]
pub(crate) struct DeferredMoves(BTreeMap<NodeId, (Instant, Instant)>);

impl LeaderLoop {
    /// Of moves that are planned those that are due now.
    pub(super) async fn due(
        &self,
        deferred: &mut DeferredMoves,
        preferred_owners: &BTreeMap<SlotId, NodeId>,
        (reason, moves): (TransferReason, Vec<SlotMove>),
    ) -> Vec<SlotMove> {
        let Some(max_delay) = max_delay(reason, &self.plan) else { return moves };
        let now = self.clock.monotonic();
        let mut by_preferred_owner: BTreeMap<NodeId, Vec<SlotMove>> = BTreeMap::new();
        for step in moves {
            if let Some(preferred_owner) = preferred_owners.get(&step.slot) {
                by_preferred_owner.entry(*preferred_owner).or_default().push(step);
            }
        }
        let mut due = Vec::new();
        for (preferred_owner, group) in by_preferred_owner {
            let waits = match deferred.wait(preferred_owner, now, max_delay) {
                None => false,
                Some(Deferral::RecentlyChecked) => true,
                Some(Deferral::Check) => self.has_calls_in_setup(&group).await,
            };
            if !waits {
                due.extend(group);
            }
        }
        due
    }

    async fn has_calls_in_setup(&self, moves: &[SlotMove]) -> bool {
        let state = self.state.clone();
        let slots: Vec<SlotId> = moves.iter().map(|step| step.slot).collect();
        let scan = move || slots.into_iter().any(|slot| has_call_in_setup(&state, slot));
        // It fails only when the node is stopping.
        holdline_raft::offload(&self.tasks, scan).await.unwrap_or(false)
    }
}

/// What is to be done about a home whose slots are to move, and which may wait still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deferral {
    /// It is to be looked whether there are calls in set-up.
    Check,
    /// That was done a moment ago.
    RecentlyChecked,
}

impl DeferredMoves {
    /// Forgets homes whose slots are to stay.
    pub(super) fn follow(
        &mut self,
        preferred_owners: &BTreeMap<SlotId, NodeId>,
        planned: &[(TransferReason, Vec<SlotMove>)],
    ) {
        let moves = planned.iter().flat_map(|(_, moves)| moves);
        let moving: BTreeSet<NodeId> =
            moves.filter_map(|step| preferred_owners.get(&step.slot).copied()).collect();
        self.0.retain(|preferred_owner, _| moving.contains(preferred_owner));
    }

    /// `None` if the home has waited for as long as it may.
    fn wait(&mut self, preferred_owner: NodeId, now: Instant, max_delay: Duration) -> Option<Deferral> {
        let (since, check_at) = self.0.entry(preferred_owner).or_insert_with(|| {
            info!(
                event = "slots.move_deferred", %preferred_owner,
                "failback of this node's slots is deferred until no call is being set up over a connection"
            );
            (now, now)
        });
        if now.saturating_duration_since(*since) >= max_delay {
            return None;
        }
        if now < *check_at {
            return Some(Deferral::RecentlyChecked);
        }
        *check_at = now + POLL_INTERVAL;
        Some(Deferral::Check)
    }
}

/// How long a move may wait; `None`: not at all.
fn max_delay(reason: TransferReason, options: &PlanOptions) -> Option<Duration> {
    match reason {
        TransferReason::Drain => Some(MAX_DRAIN_DELAY),
        TransferReason::Failback => Some(options.failback_delay),
        TransferReason::Formed | TransferReason::Failure | TransferReason::Restart => None,
    }
}

/// A state that cannot be read holds nothing up.
fn has_call_in_setup(state: &StateReader, slot: SlotId) -> bool {
    let mut found = false;
    let read = state.for_each_call(slot, |call| {
        found = needs_connection(&call);
        if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    read.is_ok() && found
}

/// Whether a call is being set up, and one of its peers is reached over a connection.
fn needs_connection(call: &CallRecord) -> bool {
    let callees = call.round().filter_map(|attempt| call.targets.get(usize::from(attempt)));
    let mut hops = std::iter::once(call.admission.flow).chain(callees.map(|target| target.flow));
    call.phase == Phase::Inviting && hops.any(|flow| flow.transport.is_reliable())
}

/// How long a drain waits: whoever removes a node, or stops it, waits for the drain.
const MAX_DRAIN_DELAY: Duration = Duration::from_secs(5);

/// How often it is looked: all calls of the slots are read for it.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use holdline_model::{Admit, CallId, Epoch, Flow, Millis, Name, Step, Target, Transport};

    use super::*;

    #[test]
    fn a_home_is_looked_at_now_and_then_until_its_patience_is_over() {
        let begin = crate::clock::Clock::start().monotonic();
        let mut deferred = DeferredMoves::default();
        let max_delay = Duration::from_secs(1);
        let mut at = |ms| deferred.wait(NodeId(1), begin + Duration::from_millis(ms), max_delay);
        assert_eq!(at(0), Some(Deferral::Check));
        assert_eq!(at(20), Some(Deferral::RecentlyChecked));
        assert_eq!(at(250), Some(Deferral::Check));
        assert_eq!(at(999), Some(Deferral::Check));
        assert_eq!(at(1_000), None);
    }

    #[test]
    fn only_calls_that_a_broken_connection_would_cost_hold_a_move_up() {
        let address = "192.0.2.1:5060".parse().unwrap();
        let over = |transport| Flow { transport, ..Flow::udp(address, address) };
        let call = |caller, callee| {
            let target = Target::new(Name::default(), over(callee), String::new());
            let admit = Admit { targets: vec![target], ..Admit::blank(over(caller)) };
            let id = CallId { slot: SlotId(1), nonce: 1 };
            CallRecord::admitted(id, Step(1), Epoch(1), Millis(0), &admit)
        };
        let (udp, tcp, wss) = (Transport::Udp, Transport::Tcp, Transport::Wss);
        assert!(!needs_connection(&call(udp, udp)));
        assert!(needs_connection(&call(tcp, udp)) && needs_connection(&call(udp, wss)));
        for phase in [Phase::Answered, Phase::Confirmed, Phase::Finished] {
            assert!(!needs_connection(&CallRecord { phase, ..call(tcp, tcp) }), "{phase:?}");
        }
    }
}
