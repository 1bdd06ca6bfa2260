use std::num::NonZeroU16;

use holdline_model::Transport;

use super::*;
use crate::routing::{GroupMember, Route, TrunkGroup};
use crate::trunks::{TrunkHealth, TrunkStanding, TrunkTrials};

fn trunk(name: &str, last: u8) -> Trunk {
    Trunk {
        name: name.into(),
        tenant: "acme".into(),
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

/// Two trunks at first, one to fall back upon; emergency calls by the same trunks.
fn routing(policy: Policy, when_down: WhenDown) -> Routing {
    let trunks = vec![trunk("a", 1), trunk("b", 2), trunk("spare", 3)];
    let members = vec![member("spare", 1, 2), member("a", 1, 1), member("b", 1, 1)];
    let group = TrunkGroup { name: "out".into(), policy, members, when_down };
    let route = |prefix: &str, emergency| Route {
        prefix: prefix.into(),
        group: Some("out".into()),
        emergency,
        ..Route::default()
    };
    Routing::with_groups(trunks, vec![group], vec![route("", false), route("112", true)]).unwrap()
}

fn view(gates: &[(&str, TrunkGate)]) -> Arc<TrunksView> {
    let health = |gate: &TrunkGate| TrunkHealth {
        gate: gate.clone(),
        standing: TrunkStanding::Active,
        prober: None,
        latency_ms: None,
        quality: None,
        calls: 0,
    };
    let trunks = gates.iter().map(|(name, gate)| (Name::from(*name), health(gate)));
    Arc::new(TrunksView { trunks: trunks.collect(), ..TrunksView::default() })
}

fn selector(gates: &[(&str, TrunkGate)]) -> Selector {
    let mut selector = Selector::new(0);
    selector.set_view(view(gates));
    selector
}

fn ask(uri: &str) -> TrunkRequest<'_> {
    TrunkRequest {
        uri,
        call_id: "x",
        source: [192, 0, 2, 1].into(),
        local: ([10, 1, 0, 1], 5060).into(),
        from: None,
        is_emergency: false,
        origin: CallOrigin::default(),
    }
}

fn chosen(selector: &mut Selector, routing: &Routing, ask: &TrunkRequest<'_>) -> String {
    match selector.choose(routing, &crate::NoNames, ask) {
        TrunkChoice::Targets(targets) => {
            targets.iter().map(|target| target.trunk.as_str()).collect::<Vec<_>>().join(" ")
        }
        TrunkChoice::NoRoute => "no route".to_owned(),
        TrunkChoice::NoTransit => "no transit".to_owned(),
        TrunkChoice::Refused(cause) => cause.text.to_string(),
        TrunkChoice::NotSecure => "not secure".to_owned(),
        TrunkChoice::AllDown { until } => format!("down until {:?}", until.map(|at| at.0)),
    }
}

const SHUT: TrunkGate = TrunkGate::Shut { until: Some(Millis(900)) };

#[test]
fn priorities_come_in_order_whatever_the_order_of_writing() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    assert_eq!(chosen(&mut selector(&[]), &routing, &ask("sip:1@h")), "a b spare");
}

#[test]
fn a_trunk_that_is_down_is_left_out_while_another_is_usable() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    for (down, want) in [(&["a"][..], "b spare"), (&["a", "b"], "spare"), (&["spare"], "a b")] {
        let gates: Vec<_> = down.iter().map(|name| (*name, SHUT)).collect();
        assert_eq!(chosen(&mut selector(&gates), &routing, &ask("sip:1@h")), want);
    }
}

#[test]
fn when_all_are_down_they_are_tried_or_the_call_is_refused() {
    let gates = [("a", SHUT), ("b", TrunkGate::Shut { until: Some(Millis(700)) }), ("spare", SHUT)];
    let try_all = routing(Policy::InOrder, WhenDown::Try);
    assert_eq!(chosen(&mut selector(&gates), &try_all, &ask("sip:1@h")), "a b spare");
    let refuse = routing(Policy::InOrder, WhenDown::Refuse);
    let down = "down until Some(700)";
    assert_eq!(chosen(&mut selector(&gates), &refuse, &ask("sip:1@h")), down);
}

#[test]
fn an_emergency_call_tries_trunks_that_are_down_after_the_others() {
    let routing = routing(Policy::InOrder, WhenDown::Refuse);
    let mut all_down = selector(&[("a", SHUT), ("b", SHUT), ("spare", SHUT)]);
    assert_eq!(chosen(&mut all_down, &routing, &ask("sip:112@h")), "a b spare");
    let flagged = TrunkRequest { is_emergency: true, ..ask("sip:1@h") };
    assert_eq!(chosen(&mut selector(&[("a", SHUT)]), &routing, &flagged), "b spare a");
}

#[test]
fn nobody_calls_a_disabled_trunk() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    let off = TrunkGate::Disabled;
    let mut some = selector(&[("a", off.clone())]);
    assert_eq!(chosen(&mut some, &routing, &ask("sip:112@h")), "b spare");
    let mut none = selector(&[("a", off.clone()), ("b", off.clone()), ("spare", off)]);
    assert_eq!(chosen(&mut none, &routing, &ask("sip:112@h")), "down until None");
}

#[test]
fn a_trial_is_made_once_and_only_by_a_call_that_tries_the_trunk_first() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    let trials = TrunkTrials::new(1);
    let mut first = selector(&[("a", TrunkGate::Trial(trials.clone()))]);
    assert_eq!(chosen(&mut first, &routing, &ask("sip:1@h")), "a b spare");
    assert_eq!(chosen(&mut first, &routing, &ask("sip:1@h")), "b spare", "the trial is taken");
    assert!(!trials.has_any());
    let trials = TrunkTrials::new(1);
    let mut second = selector(&[("b", TrunkGate::Trial(trials.clone()))]);
    assert_eq!(chosen(&mut second, &routing, &ask("sip:1@h")), "a spare");
    assert!(trials.has_any(), "b would not have been tried for certain");
}

#[test]
fn calls_given_since_they_were_counted_count() {
    let routing = routing(Policy::LeastCalls, WhenDown::Try);
    let mut selector = Selector::new(0);
    let mut counted = view(&[("a", TrunkGate::Open), ("b", TrunkGate::Open)]);
    Arc::make_mut(&mut counted).trunks.get_mut(&Name::from("a")).unwrap().calls = 3;
    selector.set_view(counted.clone());
    let mut first = || chosen(&mut selector, &routing, &ask("sip:1@h"))[..1].to_owned();
    assert_eq!([first(), first(), first()], ["b", "b", "b"]);
    let fourth = [first(), first()];
    assert!(fourth.contains(&"a".to_owned()) && fourth.contains(&"b".to_owned()));
    selector.set_view(counted);
    assert_eq!(chosen(&mut selector, &routing, &ask("sip:1@h")), "b a spare");
}

#[test]
fn a_hash_leads_the_same_to_the_same() {
    for (over, other) in [
        (HashOver::CallId, TrunkRequest { call_id: "y", ..ask("sip:1@h") }),
        (HashOver::Source, TrunkRequest { source: [192, 0, 2, 9].into(), ..ask("sip:1@h") }),
        (HashOver::User, ask("sip:2@h")),
    ] {
        let routing = routing(Policy::Hash(over), WhenDown::Try);
        let mut selector = selector(&[]);
        let first = chosen(&mut selector, &routing, &ask("sip:1@h"));
        assert_eq!(chosen(&mut selector, &routing, &ask("sip:1@h")), first);
        assert_eq!(chosen(&mut selector, &routing, &other).len(), first.len());
    }
}

#[test]
fn what_no_route_leads_to_has_no_trunk() {
    let routing = routing(Policy::InOrder, WhenDown::Refuse);
    assert_eq!(chosen(&mut selector(&[]), &routing, &ask("urn:service:counseling")), "no route");
}

#[test]
fn calls_from_a_trunk_leave_by_trunks_of_its_tenant_and_of_those_that_are_named() {
    let routing = routing(Policy::InOrder, WhenDown::Try);
    let from = |tenant: &str, transit: &[&str]| {
        let mut trunk = Trunk { tenant: tenant.into(), ..trunk("from", 9) };
        trunk.policy.transit = transit.iter().map(|tenant| (*tenant).into()).collect();
        trunk
    };
    let chosen = |from: &Trunk, uri: &str| {
        chosen(&mut selector(&[]), &routing, &TrunkRequest { from: Some(from), ..ask(uri) })
    };
    assert_eq!(chosen(&from("acme", &[]), "sip:1@h"), "a b spare");
    assert_eq!(chosen(&from("other", &["third"]), "sip:1@h"), "no transit");
    assert_eq!(chosen(&from("other", &["third", "acme"]), "sip:1@h"), "a b spare");
    assert_eq!(chosen(&from("other", &["*"]), "sip:1@h"), "a b spare");
    assert_eq!(chosen(&from("other", &[]), "sip:112@h"), "a b spare", "an emergency");
    assert_eq!(chosen(&from("other", &[]), "sip:1122@h"), "a b spare", "a slip of the finger");
    assert_eq!(chosen(&from("other", &[]), "sip:112123456789@h"), "no transit");
}

#[test]
fn rate_decks_order_the_trunks_and_leave_some_out() {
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
        let (table, exchange_rate) = (deck.unwrap().table.into(), rate.parse().unwrap());
        (name.into(), crate::TrunkDeck { name: name.into(), table, exchange_rate })
    });
    let routing = routing(Policy::LeastCost, WhenDown::Try).with_decks(decks.into());
    for (uri, caller, now, want) in [
        ("sip:+4930@h", "", 0, "a b"),
        ("sip:004930@h", "", 1_798_761_600_000, "b a"),
        ("sip:+4940@h", "", 0, "a"),
        ("sip:+4940%23@h", "", 0, "a"),
        ("sip:+331@h", "", 0, "b a spare"),
        ("sip:+12052010123@h", "+13125550100", 0, "b a"),
        ("sip:+12052010123@h", "+12515550100", 0, "a b"),
        ("sip:+49900@h", "", 0, "a rate deck has this number blocked"),
        ("sip:+81@h", "", 0, "no trunk of the route has a rate for this number"),
        ("sip:112@h", "", 0, "a b spare"),
        ("sip:112123456789@h", "", 0, "a"),
    ] {
        let origin = CallOrigin { caller, now: Millis(now), ..CallOrigin::default() };
        let ask = TrunkRequest { origin, ..ask(uri) };
        assert_eq!(chosen(&mut selector(&[]), &routing, &ask), want, "{uri}");
    }
}

#[test]
fn a_number_with_more_digits_is_another_number() {
    let callees = Some(["100", "200*"].into_iter().collect());
    let barring = crate::Barring { callees, status: 403, ..Default::default() };
    let routing = routing(Policy::InOrder, WhenDown::Try).with_barrings(vec![barring]);
    let screen = |uri| {
        let call = crate::InboundCall {
            origin: CallOrigin::default(),
            uri,
            asserted: &[],
            dialled_by: None,
        };
        routing.screen(&call, &|uri| uri == "tel:1120000000", &mut crate::Steps::kept())
    };
    let barred = ["tel:100", "tel:1001", "tel:2001"].map(|uri| screen(uri).refusal.is_some());
    assert_eq!(barred, [true, false, true]);
    let uris = ["tel:112", "urn:service:sos", "tel:1120000000", "tel:1123456789"];
    assert_eq!(uris.map(|uri| screen(uri).is_emergency), [true, true, true, false]);
}

#[test]
fn a_trunks_rules_leave_112_and_911_alone_though_nobody_has_configured_them() {
    let mut carrier = trunk("a", 1);
    let edit = crate::NumberEdit::Splice { strip: 1, prepend: "77".into() };
    carrier.policy.outbound.callee = vec![crate::NumberRule { prefix: String::new(), edit }];
    let any = Route { trunks: vec!["a".into()], ..Route::default() };
    let routing = Routing::new(vec![carrier], vec![any]).unwrap();
    for (uri, want) in
        [("tel:112", "112"), ("tel:911", "911"), ("urn:service:sos", "112"), ("tel:113", "7713")]
    {
        let choice = selector(&[]).choose(&routing, &crate::NoNames, &ask(uri));
        let TrunkChoice::Targets(targets) = choice else { panic!("{uri}: {choice:?}") };
        let redirected = routing.redirected_to(targets[0].clone(), &ask(uri)).unwrap();
        assert_eq!([&targets[0], &redirected].map(|it| Routing::number(&it.uri)), [want; 2]);
    }
}
