//! Active and recently ended calls.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::media::{CdrMedia, MediaState};
use holdline_model::program::{CallStatus, NewCall, Origin};
use holdline_model::{
    CallId, CallRecord, CancelCause, Cdr, CdrId, Currency, Dialog, EndReason, Epoch, HangupBy,
    Millis, Money, Name, Phase, Side, SlotRecord, TransferKind, limits,
};
use holdline_trace::{CallEnding, TraceVerdict};
use holdline_twiml::twilio::parse_call_sid;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{CALL_ID, LegMediaView, MediaStreamView, OwnerView, StirView};
use crate::enums::{CallDirection, HangupSide, RelocationState};
use crate::operation::status;
use crate::page::PageView;
use crate::route::Reply;
use crate::table::{Cell, ToCell as _};
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

endpoints! {
    handler: CallApi,
    tag: "calls",

    /// List calls, ordered by id
    fn list_calls(query: CallsQuery) -> PageView<CallView> {
        route: GET "/v1/calls",
        roles: SUPPORT,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page, which may be short although `next` is set")],
        command: "call list",
    }

    /// Show a call's status, legs, owners and price; 32 s after it ends, only the data in its CDRs remains
    fn show_call(#[path(CALL_ID)] id: CallId) -> CallDetailView {
        route: GET "/v1/calls/{id}",
        roles: SUPPORT,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The call")],
        problems: [NotFound],
    }

    /// Hang up both legs of a call; its CDR records `admin` in `hangup_by`
    fn hang_up_call(#[path(CALL_ID)] id: CallId) -> Reply<()> {
        route: DELETE "/v1/calls/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        responses: [
            status(202, "The call's owner has accepted the request"),
            status(204, "The call had already ended"),
        ],
        problems: [NotFound],
    }
}

/// The summary of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CallView {
    #[view(tenant, column = "ID")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CallId)]
    pub id: CallId,
    #[view(tenant, column = "State", cell = Self::state_or_held)]
    pub state: CallPhase,
    #[view(tenant)]
    pub slot: u16,
    /// The node that owns the call; `null` if its slot is unknown to the responding node.
    #[view(tenant, column = "Node")]
    pub owner: Option<u64>,
    #[view(tenant)]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The caller's URI.
    #[view(tenant, column = "From", cell = Self::calling_number)]
    pub from: String,
    /// The called URI.
    #[view(tenant, column = "To", cell = Self::called_number)]
    pub to: String,
    #[view(tenant(own_trunk), column = "Trunks", cell = Self::trunks)]
    #[schema(value_type = schema::Name)]
    pub trunk_in: Name,
    /// The outbound trunk that is being tried, or that answered.
    #[view(tenant(own_trunk))]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk_out: Option<Name>,
    /// When the INVITE was admitted.
    #[view(tenant, column = "Started")]
    pub started_at: Timestamp,
    #[view(tenant)]
    pub answered_at: Option<Timestamp>,
    #[view(tenant)]
    pub ended_at: Option<Timestamp>,
    /// `queued`, `ringing` or `in-progress`; once ended `completed`, `busy`, `failed`, `no-answer` or
    /// `canceled`.
    #[view(tenant)]
    pub status: CallStatusName,
    /// `outbound-api` if the API placed the call, otherwise `inbound`.
    #[view(tenant)]
    pub direction: CallDirection,
    /// The caller as applications and events see it; in a call that the API placed, `from` as given.
    #[view(tenant)]
    pub calling_party: String,
    /// The called party in the same form.
    #[view(tenant)]
    pub called_party: String,
    /// Whether the API or a party has put the call on hold.
    #[view(tenant)]
    pub held: bool,
    /// The configured application that runs the call; `null` if there is none.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub application: Option<Name>,
    /// The metadata with which the API placed the call.
    #[view(tenant)]
    pub metadata: BTreeMap<String, String>,
    /// The time from answer to end, rounded up; `null` while the call is active.
    #[view(tenant)]
    pub duration_s: Option<u64>,
    /// The sum of the call's CDRs that are billed to the token's tenant, or else to the tenant that
    /// controls the call; `null` while the call is active, and if none of them has a price.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Money>)]
    pub price: Option<Money>,
    /// The currency of `price`, such as `EUR`.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
}

/// The details of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CallDetailView {
    #[view(tenant)]
    #[serde(flatten)]
    pub call: CallView,
    /// The position in the application's verbs; `null` if there are none, or the call has ended.
    #[view(tenant)]
    pub script: Option<String>,
    /// The media streams that the application has started and not stopped.
    #[view(tenant)]
    pub streams: Vec<MediaStreamView>,
    /// The party that a `Dial`, a transfer or a forward has connected at the caller's end; `null` if
    /// there is none, or only the CDR remains.
    #[view(tenant)]
    pub caller_party: Option<String>,
    /// The same for the callee's end.
    #[view(tenant)]
    pub callee_party: Option<String>,
    /// The new party and the outcome, such as `to +4930555103: failed`, if the party that was dialed
    /// last is that of a transfer.
    #[view(tenant)]
    pub last_transfer: Option<String>,
    /// The last committed step; `null` if only the CDR remains.
    #[view(tenant)]
    pub step: Option<u32>,
    /// The slot's epoch when that step was committed; `null` if only the CDR remains.
    #[view(tenant)]
    pub epoch: Option<u64>,
    /// Every owner of the call, oldest first.
    #[view(tenant)]
    pub owners: Vec<OwnerView>,
    /// Whether the call had to leave a lost SIP address, and the worse state of its two legs.
    #[view(tenant)]
    pub relocation: RelocationState,
    /// The configuration version that routed the call.
    pub config_version: Option<u64>,
    /// The route's name or prefix; `null` if no route was used.
    pub route: Option<String>,
    /// The STIR/SHAKEN results; `null` if the call was neither verified nor signed.
    #[view(tenant)]
    pub stir: Option<StirView>,
    /// `direct`, or `relayed` if the media passes through Holdline.
    #[view(tenant)]
    pub media: MediaPath,
    #[view(tenant)]
    pub caller: LegView,
    pub callee: LegView,
    /// The targets, in the order in which they are tried.
    pub targets: Vec<TargetView>,
    /// The status of the last provisional response.
    #[view(tenant)]
    pub early_status: Option<u16>,
    /// Why the unanswered call is being canceled: `caller`, `no_answer` or `admin`.
    #[view(tenant)]
    pub cancel_reason: Option<CancelReason>,
    /// When the call is canceled if it is still unanswered; `null` if only the CDR remains.
    #[view(tenant)]
    pub answer_deadline: Option<Timestamp>,
    /// When the call reaches its maximum duration; `null` if it has none.
    #[view(tenant)]
    pub end_deadline: Option<Timestamp>,
    /// How the call ended; `null` while it is active.
    #[view(tenant)]
    pub end: Option<CallEndView>,
}

/// One leg of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct LegView {
    /// The leg's trunk; `null` if this end has no party, or only the CDR remains.
    #[view(tenant(own_trunk))]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk: Option<Name>,
    #[view(tenant)]
    pub call_id: String,
    /// The peer's address.
    #[view(tenant)]
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub peer: Option<SocketAddr>,
    /// The leg's current local address; `null` if only the CDR remains.
    #[view(tenant)]
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub local: Option<SocketAddr>,
    /// Whether the leg had to leave a lost SIP address; `null` if only the CDR remains.
    #[view(tenant)]
    pub relocation: Option<RelocationState>,
    /// The dialog; `null` until the call is answered.
    #[view(tenant)]
    pub dialog: Option<DialogView>,
    /// The relay's side of the leg; `null` if its media is not relayed.
    #[view(tenant)]
    pub media: Option<LegMediaView>,
}

/// Holdline's state for a dialog (RFC 3261, section 12).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct DialogView {
    /// The local URI and tag.
    #[view(tenant)]
    pub local: String,
    /// The remote URI and tag.
    #[view(tenant)]
    pub remote: String,
    /// The CSeq number of the last request sent.
    #[view(tenant)]
    pub local_cseq: u32,
    /// The CSeq number of the last request received.
    #[view(tenant)]
    pub remote_cseq: u32,
    /// The peer's Contact.
    #[view(tenant)]
    pub remote_target: String,
    #[view(tenant)]
    pub route_set: Vec<String>,
}

/// A destination that the call may be sent to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetView {
    /// The outbound trunk.
    #[schema(value_type = schema::Name)]
    pub trunk: Name,
    /// The address that the INVITE is sent to.
    #[schema(value_type = schema::SocketAddr)]
    pub address: SocketAddr,
    /// The Request-URI.
    pub uri: String,
    /// Whether this target is being tried, or answered the call.
    pub current: bool,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CallEndView {
    #[view(tenant)]
    pub at: Timestamp,
    #[view(tenant)]
    pub hangup_by: HangupSide,
    /// The SIP status that best describes the end.
    #[view(tenant)]
    pub status: u16,
    /// Why the call ended (docs/reference/cdr.md).
    #[view(tenant)]
    #[schema(value_type = schema::EndReason)]
    pub end_reason: EndReason,
    /// The end reason in words and with its details, or the callee's reason phrase.
    #[view(tenant)]
    pub cause: String,
    /// Who is responsible, what happened and what to do.
    #[view(tenant)]
    pub verdict: TraceVerdict,
    /// The id of the CDR.
    #[view(tenant)]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CdrId)]
    pub cdr: CdrId,
    /// When the call's tombstone expires, after which only the CDR remains.
    #[view(tenant)]
    pub expires_at: Timestamp,
}

/// How far the setup of a call has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Phase)]
pub enum CallPhase {
    Inviting,
    Answered,
    Confirmed,
    Finished,
}

/// The status of a call, as applications and events see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = CallStatus)]
pub enum CallStatusName {
    Queued,
    Ringing,
    #[serde(rename = "in-progress")]
    InProgress,
    Completed,
    Busy,
    Failed,
    #[serde(rename = "no-answer")]
    NoAnswer,
    Canceled,
}

/// Why an unanswered call is being canceled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = CancelCause)]
pub enum CancelReason {
    Caller,
    NoAnswer,
    Admin,
    Replaced,
    AddressLost,
    Redirected,
}

/// Whether the media of a call passes through Holdline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum MediaPath {
    Direct,
    Relayed,
}

impl CallStatusName {
    /// Returns whether a call with this status has not ended.
    #[must_use]
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Queued | Self::Ringing | Self::InProgress)
    }
}

impl CallView {
    /// Returns the summary of a call. `slot` supplies its owner.
    #[must_use]
    pub fn new(record: &CallRecord, slot: Option<&SlotRecord>) -> Self {
        let admission = &record.admission;
        let date = |at| time::format(admission.utc_offset.to_utc(at));
        let program = record.program.as_deref();
        let talk_ms = |end: Millis| record.answer.as_ref().map_or(0, |answer| end.since(answer.at));
        let calling_party = program.map_or(number_of(&admission.from), |program| &program.from);
        let called_party = program.map_or(number_of(&admission.to), |program| &program.to);
        Self {
            id: record.call,
            state: record.phase.into(),
            slot: record.call.slot.0,
            owner: slot.map(|slot| slot.owner.0),
            tenant: record.tenant().clone(),
            from: admission.from.clone(),
            to: admission.to.clone(),
            trunk_in: admission.trunk.clone(),
            trunk_out: record.trunk(Side::Callee).cloned(),
            started_at: date(admission.at),
            answered_at: record.answer.as_ref().map(|answer| date(answer.at)),
            ended_at: record.end.as_ref().map(|end| date(end.at)),
            status: status_of(record).into(),
            direction: program.map_or(Origin::Inbound, |program| program.origin).into(),
            calling_party: calling_party.to_owned(),
            called_party: called_party.to_owned(),
            held: record.end.is_none() && record.is_held(),
            application: program.and_then(|program| program.script.application()).cloned(),
            metadata: program.map(|program| program.metadata.clone()).unwrap_or_default(),
            duration_s: record.end.as_ref().map(|end| talk_ms(end.at).div_ceil(1_000)),
            price: None,
            currency: None,
        }
    }

    /// Returns whether the API placed the call.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.direction == CallDirection::OutboundApi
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

    /// Returns the state for display, which is `held` while the call is on hold.
    #[must_use]
    pub const fn state_or_held(&self) -> &'static str {
        if self.held { "held" } else { self.state.as_str() }
    }

    /// Returns the status with the duration and price, such as `completed after 61 s, price 0.02 EUR`.
    #[must_use]
    pub fn outcome(&self) -> String {
        let talked = self.duration_s.filter(|_| self.answered_at.is_some());
        let after = talked.map(|seconds| format!(" after {seconds} s")).unwrap_or_default();
        let price =
            self.price.map(|price| format!(", price {}", Cell::Money(price, self.currency)));
        format!("{}{after}{}", self.status, price.unwrap_or_default())
    }

    /// Returns the outcome with what is special, such as `in-progress, placed by the API, on hold`.
    #[must_use]
    pub fn summary(&self) -> String {
        let hold = if self.held { ", on hold" } else { "" };
        // Every call that arrives as an INVITE is `inbound`, even one that a customer makes.
        let origin =
            if self.direction == CallDirection::OutboundApi { ", placed by the API" } else { "" };
        format!("{}{origin}{hold}", self.outcome())
    }

    /// Adds what the CDRs of an ended call show: its status, and the price that `payer` pays.
    pub fn settle(&mut self, cdrs: &[Cdr], payer: &Name) {
        if let Some(own) = cdrs.iter().find(|cdr| cdr.details.kind.is_none()) {
            self.status = CallStatus::of_cdr(own).into();
        }
        let billed = || cdrs.iter().filter(|cdr| cdr.tenant == *payer);
        self.price = billed().filter_map(|cdr| cdr.rating.price).reduce(|sum, price| sum + price);
        self.currency = self.price.and_then(|_| billed().find_map(Cdr::currency));
    }

    fn calling_number(&self) -> &str {
        number_of(&self.from)
    }

    fn called_number(&self) -> &str {
        number_of(&self.to)
    }

    fn trunks(&self) -> String {
        format!("{}>{}", self.origin(), self.trunk_out.to_cell())
    }
}

impl From<&Cdr> for CallView {
    fn from(cdr: &Cdr) -> Self {
        let program = cdr.details.program.as_deref();
        let calling_party = program.map_or(number_of(&cdr.from), |program| &program.from);
        let called_party = program.map_or(number_of(&cdr.to), |program| &program.to);
        Self {
            id: cdr.call,
            state: CallPhase::Finished,
            slot: cdr.call.slot.0,
            owner: cdr.owners.last().map(|owner| owner.node.0),
            tenant: cdr.tenant.clone(),
            from: cdr.from.clone(),
            to: cdr.to.clone(),
            trunk_in: cdr.trunk_in.clone(),
            trunk_out: cdr.trunk_out.clone(),
            started_at: time::format(cdr.started_at),
            answered_at: cdr.answered_at.map(time::format),
            ended_at: Some(time::format(cdr.ended_at)),
            status: CallStatus::of_cdr(cdr).into(),
            direction: program.map_or(Origin::Inbound, |program| program.origin).into(),
            calling_party: calling_party.to_owned(),
            called_party: called_party.to_owned(),
            held: false,
            application: program.and_then(|program| program.application.clone()),
            metadata: program.map(|program| program.metadata.clone()).unwrap_or_default(),
            duration_s: Some(cdr.duration_ms.div_ceil(1_000)),
            price: None,
            currency: None,
        }
    }
}

/// Returns the status of a call. That of a tombstone is inferred, and its CDR has the exact one.
fn status_of(record: &CallRecord) -> CallStatus {
    let cause = record.end.as_ref().map(|end| end.cause.status);
    CallStatus::of_active(record).unwrap_or(match (cause, record.cancel) {
        _ if record.answer.is_some() => CallStatus::Completed,
        (_, Some(CancelCause::NoAnswer)) => CallStatus::NoAnswer,
        (Some(486 | 600 | 603), _) => CallStatus::Busy,
        (Some(487), _) | (_, Some(CancelCause::Caller)) => CallStatus::Canceled,
        _ => CallStatus::Failed,
    })
}

impl CallDetailView {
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
        let end = record.end.as_ref().zip(CallEnding::of(record));
        Self {
            call: CallView::new(record, slot),
            script: program.map(|program| program.script.describe()),
            streams: record.streams().into_iter().map(MediaStreamView::from).collect(),
            caller_party: party(Side::Caller),
            callee_party: party(Side::Callee),
            last_transfer: last_transfer(record),
            step: Some(record.step.0),
            epoch: Some(record.epoch.0),
            owners: owners(record, slot),
            relocation: record.relocation().into(),
            config_version: decision.map(|decision| decision.version),
            route: decision.and_then(|decision| decision.route.as_deref()).map(str::to_owned),
            stir: decision.and_then(|decision| StirView::new(record.call, decision)),
            media: media_path(record.media.is_some()),
            caller: LegView::new(record, Side::Caller, learned),
            callee: LegView::new(record, Side::Callee, learned),
            targets: targets(record),
            early_status: record.legs.iter().rev().find_map(|leg| Some(leg.early.as_ref()?.status)),
            cancel_reason: record.cancel.map(CancelReason::from),
            answer_deadline: Some(time::format(utc(record.answer_by))),
            end_deadline: answer.and_then(|answer| answer.end_by).map(utc).map(time::format),
            end: end.map(|(end, ending)| CallEndView::new(utc(end.at), end.by, &ending, end.cdr)),
        }
    }

    /// Returns the details of a call of which only the request that has placed it is known.
    #[must_use]
    pub fn queued(call: CallId, request: &NewCall, at: Millis) -> Self {
        let from = request.from.to_string();
        let to = request.to.to_string();
        Self::of_summary(CallView {
            id: call,
            state: CallPhase::Inviting,
            slot: call.slot.0,
            owner: None,
            tenant: request.tenant.clone(),
            from: from.clone(),
            to: to.clone(),
            trunk_in: Name::default(),
            trunk_out: None,
            started_at: time::format(at),
            answered_at: None,
            ended_at: None,
            status: CallStatusName::Queued,
            direction: CallDirection::OutboundApi,
            calling_party: from,
            called_party: to,
            held: false,
            application: None,
            metadata: request.metadata.clone(),
            duration_s: None,
            price: None,
            currency: None,
        })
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

    /// Returns the party that is now at the caller's end and at the callee's end, where there is one.
    #[must_use]
    pub fn parties(&self) -> [Option<&str>; 2] {
        let [from, to] = self.call.addresses();
        let caller = self.caller_party.as_deref().or((!self.call.is_placed()).then_some(from));
        [caller, self.callee_party.as_deref().or(Some(to))]
    }

    fn of_summary(call: CallView) -> Self {
        Self {
            call,
            script: None,
            streams: Vec::new(),
            caller_party: None,
            callee_party: None,
            last_transfer: None,
            step: None,
            epoch: None,
            owners: Vec::new(),
            relocation: RelocationState::None,
            config_version: None,
            route: None,
            stir: None,
            media: MediaPath::Direct,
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
}

impl From<&Cdr> for CallDetailView {
    fn from(cdr: &Cdr) -> Self {
        let leg = |call_id: &str| LegView { call_id: call_id.to_owned(), ..LegView::default() };
        let decision = cdr.decision.as_ref();
        let end = CallEndView::new(cdr.ended_at, cdr.hangup_by, &CallEnding::from(cdr), cdr.id);
        Self {
            config_version: decision.map(|decision| decision.version),
            route: decision.and_then(|decision| decision.route.as_deref()).map(str::to_owned),
            owners: cdr.owners.iter().map(OwnerView::from).collect(),
            relocation: cdr.relocation.into(),
            stir: decision.and_then(|decision| StirView::new(cdr.call, decision)),
            media: media_path(cdr.details.media.is_some()),
            caller: leg(&cdr.caller_call_id),
            callee: leg(&cdr.callee_call_id),
            end: Some(end),
            ..Self::of_summary(CallView::from(cdr))
        }
        .with_quality(cdr.details.media.as_deref())
    }
}

fn last_transfer(record: &CallRecord) -> Option<String> {
    let party =
        record.charged().last().filter(|last| last.charge.kind == TransferKind::Transfer)?;
    let is_connected = Side::BOTH.into_iter().any(|side| record.end_leg(side) == Some(party.leg()));
    let outcome = match (party.is_active, party.answer) {
        (_, Some(_)) if is_connected => "completed",
        (true, _) => "in progress",
        (false, Some(_)) => "answered, but no longer in the call",
        (false, None) => "failed",
    };
    Some(format!("to {}: {outcome}", number_of(&party.charge.to)))
}

const fn media_path(is_relayed: bool) -> MediaPath {
    if is_relayed { MediaPath::Relayed } else { MediaPath::Direct }
}

impl CallEndView {
    fn new(at: Millis, by: HangupBy, ending: &CallEnding, cdr: CdrId) -> Self {
        Self {
            at: time::format(at),
            hangup_by: by.into(),
            status: ending.cause.status,
            end_reason: ending.cause.reason,
            cause: ending.cause.text.to_string(),
            verdict: TraceVerdict::new(ending),
            cdr,
            expires_at: time::format(at.plus_ms(limits::TOMBSTONE_MS)),
        }
    }

    /// Returns whether the call ended because its application failed, or its script connected no party.
    #[must_use]
    pub fn is_script_failure(&self) -> bool {
        matches!(
            self.end_reason,
            EndReason::ApplicationFailed
                | EndReason::NoAudio
                | EndReason::NotConnected
                | EndReason::NotDialed
        )
    }
}

impl LegView {
    fn new(record: &CallRecord, side: Side, learned: &MediaState) -> Self {
        let leg = record.end_leg(side);
        let dialog = leg.and_then(|leg| record.dialog(leg));
        let first =
            leg.map(|leg| record.target(leg).map_or(record.admission.flow, |target| target.flow));
        let flow = dialog.map(|dialog| dialog.flow).or(first);
        let relocation = leg.map(|leg| record.relocation_of(leg)).unwrap_or_default();
        Self {
            trunk: record.trunk(side).cloned(),
            call_id: record.call_id(side),
            peer: flow.map(|flow| flow.peer),
            local: Some(flow.unwrap_or(record.admission.flow).local),
            relocation: Some(relocation.into()),
            dialog: dialog.map(DialogView::from),
            media: leg.and_then(|leg| LegMediaView::new(record, leg, learned)),
        }
    }

    /// Returns the local address for display, such as `192.0.2.11:5060 (moved)`.
    #[must_use]
    pub fn local_summary(&self) -> Option<String> {
        let note = self.relocation.map(RelocationState::note).unwrap_or_default();
        self.local.map(|local| format!("{local}{note}"))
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
            trunk: target.trunk.clone(),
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
    holdline_model::user_of(uri)
}

/// Returns the slot's owners from the call's admission to its end.
fn owners(record: &CallRecord, slot: Option<&SlotRecord>) -> Vec<OwnerView> {
    let last = if record.phase == Phase::Finished { record.epoch } else { Epoch(u64::MAX) };
    let history = slot.map(|slot| slot.history.as_slice()).unwrap_or_default();
    let owners = history.iter().filter(|span| (record.admit_epoch..=last).contains(&span.epoch));
    owners.map(OwnerView::from).collect()
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CallsQuery {
    /// Only calls in this state; `active` is all except `finished`, which are listed for 32 s
    #[view(tenant)]
    #[serde(default)]
    #[param(inline)]
    pub state: CallState,
    /// Only calls with this status; a final status selects among the `finished` calls
    #[view(tenant)]
    #[param(inline, value_type = Option<CallStatusName>)]
    pub status: Option<String>,
    /// Only calls from or to this trunk
    #[view(tenant(own_trunk))]
    pub trunk: Option<String>,
    /// Only this tenant's calls
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only calls from or to this number; a trailing * matches a prefix
    #[view(tenant)]
    pub number: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Only the call with this Call-ID on either leg
    #[view(tenant)]
    pub call_id: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::restrict::{Restrict, TenantFilter};

    fn restricted(mut view: impl Restrict + Serialize) -> Value {
        view.restrict(&TenantFilter { name: "acme".into(), own_trunks: ["pbx".into()].into() });
        json!(view)
    }

    fn call(trunk_in: &str, trunk_out: &str) -> CallView {
        let call = json!({
            "id": "00070000000000000001", "state": "confirmed", "slot": 7, "tenant": "acme",
            "from": "sip:1@pbx", "to": "sip:2@pbx", "trunk_in": trunk_in, "trunk_out": trunk_out,
            "started_at": "2026-11-23T00:00:00.000Z", "status": "in-progress", "direction": "inbound",
            "calling_party": "1", "called_party": "2", "held": false, "metadata": {"order": "A-17"},
        });
        serde_json::from_value(call).unwrap()
    }

    #[test]
    fn a_hidden_field_keeps_its_type() {
        let address: SocketAddr = "192.0.2.9:5060".parse().unwrap();
        let dialog = DialogView {
            local: "<sip:1@pbx>;tag=a".into(),
            remote: "<sip:2@pbx>;tag=b".into(),
            local_cseq: 1,
            remote_cseq: 2,
            remote_target: "sip:2@192.0.2.9".into(),
            route_set: vec!["<sip:192.0.2.8;lr>".into()],
        };
        let leg = LegView {
            trunk: Some("pbx".into()),
            call_id: "secret".into(),
            peer: Some(address),
            dialog: Some(dialog),
            ..LegView::default()
        };
        let target =
            TargetView { trunk: "carrier".into(), address, uri: "x".into(), current: true };
        let detail = CallDetailView {
            config_version: Some(3),
            route: Some("cheap".into()),
            caller: leg.clone(),
            callee: leg,
            targets: vec![target],
            ..CallDetailView::of_summary(call("pbx", "carrier"))
        };
        let mut expected = json!(detail);
        for hidden in ["trunk_out", "config_version", "route"] {
            expected[hidden] = Value::Null;
        }
        expected["targets"] = json!([]);
        expected["callee"] = json!({
            "trunk": null, "call_id": "", "peer": null, "local": null, "relocation": null,
            "dialog": null, "media": null,
        });
        let shown = restricted(detail);
        assert_eq!(shown, expected);
        assert!(serde_json::from_value::<CallDetailView>(shown).is_ok());
    }

    #[test]
    fn a_page_of_calls_names_no_carrier() {
        let page =
            |trunk_in| PageView { items: vec![call(trunk_in, "users")], next: Some("8".into()) };
        assert_eq!(restricted(page("carrier")), json!(page("")));
    }

    #[test]
    fn the_user_part_is_extracted_from_uris() {
        for (uri, number) in
            [("sip:+4969@h:5060", "+4969"), ("tel:+4969;x=y", "+4969"), ("sip:h", "h")]
        {
            assert_eq!(super::number_of(uri), number);
        }
    }
}
