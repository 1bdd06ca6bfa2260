//! The export and erasure of the data about one phone number. The number is sent in the body, so
//! that it reaches neither the audit log nor a proxy's access log.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{CdrView, EventView, RegistrationView, TracedCallView};
use crate::endpoint::declare;

declare! {
    export_personal_data() +PrivacyBody -> PersonalDataView:
        POST "/v1/privacy/export", ADMIN, AllTenants, Read;
    erase_personal_data() ?EraseQuery +PrivacyBody -> ErasureView:
        POST "/v1/privacy/erase", ADMIN, AllTenants, Change;
}

/// The number whose data is exported or erased.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_debug_implementations, reason = "the number must not reach a log")]
pub struct PrivacyBody {
    /// The phone number, preferably in international format.
    pub number: String,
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
    /// The CDRs.
    pub cdrs: Vec<CdrView>,
    /// The interim records of long calls.
    pub interim_records: Vec<CdrView>,
    /// The registrations.
    pub registrations: Vec<RegistrationView>,
    /// The pending events and dead letters, once for each webhook or status callback.
    pub events: Vec<EventView>,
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
    /// The number of pending events and dead letters from which the number was removed.
    pub events: u64,
    /// The number of traces that were deleted. A call that several nodes traced counts on each.
    pub traces: u64,
    /// The ids of active calls with the number. Repeat the erasure after they have ended.
    pub active_calls: Vec<String>,
    /// What remains to be done, by the cluster or by the operator.
    pub warnings: Vec<String>,
    /// The cursor with which the erasure must be continued; `null` once it is complete.
    pub next: Option<String>,
}
