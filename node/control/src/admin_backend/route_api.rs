//! Admin API backend: route tests, and replay of recent calls against a planned configuration.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_api::{CallMoveView, ReroutedView};
use holdline_call::{CallEngine, CallOptions, RejectReason, RouteExplanation, TestedCall, USERS};
use holdline_config::SELFTEST_TENANT;
use holdline_model::{Cause, Cdr, Cidr, ClockReading, EndReason, Flow, Millis};
use holdline_routing::{Destination, Routing};
use holdline_sip::digest::NonceKey;
use holdline_storage::{CdrQuery, CdrReadError, StateError, StateReader};
use holdline_switch::directory::StateDirectory;
use holdline_switch::names::KnownNames;
use holdline_switch::network;

use super::api::NodeApi;
use crate::error::ClusterApiError;
use crate::plan::ConfigOutcome;

impl NodeApi {
    /// Returns where a call would be routed, and why.
    pub async fn test_route(&self, call: TestedCall) -> Result<RouteExplanation, ClusterApiError> {
        let config = Arc::clone(&self.config.borrow());
        let view = Arc::clone(&self.trunk_view.borrow());
        let trunk = call.trunk.as_ref().and_then(|from| config.routing.trunk(from));
        let source = trunk.and_then(|trunk| trunk.sources.first()).map(Cidr::network);
        let local = self.state.node(self.me).and_then(|node| node.sip.first().copied());
        let local = local.unwrap_or_else(|| SocketAddr::from(([0, 0, 0, 0], 5060)));
        let flow = Flow::udp(local, SocketAddr::new(source.unwrap_or_else(|| local.ip()), 5060));
        let options = CallOptions { pop: self.pop.clone(), ..config.shared.calls.clone() };
        let directory =
            StateDirectory { state: self.state.clone(), raft: self.raft.clone(), logins: None };
        // This engine sends nothing, so it needs no real secrets.
        let mut engine = CallEngine::new(options, Arc::clone(&config.routing), [0; 32])
            .with_registrar(
                config.shared.registrar.clone(),
                NonceKey::new([0; 32]),
                Arc::new(directory),
            )
            .with_names(Arc::new(KnownNames(self.locator.clone())));
        engine.set_listeners(Arc::new(network::listeners(&self.table.load(), &self.ports)));
        let ClockReading { now, offset } = self.clock.read();
        engine.set_utc_offset(offset);
        self.read(move |state| {
            let mut found = call.explain(engine, now, flow, &view);
            if let Some(record) = &found.record {
                found.limits = state.limits(|table| table.applicable_limits(record))?;
                if let Some(customer) = state.limits(|table| table.suspended_payer(record))? {
                    let text = format!("{customer} is suspended").into();
                    found.rejection =
                        Some(Cause { reason: EndReason::Suspended, status: 403, text });
                } else if !record.admission.demand.is_emergency
                    && state.disabled_trunks().stops_calls_from(&record.admission.trunk)
                {
                    let text = "calls from the trunk are disabled";
                    found.rejection = Some(EndReason::TrunkDisabled.cause_with(503, text));
                } else if let Some(cause) =
                    state.limits(|it| unaffordable(it.accounts(), record))?
                {
                    found.rejection = Some(cause);
                }
                if found.rejection.is_some() {
                    found.targets.clear();
                }
            }
            Ok::<_, StateError>(found)
        })
        .await
    }

    /// Adds to a dry run's outcome how many recent calls would be routed differently. A failure
    /// only adds a warning.
    pub(super) async fn count_rerouted(&self, planned: Routing, outcome: &mut ConfigOutcome) {
        let active = Arc::clone(&self.config.borrow().routing);
        let (now, numbers) = (self.clock.utc(), self.state.numbers());
        let destinations =
            move |cdr: &Cdr| [&*active, &planned].map(|it| it.destination(cdr, USERS, &numbers));
        match self.read(move |state| rerouted(state, now, destinations)).await {
            Ok(found) => outcome.rerouted = Some(found),
            Err(error) => {
                outcome.warnings.push(format!("could not replay the last hour's calls: {error}"))
            }
        }
    }
}

/// Replays the last hour's calls. It samples each interval separately, so that a busy hour is not
/// represented by its first minute alone.
fn rerouted(
    state: &StateReader,
    now: Millis,
    destinations: impl Fn(&Cdr) -> [Destination; 2],
) -> Result<ReroutedView, CdrReadError> {
    let (mut found, mut moves) = (ReroutedView::default(), BTreeMap::<_, u64>::new());
    let ago = |parts: u64| Some(Millis(now.0.saturating_sub(parts * INTERVAL_MS)));
    for part in 0..INTERVALS {
        // The newest interval has no upper bound, because another node's clock may be slightly
        // ahead.
        let (ended_from, ended_before) = (ago(part + 1), ago(part).filter(|_| part > 0));
        let page = state.cdrs(&CdrQuery {
            ended_from,
            ended_before,
            limit: CALLS_PER_INTERVAL,
            ..CdrQuery::default()
        })?;
        found.sampled |= page.next.is_some();
        let real = page.cdrs.iter().filter(|cdr| cdr.tenant.as_str() != SELFTEST_TENANT);
        for [from, to] in real.map(&destinations) {
            found.calls += 1;
            if from != to {
                found.changed += 1;
                *moves.entry((from, to)).or_default() += 1;
            }
        }
    }
    let moves = moves.into_iter().map(|((from, to), calls)| CallMoveView {
        from: from.to_string(),
        to: to.to_string(),
        calls,
    });
    found.moves = moves.collect();
    found.moves.sort_by_key(|moved| Reverse(moved.calls));
    found.moves.truncate(MAX_MOVES);
    Ok(found)
}

const INTERVALS: u64 = 12;
const INTERVAL_MS: u64 = 3_600_000 / INTERVALS;
const CALLS_PER_INTERVAL: usize = 4_000;
const MAX_MOVES: usize = 20;

/// Returns the rejection of a call whose tenant cannot pay its minimum charge now.
fn unaffordable(
    accounts: &holdline_limit::Accounts,
    record: &holdline_model::CallRecord,
) -> Option<Cause> {
    let (payer, admission) = (record.payers().next()?, &record.admission);
    let utc = admission.utc_offset.to_utc(admission.at);
    let shortage = accounts.shortage(payer.tenant, payer.rate, utc)?;
    let limit = shortage.as_str();
    let text = format!("the {limit} of tenant \"{}\" does not cover the call", payer.tenant).into();
    let reason = RejectReason::of_limit(shortage).end_reason();
    Some(Cause { reason, status: holdline_model::balance::PAYMENT_REQUIRED, text })
}
