//! A call detail record.

use holdline_model::{Cdr, TrunkAttempt};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use super::{OwnerView, words};

/// Of an export that goes on into a later generation: that generation.
pub const RESTORED_HEADER: &str = "holdline-restored";

/// One finished call, as it is billed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrView {
    /// Its place in the log: the same on every node. A restore begins a new generation of ids.
    pub id: String,
    /// The call.
    pub call: String,
    /// Whose call it was: what `tenant` selects.
    pub tenant: String,
    /// The trunk it came from.
    pub trunk_in: String,
    /// The trunk it went to, or was last tried at.
    pub trunk_out: Option<String>,
    /// The caller's URI.
    pub from: String,
    /// The dialled URI.
    pub to: String,
    /// Call-ID of the caller's leg.
    pub caller_call_id: String,
    /// Call-ID of the callee's leg.
    pub callee_call_id: String,
    /// When the INVITE's admission was proposed.
    pub started_at: Timestamp,
    /// When it was decided, by the limits' clock; the same as `started_at` without limits.
    pub admitted_at: Timestamp,
    /// When it was answered.
    pub answered_at: Option<Timestamp>,
    /// When it ended.
    pub ended_at: Timestamp,
    /// From answer to end; 0 for a call that was not answered.
    pub duration_ms: u64,
    /// `ANSWERED`, `NO ANSWER`, `BUSY`, `FAILED` or `CANCELED`.
    #[schema(value_type = words::CdrDisposition)]
    pub disposition: String,
    /// The SIP status that says best why it ended: 200 for an answered call that was hung up.
    pub status: u16,
    /// The same in words.
    pub cause: String,
    /// `caller`, `callee`, `admin`, `timer` or `switch`.
    #[schema(value_type = words::HangupSide)]
    pub hangup_by: String,
    /// Every owner of the call, in order.
    pub owners: Vec<OwnerView>,
    /// How often it changed owner.
    pub takeovers: u32,
    /// The version of the configuration that decided it.
    pub config_version: Option<u64>,
    /// The name of its route, or its prefix; `null` if it took none.
    pub route: Option<String>,
    /// Each INVITE that was sent for it, in order.
    pub attempts: Vec<AttemptView>,
}

/// One INVITE to one target. Times count from the call's `started_at`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttemptView {
    /// The target's trunk.
    pub trunk: String,
    /// When it was sent.
    pub sent_ms: u32,
    /// When the first provisional answer other than 100 came.
    pub ringing_ms: Option<u32>,
    /// When its final answer came, or it was given up for its silence.
    pub ended_ms: Option<u32>,
    /// Its final answer, as received.
    pub status: Option<u16>,
}

impl From<&TrunkAttempt> for AttemptView {
    fn from(attempt: &TrunkAttempt) -> Self {
        let TrunkAttempt { sent_ms, rang_ms, over_ms, status, .. } = *attempt;
        Self { trunk: attempt.trunk.to_string(), sent_ms, ringing_ms: rang_ms, ended_ms: over_ms, status }
    }
}

impl From<&Cdr> for CdrView {
    fn from(cdr: &Cdr) -> Self {
        Self {
            id: cdr.id.to_string(),
            call: cdr.call.to_string(),
            tenant: cdr.tenant.to_string(),
            trunk_in: cdr.trunk_in.to_string(),
            trunk_out: cdr.trunk_out.as_ref().map(ToString::to_string),
            from: cdr.from.clone(),
            to: cdr.to.clone(),
            caller_call_id: cdr.caller_call_id.clone(),
            callee_call_id: cdr.callee_call_id.clone(),
            started_at: time::format(cdr.started_at),
            admitted_at: time::format(cdr.admitted_at),
            answered_at: cdr.answered_at.map(time::format),
            ended_at: time::format(cdr.ended_at),
            duration_ms: cdr.duration_ms,
            disposition: cdr.disposition.as_str().to_owned(),
            status: cdr.cause.status,
            cause: cdr.cause.text.to_string(),
            hangup_by: cdr.hangup_by.as_str().to_owned(),
            owners: cdr.owners.iter().map(OwnerView::from).collect(),
            takeovers: cdr.takeovers,
            config_version: cdr.decision.as_ref().map(|it| it.version),
            route: cdr.decision.as_ref().and_then(|it| it.route.as_deref()).map(str::to_owned),
            attempts: cdr.attempts.iter().map(Into::into).collect(),
        }
    }
}
