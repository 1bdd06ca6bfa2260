//! The emergency bypass: which emergency calls are exempt from per-source rate limits, bans,
//! overload control and call limits.
//!
//! Only calls from trunks and registered users are exempt, up to a rate per source and a total
//! rate. Calls above those rates are treated like any other call.
//!
//! An attacker can forge a datagram with an emergency number, a user's name and that user's
//! address. A request from an unverified source therefore does not count against these rates. It
//! only receives a digest challenge.

use std::fmt;
use std::net::IpAddr;

use holdline_guard::{
    HashSeed, Meter, MeterRate, SourceLimitOptions, SourceLimiter, SourceVerdict, Traffic,
};
use holdline_model::{Aor, Millis};
use holdline_sip::message::Uri;
use holdline_storage::StateReader;
use parking_lot::Mutex;

/// Looks up where users are registered.
pub(crate) trait RegisteredSources: fmt::Debug + Send + Sync {
    /// Returns whether `user` has a live binding at `source`.
    fn is_at(&self, now: Millis, user: &Aor, source: IpAddr) -> bool;
}

impl RegisteredSources for StateReader {
    fn is_at(&self, now: Millis, user: &Aor, source: IpAddr) -> bool {
        // A read error counts as not registered.
        let known = self.location(user).ok().flatten();
        known.is_some_and(|known| {
            known.live(now).any(|binding| binding.flow.peer.ip().to_canonical() == source)
        })
    }
}

impl dyn RegisteredSources {
    /// Returns whether the user named by the URI `from` is registered at `source`.
    pub(super) fn is_registered(&self, now: Millis, from: &str, source: IpAddr) -> bool {
        let uri = Uri::parse(from).ok().filter(Uri::is_sip);
        let user = uri.and_then(|uri| Aor::new(uri.user?, uri.host).ok());
        user.is_some_and(|user| self.is_at(now, &user, source.to_canonical()))
    }
}

/// Limits the rate of emergency calls, per source and in total.
#[derive(Debug)]
pub(crate) struct EmergencyLimiter {
    /// The per-source limiter, the total meter and the total rate.
    taken: Mutex<(SourceLimiter, Meter, MeterRate)>,
}

impl EmergencyLimiter {
    pub(super) fn new((each, all): (MeterRate, MeterRate), seed: HashSeed) -> Self {
        let options = SourceLimitOptions {
            packets: Some(each),
            untracked: Some(each),
            ban_after: None,
            sources: SOURCES,
            ..SourceLimitOptions::default()
        };
        Self { taken: Mutex::new((SourceLimiter::new(options, seed), Meter::default(), all)) }
    }

    pub(super) fn replace(&self, other: Self) {
        let other = other.taken.into_inner();
        *self.taken.lock() = other;
    }

    /// Counts one call. Returns false if it exceeds the per-source or total rate.
    pub(super) fn take(&self, now_ns: u64, source: IpAddr) -> bool {
        let mut taken = self.taken.lock();
        let (each, all, rate) = &mut *taken;
        each.datagram(now_ns, source, Traffic::Other) == SourceVerdict::Pass
            && all.take(now_ns, *rate)
    }
}

/// The maximum number of sources tracked.
const SOURCES: usize = 4_096;
