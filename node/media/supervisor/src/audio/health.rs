//! The conditions that limit the admission of audio, and that raise its alarm.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdline_audio::protocol::AudioStatus;
use holdline_model::Name;
use holdline_relay::protocol::RelayStatus;
use parking_lot::Mutex;

use super::pool::Pool;
use crate::overload::Overload;

/// The health of the node's audio workers and of its speech.
#[derive(Debug, Default)]
pub struct AudioHealth {
    /// The estimated load of the calls. It is not set on a node without a relay.
    pub(super) load: OnceLock<Pool>,
    workers: Mutex<BTreeMap<usize, WorkerHealth>>,
    speech: Mutex<Option<SpeechFailures>>,
    /// Whether participants at this node have been without their conference's mix, or much of it, for some seconds.
    pub(super) lacks_mix: AtomicBool,
}

#[derive(Debug, Default)]
struct WorkerHealth {
    is_crash_looping: bool,
    overload: Overload,
}

/// The texts that have failed since the last one succeeded.
#[derive(Debug)]
struct SpeechFailures {
    count: u32,
    last_at: Instant,
}

impl AudioHealth {
    /// Returns whether some worker has too little CPU time, so that no call may begin to use audio.
    pub fn is_overloaded(&self) -> bool {
        self.workers.lock().values().any(|worker| worker.overload.is_overloaded())
    }

    /// Returns the tenants whose calls may not begin to use audio.
    pub fn tenants_over_share(&self) -> Vec<Name> {
        self.load.get().map(Pool::tenants_over_share).unwrap_or_default()
    }

    /// Returns what is wrong, as a phrase that follows the node's name.
    pub(crate) fn failure(&self, now: Instant) -> Option<&'static str> {
        if self.workers.lock().values().any(|worker| worker.is_crash_looping) {
            return Some("has an audio worker that keeps failing");
        }
        if self.is_overloaded() {
            return Some(
                "has too little CPU time for prompts, streams, conferences and transcoding",
            );
        }
        if self.lacks_mix.load(Ordering::Relaxed) {
            return Some("receives no audio, or only part of it, from the mixer of a conference");
        }
        if !self.tenants_over_share().is_empty() {
            return Some(
                "records, plays and transcodes no further calls of a tenant that has used up its share",
            );
        }
        let is_failing = self.speech.lock().as_ref().is_some_and(|failures| {
            failures.count >= SPEECH_FAILURES && now < failures.last_at + SPEECH_FAILING_FOR
        });
        is_failing.then_some("cannot convert text to speech")
    }

    /// Updates [`Self::is_overloaded`]. Call it several times a second.
    pub(crate) fn check_overload(&self, now: Instant) {
        self.workers.lock().values_mut().for_each(|worker| worker.overload.advance(now));
    }

    pub(super) fn status(
        &self,
        index: usize,
        status: AudioStatus,
        is_crash_looping: bool,
        now: Instant,
    ) {
        holdline_metrics::audio_packets_late_total().increment(status.late);
        // A worker that is nearly saturated counts as behind before its packets are late.
        let late = if status.load_permille >= SATURATED_PERMILLE { u64::MAX } else { status.late };
        let status = RelayStatus { packets: status.packets, late, ..RelayStatus::default() };
        let mut workers = self.workers.lock();
        let worker = workers.entry(index).or_default();
        worker.is_crash_looping = is_crash_looping;
        worker.overload.status(&status, now);
    }

    /// Records that a worker is not running.
    pub(super) fn stopped(&self, index: usize, is_crash_looping: bool) {
        let mut workers = self.workers.lock();
        let worker = workers.entry(index).or_default();
        worker.is_crash_looping = is_crash_looping;
        worker.overload.stopped();
    }

    pub(super) fn spoke(&self, has_succeeded: bool, now: Instant) {
        let mut speech = self.speech.lock();
        let count = speech.as_ref().map_or(0, |failures| failures.count).saturating_add(1);
        *speech = (!has_succeeded).then_some(SpeechFailures { count, last_at: now });
    }
}

const SATURATED_PERMILLE: u32 = 850;

/// The number of consecutive failures that raise the alarm, and how long it outlasts the last one.
const SPEECH_FAILURES: u32 = 3;
const SPEECH_FAILING_FOR: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saturated_worker_is_overloaded_although_nothing_is_late() {
        let becomes_overloaded = |load_permille| {
            let health = AudioHealth::default();
            let mut now = tokio::time::Instant::now().into_std();
            for _ in 0..10 {
                health.status(
                    0,
                    AudioStatus { packets: 1_000, late: 0, load_permille },
                    false,
                    now,
                );
                now += Duration::from_secs(1);
                health.check_overload(now);
            }
            health.is_overloaded()
        };
        assert_eq!([500, 900].map(becomes_overloaded), [false, true]);
    }

    #[test]
    fn repeated_failures_of_speech_are_reported_until_a_success_or_for_a_while() {
        let health = AudioHealth::default();
        let now = tokio::time::Instant::now().into_std();
        let fails = |has_succeeded| {
            health.spoke(has_succeeded, now);
            health.failure(now).is_some()
        };
        assert_eq!([false; 3].map(fails), [false, false, true]);
        assert_eq!(health.failure(now + SPEECH_FAILING_FOR), None);
        assert!(!fails(true));
    }

    #[test]
    fn a_tenant_that_has_used_up_its_share_is_a_failure() {
        let health = AudioHealth::default();
        let pool = health.load.get_or_init(|| Pool::new(9));
        let now = tokio::time::Instant::now().into_std();
        let _within = pool.force(&"acme".into(), 6);
        assert_eq!(health.failure(now), None);
        let _beyond = pool.force(&"acme".into(), 1);
        assert!(health.failure(now).unwrap().contains("its share"));
    }
}
