//! Route tests. They explain how a call would be routed, by running a call engine that sends nothing.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_call::{CallEngine, CallOptions, RejectReason};
use holdline_limit::Accounts;
use holdline_model::balance::PAYMENT_REQUIRED;
use holdline_model::{CallRecord, Cause, Cidr, ClockReading, EndReason, Flow, Name};
use holdline_routing::{RouteExplanation, TestedCall, TrunksView};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::names::KnownNames;
use holdline_runtime::table::SharedTable;
use holdline_sip::digest::NonceKey;
use holdline_storage::{StateError, StateReader};
use holdline_transport::Ports;
use holdline_transport::dns::Locator;
use tokio::sync::watch;

use crate::directory::StateDirectory;
use crate::network;

#[derive(Debug)]
pub(crate) struct RouteTests {
    pub(crate) replica: Replica,
    pub(crate) trunks: watch::Receiver<Arc<TrunksView>>,
    pub(crate) locator: Locator,
    pub(crate) slots: SharedTable,
    pub(crate) ports: Ports,
    pub(crate) pop: Name,
}

impl RouteTests {
    /// Returns where a call would be routed, and why. It blocks.
    pub(crate) fn explain(
        &self,
        call: &TestedCall,
        config: &ActiveConfig,
    ) -> Result<RouteExplanation, StateError> {
        let state = &self.replica.state;
        let mut found = self.routed(call, config);
        if let Some(record) = &found.record {
            found.limits = state.limits(|table| table.applicable_limits(record))?;
            found.rejection = rejection_at_admission(state, record)?.or(found.rejection);
            if found.rejection.is_some() {
                found.targets.clear();
            }
        }
        Ok(found)
    }

    /// Routes a call, without regard to limits and balances. It blocks.
    pub(crate) fn routed(&self, call: &TestedCall, config: &ActiveConfig) -> RouteExplanation {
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
