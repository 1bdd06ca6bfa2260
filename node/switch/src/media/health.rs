//! The relay's metrics, and the conditions that raise its alarms.

use std::time::{Duration, Instant};

use holdline_media::protocol::RelayStatus;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::overload::Overload;

/// The health of the node's relay.
#[derive(Debug, Default)]
pub struct MediaHealth(Mutex<Conditions>);

#[derive(Debug, Default)]
struct Conditions {
    is_crash_looping: bool,
    /// Since when some socket has been unbound in every status.
    unbound_since: Option<Instant>,
    /// When a call last found no free ports.
    exhausted_at: Option<Instant>,
    overload: Overload,
}

impl MediaHealth {
    /// Returns why calls lack audio, as a phrase that follows the node's name.
    pub fn failure(&self, now: Instant) -> Option<&'static str> {
        let conditions = self.0.lock();
        if conditions.is_crash_looping {
            return Some("has a media relay that keeps failing");
        }
        let is_unbound = conditions.unbound_since.is_some_and(|at| now >= at + UNBOUND_GRACE);
        is_unbound.then_some("cannot bind the media ports of some calls")
    }

    /// Returns whether a call has recently found no free ports.
    pub fn is_exhausted(&self, now: Instant) -> bool {
        self.0.lock().exhausted_at.is_some_and(|at| now < at + EXHAUSTED_FOR)
    }

    /// Returns whether the relay has too little CPU time, so that it must get no new calls.
    pub fn is_overloaded(&self) -> bool {
        self.0.lock().overload.is_overloaded()
    }

    /// Updates [`Self::is_overloaded`]. Call it several times a second.
    pub(crate) fn check_overload(&self, now: Instant) {
        let Some(is_overloaded) = self.0.lock().overload.advance(now) else { return };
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

    pub(crate) fn ports_exhausted(&self, now: Instant) {
        if !self.is_exhausted(now) {
            warn!(
                event = "media.ports_exhausted",
                "a call found no free media ports; widen media.ports"
            );
        }
        self.0.lock().exhausted_at = Some(now);
    }

    /// Records a status. `is_stable` says whether the relay has run for long enough to be trusted.
    pub(super) fn status(&self, status: RelayStatus, is_stable: bool, now: Instant) {
        holdline_metrics::media_sessions().set(status.sessions);
        holdline_metrics::media_packets_late_total().increment(status.late);
        holdline_metrics::media_packets_total().increment(status.packets);
        holdline_metrics::media_bytes_total().increment(status.bytes);
        self.0.lock().overload.status(&status, now);
        for (reason, count) in status.dropped {
            holdline_metrics::media_packets_dropped_total(reason).increment(count);
        }
        let mut conditions = self.0.lock();
        conditions.is_crash_looping &= !is_stable;
        if status.unbound > 0 && conditions.unbound_since.is_none() {
            warn!(
                event = "media.ports_unbound",
                sockets = status.unbound,
                "cannot bind some media ports; retrying: look for another process in media.ports"
            );
        }
        conditions.unbound_since =
            (status.unbound > 0).then(|| conditions.unbound_since.unwrap_or(now));
    }

    pub(super) fn stopped(&self, is_crash_looping: bool) {
        holdline_metrics::media_relay_restarts_total().increment(1);
        let mut conditions = self.0.lock();
        conditions.is_crash_looping = is_crash_looping;
        conditions.overload.stopped();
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
            health.status(status, is_stable, now);
            health.failure(now).is_some()
        };
        assert_eq!([fails(0, 1, true), fails(5, 2, true), fails(6, 0, true)], [false, true, false]);
        health.stopped(true);
        assert_eq!([fails(7, 0, false), fails(17, 0, true)], [true, false]);
    }
}
