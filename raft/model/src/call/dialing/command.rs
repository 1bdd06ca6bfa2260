//! The changes that admit a call, dial a party, and record its answer or its failure.

use crate::limit::Demand;
use crate::{
    BranchFailure, CallKey, CallTerms, CancelCause, Cause, Dialog, Disposition, Flow, HangupBy,
    Listener, Millis, Name, Presentation, SessionTimer, Target, UtcOffset,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The admission of a new call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admit {
    /// The tenant that the call belongs to.
    pub tenant: Name,
    /// The inbound trunk.
    pub trunk: Name,
    /// The caller's URI.
    pub from: String,
    /// The called URI.
    pub to: String,
    /// The caller's Call-ID.
    pub call_id: String,
    /// The caller's From tag.
    pub from_tag: String,
    /// The CSeq number of the INVITE.
    pub cseq: u32,
    /// The branch of the INVITE's top Via.
    pub branch: String,
    /// The flow on which the INVITE arrived.
    pub flow: Flow,
    /// The INVITE as received, or as composed by the switch if it originates the call.
    pub invite: Bytes,
    /// The From value for the targets, without a tag.
    pub caller_id: String,
    /// What the INVITE says about the caller besides From.
    pub presentation: Presentation,
    /// The targets in order of preference, at most [`crate::limits::MAX_TARGETS`]. The first is
    /// tried immediately.
    #[serde(with = "crate::call::dialing::added_fields::shared")]
    pub targets: Vec<Target>,
    /// The time at which the call is canceled if it is still unanswered.
    pub answer_by: Millis,
    /// Converts the call's times to UTC.
    pub utc_offset: UtcOffset,
    /// Further attributes that limits match on.
    pub demand: Demand,
    /// The session timer mode.
    pub timer: SessionTimer,
    /// The listeners at the receiving address that peers know by another address or name.
    pub advertised: Vec<Listener>,
    /// The key that signs the call identifiers of this call.
    pub signing_key: CallKey,
    /// The 3xx response that led to this call, with the contacts that remain to be tried.
    pub redirect: Option<Bytes>,
    /// What the configuration decided for the call. `None` if it was routed by a configuration
    /// that has neither a version nor rules.
    pub terms: Option<Arc<CallTerms>>,
    /// Set if an application or an API request decides what the call does.
    pub program: Option<Box<crate::program::Program>>,
    /// The key of the API request that places the call. It is committed with the call.
    pub key: Option<Box<crate::program::RequestKey>>,
    /// The recordings that start at the answer.
    pub recordings: Vec<crate::PlannedRecording>,
}

impl Admit {
    /// Returns whether an API request places the call, which then has no inbound leg.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.origin == crate::program::Origin::Api)
    }

    /// Returns the rate at which the tenant pays for the call.
    #[must_use]
    pub fn sell_rate(&self) -> Option<&crate::Rate> {
        self.terms.as_ref()?.decision.pricing.rate()
    }

    /// See [`crate::CallRecord::tenant`].
    #[must_use]
    pub fn owner(&self) -> &Name {
        self.terms.as_deref().and_then(crate::CallTerms::receiver).unwrap_or(&self.tenant)
    }

    /// Returns [`crate::NumberTerms::charges`].
    #[must_use]
    pub fn side_charges(&self) -> &[crate::SideCharge] {
        self.terms.as_deref().map_or(&[], crate::CallTerms::side_charges)
    }

    /// Distinguishes this INVITE and its retransmissions from other copies of the same request.
    #[must_use]
    pub fn copy_id(&self) -> u64 {
        crate::hash::fnv1a(format!("{} {}", self.flow.local, self.branch).as_bytes())
    }

    /// Returns an empty admission on the given flow. Simulations and tests use it as a base and set
    /// the fields that they need.
    #[must_use]
    pub fn blank(flow: Flow) -> Self {
        Self {
            tenant: Name::default(),
            trunk: Name::default(),
            from: String::new(),
            to: String::new(),
            call_id: String::new(),
            from_tag: String::new(),
            cseq: 1,
            branch: String::new(),
            flow,
            invite: Bytes::new(),
            caller_id: String::new(),
            presentation: Presentation::default(),
            targets: Vec::new(),
            answer_by: Millis(u64::MAX),
            utc_offset: UtcOffset::default(),
            demand: Demand::default(),
            timer: SessionTimer::default(),
            advertised: Vec::new(),
            signing_key: CallKey::BLANK,
            redirect: None,
            terms: None,
            program: None,
            key: None,
            recordings: Vec::new(),
        }
    }
}

/// Moves a call on to its next target, and to any targets forked in parallel with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The index of the first target of the new round.
    pub index: u16,
    /// New targets to insert at that index.
    #[serde(with = "crate::call::dialing::added_fields::shared")]
    pub targets: Vec<Target>,
    /// The best failure so far, if it may become the final response to the caller.
    pub best: Option<Box<BranchFailure>>,
    /// Whether the previous round is still proceeding, and so needs a CANCEL.
    pub cancels: bool,
    /// Replaces the first target of the new round, whose signature has become too old to send.
    pub renewed: Option<Box<Target>>,
}

impl Attempt {
    /// Returns the change that only moves on to the round at `index`.
    #[must_use]
    pub const fn new(index: u16) -> Self {
        Self { index, targets: Vec::new(), best: None, cancels: false, renewed: None }
    }
}

/// The new address of a target that was asleep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Woken {
    /// The index of the target.
    pub attempt: u16,
    /// The new [`Target::flow`].
    pub flow: Flow,
    /// The new [`Target::uri`].
    pub uri: String,
    /// The new [`Target::routes`].
    pub routes: Vec<String>,
}

/// The failure of one branch of a parallel fork.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchFailed {
    /// The index of the target.
    pub attempt: u16,
    /// The failure, if it is better than all earlier ones.
    pub best: Option<BranchFailure>,
    /// A copy of the target that takes its place in the round, such as one with credentials.
    pub retry: Option<Target>,
    /// Whether the target has sent no final response, and so needs a CANCEL.
    pub cancels: bool,
}

/// A provisional response from a target, or from [`Target::SWITCH`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Early {
    /// The index of the target.
    pub attempt: u16,
    /// The status code.
    pub status: u16,
    /// The response as received. Empty unless it carried SDP or is reliable.
    pub response: Bytes,
    /// The RSeq, if the response is reliable (RFC 3262).
    pub rseq: Option<u32>,
    /// The response as received, if `response` is empty. It lets a successor at another address end
    /// the dialog, in case the target has answered in the meantime.
    pub ringing: Bytes,
}

/// The cancellation of an unanswered call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    /// The reason for the cancellation.
    pub cause: CancelCause,
}

/// The 2xx of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// The index of the target.
    pub attempt: u16,
    /// The 2xx as received.
    pub response: Bytes,
    /// The dialog that it created.
    pub dialog: Dialog,
}

/// The answer to the caller's INVITE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalleeAnswer {
    /// The callee's 2xx.
    pub callee: Accepted,
    /// The dialog with the caller.
    pub caller: Dialog,
    /// The time at which the switch ends the call, or `None` if there is no maximum duration.
    pub end_by: Option<Millis>,
    /// The time at which the session expires unless it is refreshed (RFC 4028), or `None` if there
    /// is no session timer.
    pub session_by: Option<Millis>,
}

/// The reason why dialing has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fail {
    /// The index of the target that failed or answered too late; otherwise of the current target.
    pub attempt: u16,
    /// The party that ended the call.
    pub by: HangupBy,
    /// The cause. Its status code is sent to the caller.
    pub cause: Cause,
    /// The disposition for the CDR.
    pub disposition: Disposition,
    /// The callee's final response as received, or empty if the switch generates the response.
    pub response: Bytes,
    /// The dialog created by a 2xx that arrived after the call was canceled. It needs an ACK and a
    /// BYE.
    pub late_answer: Option<Box<Dialog>>,
    /// The [`crate::AnswerId::fork`] of such a 2xx, even if its dialog is ended without a record.
    pub late_fork: Option<u64>,
    /// The Q.850 cause in the Reason header of the response or of the CANCEL.
    pub q850: Option<u8>,
}

impl Fail {
    /// Returns a failure that the switch itself reports, without a target's response.
    #[must_use]
    pub fn new(attempt: u16, by: HangupBy, cause: Cause) -> Self {
        let disposition = Disposition::Failed;
        let response = Bytes::new();
        Self {
            attempt,
            by,
            cause,
            disposition,
            response,
            late_answer: None,
            late_fork: None,
            q850: None,
        }
    }
}
