//! Call transfers with three phones: alice is the transferor, and bob and carol are at two
//! other PBXs of her tenant, which take REFER.

use std::net::SocketAddr;
use std::sync::Arc;

use holdline_model::{HangupBy, Transport};
use holdline_sip::message::{HeaderName, Message, Uri};

use super::driver::*;
use holdline_call::{Input, RegistrarOptions};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_routing::{Route, Routing, TrunkRole};
use holdline_sip::digest::NonceKey;

/// Creates a world that routes +1 to bob, +44 to carol and +7 to alice.
fn world() -> World {
    let mut world = World::new();
    world.engine.set_routing(routing_of_three());
    world
}

fn routing_of_three() -> Arc<Routing> {
    let route = |prefix: &str, trunk: &str| Route {
        prefix: prefix.to_owned(),
        trunks: vec![trunk.into()],
        ..Route::default()
    };
    let mut trunks = routing_over(Transport::Udp).trunks().to_vec();
    trunks.iter_mut().for_each(|trunk| trunk.role = TrunkRole::Customer);
    let routes = vec![route("+1", "carrier-a"), route("+44", "carrier-b"), route("+7", "pbx")];
    Arc::new(Routing::new(trunks, routes).unwrap())
}

/// Sets up a call from alice to `number` at target `at`. Returns the outgoing INVITE and the 200
/// sent to alice.
fn call(world: &mut World, id: &str, number: &str, at: u8) -> (Message, Message) {
    world.receive(caller(), invite_to(id, number, SDP));
    let invite = world.expect_sent(&format!("INVITE > target{at}")).message();
    world.receive(target(at), ok_of(at, &invite, &format!("tag{at}")));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.sent();
    (invite, ok)
}

/// Returns the 200 from the phone at target `at`.
fn ok_of(at: u8, invite: &Message, tag: &str) -> String {
    let ok = String::from_utf8(response_tagged(invite, 200, SDP, tag).to_vec()).unwrap();
    ok.replace(&target(0).to_string(), &target(at).to_string())
}

/// Returns a REFER from alice in the dialog that `ok` created.
fn refer(ok: &Message, refer_to: &str) -> String {
    let refer = request_from_caller("REFER", 2, ok, "");
    let fields = format!("\r\nContact: <sip:alice@192.0.2.10>\r\nRefer-To: {refer_to}\r\n");
    refer.replacen("\r\n", &fields, 1)
}

/// Returns the INVITE that a transferee sends for the Refer-To of `refer`.
fn referred(from: &str, refer: &Message) -> String {
    let value = values(refer, "Refer-To").remove(0);
    let uri = value.trim_start_matches('<').split('>').next().unwrap().to_owned();
    let parsed = Uri::parse(&uri).unwrap();
    let fields = parsed.headers.map_or(String::new(), |headers| {
        let text = headers.replacen('=', ": ", 1).replace("%3B", ";").replace("%3D", "=");
        format!("{}\r\n", text.replace("%40", "@"))
    });
    let (to, _) = uri.split_once('?').unwrap_or((&uri, ""));
    let sdp = SDP.len();
    format!(
        "INVITE {to} SIP/2.0\r\nVia: SIP/2.0/UDP {from};branch=z9hG4bKreferred\r\n\
         From: <sip:bob@{from}>;tag=referred\r\nTo: <{to}>\r\nCall-ID: referred\r\n\
         CSeq: 1 INVITE\r\nContact: <sip:bob@{from}>\r\nMax-Forwards: 70\r\n{fields}\
         Require: replaces\r\nContent-Type: application/sdp\r\nContent-Length: {sdp}\r\n\r\n{SDP}"
    )
}

/// Returns a Refer-To value whose Replaces identifies the dialog as alice sees it.
fn replaces(ok: &Message) -> String {
    let call_id = ok.call_id().replace('@', "%40");
    let theirs = ok.to().tag.unwrap();
    let ours = ok.from().tag.unwrap();
    format!("<sip:+44@192.0.2.1?Replaces={call_id}%3Bto-tag%3D{theirs}%3Bfrom-tag%3D{ours}>")
}

#[test]
fn an_attended_transfer_completes() {
    let mut world = world();
    let (with_bob, to_bob) = call(&mut world, "1", "+1", 0);
    let (with_carol, to_carol) = call(&mut world, "2", "+44", 1);
    world.receive(caller(), refer(&to_bob, &replaces(&to_carol)));
    let refer = world.expect_sent("REFER > target0").message();
    let seen = String::from_utf8_lossy(refer.bytes()).into_owned();
    for secret in ["from2", "call2", "tag1"] {
        assert!(!seen.contains(secret), "{secret} leaked to bob: {seen}");
    }
    world.receive(target(0), response_tagged(&refer, 202, "", "tag0"));
    assert_eq!(world.summaries(), ["202 REFER > caller"]);
    // The transfer needs only replicated state, so it survives a takeover.
    world.take_over();
    world.engine.set_routing(routing_of_three());
    world.pass(100);
    world.sent();
    world.receive(target(0), referred("198.51.100.1:5060", &refer));
    let invite = world.expect_sent("INVITE > target1").message();
    let carols =
        format!("{};to-tag=tag1;from-tag={}", with_carol.call_id(), with_carol.from().tag.unwrap());
    assert_eq!(values(&invite, "Replaces"), [carols]);
    assert_eq!(invite.request_uri(), Some("sip:bob@198.51.100.2:5060"), "carol's contact");
    assert_eq!(values(&invite, "Require"), ["replaces"]);
    world.receive(target(1), ok_of(1, &invite, "new"));
    assert_eq!(world.summaries(), ["200 INVITE > target0", "ACK > target1"]);
    // Carol ends the replaced call. Alice receives the BYE and ends her call with bob.
    let bye = request_from_callee("BYE", 7, &with_carol).replace("tag=callee", "tag=tag1");
    world.receive(target(1), bye);
    assert!(world.summaries().contains(&"BYE > caller".to_owned()));
    let _ = with_bob;
    world.receive(caller(), request_from_caller("BYE", 3, &to_bob, ""));
    assert!(world.summaries().contains(&"BYE > target0".to_owned()));
    let ended: Vec<HangupBy> = world.state.cdrs.iter().map(|cdr| cdr.hangup_by).collect();
    assert_eq!(ended, [HangupBy::Callee, HangupBy::Caller]);
    assert_eq!(world.engine.live_calls(), 1, "bob and carol remain connected");
}

#[test]
fn a_blind_transfer_is_a_new_call_from_the_transferee() {
    let mut world = world();
    let (_, to_bob) = call(&mut world, "1", "+1", 0);
    world.receive(caller(), refer(&to_bob, "<sip:+44@192.0.2.1>"));
    let refer = world.expect_sent("REFER > target0").message();
    assert_eq!(values(&refer, "Refer-To"), ["<sip:+44@192.0.2.1:5060>"]);
    world.receive(target(0), referred("198.51.100.1:5060", &refer));
    let invite = world.expect_sent("INVITE > target1").message();
    assert_eq!(values(&invite, "Replaces"), Vec::<String>::new());
}

#[test]
fn the_replaced_call_may_be_owned_by_another_node() {
    let mut world = world();
    let (_, to_bob) = call(&mut world, "1", "+1", 0);
    let (_, to_carol) = call(&mut world, "2", "+44", 1);
    let mut calls = world.state.calls.values();
    let record = calls.find(|record| record.admission.call_id == to_carol.call_id()).unwrap();
    let own = world
        .state
        .calls
        .values()
        .filter(|other| other.call != record.call)
        .map(Into::into)
        .collect();
    world.input(Input::Lost { slot: SLOT });
    world.input(Input::Gained {
        slot: SLOT,
        epoch: world.epoch,
        reason: holdline_model::TransferReason::Failure,
        calls: own,
    });
    let directory = world.state.directory(IDENTIFIER_KEY);
    let options = RegistrarOptions::default();
    let key = NonceKey::new(NONCE_KEY);
    extend(&mut world.engine, |engine| engine.with_registrar(options, key, directory));
    world.receive(caller(), refer(&to_bob, &replaces(&to_carol)));
    let refer = world.expect_sent("REFER > target0").message();
    world.receive(target(0), referred("198.51.100.1:5060", &refer));
    let invite = world.expect_sent("INVITE > target1").message();
    assert!(values(&invite, "Replaces")[0].contains("to-tag=tag1"));
}

#[test]
fn the_transfer_target_may_be_the_caller_of_the_replaced_call() {
    let mut world = world();
    // Bob calls alice. Carol then replaces alice, using the dialog identifiers that alice knows.
    let invite = invite_to("1", "+7", SDP).replace("192.0.2.10", "198.51.100.1");
    world.receive(target(0), invite);
    let at_alice = world.expect_sent("INVITE > caller").message();
    let ok = String::from_utf8(response_tagged(&at_alice, 200, SDP, "alices").to_vec()).unwrap();
    world.receive(caller(), ok.replace(&target(0).to_string(), &caller().to_string()));
    let ok = world.expect_sent("200 INVITE > target0").message();
    world.receive(
        target(0),
        request_from_caller("ACK", 1, &ok, "").replace("192.0.2.10", "198.51.100.1"),
    );
    let name =
        format!("{};to-tag={};from-tag=alices", at_alice.call_id(), at_alice.from().tag.unwrap());
    let invite =
        invite_to("2", "+9", SDP).replace("X-Custom", &format!("Replaces: {name}\r\nX-Custom"));
    world.receive(target(1), invite.replace("192.0.2.10", "198.51.100.2"));
    let replacing = world.expect_sent("INVITE > target0").message();
    assert_eq!(
        values(&replacing, "Replaces"),
        [format!("call1@198.51.100.1;to-tag=from1;from-tag={}", ok.to().tag.unwrap())]
    );
    let admitted = |call| {
        let mut all = world.state.calls.values().map(|record| &record.admission);
        all.find(|admission| admission.call_id.starts_with(call)).unwrap()
    };
    assert_eq!(
        admitted("call2").to,
        admitted("call1").from,
        "the CDR names the party actually reached"
    );
}

#[test]
fn replaces_with_an_unknown_dialog_or_wrong_tags_gets_481() {
    let mut world = world();
    let (_, ok) = call(&mut world, "1", "+1", 0);
    let ours = ok.to().tag.unwrap();
    for name in [
        "x;to-tag=1;from-tag=2".to_owned(),
        "nonsense".to_owned(),
        format!("call1@192.0.2.10;to-tag={ours};from-tag=guessed"),
        format!("guessed;to-tag={ours};from-tag=from1"),
        format!("call1@192.0.2.10;to-tag={ours};from-tag=from1;early-only"),
    ] {
        let invite = invite_to("2", "+44", SDP)
            .replace("X-Custom", &format!("Replaces: {name}\r\nX-Custom"));
        world.receive(caller(), invite);
        assert_eq!(world.summaries(), ["481 INVITE > caller"], "{name}");
    }
}

#[test]
fn target_dialog_is_translated_to_the_callees_identifiers() {
    let mut world = world();
    let (at_carol, ok) = call(&mut world, "1", "+44", 1);
    let ours = ok.to().tag.unwrap();
    let theirs = ok.from().tag.unwrap();
    let name = format!("call1@192.0.2.10;local-tag={ours};remote-tag={theirs}");
    let field = format!("Target-Dialog: {name}\r\nX-Custom");
    world.receive(caller(), invite_to("2", "+44", SDP).replace("X-Custom", &field));
    let invite = world.expect_sent("INVITE > target1").message();
    let carols = format!(
        "{};local-tag=tag1;remote-tag={}",
        at_carol.call_id(),
        at_carol.from().tag.unwrap()
    );
    assert_eq!(values(&invite, "Target-Dialog"), [carols]);
    world.receive(
        caller(),
        invite_to("3", "+44", SDP)
            .replace("X-Custom", "Target-Dialog: x;local-tag=1;remote-tag=2\r\nX-Custom"),
    );
    let invite = world.expect_sent("INVITE > target1").message();
    assert_eq!(values(&invite, "Target-Dialog"), Vec::<String>::new());
    assert_eq!(invite.header(HeaderName::Replaces), None);
}

#[test]
fn only_a_party_its_tenant_or_a_transferee_can_replace_a_dialog() {
    let mut world = world();
    let mut trunks = routing_of_three().trunks().to_vec();
    trunks[2].tenant = "other".into();
    let routing = Arc::new(Routing::new(trunks, routes()).unwrap());
    world.engine.set_routing(Arc::clone(&routing));
    let (to_bob, ok) = call(&mut world, "1", "+1", 0);
    let alices = format!("call1@192.0.2.10;to-tag={};from-tag=from1", ok.to().tag.unwrap());
    let bobs = format!("{};to-tag={};from-tag=tag0", to_bob.call_id(), to_bob.from().tag.unwrap());
    let mut id = 1;
    let mut taken = |world: &mut World, from: SocketAddr, name: &str| {
        id += 1;
        let field = format!("Replaces: {name}\r\nX-Custom");
        let invite = invite_to(&id.to_string(), "+1", SDP);
        let invite = invite.replace("192.0.2.10", &from.ip().to_string());
        world.receive(from, invite.replace("X-Custom", &field));
        !world.summaries().iter().any(|sent| sent.starts_with("481"))
    };
    // The other tenant's carrier knows both dialogs' identifiers, but was never given the one
    // issued for a transfer.
    let alices_call = world.call();
    let made_up =
        format!("{};to-tag=0;from-tag=0", holdline_model::CallIdentifier::handed_over(alices_call));
    for name in [&alices, &bobs, &made_up] {
        assert!(!taken(&mut world, target(1), name), "{name}");
    }
    assert!(taken(&mut world, caller(), &alices), "the party itself");
    assert!(taken(&mut world, caller(), &bobs), "the party's tenant");
    assert!(taken(&mut world, target(0), &alices), "another trunk of the tenant");
    let mut trunks = routing.trunks().to_vec();
    trunks[1].tenant = "carriers".into();
    world.engine.set_routing(Arc::new(Routing::new(trunks, routes()).unwrap()));
    assert!(!taken(&mut world, caller(), &bobs), "the dialog of another tenant's trunk");
}
