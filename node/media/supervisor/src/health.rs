//! The relay's metrics, and the conditions that raise its alarms.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_model::Name;
use holdline_relay::protocol::RelayStatus;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::audio::AudioHealth;
use super::overload::Overload;

/// The health of the node's relay.
#[derive(Debug, Default)]
pub struct MediaHealth {
    conditions: Mutex<Conditions>,
    pub audio: Arc<AudioHealth>,
}

#[derive(Debug, Default)]
struct Conditions {
    is_crash_looping: bool,
    /// When a call last found no free ports.
    exhausted_at: Option<Instant>,
    /// The workers that have sent a status, by index.
    workers: BTreeMap<usize, WorkerHealth>,
}

/// Each worker is judged alone. In a sum, one that is starved would be hidden by the others, and the
/// unrelated stalls of many would look like an overload.
#[derive(Debug, Default)]
struct WorkerHealth {
    sessions: u32,
    /// Since when some socket has been unbound in every status.
    unbound_since: Option<Instant>,
    overload: Overload,
}

impl Conditions {
    fn publish_sessions(&self) {
        let sessions = self.workers.values().map(|worker| worker.sessions);
        holdline_metrics::media_sessions().set(sessions.fold(0, u32::saturating_add));
    }
}

/// The state of the node's relay and audio workers. Failures are phrases that follow the node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MediaStatus {
    /// Why calls lack audio.
    pub failure: Option<&'static str>,
    pub is_overloaded: bool,
    /// Whether a call has recently found no free ports.
    pub lacks_ports: bool,
    pub audio_failure: Option<&'static str>,
    pub is_audio_overloaded: bool,
    /// The tenants whose calls may not begin to use audio.
    pub tenants_over_share: Vec<Name>,
}

impl MediaHealth {
    pub fn current(&self, now: Instant) -> MediaStatus {
        MediaStatus {
            failure: self.failure(now),
            is_overloaded: self.is_overloaded(),
            lacks_ports: self.is_exhausted(now),
            audio_failure: self.audio.failure(now),
            is_audio_overloaded: self.audio.is_overloaded(),
            tenants_over_share: self.audio.tenants_over_share(),
        }
    }

    /// Returns why calls lack audio, as a phrase that follows the node's name.
    fn failure(&self, now: Instant) -> Option<&'static str> {
        let conditions = self.conditions.lock();
        if conditions.is_crash_looping {
            return Some("has a media relay that keeps failing");
        }
        let mut unbound = conditions.workers.values().filter_map(|worker| worker.unbound_since);
        let is_unbound = unbound.any(|since| now >= since + UNBOUND_GRACE);
        is_unbound.then_some("cannot bind the media ports of some calls")
    }

    /// Returns whether a call has recently found no free ports.
    fn is_exhausted(&self, now: Instant) -> bool {
        self.conditions.lock().exhausted_at.is_some_and(|at| now < at + EXHAUSTED_FOR)
    }

    /// Returns whether some worker has too little CPU time, so that the relay must get no new calls.
    pub fn is_overloaded(&self) -> bool {
        self.conditions.lock().workers.values().any(|worker| worker.overload.is_overloaded())
    }

    /// Updates [`Self::is_overloaded`]. Call it several times a second.
    pub fn check_overload(&self, now: Instant) {
        self.audio.check_overload(now);
        let was_overloaded = self.is_overloaded();
        self.conditions.lock().workers.values_mut().for_each(|worker| worker.overload.advance(now));
        let is_overloaded = self.is_overloaded();
        if is_overloaded == was_overloaded {
            return;
        }
        holdline_metrics::media_overload_active().set(u32::from(is_overloaded));
        if is_overloaded {
            warn!(
                event = "media.overload_started",
                "the media relay has too little CPU time; rejecting new calls that need it"
            );
        } else {
            info!(event = "media.overload_ended", "the media relay accepts new calls again");
        }
    }

    pub fn ports_exhausted(&self, now: Instant) {
        if !self.is_exhausted(now) {
            warn!(
                event = "media.ports_exhausted",
                "a call found no free media ports; widen media.ports"
            );
        }
        self.conditions.lock().exhausted_at = Some(now);
    }

    /// Records a worker's status. `is_stable` says whether all have run for long enough to be trusted.
    pub(crate) fn status(&self, index: usize, status: &RelayStatus, is_stable: bool, now: Instant) {
        holdline_metrics::media_packets_late_total().increment(status.late);
        holdline_metrics::media_packets_total().increment(status.packets);
        holdline_metrics::media_bytes_total().increment(status.bytes);
        for (reason, count) in &status.dropped {
            holdline_metrics::media_packets_dropped_total(reason.label()).increment(*count);
        }
        let mut conditions = self.conditions.lock();
        conditions.is_crash_looping &= !is_stable;
        let worker = conditions.workers.entry(index).or_default();
        if status.unbound > 0 && worker.unbound_since.is_none() {
            warn!(
                event = "media.ports_unbound",
                sockets = status.unbound,
                "cannot bind some media ports; retrying: look for another process in media.ports"
            );
        }
        worker.unbound_since = (status.unbound > 0).then(|| worker.unbound_since.unwrap_or(now));
        worker.sessions = status.sessions;
        worker.overload.status(status, now);
        conditions.publish_sessions();
    }

    /// Records that a worker has failed. `is_crash_looping` says whether any keeps failing.
    pub(crate) fn stopped(&self, index: usize, is_crash_looping: bool) {
        holdline_metrics::media_relay_restarts_total().increment(1);
        let mut conditions = self.conditions.lock();
        conditions.is_crash_looping = is_crash_looping;
        if let Some(worker) = conditions.workers.get_mut(&index) {
            worker.sessions = 0;
            worker.overload.stopped();
        }
        conditions.publish_sessions();
    }
}

/// How long a previous holder may take to release a port.
const UNBOUND_GRACE: Duration = Duration::from_secs(5);

/// How long a lack of ports is reported after the last call that it affected.
const EXHAUSTED_FOR: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_reported_while_sockets_stay_unbound_or_crashes_repeat() {
        let health = MediaHealth::default();
        let start = tokio::time::Instant::now().into_std();
        let fails = |second, unbound, is_stable| {
            let now = start + Duration::from_secs(second);
            let status = RelayStatus { sessions: 1, unbound, ..RelayStatus::default() };
            health.status(0, &status, is_stable, now);
            health.status(1, &RelayStatus::default(), is_stable, now);
            health.failure(now).is_some()
        };
        assert_eq!([fails(0, 1, true), fails(5, 2, true), fails(6, 0, true)], [false, true, false]);
        health.stopped(0, true);
        assert_eq!([fails(7, 0, false), fails(17, 0, true)], [true, false]);
    }

    /// Runs 32 workers for a minute, and returns whether the relay was ever overloaded. `late` returns
    /// how many of 1,000 packets were late for a worker in a second, or `None` if it is silent.
    fn becomes_overloaded(late: impl Fn(usize, usize) -> Option<u64>) -> bool {
        let health = MediaHealth::default();
        let mut now = tokio::time::Instant::now().into_std();
        (0..60).any(|second| {
            for worker in 0..32 {
                let Some(late) = late(worker, second) else { continue };
                let status = RelayStatus { packets: 1_000, late, ..RelayStatus::default() };
                health.status(worker, &status, true, now);
            }
            now += Duration::from_secs(1);
            health.check_overload(now);
            health.is_overloaded()
        })
    }

    #[test]
    fn one_starved_worker_is_an_overload_and_a_stall_of_each_in_turn_is_not() {
        assert!(becomes_overloaded(|worker, _| Some(if worker == 7 { 500 } else { 0 })));
        assert!(becomes_overloaded(|worker, second| (worker != 7 || second == 0).then_some(0)));
        assert!(!becomes_overloaded(|worker, second| {
            Some(if worker == second % 32 { 1_000 } else { 0 })
        }));
    }
}
