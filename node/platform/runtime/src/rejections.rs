//! Rate-limits the log lines for rejected requests, because unknown sources can send thousands. It
//! allows one line a minute per sender and reason, and a few lines a second in total. The metrics
//! count every rejection.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;

use holdline_guard::{Meter, MeterRate};
use holdline_model::Millis;

/// The rejections that were logged recently. `P` identifies a peer.
#[derive(Debug)]
pub struct RejectionLog<P = IpAddr> {
    /// When each sender and reason was last logged.
    logged: HashMap<(P, &'static str), Millis>,
    all: Meter,
}

impl<P> Default for RejectionLog<P> {
    fn default() -> Self {
        Self { logged: HashMap::new(), all: Meter::default() }
    }
}

impl<P: Eq + Hash> RejectionLog<P> {
    /// Returns whether a rejection should be logged.
    pub fn may_log(&mut self, now: Millis, from: P, reason: &'static str) -> bool {
        let key = (from, reason);
        let is_recent = |at: &Millis| now.since(*at) < REPEAT_INTERVAL_MS;
        if self.logged.get(&key).is_some_and(is_recent) {
            return false;
        }
        if self.logged.len() >= MAX_ENTRIES {
            self.logged.retain(|_, at| is_recent(at));
        }
        let may = self.logged.len() < MAX_ENTRIES
            && self.all.take(now.0.saturating_mul(1_000_000), LINES);
        if may {
            self.logged.insert(key, now);
        }
        may
    }
}

const REPEAT_INTERVAL_MS: u64 = 60_000;
const MAX_ENTRIES: usize = 1_024;

/// The rate per shard: a burst of 20 lines, then 2 per second.
const LINES: MeterRate = MeterRate::new(2, 20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_each_sender_and_reason_once_a_minute_and_limits_floods() {
        let mut log = RejectionLog::<IpAddr>::default();
        let at = |last: u8| IpAddr::from([192, 0, 2, last]);
        assert!(log.may_log(Millis(1), at(1), "unknown_source"));
        assert!(!log.may_log(Millis(59_000), at(1), "unknown_source"));
        assert!(log.may_log(Millis(59_000), at(1), "malformed"));
        assert!(log.may_log(Millis(59_000), at(2), "unknown_source"));
        assert!(log.may_log(Millis(60_001), at(1), "unknown_source"));
        let flood = |now: u64, log: &mut RejectionLog| {
            let senders = (0..5_000_u32).map(|sender| IpAddr::from(sender.to_be_bytes()));
            senders.filter(|from| log.may_log(Millis(now), *from, "unknown_source")).count()
        };
        assert_eq!([flood(200_000, &mut log), flood(201_000, &mut log)], [20, 2]);
        assert!(log.logged.len() <= MAX_ENTRIES);
    }
}
