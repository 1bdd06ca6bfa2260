//! STIR/SHAKEN signing and verification. The keys are a fake: `node/platform/stir` tests the real ones, and the
//! interoperability cases test both together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use holdline_call::{Input, Output, Query, RegistrarOptions};
use holdline_kit::consensus::IDENTIFIER_KEY;
use holdline_model::{
    Attestation, Cause, EndReason, Listener, Millis, StirResult, Transport, Trust,
};
use holdline_routing::{
    Conditions, DiversionPolicy, Listeners, NumberEdit, NumberRule, RedirectPolicy, Route, Routing,
    Signed, StirKeys, Trunk, VerifyPolicy, VerifyTimes,
};
use holdline_sip::digest::NonceKey;
use holdline_sip::message::Message;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::driver::*;
use super::redirects::moved;
use super::registrar_world as users;

const URL: &str = "https://certs.example/a.pem";
const ORIG: &str = "12025550100";
const DEST: &str = "12025550101";
const NOW_S: u64 = START.0 / 1_000;
const NOW_DATE: &str = "Thu, 01 Jan 1970 00:16:40 GMT";
const CALLERS_DATE: &str = "Thu, 01 Jan 1970 00:16:38 GMT";

/// Each signature differs, as with ECDSA. A received one is valid if it is `good`.
#[derive(Debug, Default)]
pub(super) struct Keys {
    signatures: AtomicU8,
    fetched: Mutex<BTreeMap<String, Result<(), Cause>>>,
}

impl StirKeys for Keys {
    fn certificate_url(&self, _: Millis) -> Option<&str> {
        Some("https://certs.example/ours.pem")
    }

    fn sign(&self, _: &[u8]) -> Option<Vec<u8>> {
        Some(vec![self.signatures.fetch_add(1, Ordering::Relaxed); 64])
    }

    fn verify_times(&self) -> Option<VerifyTimes> {
        Some(VerifyTimes {
            max_age: Duration::from_secs(60),
            fetch_timeout: Duration::from_secs(2),
        })
    }

    fn verify(&self, _: Millis, signed: &Signed<'_>) -> Option<Result<(), Cause>> {
        let invalid = Cause {
            reason: EndReason::NotVerified,
            status: 438,
            text: "the signature is invalid".into(),
        };
        let certificate = self.fetched.lock().get(signed.url)?.clone();
        Some(certificate.and((signed.signature == b"good").ok_or(invalid)))
    }
}

/// Returns a world in which [`URL`] is cached. `change` gets the caller's trunk and both carriers.
fn world(change: impl FnOnce(&mut Vec<Trunk>, &mut Vec<Route>)) -> (World, Arc<Keys>) {
    let mut trunks = routing().trunks().to_vec();
    let mut routes = routes();
    routes[0].trunks.push("carrier-b".into());
    routes.push(Route { prefix: "911".into(), emergency: true, ..routes[0].clone() });
    change(&mut trunks, &mut routes);
    let routing = Arc::new(Routing::new(trunks, routes).unwrap().with_version(1));
    let keys = Arc::new(Keys::default());
    keys.fetched.lock().insert(URL.into(), Ok(()));
    let shared = Arc::clone(&keys);
    let world = World::of(move |state, _| {
        let options = RegistrarOptions::default();
        let key = NonceKey::new(NONCE_KEY);
        let mut engine =
            holdline_call::CallEngine::new(Default::default(), routing.clone(), [7; 32])
                .with_registrar(options, key, state.directory(IDENTIFIER_KEY));
        engine.set_stir(shared.clone());
        engine
    });
    (world, keys)
}

fn signing(change: impl FnOnce(&mut Vec<Trunk>)) -> (World, Arc<Keys>) {
    let (world, keys) = world(|trunks, _| {
        trunks[1..].iter_mut().for_each(|trunk| trunk.policy.stir.sign = true);
        change(trunks);
    });
    world.state.put_numbers(&format!("+{ORIG},acme,trunk:pbx\n+12025550177,other,trunk:x"));
    (world, keys)
}

fn verifying(policy: VerifyPolicy) -> (World, Arc<Keys>) {
    world(|trunks, _| trunks[0].policy.stir.verify = policy)
}

pub(super) fn call(id: &str, from: &str, to: &str, fields: &str) -> String {
    invite_to(id, to, SDP)
        .replace("From: \"Alice\" <sip:alice@", &format!("From: <sip:{from}@"))
        .replace("X-Custom:", &format!("{fields}X-Custom:"))
}

fn signed_call(id: &str, fields: &str) -> String {
    call(id, &format!("+{ORIG}"), &format!("+{DEST}"), fields)
}

/// Returns an Identity header line for a valid PASSporT, after `change` has edited its header and claims.
fn identity(change: impl FnOnce(&mut Value, &mut Value)) -> String {
    let mut header = json!({ "alg": "ES256", "ppt": "shaken", "typ": "passport", "x5u": URL });
    let mut claims = json!({
        "attest": "A", "dest": { "tn": [DEST] }, "iat": NOW_S, "orig": { "tn": ORIG }, "origid": "o1"
    });
    change(&mut header, &mut claims);
    let info = header["x5u"].as_str().unwrap().to_owned();
    let [header, claims] = [header, claims].map(|part| BASE64.encode(part.to_string()));
    format!("Identity: {header}.{claims}.{};info=<{info}>\r\n", BASE64.encode("good"))
}

fn valid() -> String {
    identity(|_, _| {})
}

fn diverted(from: &str, to: &str) -> String {
    identity(|header, claims| {
        header["ppt"] = json!("div");
        claims["div"] = json!({ "tn": from });
        claims["dest"] = json!({ "tn": [to] });
    })
}

fn decoded(identity: &str, part: usize) -> String {
    String::from_utf8(BASE64.decode(identity.split('.').nth(part).unwrap()).unwrap()).unwrap()
}

/// Returns the claims of each PASSporT in an INVITE.
pub(super) fn claims(invite: &Message) -> Vec<Value> {
    let all = values(invite, "Identity");
    all.iter().map(|identity| serde_json::from_str(&decoded(identity, 1)).unwrap()).collect()
}

fn forwarded(world: &mut World, invite: String) -> Message {
    world.receive(caller(), invite);
    world.expect_sent("INVITE > target0").message()
}

/// Returns the final status for the caller, or 0 if the call is sent on.
fn status(world: &mut World, invite: String) -> u16 {
    world.receive(caller(), invite);
    world.sent().last().unwrap().message().status().unwrap_or(0)
}

fn verstat(invite: &Message, name: &str) -> Vec<String> {
    let text = values(invite, name).join(",");
    text.split("verstat=")
        .skip(1)
        .map(|part| part.split(['@', '>']).next().unwrap().into())
        .collect()
}

fn fetches(world: &mut World) -> Vec<Input> {
    let finished = |output| match output {
        Output::Query { call, query: query @ Query::Certificate(_) } => {
            Input::Queried { call, query }
        }
        other => panic!("{other:?}"),
    };
    std::mem::take(&mut world.requests).into_iter().map(finished).collect()
}

#[test]
fn the_passport_is_in_canonical_form() {
    let (mut world, _) = signing(|_| {});
    let invite = forwarded(&mut world, signed_call("1", ""));
    let [identity] = &values(&invite, "Identity")[..] else { panic!("{invite:?}") };
    let header =
        r#"{"alg":"ES256","ppt":"shaken","typ":"passport","x5u":"https://certs.example/ours.pem"}"#;
    assert_eq!(decoded(identity, 0), header);
    let origid = world.call().origid();
    let claims = format!(
        r#"{{"attest":"A","dest":{{"tn":["{DEST}"]}},"iat":{NOW_S},"orig":{{"tn":"{ORIG}"}},"origid":"{origid}"}}"#
    );
    assert_eq!(decoded(identity, 1), claims);
    assert!(identity.ends_with(";info=<https://certs.example/ours.pem>;alg=ES256;ppt=shaken"));
    assert_eq!(world.record().terms().unwrap().decision.attestation, Some(Attestation::A));
}

#[test]
fn the_attestation_follows_from_ownership_and_the_inbound_trunk() {
    let attest = |from: &str, change: fn(&mut Trunk)| {
        let (mut world, _) = signing(|trunks| change(&mut trunks[0]));
        let invite = forwarded(&mut world, call("1", from, "+12025550101", ""));
        claims(&invite).first().map(|claims| claims["attest"].as_str().unwrap().to_owned())
    };
    assert_eq!(attest("+12025550177", |_| {}).unwrap(), "B", "another tenant's number");
    assert_eq!(attest("+12025550188", |_| {}).unwrap(), "B");
    let own = "+12025550100";
    assert_eq!(
        attest(own, |trunk| trunk.policy.stir.attestation = Some(Attestation::B)).unwrap(),
        "B"
    );
    assert_eq!(attest(own, |trunk| trunk.policy.stir.sign = true).unwrap(), "C", "from a carrier");
    assert_eq!(attest("anonymous", |_| {}), None);
}

#[test]
fn the_numbers_are_signed_as_they_leave_but_in_canonical_form() {
    let rule = |strip, prepend: &str| NumberRule {
        prefix: String::new(),
        edit: NumberEdit::Splice { strip, prepend: prepend.into() },
    };
    let (mut world, _) = signing(|trunks| {
        trunks[1].policy.outbound.callee = vec![rule(1, "77#")];
        trunks[1].policy.outbound.caller = vec![rule(2, "")];
        trunks[2].policy.outbound.caller = vec![rule(9, "+12025550999")];
    });
    let first = forwarded(&mut world, signed_call("1", ""));
    assert!(first.from().uri.starts_with("sip:2025550100@"));
    let signed = &claims(&first)[0];
    assert_eq!((&signed["orig"]["tn"], &signed["dest"]["tn"][0]), (&json!(ORIG), &json!(DEST)));
    world.receive(target(0), response(&first, 503, ""));
    let signed = &claims(&world.expect_sent("INVITE > target1").message())[0];
    assert_eq!((&signed["orig"]["tn"], &signed["attest"]), (&json!("12025550999100"), &json!("B")));
}

#[test]
fn one_signature_serves_all_targets_and_a_successor() {
    let (mut world, keys) = signing(|_| {});
    world.decide = Decide::Withhold;
    world.receive(caller(), signed_call("1", ""));
    assert!(world.sent().is_empty(), "nothing leaves before the commit");
    world.commit_held();
    let first = world.expect_sent("INVITE > target0");
    world.take_over();
    world.pass(5);
    assert_eq!(world.expect_sent("INVITE > target0"), first);
    world.receive(target(0), response(&first.message(), 503, ""));
    let second = world.expect_sent("INVITE > target1").message();
    assert_eq!(values(&second, "Identity"), values(&first.message(), "Identity"));
    assert_eq!(keys.signatures.load(Ordering::Relaxed), 1);
}

#[test]
fn a_signed_invite_has_one_date_which_matches_the_signature() {
    let dated = format!("Date: {CALLERS_DATE}\r\n");
    let theirs = identity(|_, claims| claims["iat"] = json!(NOW_S - 10));
    for (is_signing, fields, expected) in [
        (true, String::new(), vec![NOW_DATE]),
        (true, dated.clone(), vec![NOW_DATE]),
        (false, format!("{theirs}{dated}"), vec![CALLERS_DATE]),
        (false, theirs, vec!["Thu, 01 Jan 1970 00:16:30 GMT"]),
        (false, identity(|_, claims| claims["iat"] = json!(u64::MAX)), Vec::new()),
        (false, String::new(), Vec::new()),
    ] {
        let (mut world, _) = signing(|trunks| trunks[1].policy.stir.sign = is_signing);
        let invite = forwarded(&mut world, signed_call("1", &fields));
        assert_eq!(values(&invite, "Date"), expected, "{fields}");
    }
}

/// Lets the first target ring for 20 s and then fail.
fn fail_late(world: &mut World, first: &Message) {
    world.receive(target(0), response(first, 180, ""));
    world.pass(20_000);
    world.sent();
    world.receive(target(0), response(first, 503, ""));
}

#[test]
fn a_late_failover_is_signed_again_and_a_successor_repeats_that() {
    let (mut world, keys) = signing(|_| {});
    let first = forwarded(&mut world, signed_call("1", ""));
    fail_late(&mut world, &first);
    let second = world.expect_sent("INVITE > target1");
    let mut expected = claims(&first);
    expected[0]["iat"] = json!(NOW_S + 20);
    assert_eq!(claims(&second.message()), expected);
    assert_eq!(values(&second.message(), "Date"), ["Thu, 01 Jan 1970 00:17:00 GMT"]);
    world.skip(7_000);
    world.take_over();
    world.pass(5);
    assert_eq!(world.expect_sent("INVITE > target1"), second);
    assert_eq!(keys.signatures.load(Ordering::Relaxed), 2);
}

#[test]
fn only_our_own_signature_is_renewed() {
    let (mut world, _) = signing(|trunks| trunks[0].policy.stir.attestation = Some(Attestation::C));
    let forged = identity(|header, claims| {
        header["x5u"] = json!("https://certs.example/ours.pem");
        claims["dest"]["tn"] = json!([ORIG]);
    });
    let first = forwarded(&mut world, signed_call("1", &forged));
    fail_late(&mut world, &first);
    let [base, div] = &claims(&world.expect_sent("INVITE > target1").message())[..] else {
        panic!("{first:?}")
    };
    assert_eq!((&base["iat"], &div["iat"]), (&json!(NOW_S), &json!(NOW_S + 20)));
}

#[test]
fn our_signature_precedes_those_of_other_types() {
    let (mut world, _) = signing(|_| {});
    let other_type = identity(|header, _| header["ppt"] = json!("rcd"));
    let invite = forwarded(&mut world, signed_call("1", &other_type));
    let [ours, theirs] = &values(&invite, "Identity")[..] else { panic!("{invite:?}") };
    assert!(ours.ends_with(";ppt=shaken") && other_type.contains(theirs.as_str()));
}

#[test]
fn to_has_the_signed_number_in_a_format_that_a_verifier_can_read() {
    for (strip, prepend, to) in [
        (0, "", "+12025550101"),
        (2, "", "2025550101"),
        (1, "011", "01112025550101"),
        (1, "77", DEST),
    ] {
        let edit = NumberEdit::Splice { strip, prepend: prepend.into() };
        let rule = NumberRule { prefix: String::new(), edit };
        let (mut world, _) = signing(|trunks| trunks[1].policy.outbound.callee = vec![rule]);
        let invite = forwarded(&mut world, signed_call("1", ""));
        assert_eq!(claims(&invite)[0]["dest"]["tn"][0], DEST);
        assert_eq!(Routing::number(invite.to().uri), to);
    }
}

#[test]
fn an_invite_that_the_signature_makes_large_uses_tcp() {
    for (signs, transport) in [(false, Transport::Udp), (true, Transport::Tcp)] {
        let (mut world, _) = signing(|trunks| trunks[1].policy.stir.sign = signs);
        let listeners =
            [Transport::Udp, Transport::Tcp].map(|transport| Listener::new(transport, switch()));
        world.engine.set_listeners(Arc::new(Listeners::new(vec![listeners.into()])));
        world.receive(caller(), signed_call("1", &format!("X-Pad: {}\r\n", "x".repeat(300))));
        assert_eq!(world.expect_sent("INVITE > target0").flow.transport, transport);
    }
}

#[test]
fn a_signed_call_keeps_its_signature_and_gets_a_div_when_it_is_retargeted() {
    let (mut world, _) = signing(|trunks| {
        trunks[0].policy.stir.attestation = Some(Attestation::C);
        trunks[1].policy.redirect = RedirectPolicy::Follow;
    });
    let first = forwarded(&mut world, signed_call("1", &valid()));
    assert_eq!(claims(&first).len(), 1);
    assert_eq!(claims(&first)[0]["origid"], "o1");
    world.receive(target(0), moved(&first, "tel:+12025550155"));
    let second = world.expect_sent("INVITE > target0").message();
    let [base, div] = &claims(&second)[..] else { panic!("{second:?}") };
    assert_eq!(base["origid"], "o1");
    let expected = json!({
        "dest": { "tn": ["12025550155"] }, "div": { "tn": DEST }, "iat": NOW_S, "orig": { "tn": ORIG }
    });
    assert_eq!(*div, expected);
    assert!(values(&second, "Identity")[1].ends_with(";ppt=div"));
}

#[test]
fn a_customer_gets_a_div_only_for_its_own_number() {
    for (diverted_at, count) in [(ORIG, 2), ("12025550177", 1)] {
        let (mut world, _) = signing(|_| {});
        let theirs = identity(|_, claims| {
            claims["orig"]["tn"] = json!("13125550000");
            claims["dest"]["tn"] = json!([diverted_at]);
        });
        let invite = forwarded(&mut world, call("1", "+13125550000", "+12025550155", &theirs));
        assert_eq!(claims(&invite).len(), count, "{diverted_at}");
        assert_eq!(claims(&invite)[0]["origid"] == "o1", count == 2, "or else ours replaces it");
    }
}

/// Returns a world that signs, in which the PBX presents only its own numbers.
fn screened_pbx(trust: Trust) -> World {
    let (world, _) = signing(|trunks| {
        trunks[0].policy.trust = trust;
        trunks[0].policy.inbound.caller_ids = super::rules::numbers("owned");
    });
    world
}

#[test]
fn a_signed_call_that_a_pbx_forwards_keeps_its_signature_and_gets_a_div() {
    let mut world = screened_pbx(Trust::Untrusted);
    let theirs = identity(|_, claims| {
        claims["orig"]["tn"] = json!("13125550000");
        claims["dest"]["tn"] = json!([ORIG]);
    });
    world.receive(target(1), call("1", "+13125550000", &format!("+{ORIG}"), &theirs));
    world.expect_sent("INVITE > caller");
    let invite = forwarded(&mut world, call("2", "+13125550000", "+12025550155", ""));
    let [base, div] = &claims(&invite)[..] else { panic!("{invite:?}") };
    assert_eq!(base["origid"], "o1");
    assert_eq!(div["div"]["tn"], ORIG);
}

#[test]
fn a_call_that_a_pbx_only_claims_to_forward_is_signed_for_its_own_number() {
    for trust in [Trust::Untrusted, Trust::Trusted] {
        let own = format!("P-Asserted-Identity: <tel:+{ORIG}>\r\n");
        let invite = call("1", "+13125550000", "+12025550155", &own);
        assert_eq!(claims(&forwarded(&mut screened_pbx(trust), invite))[0]["orig"]["tn"], ORIG);
    }
}

#[test]
fn a_customer_cannot_avoid_our_signature_but_a_carriers_passes_unchanged() {
    type Change = fn(&mut Vec<Trunk>);
    let cases: [(Change, [bool; 2]); 6] = [
        (|_| {}, [false, false]),
        (|trunks| trunks[0].policy.trust = Trust::Untrusted, [false, false]),
        (|trunks| trunks[0].policy.trust = Trust::Internal, [true, false]),
        (
            |trunks| {
                trunks[0].policy.stir.verify = VerifyPolicy::Pass;
                trunks[0].policy.stir.attestation = Some(Attestation::A);
            },
            [true, false],
        ),
        (|trunks| trunks[0].policy.stir.attestation = Some(Attestation::C), [true, true]),
        (|trunks| trunks[1].policy.stir.sign = false, [true, true]),
    ];
    for (index, (change, kept)) in cases.into_iter().enumerate() {
        for (field, is_kept) in [valid(), "Identity: junk\r\n".to_owned()].iter().zip(kept) {
            let (mut world, _) = signing(change);
            let invite = forwarded(&mut world, signed_call("1", field));
            let [sent] = &values(&invite, "Identity")[..] else { panic!("{index}: {invite:?}") };
            assert_eq!(*field == format!("Identity: {sent}\r\n"), is_kept, "{index}: {field}");
            assert_eq!(sent.contains("ours.pem"), !is_kept, "{index}: {field}");
        }
    }
}

/// Returns the INVITE to the carrier after the user `+ORIG` of `tenant` has called `to`. `acme` owns
/// that number, and forwards [`DEST`] by the number table and `bob` by a 302.
fn forwarded_for_user(tenant: &str, to: &str) -> Message {
    let mut world = users::World::of(|_| {}, |engine| engine.set_stir(Arc::new(Keys::default())));
    let mut trunks = users::routing().trunks().to_vec();
    trunks[0].policy.stir.sign = true;
    trunks[0].policy.diversion = DiversionPolicy::Both;
    let routes = vec![Route { trunks: vec!["carrier".into()], ..Route::default() }];
    let any =
        holdline_routing::Rules { caller_ids: super::rules::numbers("*"), ..Default::default() };
    let routing = Routing::new(trunks, routes).unwrap().with_user_rules([("beta".into(), any)]);
    world.engine.set_routing(Arc::new(routing.with_version(1)));
    let numbers = format!("+{ORIG},acme,trunk:carrier\n+{DEST},acme,number:+12025550155");
    world.state.put_numbers(&numbers);
    world.state.put_user(users::aor("+12025550100"), tenant, users::PASSWORD);
    let bob = users::addr("203.0.113.6:5060");
    world.state.bind(users::aor("bob"), switch(), &[(bob, 1_000)]);
    let mut device = users::Device { user: "+12025550100", ..users::Device::new() };
    let uri = format!("sip:{to}@example.com");
    let challenge = world.answer(&device.invite(&uri));
    device.challenged(&challenge);
    let invite = world.receive(&device.invite(&uri)).into_iter().find(Message::is_request).unwrap();
    if to != "bob" {
        return invite;
    }
    let world: &mut World = &mut world;
    world.receive(bob, moved(&invite, "sip:+12025550155@example.com"));
    world.expect_sent("INVITE > target0").message()
}

#[test]
fn a_forwarded_user_of_another_tenant_gets_at_most_b() {
    for to in ["+12025550101", "bob"] {
        for (tenant, attest) in [("acme", "A"), ("beta", "B")] {
            let signed = &claims(&forwarded_for_user(tenant, to))[0];
            assert_eq!(signed["orig"]["tn"], ORIG);
            assert_eq!(signed["attest"], attest, "{tenant} calls {to}");
        }
    }
}

#[test]
fn the_history_names_a_forwarding_number_at_our_address() {
    let invite = forwarded_for_user("acme", "+12025550101");
    let ours = format!("<sip:+{DEST}@{};user=phone>;", users::OURS);
    assert!(values(&invite, "Diversion")[0].starts_with(&ours), "{invite:?}");
    assert_eq!(values(&invite, "History-Info")[0], format!("{ours}index=1"));
}

#[test]
fn a_forwarded_call_gets_a_div_or_else_the_attestation_of_its_own_trunk() {
    for (fields, claim, expected) in
        [(valid(), "div", json!({ "tn": DEST })), (String::new(), "attest", json!("C"))]
    {
        // The calling number is the tenant's own, but the call comes from a carrier.
        let (mut world, _) = signing(|trunks| {
            trunks[0].policy.stir.attestation = Some(Attestation::C);
            trunks[1].role = holdline_routing::TrunkRole::Customer;
            trunks[1].policy.redirect = RedirectPolicy::Forward;
            trunks[1].policy.stir.sign = false;
        });
        let first = forwarded(&mut world, signed_call("1", &fields));
        world.receive(target(0), moved(&first, "tel:+49305550155"));
        let second = world.expect_sent("INVITE > target0").message();
        world.receive(target(0), response(&second, 503, ""));
        let signed = claims(&world.expect_sent("INVITE > target1").message()).pop().unwrap();
        assert_eq!((&signed[claim], &signed["dest"]["tn"][0]), (&expected, &json!("49305550155")));
    }
}

#[test]
fn a_signature_for_another_caller_is_replaced() {
    let (mut world, _) = signing(|_| {});
    let invite = forwarded(&mut world, call("1", "+12025550188", "+12025550101", &valid()));
    let [ours] = &claims(&invite)[..] else { panic!("{invite:?}") };
    assert_eq!((&ours["orig"]["tn"], &ours["attest"]), (&json!("12025550188"), &json!("B")));
}

#[test]
fn the_result_reaches_the_callee_and_the_cdr() {
    let stale = identity(|_, claims| claims["iat"] = json!(NOW_S - 61));
    for (fields, stamped, result) in [
        (valid(), "TN-Validation-Passed", StirResult::A),
        (
            identity(|_, claims| claims["attest"] = json!("C")),
            "TN-Validation-Passed",
            StirResult::C,
        ),
        (stale, "TN-Validation-Failed", StirResult::Failed),
        (String::new(), "No-TN-Validation", StirResult::Unsigned),
    ] {
        let (mut world, _) = verifying(VerifyPolicy::Pass);
        let forged = format!("+{ORIG};VerStat=TN-Validation-Passed");
        let fields = format!("{fields}P-Asserted-Identity: <tel:{forged}>\r\n");
        let invite = forwarded(&mut world, call("1", &forged, "+12025550101", &fields));
        assert_eq!(
            invite.from().uri,
            format!("sip:+{ORIG};verstat={stamped}@192.0.2.1;user=phone")
        );
        let asserted = format!("<tel:+{ORIG};verstat={stamped}>");
        assert_eq!(values(&invite, "P-Asserted-Identity"), [asserted]);
        world.receive(target(0), response(&invite, 603, ""));
        let decision = world.cdr().decision.clone().unwrap();
        assert_eq!(decision.verification.unwrap().result, result);
    }
}

#[test]
fn only_the_signed_number_is_marked_as_passed() {
    let (mut world, _) = verifying(VerifyPolicy::Require);
    let fields = format!("{}P-Asserted-Identity: <tel:+{ORIG}>\r\n", valid());
    let invite = forwarded(&mut world, call("1", "+18005550000", "+12025550101", &fields));
    assert_eq!(verstat(&invite, "P-Asserted-Identity"), ["TN-Validation-Passed"]);
    assert_eq!(verstat(&invite, "From"), ["No-TN-Validation"]);
    assert_eq!(values(&invite, "Attestation-Info"), ["A"]);
}

#[test]
fn verstat_is_relayed_only_from_a_carrier_or_a_trunk_that_is_marked_as_trusted() {
    let carrier = Some(Attestation::C);
    for (trust, attestation, count) in [
        (Trust::Internal, None, 1),
        (Trust::Trusted, carrier, 1),
        (Trust::Trusted, None, 0),
        (Trust::Untrusted, carrier, 0),
    ] {
        let (mut world, _) = world(|trunks, _| {
            trunks[0].policy.trust = trust;
            trunks[0].policy.stir.attestation = attestation;
        });
        let from = format!("+{ORIG};verstat=TN-Validation-Passed");
        let invite = forwarded(&mut world, call("1", &from, "+12025550101", ""));
        assert_eq!(verstat(&invite, "From").len(), count, "{trust:?} {attestation:?}");
    }
}

#[test]
fn invalid_passports_get_438_without_a_download() {
    let edits: [fn(&mut Value, &mut Value); 10] = [
        |_, claims| claims["iat"] = json!(NOW_S + 61),
        |_, claims| claims["iat"] = json!(u64::MAX),
        |_, claims| claims["attest"] = json!("Z"),
        |_, claims| claims["origid"] = Value::Null,
        |_, claims| claims["orig"]["tn"] = json!("12025550199"),
        |_, claims| claims["orig"] = json!(7),
        |_, claims| claims["dest"]["tn"] = json!(["12025550199"]),
        |_, claims| *claims = json!([]),
        |header, _| header["alg"] = json!("none"),
        |header, _| header["typ"] = json!("JWT"),
    ];
    let garbage =
        ["Identity: x\r\n", "Identity: ..c2ln;info=<https://a>\r\n", "Identity: é.é.é;<\r\n"];
    for fields in edits.map(identity).into_iter().chain(garbage.map(str::to_owned)) {
        let (mut world, keys) = verifying(VerifyPolicy::RejectFailed);
        keys.fetched.lock().clear();
        assert_eq!(status(&mut world, signed_call("1", &fields)), 438, "{fields}");
        assert!(world.requests.is_empty());
        assert!(world.cdr().cause.text.starts_with("STIR/SHAKEN verification failed: the "));
    }
}

#[test]
fn a_stale_signature_gets_403_and_the_forms_of_other_signers_pass() {
    let with = |parameters: &str| valid().replace(">\r\n", &format!(">{parameters}\r\n"));
    for (fields, expected) in [
        (identity(|_, claims| claims["iat"] = json!(NOW_S - 61)), 403),
        (with(";alg=ES256;ppt=\"shaken\""), 0),
        (with(" ; ppt = shaken ; ALG=ES256"), 0),
        (valid().replace(";info", "==;info"), 0),
        (valid().replace("Identity:", "y:"), 0),
        (identity(|_, claims| claims["orig"]["tn"] = json!(format!("+{ORIG}"))), 0),
    ] {
        let (mut world, _) = verifying(VerifyPolicy::Require);
        assert_eq!(status(&mut world, signed_call("1", &fields)), expected, "{fields}");
    }
}

#[test]
fn the_policy_decides_which_calls_are_rejected() {
    let forged = valid().replace(&BASE64.encode("good"), &BASE64.encode("evil"));
    let untrusted = identity(|header, _| header["x5u"] = json!("https://untrusted"));
    let other_type = identity(|header, _| header["ppt"] = json!("rph"));
    let both = format!("{forged}{}", valid());
    let calls = [valid(), String::new(), other_type, forged, untrusted, both];
    for (policy, expected) in [
        (VerifyPolicy::Pass, [0; 6]),
        (VerifyPolicy::RejectFailed, [0, 0, 0, 438, 437, 0]),
        (VerifyPolicy::Require, [0, 428, 428, 438, 437, 0]),
    ] {
        let statuses = calls.each_ref().map(|fields| {
            let (mut world, keys) = verifying(policy);
            let cause =
                Cause { reason: EndReason::NotVerified, status: 437, text: "no root".into() };
            keys.fetched.lock().insert("https://untrusted".into(), Err(cause));
            status(&mut world, signed_call("1", fields))
        });
        assert_eq!(statuses, expected, "{policy:?}");
    }
}

#[test]
fn a_forwarded_call_needs_an_unbroken_chain_of_diversions() {
    let second = "12025550102";
    let third = "12025550103";
    let rang = identity(|_, claims| claims["iat"] = json!(NOW_S - 100));
    for (fields, expected) in [
        ([diverted(second, third), rang, diverted(DEST, second)].concat(), 0),
        ([valid(), diverted(second, third)].concat(), 438),
        (diverted(DEST, third), 428),
    ] {
        let (mut world, _) = verifying(VerifyPolicy::Require);
        let invite = call("1", &format!("+{ORIG}"), &format!("+{third}"), &fields);
        assert_eq!(status(&mut world, invite), expected, "{fields}");
    }
    // A replay keeps To, but cannot keep the Request-URI.
    let (mut world, _) = verifying(VerifyPolicy::Pass);
    let invite = forwarded(&mut world, signed_call("1", &valid()).replacen(DEST, third, 1));
    assert_eq!(verstat(&invite, "From"), ["No-TN-Validation"]);
}

#[test]
fn calls_share_one_download_and_delay_no_other_call() {
    let (mut world, keys) = verifying(VerifyPolicy::Require);
    let slow = identity(|header, _| header["x5u"] = json!("https://slow"));
    for id in ["1", "2", "1"] {
        world.receive(caller(), signed_call(id, &slow));
    }
    assert!(world.sent().is_empty());
    assert_eq!(waiting(&mut world.engine, "certificate"), 2, "the retransmission is dropped");
    assert_eq!(status(&mut world, signed_call("3", &valid())), 0);
    let [fetched] = &fetches(&mut world)[..] else { panic!("one download") };
    keys.fetched.lock().insert("https://slow".into(), Ok(()));
    world.input(fetched.clone());
    assert_eq!(
        world.summaries().iter().filter(|summary| *summary == "INVITE > target0").count(),
        2
    );
}

#[test]
fn a_customer_has_a_share_of_the_downloads() {
    let (mut world, _) = verifying(VerifyPolicy::Require);
    for round in 0..2 {
        for n in 0..12 {
            let unknown = identity(|header, _| header["x5u"] = json!(format!("https://h{n}")));
            world.receive(caller(), signed_call(&format!("{round}-{n}"), &unknown));
        }
        assert_eq!(fetches(&mut world).len(), 8);
        world.pass(2_000);
    }
}

#[test]
fn a_call_waits_for_at_most_the_timeout() {
    let (mut world, keys) = verifying(VerifyPolicy::RejectFailed);
    keys.fetched.lock().clear();
    world.receive(caller(), signed_call("1", &valid()));
    world.pass(1_999);
    assert!(world.sent().is_empty());
    world.pass(1);
    world.expect_sent("436 INVITE > caller");
}

#[test]
fn a_successor_verifies_a_waiting_call_from_its_retransmission() {
    let (mut world, keys) = verifying(VerifyPolicy::Require);
    keys.fetched.lock().clear();
    world.receive(caller(), signed_call("1", &valid()));
    world.take_over();
    world.receive(caller(), signed_call("1", &valid()));
    keys.fetched.lock().insert(URL.into(), Ok(()));
    fetches(&mut world).into_iter().for_each(|input| world.input(input));
    let invite = world.expect_sent("INVITE > target0").message();
    assert_eq!(verstat(&invite, "From"), ["TN-Validation-Passed"]);
}

#[test]
fn an_emergency_call_is_neither_rejected_nor_delayed() {
    let uncached = identity(|header, claims| {
        header["x5u"] = json!("https://slow");
        claims["dest"]["tn"] = json!(["911"]);
    });
    for fields in ["", "Identity: x\r\n", &uncached] {
        let (mut world, _) = verifying(VerifyPolicy::Require);
        assert_eq!(status(&mut world, call("1", "+12025550100", "911", fields)), 0, "{fields}");
    }
}

#[test]
fn a_route_can_depend_on_the_result() {
    for (fields, to) in [(valid(), "INVITE > target0"), (String::new(), "INVITE > target1")] {
        let (mut world, _) = world(|trunks, routes| {
            trunks[0].policy.stir.verify = VerifyPolicy::Pass;
            let when = Conditions { stir: vec![StirResult::Unsigned], ..Conditions::default() };
            let name = Some("screening".into());
            let trunks = vec!["carrier-b".into()];
            routes.push(Route { name, trunks, when, ..routes[0].clone() });
        });
        world.receive(caller(), signed_call("1", &fields));
        world.expect_sent(to);
    }
}

#[test]
fn a_signing_service_supplies_headers_in_its_redirect() {
    let theirs = identity(|_, claims| claims["origid"] = json!("service"));
    let value = theirs.trim().strip_prefix("Identity: ").unwrap();
    let escaped: String = value.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let there = format!("sip:+{DEST}@{}", target(1));
    let embedded = format!("{there}?y={escaped}&X-Custom=new&Call-ID=x&body=x&Content-Language=x");
    for (uri, field, custom) in [(&there, &*theirs, "kept, as \"it is\""), (&embedded, "", "new")] {
        let (mut world, _) = world(|trunks, routes| {
            trunks[1].policy.redirect = RedirectPolicy::Follow;
            trunks[2].policy.stir.sign = true;
            routes[0].trunks.pop();
        });
        let first = forwarded(&mut world, signed_call("1", &valid()));
        let redirect = moved(&first, uri).replace("X-Callee:", &format!("{field}X-Callee:"));
        world.receive(target(0), redirect);
        let invite = world.expect_sent("INVITE > target1").message();
        assert_eq!(values(&invite, "Identity"), [value], "it replaces the caller's, and ours");
        assert_eq!(values(&invite, "Date"), [NOW_DATE]);
        assert_eq!(values(&invite, "X-Custom"), [custom]);
        assert_eq!(invite.call_id(), first.call_id());
        assert!(
            ["body", "Content-Language", "X-Callee"]
                .iter()
                .all(|name| values(&invite, name).is_empty())
        );
    }
}
