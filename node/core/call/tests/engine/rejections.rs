use holdline_model::Flow;
use holdline_sip::message::Message;

use super::driver::*;
use super::was_rejected;
use holdline_call::{DropReason, Event, Input, RejectReason};

fn rejected(world: &mut World, text: String, line: &str, reason: RejectReason) -> Message {
    world.receive(caller(), text);
    let answer = world.expect_sent(line).message();
    assert!(was_rejected(&world.events, reason));
    assert_eq!(world.proposed, 0, "no state is created");
    assert_eq!(world.engine.live_calls(), 0);
    answer
}

#[test]
fn an_unknown_source_gets_403_without_creating_state() {
    let mut world = World::new();
    let unknown = "203.0.113.9:5060".parse().unwrap();
    world.receive(unknown, invite("1"));
    assert_eq!(world.summaries(), ["403 INVITE > 203.0.113.9:5060"]);
    assert!(was_rejected(&world.events, RejectReason::UnknownSource));
    assert_eq!((world.proposed, world.engine.live_calls()), (0, 0));
}

#[test]
fn max_forwards_of_zero_gets_483() {
    let mut world = World::new();
    let text = invite("1").replace("Max-Forwards: 70", "Max-Forwards: 0");
    rejected(&mut world, text, "483 INVITE > caller", RejectReason::TooManyHops);
}

#[test]
fn an_unsupported_required_extension_gets_420_with_unsupported() {
    let mut world = World::new();
    let text = invite("1").replace("Supported: ", "Require: histinfo, sec-agree, ");
    let answer = rejected(&mut world, text, "420 INVITE > caller", RejectReason::BadExtension);
    assert_eq!(values(&answer, "Unsupported"), ["sec-agree"]);
}

#[test]
fn an_invite_without_contact_gets_400() {
    let mut world = World::new();
    let text = invite("1").replace("Contact: ", "X-Contact: ");
    rejected(&mut world, text, "400 INVITE > caller", RejectReason::BadRequest);
}

#[test]
fn other_out_of_dialog_methods_get_405_501_or_481() {
    for (method, status, reason) in [
        ("REGISTER", 405, RejectReason::Method),
        ("PUBLISH", 405, RejectReason::Method),
        ("SUBSCRIBE", 489, RejectReason::BadEvent),
        ("DANCE", 501, RejectReason::Method),
        ("BYE", 481, RejectReason::NoDialog),
    ] {
        let mut world = World::new();
        let text = invite("1").replace("INVITE", method);
        rejected(&mut world, text, &format!("{status} {method} > caller"), reason);
    }
}

#[test]
fn options_lists_capabilities_only_to_known_sources() {
    let mut world = World::new();
    let text = invite("1").replace("INVITE", "OPTIONS");
    world.receive(caller(), text.clone());
    let answer = world.expect_sent("200 OPTIONS > caller").message();
    assert_eq!(values(&answer, "Allow"), [super::ALLOW]);
    assert_eq!(values(&answer, "Accept"), ["application/sdp"]);
    assert_eq!(values(&answer, "Allow-Events"), ["dialog, message-summary"]);
    world.receive("203.0.113.9:5060".parse().unwrap(), text);
    assert_eq!(world.summaries(), ["403 OPTIONS > 203.0.113.9:5060"]);
}

#[test]
fn a_merged_invite_gets_482() {
    let mut world = World::new();
    world.inviting();
    world.receive(caller(), invite("1").replace("z9hG4bKcaller1", "z9hG4bKother"));
    assert_eq!(world.summaries(), ["482 INVITE > caller"]);
}

#[test]
fn a_request_for_an_unknown_dialog_gets_481_and_an_ack_is_dropped() {
    let mut world = World::new();
    let (_, ok) = world.up();
    let wrong = |method: &str| request_from_caller(method, 2, &ok, "").replace("call1@", "callX@");
    world.receive(caller(), wrong("BYE"));
    assert_eq!(world.summaries(), ["481 BYE > caller"]);
    world.receive(caller(), wrong("ACK"));
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::StrayAck }));
    let foreign = request_from_caller("BYE", 2, &ok, "").replace(";tag=from1", ";tag=unknown");
    world.receive(caller(), foreign);
    assert_eq!(world.summaries(), ["481 BYE > caller"]);
}

#[test]
fn the_ack_for_a_stateless_rejection_is_absorbed() {
    let mut world = World::new();
    let text = invite("1").replace("Max-Forwards: 70", "Max-Forwards: 0");
    world.receive(caller(), text);
    let rejection = world.expect_sent("483 INVITE > caller").message();
    world.events.clear();
    world.receive(caller(), request_from_caller("ACK", 1, &rejection, ""));
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert_eq!(world.events, [Event::Request { method: "ACK" }]);
}

#[test]
fn an_unmatched_response_is_dropped_and_counted() {
    let mut world = World::new();
    let invite = world.inviting();
    let ok = String::from_utf8(response(&invite, 200, SDP).to_vec()).unwrap();
    let branch = invite.top_via().branch.unwrap();
    let other_call = branch.replace("z9hG4bKhl0000", "z9hG4bKhl0001");
    for (text, reason) in [
        (ok.replace(".i0", ".i7"), DropReason::Forged),
        (ok.replace(branch, "z9hG4bKnotOurs"), DropReason::StrayResponse),
        (ok.replace(branch, &other_call), DropReason::StrayResponse),
        (ok.replace("1 INVITE", "1 BYE"), DropReason::StrayResponse),
    ] {
        assert_ne!(text, ok);
        world.events.clear();
        world.receive(target(0), text);
        assert_eq!(world.summaries(), Vec::<String>::new());
        assert!(world.events.contains(&Event::Dropped { reason }));
    }
    assert_eq!(world.record().phase, holdline_model::Phase::Inviting);
}

#[test]
fn a_malformed_request_gets_400_when_possible() {
    let mut world = World::new();
    let parse = |text: String| Message::parse(text.into_bytes().into()).unwrap_err();
    let flow = Flow::udp(switch(), caller());
    let error = parse(invite("1").replace("Max-Forwards: 70", "Max-Forwards: many"));
    world.input(Input::Malformed { flow, error });
    assert_eq!(world.summaries(), ["400 INVITE > caller"]);
    assert!(was_rejected(&world.events, RejectReason::Malformed));
    let error = parse("noise".to_owned());
    world.input(Input::Malformed { flow, error });
    assert_eq!(world.summaries(), Vec::<String>::new());
    assert!(world.events.contains(&Event::Dropped { reason: DropReason::Unanswerable }));
}

#[test]
fn a_malformed_response_from_a_trunk_is_reported_with_the_invalid_header() {
    let mut world = World::new();
    let invite = world.inviting();
    let answer = String::from_utf8(response(&invite, 200, SDP).to_vec()).unwrap();
    let error = Message::parse(answer.replace("To: ", "To: \"").into()).unwrap_err();
    world.input(Input::Malformed { flow: Flow::udp(switch(), target(0)), error });
    let why = "To: unbalanced double quote".to_owned();
    assert!(world.events.contains(&Event::Unreadable { trunk: "carrier-a".into(), why }));
}

#[test]
fn a_returning_invite_is_a_loop_unless_the_number_changed() {
    let mut world = World::new();
    let ours = String::from_utf8(world.inviting().bytes().to_vec()).unwrap();
    let via = "Via: SIP/2.0/UDP 198.51.100.1:5060;branch=z9hG4bKproxy\r\nVia: ";
    let back = ours.replacen("Via: ", via, 1);
    world.receive(target(0), back.clone());
    assert_eq!(world.summaries(), ["482 INVITE > target0"]);
    let elsewhere = back.replacen("sip:+1555@", "sip:+1556@", 1);
    assert_ne!(elsewhere, back);
    world.receive(target(0), elsewhere);
    // It is admitted as a new call, for which a carrier has no route.
    assert_eq!(world.summaries(), ["404 INVITE > target0"]);
    assert_eq!(world.cdr().callee(), "+1556");
}

#[test]
fn responses_go_to_the_via_port_unless_rport_is_requested() {
    let mut world = World::new();
    let nat = "192.0.2.10:9999".parse().unwrap();
    world.receive(nat, invite("1"));
    assert_eq!(world.sent()[0].summary(), "100 INVITE > caller");
    world.receive(nat, invite("2").replace(";branch", ";rport;branch"));
    let trying = world.sent()[0].clone();
    assert_eq!(trying.to, nat);
    assert!(values(&trying.message(), "Via")[0].ends_with(";received=192.0.2.10;rport=9999"));
}

#[test]
fn relayed_420_and_405_responses_include_unsupported_and_allow() {
    for (status, name, value) in
        [(420, "Unsupported", "100rel"), (405, "Allow", "INVITE, ACK, BYE")]
    {
        let mut world = World::new();
        let invite = world.inviting();
        let text = String::from_utf8(response(&invite, status, "").to_vec()).unwrap();
        world.receive(target(0), text.replace("X-Callee", &format!("{name}: {value}\r\nX-Callee")));
        let rejected = world.expect_sent(&format!("{status} INVITE > caller")).message();
        let received = values(&rejected, name);
        assert!(
            received.len() == 1 && received[0].contains("100rel") || received[0].contains("BYE"),
            "{received:?}"
        );
    }
}

#[test]
fn each_rejected_call_counts_once_and_other_rejections_do_not() {
    let mut world = World::new();
    let without_hops = |id| invite(id).replace("Max-Forwards: 70", "Max-Forwards: 0");
    for text in [without_hops("1"), without_hops("1"), without_hops("2")] {
        world.receive(caller(), text);
    }
    world.receive(caller(), invite("3").replace("INVITE", "PUBLISH"));
    world.receive("203.0.113.9:5060".parse().unwrap(), invite("4"));
    world.receive(caller(), invite("5"));
    world.receive(caller(), invite("5").replace("z9hG4bKcaller5", "z9hG4bKother"));
    assert!(was_rejected(&world.events, RejectReason::Merged));
    assert_eq!(super::rejected_calls(&world.events), ["pbx too_many_hops 483"; 2]);
    world.events.clear();
    world.receive(caller(), invite_to("6", "+7000", SDP));
    world.pass(5);
    assert_eq!(super::rejected_calls(&world.events), ["pbx no_route 404 with a CDR"]);
}
