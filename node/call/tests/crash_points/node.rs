//! One simulated node: its engine and its scheduled fault.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, CallOptions, Input, NoUsers, RegistrarOptions};
use holdline_model::{Millis, Name, NodeId, SessionTimer, Transport};
use holdline_routing::{
    DialogKeepalive, Reachability, RedirectPolicy, Route, Routing, Trunk, TrunkCredentials,
    TrunkHealth, TrunkPolicy, TrunkSecret, TrunkState, TrunksView,
};
use holdline_sip::digest::NonceKey;

use super::directory::{Bindings, identifier_key};
use super::point::Fault;
use super::script::{
    ALIVE_MS, ANSWER_TIMEOUT_MS, MAX_ALIVE_MS, MAX_DURATION_MS, Originates, Script,
    TARGET_TIMEOUT_MS,
};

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

/// Counts of a node's activity as owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) inputs: usize,
    pub(crate) decisions: usize,
    pub(crate) sends: usize,
}

impl ModelNode {
    /// Creates a node. `users` is set if the call goes to a registered user.
    pub(crate) fn new(
        id: NodeId,
        script: &Script,
        routing: &Arc<Routing>,
        users: Option<&Bindings>,
    ) -> Self {
        let seed = [u8::try_from(id.0).expect("node IDs fit in a byte"); 32];
        let mut engine = CallEngine::new(options(script), Arc::clone(routing), seed);
        if script.reconfigured {
            engine.set_routing(super::versions::routing(routing, id.0));
        }
        let key = NonceKey::new([7; 32]);
        engine = match users {
            Some(users) => engine.with_registrar(users.registrar(), key, users.of(id)),
            None => {
                let no_users = NoUsers { identifier_key: identifier_key(id) };
                engine.with_registrar(RegistrarOptions::default(), key, Arc::new(no_users))
            }
        };
        engine.handle(Millis(0), Input::Trunks(trunks_seen_by(id, routing)));
        let counts = Counts::default();
        Self { id, engine, alive: true, suspended: false, fault: None, counts, spinning: (0, 0) }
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
/// shows that the admitting node fixes the target order and later owners keep it.
fn trunks_seen_by(id: NodeId, routing: &Routing) -> Arc<TrunksView> {
    let health = TrunkHealth {
        state: if id.0 == 1 { TrunkState::Up } else { TrunkState::Down { until: None } },
        reachability: Reachability::Reachable,
        prober: None,
        latency_ms: None,
        quality: None,
        calls: 0,
    };
    let trunks = routing.trunks().iter().map(|trunk| (trunk.name.clone(), health.clone()));
    Arc::new(TrunksView { trunks: trunks.collect(), ..TrunksView::default() })
}

/// Returns the SIP address that moves with a node's slots.
pub(crate) fn address(node: NodeId) -> SocketAddr {
    format!("10.1.0.{node}:5060").parse().expect("constant")
}

fn options(script: &Script) -> CallOptions {
    let sends_requests = script.originates != Originates::Nothing;
    let max_ms = if sends_requests { MAX_ALIVE_MS } else { MAX_DURATION_MS };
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
    TrunkCredentials { username: "us".to_owned(), secret }
}

/// Returns routing with one inbound trunk and one trunk per target, tried in order.
pub(crate) fn routing(script: &Script, caller: SocketAddr, callees: &[SocketAddr]) -> Arc<Routing> {
    let alive = DialogKeepalive {
        interval: Duration::from_millis(ALIVE_MS),
        failures: NonZeroU16::new(2).expect("constant"),
    };
    let trunk = |name: &str, address: SocketAddr| Trunk {
        name: Name::from(name),
        tenant: Name::from("acme"),
        address: address.into(),
        transport: Transport::Udp,
        proxy: None,
        sources: Vec::new(),
        policy: TrunkPolicy {
            credentials: Some(credentials()),
            redirect: RedirectPolicy::Follow,
            alive: (script.originates == Originates::Alive && name != "in").then_some(alive),
            ..TrunkPolicy::default()
        },
    };
    let mut trunks = vec![trunk("in", caller)];
    let mut names = Vec::new();
    for (index, address) in callees.iter().enumerate() {
        let name = format!("out-{index}");
        trunks.push(trunk(&name, *address));
        names.push(Name::from(name));
    }
    if names.is_empty() {
        return Arc::new(Routing::new(trunks, Vec::new()).expect("the test's routing is valid"));
    }
    let route = Route { prefix: "+49".to_owned(), trunks: names, ..Route::default() };
    Arc::new(Routing::new(trunks, vec![route]).expect("the test's routing is valid"))
}
