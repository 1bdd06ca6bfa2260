//! Places, shows and controls calls for one caller, in `/v1` and in Twilio's dialect.
//!
//! Invariant: a tenant's token reaches only the calls that belong to its tenant, and those that its
//! tenant's application runs. Roles are checked before, by the router.

mod error;
mod history;
mod validate;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use holdline_api::kind::Unavailable;
use holdline_api::{CallBody, CallDetailView, CallTransferBody, CallView, DigitsBody};
use holdline_api::{Problem, RedirectBody};
use holdline_model::program::{CallError, Dialect, NewCall, Order, RequestKey};
use holdline_model::{CallId, CallRecord, Cause, Cdr, EndReason, LegId, Name, Phase, SlotRecord};
use holdline_trace::{Observation, UnplacedCall, printable};

pub(crate) use self::error::CallRequestError;
pub(crate) use self::history::HistoryQuery;
pub(super) use self::validate::status;
use crate::params::shortened;
use crate::view::View;
use crate::{AdminOptions, Caller};

/// The calls that one caller may see and control. Its views hide hosts and causes from a tenant, but
/// are not yet filtered by field.
#[derive(Clone, Debug)]
pub(crate) struct Calls {
    pub(crate) options: AdminOptions,
    pub(crate) caller: Caller,
    pub(crate) view: View,
    /// The dialect of the request, in which its URLs are requested.
    pub(crate) dialect: Dialect,
}

impl Calls {
    /// Places a call, and returns once a quorum has it. A repeat with the same `key` and body
    /// returns the same call.
    pub(crate) async fn create(
        &self,
        body: &CallBody,
        key: Option<&[u8]>,
    ) -> Result<CallDetailView, CallRequestError> {
        let (api, tenant) = (&*self.options.api, self.payer(body.tenant.as_deref()).await?);
        let request = self.validated(tenant.clone(), body, key).inspect_err(|error| {
            if let CallRequestError::Invalid { detail, .. } = error {
                self.trace_invalid(tenant, [body.from.as_str(), body.to.as_str()], detail);
            }
        })?;
        let call = api.create_call(request.clone()).await?.map_err(|it| self.rejected(it))?;
        // The call is placed, so the response is a success even if its record cannot be read.
        let shown = self.show(call).await;
        Ok(shown.unwrap_or_else(|_| CallDetailView::queued(call, &request, api.now())))
    }

    /// Traces a request for a call that failed validation, and so reaches no shard.
    pub(crate) fn trace_invalid(&self, tenant: Name, [from, to]: [&str; 2], reason: &str) {
        let [from, to, reason] = [from, to, reason]
            .map(|text| Name::from(printable(&text[..text.floor_char_boundary(MAX_TRACED_BYTES)])));
        let mut key = [0_u8; 32];
        if getrandom::fill(&mut key).is_ok() {
            let call = UnplacedCall::invalid(key, tenant, [from, to], reason);
            self.options.api.traces.observe(Observation::NotPlaced(Box::new(call)));
        }
    }

    fn validated(
        &self,
        tenant: Name,
        body: &CallBody,
        key: Option<&[u8]>,
    ) -> Result<NewCall, CallRequestError> {
        let api = &*self.options.api;
        let (to, from) = (validate::party("to", &body.to)?, validate::party("from", &body.from)?);
        let (instructions, dialect) = validate::instructions(api, &tenant, &body.into())?;
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|it| Unavailable::problem(it.to_string(), "retry"))?;
        // The parsed body is hashed, so that a retry may differ in white space and field order.
        let request = serde_json::to_vec(&(body, self.dialect)).unwrap_or_default();
        Ok(NewCall {
            key: RequestKey::new(&tenant, key, random, &request),
            tenant,
            from,
            to,
            instructions,
            dialect: dialect.unwrap_or(self.dialect),
            callback: validate::callback(api, body)?,
            timeout: validate::timeout(body.timeout_s)?,
            max_duration: validate::max_duration(body.max_duration_s)?,
            headers: validate::headers(&body.headers)?,
            metadata: validate::metadata(&body.metadata)?,
        })
    }

    /// Returns a call, from its record or else from its CDR.
    pub(crate) async fn show(&self, call: CallId) -> Result<CallDetailView, CallRequestError> {
        let api = &*self.options.api;
        if let Some((record, slot)) = self.record(call).await? {
            let (learned, cdrs) = (api.media_of(call).await?, self.cdrs_of(&record).await);
            let details = CallDetailView::new(&record, slot.as_ref(), &learned);
            return Ok(self.view.call_details(&record, details, &cdrs));
        }
        let cdrs = api.cdr_search().cdrs_of(call).await?;
        let own = cdrs.iter().find(|cdr| cdr.details.kind.is_none() && self.can_see_cdr(cdr));
        Ok(self.view.ended_call(own.ok_or(CallError::NotFound)?, &cdrs))
    }

    /// Returns the summary of a call that the caller may see.
    pub(super) async fn summary(&self, record: &CallRecord, slot: Option<&SlotRecord>) -> CallView {
        self.view.call(record, slot, &self.cdrs_of(record).await)
    }

    /// Hangs up a call. Returns `false` if it had already ended.
    pub(crate) async fn hang_up(&self, call: CallId) -> Result<bool, CallRequestError> {
        let Some(record) = self.active(call).await? else { return Ok(false) };
        // The tenant that has sent the call may end it for as long as it takes part.
        if record.leg(LegId::Inbound).is_none_or(|leg| leg.is_leaving()) {
            self.controller(&record)?;
        }
        self.options.api.hang_up(call).await?;
        self.caller.audit([format!("hung up call {call}")]);
        tracing::info!(event = "call.hung_up", %call, "call hung up by an administrator");
        Ok(true)
    }

    pub(super) async fn hold(&self, call: CallId, is_held: bool) -> Result<(), CallRequestError> {
        self.controlled(call).await?;
        match is_held {
            true => self.order(call, Order::Hold, "held").await,
            false => self.order(call, Order::Resume, "resumed").await,
        }
    }

    pub(super) async fn transfer(
        &self,
        call: CallId,
        body: &CallTransferBody,
    ) -> Result<(), CallRequestError> {
        let to = validate::party("to", &body.to)?;
        let (_, tenant) = self.controlled(call).await?;
        let done = format!("transferred the {} of", body.side.as_str());
        self.order(call, Order::Transfer { tenant, side: body.side.into(), to }, &done).await
    }

    /// Replaces a call's script. In `/v1`, a URL is requested in the dialect that the call has.
    pub(crate) async fn redirect(
        &self,
        call: CallId,
        body: &RedirectBody,
    ) -> Result<(), CallRequestError> {
        let (record, tenant) = self.controlled(call).await?;
        let (instructions, dialect) = validate::instructions(&self.options.api, &tenant, body)?;
        let dialect = dialect.unwrap_or(match (self.dialect, &record.program) {
            (Dialect::Json, Some(program)) => program.dialect,
            (own, _) => own,
        });
        self.order(call, Order::Redirect { tenant, dialect, instructions }, "redirected").await
    }

    pub(super) async fn send_digits(
        &self,
        call: CallId,
        body: &DigitsBody,
    ) -> Result<(), CallRequestError> {
        let digits = validate::digits(&body.digits)?;
        self.controlled(call).await?;
        // The digits may be a PIN, so they are not audited.
        let done = format!("sent digits to the {} of", body.side.as_str());
        self.order(call, Order::Digits { side: body.side.into(), digits }, &done).await
    }

    async fn order(&self, call: CallId, order: Order, done: &str) -> Result<(), CallRequestError> {
        self.options.api.order_call(call, order).await?.map_err(|error| self.rejected(error))?;
        self.caller.audit([format!("{done} call {call}")]);
        Ok(())
    }

    /// Returns the tenant for which a call is placed.
    async fn payer(&self, named: Option<&str>) -> Result<Name, CallRequestError> {
        let tenant = self.caller.resolve_tenant(named.map(Into::into))?;
        let tenant = tenant.unwrap_or_else(|| super::users::DEFAULT_TENANT.into());
        if self.caller.tenant.is_none() && !self.options.api.tenants().exists(&tenant).await? {
            let detail = format!("tenant \"{}\" does not exist", shortened(&tenant));
            return Err(CallRequestError::Invalid { field: "tenant", detail });
        }
        Ok(tenant)
    }

    /// Returns the tenant that pays for the parties that an order dials. Only that tenant may give
    /// orders.
    fn controller(&self, record: &CallRecord) -> Result<Name, CallError> {
        let tenant = record.program.as_ref().map_or(&record.admission.tenant, |it| &it.tenant);
        match self.caller.can_see(tenant) {
            true => Ok(tenant.clone()),
            false => Err(CallError::Conflict("the callee's application controls the call".into())),
        }
    }

    /// Returns the record of a call that the caller may give an order, and its controller.
    async fn controlled(&self, call: CallId) -> Result<(CallRecord, Name), CallRequestError> {
        let ended = || CallError::Conflict("the call has ended".to_owned());
        let record = self.active(call).await?.ok_or_else(ended)?;
        let tenant = self.controller(&record)?;
        Ok((record, tenant))
    }

    /// Returns the record of a call, or `None` if it has ended.
    async fn active(&self, call: CallId) -> Result<Option<CallRecord>, CallRequestError> {
        if let Some((record, _)) = self.record(call).await? {
            return Ok(Some(record).filter(|it| it.phase != Phase::Finished));
        }
        match self.options.api.cdr_search().cdr_of(call).await? {
            Some(cdr) if self.can_see_cdr(&cdr) => Ok(None),
            Some(_) | None => Err(CallError::NotFound.into()),
        }
    }

    async fn record(
        &self,
        call: CallId,
    ) -> Result<Option<(CallRecord, Option<SlotRecord>)>, CallRequestError> {
        let is_visible = |it: &CallRecord| {
            self.caller.can_see(&it.admission.tenant)
                || it.program.as_ref().is_some_and(|it| self.caller.can_see(&it.tenant))
        };
        Ok(self.options.api.call(call).await?.filter(|(record, _)| is_visible(record)))
    }

    fn can_see_cdr(&self, cdr: &Cdr) -> bool {
        self.caller.can_see(&cdr.tenant)
            || cdr.details.program.as_ref().is_some_and(|it| self.caller.can_see(&it.tenant))
    }

    /// Returns the CDRs of a tombstone. A node that is still fetching CDRs shows it without them.
    async fn cdrs_of(&self, record: &CallRecord) -> Vec<Cdr> {
        match record.end {
            Some(_) => self.options.api.cdr_search().cdrs_of(record.call).await.unwrap_or_default(),
            None => Vec::new(),
        }
    }

    /// Removes the names of limits and rules, which may identify a carrier, from a rejection.
    fn rejected(&self, mut error: CallError) -> CallRequestError {
        if let CallError::Unroutable(cause) | CallError::Limited { cause, .. } = &mut error {
            if cause.reason == EndReason::Suspended {
                let text = "the tenant or the calling user is suspended".into();
                let cause = Cause { text, ..*cause };
                return CallError::Limited { cause, retry_after_ms: None }.into();
            }
            *cause = self.view.cause(cause);
        }
        error.into()
    }
}

impl FromRequestParts<AdminOptions> for Calls {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &AdminOptions) -> Result<Self, Problem> {
        Ok(Self {
            options: state.clone(),
            caller: Caller::from_request_parts(parts, state).await?,
            view: View::from_request_parts(parts, state).await?,
            dialect: Dialect::Json,
        })
    }
}

/// The length to which each text of an invalid request is cut in its trace.
const MAX_TRACED_BYTES: usize = 256;
