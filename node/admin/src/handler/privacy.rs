//! `/v1/privacy`: exports or erases the data about one phone number.
//!
//! Invariant: the number appears in no audit entry, log line, error or replicated command.

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::kind::{BadRequest, ConfirmationRequired, RecordsGone};
use holdline_api::{
    CdrView, EraseQuery, ErasureView, EventView, PersonalDataView, PrivacyBody, Problem,
    RegistrationView, TracedCallView,
};
use holdline_control::{ClusterApiError, PrivacyCursor};
use holdline_model::privacy::{InvalidPersonalNumber, PersonalNumber};
use holdline_trace::{TraceRequest, TraceSearch};

use crate::params::{self, QueryParams, RequestBody};
use crate::{AdminOptions, Caller};

/// Export the CDRs, traces, events and registrations that contain a phone number
///
/// The search reads all records. Repeat the request with `cursor` until `next` is `null`.
#[utoipa::path(
    post, path = api::export_personal_data::PATH, operation_id = "exportPersonalData", tag = "cdrs",
    request_body(content = PrivacyBody, example = json!({"number": "+4930123456"})),
    responses((status = 200, description = "A page, which may be empty although `next` is set", body = PersonalDataView),
        BadRequest, RecordsGone),
)]
pub(crate) async fn export(
    State(options): State<AdminOptions>,
    RequestBody(body): RequestBody,
) -> Result<Json<PersonalDataView>, Problem> {
    let (number, cursor) = parse(&body)?;
    let mut view = PersonalDataView::default();
    if cursor.is_none() {
        let search = TraceSearch {
            person: Some(number.clone()),
            limit: MAX_TRACES,
            ..TraceSearch::default()
        };
        let gathered = options.api.traces(&TraceRequest::SearchTraces(search), &[]).await;
        view.traces = gathered.summaries().iter().map(TracedCallView::from).collect();
        view.warnings = gathered.gaps();
        if view.traces.len() >= MAX_TRACES {
            view.warnings
                .push(format!("only the newest {MAX_TRACES} traces of each node are listed"));
        }
    }
    let (found, clock) = (options.api.privacy().find(&number, cursor).await?, options.api.clock());
    Ok(Json(PersonalDataView {
        cdrs: found.cdrs.iter().map(CdrView::from).collect(),
        interim_records: found.interim.iter().map(CdrView::interim).collect(),
        events: found.deliveries.iter().map(|(_, it)| EventView::of(&it.event)).collect(),
        registrations: found
            .registrations
            .iter()
            .map(|it| RegistrationView::new(it, clock))
            .collect(),
        active_calls: found.active_calls.iter().map(ToString::to_string).collect(),
        next: found.next.map(|cursor| cursor.to_string()),
        ..view
    }))
}

/// Erase a phone number from CDRs, traces, events and registrations; times and amounts are kept
///
/// The erasure reads all records. Repeat the request with `cursor` until `next` is `null`. See
/// docs/how-to/export-or-erase-personal-data.md for the copies that remain.
#[utoipa::path(
    post, path = api::erase_personal_data::PATH, operation_id = "erasePersonalData", tag = "cdrs",
    params(EraseQuery),
    request_body(content = PrivacyBody, example = json!({"number": "+4930123456"})),
    responses((status = 200, description = "What this step has erased", body = ErasureView),
        BadRequest, ConfirmationRequired, RecordsGone),
)]
pub(crate) async fn erase(
    State(options): State<AdminOptions>,
    caller: Caller,
    QueryParams(query): QueryParams<EraseQuery>,
    RequestBody(body): RequestBody,
) -> Result<Json<ErasureView>, Problem> {
    let (number, cursor) = parse(&body)?;
    let (privacy, is_first) = (options.api.privacy(), cursor.is_none());
    let found = privacy.find(&number, cursor).await?;
    if !query.yes {
        let effect = format!(
            "permanently erases the number from {}{} CDRs, {} interim records, {} events and {} registrations, and deletes its traces",
            if found.next.is_some() { "at least " } else { "" },
            found.cdrs.len(),
            found.interim.len(),
            found.deliveries.len(),
            found.registrations.len(),
        );
        return Err(ClusterApiError::unconfirmed(effect).into());
    }
    let mut erased = ErasureView {
        active_calls: found.active_calls.iter().map(ToString::to_string).collect(),
        next: found.next.as_ref().map(ToString::to_string),
        ..ErasureView::default()
    };
    let mut outcome = privacy.erase(&number, &found, &mut erased).await;
    if is_first && outcome.is_ok() {
        outcome = privacy.erase_traces(&number, &mut erased).await;
    }
    let ErasureView { cdrs, interim_records, bindings, events, traces, .. } = &erased;
    caller.audit([format!(
        "erased a number from {cdrs} CDRs, {interim_records} interim records, {bindings} bindings, {events} events and {traces} traces"
    )]);
    outcome?;
    Ok(Json(erased))
}

fn parse(body: &[u8]) -> Result<(PersonalNumber, Option<PrivacyCursor>), Problem> {
    let next_step = "send, for example, {\"number\": \"+4930123456\"}";
    let body: PrivacyBody = serde_json::from_slice(body)
        .map_err(|_| BadRequest::problem("invalid request body", next_step))?;
    let invalid = |error: InvalidPersonalNumber| {
        BadRequest::problem(error.to_string(), "pass one complete number")
    };
    let cursor = body.cursor.map(|text| params::parse("cursor", &text, "cdrs:4711.0"));
    Ok((body.number.parse::<PersonalNumber>().map_err(invalid)?, cursor.transpose()?))
}

const MAX_TRACES: usize = 1_000;
