//! Route tests. They explain how a call would be routed, by running a call engine that sends nothing.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{Problem, RouteApi, RouteTargetView, RouteTestBody, RouteTestView, time};
use holdline_call::{CallEngine, RejectReason};
use holdline_control::Control;
use holdline_leg::CallOptions;
use holdline_limit::Accounts;
use holdline_model::balance::PAYMENT_REQUIRED;
use holdline_model::{
    CallId, CallRecord, Cause, Cdr, CdrId, Cidr, ClockReading, EndReason, Flow, Name, USERS,
};
use holdline_routing::{RouteExplanation, TestedCall, TrunksView};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::names::KnownNames;
use holdline_runtime::table::SharedTable;
use holdline_runtime::{Replica, ReplicaError};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Uri;
use holdline_storage::{CdrQuery, StateError, StateReader};
use holdline_switch::directory::StateDirectory;
use holdline_switch::network;
use holdline_transport::Ports;
use holdline_transport::dns::Locator;
use tokio::sync::watch;

use crate::dispatch::Context;
use crate::params;

#[derive(Clone)]
pub(super) struct RouteTests {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
    trunks: watch::Receiver<Arc<TrunksView>>,
    locator: Locator,
    slots: SharedTable,
    ports: Ports,
    pop: Name,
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
        let switch = &control.switch;
        Self {
            replica: control.replica.clone(),
            config: switch.config.clone(),
            trunks: switch.trunks.clone(),
            locator: switch.locator.clone(),
            slots: switch.table().clone(),
            ports: switch.ports().clone(),
            pop: control.node_file.node.pop.clone(),
        }
    }

    /// Returns where a call would be routed, and why.
    async fn explain(&self, call: TestedCall) -> Result<RouteExplanation, ReplicaError> {
        let config = Arc::clone(&self.config.borrow());
        let tests = self.clone();
        let explained = self.replica.read(move |state| {
            let mut found = tests.routed(&call, &config);
            if let Some(record) = &found.record {
                found.limits = state.limits(|table| table.applicable_limits(record))?;
                found.rejection = rejection_at_admission(state, record)?.or(found.rejection);
                if found.rejection.is_some() {
                    found.targets.clear();
                }
            }
            Ok::<_, StateError>(found)
        });
        explained.await
    }

    /// Routes a call, without regard to limits and balances. It blocks.
    pub(super) fn routed(&self, call: &TestedCall, config: &ActiveConfig) -> RouteExplanation {
        let trunks = Arc::clone(&self.trunks.borrow());
        let ClockReading { now, offset } = self.replica.clock.read();
        let mut engine = self.engine(config);
        engine.set_utc_offset(offset);
        engine.explain(call, now, self.flow(call, config), &trunks)
    }

    /// Returns a flow on which the call could have arrived at this node.
    fn flow(&self, call: &TestedCall, config: &ActiveConfig) -> Flow {
        let trunk = call.trunk.as_ref().and_then(|name| config.routing.trunk(name));
        let source = trunk.and_then(|trunk| trunk.sources.first()).map(Cidr::network);
        let node = self.replica.state.node(self.replica.node);
        let local = node.and_then(|node| node.sip.first().copied());
        let local = local.unwrap_or_else(|| SocketAddr::from(([0, 0, 0, 0], 5060)));
        Flow::udp(local, SocketAddr::new(source.unwrap_or_else(|| local.ip()), 5060))
    }

    fn engine(&self, config: &ActiveConfig) -> CallEngine {
        let Replica { state, raft, .. } = &self.replica;
        let options = CallOptions { pop: self.pop.clone(), ..config.shared.calls.clone() };
        let directory = StateDirectory { state: state.clone(), raft: raft.clone(), logins: None };
        // This engine sends nothing, so it needs no real secrets.
        let mut engine = CallEngine::new(options, Arc::clone(&config.routing), [0; 32])
            .with_registrar(
                config.shared.registrar.clone(),
                NonceKey::new([0; 32]),
                Arc::new(directory),
            )
            .with_names(Arc::new(KnownNames(self.locator.clone())));
        engine.set_listeners(Arc::new(network::listeners(&self.slots.load(), &self.ports)));
        engine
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

/// Returns why the replicated state would reject a call that the engine has routed.
fn rejection_at_admission(
    state: &StateReader,
    record: &CallRecord,
) -> Result<Option<Cause>, StateError> {
    if let Some(customer) = state.limits(|table| table.suspended_payer(record))? {
        let text = match state.limits(|table| table.tenants().has(&customer.tenant))? {
            true => format!("{customer} is suspended").into(),
            false => format!("tenant {} does not exist", customer.tenant).into(),
        };
        return Ok(Some(Cause { reason: EndReason::Suspended, status: 403, text }));
    }
    let admission = &record.admission;
    if !admission.demand.is_emergency && state.disabled_trunks().stops_calls_from(&admission.trunk)
    {
        let text = "calls from the trunk are disabled";
        return Ok(Some(EndReason::TrunkDisabled.cause_with(503, text)));
    }
    state.limits(|table| unaffordable(table.accounts(), record))
}

/// Returns the rejection of a call of which a payer cannot pay its minimum charge now.
fn unaffordable(accounts: &Accounts, record: &CallRecord) -> Option<Cause> {
    let admission = &record.admission;
    let utc = admission.utc_offset.to_utc(admission.at);
    let (payer, shortage) = record
        .payers()
        .find_map(|payer| Some((payer, accounts.shortage(payer.tenant, payer.rate, utc)?)))?;
    let limit = shortage.as_str();
    let text = format!("the {limit} of tenant \"{}\" does not cover the call", payer.tenant).into();
    let reason = RejectReason::of_limit(shortage).end_reason();
    Some(Cause { reason, status: PAYMENT_REQUIRED, text })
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
