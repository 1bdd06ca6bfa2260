//! Floods from two colluding parties of one call must cause only a few log entries.

use holdline_sip::message::Message;

use super::driver::*;
use super::registrar_world::{self, Device};
use holdline_call::RejectReason;

/// Duration and rate of each flood.
const SECONDS: u64 = 10;
const PER_SECOND: u64 = 40;

/// Maximum log entries: a burst of 30, then two per second, plus call setup.
const MAX_ENTRIES: usize = 30 + 2 * 10 + 5;

fn entries(world: &mut World, mut send: impl FnMut(&mut World, u32)) -> usize {
    let before = world.proposed;
    for n in 0..u32::try_from(SECONDS * PER_SECOND).unwrap() {
        send(world, n);
        world.pass(1_000 / PER_SECOND);
        world.sent();
    }
    world.proposed - before
}

/// Responds with `status` to every request sent to the callee.
fn agree(world: &mut World, status: u16) {
    for sent in world.sent() {
        if sent.to == target(0) && sent.summary() != "ACK > target0" {
            world.receive(target(0), response(&sent.message(), status, ""));
        }
    }
}

#[test]
fn a_flood_of_in_dialog_requests_causes_few_log_entries() {
    for (method, step, status) in
        [("UPDATE", 1, 200), ("INVITE", 1, 200), ("INVITE", 1, 488), ("INFO", 1_001, 200)]
    {
        let mut world = World::new();
        let (_, ok) = world.up();
        let count = entries(&mut world, |world, n| {
            let cseq = 2 + n * step;
            world.receive(caller(), request_from_caller(method, cseq, &ok, SDP));
            agree(world, status);
            if method == "INVITE" {
                world.receive(caller(), request_from_caller("ACK", cseq, &ok, ""));
            }
        });
        // The ACK of a re-INVITE is committed too.
        let most = if method == "INVITE" { 3 * MAX_ENTRIES } else { MAX_ENTRIES };
        assert!((10..=most).contains(&count), "{method} {status}: {count}");
    }
}

#[test]
fn a_flood_of_provisional_responses_or_pracks_causes_few_log_entries() {
    let mut world = World::new();
    let invite = world.inviting();
    let count = entries(&mut world, |world, n| {
        world.receive(target(0), response(&invite, 183, &format!("{SDP}a={n}\r\n")));
    });
    assert!((10..=MAX_ENTRIES).contains(&count), "183: {count}");

    let mut world = World::new();
    let invite = world.inviting();
    let reliable = String::from_utf8(response(&invite, 183, SDP).to_vec()).unwrap();
    let more = "Require: 100rel\r\nRSeq: 7\r\nX-Callee: ";
    world.receive(target(0), reliable.replacen("X-Callee: ", more, 1));
    let early: Message = world.expect_sent("183 INVITE > caller").message();
    let count = entries(&mut world, |world, n| {
        let prack = request_from_caller("PRACK", 2 + n % 900, &early, "");
        let branch = format!("z9hG4bKPRACK{n}x");
        let prack = prack.replace(&format!("z9hG4bKPRACK{}", 2 + n % 900), &branch);
        world.receive(caller(), prack.replacen("\r\n", "\r\nRAck: 1 1 INVITE\r\n", 1));
        agree(world, 200);
    });
    assert_eq!(count, 1, "PRACK");
}

/// The phone changes its Contact in every REGISTER.
#[test]
fn a_register_flood_causes_few_log_entries_and_does_not_block_other_users() {
    let mut world = registrar_world::World::new();
    let mut phone = Device::new();
    assert_eq!(phone.sign_in(&mut world).status(), Some(200));
    let before = world.commits;
    let mut rejected = 0;
    for n in 0..SECONDS * PER_SECOND {
        world.skip(1_000 / PER_SECOND);
        phone.fields = format!("Contact: <sip:alice{n}@203.0.113.5:5062>\r\nExpires: 600\r\n");
        let text = phone.register();
        rejected += usize::from(world.answer(&text).status() == Some(503));
    }
    let count = world.commits - before;
    assert!(
        (10..=MAX_ENTRIES).contains(&count) && rejected > 300,
        "{count} commits, {rejected} rejected"
    );
    assert!(super::was_rejected(&world.events, RejectReason::TooManyRequests));
    let mut other = Device { user: "bob", call_id: "reg-2", ..Device::new() };
    let text = other.register().replace("sip:alice@", "sip:bob@");
    let challenge = world.answer(&text);
    other.challenged(&challenge);
    let text = other.register().replace("sip:alice@", "sip:bob@");
    assert_eq!(world.answer(&text).status(), Some(200));
    world.skip(2_000);
    let text = phone.register();
    assert_eq!(world.answer(&text).status(), Some(200), "the phone is accepted again");
}
