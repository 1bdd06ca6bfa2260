//! The offers and answers of relayed calls. The tests of `holdline-sdp` cover their content.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, MediaRelay};
use holdline_model::media::{Endpoint, MediaPolicy, MediaState, Security, Session, SrtpMode};
use holdline_model::{EndReason, LegId, Transport};
use holdline_routing::{Routing, Trunk};
use holdline_sdp::MediaKeys;
use holdline_sip::message::Message;

use super::drain::reply;
use super::driver::*;
use super::media::{body, connect, relay, sdp};

const CALLER: &str = "192.0.2.10";
const CALLEE: &str = "198.51.100.1";
const KEY: &str = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";

/// Relays the caller's media, and changes the first carrier.
fn configure(engine: &mut CallEngine, change: impl FnOnce(&mut Trunk)) {
    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.media = Arc::new(relay());
    change(&mut trunks[1]);
    engine.set_routing(Routing::new(trunks, routes()).unwrap().into());
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
}

fn world(change: impl FnOnce(&mut Trunk)) -> World {
    let mut world = World::new();
    configure(&mut world.engine, change);
    world
}

fn dial(world: &mut World, offer: &str) -> Sent {
    world.receive(caller(), invite_to("1", "+1555", offer));
    world.expect_sent("INVITE > target0")
}

fn secure(ip: &str) -> String {
    let plain = sdp(ip).replace("RTP/AVP", "RTP/SAVP");
    format!("{plain}a=crypto:1 AES_CM_128_HMAC_SHA1_80 inline:{KEY}\r\n")
}

/// Returns the profile and the formats of the first stream.
fn audio(sent: &Sent) -> String {
    let body = body(sent);
    let line = body.lines().find_map(|line| line.strip_prefix("m=audio ")).unwrap();
    line.split_once(' ').unwrap().1.to_owned()
}

fn version(sdp: &str) -> u64 {
    let origin = sdp.lines().find(|line| line.starts_with("o=")).unwrap();
    origin.split(' ').nth(2).unwrap().parse().unwrap()
}

fn session(world: &World) -> Session {
    holdline_sdp::session(world.record(), MediaState::default(), &MediaKeys::default()).unwrap()
}

/// Returns the audio endpoints of the caller and of the leg that it hears.
fn endpoints(world: &World) -> [Endpoint; 2] {
    let all = session(world).endpoints;
    let of = |leg: LegId| all.iter().find(|endpoint| endpoint.leg == leg).unwrap().clone();
    let caller = of(LegId::Inbound);
    let callee = of(caller.forward_to.unwrap());
    [caller, callee]
}

fn callee_port(world: &World) -> u16 {
    endpoints(world)[1].remote.unwrap().port()
}

/// Delivers a response of the UAS with this tag, and returns the caller's copy.
fn respond_as(world: &mut World, invite: &Message, tag: &str, status: u16, sdp: &str) -> Sent {
    world.receive(target(0), response_tagged(invite, status, sdp, tag));
    world.expect_sent(&format!("{status} INVITE > caller"))
}

/// Delivers a reliable 183 of the UAS with this tag, and returns the caller's copy.
fn reliable(world: &mut World, invite: &Message, tag: &str) -> Sent {
    let text = String::from_utf8(response_tagged(invite, 183, &sdp(CALLEE), tag).into()).unwrap();
    world.receive(target(0), text.replace("X-Callee", "Require: 100rel\r\nRSeq: 7\r\nX-Callee"));
    world.expect_sent("183 INVITE > caller")
}

fn prack(cseq: u32, early: &Sent, sdp: &str) -> String {
    let early = early.message();
    let rack = format!("RAck: {} 1 INVITE\r\nMax-Forwards", early.rseq().unwrap());
    request_from_caller("PRACK", cseq, &early, sdp).replace("Max-Forwards", &rack)
}

fn at_port(ip: &str, port: u16) -> String {
    sdp(ip).replace("4000", &port.to_string())
}

/// Returns the ports to which the caller's and the callee's audio is sent.
pub(super) fn ports(world: &World) -> [u16; 2] {
    endpoints(world).map(|endpoint| endpoint.remote.unwrap().port())
}

#[test]
fn an_srtp_caller_reaches_a_plain_trunk_and_its_key_leaves_with_the_call() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, &secure(CALLER));
    assert!(audio(&invite).starts_with("RTP/AVP ") && !body(&invite).contains("inline:"));
    world.respond(&invite, 200, &sdp(CALLEE));
    let ok = world.expect_sent("200 INVITE > caller");
    assert_eq!(audio(&ok), "RTP/SAVP 0 101");
    let securities = endpoints(&world).map(|endpoint| endpoint.security);
    assert_matches!(securities, [Security::Sdes(_), Security::Plain]);

    let ok = ok.message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let states = &world.record().media.as_deref().unwrap().negotiations;
    assert!(states.iter().all(|state| state.agreed.is_none()), "{states:?}");
}

#[test]
fn a_target_over_tls_that_rejects_one_protection_is_offered_the_other_once() {
    for (offer, profiles) in
        [(sdp(CALLER), ["RTP/AVP ", "RTP/SAVP "]), (secure(CALLER), ["RTP/SAVP ", "RTP/AVP "])]
    {
        let mut world = world(|trunk| trunk.transport = Transport::Tls);
        world.receive(caller(), invite_to("1", "+1555", &offer));
        for profile in profiles {
            let invite = world.expect_sent("INVITE > target0");
            assert!(audio(&invite).starts_with(profile), "{}", body(&invite));
            reply(&mut world, &invite, 488, "");
        }
        world.expect_sent("488 INVITE > caller");
    }
}

#[test]
fn a_target_over_udp_is_not_sent_a_key_after_a_488() {
    let mut world = world(|_| {});
    world.receive(caller(), invite_to("1", "+1555", &secure(CALLER)));
    // The second offer has further codecs.
    for _ in 0..2 {
        let invite = world.expect_sent("INVITE > target0");
        assert!(!body(&invite).contains("inline:"));
        world.respond(&invite, 488, "");
    }
    world.expect_sent("488 INVITE > caller");
}

#[test]
fn a_late_offer_is_answered_in_the_ack() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, "");
    assert_eq!(body(&invite), "");
    world.respond(&invite, 200, &secure(CALLEE));
    let [ok] = world.expect(["200 INVITE > caller"]);
    assert_eq!(audio(&ok), "RTP/AVP 0 8 101");
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), &sdp(CALLER)));
    let [ack] = world.expect(["ACK > target0"]);
    assert_eq!(audio(&ack), "RTP/SAVP 0 101");
    assert_eq!(callee_port(&world), 4_000);
}

#[test]
fn a_trunk_that_needs_an_offer_gets_one_for_a_caller_that_has_made_none() {
    for needs_offer in [true, false] {
        let policy = MediaPolicy { needs_offer, ..MediaPolicy::default() };
        let mut world = world(|trunk| trunk.policy.media = Arc::new(policy));
        let mut invite = dial(&mut world, "");
        if !needs_offer {
            world.respond(&invite, 488, "");
            invite = world.expect_sent("INVITE > target0");
        }
        assert_eq!(audio(&invite), "RTP/AVP 8 0 101");
        world.respond(&invite, 200, &sdp(CALLEE));
        let ok = world.expect_sent("200 INVITE > caller");
        assert_eq!(audio(&ok), "RTP/AVP 0 8 101");
        world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), &sdp(CALLER)));
        let [ack] = world.expect(["ACK > target0"]);
        assert_eq!(body(&ack), "");
        let securities = endpoints(&world).map(|endpoint| endpoint.security);
        assert_eq!(securities, [Security::Plain, Security::Plain]);
    }
}

#[test]
fn the_first_reliable_response_to_an_invite_without_an_offer_has_one() {
    let policy = MediaPolicy { needs_offer: true, ..MediaPolicy::default() };
    let mut world = world(|trunk| trunk.policy.media = Arc::new(policy));
    let supported = "Supported: 100rel\r\nMax-Forwards";
    world.receive(caller(), invite_to("1", "+1555", "").replace("Max-Forwards", supported));
    let invite = world.expect_sent("INVITE > target0");
    let ring = |world: &mut World, rseq: u32| {
        let text = String::from_utf8(response(&invite.message(), 180, "").into()).unwrap();
        let fields = format!("Require: 100rel\r\nRSeq: {rseq}\r\nX-Callee");
        world.receive(target(0), text.replace("X-Callee", &fields));
        world.expect_sent("180 INVITE > caller")
    };
    let ringing = ring(&mut world, 7);
    assert_eq!(audio(&ringing), "RTP/AVP 8 0 101");
    world.receive(caller(), prack(2, &ringing, &sdp(CALLER)));
    let relayed = world.expect_sent("PRACK > target0");
    assert_eq!(body(&relayed), "", "the callee has made no offer");
    world.respond(&relayed, 200, "");
    assert_eq!(body(&world.expect_sent("200 PRACK > caller")), "");
    assert_eq!(body(&ring(&mut world, 8)), "", "that would be a second offer");
    world.respond(&invite, 200, &at_port(CALLEE, 5_000));
    let ok = world.expect_sent("200 INVITE > caller");
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    assert_eq!(body(&world.expect_sent("ACK > target0")), "");
    assert_eq!(ports(&world), [4_000, 5_000]);
}

#[test]
fn an_offer_in_a_2xx_is_rejected_in_the_ack_if_the_call_ends_first() {
    for is_relayed in [true, false] {
        let mut world = if is_relayed { world(|_| {}) } else { World::new() };
        let invite = dial(&mut world, &sdp(CALLER));
        world.respond(&invite, 200, &sdp(CALLEE));
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        world.sent();
        world.receive(caller(), request_from_caller("INVITE", 2, &ok, ""));
        let reinvite = world.expect_sent("INVITE > target0");
        world.respond(&reinvite, 200, &sdp(CALLEE));
        world.sent();
        world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
        let ack = world.expect_sent("ACK > target0");
        assert!(body(&ack).contains("m=audio 0 "), "{is_relayed}: {}", body(&ack));
        assert_eq!(version(&body(&ack)), version(&body(&invite)) + 1, "{is_relayed}");
    }
}

#[test]
fn the_call_uses_the_answer_of_the_fork_that_wins() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, &sdp(CALLER)).message();
    respond_as(&mut world, &invite, "callee", 183, &sdp(CALLEE));
    assert_eq!(callee_port(&world), 4_000);
    respond_as(&mut world, &invite, "other", 183, &sdp(CALLEE).replace("4000", "5000"));
    assert_eq!(callee_port(&world), 5_000);
    respond_as(&mut world, &invite, "callee", 200, "");
    assert_eq!(callee_port(&world), 4_000);
}

#[test]
fn a_2xx_may_repeat_or_replace_the_answer_of_its_early_dialog() {
    for port in [4_000, 5_000] {
        let mut world = world(|_| {});
        let invite = dial(&mut world, &sdp(CALLER)).message();
        let early = respond_as(&mut world, &invite, "callee", 183, &sdp(CALLEE));
        let last = sdp(CALLEE).replace("4000", &port.to_string());
        let ok = respond_as(&mut world, &invite, "callee", 200, &last);
        assert_eq!((body(&ok), callee_port(&world)), (body(&early), port));
    }
}

#[test]
fn a_rejected_offer_changes_nothing_and_a_refresh_keeps_the_version() {
    let mut world = world(|_| {});
    let ok = connect(&mut world);
    let before = session(&world);
    let other = secure(CALLER).replace("4000", "5000") + "a=sendonly\r\n";
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, &other));
    let rejected = world.expect_sent("INVITE > target0");
    assert_eq!(session(&world), before);
    world.respond(&rejected, 488, "");
    world.expect_sent("488 INVITE > caller");
    let ack = request_from_caller("ACK", 2, &ok, "").replace("z9hG4bKACK", "z9hG4bKINVITE");
    world.receive(caller(), ack);
    assert_eq!(session(&world), before);

    for cseq in [3, 4] {
        world.receive(caller(), request_from_caller("UPDATE", cseq, &ok, &sdp(CALLER)));
        let refresh = world.expect_sent("UPDATE > target0");
        assert_eq!(version(&body(&refresh)), version(&body(&rejected)) + 1);
        world.respond(&refresh, 200, &sdp(CALLEE));
        assert_eq!(body(&world.expect_sent("200 UPDATE > caller")).as_bytes(), ok.body());
        assert_eq!(session(&world), before);
    }
}

#[test]
fn an_offer_is_committed_before_it_is_relayed_and_a_successor_repeats_it() {
    for method in ["INVITE", "UPDATE"] {
        let mut world = world(|_| {});
        let ok = connect(&mut world);
        let hold = request_from_caller(method, 2, &ok, &(sdp(CALLER) + "a=sendonly\r\n"));
        let relayed = format!("{method} > target0");
        world.decide = Decide::Withhold;
        world.receive(caller(), hold.clone());
        assert!(!world.summaries().contains(&relayed));
        world.commit_held();
        let first = world.expect_sent(&relayed);
        world.replace_engine(|engine| configure(engine, |_| {}));
        world.receive(caller(), hold);
        assert_eq!(world.expect_sent(&relayed).bytes, first.bytes);
    }
}

#[test]
fn a_later_offer_that_the_other_side_cannot_take_is_rejected_and_the_audio_goes_on() {
    let codecs = vec!["PCMU".into()];
    let policy = MediaPolicy { srtp: SrtpMode::Required, codecs, ..MediaPolicy::default() };
    for stream in ["image 4000 udptl t38", "audio 4000 RTP/AVP 18"] {
        let mut world = world(|trunk| trunk.policy.media = Arc::new(policy.clone()));
        let invite = dial(&mut world, &sdp(CALLER));
        world.respond(&invite, 200, &secure(CALLEE));
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        let before = session(&world);
        let offer = sdp(CALLER).replace("audio 4000 RTP/AVP 0 101", stream);
        world.receive(caller(), request_from_caller("INVITE", 2, &ok, &offer));
        world.expect_sent("488 INVITE > caller");
        assert_eq!(session(&world), before);
    }
}

#[test]
fn a_target_that_allows_none_of_the_callers_codecs_is_skipped() {
    let policy = MediaPolicy { codecs: vec!["G729".into()], ..MediaPolicy::default() };
    let mut world = world(|trunk| trunk.policy.media = Arc::new(policy));
    world.receive(caller(), invite_to("1", "+49", &sdp(CALLER)));
    let mut invites = world.summaries();
    invites.retain(|summary| summary.starts_with("INVITE"));
    assert_eq!(invites, ["INVITE > target1"]);
}

#[test]
fn a_call_whose_answer_has_no_common_codec_is_rejected_and_its_callee_released() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, &sdp(CALLER));
    world.respond(&invite, 200, &sdp(CALLEE).replace("AVP 0", "AVP 18"));
    let mut sent = world.summaries();
    sent.sort();
    assert_eq!(sent, ["488 INVITE > caller", "ACK > target0", "BYE > target0"]);
    assert_eq!(world.cdr().cause.reason, EndReason::UnusableMedia);
}

#[test]
fn the_key_in_a_pending_offer_is_accepted_beside_the_agreed_one() {
    let keys = |world: &World| {
        let [caller, _] = endpoints(world);
        let Security::Sdes(keys) = caller.security else { panic!("{caller:?}") };
        keys.remote
    };
    for method in ["INVITE", "UPDATE"] {
        let mut world = world(|_| {});
        let invite = dial(&mut world, &secure(CALLER)).message();
        let ok = respond_as(&mut world, &invite, "callee", 200, &sdp(CALLEE)).message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        let old = keys(&world);
        let offer = secure(CALLER).replace(KEY, &"A".repeat(KEY.len()));
        world.receive(caller(), request_from_caller(method, 2, &ok, &offer));
        let relayed = world.expect_sent(&format!("{method} > target0"));
        let both = keys(&world);
        world.respond(&relayed, 200, &sdp(CALLEE));
        let new = keys(&world);
        assert_ne!(old, new);
        assert_eq!(both, [old, new].concat());
    }
}

#[test]
fn a_prack_answers_the_offer_of_a_reliable_response_and_a_successor_repeats_it() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, "").message();
    let early = reliable(&mut world, &invite, "callee");
    assert_eq!(audio(&early), "RTP/AVP 0 8 101");
    let prack = prack(2, &early, &at_port(CALLER, 5_000));
    world.receive(caller(), prack.clone());
    let first = world.expect_sent("PRACK > target0");
    assert_eq!(audio(&first), "RTP/AVP 0 101");
    assert_eq!(ports(&world), [5_000, 4_000]);

    world.replace_engine(|engine| configure(engine, |_| {}));
    world.receive(caller(), prack);
    assert_eq!(world.expect_sent("PRACK > target0").bytes, first.bytes);
    world.respond(&first, 200, "");
    assert_eq!(body(&world.expect_sent("200 PRACK > caller")), "");
    let ok = respond_as(&mut world, &invite, "callee", 200, "");
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    assert_eq!(body(&world.expect_sent("ACK > target0")), "");
    assert_eq!(ports(&world), [5_000, 4_000]);
}

#[test]
fn the_same_offer_in_a_prack_to_each_fork_gets_the_answer_of_that_fork() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, &sdp(CALLER)).message();
    let [first, second] = ["callee", "other"].map(|tag| reliable(&mut world, &invite, tag));
    let offer = at_port(CALLER, 5_000) + "a=sendonly\r\n";
    for (cseq, early, port) in [(2, &second, 6_000), (3, &first, 7_000)] {
        world.receive(caller(), prack(cseq, early, &offer));
        let relayed = world.expect_sent("PRACK > target0");
        assert!(body(&relayed).contains("a=sendonly"));
        world.respond(&relayed, 200, &at_port(CALLEE, port));
        assert!(body(&world.expect_sent("200 PRACK > caller")).contains("a=recvonly"));
    }
    respond_as(&mut world, &invite, "callee", 200, "");
    assert_eq!(ports(&world), [5_000, 7_000]);
}

#[test]
fn an_early_update_is_neither_overtaken_by_a_prack_nor_undone_by_the_2xx() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, &sdp(CALLER)).message();
    let early = reliable(&mut world, &invite, "callee");
    let offer = at_port(CALLER, 5_000) + "a=sendonly\r\n";
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("UPDATE", 2, &early.message(), &offer));
    world.receive(caller(), prack(3, &early, ""));
    world.expect([]);
    world.decide = Decide::Commit;
    world.commit_held();
    let [update, _] = world.expect(["UPDATE > target0", "PRACK > target0"]);
    world.respond(&update, 200, &at_port(CALLEE, 6_000));
    let answer = body(&world.expect_sent("200 UPDATE > caller"));
    assert_eq!(version(&answer), version(&body(&early)) + 1);
    assert_eq!(body(&respond_as(&mut world, &invite, "callee", 200, &sdp(CALLEE))), answer);
    assert_eq!(ports(&world), [5_000, 6_000]);
}

#[test]
fn an_early_update_of_the_callee_takes_effect_although_its_2xx_has_overtaken_the_answer() {
    let mut world = world(|_| {});
    let invite = dial(&mut world, &sdp(CALLER)).message();
    let early = respond_as(&mut world, &invite, "callee", 183, &sdp(CALLEE));
    let offer = at_port(CALLEE, 6_000);
    let content = format!("Type: application/sdp\r\nContent-Length: {}", offer.len());
    let update = request_from_callee("UPDATE", 1, &invite).replace("Length: 0", &content);
    world.receive(target(0), update + &offer);
    let relayed = world.expect_sent("UPDATE > caller");
    assert_eq!(body(&respond_as(&mut world, &invite, "callee", 200, &sdp(CALLEE))), body(&early));
    world.respond(&relayed, 200, &at_port(CALLER, 5_000));
    assert_eq!(audio(&world.expect_sent("200 UPDATE > target0")), "RTP/AVP 0 101");
    assert_eq!(ports(&world), [5_000, 6_000]);
}

#[test]
fn an_offer_is_answered_even_if_the_other_party_omits_its_answer() {
    let mut world = world(|_| {});
    let ok = connect(&mut world);
    world.receive(caller(), request_from_caller("UPDATE", 2, &ok, &at_port(CALLER, 5_000)));
    let relayed = world.expect_sent("UPDATE > target0");
    world.respond(&relayed, 200, "");
    assert_eq!(body(&world.expect_sent("200 UPDATE > caller")).as_bytes(), ok.body());
    assert_eq!(ports(&world), [5_000, 4_000]);
}

#[test]
fn an_offer_of_which_the_other_party_can_take_nothing_gets_488_and_changes_nothing() {
    for method in ["INVITE", "UPDATE"] {
        let mut world =
            World::with(|options| options.lazy_commit_interval = Duration::from_millis(250));
        let policy = MediaPolicy { codecs: vec!["PCMU".into()], ..MediaPolicy::default() };
        configure(&mut world.engine, |trunk| trunk.policy.media = Arc::new(policy));
        let ok = connect(&mut world);
        world.receive(caller(), request_from_caller("INVITE", 2, &ok, &sdp(CALLER)));
        let refresh = world.expect_sent("INVITE > target0");
        world.respond(&refresh, 200, &sdp(CALLEE));
        world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
        world.sent();

        let before = session(&world);
        let offer = sdp(CALLER).replace("AVP 0", "AVP 18");
        world.receive(caller(), request_from_caller(method, 3, &ok, &offer));
        assert_eq!(world.summaries(), [format!("488 {method} > caller")]);
        world.pass(1_000);
        assert_eq!(session(&world), before);
        assert!(world.record().legs[0].reinvite().unwrap().acked, "the last ACK is committed");
    }
}
