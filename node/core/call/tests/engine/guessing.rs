//! The limit on wrong passwords per user and trunk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use holdline_call::{Directory, LoginCounts, RegistrarOptions, Unreadable};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_model::{Aor, CallId, CallRecord, IdentifierKey, LocationRecord, Name, UserRecord};
use holdline_routing::{PeerSecret, Route, Routing};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;

use super::driver::{NONCE_KEY, extend, trunk, values};
use super::registrar_world::*;

const GUESSES: usize = 3;

/// Allows [`GUESSES`] wrong passwords per key.
#[derive(Debug, Default)]
struct Counts {
    failures: Mutex<BTreeMap<String, BTreeSet<u128>>>,
    peers: Mutex<Vec<SocketAddr>>,
}

impl LoginCounts for Counts {
    fn may_guess(&self, key: &str) -> bool {
        self.failures.lock().unwrap().get(key).is_none_or(|failures| failures.len() < GUESSES)
    }

    fn failed(&self, key: &str, request: u128) {
        self.failures.lock().unwrap().entry(key.to_owned()).or_default().insert(request);
    }

    fn throttled(&self) {}

    fn trunk_peers(&self, _trunk: &Name) -> Vec<SocketAddr> {
        self.peers.lock().unwrap().clone()
    }

    fn add_trunk_peer(&self, _trunk: &Name, peer: SocketAddr) {
        self.peers.lock().unwrap().push(peer);
    }
}

#[derive(Debug)]
struct Counted(Arc<dyn Directory>, Arc<Counts>);

impl Directory for Counted {
    fn logins(&self) -> Option<Arc<dyn LoginCounts>> {
        Some(self.1.clone())
    }

    fn applied(&self) -> u64 {
        self.0.applied()
    }

    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, Unreadable> {
        self.0.user(aor)
    }

    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, Unreadable> {
        self.0.location(aor)
    }

    fn call(&self, call: CallId) -> Result<Option<CallRecord>, Unreadable> {
        self.0.call(call)
    }

    fn calls_of(&self, user: &Aor) -> Result<Vec<CallRecord>, Unreadable> {
        self.0.calls_of(user)
    }

    fn identifier_key(&self) -> Option<IdentifierKey> {
        self.0.identifier_key()
    }
}

/// Returns a world with the user `alice`, and a trunk with the login `pbx` at any address.
fn world() -> (World, Arc<Counts>) {
    let mut world = World::new();
    let counts = Arc::<Counts>::default();
    let directory = Arc::new(Counted(world.state.directory(IDENTIFIER_KEY), Arc::clone(&counts)));
    let options = RegistrarOptions { domains: vec![DOMAIN.to_owned()], ..Default::default() };
    extend(&mut world.engine, |engine| {
        engine.with_registrar(options, NonceKey::new(NONCE_KEY), directory)
    });
    let mut pbx = trunk("pbx", addr("192.0.2.77:5060"));
    pbx.policy.proof.by_source = false;
    pbx.policy.proof.by_digest = Some(PeerSecret::new("pbx", DOMAIN, PASSWORD));
    let route = Route { trunks: vec!["carrier".into()], ..Route::default() };
    let trunks = vec![pbx, trunk("carrier", addr(CARRIER))];
    world.engine.set_routing(Arc::new(Routing::new(trunks, vec![route]).unwrap()));
    (world, counts)
}

/// Sends a request from `peer`, responds to its challenge, and returns the first resulting message.
fn attempt(world: &mut World, peer: &str, method: &str, login: [&'static str; 2]) -> Message {
    let call_id = format!("guess-{}", world.events.len()).leak();
    let mut device = Device { user: login[0], password: login[1], call_id, ..Device::new() };
    let request = |device: &mut Device| match method {
        "REGISTER" => device.register(),
        _ => device.invite("sip:+4930@example.com"),
    };
    let challenge = world.receive_from(peer, &request(&mut device)).remove(0);
    device.challenged(&challenge);
    world.receive_from(peer, &request(&mut device)).remove(0)
}

fn is_challenged(response: &Message) -> bool {
    matches!(response.status(), Some(401 | 407))
}

fn guess(world: &mut World, user: &'static str, peer: impl Fn(usize) -> String) {
    for at in 0..GUESSES {
        let method = ["INVITE", "REGISTER"][at % 2];
        assert!(is_challenged(&attempt(world, &peer(at), method, [user, "wrong"])));
    }
}

fn elsewhere(at: usize) -> String {
    format!("198.18.0.{}:5060", at + 1)
}

#[test]
fn at_the_limit_a_right_password_looks_like_a_wrong_one_and_like_an_unknown_user() {
    let (mut world, counts) = world();
    for user in ["alice", "unknown"] {
        guess(&mut world, user, elsewhere);
    }
    for method in ["REGISTER", "INVITE"] {
        let seen = [["alice", PASSWORD], ["alice", "wrong"], ["unknown", "wrong"]].map(|login| {
            let response = attempt(&mut world, &elsewhere(9), method, login);
            assert!(is_challenged(&response), "{method} {login:?}");
            let challenges =
                ["WWW-Authenticate", "Proxy-Authenticate"].map(|name| values(&response, name));
            let is_stale: Vec<_> = challenges
                .concat()
                .iter()
                .map(|challenge| challenge.contains("stale=true"))
                .collect();
            (response.status(), is_stale)
        });
        assert!(seen[0] == seen[1] && seen[1] == seen[2], "{seen:?}");
    }
    let keys: Vec<_> = counts.failures.lock().unwrap().keys().cloned().collect();
    assert_eq!(keys, ["user alice@example.com"]);
    assert!(!is_challenged(&attempt(&mut world, &elsewhere(9), "INVITE", ["bob", PASSWORD])));
}

#[test]
fn guesses_lock_out_no_registered_phone_even_from_behind_its_nat() {
    let (mut world, _) = world();
    assert_eq!(Device::new().sign_in(&mut world).status(), Some(200));
    guess(&mut world, "alice", elsewhere);
    let restarted = "203.0.113.5:7000";
    assert!(!is_challenged(&attempt(&mut world, restarted, "INVITE", ["alice", PASSWORD])));
    guess(&mut world, "alice", |at| format!("203.0.113.5:600{at}"));
    assert!(is_challenged(&attempt(&mut world, restarted, "INVITE", ["alice", PASSWORD])));
    for method in ["INVITE", "REGISTER"] {
        assert!(!is_challenged(&attempt(&mut world, PHONE, method, ["alice", PASSWORD])));
    }
}

#[test]
fn guesses_at_a_trunks_password_do_not_stop_the_trunk_at_its_last_address() {
    let (mut world, _) = world();
    let own = "192.0.2.99:5060";
    assert!(!is_challenged(&attempt(&mut world, own, "INVITE", ["pbx", PASSWORD])));
    guess(&mut world, "pbx", elsewhere);
    assert!(is_challenged(&attempt(&mut world, &elsewhere(9), "INVITE", ["pbx", PASSWORD])));
    assert!(!is_challenged(&attempt(&mut world, own, "INVITE", ["pbx", PASSWORD])));
}
