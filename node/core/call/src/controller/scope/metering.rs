//! Charges the commits of a call to tenants, and decides whether a tenant may change the call.
//!
//! | commit | counts toward |
//! |---|---|
//! | the switch's own work: billing, probes and moves | no tenant |
//! | within the call's allowance, if a carrier takes part | no tenant, unless the call fails or is large |
//! | within the allowance, otherwise | the caller's tenant |
//! | beyond the allowance | the tenant that caused it |
//!
//! Invariant: a quota never delays a call that is within its allowance, or an emergency call.

use std::sync::Arc;

use holdline_guard::{BYTES_PER_COMMIT, TenantQuota, WorkKind};
use holdline_model::{CallChange, CallRecord, LegId, Millis, Name, Target};
use holdline_registrar::Registrar;
use serde::{Deserialize, Serialize};

use crate::environment::Environment;
use crate::environment::capacity::{CapacityGuard, Originator, bytes_of};

/// The commits that every call may make. An ordinary call needs five.
const ALLOWANCE: u64 = 16;

/// A call with a carrier may make one more in each such interval.
const ALLOWANCE_INTERVAL_MS: u64 = 10_000;

/// The admission and the end of a call that a carrier does not answer. It leaves a CDR, but has no
/// price.
const COMMITS_PER_FAILURE: usize = 2;

/// The unreplicated state of a call's metering.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct CallMeter {
    /// The quota of the caller's tenant, if it has one. An idle call keeps it with its capacity.
    #[serde(skip)]
    pub(crate) caller: Option<Arc<TenantQuota>>,
    /// The leg whose peer has last changed the call, or `None` if its script or an order has.
    pub(crate) actor: Option<LegId>,
    /// Set once a carrier is known to take part.
    has_carrier: bool,
}

/// The sender to which a call's commits and memory are charged.
#[derive(Clone, Debug)]
pub(crate) enum CallSource {
    /// A call that the switch originates only names a trunk. It does not come from there.
    Api { tenant: Name, client: Name },
    /// `uri` is empty unless the caller is a user.
    Peer { tenant: Name, trunk: Name, uri: String },
}

impl CallSource {
    pub(crate) fn of(record: &CallRecord) -> Self {
        let admission = &record.admission;
        if let Some(program) = record.program.as_ref().filter(|_| record.is_placed()) {
            return Self::Api { tenant: admission.tenant.clone(), client: program.tenant.clone() };
        }
        let trunk = admission.trunk.clone();
        let is_user = trunk.as_str() == Target::USERS;
        let uri = if is_user { record.caller_uri().into_owned() } else { String::new() };
        Self::Peer { tenant: admission.calling_tenant().clone(), trunk, uri }
    }

    /// Returns the guard for the call's capacity, which also has the quota of its tenant.
    pub(crate) fn guard(&self, env: &Environment, users: &Registrar) -> CapacityGuard {
        match self {
            Self::Api { tenant, client } => {
                env.capacity.guard(Originator::Tenant(client.clone()), Some(env.quotas.of(tenant)))
            }
            Self::Peer { tenant, trunk, uri } => {
                env.capacity.guard(Originator::of(users, trunk, uri), env.quota_of(tenant, trunk))
            }
        }
    }
}

impl CallMeter {
    /// Charges the proposal of the record's next step.
    pub(crate) fn charge(
        &mut self,
        env: &Environment,
        users: &Registrar,
        now: Millis,
        record: &CallRecord,
        change: &CallChange,
    ) {
        let size = || bytes_of(record) / BYTES_PER_COMMIT;
        if !self.check_allowance(env, now, record) {
            if let Some(quota) = self.quota_of_actor(env, users, record) {
                quota.charge(now, 1 + size());
            }
        } else if self.caller.is_some() {
            let is_failure = matches!(change, CallChange::Fail(_) | CallChange::DialFailed(_));
            let metered = match self.detect_carrier(env, record) {
                true => usize::from(is_failure) * COMMITS_PER_FAILURE,
                false => 1,
            };
            let commits = metered + size();
            if let Some(quota) = self.caller.as_ref().filter(|_| commits > 0) {
                quota.charge(now, commits);
            }
        }
    }

    /// Charges an admission that a limit has rejected. It would otherwise be free.
    pub(crate) fn charge_rejected(&self, now: Millis) {
        if let Some(quota) = self.caller.as_ref().filter(|_| self.has_carrier) {
            quota.charge(now, 1);
        }
    }

    /// Returns when [`Self::actor`] should try again, or `None` if it may change the call now.
    pub(crate) fn retry_at(
        &mut self,
        env: &Environment,
        users: &Registrar,
        now: Millis,
        record: &CallRecord,
    ) -> Option<Millis> {
        if record.admission.demand.is_emergency {
            return None;
        }
        if let Some(quota) = self.caller.as_ref().filter(|quota| env.capacity.is_outgrown_by(quota))
        {
            quota.note_limited(now);
            return Some(now + env.options.retry_after);
        }
        if self.check_allowance(env, now, record) {
            return None;
        }
        self.quota_of_actor(env, users, record)?.retry_at(now, WorkKind::Change, record.call.nonce)
    }

    /// Returns whether the call is within its allowance. A carrier that it depends on is remembered.
    fn check_allowance(&mut self, env: &Environment, now: Millis, record: &CallRecord) -> bool {
        let step = u64::from(record.step.0);
        let earned = now.since(record.admission.at) / ALLOWANCE_INTERVAL_MS;
        step < ALLOWANCE || (step < ALLOWANCE + earned && self.detect_carrier(env, record))
    }

    /// Returns whether a carrier takes part or has done so, and remembers that.
    fn detect_carrier(&mut self, env: &Environment, record: &CallRecord) -> bool {
        let inbound = (!record.is_placed()).then_some(&record.admission.trunk);
        let mut trunks = record.targets.iter().map(|target| &target.trunk).chain(inbound);
        self.has_carrier = self.has_carrier || trunks.any(|trunk| env.is_carrier_trunk(trunk));
        self.has_carrier
    }

    fn quota_of_actor(
        &self,
        env: &Environment,
        users: &Registrar,
        record: &CallRecord,
    ) -> Option<Arc<TenantQuota>> {
        match (self.actor, &record.program) {
            (None, Some(program)) => Some(env.quotas.of(&program.tenant)),
            (None | Some(LegId::Inbound), _) => self.caller.clone(),
            (Some(leg), _) => {
                let target = record.target(leg)?;
                let tenant = match &target.user {
                    Some(user) => users.tenant_of(&format!("sip:{user}"))?,
                    None => env.routing.trunk(&target.trunk)?.tenant.clone(),
                };
                env.quota_of(&tenant, &target.trunk)
            }
        }
    }
}

/// Returns whether the switch makes a change by itself, or only completes one that was charged.
/// `is_prompted` means that a peer's response or digit has caused it.
pub(crate) const fn is_own_work(change: &CallChange, is_prompted: bool) -> bool {
    use CallChange as C;
    matches!(change, C::Reserve | C::Interim | C::Verified(_) | C::Relocated(_) | C::Redial(_))
        || matches!(change, C::Offer(_) | C::OfferAnswered(_) | C::Siprec(_))
        || (matches!(change, C::LocalRequest(_)) && !is_prompted)
}
