//! What each tenant may use of a node: the commits that it causes, and its share of the calls and
//! of their memory. `docs/concepts/limits.md` has the rules.
//!
//! The accounting is local to the node, and shared by its engines. A rejection in apply would itself
//! cost a commit, so the proposer has to decide.
//!
//! Invariant: a charge never fails. A quota rejects or delays work only before it starts, so it never
//! holds up the end of a call, its billing or a takeover.

use std::collections::BTreeMap;
use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use holdline_types::persistent::PersistentMap;
use holdline_types::{Millis, Name};
use parking_lot::Mutex;

/// The metered commits per second that a tenant may cause on each node, unless it has its own rate.
/// The operator's own tenant has a quota only if it is given a rate.
const DEFAULT_RATE: NonZeroU32 = NonZeroU32::new(500).expect("it is not zero");

/// A commit counts once more for each such amount of memory that its record takes.
pub const BYTES_PER_COMMIT: usize = 32 << 10;

/// The most that a tenant can owe, as the time in which its rate pays it off.
const MAX_DEBT_NS: u64 = 60 * SECOND_NS;

/// How long a tenant counts as limited after its quota has rejected or delayed something.
const LIMITED_MS: u64 = 60_000;

/// The reported rate of commits covers one to two such periods.
const PERIOD_MS: u64 = 10_000;

const SECOND_NS: u64 = 1_000_000_000;

/// The capacity limits of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CapacityOptions {
    /// The memory for all calls, in bytes. At the limit new calls get 503.
    pub bytes: NonZeroUsize,
    /// The maximum number of active calls placed by one user. Further calls get 503, except
    /// emergency calls.
    pub user_calls: NonZeroUsize,
    /// The memory for one user's calls, in bytes. Enforced like `user_calls`.
    pub user_bytes: NonZeroUsize,
}

impl Default for CapacityOptions {
    fn default() -> Self {
        let size = |bytes| NonZeroUsize::new(bytes).unwrap_or(NonZeroUsize::MIN);
        Self { bytes: size(1 << 30), user_calls: size(100), user_bytes: size(8 << 20) }
    }
}

/// The kinds of work, in the order in which a quota stops them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkKind {
    /// A new MESSAGE or subscription, or the NOTIFY of a busy lamp.
    Background,
    /// A REGISTER, a request within a subscription, or a change made through the API.
    Maintenance,
    /// A new call.
    New,
    /// A change to an active call.
    Change,
}

impl WorkKind {
    /// Returns how far a tenant may be ahead of its rate.
    const fn burst_ns(self) -> u64 {
        match self {
            Self::Background => 5 * SECOND_NS,
            Self::Maintenance => 8 * SECOND_NS,
            Self::New => 10 * SECOND_NS,
            Self::Change => 15 * SECOND_NS,
        }
    }
}

/// The quotas of all tenants on one node.
#[derive(Debug, Default)]
pub struct TenantQuotas(Mutex<Tenants>);

#[derive(Debug, Default)]
struct Tenants {
    /// The rates that differ from the default.
    rates: PersistentMap<Name, NonZeroU32>,
    /// The tenants that have been active since [`TenantQuotas::limited`] last removed the idle ones.
    quotas: BTreeMap<Name, Arc<TenantQuota>>,
}

fn rate_of(rates: &PersistentMap<Name, NonZeroU32>, tenant: &Name) -> NonZeroU32 {
    rates.get(tenant).copied().unwrap_or(DEFAULT_RATE)
}

impl TenantQuotas {
    /// Replaces the rates of the tenants that have their own. A quota that is in use follows with the
    /// next call of [`Self::of`] for its tenant, or of [`Self::limited`].
    pub fn set_rates(&self, rates: PersistentMap<Name, NonZeroU32>) {
        let _dropped_after_the_lock = std::mem::replace(&mut self.0.lock().rates, rates);
    }

    /// Returns the quota of a tenant.
    #[must_use]
    pub fn of(&self, tenant: &Name) -> Arc<TenantQuota> {
        let mut tenants = self.0.lock();
        let rate = rate_of(&tenants.rates, tenant);
        let new = || Arc::new(TenantQuota(Mutex::new(QuotaState::new(rate))));
        let quota = tenants.quotas.entry(tenant.clone()).or_insert_with(new);
        quota.0.lock().set_rate(rate);
        Arc::clone(quota)
    }

    /// Returns the tenants that were limited in the last minute, and forgets the idle ones.
    #[must_use]
    pub fn limited(&self, now: Millis) -> Vec<Name> {
        let mut limited = Vec::new();
        let mut tenants = self.0.lock();
        let Tenants { rates, quotas } = &mut *tenants;
        quotas.retain(|tenant, quota| {
            let is_shared = Arc::strong_count(quota) > 1;
            let mut state = quota.0.lock();
            state.set_rate(rate_of(rates, tenant));
            let usage = state.usage(now);
            limited.extend(usage.is_limited.then(|| tenant.clone()));
            is_shared || usage.is_limited || state.debt_ns(now) > 0 || state.commits != [0; 2]
        });
        limited
    }
}

/// What one tenant uses of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The metered commits per second that the tenant may cause.
    pub rate: NonZeroU32,
    /// Those that it has caused, on average over the last 10 to 20 s.
    pub commits_per_second: u64,
    /// The estimated memory of its calls and of its large subscriptions.
    pub bytes: usize,
    /// Whether its quota has rejected or delayed anything in the last minute.
    pub is_limited: bool,
}

/// The quota of one tenant on one node.
#[derive(Debug)]
pub struct TenantQuota(Mutex<QuotaState>);

#[derive(Debug)]
struct QuotaState {
    rate: NonZeroU32,
    /// When the rate will have paid for all commits so far (GCRA).
    due_ns: u64,
    /// The number of the current period, and the commits in it and in the previous one.
    period: u64,
    commits: [u64; 2],
    calls: usize,
    bytes: usize,
    limited_until: Millis,
    /// When the last change through the API started.
    changed_at: Option<Millis>,
}

impl QuotaState {
    const fn new(rate: NonZeroU32) -> Self {
        let limited_until = Millis(0);
        Self {
            rate,
            due_ns: 0,
            period: 0,
            commits: [0; 2],
            calls: 0,
            bytes: 0,
            limited_until,
            changed_at: None,
        }
    }

    fn set_rate(&mut self, rate: NonZeroU32) {
        // A debt is a time at the previous rate, and must not outlast a raised quota.
        if std::mem::replace(&mut self.rate, rate) < rate {
            self.due_ns = 0;
        }
    }

    /// Returns how far the tenant is ahead of its rate. The bound also covers a clock that was stepped.
    fn debt_ns(&mut self, now: Millis) -> u64 {
        let now_ns = now.0.saturating_mul(1_000_000);
        self.due_ns = self.due_ns.clamp(now_ns, now_ns.saturating_add(MAX_DEBT_NS));
        self.due_ns - now_ns
    }

    fn turn(&mut self, now: Millis) {
        let period = now.0 / PERIOD_MS;
        let [current, _] = self.commits;
        match period.saturating_sub(self.period) {
            0 => return,
            1 => self.commits = [0, current],
            _ => self.commits = [0; 2],
        }
        self.period = period;
    }

    fn usage(&mut self, now: Millis) -> QuotaUsage {
        self.turn(now);
        let commits: u64 = self.commits.iter().sum();
        QuotaUsage {
            rate: self.rate,
            commits_per_second: commits.saturating_mul(1_000) / (PERIOD_MS + now.0 % PERIOD_MS),
            bytes: self.bytes,
            is_limited: now < self.limited_until,
        }
    }
}

impl TenantQuota {
    /// Counts commits that the tenant has caused.
    pub fn charge(&self, now: Millis, commits: usize) {
        let commits = u64::try_from(commits).unwrap_or(u64::MAX);
        let mut state = self.0.lock();
        state.debt_ns(now);
        let cost_ns = commits.saturating_mul(SECOND_NS) / u64::from(state.rate.get());
        state.due_ns = state.due_ns.saturating_add(cost_ns);
        state.turn(now);
        let [current, _] = &mut state.commits;
        *current = current.saturating_add(commits);
    }

    /// Returns how long work of this kind must wait, in whole seconds, or `None` if it may start.
    #[must_use]
    pub fn wait(&self, now: Millis, kind: WorkKind) -> Option<Duration> {
        let excess_ns = self.0.lock().debt_ns(now).checked_sub(kind.burst_ns())?;
        self.note_limited(now);
        Some(Duration::from_secs(excess_ns / SECOND_NS + 1))
    }

    /// Charges a change through the API, and returns whether it may start. One per second always
    /// may, so that a tenant can remove the user that has used up its quota.
    #[must_use]
    pub fn start_change(&self, now: Millis, commits: usize) -> bool {
        let is_rare = self.0.lock().changed_at.is_none_or(|at| at.0.abs_diff(now.0) >= 1_000);
        let may_start = is_rare || self.wait(now, WorkKind::Maintenance).is_none();
        if may_start {
            self.0.lock().changed_at = Some(now);
            self.charge(now, commits);
        }
        may_start
    }

    /// Like [`Self::wait`], but returns when to try again. `nonce` spreads the tries of many calls
    /// over a second.
    #[must_use]
    pub fn retry_at(&self, now: Millis, kind: WorkKind, nonce: u64) -> Option<Millis> {
        self.wait(now, kind).map(|wait| (now + wait).plus_ms(nonce % 1_000))
    }

    /// Returns the tenant's current usage.
    #[must_use]
    pub fn usage(&self, now: Millis) -> QuotaUsage {
        self.0.lock().usage(now)
    }

    /// Records that something of the tenant was rejected or delayed.
    pub fn note_limited(&self, now: Millis) {
        self.0.lock().limited_until = now.plus_ms(LIMITED_MS);
    }

    /// Returns the number of the tenant's active calls, and its memory in bytes.
    #[must_use]
    pub fn held(&self) -> [usize; 2] {
        let state = self.0.lock();
        [state.calls, state.bytes]
    }

    /// Replaces one record's part of [`Self::held`].
    pub fn replace_held(&self, before: [usize; 2], after: [usize; 2]) {
        let mut state = self.0.lock();
        state.calls = (state.calls + after[0]).saturating_sub(before[0]);
        state.bytes = (state.bytes + after[1]).saturating_sub(before[1]);
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::limits::is_within_share;

    use super::*;

    const NOW: Millis = Millis(1_000_000);

    /// Starts work of one commit until the quota stops it.
    fn exhaust(quota: &TenantQuota, now: Millis, kind: WorkKind) -> usize {
        let mut started = 0;
        while quota.wait(now, kind).is_none() {
            quota.charge(now, 1);
            started += 1;
        }
        started
    }

    #[test]
    fn background_work_stops_first_and_active_calls_last() {
        let quotas = TenantQuotas::default();
        let quota = quotas.of(&"acme".into());
        let kinds = [WorkKind::Background, WorkKind::New, WorkKind::Change];
        assert_eq!(kinds.map(|kind| exhaust(&quota, NOW, kind)), [2_500; 3]);
        assert_eq!(quota.wait(NOW, WorkKind::New), Some(Duration::from_secs(6)));
        assert_eq!(exhaust(&quota, NOW.plus_ms(2_000), WorkKind::Change), 1_000);
        assert_eq!(quotas.of(&"other".into()).wait(NOW, WorkKind::Background), None);
    }

    #[test]
    fn an_import_through_the_api_stops_no_call_and_a_flood_does_not_close_the_api() {
        let quota = TenantQuotas::default().of(&"acme".into());
        assert_eq!((0..5_000).filter(|_| quota.start_change(NOW, 4)).count(), 1_000);
        assert_eq!(quota.wait(NOW, WorkKind::New), None);
        quota.charge(NOW, 1_000_000);
        let later = NOW.plus_ms(1_000);
        assert_eq!([(); 2].map(|()| quota.start_change(later, 4)), [true, false]);
    }

    #[test]
    fn a_debt_ends_within_a_minute_or_when_the_rate_is_raised() {
        let quotas = TenantQuotas::default();
        let quota = quotas.of(&"acme".into());
        quota.charge(NOW, 1_000_000);
        assert!(quota.wait(NOW, WorkKind::New).is_some());
        let later = NOW.plus_ms(60_000);
        assert_eq!(quota.wait(later, WorkKind::New), None);
        quota.charge(later, 1_000_000);
        quotas.set_rates([("acme".into(), NonZeroU32::new(1_000).unwrap())].into_iter().collect());
        let quota = quotas.of(&"acme".into());
        assert_eq!(exhaust(&quota, later, WorkKind::New), 10_000);
    }

    #[test]
    fn the_default_tenant_is_metered_like_any_other() {
        let quota = TenantQuotas::default().of(&"default".into());
        assert_eq!(quota.0.lock().rate, DEFAULT_RATE);
    }

    #[test]
    fn a_limited_tenant_is_reported_for_a_minute_and_then_forgotten() {
        let quotas = TenantQuotas::default();
        exhaust(&quotas.of(&"acme".into()), NOW, WorkKind::New);
        assert_eq!(quotas.of(&"acme".into()).usage(NOW).commits_per_second, 500);
        assert_eq!(quotas.limited(NOW.plus_ms(59_000)), [Name::from("acme")]);
        assert!(quotas.limited(NOW.plus_ms(60_000)).is_empty());
        assert!(quotas.0.lock().quotas.is_empty());
    }

    #[test]
    fn greedy_tenants_leave_capacity_for_another() {
        let mut used = 0;
        for expected in [88_889, 9_877, 1_097] {
            let held = (0..100_000).find(|held| !is_within_share(*held, used + held, 100_000));
            assert_eq!(held, Some(expected));
            used += expected;
        }
        assert!(is_within_share(0, used, 100_000) && used < 100_000);
    }
}
