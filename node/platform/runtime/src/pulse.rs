//! Detects a loop of the node that has stopped running, for the lease, `/livez` and systemd's watchdog.
//!
//! Every watched loop wakes up at least once a second, with or without a quorum or traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The watched loops. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Pulses(Arc<Mutex<Vec<WatchedLoop>>>);

/// The handle with which a loop reports that it is running.
#[derive(Clone, Debug)]
pub struct Pulse(Arc<AtomicBool>);

#[derive(Debug)]
struct WatchedLoop {
    name: &'static str,
    pulse: Pulse,
    /// When a beat was last noticed. `None` until the first check.
    noticed_at: Option<Instant>,
}

impl Pulse {
    pub fn beat(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Pulses {
    /// Watches another loop. `name` is a noun phrase, such as "the dispatcher".
    #[must_use]
    pub fn add(&self, name: &'static str) -> Pulse {
        let pulse = Pulse(Arc::new(AtomicBool::new(true)));
        self.0.lock().push(WatchedLoop { name, pulse: pulse.clone(), noticed_at: None });
        pulse
    }

    /// Returns the name of a loop that has not run for `STALLED_AFTER`. The result is only as
    /// precise as the interval between calls.
    #[must_use]
    pub fn stalled(&self, now: Instant) -> Option<&'static str> {
        let mut loops = self.0.lock();
        for watched in
            loops.iter_mut().filter(|watched| watched.pulse.0.swap(false, Ordering::Relaxed))
        {
            watched.noticed_at = Some(now);
        }
        let is_stalled =
            |watched: &&WatchedLoop| watched.noticed_at.is_some_and(|at| now >= at + STALLED_AFTER);
        loops.iter().find(is_stalled).map(|watched| watched.name)
    }
}

/// Far longer than a shard needs to load or drop its calls. The node then gives up its lease, so the
/// others have taken over when it is restarted.
const STALLED_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_is_stalled_from_ten_seconds_after_its_last_beat_until_its_next() {
        let start = tokio::time::Instant::now().into_std();
        let pulses = Pulses::default();
        let busy = pulses.add("busy");
        let stuck = pulses.add("stuck");
        let at = |second| {
            busy.beat();
            pulses.stalled(start + Duration::from_secs(second))
        };
        assert_eq!([at(0), at(9), at(10), at(60)], [None, None, Some("stuck"), Some("stuck")]);
        stuck.beat();
        assert_eq!(at(61), None);
    }
}
