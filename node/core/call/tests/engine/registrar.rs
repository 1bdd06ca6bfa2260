//! REGISTER, digest authentication and calls to registered contacts.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;

use holdline_call::{Authentication, CallCapacity, Event, Input, Registration, RejectReason};
use holdline_guard::CapacityOptions;
use holdline_sip::digest::Challenge;
use holdline_sip::message::{HeaderName, Message};

use super::driver::SLOT;
use super::registrar_world::*;
use super::was_rejected;

fn contact_of(answer: &Message) -> Vec<&str> {
    answer.list(HeaderName::Contact)
}

#[test]
fn an_unauthenticated_register_is_challenged_without_creating_state() {
    let mut world = World::new();
    let mut device = Device::new();
    let text = device.register();
    let answer = world.answer(&text);
    assert_eq!(answer.status(), Some(401));
    let challenges: Vec<_> = answer.header_values(HeaderName::WwwAuthenticate).collect();
    assert_eq!(challenges.len(), 2);
    assert!(String::from_utf8_lossy(challenges[0]).contains("algorithm=MD5"));
    assert!(String::from_utf8_lossy(challenges[1]).contains("algorithm=SHA-256"));
    assert!(!device.challenged(&answer).stale);
    assert_eq!((world.commits, world.contacts()), (0, vec![]));
}

#[test]
fn the_right_password_registers_and_the_200_comes_after_the_commit() {
    let mut world = World::new();
    let mut device = Device::new();
    let text = device.authenticated(&mut world);
    world.decide = Decide::Hold;
    assert!(world.receive(&text).is_empty(), "nothing is sent before the commit");
    assert!(world.receive(&text).is_empty(), "a retransmission is absorbed");
    assert_eq!(world.held.len(), 1);
    world.decide = Decide::Commit;
    world.decide_held();
    let answer = world.sent.pop().unwrap().1;
    assert_eq!(answer.status(), Some(200));
    assert_eq!(contact_of(&answer), ["<sip:alice@203.0.113.5:5062>;expires=600"]);
    assert_eq!(world.contacts(), ["sip:alice@203.0.113.5:5062"]);
    let again = world.answer(&text);
    assert_eq!(
        (again.status(), world.commits),
        (Some(200), 1),
        "a retransmission gets the same response without a commit"
    );
}

#[test]
fn a_wrong_password_and_an_unknown_user_get_the_same_response() {
    let mut responses = Vec::new();
    for (user, password) in [("alice", "wrong password!"), ("carol", PASSWORD)] {
        let mut world = World::new();
        let mut device = Device { user, password, ..Device::new() };
        let answer = device.sign_in(&mut world);
        assert!(
            !device.challenged(&answer).stale,
            "the response must not reveal that the user exists"
        );
        assert_eq!(world.commits, 0);
        let wrong = |event: &Event| {
            matches!(event, Event::Authenticated { outcome: Authentication::Wrong { .. } })
        };
        assert!(
            world.events.iter().any(wrong),
            "the failure is reported so that it can be counted per source"
        );
        let text = String::from_utf8_lossy(answer.bytes()).replace("carol", "alice");
        let nonce = text.split("nonce=\"").nth(1).unwrap().split('"').next().unwrap().to_owned();
        responses.push(text.replace(&nonce, "NONCE"));
    }
    assert_eq!(responses[0], responses[1]);
}

#[test]
fn registering_another_users_aor_gets_403() {
    let mut world = World::new();
    let mut device = Device { user: "bob", ..Device::new() };
    assert_eq!(device.sign_in(&mut world).status(), Some(403));
    assert_eq!(world.commits, 0);
}

#[test]
fn a_refresh_within_the_committed_expiry_is_not_committed() {
    let mut world = World::new();
    let mut device = Device::new();
    device.sign_in(&mut world);
    assert_eq!(world.commits, 1);
    let mut commits = Vec::new();
    for _ in 0..6 {
        world.skip(90_000);
        let text = device.register();
        let mut answer = world.answer(&text);
        if answer.status() == Some(401) {
            assert!(device.challenged(&answer).stale, "nonces expire after 100 s");
            let text = device.register();
            answer = world.answer(&text);
        }
        assert_eq!(answer.status(), Some(200));
        assert_eq!(contact_of(&answer), ["<sip:alice@203.0.113.5:5062>;expires=600"]);
        commits.push(world.commits);
        let state = &world.state;
        let until = state.locations[&aor("alice")].bindings[0].until;
        assert!(
            until >= world.now.plus_ms(600_000),
            "the granted expiry must not exceed the committed one"
        );
    }
    assert_eq!(commits, [1, 1, 1, 2, 2, 2], "at most one commit per half expiry");
}

#[test]
fn a_changed_contact_is_committed_immediately() {
    let mut world = World::new();
    let mut device = Device::new();
    device.sign_in(&mut world);
    device.fields = "Contact: <sip:alice@203.0.113.5:5062>;q=0.5\r\nExpires: 600\r\n".to_owned();
    let text = device.register();
    let answer = world.answer(&text);
    assert_eq!(contact_of(&answer), ["<sip:alice@203.0.113.5:5062>;expires=600;q=0.500"]);
    assert_eq!(world.commits, 2);
}

#[test]
fn a_query_lists_all_bindings_without_changing_them() {
    let mut world = World::new();
    let mut device =
        Device::with("Contact: <sip:a@h1>, <sip:b@h2>;expires=120\r\nExpires: 600\r\n");
    device.sign_in(&mut world);
    device.fields = String::new();
    world.skip(60_000);
    let text = device.register();
    let answer = world.answer(&text);
    assert_eq!(contact_of(&answer), ["<sip:a@h1>;expires=600", "<sip:b@h2>;expires=120"]);
    assert_eq!(world.commits, 1);
}

#[test]
fn bindings_are_removed_by_expires_0_and_by_wildcard() {
    let mut world = World::new();
    let mut device = Device::with("Contact: <sip:a@h1>, <sip:b@h2>\r\nExpires: 600\r\n");
    device.sign_in(&mut world);
    device.fields = "Contact: <sip:a@h1>;expires=0\r\n".to_owned();
    let text = device.register();
    assert_eq!(contact_of(&world.answer(&text)).len(), 1);
    assert_eq!(world.contacts(), ["sip:b@h2"]);
    device.fields = "Contact: *\r\nExpires: 60\r\n".to_owned();
    let text = device.register();
    assert_eq!(world.answer(&text).status(), Some(400));
    device.fields = "Contact: *\r\nExpires: 0\r\n".to_owned();
    let text = device.register();
    let answer = world.answer(&text);
    assert_eq!((answer.status(), contact_of(&answer).len()), (Some(200), 0));
    assert!(world.contacts().is_empty());
}

#[test]
fn a_short_expiry_gets_423_and_a_long_one_is_reduced() {
    let mut world = World::new();
    let mut device = Device::with("Contact: <sip:a@h1>\r\nExpires: 59\r\n");
    let answer = device.sign_in(&mut world);
    assert_eq!(answer.status(), Some(423));
    assert_eq!(answer.header(HeaderName::MinExpires), Some(&b"60"[..]));
    device.fields = "Contact: <sip:a@h1>\r\nExpires: 999999\r\n".to_owned();
    let text = device.register();
    assert_eq!(contact_of(&world.answer(&text)), ["<sip:a@h1>;expires=3600"]);
}

#[test]
fn a_lower_cseq_is_rejected_even_after_an_uncommitted_refresh() {
    let mut world = World::new();
    let mut device = Device::new();
    device.sign_in(&mut world);
    let mut late = device.clone();
    late.fields = "Contact: *\r\nExpires: 0\r\n".to_owned();
    let late = late.register();
    device.cseq += 1;
    device.nc += 1;
    device.branch += 1;
    let text = device.register();
    assert_eq!(world.answer(&text).status(), Some(200));
    assert_eq!(world.commits, 1, "a refresh");
    assert_eq!(
        world.answer(&late).status(),
        Some(500),
        "its CSeq is lower than that of the refresh"
    );
    assert_eq!(world.contacts().len(), 1);
}

#[test]
fn bindings_per_user_are_limited() {
    for replace_oldest in [true, false] {
        let mut world = World::with(|options| options.bounds.replace_oldest = replace_oldest);
        let mut device = Device::with("Contact: <sip:a@h>\r\n");
        device.sign_in(&mut world);
        let mut last = None;
        for name in ["b", "c"] {
            device.fields = format!("Contact: <sip:{name}@h>\r\n");
            let text = device.register();
            last = world.answer(&text).status();
        }
        let (status, contacts) = match replace_oldest {
            true => (200, ["sip:b@h", "sip:c@h"]),
            false => (403, ["sip:a@h", "sip:b@h"]),
        };
        assert_eq!((last, world.contacts()), (Some(status), contacts.map(str::to_owned).to_vec()));
    }
}

#[test]
fn an_instance_with_a_reg_id_keeps_its_binding_when_its_address_changes() {
    let mut world = World::new();
    let instance = ";+sip.instance=\"<urn:uuid:1>\";reg-id=1";
    let mut device = Device::with(&format!("Contact: <sip:a@h1>{instance}\r\n"));
    device.sign_in(&mut world);
    device.fields = format!("Contact: <sip:a@h2>{instance}\r\n");
    let text = device.register();
    let answer = world.answer(&text);
    assert_eq!(contact_of(&answer), [format!("<sip:a@h2>;expires=3600{instance}")]);
    assert_eq!(world.contacts(), ["sip:a@h2"]);
}

#[test]
fn a_nonce_count_is_accepted_once() {
    let mut world = World::new();
    let mut device = Device::new();
    device.sign_in(&mut world);
    let mut other = Device { nc: device.nc - 1, branch: 77, cseq: 50, ..device.clone() };
    let text = other.register();
    let answer = world.answer(&text);
    assert_eq!(answer.status(), Some(401));
    assert!(other.challenged(&answer).stale);
    let replayed =
        |event: &Event| matches!(event, Event::Authenticated { outcome: Authentication::Replayed });
    assert!(world.events.iter().any(replayed));
    // Identical bytes from another address are also a replay.
    let mut device = Device::new();
    let text = device.authenticated(&mut world);
    let first = world.receive_from(PHONE, &text);
    let replay = world.receive_from("203.0.113.66:5060", &text);
    assert_eq!(
        (first[0].status(), replay[0].status()),
        (Some(500), Some(401)),
        "expected 500 for the old CSeq and 401 for the replay"
    );
}

/// No two owners accept the same nonce count, regardless of which proposals commit and which node
/// fails.
#[test]
fn no_nonce_count_is_accepted_by_two_owners() {
    for decide in [Decide::Commit, Decide::CommitUnnotified, Decide::Lose] {
        for is_refresh in [false, true] {
            let mut world = World::new();
            let mut device = Device::new();
            if is_refresh {
                device.sign_in(&mut world);
            } else {
                let text = device.register();
                let challenge = world.answer(&text);
                device.challenged(&challenge);
            }
            world.decide = decide;
            let text = device.register();
            let accepted = world.receive_from(PHONE, &text);
            assert_eq!(accepted.is_empty(), !is_refresh && decide != Decide::Commit);
            world.decide = Decide::Commit;
            let mut other = world.take_over();
            let mut thief = Device { nc: device.nc - 1, branch: 66, cseq: 99, ..device.clone() };
            let stolen = thief.register();
            for node in ["deposed", "new"] {
                std::mem::swap(&mut world.engine, &mut other);
                let commits = world.commits;
                let responses = world.receive_from("203.0.113.66:5060", &stolen);
                assert_eq!(responses.len(), 1, "node {node}");
                assert_eq!(responses[0].status(), Some(401), "node {node}");
                assert_eq!(world.commits, commits);
            }
            // The real device either gets its lost response again or is challenged once with
            // stale=true.
            let mut answer = world.answer(&text);
            if answer.status() == Some(401) {
                assert!(
                    device.challenged(&answer).stale,
                    "the device must not prompt for a password"
                );
                let text = device.register();
                answer = world.answer(&text);
            }
            assert_eq!(answer.status(), Some(200), "{decide:?} {is_refresh}");
            assert_eq!(world.contacts().len(), 1);
        }
    }
}

#[test]
fn a_new_owner_resends_a_lost_response() {
    let mut world = World::new();
    let mut device = Device::new();
    let text = device.authenticated(&mut world);
    world.decide = Decide::CommitUnnotified;
    assert!(world.receive(&text).is_empty());
    world.take_over();
    let answer = world.answer(&text);
    assert_eq!((answer.status(), world.commits), (Some(200), 1), "no second commit is needed");
}

#[test]
fn a_deposed_owner_neither_registers_nor_responds() {
    let mut world = World::new();
    let mut device = Device::new();
    device.sign_in(&mut world);
    device.fields = "Contact: <sip:other@h>\r\n".to_owned();
    let text = device.register();
    world.engine = world.take_over();
    let responses = world.receive_from(PHONE, &text);
    assert!(responses.is_empty(), "its proposal was rejected");
    assert_eq!(world.contacts(), ["sip:alice@203.0.113.5:5062"]);
    assert!(world.receive_from(PHONE, &text).is_empty(), "it has dropped the slot");
}

#[test]
fn unknown_domains_and_extensions_are_rejected() {
    let mut world = World::new();
    let text = Device::new().register();
    let foreign = text.replace("To: <sip:alice@example.com>", "To: <sip:alice@elsewhere.org>");
    assert_eq!(world.answer(&foreign).status(), Some(404));
    let strange = text.replace("Expires: 600", "Require: gruu");
    assert_eq!(world.answer(&strange).status(), Some(420));
}

#[test]
fn failed_authentication_creates_no_replicated_state() {
    let mut world = World::new();
    for _ in 0..1_000 {
        let mut device = Device { password: "wrong password!", ..Device::new() };
        device.sign_in(&mut world);
    }
    assert_eq!(world.commits, 0);
    assert!(world.state.locations.is_empty());
}

#[test]
fn a_users_call_is_challenged_with_407_and_belongs_to_the_users_tenant() {
    let mut world = World::new();
    let fields = "Contact: <sip:alice@203.0.113.5:5062>\r\n";
    let mut device = Device { call_id: "call-1", ..Device::with(fields) };
    let text = device.invite("sip:+4930123@example.com");
    let answer = world.answer(&text);
    assert_eq!(answer.status(), Some(407));
    device.challenged(&answer);
    let text = device.invite("sip:+4930123@example.com");
    let sent = world.receive(&text);
    let summary: Vec<_> = sent.iter().map(|m| (m.status(), m.request_uri())).collect();
    assert_eq!(summary, [(Some(100), None), (None, Some("sip:+4930123@198.51.100.1:5060"))]);
    assert!(
        sent[1].header(HeaderName::ProxyAuthorization).is_none(),
        "credentials are not relayed"
    );
    let state = &world.state;
    let call = state.calls.values().next().unwrap();
    assert_eq!((call.admission.tenant.as_str(), call.admission.trunk.as_str()), ("acme", "users"));
}

#[test]
fn calls_from_foreign_domains_or_with_another_users_identity_get_403() {
    let mut world = World::new();
    let fields = "Contact: <sip:x@203.0.113.5:5062>\r\n";
    let mut device = Device::with(fields);
    let text = device.invite("sip:bob@example.com");
    let foreign = text.replace("From: <sip:alice@example.com>", "From: <sip:alice@elsewhere.org>");
    assert_eq!(world.answer(&foreign).status(), Some(403));
    let challenge = world.answer(&text);
    device.challenged(&challenge);
    let text = device.invite("sip:bob@example.com");
    let impostor = text.replace("From: <sip:alice@example.com>", "From: <sip:bob@example.com>");
    assert_eq!(world.answer(&impostor).status(), Some(403), "alice's password with bob's identity");
    assert!(was_rejected(&world.events, RejectReason::OtherUser));
}

#[test]
fn a_call_to_a_user_goes_to_the_registered_contact() {
    // The device is behind a configured edge proxy.
    let edges = ["203.0.113.5", "192.0.2.77"].map(|proxy| proxy.parse().unwrap());
    let mut world = World::with(|options| options.edge_proxies = edges.to_vec());
    let path = "Path: <sip:192.0.2.77:5070;lr>\r\n";
    let mut device = Device::with(&format!("Contact: <sip:alice@10.0.0.5>\r\n{path}"));
    device.sign_in(&mut world);
    let call = |to: &str, id: &str| from_carrier("INVITE", to, id);
    let sent = world.receive_from("198.51.100.1:5060", &call("alice", "c1"));
    assert_eq!(sent[1].request_uri(), Some("sip:alice@10.0.0.5"));
    assert_eq!(sent[1].routes(), ["<sip:192.0.2.77:5070;lr>"]);
    let absent = world.receive_from("198.51.100.1:5060", &call("bob", "c2"));
    assert_eq!(absent[0].status(), Some(480));
    let unknown = world.receive_from("198.51.100.1:5060", &call("unknown", "c3"));
    assert_eq!(unknown[0].status(), Some(404));
}

#[test]
fn registration_outcomes_are_reported_as_events() {
    let mut world = World::new();
    let mut device = Device::new();
    device.sign_in(&mut world);
    let text = device.register();
    world.answer(&text);
    let mut counts = BTreeMap::new();
    for event in &world.events {
        if let Event::Registered { outcome } = event {
            *counts.entry(outcome.as_str()).or_insert(0) += 1;
        }
    }
    let expected = [(Registration::Committed.as_str(), 1), (Registration::Refreshed.as_str(), 1)];
    assert_eq!(counts, BTreeMap::from(expected));
}

/// The leader may reply to a proposal before this node has applied it.
#[test]
fn the_200_waits_until_this_node_has_applied_the_commit() {
    let mut world = World::new();
    let mut device = Device::new();
    let text = device.authenticated(&mut world);
    world.state.set_behind(true);
    assert!(world.receive(&text).is_empty());
    assert!(world.receive(&text).is_empty(), "a retransmission also waits");
    world.skip(5);
    world.input(Input::Tick);
    assert!(world.sent.is_empty());
    world.state.set_behind(false);
    world.skip(5);
    world.input(Input::Tick);
    let statuses: Vec<_> = world.sent.iter().map(|(_, message)| message.status()).collect();
    assert_eq!((statuses, world.commits), (vec![Some(200)], 1));
}

/// A refresh is checked against applied state, and an unapplied entry might have removed the
/// binding.
#[test]
fn a_refresh_is_committed_while_this_node_is_behind() {
    let mut world = World::new();
    let mut device = Device::new();
    device.sign_in(&mut world);
    world.state.set_behind(true);
    let text = device.register();
    world.receive(&text);
    assert_eq!(world.commits, 2);
}

/// A commit may complete while the node has no lease and must not send anything.
#[test]
fn a_register_decided_without_a_lease_gets_its_response_on_retransmission() {
    for (decide, commits) in [(Decide::Commit, 1), (Decide::Lose, 1)] {
        let mut world = World::new();
        let mut device = Device::new();
        let text = device.authenticated(&mut world);
        world.decide = Decide::Hold;
        assert!(world.receive(&text).is_empty());
        world.input(Input::Suspended(true));
        world.decide = decide;
        world.decide_held();
        assert!(world.sent.is_empty(), "{decide:?}");
        world.input(Input::Suspended(false));
        world.decide = Decide::Commit;
        let answer = world.answer(&text);
        assert_eq!((answer.status(), world.commits), (Some(200), commits), "{decide:?}");
        assert_eq!(world.contacts(), ["sip:alice@203.0.113.5:5062"], "{decide:?}");
    }
}

#[test]
fn a_users_call_is_attributed_to_its_tenant_before_the_password_is_checked() {
    let mut world = World::new();
    let tenant_of = |world: &World, device: &mut Device, from: &str| {
        // A PBX has a number in From, so only its credentials name the user.
        let invite = device.invite("sip:+4969@example.com");
        let invite = invite.replace("From: <sip:alice@example.com>", "From: <sip:+4930@10.0.0.5>");
        let message = Message::parse(invite.into()).unwrap();
        let flow = holdline_model::Flow::udp(addr(OURS), addr(from));
        let input = Input::Sip { flow, message, slot: SLOT };
        let call = world.engine.new_call(world.now, &input);
        call.map(|call| call.tenant.to_string())
    };
    for (user, tenant) in [("alice", "acme"), ("unknown", "")] {
        let mut device = Device { user, password: "wrong", ..Device::new() };
        assert_eq!(
            tenant_of(&world, &mut device, PHONE),
            None,
            "a request without credentials is only challenged"
        );
        device.fields = "Proxy-Authorization: Digest x=y\r\n".to_owned();
        assert_eq!(
            tenant_of(&world, &mut device, PHONE),
            None,
            "the credentials match no challenge"
        );
        device.fields.clear();
        let text = device.register();
        let challenge = world.answer(&text);
        device.challenged(&challenge);
        assert_eq!(tenant_of(&world, &mut device, PHONE), Some(tenant.to_owned()));
        assert_eq!(
            tenant_of(&world, &mut device, "203.0.113.66:5060"),
            None,
            "the nonce was issued to another address"
        );
    }
}

/// An attacker who spoofs a source address can neither get that address blocked nor learn whether a
/// password is correct.
#[test]
fn wrong_passwords_count_against_the_address_that_received_the_nonce() {
    const ATTACKER: &str = "203.0.113.66:5060";
    let mut world = World::new();
    let counted = |world: &mut World| {
        let addresses = world.events.drain(..).filter_map(|event| {
            let Event::Authenticated { outcome } = event else { return None };
            if let Authentication::Wrong { issued_to } = outcome { Some(issued_to) } else { None }
        });
        addresses.map(|address| address.to_string()).collect::<Vec<_>>()
    };
    // The attacker uses its own nonce in datagrams with the phone's source address.
    let mut attacker = Device { password: "guessed", ..Device::new() };
    let text = attacker.register();
    let challenge = world.receive_from(ATTACKER, &text).remove(0);
    attacker.challenged(&challenge);
    let text = attacker.register();
    assert!(!attacker.clone().challenged(&world.answer(&text)).stale);
    assert_eq!(counted(&mut world), ["203.0.113.66"], "the failure counts against the attacker");
    // With a forged or expired nonce, the response does not depend on the password.
    for password in ["guessed", PASSWORD] {
        for over in [false, true] {
            let mut guesser = Device { password, ..attacker.clone() };
            if over {
                world.skip(200_000);
            } else {
                let made_up = b"Digest realm=\"example.com\", nonce=\"00ff\", qop=\"auth\"";
                guesser.challenge = Challenge::best([&made_up[..]].into_iter());
            }
            let text = guesser.register();
            assert!(guesser.challenged(&world.answer(&text)).stale, "{password} {over}");
            assert_eq!(counted(&mut world), Vec::<String>::new());
        }
    }
    assert_eq!(world.commits, 0);
}

#[test]
fn the_right_password_is_accepted_only_from_the_address_that_received_the_nonce() {
    let mut world = World::new();
    let mut device = Device::new();
    let text = device.register();
    device.challenged(&world.answer(&text));
    let text = device.register();
    let elsewhere = world.receive_from("203.0.113.66:5060", &text).remove(0);
    assert!(device.clone().challenged(&elsewhere).stale);
    assert_eq!(world.commits, 0);
    assert_eq!(world.answer(&text).status(), Some(200));
}

#[test]
fn concurrent_calls_and_message_size_are_limited_per_user() {
    let mut world = World::new();
    let user_calls = NonZeroUsize::new(2).unwrap();
    let options = || CapacityOptions { user_calls, ..CapacityOptions::default() };
    let capacity = Arc::new(CallCapacity::new(options()));
    super::driver::extend(&mut world.engine, |engine| {
        engine.with_shared_capacity(Arc::clone(&capacity))
    });
    let place = |world: &mut World, call_id: &'static str, more: &str| {
        let fields = format!("Contact: <sip:alice@203.0.113.5:5062>\r\n{more}");
        let mut device = Device { call_id, fields, ..Device::new() };
        let text = device.invite("sip:+4969@example.com");
        let first = world.receive(&text).remove(0);
        if first.status() != Some(407) {
            return (first.status(), text);
        }
        device.challenged(&first);
        let text = device.invite("sip:+4969@example.com");
        (world.receive(&text)[0].status(), text)
    };
    assert_eq!(place(&mut world, "c1", "").0, Some(100));
    let long = format!("X-Long: {}\r\n", "x".repeat(8_000)).repeat(3);
    assert_eq!(place(&mut world, "c2", &long).0, Some(513), "rejected before authentication");
    assert_eq!(place(&mut world, "c3", "").0, Some(100));
    let (status, text) = place(&mut world, "c4", "");
    assert_eq!(status, Some(503));
    assert_eq!(world.answer(&text).status(), Some(503), "a retransmission gets the same response");
    assert_eq!(world.engine.live_calls(), 2);
    world.input(Input::Lost { slot: SLOT });
    assert_eq!(
        format!("{capacity:?}"),
        format!("{:?}", CallCapacity::new(options())),
        "the whole quota is released"
    );
}
