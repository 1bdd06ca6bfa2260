//! Identifying the sender of a request by its credentials, source, port and technical prefix.

use std::sync::Arc;

use holdline_call::{Authentication, Event};
use holdline_routing::{PeerSecret, Route, Routing, TestedCall, Trunk};
use holdline_sip::digest::{Algorithm, Algorithms, Challenge, ClientCredentials, ha1};
use holdline_sip::message::Message;

use super::driver::{trunk, values};
use super::registrar_world::*;
use super::roles::explained;

const NUMBER: &str = "sip:+4930@example.com";

fn world_with(mut trunks: Vec<Trunk>) -> World {
    trunks.push(trunk("carrier", addr(CARRIER)));
    let route = Route { trunks: vec!["carrier".into()], ..Route::default() };
    let mut world = World::new();
    world.engine.set_routing(Arc::new(Routing::new(trunks, vec![route]).unwrap()));
    world
}

/// Returns a trunk that is identified by its password alone.
fn pbx(name: &str, login: &str, realm: &str) -> Trunk {
    let mut pbx = trunk(name, addr("192.0.2.77:5060"));
    pbx.policy.proof.by_source = false;
    pbx.policy.proof.by_digest = Some(PeerSecret::new(login, realm, "secret"));
    pbx
}

fn request(method: &str, uri: &str, from: &str, id: usize) -> String {
    let to = if method == "REGISTER" { from } else { uri };
    format!(
        "{method} {uri} SIP/2.0\r\nVia: SIP/2.0/UDP {PHONE};branch=z9hG4bK{id}\r\n\
         From: <{from}>;tag=1\r\nTo: <{to}>\r\nCall-ID: {id}\r\nCSeq: 1 {method}\r\n\
         Contact: <sip:a@{PHONE}>\r\nContent-Length: 0\r\n\r\n"
    )
}

fn challenges(response: &Message) -> Vec<String> {
    [values(response, "WWW-Authenticate"), values(response, "Proxy-Authenticate")].concat()
}

/// Adds credentials for a challenge to a request.
fn signed(request: &str, challenge: &str, username: &str, password: &str, uri: &str) -> String {
    let challenge = Challenge::best([challenge.as_bytes()].into_iter()).unwrap();
    let ha1 = &ha1(username, &challenge.realm, password);
    let method = request.split(' ').next();
    let credentials =
        ClientCredentials { username, ha1, method: method.unwrap(), uri, nc: 1, cnonce: "c" };
    request.replacen("\r\n", &format!("\r\nAuthorization: {}\r\n", credentials.to(&challenge)), 1)
}

/// Sends a request, responds to its first challenge, and returns the first message that results.
fn log_in(world: &mut World, method: &str, from: &str, username: &str, password: &str) -> Message {
    let text = request(method, NUMBER, from, world.events.len());
    let challenge = challenges(&world.answer(&text)).remove(0);
    world.receive(&signed(&text, &challenge, username, password, NUMBER)).remove(0)
}

fn admitted(world: &World) -> Vec<&str> {
    let trunks = world.events.iter().filter_map(|event| match event {
        Event::Admitted { trunk, .. } => Some(trunk.as_str()),
        _ => None,
    });
    trunks.collect()
}

#[test]
fn a_trunk_is_identified_by_its_credentials_whatever_its_from_and_realm() {
    let mut world = world_with(vec![pbx("one", "one", "holdline"), pbx("two", "two", "other")]);
    for from in ["sip:+4940@203.0.113.5", "sip:+4940@example.com", "sip:alice@example.com"] {
        for login in ["one", "two"] {
            assert_eq!(log_in(&mut world, "INVITE", from, login, "secret").status(), Some(100));
            assert_eq!(admitted(&world).last(), Some(&login));
            assert_eq!(log_in(&mut world, "OPTIONS", from, login, "secret").status(), Some(200));
        }
    }
    log_in(&mut world, "INVITE", "sip:1@example.com", "two@example.com", "secret");
    assert_eq!(admitted(&world)[6..], ["two"]);
}

#[test]
fn a_wrong_login_and_a_wrong_password_are_both_challenged_and_counted() {
    let mut world = world_with(vec![pbx("one", "one", "holdline")]);
    for from in ["sip:+4940@203.0.113.5", "sip:+4940@example.com"] {
        for (method, status) in [("INVITE", 407), ("OPTIONS", 401)] {
            for (login, password) in [("one", "wrong"), ("unknown", "secret")] {
                assert_eq!(
                    log_in(&mut world, method, from, login, password).status(),
                    Some(status)
                );
            }
        }
    }
    let is_wrong = |event: &&Event| {
        matches!(event, Event::Authenticated { outcome: Authentication::Wrong { .. } })
    };
    assert_eq!((world.events.iter().filter(is_wrong).count(), admitted(&world).len()), (8, 0));
}

#[test]
fn a_user_and_a_trunk_with_the_same_login_are_distinguished_by_the_password() {
    let mut world = world_with(vec![pbx("one", "alice", "holdline")]);
    for password in [PASSWORD, "secret"] {
        log_in(&mut world, "INVITE", "sip:alice@example.com", "alice", password);
    }
    assert_eq!(admitted(&world), ["users", "one"]);
}

#[test]
fn credentials_take_precedence_over_the_source_unless_they_are_for_another_server() {
    let mut world = world_with(vec![trunk("office", addr(PHONE)), pbx("one", "one", "holdline")]);
    let alice = "sip:alice@example.com";
    for (id, (login, password)) in [("alice", PASSWORD), ("one", "secret")].into_iter().enumerate()
    {
        let challenge = world.answer(&request("REGISTER", "sip:example.com", alice, 9));
        let invite = request("INVITE", NUMBER, alice, id);
        world.receive(&signed(&invite, &challenges(&challenge)[0], login, password, NUMBER));
    }
    let foreign = "Digest realm=\"example.com\", nonce=\"00\", qop=\"auth\"";
    world.receive(&signed(&request("INVITE", NUMBER, alice, 3), foreign, "alice", "x", NUMBER));
    assert_eq!(admitted(&world), ["users", "one", "office"]);
}

#[test]
fn trunks_at_one_address_are_distinguished_by_port_prefix_or_login() {
    let at = |name: &str, change: fn(&mut Trunk)| {
        let mut trunk = trunk(name, addr(PHONE));
        trunk.sources = vec!["203.0.113.5".parse().unwrap()];
        change(&mut trunk);
        trunk
    };
    let mut world = world_with(vec![
        at("port", |trunk| trunk.policy.source_ports = vec![addr("203.0.113.5:5070")]),
        at("short", |trunk| trunk.policy.tech_prefix = "12".to_owned()),
        at("long", |trunk| trunk.policy.tech_prefix = "123#".to_owned()),
    ]);
    let calls = [("5070", ""), ("5071", "12"), ("5071", "123#"), ("5071", "123%23")];
    for (id, (port, prefix)) in calls.into_iter().enumerate() {
        let invite = request("INVITE", &format!("sip:{prefix}+4930@h"), "sip:1@h", id);
        let sent = world.receive_from(&format!("203.0.113.5:{port}"), &invite).remove(1);
        assert_eq!(
            (sent.request_uri().unwrap(), sent.to().uri),
            ("sip:+4930@198.51.100.1:5060", "sip:+4930@h")
        );
    }
    assert_eq!(admitted(&world), ["port", "short", "long", "long"]);
    assert_eq!(world.answer(&request("INVITE", NUMBER, "sip:1@h", 7)).status(), Some(403));
    assert_eq!(world.answer(&request("OPTIONS", "sip:h", "sip:1@h", 8)).status(), Some(200));
    let mut world = world_with(vec![
        at("one", |trunk| {
            trunk.policy.proof.by_digest = Some(PeerSecret::new("one", "a", "secret"))
        }),
        at("two", |trunk| {
            trunk.policy.proof.by_digest = Some(PeerSecret::new("two", "b", "secret"))
        }),
    ]);
    for login in ["one", "two"] {
        log_in(&mut world, "INVITE", "sip:1@h", login, "secret");
    }
    assert_eq!(admitted(&world), ["one", "two"]);
}

#[test]
fn a_route_test_removes_the_technical_prefix_unless_it_replays_a_call() {
    for (is_past_callee, expected) in [(false, "sip:4930@"), (true, "sip:124930@")] {
        let mut prefixed = trunk("prefixed", addr(PHONE));
        prefixed.sources = vec!["203.0.113.5".parse().unwrap()];
        prefixed.policy.tech_prefix = "12".to_owned();
        let call = TestedCall {
            from: "sip:1@h".to_owned(),
            to: "sip:124930@h".to_owned(),
            is_past_callee,
            trunk: Some("prefixed".into()),
            ..TestedCall::default()
        };
        let found = explained(world_with(vec![prefixed]), &call);
        let uri = &found.targets[0].0.uri;
        assert!(uri.starts_with(expected), "{uri}");
    }
}

#[test]
fn md5_is_offered_first_or_alone_unless_the_domain_lists_algorithms() {
    let register = request("REGISTER", "sip:example.com", "sip:alice@example.com", 1);
    let from = |agent| register.replacen("\r\n", &format!("\r\nUser-Agent: {agent}\r\n"), 1);
    let offered = challenges(&World::new().answer(&from("phone")));
    assert!(offered.len() == 2 && offered[0].contains("=MD5"), "{offered:?}");
    let register = from("baresip v1.0.0 (x86_64/linux)");
    let offered = challenges(&World::new().answer(&register));
    assert!(offered.len() == 1 && offered[0].contains("=MD5"), "{offered:?}");
    let mut world = World::with(|options| {
        options.domain_algorithms.insert(DOMAIN.to_owned(), Algorithms(vec![Algorithm::Sha256]));
    });
    let offered = challenges(&world.answer(&register));
    assert!(offered.len() == 1 && offered[0].contains("=SHA-256"), "{offered:?}");
    for (algorithm, status) in [("MD5", 401), ("SHA-256", 200)] {
        let challenge = offered[0].replace("SHA-256", algorithm);
        let text = signed(&register, &challenge, "alice", PASSWORD, "sip:example.com");
        assert_eq!(world.answer(&text).status(), Some(status), "{algorithm}");
    }
}

#[test]
fn a_trunk_that_requires_sha_256_is_challenged_again_after_the_md5_of_a_domain() {
    let mut strict = pbx("one", "one", "holdline");
    strict.policy.proof.by_digest.as_mut().unwrap().algorithms.0 = vec![Algorithm::Sha256];
    let mut world = world_with(vec![strict]);
    let again = challenges(&log_in(&mut world, "INVITE", "sip:1@example.com", "one", "secret"));
    assert!(again.len() == 1 && again[0].contains("SHA-256") && again[0].contains("stale=true"));
    let invite = request("INVITE", NUMBER, "sip:1@example.com", 99);
    world.receive(&signed(&invite, &again[0], "one", "secret", NUMBER));
    assert_eq!(admitted(&world), ["one"]);
}

#[test]
fn the_logins_and_digests_of_common_clients_are_accepted_once() {
    let mut world = World::new();
    let uri = "sip:example.com";
    for (id, (login, digest_uri, qop, status)) in [
        ("alice@example.com", uri, true, 200),
        ("alice@", uri, true, 200),
        ("alice", "sip:192.0.2.1:5060", true, 200),
        ("alice", uri, false, 200),
        ("alice@example.net", uri, true, 401),
        ("bob@example.com", uri, true, 403),
    ]
    .into_iter()
    .enumerate()
    {
        let register = |id| request("REGISTER", uri, "sip:alice@example.com", id);
        let mut challenge = challenges(&world.answer(&register(id))).remove(0);
        if !qop {
            challenge = challenge.replace(", qop=\"auth\"", "");
        }
        let text = |id| signed(&register(id), &challenge, login, PASSWORD, digest_uri);
        assert_eq!(world.answer(&text(id)).status(), Some(status), "{login} {digest_uri}");
        assert_eq!(world.answer(&text(id + 100)).status(), Some(401), "a replay");
        world.skip(10_000);
    }
}

#[test]
fn a_failed_register_is_reported_with_its_user_but_a_first_challenge_is_not() {
    let mut world = world_with(vec![pbx("one", "one", "holdline")]);
    log_in(&mut world, "REGISTER", "sip:one@example.com", "one", "secret");
    log_in(&mut world, "REGISTER", "sip:alice@example.com", "alice", "wrong");
    log_in(&mut world, "REGISTER", "sip:alice@example.com", "alice", PASSWORD);
    world.answer(&request("REGISTER", "sip:h", "sip:carol@example.net", 99));
    let failures = world.events.iter().filter_map(|event| match event {
        Event::RegisterFailed { user: Some(user), status, cause, .. } => {
            Some(format!("{user} {status} {cause}"))
        }
        _ => None,
    });
    let expected = [
        "one@example.com 403 not_a_user",
        "alice@example.com 401 wrong_password",
        "carol@example.net 404 unknown_domain",
    ];
    assert_eq!(failures.collect::<Vec<_>>(), expected);
}
