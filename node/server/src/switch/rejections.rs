//! Who is refused leaves a line in the log: who, and why. Bounded, because strangers are refused by the thousand: one
//! line a minute for each sender and reason, and not more than a few a second in all. The counters know all of them.

use std::collections::HashMap;
use std::net::IpAddr;

use holdline_guard::{Meter, MeterRate};
use holdline_model::Millis;

/// Whose refusals were told lately.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog {
    /// When each was told, by sender and reason.
    logged: HashMap<(IpAddr, &'static str), Millis>,
    all: Meter,
}

impl RejectionLog {
    /// Whether a refusal gets a line.
    pub(crate) fn may_log(&mut self, now: Millis, from: IpAddr, reason: &'static str) -> bool {
        let is_recent = |at: &Millis| now.since(*at) < REPEAT_INTERVAL_MS;
        if self.logged.get(&(from, reason)).is_some_and(is_recent) {
            return false;
        }
        if self.logged.len() >= MAX_ENTRIES {
            self.logged.retain(|_, at| is_recent(at));
        }
        let may =
            self.logged.len() < MAX_ENTRIES && self.all.take(now.0.saturating_mul(1_000_000), LINES);
        if may {
            self.logged.insert((from, reason), now);
        }
        may
    }
}

const REPEAT_INTERVAL_MS: u64 = 60_000;
const MAX_ENTRIES: usize = 1_024;

/// Of each shard: 20 at once, then 2 a second.
const LINES: MeterRate = MeterRate::new(2, 20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sender_has_a_line_for_each_reason_and_a_flood_of_them_few() {
        let mut log = RejectionLog::default();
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
