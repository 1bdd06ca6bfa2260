//! Route tests. They explain how a call would be routed.

use std::sync::Arc;

use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{Problem, RouteApi, RouteTargetView, RouteTestBody, RouteTestView, time};
use holdline_control::Control;
use holdline_model::{CallId, Cdr, CdrId, Name, USERS};
use holdline_routing::{RouteExplanation, TestedCall};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::switch_handle::SwitchHandle;
use holdline_runtime::{Replica, ReplicaError};
use holdline_sip::message::Uri;
use holdline_storage::CdrQuery;
use tokio::sync::watch;

use crate::dispatch::Context;
use crate::params;

#[derive(Clone)]
pub(super) struct RouteTests {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
    switch: Arc<dyn SwitchHandle>,
}

impl RouteApi<Context> for RouteTests {
    async fn test_route(&self, _: &Context, body: RouteTestBody) -> Result<RouteTestView, Problem> {
        let old = match &body.cdr {
            Some(id) => Some(self.cdr(id).await?),
            None => None,
        };
        let found = self.explain(tested_call(body, old.as_ref())?).await?;
        let rejected = found
            .rejection
            .as_ref()
            .map(|cause| format!("rejected with {}: {}", cause.status, cause.text));
        let targets = found.targets.into_iter().map(|(target, headers)| RouteTargetView {
            trunk: target.trunk,
            uri: target.uri,
            address: format!("{} {}", target.flow.transport.param(), target.flow.peer),
            headers,
        });
        Ok(RouteTestView {
            config_version: found.version,
            steps: old.iter().map(describe_cdr).chain(found.steps).chain(rejected).collect(),
            targets: targets.collect(),
            limits: found.limits,
            status: found.rejection.map(|cause| cause.status),
        })
    }
}

impl RouteTests {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            config: control.services.config.clone(),
            switch: Arc::clone(&control.switch),
        }
    }

    /// Returns where a call would be routed, and why.
    async fn explain(&self, call: TestedCall) -> Result<RouteExplanation, ReplicaError> {
        let config = Arc::clone(&self.config.borrow());
        let switch = Arc::clone(&self.switch);
        self.replica.read(move |_| switch.explain(&call, &config)).await
    }

    /// Routes a call, without regard to limits and balances. It blocks.
    pub(super) fn routed(&self, call: &TestedCall, config: &ActiveConfig) -> RouteExplanation {
        self.switch.route(call, config)
    }

    /// Looks up a CDR by its own id or by that of its call.
    async fn cdr(&self, id: &str) -> Result<Cdr, Problem> {
        let found = if let Ok(call) = id.parse::<CallId>() {
            self.replica.cdr_of(call).await?
        } else {
            let id: CdrId = params::parse("cdr", id, "1234.0")?;
            let after = match id.position.checked_sub(1) {
                Some(position) => CdrId { position, ..id },
                None => CdrId { index: id.index.saturating_sub(1), position: u32::MAX },
            };
            let query = CdrQuery { after: Some(after), limit: 1, ..CdrQuery::default() };
            match self.replica.cdrs(&query).await {
                Err(ReplicaError::BeyondRecords(..)) => None,
                page => page?.items.into_iter().find(|cdr| cdr.id == id),
            }
        };
        found.ok_or_else(|| {
            NotFound::problem(format!("CDR {id} does not exist"), "see holdline cdr list")
        })
    }
}

/// Builds the call that a request describes. `old` supplies what the request omits.
fn tested_call(body: RouteTestBody, old: Option<&Cdr>) -> Result<TestedCall, Problem> {
    let (from, to) = old.map(Cdr::replayed).unzip();
    let to = body.to.as_deref().or(to).ok_or_else(|| {
        BadRequest::problem("the request does not specify a call", "set `to` or `cdr`")
    })?;
    let headers = body.headers.iter().map(|field| match field.split_once(':') {
        Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
        None => Err(BadRequest::problem(
            format!("\"{}\" is not a header field", params::shortened(field)),
            "use the form Name: value",
        )),
    });
    let name =
        |given: Option<String>, was: Option<&Name>| given.map(Name::from).or_else(|| was.cloned());
    Ok(TestedCall {
        from: uri(body.from.as_deref().or(from).unwrap_or("sip:anonymous@anonymous.invalid"))?,
        is_past_caller: body.from.is_none() && old.is_some(),
        to: uri(to)?,
        is_past_callee: body.to.is_none(),
        trunk: name(body.trunk, old.map(|cdr| &cdr.trunk_in)).filter(|name| name.as_str() != USERS),
        tenant: name(body.tenant, old.map(|cdr| &cdr.tenant)).unwrap_or_else(|| "default".into()),
        headers: headers.collect::<Result<_, _>>()?,
        pop: name(body.pop, old.map(|cdr| &cdr.pop)),
        at: body
            .at
            .map(|at| params::time("at", &at))
            .transpose()?
            .or(old.map(|cdr| cdr.started_at)),
    })
}

pub(super) fn uri(text: &str) -> Result<String, Problem> {
    let uri = match text.find([':', '@']).map(|at| text[at..].starts_with(':')) {
        Some(true) => text.to_owned(),
        Some(false) => format!("sip:{text}"),
        None => format!("sip:{}{}", text.replace(' ', ""), TestedCall::HERE),
    };
    match Uri::parse(&uri) {
        Ok(_) => Ok(uri),
        Err(error) => Err(BadRequest::problem(
            format!("\"{}\": {error}", params::shortened(text)),
            "use a number such as +4969123, or a SIP URI",
        )),
    }
}

/// Describes how a past call was routed.
fn describe_cdr(cdr: &Cdr) -> String {
    let by = cdr
        .decision
        .as_ref()
        .map(|decision| format!(" with configuration version {}", decision.version))
        .unwrap_or_default();
    format!(
        "at {} the call from {} to {} went to {}{by} ({} {}); today:",
        time::format(cdr.started_at),
        cdr.caller(),
        cdr.callee(),
        cdr.trunk_out.as_deref().unwrap_or("no trunk"),
        cdr.cause.status,
        cdr.cause.text
    )
}
