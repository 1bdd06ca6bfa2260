//! Call detail records. The field comments are the source of `docs/reference/cdr.md`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::program::Origin;
use holdline_model::{
    CallId, Cdr, CdrId, Currency, Disposition, EndReason, Money, Name, Price, Pricing,
    RouteDecision, StirResult, TransferKind, TrunkAttempt,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{CdrMediaView, LostCdrsView, OwnerView, number_of};
use crate::endpoint::Raw;
use crate::enums::{CallDirection, HangupSide, RelocationState};
use crate::operation::{ResponseHeader, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::table::{Cell, ToCell as _};
use crate::time::{self, Timestamp};
use crate::{as_text, schema};

endpoints! {
    handler: CdrApi,
    tag: "cdrs",

    /// List CDRs in log order
    fn list_cdrs(query: CdrsQuery) -> Reply<CdrPageView> {
        route: GET "/v1/cdrs",
        roles: RECORDS,
        scope: OwnTenant,
        audit: Read,
        responses: [
            status(200, "A page, which may be short although `next` is set")
                .content(&[("application/x-ndjson", schema::named::<CdrView>)])
                .headers(&[NEXT_CURSOR_HEADER, LOST_HEADER]),
        ],
        problems: [RecordsGone],
        handler_filters: true,
    }

    /// Stream CDRs as JSON Lines or CSV
    ///
    /// CDRs are in log order. To resume, on any node, pass the id of the last complete line as `after`.
    /// An aborted stream lacks HTTP's final chunk.
    fn export_cdrs(query: ExportQuery) -> Reply<Raw> {
        route: GET "/v1/cdrs/export",
        roles: BILLING,
        scope: OwnTenant,
        audit: Read,
        responses: [
            status(200, "The CDRs")
                .content(&[("application/x-ndjson", schema::text), ("text/csv", schema::text)])
                .headers(&[RESTORED_HEADER, LOST_HEADER]),
        ],
        problems: [NotFound, RecordsGone],
        handler_filters: true,
    }

    /// List the interim records of long calls in log order; they are not CDRs
    fn list_interim_records(query: InterimQuery) -> PageView<CdrView> {
        route: GET "/v1/cdrs/interim",
        roles: RECORDS,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page, which may be short although `next` is set")],
    }
}

pub const NEXT_CURSOR_HEADER: ResponseHeader = ResponseHeader {
    name: "holdline-next-cursor",
    description: "The next page's cursor, for NDJSON",
    is_integer: false,
};

/// Several ranges are separated by a comma and a space.
pub const LOST_HEADER: ResponseHeader = ResponseHeader {
    name: "holdline-lost",
    description: "Set only if CDRs in the requested part of the log are lost: their ranges as \
                  `FROM-TO`, which excludes `TO`",
    is_integer: false,
};

pub const RESTORED_HEADER: ResponseHeader = ResponseHeader {
    name: "holdline-restored",
    description: "Set only if the cluster has been restored from a backup since `after`: the log \
                  index at which the ids of the restored cluster start. CDRs that were not in the \
                  backup are lost, and calls that were active in it get a new CDR",
    is_integer: false,
};

// Exports and sinks write the fields in this order, and the PostgreSQL sink derives the types of its
// columns from their schemas. The details are the columns of a list of interim records.
/// The call detail record (CDR) of one ended call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CdrView {
    /// The CDR's id: its position in the replicated log, identical on every node. A restore starts a
    /// new generation of ids. Among several clusters, it is unique together with `call`.
    #[view(tenant, column = "ID")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CdrId)]
    pub id: CdrId,
    /// Holdline's id of the call, as used by `holdline call show` and `holdline call trace`.
    #[view(tenant, detail = "Call")]
    #[serde(with = "as_text")]
    #[schema(value_type = schema::CallId)]
    pub call: CallId,
    /// The tenant that the call is billed to.
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The inbound trunk, or `users` for a call from a user.
    #[view(tenant(own_trunk))]
    #[schema(value_type = schema::Name)]
    pub trunk_in: Name,
    /// The outbound trunk that answered or was tried last; `null` if there was none.
    #[view(tenant(own_trunk))]
    #[schema(value_type = Option<schema::Name>)]
    pub trunk_out: Option<Name>,
    /// The caller's URI.
    #[view(tenant, column = "From", cell = Self::calling_number)]
    pub from: String,
    /// The called URI, with the number as it was routed.
    #[view(tenant, column = "To", cell = Self::called_number)]
    pub to: String,
    /// The Call-ID of the caller's leg. Like a URI, one of more than 256 bytes is shortened, and ends
    /// in `~` and a hash.
    #[view(tenant)]
    pub caller_call_id: String,
    /// The Call-ID of the callee's leg.
    pub callee_call_id: String,
    /// When the INVITE was submitted for admission.
    #[view(tenant)]
    pub started_at: Timestamp,
    /// When the limits admitted the call; equal to `started_at` if no limit applied.
    #[view(tenant)]
    pub admitted_at: Timestamp,
    /// When the call was answered; `null` if it was not.
    #[view(tenant)]
    pub answered_at: Option<Timestamp>,
    /// When the call ended.
    #[view(tenant, column = "Ended")]
    #[view(detail = "At")]
    pub ended_at: Timestamp,
    /// The billable duration, from answer to end; 0 if the call was not answered.
    #[view(tenant, column = "Duration")]
    pub duration_ms: u64,
    /// The outcome of the call.
    #[view(tenant, column = "Disposition")]
    pub disposition: CdrDisposition,
    /// The SIP status that best describes the end; 200 for an answered call that was hung up
    /// normally.
    #[view(tenant)]
    pub status: u16,
    /// Why the call ended. Match on this, and not on `cause`.
    #[view(tenant, column = "End reason")]
    #[schema(value_type = schema::EndReason)]
    pub end_reason: EndReason,
    /// The end reason in words and with its details, or the reason phrase of the callee's final
    /// response.
    #[view(tenant)]
    pub cause: String,
    /// Whether the call may have ended unnoticed during an outage, a takeover or a move. `ended_at` is
    /// then the start of that gap, but the cost runs until `cost_until`.
    #[view(tenant)]
    pub end_estimated: bool,
    /// If the media timeout ended the call: for how long the relay had received no packet. Otherwise
    /// `null`.
    #[view(tenant)]
    pub silent_ms: Option<u64>,
    /// Which party ended the call.
    #[view(tenant)]
    pub hangup_by: HangupSide,
    /// Every node that owned the call, oldest first.
    #[view(tenant, column = "Owners", cell = Self::owner_chain)]
    pub owners: Vec<OwnerView>,
    /// How many times the call changed owner.
    #[view(tenant)]
    pub takeovers: u32,
    /// Whether the call had to leave a lost SIP address, and the worse result of its two legs.
    #[view(tenant)]
    pub relocation: RelocationState,
    /// `call`; `transfer` or `forward` for a party to which Holdline passed a call on; `dial` for a
    /// party that an application dialed; `surplus` for a carrier's answer that was not connected;
    /// `rescue` for a server that was dialed in place of a dead one;
    /// `inbound` for the owner of the dialed number; or `caller` for the caller of a forwarded number.
    /// Such a CDR has the same `call`, and belongs to the party that pays for it.
    #[view(tenant)]
    pub kind: CdrKind,
    /// The URI of the party that last forwarded or transferred the call to `to`; `null` if none did.
    #[view(tenant)]
    pub diverted_by: Option<String>,
    /// The Q.850 cause in the Reason header of the BYE, CANCEL or failure response that ended the
    /// call; `null` if there was none.
    #[view(tenant)]
    pub q850_cause: Option<u8>,
    /// The calling number as sent to `trunk_out`; `null` for a tenant's token.
    pub sent_caller: Option<String>,
    /// The called number as sent to `trunk_out`, with any technical prefix; `null` for a tenant's
    /// token.
    pub sent_callee: Option<String>,
    /// The IP address and port from which the call came.
    #[view(tenant)]
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub caller_address: Option<SocketAddr>,
    /// The IP address and port to which the call was sent; `null` for a tenant's token.
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub callee_address: Option<SocketAddr>,
    /// The configuration version that routed the call.
    pub config_version: Option<u64>,
    /// The route's name or prefix; `null` if no route was used.
    pub route: Option<String>,
    /// Whether the call was an emergency call.
    #[view(tenant)]
    pub emergency: bool,
    /// The result of STIR/SHAKEN verification: the attestation of a valid signature (`A`, `B` or
    /// `C`), `valid` for one without an attestation, `failed` or `unsigned`; `null` if the call was
    /// not verified.
    #[view(tenant)]
    pub stir_result: Option<StirOutcome>,
    /// Why that result is `failed` or `unsigned`.
    pub stir_failure: Option<String>,
    /// The `origid` of the valid signature, for a traceback request to its signer.
    pub stir_origid: Option<String>,
    /// The attestation with which Holdline signed the call for the first of its signing trunks;
    /// `null` if it signed nothing, or only a diversion.
    #[view(tenant)]
    pub stir_signed: Option<String>,
    /// `cdr`, or `interim` for a record of a call that is still active. An interim record is not a
    /// CDR, and must not be billed.
    #[view(tenant)]
    pub record_type: RecordType,
    /// The calling number after number rules, without punctuation.
    #[view(tenant)]
    pub caller: String,
    /// The called number as it was routed and rated: after number rules, without punctuation.
    #[view(tenant)]
    pub callee: String,
    /// The calling number exactly as received.
    #[view(tenant)]
    pub received_caller: String,
    /// The called number exactly as received.
    #[view(tenant)]
    pub received_callee: String,
    /// The registered user who placed the call, as `name@domain`; `null` for a call from a trunk.
    #[view(tenant)]
    pub user: Option<String>,
    /// The PoP at which the call arrived.
    #[view(tenant)]
    #[schema(value_type = schema::Name)]
    pub pop: Name,
    /// The post-dial delay, from `started_at` to the first ringing or the answer; `null` if there was
    /// neither.
    #[view(tenant)]
    pub pdd_ms: Option<u64>,
    /// Whether the call ended before the caller had acknowledged the answer. It is billed anyway.
    #[view(tenant)]
    pub ack_missing: bool,
    /// Whether the callee answered when it was no longer wanted, so that the carrier bills its first
    /// increment.
    #[view(tenant)]
    pub answered_after_cancel: bool,
    /// `rated`; `free` for an emergency call or a call within the tenant; `unpriced` if the sell deck
    /// has no rate; or `no_deck` if the tenant has no sell deck.
    #[view(tenant)]
    pub rating: CdrRating,
    /// The duration after the increments of the sell rate; `null` if `price` is.
    #[view(tenant)]
    pub billed_seconds: Option<u64>,
    /// What the tenant pays, as an exact decimal; `null` if `rating` is `unpriced` or `no_deck`.
    #[view(tenant, column = "Price", cell = Self::charge)]
    #[view(detail = "Price so far", cell = Self::charge)]
    #[schema(value_type = Option<schema::Money>)]
    pub price: Option<Money>,
    /// The part of `price` that the tenant's spend limits did not cover, such as talk time during an
    /// outage; `null` if there is none.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Money>)]
    pub overrun: Option<Money>,
    /// The currency of `price` and `cost`, such as `EUR`.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
    /// The name of the sell deck; `null`, like the following fields, if it gave no rate.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub sell_deck: Option<Name>,
    /// The version of the sell deck: the id of its rates.
    #[view(tenant)]
    pub sell_deck_version: Option<String>,
    /// The prefix that matched in the sell deck, without a `+`.
    #[view(tenant)]
    pub sell_prefix: Option<String>,
    /// The price per minute in the sell deck.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Money>)]
    pub sell_rate: Option<Price>,
    /// The fee for an answered call in the sell deck.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Money>)]
    pub sell_connect_fee: Option<Price>,
    /// The minimum billed duration in the sell deck.
    #[view(tenant)]
    pub sell_minimum_s: Option<u16>,
    /// The billing increment in the sell deck.
    #[view(tenant)]
    pub sell_increment_s: Option<u16>,
    /// What the carrier charges, as an exact decimal; `null` if `trunk_out` has no rate.
    #[schema(value_type = Option<schema::Money>)]
    pub cost: Option<Money>,
    /// When the callee's 2xx arrived, from which the carrier charges; `null` if it sent none.
    pub cost_from: Option<Timestamp>,
    /// When Holdline hung up the callee, or the callee's BYE arrived; `null` if `cost_from` is. Unlike
    /// `ended_at`, it is never dated back.
    pub cost_until: Option<Timestamp>,
    /// The time between these two, after the increments of the carrier's rate.
    pub cost_seconds: Option<u64>,
    /// The name of the carrier's deck; `null`, like the following fields, if it gave no rate.
    #[schema(value_type = Option<schema::Name>)]
    pub cost_deck: Option<Name>,
    /// The version of the carrier's deck: the id of its rates.
    pub cost_deck_version: Option<String>,
    /// The prefix that matched in the carrier's deck, without a `+`.
    pub cost_prefix: Option<String>,
    /// The price per minute in the carrier's deck.
    #[schema(value_type = Option<schema::Money>)]
    pub cost_rate: Option<Price>,
    /// The fee for an answered call in the carrier's deck.
    #[schema(value_type = Option<schema::Money>)]
    pub cost_connect_fee: Option<Price>,
    /// The minimum billed duration in the carrier's deck.
    pub cost_minimum_s: Option<u16>,
    /// The billing increment in the carrier's deck.
    pub cost_increment_s: Option<u16>,
    /// The rate at which `cost` was converted from the currency of the carrier's deck, if it was.
    #[schema(value_type = Option<schema::Money>)]
    pub cost_exchange_rate: Option<Price>,
    /// `outbound-api` for a call that the API placed, and for the parties that it dialed; otherwise
    /// `inbound`.
    #[view(tenant)]
    pub direction: CallDirection,
    /// The configured application that ran the call; `null` if there was none.
    #[view(tenant)]
    #[schema(value_type = Option<schema::Name>)]
    pub application: Option<Name>,
    /// The metadata with which the API placed the call; `null` if there is none.
    #[view(tenant)]
    pub metadata: Option<BTreeMap<String, String>>,
    /// The audio from the `caller` and from the `callee`, each with `packets`, `loss_percent`,
    /// `jitter_ms`, `round_trip_ms` and `mos`; `null` if the media was not relayed. `caller_codec` and
    /// `callee_codec` name the audio codec that each last agreed on, such as `PCMA`, or are `null`.
    #[view(tenant)]
    pub media: Option<CdrMediaView>,
    /// Each INVITE that was sent for it, in order.
    pub attempts: Vec<AttemptView>,
}

/// The outcome of a call, in the words that billing systems expect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = Disposition)]
pub enum CdrDisposition {
    #[serde(rename = "ANSWERED")]
    Answered,
    #[serde(rename = "NO ANSWER")]
    NoAnswer,
    #[serde(rename = "BUSY")]
    Busy,
    #[serde(rename = "FAILED")]
    Failed,
    #[serde(rename = "CANCELED")]
    Canceled,
}

/// Whether a CDR is that of the call itself, of a further party, of an answer that was not connected,
/// of the owner of the dialed number (`inbound`), of the caller of a forwarded number (`caller`), or of a
/// server that took the place of a dead one (`rescue`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum CdrKind {
    Call,
    Transfer,
    Forward,
    Dial,
    Surplus,
    Inbound,
    Caller,
    Rescue,
}

/// Whether a call has a price, and otherwise why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum CdrRating {
    Rated,
    Free,
    Unpriced,
    NoDeck,
}

/// Whether a record is a CDR, or an interim record of an active call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
pub enum RecordType {
    Cdr,
    Interim,
}

/// The result of STIR/SHAKEN verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = StirResult)]
pub enum StirOutcome {
    #[serde(rename = "A")]
    A,
    #[serde(rename = "B")]
    B,
    #[serde(rename = "C")]
    C,
    Valid,
    Failed,
    Unsigned,
}

/// How a call was verified and signed (STIR/SHAKEN).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct StirView {
    /// The CDR's `stir_result`.
    #[view(tenant)]
    pub result: Option<StirOutcome>,
    /// The CDR's `stir_failure`.
    pub failure: Option<String>,
    /// The CDR's `stir_origid`.
    pub origid: Option<String>,
    /// The CDR's `stir_signed`.
    #[view(tenant)]
    pub signed: Option<String>,
    /// The `origid` of Holdline's signature.
    #[view(tenant)]
    pub signed_origid: Option<String>,
}

impl StirView {
    pub(super) fn new(call: CallId, decision: &RouteDecision) -> Option<Self> {
        let verification = decision.verification.as_deref();
        let failure = verification.and_then(|verification| verification.failure.as_ref());
        let view = Self {
            result: verification.map(|verification| verification.result.into()),
            failure: failure.map(|failure| failure.text.to_string()),
            origid: verification.and_then(|verification| verification.origid.clone()),
            signed: decision.attestation.map(|attestation| attestation.as_str().to_owned()),
            signed_origid: decision.attestation.map(|_| call.origid()),
        };
        (view != Self::default()).then_some(view)
    }

    /// Returns one line for display, such as `verified: failed (the signature is stale)`.
    #[must_use]
    pub fn summary(&self) -> String {
        let part = |verb: &str, value: Option<&str>, detail: Option<&String>| {
            let detail = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
            value.map(|value| format!("{verb}: {value}{detail}"))
        };
        let result = self.result.map(StirOutcome::as_str);
        let verified = part("verified", result, self.failure.as_ref().or(self.origid.as_ref()));
        let signed = part("signed", self.signed.as_deref(), self.signed_origid.as_ref());
        verified.into_iter().chain(signed).collect::<Vec<_>>().join(", ")
    }
}

/// One INVITE to one target. Times are relative to the call's `started_at`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttemptView {
    /// The outbound trunk.
    #[schema(value_type = schema::Name)]
    pub trunk: Name,
    /// When the INVITE was sent.
    pub sent_ms: u32,
    /// When the first provisional response other than 100 arrived; `null` if none did.
    pub ringing_ms: Option<u32>,
    /// When the final response arrived or the attempt timed out; `null` if neither happened.
    pub ended_ms: Option<u32>,
    /// The status of the final response as received; `null` if there was none.
    pub status: Option<u16>,
    /// Why the attempt failed, such as `unreachable`, `no_ringing` or `busy`; `null` if it was
    /// answered, or the call did not wait for its outcome.
    #[schema(value_type = Option<schema::EndReason>)]
    pub end_reason: Option<EndReason>,
}

impl CdrView {
    /// Returns the view of an interim record.
    #[must_use]
    pub fn interim(record: &Cdr) -> Self {
        Self { record_type: RecordType::Interim, ..Self::from(record) }
    }

    /// Returns a note such as ` (transfer)` for a list of CDRs. It is empty for a call's own CDR.
    #[must_use]
    pub fn kind_note(&self) -> String {
        if self.kind == CdrKind::Call { String::new() } else { format!(" ({})", self.kind) }
    }

    /// Returns the called number.
    #[must_use]
    pub fn number(&self) -> &str {
        number_of(&self.to)
    }

    /// Returns the nodes that owned the call, such as `1>3`.
    pub(super) fn owner_nodes(&self) -> String {
        self.owners.iter().map(|owner| owner.node.to_string()).collect::<Vec<_>>().join(">")
    }

    fn owner_chain(&self) -> String {
        self.owner_nodes() + &self.relocation.note()
    }

    fn calling_number(&self) -> &str {
        number_of(&self.from)
    }

    fn called_number(&self) -> String {
        self.number().to_owned() + &self.kind_note()
    }

    fn charge(&self) -> Cell {
        // A call that failed for another reason has lost no revenue.
        let lacks_rate = self.end_reason == EndReason::Unpriced
            || (self.rating == CdrRating::Unpriced && self.answered_at.is_some());
        match self.price {
            Some(price) => Cell::Money(price, self.currency),
            None => lacks_rate.then_some(self.rating).to_cell(),
        }
    }
}

impl From<&TrunkAttempt> for AttemptView {
    fn from(attempt: &TrunkAttempt) -> Self {
        Self {
            trunk: attempt.trunk.clone(),
            sent_ms: attempt.sent_ms,
            ringing_ms: attempt.rang_ms,
            ended_ms: attempt.over_ms,
            status: attempt.status,
            end_reason: attempt.end_reason,
        }
    }
}

impl From<TransferKind> for CdrKind {
    fn from(kind: TransferKind) -> Self {
        match kind {
            TransferKind::Transfer => Self::Transfer,
            TransferKind::Forward => Self::Forward,
            TransferKind::Dial => Self::Dial,
            TransferKind::Surplus => Self::Surplus,
            TransferKind::Inbound | TransferKind::Received => Self::Inbound,
            TransferKind::Caller => Self::Caller,
            TransferKind::Rescue => Self::Rescue,
        }
    }
}

impl From<&Pricing> for CdrRating {
    fn from(pricing: &Pricing) -> Self {
        match pricing {
            Pricing::Rated(_) => Self::Rated,
            Pricing::Free => Self::Free,
            Pricing::Unpriced => Self::Unpriced,
            Pricing::NoDeck => Self::NoDeck,
        }
    }
}

impl From<&Cdr> for CdrView {
    fn from(cdr: &Cdr) -> Self {
        let Cdr { details, rating, .. } = cdr;
        let decision = cdr.decision.as_ref();
        let stir = decision.and_then(|decision| StirView::new(cdr.call, decision));
        let stir = stir.unwrap_or_default();
        let (received_caller, received_callee) = cdr.received_numbers();
        let program = details.program.as_deref();
        let metadata = program.map(|program| program.metadata.clone());
        let sell = cdr.pricing().rate();
        let cost = rating.cost_rate.as_deref();
        Self {
            id: cdr.id,
            call: cdr.call,
            tenant: cdr.tenant.clone(),
            trunk_in: cdr.trunk_in.clone(),
            trunk_out: cdr.trunk_out.clone(),
            from: cdr.from.clone(),
            to: cdr.to.clone(),
            caller_call_id: cdr.caller_call_id.clone(),
            callee_call_id: cdr.callee_call_id.clone(),
            started_at: time::format(cdr.started_at),
            admitted_at: time::format(cdr.admitted_at),
            answered_at: cdr.answered_at.map(time::format),
            ended_at: time::format(cdr.ended_at),
            duration_ms: cdr.duration_ms,
            disposition: cdr.disposition.into(),
            status: cdr.cause.status,
            end_reason: cdr.cause.reason,
            cause: cdr.cause.text.to_string(),
            end_estimated: details.is_end_estimated,
            silent_ms: details.silent_ms,
            hangup_by: cdr.hangup_by.into(),
            owners: cdr.owners.iter().map(OwnerView::from).collect(),
            takeovers: cdr.takeovers,
            relocation: cdr.relocation.into(),
            kind: details.kind.map_or(CdrKind::Call, CdrKind::from),
            diverted_by: details.diverted_by.clone(),
            q850_cause: details.q850,
            sent_caller: details.sent_caller.clone(),
            sent_callee: details.sent_callee.clone(),
            caller_address: details.caller_address,
            callee_address: details.callee_address,
            config_version: decision.map(|decision| decision.version),
            route: decision.and_then(|decision| decision.route.as_deref()).map(str::to_owned),
            emergency: decision.is_some_and(|decision| decision.is_emergency),
            stir_result: stir.result,
            stir_failure: stir.failure,
            stir_origid: stir.origid,
            stir_signed: stir.signed,
            record_type: RecordType::Cdr,
            caller: cdr.caller().to_owned(),
            callee: cdr.callee().to_owned(),
            received_caller: received_caller.to_owned(),
            received_callee: received_callee.to_owned(),
            user: details.user.as_ref().map(ToString::to_string),
            pop: cdr.pop.clone(),
            pdd_ms: cdr.pdd_ms(),
            ack_missing: rating.is_ack_missing,
            answered_after_cancel: rating.is_answered_late,
            rating: cdr.pricing().into(),
            billed_seconds: rating.billed_seconds,
            price: rating.price,
            overrun: (rating.overrun != Money::ZERO).then_some(rating.overrun),
            currency: cdr.currency(),
            sell_deck: sell.map(|rate| rate.deck.clone()),
            sell_deck_version: sell.map(|rate| rate.version.to_string()),
            sell_prefix: sell.map(|rate| rate.prefix.to_string()),
            sell_rate: sell.map(|rate| rate.terms.per_minute),
            sell_connect_fee: sell.map(|rate| rate.terms.connect_fee),
            sell_minimum_s: sell.map(|rate| rate.terms.minimum_s),
            sell_increment_s: sell.map(|rate| rate.terms.increment_s),
            cost: rating.cost,
            cost_from: rating.cost_period.as_ref().map(|period| time::format(period.start)),
            cost_until: rating.cost_period.as_ref().map(|period| time::format(period.end)),
            cost_seconds: rating.cost_seconds,
            cost_deck: cost.map(|rate| rate.deck.clone()),
            cost_deck_version: cost.map(|rate| rate.version.to_string()),
            cost_prefix: cost.map(|rate| rate.prefix.to_string()),
            cost_rate: cost.map(|rate| rate.terms.per_minute),
            cost_connect_fee: cost.map(|rate| rate.terms.connect_fee),
            cost_minimum_s: cost.map(|rate| rate.terms.minimum_s),
            cost_increment_s: cost.map(|rate| rate.terms.increment_s),
            cost_exchange_rate: cost.and_then(|rate| rate.exchange_rate),
            direction: program.map_or(Origin::Inbound, |program| program.origin).into(),
            application: program.and_then(|program| program.application.clone()),
            metadata: metadata.filter(|metadata| !metadata.is_empty()),
            media: details.media.as_deref().map(Into::into),
            attempts: cdr.attempts.iter().map(Into::into).collect(),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ExportQuery {
    /// JSON Lines or CSV; CSV starts with a header line unless `after` is set
    #[view(tenant)]
    #[serde(default)]
    #[param(inline)]
    pub format: ExportFormat,
    /// Only CDRs after the one with this id
    #[view(tenant)]
    pub after: Option<String>,
    /// Use this consumer's filter, and start at its cursor unless `after` is set. The cursor does not
    /// move. Cannot be combined with other filters
    pub consumer: Option<String>,
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    #[view(tenant)]
    pub since: Option<String>,
    /// Only calls that ended at or after this time: RFC 3339, a date, or Unix milliseconds
    #[view(tenant)]
    pub from: Option<String>,
    /// Only calls that ended before this time
    #[view(tenant)]
    pub to: Option<String>,
    /// Only this tenant's calls
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only calls from this number; a trailing * matches a prefix
    #[view(tenant)]
    pub caller: Option<String>,
    /// Only calls to this number; a trailing * matches a prefix
    #[view(tenant)]
    pub callee: Option<String>,
    /// Only calls from or to this number; a trailing * matches a prefix
    #[view(tenant)]
    pub number: Option<String>,
    /// Only calls that arrived on this trunk or were offered to it
    #[view(tenant(own_trunk))]
    pub trunk: Option<String>,
    /// Only calls with this final status: 486, a class such as 5xx, or `failed` for 300 and above
    #[view(tenant)]
    pub status: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Only the call with this Call-ID on either leg
    #[view(tenant)]
    pub call_id: Option<String>,
    /// Maximum number of CDRs; unlimited if omitted
    #[view(tenant)]
    pub limit: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "jsonl")]
pub enum ExportFormat {
    #[default]
    Jsonl,
    Csv,
    /// CSV with only the answered calls, and only the columns that a customer needs.
    Statement,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CdrsQuery {
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    #[view(tenant)]
    pub since: Option<String>,
    /// Only calls that ended at or after this time: RFC 3339, a date, or Unix milliseconds
    #[view(tenant)]
    pub from: Option<String>,
    /// Only calls that ended before this time
    #[view(tenant)]
    pub to: Option<String>,
    /// Only this tenant's calls
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only calls from this number; a trailing * matches a prefix
    #[view(tenant)]
    pub caller: Option<String>,
    /// Only calls to this number; a trailing * matches a prefix
    #[view(tenant)]
    pub callee: Option<String>,
    /// Only the call with this Call-ID on either leg
    #[view(tenant)]
    pub call_id: Option<String>,
    /// Return the newest CDRs first
    #[view(tenant)]
    #[serde(default)]
    pub reverse: bool,
    /// Only calls from or to this number; a trailing * matches a prefix
    #[view(tenant)]
    pub number: Option<String>,
    /// Only calls that arrived on this trunk or were offered to it
    #[view(tenant(own_trunk))]
    pub trunk: Option<String>,
    /// Only calls with this final status: 486, a class such as 5xx, or `failed` for 300 and above
    #[view(tenant)]
    pub status: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct InterimQuery {
    /// Only this tenant's calls
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only the call with this id, as in the field `call`
    #[view(tenant)]
    pub call: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

/// One page of CDRs.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct CdrPageView {
    /// The CDRs. A page may be shorter than requested, or empty, although `next` is set.
    #[view(tenant)]
    pub items: Vec<CdrView>,
    /// The next page's cursor; `null` at the end of the list.
    #[view(tenant)]
    pub next: Option<String>,
    /// The lost ranges that this page skips. They may have contained matching CDRs.
    #[view(tenant)]
    pub lost: Vec<LostCdrsView>,
}
