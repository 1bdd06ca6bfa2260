//! Number rules, header rules and call barring, and how calls behave when the configuration
//! changes.

use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, CallOptions};
use holdline_model::{Flow, HangupBy};
use holdline_routing::{
    Barring, Conditions, Country, GroupMember, HeaderAction, Hosts, NumberEdit, NumberFormat,
    NumberRule, NumberSet, Policy, Reachability, RedirectPolicy, Replacement, Route, Routing,
    Rules, TestedCall, Trunk, TrunkGroup, TrunkHealth, TrunkState, TrunkTrials, TrunksView,
};
use holdline_sip::message::Message;

use super::driver::*;
use super::redirects::moved;

fn written(format: NumberFormat) -> Vec<NumberRule> {
    vec![NumberRule { prefix: String::new(), edit: NumberEdit::Format(format, Country::new(49)) }]
}

pub(super) fn numbers(pattern: &str) -> Option<NumberSet> {
    Some([pattern].into_iter().collect())
}

/// Returns routing in which the PBX uses German dialing, carrier A needs a prefix, our domain and
/// extra headers, and carrier B needs national numbers.
fn version(version: u64, change: impl FnOnce(&mut Vec<Trunk>)) -> Arc<Routing> {
    let mut trunks = routing().trunks().to_vec();
    let both =
        |format| Rules { callee: written(format), caller: written(format), ..Rules::default() };
    let host = || Some("sbc.example".to_owned());
    trunks[0].policy.inbound = Rules {
        caller_ids: numbers("+4930*"),
        max_duration: Some(Duration::from_secs(60 * version)),
        ..both(NumberFormat::E164)
    };
    trunks[1].policy.redirect = RedirectPolicy::Follow;
    trunks[1].policy.outbound = Rules {
        callee: vec![NumberRule {
            prefix: String::new(),
            edit: NumberEdit::Splice { strip: 1, prepend: "77".into() },
        }],
        hosts: Hosts { from: host(), to: host(), asserted: host() },
        headers: vec![
            HeaderAction::Copy { from: "x-custom".into(), to: "Subject".into() },
            HeaderAction::Remove("X-*".into()),
            HeaderAction::Remove("Content-*".into()),
            HeaderAction::Set { name: "X-Account".into(), value: "{tenant} {caller}".into() },
        ],
        ..Rules::default()
    };
    trunks[2].policy.outbound = both(NumberFormat::National);
    change(&mut trunks);
    let any = Route { trunks: vec!["carrier-a".into()], ..Route::default() };
    let help = Route { prefix: "110".into(), emergency: true, ..any.clone() };
    let premium = Barring {
        name: "premium".into(),
        callees: numbers("+49900*"),
        status: 603,
        reason: Some("fraud".into()),
        ..Barring::default()
    };
    let when = Conditions { callers: numbers("+4930666"), ..Conditions::default() };
    let blocked = Barring { name: "blocked".into(), when, status: 607, ..Barring::default() };
    let routing = Routing::new(trunks, [routes(), vec![any, help]].concat()).unwrap();
    Arc::new(routing.with_barrings(vec![premium, blocked]).with_version(version))
}

fn ruled(change: impl FnOnce(&mut Vec<Trunk>)) -> World {
    let mut world = World::new();
    world.engine.set_routing(version(1, change));
    world
}

fn dial(world: &mut World, from: &str, to: &str, fields: &str) {
    let invite =
        invite_to("1", to, SDP).replace("\"Alice\" <sip:alice", &format!("\"{from}\" <sip:{from}"));
    world.receive(caller(), invite.replace("Max-Forwards", &format!("{fields}Max-Forwards")));
}

fn calling(world: &mut World) -> Message {
    dial(world, "030555", "069123", "P-Asserted-Identity: <tel:030556>\r\n");
    world.expect_sent("INVITE > target0").message()
}

fn uris(invite: &Message) -> [&str; 3] {
    [invite.request_uri().unwrap(), invite.from().uri, invite.to().uri]
}

const PAI: &str = "P-Asserted-Identity";

#[test]
fn number_rules_keep_identities_without_a_number_well_formed() {
    let mut world = ruled(|trunks| {
        let edit = NumberEdit::Replace(Replacement::new("(.*)", "0$1").unwrap());
        trunks[0].policy.inbound = Rules::default();
        trunks[1].policy.outbound.caller = vec![NumberRule { prefix: String::new(), edit }];
    });
    dial(&mut world, ";a", ";b", "");
    let invite = world.expect_sent("INVITE > target0").message();
    assert_eq!(invite.to().uri, "sip:;b@sbc.example");
    assert_eq!(invite.from().uri, "sip:0sip%3A;a%40192.0.2.1;a@sbc.example");
}

#[test]
fn a_503_is_attributed_to_the_calling_tenant_unless_the_trunk_is_its_own() {
    for (tenant, is_attributed) in [("acme", true), ("carriers", false)] {
        let mut world = ruled(|trunks| {
            trunks.iter_mut().for_each(|trunk| trunk.tenant = "carriers".into());
            trunks[0].tenant = tenant.into();
        });
        let invite = calling(&mut world);
        world.receive(target(0), response(&invite, 503, ""));
        let reported = world.events.iter().rev().find_map(|event| match event {
            holdline_call::Event::Trunk(outcome) => Some(outcome.customer.is_some()),
            _ => None,
        });
        assert_eq!(reported, Some(is_attributed), "{tenant}");
    }
}

#[test]
fn per_trunk_invites_survive_takeover_by_a_node_without_those_trunks() {
    let mut world = ruled(|_| {});
    let first = calling(&mut world);
    assert_eq!(
        uris(&first),
        [
            "sip:774969123@198.51.100.1:5060",
            "sip:+4930555@sbc.example",
            "sip:774969123@sbc.example"
        ]
    );
    assert_eq!(values(&first, PAI), ["<sip:+4930556@sbc.example;user=phone>"]);
    assert_eq!(values(&first, "Subject"), ["kept, as \"it is\""]);
    assert_eq!(values(&first, "X-Account"), ["acme +4930555"]);
    assert!(values(&first, "X-Custom").is_empty() && first.has_sdp());

    world.take_over_with(Arc::new(Routing::default().with_version(2)));
    world.pass(400);
    assert_eq!(world.expect_sent("INVITE > target0").bytes, first.bytes());
    world.receive(target(0), response(&first, 503, ""));
    let second = world.expect_sent("INVITE > target1").message();
    assert_eq!(
        uris(&second),
        ["sip:069123@198.51.100.2:5060", "sip:030555@192.0.2.1", "sip:069123@192.0.2.1"]
    );
    assert_eq!(values(&second, PAI), ["<tel:030556>"]);
    assert_eq!(["X-Custom", "X-Account"].map(|name| values(&second, name).len()), [1, 0]);

    let answer = String::from_utf8(response(&second, 200, SDP).to_vec()).unwrap();
    world.receive(target(1), answer.replace("X-Callee: kept", "P-Asserted-Identity: <tel:1>"));
    let ok = world.expect_sent("200 INVITE > caller").message();
    assert_eq!(values(&ok, PAI), ["<tel:1>"], "the trunk keeps its original trust level");
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.receive(target(0), response(&first, 503, ""));
    assert_eq!(world.expect_sent("ACK > target0").message().from().raw, first.from().raw);
    world.pass(60_000);
    assert_eq!(world.expect_sent("BYE > target1").message().from().raw, second.from().raw);
    let cdr = world.cdr();
    assert_eq!(
        (cdr.caller(), cdr.callee(), cdr.duration_ms, cdr.hangup_by),
        ("+4930555", "+4969123", 60_000, HangupBy::Timer)
    );
    assert_eq!(cdr.received(), ("sip:030555@192.0.2.10", "sip:069123@192.0.2.1"));
    let decision = cdr.decision.as_ref().unwrap();
    assert_eq!((decision.version, decision.route.as_deref()), (1, Some("+49")));
}

#[test]
fn a_rejected_call_keeps_its_status_and_cdr_reason_across_takeover() {
    let large = format!("X-Custom: {}\r\n", "x".repeat(3_000)).repeat(3);
    for (from, to, fields, status, why) in [
        ("030555", "0900123", "", 603, "barred by premium: fraud"),
        ("030666", "069123", "", 607, "barred by blocked"),
        ("anonymous", "069123", "P-Asserted-Identity: <tel:030666>\r\n", 607, "barred by blocked"),
        ("040555", "069123", "", 403, "caller ID not allowed: 040555 from pbx"),
        ("030555", "069123", &large, 513, "headers added by rules are too large"),
    ] {
        let mut world = ruled(|_| {});
        world.decide = Decide::Withhold;
        dial(&mut world, from, to, fields);
        world.commit_held_unnotified();
        world.take_over();
        world.expect_sent(&format!("{status} INVITE > caller"));
        assert_eq!(world.cdr().cause.text.as_str(), why);
    }
}

#[test]
fn a_disallowed_caller_id_is_replaced_everywhere_or_excludes_the_trunk() {
    let mut world =
        ruled(|trunks| trunks[0].policy.inbound.default_caller_id = Some("+49300".into()));
    let forged = "P-Asserted-Identity: <tel:+1911>, <tel:030556>\r\nRemote-Party-ID: \"Bank\" <sip:+1911@h>;screen=yes\r\n";
    dial(&mut world, "+1911", "069123", forged);
    let invite = world.expect_sent("INVITE > target0").message();
    assert!(!String::from_utf8_lossy(invite.bytes()).contains("+1911"));
    assert_eq!(
        values(&invite, "Remote-Party-ID"),
        ["\"Bank\" <sip:+49300@sbc.example>;screen=yes"]
    );
    for (to, expected) in [("069123", "INVITE > target1"), ("001555", "403 INVITE > caller")] {
        let mut world = ruled(|trunks| trunks[1].policy.outbound.caller_ids = numbers("+1*"));
        dial(&mut world, "030555", to, "");
        world.expect_sent(expected);
    }
}

#[test]
fn rules_never_block_an_emergency_call() {
    for from in ["030666", "040555"] {
        let mut world = ruled(|trunks| {
            trunks[0].policy.inbound.callee = trunks[1].policy.outbound.callee.clone();
            trunks[1].policy.outbound.caller_ids = numbers("+1*");
        });
        dial(&mut world, from, "110", "");
        assert_eq!(
            uris(&world.expect_sent("INVITE > target0").message())[0],
            "sip:110@198.51.100.1:5060"
        );
        assert_eq!(world.record().terms().unwrap().max_duration, None);
    }
}

#[test]
fn caller_id_rules_exclude_no_trunk_for_112_even_if_it_is_not_configured() {
    let mut world = ruled(|trunks| {
        trunks[1].policy.outbound = Rules { caller_ids: numbers("+1*"), ..Rules::default() };
    });
    dial(&mut world, "030555", "112", "");
    assert_eq!(
        uris(&world.expect_sent("INVITE > target0").message())[0],
        "sip:112@198.51.100.1:5060"
    );
}

#[test]
fn a_long_number_with_an_emergency_prefix_is_still_barred() {
    for (to, expected) in [
        ("110", "INVITE > target0"),
        ("1100", "607 INVITE > caller"),
        ("110123456789", "607 INVITE > caller"),
    ] {
        let mut world = ruled(|_| {});
        dial(&mut world, "030666", to, "");
        world.expect_sent(expected);
    }
}

#[test]
fn a_long_number_with_an_emergency_prefix_is_still_translated() {
    let edit = NumberEdit::Splice { strip: 3, prepend: "+49".into() };
    let mut world = ruled(|trunks| trunks[0].policy.inbound.callee[0].edit = edit);
    dial(&mut world, "030555", "110900123", "");
    world.expect_sent("603 INVITE > caller");
}

#[test]
fn changing_weights_moves_a_proportional_share_of_replayed_calls() {
    let mut world = ruled(|_| {});
    let invite = calling(&mut world);
    world.receive(target(0), response(&invite, 486, ""));
    let split = |first: u16| {
        let member = |(trunk, weight): (&str, u16)| GroupMember {
            trunk: trunk.into(),
            weight: weight.try_into().unwrap(),
            priority: 1,
            cost: None,
        };
        let members = [("carrier-a", first), ("carrier-b", 100 - first)].map(member).into();
        let group = TrunkGroup {
            name: "g".into(),
            policy: Policy::Weighted,
            members,
            when_down: Default::default(),
            ..TrunkGroup::default()
        };
        let route = Route { prefix: "+49".into(), group: Some("g".into()), ..Route::default() };
        Routing::with_groups(version(1, |_| {}).trunks().to_vec(), vec![group], vec![route])
            .unwrap()
    };
    let both = [split(60), split(90)];
    let mut cdr = world.cdr().clone();
    let is_moved = |nonce: &u64| {
        cdr.call.nonce = *nonce;
        let [was, is] = both
            .each_ref()
            .map(|routing| routing.destination(&cdr, holdline_call::USERS, &Default::default()));
        was != is
    };
    let moved = (0..1_000).filter(is_moved).count();
    assert!((260..340).contains(&moved), "{moved}");
}

#[test]
fn a_redirect_cannot_bypass_barring() {
    for contact in ["tel:+49900123", "tel:0900123", "sip:0049900123@198.51.100.2"] {
        let mut world = ruled(|_| {});
        let invite = calling(&mut world);
        world.receive(target(0), moved(&invite, &format!("{contact}>, <tel:040123")));
        assert_eq!(
            uris(&world.expect_sent("INVITE > target0").message())[0],
            "sip:774940123@198.51.100.1:5060;user=phone"
        );
    }
}

#[test]
fn a_redirect_after_a_configuration_change_starts_a_new_call() {
    for (then, versions) in [(1, vec![1]), (2, vec![1, 2])] {
        let mut world = ruled(|_| {});
        dial(&mut world, "030555", "001555", "");
        let invite = world.expect_sent("INVITE > target0").message();
        world.engine.set_routing(version(then, |_| {}));
        world.receive(target(0), moved(&invite, "sip:771555@198.51.100.2"));
        let invite = world.expect_sent("INVITE > target1").message();
        assert_eq!(
            uris(&invite),
            ["sip:001555@198.51.100.2", "sip:030555@192.0.2.1", "sip:001555@192.0.2.1"]
        );
        world.receive(target(1), response(&invite, 486, ""));
        let cdrs = world.state.cdrs.iter().inspect(|cdr| assert_eq!(cdr.callee(), "+1555"));
        assert_eq!(
            cdrs.map(|cdr| cdr.decision.as_ref().unwrap().version).collect::<Vec<_>>(),
            versions
        );
    }
}

#[test]
fn a_removed_trunk_is_not_treated_as_an_unrestricted_user() {
    let mut world = ruled(|_| {});
    let invite = calling(&mut world);
    world.engine.set_routing(version(2, |trunks| drop(trunks.remove(0))));
    world.receive(target(0), moved(&invite, "tel:+1555"));
    assert_eq!(world.summaries(), ["ACK > target0", "302 INVITE > caller"]);
}

fn tester() -> CallEngine {
    CallEngine::new(CallOptions::default(), version(1, |_| {}), [0; 32])
}

fn tested(to: &str) -> TestedCall {
    let headers = vec![(PAI.into(), "<tel:030556>".into())];
    let from = "sip:030555@192.0.2.10".into();
    let to = format!("sip:{to}@192.0.2.1");
    TestedCall {
        from,
        to,
        trunk: Some("pbx".into()),
        pop: Some("fra".into()),
        headers,
        ..TestedCall::default()
    }
}

#[test]
fn a_route_test_explains_the_call_without_using_a_trial_call() {
    let trials = TrunkTrials::new(1);
    let health = TrunkHealth {
        state: TrunkState::Recovering(trials.clone()),
        reachability: Reachability::Reachable,
        prober: None,
        latency_ms: None,
        quality: None,
        calls: 0,
    };
    let view =
        TrunksView { trunks: [("carrier-a".into(), health)].into(), ..TrunksView::default() };
    let found = tester().explain(&tested("069123"), START, Flow::udp(switch(), caller()), &view);
    let steps = [
        "call from trunk \"pbx\", tenant acme, at PoP fra",
        "inbound rules: caller 030555 → +4930555",
        "inbound rules: callee 069123 → +4969123",
        "+4969123 matches route \"+49\"",
        "trunk \"carrier-a\" is recovering",
        "outbound rules of \"carrier-a\": callee +4969123 → 774969123",
        "trunk \"carrier-b\" is up",
        "outbound rules of \"carrier-b\": callee +4969123 → 069123",
        "outbound rules of \"carrier-b\": caller +4930555 → 030555",
        "maximum duration 60 s",
    ];
    assert_eq!(found.steps, steps);
    assert!(trials.has_any());
    let real = String::from_utf8(calling(&mut ruled(|_| {})).bytes().to_vec()).unwrap();
    // Only the real caller has options of its own.
    let real = real.replace("Supported: 100rel, timer, histinfo, ", "Supported: ");
    let (target, headers) = &found.targets[0];
    assert!(
        headers.len() >= 7 && headers.iter().chain([&target.uri]).all(|text| real.contains(text)),
        "{headers:?}"
    );
}

#[test]
fn the_service_urn_of_an_emergency_call_stays_in_to() {
    let call = TestedCall { to: "urn:service:sos".into(), ..tested("") };
    let found =
        tester().explain(&call, START, Flow::udp(switch(), caller()), &TrunksView::default());
    assert!(found.targets[0].1.iter().any(|field| field == "To: <urn:service:sos>"));
}

fn screening() -> World {
    ruled(|trunks| {
        trunks[0].policy.inbound = Rules { caller_ids: numbers("+4930*"), ..Rules::default() };
        trunks[1].policy.outbound = Rules::default();
    })
}

#[test]
fn a_number_in_a_display_name_is_screened_like_the_number() {
    const FIELDS: [&str; 5] =
        [PAI, "P-Preferred-Identity", "Remote-Party-ID", "Diversion", "Referred-By"];
    for (name, is_kept) in [
        ("+1 900 555 0100", false),
        ("110", false),
        ("Your bank: +1 (900) 555-0100", false),
        ("+1 9OO 555 O1OO", false),
        ("Tel \u{ff11}\u{ff19}\u{ff10}\u{ff10}\u{ff15}\u{ff15}\u{ff15}", false),
        ("Tel 1\u{200b}9\u{200b}0\\0\u{b7}5_5_5", false),
        ("+4930555 or +1900555", false),
        ("+49 30 555-100", true),
        ("Room 110", true),
        ("Anonymous", true),
    ] {
        for uri in ["sip:anonymous@anonymous.invalid", "sip:Anonymous@pbx.example", "tel:+4930555"]
        {
            let identity = format!("\"{name}\" <{uri}>");
            let fields = FIELDS.map(|field| format!("{field}: {identity}\r\n")).concat();
            let invite = invite("1").replace("\"Alice\" <sip:alice@192.0.2.10>", &identity);
            let mut world = screening();
            world.receive(
                caller(),
                invite.replace("Max-Forwards", &format!("{fields}Max-Forwards")),
            );
            let sent = world.sent().pop().unwrap().message();
            for field in FIELDS.into_iter().chain(["From"]) {
                let value = values(&sent, field).concat();
                assert!(value.contains(uri), "{field}: {value}");
                assert_eq!(value.contains(name), is_kept, "{field}: {value}");
            }
        }
    }
}

#[test]
fn an_identity_that_is_asserted_during_the_call_is_screened() {
    let mut world = screening();
    dial(&mut world, "+4930555", "+1555", "");
    let invite = world.sent().pop().unwrap().message();
    world.receive(target(0), response(&invite, 200, SDP));
    let ok = world.sent()[0].message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    let cases = [
        ("<tel:+1900555>", false),
        ("\"+1900555\" <tel:+4930556>", false),
        ("\"Bob\" <tel:+4930556>", true),
    ];
    for ((identity, is_kept), cseq) in cases.into_iter().zip(2..) {
        let field = format!("{PAI}: {identity}\r\nMax-Forwards");
        let info = request_from_caller("INFO", cseq, &ok, "").replace("Max-Forwards", &field);
        world.receive(caller(), info);
        let relayed = world.expect_sent("INFO > target0").message();
        assert_eq!(values(&relayed, PAI) == [identity], is_kept, "{identity}");
        assert_eq!(values(&relayed, PAI).len(), usize::from(is_kept), "{identity}");
        world.receive(target(0), response(&relayed, 200, ""));
        world.sent();
    }
}
