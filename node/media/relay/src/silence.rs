//! Notices that a leg has stopped sending audio. That is a reason for its call to ask the peer, but no
//! proof: a peer may suppress silence, or have nothing to play.

use std::time::{Duration, Instant};

/// The first silence that is reported. It doubles with each report, so that a peer that suppresses
/// silence is not asked at each pause.
const FIRST: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(8);

/// How long a peer gets to reach a relay that has taken its call over.
const AFTER_TAKEOVER: Duration = Duration::from_millis(1_500);

/// The silences of one leg.
#[derive(Debug)]
pub(crate) struct SilenceWatch {
    /// When the latest packet arrived. `None` once the silence after it has been reported.
    last: Option<Instant>,
    limit: Duration,
}

impl SilenceWatch {
    pub(crate) const fn new() -> Self {
        Self { last: None, limit: FIRST }
    }

    /// Returns the watch of a leg that has sent audio to an earlier relay.
    pub(crate) fn resumed(now: Instant) -> Self {
        Self { last: Some(now + AFTER_TAKEOVER), limit: FIRST }
    }

    /// Notes a packet. Returns whether [`Self::due`] has become earlier.
    pub(crate) const fn heard(&mut self, now: Instant) -> bool {
        self.last.replace(now).is_none()
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        Some(self.last? + self.limit)
    }

    /// Returns the length of a silence that has just reached the limit.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<Duration> {
        let limit = self.limit;
        let last = self.last.take_if(|last| *last + limit <= now)?;
        self.limit = (limit * 2).min(LONGEST);
        Some(now - last)
    }
}
