//! What this node does by itself against noisy neighbours and overload, around the pure parts of
//! `holdline_guard`. Nothing here is replicated, and nothing here decides about a call that is up.
//!
//! | file | what |
//! |---|---|
//! | `screen` | what the dispatcher asks for each datagram, before it is parsed: bans and the shield |
//! | `shields` | limits by source, apart for sources that are proved |
//! | `peek` | what a datagram is, without parsing it where that can be avoided |
//! | `help` | which emergency calls pass all of it |
//! | `ban_sync` | the task that keeps the bans, merges those of other nodes, and tells them ours |
//! | `tops` | heavy hitters here, and what other nodes tell of theirs |
//! | `pressure` | the delays of this node's queues and commits |
//! | `allowances` | leased tokens, for what rides on no admission |
//! | `token_leases` | the task that leases them |
//! | `disk` | the task that guards against a full disk |
//! | `pace` | the task that turns delays into the pace of new calls |
//!
//! Invariant: requests within a dialog, answers to our requests and emergency calls of whoever could place them
//! pass all of it, up to the ceilings that keep the node alive for the others'.

pub(crate) mod allowances;
pub(crate) mod ban_sync;
pub(crate) mod disk;
#[cfg(test)]
mod fail2ban;
mod emergency;
#[cfg(test)]
mod numbers;
pub(crate) mod overload;
mod peek;
pub(crate) mod pressure;
mod screen;
mod source_limiters;
#[cfg(test)]
mod tests;
pub(crate) mod token_leases;
pub(crate) mod tops;

use std::net::IpAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use allowances::Allowances;
use arc_swap::ArcSwap;
use ban_sync::BanEvent;
use emergency::{EmergencyLimiter, RegisteredSources};
use holdline_config::ProtectionConfig;
use holdline_guard::{
    AdmissionGate, Bans, CidrSet, EmergencyNumbers, GateClosed, HashSeed, MinDelays, Meter,
    MeterRate, OverloadState, SourceVerdict,
};
use holdline_model::{Cidr, NodeId, IdentifierKey};
use holdline_sip::digest::NonceKey;
use holdline_storage::{StateError, StateReader};
use parking_lot::Mutex;
use pressure::Pressure;
use source_limiters::SourceLimiters;
use tokio::sync::mpsc;
use tops::TopTalkers;

use crate::clock::Clock;

/// The protection of this node. Shared by the dispatcher, the shards and the admin API.
#[derive(Debug)]
pub(crate) struct Protection {
    pub(crate) me: NodeId,
    pub(crate) clock: Clock,
    pub(crate) config: ArcSwap<ProtectionConfig>,
    seed: u64,
    /// Locked once per batch of datagrams.
    source_limiters: Mutex<Option<SourceLimiters>>,
    /// Tells who has heard a challenge.
    nonces: NonceKey,
    /// Sources that are neither limited by the shield nor banned.
    pub(crate) allow: ArcSwap<CidrSet>,
    pub(crate) bans: ArcSwap<Bans>,
    pub(crate) emergency: ArcSwap<EmergencyNumbers>,
    /// Emergency calls that bans and the shield let pass, overload control, the limits.
    emergency_bypass: [EmergencyLimiter; 3],
    /// Those that are refused otherwise, and were read to see whose they are.
    inspections: Mutex<Meter>,
    /// Those of them that are a registered user's, but prove nothing, and so are answered with a challenge.
    challenged: EmergencyLimiter,
    registered: OnceLock<Box<dyn RegisteredSources>>,
    /// Tells the tokens of calls from forged ones, once this node knows it.
    pub(crate) identifier_key: OnceLock<IdentifierKey>,
    /// Messages that the screen has dropped.
    pub(crate) dropped: AtomicU64,
    pub(crate) tops: TopTalkers,
    pub(crate) gate: AdmissionGate,
    pub(crate) allowances: Allowances,
    pub(crate) pressure: Pressure,
    /// What the gate does, and why.
    overload: Mutex<(OverloadState, MinDelays)>,
    ban_events: mpsc::Sender<BanEvent>,
}

impl Protection {
    /// Makes it; what the keeper of bans is told comes out of the queue. `shards` is how many
    /// queues there are besides the dispatcher's.
    pub(crate) fn new(
        me: NodeId,
        clock: Clock,
        config: ProtectionConfig,
        shards: usize,
        (nonces, seed): (NonceKey, u64),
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
            emergency: ArcSwap::default(),
            inspections: Mutex::default(),
            challenged: EmergencyLimiter::new(CHALLENGE_RATES, HashSeed::new(!seed)),
            emergency_bypass: [1, 2, 3]
                .map(|n| EmergencyLimiter::new(config.emergencies, HashSeed::new(seed ^ n))),
            registered: OnceLock::new(),
            identifier_key: OnceLock::new(),
            dropped: AtomicU64::new(0),
            tops: TopTalkers::new(HashSeed::new(seed.rotate_left(32))),
            gate: AdmissionGate::new(config.retry_after_s, config.retry_after_s),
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

    /// A new call asks to be let in; what its 503 is to say if it is not. `is_known`: whether its caller is a trunk, or
    /// a user who is registered there; passwords are not looked at yet.
    pub(crate) fn enter(
        &self,
        request_uri: &str,
        source: IpAddr,
        is_known: impl FnOnce() -> bool,
    ) -> Result<(), GateClosed> {
        let [_, gate, _] = &self.emergency_bypass;
        let emergency = self.is_emergency(request_uri)
            && is_known()
            && gate.take(self.clock.elapsed_ns(), source);
        let entered = self.gate.enter(self.clock.elapsed_ns(), emergency);
        if entered.is_err() {
            holdline_metrics::overload_calls_rejected_total().increment(1);
        }
        entered
    }

    /// Takes the emergency numbers and the classes of the limits in force.
    ///
    /// # Errors
    /// If the state cannot be read; what is known so far goes on.
    pub(crate) fn follow_limits(&self, state: &StateReader) -> Result<(), StateError> {
        let numbers = state.limits(|table| {
            self.allowances.follow(table);
            table.settings().config.emergency.clone()
        })?;
        self.emergency.store(Arc::new(EmergencyNumbers::new(numbers)));
        self.registered.get_or_init(|| Box::new(state.clone()));
        Ok(())
    }

    /// Goes by this from now on; `trusted` are neither limited nor banned. Meters whose rates change begin anew.
    pub(crate) fn configure(&self, config: &ProtectionConfig, trusted: &[Cidr]) {
        self.allow.store(Arc::new(trusted.iter().copied().collect()));
        self.gate.set_retry_after(config.retry_after_s, config.retry_after_s);
        let before = self.config.swap(Arc::new(config.clone()));
        if before.source_limit != config.source_limit {
            let source_limiters = config.source_limit.map(|it| SourceLimiters::new(it, HashSeed::new(self.seed)));
            *self.source_limiters.lock() = source_limiters;
        }
        if before.emergencies != config.emergencies {
            for (ceiling, n) in self.emergency_bypass.iter().zip(1..) {
                ceiling.replace(EmergencyLimiter::new(
                    config.emergencies,
                    HashSeed::new(self.seed ^ n),
                ));
            }
        }
    }

    /// Whether a dialled URI is one of the emergency numbers.
    pub(crate) fn is_emergency(&self, request_uri: &str) -> bool {
        self.emergency.load().matches(request_uri)
    }

    /// Whether a user is registered where it calls from.
    pub(crate) fn is_registered(&self, from: &str, source: IpAddr) -> bool {
        let registered = self.registered.get();
        registered.is_some_and(|known| known.is_registered(self.clock.now(), from, source))
    }

    /// Whether one more emergency call may be read, to see whose it is.
    fn may_inspect(&self, now_ns: u64) -> bool {
        self.inspections.lock().take(now_ns, INSPECTION_RATE)
    }

    /// Whoever heard a challenge at `source` has answered it with wrong credentials. For whoever checks
    /// them.
    pub(crate) fn auth_failed(&self, source: IpAddr) {
        holdline_metrics::auth_failures_total().increment(1);
        if self.allow.load().contains(source) {
            return;
        }
        let now_ns = self.clock.elapsed_ns();
        let verdict = self.source_limiters.lock().as_mut().map(|it| it.auth_failed(now_ns, source));
        if let Some(SourceVerdict::Ban(cause)) = verdict {
            self.submit(BanEvent::Offender { source, cause });
        }
    }

    /// How many sources the shield remembers, and how many it could.
    pub(crate) fn sources(&self) -> (usize, usize) {
        self.source_limiters.lock().as_ref().map_or((0, 0), SourceLimiters::sources)
    }

    /// What the gate does, and the delays by which that was decided.
    pub(crate) fn overload(&self) -> (OverloadState, MinDelays) {
        *self.overload.lock()
    }

    fn set_overload(&self, state: OverloadState, load: MinDelays) {
        *self.overload.lock() = (state, load);
    }

    /// Tells the keeper; an offender that finds no room will offend again.
    pub(crate) fn submit(&self, event: BanEvent) {
        if self.ban_events.try_send(event).is_err() {
            holdline_metrics::bans_dropped_total("queue_full").increment(1);
        }
    }
}

/// Bans at the same time, in the whole cluster: as many as gossip can carry.
pub(crate) const MAX_BANS: usize = 128;

/// Emergency calls that are read although nothing else of their source is: some hundredths of a processor.
const INSPECTION_RATE: MeterRate = MeterRate::new(10_000, 2_000);

/// Challenges to one source, and to all: as many as others get, since they go to whoever is named as the sender.
const CHALLENGE_RATES: (MeterRate, MeterRate) = (MeterRate::new(200, 600), MeterRate::new(2_000, 4_000));

/// What the keeper may have to look at.
const BAN_EVENT_QUEUE: usize = 1024;

/// The engine asks when it chooses the trunks of a call.
impl holdline_call::Emergency for Protection {
    fn matches(&self, request_uri: &str) -> bool {
        self.is_emergency(request_uri)
    }

    fn passes_limits(&self, source: IpAddr) -> bool {
        let [_, _, limits] = &self.emergency_bypass;
        limits.take(self.clock.elapsed_ns(), source)
    }
}
