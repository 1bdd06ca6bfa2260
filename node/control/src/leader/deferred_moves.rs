//! Defers planned slot moves (drain and failback) while calls are being set up over connections.
//!
//! A preferred owner's address moves with its slots, which closes its connections. Established
//! calls are not affected. However, a phone whose connection breaks before the answer often
//! abandons the call, and a ringing phone forgets it. A planned move therefore waits, for a limited
//! time, until no such call exists.
//!
//! A drain that leaves the address behind waits for all call setups, because only an established
//! dialog can be moved to another address.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use holdline_cluster::ownership::PlanOptions;
use holdline_model::{CallRecord, NodeId, Phase, SlotId, SlotMove, TransferReason};
use holdline_storage::StateReader;
use tracing::info;

use super::LeaderLoop;

/// For each preferred owner whose slots should move: when the move was first deferred, and when to
/// check again.
#[derive(Debug, Default)]
pub(crate) struct DeferredMoves(BTreeMap<NodeId, (Instant, Instant)>);

impl LeaderLoop {
    /// Returns the planned moves that need not be deferred any longer.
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
            let is_deferred = match deferred.wait(preferred_owner, now, max_delay) {
                None => false,
                Some(Deferral::RecentlyChecked) => true,
                Some(Deferral::Check) => {
                    let loses_address = reason == TransferReason::Drain
                        && self.leaves_scope(preferred_owner, &group);
                    let is_at_risk = if loses_address { is_in_setup } else { needs_connection };
                    self.has_call(&group, is_at_risk).await
                }
            };
            if !is_deferred {
                due.extend(group);
            }
        }
        due
    }

    /// Returns whether the addresses of `preferred_owner` cannot follow these moves.
    fn leaves_scope(&self, preferred_owner: NodeId, moves: &[SlotMove]) -> bool {
        let to = moves.first().and_then(|step| self.state.node(step.to));
        let pair = self.state.node(preferred_owner).zip(to);
        pair.is_some_and(|(home, to)| !home.shares_addresses_with(&to))
    }

    async fn has_call(&self, moves: &[SlotMove], matches: fn(&CallRecord) -> bool) -> bool {
        let state = self.state.clone();
        let slots: Vec<SlotId> = moves.iter().map(|step| step.slot).collect();
        let scan = move || slots.into_iter().any(|slot| slot_has_call(&state, slot, matches));
        // This fails only when the node is stopping.
        holdline_raft::offload(&self.tasks, scan).await.unwrap_or(false)
    }
}

/// The next step for a move that may still be deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deferral {
    /// Check for calls that are being set up.
    Check,
    /// The last check is recent, so keep waiting.
    RecentlyChecked,
}

impl DeferredMoves {
    /// Forgets preferred owners whose slots no longer need to move.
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

    /// Returns `None` once the move has been deferred for `max_delay`.
    fn wait(
        &mut self,
        preferred_owner: NodeId,
        now: Instant,
        max_delay: Duration,
    ) -> Option<Deferral> {
        let (since, check_at) = self.0.entry(preferred_owner).or_insert_with(|| {
            info!(
                event = "slots.move_deferred", %preferred_owner,
                "moving this node's slots is deferred until the calls that it would interrupt are set up"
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

/// Returns how long a move may be deferred, or `None` if it must happen immediately.
fn max_delay(reason: TransferReason, options: &PlanOptions) -> Option<Duration> {
    match reason {
        TransferReason::Drain => Some(MAX_DRAIN_DELAY),
        TransferReason::Failback => Some(options.failback_delay),
        TransferReason::Formed | TransferReason::Failure | TransferReason::Restart => None,
    }
}

/// A read error does not defer the move.
fn slot_has_call(state: &StateReader, slot: SlotId, matches: fn(&CallRecord) -> bool) -> bool {
    let mut found = false;
    let read = state.for_each_call(slot, |call| {
        found = matches(&call);
        if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    read.is_ok() && found
}

fn is_in_setup(call: &CallRecord) -> bool {
    matches!(call.phase, Phase::Inviting | Phase::Answered)
}

/// Returns whether a call is being set up with a peer that is reached over a connection.
fn needs_connection(call: &CallRecord) -> bool {
    let callees = call.round().filter_map(|attempt| call.targets.get(usize::from(attempt)));
    let mut flows = std::iter::once(call.admission.flow).chain(callees.map(|target| target.flow));
    call.phase == Phase::Inviting && flows.any(|flow| flow.transport.is_reliable())
}

/// The limit is short because stopping or removing a node waits for its drain.
const MAX_DRAIN_DELAY: Duration = Duration::from_secs(5);

/// The interval between checks, each of which reads all calls of the slots.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use holdline_model::{Admit, CallId, Epoch, Flow, Millis, Name, Step, Target, Transport};

    use super::*;

    #[test]
    fn checks_periodically_until_the_maximum_delay_has_passed() {
        let begin = holdline_switch::clock::Clock::start().monotonic();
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
    fn only_calls_being_set_up_over_a_connection_defer_a_move() {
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
