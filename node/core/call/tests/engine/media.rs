//! Which calls are relayed, their ports, and DTMF by INFO. The crash-point sweep covers the flows.

use std::sync::Arc;

use holdline_call::{CallEngine, Event, Input, MediaRelay, RejectReason};
use holdline_model::media::{Digit, Latching, MediaMode, MediaPolicy, SrtpMode};
use holdline_model::{EndReason, LegId};
use holdline_routing::Routing;
use holdline_sip::message::Message;

use super::driver::*;
use super::relocation::lose_address;
use super::was_rejected;

const CALLEE: LegId = LegId::Outbound(0);

pub(super) fn sdp(ip: &str) -> String {
    format!(
        "v=0\r\no=- 1 1 IN IP4 {ip}\r\ns=-\r\nc=IN IP4 {ip}\r\nt=0 0\r\n\
         m=audio 4000 RTP/AVP 0 101\r\na=rtpmap:101 telephone-event/8000\r\n"
    )
}

pub(super) fn relay() -> MediaPolicy {
    MediaPolicy { mode: MediaMode::Relay, ..MediaPolicy::default() }
}

/// Gives the caller's trunk a policy, and the relay this many pairs of ports.
fn configure(engine: &mut CallEngine, policy: &MediaPolicy, pairs: u16) {
    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.media = Arc::new(policy.clone());
    let routing = Routing::new(trunks, routes()).unwrap();
    engine.set_routing(routing.with_emergency_numbers(vec!["+1112".into()]).into());
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=19_999 + 2 * pairs });
}

pub(super) fn world(policy: &MediaPolicy, pairs: u16) -> World {
    let mut world = World::new();
    configure(&mut world.engine, policy, pairs);
    world
}

/// Returns the last message that an INVITE causes.
fn dial(world: &mut World, id: &str, number: &str, offer: &str) -> Sent {
    world.receive(caller(), invite_to(id, number, offer));
    world.sent().pop().unwrap()
}

/// Sets up a call, and returns the 200 to the caller.
pub(super) fn connect(world: &mut World) -> Message {
    let invite = dial(world, "1", "+1555", &sdp("192.0.2.10"));
    world.respond(&invite, 200, &sdp("198.51.100.1"));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    ok
}

pub(super) fn body(sent: &Sent) -> String {
    String::from_utf8(sent.message().body().to_vec()).unwrap()
}

#[test]
fn a_call_is_relayed_if_a_side_asks_for_it_or_is_behind_nat() {
    let direct = MediaPolicy { mode: MediaMode::Direct, ..MediaPolicy::default() };
    for (policy, address, is_relayed) in [
        (MediaPolicy::default(), "192.0.2.10", false),
        (MediaPolicy::default(), "192.0.2.77", false),
        (MediaPolicy::default(), "192.168.1.7", true),
        (direct, "192.168.1.7", false),
        (relay(), "192.0.2.10", true),
    ] {
        let offer = body(&dial(&mut world(&policy, 8), "1", "+1555", &sdp(address)));
        assert_eq!(!offer.contains(address), is_relayed, "{policy:?} {offer}");
        assert_eq!(offer == sdp(address), !is_relayed);
    }
}

#[test]
fn a_trunk_is_latched_as_behind_nat_if_its_contact_or_via_shows_one() {
    let via = "UDP 192.0.2.10:5060";
    for (from, to, expected) in [
        (via, "UDP 192.0.2.10:5060;rport", Latching::Auto),
        // It may just send from another port than it receives at.
        (via, "UDP 192.0.2.10:5062", Latching::Auto),
        (via, "UDP 192.0.2.10:5062;rport", Latching::Nat),
        (via, "UDP 192.168.1.7:5060", Latching::Nat),
        ("alice@192.0.2.10:5060", "alice@192.168.1.7:5060", Latching::Nat),
    ] {
        let mut world = world(&relay(), 8);
        world.receive(caller(), invite_to("1", "+1555", &sdp("192.0.2.10")).replace(from, to));
        let media = world.record().media.clone().unwrap();
        let latching = [LegId::Inbound, CALLEE].map(|leg| media.leg(leg).unwrap().policy.latching);
        assert_eq!(latching, [expected, Latching::Auto], "{to}");
    }
}

#[test]
fn an_unacceptable_offer_gets_488_only_where_the_relay_is_required() {
    let required = MediaPolicy { srtp: SrtpMode::Required, ..MediaPolicy::default() };
    let filtered = MediaPolicy { codecs: vec!["G722".into()], ..MediaPolicy::default() };
    let garbage = "v=0\r\nm=audio many\r\n";
    let plain = sdp("192.0.2.10");
    for (policy, offer, expected) in [
        (relay(), garbage, "488 INVITE > caller"),
        (relay(), &sdp("pbx.example.com"), "488 INVITE > caller"),
        (filtered.clone(), &sdp("pbx.example.com"), "INVITE > target0"),
        (relay(), "hello", "488 INVITE > caller"),
        (required, &plain, "488 INVITE > caller"),
        (filtered.clone(), &plain, "488 INVITE > caller"),
        (filtered, garbage, "INVITE > target0"),
    ] {
        let sent = dial(&mut world(&policy, 8), "1", "+1555", offer);
        assert_eq!(sent.summary(), expected, "{policy:?} {offer}");
    }
}

#[test]
fn ports_are_held_across_a_takeover_and_freed_when_the_call_ends() {
    let mut world = world(&relay(), 2);
    let offer = sdp("192.0.2.10");
    let ok = connect(&mut world);
    world.replace_engine(|engine| configure(engine, &relay(), 2));
    assert_eq!(dial(&mut world, "2", "+1555", &offer).summary(), "503 INVITE > caller");
    assert!(world.events.contains(&Event::MediaPortsExhausted));
    assert_eq!(body(&dial(&mut world, "3", "+1112", &offer)), offer, "an emergency call is direct");
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert!(body(&dial(&mut world, "4", "+1555", &offer)).contains("m=audio 2000"));
}

#[test]
fn of_two_concurrent_admissions_the_first_in_the_log_gets_the_last_ports() {
    let mut world = world(&relay(), 3);
    world.decide = Decide::Withhold;
    for id in ["1", "2"] {
        world.receive(caller(), invite_to(id, "+1555", &sdp("192.0.2.10")));
    }
    world.commit_held();
    let [_, invite, rejection] =
        world.expect(["100 INVITE > caller", "INVITE > target0", "503 INVITE > caller"]);
    assert!(body(&invite).contains("m=audio 20002 "));
    assert_eq!(values(&rejection.message(), "Retry-After"), ["5"]);
    assert_eq!(world.proposed, 2, "neither needs a second round trip");
}

fn overload(address: std::net::SocketAddr) -> Input {
    let relays = [address].into();
    Input::Overloads(Arc::new(holdline_call::Overloads { relays, ..Default::default() }))
}

#[test]
fn an_overloaded_relay_gets_no_new_calls_except_emergency_calls() {
    let mut world = world(&MediaPolicy::default(), 16);
    let public = sdp("192.0.2.10");
    let behind_nat = sdp("192.168.1.7");
    let ringing = dial(&mut world, "1", "+49", &behind_nat);
    world.input(overload(switch()));

    let rejection = dial(&mut world, "2", "+1555", &behind_nat);
    assert_eq!(rejection.summary(), "503 INVITE > caller");
    assert_eq!(values(&rejection.message(), "Retry-After"), ["5"]);
    assert!(was_rejected(&world.events, RejectReason::MediaOverload));
    assert_eq!(body(&dial(&mut world, "3", "+1555", &public)), public, "a direct call goes on");
    assert!(body(&dial(&mut world, "4", "+1112", &behind_nat)).contains("m=audio 200"));
    world.respond(&ringing, 503, "");
    assert!(body(&world.expect_sent("INVITE > target1")).contains("m=audio 200"));

    world.input(overload(second_address()));
    assert!(body(&dial(&mut world, "5", "+1555", &behind_nat)).contains("m=audio 200"));
}

#[test]
fn a_call_ends_if_its_anchor_is_lost_and_the_next_has_too_few_ports() {
    let mut world = world(&relay(), 2);
    connect(&mut world);
    configure(&mut world.engine, &relay(), 1);
    lose_address(&mut world, false);
    assert_eq!(world.cdr().cause.reason, EndReason::MediaLost);
}

#[test]
fn without_ports_only_the_calls_that_need_no_relay_are_admitted() {
    let mut world = world(&MediaPolicy::default(), 0);
    world.engine.set_media(MediaRelay { keys: Arc::default(), ports: 0..=0 });
    let (public, behind_nat) = (sdp("192.0.2.10"), sdp("192.168.1.7"));
    assert_eq!(dial(&mut world, "1", "+1555", &behind_nat).summary(), "503 INVITE > caller");
    assert_eq!(body(&dial(&mut world, "2", "+1555", &public)), public);
    assert_eq!(body(&dial(&mut world, "3", "+1112", &behind_nat)), behind_nat, "an emergency call");
}

#[test]
fn a_failover_needs_no_spare_ports() {
    let mut world = world(&relay(), 2);
    let first = dial(&mut world, "1", "+49", &sdp("192.0.2.10"));
    world.respond(&first, 503, "");
    assert!(body(&world.expect_sent("INVITE > target1")).contains("m=audio 2000"));
}

#[test]
fn a_further_stream_is_offered_only_after_its_ports_are_committed() {
    let video = format!("{}m=video 4002 RTP/AVP 96\r\n", sdp("192.0.2.10"));
    let mut world = world(&relay(), 4);
    let ok = connect(&mut world);
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, &video));
    // The ports, and then the offer that names them.
    for _ in 0..2 {
        world.expect([]);
        world.commit_held();
    }
    assert!(body(&world.expect_sent("INVITE > target0")).contains("m=video 2000"));

    let mut full = self::world(&relay(), 3);
    let ok = connect(&mut full);
    full.receive(caller(), request_from_caller("INVITE", 2, &ok, &video));
    full.expect(["488 INVITE > caller"]);
    assert!(!full.events.contains(&Event::MediaPortsExhausted), "a quota could be the cause");
}

#[test]
fn a_digit_by_info_is_played_once_even_if_a_successor_gets_it_again() {
    let mut world = world(&relay(), 2);
    let ok = connect(&mut world);
    let info = request_from_caller("INFO", 2, &ok, "Signal=#\r\nDuration=250\r\n");
    let info = info.replace("application/sdp", "application/dtmf-relay");
    world.receive(caller(), info.clone());
    world.expect(["200 INFO > caller"]);
    world.replace_engine(|engine| configure(engine, &relay(), 2));
    world.receive(caller(), info);
    world.expect_sent("200 INFO > caller");
    let played =
        world.record().media.iter().flat_map(|media| &media.digits).map(|played| played.digit);
    assert_eq!(played.collect::<Vec<_>>(), [Digit { to: CALLEE, event: 11, duration_ms: 250 }]);
}

#[test]
fn a_digit_from_the_relay_is_sent_by_info() {
    let mut world = world(&relay(), 2);
    connect(&mut world);
    let digit = Digit { to: CALLEE, event: 10, duration_ms: 120 };
    world.input(Input::Digit { call: world.call(), digit });
    let [info] = world.expect(["INFO > target0"]);
    assert_eq!(body(&info), "Signal=*\r\nDuration=120\r\n");
}

#[test]
fn a_media_timeout_hangs_up_both_sides() {
    let mut world = world(&relay(), 2);
    connect(&mut world);
    world.pass(60_000);
    world.input(Input::MediaTimedOut { call: world.call() });
    world.expect(["BYE > target0", "BYE > caller"]);
    assert_eq!(world.cdr().cause, EndReason::MediaTimeout.cause(408));
}

#[test]
fn no_body_carries_the_callers_address_past_the_relay() {
    let real = sdp("192.0.2.10");
    let decoy = sdp("192.0.2.99");
    let parts = format!(
        "--x\r\nContent-Type: text/plain\r\n\r\n{decoy}\r\n\
         --x\r\nContent-Type: application/sdp\r\n\r\n{real}\r\n--x--\r\n"
    );
    for (kind, content) in [
        ("Type: multipart/mixed;boundary=x", &parts),
        ("Language: en", &real),
        ("Type: application/sdp", &format!("\r\n{real}")),
    ] {
        let mut world = world(&relay(), 2);
        let invite = invite_to("1", "+1555", content).replace("Type: application/sdp", "Type: @");
        let invite =
            invite.replacen("Type: @", kind, 1).replace("Type: @", "Type: application/sdp");
        world.receive(caller(), invite);
        let offer = body(&world.expect_sent("INVITE > target0"));
        assert!(!offer.contains("192.0.2.10"), "{offer}");
    }
}

#[test]
fn a_session_that_the_relay_cannot_carry_as_offered_stays_direct() {
    let fingerprint =
        format!("a=setup:actpass\r\na=fingerprint:sha-256 {}\r\n", ["AB"; 32].join(":"));
    let dtls = sdp("192.168.1.7").replace("RTP/AVP", "UDP/TLS/RTP/SAVP") + &fingerprint;
    let chat = sdp("192.168.1.7").replace("audio 4000 RTP/AVP 0 101", "message 4000 TCP/MSRP *");
    for offer in [dtls, chat] {
        let mut world = world(&MediaPolicy::default(), 2);
        assert_eq!(body(&dial(&mut world, "1", "+1555", &offer)), offer);
    }
}

#[test]
fn rejected_streams_take_no_ports() {
    let offer = sdp("192.0.2.10") + &"m=video 0 RTP/AVP 96\r\n".repeat(3);
    assert_eq!(dial(&mut world(&relay(), 2), "1", "+1555", &offer).summary(), "INVITE > target0");
}

#[test]
fn an_encoded_or_second_sdp_part_is_dropped_and_other_parts_pass() {
    let real = sdp("192.0.2.10");
    let parts = format!(
        "--x\r\nContent-Type: Application / SDP\r\nContent-Transfer-Encoding: base64\r\n\r\ndj0w\r\n\
         --x\r\nContent-Type: application/sdp\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n{real}\r\n\
         --x\r\nContent-Type: application/pidf+xml\r\n\r\n<here/>\r\n\
         --x\r\nContent-Type: application/sdp\r\n\r\n{real}\r\n--x--\r\n"
    );
    let mut world = world(&relay(), 2);
    let invite = invite_to("1", "+1555", &parts);
    world.receive(caller(), invite.replacen("application/sdp", "multipart/mixed;boundary=x", 1));
    let offer = body(&world.expect_sent("INVITE > target0"));
    assert!(offer.starts_with("--x\r\nContent-Type: application/sdp\r\n\r\nv=0"), "{offer}");
    assert!(offer.ends_with("pidf+xml\r\n\r\n<here/>\r\n--x--\r\n"), "{offer}");
    assert!(!["dj0w", "Encoding", "192.0.2.10"].iter().any(|text| offer.contains(text)), "{offer}");
}

#[test]
fn a_tenant_cannot_take_all_ports_but_its_emergency_calls_can() {
    // Two of the 16 pairs are the reserve. The tenant gets two thirds of the others.
    let mut world = world(&relay(), 16);
    let offer = sdp("192.0.2.10");
    let is_dialed =
        |n: &u8| dial(&mut world, &n.to_string(), "+1555", &offer).summary() == "INVITE > target0";
    assert_eq!((0..8).filter(is_dialed).count(), 5);
    assert!(body(&dial(&mut world, "8", "+1112", &offer)).contains("m=audio 200"));

    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.media = Arc::new(relay());
    trunks[0].tenant = "other".into();
    world.engine.set_routing(Routing::new(trunks, routes()).unwrap().into());
    assert!(body(&dial(&mut world, "9", "+1555", &offer)).contains("m=audio 200"));
}

#[test]
fn calls_from_a_carrier_count_against_the_quota_of_the_called_tenant() {
    let mut world = world(&relay(), 16);
    let offer = sdp("192.0.2.10");
    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.media = Arc::new(relay());
    trunks[0].tenant = "default".into();
    world.engine.set_routing(Routing::new(trunks, routes()).unwrap().into());
    let is_dialed =
        |n: &u8| dial(&mut world, &n.to_string(), "+1555", &offer).summary() == "INVITE > target0";
    assert_eq!((0..8).filter(is_dialed).count(), 5);
}

#[test]
fn an_answer_that_the_relay_cannot_carry_ends_the_call() {
    let plain = sdp("198.51.100.1");
    for (srtp, answer, detail) in [
        (SrtpMode::Required, plain.clone(), "SRTP Required (callee)"),
        (SrtpMode::Optional, plain.replace("audio 4000", "audio 0"), "No Accepted Stream (callee)"),
        (SrtpMode::Optional, sdp("gw.example.com"), "Host Name in SDP (callee)"),
    ] {
        let mut world = world(&relay(), 2);
        let mut trunks = routing().trunks().to_vec();
        trunks[0].policy.media = Arc::new(relay());
        for trunk in &mut trunks[1..] {
            trunk.policy.media = Arc::new(MediaPolicy { srtp, ..relay() });
        }
        world.engine.set_routing(Routing::new(trunks, routes()).unwrap().into());
        let invite = dial(&mut world, "1", "+1555", &sdp("192.0.2.10"));
        world.respond(&invite, 200, &answer);
        assert!(world.sent().iter().any(|sent| sent.summary() == "BYE > target0"), "{detail}");
        assert_eq!(world.cdr().cause, EndReason::UnusableMedia.cause_with(488, detail));
    }
}

#[test]
fn a_direct_call_moves_to_the_relay_only_if_its_next_target_needs_it() {
    for policy in [MediaPolicy::default(), relay()] {
        let mut world = world(&MediaPolicy::default(), 2);
        let offer = sdp("192.0.2.10");
        let mut trunks = routing().trunks().to_vec();
        trunks[2].policy.media = Arc::new(policy.clone());
        world.engine.set_routing(Routing::new(trunks, routes()).unwrap().into());
        let first = dial(&mut world, "1", "+49", &offer);
        assert_eq!(body(&first), offer);
        world.respond(&first, 503, "");
        assert_eq!(body(&world.expect_sent("INVITE > target1")) != offer, policy == relay());
    }
}

#[test]
fn a_2xx_to_a_reinvite_ends_the_call_if_it_offers_only_codecs_that_the_other_side_forbids() {
    for (stream, ends) in [("4000 RTP/AVP 18", true), ("0 RTP/AVP 18", false)] {
        let mut world = world(&MediaPolicy { codecs: vec!["PCMU".into()], ..relay() }, 2);
        let ok = connect(&mut world);
        world.receive(caller(), request_from_caller("INVITE", 2, &ok, ""));
        let reinvite = world.expect_sent("INVITE > target0");
        world.respond(&reinvite, 200, &sdp("198.51.100.1").replace("4000 RTP/AVP 0", stream));
        assert!(body(&world.expect_sent("200 INVITE > caller")).contains("m=audio 0 "));
        let answer = sdp("192.0.2.10").replace("4000", "0");
        world.receive(caller(), request_from_caller("ACK", 2, &ok, &answer));
        let sent = world.sent();
        assert_eq!(sent[0].summary(), "ACK > target0");
        assert!(body(&sent[0]).contains("m=audio 0 "));
        assert_eq!(sent.iter().any(|sent| sent.summary() == "BYE > target0"), ends);
        if ends {
            let cause = EndReason::UnusableMedia.cause_with(488, "No Allowed Codec (callee)");
            assert_eq!(world.cdr().cause, cause);
        }
    }
}

/// Returns a world in which only the second carrier needs the relay.
fn with_relayed_failover() -> World {
    let mut world = world(&MediaPolicy::default(), 8);
    let mut trunks = routing().trunks().to_vec();
    trunks[2].policy.media = Arc::new(relay());
    let routing = Routing::new(trunks, routes()).unwrap();
    world.engine.set_routing(routing.with_emergency_numbers(vec!["+49112".into()]).into());
    world
}

#[test]
fn a_malformed_offer_does_not_fail_over_to_the_relay_and_an_emergency_call_stays_direct() {
    for offer in ["v=0\r\nm=audio many\r\n", "hello"] {
        let mut world = with_relayed_failover();
        let first = dial(&mut world, "1", "+49", offer);
        world.respond(&first, 503, "");
        world.expect_sent("488 INVITE > caller");
        let cause = EndReason::UnusableMedia.cause_with(488, "Malformed SDP (caller)");
        assert_eq!(world.cdr().cause, cause);

        let mut world = with_relayed_failover();
        let first = dial(&mut world, "1", "+49112", offer);
        world.respond(&first, 503, "");
        assert_eq!(body(&world.expect_sent("INVITE > target1")), offer);
    }
}

#[test]
fn a_direct_call_does_not_fail_over_to_an_overloaded_relay() {
    let mut world = with_relayed_failover();
    world.input(overload(switch()));
    let first = dial(&mut world, "1", "+49", &sdp("192.0.2.10"));
    world.respond(&first, 503, "");
    world.expect_sent("503 INVITE > caller");
    assert_eq!(world.cdr().cause.reason, EndReason::MediaOverload);
}
