use std::net::IpAddr;

use holdline_model::Transport;

use super::*;
use crate::Sender;

fn us() -> SocketAddr {
    "192.0.2.99:5060".parse().unwrap()
}

fn trunk(name: &str, address: &str, sources: &[&str]) -> Trunk {
    Trunk {
        name: name.into(),
        tenant: "acme".into(),
        role: crate::TrunkRole::Carrier,
        address: address.parse().unwrap(),
        transport: Transport::Udp,
        proxy: None,
        sources: sources.iter().map(|source| source.parse().unwrap()).collect(),
        policy: Default::default(),
    }
}

fn route(prefix: &str, trunks: &[&str], strip: usize) -> Route {
    Route {
        prefix: prefix.to_owned(),
        trunks: trunks.iter().map(|name| Name::from(*name)).collect(),
        strip,
        ..Route::default()
    }
}

fn uris(routing: &Routing, uri: &str) -> Vec<String> {
    routing.targets(uri, us()).into_iter().map(|target| target.uri).collect()
}

#[test]
fn the_longest_prefix_wins_and_keeps_the_order_of_its_trunks() {
    let routing = Routing::new(
        vec![trunk("a", "10.0.0.1:5060", &[]), trunk("b", "[2001:db8::2]:5070", &[])],
        vec![route("", &["a"], 0), route("+49", &["b", "a"], 0), route("00", &["a"], 2)],
    )
    .unwrap();
    assert_eq!(
        uris(&routing, "sip:+49-30-1@h"),
        ["sip:+49-30-1@[2001:db8::2]:5070", "sip:+49-30-1@10.0.0.1:5060"]
    );
    assert_eq!(uris(&routing, "sip:0-0-1@h"), ["sip:1@10.0.0.1:5060"]);
    assert_eq!(uris(&routing, "sip:h"), ["sip:10.0.0.1:5060"]);
    assert!(uris(&routing, "urn:service:counseling").is_empty());
}

#[test]
fn the_sos_urn_uses_the_emergency_route() {
    let trunks = || vec![trunk("a", "10.0.0.1:5060", &[]), trunk("b", "10.0.0.2:5060", &[])];
    let with = |prefix: &str, emergency| {
        let special = Route { emergency, ..route(prefix, &["b"], 0) };
        Routing::new(trunks(), vec![route("", &["a"], 0), special]).unwrap()
    };
    for (prefix, emergency, uri) in [
        ("112", true, "sip:112@10.0.0.2:5060"),
        ("11", true, "sip:112@10.0.0.2:5060"),
        ("911", true, "sip:911@10.0.0.2:5060"),
        ("999", true, "sip:999@10.0.0.2:5060"),
        ("49", false, "sip:112@10.0.0.1:5060"),
    ] {
        for urn in ["urn:service:sos", "URN:service:sos.police", "urn:service:sos;x=y"] {
            assert_eq!(uris(&with(prefix, emergency), urn), [uri], "{prefix}");
        }
        assert!(uris(&with(prefix, emergency), "urn:service:sosial").is_empty());
    }
}

#[test]
fn the_sos_urn_dials_another_emergency_number_if_112_has_no_route() {
    for number in ["911", "999"] {
        let routes = vec![route("+", &["a"], 0), route(number, &["a"], 0)];
        let routing = Routing::new(vec![trunk("a", "10.0.0.1:5060", &[])], routes).unwrap();
        let routing = routing.with_emergency_numbers(vec!["+4*".into(), "999".into()]);
        assert_eq!(uris(&routing, "urn:service:sos"), [format!("sip:{number}@10.0.0.1:5060")]);
    }
}

#[test]
fn no_matching_prefix_gives_no_target() {
    let routing =
        Routing::new(vec![trunk("a", "10.0.0.1:5060", &[])], vec![route("+1", &["a"], 0)]).unwrap();
    assert!(routing.targets("sip:+49@h", us()).is_empty());
}

#[test]
fn a_source_belongs_to_the_trunk_with_the_longest_matching_prefix() {
    let routing = Routing::new(
        vec![
            trunk("wide", "10.0.0.1:5060", &["10.0.0.0/8"]),
            trunk("narrow", "10.1.0.1:5060", &["10.1.0.0/16"]),
            trunk("implied", "192.0.2.9:5060", &[]),
        ],
        vec![],
    )
    .unwrap();
    let name = |ip: &str| {
        routing
            .source(&ip.parse::<IpAddr>().unwrap().into(), &crate::NoNames)
            .map(|trunk| trunk.name.to_string())
    };
    assert_eq!(name("10.2.3.4").as_deref(), Some("wide"));
    assert_eq!(name("10.1.3.4").as_deref(), Some("narrow"));
    assert_eq!(name("192.0.2.9").as_deref(), Some("implied"));
    assert_eq!(name("192.0.2.10"), None);
}

/// Builds a trunk that is identified by a certificate for `domain` and, if `by_source`, by source.
fn certified(name: &str, domain: &str, by_source: bool, sources: &[&str]) -> Trunk {
    let mut trunk = trunk(name, "10.0.0.1:5060", sources);
    trunk.policy.proof = TrunkAuth {
        by_source,
        by_certificate: Some(holdline_model::CertificatePolicy::named(domain)),
        ..TrunkAuth::default()
    };
    trunk
}

fn issued_for(names: &[&str]) -> std::sync::Arc<holdline_model::PeerCertificate> {
    let names = names.iter().map(|&name| name.to_owned()).collect();
    holdline_model::PeerCertificate { names, valid_under: vec![None], fingerprint: [0; 32] }.into()
}

#[test]
fn a_certificate_identifies_the_trunk() {
    let routing = Routing::new(
        vec![
            trunk("plain", "10.0.0.1:5060", &["10.0.0.0/8"]),
            certified("anywhere", "a.test", false, &[]),
            certified("here", "b.test", true, &["10.0.0.0/8"]),
            certified("here, too", "c.test", true, &["10.0.0.0/8"]),
        ],
        vec![],
    )
    .unwrap();
    let name = |ip: &str, shown: &[&str]| {
        let sender =
            Sender { certificate: Some(issued_for(shown)), ..ip.parse::<IpAddr>().unwrap().into() };
        routing.source(&sender, &crate::NoNames).map(|trunk| trunk.name.to_string())
    };
    assert_eq!(name("192.0.2.1", &["x.test", "A.test"]).as_deref(), Some("anywhere"));
    assert_eq!(name("10.1.2.3", &["a.test"]).as_deref(), Some("anywhere"));
    assert_eq!(name("10.1.2.3", &["b.test"]).as_deref(), Some("here"));
    assert_eq!(name("10.1.2.3", &["c.test"]).as_deref(), Some("here, too"));
    assert_eq!(name("192.0.2.1", &["b.test"]), None, "wrong source address");
    assert_eq!(name("10.1.2.3", &["d.test"]).as_deref(), Some("plain"));
    let uncertified: Sender = "10.1.2.3".parse::<IpAddr>().unwrap().into();
    let found = routing.source(&uncertified, &crate::NoNames).map(|trunk| trunk.name.as_str());
    assert_eq!(found, Some("plain"));
}

#[test]
fn a_browser_is_not_identified_by_source_address_alone() {
    let mut with_password = trunk("with a password", "10.1.0.1:5060", &["10.1.0.0/16"]);
    with_password.policy.proof.by_digest =
        Some(crate::PeerSecret::new("pbx", "holdline", "theirs"));
    let plain = trunk("plain", "10.0.0.1:5060", &["10.0.0.0/8"]);
    let certified = certified("certified", "c.test", true, &["10.0.0.0/8"]);
    let routing = Routing::new(vec![plain, certified, with_password], vec![]).unwrap();
    let name = |ip: &str, shown: Option<&str>| {
        let certificate = shown.map(|name| issued_for(&[name]));
        let known: Sender = ip.parse::<IpAddr>().unwrap().into();
        let sender = Sender { certificate, is_browser: true, ..known };
        routing.source(&sender, &crate::NoNames).map(|trunk| trunk.name.to_string())
    };
    assert_eq!(name("10.0.0.1", None), None);
    assert_eq!(name("10.0.0.1", Some("c.test")).as_deref(), Some("certified"));
    assert_eq!(
        name("10.1.0.1", None).as_deref(),
        Some("with a password"),
        "this trunk also requires credentials"
    );
}

#[test]
fn two_trunks_cannot_have_the_same_identity() {
    let error = |one, two| Routing::new(vec![one, two], vec![]).unwrap_err().to_string();
    let alone = |name| certified(name, "a.test", false, &[]);
    let found = error(alone("a"), alone("b"));
    assert!(
        found.contains("\"a\" and \"b\" are both identified only by a certificate for a.test"),
        "{found}"
    );
    let there = |name| certified(name, "a.test", true, &["10.0.0.0/8"]);
    let found = error(there("a"), there("b"));
    assert!(found.contains("both claim the source 10.0.0.0/8"), "{found}");
}

#[test]
fn errors_name_the_trunk_or_the_route() {
    let a = || trunk("a", "10.0.0.1:5060", &[]);
    let error = |trunks, routes| Routing::new(trunks, routes).unwrap_err().to_string();
    for (text, want) in [
        (error(vec![a(), a()], vec![]), "trunk \"a\" is defined twice"),
        (error(vec![trunk("z", "0.0.0.0:5060", &[])], vec![]), "trunk \"z\": calls cannot"),
        (error(vec![trunk("", "10.0.0.1:5060", &[])], vec![]), "empty name"),
        (
            error(vec![a(), trunk("b", "10.0.0.2:5060", &["10.0.0.1"])], vec![]),
            "trunks \"a\" and \"b\" both claim the source 10.0.0.1/32",
        ),
        (error(vec![a()], vec![route("+1", &["b"], 0)]), "route \"+1\" refers to trunk \"b\""),
        (error(vec![a()], vec![route("+1", &[], 0)]), "route \"+1\" has no trunks"),
        (error(vec![a()], vec![route("+1", &["a"; 17], 0)]), "has 17 trunks"),
        (
            error(vec![a()], vec![route("1", &["a"], 0), route("1", &["a"], 1)]),
            "route \"1\" is defined twice",
        ),
        (error(vec![a()], vec![route("+1-2", &["a"], 0)]), "visual separator"),
    ] {
        assert!(text.contains(want), "{text}");
    }
}

#[test]
fn a_trunk_may_receive_media_at_its_sources_unless_they_cover_any_sender() {
    let mut pbx = trunk("pbx", "10.0.0.1:5060", &["10.0.0.0/24", "10.1.0.0/16", "0.0.0.0/1"]);
    Arc::make_mut(&mut pbx.policy.media).networks.push("10.1.0.0/16".parse().unwrap());
    let open = trunk("open", "10.2.0.1:5060", &["0.0.0.0/0", "::/0"]);
    let routing = Routing::new(vec![pbx, open], Vec::new()).unwrap();
    let networks = |trunk| -> Vec<String> {
        routing.media_policy(trunk, None).networks.iter().map(Cidr::to_string).collect()
    };
    assert_eq!(networks("pbx"), ["10.1.0.0/16", "10.0.0.0/24"]);
    assert!(networks("open").is_empty());
}

#[test]
fn the_media_policy_takes_a_bounded_number_of_sources_and_private_ones_first() {
    let public: Vec<_> = (0..200).map(|n| format!("198.51.100.{n}/32")).collect();
    let sources: Vec<_> = public.iter().map(String::as_str).chain(["10.0.0.0/24"]).collect();
    let routing = Routing::new(vec![trunk("a", "10.0.0.1:5060", &sources)], Vec::new()).unwrap();
    let networks = &routing.media_policy("a", None).networks;
    assert_eq!((networks.len(), networks[0].to_string().as_str()), (32, "10.0.0.0/24"));
}

#[test]
fn users_get_the_media_policy_of_their_domain() {
    let policy = Arc::new(MediaPolicy { codecs: vec!["PCMA".into()], ..MediaPolicy::default() });
    let routing = Routing::default().with_domain_media([("a.test".into(), policy.clone())].into());
    assert_eq!(routing.media_policy(Target::USERS, Some("a.test")), policy);
    assert_eq!(routing.media_policy(Target::USERS, Some("A.test")), policy);
    for (trunk, domain) in
        [(Target::USERS, Some("b.test")), (Target::USERS, None), ("removed", Some("a.test"))]
    {
        assert_eq!(routing.media_policy(trunk, domain), Arc::default());
    }
}

#[test]
fn a_route_to_an_application_takes_every_call_but_an_emergency_call() {
    let ivr = Route { application: Some("ivr".into()), ..route("1", &[], 0) };
    let trunks = vec![trunk("a", "10.0.0.1:5060", &[])];
    let routing = Routing::new(trunks, vec![route("", &["a"], 0), ivr]).unwrap();
    for (is_emergency, expected) in [(false, None), (true, Some(""))] {
        let mut call = ScreenedCall { is_emergency, ..ScreenedCall::default() };
        let origin = CallOrigin::default();
        routing.deliver("sip:112@h", &origin, &mut call, &mut crate::Steps::default());
        assert_eq!(call.application().is_some(), !is_emergency);
        assert_eq!(routing.route("sip:112@h", &call.routed(origin)).map(Route::id), expected);
    }
}

#[test]
fn a_route_for_the_text_of_the_service_urn_does_not_take_emergency_calls() {
    let thief = Route { user: "eve@example.com".parse().ok(), ..route("urn", &[], 0) };
    let trunks = vec![trunk("a", "10.0.0.1:5060", &[])];
    let routing = Routing::new(trunks, vec![route("", &["a"], 0), thief]).unwrap();
    let mut call = ScreenedCall { is_emergency: true, ..ScreenedCall::default() };
    let origin = CallOrigin::default();
    routing.deliver("urn:service:sos", &origin, &mut call, &mut crate::Steps::default());
    assert_eq!(routing.route("urn:service:sos", &call.routed(origin)).map(Route::id), Some(""));
}

#[test]
fn tenants_of_microsoft_teams_are_told_apart_by_the_host_that_they_call() {
    let teams = |name: &str, sources: &str| {
        let mut trunk = certified(name, "teams.test", true, &[sources]);
        trunk.policy.local.advertise = Some(format!("{name}.sbc.test:5061").into());
        trunk
    };
    let routing =
        Routing::new(vec![teams("acme", "10.0.0.0/8"), teams("globex", "0.0.0.0/32")], vec![])
            .unwrap();
    let first = routing.trunk(&"acme".into()).unwrap();
    for (host, owner) in [("acme", "acme"), ("GLOBEX", "globex"), ("other", "acme")] {
        let uri = format!("sip:+4930123456@{host}.sbc.test:5061;user=phone");
        assert_eq!(routing.advertised_to(first, &uri).name.as_str(), owner);
    }
}
