//! Ends the conferences that no call has joined, and removes old ones from the history.

use holdline_model::Command;
use holdline_model::conference::{ConferenceCommand, ConferenceExpiry};

use super::LeaderLoop;

impl LeaderLoop {
    /// Proposes nothing until a conference has expired.
    pub(super) async fn expire_conferences(&self) {
        let clock = self.clock.read();
        let Ok(oldest) = self.state.scan_keyed::<ConferenceExpiry>(&[], 1) else { return };
        if oldest.iter().any(|(_, expiry)| expiry.at <= clock.now) {
            let expire = Command::Conference(Box::new(ConferenceCommand::Expire(clock)));
            self.propose(expire, "remove expired conferences").await;
        }
    }
}
