//! The state of all limits.
//!
//! It is persisted as [`TableChange`]s. The active calls, the rows of tenants and the index of API
//! tokens are not, because they are rebuilt from their own records.

mod admit;
mod customers;
mod lease;
mod store;
mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdline_model::limit::{
    Customer, Dimension, LimitConfig, LimitConfigError, LimitRejection, Suspension,
};
use holdline_model::media::CallMedia;
use holdline_model::{CallId, CallRecord, LegId, Millis, Name, NodeId, Rejection, TrunkIdentity};

use crate::calls::{ActiveCall, ActiveCalls};
use crate::change::{LimitRecord, LimitSettings};
use crate::fraud::FraudCounters;
use crate::invites::InviteIndex;
use crate::lease::{LeaseKey, TokenLease};
use crate::per_key::{BucketKey, PerKeyBuckets};
use crate::plan::LimitPlan;
use crate::ports::{PortRequest, PortTable};
use crate::rejections::RecentRejections;
use crate::tree::{ClassLevel, ClassLevels};
use crate::{LimitClock, TrunkNames};

pub use admit::AdmissionRequest;
pub use customers::FraudStatus;
pub use tenants::TenantEffects;

/// All limits and their current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitTable {
    settings: Arc<LimitSettings>,
    plan: Arc<LimitPlan>,
    clock: LimitClock,
    levels: ClassLevels,
    buckets: PerKeyBuckets,
    calls: ActiveCalls,
    accounts: crate::Accounts,
    invites: InviteIndex,
    users: crate::UserIndex,
    ports: PortTable,
    rejections: RecentRejections,
    leases: BTreeMap<LeaseKey, TokenLease>,
    tokens: crate::TokenIndex,
    suspensions: BTreeMap<Customer, Suspension>,
    /// The active calls that a suspension, or the removal of a tenant, requires to end.
    ending: BTreeSet<CallId>,
    fraud: FraudCounters,
    dirty: BTreeSet<LimitRecord>,
}

impl Default for LimitTable {
    fn default() -> Self {
        Self {
            settings: Arc::default(),
            plan: Arc::new(LimitPlan::unlimited()),
            clock: LimitClock::default(),
            levels: ClassLevels::default(),
            buckets: PerKeyBuckets::default(),
            calls: ActiveCalls::default(),
            accounts: crate::Accounts::default(),
            invites: InviteIndex::default(),
            users: crate::UserIndex::default(),
            ports: PortTable::default(),
            rejections: RecentRejections::default(),
            leases: BTreeMap::new(),
            tokens: crate::TokenIndex::default(),
            suspensions: BTreeMap::new(),
            ending: BTreeSet::new(),
            fraud: FraudCounters::default(),
            dirty: BTreeSet::new(),
        }
    }
}

impl LimitTable {
    /// Returns the active configuration.
    #[must_use]
    pub const fn settings(&self) -> &Arc<LimitSettings> {
        &self.settings
    }

    /// Returns the compiled form of the active configuration.
    #[must_use]
    pub const fn plan(&self) -> &Arc<LimitPlan> {
        &self.plan
    }

    /// Returns whether the state changes with time, in which case the leader must propose ticks.
    #[must_use]
    pub fn needs_tick(&self) -> bool {
        !self.levels.is_at_rest()
            || self.buckets.len() > 0
            || !self.leases.is_empty()
            || self.has_growing_spend()
    }

    /// Advances the clock, refills the buckets and evicts expired state. `stamp` is the time on
    /// `node`, which proposed the entry.
    pub fn tick(&mut self, node: NodeId, stamp: Millis) {
        self.advance(node, stamp);
        self.expire_leases();
        self.evict(TICK_EVICTION_CHECKS);
        self.check_spend(stamp);
        self.assert_leases();
    }

    /// Handles the restart of a node. Tokens leased by its previous incarnation count as spent.
    pub fn node_up(&mut self, node: NodeId) {
        // Addresses come and go only with nodes.
        self.dirty.extend(self.ports.forget_idle().into_iter().map(LimitRecord::Port));
        self.clock.forget(node);
        self.dirty.insert(LimitRecord::Levels);
        let keys = self.leases.keys().filter(|key| key.node == node);
        for key in keys.cloned().collect::<Vec<_>>() {
            self.drop_lease(&key);
        }
    }

    /// Replaces the configuration.
    ///
    /// # Errors
    /// [`Rejection::Limits`] if it is invalid. Nothing is changed then.
    pub fn set(&mut self, config: &LimitConfig, at: Millis) -> Result<(), Rejection> {
        let plan = LimitPlan::new(config).map_err(|error| Rejection::Limits(Box::new(error)))?;
        let customers = Arc::clone(&self.plan.customers);
        let plan = LimitPlan { customers, tenants: self.plan.tenants.clone(), ..plan };
        self.levels = self.carried_over(&plan);
        for lease in self.leases.values() {
            lease.reserve(&plan, &mut self.levels);
        }
        let removed = self.buckets.retain(|per_key| plan.has_per_key(per_key));
        self.dirty.extend(removed.into_iter().map(LimitRecord::Bucket));
        self.calls.recount(&plan);
        self.plan = Arc::new(plan);
        let version = self.settings.version + 1;
        let config = config.clone();
        let customers = self.settings.customers.clone();
        self.settings = Arc::new(LimitSettings { version, set_at: at, config, customers });
        self.dirty.extend([LimitRecord::Settings, LimitRecord::Levels]);
        self.assert_leases();
        Ok(())
    }

    /// Follows the trunks of a new configuration version. A renamed trunk keeps its active calls and
    /// its per-key buckets. Returns the old and new name of each.
    pub fn set_trunks(&mut self, trunks: &[TrunkIdentity]) -> Vec<(Name, Name)> {
        if self.calls.trunks.is_current(trunks) {
            return Vec::new();
        }
        let tenants = &self.plan.tenants;
        let renames = self.calls.trunks.update(trunks, |trunk| tenants.trunk(trunk).is_some());
        self.calls.recount(&self.plan);
        self.dirty.insert(LimitRecord::Trunks);
        for per_key in self.plan.per_key.iter().filter(|limit| limit.by == Dimension::Trunk) {
            for (old, new) in &renames {
                let [old, new] = [old, new].map(|trunk| BucketKey {
                    limit: per_key.name.clone(),
                    value: trunk.as_str().into(),
                });
                if let Some(bucket) = self.buckets.remove(&old) {
                    self.buckets.put(per_key.shape, new.clone(), bucket);
                    self.dirty.extend([old, new].map(LimitRecord::Bucket));
                }
            }
        }
        renames
    }

    /// Returns the current and former names of the trunks.
    #[must_use]
    pub const fn trunks(&self) -> &TrunkNames {
        &self.calls.trunks
    }

    /// Returns the initial levels under a new plan. Existing classes keep their tokens, up to their
    /// new capacity. A new class in an existing tree starts empty, so that changing the
    /// configuration creates no tokens.
    fn carried_over(&self, plan: &LimitPlan) -> ClassLevels {
        let mut levels = ClassLevels::full(plan);
        let mut is_new_tree = vec![true; plan.classes.len()];
        for (at, class) in plan.classes.iter().enumerate() {
            let old = self.plan.class_named(&class.name);
            let old = old.and_then(|at| Some((self.plan.classes.get(at)?, self.levels.level(at))));
            let tree_is_new = match class.parent {
                Some(parent) => is_new_tree.get(parent) == Some(&true),
                None => old.is_none(),
            };
            if let Some(mark) = is_new_tree.get_mut(at) {
                *mark = tree_is_new;
            }
            levels.level_mut(at, |level| match old {
                Some((planned, old)) => {
                    let ceiling = class.ceiling.map_or(0, |shape| shape.size);
                    let before = planned.ceiling.map_or(ceiling, |shape| shape.size);
                    *level = ClassLevel {
                        missing: resized_deficit(class.size, planned.size, old.missing),
                        ceiling_missing: resized_deficit(ceiling, before, old.ceiling_missing),
                        admitted: old.admitted,
                        marked: old.marked,
                        rejected: old.rejected,
                        ..ClassLevel::default()
                    };
                }
                None if !tree_is_new => level.missing = class.size,
                None => {}
            });
        }
        levels
    }

    /// Refills the named class and its descendants, the named per-key limit, or all buckets if
    /// `name` is `None`.
    ///
    /// # Errors
    /// [`Rejection::Limits`] if no class or per-key limit has that name.
    pub fn reset(&mut self, name: Option<&Name>) -> Result<(), Rejection> {
        let class = name.and_then(|name| self.plan.class_named(name));
        let is_selected = |one: &Name| name.is_none_or(|name| name == one);
        let is_per_key = name.is_some_and(|name| self.plan.has_per_key(name));
        if let Some(name) = name
            && class.is_none()
            && !is_per_key
        {
            let error = LimitConfigError::UnknownClass { class: name.clone() };
            return Err(Rejection::Limits(Box::new(error)));
        }
        if !is_per_key {
            let plan = Arc::clone(&self.plan);
            self.levels.reset(&plan, class);
            self.dirty.insert(LimitRecord::Levels);
        }
        if class.is_none() {
            let removed = self.buckets.retain(|one| !is_selected(one));
            self.dirty.extend(removed.into_iter().map(LimitRecord::Bucket));
        }
        Ok(())
    }

    pub(crate) const fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    pub(crate) const fn levels(&self) -> &ClassLevels {
        &self.levels
    }

    pub(crate) const fn buckets(&self) -> &PerKeyBuckets {
        &self.buckets
    }

    pub(crate) const fn calls(&self) -> &ActiveCalls {
        &self.calls
    }

    /// Returns a rejection if dialing the current target would exceed a concurrent call
    /// limit.
    #[must_use]
    pub fn attempt(&self, record: &CallRecord) -> Option<LimitRejection> {
        self.attempt_at(record, record.attempt)
    }

    fn attempt_at(&self, record: &CallRecord, index: u16) -> Option<LimitRejection> {
        let trunk_out = record.targets.get(usize::from(index)).map(|target| target.trunk.as_str());
        if let Some(party) = record.paying_party(LegId::Outbound(index)) {
            let request = AdmissionRequest::of_charge(&party.charge);
            return self.check_concurrent(record.call, Some(party.tried.start), request, trunk_out);
        }
        if record.admission.demand.bypasses_limits() {
            return None;
        }
        self.check_concurrent(record.call, None, AdmissionRequest::of_record(record), trunk_out)
    }

    fn check_concurrent(
        &self,
        call: CallId,
        party: Option<u16>,
        request: AdmissionRequest<'_>,
        trunk_out: Option<&str>,
    ) -> Option<LimitRejection> {
        request
            .requests()
            .find_map(|request| self.calls.rejects(&self.plan, call, party, &request, trunk_out))
    }

    /// Counts a new call. [`LimitTable::admit`] must have allowed it.
    pub fn track_call(&mut self, record: &CallRecord) {
        debug_assert_eq!(
            self.attempt(record),
            None,
            "call {} exceeds a concurrent call limit",
            record.call
        );
        self.calls.insert(&self.plan, record.call, ActiveCall::new(record));
    }

    /// Returns the balances and spend limits of the tenants.
    #[must_use]
    pub const fn accounts(&self) -> &crate::Accounts {
        &self.accounts
    }

    /// Like [`LimitTable::accounts`], for apply.
    pub const fn accounts_mut(&mut self) -> &mut crate::Accounts {
        &mut self.accounts
    }

    /// Returns the index of all stored calls by their INVITE.
    pub const fn invites(&mut self) -> &mut InviteIndex {
        &mut self.invites
    }

    /// Returns the index of the users' calls and subscriptions.
    #[must_use]
    pub const fn users(&self) -> &crate::UserIndex {
        &self.users
    }

    /// Like [`LimitTable::users`], for apply.
    pub const fn users_mut(&mut self) -> &mut crate::UserIndex {
        &mut self.users
    }

    /// Returns the index of the API tokens.
    #[must_use]
    pub const fn tokens(&self) -> &crate::TokenIndex {
        &self.tokens
    }

    /// Like [`LimitTable::tokens`], for apply.
    pub const fn tokens_mut(&mut self) -> &mut crate::TokenIndex {
        &mut self.tokens
    }

    /// Chooses as many of the ports that a call's media lacks as the request allows. They stay free
    /// until [`LimitTable::follow_ports`] finds them in the call's record.
    pub fn assign_ports(&mut self, call: CallId, media: &mut CallMedia, request: PortRequest<'_>) {
        self.ports.assign(call, media, request);
    }

    /// Takes the media ports that a call's record names, and frees those that it no longer uses.
    pub fn follow_ports(&mut self, record: &CallRecord) {
        self.dirty.extend(self.ports.follow(record).into_iter().map(LimitRecord::Port));
    }

    /// Follows a change to the trunks or attempts of an active call, so that it is counted as it
    /// would be after a restart. [`LimitTable::attempt`] must have allowed a new trunk.
    pub fn update_call(&mut self, record: &CallRecord) {
        self.calls.update(&self.plan, record);
        self.follow_ending(record.call);
    }

    /// Returns the number of active calls that are charged to a tenant.
    #[must_use]
    pub fn calls_of_tenant(&self, tenant: &str) -> u32 {
        self.calls.of_tenant(tenant)
    }

    /// Returns the number of active calls from and to a trunk.
    #[must_use]
    pub fn calls_of_trunk(&self, trunk: &str) -> u32 {
        self.calls.of_trunk(trunk)
    }

    /// Returns the active calls in ID order, starting after `call`.
    pub fn calls_after(
        &self,
        call: Option<CallId>,
    ) -> impl Iterator<Item = (&CallId, &ActiveCall)> {
        self.calls.after(call)
    }

    /// Stops counting a call that has ended.
    pub fn untrack_call(&mut self, call: CallId) {
        self.calls.remove(&self.plan, call);
        self.ending.remove(&call);
    }

    fn advance(&mut self, node: NodeId, stamp: Millis) {
        let passed_ms = self.clock.advance(node, stamp);
        self.levels.refill(&self.plan, passed_ms, self.clock.now_ms());
        self.dirty.insert(LimitRecord::Levels);
    }

    fn evict(&mut self, eviction_checks: usize) {
        let now_ms = self.clock.now_ms();
        let removed = self.buckets.evict_full(&self.plan, now_ms, eviction_checks);
        self.dirty.extend(removed.into_iter().map(LimitRecord::Bucket));
        let removed = self.rejections.evict_expired(now_ms);
        self.dirty.extend(removed.into_iter().map(LimitRecord::Rejection));
    }
}

/// Returns the deficit of a bucket that is resized from `before` to `size` and keeps its tokens and
/// its debt.
const fn resized_deficit(size: u64, before: u64, missing: u64) -> u64 {
    let overdrawn = missing.saturating_sub(before);
    let held = before.saturating_sub(missing);
    size.saturating_sub(held) + overdrawn
}

/// The number of eviction checks per tick.
const TICK_EVICTION_CHECKS: usize = 8_192;
