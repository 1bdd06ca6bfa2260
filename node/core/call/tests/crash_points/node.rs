//! One simulated node: its engine and its scheduled fault.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::MediaRelay;
use holdline_call::{CallEngine, CallOptions, Input, NoUsers, RegistrarOptions};
use holdline_kit::consensus::Consensus;
use holdline_kit::driver::{NONCE_KEY, trunk};
use holdline_model::media::{MediaMode, MediaPolicy};
use holdline_model::{CallId, IdentifierKey, Millis, NodeId, SessionTimer, SlotId};
use holdline_peer::UaRole;
use holdline_routing::{
    DialogKeepalive, GroupMember, Reachability, RedirectPolicy, ReferPolicy, Route, Routing, Trunk,
    TrunkCredentials, TrunkGroup, TrunkHealth, TrunkPolicy, TrunkRole, TrunkSecret, TrunkState,
    TrunksView,
};
use holdline_sip::digest::NonceKey;

use super::application;
use super::party::source;
use super::point::Fault;
use super::script::{Originates, Script};

/// Maximum ringing time.
pub(crate) const ANSWER_TIMEOUT_MS: u64 = 30_000;
/// Time to wait for a target's first response.
const TARGET_TIMEOUT_MS: u64 = 6_000;
/// Maximum duration of an answered call.
const MAX_DURATION_MS: u64 = 40_000;
/// Maximum duration in scripts where the switch sends keepalives or refreshes.
const MAX_ALIVE_MS: u64 = 120_000;
/// Maximum duration in scripts where the call moves. No correct run reaches it.
const MAX_MOVED_MS: u64 = 240_000;
/// Interval between keepalives or refreshes.
const ALIVE_MS: u64 = 20_000;
/// The domain of the registered user.
pub(crate) const DOMAIN: &str = "10.1.0.1";

/// A simulated node. Its counters start when it becomes the owner of the call's slot.
#[derive(Debug)]
pub(crate) struct ModelNode {
    pub(crate) id: NodeId,
    pub(crate) engine: CallEngine,
    pub(crate) alive: bool,
    pub(crate) suspended: bool,
    pub(crate) fault: Option<Fault>,
    pub(crate) counts: Counts,
    /// Time of the last tick and number of ticks at that time, used to detect a busy loop.
    pub(crate) spinning: (u64, u32),
}

/// An input of an engine, or a call of one of its methods.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "it is consumed at once")]
pub(crate) enum Stimulus {
    Input(Input),
    /// The script's API request.
    Place,
    Order(CallId, u64, holdline_model::program::Order),
}

impl From<Input> for Stimulus {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

/// Counts of a node's activity as owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) inputs: usize,
    /// Those of `inputs` that found an idle call.
    pub(crate) idle_inputs: usize,
    pub(crate) decisions: usize,
    pub(crate) sends: usize,
}

impl ModelNode {
    pub(crate) fn new(
        id: NodeId,
        script: &Script,
        routing: &Arc<Routing>,
        state: &Consensus,
    ) -> Self {
        let byte = u8::try_from(id.0).expect("node IDs fit in a byte");
        let mut engine = CallEngine::new(options(script), Arc::clone(routing), [byte; 32]);
        engine.set_stir(Arc::new(super::stir::Keys::of(id)));
        engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
        if script.reconfigured {
            engine.set_routing(super::versions::routing(routing, id.0));
        }
        // Each node has another key, to show that a successor needs only the key in the call's record.
        let identifier_key = IdentifierKey::new([byte; 16]);
        let key = NonceKey::new(NONCE_KEY);
        engine = if script.bindings.is_empty() && script.targets.is_none() {
            engine.with_registrar(
                RegistrarOptions::default(),
                key,
                Arc::new(NoUsers { identifier_key }),
            )
        } else {
            let domains = script.bindings.first().map(|_| DOMAIN.to_owned()).into_iter().collect();
            let options = RegistrarOptions { domains, ..Default::default() };
            engine.with_registrar(options, key, state.directory(identifier_key))
        };
        // A number skips a trunk that is down, so the outcome would depend on the node that admits the call.
        if script.targets.is_none() {
            engine.handle(Millis(0), Input::Trunks(trunks_seen_by(id, script, routing)));
        }
        let counts = Counts::default();
        Self { id, engine, alive: true, suspended: false, fault: None, counts, spinning: (0, 0) }
    }

    /// Passes a stimulus to the engine. An order that it rejects is repeated by its injection.
    pub(crate) fn handle(&mut self, now: Millis, script: &Script, stimulus: Stimulus) {
        match stimulus {
            Stimulus::Input(input) => {
                if let Input::Suspended(suspended) = &input {
                    self.suspended = *suspended;
                }
                self.engine.handle(now, input);
            }
            // A client does not repeat an order while this node is still working on it.
            Stimulus::Place if self.engine.live_calls() > 0 => {}
            Stimulus::Place => {
                let slot = SlotId(0);
                let local = address(NodeId(1));
                _ = self.engine.place(now, slot, local, &application::new_call(script));
            }
            Stimulus::Order(call, id, order) => self.engine.order(now, call, id, order),
        }
    }

    /// Returns whether the node has crashed or holds no calls or tombstones.
    pub(crate) fn is_empty(&self) -> bool {
        !self.alive || self.engine.live_calls() + self.engine.tombstones() == 0
    }

    pub(crate) fn next_timer(&self) -> Option<u64> {
        self.alive.then(|| self.engine.next_timer())?.map(|at: Millis| at.0)
    }
}

/// Returns trunk health as seen by a node: all up for node 1 and all down for the others. This
/// shows that the admitting node fixes the target order and later owners keep it. The server for
/// portability lookups has no health, because a node that sees it down does not ask it.
fn trunks_seen_by(id: NodeId, script: &Script, routing: &Routing) -> Arc<TrunksView> {
    let health = TrunkHealth {
        state: if id.0 == 1 { TrunkState::Up } else { TrunkState::Down { until: None } },
        reachability: Reachability::Reachable,
        prober: script.freezes_at_ms.map(|_| NodeId(3)),
        latency_ms: None,
        quality: None,
        calls: 0,
    };
    let route = routing.route(&format!("tel:{}", super::script::NUMBER), &Default::default());
    let lookup = route.and_then(|route| route.portability_lookup.as_ref());
    let trunks = routing.trunks().iter().filter(|trunk| Some(&trunk.name) != lookup);
    let trunks = trunks.map(|trunk| (trunk.name.clone(), health.clone()));
    Arc::new(TrunksView { trunks: trunks.collect(), ..TrunksView::default() })
}

/// Returns the SIP address that moves with a node's slots.
pub(crate) fn address(node: NodeId) -> SocketAddr {
    ([10, 1, 0, u8::try_from(node.0).expect("node IDs fit in a byte")], 5060).into()
}

fn options(script: &Script) -> CallOptions {
    let sends_requests = script.originates != Originates::Nothing;
    let max_ms = if sends_requests { MAX_ALIVE_MS } else { MAX_DURATION_MS };
    let max_ms = if script.moves.is_some() { MAX_MOVED_MS } else { max_ms };
    let refreshes = script.originates == Originates::Refresh;
    let expires = Duration::from_millis(2 * ALIVE_MS);
    let options = CallOptions {
        answer_timeout: Duration::from_millis(ANSWER_TIMEOUT_MS),
        target_timeout: Duration::from_millis(TARGET_TIMEOUT_MS),
        max_call_duration: Some(Duration::from_millis(max_ms)),
        session_timer: if refreshes { SessionTimer::Insert } else { SessionTimer::Pass },
        session_expires: expires,
        min_se: expires,
        ..CallOptions::default()
    };
    options.validate().expect("the test's options are valid");
    options
}

/// Returns our credentials for trunks that send a challenge.
fn credentials() -> TrunkCredentials {
    let secret = TrunkSecret::Password("secret".to_owned());
    TrunkCredentials::new("us", secret)
}

/// Returns routing with one trunk per peer, unless the callees are bindings.
pub(crate) fn routing(script: &Script) -> Arc<Routing> {
    let alive = DialogKeepalive {
        interval: Duration::from_millis(ALIVE_MS),
        failures: NonZeroU16::new(2).expect("constant"),
    };
    let mode = if script.relays { MediaMode::Relay } else { MediaMode::Direct };
    // A peer behind a proxy has its media at another host.
    let networks = vec!["10.0.0.0/8".parse().expect("constant")];
    // A call to the tenant's own equipment is free, so the callees of a priced call are carriers.
    let is_priced = matches!(script.limit, super::limit::Limit::Prepaid(_));
    let trunk = |role: UaRole, index: usize| {
        let is_callee = role == UaRole::Callee;
        // Each probe is a crash point, so only the callee that freezes gets them.
        let is_watched = script.originates == Originates::Alive
            || (script.freezes_at_ms.is_some() && index == 0);
        let name = format!("{}-{index}", if is_callee { "out" } else { "in" });
        let mut policy = TrunkPolicy {
            credentials: Some(credentials()),
            application: (script.is_programmed() && !is_callee).then(|| application::NAME.into()),
            redirect: if script.transfers {
                RedirectPolicy::Forward
            } else {
                RedirectPolicy::Follow
            },
            refer: if script.transfers { ReferPolicy::Handle } else { ReferPolicy::Auto },
            alive: (is_watched && is_callee).then_some(alive),
            media: Arc::new(MediaPolicy {
                mode,
                networks: networks.clone(),
                ..MediaPolicy::default()
            }),
            ..TrunkPolicy::default()
        };
        if script.callers.is_empty() {
            policy.inbound.default_caller_id = Some(application::CALLER_ID.into());
        }
        let policy = if script.signs && is_callee { super::stir::signing(policy) } else { policy };
        let is_carrier = is_priced && is_callee == script.targets.is_none();
        let peer = source(role, index);
        let role = if is_carrier { TrunkRole::Carrier } else { TrunkRole::Customer };
        Trunk { policy, role, ..trunk(&name, peer) }
    };
    let targets = if script.bindings.is_empty() { script.callees.len() } else { 0 };
    let outbound: Vec<Trunk> = (0..targets).map(|index| trunk(UaRole::Callee, index)).collect();
    let route = |prefix: String, trunks: &[Trunk]| {
        let trunks = trunks.iter().map(|trunk| trunk.name.clone()).collect();
        Route { prefix, trunks, ..Route::default() }
    };
    let mut routes: Vec<Route> =
        (0..targets).map(|at| route(format!("+1{at}"), &outbound[at..=at])).collect();
    routes.extend((targets > 0).then(|| Route {
        portability_lookup: script.looks_up.then(|| outbound[0].name.clone()),
        ..route("+49".to_owned(), &outbound[usize::from(script.looks_up)..])
    }));
    let members = outbound.iter().map(|trunk| GroupMember {
        trunk: trunk.name.clone(),
        weight: NonZeroU16::MIN,
        priority: 1,
        cost: None,
    });
    let farm = script.freezes_at_ms.map(|_| TrunkGroup {
        name: "farm".into(),
        members: members.collect(),
        rescues: true,
        ..TrunkGroup::default()
    });
    let inbound = (0..script.callers.len()).map(|index| trunk(UaRole::Caller, index));
    let trunks: Vec<Trunk> = inbound.chain(outbound).collect();
    // A carrier may forward a call to another only by a route that names it.
    for route in routes.iter_mut().filter(|_| is_priced) {
        let names = trunks.iter().map(|trunk| trunk.name.clone());
        route.when.trunks = names.chain([holdline_call::USERS.into()]).collect();
    }
    let routing = Routing::with_groups(trunks, farm.into_iter().collect(), routes);
    let of_users = Arc::new(MediaPolicy { mode, networks, ..MediaPolicy::default() });
    let routing =
        routing.expect("the test's routing is valid").with_applications(application::routes());
    let routing = routing.with_domain_media([(DOMAIN.to_owned(), of_users)].into());
    match script.limit {
        super::limit::Limit::Prepaid(_) if script.targets.is_some() => {
            holdline_kit::money::priced_inbound(&routing, "acme")
        }
        super::limit::Limit::Prepaid(_) => holdline_kit::money::priced(&routing, &["acme"]),
        _ => Arc::new(routing),
    }
}
