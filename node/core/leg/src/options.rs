//! The limits and timeouts of calls and their legs. The configuration fills them in, and the engine follows them.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use holdline_model::{Name, SessionTimer};
use holdline_sip::transaction::TimerConfig;
use holdline_types::Backoff;

/// The limits and timeouts of a call engine. Fixed bounds are in
/// [`holdline_model::limits`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallOptions {
    /// The PoP of this node, which limits and routes can match on.
    pub pop: Name,
    /// Try TCP first for a request that is too large for UDP.
    pub large_over_tcp: bool,
    /// The maximum number of active calls in all engines of a node. Further
    /// calls get a stateless 503 with Retry-After.
    pub max_calls: NonZeroUsize,
    /// The maximum size in bytes of a message from a non-trunk source. Larger requests get 513, and
    /// larger responses are dropped. Trunks are bound only by the parser's limit.
    pub max_user_message_bytes: usize,
    /// The maximum number of finished calls that one engine keeps for late retransmissions. At the
    /// limit new calls get 503 with Retry-After, because each would become another tombstone.
    pub max_tombstones: NonZeroUsize,
    /// The maximum number of events queued per call while a proposal is in flight. Further events
    /// are dropped and counted, and the peer retransmits.
    pub max_waiting: NonZeroUsize,
    /// The maximum number of surplus dialogs that a call hangs up concurrently. Further 2xx
    /// responses are dropped and time out at their sender, unless they are in a CDR.
    pub max_forks: usize,
    /// The maximum number of pending relayed requests per call. Further requests get 500 with
    /// Retry-After.
    pub max_relayed: NonZeroUsize,
    /// RFC 3261's T1, T2 and T4.
    pub timers: TimerConfig,
    /// How long a call may ring, across all targets.
    pub answer_timeout: Duration,
    /// The maximum duration of an answered call, or `None` for no limit.
    pub max_call_duration: Option<Duration>,
    /// How long a relayed call may be without packets, or `None` for no limit.
    pub media_timeout: Option<Duration>,
    /// The time between the probes of a peer that has calls. Zero leaves dead parties unnoticed.
    pub peer_probe_interval: Duration,
    /// The time between the interim records of a call, or `None` for none.
    pub interim_interval: Option<Duration>,
    /// How long to wait for a target's first response before failing over. The last target is given
    /// until Timer B (64 × T1).
    pub target_timeout: Duration,
    /// How long a trunk may take to ring before failover, unless it has its own limit. Zero for no
    /// limit.
    pub progress_timeout: Duration,
    /// The final statuses that trigger failover to the next target, unless the trunk has its own.
    /// Only those may include a 6xx.
    pub failover_statuses: Vec<u16>,
    /// The session timer mode for new calls.
    pub session_timer: SessionTimer,
    /// The Session-Expires value when the switch inserts a session timer.
    pub session_expires: Duration,
    /// The smallest session interval accepted in that mode. Smaller ones are rejected with 422.
    pub min_se: Duration,
    /// The Retry-After value in our 503 responses.
    pub retry_after: Duration,
    /// The batching interval for changes that a takeover may safely lose, such as ringing or the
    /// caller's ACK. They are committed after one to two intervals, unless the call has moved on.
    /// Zero commits them immediately.
    pub lazy_commit_interval: Duration,
    /// The initial delay before a proposal with an unknown outcome is retried.
    pub propose_retry: Duration,
    /// The number of legs per second and trunk that a node moves away from a lost address, unless
    /// the trunk has its own rate.
    pub relocation_rate: NonZeroU32,
}

impl Default for CallOptions {
    fn default() -> Self {
        Self {
            pop: Name::default(),
            large_over_tcp: true,
            max_calls: NonZeroUsize::new(250_000).unwrap_or(NonZeroUsize::MAX),
            max_user_message_bytes: 16_384,
            max_tombstones: NonZeroUsize::new(100_000).unwrap_or(NonZeroUsize::MAX),
            max_waiting: NonZeroUsize::new(16).unwrap_or(NonZeroUsize::MIN),
            max_forks: 16,
            max_relayed: NonZeroUsize::new(8).unwrap_or(NonZeroUsize::MIN),
            timers: TimerConfig::default(),
            answer_timeout: Duration::from_secs(180),
            max_call_duration: Some(Duration::from_secs(4 * 3600)),
            media_timeout: Some(Duration::from_secs(60)),
            peer_probe_interval: Duration::from_secs(10),
            interim_interval: Some(Duration::from_secs(3600)),
            target_timeout: Duration::from_secs(4),
            progress_timeout: Duration::from_secs(10),
            failover_statuses: vec![408, 500, 503],
            session_timer: SessionTimer::Pass,
            session_expires: Duration::from_secs(1_800),
            min_se: Duration::from_secs(90),
            retry_after: Duration::from_secs(5),
            lazy_commit_interval: Duration::from_millis(250),
            propose_retry: Duration::from_millis(100),
            relocation_rate: NonZeroU32::new(1_000).unwrap_or(NonZeroU32::MIN),
        }
    }
}

/// An option is out of range or conflicts with another.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOptions {
    /// `target_timeout` exceeds Timer B.
    #[error(
        "target_timeout is {target_timeout:?}, but an INVITE without a response times out \
         after {timer_b:?} (64 × t1)"
    )]
    TargetTimeout {
        target_timeout: Duration,
        /// 64 × T1.
        timer_b: Duration,
    },
    /// The call would time out before its first target does.
    #[error(
        "answer_timeout is {answer_timeout:?}, shorter than target_timeout, which is {target_timeout:?}"
    )]
    AnswerTimeout { answer_timeout: Duration, target_timeout: Duration },
    /// A failover status is not in the range 300 to 599.
    #[error("failover_statuses contains {status}: only 300 to 599 can trigger failover")]
    FailoverStatus { status: u16 },
    /// The session interval is below Min-SE.
    #[error("session_timer.expires is {expires:?}, shorter than min_se, which is {min_se:?}")]
    SessionTimer { expires: Duration, min_se: Duration },
    /// Undecided proposals would be retried without a delay.
    #[error("propose_retry is {propose_retry:?}: it must be at least 1 ms")]
    ProposeRetry { propose_retry: Duration },
}

impl CallOptions {
    /// Returns the pause before a proposal is repeated, after this many retries. Backing off avoids adding load to a
    /// cluster that is already slow.
    #[must_use]
    pub fn retry_pause(&self, retries: u32) -> Duration {
        let backoff = Backoff::new(self.propose_retry, self.propose_retry.saturating_mul(16));
        backoff.delay(retries.saturating_add(1))
    }

    /// Validates the options.
    ///
    /// # Errors
    /// Returns the first error found, with the offending values.
    pub fn validate(&self) -> Result<(), InvalidOptions> {
        let Self { target_timeout, answer_timeout, propose_retry, .. } = *self;
        let timer_b = Duration::from_millis(self.timers.transaction_timeout_ms());
        if target_timeout > timer_b {
            return Err(InvalidOptions::TargetTimeout { target_timeout, timer_b });
        }
        if answer_timeout < target_timeout {
            return Err(InvalidOptions::AnswerTimeout { answer_timeout, target_timeout });
        }
        if let Some(status) = self.failover_statuses.iter().find(|s| !(300..600).contains(*s)) {
            return Err(InvalidOptions::FailoverStatus { status: *status });
        }
        let expires = self.session_expires;
        let min_se = self.min_se;
        if expires < min_se {
            return Err(InvalidOptions::SessionTimer { expires, min_se });
        }
        if propose_retry < Duration::from_millis(1) {
            return Err(InvalidOptions::ProposeRetry { propose_retry });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(CallOptions::default().validate(), Ok(()));
    }

    #[test]
    fn errors_include_the_offending_values() {
        let error = |change: fn(&mut CallOptions)| {
            let mut options = CallOptions::default();
            change(&mut options);
            options.validate().unwrap_err().to_string()
        };
        assert!(error(|o| o.target_timeout = Duration::from_secs(33)).contains("32s"));
        assert!(
            error(|o| o.answer_timeout = Duration::from_secs(1)).contains("answer_timeout is 1s")
        );
        assert!(error(|o| o.failover_statuses = vec![603]).contains("603"));
        assert!(error(|o| o.propose_retry = Duration::ZERO).contains("propose_retry"));
    }
}
