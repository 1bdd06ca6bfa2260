//! What the present owner of a call knows beside its record: until it is answered, and of ACKs.

use holdline_model::{Millis, TrunkAttempt};
use holdline_sip::message::Message;

use crate::redirect::Redirected;

/// A call that is being set up.
#[derive(Debug, Default)]
pub(super) struct SetUp {
    /// The caller's INVITE, taken apart; `None` when it is not needed any more.
    pub(super) invite: Option<Box<Message>>,
    /// The same as another transaction, which the caller has begun because its connection broke: it waits for answers
    /// to that one. A later owner need not know: the connection ends with this one's time.
    pub(super) restarted: Option<Box<Message>>,
    /// The caller was told something about its INVITE in this owner's time.
    pub(super) has_responded: bool,
    /// A provisional answer was relayed that the record does not know of yet: whose, and its status.
    pub(super) ringing: Option<(u16, u16)>,
    /// The last provisional answer without SDP, and whose: it has made an early dialog, which is committed when a
    /// request is to go through in it.
    pub(super) last_provisional: Option<(u16, Message)>,
    /// When the caller of a call that was given up no longer waits for its targets.
    pub(super) over_at: Option<Millis>,
    /// When the INVITE that a limit holds back may go to the first target.
    pub(super) release_at: Option<Millis>,
    /// When provisional answers that a predecessor committed are relayed once more.
    pub(super) early_again_at: Option<Millis>,
    /// Where a target has redirected the call to.
    pub(super) redirected: Option<(u16, Redirected)>,
    /// The targets that were tried.
    pub(super) attempts: Vec<TrunkAttempt>,
}

impl SetUp {
    /// The caller's INVITE as it is to be answered.
    pub(super) fn current_invite(&self) -> Option<&Message> {
        let invite = self.invite.as_deref()?;
        Some(self.restarted.as_deref().unwrap_or(invite))
    }

    /// The targets that rang do not matter any more.
    pub(super) fn forget_ringing(&mut self) {
        (self.ringing, self.last_provisional) = (None, None);
    }
}

/// An ACK of which the record does not know.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LateAck {
    /// It came, which is still to be noted.
    pub(super) has_come: bool,
    /// When ours is sent that a predecessor perhaps did not send.
    pub(super) again_at: Option<Millis>,
}
