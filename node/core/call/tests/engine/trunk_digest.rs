//! Digest authentication to and from trunks.

use std::sync::Arc;

use holdline_model::{Ha1, Transport};
use holdline_sip::digest::{Challenge, ClientCredentials, Credentials, ha1};
use holdline_sip::message::{HeaderName, Message};

use super::driver::*;
use holdline_call::{Event, Unconfirmed};
use holdline_routing::{
    PeerSecret, Routing, Trunk, TrunkAuth, TrunkCredentials, TrunkPolicy, TrunkSecret,
};

pub(super) const MD5: &str =
    r#"Digest realm="carrier", nonce="n1", algorithm=MD5, qop="auth", opaque="o""#;
const SHA: &str = r#"Digest realm="carrier", nonce="n1", algorithm=SHA-256, qop="auth""#;

/// Returns routing with our credentials for both carriers.
fn with_credentials(secret: &TrunkSecret) -> Arc<Routing> {
    with_policies(|name| {
        let credentials = TrunkCredentials::new("us", secret.clone());
        let credentials = (name != "pbx").then_some(credentials);
        TrunkPolicy { credentials, ..TrunkPolicy::default() }
    })
}

fn with_policies(policy: impl Fn(&str) -> TrunkPolicy) -> Arc<Routing> {
    let plain = routing_over(Transport::Udp);
    let trunks = plain.trunks().iter().cloned().map(|trunk| {
        let policy = policy(&trunk.name);
        Trunk { policy, ..trunk }
    });
    Arc::new(Routing::new(trunks.collect(), routes()).unwrap())
}

fn password() -> TrunkSecret {
    TrunkSecret::Password("secret".to_owned())
}

pub(super) fn challenge(request: &Message, status: u16, values: &[&str]) -> String {
    let text = String::from_utf8(response(request, status, "").to_vec()).unwrap();
    let name = if status == 407 { "Proxy-Authenticate" } else { "WWW-Authenticate" };
    let fields: String = values.iter().map(|value| format!("\r\n{name}: {value}")).collect();
    text.replacen("\r\n", &format!("{fields}\r\n"), 1)
}

fn valid_credentials(request: &Message, name: HeaderName, ha1: &Ha1) -> Credentials {
    let value = request.header(name).unwrap_or_else(|| panic!("no credentials"));
    let credentials = Credentials::parse(value).unwrap();
    let uri = request.request_uri().unwrap();
    assert!(credentials.verify(ha1, request.method().as_str(), uri), "the credentials are valid");
    credentials
}

fn ours() -> Ha1 {
    ha1("us", "carrier", "secret")
}

fn world() -> World {
    let mut world = World::new();
    world.engine.set_routing(with_credentials(&password()));
    world
}

#[test]
fn an_invite_is_retried_with_credentials_after_the_commit_and_identically_after_takeover() {
    let mut world = world();
    let first = world.inviting();
    world.decide = Decide::Withhold;
    world.receive(target(0), challenge(&first, 401, &[MD5, SHA]));
    assert_eq!(world.summaries(), Vec::<String>::new());
    world.commit_held();
    let sent = world.sent();
    assert_eq!([sent[0].summary(), sent[1].summary()], ["ACK > target0", "INVITE > target0"]);
    let second = sent[1].message();
    assert_eq!((second.cseq().number, second.call_id()), (2, first.call_id()));
    let credentials = valid_credentials(&second, HeaderName::Authorization, &ours());
    assert_eq!((credentials.nc, credentials.algorithm.as_str()), (1, "SHA-256"));
    world.take_over();
    world.pass(5);
    assert_eq!(world.sent(), [sent[1].clone()], "the new owner needs only the record");
    world.engine.set_routing(with_credentials(&password()));
    world.receive(target(0), response(&second, 200, SDP));
    let sent = world.sent();
    assert_eq!(sent[1].summary(), "ACK > target0");
    assert_eq!(values(&sent[1].message(), "Authorization"), values(&second, "Authorization"));
}

#[test]
fn a_407_is_retried_with_proxy_authorization() {
    let mut world = world();
    let first = world.inviting();
    world.receive(target(0), challenge(&first, 407, &[MD5]));
    let second = world.expect_sent("INVITE > target0").message();
    let credentials = valid_credentials(&second, HeaderName::ProxyAuthorization, &ours());
    assert_eq!(credentials.algorithm.as_str(), "MD5");
    assert_eq!(values(&second, "Authorization"), Vec::<String>::new());
}

#[test]
fn rejected_credentials_cause_failover_to_the_next_trunk() {
    let mut world = world();
    world.receive(caller(), invite_to("1", "+49", SDP));
    let first = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), challenge(&first, 401, &[MD5]));
    let second = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), challenge(&second, 401, &[MD5]));
    assert_eq!(world.summaries(), ["ACK > target0", "INVITE > target1"]);
}

#[test]
fn a_stale_nonce_is_retried_a_limited_number_of_times() {
    let mut world = world();
    let mut last = world.inviting();
    for number in 1..=3 {
        let stale = MD5.replace("n1", &format!("n{number}"));
        let stale = if number == 1 { stale } else { stale + ", stale=true" };
        world.receive(target(0), challenge(&last, 401, &[&stale]));
        last = world.expect_sent("INVITE > target0").message();
        let credentials = valid_credentials(&last, HeaderName::Authorization, &ours());
        assert_eq!(credentials.nonce, format!("n{number}"));
        assert_eq!(values(&last, "Authorization").len(), 1);
    }
    world.receive(target(0), challenge(&last, 401, &[&(MD5.replace("n1", "n9") + ", stale=true")]));
    assert_eq!(world.summaries(), ["ACK > target0", "500 INVITE > caller"]);
    assert_eq!(&*world.cdr().cause.text, "the trunk rejected our credentials");
}

#[test]
fn a_challenge_is_not_relayed_to_the_caller_when_the_trunk_has_no_credentials() {
    let mut world = World::new();
    let first = world.inviting();
    world.receive(target(0), challenge(&first, 401, &[MD5]));
    let sent = world.sent();
    assert_eq!(sent[1].summary(), "500 INVITE > caller");
    assert_eq!(values(&sent[1].message(), "WWW-Authenticate"), Vec::<String>::new());
}

#[test]
fn an_ha1_secret_is_used_only_for_its_own_algorithm() {
    let mut world = World::new();
    let secret = TrunkSecret::Ha1 { md5: Some(ours().md5), sha256: None };
    world.engine.set_routing(with_credentials(&secret));
    let first = world.inviting();
    world.receive(target(0), challenge(&first, 401, &[SHA, MD5]));
    let second = world.expect_sent("INVITE > target0").message();
    let credentials = valid_credentials(&second, HeaderName::Authorization, &ours());
    assert_eq!(credentials.algorithm.as_str(), "MD5");
}

/// Without credentials the trunk would reject the BYE and keep an orphaned call.
#[test]
fn bye_and_ack_to_an_extra_fork_carry_credentials() {
    let mut world = world();
    let first = world.inviting();
    world.receive(target(0), challenge(&first, 407, &[MD5]));
    let second = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&second, 200, SDP));
    world.sent();
    let other = response_tagged(&second, 200, SDP, "other");
    world.receive(target(0), other);
    let bye = world.expect_sent("BYE > target0").message();
    assert_eq!(valid_credentials(&bye, HeaderName::ProxyAuthorization, &ours()).nc, 2);
    world.receive(target(0), response(&bye, 200, ""));
    let ack = world.expect_sent("ACK > target0").message();
    let name = "Proxy-Authorization";
    assert_eq!(values(&ack, name), values(&second, name));
}

#[test]
fn a_rejected_bye_is_reported_once() {
    for (status, is_reported) in
        [(200, false), (481, false), (408, false), (403, true), (500, true)]
    {
        let mut world = World::new();
        let (_, ok) = world.up();
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        let bye = world.expect_sent("BYE > target0").message();
        world.receive(target(0), response(&bye, status, ""));
        let bye = if is_reported { world.expect_sent("BYE > target0").message() } else { bye };
        world.receive(target(0), response(&bye, status, ""));
        world.receive(target(0), response(&bye, status, ""));
        let what = Unconfirmed::Bye;
        let reports = world.events.iter().filter(
            |event| matches!(event, Event::GaveUp { what: reported, .. } if *reported == what),
        );
        assert_eq!(reports.count(), usize::from(is_reported), "{status}");
    }
}

/// Sets up a confirmed call through a trunk that sent a challenge. Returns the authenticated INVITE
/// and the 200 sent to the caller.
fn up() -> (World, Message, Message) {
    let mut world = world();
    let first = world.inviting();
    world.receive(target(0), challenge(&first, 401, &[MD5]));
    let second = world.expect_sent("INVITE > target0").message();
    world.receive(target(0), response(&second, 200, SDP));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    (world, second, ok)
}

#[test]
fn in_dialog_requests_carry_credentials_with_increasing_nonce_counts() {
    let (mut world, invite, ok) = up();
    world.receive(caller(), request_from_caller("INFO", 2, &ok, ""));
    let info = world.expect_sent("INFO > target0").message();
    let first = valid_credentials(&info, HeaderName::Authorization, &ours());
    world.receive(caller(), request_from_caller("BYE", 3, &ok, ""));
    let bye = world.expect_sent("BYE > target0").message();
    let second = valid_credentials(&bye, HeaderName::Authorization, &ours());
    assert_eq!((first.nc, second.nc), (2, 3));
    assert_eq!((info.cseq().number, bye.cseq().number), (3, 4));
    assert_eq!(invite.cseq().number, 2);
}

#[test]
fn a_challenged_bye_is_retried_even_after_takeover() {
    let (mut world, _, ok) = up();
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    let bye = world.expect_sent("BYE > target0").message();
    let stale = MD5.replace("n1", "n2");
    world.receive(target(0), challenge(&bye, 401, &[&stale]));
    let again = world.expect_sent("BYE > target0");
    let credentials = valid_credentials(&again.message(), HeaderName::Authorization, &ours());
    assert_eq!((&*credentials.nonce, credentials.nc), ("n2", 1));
    assert_eq!(again.message().cseq().number, bye.cseq().number + 1);
    world.receive(target(0), challenge(&bye, 401, &[&stale]));
    assert_eq!(world.summaries(), Vec::<String>::new(), "a retransmitted challenge is ignored");
    world.take_over();
    world.engine.set_routing(with_credentials(&password()));
    world.pass(5);
    world.sent();
    world.receive(target(0), challenge(&bye, 401, &[&stale]));
    assert_eq!(world.expect_sent("BYE > target0"), again);
    world.receive(target(0), response(&again.message(), 200, ""));
    world.pass(5_000);
    assert_eq!(world.summaries(), Vec::<String>::new());
}

/// Takes the sent messages and returns the first with this summary.
fn found(world: &mut World, summary: &str) -> Message {
    let sent = world.sent();
    let found = sent.iter().find(|sent| sent.summary() == summary);
    found.unwrap_or_else(|| panic!("{summary}: {sent:?}")).message()
}

fn nonce(number: u32) -> String {
    MD5.replace("n1", &format!("n{number}")) + ", stale=true"
}

#[test]
fn a_challenged_in_dialog_request_is_retried_with_the_next_cseq() {
    for method in ["INVITE", "UPDATE", "INFO", "MESSAGE"] {
        let (mut world, invite, ok) = up();
        let mut number = 2;
        for status in [401, 407] {
            world.receive(caller(), request_from_caller(method, number, &ok, SDP));
            let to_target = format!("{method} > target0");
            let mut last = found(&mut world, &to_target);
            for stale in 1..=2 {
                world.decide = Decide::Withhold;
                let challenged = challenge(&last, status, &[&nonce(10 * number + stale)]);
                world.receive(target(0), challenged.clone());
                assert_eq!(
                    world.summaries(),
                    Vec::<String>::new(),
                    "nothing is sent before the commit"
                );
                world.commit_held();
                world.decide = Decide::Commit;
                let sent = world.sent();
                let acks = sent.iter().filter(|sent| sent.summary() == "ACK > target0");
                let acks: Vec<Message> = acks.map(Sent::message).collect();
                assert_eq!(acks.len(), usize::from(method == "INVITE"));
                assert!(acks.iter().all(|ack| ack.top_via().branch == last.top_via().branch));
                assert!(acks.iter().all(|ack| ack.cseq().number == last.cseq().number));
                let again = sent.iter().find(|sent| sent.summary() == to_target).unwrap().message();
                let field = match status {
                    401 => HeaderName::Authorization,
                    _ => HeaderName::ProxyAuthorization,
                };
                let proof = valid_credentials(&again, field, &ours());
                assert_eq!(proof.nonce, format!("n{}", 10 * number + stale));
                assert!(again.cseq().number > last.cseq().number);
                assert_ne!(again.top_via().branch, last.top_via().branch);
                assert_eq!(again.body(), last.body());
                // A retransmitted challenge changes nothing, but gets its ACK again.
                world.receive(target(0), challenged);
                let expected = if method == "INVITE" { vec!["ACK > target0"] } else { vec![] };
                let mut sent = world.summaries();
                sent.retain(|sent| sent != "100 INVITE > caller");
                assert_eq!(sent, expected);
                last = again;
            }
            world.receive(target(0), response(&last, 200, SDP));
            let sent = world.sent();
            assert_eq!(sent[0].summary(), format!("200 {method} > caller"));
            if method == "INVITE" {
                assert_eq!(sent[1].summary(), "ACK > target0");
                assert_eq!(sent[1].message().cseq().number, last.cseq().number);
                world.receive(caller(), request_from_caller("ACK", number, &ok, ""));
            }
            number += 1;
        }
        // Requests from the callee and the BYE still work.
        world.receive(target(0), request_from_callee("INFO", 1, &invite));
        let info = found(&mut world, "INFO > caller");
        world.receive(caller(), response(&info, 200, ""));
        world.receive(caller(), request_from_caller("BYE", number, &ok, ""));
        let bye = found(&mut world, "BYE > target0");
        assert!(bye.cseq().number > number + 3);
    }
}

#[test]
fn rejected_credentials_on_an_in_dialog_request_give_500_and_the_call_continues() {
    for method in ["INVITE", "UPDATE"] {
        let (mut world, _, ok) = up();
        world.receive(caller(), request_from_caller(method, 2, &ok, SDP));
        let first = found(&mut world, &format!("{method} > target0"));
        world.receive(target(0), challenge(&first, 401, &[&nonce(2)]));
        let second = found(&mut world, &format!("{method} > target0"));
        world.receive(target(0), challenge(&second, 401, &[&MD5.replace("n1", "n3")]));
        assert_eq!(world.summaries()[0], format!("500 {method} > caller"));
        assert_eq!(world.engine.live_calls(), 1);
    }
}

#[test]
fn a_new_owner_continues_a_challenged_reinvite() {
    let (mut world, _, ok) = up();
    let hold = request_from_caller("INVITE", 2, &ok, SDP);
    world.receive(caller(), hold.clone());
    let first = found(&mut world, "INVITE > target0");
    world.receive(target(0), challenge(&first, 401, &[&nonce(2)]));
    let second = found(&mut world, "INVITE > target0");
    world.take_over_with(with_credentials(&password()));
    world.receive(caller(), hold);
    world.pass(5);
    let third = found(&mut world, "INVITE > target0");
    let transaction = |of: &Message| (of.cseq().number, of.top_via().branch.unwrap().to_owned());
    assert_eq!(transaction(&third), transaction(&second), "the trunk sees the same transaction");
    world.receive(target(0), response(&second, 200, SDP));
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
}

fn peer(by_source: bool) -> World {
    let mut world = World::new();
    world.engine.set_routing(with_policies(|name| {
        let secret = PeerSecret::new("pbx", "holdline", "theirs");
        let by_digest = (name == "pbx").then_some(secret);
        let by_source = by_source || name != "pbx";
        TrunkPolicy {
            proof: TrunkAuth { by_source, by_certificate: None, by_digest },
            ..TrunkPolicy::default()
        }
    }));
    world
}

/// Returns an INVITE with credentials for `challenge`.
fn answered(id: &str, challenge: &Message, password: &str, nc: u32) -> String {
    let challenge = Challenge::best(challenge.header_values(HeaderName::ProxyAuthenticate));
    let challenge = challenge.expect("a challenge");
    let invite = invite(id);
    let uri = invite.split(' ').nth(1).unwrap();
    let ha1 = ha1("pbx", &challenge.realm, password);
    let answer =
        ClientCredentials { username: "pbx", ha1: &ha1, method: "INVITE", uri, nc, cnonce: "c" };
    let field = format!("\r\nProxy-Authorization: {}\r\n", answer.to(&challenge));
    invite.replacen("\r\n", &field, 1)
}

#[test]
fn a_trunk_can_be_authenticated_by_both_source_address_and_password() {
    let mut world = peer(true);
    world.receive(caller(), invite("1"));
    let challenged = world.expect_sent("407 INVITE > caller").message();
    assert_eq!((world.proposed, world.engine.live_calls()), (0, 0), "no state is created");
    world.receive(caller(), answered("2", &challenged, "wrong", 1));
    world.expect_sent("407 INVITE > caller");
    world.receive(target(7), answered("3", &challenged, "theirs", 1));
    assert_eq!(world.sent()[0].message().status(), Some(403), "wrong source address");
    world.receive(caller(), answered("4", &challenged, "theirs", 1));
    let invite = world.expect_sent("INVITE > target0").message();
    assert_eq!(values(&invite, "Proxy-Authorization"), Vec::<String>::new());
    assert_eq!(&*world.record().admission.trunk, "pbx");
    // Reusing the nonce count for another call gets a new challenge.
    world.receive(caller(), answered("5", &challenged, "theirs", 1));
    let again = world.expect_sent("407 INVITE > caller").message();
    assert!(values(&again, "Proxy-Authenticate")[0].contains("stale=true"));
    world.receive(caller(), answered("6", &again, "theirs", 1));
    world.expect_sent("INVITE > target0");
    let counted = super::rejected_calls(&world.events);
    assert_eq!(counted, ["pbx wrong_password 407"], "challenges and unknown sources do not count");
}

#[test]
fn a_trunk_can_be_authenticated_by_password_alone_from_any_address() {
    let mut world = peer(false);
    world.receive(target(7), invite("1"));
    let sent = world.sent();
    let challenged = sent[0].message();
    assert_eq!(challenged.status(), Some(407));
    world.receive(target(7), answered("2", &challenged, "theirs", 1));
    world.expect_sent("INVITE > target0");
    assert_eq!(&*world.record().admission.trunk, "pbx");
}
