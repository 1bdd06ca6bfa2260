//! Leased tokens. A node takes a batch of tokens from a replicated bucket in one commit, and then
//! spends them locally.
//!
//! Any thread spends from [`LeasedTokens`] without locking. One task per limit class drives a
//! [`TokenLeaser`], which decides what to propose next. Amounts are in billionths of a token.
//!
//! The bucket is charged when the batch is leased, and leased tokens count against its capacity
//! until the node reports them as spent or returns them. No token is therefore spent twice, and no
//! burst exceeds the bucket's size. The tokens of a dead node count as spent. A lease is valid for
//! a short time, measured from when the request was *sent*; unspent tokens are then returned.
//!
//! Invariant: a node never spends more than it was granted.
//!
//! Invariant: a request with an unknown outcome is repeated unchanged until its reply is known.

use std::sync::atomic::{AtomicU64, Ordering};

use holdline_types::Name;

use holdline_types::tokens::Tokens;

/// This node's lock-free balance of leased tokens for one class.
#[derive(Debug, Default)]
pub struct LeasedTokens {
    left: AtomicU64,
    /// End of the lease.
    valid_until_ns: AtomicU64,
    /// Time until which the cluster's bucket is known to be empty.
    empty_until_ns: AtomicU64,
    taken: AtomicU64,
    /// Spent tokens that have not been reported to the cluster yet.
    unreported: AtomicU64,
    granted: AtomicU64,
    returned: AtomicU64,
    rejected: AtomicU64,
}

/// The result of an attempt to spend tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpendOutcome {
    /// The tokens were spent.
    Taken,
    /// The bucket is empty.
    Empty {
        /// Time until tokens are expected, at least 1 ms.
        retry_after_ms: u64,
    },
    /// No tokens are leased yet, but a lease may arrive shortly. A request that its sender
    /// retransmits can be left without a response.
    NotYet,
}

/// Cumulative token counts, and the current balance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeasedTokenCounts {
    /// Leased from the cluster.
    pub granted: Tokens,
    /// Spent.
    pub taken: Tokens,
    /// Returned unspent.
    pub returned: Tokens,
    /// Requested when the balance was too low.
    pub rejected: Tokens,
    /// The current balance.
    pub left: Tokens,
}

impl LeasedTokens {
    /// Creates an empty balance.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Spends `cost` if it is available. Otherwise records it as unmet demand.
    pub fn take(&self, now_ns: u64, cost: Tokens) -> SpendOutcome {
        let take = self.take_again(now_ns, cost);
        if take != SpendOutcome::Taken {
            self.rejected.fetch_add(cost.0, Ordering::Relaxed);
        }
        take
    }

    /// Like [`Self::take`] for a retry, whose demand has already been recorded.
    pub fn take_again(&self, now_ns: u64, cost: Tokens) -> SpendOutcome {
        let done = Ordering::Relaxed;
        let seen = Ordering::Relaxed;
        let spend = |left: u64| left.checked_sub(cost.0);
        if self.is_valid(now_ns) && self.left.try_update(done, seen, spend).is_ok() {
            self.taken.fetch_add(cost.0, Ordering::Relaxed);
            self.unreported.fetch_add(cost.0, Ordering::Relaxed);
            return SpendOutcome::Taken;
        }
        let empty_for_ns = self.empty_until_ns.load(Ordering::Relaxed).saturating_sub(now_ns);
        if empty_for_ns == 0 {
            return SpendOutcome::NotYet;
        }
        SpendOutcome::Empty { retry_after_ms: empty_for_ns.div_ceil(MS) }
    }

    /// Reverts a [`LeasedTokens::take`] for work that was not done. Tokens that were already
    /// reported as spent stay spent, because the cluster has refilled their capacity.
    pub fn put_back(&self, cost: Tokens) {
        let done = Ordering::Relaxed;
        let seen = Ordering::Relaxed;
        let undo = |unreported: u64| unreported.checked_sub(cost.0);
        if self.unreported.try_update(done, seen, undo).is_ok() {
            self.taken.fetch_sub(cost.0, Ordering::Relaxed);
            self.left.fetch_add(cost.0, Ordering::Relaxed);
        }
    }

    /// Returns true if the lease has not expired.
    #[must_use]
    pub fn is_valid(&self, now_ns: u64) -> bool {
        now_ns < self.valid_until_ns.load(Ordering::Relaxed)
    }

    /// Returns the counters.
    #[must_use]
    pub fn counts(&self) -> LeasedTokenCounts {
        let read = |counter: &AtomicU64| Tokens(counter.load(Ordering::Relaxed));
        LeasedTokenCounts {
            granted: read(&self.granted),
            taken: read(&self.taken),
            returned: read(&self.returned),
            rejected: read(&self.rejected),
            left: read(&self.left),
        }
    }

    fn grant(&self, amount: Tokens, valid_until_ns: u64) {
        self.granted.fetch_add(amount.0, Ordering::Relaxed);
        self.left.fetch_add(amount.0, Ordering::Relaxed);
        self.valid_until_ns.store(valid_until_ns, Ordering::Relaxed);
    }

    /// Removes up to `most` tokens from the balance, to return them to the cluster.
    fn draw(&self, most: Tokens) -> Tokens {
        let done = Ordering::Relaxed;
        let seen = Ordering::Relaxed;
        let part = |left: u64| Some(left - left.min(most.0));
        let before = self.left.try_update(done, seen, part).unwrap_or(0);
        let drawn = before.min(most.0);
        self.returned.fetch_add(drawn, Ordering::Relaxed);
        Tokens(drawn)
    }
}

/// Controls how a [`TokenLeaser`] adapts to demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenLeaserOptions {
    /// A batch is sized to last this long at the current demand.
    pub horizon_ns: u64,
    /// Minimum batch, so that the first requests after a pause need not wait.
    pub least: Tokens,
    /// Maximum batch.
    pub most: Tokens,
    /// Interval for reporting spent tokens. The bucket refills their capacity only after the
    /// report.
    pub report_ns: u64,
    /// Time without demand after which all tokens are returned.
    pub idle_ns: u64,
}

impl Default for TokenLeaserOptions {
    fn default() -> Self {
        Self {
            horizon_ns: 300_000_000,
            least: Tokens::whole(4),
            most: Tokens::whole(100_000),
            report_ns: 150_000_000,
            idle_ns: 5_000_000_000,
        }
    }
}

/// The variable fields of a `LeaseTokens` proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenLeaseRequest {
    /// Sequence number, which makes a retry idempotent.
    pub request: u64,
    /// Tokens spent since the previous request.
    pub spent: Tokens,
    /// Tokens returned unspent.
    pub returned: Tokens,
    pub want: Tokens,
}

/// Decides when and how many tokens to lease for one class.
#[derive(Clone, Debug)]
pub struct TokenLeaser {
    options: TokenLeaserOptions,
    request: u64,
    pending: Option<TokenLeaseRequest>,
    /// Recent demand per second.
    rate: Tokens,
    seen: Option<(u64, u64)>,
    demanded_at_ns: Option<u64>,
    requested_at_ns: u64,
    retry_at_ns: u64,
}

impl TokenLeaser {
    /// Creates a leaser whose first request has number 1.
    #[must_use]
    pub const fn new(options: TokenLeaserOptions) -> Self {
        Self::after(options, 0)
    }

    /// Creates a leaser that continues after `request`, the last number that an earlier leaser of
    /// this process may have used.
    #[must_use]
    pub const fn after(options: TokenLeaserOptions, request: u64) -> Self {
        Self {
            options,
            request,
            pending: None,
            rate: Tokens(0),
            seen: None,
            demanded_at_ns: None,
            requested_at_ns: 0,
            retry_at_ns: 0,
        }
    }

    /// Changes the minimum and maximum batch.
    pub fn set_batch(&mut self, least: Tokens, most: Tokens) {
        self.options.least = least;
        self.options.most = most.max(least);
    }

    /// Returns the request to propose now, if any. Call this several times per horizon. The same
    /// request is returned until [`Self::replied`] is called.
    pub fn next_request(
        &mut self,
        now_ns: u64,
        leased_tokens: &LeasedTokens,
    ) -> Option<TokenLeaseRequest> {
        if self.pending.is_some() {
            return self.pending;
        }
        let counts = leased_tokens.counts();
        self.follow(now_ns, counts);
        let is_idle =
            self.demanded_at_ns.is_none_or(|at| now_ns.saturating_sub(at) >= self.options.idle_ns);
        let unreported = leased_tokens.unreported.load(Ordering::Relaxed);
        let need = self.need();
        let is_over = !leased_tokens.is_valid(now_ns);
        let surplus = if is_idle || is_over {
            counts.left
        } else if counts.left.0 > need.0.saturating_mul(2) {
            Tokens(counts.left.0 - need.0)
        } else {
            Tokens(0)
        };
        let left = Tokens(counts.left.0.saturating_sub(surplus.0));
        let is_short = !is_idle && left.0 <= need.0 / 2 && now_ns >= self.retry_at_ns;
        let is_due = now_ns.saturating_sub(self.requested_at_ns) >= self.options.report_ns;
        if !is_short && surplus.0 == 0 && !(is_due && unreported > 0) {
            return None;
        }
        self.request += 1;
        self.requested_at_ns = now_ns;
        let want = if is_idle { Tokens(0) } else { Tokens(need.0.saturating_sub(left.0)) };
        let returned = leased_tokens.draw(surplus);
        let spent = Tokens(leased_tokens.unreported.swap(0, Ordering::Relaxed));
        let request = TokenLeaseRequest { request: self.request, spent, returned, want };
        self.pending = Some(request);
        Some(request)
    }

    /// Applies the reply to the pending request, which was sent at `sent_ns`.
    pub fn replied(
        &mut self,
        leased_tokens: &LeasedTokens,
        sent_ns: u64,
        now_ns: u64,
        granted: Tokens,
        valid_ms: u64,
        retry_after_ms: u64,
    ) {
        let Some(request) = self.pending.take() else { return };
        leased_tokens.grant(granted, sent_ns.saturating_add(valid_ms.saturating_mul(MS)));
        if granted < request.want {
            let retry_ns = retry_after_ms.max(1).saturating_mul(MS);
            self.retry_at_ns = now_ns.saturating_add(retry_ns.min(self.options.report_ns));
            leased_tokens.empty_until_ns.store(now_ns.saturating_add(retry_ns), Ordering::Relaxed);
        } else {
            self.retry_at_ns = 0;
            leased_tokens.empty_until_ns.store(0, Ordering::Relaxed);
        }
    }

    /// Invalidates the balance because the class no longer exists. The pending request is kept, so
    /// that its tokens are accounted for if the class is created again.
    pub fn unknown(&self, leased_tokens: &LeasedTokens) {
        leased_tokens.valid_until_ns.store(0, Ordering::Relaxed);
    }

    /// Returns the sequence number of the last request.
    #[must_use]
    pub const fn request(&self) -> u64 {
        self.request
    }

    fn need(&self) -> Tokens {
        let horizon = u128::from(self.rate.0) * u128::from(self.options.horizon_ns);
        let need = u64::try_from(horizon / 1_000_000_000).unwrap_or(u64::MAX);
        Tokens(need.clamp(self.options.least.0, self.options.most.0))
    }

    fn follow(&mut self, now_ns: u64, counts: LeasedTokenCounts) {
        let demand = counts.taken.0.saturating_add(counts.rejected.0);
        let (before_ns, before) = self.seen.unwrap_or((now_ns, 0));
        if demand > before {
            self.demanded_at_ns = Some(now_ns);
        }
        let span_ns = now_ns.saturating_sub(before_ns);
        if span_ns >= SAMPLE_NS {
            let new = u128::from(demand.saturating_sub(before)) * 1_000_000_000;
            let rate = u64::try_from(new / u128::from(span_ns)).unwrap_or(u64::MAX);
            // Follow an increase at once, and a decrease slowly.
            let slow = self.rate.0 / 8 * 7 + rate / 8;
            self.rate = Tokens(rate.max(slow));
            self.seen = Some((now_ns, demand));
        } else if self.seen.is_none() {
            self.seen = Some((now_ns, demand));
        }
    }
}

const MS: u64 = 1_000_000;

/// Minimum period over which demand is measured.
const SAMPLE_NS: u64 = 50 * MS;

/// The lease status of one class, for the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    pub class: Name,
    /// Counted since this process started.
    pub counts: LeasedTokenCounts,
    /// Whether the lease has not expired.
    pub is_valid: bool,
}

#[cfg(test)]
mod tests;
