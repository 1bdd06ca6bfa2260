//! When a call is transcoded. The tests of `holdline-sdp` cover the formats.

use std::sync::Arc;

use holdline_call::{CallEngine, Input, MediaRelay, Overloads};
use holdline_model::media::{Codec, MediaMode, MediaPolicy};
use holdline_routing::Routing;
use holdline_sip::message::Message;

use super::driver::*;
use super::media::{body, relay, sdp};

const TRANSCODED: [Codec; 2] = [Codec::Pcmu, Codec::G722];

fn configure(engine: &mut CallEngine, policy: &MediaPolicy) {
    let mut trunks = routing().trunks().to_vec();
    trunks[1].policy.media = Arc::new(policy.clone());
    engine.set_routing(Routing::new(trunks, routes()).unwrap().into());
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
}

/// Returns a world in which the first carrier has a policy.
fn world(policy: &MediaPolicy) -> World {
    let mut world = World::new();
    configure(&mut world.engine, policy);
    world
}

fn only_g722() -> MediaPolicy {
    MediaPolicy { codecs: vec!["G722".into()], ..MediaPolicy::default() }
}

fn pcmu() -> String {
    sdp("192.0.2.10")
}

fn g722() -> String {
    sdp("198.51.100.1").replace("AVP 0", "AVP 9")
}

fn formats(sent: &Sent) -> String {
    body(sent).lines().find_map(|line| Some(line.split_once(" RTP/AVP ")?.1.to_owned())).unwrap()
}

fn planned(world: &World) -> Vec<Codec> {
    let legs = holdline_sdp::audio_plan(world.record()).into_iter().flat_map(|plan| plan.legs);
    legs.filter(|leg| leg.transcodes_to.is_some()).map(|leg| leg.format.codec).collect()
}

fn overload(world: &mut World) {
    let overloads = Overloads { audio: [switch()].into(), ..Overloads::default() };
    world.input(Input::Overloads(Arc::new(overloads)));
}

fn dial(world: &mut World, offer: &str) -> Sent {
    world.receive(caller(), invite_to("1", "+1555", offer));
    world.expect_sent("INVITE > target0")
}

/// Answers with G.722, and returns the 200 to the caller.
fn connect(world: &mut World, invite: &Sent) -> Message {
    world.respond(invite, 200, &g722());
    let ok = world.expect_sent("200 INVITE > caller");
    assert_eq!(formats(&ok), "0 101");
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    assert!(!world.summaries().iter().any(|summary| summary.starts_with("INVITE")));
    assert_eq!(planned(world), TRANSCODED);
    ok.message()
}

#[test]
fn a_target_that_rejects_the_callers_codecs_is_offered_ours_even_in_a_direct_call() {
    for policy in [MediaPolicy::default(), relay()] {
        let mut world = world(&policy);
        let first = dial(&mut world, &pcmu());
        assert_eq!(body(&first) == pcmu(), policy != relay());
        world.respond(&first, 488, "");
        let second = world.expect_sent("INVITE > target0");
        assert_eq!(formats(&second), "0 9 8 111 101 102");
        connect(&mut world, &second);
    }
}

#[test]
fn a_488_is_final_if_transcoding_is_off_or_overloaded_or_would_not_help() {
    let g729 = pcmu().replace("AVP 0", "AVP 18");
    for (policy, offer, is_overloaded) in [
        (MediaPolicy { never_transcodes: true, ..MediaPolicy::default() }, pcmu(), false),
        (MediaPolicy { never_transcodes: true, ..relay() }, pcmu(), false),
        (MediaPolicy { mode: MediaMode::Direct, ..MediaPolicy::default() }, pcmu(), false),
        (MediaPolicy::default(), g729.clone(), false),
        (relay(), g729, false),
        (MediaPolicy::default(), pcmu(), true),
        (relay(), pcmu(), true),
    ] {
        let mut world = world(&policy);
        let invite = dial(&mut world, &offer);
        if is_overloaded {
            overload(&mut world);
        }
        world.respond(&invite, 488, "");
        world.expect_sent("488 INVITE > caller");
    }
}

#[test]
fn under_overload_a_call_that_needs_transcoding_takes_another_trunk_or_gets_503() {
    for (number, expected) in [("+49", "INVITE > target1"), ("+1555", "503 INVITE > caller")] {
        let mut world = world(&only_g722());
        overload(&mut world);
        world.receive(caller(), invite_to("1", number, &pcmu()));
        assert_eq!(world.sent().pop().unwrap().summary(), expected);
    }
}

#[test]
fn a_transcoded_call_is_held_and_resumed_under_overload_and_by_a_successor() {
    let mut world = world(&only_g722());
    let invite = dial(&mut world, &pcmu());
    assert_eq!(formats(&invite), "9 101");
    let ok = connect(&mut world, &invite);
    world.replace_engine(|engine| configure(engine, &MediaPolicy::default()));
    overload(&mut world);
    for (cseq, direction) in [(2, "a=sendonly\r\n"), (3, "a=sendrecv\r\n")] {
        world.receive(caller(), request_from_caller("UPDATE", cseq, &ok, &(pcmu() + direction)));
        let relayed = world.expect_sent("UPDATE > target0");
        assert!(formats(&relayed) == "9 101" && body(&relayed).contains(direction));
        world.respond(&relayed, 200, &g722());
        assert_eq!(formats(&world.expect_sent("200 UPDATE > caller")), "0 101");
        assert_eq!(planned(&world), TRANSCODED);
    }

    world.receive(caller(), request_from_caller("INVITE", 4, &ok, ""));
    let relayed = world.expect_sent("INVITE > target0");
    world.respond(&relayed, 200, &g722());
    assert_eq!(formats(&world.expect_sent("200 INVITE > caller")), "0 101");
    world.receive(caller(), request_from_caller("ACK", 4, &ok, &pcmu()));
    assert_eq!(formats(&world.expect_sent("ACK > target0")), "9 101");
}

#[test]
fn early_media_is_transcoded() {
    let mut world = world(&only_g722());
    let invite = dial(&mut world, &pcmu());
    world.respond(&invite, 183, &g722());
    assert_eq!(formats(&world.expect_sent("183 INVITE > caller")), "0 101");
    assert_eq!(planned(&world), TRANSCODED);
}

#[test]
fn a_late_offer_that_the_callers_policy_forbids_is_transcoded() {
    let mut world = super::media::world(&MediaPolicy { codecs: vec!["PCMU".into()], ..relay() }, 2);
    let invite = dial(&mut world, "");
    world.respond(&invite, 200, &g722());
    let ok = world.expect_sent("200 INVITE > caller");
    assert_eq!(formats(&ok), "0 101");
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), &pcmu()));
    assert_eq!(formats(&world.expect_sent("ACK > target0")), "9 101");
    assert_eq!(planned(&world), TRANSCODED);
}
