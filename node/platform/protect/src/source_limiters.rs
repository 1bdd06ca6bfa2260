//! Two per-source rate limiters: one for verified source addresses and one for unverified ones.
//!
//! The source address of a datagram can be forged. It is verified by a connection handshake, or by
//! a response to a digest challenge that was sent to it. Unverified traffic is limited separately
//! and never causes a ban, so spoofed traffic cannot use up the allowance of the real source.
//!
//! Invariant: only verified traffic can get a source banned or limit its verified traffic.

use std::net::IpAddr;

use holdline_guard::{HashSeed, SourceLimitOptions, SourceLimiter, SourceVerdict, Traffic};

/// A source address, and whether it is verified.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScreenedSource {
    pub(crate) address: IpAddr,
    pub(crate) is_verified: bool,
}

/// The rate limiters for unverified and verified sources.
#[derive(Debug)]
pub(crate) struct SourceLimiters {
    unverified: SourceLimiter,
    verified: SourceLimiter,
}

impl SourceLimiters {
    pub(crate) fn new(options: SourceLimitOptions, seed: HashSeed) -> Self {
        let unverified = SourceLimitOptions { ban_after: None, ..options };
        Self {
            unverified: SourceLimiter::new(unverified, seed),
            verified: SourceLimiter::new(options, seed),
        }
    }

    /// Counts a message from `source`.
    pub(crate) fn check(
        &mut self,
        now_ns: u64,
        source: ScreenedSource,
        traffic: Traffic,
    ) -> SourceVerdict {
        let limiter = if source.is_verified { &mut self.verified } else { &mut self.unverified };
        limiter.datagram(now_ns, source.address, traffic)
    }

    /// Counts a wrong password from a verified `source`.
    pub(crate) fn auth_failed(&mut self, now_ns: u64, source: IpAddr) -> SourceVerdict {
        self.verified.auth_failed(now_ns, source)
    }

    /// Returns the number of tracked sources and the capacity.
    pub(crate) fn sources(&self) -> (usize, usize) {
        let unverified = self.unverified.sources();
        let verified = self.verified.sources();
        (unverified.0 + verified.0, unverified.1 + verified.1)
    }
}
