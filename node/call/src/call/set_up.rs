//! Unreplicated state for call setup and ACK handling.

use holdline_model::{Millis, TrunkAttempt};
use holdline_sip::message::Message;

use crate::redirect::Redirected;

/// The unreplicated state of a call during setup.
#[derive(Debug, Default)]
pub(super) struct SetUp {
    /// The caller's parsed INVITE. `None` once it is no longer needed.
    pub(super) invite: Option<Box<Message>>,
    /// The INVITE that the caller restarted on a new connection, to which responses now refer. Not
    /// replicated, because the connection does not survive a takeover.
    pub(super) restarted: Option<Box<Message>>,
    /// This owner has sent the caller a response to its INVITE.
    pub(super) has_responded: bool,
    /// The target index and status of a provisional response that was relayed but is not yet
    /// committed.
    pub(super) ringing: Option<(u16, u16)>,
    /// The latest provisional response without SDP, with its target index. Its early dialog is
    /// committed when a request must be relayed in it.
    pub(super) last_provisional: Option<(u16, Message)>,
    /// When a canceled or declined call stops waiting for its targets.
    pub(super) over_at: Option<Millis>,
    /// When to send the first INVITE, if a limit delays it.
    pub(super) release_at: Option<Millis>,
    /// When to relay the provisional responses that a previous owner committed.
    pub(super) early_again_at: Option<Millis>,
    /// The index of a redirecting target and the resolved destination.
    pub(super) redirected: Option<(u16, Redirected)>,
    /// The timings of the targets tried so far.
    pub(super) attempts: Vec<TrunkAttempt>,
}

impl SetUp {
    /// Returns the INVITE to respond to: the restarted one, if any.
    pub(super) fn current_invite(&self) -> Option<&Message> {
        let invite = self.invite.as_deref()?;
        Some(self.restarted.as_deref().unwrap_or(invite))
    }

    /// Discards the uncommitted provisional responses.
    pub(super) fn forget_ringing(&mut self) {
        (self.ringing, self.last_provisional) = (None, None);
    }
}

/// ACK state that is not in the record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LateAck {
    /// The peer's ACK has arrived and awaits a lazy commit.
    pub(super) has_come: bool,
    /// When to send our ACK, which a previous owner may not have sent.
    pub(super) again_at: Option<Millis>,
}
