//! The export and erasure of the data about one phone number. The number is sent in the body, so
//! that it reaches neither the audit log nor a proxy's access log.

use holdline_derive::endpoints;
use holdline_model::counted;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{CdrView, ConferenceView, EventView, RecordingView, RegistrationView, TracedCallView};
use crate::operation::{RequestBody, status};

endpoints! {
    handler: PrivacyApi,
    tag: "cdrs",

    /// Export the CDRs, traces, events, recordings and registrations that contain a phone number
    ///
    /// The search reads all records. Repeat the request with `cursor` until `next` is `null`.
    fn export_personal_data(body: PrivacyBody) -> PersonalDataView {
        route: POST "/v1/privacy/export",
        roles: ADMIN,
        audit: Read,
        body: PRIVACY_BODY,
        responses: [status(200, "A page, which may be empty although `next` is set")],
        problems: [RecordsGone],
    }

    /// Erase a phone number from CDRs, traces, events and registrations, and delete its recordings
    ///
    /// The erasure reads all records. Repeat the request with `cursor` until `next` is `null`. See
    /// docs/how-to/export-or-erase-personal-data.md for the copies that remain.
    fn erase_personal_data(query: EraseQuery, body: PrivacyBody) -> ErasureView {
        route: POST "/v1/privacy/erase",
        roles: ADMIN,
        audit: Change,
        body: PRIVACY_BODY,
        responses: [status(200, "What this step has erased")],
        problems: [ConfirmationRequired, RecordsGone],
    }
}

/// Omits the parser's message, which could quote the number.
const PRIVACY_BODY: RequestBody = RequestBody::json(
    r#"{"number": "+4930123456"}"#,
    r#"send, for example, {"number": "+4930123456"}"#,
)
.detail(|_| "invalid request body".to_owned());

/// The number whose data is exported or erased.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "the number must not reach a log")]
pub struct PrivacyBody {
    /// The phone number, preferably in international format.
    pub number: String,
    /// Only in the records of this tenant. A number of fewer than seven digits needs it.
    pub tenant: Option<String>,
    /// `next` from the previous response.
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EraseQuery {
    /// Confirm the erasure, which cannot be undone
    #[param(default = false)]
    #[serde(default)]
    pub yes: bool,
}

/// A page of the data that contains a number.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PersonalDataView {
    pub cdrs: Vec<CdrView>,
    /// The interim records of long calls.
    pub interim_records: Vec<CdrView>,
    pub registrations: Vec<RegistrationView>,
    /// The stored events, once for each webhook, status callback or stream that has them.
    pub events: Vec<EventView>,
    /// The recordings of its calls and conferences, with their transcripts. `GET
    /// /v1/recordings/{id}/audio` returns their audio.
    pub recordings: Vec<RecordingView>,
    /// The ended conferences whose name contains it.
    pub conferences: Vec<ConferenceView>,
    /// The traced calls, on the first page. `GET /v1/traces/{id}` returns their messages.
    pub traces: Vec<TracedCallView>,
    /// The ids of the active calls, on the first page. They have no CDR yet.
    pub active_calls: Vec<String>,
    /// The reasons why the data is incomplete, such as a node that is down.
    pub warnings: Vec<String>,
    /// The cursor with which the search continues; `null` once it is complete.
    pub next: Option<String>,
}

/// What one step of an erasure has erased.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ErasureView {
    /// The number of CDRs from which the number was removed.
    pub cdrs: u64,
    /// The number of interim records from which the number was removed.
    pub interim_records: u64,
    /// The number of bindings that were removed.
    pub bindings: u64,
    /// The number of stored events from which the number was removed.
    pub events: u64,
    /// The number of recordings that were deleted, with their transcripts.
    pub recordings: u64,
    /// The number of traces that were deleted. A call that several nodes traced counts on each.
    pub traces: u64,
    /// The ids of active calls with the number, and of conferences that it has joined and that are still
    /// being recorded. Repeat the erasure after they have ended.
    pub active_calls: Vec<String>,
    /// What remains to be done, by the cluster or by the operator.
    pub warnings: Vec<String>,
    /// The cursor with which the erasure must be continued; `null` once it is complete.
    pub next: Option<String>,
}

impl ErasureView {
    /// Returns the counts, such as `3 CDRs, 0 interim records, 1 binding, 0 events and 2 traces`.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { cdrs, interim_records, bindings, events, traces, .. } = self;
        let recordings = match self.recordings {
            0 => String::new(),
            count => format!(", {}", counted(count, "recording")),
        };
        format!(
            "{cdrs}, {interim_records}, {bindings}, {events}{recordings} and {traces}",
            cdrs = counted(cdrs, "CDR"),
            interim_records = counted(interim_records, "interim record"),
            bindings = counted(bindings, "binding"),
            events = counted(events, "event"),
            traces = counted(traces, "trace")
        )
    }
}
