//! Emergency calls: which of them pass the shield, bans, overload control and the limits.
//!
//! Those of whoever could place them, and so many: of each source and of all together. What is beyond is a call like
//! any other.
//!
//! Everybody can write the number of emergency, a user's name and that user's address into a datagram. So who does not
//! prove to be there takes none of these places: he is asked for a password, and gets no further.

use std::fmt;
use std::net::IpAddr;

use holdline_guard::{HashSeed, Meter, MeterRate, SourceLimiter, SourceLimitOptions, SourceVerdict, Traffic};
use holdline_model::{Aor, Millis};
use holdline_sip::message::Uri;
use holdline_storage::StateReader;
use parking_lot::Mutex;

/// Who is registered.
pub(crate) trait RegisteredSources: fmt::Debug + Send + Sync {
    /// Whether a user has a device at a source address.
    fn is_at(&self, now: Millis, user: &Aor, source: IpAddr) -> bool;
}

impl RegisteredSources for StateReader {
    fn is_at(&self, now: Millis, user: &Aor, source: IpAddr) -> bool {
        // What cannot be read is not known.
        let known = self.location(user).ok().flatten();
        known.is_some_and(|known| {
            known.live(now).any(|binding| binding.flow.peer.ip().to_canonical() == source)
        })
    }
}

impl dyn RegisteredSources {
    /// Whether the user that a URI names is registered at a source address.
    pub(super) fn is_registered(&self, now: Millis, from: &str, source: IpAddr) -> bool {
        let uri = Uri::parse(from).ok().filter(Uri::is_sip);
        let user = uri.and_then(|uri| Aor::new(uri.user?, uri.host).ok());
        user.is_some_and(|user| self.is_at(now, &user, source.to_canonical()))
    }
}

/// How many emergency calls pass, of each source and of all.
#[derive(Debug)]
pub(crate) struct EmergencyLimiter {
    /// By source; what all have taken, and may.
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

    /// Takes one, if there is one left for its source and for all.
    pub(super) fn take(&self, now_ns: u64, source: IpAddr) -> bool {
        // A panic in between would abort the process.
        let mut taken = self.taken.lock();
        let (each, all, rate) = &mut *taken;
        each.datagram(now_ns, source, Traffic::Other) == SourceVerdict::Pass
            && all.take(now_ns, *rate)
    }
}

/// Sources of emergency calls that are remembered.
const SOURCES: usize = 4_096;
