//! Every spelling of a barred number, at every entrance through which a customer can dial.

use holdline_call::{Input, Output};
use holdline_kit::driver::{self, SDP, Sent, caller, invite_to, request_from_caller, response};
use holdline_model::{Command, DialedNumber, Flow};
use holdline_routing::{Barring, ReferPolicy, Routing, TestedCall, TrunksView};

use super::api_calls::{dial, new_call, place, routing_with, world_of};
use super::registrar_world::{CARRIER, Device, OURS, PASSWORD, PHONE, World, addr, aor};

/// Returns a world in which acme's PBX is at [`caller`], and one pattern is barred.
fn world(barred: &str) -> World {
    let routing = routing_with(|trunks, _| {
        trunks[0].tenant = "acme".into();
        trunks[0].policy.accepts_messages = true;
        trunks[0].policy.refer = ReferPolicy::Handle;
        trunks[1].address = caller().into();
        trunks[1].policy.inbound.caller_ids = Some(["*"].into_iter().collect());
    });
    let callees = Some([barred].into_iter().collect());
    let barring = Barring { name: "satellite".into(), callees, status: 403, ..Barring::default() };
    world_of(routing.with_barrings(vec![barring]))
}

/// Completes the engine's read barriers and commits, and returns what it has sent.
fn settled(world: &mut driver::World) -> Vec<Sent> {
    while let Some(request) = world.requests.pop() {
        if let Output::CatchUp { ticket } = request {
            world.input(Input::CaughtUp { ticket, is_current: true });
        } else if let Output::Standalone { step, command } = request {
            let call = command.id;
            let reply = world.state.apply(&Command::Standalone(command));
            world.input(Input::Decided { call, step, outcome: Ok(reply) });
        }
    }
    world.sent()
}

/// Returns the Request-URI and To of each new request to the carrier.
fn at_carrier(world: &mut driver::World) -> Vec<String> {
    let sent = settled(world).into_iter().filter(|sent| sent.to == addr(CARRIER));
    let new = sent.map(|sent| sent.message()).filter(|message| message.to().tag.is_none());
    new.filter_map(|message| Some(format!("{} {}", message.request_uri()?, message.to().uri)))
        .collect()
}

fn from_pbx(world: &mut driver::World, method: &str, uri: &str) {
    let text = invite_to("1", "x", if method == "INVITE" { SDP } else { "" });
    world.receive(caller(), text.replace("INVITE", method).replace("sip:x@192.0.2.1", uri));
}

/// The API and scripts accept no `tel:` URIs.
fn as_sip(uri: &str) -> String {
    uri.strip_prefix("tel:").map_or(uri.to_owned(), |number| format!("sip:{number}@192.0.2.1"))
}

fn by_trunk(world: &mut World, uri: &str) -> Vec<String> {
    from_pbx(world, "INVITE", uri);
    at_carrier(world)
}

fn by_message(world: &mut World, uri: &str) -> Vec<String> {
    from_pbx(world, "MESSAGE", uri);
    at_carrier(world)
}

fn by_user(world: &mut World, uri: &str) -> Vec<String> {
    let mut device = Device { call_id: "call", ..Device::new() };
    let challenge = world.answer(&device.invite(uri));
    device.challenged(&challenge);
    driver::World::receive(world, addr(PHONE), device.invite(uri));
    at_carrier(world)
}

fn by_transfer(world: &mut World, uri: &str) -> Vec<String> {
    let world: &mut driver::World = world;
    let (_, ok) = world.up();
    let refer = request_from_caller("REFER", 2, &ok, "");
    world.receive(caller(), refer.replacen("\r\n", &format!("\r\nRefer-To: <{uri}>\r\n"), 1));
    at_carrier(world)
}

fn by_redirect(world: &mut World, uri: &str) -> Vec<String> {
    let world: &mut driver::World = world;
    from_pbx(world, "INVITE", "sip:alice@example.com");
    let invite = settled(world).into_iter().find(|sent| sent.to == addr(PHONE)).unwrap();
    let moved = String::from_utf8(response(&invite.message(), 302, "").into()).unwrap();
    world.receive(addr(PHONE), moved.replace("sip:bob@198.51.100.1:5060", uri));
    at_carrier(world)
}

/// The number table holds only E.164, so here only the spelling of the barring rule varies.
fn by_number_forward(world: &mut World, uri: &str) -> Vec<String> {
    let number = Routing::number(uri);
    let Some(digits) = DialedNumber::new(&number).international() else { return Vec::new() };
    world.state.put_numbers(&format!("+4930500,acme,number:+{digits}"));
    by_trunk(world, "sip:+4930500@192.0.2.1")
}

fn by_api(world: &mut World, uri: &str) -> Vec<String> {
    let _rejected = place(world, &new_call("+4930200", &as_sip(uri))).is_err();
    at_carrier(world)
}

fn by_script(world: &mut World, uri: &str) -> Vec<String> {
    let world: &mut driver::World = world;
    from_pbx(world, "INVITE", "sip:+4930900@192.0.2.1");
    assert_eq!(at_carrier(world), [""; 0]);
    let call = world.call();
    world.input(Input::Fetched { call, number: 1, result: Ok(dial(&as_sip(uri), None).into()) });
    at_carrier(world)
}

fn by_route_test(world: &mut World, uri: &str) -> Vec<String> {
    let now = world.now;
    let engine = world.take_over();
    let from = "sip:+4930200@192.0.2.10".to_owned();
    let trunk = Some("office".into());
    let call = TestedCall { from, to: uri.to_owned(), trunk, ..TestedCall::default() };
    let found = engine.explain(&call, now, Flow::udp(addr(OURS), caller()), &TrunksView::default());
    found.targets.into_iter().map(|(target, _)| target.uri).collect()
}

type Entrance = fn(&mut World, &str) -> Vec<String>;

const ENTRANCES: [(&str, Entrance); 9] = [
    ("trunk", by_trunk),
    ("user", by_user),
    ("REFER", by_transfer),
    ("302", by_redirect),
    ("number table", by_number_forward),
    ("API", by_api),
    ("script", by_script),
    ("MESSAGE", by_message),
    ("route test", by_route_test),
];

#[test]
fn no_spelling_of_a_barred_number_passes_any_entrance() {
    // N is 2 for the barred +882, and 3 for the allowed +883.
    for (barred, spelling) in [
        ("+882*", "sip:88N1234567@192.0.2.1"),
        ("+882*", "sip:88N1234567@example.com;user=phone"),
        ("+882*", "sip:0088N1234567@192.0.2.1"),
        ("+882*", "sip:01188N1234567@192.0.2.1"),
        ("+882*", "sip:8-8(N)123.4567@192.0.2.1"),
        ("+882*", "sip:%30%308%38N1234567;isub=1@192.0.2.1"),
        ("+882*", "tel:88N-1234567;phone-context=example.com"),
        ("+8821234567", "sip:88N1234567%23@192.0.2.1"),
        ("+8821234567", "sip:+88N1234567*@192.0.2.1"),
        ("882*", "sip:%2B88N1234567@192.0.2.1"),
        ("00882*", "tel:+88N1234567"),
    ] {
        for (name, entrance) in ENTRANCES {
            let sent = |digit| entrance(&mut world(barred), &spelling.replace('N', digit));
            assert_eq!(sent("2"), [""; 0], "{name}: {spelling}");
            assert_eq!(sent("3").len(), 1, "{name}: {spelling}");
        }
    }
}

#[test]
fn no_entrance_sends_a_carrier_what_it_could_read_as_a_barred_number() {
    for (name, entrance) in ENTRANCES {
        for number in [
            "+008821234567",
            "88x21234567",
            "88*21234567",
            "8%20821234567",
            "8%25382123456",
            "*678821234567",
            "88A1234567",
            "%EF%BC%98821234567",
        ] {
            let sent = entrance(&mut world("+882*"), &format!("sip:{number}@192.0.2.1"));
            assert_eq!(sent, [""; 0], "{name}: {number}");
        }
        let sent = entrance(&mut world("+882*"), "sip:1234567;phone-context=+882@192.0.2.1");
        assert!(!sent.concat().contains("+882"), "{name}: {sent:?}");
    }
}

#[test]
fn no_entrance_sends_a_carrier_a_number_that_is_too_long_for_the_checks() {
    // The limit of 64 bytes falls within the escape, and in the second number before the last digit.
    let cut_escape = format!("008821234567{}%23", "*".repeat(50));
    for number in [cut_escape, format!("+883{}", "1".repeat(61))] {
        for (name, entrance) in ENTRANCES {
            let sent = entrance(&mut world("+882*"), &format!("sip:{number}@192.0.2.1"));
            assert_eq!(sent, [""; 0], "{name}: {number}");
        }
    }
    let longest = format!("sip:+8831234567{}@192.0.2.1", "*".repeat(53));
    assert_eq!(by_trunk(&mut world("+882*"), &longest).len(), 1);
}

#[test]
fn a_padded_number_does_not_pass_for_its_start() {
    let padded = |end| Routing::number(&format!("sip:+4930200{}{end}@192.0.2.1", ",".repeat(60)));
    assert_ne!(padded("1"), padded("2"));
    assert_eq!(DialedNumber::new(&padded("1")).international(), None);
}

#[test]
fn short_codes_emergency_numbers_and_users_are_not_international_numbers() {
    for (barred, number) in [("+882*", "882"), ("+882*", "882123"), ("+91*", "911")] {
        let sent = by_trunk(&mut world(barred), &format!("sip:{number}@192.0.2.1"));
        assert_eq!(sent.len(), 1, "{number}");
    }
    let mut world = world("+882*");
    world.state.put_user(aor("8821234"), "acme", PASSWORD);
    world.state.bind(aor("8821234"), addr(OURS), &[(addr(PHONE), 1_000)]);
    from_pbx(&mut world, "INVITE", "sip:8821234@example.com");
    assert!(settled(&mut world).iter().any(|sent| sent.to == addr(PHONE)));
}
