//! Lists, shows and hangs up calls. A call's id stays valid after the call has ended, because its CDR
//! is then used.
//!
//! Invariant: a tenant's token reaches only the calls that belong to its tenant, and those that its
//! tenant's application runs. Roles are checked before, by the router.

use std::sync::Arc;

use axum::http::StatusCode;
use holdline_api::{
    CALL_ID, CallApi, CallDetailView, CallState, CallStatusName, CallView, CallsQuery, PageView,
    Problem, Reply,
};
use holdline_control::Control;
use holdline_model::media::MediaState;
use holdline_model::program::CallError;
use holdline_model::{
    CallCriteria, CallId, CallRecord, Cdr, LegId, Name, Phase, SearchedCall, Side,
};
use holdline_runtime::{Page, Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};

use super::slot::in_utc;
use crate::call_error::{CallRequestError, one_of};
use crate::dispatch::Context;
use crate::{Caller, params};

/// The number of call records read at a time.
const CHUNK: usize = 512;

/// The maximum number of call records scanned for one page.
const SCAN_LIMIT: usize = 20_000;

#[derive(Clone)]
pub(crate) struct Calls {
    replica: Replica,
    owners: Arc<holdline_control::Calls>,
}

impl CallApi<Context> for Calls {
    async fn list_calls(
        &self,
        Context { caller, view, .. }: &Context,
        query: CallsQuery,
    ) -> Result<PageView<CallView>, Problem> {
        let status = query.status.as_deref();
        let status = status
            .map(|name| one_of("status", name, &CallStatusName::ALL, CallStatusName::as_str))
            .transpose()?;
        let state = match (query.state, status) {
            (CallState::Active, Some(status)) if !status.is_active() => CallState::Finished,
            (state, _) => state,
        };
        let cursor = query.cursor.as_deref();
        let scan = CallScan {
            state,
            after: cursor.map(|text| params::parse("cursor", text, CALL_ID.example)).transpose()?,
            criteria: view.criteria(
                query.number.as_deref(),
                query.trunk.as_deref(),
                None,
                query.address.as_deref(),
            )?,
            limit: params::limit(query.limit)?,
            tenant: caller.resolve_tenant(query.tenant.map(Name::from))?,
            call_id: query.call_id,
        };
        let page = self.replica.read(move |state| scan.page(state)).await?;
        let mut items = Vec::new();
        for record in &page.items {
            let slot = self.replica.state.slot(record.call.slot);
            let cdrs = self.cdrs_of(record).await;
            items.push(view.call(record, slot.as_ref(), &cdrs));
        }
        items.retain(|call| status.is_none_or(|status| status == call.status));
        Ok(PageView { items, next: page.next.map(|call| call.to_string()) })
    }

    async fn show_call(&self, context: &Context, call: CallId) -> Result<CallDetailView, Problem> {
        Ok(self.details(context, call).await?)
    }

    async fn hang_up_call(&self, context: &Context, call: CallId) -> Result<Reply<()>, Problem> {
        let was_active = self.hang_up(&context.caller, call).await?;
        let status = if was_active { StatusCode::ACCEPTED } else { StatusCode::NO_CONTENT };
        Ok(Reply::new(()).status(status))
    }
}

/// The Twilio-compatible API also uses these methods, so they keep the kind of an error.
impl Calls {
    pub(crate) fn new(control: &Control) -> Self {
        Self { replica: control.replica.clone(), owners: Arc::clone(&control.calls) }
    }

    /// Returns a call, from its record or else from its CDR. It hides hosts and causes from a tenant,
    /// but is not yet restricted by field.
    pub(crate) async fn details(
        &self,
        Context { caller, view, .. }: &Context,
        call: CallId,
    ) -> Result<CallDetailView, CallRequestError> {
        let Some(record) = self.record(caller, call).await? else {
            let cdrs = self.replica.cdrs_of(call).await?;
            let own = cdrs.iter().find(|cdr| cdr.details.kind.is_none() && can_see(caller, cdr));
            return Ok(view.ended_call(own.ok_or(CallError::NotFound)?, &cdrs));
        };
        let offset = self.replica.clock.read().offset;
        let slot = self.replica.state.slot(call.slot).map(|slot| in_utc(slot, offset));
        let media = move |state: &StateReader| state.keyed::<MediaState>(&MediaState::key(call));
        let learned = self.replica.read(media).await?.unwrap_or_default();
        let cdrs = self.cdrs_of(&record).await;
        let details = CallDetailView::new(&record, slot.as_ref(), &learned);
        Ok(view.call_details(&record, details, &cdrs))
    }

    /// Hangs up a call. Returns `false` if it had already ended.
    pub(crate) async fn hang_up(
        &self,
        caller: &Caller,
        call: CallId,
    ) -> Result<bool, CallRequestError> {
        let Some(record) = self.active(caller, call).await? else { return Ok(false) };
        // The tenant that has sent the call may end it for as long as it takes part.
        if record.leg(LegId::Inbound).is_none_or(|leg| leg.is_leaving()) {
            controller(caller, &record)?;
        }
        self.owners.hang_up(call).await?;
        caller.audit([format!("hung up call {call}")]);
        tracing::info!(event = "call.hung_up", %call, "call hung up by an administrator");
        Ok(true)
    }

    /// Returns the record of a call that the caller may give an order, and the tenant that pays for
    /// the parties that the order dials.
    pub(super) async fn controlled(
        &self,
        caller: &Caller,
        call: CallId,
    ) -> Result<(CallRecord, Name), CallRequestError> {
        let ended = || CallError::Conflict("the call has ended".to_owned());
        let record = self.active(caller, call).await?.ok_or_else(ended)?;
        let tenant = controller(caller, &record)?;
        Ok((record, tenant))
    }

    /// Returns the record of a call, or `None` if it has ended.
    async fn active(
        &self,
        caller: &Caller,
        call: CallId,
    ) -> Result<Option<CallRecord>, CallRequestError> {
        if let Some(record) = self.record(caller, call).await? {
            return Ok((record.phase != Phase::Finished).then_some(record));
        }
        match self.replica.cdr_of(call).await? {
            Some(cdr) if can_see(caller, &cdr) => Ok(None),
            Some(_) | None => Err(CallError::NotFound.into()),
        }
    }

    /// Returns the record or the tombstone of a call, if the caller may see it.
    async fn record(
        &self,
        caller: &Caller,
        call: CallId,
    ) -> Result<Option<CallRecord>, ReplicaError> {
        let record = self.replica.read(move |state| match state.call(call)? {
            Some(record) if state.is_erased(&record)? => Ok::<_, StateError>(None),
            record => Ok(record),
        });
        Ok(record.await?.filter(|record| {
            caller.can_see(record.tenant())
                || record.program.as_ref().is_some_and(|program| caller.can_see(&program.tenant))
        }))
    }

    /// Returns the CDRs of a tombstone. A node that is still fetching CDRs shows it without them.
    async fn cdrs_of(&self, record: &CallRecord) -> Vec<Cdr> {
        match record.end {
            Some(_) => self.replica.cdrs_of(record.call).await.unwrap_or_default(),
            None => Vec::new(),
        }
    }
}

/// Returns the tenant that controls a call. Only that tenant may give it orders.
fn controller(caller: &Caller, record: &CallRecord) -> Result<Name, CallError> {
    let program = record.program.as_ref();
    let tenant = program.map_or(record.tenant(), |program| &program.tenant);
    match caller.can_see(tenant) {
        true => Ok(tenant.clone()),
        false => Err(CallError::Conflict("the callee's application controls the call".into())),
    }
}

fn can_see(caller: &Caller, cdr: &Cdr) -> bool {
    caller.can_see(&cdr.tenant)
        || cdr.details.program.as_ref().is_some_and(|program| caller.can_see(&program.tenant))
}

/// The filters and the position of a page of call records.
#[derive(Debug, Default)]
pub(crate) struct CallScan {
    pub(crate) state: CallState,
    /// Only this tenant's calls, and those that its applications run.
    pub(crate) tenant: Option<Name>,
    pub(crate) criteria: CallCriteria,
    /// Only the call with this id, or with this Call-ID on either leg.
    pub(crate) call_id: Option<String>,
    pub(crate) after: Option<CallId>,
    pub(crate) limit: usize,
}

impl CallScan {
    /// Returns up to `limit` calls, ordered by id. A page may be short although `next` is set,
    /// because the number of records scanned is bounded too.
    pub(crate) fn page(&self, state: &StateReader) -> Result<Page<CallRecord, CallId>, StateError> {
        let mut items = Vec::new();
        let mut after = self.after;
        let mut scanned = 0;
        loop {
            let page = state.calls(after, CHUNK)?;
            scanned += page.calls.len();
            for call in page.calls {
                after = Some(call.call);
                if self.matches(&call) && !state.is_erased(&call)? {
                    items.push(call);
                }
                if items.len() >= self.limit {
                    return Ok(Page { items, next: after });
                }
            }
            if page.next.is_none() || scanned >= SCAN_LIMIT {
                return Ok(Page { items, next: page.next });
            }
        }
    }

    fn matches(&self, call: &CallRecord) -> bool {
        let is_in_state = match self.state {
            CallState::Active => call.phase != Phase::Finished,
            CallState::Inviting => call.phase == Phase::Inviting,
            CallState::Answered => call.phase == Phase::Answered,
            CallState::Confirmed => call.phase == Phase::Confirmed,
            CallState::Finished => call.phase == Phase::Finished,
            CallState::Any => true,
        };
        let tenant = self.tenant.as_ref();
        let is_own = tenant.is_none_or(|tenant| call.tenant() == tenant);
        let program = call.program.as_ref().filter(|program| Some(&program.tenant) == tenant);
        // A search must not reveal more of another tenant's call than the application is sent.
        let foreign = program.filter(|_| !is_own && self.criteria.is_for_tenant);
        let has_id = |id: &String| {
            let [caller, callee] = Side::BOTH.map(|side| call.call_id(side));
            let decision = call.terms().map(holdline_model::CallTerms::decision_for_owner);
            id.parse::<CallId>().is_ok_and(|id| id == call.call)
                || foreign.is_none()
                    && self.criteria.has_call_id(id, &caller, &callee, decision.as_ref())
        };
        let meets_criteria = || match foreign {
            Some(program) => self.criteria.matches(SearchedCall {
                numbers: [&program.from, &program.to],
                dialed: None,
                ..call.into()
            }),
            None => self.criteria.matches(call),
        };
        is_in_state
            && (is_own || program.is_some())
            && meets_criteria()
            && self.call_id.as_ref().is_none_or(has_id)
    }
}
