//! Measures how much of a conference's mix reaches this node in time to be heard.
//!
//! A mixer without CPU time sends too few frames, or all of them in bursts that no jitter buffer
//! bridges. Its own node may notice neither.

use std::time::Duration;

use tokio::time::Instant;

const FRAME: Duration = Duration::from_millis(20);
/// The longest pause between two frames that is not heard.
const BRIDGED: Duration = Duration::from_millis(100);
const WINDOW: Duration = Duration::from_secs(2);
/// A window is poor if less than this is heard.
const ENOUGH_PERCENT: u32 = 80;
/// A takeover spoils fewer windows in a row.
const POOR_WINDOWS: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct MixDelivery {
    window_from: Instant,
    last_frame: Instant,
    /// The audio that has arrived in this window, and the time that it has covered.
    received: Duration,
    covered: Duration,
    poor_windows: u32,
}

impl MixDelivery {
    pub(super) const fn new(now: Instant) -> Self {
        let none = Duration::ZERO;
        Self { window_from: now, last_frame: now, received: none, covered: none, poor_windows: 0 }
    }

    pub(super) fn frame(&mut self, now: Instant) {
        self.received += FRAME;
        self.covered += (now - std::mem::replace(&mut self.last_frame, now)).min(BRIDGED);
    }

    /// Ends the window if it is over. Returns whether the participants have just become starved.
    pub(super) fn tick(&mut self, now: Instant) -> bool {
        let length = now - self.window_from;
        if length < WINDOW {
            return false;
        }
        let heard = self.received.min(self.covered);
        let is_poor = heard * 100 < length * ENOUGH_PERCENT;
        let poor_windows = if is_poor { self.poor_windows.saturating_add(1) } else { 0 };
        *self = Self { last_frame: self.last_frame, poor_windows, ..Self::new(now) };
        poor_windows == POOR_WINDOWS
    }

    pub(super) const fn is_starved(&self) -> bool {
        self.poor_windows >= POOR_WINDOWS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether 10 s with this number of frames in each 20 ms starve the participants.
    fn starves(frames_at: impl Fn(u32) -> u32) -> bool {
        let start = Instant::now();
        let mut delivery = MixDelivery::new(start);
        let mut has_starved = false;
        for tick in 1..=500 {
            (0..frames_at(tick)).for_each(|_| delivery.frame(start + FRAME * tick));
            has_starved |= delivery.tick(start + FRAME * tick);
        }
        has_starved
    }

    #[test]
    fn too_few_frames_or_long_bursts_starve_but_jitter_and_a_takeover_do_not() {
        assert!(starves(|tick| u32::from(tick % 10 < 3)));
        assert!(starves(|tick| if tick % 25 == 0 { 25 } else { 0 }));
        assert!(!starves(|tick| if tick % 4 == 0 { 4 } else { 0 }));
        assert!(!starves(|tick| u32::from(!(130..330).contains(&tick))));
    }
}
