//! Offline simulation of limits. It feeds a traffic pattern or recorded calls to the same code that
//! admits calls in a cluster, on virtual time.
//!
//! - `pattern` generates requests at given rates.
//! - `cdrs` reads calls from a CDR export.
//! - `tally` counts the results by class, by tenant and over time.
//!
//! This module uses no clock and no network.

pub(crate) mod cdrs;
pub(crate) mod pattern;
mod tally;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::{IpAddr, SocketAddr};

use holdline_limit::LimitTable;
use holdline_model::limit::{Demand, LimitConfig, LimitRequest, LimitVerdict, Operation};
use holdline_model::{
    Admit, CallId, CallRecord, Epoch, Flow, Millis, Name, NodeId, Rejection, SlotId, Step, Target,
};
use holdline_routing::Routing;

use tally::Tally;
pub(crate) use tally::{ClassTally, SimulatedRejection, SimulationOutcome, percent};

/// A simulated request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OfferedRequest {
    /// Arrival time, in milliseconds from the start of the simulation.
    pub(crate) at_ms: u64,
    pub(crate) operation: Operation,
    pub(crate) pop: Name,
    pub(crate) tenant: Name,
    /// The inbound trunk.
    pub(crate) trunk: Name,
    /// The outbound trunk of a call.
    pub(crate) trunk_out: Option<Name>,
    pub(crate) source: IpAddr,
    pub(crate) caller: Name,
    pub(crate) called: Name,
    /// Duration of a call. With 0, it does not count towards concurrent call limits.
    pub(crate) hold_ms: u64,
}

impl OfferedRequest {
    fn request(&self) -> LimitRequest<'_> {
        LimitRequest {
            operation: self.operation,
            pop: &self.pop,
            tenant: &self.tenant,
            trunk: &self.trunk,
            source: self.source,
            caller: &self.caller,
            called: &self.called,
        }
    }

    /// Builds an admission with the fields that limits use. `number` makes it unique.
    fn admit(&self, number: u64, routing: &Routing) -> Admit {
        let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
        let flow = Flow::udp(unspecified, SocketAddr::new(self.source, 0));
        let target = |trunk: &Name| Target::new(trunk.clone(), flow, String::new());
        Admit {
            tenant: self.tenant.clone(),
            trunk: self.trunk.clone(),
            call_id: number.to_string(),
            branch: number.to_string(),
            targets: self.trunk_out.iter().map(target).collect(),
            demand: Demand {
                pop: self.pop.clone(),
                caller: self.caller.to_string(),
                called: self.called.to_string(),
                is_emergency: routing.is_emergency_number(&self.called)
                    || routing.is_emergency_number(&format!("tel:{}", self.called)),
                emergency_throttled: false,
                foreign_caller: None,
            },
            ..Admit::blank(flow)
        }
    }
}

/// The limit table on virtual time.
struct SimulatedLimits {
    table: LimitTable,
    /// Has the emergency numbers, and no routes.
    routing: Routing,
    now_ms: u64,
    /// Time of the leader's next tick.
    tick_ms: u64,
    /// Active calls, ordered by end time.
    active: BinaryHeap<Reverse<(u64, CallId)>>,
    calls: u64,
}

/// Runs `offers`, which must be ordered by time and span `span_ms`, against a configuration.
///
/// # Errors
/// The configuration is invalid.
pub(crate) fn simulate(
    config: &LimitConfig,
    span_ms: u64,
    offers: impl Iterator<Item = OfferedRequest>,
) -> Result<SimulationOutcome, Rejection> {
    let mut table = LimitTable::default();
    table.set(config, START)?;
    table.tick(NODE, START);
    let mut tally = Tally::new(&table, span_ms);
    let routing = Routing::default().with_emergency_numbers(config.emergency.clone());
    let mut limits = SimulatedLimits {
        table,
        routing,
        now_ms: 0,
        tick_ms: TICK_MS,
        active: BinaryHeap::new(),
        calls: 0,
    };
    for offer in offers {
        limits.advance(offer.at_ms);
        let verdict = limits.offer(&offer);
        tally.count(&offer, &verdict);
    }
    Ok(tally.finish(&limits.table))
}

impl SimulatedLimits {
    /// Advances to `to_ms`, ending calls and applying the leader's ticks on the way.
    fn advance(&mut self, to_ms: u64) {
        while let Some(next) = self.next_event().filter(|next| *next <= to_ms) {
            self.now_ms = self.now_ms.max(next);
            if let Some(Reverse((end_ms, call))) = self.active.peek().copied()
                && end_ms <= next
            {
                self.active.pop();
                self.table.untrack_call(call);
                continue;
            }
            if !self.table.needs_tick() {
                // All buckets are full, so ticks have no effect until the next request.
                self.tick_ms = to_ms.max(next) + TICK_MS;
                continue;
            }
            self.table.tick(NODE, stamp(self.now_ms));
            // There is no storage to write the changes to.
            drop(self.table.take_changes());
            self.tick_ms = next + TICK_MS;
        }
        self.now_ms = self.now_ms.max(to_ms);
    }

    fn next_event(&self) -> Option<u64> {
        let end = self.active.peek().map(|Reverse((end, _))| *end);
        Some(end.map_or(self.tick_ms, |end| end.min(self.tick_ms)))
    }

    fn offer(&mut self, offer: &OfferedRequest) -> LimitVerdict {
        let at = stamp(self.now_ms);
        if offer.operation != Operation::Invite {
            return self.table.admit_request(NODE, at, &offer.request());
        }
        self.calls += 1;
        let call = CallId { slot: SlotId(0), nonce: self.calls };
        let admit = offer.admit(self.calls, &self.routing);
        let verdict = self.table.admit(NODE, at, call, &admit);
        if let LimitVerdict::Admitted(permit) = &verdict
            && offer.hold_ms > 0
        {
            let mut record = CallRecord::admitted(call, Step(1), Epoch(1), at, &admit);
            record.set_permit(permit);
            self.table.track_call(&record);
            let end_ms = self.now_ms + permit.hold_ms + offer.hold_ms;
            self.active.push(Reverse((end_ms, call)));
        }
        verdict
    }
}

const fn stamp(ms: u64) -> Millis {
    START.plus_ms(ms)
}

const NODE: NodeId = NodeId(1);
const START: Millis = Millis(1_700_000_000_000);
const TICK_MS: u64 = holdline_model::limits::LIMIT_TICK_MS;
