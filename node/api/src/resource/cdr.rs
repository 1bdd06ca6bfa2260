//! Call detail records. The field comments are the source of `docs/reference/cdr.md`.

use std::collections::BTreeMap;

use holdline_model::program::Origin;
use holdline_model::{CallId, Cdr, EndReason, RouteDecision, TransferKind, TrunkAttempt};
use holdline_twiml::twilio::direction;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{LostCdrsView, OwnerView};
use crate::endpoint::{Raw, declare};
use crate::enums;
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    export_cdrs() ?ExportQuery -> Raw: GET "/v1/cdrs/export", BILLING, OwnTenant, Read;
    list_cdrs() ?CdrsQuery -> CdrPageView: GET "/v1/cdrs", RECORDS, OwnTenant, Read;
    list_interim_records() ?InterimQuery -> PageView<CdrView>:
        GET "/v1/cdrs/interim", RECORDS, OwnTenant, Read;
}

/// The response header that carries the first log index of a restored cluster when an export
/// continues across the restore.
pub const RESTORED_HEADER: &str = "holdline-restored";

/// The call detail record (CDR) of one ended call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CdrView {
    /// The CDR's unique id: its position in the replicated log, identical on every node. A restore
    /// starts a new generation of ids.
    pub id: String,
    /// Holdline's id of the call, as used by `holdline call show` and `holdline call trace`.
    pub call: String,
    /// The tenant that the call is billed to.
    pub tenant: String,
    /// The inbound trunk, or `users` for a call from a user.
    pub trunk_in: String,
    /// The outbound trunk that answered or was tried last; `null` if there was none.
    pub trunk_out: Option<String>,
    /// The caller's URI.
    pub from: String,
    /// The called URI, with the number as it was routed.
    pub to: String,
    /// The Call-ID of the caller's leg.
    pub caller_call_id: String,
    /// The Call-ID of the callee's leg.
    pub callee_call_id: String,
    /// When the INVITE was submitted for admission.
    pub started_at: Timestamp,
    /// When the limits admitted the call; equal to `started_at` if no limit applied.
    pub admitted_at: Timestamp,
    /// When the call was answered; `null` if it was not.
    pub answered_at: Option<Timestamp>,
    /// When the call ended.
    pub ended_at: Timestamp,
    /// The billable duration, from answer to end; 0 if the call was not answered.
    pub duration_ms: u64,
    /// The outcome of the call.
    #[schema(value_type = enums::CdrDisposition)]
    pub disposition: String,
    /// The SIP status that best describes the end; 200 for an answered call that was hung up
    /// normally.
    pub status: u16,
    /// Why the call ended. Match on this, and not on `cause`.
    #[schema(value_type = enums::EndReason)]
    pub end_reason: EndReason,
    /// The end reason in words and with its details, or the reason phrase of the callee's final
    /// response.
    pub cause: String,
    /// Whether the call ended unnoticed during an outage. `ended_at` is then the start of the outage,
    /// and the carrier may bill more.
    pub end_estimated: bool,
    /// Which party ended the call.
    #[schema(value_type = enums::HangupSide)]
    pub hangup_by: String,
    /// Every node that owned the call, oldest first.
    pub owners: Vec<OwnerView>,
    /// How many times the call changed owner.
    pub takeovers: u32,
    /// Whether the call had to leave a lost SIP address, and the worse result of its two legs.
    #[schema(value_type = enums::RelocationState)]
    pub relocation: String,
    /// `call`; `transfer` or `forward` for a party to which Holdline passed a call on; or `dial` for a
    /// party that an application dialed. Such a CDR has the same `call`, and is billed to the party
    /// that asked for it.
    #[schema(value_type = enums::CdrKind)]
    pub kind: String,
    /// The URI of the party that last forwarded or transferred the call to `to`; `null` if none did.
    pub diverted_by: Option<String>,
    /// The Q.850 cause in the Reason header of the BYE, CANCEL or failure response that ended the
    /// call; `null` if there was none.
    pub q850_cause: Option<u8>,
    /// The calling number as sent to `trunk_out`; `null` for a tenant's token.
    pub sent_caller: Option<String>,
    /// The called number as sent to `trunk_out`, with any technical prefix; `null` for a tenant's
    /// token.
    pub sent_callee: Option<String>,
    /// The IP address and port from which the call came.
    pub caller_address: Option<String>,
    /// The IP address and port to which the call was sent; `null` for a tenant's token.
    pub callee_address: Option<String>,
    /// The configuration version that routed the call.
    pub config_version: Option<u64>,
    /// The route's name or prefix; `null` if no route was used.
    pub route: Option<String>,
    /// Whether the call was an emergency call.
    pub emergency: bool,
    /// The result of STIR/SHAKEN verification: the attestation of a valid signature (`A`, `B` or
    /// `C`), `valid` for one without an attestation, `failed` or `unsigned`; `null` if the call was
    /// not verified.
    pub stir_result: Option<String>,
    /// Why that result is `failed` or `unsigned`.
    pub stir_failure: Option<String>,
    /// The `origid` of the valid signature, for a traceback request to its signer.
    pub stir_origid: Option<String>,
    /// The attestation with which Holdline signed the call for the first of its signing trunks;
    /// `null` if it signed nothing, or only a diversion.
    pub stir_signed: Option<String>,
    /// `cdr`, or `interim` for a record of a call that is still active. An interim record is not a
    /// CDR, and must not be billed.
    #[schema(value_type = enums::RecordType)]
    pub record_type: String,
    /// The calling number after number rules, without punctuation.
    pub caller: String,
    /// The called number as it was routed and rated: after number rules, without punctuation.
    pub callee: String,
    /// The calling number exactly as received.
    pub received_caller: String,
    /// The called number exactly as received.
    pub received_callee: String,
    /// The registered user who placed the call, as `name@domain`; `null` for a call from a trunk.
    pub user: Option<String>,
    /// The PoP at which the call arrived.
    pub pop: String,
    /// The post-dial delay, from `started_at` to the first ringing or the answer; `null` if there was
    /// neither.
    pub pdd_ms: Option<u64>,
    /// Whether the call ended before the caller had acknowledged the answer. It is billed anyway.
    pub ack_missing: bool,
    /// Whether the callee answered after the call had been canceled, so that the carrier bills its
    /// first increment.
    pub answered_after_cancel: bool,
    /// `rated`; `free` for an emergency call or a call within the tenant; `unpriced` if the sell deck
    /// has no rate; or `no_deck` if the tenant has no sell deck.
    #[schema(value_type = enums::CdrRating)]
    pub rating: String,
    /// The duration after the increments of the sell rate; `null` if `price` is.
    pub billed_seconds: Option<u64>,
    /// What the tenant pays, as an exact decimal; `null` if `rating` is `unpriced` or `no_deck`.
    #[schema(format = "decimal")]
    pub price: Option<String>,
    /// The part of `price` that the tenant's spend limits did not cover, such as talk time during an
    /// outage; `null` if there is none.
    pub overrun: Option<String>,
    /// The currency of `price` and `cost`, such as `EUR`.
    pub currency: Option<String>,
    /// The name of the sell deck; `null`, like the following fields, if it gave no rate.
    pub sell_deck: Option<String>,
    /// The version of the sell deck: the id of its rates.
    pub sell_deck_version: Option<String>,
    /// The prefix that matched in the sell deck, without a `+`.
    pub sell_prefix: Option<String>,
    /// The price per minute in the sell deck.
    #[schema(format = "decimal")]
    pub sell_rate: Option<String>,
    /// The fee for an answered call in the sell deck.
    #[schema(format = "decimal")]
    pub sell_connect_fee: Option<String>,
    /// The minimum billed duration in the sell deck.
    pub sell_minimum_s: Option<u16>,
    /// The billing increment in the sell deck.
    pub sell_increment_s: Option<u16>,
    /// What the carrier charges, as an exact decimal; `null` if `trunk_out` has no rate.
    #[schema(format = "decimal")]
    pub cost: Option<String>,
    /// The duration after the increments of the carrier's rate.
    pub cost_seconds: Option<u64>,
    /// The name of the carrier's deck; `null`, like the following fields, if it gave no rate.
    pub cost_deck: Option<String>,
    /// The version of the carrier's deck: the id of its rates.
    pub cost_deck_version: Option<String>,
    /// The prefix that matched in the carrier's deck, without a `+`.
    pub cost_prefix: Option<String>,
    /// The price per minute in the carrier's deck.
    #[schema(format = "decimal")]
    pub cost_rate: Option<String>,
    /// The fee for an answered call in the carrier's deck.
    #[schema(format = "decimal")]
    pub cost_connect_fee: Option<String>,
    /// The minimum billed duration in the carrier's deck.
    pub cost_minimum_s: Option<u16>,
    /// The billing increment in the carrier's deck.
    pub cost_increment_s: Option<u16>,
    /// The rate at which `cost` was converted from the currency of the carrier's deck, if it was.
    #[schema(format = "decimal")]
    pub cost_exchange_rate: Option<String>,
    /// `outbound-api` for a call that the API placed, and for the parties that it dialed; otherwise
    /// `inbound`.
    #[schema(value_type = enums::CallDirection)]
    pub direction: String,
    /// The configured application that ran the call; `null` if there was none.
    pub application: Option<String>,
    /// The metadata with which the API placed the call; `null` if there is none.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The audio from the `caller` and from the `callee`, each with `packets`, `loss_percent`,
    /// `jitter_ms`, `round_trip_ms` and `mos`; `null` if the media was not relayed.
    pub media: Option<super::CdrMediaView>,
    /// Each INVITE that was sent for it, in order.
    pub attempts: Vec<AttemptView>,
}

/// How a call was verified and signed (STIR/SHAKEN).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StirView {
    /// The CDR's `stir_result`.
    pub result: Option<String>,
    /// The CDR's `stir_failure`.
    pub failure: Option<String>,
    /// The CDR's `stir_origid`.
    pub origid: Option<String>,
    /// The CDR's `stir_signed`.
    pub signed: Option<String>,
    /// The `origid` of Holdline's signature.
    pub signed_origid: Option<String>,
}

impl StirView {
    pub(super) fn new(call: CallId, decision: &RouteDecision) -> Option<Self> {
        let verification = decision.verification.as_deref();
        let view = Self {
            result: verification.map(|it| it.result.as_str().to_owned()),
            failure: verification.and_then(|it| Some(it.failure.as_ref()?.text.to_string())),
            origid: verification.and_then(|it| it.origid.clone()),
            signed: decision.attestation.map(|it| it.as_str().to_owned()),
            signed_origid: decision.attestation.map(|_| call.origid()),
        };
        (view != Self::default()).then_some(view)
    }

    /// Returns one line for display, such as `verified: failed (the signature is stale)`.
    #[must_use]
    pub fn summary(&self) -> String {
        let part = |verb, value: &Option<String>, detail: Option<&String>| {
            let detail = detail.map(|it| format!(" ({it})")).unwrap_or_default();
            value.as_ref().map(|value| format!("{verb}: {value}{detail}"))
        };
        let verified =
            part("verified", &self.result, self.failure.as_ref().or(self.origid.as_ref()));
        let signed = part("signed", &self.signed, self.signed_origid.as_ref());
        verified.into_iter().chain(signed).collect::<Vec<_>>().join(", ")
    }
}

/// One INVITE to one target. Times are relative to the call's `started_at`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttemptView {
    /// The outbound trunk.
    pub trunk: String,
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
    #[schema(value_type = Option<enums::EndReason>)]
    pub end_reason: Option<EndReason>,
}

impl CdrView {
    /// Returns the view of an interim record.
    #[must_use]
    pub fn interim(record: &Cdr) -> Self {
        Self { record_type: "interim".to_owned(), ..Self::from(record) }
    }

    /// Returns a note such as ` (transfer)` for a list of CDRs. It is empty for a call's own CDR.
    #[must_use]
    pub fn kind_note(&self) -> String {
        if self.kind == "call" { String::new() } else { format!(" ({})", self.kind) }
    }

    /// Returns the called number.
    #[must_use]
    pub fn number(&self) -> &str {
        super::number_of(&self.to)
    }
}

impl From<&TrunkAttempt> for AttemptView {
    fn from(attempt: &TrunkAttempt) -> Self {
        let TrunkAttempt { sent_ms, rang_ms, over_ms, status, .. } = *attempt;
        Self {
            trunk: attempt.trunk.to_string(),
            sent_ms,
            ringing_ms: rang_ms,
            ended_ms: over_ms,
            status,
            end_reason: attempt.end_reason,
        }
    }
}

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|it| it.to_string())
}

impl From<&Cdr> for CdrView {
    #[expect(clippy::too_many_lines, reason = "one line for each field")]
    fn from(cdr: &Cdr) -> Self {
        let stir = cdr.decision.as_ref().and_then(|it| StirView::new(cdr.call, it));
        let stir = stir.unwrap_or_default();
        let (rating, (received_caller, received_callee)) = (&cdr.rating, cdr.received_numbers());
        let program = cdr.details.program.as_deref();
        let (sell, cost) = (cdr.pricing().rate(), rating.cost_rate.as_deref());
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
            end_reason: cdr.cause.reason,
            cause: cdr.cause.text.to_string(),
            end_estimated: cdr.details.is_end_estimated,
            hangup_by: cdr.hangup_by.as_str().to_owned(),
            owners: cdr.owners.iter().map(OwnerView::from).collect(),
            takeovers: cdr.takeovers,
            relocation: cdr.relocation.as_str().to_owned(),
            kind: cdr.details.kind.map_or("call", TransferKind::as_str).to_owned(),
            diverted_by: cdr.details.diverted_by.clone(),
            q850_cause: cdr.details.q850,
            sent_caller: cdr.details.sent_caller.clone(),
            sent_callee: cdr.details.sent_callee.clone(),
            caller_address: cdr.details.caller_address.map(|it| it.to_string()),
            callee_address: cdr.details.callee_address.map(|it| it.to_string()),
            config_version: cdr.decision.as_ref().map(|it| it.version),
            route: cdr.decision.as_ref().and_then(|it| it.route.as_deref()).map(str::to_owned),
            emergency: cdr.decision.as_ref().is_some_and(|it| it.is_emergency),
            stir_result: stir.result,
            stir_failure: stir.failure,
            stir_origid: stir.origid,
            stir_signed: stir.signed,
            record_type: "cdr".to_owned(),
            caller: cdr.caller().to_owned(),
            callee: cdr.callee().to_owned(),
            received_caller: received_caller.to_owned(),
            received_callee: received_callee.to_owned(),
            user: text(cdr.details.user.as_ref()),
            pop: cdr.pop.to_string(),
            pdd_ms: cdr.pdd_ms(),
            ack_missing: rating.is_ack_missing,
            answered_after_cancel: rating.is_answered_late,
            rating: cdr.pricing().as_str().to_owned(),
            billed_seconds: rating.billed_seconds,
            price: text(rating.price),
            overrun: text(Some(rating.overrun).filter(|it| it.0 != 0)),
            currency: text(cdr.currency()),
            sell_deck: text(sell.map(|it| &it.deck)),
            sell_deck_version: text(sell.map(|it| it.version)),
            sell_prefix: text(sell.map(|it| &it.prefix)),
            sell_rate: text(sell.map(|it| it.terms.per_minute)),
            sell_connect_fee: text(sell.map(|it| it.terms.connect_fee)),
            sell_minimum_s: sell.map(|it| it.terms.minimum_s),
            sell_increment_s: sell.map(|it| it.terms.increment_s),
            cost: text(rating.cost),
            cost_seconds: rating.cost_seconds,
            cost_deck: text(cost.map(|it| &it.deck)),
            cost_deck_version: text(cost.map(|it| it.version)),
            cost_prefix: text(cost.map(|it| &it.prefix)),
            cost_rate: text(cost.map(|it| it.terms.per_minute)),
            cost_connect_fee: text(cost.map(|it| it.terms.connect_fee)),
            cost_minimum_s: cost.map(|it| it.terms.minimum_s),
            cost_increment_s: cost.map(|it| it.terms.increment_s),
            cost_exchange_rate: text(cost.and_then(|it| it.exchange_rate)),
            direction: direction(program.map_or(Origin::Inbound, |it| it.origin)).to_owned(),
            application: text(program.and_then(|it| it.application.as_ref())),
            metadata: program.map(|it| it.metadata.clone()).filter(|it| !it.is_empty()),
            media: cdr.details.media.as_deref().map(Into::into),
            attempts: cdr.attempts.iter().map(Into::into).collect(),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ExportQuery {
    /// JSON Lines or CSV; CSV starts with a header line unless `after` is set
    #[serde(default)]
    #[param(inline)]
    pub format: ExportFormat,
    /// Only CDRs after the one with this id
    pub after: Option<String>,
    /// Use this consumer's filter, and start at its cursor unless `after` is set. The cursor does not
    /// move. Cannot be combined with other filters
    pub consumer: Option<String>,
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    pub since: Option<String>,
    /// Only calls that ended at or after this time: RFC 3339, a date, or Unix milliseconds
    pub from: Option<String>,
    /// Only calls that ended before this time
    pub to: Option<String>,
    /// Only this tenant's calls
    pub tenant: Option<String>,
    /// Only calls from this number; a trailing * matches a prefix
    pub caller: Option<String>,
    /// Only calls to this number; a trailing * matches a prefix
    pub callee: Option<String>,
    /// Only calls from or to this number; a trailing * matches a prefix
    pub number: Option<String>,
    /// Only calls that arrived on this trunk or were offered to it
    pub trunk: Option<String>,
    /// Only calls with this final status: 486, a class such as 5xx, or `failed` for 300 and above
    pub status: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Only the call with this Call-ID on either leg
    pub call_id: Option<String>,
    /// Maximum number of CDRs; unlimited if omitted
    pub limit: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "jsonl")]
pub enum ExportFormat {
    #[default]
    Jsonl,
    Csv,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CdrsQuery {
    /// Only this far back from now, such as 1h or 7d; cannot be combined with `from` or `to`
    pub since: Option<String>,
    /// Only calls that ended at or after this time: RFC 3339, a date, or Unix milliseconds
    pub from: Option<String>,
    /// Only calls that ended before this time
    pub to: Option<String>,
    /// Only this tenant's calls
    pub tenant: Option<String>,
    /// Only calls from this number; a trailing * matches a prefix
    pub caller: Option<String>,
    /// Only calls to this number; a trailing * matches a prefix
    pub callee: Option<String>,
    /// Only the call with this Call-ID on either leg
    pub call_id: Option<String>,
    /// Return the newest CDRs first
    #[serde(default)]
    pub reverse: bool,
    /// Only calls from or to this number; a trailing * matches a prefix
    pub number: Option<String>,
    /// Only calls that arrived on this trunk or were offered to it
    pub trunk: Option<String>,
    /// Only calls with this final status: 486, a class such as 5xx, or `failed` for 300 and above
    pub status: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix; not for a tenant's token
    pub address: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct InterimQuery {
    /// Only this tenant's calls
    pub tenant: Option<String>,
    /// Only the call with this id, as in the field `call`
    pub call: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    pub cursor: Option<String>,
}

/// One page of CDRs.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CdrPageView {
    /// The CDRs. A page may be shorter than requested, or empty, although `next` is set.
    pub items: Vec<CdrView>,
    /// The next page's cursor; `null` at the end of the list.
    pub next: Option<String>,
    /// The lost ranges that this page skips. They may have contained matching CDRs.
    pub lost: Vec<LostCdrsView>,
}

/// The response header that names the lost ranges in a list or export, as `FROM-TO, FROM-TO`.
pub const LOST_HEADER: &str = "holdline-lost";
