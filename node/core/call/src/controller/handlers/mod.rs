//! Dispatches the messages, events, commits and deadlines of a call to its handlers.
//!
//! | module | dispatches |
//! |---|---|
//! | `messages` | requests, responses and timeouts, as they arrive |
//! | `events` | what has waited until no proposal is in flight |
//! | `commits` | what follows the outcome of a proposal; `flags` reports the flags that it sets on a CDR |
//! | `deadlines` | what is due by time or by the state of the record |
//! | `recovery` | what a successor sends again after a takeover |

mod commits;
mod deadlines;
mod events;
mod flags;
mod messages;
mod recovery;

use holdline_model::{LegId, LegState, mutant};
use holdline_sip::message::{Message, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::dialog::budget::Budget;
use super::dialog::hangup::Hangup;
use super::dialog::join::Join;
use super::dialog::liveness::Liveness;
use super::dialog::reinvite::Reinvites;
use super::dialog::relay::Relay;
use super::dialog::transfer::Transfers;
use super::failover::doubts::Doubts;
use super::failover::relocator::Relocator;
use super::recording::watch::RecordingWatch;
use super::scope::{Scope, is_bridging};
use super::script::answer::Answerer;
use super::script::interpreter::Interpreter;
use super::script::orders::Orders;
use super::setup::bridge::{self, Bridge};
use super::setup::dialer::Dialer;
pub(super) use commits::Commit;
pub(super) use events::query_for;
pub(super) use messages::on_unsent;

/// The unreplicated state of a call's controller.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Handlers {
    pub(super) dialer: Dialer,
    pub(super) bridge: Bridge,
    pub(super) liveness: Liveness,
    pub(super) doubts: Doubts,
    answerer: Answerer,
    join: Join,
    pub(super) relocator: Relocator,
    pub(super) relay: Relay,
    reinvites: Reinvites,
    hangup: Hangup,
    budget: Budget,
    transfers: Transfers,
    pub(super) script: Interpreter,
    orders: Orders,
    recordings: RecordingWatch,
    /// The call may have changed its owner before it was confirmed.
    has_moved_in_setup: bool,
    /// How many addresses were dead when the messages of a takeover were last sent.
    dead_addresses: u8,
    /// The last re-INVITE that a previous owner sent on each leg, by CSeq, unless it is known to have
    /// failed. The ACK of its 2xx may be missing.
    inherited_offers: Vec<(LegId, u32)>,
}

impl Handlers {
    /// Takes the INVITE of a call whose admission is being proposed.
    pub(super) fn start(&mut self, cx: &mut Scope<'_>, invite: Message, is_successor: bool) {
        if is_bridging(cx.record) {
            let request =
                ReceivedRequest { flow: cx.record.admission.flow, message: invite.clone() };
            cx.leg(LegId::Inbound).leg.observe(request.flow, &invite);
            cx.prefetch(LegId::Inbound, &invite);
            self.bridge.start(cx, request, is_successor);
        }
        self.dialer.dial_with(invite);
        if mutant::is("answer-before-commit") {
            bridge::send_trying(cx);
        }
    }

    /// Returns whether the 2xx of an outbound leg may be acknowledged. If it carried the SDP offer,
    /// the ACK waits until the answer is committed.
    fn may_ack(&self, cx: &Scope<'_>, id: LegId) -> bool {
        let Some(leg) = cx.record.leg(id).filter(|_| id != LegId::Inbound) else { return false };
        // A party that is screened has had the relay's offer.
        let needs_answer = leg.state == LegState::Joining
            && leg.sdp.local.is_empty()
            && cx.record.screened() != Some(id);
        !needs_answer && !self.bridge.is_late_offer(cx.record)
    }

    /// Returns whether the callee may lack our ACK. Around a takeover, it may be waiting for its paced
    /// resend, or be lost as the address moves.
    fn is_ack_in_doubt(&self, cx: &Scope<'_>) -> bool {
        let timeout_ms = cx.env.options.timers.transaction_timeout_ms();
        self.has_moved_in_setup
            && cx.record.answer.as_ref().is_some_and(|answer| cx.now.since(answer.at) < timeout_ms)
    }
}
