//! A call that is up, or has just ended.

use std::net::SocketAddr;

use holdline_model::{
    CallRecord, CancelCause, Cause, Cdr, CdrId, Dialog, Epoch, HangupBy, Millis, Phase, SlotRecord,
    limits,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use super::{OwnerView, words};

/// A call in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallView {
    /// Its id.
    pub id: String,
    /// `inviting`, `answered`, `confirmed` or `finished`.
    #[schema(value_type = words::CallPhase)]
    pub state: String,
    /// The slot it belongs to.
    pub slot: u16,
    /// Who acts for it now; `null` if its slot is not known here.
    pub owner: Option<u64>,
    /// Whose call it is.
    pub tenant: String,
    /// The trunk it came from.
    pub trunk_in: String,
    /// The trunk being tried, or that answered.
    pub trunk_out: Option<String>,
    /// The caller's URI.
    pub from: String,
    /// The dialled URI.
    pub to: String,
    /// When the INVITE was admitted.
    pub started_at: Timestamp,
    /// When it was answered.
    pub answered_at: Option<Timestamp>,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
}

/// A call with all that is known of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallDetailView {
    /// What the list shows.
    #[serde(flatten)]
    pub call: CallView,
    /// The last committed step; `null` if only its record is left.
    pub step: Option<u32>,
    /// The epoch of the slot when that step was committed; `null` if only its record is left.
    pub epoch: Option<u64>,
    /// Every owner of the call, in order, the present one last.
    pub owners: Vec<OwnerView>,
    /// The version of the configuration that decided it.
    pub config_version: Option<u64>,
    /// The name of its route, or its prefix; `null` if it took none.
    pub route: Option<String>,
    /// The leg of the caller.
    pub caller: LegView,
    /// The leg of the callee.
    pub callee: LegView,
    /// Where the call may go, in order.
    pub targets: Vec<TargetView>,
    /// The status of the last provisional answer.
    pub early_status: Option<u16>,
    /// Why it is being given up before an answer: `caller`, `no_answer` or `admin`.
    #[schema(value_type = Option<words::CancelReason>)]
    pub cancel_reason: Option<String>,
    /// When it is given up if nobody answers; `null` if only its record is left.
    pub answer_deadline: Option<Timestamp>,
    /// When the switch ends it; `null` without a limit.
    pub end_deadline: Option<Timestamp>,
    /// How it ended.
    pub end: Option<CallEndView>,
}

/// One side of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LegView {
    /// Its Call-ID.
    pub call_id: String,
    /// Where the peer is.
    #[schema(value_type = Option<String>)]
    pub peer: Option<SocketAddr>,
    /// The address of ours that the peer knows; `null` if only the call's record is left.
    #[schema(value_type = Option<String>)]
    pub local: Option<SocketAddr>,
    /// Its dialog; `null` before the answer.
    pub dialog: Option<DialogView>,
}

/// A dialog, as our side sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DialogView {
    /// Our identity, with our tag.
    pub local: String,
    /// The peer's identity, with its tag.
    pub remote: String,
    /// CSeq number of our last request.
    pub local_cseq: u32,
    /// CSeq number of the peer's last request.
    pub remote_cseq: u32,
    /// The peer's Contact.
    pub remote_target: String,
    /// Where requests go through.
    pub route_set: Vec<String>,
}

/// A place to try.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetView {
    /// Its trunk.
    pub trunk: String,
    /// Where the INVITE goes.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// Its Request-URI.
    pub uri: String,
    /// Whether it is the one being tried, or that answered.
    pub current: bool,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallEndView {
    /// When.
    pub at: Timestamp,
    /// `caller`, `callee`, `admin`, `timer` or `switch`.
    #[schema(value_type = words::HangupSide)]
    pub hangup_by: String,
    /// The SIP status that says best why.
    pub status: u16,
    /// The same in words.
    pub cause: String,
    /// Its call detail record.
    pub cdr: String,
    /// When this tombstone may go.
    pub expires_at: Timestamp,
}

impl CallView {
    /// A call, and its slot if it is known.
    #[must_use]
    pub fn new(record: &CallRecord, slot: Option<&SlotRecord>) -> Self {
        let admission = &record.admission;
        let target = record.targets.get(usize::from(record.attempt));
        Self {
            id: record.call.to_string(),
            state: phase(record.phase).to_owned(),
            slot: record.call.slot.0,
            owner: slot.map(|slot| slot.owner.0),
            tenant: admission.tenant.to_string(),
            trunk_in: admission.trunk.to_string(),
            trunk_out: target.map(|target| target.trunk.to_string()),
            from: admission.from.clone(),
            to: admission.to.clone(),
            started_at: time::format(admission.at),
            answered_at: record.answer.as_ref().map(|answer| time::format(answer.at)),
            ended_at: record.end.as_ref().map(|end| time::format(end.at)),
        }
    }
}

impl CallDetailView {
    /// A call, and its slot if it is known.
    #[must_use]
    pub fn new(record: &CallRecord, slot: Option<&SlotRecord>) -> Self {
        let answer = record.answer.as_deref();
        let decision = record.terms().map(|terms| &terms.decision);
        Self {
            call: CallView::new(record, slot),
            step: Some(record.step.0),
            epoch: Some(record.epoch.0),
            owners: owners(record, slot),
            config_version: decision.map(|it| it.version),
            route: decision.and_then(|it| it.route.as_deref()).map(str::to_owned),
            caller: LegView::caller(record),
            callee: LegView::callee(record),
            targets: targets(record),
            early_status: record.early.last().map(|early| early.status),
            cancel_reason: record.cancel.map(|cause| cancel_reason(cause).to_owned()),
            answer_deadline: Some(time::format(record.answer_by)),
            end_deadline: answer.and_then(|answer| answer.end_by).map(time::format),
            end: record
                .end
                .as_ref()
                .map(|end| CallEndView::new(end.at, end.by, &end.cause, end.cdr)),
        }
    }
}

impl From<&Cdr> for CallDetailView {
    fn from(cdr: &Cdr) -> Self {
        let leg = |call_id: &str| LegView {
            call_id: call_id.to_owned(),
            peer: None,
            local: None,
            dialog: None,
        };
        Self {
            call: CallView {
                id: cdr.call.to_string(),
                state: phase(Phase::Finished).to_owned(),
                slot: cdr.call.slot.0,
                owner: cdr.owners.last().map(|owner| owner.node.0),
                tenant: cdr.tenant.to_string(),
                trunk_in: cdr.trunk_in.to_string(),
                trunk_out: cdr.trunk_out.as_ref().map(ToString::to_string),
                from: cdr.from.clone(),
                to: cdr.to.clone(),
                started_at: time::format(cdr.started_at),
                answered_at: cdr.answered_at.map(time::format),
                ended_at: Some(time::format(cdr.ended_at)),
            },
            step: None,
            epoch: None,
            config_version: cdr.decision.as_ref().map(|it| it.version),
            route: cdr.decision.as_ref().and_then(|it| it.route.as_deref()).map(str::to_owned),
            owners: cdr.owners.iter().map(OwnerView::from).collect(),
            caller: leg(&cdr.caller_call_id),
            callee: leg(&cdr.callee_call_id),
            targets: Vec::new(),
            early_status: None,
            cancel_reason: None,
            answer_deadline: None,
            end_deadline: None,
            end: Some(CallEndView::new(cdr.ended_at, cdr.hangup_by, &cdr.cause, cdr.id)),
        }
    }
}

impl CallEndView {
    fn new(at: Millis, by: HangupBy, cause: &Cause, cdr: CdrId) -> Self {
        Self {
            at: time::format(at),
            hangup_by: by.as_str().to_owned(),
            status: cause.status,
            cause: cause.text.to_string(),
            cdr: cdr.to_string(),
            expires_at: time::format(at.plus_ms(limits::TOMBSTONE_MS)),
        }
    }
}

impl LegView {
    fn caller(record: &CallRecord) -> Self {
        Self {
            call_id: record.admission.call_id.clone(),
            peer: Some(record.admission.hop.peer),
            local: Some(record.admission.hop.local),
            dialog: record.answer.as_ref().map(|answer| DialogView::from(&answer.caller)),
        }
    }

    fn callee(record: &CallRecord) -> Self {
        let target = record.targets.get(usize::from(record.attempt));
        Self {
            call_id: record.tokens().callee_call_id(),
            peer: target.map(|target| target.hop.peer),
            local: Some(record.admission.hop.local),
            dialog: record.answer.as_ref().map(|answer| DialogView::from(&answer.callee)),
        }
    }
}

impl From<&Dialog> for DialogView {
    fn from(dialog: &Dialog) -> Self {
        Self {
            local: dialog.local.clone(),
            remote: dialog.remote.clone(),
            local_cseq: dialog.local_cseq,
            remote_cseq: dialog.remote_cseq,
            remote_target: dialog.remote_target.clone(),
            route_set: dialog.route_set.clone(),
        }
    }
}

fn targets(record: &CallRecord) -> Vec<TargetView> {
    let numbered = record.targets.iter().zip(0_u16..);
    numbered
        .map(|(target, index)| TargetView {
            trunk: target.trunk.to_string(),
            address: target.hop.peer,
            uri: target.uri.clone(),
            current: match record.phase {
                Phase::Inviting => record.round().contains(&index),
                Phase::Answered | Phase::Confirmed | Phase::Finished => index == record.attempt,
            },
        })
        .collect()
}

/// The part of a SIP URI that people look for: the user, or else the host.
#[must_use]
pub fn number_of(uri: &str) -> &str {
    let rest = uri.split_once(':').map_or(uri, |(_, rest)| rest);
    rest.split(['@', ';', '?']).next().unwrap_or(rest)
}

/// The owners from the one that admitted the call to the last one that could change it.
fn owners(record: &CallRecord, slot: Option<&SlotRecord>) -> Vec<OwnerView> {
    let last = if record.phase == Phase::Finished { record.epoch } else { Epoch(u64::MAX) };
    let history = slot.map(|slot| slot.history.as_slice()).unwrap_or_default();
    let owners = history.iter().filter(|span| (record.admit_epoch..=last).contains(&span.epoch));
    owners.map(OwnerView::from).collect()
}

/// The word for a phase.
pub(super) const fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Inviting => "inviting",
        Phase::Answered => "answered",
        Phase::Confirmed => "confirmed",
        Phase::Finished => "finished",
    }
}

pub(super) const fn cancel_reason(cause: CancelCause) -> &'static str {
    match cause {
        CancelCause::Caller => "caller",
        CancelCause::NoAnswer => "no_answer",
        CancelCause::Admin => "admin",
    }
}
