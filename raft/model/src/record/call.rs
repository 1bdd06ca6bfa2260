//! The record of a call, from its admission until its tombstone expires.
//!
//! The record does not store outgoing messages. Every message that may have to be retransmitted,
//! including its branch, tags, Call-ID and CSeq, is a pure function of the record (see
//! `node/call`).

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::limit::{Demand, LimitPermit};
use crate::record::{Branches, Cause, Dialog, HangupBy, SessionState, Side};
use crate::{
    Admit, CallId, CallIdentifiers, CallKey, CallTerms, CdrId, Epoch, Flow, Listener, Millis, Name,
    Step, TrunkAttempts, UtcOffset,
};

/// Everything that a successor needs to continue a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallRecord {
    /// The ID of the call.
    pub call: CallId,
    /// The last committed step.
    pub step: Step,
    /// The epoch of the slot when that step was committed.
    pub epoch: Epoch,
    /// The epoch of the slot when the call was admitted.
    pub admit_epoch: Epoch,
    /// The state of the call.
    pub phase: Phase,
    /// The data fixed at admission.
    pub admission: Admission,
    /// The caller's INVITE as received. It is emptied when the caller's ACK arrives.
    pub invite: Bytes,
    /// The targets in order of preference.
    pub targets: Vec<Target>,
    /// The index of the first target of the current round, or of the target that answered.
    pub attempt: u16,
    /// The timing and outcome of each INVITE sent to a target so far.
    pub attempts: TrunkAttempts,
    /// The time at which the call is canceled if it is still unanswered.
    pub answer_by: Millis,
    /// The last provisional response from each target of the current round.
    pub early: Vec<EarlyState>,
    /// Set while an unanswered call is being canceled.
    pub cancel: Option<CancelCause>,
    /// Set once the callee has answered.
    pub answer: Option<Box<AnswerState>>,
    /// Set once the call has ended. The record is then a tombstone.
    pub end: Option<Box<EndState>>,
    /// The state of re-INVITEs, UPDATEs and reliable provisional responses, if there were any.
    pub session: Option<Box<SessionState>>,
    /// The state of forking, if there is any to remember.
    pub branches: Option<Box<Branches>>,
    /// The [`Admit::copy_id`] of the latest copies of the INVITE that were rejected while the call
    /// was unanswered. At most [`crate::limits::MAX_MERGED`].
    pub merged: Vec<u64>,
}

impl CallRecord {
    /// Returns the trunk on one side, or `None` for the callee of a call without targets.
    #[must_use]
    pub fn trunk(&self, side: Side) -> Option<&Name> {
        match side {
            Side::Caller => Some(&self.admission.trunk),
            Side::Callee => self.targets.get(usize::from(self.attempt)).map(|target| &target.trunk),
        }
    }

    /// Returns the settings that the configuration determined for the call.
    #[must_use]
    pub fn terms(&self) -> Option<&CallTerms> {
        self.admission.terms.as_deref()
    }

    /// Returns the generator of the call's tags, branches and Call-ID.
    #[must_use]
    pub const fn identifiers(&self) -> CallIdentifiers {
        CallIdentifiers { call: self.call, signing_key: self.admission.signing_key }
    }

    /// Returns a flow as the peer sees it, with our advertised address in place of the local one.
    #[must_use]
    pub fn as_advertised(&self, flow: Flow) -> Flow {
        let is_it = |listener: &&Listener| {
            listener.transport == flow.transport && listener.addr == flow.local
        };
        let listener = self.admission.advertised.iter().find(is_it);
        let local = listener.and_then(|listener| listener.advertised).unwrap_or(flow.local);
        Flow { local, ..flow }
    }

    /// Builds the record for an admission. Apply stores it, and the call's owner keeps its own
    /// copy.
    #[must_use]
    pub fn admitted(call: CallId, step: Step, epoch: Epoch, at: Millis, admit: &Admit) -> Self {
        Self {
            call,
            step,
            epoch,
            admit_epoch: epoch,
            phase: Phase::Inviting,
            admission: Admission {
                at,
                utc_offset: admit.utc_offset,
                tenant: admit.tenant.clone(),
                trunk: admit.trunk.clone(),
                from: admit.from.clone(),
                to: admit.to.clone(),
                call_id: admit.call_id.clone(),
                from_tag: admit.from_tag.clone(),
                cseq: admit.cseq,
                branch: admit.branch.clone(),
                flow: admit.flow,
                demand: admit.demand.clone(),
                permit: LimitPermit::default(),
                timer: admit.timer,
                advertised: admit.advertised.clone(),
                signing_key: admit.signing_key,
                redirect: admit.redirect.clone(),
                terms: admit.terms.clone(),
            },
            invite: admit.invite.clone(),
            targets: admit.targets.clone(),
            attempt: 0,
            attempts: TrunkAttempts::default(),
            answer_by: admit.answer_by,
            early: Vec::new(),
            cancel: None,
            answer: None,
            end: None,
            session: None,
            branches: None,
            merged: Vec::new(),
        }
    }

    /// Records the conditions under which the limits admitted the call.
    pub fn set_permit(&mut self, permit: &LimitPermit) {
        self.attempt = permit.first;
        self.admission.permit = permit.clone();
    }
}

/// The state of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// The call is admitted, and the callee has not answered.
    Inviting,
    /// The callee has answered, and the caller's ACK has not arrived yet.
    Answered,
    /// The caller's ACK has arrived.
    Confirmed,
    /// The call has ended and has its CDR. The record is kept for [`crate::limits::TOMBSTONE_MS`]
    /// to answer retransmissions.
    Finished,
}

/// The data of a call that is fixed at admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The time at which the admission was proposed.
    pub at: Millis,
    /// Converts the call's times to UTC. It is fixed, so that they stay consistent with each other
    /// if the system clocks are corrected during the call.
    pub utc_offset: UtcOffset,
    /// The tenant that the call belongs to.
    pub tenant: Name,
    /// The inbound trunk.
    pub trunk: Name,
    /// The caller's URI (From).
    pub from: String,
    /// The called URI (Request-URI).
    pub to: String,
    /// The caller's Call-ID. Together with `from_tag` and `cseq` it distinguishes a late
    /// retransmission of the INVITE from a new call, even after the INVITE has been discarded.
    pub call_id: String,
    /// The caller's From tag.
    pub from_tag: String,
    /// The CSeq number of the INVITE.
    pub cseq: u32,
    /// The branch of the INVITE's top Via.
    pub branch: String,
    /// The flow on which the INVITE arrived, and on which responses to it are sent.
    pub flow: Flow,
    /// Further attributes that limits match on, including concurrent call limits.
    pub demand: Demand,
    /// The conditions under which the limits admitted the call.
    pub permit: LimitPermit,
    /// The session timer mode.
    pub timer: SessionTimer,
    /// The listeners at the receiving address that have a different advertised address. They are
    /// stored with the call so that every owner builds identical messages, even after a
    /// configuration change.
    pub advertised: Vec<Listener>,
    /// The key that signs the call identifiers of this call.
    pub signing_key: CallKey,
    /// The 3xx response that led to this call, with the contacts that remain to be tried.
    pub redirect: Option<Bytes>,
    /// What the configuration decided for the call. `None` if it was routed by a configuration
    /// that has neither a version nor rules.
    pub terms: Option<Arc<CallTerms>>,
}

impl Admission {
    /// Returns what all copies of the INVITE have in common: the authenticated sender, and the
    /// Call-ID, From tag and CSeq number (RFC 3261 section 8.2.2.2). The From URI as received
    /// identifies the sender if that is a user.
    #[must_use]
    pub fn request(&self) -> ([&str; 5], u32) {
        let received = self.terms.as_ref().and_then(|it| it.decision.received_from.as_ref());
        let from = received.unwrap_or(&self.from);
        (
            [self.tenant.as_str(), self.trunk.as_str(), from, &self.call_id, &self.from_tag],
            self.cseq,
        )
    }

    /// Returns a hash of [`Self::request`], for which a peer cannot choose many collisions.
    #[must_use]
    pub fn request_hash(&self) -> u64 {
        let (texts, cseq) = self.request();
        let mut hasher = Sha256::new();
        for text in texts {
            hasher.update(text.as_bytes());
            hasher.update([0xff]);
        }
        hasher.update(cseq.to_be_bytes());
        hasher.finalize().iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
    }
}

/// How the switch handles session timers (RFC 4028).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SessionTimer {
    /// The peers negotiate the timer end to end.
    #[default]
    Pass,
    /// Session timers are disabled.
    Off,
    /// The switch requests a timer, and acts on behalf of a peer that does not support timers.
    Insert,
}

/// A destination to which the call's INVITE may be sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The trunk that the address belongs to.
    pub trunk: Name,
    /// The flow on which the INVITE is sent.
    pub flow: Flow,
    /// The Request-URI.
    pub uri: String,
    /// Whether the target is tried in parallel with the previous one, instead of after it has
    /// failed.
    pub parallel: bool,
    /// The Route values in order, each a name-addr. For a registered contact this is its Path.
    pub routes: Vec<String>,
    /// Header fields added to the INVITE, each as `Name: value`.
    pub fields: Vec<String>,
    /// Header fields of the caller's INVITE that are not relayed: a name, or a prefix ending in `*`.
    pub removed_fields: Vec<String>,
    /// The value of From, without a tag, if header manipulation replaces it.
    pub from: Option<String>,
    /// The value of To, if header manipulation replaces it.
    pub to: Option<String>,
    /// The number of redirects that led to this target (RFC 3261 section 8.1.3.4).
    pub redirects: u8,
}

impl Target {
    /// Returns a target that is tried on its own, with no Route values and no header changes.
    #[must_use]
    pub const fn new(trunk: Name, flow: Flow, uri: String) -> Self {
        Self {
            trunk,
            flow,
            uri,
            parallel: false,
            routes: Vec::new(),
            fields: Vec::new(),
            removed_fields: Vec::new(),
            from: None,
            to: None,
            redirects: 0,
        }
    }

    /// Returns the number of header fields that are added, removed or replaced for this target.
    #[must_use]
    pub fn edited_fields(&self) -> usize {
        self.edits().count()
    }

    /// Returns the total size of those edits, in bytes.
    #[must_use]
    pub fn edited_bytes(&self) -> usize {
        self.edits().map(String::len).sum()
    }

    fn edits(&self) -> impl Iterator<Item = &String> {
        self.fields.iter().chain(&self.removed_fields).chain(&self.from).chain(&self.to)
    }
}

/// The last provisional response from a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyState {
    /// The index of the target.
    pub attempt: u16,
    /// The status code.
    pub status: u16,
    /// The response as received. Empty unless it carried SDP or is reliable.
    pub response: Bytes,
}

/// The reason why an unanswered call is canceled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CancelCause {
    /// The caller sent CANCEL.
    Caller,
    /// The call was not answered in time.
    NoAnswer,
    /// An administrator hung up the call.
    Admin,
    /// The caller sent the INVITE again to another address, and the first is no longer served.
    Replaced,
}

/// The state of an answered call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerState {
    /// The time at which the answer was proposed. Billing starts here.
    pub at: Millis,
    /// The time of the answer, or the end of the last outage that the call is known to have
    /// survived.
    pub verified_at: Millis,
    /// The callee's 2xx as received. It is emptied when the caller's ACK arrives.
    pub response: Bytes,
    /// The dialog with the caller.
    pub caller: Dialog,
    /// The dialog with the callee.
    pub callee: Dialog,
    /// The time at which the switch ends the call, or `None` if there is no maximum duration.
    pub end_by: Option<Millis>,
    /// The time at which the session expires unless it is refreshed (RFC 4028).
    pub session_by: Option<Millis>,
    /// The caller's ACK as received, kept only if it carries SDP (late offer).
    pub ack: Bytes,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndState {
    /// The time at which the call ended.
    pub at: Millis,
    /// The party that ended the call.
    pub by: HangupBy,
    /// The cause.
    pub cause: Cause,
    /// For an unanswered call, the callee's final response as received. Empty if the switch
    /// generated the response.
    pub response: Bytes,
    /// Whether the call ended because the caller never acknowledged the 2xx.
    pub ack_timed_out: bool,
    /// Whether a BYE must be sent to the caller.
    pub bye_caller: bool,
    /// Whether a BYE must be sent to the callee.
    pub bye_callee: bool,
    /// The dialog created by a 2xx that arrived after the call was canceled. It needs an ACK and a
    /// BYE.
    pub late_answer: Option<Box<Dialog>>,
    /// The ID of the call's CDR.
    pub cdr: CdrId,
}
