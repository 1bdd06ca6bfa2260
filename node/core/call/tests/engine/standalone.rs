//! Requests outside a call: MESSAGE, message waiting and busy lamps.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{Input, Output, Undecided};
use holdline_model::{Command, RemoveUser};
use holdline_routing::{Route, Routing, TrunkPolicy, Trust};
use holdline_sip::message::Message;

use super::driver::{Sent, trunk, values};
use super::registrar_world::{addr, aor};
use super::standalone_world::*;

const TEXT: &str = "Content-Type: text/plain\r\n";
const LAMP: &str = "Event: dialog\r\nExpires: 600\r\n";
const MAILBOX: &str = "Event: message-summary\r\nExpires: 600\r\n";
const WAITING: &str = "Event: message-summary\r\nSubscription-State: active\r\n\
                       Content-Type: application/simple-message-summary\r\n";

/// Sends one request outside a dialog and returns its final response.
fn send(
    world: &mut World,
    at: &'static str,
    user: &'static str,
    to: &str,
    method: &str,
    fields: &str,
) -> Message {
    let mut agent = world.agent(at, user, to);
    world.request(
        &mut agent,
        method,
        fields,
        if fields.contains("Content-Type") { "hello" } else { "" },
    )
}

fn status(response: &Message) -> u16 {
    response.status().unwrap()
}

/// Subscribes Alice to Bob's dialogs.
fn watch(world: &mut World) -> Agent {
    let mut alice = world.agent(ALICE, "alice", "bob");
    assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", LAMP, "")), 200);
    alice
}

/// Runs a flow undisturbed, then with the owner dying before each of its steps, and then with the
/// successor dying soon afterwards as well.
fn at_every_crash_point(flow: fn(&mut World)) {
    let mut world = World::new();
    flow(&mut world);
    assert!(world.steps >= 8, "the flow has only {} steps", world.steps);
    for first in 1..=world.steps {
        for second in [0, first + 1, first + 2, first + 4] {
            let mut world = World::new();
            world.deaths = vec![first, second];
            let outcome =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| flow(&mut world)));
            let summaries: Vec<_> = world.received.iter().map(Sent::summary).collect();
            assert!(outcome.is_ok(), "deaths before steps {:?}: {summaries:?}", world.deaths);
        }
    }
}

#[test]
fn a_message_reaches_all_devices_without_untrusted_headers_and_leaves_no_text_behind() {
    let mut world = World::new();
    let fields = format!("{TEXT}P-Asserted-Identity: <sip:boss@example.com>\r\nX-Thread: 7\r\n");
    let response = send(&mut world, ALICE, "alice", "bob", "MESSAGE", &fields);
    assert_eq!((status(&response), response.contact_uri()), (200, None));
    assert_eq!(world.received[0].summary(), format!("407 MESSAGE > {ALICE}"));
    for device in [BOB, BOB_MOBILE] {
        let message = world.requests_at(device, "MESSAGE").remove(0).message();
        assert_eq!((message.body(), message.from().uri), (&b"hello"[..], "sip:alice@example.com"));
        assert_eq!((message.contact_uri(), message.max_forwards()), (None, Some(69)));
        assert_eq!(values(&message, "X-Thread"), ["7"]);
        for name in ["P-Asserted-Identity", "Proxy-Authorization"] {
            assert_eq!(values(&message, name), [""; 0]);
        }
    }
    assert_eq!(world.records().len(), 1);
    assert!(
        !world.state.keyed.values().any(|bytes| bytes.windows(5).any(|window| window == b"hello"))
    );
    world.assert_ends_within(40);
    assert_eq!(world.state.cdrs, []);
}

#[test]
fn requests_are_rejected_like_calls() {
    let check_sync = "Event: check-sync\r\n";
    for (from, to, method, fields, expected) in [
        ((ALICE, "alice"), "unknown", "MESSAGE", TEXT, 404),
        ((ALICE, "alice"), "carol", "MESSAGE", TEXT, 480),
        ((ALICE, "alice"), "0123", "MESSAGE", TEXT, 404),
        ((ALICE, "alice"), "+49900123", "MESSAGE", TEXT, 603),
        ((ALICE, "alice"), "bob", "MESSAGE", "Require: sec-agree\r\n", 420),
        (("192.0.2.99:5060", "x"), "bob", "MESSAGE", TEXT, 403),
        ((FOREIGN, "x"), "bob", "NOTIFY", WAITING, 403),
        ((EVE, "eve"), "bob", "NOTIFY", WAITING, 403),
        ((ALICE, "alice"), "bob", "NOTIFY", check_sync, 489),
        ((CARRIER, "x"), "bob", "NOTIFY", check_sync, 489),
        ((ALICE, "alice"), "bob", "NOTIFY", "Event: keep-alive\r\n", 481),
        ((EVE, "eve"), "bob", "SUBSCRIBE", LAMP, 403),
        ((FOREIGN, "x"), "bob", "SUBSCRIBE", LAMP, 403),
        ((EVE, "eve"), "+1555", "SUBSCRIBE", LAMP, 403),
        ((EVE, "eve"), "bob", "SUBSCRIBE", MAILBOX, 403),
        ((EVE, "eve"), "eve", "SUBSCRIBE", MAILBOX, 489),
        ((ALICE, "alice"), "unknown", "SUBSCRIBE", LAMP, 404),
        ((ALICE, "alice"), "bob", "SUBSCRIBE", "Event: dialog\r\nAccept: text/plain\r\n", 406),
        ((ALICE, "alice"), "bob", "SUBSCRIBE", "Event: presence\r\n", 489),
    ] {
        let mut world = World::new();
        let (address, name) = from;
        let response = send(&mut world, address, name, to, method, fields);
        assert_eq!(status(&response), expected, "{from:?} {method} {to} {fields}");
        let allowed = (expected == 489).then_some("dialog, message-summary");
        assert_eq!(values(&response, "Allow-Events"), allowed.as_slice());
        assert!(
            world.received.iter().all(|sent| sent.to == addr(from.0)) && world.records().is_empty()
        );
    }
    let mut world = World::new();
    assert_eq!(status(&send(&mut world, VOICEMAIL, "x", "bob", "NOTIFY", check_sync)), 200);
}

#[test]
fn a_carrier_gets_requests_outside_a_call_only_if_its_trunk_opts_in() {
    let requests = [("MESSAGE", TEXT), ("NOTIFY", WAITING), ("SUBSCRIBE", MAILBOX)];
    for (policy, statuses) in [
        (TrunkPolicy::default(), [403; 3]),
        (TrunkPolicy { trust: Trust::Internal, ..TrunkPolicy::default() }, [403; 3]),
        (TrunkPolicy { is_voicemail: true, ..TrunkPolicy::default() }, [403, 200, 200]),
        (TrunkPolicy { accepts_messages: true, ..TrunkPolicy::default() }, [200; 3]),
    ] {
        let mut trunks = vec![trunk("carrier", addr(CARRIER)), trunk("carrier-b", addr(BACKUP))];
        trunks[1].policy = policy;
        let names = vec!["carrier".into(), "carrier-b".into()];
        let route = Route { prefix: "+".to_owned(), trunks: names, ..Route::default() };
        let table = Arc::new(Routing::new(trunks, vec![route]).unwrap());
        for ((method, fields), expected) in requests.into_iter().zip(statuses) {
            let mut world = World::new();
            world.engine.set_routing(Arc::clone(&table));
            let response = send(&mut world, ALICE, "alice", "+1555", method, fields);
            assert_eq!(status(&response), expected, "{method} {statuses:?}");
            let counts = [CARRIER, BACKUP].map(|at| world.requests_at(at, method).len());
            assert_eq!(counts, [0, usize::from(expected == 200)], "{method} {statuses:?}");
        }
    }
}

#[test]
fn a_replayed_message_is_not_delivered_again() {
    let mut world = World::new();
    let mut alice = world.agent(ALICE, "alice", "bob");
    world.request(&mut alice, "MESSAGE", TEXT, "hello");
    let text = world.last_request.clone();
    let known = world.received.len();
    assert_eq!(status(&world.transact(ALICE, &text)), 200, "a retransmission");
    world.assert_ends_within(40);
    assert_eq!(status(&world.transact(ALICE, &text)), 407);
    assert!(world.received[known..].iter().all(|sent| sent.to == addr(ALICE)));
}

#[test]
fn the_sender_gets_the_best_response_and_never_a_carriers_503() {
    type Status = fn(&str, &Message) -> Option<u16>;
    let cases: [(&str, Status, u16); 6] = [
        ("bob", |at, _| Some(if at == BOB { 480 } else { 202 }), 202),
        ("bob", |at, _| Some(if at == BOB { 480 } else { 415 }), 415),
        ("bob", |_, _| None, 504),
        ("+1555", |at, _| (at == BACKUP).then_some(200), 200),
        ("+1555", |at, _| Some(if at == CARRIER { 404 } else { 200 }), 404),
        ("+1555", |_, _| Some(503), 500),
    ];
    for (to, respond, expected) in cases {
        let mut world = World::new();
        world.status = respond;
        let response = send(&mut world, ALICE, "alice", to, "MESSAGE", TEXT);
        assert_eq!((status(&response), values(&response, "Retry-After")), (expected, vec![]));
        world.assert_ends_within(40);
    }
}

#[test]
fn an_overloaded_node_rejects_new_requests_but_not_retransmissions() {
    let mut world = World::new();
    let mut agent = world.agent(CARRIER, "x", "bob");
    let [first, second] = [(); 2].map(|()| world.compose(&mut agent, "MESSAGE", TEXT, "hello"));
    assert!(world.begins_call(addr(CARRIER), first.clone()));
    world.transact(CARRIER, &first);
    assert!(!world.begins_call(addr(CARRIER), first));
    world.shed(addr(CARRIER), second.clone(), Duration::from_secs(3));
    world.settle();
    assert_eq!(status(&world.transact(CARRIER, &second)), 503);
    assert_eq!(world.requests_at(BOB, "MESSAGE").len(), 1);
}

#[test]
fn message_waiting_reaches_every_device_whatever_its_q_value() {
    let mut world = World::new();
    world.state.bind(
        aor("bob"),
        super::driver::switch(),
        &[(addr(BOB), 1_000), (addr(BOB_MOBILE), 100)],
    );
    assert_eq!(status(&send(&mut world, CARRIER, "vm", "bob", "NOTIFY", WAITING)), 200);
    for device in [BOB, BOB_MOBILE] {
        let notify = world.requests_at(device, "NOTIFY").remove(0).message();
        assert_eq!(values(&notify, "Event"), ["message-summary"]);
        assert_eq!(values(&notify, "Subscription-State"), ["active"]);
    }
}

#[test]
fn the_first_device_to_notify_becomes_the_notifier_even_before_its_200() {
    let mut world = World::new();
    world.engine.set_routing(routing(false));
    world.status = |at, _| (at == CARRIER).then_some(200);
    let mut subscriber = world.agent(CARRIER, "x", "bob");
    let text = world.compose(&mut subscriber, "SUBSCRIBE", MAILBOX, "");
    world.deliver(CARRIER, &text);
    let [desk, mobile] = [BOB, BOB_MOBILE].map(|at| world.requests_at(at, "SUBSCRIBE").remove(0));
    for (at, subscribe, expected) in [(BOB_MOBILE, &mobile, 200), (BOB, &desk, 481)] {
        let mut notifier = Agent::notifier(at, &subscribe.message());
        assert_eq!(status(&world.request(&mut notifier, "NOTIFY", WAITING, "yes")), expected);
    }
    world.respond_to(&mobile, 200);
    let response = world.transact(CARRIER, &text);
    let notify = world.requests_at(CARRIER, "NOTIFY").remove(0).message();
    assert_eq!((status(&response), response.to().tag), (200, notify.from().tag));
    world.assert_ends_within(640);
}

#[test]
fn a_lamp_follows_incoming_and_outgoing_calls_and_discloses_nothing_else() {
    let mut world = World::new();
    watch(&mut world);
    let (mut caller, invite) = world.call_to(&aor("bob"));
    world.answer_at(BOB, &mut caller, &invite);
    let mut bob = world.agent(BOB, "bob", "+1777");
    world.invite(&mut bob);
    let ringing = world.requests_at(CARRIER, "INVITE").remove(0);
    world.respond_to(&ringing, 486);
    world.settle();
    world.wait(100);
    world.request(&mut caller, "BYE", "", "");
    world.call_to(&aor("eve"));
    assert_eq!(
        world.lamps(ALICE),
        ["", "early", "confirmed", "early+confirmed", "confirmed", "terminated"]
    );
    let notifies = world.requests_at(ALICE, "NOTIFY");
    assert_eq!(values(&notifies[3].message(), "Contact"), ["<sip:192.0.2.1:5060>"]);
    let text = String::from_utf8(notifies[3].bytes.to_vec()).unwrap();
    assert!(text.contains(r#"version="3" state="full" entity="sip:bob@example.com""#), "{text}");
    assert!(
        text.contains(r#""initiator"><state>early"#)
            && text.contains(r#""recipient"><state>confirmed"#)
    );
    assert!(!text.contains("+1555") && !text.contains("+1777"), "{text}");
}

#[test]
fn a_number_of_the_table_stands_for_its_user() {
    let mut world = World::new();
    world
        .state
        .put_numbers("+4930100,acme,user:bob@example.com\n+4930200,acme,user:carol@example.com");
    assert_eq!(status(&send(&mut world, FOREIGN, "x", "+4930100", "MESSAGE", TEXT)), 200);
    assert_eq!(world.requests_at(BOB, "MESSAGE").len(), 1);
    for (from, to, expected) in [
        ((EVE, "eve"), "+4930100", 403),
        ((ALICE, "alice"), "+4930100", 200),
        // Carol is not registered.
        ((BOB, "bob"), "+4930200", 200),
    ] {
        let (address, name) = from;
        assert_eq!(
            status(&send(&mut world, address, name, to, "SUBSCRIBE", LAMP)),
            expected,
            "{from:?}"
        );
    }
    let mut caller = world.agent(CARRIER, "x", "+4930100");
    world.invite(&mut caller);
    assert_eq!(world.lamps(ALICE), ["", "early"]);
    send(&mut world, BOB, "bob", "+4930100", "SUBSCRIBE", MAILBOX);
    let subscribe = world.requests_at(VOICEMAIL, "SUBSCRIBE").remove(0).message();
    assert_eq!(subscribe.request_uri(), Some("sip:bob@198.51.100.3:5060"));
}

#[test]
fn only_its_tenant_and_shared_servers_may_signal_or_subscribe_to_a_number_of_the_table() {
    let foreign = (FOREIGN, "x");
    let eve = (EVE, "eve");
    for target in
        ["user:bob@example.com", "pbx:bob@example.com", "trunk:backup", "number:+15550100"]
    {
        for (from, is_shared, method, fields, expected) in [
            (foreign, false, "NOTIFY", WAITING, 403),
            (foreign, false, "SUBSCRIBE", MAILBOX, 403),
            (foreign, false, "MESSAGE", TEXT, 200),
            (foreign, true, "NOTIFY", WAITING, 200),
            (foreign, true, "SUBSCRIBE", MAILBOX, 200),
            (foreign, true, "SUBSCRIBE", LAMP, 403),
            (eve, false, "NOTIFY", WAITING, 403),
            (eve, false, "SUBSCRIBE", MAILBOX, 403),
            ((ALICE, "alice"), false, "NOTIFY", WAITING, 200),
            ((VOICEMAIL, "x"), false, "SUBSCRIBE", MAILBOX, 200),
        ] {
            let mut world = World::new();
            world.engine.set_routing(routing_with(false, is_shared));
            world.state.put_numbers(&format!("+4930100,acme,{target}"));
            let (address, name) = from;
            let response = send(&mut world, address, name, "+4930100", method, fields);
            let case = format!("{from:?} {is_shared} {method} {target} {fields}");
            assert_eq!(status(&response), expected, "{case}");
            let is_relayed = world.received.iter().any(|sent| sent.to != addr(from.0));
            assert_eq!(is_relayed, expected == 200, "{case}");
        }
    }
}

/// Event headers that pass a check of the first event alone.
const TWO_EVENTS: [&str; 3] = [
    "Event: message-summary\r\nEvent: check-sync\r\n",
    "Event: message-summary\r\no: check-sync\r\n",
    "Event: message-summary;a=b, check-sync\r\n",
];

#[test]
fn a_second_event_does_not_reach_a_phone_outside_or_within_a_call() {
    for fields in TWO_EVENTS {
        let mut world = World::new();
        for method in ["NOTIFY", "SUBSCRIBE"] {
            let response = send(&mut world, CARRIER, "x", "bob", method, fields);
            assert_eq!(status(&response), 489, "{method} {fields}");
        }
        let (mut caller, invite) = world.call_to(&aor("bob"));
        world.answer_at(BOB, &mut caller, &invite);
        let in_call = fields.replace("message-summary", "refer");
        assert_eq!(status(&world.request(&mut caller, "NOTIFY", &in_call, "")), 489, "{in_call}");
        assert!(world.requests_at(BOB, "NOTIFY").is_empty());
    }
}

#[test]
fn a_subscription_carries_only_its_own_event() {
    let mut world = World::new();
    let mut alice = world.agent(ALICE, "alice", "+1555");
    assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", MAILBOX, "")), 200);
    let subscribe = world.requests_at(CARRIER, "SUBSCRIBE").remove(0).message();
    let mut notifier = Agent::notifier(CARRIER, &subscribe);
    for event in TWO_EVENTS.into_iter().chain(["Event: check-sync\r\n"]) {
        let fields = format!("{event}Subscription-State: active\r\n");
        assert_eq!(status(&world.request(&mut notifier, "NOTIFY", &fields, "")), 489, "{event}");
    }
    assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", LAMP, "")), 489);
    assert_eq!(status(&world.request(&mut notifier, "NOTIFY", WAITING, "yes")), 200);
    assert_eq!(world.requests_at(ALICE, "NOTIFY").len(), 1);
    assert_eq!(world.requests_at(CARRIER, "SUBSCRIBE").len(), 1);
}

#[test]
fn a_fetch_gets_the_current_state_once() {
    let mut world = World::new();
    world.call_to(&aor("bob"));
    let response = send(
        &mut world,
        ALICE,
        "alice",
        "bob",
        "SUBSCRIBE",
        "Event: dialog;id=7\r\nExpires: 0\r\n",
    );
    assert_eq!((status(&response), response.expires()), (200, Some(0)));
    world.assert_ends_within(40);
    assert_eq!(world.lamps(ALICE), ["early."]);
    assert_eq!(values(&world.requests_at(ALICE, "NOTIFY")[0].message(), "Event"), ["dialog;id=7"]);
}

#[test]
fn a_subscription_expires_unless_it_is_refreshed() {
    let mut world = World::new();
    let mut alice = watch(&mut world);
    world.wait(590_000);
    let response =
        world.request(&mut alice, "SUBSCRIBE", "Event: dialog\r\nExpires: 99999\r\n", "");
    assert_eq!(response.expires(), Some(3_600));
    world.wait(3_599_000);
    assert_eq!(world.lamps(ALICE), ["", ""]);
    world.wait(1_000);
    assert_eq!(world.lamps(ALICE), ["", "", "."]);
    assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", LAMP, "")), 481);
    world.assert_ends_within(40);
}

#[test]
fn a_481_or_a_timeout_ends_a_subscription_but_a_500_does_not() {
    type Status = fn(&str, &Message) -> Option<u16>;
    let cases: [(Status, u16); 3] =
        [(|_, _| Some(481), 481), (|_, _| None, 481), (|_, _| Some(500), 200)];
    for (respond, refreshed) in cases {
        let mut world = World::new();
        world.status = respond;
        let mut alice = watch(&mut world);
        world.wait(33_000);
        assert_eq!(world.lamps(ALICE).len() > 1, refreshed == 200, "only a 5xx is retried");
        assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", LAMP, "")), refreshed);
        world.assert_ends_within(700);
    }
}

#[test]
fn a_refresh_moves_the_subscription_and_an_old_or_forged_one_does_not() {
    let mut world = World::new();
    let mut alice = watch(&mut world);
    alice.at = "203.0.113.50:4000";
    alice.cseq = 9;
    world.request(&mut alice, "SUBSCRIBE", LAMP, "");
    world.fail_over();
    alice.at = EVE;
    alice.cseq = 3;
    assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", LAMP, "")), 500);
    alice.cseq = 20;
    let forged =
        world.compose(&mut alice, "SUBSCRIBE", LAMP, "").replace("a\r\nCall-ID", "a1\r\nCall-ID");
    world.deliver(EVE, &forged);
    world.call_to(&aor("bob"));
    assert_eq!(world.lamps("203.0.113.50:4000").last().unwrap(), "early");
    assert_eq!((world.lamps(ALICE).len(), world.lamps(EVE).len()), (1, 0));
}

#[test]
fn a_lamp_goes_out_when_either_user_leaves_the_tenant() {
    for user in ["alice", "bob"] {
        let mut world = World::new();
        watch(&mut world);
        match user {
            "alice" => {
                let remove = RemoveUser { aor: aor(user), at: holdline_model::Millis(0) };
                world.state.apply(&Command::RemoveUser(remove));
            }
            _ => world.state.put_user(aor(user), "other", "another password"),
        }
        let mut caller = world.agent(if user == "bob" { FOREIGN } else { CARRIER }, "x", "bob");
        world.invite(&mut caller);
        assert_eq!(world.lamps(ALICE), ["", "."], "{user}");
    }
}

#[test]
fn subscriptions_are_limited_per_user_and_tenant() {
    let mut world = World::new();
    let mut subscribe =
        |address, name, to| status(&send(&mut world, address, name, to, "SUBSCRIBE", LAMP));
    for _ in 0..PER_USER {
        assert_eq!(subscribe(ALICE, "alice", "bob"), 200);
    }
    assert_eq!(subscribe(ALICE, "alice", "carol"), 503);
    assert_eq!([(); 2].map(|()| subscribe(BOB, "bob", "carol")), [200, 503]);
    assert_eq!(subscribe(EVE, "eve", "eve"), 200);
    assert_eq!(world.requests_at(ALICE, "NOTIFY").len(), 3);
    world.assert_ends_within(700);
    watch(&mut world);
}

#[test]
fn calls_cause_no_work_unless_their_user_is_watched() {
    let mut world = World::new();
    send(&mut world, ALICE, "alice", "carol", "SUBSCRIBE", LAMP);
    world.wait(10_000);
    let records = world.records();
    let known = world.received.len();
    let (mut caller, invite) = world.call_to(&aor("bob"));
    world.answer_at(BOB, &mut caller, &invite);
    world.request(&mut caller, "BYE", "", "");
    world.fail_over();
    world.wait(10_000);
    assert_eq!(world.records(), records);
    assert!(world.received[known..].iter().all(|sent| sent.to != addr(ALICE)));
    assert_eq!(world.state.limits.users().calls_of(&aor("bob")).count(), 0);
}

#[test]
fn nothing_is_sent_while_a_commit_is_undecided_or_after_it_is_fenced() {
    let mut world = World::new();
    let mut agent = world.agent(CARRIER, "x", "bob");
    let text = world.compose(&mut agent, "SUBSCRIBE", LAMP, "");
    world.receive(addr(CARRIER), text.clone());
    let Some(Output::Standalone { step, command }) = world.requests.pop() else {
        panic!("no proposal")
    };
    world.input(Input::Decided { call: command.id, step, outcome: Err(Undecided) });
    world.receive(addr(CARRIER), text);
    assert_eq!((world.sent(), world.requests.len()), (vec![], 0));
    world.wait(100);
    assert_eq!(world.lamps(CARRIER), [""]);
    // The first proposal arrives late, and then after a takeover.
    let records = world.records();
    world.state.apply(&Command::Standalone(command.clone()));
    assert_eq!(world.records(), records);
    world.fail_over();
    let reply = world.state.apply(&Command::Standalone(command));
    assert_matches!(
        reply,
        holdline_model::Reply::Rejected(holdline_model::Rejection::StaleEpoch { .. })
    );
}

#[test]
fn crash_points_of_a_message_to_two_devices() {
    at_every_crash_point(|world| {
        assert_eq!(status(&send(world, ALICE, "alice", "bob", "MESSAGE", TEXT)), 200);
        world.assert_ends_within(80);
        assert_eq!([BOB, BOB_MOBILE].map(|at| world.requests_at(at, "MESSAGE").len()), [1, 1]);
    });
}

#[test]
fn crash_points_of_a_message_that_fails_over() {
    at_every_crash_point(|world| {
        world.status = |at, _| Some(if at == CARRIER { 503 } else { 202 });
        assert_eq!(status(&send(world, ALICE, "alice", "+1555", "MESSAGE", TEXT)), 202);
        world.assert_ends_within(80);
        assert_eq!([CARRIER, BACKUP].map(|at| world.requests_at(at, "MESSAGE").len()), [1, 1]);
    });
}

#[test]
fn crash_points_of_a_notify_without_a_subscription() {
    at_every_crash_point(|world| {
        world.status = |at, _| Some(if at == BOB { 481 } else { 200 });
        assert_eq!(status(&send(world, ALICE, "alice", "bob", "NOTIFY", WAITING)), 200);
        world.assert_ends_within(80);
        assert_eq!([BOB, BOB_MOBILE].map(|at| world.requests_at(at, "NOTIFY").len()), [1, 1]);
    });
}

#[test]
fn crash_points_of_a_subscription_to_a_voicemail_server_that_challenges() {
    at_every_crash_point(|world| {
        world.status = |at, request| {
            // The server challenges the first SUBSCRIBE, and each first try of a refresh.
            let is_first_try = request.cseq().number == 1
                || request.cseq().number > 2 && request.cseq().number % 2 == 0;
            Some(if at == VOICEMAIL && is_first_try { 401 } else { 200 })
        };
        let mut alice = world.agent(ALICE, "alice", "alice");
        let response = world.request(&mut alice, "SUBSCRIBE", MAILBOX, "");
        assert!(status(&response) == 200 && response.expires() > Some(590));
        let subscribe = world.requests_at(VOICEMAIL, "SUBSCRIBE").pop().unwrap().message();
        assert_eq!(subscribe.request_uri(), Some("sip:alice@198.51.100.3:5060"));
        assert_eq!(values(&subscribe, "P-Asserted-Identity"), ["<sip:alice@example.com>"]);
        let mut server = Agent::notifier(VOICEMAIL, &subscribe);
        for body in ["one", "two"] {
            world.wait(500_000);
            assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", MAILBOX, "")), 200);
            assert_eq!(status(&world.request(&mut server, "NOTIFY", WAITING, body)), 200);
        }
        assert_eq!(
            status(&world.request(&mut alice, "SUBSCRIBE", &MAILBOX.replace("600", "0"), "")),
            200
        );
        let last =
            world.request(&mut server, "NOTIFY", &WAITING.replace("active", "terminated"), "three");
        assert_eq!(status(&last), 200);
        world.assert_ends_within(80);
        let notifies = world.requests_at(ALICE, "NOTIFY");
        let bodies: Vec<_> =
            notifies.iter().map(|notify| notify.message().body().to_vec()).collect();
        assert_eq!(bodies, ["one", "two", "three"].map(str::as_bytes));
        assert!(
            notifies
                .iter()
                .all(|notify| !String::from_utf8_lossy(&notify.bytes).contains("198.51.100.3"))
        );
        assert_eq!(world.requests_at(VOICEMAIL, "SUBSCRIBE").len(), 8);
    });
}

#[test]
fn crash_points_of_a_busy_lamp() {
    at_every_crash_point(|world| {
        let shows = |world: &mut World, states: &[&str]| {
            world.wait(1_000);
            let lamps = world.lamps(ALICE);
            assert!(states.contains(&lamps.last().unwrap().as_str()), "{lamps:?}");
        };
        let mut alice = watch(world);
        shows(world, &[""]);
        let (mut caller, invite) = world.call_to(&aor("bob"));
        shows(world, &["early"]);
        world.answer_at(BOB, &mut caller, &invite);
        shows(world, &["confirmed"]);
        assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", LAMP, "")), 200);
        shows(world, &["confirmed"]);
        world.request(&mut caller, "BYE", "", "");
        shows(world, &["terminated"]);
        assert_eq!(
            status(&world.request(&mut alice, "SUBSCRIBE", &LAMP.replace("600", "0"), "")),
            200
        );
        shows(world, &[".", "terminated."]);
        world.assert_ends_within(80);
    });
}

/// The driver checks that messages follow their commits, and that no timer spins.
#[test]
fn random_requests_failures_and_takeovers_leave_nothing_behind() {
    use rand::{RngExt as _, SeedableRng as _};

    type Status = fn(&str, &Message) -> Option<u16>;
    let statuses: [Status; 6] = [
        |_, _| Some(200),
        |_, _| Some(200),
        |_, _| None,
        |_, _| Some(100),
        |_, _| Some(481),
        |_, _| Some(503),
    ];
    for seed in 0..40 {
        println!("seed {seed}");
        let mut rng = rand_chacha::ChaCha20Rng::seed_from_u64(seed);
        let mut world = World::new();
        let lamp = watch(&mut world);
        let mut phone = world.agent(BOB, "bob", "bob");
        world.request(&mut phone, "SUBSCRIBE", MAILBOX, "");
        let server =
            Agent::notifier(VOICEMAIL, &world.requests_at(VOICEMAIL, "SUBSCRIBE")[0].message());
        let mut dialogs =
            [(lamp, "SUBSCRIBE", LAMP), (phone, "SUBSCRIBE", MAILBOX), (server, "NOTIFY", WAITING)];
        world.is_unreliable = true;
        for _ in 0..40 {
            let expires = ["0", "2", "600", "600", "4294967295", "x"][rng.random_range(0..6)];
            match rng.random_range(0..8) {
                0 => world.status = statuses[rng.random_range(0..6)],
                1 => world.deaths.push(world.steps + rng.random_range(1..5)),
                2 => _ = world.call_to(&aor("bob")),
                3 => world.wait(rng.random_range(0..20_000)),
                4 => {
                    let (method, fields) =
                        [("MESSAGE", TEXT), ("NOTIFY", WAITING), ("SUBSCRIBE", MAILBOX)]
                            [rng.random_range(0..3)];
                    let mut agent =
                        world.agent(CARRIER, "x", ["bob", "+1555"][rng.random_range(0..2)]);
                    let text = world.compose(&mut agent, method, fields, "");
                    world.deliver(CARRIER, &text);
                }
                _ => {
                    let (agent, method, fields) = &mut dialogs[rng.random_range(0..3)];
                    // Only the switch's own subscription has a maximum that the test can wait for.
                    let expires = if *fields == LAMP || expires.len() < 4 { expires } else { "60" };
                    let text = world.compose(agent, method, &fields.replace("600", expires), "");
                    // Not every mutation is a valid message.
                    if Message::parse(text.clone().into()).is_ok() {
                        world.deliver(agent.at, &text);
                    }
                }
            }
        }
        world.assert_ends_within(3_800);
        assert!(!world.lamps(ALICE).is_empty());
    }
}

#[test]
fn a_suspended_tenant_sends_no_message() {
    use holdline_model::limit::{Customer, CustomerCommand, SuspendedBy, Suspension};

    let mut world = World::new();
    let by = SuspendedBy::Token("root".into());
    let since = holdline_model::Millis(0);
    let suspension = Suspension { since, by, reason: String::new(), hangs_up: false };
    let suspend = CustomerCommand::Suspend(Customer::of_tenant(&"acme".into()), suspension);
    world.state.apply(&Command::Customer(Box::new(suspend)));
    assert_eq!(status(&send(&mut world, ALICE, "alice", "bob", "MESSAGE", TEXT)), 403);
    assert!(world.requests_at(BOB, "MESSAGE").is_empty() && world.records().is_empty());
}

#[test]
fn a_relayed_subscription_ends_with_its_tenant() {
    let mut world = World::new();
    let mut alice = world.agent(ALICE, "alice", "alice");
    assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", MAILBOX, "")), 200);
    world.state.set_tenants(&["other"]);
    assert_eq!(status(&world.request(&mut alice, "SUBSCRIBE", MAILBOX, "")), 481);
    assert_eq!(world.requests_at(VOICEMAIL, "SUBSCRIBE").len(), 1);
}
