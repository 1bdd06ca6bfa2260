//! Active and recently ended calls.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_model::media::{CdrMedia, MediaState};
use holdline_model::program::{CallStatus, NewCall, Origin};
use holdline_model::{
    CallId, CallRecord, CancelCause, Cdr, CdrId, Dialog, EndReason, Epoch, HangupBy, Millis, Money,
    Name, Phase, Relocation, Side, SlotRecord, TransferKind, limits,
};
use holdline_trace::{CallEnding, TraceVerdict};
use holdline_twiml::twilio::{direction, parse_call_sid};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{LegMediaView, OwnerView};
use crate::endpoint::declare;
use crate::enums::{self, cancel_reason, phase};
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    show_call(id: &str) -> CallDetailView: GET "/v1/calls/{id}", SUPPORT, OwnTenant, Read;
    hang_up_call(id: &str) -> (): DELETE "/v1/calls/{id}", OPERATOR, OwnTenant, Change;
    list_calls() ?CallsQuery -> PageView<CallView>: GET "/v1/calls", SUPPORT, OwnTenant, Read;
}

/// The summary of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallView {
    /// The call's id.
    pub id: String,
    /// `inviting`, `answered`, `confirmed` or `finished`.
    #[schema(value_type = enums::CallPhase)]
    pub state: String,
    /// The call's slot.
    pub slot: u16,
    /// The node that owns the call; `null` if its slot is unknown to the responding node.
    pub owner: Option<u64>,
    /// The call's tenant.
    pub tenant: String,
    /// The inbound trunk.
    pub trunk_in: String,
    /// The outbound trunk that is being tried, or that answered.
    pub trunk_out: Option<String>,
    /// The caller's URI.
    pub from: String,
    /// The called URI.
    pub to: String,
    /// When the INVITE was admitted.
    pub started_at: Timestamp,
    /// When the call was answered.
    pub answered_at: Option<Timestamp>,
    /// When the call ended.
    pub ended_at: Option<Timestamp>,
    /// `queued`, `ringing` or `in-progress`; once ended `completed`, `busy`, `failed`, `no-answer` or
    /// `canceled`.
    #[schema(value_type = enums::CallStatusName)]
    pub status: String,
    /// `outbound-api` if the API placed the call, otherwise `inbound`.
    #[schema(value_type = enums::CallDirection)]
    pub direction: String,
    /// The caller as applications and events see it; in a call that the API placed, `from` as given.
    pub calling_party: String,
    /// The called party in the same form.
    pub called_party: String,
    /// Whether the API or a party has put the call on hold.
    pub held: bool,
    /// The configured application that runs the call; `null` if there is none.
    pub application: Option<String>,
    /// The metadata with which the API placed the call.
    pub metadata: BTreeMap<String, String>,
    /// The time from answer to end, rounded up; `null` while the call is active.
    pub duration_s: Option<u64>,
    /// The sum of the call's CDRs that are billed to the token's tenant, or else to the tenant that
    /// controls the call; `null` while the call is active, and if none of them has a price.
    #[schema(format = "decimal")]
    pub price: Option<String>,
    /// The currency of `price`, such as `EUR`.
    pub currency: Option<String>,
}

/// The details of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallDetailView {
    /// The summary.
    #[serde(flatten)]
    pub call: CallView,
    /// The position in the application's verbs; `null` if there are none, or the call has ended.
    pub script: Option<String>,
    /// The party that a `Dial`, a transfer or a forward has connected at the caller's end; `null` if
    /// there is none, or only the CDR remains.
    pub caller_party: Option<String>,
    /// The same for the callee's end.
    pub callee_party: Option<String>,
    /// The new party and the outcome, such as `to +4930555103: failed`, if the party that was dialed
    /// last is that of a transfer.
    pub last_transfer: Option<String>,
    /// The last committed step; `null` if only the CDR remains.
    pub step: Option<u32>,
    /// The slot's epoch when that step was committed; `null` if only the CDR remains.
    pub epoch: Option<u64>,
    /// Every owner of the call, oldest first.
    pub owners: Vec<OwnerView>,
    /// Whether the call had to leave a lost SIP address, and the worse state of its two legs.
    #[schema(value_type = enums::RelocationState)]
    pub relocation: String,
    /// The configuration version that routed the call.
    pub config_version: Option<u64>,
    /// The route's name or prefix; `null` if no route was used.
    pub route: Option<String>,
    /// The STIR/SHAKEN results; `null` if the call was neither verified nor signed.
    pub stir: Option<super::StirView>,
    /// `direct`, or `relayed` if the media passes through Holdline.
    pub media: String,
    /// The caller's leg.
    pub caller: LegView,
    /// The callee's leg.
    pub callee: LegView,
    /// The targets, in the order in which they are tried.
    pub targets: Vec<TargetView>,
    /// The status of the last provisional response.
    pub early_status: Option<u16>,
    /// Why the unanswered call is being canceled: `caller`, `no_answer` or `admin`.
    #[schema(value_type = Option<enums::CancelReason>)]
    pub cancel_reason: Option<String>,
    /// When the call is canceled if it is still unanswered; `null` if only the CDR remains.
    pub answer_deadline: Option<Timestamp>,
    /// When the call reaches its maximum duration; `null` if it has none.
    pub end_deadline: Option<Timestamp>,
    /// How the call ended; `null` while it is active.
    pub end: Option<CallEndView>,
}

/// One leg of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LegView {
    /// The leg's trunk; `null` if this end has no party, or only the CDR remains.
    pub trunk: Option<String>,
    /// The leg's Call-ID.
    pub call_id: String,
    /// The peer's address.
    #[schema(value_type = Option<String>)]
    pub peer: Option<SocketAddr>,
    /// The leg's current local address; `null` if only the CDR remains.
    #[schema(value_type = Option<String>)]
    pub local: Option<SocketAddr>,
    /// Whether the leg had to leave a lost SIP address; `null` if only the CDR remains.
    #[schema(value_type = Option<enums::RelocationState>)]
    pub relocation: Option<String>,
    /// The dialog; `null` until the call is answered.
    pub dialog: Option<DialogView>,
    /// The relay's side of the leg; `null` if its media is not relayed.
    pub media: Option<LegMediaView>,
}

/// Holdline's state for a dialog (RFC 3261, section 12).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DialogView {
    /// The local URI and tag.
    pub local: String,
    /// The remote URI and tag.
    pub remote: String,
    /// The CSeq number of the last request sent.
    pub local_cseq: u32,
    /// The CSeq number of the last request received.
    pub remote_cseq: u32,
    /// The peer's Contact.
    pub remote_target: String,
    /// The route set.
    pub route_set: Vec<String>,
}

/// A destination that the call may be sent to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetView {
    /// The outbound trunk.
    pub trunk: String,
    /// The address that the INVITE is sent to.
    #[schema(value_type = String)]
    pub address: SocketAddr,
    /// The Request-URI.
    pub uri: String,
    /// Whether this target is being tried, or answered the call.
    pub current: bool,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallEndView {
    /// When the call ended.
    pub at: Timestamp,
    /// `caller`, `callee`, `admin`, `timer` or `switch`.
    #[schema(value_type = enums::HangupSide)]
    pub hangup_by: String,
    /// The SIP status that best describes the end.
    pub status: u16,
    /// Why the call ended (docs/reference/cdr.md).
    #[schema(value_type = enums::EndReason)]
    pub end_reason: EndReason,
    /// The end reason in words and with its details, or the callee's reason phrase.
    pub cause: String,
    /// Who is responsible, what happened and what to do.
    pub verdict: TraceVerdict,
    /// The id of the CDR.
    pub cdr: String,
    /// When the call's tombstone expires, after which only the CDR remains.
    pub expires_at: Timestamp,
}

impl CallView {
    /// Returns the summary of a call. `slot` supplies its owner.
    #[must_use]
    pub fn new(record: &CallRecord, slot: Option<&SlotRecord>) -> Self {
        let admission = &record.admission;
        let date = |at| time::format(admission.utc_offset.to_utc(at));
        let program = record.program.as_deref();
        let talk_ms = |end: Millis| record.answer.as_ref().map_or(0, |it| end.since(it.at));
        Self {
            id: record.call.to_string(),
            state: phase(record.phase).to_owned(),
            slot: record.call.slot.0,
            owner: slot.map(|slot| slot.owner.0),
            tenant: admission.tenant.to_string(),
            trunk_in: admission.trunk.to_string(),
            trunk_out: record.trunk(Side::Callee).map(ToString::to_string),
            from: admission.from.clone(),
            to: admission.to.clone(),
            started_at: date(admission.at),
            answered_at: record.answer.as_ref().map(|answer| date(answer.at)),
            ended_at: record.end.as_ref().map(|end| date(end.at)),
            status: status(record).as_str().to_owned(),
            direction: direction(program.map_or(Origin::Inbound, |it| it.origin)).to_owned(),
            calling_party: program.map_or(number_of(&admission.from), |it| &it.from).to_owned(),
            called_party: program.map_or(number_of(&admission.to), |it| &it.to).to_owned(),
            held: record.end.is_none() && record.is_held(),
            application: program.and_then(|it| it.script.application()).map(ToString::to_string),
            metadata: program.map(|it| it.metadata.clone()).unwrap_or_default(),
            duration_s: record.end.as_ref().map(|end| talk_ms(end.at).div_ceil(1_000)),
            price: None,
            currency: None,
        }
    }

    /// Returns whether the API placed the call.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.direction == direction(Origin::Api)
    }

    /// Returns where the call came from: `api`, or its inbound trunk.
    #[must_use]
    pub fn origin(&self) -> &str {
        if self.is_placed() { "api" } else { &self.trunk_in }
    }

    /// Returns `from` and `to` for display. The URIs of a call that the API placed have a node's host.
    #[must_use]
    pub fn addresses(&self) -> [&str; 2] {
        match self.is_placed() {
            true => [&self.calling_party, &self.called_party],
            false => [&self.from, &self.to],
        }
    }

    /// Returns the status with the duration and price, such as `completed after 61 s, price 0.02 EUR`.
    #[must_use]
    pub fn outcome(&self) -> String {
        let talked = self.duration_s.filter(|_| self.answered_at.is_some());
        let currency = self.currency.as_ref().map(|it| format!(" {it}")).unwrap_or_default();
        let after = talked.map(|seconds| format!(" after {seconds} s")).unwrap_or_default();
        let price = self.price.as_ref().map(|it| format!(", price {it}{currency}"));
        format!("{}{after}{}", self.status, price.unwrap_or_default())
    }

    /// Adds what the CDRs of an ended call show: its status, and the price that `payer` pays.
    pub fn settle(&mut self, cdrs: &[Cdr], payer: &Name) {
        if let Some(own) = cdrs.iter().find(|cdr| cdr.details.kind.is_none()) {
            CallStatus::of_cdr(own).as_str().clone_into(&mut self.status);
        }
        let billed = || cdrs.iter().filter(|cdr| cdr.tenant == *payer);
        let price: Option<Money> = billed().filter_map(|it| it.rating.price).reduce(|a, b| a + b);
        self.price = price.map(|it| it.to_string());
        self.currency =
            price.and_then(|_| billed().find_map(Cdr::currency)).map(|it| it.to_string());
    }
}

/// Returns the status of a call. That of a tombstone is inferred, and its CDR has the exact one.
fn status(record: &CallRecord) -> CallStatus {
    let cause = record.end.as_ref().map(|end| end.cause.status);
    CallStatus::of_active(record).unwrap_or(match (cause, record.cancel) {
        _ if record.answer.is_some() => CallStatus::Completed,
        (_, Some(CancelCause::NoAnswer)) => CallStatus::NoAnswer,
        (Some(486 | 600 | 603), _) => CallStatus::Busy,
        (Some(487), _) | (_, Some(CancelCause::Caller)) => CallStatus::Canceled,
        _ => CallStatus::Failed,
    })
}

/// Returns whether a call with this status has not ended.
#[must_use]
pub const fn is_active_status(status: CallStatus) -> bool {
    matches!(status, CallStatus::Queued | CallStatus::Ringing | CallStatus::InProgress)
}

impl CallDetailView {
    /// Returns the party that is now at the caller's end and at the callee's end, where there is one.
    #[must_use]
    pub fn parties(&self) -> [Option<&str>; 2] {
        let [from, to] = self.call.addresses();
        let caller = self.caller_party.as_deref().or((!self.call.is_placed()).then_some(from));
        [caller, self.callee_party.as_deref().or(Some(to))]
    }

    /// Returns the details of a call of which only the request that has placed it is known.
    #[must_use]
    pub fn queued(call: CallId, request: &NewCall, at: Millis) -> Self {
        let (from, to) = (request.from.to_string(), request.to.to_string());
        let call = CallView {
            id: call.to_string(),
            state: phase(Phase::Inviting).to_owned(),
            slot: call.slot.0,
            owner: None,
            tenant: request.tenant.to_string(),
            trunk_in: String::new(),
            trunk_out: None,
            from: from.clone(),
            to: to.clone(),
            started_at: time::format(at),
            answered_at: None,
            ended_at: None,
            status: CallStatus::Queued.as_str().to_owned(),
            direction: direction(Origin::Api).to_owned(),
            calling_party: from,
            called_party: to,
            held: false,
            application: None,
            metadata: request.metadata.clone(),
            duration_s: None,
            price: None,
            currency: None,
        };
        Self::of_summary(call)
    }

    fn of_summary(call: CallView) -> Self {
        Self {
            call,
            script: None,
            caller_party: None,
            callee_party: None,
            last_transfer: None,
            step: None,
            epoch: None,
            owners: Vec::new(),
            relocation: Relocation::None.as_str().to_owned(),
            config_version: None,
            route: None,
            stir: None,
            media: media_path(false),
            caller: LegView::default(),
            callee: LegView::default(),
            targets: Vec::new(),
            early_status: None,
            cancel_reason: None,
            answer_deadline: None,
            end_deadline: None,
            end: None,
        }
    }

    /// Adds the final quality of a call that has ended.
    #[must_use]
    pub fn with_quality(mut self, media: Option<&CdrMedia>) -> Self {
        if let Some(media) = media {
            self.caller.media.get_or_insert_default().quality = Some(media.caller.into());
            self.callee.media.get_or_insert_default().quality = Some(media.callee.into());
        }
        self
    }

    /// Returns the details of a call. `slot` supplies its owners.
    #[must_use]
    pub fn new(record: &CallRecord, slot: Option<&SlotRecord>, learned: &MediaState) -> Self {
        let answer = record.answer.as_deref();
        let program = record.program.as_deref().filter(|_| record.end.is_none());
        let utc = |at| record.admission.utc_offset.to_utc(at);
        let decision = record.terms().map(|terms| &terms.decision);
        let party = |side| {
            let party = record.charged_party(record.end_leg(side)?)?;
            Some(number_of(&party.charge.to).to_owned())
        };
        Self {
            call: CallView::new(record, slot),
            script: program.map(|it| it.script.describe()),
            caller_party: party(Side::Caller),
            callee_party: party(Side::Callee),
            last_transfer: last_transfer(record),
            step: Some(record.step.0),
            epoch: Some(record.epoch.0),
            owners: owners(record, slot),
            relocation: record.relocation().as_str().to_owned(),
            config_version: decision.map(|it| it.version),
            route: decision.and_then(|it| it.route.as_deref()).map(str::to_owned),
            stir: decision.and_then(|it| super::StirView::new(record.call, it)),
            media: media_path(record.media.is_some()),
            caller: LegView::new(record, Side::Caller, learned),
            callee: LegView::new(record, Side::Callee, learned),
            targets: targets(record),
            early_status: record.legs.iter().rev().find_map(|leg| Some(leg.early.as_ref()?.status)),
            cancel_reason: record.cancel.map(|cause| cancel_reason(cause).to_owned()),
            answer_deadline: Some(time::format(utc(record.answer_by))),
            end_deadline: answer.and_then(|answer| answer.end_by).map(utc).map(time::format),
            end: record
                .end
                .as_ref()
                .zip(CallEnding::of(record))
                .map(|(end, ending)| CallEndView::new(utc(end.at), end.by, &ending, end.cdr)),
        }
    }
}

impl From<&Cdr> for CallDetailView {
    fn from(cdr: &Cdr) -> Self {
        let leg = |call_id: &str| LegView { call_id: call_id.to_owned(), ..LegView::default() };
        let program = cdr.details.program.as_deref();
        let call = CallView {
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
            status: CallStatus::of_cdr(cdr).as_str().to_owned(),
            direction: direction(program.map_or(Origin::Inbound, |it| it.origin)).to_owned(),
            calling_party: program.map_or(number_of(&cdr.from), |it| &it.from).to_owned(),
            called_party: program.map_or(number_of(&cdr.to), |it| &it.to).to_owned(),
            held: false,
            application: program.and_then(|it| it.application.as_deref()).map(str::to_owned),
            metadata: program.map(|it| it.metadata.clone()).unwrap_or_default(),
            duration_s: Some(cdr.duration_ms.div_ceil(1_000)),
            price: None,
            currency: None,
        };
        Self {
            config_version: cdr.decision.as_ref().map(|it| it.version),
            route: cdr.decision.as_ref().and_then(|it| it.route.as_deref()).map(str::to_owned),
            owners: cdr.owners.iter().map(OwnerView::from).collect(),
            relocation: cdr.relocation.as_str().to_owned(),
            stir: cdr.decision.as_ref().and_then(|it| super::StirView::new(cdr.call, it)),
            media: media_path(cdr.details.media.is_some()),
            caller: leg(&cdr.caller_call_id),
            callee: leg(&cdr.callee_call_id),
            end: Some(CallEndView::new(
                cdr.ended_at,
                cdr.hangup_by,
                &CallEnding::from(cdr),
                cdr.id,
            )),
            ..Self::of_summary(call)
        }
        .with_quality(cdr.details.media.as_deref())
    }
}

fn last_transfer(record: &CallRecord) -> Option<String> {
    let party = record.charged().last().filter(|it| it.charge.kind == TransferKind::Transfer)?;
    let is_connected = Side::BOTH.into_iter().any(|side| record.end_leg(side) == Some(party.leg()));
    let outcome = match (party.is_active, party.answer) {
        (_, Some(_)) if is_connected => "completed",
        (true, _) => "in progress",
        (false, Some(_)) => "answered, but no longer in the call",
        (false, None) => "failed",
    };
    Some(format!("to {}: {outcome}", number_of(&party.charge.to)))
}

fn media_path(is_relayed: bool) -> String {
    if is_relayed { "relayed" } else { "direct" }.to_owned()
}

impl CallEndView {
    /// Returns whether the call ended because its application failed, or its script connected no party.
    #[must_use]
    pub fn is_script_failure(&self) -> bool {
        matches!(
            self.end_reason,
            EndReason::ApplicationFailed | EndReason::NotConnected | EndReason::NotDialed
        )
    }

    fn new(at: Millis, by: HangupBy, ending: &CallEnding, cdr: CdrId) -> Self {
        Self {
            at: time::format(at),
            hangup_by: by.as_str().to_owned(),
            status: ending.cause.status,
            end_reason: ending.cause.reason,
            cause: ending.cause.text.to_string(),
            verdict: TraceVerdict::new(ending),
            cdr: cdr.to_string(),
            expires_at: time::format(at.plus_ms(limits::TOMBSTONE_MS)),
        }
    }
}

impl LegView {
    fn new(record: &CallRecord, side: Side, learned: &MediaState) -> Self {
        let leg = record.end_leg(side);
        let dialog = leg.and_then(|leg| record.dialog(leg));
        let first = leg.map(|leg| record.target(leg).map_or(record.admission.flow, |it| it.flow));
        let flow = dialog.map(|it| it.flow).or(first);
        let relocation = leg.map(|leg| record.relocation_of(leg)).unwrap_or_default();
        Self {
            trunk: record.trunk(side).map(ToString::to_string),
            call_id: record.call_id(side),
            peer: flow.map(|flow| flow.peer),
            local: Some(flow.unwrap_or(record.admission.flow).local),
            relocation: Some(relocation.as_str().to_owned()),
            dialog: dialog.map(DialogView::from),
            media: leg.and_then(|leg| LegMediaView::new(record, leg, learned)),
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
            address: target.flow.peer,
            uri: target.uri.clone(),
            current: match record.phase {
                Phase::Inviting => record.round().contains(&index),
                Phase::Answered | Phase::Confirmed | Phase::Finished => index == record.attempt,
            },
        })
        .collect()
}

/// Returns whether a text is a Twilio Call SID, which is accepted in place of a call's id.
#[must_use]
pub fn is_call_sid(text: &str) -> bool {
    parse_call_sid(text).is_some()
}

/// Returns the user part of a SIP URI, or the host if there is none.
#[must_use]
pub fn number_of(uri: &str) -> &str {
    let rest = uri.split_once(':').map_or(uri, |(_, rest)| rest);
    rest.split(['@', ';', '?']).next().unwrap_or(rest)
}

/// Returns a relocation state as a suffix for display, such as ` (moved)`. It is empty for `none`.
#[must_use]
pub fn relocation_note(state: &str) -> String {
    match state {
        "" | "none" => String::new(),
        "moved" => " (moved)".to_owned(),
        "pending" => " (move pending)".to_owned(),
        failure => format!(" (not moved: {failure})"),
    }
}

/// Returns the slot's owners from the call's admission to its end.
fn owners(record: &CallRecord, slot: Option<&SlotRecord>) -> Vec<OwnerView> {
    let last = if record.phase == Phase::Finished { record.epoch } else { Epoch(u64::MAX) };
    let history = slot.map(|slot| slot.history.as_slice()).unwrap_or_default();
    let owners = history.iter().filter(|span| (record.admit_epoch..=last).contains(&span.epoch));
    owners.map(OwnerView::from).collect()
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CallsQuery {
    /// Only calls in this state; `active` is all except `finished`, which are listed for 32 s
    #[serde(default)]
    #[param(inline)]
    pub state: CallState,
    /// Only calls with this status; a final status selects among the `finished` calls
    #[param(inline, value_type = Option<enums::CallStatusName>)]
    pub status: Option<String>,
    /// Only calls from or to this trunk
    pub trunk: Option<String>,
    /// Only this tenant's calls
    pub tenant: Option<String>,
    /// Only calls from or to this number; a trailing * matches a prefix
    pub number: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Only the call with this Call-ID on either leg
    pub call_id: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    pub cursor: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "active")]
pub enum CallState {
    #[default]
    Active,
    Inviting,
    Answered,
    Confirmed,
    Finished,
    Any,
}
