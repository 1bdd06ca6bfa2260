use std::num::NonZeroU16;

use holdline_model::Transport;

use super::*;
use crate::routing::{GroupMember, Route, TrunkGroup};
use crate::trunks::{Reachability, TrunkHealth, TrunkTrials};

fn trunk(name: &str, last: u8) -> Trunk {
    Trunk {
        name: name.into(),
        tenant: "acme".into(),
        role: crate::TrunkRole::Carrier,
        address: SocketAddr::from(([10, 0, 0, last], 5060)).into(),
        transport: Transport::Udp,
        proxy: None,
        sources: vec![],
        policy: Default::default(),
    }
}

fn member(trunk: &str, weight: u16, priority: u16) -> GroupMember {
    GroupMember {
        trunk: trunk.into(),
        weight: NonZeroU16::new(weight).unwrap(),
        priority,
        cost: None,
    }
}

/// Builds two primary trunks and one backup, used for both ordinary and emergency calls.
fn routing(policy: Policy, when_down: WhenDown) -> Routing {
    let trunks = vec![trunk("a", 1), trunk("b", 2), trunk("spare", 3)];
    let members = vec![member("spare", 1, 2), member("a", 1, 1), member("b", 1, 1)];
    let group =
        TrunkGroup { name: "out".into(), policy, members, when_down, ..TrunkGroup::default() };
    let route = |prefix: &str, emergency| Route {
        prefix: prefix.into(),
        group: Some("out".into()),
        emergency,
        ..Route::default()
    };
    Routing::with_groups(trunks, vec![group], vec![route("", false), route("112", true)]).unwrap()
}

fn view(states: &[(&str, TrunkState)]) -> Arc<TrunksView> {
    let health = |state: &TrunkState| TrunkHealth {
        state: state.clone(),
        reachability: Reachability::Reachable,
        prober: None,
        latency_ms: None,
        quality: None,
        calls: 0,
    };
    let trunks = states.iter().map(|(name, state)| (Name::from(*name), health(state)));
    Arc::new(TrunksView { trunks: trunks.collect(), ..TrunksView::default() })
}

fn selector(states: &[(&str, TrunkState)]) -> Selector {
    let mut selector = Selector::new(0);
    selector.set_view(view(states));
    selector
}

fn request(uri: &str) -> TrunkRequest<'_> {
    TrunkRequest {
        uri,
        call_id: "x",
        invite: None,
        source: [192, 0, 2, 1].into(),
        local: ([10, 1, 0, 1], 5060).into(),
        is_emergency: false,
        origin: CallOrigin::default(),
    }
}

fn chosen(selector: &mut Selector, routing: &Routing, request: &TrunkRequest<'_>) -> String {
    let is_emergency = request.is_emergency || routing.is_emergency(request.uri, &request.origin);
    match selector.choose(routing, &crate::NoNames, &TrunkRequest { is_emergency, ..*request }) {
        TrunkChoice::Targets(targets) => {
            targets.iter().map(|target| target.trunk.as_str()).collect::<Vec<_>>().join(" ")
        }
        TrunkChoice::NoRoute => "no route".to_owned(),
        TrunkChoice::Rejected(cause) => cause.text.to_string(),
        TrunkChoice::NotSecure => "not secure".to_owned(),
        TrunkChoice::AllDown { until } => format!("down until {:?}", until.map(|at| at.0)),
    }
}

const DOWN: TrunkState = TrunkState::Down { until: Some(Millis(900)) };

#[test]
fn priority_overrides_the_configured_order() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    assert_eq!(chosen(&mut selector(&[]), &routing, &request("sip:1@h")), "a b spare");
}

#[test]
fn a_trunk_that_is_down_is_skipped_while_another_is_usable() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    for (down, want) in [(&["a"][..], "b spare"), (&["a", "b"], "spare"), (&["spare"], "a b")] {
        let states: Vec<_> = down.iter().map(|name| (*name, DOWN)).collect();
        assert_eq!(chosen(&mut selector(&states), &routing, &request("sip:1@h")), want);
    }
}

#[test]
fn when_all_trunks_are_down_they_are_tried_or_the_call_is_rejected() {
    let states =
        [("a", DOWN), ("b", TrunkState::Down { until: Some(Millis(700)) }), ("spare", DOWN)];
    let try_all = routing(Policy::InOrder, WhenDown::Try);
    assert_eq!(chosen(&mut selector(&states), &try_all, &request("sip:1@h")), "a b spare");
    let rejecting = routing(Policy::InOrder, WhenDown::Reject);
    let down = "down until Some(700)";
    assert_eq!(chosen(&mut selector(&states), &rejecting, &request("sip:1@h")), down);
}

#[test]
fn an_emergency_call_tries_trunks_that_are_down_after_the_others() {
    let routing = routing(Policy::InOrder, WhenDown::Reject);
    let mut all_down = selector(&[("a", DOWN), ("b", DOWN), ("spare", DOWN)]);
    assert_eq!(chosen(&mut all_down, &routing, &request("sip:112@h")), "a b spare");
    let flagged = TrunkRequest { is_emergency: true, ..request("sip:1@h") };
    assert_eq!(chosen(&mut selector(&[("a", DOWN)]), &routing, &flagged), "b spare a");
}

#[test]
fn a_disabled_trunk_is_never_selected() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    let off = TrunkState::Disabled;
    let mut some = selector(&[("a", off.clone())]);
    assert_eq!(chosen(&mut some, &routing, &request("sip:112@h")), "b spare");
    let mut none = selector(&[("a", off.clone()), ("b", off.clone()), ("spare", off)]);
    assert_eq!(chosen(&mut none, &routing, &request("sip:112@h")), "down until None");
}

#[test]
fn a_recovering_trunk_keeps_its_position_until_its_trial_call_is_sent() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    for (name, without) in [("a", "b spare"), ("b", "a spare"), ("spare", "a b")] {
        let mut selector = selector(&[(name, TrunkState::Recovering(TrunkTrials::new(1)))]);
        for _ in 0..2 {
            assert_eq!(chosen(&mut selector, &routing, &request("sip:1@h")), "a b spare");
        }
        selector.view.attempted(&name.into());
        assert_eq!(chosen(&mut selector, &routing, &request("sip:1@h")), without);
    }
}

#[test]
fn an_unusable_or_excluded_trunk_is_never_selected() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    let mut selector = selector(&[("a", TrunkState::Unusable("no certificate".into()))]);
    selector.set_excluded(["b".into()].into());
    assert_eq!(chosen(&mut selector, &routing, &request("sip:112@h")), "spare");
}

#[test]
fn an_emergency_call_carries_no_parameter_that_routes_it_to_another_number() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    let request = request("sip:112;npdi;rn=+1900555@h");
    let request = TrunkRequest { origin: from("a"), is_emergency: true, ..request };
    let choice = selector(&[]).choose(&routing, &crate::NoNames, &request);
    let TrunkChoice::Targets(targets) = choice else { panic!("{choice:?}") };
    assert_eq!(targets[0].uri, "sip:112@10.0.0.1:5060");
}

#[test]
fn least_calls_includes_calls_assigned_since_the_last_view() {
    let routing = routing(Policy::LeastCalls, WhenDown::Try);
    let mut selector = Selector::new(0);
    let mut counted = view(&[("a", TrunkState::Up), ("b", TrunkState::Up)]);
    Arc::make_mut(&mut counted).trunks.get_mut(&Name::from("a")).unwrap().calls = 3;
    selector.set_view(counted.clone());
    let mut first = || chosen(&mut selector, &routing, &request("sip:1@h"))[..1].to_owned();
    assert_eq!([first(), first(), first()], ["b", "b", "b"]);
    let fourth = [first(), first()];
    assert!(fourth.contains(&"a".to_owned()) && fourth.contains(&"b".to_owned()));
    selector.set_view(counted);
    assert_eq!(chosen(&mut selector, &routing, &request("sip:1@h")), "b a spare");
}

#[test]
fn the_same_hash_key_selects_the_same_trunk() {
    for (over, other) in [
        (HashOver::CallId, TrunkRequest { call_id: "y", ..request("sip:1@h") }),
        (HashOver::Source, TrunkRequest { source: [192, 0, 2, 9].into(), ..request("sip:1@h") }),
        (HashOver::User, request("sip:2@h")),
    ] {
        let routing = routing(Policy::Hash(over), WhenDown::Try);
        let mut selector = selector(&[]);
        let first = chosen(&mut selector, &routing, &request("sip:1@h"));
        assert_eq!(chosen(&mut selector, &routing, &request("sip:1@h")), first);
        assert_eq!(chosen(&mut selector, &routing, &other).len(), first.len());
    }
}

#[test]
fn an_unroutable_uri_has_no_trunk() {
    let routing = routing(Policy::InOrder, WhenDown::Reject);
    assert_eq!(
        chosen(&mut selector(&[]), &routing, &request("urn:service:counseling")),
        "no route"
    );
}

#[test]
fn a_carrier_takes_a_route_to_carriers_only_for_an_emergency_call() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    let chosen = |origin, uri: &str| {
        chosen(&mut selector(&[]), &routing, &TrunkRequest { origin, ..request(uri) })
    };
    assert_eq!(chosen(from(Target::USERS), "sip:1@h"), "a b spare");
    assert_eq!(chosen(from("a"), "sip:112@h"), "a b spare", "emergency call");
    for uri in ["sip:1@h", "sip:1122@h", "sip:112*00900@h", "sip:112123456789@h"] {
        assert_eq!(chosen(from("a"), uri), "no route", "{uri}");
    }
    let ported = crate::RouteBy::Ported(Some("112".to_owned()));
    let origin = CallOrigin { route_by: Some(&ported), ..from("a") };
    assert_eq!(chosen(origin, "sip:+8821234@h"), "no route");
}

fn from(trunk: &'static str) -> CallOrigin<'static> {
    CallOrigin { trunk, ..CallOrigin::default() }
}

#[test]
fn rate_decks_order_and_exclude_trunks() {
    let decks = [
        (
            "a",
            "1",
            "code,rate,setup,date\n1,0.02,,\n49,0.02,,\n49,0.04,,2027-01-01\n33,0.01,0.5,\n4990,blocked,,\n",
        ),
        ("b", "2", "code,inter,intra\n1205,0.005,0.05\n493,0.015,\n33,0.1,\n112,blocked,\n"),
        ("spare", "1", "code,rate\n33,0.001\n"),
    ];
    let decks = decks.map(|(name, rate, file)| {
        let deck = holdline_deck::import(file.as_bytes(), Default::default(), None, Millis(0));
        let table = deck.unwrap().table.into();
        let exchange_rate = rate.parse().ok();
        let version = holdline_deck::rates_id(file.as_bytes());
        let currency = None;
        (
            name.into(),
            crate::RateDeck { name: name.into(), version, table, exchange_rate, currency },
        )
    });
    let routing = routing(Policy::LeastCost, WhenDown::Try).with_decks(decks.into());
    for (uri, caller, now, want) in [
        ("sip:+4930@h", "", 0, "a b"),
        ("sip:0049301234@h", "", 1_798_761_600_000, "b a"),
        ("sip:+4940@h", "", 0, "a"),
        ("sip:+4940%23@h", "", 0, "a"),
        ("sip:+331@h", "", 0, "b a spare"),
        ("sip:+12052010123@h", "+13125550100", 0, "b a"),
        ("sip:+12052010123@h", "+12515550100", 0, "a b"),
        ("sip:+49900@h", "", 0, "number blocked by a rate deck"),
        ("sip:+81@h", "", 0, "no trunk of the route has a rate for this number"),
        ("sip:4940@h", "", 0, "no trunk of the route has a rate for this number"),
        ("sip:1205@h", "", 0, "b"),
        ("sip:112@h", "", 0, "a b spare"),
        ("sip:112123456789@h", "", 0, "a"),
    ] {
        let origin = CallOrigin { caller, now: Millis(now), ..CallOrigin::default() };
        let request = TrunkRequest { origin, ..request(uri) };
        assert_eq!(chosen(&mut selector(&[]), &routing, &request), want, "{uri}");
    }
    // A ported number is rated by its routing number, and a parameter in the URI alone is ignored.
    let uri = "sip:+4940;rn=+331@h";
    let ported = crate::RouteBy::Ported(Some("+331".into()));
    for (route_by, want) in [(Some(&ported), "b a spare"), (None, "a")] {
        let origin = CallOrigin { route_by, ..CallOrigin::default() };
        let request = TrunkRequest { origin, ..request(uri) };
        assert_eq!(chosen(&mut selector(&[]), &routing, &request), want);
    }
}

#[test]
fn exact_numbers_do_not_match_longer_numbers() {
    let callees = Some(["100", "200*"].into_iter().collect());
    let barring = crate::Barring { callees, status: 403, ..Default::default() };
    let routing = routing(Policy::InOrder, WhenDown::Try)
        .with_barrings(vec![barring])
        .with_emergency_numbers(vec!["1120000000".into()]);
    let screen = |uri| {
        let call = crate::InboundCall {
            origin: CallOrigin::default(),
            uri,
            asserted: &[],
            dialled_by: None,
            is_to_user: false,
        };
        routing.screen(&call, &mut crate::Steps::recording())
    };
    let barred = ["tel:100", "tel:1001", "tel:2001"].map(|uri| screen(uri).rejection.is_some());
    assert_eq!(barred, [true, false, true]);
    let uris = ["tel:112", "urn:service:sos", "tel:1120000000", "tel:1123456789"];
    assert_eq!(uris.map(|uri| screen(uri).is_emergency), [true, true, true, false]);
}

/// Returns routing with one route to the carrier `a`, which has one called number rule.
fn rewriting(prefix: &str, strip: usize, edit: crate::NumberEdit) -> Routing {
    let mut carrier = trunk("a", 1);
    carrier.policy.outbound.callee = vec![crate::NumberRule { prefix: String::new(), edit }];
    let route =
        Route { prefix: prefix.into(), strip, trunks: vec!["a".into()], ..Route::default() };
    Routing::new(vec![carrier], vec![route]).unwrap()
}

fn prepend(text: &str) -> crate::NumberEdit {
    crate::NumberEdit::Splice { strip: 0, prepend: text.into() }
}

#[test]
fn outbound_rules_cannot_turn_a_number_into_a_barred_one() {
    let callees = Some(["+882*", "+1900*", "+7*"].into_iter().collect());
    let barring = crate::Barring { name: "x".into(), callees, status: 403, ..Default::default() };
    let american = crate::NumberEdit::Format(crate::NumberFormat::Digits, crate::Country::new(1));
    for (prefix, strip, edit, number, want) in [
        ("9", 1, prepend(""), "9882123456", "barred by x"),
        ("0", 1, prepend(""), "000882123456", "barred by x"),
        ("0", 1, prepend(""), "000883123456", "a"),
        ("+49", 3, prepend("0"), "+490882123456", "barred by x"),
        ("+49", 3, prepend("0"), "+49882123456", "a"),
        ("+49", 3, prepend("0"), "+49+900123456", "no route"),
        ("0049", 4, prepend("0"), "0049+900123456", "no route"),
        ("", 0, american, "9005550123", "barred by x"),
        ("+", 1, prepend("7701"), "+4930123456", "a"),
        ("*67", 0, prepend(""), "*67882123456", "barred by x"),
        ("*67", 0, prepend(""), "*67883123456", "a"),
    ] {
        let routing = rewriting(prefix, strip, edit).with_barrings(vec![barring.clone()]);
        let uri = format!("sip:{number}@h");
        assert_eq!(chosen(&mut selector(&[]), &routing, &request(&uri)), want, "{number}");
    }
}

#[test]
fn outbound_rules_cannot_turn_a_number_into_one_with_another_price() {
    let file = b"code,rate\n49,0.01\n49900,2\n882,5\n";
    let table =
        holdline_deck::import(file, Default::default(), None, Millis(0)).unwrap().table.into();
    let version = holdline_deck::rates_id(file);
    let name = "a".into();
    let deck = crate::RateDeck { name, version, table, exchange_rate: None, currency: None };
    let routing = rewriting("+49", 3, prepend("0")).with_decks([("a".into(), deck)].into());
    let is_sent = ["sip:+4930123456@h", "sip:+490882123456@h", "sip:+49049900123@h"]
        .map(|uri| chosen(&mut selector(&[]), &routing, &request(uri)) == "a");
    assert_eq!(is_sent, [true, false, false]);
}

#[test]
fn the_parameters_of_a_redirect_do_not_lead_to_a_barred_number() {
    let callees = Some(["+882*"].into_iter().collect());
    let barring = crate::Barring { name: "x".into(), callees, status: 403, ..Default::default() };
    let routing = routing(Policy::InOrder, WhenDown::Try).with_barrings(vec![barring]);
    let followed = |number: &str, parameters: &str| {
        let dialed = format!("sip:{number}@h");
        let request = request(&dialed);
        let flow = holdline_model::Flow::udp(request.local, ([10, 0, 0, 2], 5060).into());
        let target = Target::new("b".into(), flow, format!("sip:{number}{parameters}@10.0.0.2"));
        routing.redirected_to(target, &request).map(|target| target.uri)
    };
    assert_eq!(followed("+4930123", ";rn=+8821234567"), None);
    assert_eq!(followed("+4930123", ";rn=+4940123").unwrap(), "sip:+4930123;rn=+4940123@10.0.0.2");
    assert_eq!(followed("1234567", ";phone-context=+882").unwrap(), "sip:1234567@10.0.0.2");
}

#[test]
fn trunk_rules_do_not_change_112_or_911_even_if_unconfigured() {
    let mut carrier = trunk("a", 1);
    let edit = crate::NumberEdit::Splice { strip: 1, prepend: "77".into() };
    carrier.policy.outbound.callee = vec![crate::NumberRule { prefix: String::new(), edit }];
    let any = Route { trunks: vec!["a".into()], ..Route::default() };
    let routing = Routing::new(vec![carrier], vec![any]).unwrap();
    for (uri, want) in
        [("tel:112", "112"), ("tel:911", "911"), ("urn:service:sos", "112"), ("tel:113", "7713")]
    {
        let is_emergency = routing.is_emergency(uri, &CallOrigin::default());
        let request = TrunkRequest { is_emergency, ..request(uri) };
        let choice = selector(&[]).choose(&routing, &crate::NoNames, &request);
        let TrunkChoice::Targets(targets) = choice else { panic!("{uri}: {choice:?}") };
        let redirected = routing.redirected_to(targets[0].clone(), &request).unwrap();
        assert_eq!(
            [&targets[0], &redirected].map(|target| Routing::number(&target.uri)),
            [want; 2]
        );
    }
}

#[test]
fn a_carrier_prices_the_jurisdiction_of_the_caller_id_that_it_is_shown() {
    let alabama = "+12515550100";
    let illinois = "+13125550100";
    let mut carrier = trunk("a", 1);
    carrier.policy.outbound.caller_ids = Some([alabama, illinois].into_iter().collect());
    carrier.policy.outbound.default_caller_id = Some(alabama.to_owned());
    let edit = crate::NumberEdit::Splice { strip: 1, prepend: "77".into() };
    carrier.policy.outbound.caller = vec![crate::NumberRule { prefix: String::new(), edit }];
    let file = b"code,inter,intra,ij\n1205,0.005,0.05,0.02\n";
    let table =
        holdline_deck::import(file, Default::default(), None, Millis(0)).unwrap().table.into();
    let name = "a".into();
    let version = holdline_deck::rates_id(file);
    let deck = crate::RateDeck { name, version, table, exchange_rate: None, currency: None };
    let any = Route { trunks: vec!["a".into()], ..Route::default() };
    let routing = Routing::new(vec![carrier], vec![any]).unwrap();
    let routing = routing.with_decks([("a".into(), deck)].into());
    for (caller, want) in [
        (illinois, "0.0050"),
        (alabama, "0.0500"),
        ("+12125550100", "0.0500"),
        ("anonymous", "0.0200"),
    ] {
        let origin = CallOrigin { caller, ..CallOrigin::default() };
        let rate = routing.cost_rate(&"a".into(), "+12052010123", &origin).unwrap();
        assert_eq!(rate.terms.per_minute.to_string(), want, "{caller}");
    }
}

#[test]
fn a_carrier_prices_and_blocks_by_the_origin_of_the_caller_id_that_it_is_sent() {
    let mut carrier = trunk("a", 1);
    let callers = ["+4930123456", "+12125550100"];
    carrier.policy.outbound.caller_ids = Some(callers.into_iter().collect());
    carrier.policy.outbound.default_caller_id = Some("+4930123456".to_owned());
    let file = b"code,EEA,non-EEA\n33,0.01,0.2\n34,0.01,blocked\n";
    let table =
        holdline_deck::import(file, Default::default(), None, Millis(0)).unwrap().table.into();
    let name = "a".into();
    let version = holdline_deck::rates_id(file);
    let deck = crate::RateDeck { name, version, table, exchange_rate: None, currency: None };
    let any = Route { trunks: vec!["a".into()], ..Route::default() };
    let routing = Routing::new(vec![carrier], vec![any]).unwrap();
    let routing = routing.with_decks([("a".into(), deck)].into());
    for (caller, want, is_blocked) in [
        ("+4930123456", "0.0100", false),
        ("+12125550100", "0.2000", true),
        ("+8613800138000", "0.0100", false),
        ("anonymous", "0.2000", true),
    ] {
        let origin = CallOrigin { caller, ..CallOrigin::default() };
        let rate = routing.cost_rate(&"a".into(), "+33123456789", &origin).unwrap();
        assert_eq!(rate.terms.per_minute.to_string(), want, "{caller}");
        let excluded = routing.unrated(&routing.trunks()[0], "+34123456789", &origin);
        assert_eq!(excluded.is_some(), is_blocked, "{caller}");
    }
}

/// Returns a group of the trunks `a`, `b` and `c`, for all numbers.
fn farm(change: impl FnOnce(&mut TrunkGroup, &mut [Trunk])) -> Routing {
    let mut trunks = vec![trunk("a", 1), trunk("b", 2), trunk("c", 3)];
    let members = ["a", "b", "c"].map(|name| member(name, 1, 1)).into();
    let mut group = TrunkGroup { name: "farm".into(), members, ..TrunkGroup::default() };
    change(&mut group, &mut trunks);
    let route = Route { group: Some("farm".into()), ..Route::default() };
    Routing::with_groups(trunks, vec![group], vec![route]).unwrap()
}

#[test]
fn a_drained_member_gets_no_new_calls() {
    let by_name = crate::Drained::Member("a".into());
    let by_host = crate::Drained::Host([10, 0, 0, 1].into());
    for drained in [by_name, by_host] {
        let routing = farm(|group, _| group.drained = vec![drained]);
        assert_eq!(chosen(&mut selector(&[]), &routing, &request("sip:1@h")), "b c");
    }
}

#[test]
fn a_route_test_says_that_a_member_is_drained() {
    let routing = farm(|group, _| group.drained = vec![crate::Drained::Member("a".into())]);
    let mut steps = crate::Steps::recording();
    selector(&[]).explain(&routing, &crate::NoNames, &request("sip:1@h"), &mut steps);
    let steps = steps.into_sentences().join("\n");
    assert!(steps.contains("\"a\" is drained") && steps.contains("\"b\" is up"), "{steps}");
}

#[test]
fn calls_with_the_same_header_meet_on_one_member() {
    let routing = farm(|group, _| {
        group.policy = Policy::Hash(HashOver::Header);
        group.hash_header = "X-Room".into();
    });
    let order = |room: u32, call_id: &str| {
        let text = format!(
            "INVITE sip:1@h SIP/2.0\r\nVia: SIP/2.0/UDP h;branch=z9hG4bK1\r\nFrom: <sip:a@h>;tag=1\r\n\
             To: <sip:1@h>\r\nCall-ID: {call_id}\r\nCSeq: 1 INVITE\r\nx-room: {room}\r\n\r\n"
        );
        let invite = Message::parse(text.into()).unwrap();
        let request = TrunkRequest { call_id, invite: Some(&invite), ..request("sip:1@h") };
        chosen(&mut selector(&[]), &routing, &request)
    };
    assert!((0..30).all(|room| order(room, "x") == order(room, "y")));
    let firsts: std::collections::BTreeSet<_> =
        (0..30).map(|room| order(room, "x").remove(0)).collect();
    assert_eq!(firsts.len(), 3);
}

#[test]
fn only_a_member_of_the_same_tenant_replaces_a_dead_one() {
    let routing = farm(|group, trunks| {
        group.rescues = true;
        trunks[1].tenant = "globex".into();
    });
    let request = request("sip:1@h");
    let mut selector = selector(&[]);
    let TrunkChoice::Targets(targets) = selector.choose(&routing, &crate::NoNames, &request) else {
        panic!("no targets");
    };
    let found = selector.replacements(&routing, &crate::NoNames, &targets[0], &[], &request);
    let found: Vec<_> = found.iter().map(|it| (it.trunk.as_str(), it.uri.as_str())).collect();
    assert_eq!(found, [("c", targets[2].uri.as_str()), ("a", targets[0].uri.as_str())]);
}
