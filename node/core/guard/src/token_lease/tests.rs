//! Tests of token leasing against a model bucket on virtual time.

use proptest::prelude::*;

use super::*;

const SECOND: u64 = 1_000 * MS;
const VALID_MS: u64 = 2_000;

fn tokens(count: u64) -> Tokens {
    Tokens::whole(count)
}

/// Returns a balance of `count` tokens that is valid for two seconds.
fn holding(count: u64) -> LeasedTokens {
    let leased_tokens = LeasedTokens::new();
    leased_tokens.grant(tokens(count), VALID_MS * MS);
    leased_tokens
}

#[test]
fn granted_tokens_are_spent_once_and_only_before_expiry() {
    let leased_tokens = holding(3);
    assert_eq!(leased_tokens.take(MS, tokens(2)), SpendOutcome::Taken);
    assert_eq!(leased_tokens.take(MS, tokens(2)), SpendOutcome::NotYet, "only one token is left");
    leased_tokens.put_back(tokens(2));
    assert_eq!(leased_tokens.take(MS, tokens(3)), SpendOutcome::Taken);
    // Tokens that were reported as spent cannot be put back.
    let mut leaser = TokenLeaser::new(TokenLeaserOptions::default());
    assert_eq!(
        leaser.next_request(2 * MS, &leased_tokens).map(|request| request.spent),
        Some(tokens(3))
    );
    leased_tokens.put_back(tokens(3));
    assert_eq!(leased_tokens.take(3 * MS, tokens(1)), SpendOutcome::NotYet);
    let leased_tokens = holding(3);
    assert_eq!(
        leased_tokens.take(VALID_MS * MS, tokens(1)),
        SpendOutcome::NotYet,
        "the lease has expired"
    );
    let counts = leased_tokens.counts();
    assert_eq!((counts.left, counts.taken, counts.rejected), (tokens(3), tokens(0), tokens(1)));
}

#[test]
fn threads_never_spend_more_than_was_granted() {
    let leased_tokens = holding(10_000);
    let taken: usize = std::thread::scope(|scope| {
        let is_taken = |_: &u32| leased_tokens.take(MS, Tokens::ONE) == SpendOutcome::Taken;
        let spend = || scope.spawn(move || (0..5_000).filter(is_taken).count());
        let threads: Vec<_> = (0..4).map(|_| spend()).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!(taken, 10_000);
    assert_eq!(leased_tokens.counts().rejected, tokens(10_000));
}

#[test]
fn an_empty_bucket_reports_when_to_retry() {
    let leased_tokens = LeasedTokens::new();
    let mut leaser = TokenLeaser::new(TokenLeaserOptions::default());
    assert_eq!(leased_tokens.take(0, Tokens::ONE), SpendOutcome::NotYet);
    let request = leaser.next_request(MS, &leased_tokens).unwrap();
    assert_eq!(
        request,
        TokenLeaseRequest { request: 1, spent: Tokens(0), returned: Tokens(0), want: tokens(4) }
    );
    leaser.replied(&leased_tokens, MS, 6 * MS, tokens(1), VALID_MS, 500);
    assert_eq!(leased_tokens.take(7 * MS, Tokens::ONE), SpendOutcome::Taken);
    assert_eq!(
        leased_tokens.take(106 * MS, Tokens::ONE),
        SpendOutcome::Empty { retry_after_ms: 400 }
    );
    assert_eq!(
        leaser.next_request(120 * MS, &leased_tokens),
        None,
        "no request before the bucket can have refilled"
    );
    let request = leaser.next_request(160 * MS, &leased_tokens).unwrap();
    assert_eq!((request.request, request.spent), (2, Tokens::ONE));
}

#[test]
fn a_request_with_an_unknown_outcome_is_repeated_unchanged() {
    let leased_tokens = LeasedTokens::new();
    let mut leaser = TokenLeaser::new(TokenLeaserOptions::default());
    leased_tokens.take(0, Tokens::ONE);
    let request = leaser.next_request(MS, &leased_tokens);
    for _ in 0..50 {
        leased_tokens.take(2 * MS, Tokens::ONE);
    }
    assert_eq!(leaser.next_request(300 * MS, &leased_tokens), request);
    leaser.replied(&leased_tokens, MS, 301 * MS, tokens(4), VALID_MS, 0);
    let next = leaser.next_request(302 * MS, &leased_tokens);
    assert!(next.is_none_or(|next| next.request == 2));
}

#[test]
fn without_demand_all_tokens_are_returned_once() {
    let leased_tokens = LeasedTokens::new();
    let mut leaser = TokenLeaser::new(TokenLeaserOptions::default());
    leased_tokens.take(0, Tokens::ONE);
    leaser.next_request(MS, &leased_tokens).unwrap();
    leaser.replied(&leased_tokens, MS, 2 * MS, tokens(4), VALID_MS, 0);
    assert_eq!(leased_tokens.take(3 * MS, Tokens::ONE), SpendOutcome::Taken);
    // The lease is renewed until the idle timeout, and not afterwards.
    let mut now = 3 * MS;
    let mut last = None;
    while now < 12 * SECOND {
        now += 20 * MS;
        if let Some(request) = leaser.next_request(now, &leased_tokens) {
            leaser.replied(&leased_tokens, now, now + MS, request.want, VALID_MS, 0);
            last = Some((now, request));
        }
    }
    let (at, request) = last.unwrap();
    assert!((5 * SECOND..6 * SECOND).contains(&at), "{at}");
    assert_eq!(request.want, Tokens(0));
    let counts = leased_tokens.counts();
    assert_eq!(counts.left, Tokens(0));
    assert_eq!(counts.granted.0, counts.taken.0 + counts.returned.0);
}

/// A model of the replicated bucket, in which leased tokens count against the capacity.
struct ClusterBucket {
    rate: u64,
    burst: Tokens,
    level: Tokens,
    leased: Tokens,
    at_ns: u64,
}

impl ClusterBucket {
    fn new(rate: u64, burst: u64) -> Self {
        let burst = tokens(burst);
        Self { rate, burst, level: burst, leased: Tokens(0), at_ns: 0 }
    }

    fn lease(&mut self, now_ns: u64, request: TokenLeaseRequest) -> (Tokens, u64) {
        let filled = (now_ns - self.at_ns) * self.rate;
        self.at_ns = now_ns;
        self.leased = Tokens(self.leased.0 - request.spent.0 - request.returned.0);
        let capacity = self.burst.0 - self.leased.0;
        self.level = Tokens((self.level.0 + request.returned.0 + filled).min(capacity));
        let granted = Tokens(self.level.0.min(request.want.0) / Tokens::ONE.0 * Tokens::ONE.0);
        self.level = Tokens(self.level.0 - granted.0);
        self.leased = Tokens(self.leased.0 + granted.0);
        let missing = request.want.0 - granted.0;
        (granted, missing.div_ceil(self.rate.max(1)).div_ceil(MS))
    }
}

/// Lets three nodes each request `per_node` tokens per second from one bucket. Returns the tokens
/// spent in each second.
fn spend(rate: u64, burst: u64, per_node: u64, seconds: u64) -> Vec<u64> {
    let mut bucket = ClusterBucket::new(rate, burst);
    let mut nodes: Vec<_> = (0..3)
        .map(|_| (LeasedTokens::new(), TokenLeaser::new(TokenLeaserOptions::default())))
        .collect();
    let mut taken = vec![0; usize::try_from(seconds).unwrap()];
    // Replies arrive after a commit latency of 5 ms.
    let mut replies: Vec<(u64, usize, u64, Tokens, u64)> = Vec::new();
    for ms in 0..seconds * 1_000 {
        let now = ms * MS;
        replies.retain(|(at, node, sent, granted, retry)| {
            let (leased_tokens, leaser) = &mut nodes[*node];
            if *at <= now {
                leaser.replied(leased_tokens, *sent, now, *granted, VALID_MS, *retry);
            }
            *at > now
        });
        for (index, (leased_tokens, leaser)) in nodes.iter_mut().enumerate() {
            let before = per_node * ms / 1_000;
            for _ in before..per_node * (ms + 1) / 1_000 {
                if leased_tokens.take(now, Tokens::ONE) == SpendOutcome::Taken {
                    taken[usize::try_from(ms / 1_000).unwrap()] += 1;
                }
            }
            let is_waiting = replies.iter().any(|(_, node, ..)| *node == index);
            if ms % 20 == 0
                && !is_waiting
                && let Some(request) = leaser.next_request(now, leased_tokens)
            {
                let (granted, retry) = bucket.lease(now, request);
                replies.push((now + 5 * MS, index, now, granted, retry));
            }
        }
    }
    taken
}

#[test]
fn three_nodes_at_three_times_the_rate_spend_exactly_the_rate() {
    for (rate, burst) in [(100, 50), (1_000, 500), (10_000, 4_000)] {
        let taken = spend(rate, burst, rate, 20);
        let all: u64 = taken.iter().sum();
        assert!(all <= rate * 20 + burst, "{all} spent at {rate} per second");
        let steady: u64 = taken[5..].iter().sum();
        assert!(steady * 100 >= rate * 15 * 98, "{steady} of {}: {taken:?}", rate * 15);
        for window in 1..taken.len() {
            for part in taken.windows(window) {
                let sum: u64 = part.iter().sum();
                assert!(sum <= rate * window as u64 + burst, "{sum} within {window} s: {taken:?}");
            }
        }
    }
}

#[test]
fn demand_below_the_rate_is_met() {
    let taken = spend(1_000, 500, 200, 10);
    let steady: u64 = taken[1..].iter().sum();
    assert!(steady * 1000 >= 9 * 600 * 995, "{steady} of {}: {taken:?}", 9 * 600);
}

proptest! {
    #[test]
    fn every_granted_token_is_accounted_for(steps in prop::collection::vec((0_u64..300, 0_u32..3, 1_u64..40), 1..300)) {
        let leased_tokens = LeasedTokens::new();
        let mut leaser = TokenLeaser::new(TokenLeaserOptions::default());
        let mut bucket = ClusterBucket::new(50, 100);
        let mut now = 0;
        for (ms, what, count) in steps {
            now += ms * MS;
            if what == 0 {
                if let Some(request) = leaser.next_request(now, &leased_tokens) {
                    let (granted, retry) = bucket.lease(now, request);
                    leaser.replied(&leased_tokens, now, now + MS, granted, VALID_MS, retry);
                }
            } else {
                leased_tokens.take(now, Tokens::whole(count));
            }
            let counts = leased_tokens.counts();
            let gone = counts.taken.0 + counts.returned.0 + counts.left.0;
            prop_assert_eq!(counts.granted.0, gone);
            // Bucket and leases together never hold more than the burst.
            prop_assert!(bucket.level.0 + bucket.leased.0 <= bucket.burst.0);
        }
    }
}
