//! Commands that change one call. Only the owner of the call's slot proposes them, one at a time
//! per call.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Accepted, Admit, AnswerId, Attempt, BranchFailed, CallId, CalleeAnswer, Cancel, Cause, Dial,
    Early, Epoch, Exchange, Fail, HangupBy, LegId, Link, LocalRequest, Millis, NewTarget, Notice,
    Offer, OfferAnswered, Ordered, Pracked, Reinvited, Reinviting, Relocated, ScriptChange, Step,
    Surplus, Target, TrunkAttempts, Updated, Woken,
};

/// A change to one call. The slot's epoch fences it, and the step makes it idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCommand {
    /// The call to change.
    pub call: CallId,
    /// The epoch in which the proposer owns the call's slot. Apply rejects any other epoch.
    pub epoch: Epoch,
    /// The last committed step plus one. An admission is step 1.
    pub step: Step,
    /// The proposer's time.
    pub at: Millis,
    /// How long before `at` the BYE, the initial INVITE or the surplus 2xx that causes the change
    /// reached the first node. 0 if the change has another cause.
    pub waited_ms: u32,
    /// The change to apply.
    pub change: CallChange,
    /// All attempts so far, if they differ from those in the record. Always `None` in an admission.
    pub attempts: Option<TrunkAttempts>,
    /// The relay's addresses, ports and descriptions after the change, if they differ from those in the record.
    pub media: Option<Arc<crate::media::CallMedia>>,
    /// The range from which apply assigns the ports that `media` lacks, if it lacks any. The reply
    /// then has the media that was committed.
    pub ports: Option<RangeInclusive<u16>>,
    /// Encoded only by [`crate::Command::ClosingCall`].
    #[serde(skip)]
    pub closing: Closing,
}

/// What the owner adds to a change that ends a call, or a party's share of it. It needs format 2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// Set if the party may have hung up during a gap in the service: the start of that gap, or the
    /// party's last later sign of life. The price stops there, but the cost does not.
    pub priced_until: Option<Millis>,
    /// Whether each offer in a 2xx that still lacks its answer gets one that rejects it.
    pub rejects_offers: bool,
}

/// The encoding of a command together with its [`Closing`].
pub(crate) mod with_closing {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::CallCommand;

    pub(crate) fn serialize<S: Serializer>(
        command: &CallCommand,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        (command, command.closing).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<CallCommand, D::Error> {
        let (command, closing): (CallCommand, _) = Deserialize::deserialize(from)?;
        Ok(CallCommand { closing, ..command })
    }
}

impl CallCommand {
    /// Returns when the cause of the change occurred. See [`CallCommand::waited_ms`].
    #[must_use]
    pub fn arrived(&self) -> Millis {
        Millis(self.at.0.saturating_sub(self.waited_ms.into()))
    }
}

/// A change to a call. One change may affect several legs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallChange {
    /// Admits an INVITE. Committed before `100 Trying` and the outgoing INVITE are sent.
    Admit(Box<Admit>),
    /// Starts dialing a party that is to join the call. Committed before the INVITE is sent.
    Dial(Box<Dial>),
    /// Moves on to the next target or round of targets. Committed before the INVITE is sent.
    Attempt(Box<Attempt>),
    /// Cancels the pending INVITEs, whose local address is lost, and replaces the remaining targets
    /// by these. Committed before the CANCELs and the new INVITEs are sent.
    Redial(#[serde(with = "crate::call::dialing::added_fields::shared")] Vec<Target>),
    /// Records where a sleeping target has registered. Committed before its INVITE is sent.
    Woken(Box<Woken>),
    /// Records a provisional response. If it carries SDP, it is committed before it is relayed.
    Early(Early),
    /// Cancels the call. Committed before the 200 to the CANCEL and the outgoing CANCEL are sent.
    Cancel(Cancel),
    /// Records the callee's 2xx, or that of [`Target::SWITCH`]. Committed before the 2xx is relayed or
    /// acknowledged.
    Answer(Box<CalleeAnswer>),
    /// Records the 2xx of a party that the switch dialed by itself. Committed before the 2xx is
    /// acknowledged or its SDP is offered to another leg.
    Accepted(Box<Accepted>),
    /// Records the caller's ACK: as received if it carries SDP, otherwise empty. With SDP it is
    /// committed before the ACK to the callee is sent.
    AckSeen(Bytes),
    /// Gives up a party that was to join an established call, or that a script has dialed. The call
    /// continues. Committed before that party's final response is acknowledged.
    DialFailed(Box<Fail>),
    /// Ends an unanswered call and writes its CDR. Committed before the failure is relayed.
    Fail(Box<Fail>),
    /// Ends an answered call and writes its CDR. Committed before the 200 to the BYE and the BYE on
    /// the other leg are sent.
    End(End),
    /// Records a slow re-INVITE. Committed before a provisional response to it is sent.
    Reinviting(Box<Reinviting>),
    /// Records the final response to a re-INVITE. Committed before the response is relayed or
    /// acknowledged.
    Reinvited(Box<Reinvited>),
    /// Records the ACK of a re-INVITE. If it carries SDP, it is committed before it is relayed.
    ReinviteAcked {
        /// The leg on which it arrived.
        from: LegId,
        /// The ACK as received if it carries SDP, otherwise empty.
        ack: Bytes,
    },
    /// Records the 2xx to an UPDATE. Committed before the 2xx is relayed.
    Updated(Box<Updated>),
    /// Records a new remote target in the 2xx to our session refresh.
    Retargeted {
        /// The leg on which the 2xx arrived.
        leg: LegId,
        target: Box<NewTarget>,
    },
    /// Records the CSeq numbers of a request. Committed before it is relayed, if its number is more
    /// than [`crate::limits::CSEQ_AHEAD`] above the record's.
    CseqAdvanced(Exchange),
    /// Records a PRACK. Committed before the 200 to the PRACK is sent.
    Pracked(Box<Pracked>),
    /// Records the failure of one branch of a parallel fork. Committed before the failure is
    /// acknowledged.
    BranchFailed(Box<BranchFailed>),
    /// Removes the legs that have left an established call, once their CANCELs and BYEs have completed.
    /// In any phase, it returns the money that was reserved in case they answered.
    Released,
    /// Writes the CDR of a 2xx that is not connected, also after the call has ended. Committed before
    /// its BYE and its ACK are sent.
    Surplus(Surplus),
    /// Records an in-dialog request that the switch originates. Committed before the request is
    /// sent.
    LocalRequest(LocalRequest),
    /// Records a re-INVITE of our own. Committed before it is sent.
    Offer(Box<Offer>),
    /// Records the final response to that re-INVITE. Committed before it is acknowledged.
    OfferAnswered(Box<OfferAnswered>),
    /// Sets the flow of a leg that moves to another local address, or records that the move is given
    /// up. Committed before the re-INVITE that announces the address.
    Relocated(Box<Relocated>),
    /// Rejects a copy of the INVITE that arrived at another address, identified by
    /// [`Admit::copy_id`]. Committed before the 482 to that copy is sent.
    Merged(u64),
    /// Records that the call is still up after the outages that ended by this time.
    Verified(Millis),
    /// Renews the call's reservations. Committed before the paid time ends.
    Reserve,
    /// Writes the interim records of a long call. Nothing is sent.
    Interim,
    /// Records a NOTIFY with the progress of a transfer. Committed before it is sent.
    Notify(Notice),
    /// Records the status of the final response to that NOTIFY. Committed before the next NOTIFY or
    /// the transferor's BYE is sent.
    Notified(u16),
    /// Records the BYE of a party that is being replaced, which does not end the call. Committed
    /// before the 200 to it is sent.
    Left(LegId),
    /// Accepts a dialog from another call. Committed before its SDP is offered.
    Link(Box<Link>),
    /// Changes nothing but [`CallCommand::media`]. Committed before a request with the relay's SDP is
    /// relayed, before a re-INVITE announces a new media address, and before the 200 to an INFO whose
    /// digit the relay plays.
    Media,
    /// Moves the call's script on. Committed before its next verb has any effect.
    Script(Box<ScriptChange>),
    /// Accepts an order of the API, other than a transfer. Committed before it is acknowledged.
    Ordered(Box<Ordered>),
    /// Removes the first digit that an order has queued. Committed before its INFO is sent, if it
    /// needs one. Otherwise it is a pause, or is in [`CallCommand::media`].
    DigitSent(Option<LocalRequest>),
    /// Adds or replaces a session with a SIPREC recorder. Committed before the INVITE, ACK, UPDATE,
    /// CANCEL, BYE or 200 that follows from it is sent.
    Siprec(Box<crate::RecorderSession>),
    /// Records that a party has heard the announcement of a recording, or why a recording lacks audio.
    Recording(Box<crate::RecordingOutcome>),
}

impl CallChange {
    /// The [`Self::name`] of [`Self::Answer`].
    pub const ANSWER_NAME: &str = "answer";

    /// Returns what the change records, in the words that an operator reads in a trace.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Admit { .. } => "admission",
            Self::Dial { .. } => "new party",
            Self::Attempt { .. } => "next attempt",
            Self::Early { .. } => "provisional response",
            Self::Cancel { .. } => "cancellation",
            Self::Answer { .. } => Self::ANSWER_NAME,
            Self::Accepted { .. } => "answer of the new party",
            Self::AckSeen { .. } => "ACK",
            Self::DialFailed { .. } => "failure of the new party",
            Self::Fail { .. } => "failure",
            Self::End { .. } => "end of the call",
            Self::Reinviting { .. } => "pending re-INVITE",
            Self::Reinvited { .. } => "response to the re-INVITE",
            Self::ReinviteAcked { .. } => "ACK of the re-INVITE",
            Self::Updated { .. } => "response to the UPDATE",
            Self::Retargeted { .. } => "new Contact",
            Self::CseqAdvanced { .. } => "CSeq number",
            Self::Pracked { .. } => "PRACK",
            Self::BranchFailed { .. } => "failure of one branch",
            Self::Released { .. } => "release of ended legs",
            Self::Surplus { .. } => "surplus answer",
            Self::LocalRequest { .. } => "our request",
            Self::Offer { .. } => "our re-INVITE",
            Self::OfferAnswered { .. } => "response to our re-INVITE",
            Self::Redial { .. } => "redial",
            Self::Woken { .. } => "registration of the woken device",
            Self::Relocated { .. } => "move to another address",
            Self::Merged { .. } => "duplicate INVITE",
            Self::Interim => "interim record",
            Self::Verified { .. } => "check after an outage",
            Self::Reserve => "credit reservation",
            Self::Notify { .. } => "NOTIFY",
            Self::Notified { .. } => "response to the NOTIFY",
            Self::Left { .. } => "BYE of the replaced party",
            Self::Link { .. } => "link to another call",
            Self::Script { .. } => "script step",
            Self::Ordered { .. } => "API request",
            Self::DigitSent { .. } => "DTMF digit",
            Self::Siprec { .. } => "SIPREC session",
            // A tenant may read the trace of a call that another one records.
            Self::Media | Self::Recording { .. } => "media change",
        }
    }

    /// Returns why dialing has failed, if the change records that.
    #[must_use]
    pub fn failure(&self) -> Option<&Fail> {
        if let Self::Fail(fail) | Self::DialFailed(fail) = self { Some(&**fail) } else { None }
    }

    /// Returns the 2xx that the change bills without connecting it.
    #[must_use]
    pub fn late_answer(&self) -> Option<AnswerId> {
        if let Self::Surplus(surplus) = self {
            return Some(surplus.answer);
        }
        let fail = self.failure()?;
        Some(AnswerId { attempt: fail.attempt, fork: fail.late_fork? })
    }
}

/// The end of an answered call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// The party that ended the call.
    pub by: HangupBy,
    /// The cause for the CDR.
    pub cause: Cause,
    /// Whether the call ends because the caller never acknowledged the 2xx (RFC 3261 section
    /// 13.3.1.4).
    pub ack_timed_out: bool,
    /// Whether that ACK is missing, also if the call ends sooner. The record cannot show this, because
    /// an ACK is committed lazily.
    pub is_ack_missing: bool,
    /// The ends that need a BYE, each with its CSeq number.
    pub byes: Vec<(LegId, u32)>,
    /// The leg on which a BYE arrived, with its CSeq number.
    pub hung_up: Option<(LegId, u32)>,
    /// The Q.850 cause in the Reason header of that BYE.
    pub q850: Option<u8>,
}

impl End {
    /// Returns an end for which no BYE is sent or was received.
    #[must_use]
    pub const fn new(by: HangupBy, cause: Cause) -> Self {
        Self {
            by,
            cause,
            ack_timed_out: false,
            is_ack_missing: false,
            byes: Vec::new(),
            hung_up: None,
            q850: None,
        }
    }
}
