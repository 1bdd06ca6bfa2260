//! Defers planned slot moves (drain and failback) while they would harm calls.
//!
//! A preferred owner's address moves with its slots, which closes its connections. Established
//! calls are not affected. However, a phone whose connection breaks before the answer often
//! abandons the call, and a ringing phone forgets it. A planned move therefore waits, for a limited
//! time, until no such call exists.
//!
//! A drain that leaves the address behind waits for all call setups, because only an established
//! dialog can be moved to another address.
//!
//! A stream's WebSocket cannot move, and no agent keeps its conversation across a new one. A drain waits
//! for such calls until its deadline, and a failback for as long as they last.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use holdline_cluster::ownership::{NodeState, PlanOptions, SlotTable};
use holdline_model::{
    CallRecord, NodeId, NodeRecord, Phase, SlotId, SlotMove, SlotRecord, TransferReason,
};
use holdline_storage::StateReader;
use tracing::info;

use super::LeaderLoop;
use crate::drain::has_stream_at;

/// For each preferred owner whose slots should move, and the name of the reason: when the move was
/// first deferred, and when to check again.
#[derive(Debug, Default)]
pub(crate) struct DeferredMoves(BTreeMap<(NodeId, &'static str), (Instant, Instant)>);

impl LeaderLoop {
    /// Returns the planned moves that need not be deferred any longer.
    pub(super) async fn due(
        &self,
        deferred: &mut DeferredMoves,
        preferred_owners: &BTreeMap<SlotId, NodeId>,
        reason: TransferReason,
        moves: Vec<SlotMove>,
    ) -> Vec<SlotMove> {
        let drain_timeout = self.config.cluster.drain_timeout;
        let Some(limits) = Limits::of(reason, &self.plan, drain_timeout) else { return moves };
        let now = self.clock.monotonic();
        let mut by_preferred_owner: BTreeMap<NodeId, Vec<SlotMove>> = BTreeMap::new();
        for step in moves {
            if let Some(preferred_owner) = preferred_owners.get(&step.slot) {
                by_preferred_owner.entry(*preferred_owner).or_default().push(step);
            }
        }
        let mut due = Vec::new();
        for (preferred_owner, group) in by_preferred_owner {
            let is_deferred = match deferred.wait(preferred_owner, reason, now, limits) {
                None => false,
                Some(Deferral::RecentlyChecked) => true,
                Some(Deferral::CheckStreams) => self.interrupts_stream(&group).await,
                Some(Deferral::Check) => {
                    let loses_address = reason == TransferReason::Drain
                        && self.leaves_scope(preferred_owner, &group);
                    let is_at_risk = if loses_address { is_in_setup } else { needs_connection };
                    let slots = group.iter().map(|step| step.slot).collect();
                    self.has_call(slots, is_at_risk).await || self.interrupts_stream(&group).await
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

    /// A call in any slot may be relayed at an address that these moves take from its node.
    async fn interrupts_stream(&self, moves: &[SlotMove]) -> bool {
        let slots = self.state.slots();
        let addresses = uprooted_addresses(&slots, &self.state.nodes(), moves);
        let all = slots.iter().map(|record| record.slot).collect();
        !addresses.is_empty()
            && self.has_call(all, move |call| has_stream_at(call, &addresses)).await
    }

    async fn has_call(
        &self,
        slots: Vec<SlotId>,
        matches: impl Fn(&CallRecord) -> bool + Send + 'static,
    ) -> bool {
        let state = self.state.clone();
        let scan = move || slots.into_iter().any(|slot| slot_has_call(&state, slot, &matches));
        // This fails only when the node is stopping.
        holdline_raft::offload(&self.tasks, scan).await.unwrap_or(false)
    }
}

/// The next step for a move that may still be deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deferral {
    /// Check for calls that are being set up, and for streams.
    Check,
    /// Only streams are still waited for.
    CheckStreams,
    /// The last check is recent, so keep waiting.
    RecentlyChecked,
}

impl DeferredMoves {
    /// Forgets the moves that are no longer needed.
    ///
    /// Slots on a draining node must move even if nothing is planned for them, which happens while
    /// that node is suspect or no target has caught up. Their deferral must not restart then.
    pub(super) fn follow(
        &mut self,
        slots: &[SlotRecord],
        nodes: &[NodeState],
        planned: &[(TransferReason, Vec<SlotMove>)],
    ) {
        let is_draining = |node: NodeId| {
            nodes.iter().any(|state| state.node == node && (state.draining || !state.may_own))
        };
        self.0.retain(|&(preferred_owner, reason), _| {
            let groups = planned.iter().filter(|(cause, _)| cause.as_str() == reason);
            let moving: BTreeSet<SlotId> =
                groups.flat_map(|(_, moves)| moves).map(|step| step.slot).collect();
            let mut records =
                slots.iter().filter(|record| record.preferred_owner == preferred_owner);
            records.any(|record| moving.contains(&record.slot) || is_draining(record.owner))
        });
    }

    /// Returns `None` once the move has been deferred for both limits.
    fn wait(
        &mut self,
        preferred_owner: NodeId,
        reason: TransferReason,
        now: Instant,
        limits: Limits,
    ) -> Option<Deferral> {
        let key = (preferred_owner, reason.as_str());
        let (since, check_at) = self.0.entry(key).or_insert_with(|| {
            info!(
                event = "slots.move_deferred", %preferred_owner,
                "moving this node's slots is deferred until it would interrupt no call setup and no stream"
            );
            (now, now)
        });
        let waited = now.saturating_duration_since(*since);
        if waited >= limits.setups.max(limits.streams) {
            return None;
        }
        if now < *check_at {
            return Some(Deferral::RecentlyChecked);
        }
        let (interval, check) = match waited < limits.setups {
            true => (POLL_INTERVAL, Deferral::Check),
            false => (STREAM_POLL_INTERVAL, Deferral::CheckStreams),
        };
        *check_at = now + interval;
        Some(check)
    }
}

/// How long a move waits for call setups, and for streams.
#[derive(Clone, Copy, Debug)]
struct Limits {
    setups: Duration,
    streams: Duration,
}

impl Limits {
    /// Returns `None` if the move must happen immediately.
    fn of(reason: TransferReason, options: &PlanOptions, drain_timeout: Duration) -> Option<Self> {
        match reason {
            TransferReason::Drain => Some(Self { setups: MAX_DRAIN_DELAY, streams: drain_timeout }),
            TransferReason::Failback => {
                Some(Self { setups: options.failback_delay, streams: Duration::MAX })
            }
            TransferReason::Formed | TransferReason::Failure | TransferReason::Restart => None,
        }
    }
}

/// Returns the working addresses that these moves would give to another node, or put out of service.
fn uprooted_addresses(
    slots: &[SlotRecord],
    nodes: &[NodeRecord],
    moves: &[SlotMove],
) -> BTreeSet<SocketAddr> {
    let moved = |record: &SlotRecord| {
        let step = moves.iter().find(|step| step.slot == record.slot);
        SlotRecord { owner: step.map_or(record.owner, |step| step.to), ..record.clone() }
    };
    let before = SlotTable::new(slots, nodes);
    let after = SlotTable::new(&slots.iter().map(moved).collect::<Vec<_>>(), nodes);
    let is_uprooted = |address: &SocketAddr| {
        after.lost().contains(address) || after.holder_of(*address) != before.holder_of(*address)
    };
    before.addresses().difference(before.lost()).copied().filter(is_uprooted).collect()
}

/// A read error does not defer the move.
fn slot_has_call(state: &StateReader, slot: SlotId, matches: impl Fn(&CallRecord) -> bool) -> bool {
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
const STREAM_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use holdline_cluster::ownership::{Presence, plan};
    use holdline_model::{
        AddressScope, Admit, CallId, Epoch, Flow, Millis, Name, Step, Target, Transport,
    };

    use super::*;

    #[test]
    fn checks_periodically_until_the_maximum_delay_has_passed() {
        let begin = holdline_runtime::clock::Clock::start().monotonic();
        let mut deferred = DeferredMoves::default();
        let limits = Limits { setups: Duration::from_secs(1), streams: Duration::from_secs(9) };
        let mut at = |ms| {
            deferred.wait(
                NodeId(1),
                TransferReason::Drain,
                begin + Duration::from_millis(ms),
                limits,
            )
        };
        assert_eq!(at(0), Some(Deferral::Check));
        assert_eq!(at(20), Some(Deferral::RecentlyChecked));
        assert_eq!(at(250), Some(Deferral::Check));
        assert_eq!(at(999), Some(Deferral::Check));
        assert_eq!(at(1_249), Some(Deferral::CheckStreams));
        assert_eq!(at(2_248), Some(Deferral::RecentlyChecked));
        assert_eq!(at(9_000), None);
    }

    #[test]
    fn a_drain_keeps_its_start_time_while_its_node_is_suspect() {
        let mut at = iterations();
        assert_eq!(at(0, 1, Presence::Alive, true), [Some(Deferral::Check)]);
        assert!(at(3_000, 1, Presence::Suspect, true).is_empty());
        assert_eq!(at(4_000, 1, Presence::Alive, true), [Some(Deferral::Check)]);
        assert_eq!(at(5_000, 1, Presence::Alive, true), [None]);
    }

    #[test]
    fn a_later_move_does_not_inherit_the_start_time_of_a_drain() {
        let mut at = iterations();
        assert_eq!(at(0, 1, Presence::Alive, true), [Some(Deferral::Check)]);
        assert!(at(1_000, 1, Presence::Alive, false).is_empty());
        assert_eq!(at(20_000, 1, Presence::Alive, true), [Some(Deferral::Check)], "second drain");
        assert_eq!(at(40_000, 2, Presence::Alive, false), [Some(Deferral::Check)], "failback");
        let hours_later = at(40_000_000, 2, Presence::Alive, false);
        assert_eq!(hours_later, [Some(Deferral::CheckStreams)], "a failback has no deadline");
    }

    /// Returns a function that runs one iteration for a slot whose preferred owner is node 1. It
    /// takes the time in milliseconds, the slot's owner, and node 1's presence and drain flag.
    fn iterations() -> impl FnMut(u64, u64, Presence, bool) -> Vec<Option<Deferral>> {
        let begin = holdline_runtime::clock::Clock::start().monotonic();
        let mut deferred = DeferredMoves::default();
        move |ms: u64, owner: u64, verdict: Presence, draining: bool| {
            let slots = [SlotRecord {
                slot: SlotId(1),
                preferred_owner: NodeId(1),
                owner: NodeId(owner),
                epoch: Epoch(1),
                history: Vec::new(),
                origin: NodeId(1),
            }];
            let nodes = [NodeState { verdict, draining, ..settled(1) }, settled(2), settled(3)];
            let options = PlanOptions::default();
            let now = begin + Duration::from_millis(ms);
            let planned = plan(&slots, &nodes, &options);
            deferred.follow(&slots, &nodes, &planned);
            let mut steps = Vec::new();
            for (reason, _) in planned {
                let limit = Limits::of(reason, &options, Duration::ZERO).unwrap();
                steps.push(deferred.wait(NodeId(1), reason, now, limit));
            }
            steps
        }
    }

    fn settled(id: u64) -> NodeState {
        NodeState {
            node: NodeId(id),
            pop: Name::default(),
            address_scope: AddressScope::default(),
            verdict: Presence::Alive,
            caught_up: true,
            up_for_ms: 60_000,
            draining: false,
            media_overloaded: false,
            is_leader: id == 2,
            voter: true,
            may_own: true,
        }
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
        let udp = Transport::Udp;
        let tcp = Transport::Tcp;
        let wss = Transport::Wss;
        assert!(!needs_connection(&call(udp, udp)));
        assert!(needs_connection(&call(tcp, udp)) && needs_connection(&call(udp, wss)));
        for phase in [Phase::Answered, Phase::Confirmed, Phase::Finished] {
            assert!(!needs_connection(&CallRecord { phase, ..call(tcp, tcp) }), "{phase:?}");
        }
    }
}
