//! The view: what a restricted token sees of the resources that it may read.
//!
//! Handlers select the rows, with [`Caller::resolve_tenant`]. The view selects the fields. A
//! tenant's token sees only those that [`fields`] lists, so a new field is hidden until it is added
//! there. A token with the role `support` sees all phone numbers masked ([`mask`]).
//!
//! [`check`] applies the view to every request and response. It cannot filter a body that is not
//! JSON, nor tell whose leg a field describes, so handlers also build calls, CDRs and ladders with
//! the methods of [`View`].

mod fields;
mod filter;
mod mask;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts, MatchedPath, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use holdline_api::kind::{Forbidden, StateUnreadable};
use holdline_api::{
    CallDetailView, CallView, CdrView, EventView, LegView, MEDIA_TYPE, Problem, number_of,
};
use holdline_control::ClusterApiError;
use holdline_model::access::AccessRole;
use holdline_model::event::Event;
use holdline_model::{
    CallCriteria, CallRecord, Cause, Cdr, ChargedParty, LegId, Name, RouteDecision, Side,
    SlotRecord, Target,
};
use holdline_stats::{Dimension, OTHER, StatsReport};
use holdline_trace::{CallEnding, CallSummary, Ladder, TraceVerdict, tenant_cause};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use utoipa::ToSchema;

use self::filter::Schema;
use crate::params::{self, shortened};
use crate::{AdminOptions, Caller, audience};

/// What a request's token sees. The default sees everything.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// `None` for a token for all tenants.
    tenant: Option<Arc<TenantFilter>>,
    masks_numbers: bool,
}

#[derive(Debug)]
struct TenantFilter {
    name: Name,
    own_trunks: BTreeSet<Name>,
    schemas: Schema,
}

/// The tenants that take part in a call.
#[derive(Clone, Copy, Debug)]
struct Tenancy<'a> {
    tenant: &'a Name,
    /// The tenant whose application runs the call.
    program: Option<&'a Name>,
    decision: Option<&'a RouteDecision>,
}

impl<'a> From<&'a CallRecord> for Tenancy<'a> {
    fn from(record: &'a CallRecord) -> Self {
        let program = record.program.as_ref().map(|it| &it.tenant);
        let decision = record.terms().map(|it| &it.decision);
        Self { tenant: &record.admission.tenant, program, decision }
    }
}

impl<'a> From<&'a Cdr> for Tenancy<'a> {
    fn from(cdr: &'a Cdr) -> Self {
        let program = cdr.details.program.as_ref().map(|it| &it.tenant);
        Self { tenant: &cdr.tenant, program, decision: cdr.decision.as_ref() }
    }
}

/// Middleware that rejects filters on hidden fields, and applies the view to the response.
pub(super) async fn check(
    State((options, openapi)): State<(AdminOptions, &'static LazyLock<Value>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let caller = request.extensions().get::<Caller>();
    let view = caller.map(|caller| View::new(&options, openapi, caller)).unwrap_or_default();
    request.extensions_mut().insert(view.clone());
    // The Twilio handlers build their responses from values that they have passed through the view.
    if view.is_complete() || audience::is_twilio(request.uri().path()) {
        return next.run(request).await;
    }
    let method = match request.method() {
        &Method::HEAD => Method::GET,
        other => other.clone(),
    };
    if method == Method::GET
        && let Err(problem) = view.check_filters(request.uri())
    {
        return problem.into_response();
    }
    let path = request.extensions().get::<MatchedPath>().cloned();
    let path = path.as_ref().map_or("", MatchedPath::as_str);
    view.response(&method, path, next.run(request).await).await.into_response()
}

impl View {
    pub(crate) fn new(
        options: &AdminOptions,
        openapi: &'static LazyLock<Value>,
        caller: &Caller,
    ) -> Self {
        let tenant = caller.tenant.as_ref().map(|tenant| {
            let schemas = Schema::root(LazyLock::force(openapi));
            let own_trunks = options.api.trunks_of(tenant);
            Arc::new(TenantFilter { name: tenant.clone(), own_trunks, schemas })
        });
        Self { tenant, masks_numbers: caller.role == AccessRole::Support }
    }

    const fn is_complete(&self) -> bool {
        !self.is_for_tenant() && !self.masks_numbers
    }

    const fn is_for_tenant(&self) -> bool {
        self.tenant.is_some()
    }

    /// Returns whether the view shows the name of a trunk.
    pub(crate) fn shows_trunk(&self, trunk: &str) -> bool {
        let is_own = |tenant: &TenantFilter| tenant.own_trunks.contains(&Name::from(trunk));
        [Target::USERS, OTHER].contains(&trunk) || self.tenant.as_deref().is_none_or(is_own)
    }

    /// Returns whether the view shows the inbound leg of a call. A call that one of the tenant's
    /// numbers has forwarded belongs to the tenant, but its inbound leg is a carrier's.
    fn shows_caller(&self, trunk: &str, decision: Option<&RouteDecision>) -> bool {
        let is_foreign = decision.is_some_and(|it| it.has_foreign_caller);
        !self.is_for_tenant() || (self.shows_trunk(trunk) && !is_foreign)
    }

    /// Applies the view to a value that is sent in another format than JSON, or as part of a stream.
    pub(crate) fn show<T>(&self, value: T) -> Result<T, ClusterApiError>
    where
        T: Serialize + DeserializeOwned + ToSchema,
    {
        if self.is_complete() {
            return Ok(value);
        }
        let shown = serde_json::to_value(value).and_then(|mut json| {
            self.apply(&mut json, |schemas| Some(schemas.named(&T::name())));
            serde_json::from_value(json)
        });
        shown.map_err(|error| ClusterApiError::Unreadable(Box::new(error)))
    }

    /// Parses the filters that all call searches share: `number`, `trunk`, `status` and `address`.
    pub(crate) fn criteria(&self, filters: [&Option<String>; 4]) -> Result<CallCriteria, Problem> {
        Ok(CallCriteria { is_for_tenant: self.is_for_tenant(), ..params::criteria(filters)? })
    }

    /// Returns a CDR as the token sees it.
    pub(crate) fn cdr(&self, cdr: &Cdr) -> Result<CdrView, ClusterApiError> {
        self.cdr_as(CdrView::from(cdr), cdr)
    }

    /// Like [`Self::cdr`], for another representation of `cdr`, such as an interim record.
    pub(crate) fn cdr_as(&self, mut shown: CdrView, cdr: &Cdr) -> Result<CdrView, ClusterApiError> {
        if !self.shows_caller(&cdr.trunk_in, cdr.decision.as_ref()) {
            shown.caller_call_id.clear();
            (shown.caller_address, shown.user) = (None, None);
            shown.diverted_by.iter_mut().for_each(hide_host);
            // The "number" of a URI without a user part is its host.
            if !has_user(&cdr.from) || cdr.hides_caller() {
                shown.caller.clear();
                shown.received_caller.clear();
            }
        }
        self.hide_hosts([&mut shown.from, &mut shown.to], &cdr.trunk_in, cdr.decision.as_ref());
        let cause = self.cause(&cdr.cause);
        shown.end_reason = cause.reason;
        shown.cause = cause.text.to_string();
        if self.is_other(cdr.details.program.as_ref().map(|it| &it.tenant)) {
            (shown.application, shown.metadata) = (None, None);
        }
        shown.metadata.take_if(|_| self.masks_numbers);
        self.show(shown)
    }

    /// Returns the summary of a call as the token sees it. `cdrs` are those of an ended call.
    pub(crate) fn call(
        &self,
        record: &CallRecord,
        slot: Option<&SlotRecord>,
        cdrs: &[Cdr],
    ) -> CallView {
        let mut shown = CallView::new(record, slot);
        self.summary(&mut shown, record.into(), cdrs);
        shown
    }

    /// Returns the details of a call as the token sees them.
    pub(crate) fn call_details(
        &self,
        record: &CallRecord,
        shown: CallDetailView,
        cdrs: &[Cdr],
    ) -> CallDetailView {
        let own = cdrs.iter().find(|cdr| cdr.details.kind.is_none());
        let mut shown = shown.with_quality(own.and_then(|cdr| cdr.details.media.as_deref()));
        // After a transfer, and in a call that the API placed, the caller is a party that the switch
        // dialed.
        if self.is_for_tenant() && record.end_leg(Side::Caller) != Some(LegId::Inbound) {
            shown.caller = LegView::default();
        }
        // A tenant sees only the dialed parties that it pays for.
        let is_foreign =
            |party: Option<&ChargedParty>| self.is_other(party.map(|it| &it.charge.tenant));
        let at = |side| record.end_leg(side).and_then(|leg| record.charged_party(leg));
        shown.caller_party.take_if(|_| is_foreign(at(Side::Caller)));
        shown.callee_party.take_if(|_| is_foreign(at(Side::Callee)));
        shown.last_transfer.take_if(|_| is_foreign(record.charged().last()));
        let of = Tenancy::from(record);
        let mut ending = CallEnding::of(record);
        if let Some(CallEnding { cause, .. }) = &mut ending {
            // Apply may have refined the cause for the CDR, for example to a suspension.
            if let Some(own) = own {
                cause.clone_from(&own.cause);
            }
            let program = record.program.as_ref().filter(|_| !self.is_other(of.program));
            if let Some(failure) = program.and_then(|program| program.concealed_failure(cause)) {
                *cause = Cause { status: cause.status, ..failure.clone() };
            }
        }
        self.details(shown, of, ending, cdrs)
    }

    /// Returns the details of a call of which only `cdrs` remain. `own` is the call's own CDR.
    pub(crate) fn ended_call(&self, own: &Cdr, cdrs: &[Cdr]) -> CallDetailView {
        self.details(CallDetailView::from(own), own.into(), Some(own.into()), cdrs)
    }

    fn details(
        &self,
        mut shown: CallDetailView,
        of: Tenancy<'_>,
        ending: Option<CallEnding>,
        cdrs: &[Cdr],
    ) -> CallDetailView {
        if self.is_other(Some(of.tenant)) || !self.shows_caller(&shown.call.trunk_in, of.decision) {
            shown.caller = LegView::default();
        }
        shown.script.take_if(|_| self.is_other(of.program));
        self.summary(&mut shown.call, of, cdrs);
        if let Some((end, ending)) = shown.end.as_mut().zip(ending) {
            let cause = self.cause(&ending.cause);
            end.end_reason = cause.reason;
            end.cause = cause.text.to_string();
            end.verdict = match self.is_for_tenant() {
                true => TraceVerdict::for_tenant(&ending, |trunk| self.shows_trunk(trunk)),
                false => TraceVerdict::new(&ending),
            };
        }
        shown
    }

    /// A call that one tenant sends to another's application is shown to both, and neither sees the
    /// other's part.
    fn summary(&self, shown: &mut CallView, of: Tenancy<'_>, cdrs: &[Cdr]) {
        let own = self.tenant.as_ref().map(|it| &it.name);
        let payer = own.or(of.program).unwrap_or(of.tenant);
        shown.settle(cdrs, payer);
        self.hide_hosts([&mut shown.from, &mut shown.to], &shown.trunk_in, of.decision);
        if self.is_other(Some(of.tenant)) {
            let uri = |party: &str| format!("sip:{}@hidden.invalid", number_of(party));
            (shown.from, shown.to) = (uri(&shown.calling_party), uri(&shown.called_party));
            (shown.tenant, shown.trunk_in) = (payer.to_string(), String::new());
        }
        let hides_program = self.is_other(of.program);
        if hides_program || of.program.is_none() {
            shown.calling_party = number_of(&shown.from).to_owned();
            shown.called_party = number_of(&shown.to).to_owned();
            shown.application = None;
        }
        // Metadata may identify a person in any form, so masking its digits is not enough.
        if hides_program || self.masks_numbers {
            shown.metadata.clear();
        }
    }

    /// Returns whether the view is that of another tenant than this one.
    fn is_other(&self, tenant: Option<&Name>) -> bool {
        self.tenant.as_ref().zip(tenant).is_some_and(|(own, tenant)| own.name != *tenant)
    }

    /// Hides the hosts in the calling and called URIs, unless the tenant's own caller wrote them.
    fn hide_hosts(
        &self,
        [from, to]: [&mut String; 2],
        trunk: &str,
        decision: Option<&RouteDecision>,
    ) {
        if !self.shows_caller(trunk, decision) {
            if decision.is_some_and(|it| it.hides_caller) {
                from.clear();
            }
            hide_host(from);
            hide_host(to);
        } else if self.is_for_tenant() && decision.is_some_and(|it| it.is_redirected) {
            hide_host(to);
        }
    }

    /// Returns an event as the token sees it.
    pub(crate) fn event(&self, event: &Event) -> Result<EventView, ClusterApiError> {
        let mut shown = EventView::of(event);
        shown.data.metadata.take_if(|_| self.masks_numbers);
        self.show(shown)
    }

    /// Returns a ladder as the token sees it.
    pub(crate) fn ladder(&self, mut ladder: Ladder) -> Ladder {
        if self.is_for_tenant() {
            ladder = ladder.for_tenant(|trunk| self.shows_trunk(trunk));
        }
        if self.masks_numbers { ladder.masked(mask::text) } else { ladder }
    }

    /// Returns a trace's summary as the token sees it.
    pub(crate) fn trace(&self, summary: &CallSummary) -> CallSummary {
        match self.is_for_tenant() {
            true => summary.clone().for_tenant(|trunk| self.shows_trunk(trunk)),
            false => summary.clone(),
        }
    }

    /// Removes hidden trunks from the subjects of a report, from which the labels are made.
    pub(crate) fn stats(&self, mut report: StatsReport) -> StatsReport {
        for row in &mut report.rows {
            if row.subject.value(Dimension::TrunkIn).is_some_and(|it| !self.shows_trunk(it)) {
                row.subject = row.subject.clone().with(Dimension::TrunkIn, Some(OTHER.into()));
            }
        }
        report
    }

    /// Returns a cause as the token sees it.
    pub(crate) fn cause(&self, cause: &Cause) -> Cause {
        if self.is_for_tenant() { tenant_cause(cause) } else { cause.clone() }
    }

    /// Rejects a filter or grouping whose result would reveal a hidden value. The response does not
    /// depend on whether that value exists.
    fn check_filters(&self, uri: &Uri) -> Result<(), Problem> {
        // The handler rejects a malformed query.
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri).map(|it| it.0);
        for (name, value) in pairs.unwrap_or_default() {
            let is_allowed = match name.as_str() {
                "by" => value.split(',').all(|word| fields::has(fields::GROUPS, word)),
                name if fields::has(fields::TRUNKS, name) => self.shows_trunk(&value),
                name => fields::has(fields::PARAMETERS, name),
            };
            let (name, shown) = (shortened(&name), shortened(&value));
            if self.is_for_tenant() && !is_allowed {
                return Err(Forbidden::problem(
                    format!("{name}={shown} requires a token for all tenants"),
                    "filter or group only by fields that your tenant sees, and by its own trunks",
                ));
            }
            if self.masks_numbers && value.contains('*') {
                return Err(Forbidden::problem(
                    format!(
                        "the role support cannot filter {name} by prefix, which reveals digits"
                    ),
                    "search for the complete number",
                ));
            }
        }
        Ok(())
    }

    async fn response(
        &self,
        method: &Method,
        path: &str,
        response: Response,
    ) -> Result<Response, Problem> {
        let (mut head, body) = response.into_parts();
        let media_type = head.headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let is_problem = media_type == Some(MEDIA_TYPE);
        let is_json = media_type == Some("application/json") && path != holdline_api::openapi::PATH;
        if !is_problem && !is_json && fields::STREAMS.contains(&path) {
            return Ok(Response::from_parts(head, body));
        }
        let unfiltered = || {
            StateUnreadable::problem(
                "the response cannot be reduced to what this token may see",
                "request JSON, or a shorter page",
            )
        };
        let body = to_bytes(body, MAX_RESPONSE_BYTES).await.map_err(|_| unfiltered())?;
        head.headers.remove(header::CONTENT_LENGTH);
        if body.is_empty() {
            return Ok(Response::from_parts(head, Body::empty()));
        }
        let mut json: Value = serde_json::from_slice(&body).map_err(|_| unfiltered())?;
        self.apply(&mut json, |all| {
            (!is_problem).then(|| all.of_response(method, path, head.status))
        });
        Ok(Response::from_parts(head, json.to_string().into()))
    }

    fn apply(&self, json: &mut Value, schema: impl FnOnce(&Schema) -> Option<Schema>) {
        if let Some(schema) = self.tenant.as_ref().and_then(|it| schema(&it.schemas)) {
            schema.filter(json, &|trunk| self.shows_trunk(trunk));
        }
        if self.masks_numbers {
            mask::json("", json);
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for View {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Problem> {
        let missing = || Forbidden::problem("the request has no token", "send a token");
        parts.extensions.get().cloned().ok_or_else(missing)
    }
}

/// Keeps only the user part of a URI that a carrier or another tenant has written.
fn hide_host(uri: &mut String) {
    let user = if has_user(uri) { number_of(uri) } else { "anonymous" };
    *uri = format!("sip:{user}@hidden.invalid");
}

fn has_user(uri: &str) -> bool {
    uri.contains('@') || uri.starts_with("tel:")
}

/// The largest response that is filtered in memory. Pages are far smaller.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
