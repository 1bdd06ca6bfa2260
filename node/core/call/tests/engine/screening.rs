//! A customer cannot present a foreign number to a carrier by forwarding or transferring a call.

use std::sync::Arc;

use holdline_model::program::{Instructions, NewCall};
use holdline_routing::{RedirectPolicy, ReferPolicy, Routing, Rules};
use holdline_sip::message::{Address, Message};

use super::api_calls::{dial, new_call, place};
use super::driver::*;
use super::redirects::moved;
use super::registrar_world::{self as users, Device, PASSWORD, addr, aor};

/// The number of the PBX of `acme`.
const OWN: &str = "+4930100";
/// A number of `beta`, after which `acme` has named a user.
const FOREIGN: &str = "+4930666100";
const DEFAULT: &str = "+4930199";
const OUTSIDE: &str = "sip:+1777@example.com";
const DESK: &str = "203.0.113.6:5060";

fn screened(default: Option<&str>) -> users::World {
    let mut world = users::World::new();
    let mut trunks = routing().trunks().to_vec();
    let pbx = &mut trunks[0].policy;
    pbx.inbound.caller_ids = Some([Rules::OWNED].into_iter().collect());
    pbx.inbound.default_caller_id = default.map(str::to_owned);
    pbx.redirect = RedirectPolicy::Forward;
    pbx.refer = ReferPolicy::Handle;
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap().with_version(1)));
    world.state.put_numbers(&format!("{OWN},acme,trunk:pbx\n{FOREIGN},beta,number:+1888"));
    for user in [FOREIGN, "202"] {
        world.state.put_user(aor(user), "acme", PASSWORD);
        world.state.bind(aor(user), switch(), &[(addr(DESK), 1_000)]);
    }
    world
}

/// Returns the numbers in a header.
fn numbers(invite: &Message, name: &str) -> Vec<String> {
    let number = |value: &String| Routing::number(Address::parse(value.as_bytes()).unwrap().uri);
    values(invite, name).iter().map(number).collect()
}

/// Lets the PBX call a user, and returns the INVITE to the phone.
fn ring(world: &mut World, user: &str) -> Sent {
    let text = invite("1").replacen("+1555@192.0.2.1", &format!("{user}@example.com"), 1);
    world.receive(caller(), text.replacen("sip:alice", &format!("sip:{OWN}"), 1));
    world.expect_sent(&format!("INVITE > {DESK}"))
}

#[test]
fn a_trunk_does_not_divert_under_a_number_that_its_tenant_has_dialed_at_it() {
    for (dialed, default, expected) in [
        ("+12025550100", None, None),
        ("+12025550100", Some(DEFAULT), Some(DEFAULT)),
        (OWN, None, Some(OWN)),
    ] {
        let mut world = screened(default);
        let world: &mut World = &mut world;
        let instructions = Instructions::Verbs(dial(&format!("sip:{dialed}@192.0.2.10"), None));
        place(world, &NewCall { instructions, ..new_call(OWN, "+1555") }).unwrap();
        let first = world.expect_sent("INVITE > target0");
        world.respond(&first, 200, SDP);
        let second = world.expect_sent("INVITE > caller").message();
        world.receive(caller(), moved(&second, OUTSIDE));
        let sent = world.expect_sent("INVITE > target0").message();
        assert_eq!(numbers(&sent, "Diversion"), expected.as_slice(), "{dialed}");
        assert_eq!(numbers(&sent, "From"), [OWN]);
        let billed = Routing::number(&world.record().charged().last().unwrap().charge.from);
        assert_eq!(billed, expected.unwrap_or("anonymous"));
    }
}

#[test]
fn a_user_does_not_transfer_under_a_name_that_is_a_foreign_number() {
    for (user, expected) in [(FOREIGN, None), ("202", Some("202"))] {
        let mut world = screened(None);
        let world: &mut World = &mut world;
        let phone = ring(world, user);
        world.respond(&phone, 200, SDP);
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        let refer = request_from_callee("REFER", 1, &phone.message());
        let refer_to = format!("\r\nRefer-To: <{OUTSIDE}>\r\n");
        world.receive(phone.to, refer.replacen("\r\n", &refer_to, 1));
        let sent = world.expect_sent("INVITE > target0").message();
        assert_eq!(numbers(&sent, "From"), [OWN]);
        for name in ["Diversion", "Referred-By"] {
            assert_eq!(numbers(&sent, name), expected.as_slice(), "{name} of {user}");
        }
    }
}

#[test]
fn a_diversion_inside_the_tenant_is_screened_when_the_call_leaves() {
    let mut world = screened(None);
    let world: &mut World = &mut world;
    let first = ring(world, FOREIGN);
    world.receive(first.to, moved(&first.message(), "sip:202@example.com"));
    let second = world.expect_sent(&format!("INVITE > {DESK}"));
    assert_eq!(numbers(&second.message(), "Diversion"), [FOREIGN]);
    world.receive(second.to, moved(&second.message(), OUTSIDE));
    assert_eq!(numbers(&world.expect_sent("INVITE > target0").message(), "Diversion"), ["202"]);
}

#[test]
fn a_caller_whose_name_is_a_foreign_number_is_forwarded_under_the_forwarders_number() {
    let mut world = screened(None);
    let mut device = Device { user: FOREIGN, ..Device::new() };
    let uri = format!("sip:{OWN}@example.com");
    let challenge = world.answer(&device.invite(&uri));
    device.challenged(&challenge);
    let invite = world.receive(&device.invite(&uri)).into_iter().find(Message::is_request).unwrap();
    let world: &mut World = &mut world;
    world.receive(caller(), moved(&invite, OUTSIDE));
    let sent = world.expect_sent("INVITE > target0").message();
    assert_eq!(numbers(&sent, "From"), [OWN]);
    assert_eq!(numbers(&sent, "Diversion"), [OWN]);
}

#[test]
fn a_customers_referred_by_is_screened() {
    for (referrer, is_kept) in [(FOREIGN, false), (OWN, true), ("201", true)] {
        let mut world = screened(None);
        let world: &mut World = &mut world;
        let text = invite("1").replacen("sip:alice", &format!("sip:{OWN}"), 1);
        let field = format!("Referred-By: <sip:{referrer}@pbx>\r\nX-Custom");
        world.receive(caller(), text.replace("X-Custom", &field));
        let sent = world.expect_sent("INVITE > target0").message();
        assert_eq!(!values(&sent, "Referred-By").is_empty(), is_kept, "{referrer}");
    }
}
