//! The emergency bypass: which emergency calls are exempt from per-source rate limits, bans,
//! overload control and call limits.
//!
//! Only calls from trunks and registered users are exempt, up to a rate per source and a rate per
//! tenant. Calls above those rates are treated like any other call.
//!
//! Invariant: no meter is shared between tenants, so one cannot use up the rate of another.
//!
//! An attacker can forge a datagram with an emergency number, a user's name and that user's
//! address. A request from an unverified source therefore does not count against these rates. It
//! only receives a digest challenge.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use holdline_config::EmergencyRates;
use holdline_guard::{Meter, MeterRate};
use holdline_model::{Aor, Millis, Name};
use holdline_sip::message::Uri;
use holdline_storage::StateReader;
use parking_lot::Mutex;

/// Looks up where users are registered.
pub(crate) trait RegisteredSources: fmt::Debug + Send + Sync {
    /// Returns the tenant of `user`, if the user has a live binding at `source`.
    fn tenant_at(&self, now: Millis, user: &Aor, source: IpAddr) -> Option<Name>;
}

impl RegisteredSources for StateReader {
    fn tenant_at(&self, now: Millis, user: &Aor, source: IpAddr) -> Option<Name> {
        // A read error counts as not registered.
        let known = self.location(user).ok()??;
        if !known.live(now).any(|binding| binding.flow.peer.ip().to_canonical() == source) {
            return None;
        }
        Some(self.user(user).ok()??.tenant)
    }
}

impl dyn RegisteredSources {
    /// Returns the tenant of the user named by the URI `from`, if it is registered at `source`.
    pub(crate) fn tenant_of(&self, now: Millis, from: &str, source: IpAddr) -> Option<Name> {
        let uri = Uri::parse(from).ok().filter(Uri::is_sip)?;
        self.tenant_at(now, &Aor::new(uri.user?, uri.host).ok()?, source.to_canonical())
    }
}

/// Limits the rate of each tenant's emergency calls, per source and in total.
#[derive(Debug, Default)]
pub(crate) struct EmergencyLimiter(Mutex<Meters>);

/// Only a call that passes adds a source, and idle meters are removed, so the rates bound the size.
#[derive(Debug, Default)]
struct Meters {
    tenants: BTreeMap<Name, Meter>,
    sources: BTreeMap<(Name, IpAddr), Meter>,
    sweeps: Meter,
}

impl EmergencyLimiter {
    pub(crate) fn reset(&self) {
        *self.0.lock() = Meters::default();
    }

    /// Counts one call. Returns false if it exceeds the rate per source or per tenant.
    pub(crate) fn take(
        &self,
        now_ns: u64,
        rates: EmergencyRates,
        tenant: &Name,
        source: IpAddr,
    ) -> bool {
        let mut meters = self.0.lock();
        let Meters { tenants, sources, sweeps } = &mut *meters;
        if sweeps.take(now_ns, SWEEP_RATE) {
            tenants.retain(|_, meter| !meter.is_idle(now_ns));
            sources.retain(|_, meter| !meter.is_idle(now_ns));
        }
        let key = (tenant.clone(), source.to_canonical());
        let mut of_source = sources.get(&key).copied().unwrap_or_default();
        let passes = of_source.take(now_ns, rates.per_source)
            && tenants.entry(tenant.clone()).or_default().take(now_ns, rates.per_tenant);
        if passes {
            sources.insert(key, of_source);
        }
        passes
    }
}

const SWEEP_RATE: MeterRate = MeterRate::new(1, 1);

/// What an emergency call bypasses. Each stage has its own meters.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bypass {
    /// Bans and per-source rate limits.
    Screen,
    Overload,
    Limits,
}
