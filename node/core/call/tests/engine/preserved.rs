//! What a rebuilt message keeps by default, and what is removed from it by rule.

use std::sync::Arc;

use holdline_routing::{Routing, Trunk, Trust};
use holdline_sip::message::Message;

use super::driver::*;

fn world_with(change: impl FnOnce(&mut [Trunk])) -> World {
    let mut world = World::new();
    let mut trunks = routing().trunks().to_vec();
    change(&mut trunks);
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    world
}

fn relayed(world: &mut World, invite: String) -> Message {
    world.receive(caller(), invite);
    world.expect_sent("INVITE > target0").message()
}

/// Adds header fields after the start line.
fn with(message: impl AsRef<[u8]>, fields: &str) -> String {
    String::from_utf8_lossy(message.as_ref()).replacen("\r\n", &format!("\r\n{fields}\r\n"), 1)
}

fn from(message: &Message) -> String {
    message.from().text().split(";tag=").next().unwrap().to_owned()
}

#[test]
fn parameters_are_kept_except_those_of_the_hop_and_those_that_the_sender_may_not_set() {
    let invite = invite("1")
        .replacen("@192.0.2.1 ", ";x=1;npdi@192.0.2.1;transport=udp;user=phone;dtg=7;y ", 1)
        .replace("To: <sip:+1555@192.0.2.1>", "To: Bob <sip:+1555@192.0.2.1;z=2;tgrp=3>;w")
        .replace(">;tag=from1", ";u=1>;isup-oli=62;tag=from1;v=\"a;b\"");
    let trusted = relayed(&mut World::new(), invite.clone());
    let uri = "sip:+1555;x=1;npdi@198.51.100.1:5060;user=phone;dtg=7;y";
    assert_eq!(trusted.request_uri(), Some(uri));
    assert_eq!(from(&trusted), "\"Alice\" <sip:alice@192.0.2.1;u=1>;isup-oli=62;v=\"a;b\"");
    let to = trusted.to().text();
    assert!(to.starts_with("Bob <sip:+1555;x=1") && to.ends_with(";y;z=2;tgrp=3>;w"), "{to}");
    let mut world = world_with(|trunks| trunks[0].policy.trust = Trust::Untrusted);
    let untrusted = relayed(&mut world, invite);
    assert_eq!(untrusted.request_uri(), Some("sip:+1555;x=1@198.51.100.1:5060;user=phone;y"));
    assert!(untrusted.to().text().ends_with(";y;z=2>;w"));
}

#[test]
fn a_trunk_can_require_user_phone_and_a_successor_without_that_rule_resends_it() {
    let mut world = world_with(|trunks| trunks[1].policy.outbound.user_phone = true);
    let invite = invite("1").replace("From: \"Alice\" <sip:alice@", "From: <sip:+4940@");
    let sent = relayed(&mut world, with(invite, "P-Asserted-Identity: <sip:+4941@h>, <tel:+4941>"));
    assert_eq!(sent.request_uri(), Some("sip:+1555@198.51.100.1:5060;user=phone"));
    assert_eq!(from(&sent), "<sip:+4940@192.0.2.1;user=phone>");
    assert_eq!(sent.to().text(), "<sip:+1555@192.0.2.1;user=phone>");
    assert_eq!(values(&sent, "P-Asserted-Identity"), ["<sip:+4941@h;user=phone>", "<tel:+4941>"]);
    world.take_over();
    world.pass(100);
    assert_eq!(world.expect_sent("INVITE > target0").bytes, sent.bytes());
}

#[test]
fn option_tags_are_relayed_unless_they_concern_the_switch() {
    let mut world = World::new();
    let fields = "Require: precondition, x-new\r\nSupported: path, 199, gruu";
    let sent = relayed(&mut world, with(invite("1"), fields));
    assert_eq!(sent.require(), ["precondition", "x-new"]);
    assert_eq!(sent.supported(), ["199", "100rel", "timer", "histinfo", "replaces", "norefersub"]);
    let progress = with(response(&sent, 183, SDP), "Require: 100rel, precondition\r\nRSeq: 1");
    world.receive(target(0), progress);
    let progress = world.expect_sent("183 INVITE > caller").message();
    assert_eq!(progress.require(), ["100rel", "precondition"]);
    world.receive(caller(), with(request_from_caller("UPDATE", 2, &progress, SDP), fields));
    assert_eq!(world.expect_sent("UPDATE > target0").message().require(), sent.require());
    // Preconditions cannot work without reliable provisional responses.
    let unreliable = invite("2").replace("100rel, ", "");
    world.receive(caller(), with(unreliable, "Require: sec-agree, x-new, precondition"));
    let rejection = world.expect_sent("420 INVITE > caller").message();
    assert_eq!(values(&rejection, "Unsupported"), ["sec-agree, precondition"]);
}

#[test]
fn contact_keeps_its_feature_tags_and_cancel_its_extension_headers() {
    let mut world = World::new();
    let tags = ";+sip.instance=\"<urn:uuid:1>\";video;+g.3gpp.icsi-ref=\"urn%3Aa\";expires=5";
    let sent = relayed(&mut world, invite("1").replace(":5060>", &format!(":5060>{tags}")));
    assert_eq!(
        values(&sent, "Contact"),
        ["<sip:192.0.2.1:5060>;video;+g.3gpp.icsi-ref=\"urn%3Aa\""]
    );
    world.receive(target(0), response(&sent, 180, ""));
    world.receive(caller(), with(cancel("1"), "X-Why: gone\r\nP-Secret: 1"));
    let cancel = world.expect_sent("CANCEL > target0").message();
    assert_eq!([values(&cancel, "X-Why").len(), values(&cancel, "P-Secret").len()], [1, 0]);
}

#[test]
fn provisional_responses_keep_their_order_while_one_is_committed() {
    let mut world = World::new();
    let invite = world.inviting();
    world.decide = Decide::Withhold;
    for (status, sdp) in [(183, SDP), (180, ""), (182, SDP), (199, "")] {
        world.receive(target(0), response(&invite, status, sdp));
    }
    world.expect([]);
    world.decide = Decide::Commit;
    world.commit_held();
    assert_eq!(
        world.summaries(),
        [183, 180, 182, 199].map(|status| format!("{status} INVITE > caller"))
    );
}

#[test]
fn only_a_retry_after_that_concerns_the_callee_reaches_the_caller() {
    for (status, expected, kept) in [(503, 500, 0), (500, 500, 0), (486, 486, 1)] {
        let mut world = World::new();
        let invite = world.inviting();
        world.receive(target(0), with(response(&invite, status, ""), "Retry-After: 300"));
        let failure = world.expect_sent(&format!("{expected} INVITE > caller"));
        assert_eq!(values(&failure.message(), "Retry-After").len(), kept, "{status}");
        let cdr = world.cdr();
        assert_eq!((cdr.cause.status, cdr.attempts[0].status), (expected, Some(status)));
        world.take_over();
        world.pass(100);
        assert_eq!(world.sent(), [failure]);
    }
}

#[test]
fn a_503_within_a_dialog_becomes_500_and_an_overlap_keeps_its_retry_after() {
    for (method, status, kept) in [("INVITE", 503, 0), ("INFO", 503, 0), ("INVITE", 500, 1)] {
        let mut world = World::new();
        let (_, ok) = world.up();
        world.receive(caller(), request_from_caller(method, 2, &ok, SDP));
        let request = world.expect_sent(&format!("{method} > target0")).message();
        world.receive(target(0), with(response(&request, status, ""), "Retry-After: 3"));
        let failure = world.expect_sent(&format!("500 {method} > caller")).message();
        assert_eq!(values(&failure, "Retry-After").len(), kept, "{method} {status}");
    }
}
