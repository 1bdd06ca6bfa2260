//! Places calls, and gives orders to active ones.
//!
//! Invariant: only the tenant that pays for the parties that an order dials may give it.

pub(super) mod validate;

use std::sync::Arc;

use holdline_api::kind::Unavailable;
use holdline_api::{
    CALL_LOCATION, CallBody, CallControlApi, CallDetailView, CallTransferBody, DigitsBody, Problem,
    RedirectBody, Reply,
};
use holdline_control::Control;
use holdline_history::traces::Traces;
use holdline_model::conference::JoinSettings;
use holdline_model::program::{CallError, Dialect, Instructions, NewCall, Order, RequestKey, Verb};
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{CallId, Cause, EndReason, Name};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_trace::{Observation, UnplacedCall, printable};
use tokio::sync::watch;

use super::call::Calls;
use super::tenant::KnownTenants;
use crate::call_error::CallRequestError;
use crate::dispatch::Context;
use crate::params::shortened;
use crate::view::View;
use crate::{Caller, idempotency};

/// The length to which each text of an invalid request is cut in its trace.
const MAX_TRACED_BYTES: usize = 256;

pub(crate) struct CallControl {
    calls: Calls,
    owners: Arc<holdline_control::Calls>,
    tenants: KnownTenants,
    config: watch::Receiver<Arc<ActiveConfig>>,
    traces: Arc<Traces>,
    clock: Clock,
    /// Whether this node has a speech-to-text service.
    can_transcribe: bool,
}

impl CallControlApi<Context> for CallControl {
    async fn create_call(
        &self,
        context: &Context,
        body: CallBody,
    ) -> Result<Reply<CallDetailView>, Problem> {
        let placed = self.place(context, &body, Dialect::Json).await?;
        let location = format!("{}/{}", holdline_api::create_call::PATH, placed.call.id);
        Ok(Reply::new(placed).header(CALL_LOCATION, location))
    }

    async fn hold_call(&self, context: &Context, call: CallId) -> Result<CallDetailView, Problem> {
        self.calls.controlled(&context.caller, call).await?;
        Ok(self.order(context, call, Order::Hold, "held").await?)
    }

    async fn resume_call(
        &self,
        context: &Context,
        call: CallId,
    ) -> Result<CallDetailView, Problem> {
        self.calls.controlled(&context.caller, call).await?;
        Ok(self.order(context, call, Order::Resume, "resumed").await?)
    }

    async fn transfer_call(
        &self,
        context: &Context,
        call: CallId,
        body: CallTransferBody,
    ) -> Result<CallDetailView, Problem> {
        let to = validate::party("to", &body.to)?;
        let (_, tenant) = self.calls.controlled(&context.caller, call).await?;
        let order = Order::Transfer { tenant, side: body.side.into(), to };
        let done = format!("transferred the {} of", body.side);
        Ok(self.order(context, call, order, &done).await?)
    }

    async fn redirect_call(
        &self,
        context: &Context,
        call: CallId,
        body: RedirectBody,
    ) -> Result<CallDetailView, Problem> {
        Ok(self.redirect(context, call, &body, Dialect::Json).await?)
    }

    async fn send_digits(
        &self,
        context: &Context,
        call: CallId,
        body: DigitsBody,
    ) -> Result<CallDetailView, Problem> {
        let digits = validate::digits("digits", &body.digits)?;
        self.calls.controlled(&context.caller, call).await?;
        let order = Order::Digits { side: body.side.into(), digits };
        // The digits may be a PIN, so they are not audited.
        let done = format!("sent digits to the {} of", body.side);
        Ok(self.order(context, call, order, &done).await?)
    }
}

/// The Twilio-compatible API also uses these methods. `dialect` is that of the request.
impl CallControl {
    pub(crate) fn new(control: &Control) -> Self {
        Self {
            calls: Calls::new(control),
            owners: Arc::clone(&control.calls),
            tenants: KnownTenants::new(control),
            config: control.services.config.clone(),
            traces: control.services.traces.clone(),
            clock: control.replica.clock.clone(),
            can_transcribe: control.services.applications.can_transcribe(),
        }
    }

    /// Places a call, and returns once a quorum has it. A repeat with the same `Idempotency-Key` and
    /// body returns the same call.
    pub(crate) async fn place(
        &self,
        context: &Context,
        body: &CallBody,
        dialect: Dialect,
    ) -> Result<CallDetailView, CallRequestError> {
        let request = self.prepare(context, body, None, dialect).await?;
        self.submit(context, request).await
    }

    /// Validates a request for a call. With `join`, the body has no instructions.
    pub(super) async fn prepare(
        &self,
        context: &Context,
        body: &CallBody,
        join: Option<&JoinSettings>,
        dialect: Dialect,
    ) -> Result<NewCall, CallRequestError> {
        let key = idempotency::key(&context.head.headers)?;
        let tenant = self.payer(&context.caller, body.tenant.as_deref()).await?;
        self.validated(tenant.clone(), body, join, key, dialect).inspect_err(|error| {
            if let CallRequestError::Invalid { detail, .. } = error {
                self.trace_invalid(tenant, &body.from, &body.to, detail);
            }
        })
    }

    pub(super) async fn submit(
        &self,
        context: &Context,
        request: NewCall,
    ) -> Result<CallDetailView, CallRequestError> {
        let outcome = self.owners.create(request.clone()).await?;
        let call = outcome.map_err(|error| rejected(&context.view, error))?;
        // The call is placed, so the response is a success even if its record cannot be read.
        let shown = self.calls.details(context, call).await;
        Ok(shown.unwrap_or_else(|_| CallDetailView::queued(call, &request, self.clock.utc())))
    }

    /// Traces a request for a call that failed validation, and so reaches no shard.
    pub(crate) fn trace_invalid(&self, tenant: Name, from: &str, to: &str, reason: &str) {
        let traced =
            |text: &str| Name::from(printable(&text[..text.floor_char_boundary(MAX_TRACED_BYTES)]));
        let mut key = [0_u8; 32];
        if getrandom::fill(&mut key).is_ok() {
            let call = UnplacedCall::invalid(key, tenant, traced(from), traced(to), traced(reason));
            self.traces.observe(Observation::NotPlaced(Box::new(call)));
        }
    }

    /// Replaces a call's script. In `/v1`, a URL is requested in the dialect that the call has.
    pub(crate) async fn redirect(
        &self,
        context: &Context,
        call: CallId,
        body: &RedirectBody,
        dialect: Dialect,
    ) -> Result<CallDetailView, CallRequestError> {
        let (record, tenant) = self.calls.controlled(&context.caller, call).await?;
        let config = Arc::clone(&self.config.borrow());
        let (instructions, configured) =
            validate::instructions(&config, &tenant, body, self.can_transcribe)?;
        let dialect = configured.unwrap_or(match (dialect, &record.program) {
            (Dialect::Json, Some(program)) => program.dialect,
            (own, _) => own,
        });
        let order = Order::Redirect { tenant, dialect, instructions };
        self.order(context, call, order, "redirected").await
    }

    /// Commits an order, audits it as `done`, and returns the call.
    async fn order(
        &self,
        context: &Context,
        call: CallId,
        order: Order,
        done: &str,
    ) -> Result<CallDetailView, CallRequestError> {
        self.owners.order(call, order).await?.map_err(|error| rejected(&context.view, error))?;
        context.caller.audit([format!("{done} call {call}")]);
        self.calls.details(context, call).await
    }

    fn validated(
        &self,
        tenant: Name,
        body: &CallBody,
        join: Option<&JoinSettings>,
        key: Option<&[u8]>,
        dialect: Dialect,
    ) -> Result<NewCall, CallRequestError> {
        let config = Arc::clone(&self.config.borrow());
        let to = validate::party("to", &body.to)?;
        let from = validate::party("from", &body.from)?;
        let (instructions, configured) = match join {
            Some(join) => (Instructions::Verbs(vec![Verb::from(join.clone())]), None),
            None => validate::instructions(&config, &tenant, &body.into(), self.can_transcribe)?,
        };
        let recording = body.record.as_ref().map(|record| validate::recording(&config, record));
        let digits = body.send_digits.as_ref().map(|text| validate::digits("send_digits", text));
        let mut random = [0; 16];
        getrandom::fill(&mut random)
            .map_err(|error| Unavailable::problem(error.to_string(), "retry"))?;
        // The parsed body is hashed, so that a retry may differ in white space and field order.
        let request = serde_json::to_vec(&(body, join, dialect)).unwrap_or_default();
        Ok(NewCall {
            key: RequestKey::new(&tenant, key, random, &request),
            tenant,
            from,
            to,
            send_digits: digits.transpose()?.unwrap_or_default(),
            instructions,
            dialect: configured.unwrap_or(dialect),
            callback: validate::callback(&config, body)?,
            timeout: validate::timeout(body.timeout_s)?,
            max_duration: validate::max_duration(body.max_duration_s)?,
            headers: validate::headers(&body.headers)?,
            metadata: validate::metadata(&body.metadata)?,
            recording: recording.transpose()?.map(Box::new),
        })
    }

    /// Returns the tenant for which a call is placed.
    pub(super) async fn payer(
        &self,
        caller: &Caller,
        named: Option<&str>,
    ) -> Result<Name, CallRequestError> {
        let tenant = caller.resolve_tenant(named.map(Name::from))?;
        let tenant = tenant.unwrap_or_else(|| DEFAULT_TENANT.into());
        if caller.tenant.is_none() && !self.tenants.exists(&tenant).await? {
            let detail = format!("tenant \"{}\" does not exist", shortened(&tenant));
            return Err(CallRequestError::Invalid { field: "tenant", detail });
        }
        Ok(tenant)
    }
}

/// Removes the names of limits and rules, which may identify a carrier, from a rejection.
pub(super) fn rejected(view: &View, mut error: CallError) -> CallRequestError {
    if let CallError::Unroutable(cause) | CallError::Limited { cause, .. } = &mut error {
        if cause.reason == EndReason::Suspended {
            let text = "the tenant or the calling user is suspended".into();
            let cause = Cause { text, ..*cause };
            return CallError::Limited { cause, retry_after_ms: None }.into();
        }
        *cause = view.cause(cause);
    }
    error.into()
}
