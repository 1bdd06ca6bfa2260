//! Announcements, the low balance warning, ringback and music on hold. Every second costs one cent.

use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, CallOptions, Input, MediaRelay, RegistrarOptions};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_kit::money::{cents, priced};
use holdline_model::announcements::REJECTION_PLAYBACK;
use holdline_model::audio::{AudioEvent, AudioReport, PlaybackId, Sound, Tone};
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::media::{MediaMode, MediaPolicy, MediaReport, MediaReports, Observed};
use holdline_model::program::Order;
use holdline_model::{Command, EndReason, LegId, Money};
use holdline_routing::{
    Announcements, Barring, DocumentAnnouncements, NumberSet, Occasion, ReferPolicy, Routing,
};
use holdline_sip::digest::NonceKey;

use super::driver::*;
use super::limits::concurrent_limit;
use super::media::{body, connect, sdp};
use super::rejected_calls;

const CALLER: &str = "192.0.2.10";
const CALLEE: &str = "198.51.100.1";
const BOB: LegId = LegId::Outbound(0);
const REJECTIONS: [Occasion; 3] = [Occasion::NoBalance, Occasion::Barred, Occasion::UnknownNumber];

fn sound(occasion: Occasion) -> Sound {
    Sound::Prompt(format!("{occasion:?}").as_str().into())
}

/// Gives each occasion a prompt of its name, and the caller's trunk a media mode. +1900 is barred.
fn configure(engine: &mut CallEngine, occasions: &[Occasion], mode: MediaMode, pairs: u16) {
    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.media = Arc::new(MediaPolicy { mode, ..MediaPolicy::default() });
    trunks[1].policy.refer = ReferPolicy::Handle;
    let callees = Some(NumberSet::from_iter(["+1900*"]));
    let premium = Barring { name: "premium".into(), callees, status: 603, ..Barring::default() };
    let sounds = occasions.iter().map(|occasion| (*occasion, Some(sound(*occasion)))).collect();
    let announcements = DocumentAnnouncements {
        common: Announcements { sounds, warning_time: Some(Duration::from_secs(10)) },
        tenants: [("acme".into(), (Announcements::default(), true))].into(),
    };
    let routing = Routing::new(trunks, routes()).unwrap().with_barrings(vec![premium]);
    let routing = routing.with_emergency_numbers(vec!["112".into()]);
    engine.set_routing(priced(&routing.with_announcements(announcements), &["acme"]));
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=19_999 + 2 * pairs });
}

fn world_with(occasions: &[Occasion], mode: MediaMode, credit: i128) -> World {
    let mut world = World::of(|state, _| {
        let options =
            CallOptions { lazy_commit_interval: Duration::ZERO, ..CallOptions::default() };
        let engine = CallEngine::new(options, routing(), [7; 32]);
        let key = NonceKey::new(NONCE_KEY);
        engine.with_registrar(RegistrarOptions::default(), key, state.directory(IDENTIFIER_KEY))
    });
    configure(&mut world.engine, occasions, mode, 100);
    world.state.set_credit_limit("acme", cents(credit));
    world.notify();
    world
}

/// Returns the last response to an INVITE.
fn dial(world: &mut World, id: &str, number: &str, offer: &str) -> String {
    world.receive(caller(), invite_to(id, number, offer));
    world.summaries().pop().unwrap()
}

fn playing(world: &World) -> Vec<(PlaybackId, LegId, Sound)> {
    let plan = holdline_sdp::audio_plan(world.record());
    let playbacks = plan.into_iter().flat_map(|plan| plan.playbacks);
    playbacks.map(|one| (one.id, one.to, one.sounds[0].sound.clone())).collect()
}

fn end_announcement(world: &mut World, cause: Option<&str>) {
    let call = world.call();
    let event = AudioEvent::PlaybackEnded { id: REJECTION_PLAYBACK, cause: cause.map(Into::into) };
    let report = AudioReport::Event { number: 1, event };
    let observed = Observed::Audio { generation: None, report };
    let reports = vec![MediaReport { call, moves: 0, observed }];
    world.state.apply(&Command::Media(MediaReports { at: world.now, reports }));
    world.input(Input::AudioEvent { call });
}

#[test]
fn a_rejection_follows_its_announcement_unchanged() {
    for (number, credit, occasion, reason, status, counted) in [
        ("+1900", 9, Occasion::Barred, EndReason::Barred, 603, "barred"),
        ("+33", 9, Occasion::UnknownNumber, EndReason::NoRoute, 404, "no_route"),
        ("+1555", 0, Occasion::NoBalance, EndReason::BalanceExhausted, 402, "no_balance"),
    ] {
        let mut world = world_with(&REJECTIONS, MediaMode::Direct, credit);
        assert_eq!(dial(&mut world, "1", number, &sdp(CALLER)), "183 INVITE > caller");
        assert_eq!(playing(&world), [(REJECTION_PLAYBACK, LegId::Inbound, sound(occasion))]);
        world.pass(3_000);
        world.sent();
        end_announcement(&mut world, None);
        assert_eq!(world.summaries(), [format!("{status} INVITE > caller")]);

        let cdr = world.cdr();
        assert_eq!((cdr.cause.reason, cdr.cause.status, cdr.duration_ms), (reason, status, 0));
        assert!(cdr.details.program.is_none());
        let account = world.state.account("acme");
        assert_eq!((account.charged, account.reserved), (Money::ZERO, Money::ZERO));
        assert_eq!(rejected_calls(&world.events), [format!("pbx {counted} {status} with a CDR")]);
        assert_eq!(playing(&world), []);
    }
}

#[test]
fn an_announcement_also_ends_by_a_failure_a_cancel_or_its_time_limit() {
    let endings: [fn(&mut World); 3] = [
        |world| end_announcement(world, Some("there is no such prompt")),
        |world| world.receive(caller(), cancel("1")),
        |world| world.pass(30_000),
    ];
    for end in endings {
        let mut world = world_with(&REJECTIONS, MediaMode::Auto, 0);
        dial(&mut world, "1", "+1555", &sdp(CALLER));
        end(&mut world);
        world.expect_sent("402 INVITE > caller");
        assert_eq!(world.cdr().cause, EndReason::BalanceExhausted.cause(402));
    }
}

#[test]
fn a_successor_repeats_the_183_and_ends_the_announcement() {
    let mut world = world_with(&REJECTIONS, MediaMode::Auto, 9);
    world.receive(caller(), invite_to("1", "+1900", &sdp(CALLER)));
    let early = world.expect_sent("183 INVITE > caller");
    world.replace_engine(|engine| configure(engine, &[], MediaMode::Auto, 100));
    world.pass(1_000);
    assert_eq!(world.expect_sent("183 INVITE > caller").bytes, early.bytes);
    end_announcement(&mut world, None);
    world.expect(["603 INVITE > caller"]);
}

#[test]
fn a_successor_announces_a_lack_of_money_that_its_predecessor_has_not_learned_of() {
    let mut world = world_with(&REJECTIONS, MediaMode::Auto, 0);
    world.decide = Decide::Withhold;
    world.receive(caller(), invite_to("1", "+1555", &sdp(CALLER)));
    world.commit_held_unnotified();
    world.replace_engine(|engine| configure(engine, &REJECTIONS, MediaMode::Auto, 100));
    assert_eq!(dial(&mut world, "1", "+1555", &sdp(CALLER)), "183 INVITE > caller");
}

#[test]
fn a_caller_that_cannot_be_played_anything_is_rejected_at_once() {
    let g729 = sdp(CALLER).replace("AVP 0 ", "AVP 18 ");
    for (number, offer) in [("+33", ""), ("+33", &g729)] {
        let mut world = world_with(&REJECTIONS, MediaMode::Auto, 9);
        world.receive(caller(), invite_to("1", number, offer));
        let sent = world.summaries();
        assert_eq!(sent.last().unwrap(), "404 INVITE > caller", "{number} {offer}");
        assert!(!sent.iter().any(|summary| summary.starts_with("183")), "{sent:?}");
    }
}

#[test]
fn announcements_leave_ports_to_calls() {
    let mut world = world_with(&REJECTIONS, MediaMode::Relay, 9);
    configure(&mut world.engine, &REJECTIONS, MediaMode::Relay, 8);
    let responses: Vec<_> =
        (0..8).map(|id| dial(&mut world, &id.to_string(), "+1900", &sdp(CALLER))).collect();
    assert_eq!(responses[0], "183 INVITE > caller");
    assert_eq!(responses[7], "603 INVITE > caller");
}

#[test]
fn a_tenant_without_money_gets_announcements_only_at_a_low_rate_and_within_its_limits() {
    let mut world = world_with(&REJECTIONS, MediaMode::Auto, 0);
    let responses: Vec<_> =
        (0..21).map(|id| dial(&mut world, &id.to_string(), "+1555", &sdp(CALLER))).collect();
    assert_eq!(responses[19..], ["183 INVITE > caller", "402 INVITE > caller"]);

    let mut world = world_with(&REJECTIONS, MediaMode::Auto, 0);
    let concurrent = vec![concurrent_limit(Dimension::Tenant, 1)];
    world.state.limits.set(&LimitConfig { concurrent, ..LimitConfig::default() }, START).unwrap();
    assert_eq!(dial(&mut world, "1", "+1555", &sdp(CALLER)), "183 INVITE > caller");
    assert_eq!(dial(&mut world, "2", "+1555", &sdp(CALLER)), "402 INVITE > caller");
    assert_eq!(world.state.calls.len(), 1);
}

#[test]
fn only_the_sounds_within_a_call_need_the_relay() {
    for (occasions, mode, is_relayed) in [
        (&REJECTIONS[..], MediaMode::Auto, false),
        (&[Occasion::LowBalance], MediaMode::Auto, true),
        (&[Occasion::Ringback], MediaMode::Auto, true),
        (&[Occasion::HoldMusic], MediaMode::Auto, true),
        (&[Occasion::HoldMusic], MediaMode::Direct, false),
    ] {
        let mut world = world_with(occasions, mode, 1_000);
        connect(&mut world);
        assert_eq!(world.record().media.is_some(), is_relayed, "{occasions:?} {mode:?}");
        assert_eq!(world.record().sounds().is_some(), occasions.len() == 1);
        assert_eq!(playing(&world), []);
    }
}

#[test]
fn the_caller_is_warned_once_and_again_after_a_top_up() {
    let warning = |n| [(PlaybackId::Warning(n), LegId::Inbound, sound(Occasion::LowBalance))];
    let mut world = world_with(&[Occasion::LowBalance], MediaMode::Auto, 50);
    connect(&mut world);
    world.pass(39_900);
    assert_eq!(playing(&world), []);
    world.pass(100);
    assert_eq!(playing(&world), warning(1));
    world.pass(5_000);
    world.state.top_up("acme", cents(100));
    world.pass(94_900);
    assert_eq!(playing(&world), []);
    world.pass(100);
    assert_eq!(playing(&world), warning(2));
    world.pass(9_000);
    assert_eq!(playing(&world), warning(2));
    world.pass(1_000);
    assert_eq!(world.cdr().rating.billed_seconds, Some(150));
}

#[test]
fn a_trunk_that_holds_without_its_own_music_gets_ours_for_the_other_party() {
    let music = [(PlaybackId::Hold(BOB), BOB, sound(Occasion::HoldMusic))];
    let mut world = world_with(&[Occasion::HoldMusic], MediaMode::Auto, 1_000);
    let ok = connect(&mut world);
    for (cseq, [asked, offered, answered, returned], expected) in [
        (2, ["inactive", "sendonly", "recvonly", "inactive"], &music[..]),
        (3, ["sendonly", "sendonly", "recvonly", "recvonly"], &[]),
        (4, ["inactive", "sendonly", "inactive", "inactive"], &[]),
        (5, ["sendrecv", "sendrecv", "sendrecv", "sendrecv"], &[]),
    ] {
        let offer = format!("{}a={asked}\r\n", sdp(CALLER));
        world.receive(caller(), request_from_caller("INVITE", cseq, &ok, &offer));
        let invite = world.expect_sent("INVITE > target0");
        assert!(body(&invite).contains(offered), "{}", body(&invite));
        world.respond(&invite, 200, &format!("{}a={answered}\r\n", sdp(CALLEE)));
        let answer = body(&world.expect_sent("200 INVITE > caller"));
        assert!(answer.contains(returned), "{answer}");
        world.receive(caller(), request_from_caller("ACK", cseq, &ok, ""));
        assert_eq!(playing(&world), expected, "{asked} {answered}");
    }
}

#[test]
fn both_parties_hear_music_while_the_api_holds_the_call() {
    let music = |leg| (PlaybackId::Hold(leg), leg, sound(Occasion::HoldMusic));
    let mut world = world_with(&[Occasion::HoldMusic], MediaMode::Auto, 1_000);
    connect(&mut world);
    for (id, order, offered, answered, expected) in [
        (1, Order::Hold, "sendonly", "recvonly", &[music(LegId::Inbound), music(BOB)][..]),
        (2, Order::Resume, "sendrecv", "sendrecv", &[]),
    ] {
        world.engine.order(world.now, world.call(), id, order);
        world.pump();
        for (summary, host) in [("INVITE > caller", CALLER), ("INVITE > target0", CALLEE)] {
            let invite = world.expect_sent(summary);
            assert!(body(&invite).contains(offered), "{}", body(&invite));
            world.respond(&invite, 200, &format!("{}a={answered}\r\n", sdp(host)));
        }
        world.expect(["ACK > target0"]);
        assert_eq!(playing(&world), expected);
    }
}

#[test]
fn a_transferred_party_hears_ringback_until_dialing_ends() {
    for (occasions, expected) in
        [(&[][..], Sound::Tone(Tone::Ringback)), (&[Occasion::Ringback], sound(Occasion::Ringback))]
    {
        let mut world = world_with(occasions, MediaMode::Relay, 1_000);
        let ok = connect(&mut world);
        let refer = request_from_caller("REFER", 2, &ok, "");
        let refer = refer.replacen("\r\n", "\r\nRefer-To: <sip:+1777@192.0.2.1>\r\n", 1);
        world.receive(caller(), refer);
        let invite = world.expect_sent("INVITE > target0");
        assert_eq!(playing(&world), [(PlaybackId::Ringback(BOB), BOB, expected)]);
        world.respond(&invite, 486, "");
        assert_eq!(playing(&world), []);
    }
}
