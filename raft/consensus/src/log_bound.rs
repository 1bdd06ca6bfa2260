//! Bounds the log in bytes and in age. openraft counts only entries, which may be large or rare.
//!
//! Entries beyond a bound are purged, after a snapshot if the last one does not include them. Younger
//! entries stay, so that a follower that was away briefly still catches up from the log.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdline_model::Millis;
use tokio_util::task::TaskTracker;

use crate::store::mark::from_bytes;
use crate::store::time_of;
use crate::{RaftHandle, clock, offload};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// This bounds how long an erased number stays in the log and in the snapshot.
const MAX_AGE_MS: u64 = 48 * 60_000;

/// The log is purged in steps of this fraction of a bound.
const STEPS: u64 = 16;

/// How much of the log is read at once.
const READ_BYTES: usize = 1 << 20;

/// Consecutive entries that are purged together.
#[derive(Debug)]
struct LogSegment {
    last: u64,
    bytes: u64,
    /// The cluster time of its first entry that has one.
    began: Option<Millis>,
}

/// The sizes and times of the applied entries that are still in the log.
#[derive(Debug)]
struct LogSegments {
    max_bytes: u64,
    /// The oldest first.
    segments: VecDeque<LogSegment>,
    /// The time of the newest entry, and when it was read. A quiet log ages from there.
    newest: Option<(Millis, Instant)>,
}

impl LogSegments {
    const fn new(max_bytes: u64) -> Self {
        Self { max_bytes, segments: VecDeque::new(), newest: None }
    }

    /// Appends entries, the newest of which has the time `ended`.
    fn push(&mut self, next: LogSegment, ended: Option<Millis>, now: Instant) {
        self.newest = ended.map(|ended| (ended, now)).or(self.newest);
        let is_open = |open: &&mut LogSegment| {
            let span = next.began.zip(open.began).map_or(0, |(next, open)| next.since(open));
            open.bytes < self.max_bytes / STEPS && span < MAX_AGE_MS / STEPS
        };
        match self.segments.back_mut().filter(is_open) {
            Some(open) => {
                open.last = next.last;
                open.bytes += next.bytes;
                open.began = open.began.or(next.began);
            }
            None => self.segments.push_back(next),
        }
    }

    fn forget(&mut self, purged: u64) {
        self.segments.retain(|segment| segment.last > purged);
    }

    /// Returns the index up to which the log exceeds a bound.
    fn excess(&self, now: Instant) -> Option<u64> {
        let time = self.newest.map(|(time, read)| time + now.saturating_duration_since(read));
        let mut bytes = 0;
        let newest_beyond = self.segments.iter().rev().find(|segment| {
            bytes += segment.bytes;
            let age = time.zip(segment.began).map_or(0, |(time, began)| time.since(began));
            bytes > self.max_bytes || age > MAX_AGE_MS
        });
        newest_beyond.map(|segment| segment.last)
    }
}

/// Keeps the log within its bounds, until Raft stops.
pub(crate) async fn bound_log(handle: RaftHandle, tasks: TaskTracker) {
    let shared = &handle.shared;
    let mut segments = LogSegments::new(shared.peers.tuning().max_log_bytes);
    let mut next = 0;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Applied entries are never truncated.
        let end = handle.applied_index().map_or(0, |index| index.saturating_add(1));
        while next < end {
            let log = shared.log.clone();
            let read = offload(&tasks, move || log.read(next..end, READ_BYTES)).await;
            // A failing disk stops the node at the next append.
            let Ok(Ok(entries)) = read else { break };
            let Some((segment, ended)) = measure(&entries) else { break };
            next = segment.last.saturating_add(1);
            segments.push(segment, ended, clock::now());
        }
        let status = handle.status();
        status.purged.into_iter().for_each(|purged| segments.forget(purged));
        let trigger = shared.raft.trigger();
        let triggered = match segments.excess(clock::now()) {
            None => Ok(()),
            Some(index) if status.snapshot >= Some(index) => trigger.purge_log(index).await,
            // This has no effect while a snapshot is being built.
            Some(_) => trigger.snapshot().await,
        };
        if triggered.is_err() {
            return;
        }
    }
}

/// Returns the segment of these entries, and the time of the last that has one.
fn measure(entries: &[(u64, Bytes)]) -> Option<(LogSegment, Option<Millis>)> {
    let time = |(_, bytes): &(u64, Bytes)| {
        Some(time_of(from_bytes(bytes).ok().as_ref())).filter(|time| *time > Millis(0))
    };
    let segment = LogSegment {
        last: entries.last()?.0,
        bytes: entries.iter().map(|(_, bytes)| bytes.len() as u64).sum(),
        began: entries.iter().find_map(time),
    };
    Some((segment, entries.iter().rev().find_map(time)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK_MS: u64 = MAX_AGE_MS / 24;

    fn push(log: &mut LogSegments, last: u64, bytes: u64, tick: Option<u64>, now: Instant) {
        let time = tick.map(|tick| Millis(tick * TICK_MS));
        log.push(LogSegment { last, bytes, began: time }, time, now);
    }

    #[test]
    fn the_oldest_bytes_beyond_the_bound_are_purged_in_steps() {
        let now = clock::now();
        let mut log = LogSegments::new(1_600);
        (1..=160).for_each(|index| push(&mut log, index, 10, Some(100), now));
        assert_eq!(log.excess(now), None);
        push(&mut log, 161, 10, Some(100), now);
        assert_eq!(log.excess(now), Some(10));
        log.forget(10);
        assert_eq!(log.excess(now), None);
    }

    #[test]
    fn entries_expire_within_an_hour_even_if_no_further_one_follows() {
        const { assert!(MAX_AGE_MS + MAX_AGE_MS / STEPS < 3_600_000) };
        let now = clock::now();
        let after = |ticks: u64| now + Duration::from_millis(ticks * TICK_MS);
        let mut log = LogSegments::new(1 << 30);
        push(&mut log, 1, 10, None, now);
        assert_eq!(log.excess(after(100)), None, "the entries that form a cluster have no time");
        for (index, tick) in [(2, 100), (3, 101), (4, 110), (5, 120)] {
            push(&mut log, index, 10, Some(tick), now);
        }
        let excess = [4, 5, 15, 25].map(|ticks| log.excess(after(ticks)));
        assert_eq!(excess, [None, Some(3), Some(4), Some(5)]);
    }
}
