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
pub(super) struct Shields {
    claimed: SourceLimiter,
    proved: SourceLimiter,
}

impl Shields {
    pub(super) fn new(options: SourceLimitOptions, seed: HashSeed) -> Self {
        let claimed = SourceLimitOptions { ban_after: None, ..options };
        Self { claimed: SourceLimiter::new(claimed, seed), proved: SourceLimiter::new(options, seed) }
    }

    /// Something came from `source`, or says so.
    pub(super) fn heard(
        &mut self,
        now_ns: u64,
        (source, is_proved): (IpAddr, bool),
        traffic: Traffic,
    ) -> SourceVerdict {
        let shield = if is_proved { &mut self.proved } else { &mut self.claimed };
        shield.datagram(now_ns, source, traffic)
    }

    /// Whoever heard a challenge at `source` has answered it with a wrong password.
    pub(super) fn auth_failed(&mut self, now_ns: u64, source: IpAddr) -> SourceVerdict {
        self.proved.auth_failed(now_ns, source)
    }

    /// How many sources are remembered, and how many could be.
    pub(super) fn sources(&self) -> (usize, usize) {
        let (claimed, proved) = (self.claimed.sources(), self.proved.sources());
        (claimed.0 + proved.0, claimed.1 + proved.1)
    }
}
