//! Local protection against abusive sources and overload, built on the sans-IO types of
//! `holdline_guard`. None of it goes through Raft, and none of it ends an active call.
//!
//! | module | purpose |
//! |---|---|
//! | `screen` | applies bans and per-source rate limits to each message before parsing |
//! | `source_limiters` | separate rate limits for verified and unverified sources |
//! | `peek` | classifies a message, if possible without parsing it |
//! | `emergency` | the emergency bypass |
//! | `ban_sync` | maintains the ban list and shares it by gossip |
//! | `tops` | top talkers, local and cluster-wide |
//! | `pressure` | measures queue and commit delays |
//! | `allowances` | leased rate-limit tokens for requests that are not calls |
//! | `token_leases` | the task that leases those tokens |
//! | `disk` | guards against a full disk |
//! | `overload` | converts delays into a CPS limit for new calls |
//! | `heavy_tenants` | finds the tenants whose calls that limit rejects first |
//!
//! Invariant: in-dialog requests, responses to our requests, and emergency calls from known callers
//! are exempt from all of this, up to ceilings that keep the node available.

pub mod allowances;
pub mod ban_sync;
pub mod disk;
mod emergency;
#[cfg(test)]
mod fail2ban;
mod heavy_tenants;
#[cfg(test)]
mod numbers;
mod overload;
mod peek;
pub mod pressure;
mod screen;
mod source_limiters;
mod start;
#[cfg(test)]
mod tests;
mod token_leases;
pub mod tops;

pub use start::{ProtectionParts, guard_disk, start};

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use allowances::Allowances;
use arc_swap::ArcSwap;
use emergency::{Bypass, EmergencyLimiter, RegisteredSources};
use heavy_tenants::HeavyTenants;
use holdline_config::{EmergencyRates, ProtectionConfig};
use holdline_guard::{
    AdmissionGate, Ban, BanError, BanScope, Bans, CidrSet, GateClosed, HashSeed, Meter, MeterRate,
    MinDelays, OfferedLoad, OverloadState, ShardDelay, SourceLimitCause, SourceVerdict,
    TenantQuotas,
};
use holdline_model::limit::{Allowance, Allowed, LimitRequest};
use holdline_model::{Cidr, IdentifierKey, Millis, Name, NodeId};
use holdline_routing::Routing;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;
use holdline_storage::StateReader;
use parking_lot::Mutex;
use pressure::Pressure;
use source_limiters::SourceLimiters;
use tokio::sync::{mpsc, oneshot};
use tops::TopTalkers;

/// This node's protection state, shared by the dispatcher, the shards and the admin API.
#[derive(Debug)]
pub struct Protection {
    pub me: NodeId,
    pub clock: Clock,
    pub config: ArcSwap<ProtectionConfig>,
    seed: u64,
    /// Locked once per batch of datagrams.
    source_limiters: Mutex<Option<SourceLimiters>>,
    /// Verifies that a sender has received one of our digest challenges.
    nonces: NonceKey,
    /// Sources that are never rate-limited or banned.
    pub(crate) allow: ArcSwap<CidrSet>,
    pub bans: ArcSwap<Bans>,
    /// The active routing table, which knows the emergency numbers.
    pub routing: ArcSwap<Routing>,
    /// The emergency rates for bypassing, in order: the screen, overload control and call limits.
    emergency_bypass: [EmergencyLimiter; 3],
    /// Limits how often an emergency call above those rates is logged.
    throttle_logs: Mutex<Meter>,
    /// Limits how many otherwise dropped emergency calls are parsed to identify the caller.
    inspections: Mutex<Meter>,
    /// Limits emergency calls that claim to be from a registered user but are unverified, and so
    /// only receive a challenge.
    challenged: EmergencyLimiter,
    registered: OnceLock<Box<dyn RegisteredSources>>,
    /// Verifies call identifiers. Unset until this node has learned the key.
    pub identifier_key: OnceLock<IdentifierKey>,
    /// The number of messages that the screen has dropped.
    pub dropped: AtomicU64,
    pub tops: TopTalkers,
    pub gate: AdmissionGate,
    /// Locked once per new call.
    offered_load: Mutex<OfferedLoad>,
    heavy_tenants: Mutex<HeavyTenants>,
    pub quotas: Arc<TenantQuotas>,
    pub allowances: Allowances,
    pub pressure: Pressure,
    /// The overload state and the delays that caused it.
    overload: Mutex<(OverloadState, MinDelays)>,
    ban_events: mpsc::Sender<BanEvent>,
}

/// A new call, as overload control sees it.
#[derive(Clone, Copy, Debug)]
pub struct OfferedCall<'a> {
    pub tenant: &'a Name,
    pub source: IpAddr,
    /// Set only if the caller is a trunk or a user registered at `source`. Credentials are checked
    /// later.
    pub is_emergency: bool,
    pub delay: ShardDelay,
}

/// What a shard does with an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Triage {
    Handle,
    /// A caller that is still there retransmits its INVITE.
    Drop,
    /// The call gets 503 with this Retry-After.
    Reject(Duration),
}

/// An input to the ban task.
#[derive(Debug)]
pub enum BanEvent {
    /// A source has exceeded its rate limit often enough to be banned.
    Offender { source: IpAddr, cause: SourceLimitCause },
    /// An operator bans a CIDR prefix.
    Add {
        block: Cidr,
        until: Millis,
        scope: BanScope,
        reply: oneshot::Sender<Result<Ban, BanError>>,
    },
    /// An operator lifts a ban.
    Remove { block: Cidr, reply: oneshot::Sender<Result<Ban, BanError>> },
}

impl Allowance for Protection {
    fn take(&self, request: &LimitRequest<'_>, again: bool) -> Allowed {
        self.allowances.take(request, again)
    }
}

/// What protection is doing at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProtectionStatus {
    /// The number of messages that the screen has dropped since the start.
    pub dropped: u64,
    /// Whether new calls are being limited.
    pub is_overloaded: bool,
}

impl Protection {
    pub fn status(&self) -> ProtectionStatus {
        ProtectionStatus {
            dropped: self.dropped.load(Ordering::Relaxed),
            is_overloaded: self.overload().0 != OverloadState::Open,
        }
    }

    /// Applies a configuration version. Call this before publishing it, so that a new trunk is never treated as an
    /// unknown source.
    pub fn install(&self, active: &ActiveConfig) {
        self.configure(&active.shared.protection);
        self.install_rows(active);
    }

    /// Like [`Self::install`], if only rows have changed.
    pub fn install_rows(&self, active: &ActiveConfig) {
        self.allow.store(Arc::new(active.index.sources.clone()));
        self.quotas.set_rates(active.index.rates.clone());
        self.routing.store(Arc::clone(&active.routing));
    }

    /// Returns the protection state and the receiver for the ban task. `shards` is the number of
    /// queues besides the dispatcher's.
    pub fn new(
        me: NodeId,
        clock: Clock,
        config: ProtectionConfig,
        shards: usize,
        nonces: NonceKey,
        seed: u64,
    ) -> (Arc<Self>, mpsc::Receiver<BanEvent>) {
        let (ban_events, receiver) = mpsc::channel(BAN_EVENT_QUEUE);
        let allow: CidrSet = config.allow.iter().copied().collect();
        let source_limiters = |options| SourceLimiters::new(options, HashSeed::new(seed));
        let this = Self {
            me,
            source_limiters: Mutex::new(config.source_limit.map(source_limiters)),
            nonces,
            bans: ArcSwap::from_pointee(Bans::new(allow.clone(), MAX_BANS)),
            allow: ArcSwap::from_pointee(allow),
            routing: ArcSwap::default(),
            inspections: Mutex::default(),
            challenged: EmergencyLimiter::default(),
            emergency_bypass: Default::default(),
            throttle_logs: Mutex::default(),
            offered_load: Mutex::default(),
            heavy_tenants: Mutex::default(),
            quotas: Arc::default(),
            registered: OnceLock::new(),
            identifier_key: OnceLock::new(),
            dropped: AtomicU64::new(0),
            tops: TopTalkers::new(HashSeed::new(seed.rotate_left(32))),
            gate: AdmissionGate::new(RETRY_AFTER_S, RETRY_AFTER_S),
            allowances: Allowances::new(clock.clone()),
            pressure: Pressure::new(shards),
            overload: Mutex::new((OverloadState::Open, MinDelays::default())),
            clock,
            config: ArcSwap::from_pointee(config),
            seed,
            ban_events,
        };
        (Arc::new(this), receiver)
    }

    /// Passes a new call through overload control. The error carries the Retry-After for its 503.
    /// `is_proven` checks that the call is from the tenant that it names.
    pub fn enter(
        &self,
        call: OfferedCall<'_>,
        is_proven: impl FnOnce() -> bool,
    ) -> Result<(), GateClosed> {
        let OfferedCall { tenant, source, is_emergency, delay } = call;
        let bypasses = is_emergency && self.may_bypass(Bypass::Overload, tenant, source);
        let now_ns = self.clock.elapsed_ns();
        let entered = if bypasses || self.config.load().overload.is_none() {
            self.gate.enter(now_ns, bypasses)
        } else {
            let has_priority = !is_emergency && self.has_priority(now_ns, tenant, is_proven);
            self.offered_load.lock().enter(now_ns, &self.gate, delay, has_priority)
        };
        if entered.is_err() {
            holdline_metrics::overload_calls_rejected_total().increment(1);
        }
        entered
    }

    /// Counts a tenant's new call. Returns whether other tenants cause the load.
    fn has_priority(&self, now_ns: u64, tenant: &Name, is_proven: impl FnOnce() -> bool) -> bool {
        // The proof may read storage, which is too slow for each call of a flood.
        let is_heavy = self.heavy_tenants.lock().is_heavy(tenant);
        let tenant = (is_heavy || is_proven()).then_some(tenant);
        self.heavy_tenants.lock().count(now_ns, tenant)
    }

    /// Decides what a shard does with an input. `is_stale` marks a new call that has waited too long
    /// to be admitted. `check` returns the Retry-After of a call that is to be rejected.
    pub fn triage(&self, is_stale: bool, check: impl FnOnce() -> Option<Duration>) -> Triage {
        // Without any overload here, the call has waited elsewhere, and may be a late copy.
        if is_stale && !self.is_loaded() {
            return Triage::Drop;
        }
        match check() {
            Some(retry_after) => Triage::Reject(retry_after),
            None if is_stale => Triage::Drop,
            None => Triage::Handle,
        }
    }

    /// Counts an emergency call. Returns false if it exceeds its rate and is treated as ordinary.
    fn may_bypass(&self, bypass: Bypass, tenant: &Name, source: IpAddr) -> bool {
        let [screen, overload, limits] = &self.emergency_bypass;
        let (limiter, stage) = match bypass {
            Bypass::Screen => (screen, "source_limit"),
            Bypass::Overload => (overload, "overload"),
            Bypass::Limits => (limits, "limits"),
        };
        let now_ns = self.clock.elapsed_ns();
        if limiter.take(now_ns, self.config.load().emergencies, tenant, source) {
            return true;
        }
        holdline_metrics::emergency_calls_throttled_total(stage).increment(1);
        if self.throttle_logs.lock().take(now_ns, THROTTLE_LOG_RATE) {
            tracing::warn!(
                event = "emergency.throttled",
                %tenant,
                %source,
                stage,
                "emergency calls above protection.emergency_cps_per_source or \
                 emergency_cps_per_tenant are limited like ordinary calls"
            );
        }
        false
    }

    /// Loads the classes of the active limits.
    /// If the state cannot be read, the previous values remain active.
    pub fn follow_limits(&self, state: &StateReader) {
        if let Err(error) = state.limits(|table| self.allowances.follow(table)) {
            tracing::warn!(
                event = "limits.read_failed", %error,
                "cannot read the limits; keeping the known ones and retrying"
            );
        }
        self.registered.get_or_init(|| Box::new(state.clone()));
    }

    /// Applies new settings, apart from the trusted sources. Limiters whose rates change are reset.
    pub fn configure(&self, config: &ProtectionConfig) {
        let before = self.config.swap(Arc::new(config.clone()));
        if before.source_limit != config.source_limit {
            let source_limiters = config
                .source_limit
                .map(|options| SourceLimiters::new(options, HashSeed::new(self.seed)));
            *self.source_limiters.lock() = source_limiters;
        }
        if before.emergencies != config.emergencies {
            self.emergency_bypass.iter().for_each(EmergencyLimiter::reset);
        }
    }

    /// Returns the tenant of the user that a request claims to be from, if it is registered at `source`.
    pub fn registered_tenant(&self, request: &Message, source: IpAddr) -> Option<Name> {
        let registered = self.registered.get()?;
        let now = self.clock.now();
        holdline_registrar::claimed_users(request)
            .find_map(|user| registered.tenant_of(now, &user, source))
    }

    /// Returns whether another emergency call may be parsed to identify its caller.
    fn may_inspect(&self, now_ns: u64) -> bool {
        self.inspections.lock().take(now_ns, INSPECTION_RATE)
    }

    /// Records that a verified `source` responded to a challenge with wrong credentials.
    pub fn auth_failed(&self, source: IpAddr) {
        if self.allow.load().contains(source) {
            return;
        }
        let now_ns = self.clock.elapsed_ns();
        let verdict = self
            .source_limiters
            .lock()
            .as_mut()
            .map(|limiters| limiters.auth_failed(now_ns, source));
        if let Some(SourceVerdict::Ban(cause)) = verdict {
            self.submit(BanEvent::Offender { source, cause });
        }
    }

    /// Returns the number of sources that the rate limiters track, and their capacity.
    pub fn sources(&self) -> (usize, usize) {
        self.source_limiters.lock().as_ref().map_or((0, 0), SourceLimiters::sources)
    }

    /// See [`OfferedLoad::set_cores`].
    pub fn set_cores(&self, cores: f64) {
        self.offered_load.lock().set_cores(cores);
    }

    /// Returns the overload state and the delays that caused it.
    pub fn overload(&self) -> (OverloadState, MinDelays) {
        *self.overload.lock()
    }

    /// Returns whether overload control limits new calls, or their number has suddenly risen.
    fn is_loaded(&self) -> bool {
        self.overload().0 != OverloadState::Open
            || self.offered_load.lock().is_surge(self.clock.elapsed_ns())
    }

    fn set_overload(&self, state: OverloadState, load: MinDelays) {
        *self.overload.lock() = (state, load);
    }

    /// Queues an event for the ban task. Dropping an offender is harmless, because it will offend
    /// again.
    pub fn submit(&self, event: BanEvent) {
        if self.ban_events.try_send(event).is_err() {
            holdline_metrics::queue_overflows_total("ban_events").increment(1);
        }
    }
}

/// The minimum Retry-After of a call rejected under overload. The maximum is twice as long.
const RETRY_AFTER_S: u32 = 2;

/// The maximum number of bans in the cluster, limited by what gossip can carry.
pub(crate) const MAX_BANS: usize = 128;

/// The rate at which otherwise dropped emergency calls are parsed. It costs a few percent of one
/// CPU core.
const INSPECTION_RATE: MeterRate = MeterRate::new(10_000, 2_000);

/// The rates of challenges to unverified emergency calls, per source and per tenant. They match the
/// ordinary limits, because a challenge goes to an address that may be forged.
const CHALLENGE_RATES: EmergencyRates = EmergencyRates {
    per_source: MeterRate::new(200, 600),
    per_tenant: MeterRate::new(2_000, 4_000),
};

const THROTTLE_LOG_RATE: MeterRate = MeterRate::per_minute(6, 3);

/// The capacity of the ban task's queue.
const BAN_EVENT_QUEUE: usize = 1024;

/// The call engine uses this when it routes a call.
impl holdline_model::limit::EmergencyRate for Protection {
    fn passes_limits(&self, tenant: &Name, source: IpAddr) -> bool {
        self.may_bypass(Bypass::Limits, tenant, source)
    }
}
