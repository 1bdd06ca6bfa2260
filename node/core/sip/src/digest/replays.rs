//! Replay detection by nonce count (RFC 7616 section 3.4.1).
//!
//! A nonce enters the table only after it is used with the correct password, so unauthenticated
//! peers cannot fill the table. When the table is full, the oldest nonce is evicted, and from then
//! on no new entry is created for a nonce of that age or older.
//!
//! Invariant: no nonce count is accepted twice, regardless of the number of nonces.

use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroUsize;

use holdline_types::Millis;

use super::Nonce;

/// The result of checking one use of a nonce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NonceUse {
    /// The nonce count has not been used before.
    First,
    /// A retransmission of the request that was accepted with this count.
    Retransmission,
    /// A different request with a used count, or a count that is below the window.
    Replayed,
    /// The nonce has expired or was evicted.
    Stale,
}

/// The table of nonces in use.
#[derive(Debug)]
pub struct NonceReplays {
    life_ms: u64,
    limit: NonZeroUsize,
    windows: HashMap<ReplayKey, NonceWindow>,
    /// The keys of `windows`, oldest first.
    ages: BTreeSet<ReplayKey>,
    /// Nonces issued at or before this time are stale unless they are in the table.
    floor: Option<Millis>,
}

type ReplayKey = (Millis, u64, u64, u16);

/// A sliding window over the counts of one nonce.
#[derive(Clone, Debug, Default)]
struct NonceWindow {
    highest: u32,
    /// Bit n is set if the count `highest - n` was used.
    used: u64,
    /// The count and fingerprint of the most recently accepted requests.
    last: Vec<(u32, u128)>,
}

/// The window size: how far out of order a count may arrive.
const WIDTH: u32 = 64;

/// The number of requests per nonce whose retransmissions are recognized.
const REMEMBERED: usize = 4;

impl NonceReplays {
    /// Creates a table for at most `limit` nonces with a lifetime of `life_ms`.
    #[must_use]
    pub fn new(life_ms: u64, limit: NonZeroUsize) -> Self {
        Self { life_ms, limit, windows: HashMap::new(), ages: BTreeSet::new(), floor: None }
    }

    /// Changes the lifetime and capacity. Nonces that have already expired stay expired, because
    /// their entries may have been removed.
    pub fn set_bounds(&mut self, now: Millis, life_ms: u64, limit: NonZeroUsize) {
        self.floor = self.floor.max(now.0.checked_sub(self.life_ms).map(Millis));
        self.life_ms = life_ms;
        self.limit = limit;
    }

    /// Checks and records one use of a nonce. `request` is a fingerprint of the request.
    pub fn record(&mut self, now: Millis, nonce: &Nonce, nc: u32, request: u128) -> NonceUse {
        let key = (nonce.issued, nonce.salt, nonce.epoch.0, nonce.slot.0);
        let is_expired = self.is_expired(now, nonce.issued);
        if let Some(window) = self.windows.get_mut(&key) {
            // A request that was accepted before the nonce expired may be retransmitted afterwards.
            return match window.last.contains(&(nc, request)) {
                true => NonceUse::Retransmission,
                false if is_expired => NonceUse::Stale,
                false => window.record(nc, request),
            };
        }
        if is_expired || self.is_below_floor(nonce) {
            return NonceUse::Stale;
        }
        self.evict(now);
        if self.is_below_floor(nonce) {
            return NonceUse::Stale;
        }
        self.ages.insert(key);
        self.windows.entry(key).or_default().record(nc, request)
    }

    /// Returns the number of nonces in the table.
    #[must_use]
    pub fn len(&self) -> usize {
        self.windows.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.windows.is_empty()
    }

    /// Returns whether a nonce issued at `issued` has expired or is implausibly far in the future.
    #[must_use]
    pub const fn is_expired(&self, now: Millis, issued: Millis) -> bool {
        now.since(issued) >= self.life_ms || issued.since(now) >= self.life_ms
    }

    fn is_below_floor(&self, nonce: &Nonce) -> bool {
        self.floor.is_some_and(|at| nonce.issued <= at)
    }

    fn evict(&mut self, now: Millis) {
        // Keep entries for a second lifetime, to recognize retransmissions of the last request.
        let keep_ms = self.life_ms.saturating_mul(2);
        while let Some(oldest) = self.ages.first().copied() {
            let over = now.since(oldest.0) >= keep_ms;
            if !over && self.windows.len() < self.limit.get() {
                return;
            }
            if !over {
                self.floor = Some(self.floor.map_or(oldest.0, |floor| floor.max(oldest.0)));
            }
            self.ages.remove(&oldest);
            self.windows.remove(&oldest);
        }
    }
}

impl NonceWindow {
    fn record(&mut self, nc: u32, request: u128) -> NonceUse {
        if nc > self.highest {
            let step = nc - self.highest;
            self.used = if step >= WIDTH { 0 } else { self.used << step };
            self.highest = nc;
        }
        let behind = self.highest - nc;
        if behind >= WIDTH || self.used & (1 << behind) != 0 {
            return NonceUse::Replayed;
        }
        self.used |= 1 << behind;
        if self.last.len() == REMEMBERED {
            self.last.remove(0);
        }
        self.last.push((nc, request));
        NonceUse::First
    }
}
