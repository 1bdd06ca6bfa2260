//! What follows the commit of a proposal.
//!
//! The handler that proposes a change names its continuation, and `handlers` runs that once the change is
//! committed. A continuation stays with the owner's proposal through all its retries. It is neither stored
//! nor sent: a successor derives what it must send from the record.

use bytes::Bytes;
use holdline_leg::RequestKind;
use holdline_model::media::Digit;
use holdline_model::{Exchange, Flow, LegId, LocalRequest, Name, Relocation};
use holdline_sip::message::{Message, ReceivedRequest};

use super::{CallEvent, Trigger};

/// The continuation of a proposal.
///
/// A field named `trigger` is the event that has caused the change, if any. A target's failure response is
/// acknowledged after the commit, and a BYE or CANCEL gets its 200.
#[derive(Debug)]
pub(crate) enum Then {
    /// The change only alters the record. The deadlines find whatever that makes due.
    Nothing,

    /// Sends 100 Trying, and dials the targets of the admission.
    StartCall,
    /// Dials a further party.
    Dial(DialReason),
    /// Dials the next round of targets.
    StartRound { trigger: Option<CallEvent> },
    /// Dials the targets whose INVITE has waited for the relay's SDP, if there are any.
    StartPlanned,
    /// Dials the target with this index, which has woken up.
    StartTarget(u16),
    /// Finishes with one target of a round, and dials the one at the trunk `retry` in its place.
    EndBranch { trigger: Option<CallEvent>, retry: Option<Name> },
    /// Cancels all targets.
    CancelTargets { trigger: Option<CallEvent> },
    /// Relays a target's provisional response to the caller.
    RelayEarly { attempt: u16, response: Message },
    /// Relays a target's 2xx to the caller, and acknowledges it.
    RelayAnswer { attempt: u16, response: Message },
    /// Acknowledges the 2xx of a target that no caller's INVITE waits for.
    AckAnswer { attempt: u16, response: Message },
    /// Hangs up on a 2xx that has not won, and now has its CDR.
    ReleaseSurplus { attempt: u16, response: Message },
    /// Stops retransmitting the 2xx to the caller. `ack` is `None` if it has waited for a lazy commit.
    Confirm { ack: Option<ReceivedRequest> },

    /// Sends the caller the switch's own 183.
    SendOwnEarly,
    /// Responds to the caller's PRACK for that 183.
    AcceptPrack(ReceivedRequest),
    /// Sends the caller the switch's own 200.
    SendOwnAnswer(Message),
    /// Sends the 2xx with this content to a re-INVITE that is not relayed.
    AcceptReinvite { leg: LegId, request: ReceivedRequest, content: Bytes },
    /// Sends the 2xx to an UPDATE that is not relayed.
    AcceptUpdate { leg: LegId, request: ReceivedRequest },
    /// Sends the 200 to an INFO whose digit the relay plays.
    AcceptInfo { leg: LegId, request: ReceivedRequest },

    /// Decides again how to relay a request, now that its early dialog or its digit is in the record.
    Forward { leg: LegId, request: ReceivedRequest },
    /// Relays a request that has passed all checks, and has waited only for its CSeq number.
    ForwardQueued { leg: LegId, request: ReceivedRequest },
    /// Continues with a request that has waited for the relay's ports or SDP.
    ForwardSdp { leg: LegId, request: ReceivedRequest },
    /// Relays the 2xx to the UPDATE or PRACK that was relayed to `to`.
    RelayResponse { to: LegId, sent_cseq: u32, response: Message },
    /// Finishes a relayed request whose CSeq number has changed, and retries it if it was challenged.
    Renumber { to: LegId, sent_cseq: u32, response: Message },
    /// Sends 100 Trying to the pending re-INVITE of this leg.
    SendTrying(LegId),
    /// Relays a provisional response to a re-INVITE.
    RelayProvisional { exchange: Exchange, response: Message },
    /// Relays and acknowledges the final response to a re-INVITE.
    RelayFinal { exchange: Exchange, response: Message },
    /// Relays the ACK of a re-INVITE, which has the SDP answer.
    RelayAck { leg: LegId, ack: ReceivedRequest },
    /// Forgets the ACK of this leg's re-INVITE, which has waited for a lazy commit.
    ForgetAck(LegId),

    /// Sends our own re-INVITE to this leg.
    SendOffer(LegId),
    /// Acknowledges a challenge to our re-INVITE, and sends that again with credentials.
    RetryOffer { leg: LegId, kind: RequestKind, response: Message },
    /// Acknowledges the final response to our re-INVITE, and acts on its status.
    FinishOffer { leg: LegId, kind: RequestKind, response: Message },
    /// Acts on our re-INVITE that has no response, as if it had failed with this status.
    FailOffer { leg: LegId, status: u16 },
    /// Acknowledges a 2xx to our re-INVITE that was already given up.
    AckLateOffer { leg: LegId, kind: RequestKind, response: Message },
    /// Sends a digit in an INFO.
    SendDigit { request: LocalRequest, digit: Digit },
    /// Sends a keepalive, a session refresh, or the check of a trunk whose connection was lost.
    SendProbe(LocalRequest),
    /// Asks a party that may have died whether it still has its dialog.
    SendQuestion(LocalRequest),
    /// Tests whether a leg's peer can be reached on another flow.
    ProbeFlow { request: LocalRequest, flow: Flow },
    /// Continues the move of a leg that has reached this state.
    ContinueMove { leg: LegId, state: Relocation },

    /// Sends the NOTIFY to the transferor on this leg.
    SendNotify(LegId),
    /// Sends the transferor a BYE that has waited for the outcome of our NOTIFY.
    ReleaseTransferor,
    /// Continues from the record's timings of the targets, because a link is being joined.
    StartLink,
    /// Confirms the BYE of a party that leaves its end vacant.
    Vacate { leg: LegId, bye: ReceivedRequest },

    /// Reports the API's order with this ID as accepted.
    AcknowledgeOrder(u64),
    /// Dials the parties that have waited to ring together with one that the script has skipped.
    DialGathered,
    /// Releases the script's party, and confirms its BYE if it has sent one.
    DropParty { bye: Option<(LegId, ReceivedRequest)> },
    /// Continues a session with a recorder.
    Recorder(RecorderStep),

    /// Releases the legs of a party that could not be connected. The call goes on.
    EndDialing { trigger: Option<CallEvent> },
    /// Releases the legs of an unanswered call, and sends its caller the failure.
    FailCall { trigger: Option<CallEvent> },
    /// Releases the legs of an answered call.
    EndCall { trigger: Option<CallEvent> },
}

/// Why a further party is dialed.
#[derive(Debug)]
pub(crate) enum DialReason {
    /// This event, a target's redirect, failure or silence, forwards the call.
    Forward(CallEvent),
    /// A REFER, which gets its 202 after the commit.
    Refer { leg: LegId, request: ReceivedRequest },
    /// The API's order with this ID.
    Order(u64),
    /// The callee has died.
    Rescue,
    /// The script has a `Dial`.
    Script,
}

/// What a recorder is sent besides the request that the state of its session calls for.
#[derive(Debug)]
pub(crate) enum RecorderStep {
    Nothing,
    /// An OPTIONS that shows whether it still has its session.
    Probe,
    /// The ACK of its final response to our INVITE.
    Ack {
        leg: LegId,
        response: Message,
    },
    /// The 200 to its request.
    Confirm {
        leg: LegId,
        request: ReceivedRequest,
    },
}

impl Then {
    /// Returns the event that waits for the commit, if any. Until then it counts as queued, so that its
    /// retransmissions are absorbed and later messages do not overtake it.
    pub(crate) fn trigger(&self) -> Option<Trigger<'_>> {
        match self {
            Self::StartRound { trigger }
            | Self::EndBranch { trigger, .. }
            | Self::CancelTargets { trigger }
            | Self::EndDialing { trigger }
            | Self::FailCall { trigger }
            | Self::EndCall { trigger } => trigger.as_ref().map(Trigger::of),
            Self::Dial(DialReason::Forward(event)) => Some(Trigger::of(event)),
            Self::Dial(DialReason::Refer { leg, request })
            | Self::AcceptReinvite { leg, request, .. }
            | Self::AcceptUpdate { leg, request }
            | Self::AcceptInfo { leg, request }
            | Self::Forward { leg, request }
            | Self::ForwardQueued { leg, request }
            | Self::ForwardSdp { leg, request }
            | Self::RelayAck { leg, ack: request }
            | Self::Vacate { leg, bye: request }
            | Self::DropParty { bye: Some((leg, request)) }
            | Self::Recorder(RecorderStep::Confirm { leg, request }) => {
                Some(Trigger::Request(*leg, request))
            }
            Self::Confirm { ack: Some(request) } | Self::AcceptPrack(request) => {
                Some(Trigger::Request(LegId::Inbound, request))
            }
            Self::RelayEarly { attempt, response }
            | Self::RelayAnswer { attempt, response }
            | Self::AckAnswer { attempt, response }
            | Self::ReleaseSurplus { attempt, response } => {
                Some(Trigger::Response(LegId::Outbound(*attempt), RequestKind::Invite, response))
            }
            Self::Recorder(RecorderStep::Ack { leg, response }) => {
                Some(Trigger::Response(*leg, RequestKind::Invite, response))
            }
            Self::RelayResponse { to, sent_cseq, response }
            | Self::Renumber { to, sent_cseq, response }
            | Self::RelayProvisional { exchange: Exchange { to, sent_cseq, .. }, response }
            | Self::RelayFinal { exchange: Exchange { to, sent_cseq, .. }, response } => {
                Some(Trigger::Response(*to, RequestKind::Relayed(*sent_cseq), response))
            }
            Self::RetryOffer { leg, kind, response }
            | Self::FinishOffer { leg, kind, response }
            | Self::AckLateOffer { leg, kind, response } => {
                Some(Trigger::Response(*leg, *kind, response))
            }
            Self::Nothing
            | Self::StartCall
            | Self::Dial(DialReason::Order(_) | DialReason::Rescue | DialReason::Script)
            | Self::StartPlanned
            | Self::StartTarget(_)
            | Self::Confirm { ack: None }
            | Self::SendOwnEarly
            | Self::SendOwnAnswer(_)
            | Self::SendTrying(_)
            | Self::ForgetAck(_)
            | Self::SendOffer(_)
            | Self::FailOffer { .. }
            | Self::SendDigit { .. }
            | Self::SendProbe(_)
            | Self::SendQuestion(_)
            | Self::ProbeFlow { .. }
            | Self::ContinueMove { .. }
            | Self::SendNotify(_)
            | Self::ReleaseTransferor
            | Self::StartLink
            | Self::AcknowledgeOrder(_)
            | Self::DialGathered
            | Self::DropParty { bye: None }
            | Self::Recorder(RecorderStep::Nothing | RecorderStep::Probe) => None,
        }
    }
}
