//! Session timers (RFC 4028) in the `Insert` and `Off` modes.

use std::time::Duration;

use holdline_model::SessionTimer;
use holdline_sip::message::Message;

use super::driver::*;

fn world(mode: SessionTimer) -> World {
    World::with(|options| {
        options.session_timer = mode;
        options.session_expires = Duration::from_secs(600);
        options.min_se = Duration::from_secs(120);
    })
}

/// Returns the caller's INVITE, with or without session timer support.
fn invite_with(supports_timer: bool, fields: &str) -> String {
    let known = if supports_timer { "100rel, timer, histinfo" } else { "100rel, histinfo" };
    let text = invite("1").replace("100rel, timer, histinfo", known);
    text.replace("X-Custom", &format!("{fields}X-Custom"))
}

fn answer(request: &Message, status: u16, fields: &str) -> String {
    let sdp = if status < 300 { SDP } else { "" };
    let text = String::from_utf8(response(request, status, sdp).to_vec()).unwrap();
    text.replacen("X-Callee", &format!("{fields}X-Callee"), 1)
}

fn none(message: &Message, name: &str) -> bool {
    values(message, name).is_empty()
}

const AGREED: &str = "Require: timer\r\nSession-Expires: 300;refresher=uas\r\n";

#[test]
fn the_callee_refreshes_when_only_it_supports_timers() {
    let mut world = world(SessionTimer::Insert);
    world.receive(caller(), invite_with(false, ""));
    let out = world.expect_sent("INVITE > target0").message();
    assert_eq!(values(&out, "Session-Expires"), ["600;refresher=uas"]);
    assert_eq!(values(&out, "Min-SE"), ["120"]);
    assert!(values(&out, "Supported").contains(&"timer".to_owned()));
    world.receive(target(0), answer(&out, 200, AGREED));
    let ok = world.expect_sent("200 INVITE > caller").message();
    assert!(none(&ok, "Session-Expires") && none(&ok, "Require"));
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.pass(200_000);
    // The refresh is relayed, and the switch adds the timer headers that the caller's 2xx lacks.
    let fields = "Supported: timer\r\nSession-Expires: 300;refresher=uac\r\nMax-Forwards";
    let refresh = request_from_callee("UPDATE", 5, &out).replace("Max-Forwards", fields);
    world.receive(target(0), refresh);
    let passed = world.expect_sent("UPDATE > caller").message();
    world.receive(caller(), response(&passed, 200, ""));
    let answer = world.expect_sent("200 UPDATE > target0").message();
    assert_eq!(values(&answer, "Session-Expires"), ["300;refresher=uac"]);
    assert_eq!(values(&answer, "Require"), ["timer"]);
    // The deadline is committed, so a new owner ends the call when refreshes stop.
    world.take_over();
    world.pass(299_000);
    assert_eq!(world.engine.live_calls(), 1);
    world.pass(1_000);
    assert_eq!(&*world.cdr().cause.text, "session expired");
}

#[test]
fn the_caller_refreshes_when_only_it_supports_timers() {
    for (fields, seconds) in [("Session-Expires: 240\r\n", "240"), ("", "600")] {
        let mut world = world(SessionTimer::Insert);
        world.receive(caller(), invite_with(true, fields));
        let out = world.expect_sent("INVITE > target0").message();
        assert_eq!(values(&out, "Session-Expires"), [seconds]);
        world.receive(target(0), answer(&out, 200, ""));
        let ok = world.expect_sent("200 INVITE > caller").message();
        assert_eq!(values(&ok, "Session-Expires"), [format!("{seconds};refresher=uac")]);
        assert_eq!(values(&ok, "Require"), ["timer"]);
        let until = world.record().answer.as_ref().unwrap().session_by.unwrap();
        assert_eq!(until.since(world.now), seconds.parse::<u64>().unwrap() * 1_000);
        world.take_over();
        world.pass(5);
        let again = world.sent().into_iter().find(|sent| sent.summary() == "200 INVITE > caller");
        assert_eq!(again.unwrap().bytes, *ok.bytes(), "the new owner sends identical bytes");
    }
}

#[test]
fn no_timer_is_negotiated_when_neither_side_supports_timers() {
    let mut world = world(SessionTimer::Insert);
    world.receive(caller(), invite_with(false, ""));
    let out = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), answer(&out, 200, ""));
    let ok = world.expect_sent("200 INVITE > caller").message();
    assert!(none(&ok, "Session-Expires"));
    assert_eq!(world.record().answer.as_ref().unwrap().session_by, None);
}

#[test]
fn a_422_is_retried_once_for_our_timer_and_relayed_for_the_callers_timer() {
    let mut retried = world(SessionTimer::Insert);
    retried.receive(caller(), invite_with(false, ""));
    let out = retried.expect_sent("INVITE > target0").message();
    retried.receive(target(0), answer(&out, 422, "Min-SE: 900\r\n"));
    let again = retried.expect_sent("INVITE > target0").message();
    assert_eq!(values(&again, "Session-Expires"), ["900;refresher=uas"]);
    assert_eq!((again.cseq().number, values(&again, "Min-SE")), (2, vec!["900".to_owned()]));
    retried.receive(target(0), answer(&again, 422, "Min-SE: 900\r\n"));
    retried.expect_sent("422 INVITE > caller");

    let mut relayed = world(SessionTimer::Insert);
    relayed.receive(caller(), invite_with(true, "Session-Expires: 240\r\n"));
    let out = relayed.expect_sent("INVITE > target0").message();
    relayed.receive(target(0), answer(&out, 422, "Min-SE: 900\r\n"));
    let rejected = relayed.expect_sent("422 INVITE > caller").message();
    assert_eq!(values(&rejected, "Min-SE"), ["900"]);
}

#[test]
fn a_session_interval_below_the_minimum_gets_422_with_min_se() {
    let mut world = world(SessionTimer::Insert);
    world.receive(caller(), invite_with(true, "Session-Expires: 119\r\n"));
    let rejected = world.expect_sent("422 INVITE > caller").message();
    assert_eq!(values(&rejected, "Min-SE"), ["120"]);
    assert_eq!(world.proposed, 0);
}

#[test]
fn timer_headers_are_removed_from_both_legs_when_timers_are_off() {
    let mut world = world(SessionTimer::Off);
    world.receive(caller(), invite_with(true, "Session-Expires: 240\r\nMin-SE: 100\r\n"));
    let out = world.expect_sent("INVITE > target0").message();
    assert!(none(&out, "Session-Expires") && none(&out, "Min-SE"));
    assert_eq!(values(&out, "Supported"), ["100rel, histinfo, replaces, norefersub"]);
    world.receive(target(0), answer(&out, 200, AGREED));
    let ok = world.expect_sent("200 INVITE > caller").message();
    assert!(none(&ok, "Session-Expires") && none(&ok, "Require"));
    assert_eq!(world.record().answer.as_ref().unwrap().session_by, None);
}

/// Sets up a call in which neither side supports session timers.
fn untimed() -> (World, Message) {
    untimed_from(1)
}

/// Like `untimed`, with `cseq` as the CSeq of the caller's INVITE.
fn untimed_from(cseq: u32) -> (World, Message) {
    let mut world = world(SessionTimer::Insert);
    let first = format!("CSeq: {cseq} INVITE");
    world.receive(caller(), invite_with(false, "").replace("CSeq: 1 INVITE", &first));
    let out = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), answer(&out, 200, ""));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", cseq, &ok, ""));
    world.pass(1_000);
    world.sent();
    (world, ok)
}

/// Waits for half of the session interval and returns the switch's refresh requests.
fn next_refresh(world: &mut World) -> Vec<Sent> {
    world.pass(290_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
    for _ in 0..110 {
        world.pass(100);
        let sent = world.sent();
        if !sent.is_empty() {
            return sent;
        }
    }
    panic!("no refresh was sent");
}

/// Returns the message with this summary.
fn to(sent: &[Sent], summary: &str) -> Message {
    sent.iter().find(|sent| sent.summary() == summary).unwrap().message()
}

#[test]
fn the_switch_refreshes_both_legs_when_neither_side_supports_timers() {
    let (mut world, _) = untimed();
    for _ in 0..3 {
        let sent = next_refresh(&mut world);
        let summaries: Vec<String> = sent.iter().map(Sent::summary).collect();
        assert_eq!(summaries, ["UPDATE > caller", "UPDATE > target0"]);
        for (summary, peer) in [("UPDATE > caller", caller()), ("UPDATE > target0", target(0))] {
            let update = to(&sent, summary);
            assert_eq!(values(&update, "Session-Expires"), ["600;refresher=uac"]);
            assert!(update.contact_uri().is_some() && update.body().is_empty());
            let contact = format!("<sip:updated@{peer}>");
            let ok = String::from_utf8(response(&update, 200, "").to_vec()).unwrap();
            let ok = ok.replace(&format!("<sip:bob@{}>", target(0)), &contact);
            world.receive(peer, ok);
        }
    }
    assert_eq!(world.engine.live_calls(), 1);
    let targets = world.dialogs().map(|dialog| dialog.remote_target.clone());
    assert_eq!(targets, [caller(), target(0)].map(|peer| format!("sip:updated@{peer}")));
}

#[test]
fn refresh_falls_back_to_options_and_a_timeout_ends_the_call() {
    let (mut world, _) = untimed();
    let sent = next_refresh(&mut world);
    world.receive(caller(), response(&to(&sent, "UPDATE > caller"), 501, ""));
    world.receive(target(0), response(&to(&sent, "UPDATE > target0"), 405, ""));
    let sent = next_refresh(&mut world);
    world.receive(target(0), response(&to(&sent, "OPTIONS > target0"), 200, ""));
    to(&sent, "OPTIONS > caller");
    world.pass(32_000);
    assert_eq!(&*world.cdr().cause.text, "the caller's dialog no longer exists");
}

#[test]
fn a_peer_that_negotiates_a_timer_later_takes_over_refreshing() {
    let (mut world, ok) = untimed();
    let fields = "Supported: timer\r\nSession-Expires: 400;refresher=uac\r\nMax-Forwards";
    let refresh = request_from_caller("UPDATE", 2, &ok, "").replace("Max-Forwards", fields);
    world.receive(caller(), refresh);
    let passed = world.expect_sent("UPDATE > target0").message();
    world.receive(target(0), response(&passed, 200, ""));
    world.expect_sent("200 UPDATE > caller");
    world.pass(399_000);
    assert_eq!(world.summaries(), Vec::<String>::new(), "the switch sends no refresh");
    // When the peer drops the timer, the switch resumes refreshing.
    let plain = request_from_caller("UPDATE", 3, &ok, "");
    world.receive(caller(), plain);
    let passed = world.expect_sent("UPDATE > target0").message();
    world.receive(target(0), response(&passed, 200, ""));
    world.sent();
    world.pass(300_000);
    let summaries = world.summaries();
    assert!(summaries.contains(&"UPDATE > caller".to_owned()), "{summaries:?}");
}

#[test]
fn a_refresh_that_changes_the_target_does_not_inflate_cseq_numbers() {
    for first in [1, 2, 102, 20_000, 2_000_000_000] {
        let (mut world, ok) = untimed_from(first);
        for _ in 0..2 {
            let sent = next_refresh(&mut world);
            for (summary, peer) in [("UPDATE > caller", caller()), ("UPDATE > target0", target(0))]
            {
                let update = to(&sent, summary);
                let moved = format!("<sip:moved{}@{peer}>", update.cseq().number);
                let answer = String::from_utf8(response(&update, 200, "").to_vec()).unwrap();
                let old = format!("<sip:bob@{}>", target(0));
                world.receive(peer, answer.replace(&old, &moved));
            }
            let dialogs = world.dialogs();
            assert!(dialogs.iter().all(|dialog| dialog.local_cseq < 10), "{dialogs:?}");
        }
        world.sent();
        world.receive(caller(), request_from_caller("BYE", first + 1, &ok, ""));
        let bye = world.expect_sent("BYE > target0").message();
        assert!(bye.cseq().number < 10, "{}", bye.cseq().number);
    }
}
