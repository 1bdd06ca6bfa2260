//! The view: what a restricted token sees of the resources that it may read.
//!
//! Handlers select the rows, with [`Caller::resolve_tenant`]. The view selects the fields. A
//! tenant's token sees only those that `node/platform/api` marks with `#[view(tenant)]`, so a new field is
//! hidden until it is marked. A token with the role `support` sees all phone numbers masked
//! ([`mask`]).
//!
//! [`crate::dispatch`] applies the view to every request and response. It cannot filter a body that
//! is not JSON, nor tell whose leg a field describes, so handlers also build calls, CDRs and ladders
//! with the methods of [`View`].

mod mask;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::extract::Query;
use axum::http::{Method, Uri};
use holdline_api::kind::{Forbidden, StateUnreadable};
use holdline_api::{
    CallDetailView, CallView, CdrView, EventView, LegView, Operation, Problem, Reply, Restrict,
    TenantFilter, number_of,
};
use holdline_model::access::AccessRole;
use holdline_model::event::Event;
use holdline_model::{
    CallCriteria, CallRecord, Cause, Cdr, ChargedParty, LegId, Name, RouteDecision, Side,
    SlotRecord,
};
use holdline_runtime::ReplicaError;
use holdline_runtime::active_config::ActiveConfig;
use holdline_stats::{Dimension, OTHER, StatsReport};
use holdline_trace::{CallEnding, CallSummary, Ladder, TraceVerdict, tenant_cause};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::Caller;
use crate::params::{self, shortened};

/// What a request's token sees. The default sees everything.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// `None` for a token for all tenants.
    tenant: Option<Arc<TenantFilter>>,
    masks_numbers: bool,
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
        let program = record.program.as_ref().map(|program| &program.tenant);
        let decision = record.terms().map(|terms| &terms.decision);
        Self { tenant: record.tenant(), program, decision }
    }
}

impl<'a> From<&'a Cdr> for Tenancy<'a> {
    fn from(cdr: &'a Cdr) -> Self {
        let program = cdr.details.program.as_ref().map(|program| &program.tenant);
        Self { tenant: &cdr.tenant, program, decision: cdr.decision.as_ref() }
    }
}

impl View {
    pub(crate) fn new(caller: &Caller, config: &watch::Receiver<Arc<ActiveConfig>>) -> Self {
        let tenant = caller.tenant.as_ref().map(|tenant| {
            let active = config.borrow();
            let own = active.tenants.trunks_of(tenant);
            let own = own.filter(|trunk| trunk.role.owner(&trunk.tenant) == Some(tenant));
            let own_trunks = own.map(|trunk| trunk.name.clone()).collect();
            Arc::new(TenantFilter { name: tenant.clone(), own_trunks })
        });
        Self { tenant, masks_numbers: caller.role == AccessRole::Support }
    }

    pub(crate) fn tenant_filter(&self) -> Option<Arc<TenantFilter>> {
        self.tenant.clone()
    }

    const fn is_complete(&self) -> bool {
        !self.is_for_tenant() && !self.masks_numbers
    }

    const fn is_for_tenant(&self) -> bool {
        self.tenant.is_some()
    }

    /// Returns whether the view shows the name of a trunk.
    pub(crate) fn shows_trunk(&self, trunk: &str) -> bool {
        self.tenant.as_ref().is_none_or(|tenant| tenant.shows_trunk(trunk))
    }

    /// Returns whether the view shows the inbound leg of a call. A call that one of the tenant's
    /// numbers has forwarded belongs to the tenant, but its inbound leg is a carrier's.
    fn shows_caller(&self, trunk: &str, decision: Option<&RouteDecision>) -> bool {
        let is_foreign = decision.is_some_and(|decision| decision.has_foreign_caller);
        !self.is_for_tenant() || (self.shows_trunk(trunk) && !is_foreign)
    }

    /// Applies the view to a value that is sent in another format than JSON, or as part of a stream.
    pub(crate) fn show<T>(&self, mut value: T) -> Result<T, ReplicaError>
    where
        T: Restrict + Serialize + DeserializeOwned,
    {
        if let Some(tenant) = &self.tenant {
            value.restrict(tenant);
        }
        if !self.masks_numbers {
            return Ok(value);
        }
        serde_json::to_value(value).map(masked).and_then(serde_json::from_value).map_err(unreadable)
    }

    /// Parses the filters that all call searches share.
    pub(crate) fn criteria(
        &self,
        number: Option<&str>,
        trunk: Option<&str>,
        status: Option<&str>,
        address: Option<&str>,
    ) -> Result<CallCriteria, Problem> {
        Ok(CallCriteria {
            number: params::number("number", number)?,
            trunk: trunk.map(Name::from),
            is_for_tenant: self.is_for_tenant(),
            status: status.map(|text| params::parse("status", text, "486")).transpose()?,
            address: address.map(|text| params::parse("address", text, "192.0.2.7")).transpose()?,
        })
    }

    /// Returns a CDR as the token sees it.
    pub(crate) fn cdr(&self, cdr: &Cdr) -> Result<CdrView, ReplicaError> {
        self.cdr_as(CdrView::from(cdr), cdr)
    }

    /// Like [`Self::cdr`], for another representation of `cdr`, such as an interim record.
    pub(crate) fn cdr_as(&self, mut shown: CdrView, cdr: &Cdr) -> Result<CdrView, ReplicaError> {
        if !self.shows_caller(&cdr.trunk_in, cdr.decision.as_ref()) {
            shown.caller_call_id.clear();
            shown.caller_address = None;
            shown.user = None;
            shown.diverted_by.iter_mut().for_each(hide_host);
            // The "number" of a URI without a user part is its host.
            if !has_user(&cdr.from) || cdr.hides_caller() {
                shown.caller.clear();
                shown.received_caller.clear();
            }
        }
        self.hide_hosts(&mut shown.from, &mut shown.to, &cdr.trunk_in, cdr.decision.as_ref());
        let cause = self.cause(&cdr.cause);
        shown.end_reason = cause.reason;
        shown.cause = cause.text.to_string();
        if self.is_other(cdr.details.program.as_ref().map(|program| &program.tenant)) {
            shown.application = None;
            shown.metadata = None;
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
            |party: Option<&ChargedParty>| self.is_other(party.map(|party| &party.charge.tenant));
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
        if self.is_other(of.program) {
            shown.script = None;
            shown.streams.clear();
        }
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
        let own = self.tenant.as_ref().map(|tenant| &tenant.name);
        let payer = own.or(of.program).unwrap_or(of.tenant);
        shown.settle(cdrs, payer);
        self.hide_hosts(&mut shown.from, &mut shown.to, &shown.trunk_in, of.decision);
        if self.is_other(Some(of.tenant)) {
            let uri = |party: &str| format!("sip:{}@hidden.invalid", number_of(party));
            shown.from = uri(&shown.calling_party);
            shown.to = uri(&shown.called_party);
            shown.tenant = payer.clone();
            shown.trunk_in = Name::default();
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
        from: &mut String,
        to: &mut String,
        trunk: &str,
        decision: Option<&RouteDecision>,
    ) {
        if !self.shows_caller(trunk, decision) {
            if decision.is_some_and(|decision| decision.hides_caller) {
                from.clear();
            }
            hide_host(from);
            hide_host(to);
        } else if self.is_for_tenant() && decision.is_some_and(|decision| decision.is_redirected) {
            hide_host(to);
        }
    }

    /// Returns an event as the token sees it.
    pub(crate) fn event(&self, event: &Event) -> Result<EventView, ReplicaError> {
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
            if row.subject.value(Dimension::TrunkIn).is_some_and(|trunk| !self.shows_trunk(trunk)) {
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
    pub(crate) fn check_filters(&self, operation: &Operation, uri: &Uri) -> Result<(), Problem> {
        if self.is_complete() || operation.endpoint.method != Method::GET {
            return Ok(());
        }
        // The route rejects a malformed query.
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri).map(|Query(pairs)| pairs);
        let declared = operation.query_parameters();
        for (name, value) in pairs.unwrap_or_default() {
            let is_declared = declared.iter().any(|parameter| parameter.name == name);
            let is_allowed = self.tenant.as_ref().is_none_or(|tenant| {
                let allows = |at: &Operation| tenant.allows(at.tenant_parameters, &name, &value);
                // A stray parameter of another endpoint, such as `limit`, selects nothing. The
                // route ignores it or responds with 400, as it does for every token.
                if is_declared { allows(operation) } else { holdline_api::operations().any(allows) }
            });
            let name = shortened(&name);
            if !is_allowed {
                return Err(Forbidden::problem(
                    format!("{name}={} requires a token for all tenants", shortened(&value)),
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

    /// Returns a route's reply as the token may get it. The route has restricted its fields.
    pub(crate) fn reply(
        &self,
        operation: &Operation,
        reply: Reply<String>,
    ) -> Result<Reply<String>, Problem> {
        if reply.is_raw() && !self.is_complete() && !operation.handler_filters {
            return Err(StateUnreadable::problem(
                "the response cannot be reduced to what this token may see",
                "request JSON, or a shorter page",
            ));
        }
        if !self.masks_numbers {
            return Ok(reply);
        }
        reply.try_map(|json| {
            Ok(masked(serde_json::from_str(&json).map_err(unreadable)?).to_string())
        })
    }

    /// Returns a problem as the token sees it.
    pub(crate) fn problem(&self, mut problem: Problem) -> Problem {
        if self.masks_numbers {
            problem.detail = mask::text(&problem.detail);
            problem.next_step = mask::text(&problem.next_step);
        }
        problem
    }
}

fn masked(mut json: serde_json::Value) -> serde_json::Value {
    mask::json("", &mut json);
    json
}

fn unreadable(error: serde_json::Error) -> ReplicaError {
    ReplicaError::Unreadable(Box::new(error))
}

/// Keeps only the user part of a URI that a carrier or another tenant has written.
fn hide_host(uri: &mut String) {
    let user = if has_user(uri) { number_of(uri) } else { "anonymous" };
    *uri = format!("sip:{user}@hidden.invalid");
}

fn has_user(uri: &str) -> bool {
    uri.contains('@') || uri.starts_with("tel:")
}
