//! The active calls, and how many of them count against each concurrent call limit.
//!
//! A call is in the set from the log entry that admits it to the entry that ends it. The counts are
//! derived from that set, so they cannot drift or become negative, and a new limit also counts the
//! calls that were already active.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use holdline_model::limit::{LimitReason, LimitRejection, LimitRequest, Operation};
use holdline_model::{CallId, CallRecord, ChargedParty, LegId, Millis, Name, Side, TrunkAttempts};

use crate::TrunkNames;
use crate::per_key::value_of;
use crate::plan::{ConcurrentLimit, LimitPlan, truncate};

/// The attributes of an active call that concurrent call limits and statistics use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveCall {
    /// The PoP that received the call.
    pub pop: Name,
    /// The tenant that the call belongs to.
    pub tenant: Name,
    /// The inbound trunk.
    pub trunk: Name,
    /// The outbound trunk of the current attempt.
    pub trunk_out: Option<Name>,
    /// The trunks of further outbound legs, if the switch has dialed more than one party.
    other_trunks: Box<[Name]>,
    /// The parties that other parties pay for, by their first target. Each counts as a call.
    charged: Box<[(u16, Self)]>,
    /// Whether `trunk_out` is that of such a party.
    is_callee_charged: bool,
    source: IpAddr,
    caller: Box<str>,
    /// The dialed number.
    pub called: Box<str>,
    /// The name of the route, or its prefix if it has no name.
    pub route: Option<Name>,
    /// The time of admission.
    pub started_at: Millis,
    /// The targets tried so far.
    pub attempts: TrunkAttempts,
}

impl ActiveCall {
    /// Extracts the attributes from a call record.
    #[must_use]
    pub fn new(record: &CallRecord) -> Self {
        let admission = &record.admission;
        Self {
            pop: admission.demand.pop.clone(),
            tenant: admission.tenant.clone(),
            trunk: admission.trunk.clone(),
            trunk_out: record.trunk(Side::Callee).cloned(),
            other_trunks: other_trunks(record).cloned().collect(),
            charged: (record.charged().iter().filter(|party| party.is_active))
                .map(|party| (party.tried.start, Self::of_party(record, party)))
                .collect(),
            is_callee_charged: own_callee(record).is_none(),
            source: admission.flow.peer.ip(),
            caller: truncate(&admission.demand.caller).into(),
            called: truncate(&admission.demand.called).into(),
            route: record.terms().and_then(|terms| terms.decision.route.clone()),
            started_at: admission.at,
            attempts: record.attempts.clone(),
        }
    }

    fn of_party(record: &CallRecord, party: &ChargedParty) -> Self {
        let charge = &party.charge;
        Self {
            pop: charge.demand.pop.clone(),
            tenant: charge.tenant.clone(),
            trunk: charge.trunk.clone(),
            trunk_out: record.trunk_of(party.leg()).cloned(),
            other_trunks: Box::default(),
            charged: Box::default(),
            is_callee_charged: false,
            source: charge.source.ip(),
            caller: truncate(&charge.demand.caller).into(),
            called: truncate(&charge.demand.called).into(),
            route: None,
            started_at: party.started_at,
            attempts: TrunkAttempts::default(),
        }
    }

    fn request(&self) -> LimitRequest<'_> {
        LimitRequest {
            operation: Operation::Invite,
            pop: &self.pop,
            tenant: &self.tenant,
            trunk: &self.trunk,
            source: self.source,
            caller: &self.caller,
            called: &self.called,
        }
    }
}

/// Returns the callee's leg, unless another party than the caller pays for it.
fn own_callee(record: &CallRecord) -> Option<LegId> {
    record.end_leg(Side::Callee).filter(|leg| record.charged_party(*leg).is_none())
}

fn other_trunks(record: &CallRecord) -> impl Iterator<Item = &Name> {
    let callee = own_callee(record).and_then(|leg| record.trunk_of(leg));
    let legs = record.legs.iter();
    let legs = legs.filter(|leg| !leg.is_leaving() && record.charged_party(leg.id).is_none());
    let trunks = legs.filter_map(|leg| Some(&record.target(leg.id)?.trunk));
    trunks.filter(move |trunk| Some(*trunk) != callee)
}

/// The set of active calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ActiveCalls {
    active: BTreeMap<CallId, ActiveCall>,
    /// Number of calls by limit index and key. Counts of zero are removed.
    counts: BTreeMap<(usize, Box<str>), u32>,
    /// Calls are counted under the latest names of their trunks. Recount after changing this.
    pub(crate) trunks: TrunkNames,
}

impl ActiveCalls {
    pub(crate) fn len(&self) -> usize {
        self.active.len()
    }

    /// Adds a call, or updates it after it has moved to another outbound trunk.
    pub(crate) fn insert(&mut self, plan: &LimitPlan, call: CallId, tracked: ActiveCall) {
        self.remove(plan, call);
        self.count(plan, &tracked, true);
        self.active.insert(call, tracked);
    }

    pub(crate) fn update(&mut self, plan: &LimitPlan, record: &CallRecord) {
        let Some(tracked) = self.active.get_mut(&record.call) else { return };
        if record.transfers.is_none()
            && tracked.trunk_out.as_ref() == record.trunk(Side::Callee)
            && tracked.other_trunks.iter().eq(other_trunks(record))
        {
            tracked.attempts.clone_from(&record.attempts);
        } else {
            self.insert(plan, record.call, ActiveCall::new(record));
        }
    }

    pub(crate) fn after(
        &self,
        call: Option<CallId>,
    ) -> impl Iterator<Item = (&CallId, &ActiveCall)> {
        self.active.range((call.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    /// Removes a call that has ended. Unknown calls are ignored.
    pub(crate) fn remove(&mut self, plan: &LimitPlan, call: CallId) {
        if let Some(tracked) = self.active.remove(&call) {
            self.count(plan, &tracked, false);
        }
        debug_assert!(
            !self.active.is_empty() || self.counts.is_empty(),
            "leaked: {:?}",
            self.counts
        );
    }

    /// Recomputes all counts after the limits have changed.
    pub(crate) fn recount(&mut self, plan: &LimitPlan) {
        self.counts.clear();
        let active = std::mem::take(&mut self.active);
        for call in active.values() {
            self.count(plan, call, true);
        }
        self.active = active;
    }

    /// Returns a rejection if this call would exceed a limit. A call that is already active does
    /// not count against itself. `party` selects a charged party of the call by its first target.
    pub(crate) fn rejects(
        &self,
        plan: &LimitPlan,
        (call, party): (CallId, Option<u16>),
        request: &LimitRequest<'_>,
        trunk_out: Option<&str>,
    ) -> Option<LimitRejection> {
        let counted = self.active.get(&call).and_then(|call| match party {
            Some(first) => call.charged.iter().find(|it| it.0 == first).map(|it| &it.1),
            None => Some(call),
        });
        for (at, concurrent) in plan.concurrent.iter().enumerate() {
            let Some(value) = self.value_in(concurrent, request, trunk_out) else { continue };
            if counted.is_some_and(|call| self.values_in(concurrent, call).contains(&value)) {
                continue;
            }
            if self.counts.get(&(at, value)).copied().unwrap_or(0) >= concurrent.calls {
                return Some(LimitRejection {
                    class: concurrent.name.clone(),
                    shortage: LimitReason::Calls,
                    status: concurrent.status,
                    retry_after_ms: RETRY_AFTER_MS,
                });
            }
        }
        None
    }

    /// Returns the number of active calls per key for the limit at this index.
    pub(crate) fn counted(&self, concurrent: usize) -> impl Iterator<Item = (&str, u32)> {
        let from = (concurrent, Box::from(""));
        let of_limit = self.counts.range(from..).take_while(move |((at, _), _)| *at == concurrent);
        of_limit.map(|((_, value), count)| (&**value, *count))
    }

    fn count(&mut self, plan: &LimitPlan, tracked: &ActiveCall, is_added: bool) {
        tracked.charged.iter().for_each(|(_, party)| self.count(plan, party, is_added));
        for (at, concurrent) in plan.concurrent.iter().enumerate() {
            for value in self.values_in(concurrent, tracked) {
                let key = (at, value);
                let count = self.counts.get(&key).copied().unwrap_or(0);
                debug_assert!(
                    is_added || count > 0,
                    "limit {} never counted this call",
                    concurrent.name
                );
                let count =
                    if is_added { count.saturating_add(1) } else { count.saturating_sub(1) };
                match count {
                    0 => self.counts.remove(&key),
                    count => self.counts.insert(key, count),
                };
            }
        }
    }

    /// Returns the keys under which a limit counts an active call, each once.
    fn values_in(&self, concurrent: &ConcurrentLimit, call: &ActiveCall) -> BTreeSet<Box<str>> {
        let trunk_out = call.trunk_out.as_ref().filter(|_| !call.is_callee_charged);
        let trunks = trunk_out.into_iter().chain(&call.other_trunks).map(|it| Some(it.as_str()));
        let nowhere = (trunk_out.is_none() && call.other_trunks.is_empty()).then_some(None);
        let trunks = trunks.chain(nowhere);
        trunks.filter_map(|trunk| self.value_in(concurrent, &call.request(), trunk)).collect()
    }

    /// Returns the key under which a limit counts a call, or `None` if the limit does not match the
    /// call.
    fn value_in(
        &self,
        concurrent: &ConcurrentLimit,
        request: &LimitRequest<'_>,
        trunk_out: Option<&str>,
    ) -> Option<Box<str>> {
        let request = &LimitRequest { trunk: self.trunks.resolve(request.trunk), ..*request };
        let trunk_out = trunk_out.map(|name| self.trunks.resolve(name));
        if !concurrent.matcher.matches(request, trunk_out) {
            return None;
        }
        Some(match concurrent.by {
            Some(by) => truncate(&value_of(by, request, trunk_out)).into(),
            None => Box::from(""),
        })
    }
}

/// The `Retry-After` of a rejection. It is a fixed value because the end of a call cannot be
/// predicted.
const RETRY_AFTER_MS: u64 = 1_000;
