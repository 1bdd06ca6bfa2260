//! Parallel forking to a user's registered devices (RFC 3261 section 16.7).

use std::assert_matches;
use std::sync::Arc;

use holdline_model::{CallRecord, Disposition, Flow, LegId, LegState, Listener, Transport};
use holdline_routing::Listeners;
use holdline_sip::message::{Builder, HeaderName, Message};

use super::driver::{SDP, values};
use super::registrar_world::{CARRIER, OURS, World, addr, aor};

const DESK: &str = "203.0.113.1:5060";
const SOFT: &str = "203.0.113.2:5060";
const CELL: &str = "203.0.113.3:5060";

/// A call to bob, who has registered the given devices with the given q-values.
struct ForkedCall {
    world: World,
    invites: Vec<(String, Message)>,
}

impl ForkedCall {
    fn to(devices: &[(&str, u16)]) -> Self {
        Self::with(devices, "", 8)
    }

    fn with(devices: &[(&str, u16)], fields: &str, at_once: usize) -> Self {
        Self::start(Self::registered(devices, at_once), fields)
    }

    fn registered(devices: &[(&str, u16)], at_once: usize) -> World {
        let mut world = World::of(
            |options| options.max_branches = at_once.try_into().unwrap(),
            |engine| {
                let listener = |transport| Listener::new(transport, addr(OURS));
                let home = vec![listener(Transport::Udp), listener(Transport::Tcp)];
                engine.set_listeners(Arc::new(Listeners::new(vec![home])));
            },
        );
        let devices: Vec<_> = devices.iter().map(|(device, q)| (addr(device), *q)).collect();
        world.state.bind(aor("bob"), addr(OURS), &devices);
        world
    }

    fn start(world: World, fields: &str) -> Self {
        let mut call = Self { world, invites: Vec::new() };
        call.receive(CARRIER, invite(fields));
        call.invites = call.take_invites();
        call
    }

    fn take_invites(&mut self) -> Vec<(String, Message)> {
        let sent = self.world.sent.iter();
        let invites = sent
            .filter(|(_, message)| message.is_request() && message.method().as_str() == "INVITE");
        invites.map(|(flow, message)| (flow.peer.to_string(), message.clone())).collect()
    }

    fn receive(&mut self, peer: &str, bytes: impl Into<bytes::Bytes>) {
        self.world.deliver(peer, bytes);
    }

    /// Sends a device's response to its INVITE and returns summaries of the resulting messages.
    fn answer(&mut self, device: &str, status: u16, sdp: &str) -> Vec<String> {
        let invite = self.invite(device).clone();
        self.receive(device, response(&invite, device, status, sdp));
        self.sent()
    }

    fn invite(&self, device: &str) -> &Message {
        let found = self.invites.iter().rfind(|(to, _)| to == device);
        &found.unwrap_or_else(|| panic!("{device} was not called")).1
    }

    fn sent(&self) -> Vec<String> {
        self.world.sent.iter().map(|(flow, message)| summary(flow, message)).collect()
    }

    /// Returns the message with this summary from the most recent step.
    fn expect_sent(&self, what: &str) -> Message {
        let mut sent = self.world.sent.iter();
        let found = sent.find(|(flow, message)| summary(flow, message) == what);
        found.unwrap_or_else(|| panic!("{what}: {:?}", self.sent())).1.clone()
    }

    fn pass(&mut self, ms: u64) {
        self.world.sent.clear();
        self.world.pass(ms);
        self.world.collect();
    }

    /// Moves the call to another node and returns sorted summaries of the messages that it sends
    /// within 100 ms.
    fn take_over(&mut self) -> Vec<String> {
        self.world.take_over();
        self.world.sent();
        self.pass(100);
        let mut sent = self.sent();
        sent.sort();
        sent
    }

    fn record(&self) -> CallRecord {
        self.world.state.calls.values().next().unwrap().clone()
    }

    fn outcome(&self) -> (Disposition, u16) {
        let state = &self.world.state;
        let cdr = state.cdrs.first().unwrap();
        (cdr.disposition, cdr.cause.status)
    }
}

fn summary(flow: &Flow, message: &Message) -> String {
    let who = match flow.peer.to_string().as_str() {
        CARRIER => "caller",
        DESK => "desk",
        SOFT => "soft",
        CELL => "cell",
        _ => "unknown",
    };
    match message.status() {
        Some(status) => format!("{status} {} > {who}", message.method()),
        None => format!("{} > {who}", message.method()),
    }
}

fn invite(fields: &str) -> String {
    format!(
        "INVITE sip:bob@example.com SIP/2.0\r\n\
         Via: SIP/2.0/UDP {CARRIER};branch=z9hG4bKcaller\r\n\
         From: <sip:+491@198.51.100.1>;tag=f\r\nTo: <sip:bob@example.com>\r\n\
         Call-ID: c1@198.51.100.1\r\nCSeq: 1 INVITE\r\nContact: <sip:+491@{CARRIER}>\r\n\
         Max-Forwards: 70\r\n{fields}Supported: 100rel, timer\r\n\
         Content-Type: application/sdp\r\nContent-Length: {}\r\n\r\n{SDP}",
        SDP.len()
    )
}

fn cancel() -> String {
    let invite = invite("");
    let head = invite.split("Contact").next().unwrap();
    head.replace("INVITE", "CANCEL") + "Content-Length: 0\r\n\r\n"
}

fn response(invite: &Message, device: &str, status: u16, sdp: &str) -> bytes::Bytes {
    let mut builder = Builder::response_to(invite, status, "");
    if status > 100 {
        let tag = format!("t{}", device.replace([':', '.'], ""));
        let contact = format!("<sip:bob@{device}>");
        builder = builder.to_tag(&tag).header(HeaderName::Contact, contact);
    }
    if !sdp.is_empty() {
        builder = builder.header(HeaderName::ContentType, "application/sdp");
    }
    builder.body(sdp.as_bytes())
}

const THREE: [(&str, u16); 3] = [(DESK, 1_000), (SOFT, 1_000), (CELL, 500)];

#[test]
fn devices_with_equal_q_values_ring_in_parallel_on_separate_branches() {
    let mut call = ForkedCall::to(&THREE);
    assert_eq!(call.sent(), ["100 INVITE > caller", "INVITE > desk", "INVITE > soft"]);
    let desk = call.invite(DESK);
    let soft = call.invite(SOFT);
    assert_ne!(desk.top_via().branch, soft.top_via().branch);
    assert_eq!((desk.cseq().number, soft.cseq().number), (1, 2));
    assert_eq!(values(desk, "Supported"), ["timer, replaces, norefersub"], "100rel is not offered");
    assert_eq!(call.answer(DESK, 180, ""), ["180 INVITE > caller"]);
    let of_desk = call.expect_sent("180 INVITE > caller").to().tag.unwrap().to_owned();
    assert_eq!(call.answer(SOFT, 183, SDP), ["183 INVITE > caller"]);
    let of_soft = call.expect_sent("183 INVITE > caller").to().tag.unwrap().to_owned();
    assert_ne!(of_desk, of_soft, "each device has its own early dialog");
}

/// Returns the legs that still need a CANCEL.
fn losers(record: &CallRecord) -> Vec<LegId> {
    record.legs.iter().filter(|leg| leg.state == LegState::Canceling).map(|leg| leg.id).collect()
}

#[test]
fn the_first_2xx_wins_and_other_branches_are_canceled_once_they_respond() {
    let mut call = ForkedCall::to(&[(DESK, 1_000), (SOFT, 1_000), (CELL, 1_000)]);
    call.answer(DESK, 180, "");
    let sent = call.answer(SOFT, 200, SDP);
    assert_eq!(sent, ["200 INVITE > caller", "ACK > soft", "CANCEL > desk"]);
    assert_eq!(call.record().attempt, 1);
    assert_eq!(losers(&call.record()), [0, 2].map(LegId::Outbound));
    // The third device had not responded, so its CANCEL waits for a provisional response.
    assert_eq!(call.answer(CELL, 180, ""), ["CANCEL > cell"]);
    let cancel = call.expect_sent("CANCEL > cell");
    assert_eq!(cancel.top_via().branch, call.invite(CELL).top_via().branch);
    assert_eq!(call.answer(CELL, 487, ""), ["ACK > cell"]);
    assert_eq!(call.answer(DESK, 487, ""), ["ACK > desk"]);
    call.pass(1_000);
    assert!(losers(&call.record()).is_empty(), "the end of the losing branches is committed");
    assert_eq!(call.take_over(), ["200 INVITE > caller", "ACK > soft"]);
}

#[test]
fn a_2xx_that_crosses_the_cancel_gets_a_bye_and_an_ack() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 180, "");
    call.answer(SOFT, 180, "");
    call.answer(SOFT, 200, SDP);
    assert_eq!(call.answer(DESK, 200, SDP), ["BYE > desk"]);
    let bye = call.expect_sent("BYE > desk");
    assert_eq!(bye.to().tag, Some("t203011315060"));
    call.receive(DESK, response(&bye, DESK, 200, ""));
    assert_eq!(call.sent(), ["ACK > desk"]);
    assert!(call.world.state.cdrs.is_empty(), "the call is still active");
}

#[test]
fn a_failed_branch_is_acknowledged_after_its_commit_and_is_not_retried() {
    let mut call = ForkedCall::to(&THREE);
    assert_eq!(call.answer(DESK, 486, ""), ["ACK > desk"]);
    assert_eq!(call.take_over(), ["INVITE > soft"]);
    assert_eq!(call.expect_sent("INVITE > soft").bytes(), call.invite(SOFT).bytes());
    // The best failure response survives both the takeover and the next round of branches.
    assert_eq!(call.answer(SOFT, 408, ""), ["ACK > soft", "INVITE > cell"]);
    call.invites = call.take_invites();
    assert_eq!(call.take_over(), ["INVITE > cell"]);
    let sent = call.answer(CELL, 480, "");
    assert_eq!(sent, ["ACK > cell", "486 INVITE > caller"]);
    assert_eq!(call.outcome(), (Disposition::Busy, 486));
}

#[test]
fn a_6xx_cancels_all_branches() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 180, "");
    call.pass(1_000);
    assert_eq!(call.answer(SOFT, 603, ""), ["ACK > soft", "CANCEL > desk"]);
    assert_eq!(call.take_over(), ["CANCEL > desk"]);
    assert_eq!(call.answer(DESK, 487, ""), ["ACK > desk", "603 INVITE > caller"]);
    assert_eq!(call.outcome(), (Disposition::Busy, 603));
}

#[test]
fn a_new_owner_cancels_branches_still_ringing_after_a_6xx() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 180, "");
    call.answer(SOFT, 603, "");
    call.pass(1_100);
    assert_eq!(call.outcome(), (Disposition::Busy, 603));
    let sent = call.take_over();
    assert!(sent.iter().any(|line| line == "CANCEL > desk"), "{sent:?}");
    assert_eq!(call.answer(DESK, 487, ""), ["ACK > desk"]);
}

#[test]
fn a_2xx_wins_even_after_a_6xx() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 180, "");
    call.answer(SOFT, 600, "");
    let sent = call.answer(DESK, 200, SDP);
    assert_eq!(sent, ["200 INVITE > caller", "ACK > desk"]);
}

#[test]
fn the_callers_cancel_cancels_all_branches() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 180, "");
    call.receive(CARRIER, cancel());
    assert_eq!(call.sent(), ["200 CANCEL > caller", "CANCEL > desk"]);
    assert_eq!(call.answer(SOFT, 180, ""), ["CANCEL > soft"]);
    assert_eq!(call.answer(DESK, 487, ""), ["ACK > desk"]);
    assert_eq!(call.answer(SOFT, 487, ""), ["ACK > soft", "487 INVITE > caller"]);
    assert_eq!(call.outcome(), (Disposition::Canceled, 487));
}

#[test]
fn an_answer_after_cancel_gets_a_bye_and_other_branches_are_canceled() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 180, "");
    call.answer(SOFT, 180, "");
    call.receive(CARRIER, cancel());
    let sent = call.answer(SOFT, 200, SDP);
    assert_eq!(sent, ["ACK > soft", "BYE > soft", "487 INVITE > caller"]);
    assert_eq!(losers(&call.record()), [LegId::Outbound(0)]);
    let sent = call.take_over();
    assert_eq!(sent, ["487 INVITE > caller", "ACK > soft", "BYE > soft", "CANCEL > desk"]);
    assert_eq!(call.answer(DESK, 487, ""), ["ACK > desk"]);
}

#[test]
fn a_new_owner_retransmits_early_media_from_every_branch() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 183, SDP);
    let desk = call.expect_sent("183 INVITE > caller");
    call.answer(SOFT, 183, SDP);
    let soft = call.expect_sent("183 INVITE > caller");
    assert_eq!(call.take_over(), ["183 INVITE > caller", "183 INVITE > caller"]);
    let again: Vec<&Message> = call.world.sent.iter().map(|(_, message)| message).collect();
    assert_eq!([again[0].bytes(), again[1].bytes()], [desk.bytes(), soft.bytes()]);
}

#[test]
fn a_large_invite_forks_once_to_each_device() {
    let large = format!("X-Large: {}\r\n", "x".repeat(1_400));
    let mut call = ForkedCall::with(&[(DESK, 1_000), (SOFT, 1_000)], &large, 8);
    assert_eq!(call.sent(), ["100 INVITE > caller", "INVITE > desk", "INVITE > soft"]);
    assert_eq!(call.answer(DESK, 486, ""), ["ACK > desk"]);
    assert_eq!(call.answer(SOFT, 486, ""), ["ACK > soft", "486 INVITE > caller"]);
}

#[test]
fn only_the_winning_branchs_dialog_accepts_requests() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(DESK, 183, SDP);
    let early = call.expect_sent("183 INVITE > caller");
    call.answer(SOFT, 200, SDP);
    let ok = call.expect_sent("200 INVITE > caller");
    let request = |method: &str, cseq: u32, of: &Message| {
        format!(
            "{method} sip:x@192.0.2.1 SIP/2.0\r\nVia: SIP/2.0/UDP {CARRIER};branch=z9hG4bK{method}{cseq}\r\n\
             From: {}\r\nTo: {}\r\nCall-ID: {}\r\nCSeq: {cseq} {method}\r\nMax-Forwards: 70\r\n\
             Content-Length: 0\r\n\r\n",
            of.from().text(),
            of.to().text(),
            of.call_id()
        )
    };
    call.receive(CARRIER, request("ACK", 1, &ok));
    call.receive(CARRIER, request("INFO", 2, &early));
    assert_eq!(call.sent(), ["481 INFO > caller"]);
    call.receive(CARRIER, request("INFO", 3, &ok));
    assert_eq!(call.sent(), ["INFO > soft"]);
    call.receive(CARRIER, request("BYE", 4, &ok));
    assert_eq!(call.sent(), ["200 BYE > caller", "BYE > soft"]);
}

#[test]
fn parallel_branches_are_limited_by_max_branches() {
    let call = ForkedCall::with(&[(DESK, 1_000), (SOFT, 1_000), (CELL, 1_000)], "", 2);
    assert_eq!(call.sent(), ["100 INVITE > caller", "INVITE > desk", "INVITE > soft"]);
    let parallel: Vec<bool> = call.record().targets.iter().map(|target| target.parallel).collect();
    assert_eq!(parallel, [false, true, false]);
}

#[test]
fn devices_ring_sequentially_when_the_caller_requires_100rel() {
    let mut call = ForkedCall::with(&THREE, "Require: 100rel\r\n", 8);
    assert_eq!(call.sent(), ["100 INVITE > caller", "INVITE > desk"]);
    assert_eq!(call.answer(DESK, 404, ""), ["ACK > desk", "INVITE > soft"]);
}

#[test]
fn a_silent_device_times_out_while_the_others_keep_ringing() {
    let mut call = ForkedCall::to(&THREE);
    call.answer(SOFT, 180, "");
    call.pass(32_000);
    assert!(!call.record().is_pending(0));
    assert_eq!(call.take_over(), Vec::<String>::new(), "no device is invited again");
    assert_eq!(call.answer(SOFT, 200, SDP)[..2], ["200 INVITE > caller", "ACK > soft"]);
}

#[test]
fn the_next_flow_of_a_device_is_tried_only_if_the_first_did_not_reach_it() {
    for (status, next) in [(430, "INVITE"), (408, "INVITE"), (486, "486"), (480, "480")] {
        let mut world = ForkedCall::registered(&[(DESK, 1_000), (SOFT, 1_000)], 8);
        world.state.join_flows(&aor("bob"));
        let mut call = ForkedCall::start(world, "");
        assert_eq!(call.sent(), ["100 INVITE > caller", "INVITE > desk"], "one flow at a time");
        let mut sent = call.answer(DESK, status, "");
        sent.retain(|summary| !summary.starts_with("ACK"));
        assert_matches!(&sent[..], [only] if only.starts_with(next), "{status}: {sent:?}");
    }
}
