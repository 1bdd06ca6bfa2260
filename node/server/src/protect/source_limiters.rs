//! The shield twice: once for what says to come from a source, once for what does.
//!
//! Anybody can write any source into a datagram. A source is proved by a connection, because both sides have
//! spoken over it, and by the answer to a challenge that was given to it. What is not proved is limited by
//! itself and never leads to a ban; what is proved has limits of its own, whatever else comes in its name.
//!
//! Invariant: no datagram has anybody banned, or limited who proves to be there, but one whose source is proved.

use std::net::IpAddr;

use holdline_guard::{HashSeed, SourceLimiter, SourceLimitOptions, SourceVerdict, Traffic};

/// See the module's page.
#[derive(Debug)]
pub(super) struct SourceLimiters {
    unverified: SourceLimiter,
    verified: SourceLimiter,
}

impl SourceLimiters {
    pub(super) fn new(options: SourceLimitOptions, seed: HashSeed) -> Self {
        let unverified = SourceLimitOptions { ban_after: None, ..options };
        Self { unverified: SourceLimiter::new(unverified, seed), verified: SourceLimiter::new(options, seed) }
    }

    /// Something came from `source`, or says so.
    pub(super) fn check(
        &mut self,
        now_ns: u64,
        (source, is_verified): (IpAddr, bool),
        traffic: Traffic,
    ) -> SourceVerdict {
        let limiter = if is_verified { &mut self.verified } else { &mut self.unverified };
        limiter.datagram(now_ns, source, traffic)
    }

    /// Whoever heard a challenge at `source` has answered it with a wrong password.
    pub(super) fn auth_failed(&mut self, now_ns: u64, source: IpAddr) -> SourceVerdict {
        self.verified.auth_failed(now_ns, source)
    }

    /// How many sources are remembered, and how many could be.
    pub(super) fn sources(&self) -> (usize, usize) {
        let (unverified, verified) = (self.unverified.sources(), self.verified.sources());
        (unverified.0 + verified.0, unverified.1 + verified.1)
    }
}
