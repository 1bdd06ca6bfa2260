//! The active calls, and how many of them count against each concurrent call limit.
//!
//! A call is in the set from the log entry that admits it to the entry that ends it. The counts are
//! derived from that set, so they cannot drift or become negative, and a new limit also counts the
//! calls that were already active.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use holdline_model::limit::{Customer, LimitReason, LimitRejection, LimitRequest, Operation};
use holdline_model::{CallId, CallRecord, ChargedParty, LegId, Millis, Name, Side, TrunkAttempts};

use crate::fraud::matching;
use crate::payer::Payer;
use crate::per_key::value_of;
use crate::plan::{ConcurrentLimit, LimitPlan, TENANT_CHANNELS, TRUNK_CHANNELS, truncate};
use crate::shared_names::SharedNames;
use crate::{FraudKey, TrunkNames};

/// The attributes of an active call that concurrent call limits and statistics use. Every node has
/// one for each call of the cluster, so it is kept small.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveCall {
    /// The PoP that received the call.
    pub pop: Name,
    /// The inbound trunk.
    pub trunk: Name,
    /// The outbound trunk of the current attempt.
    pub trunk_out: Option<Name>,
    /// Whether `trunk_out` is that of a party that another party pays for.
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
    /// Whether the call has a status callback.
    pub has_callback: bool,
    pub(crate) payer: Payer,
    pub(crate) answered_at: Option<Millis>,
    /// `None` instead of the default.
    extras: Option<Box<CallExtras>>,
}

/// The attributes that a call with one caller, one callee and one payer does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct CallExtras {
    /// The trunks of further outbound legs, if the switch has dialed more than one party.
    other_trunks: Box<[Name]>,
    /// The parties that other parties pay for, by their first target. Each counts as a call.
    charged: Box<[(u16, ActiveCall)]>,
    side_payers: Box<[Name]>,
    final_ms: Option<u64>,
}

impl ActiveCall {
    /// Extracts the attributes from a call record.
    #[must_use]
    pub fn new(record: &CallRecord) -> Self {
        let admission = &record.admission;
        let extras = CallExtras {
            other_trunks: other_trunks(record).cloned().collect(),
            charged: (record
                .charged()
                .iter()
                .filter(|party| party.is_active && !party.is_rescue()))
            .map(|party| (party.tried.start, Self::of_party(record, party)))
            .collect(),
            side_payers: (record.side_charges().iter())
                .filter(|charge| charge.pricing.rate().is_some())
                .map(|charge| charge.tenant.clone())
                .collect(),
            final_ms: record.dismissal().map(holdline_model::Dismissal::rated_ms),
        };
        Self {
            pop: admission.demand.pop.clone(),
            trunk: admission.trunk.clone(),
            trunk_out: record.trunk(Side::Callee).cloned(),
            is_callee_charged: own_callee(record).is_none(),
            source: admission.flow.peer.ip(),
            caller: truncate(&admission.demand.caller).into(),
            called: truncate(&admission.demand.called).into(),
            route: record.terms().and_then(|terms| terms.decision.route.clone()),
            started_at: admission.at,
            attempts: record.attempts.clone(),
            has_callback: record.program.as_ref().is_some_and(|program| program.callback.is_some()),
            payer: Payer::of_record(record),
            answered_at: record.answer.as_ref().map(|answer| answer.at),
            extras: (extras != CallExtras::default()).then(|| Box::new(extras)),
        }
    }

    pub(crate) fn of_party(record: &CallRecord, party: &ChargedParty) -> Self {
        let charge = &party.charge;
        Self {
            pop: charge.demand.pop.clone(),
            trunk: charge.trunk.clone(),
            trunk_out: record.trunk_of(party.leg()).cloned(),
            is_callee_charged: false,
            has_callback: false,
            source: charge.source.ip(),
            caller: truncate(&charge.demand.caller).into(),
            called: truncate(&charge.demand.called).into(),
            route: None,
            started_at: party.started_at,
            attempts: TrunkAttempts::default(),
            payer: Payer::of_party(record, party),
            answered_at: party.answer.map(|(_, at)| at),
            extras: None,
        }
    }

    /// Returns the tenant that the call belongs to.
    #[must_use]
    pub const fn tenant(&self) -> &Name {
        &self.payer.customer.tenant
    }

    /// Returns the tenants whose side charges have a rate.
    pub(crate) fn side_payers(&self) -> impl Iterator<Item = &Name> {
        self.extras.iter().flat_map(|extras| extras.side_payers.iter())
    }

    /// Returns the time that is rated, in milliseconds, if that no longer grows.
    pub(crate) fn final_ms(&self) -> Option<u64> {
        self.extras.as_ref()?.final_ms
    }

    fn other_trunks(&self) -> impl Iterator<Item = &Name> {
        self.extras.iter().flat_map(|extras| extras.other_trunks.iter())
    }

    /// Replaces the names that many calls have in common with shared copies.
    fn share_names(&mut self, names: &mut SharedNames) {
        let always = [&mut self.pop, &mut self.trunk, &mut self.payer.customer.tenant];
        for name in always.into_iter().chain(&mut self.trunk_out).chain(&mut self.route) {
            *name = names.share(name);
        }
        if !self.attempts.is_empty() {
            self.attempts = names.share_attempts(&self.attempts);
        }
    }

    /// Returns the call itself, and its charged parties with their first targets.
    pub(crate) fn parties(&self) -> impl Iterator<Item = (Option<u16>, &Self)> {
        let charged = self.extras.iter().flat_map(|extras| extras.charged.iter());
        let charged = charged.map(|(first, party)| (Some(*first), party));
        [(None, self)].into_iter().chain(charged)
    }

    fn party(&self, party: Option<u16>) -> Option<&Self> {
        self.parties().find(|(first, _)| *first == party).map(|(_, call)| call)
    }

    /// Returns the trunks of the outbound legs that no other party pays for.
    fn trunks_out(&self) -> impl Iterator<Item = &Name> {
        self.trunk_out.iter().filter(|_| !self.is_callee_charged).chain(self.other_trunks())
    }

    /// Returns the call as its payer's, and as that of its caller in another tenant.
    fn requests(&self) -> impl Iterator<Item = LimitRequest<'_>> {
        let request = LimitRequest {
            operation: Operation::Invite,
            pop: &self.pop,
            tenant: self.tenant(),
            trunk: &self.trunk,
            source: self.source,
            caller: &self.caller,
            called: &self.called,
        };
        let foreign = self.payer.foreign_call.as_ref().map(|call| LimitRequest {
            tenant: &call.customer.tenant,
            called: &call.called,
            ..request
        });
        [request].into_iter().chain(foreign)
    }
}

/// Returns the callee's leg, unless another party than the caller pays for it.
fn own_callee(record: &CallRecord) -> Option<LegId> {
    record.end_leg(Side::Callee).filter(|leg| record.paying_party(*leg).is_none())
}

fn other_trunks(record: &CallRecord) -> impl Iterator<Item = &Name> {
    let callee = own_callee(record).and_then(|leg| record.trunk_of(leg));
    let legs = record.legs.iter();
    let legs = legs.filter(|leg| !leg.is_leaving() && record.paying_party(leg.id).is_none());
    let trunks = legs.filter_map(|leg| Some(&record.target(leg.id)?.trunk));
    trunks.filter(move |trunk| Some(*trunk) != callee)
}

/// The set of active calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ActiveCalls {
    /// The calls are boxed, because a third of the room in the nodes of a map is unused.
    active: BTreeMap<CallId, Box<ActiveCall>>,
    names: SharedNames,
    /// Number of calls by limit index and key. Counts of zero are removed.
    counts: BTreeMap<(usize, Box<str>), u32>,
    /// Number of calls by paying or calling tenant, and of legs by trunk. Counts of zero are removed.
    of_tenants: BTreeMap<Box<str>, u32>,
    of_trunks: BTreeMap<Box<str>, u32>,
    /// The calls and charged parties that each fraud counter covers. Empty sets are removed.
    watched: BTreeMap<FraudKey, BTreeSet<(CallId, Option<u16>)>>,
    /// Calls are counted under the latest names of their trunks. Recount after changing this.
    pub(crate) trunks: TrunkNames,
}

impl ActiveCalls {
    pub(crate) fn len(&self) -> usize {
        self.active.len()
    }

    pub(crate) fn get(&self, call: CallId) -> Option<&ActiveCall> {
        self.active.get(&call).map(Box::as_ref)
    }

    pub(crate) fn of_tenant(&self, tenant: &str) -> u32 {
        self.of_tenants.get(tenant).copied().unwrap_or(0)
    }

    pub(crate) fn of_trunk(&self, trunk: &str) -> u32 {
        self.of_trunks.get(trunk).copied().unwrap_or(0)
    }

    /// Returns the tenants that have calls, with their counts.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = (&str, u32)> {
        self.of_tenants.iter().map(|(tenant, calls)| (&**tenant, *calls))
    }

    /// Returns the trunks that have calls, with their counts.
    pub(crate) fn trunks(&self) -> impl Iterator<Item = (&str, u32)> {
        self.of_trunks.iter().map(|(trunk, calls)| (&**trunk, *calls))
    }

    pub(crate) fn watched(&self) -> impl Iterator<Item = &FraudKey> {
        self.watched.keys()
    }

    /// Returns the fraud counters of one rule that have active calls.
    pub(crate) fn watched_by<'a>(&'a self, rule: &'a Name) -> impl Iterator<Item = &'a FraudKey> {
        let first =
            FraudKey { rule: rule.clone(), customer: Customer::of_tenant(&Name::default()) };
        self.watched.range(first..).map(|(key, _)| key).take_while(move |key| key.rule == *rule)
    }

    pub(crate) fn watched_calls(&self, key: &FraudKey) -> u32 {
        self.watched.get(key).map_or(0, |calls| u32::try_from(calls.len()).unwrap_or(u32::MAX))
    }

    pub(crate) fn watched_parties(&self, key: &FraudKey) -> impl Iterator<Item = &ActiveCall> {
        let calls = self.watched.get(key).into_iter().flatten();
        calls.filter_map(|(call, party)| self.active.get(call)?.party(*party))
    }

    /// Returns whether a call, or a charged party of it, already has an outbound leg on a trunk.
    pub(crate) fn is_on_trunk(&self, call: CallId, party: Option<u16>, trunk: &str) -> bool {
        let counted = self.active.get(&call).and_then(|call| call.party(party));
        counted.is_some_and(|call| call.trunks_out().any(|name| self.trunks.resolve(name) == trunk))
    }

    /// Adds a call, or updates it after it has moved to another outbound trunk.
    pub(crate) fn insert(&mut self, plan: &LimitPlan, call: CallId, mut tracked: ActiveCall) {
        self.remove(plan, call);
        tracked.share_names(&mut self.names);
        self.count(plan, call, &tracked, true);
        self.active.insert(call, Box::new(tracked));
    }

    pub(crate) fn update(&mut self, plan: &LimitPlan, record: &CallRecord) {
        let Some(tracked) = self.active.get_mut(&record.call) else { return };
        if record.transfers.is_none()
            && tracked.trunk_out.as_ref() == record.trunk(Side::Callee)
            && tracked.other_trunks().eq(other_trunks(record))
        {
            if tracked.attempts != record.attempts {
                tracked.attempts = self.names.share_attempts(&record.attempts);
            }
            tracked.answered_at = record.answer.as_ref().map(|answer| answer.at);
        } else {
            self.insert(plan, record.call, ActiveCall::new(record));
        }
    }

    pub(crate) fn after(
        &self,
        call: Option<CallId>,
    ) -> impl Iterator<Item = (&CallId, &ActiveCall)> {
        let from = call.map_or(Bound::Unbounded, Bound::Excluded);
        self.active.range((from, Bound::Unbounded)).map(|(id, tracked)| (id, &**tracked))
    }

    /// Removes a call that has ended. Unknown calls are ignored.
    pub(crate) fn remove(&mut self, plan: &LimitPlan, call: CallId) {
        if let Some(tracked) = self.active.remove(&call) {
            self.count(plan, call, &tracked, false);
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
        self.of_tenants.clear();
        self.of_trunks.clear();
        self.watched.clear();
        let active = std::mem::take(&mut self.active);
        for (call, tracked) in &active {
            self.count(plan, *call, tracked, true);
        }
        self.active = active;
    }

    /// Returns a rejection if this call would exceed a limit. A call that is already active does
    /// not count against itself. `party` selects a charged party of the call by its first target.
    pub(crate) fn rejects(
        &self,
        plan: &LimitPlan,
        call: CallId,
        party: Option<u16>,
        request: &LimitRequest<'_>,
        trunk_out: Option<&str>,
    ) -> Option<LimitRejection> {
        let counted = self.active.get(&call).and_then(|call| call.party(party));
        if let Some(limit) = self.full_channels(plan, call, party, request, trunk_out) {
            return Some(rejection(limit.into(), plan.status));
        }
        for (at, concurrent) in plan.concurrent.iter().enumerate() {
            let Some(value) = self.value_in(concurrent, request, trunk_out) else { continue };
            if counted.is_some_and(|call| self.values_in(concurrent, call).contains(&value)) {
                continue;
            }
            if self.counts.get(&(at, value)).copied().unwrap_or(0) >= concurrent.calls {
                return Some(rejection(concurrent.name.clone(), concurrent.status));
            }
        }
        None
    }

    /// Returns the name of the limit if the tenant or one of the trunks has no free channel.
    fn full_channels(
        &self,
        plan: &LimitPlan,
        call: CallId,
        party: Option<u16>,
        request: &LimitRequest<'_>,
        trunk_out: Option<&str>,
    ) -> Option<&'static str> {
        let is_new = self.active.get(&call).and_then(|call| call.party(party)).is_none();
        let most = plan.of_tenant(request.tenant).channels;
        if is_new && most.is_some_and(|most| self.of_tenant(request.tenant) >= most) {
            return Some(TENANT_CHANNELS);
        }
        // The leg of a party that transfers or forwards a call is counted already.
        let inbound = (is_new && party.is_none()).then(|| self.trunks.resolve(request.trunk));
        let outbound = trunk_out.map(|name| self.trunks.resolve(name));
        let outbound = outbound.filter(|trunk| !self.is_on_trunk(call, party, trunk));
        let needed = if inbound == outbound { 2 } else { 1 };
        let is_full = |trunk: &str| {
            let most = plan.of_trunk(trunk).channels;
            most.is_some_and(|most| self.of_trunk(trunk).saturating_add(needed) > most)
        };
        inbound.into_iter().chain(outbound).any(is_full).then_some(TRUNK_CHANNELS)
    }

    /// Returns the number of active calls per key for the limit at this index.
    pub(crate) fn counted(&self, concurrent: usize) -> impl Iterator<Item = (&str, u32)> {
        let from = (concurrent, Box::from(""));
        let of_limit = self.counts.range(from..).take_while(move |((at, _), _)| *at == concurrent);
        of_limit.map(|((_, value), count)| (&**value, *count))
    }

    fn count(&mut self, plan: &LimitPlan, call: CallId, tracked: &ActiveCall, is_added: bool) {
        adjust(&mut self.of_trunks, self.trunks.resolve(&tracked.trunk), is_added);
        for (first, party) in tracked.parties() {
            for request in party.requests() {
                adjust(&mut self.of_tenants, request.tenant, is_added);
            }
            for trunk in party.trunks_out() {
                adjust(&mut self.of_trunks, self.trunks.resolve(trunk), is_added);
            }
            for (_, key) in matching(&plan.customers.fraud, &party.payer, &party.called) {
                let mut calls = self.watched.remove(&key).unwrap_or_default();
                match is_added {
                    true => calls.insert((call, first)),
                    false => calls.remove(&(call, first)),
                };
                self.watched.extend((!calls.is_empty()).then_some((key, calls)));
            }
            self.count_in_limits(plan, party, is_added);
        }
    }

    fn count_in_limits(&mut self, plan: &LimitPlan, tracked: &ActiveCall, is_added: bool) {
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
        let trunks = call.trunks_out().map(|trunk| Some(trunk.as_str()));
        let nowhere = call.trunks_out().next().is_none().then_some(None);
        let trunks = trunks.chain(nowhere);
        let values = trunks.flat_map(|trunk| {
            call.requests().filter_map(move |request| self.value_in(concurrent, &request, trunk))
        });
        values.collect()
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

/// Changes a count by one, and removes it at zero.
fn adjust(counts: &mut BTreeMap<Box<str>, u32>, name: &str, is_added: bool) {
    match (counts.get_mut(name), is_added) {
        (Some(count), true) => *count = count.saturating_add(1),
        (Some(count), false) if *count > 1 => *count -= 1,
        (None, true) => _ = counts.insert(name.into(), 1),
        (_, false) => _ = counts.remove(name),
    }
}

const fn rejection(class: Name, status: u16) -> LimitRejection {
    LimitRejection { class, shortage: LimitReason::Calls, status, retry_after_ms: RETRY_AFTER_MS }
}

/// The `Retry-After` of a rejection. It is a fixed value because the end of a call cannot be
/// predicted.
const RETRY_AFTER_MS: u64 = 1_000;
