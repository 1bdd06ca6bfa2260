//! Tells the state machine the time, so that it can expire the interests and events of streams.

use holdline_model::Command;
use holdline_model::stream::{EventRing, StreamCommand, StreamInterests};

use super::LeaderLoop;

impl LeaderLoop {
    /// Proposes nothing while there are no rings, unless the system clocks have been corrected.
    pub(super) async fn expire_events(&self) {
        let state = &self.state;
        let clock = self.clock.read();
        let Ok(interests) = state.keyed::<StreamInterests>(&[]) else { return };
        let offset = interests.unwrap_or_default().utc_offset;
        if offset.0.abs_diff(clock.offset.0) > MAX_OFFSET_ERROR_MS
            || state.scan_keyed::<EventRing>(&[], 1).is_ok_and(|rings| !rings.is_empty())
        {
            let tick = Command::Stream(Box::new(StreamCommand::Tick(clock)));
            self.propose(tick, "remove expired events").await;
        }
    }
}

/// How far the time in the event of a registration may be off.
const MAX_OFFSET_ERROR_MS: u64 = 100;
