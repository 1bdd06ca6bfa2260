use holdline_routing::{CallOrigin, InboundCall, Steps, parse_time};
use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::load_cluster;
use crate::SharedConfig;

const DOCUMENT: &str = include_str!("rules.toml");

/// Returns the route that a call takes, or the response with which it is rejected.
fn outcome(shared: &SharedConfig, origin: CallOrigin<'_>, number: &str) -> String {
    let routing = shared.routing().unwrap();
    let uri = format!("sip:{number}@h");
    let call =
        InboundCall { origin, uri: &uri, asserted: &[], dialled_by: None, is_to_user: false };
    let screened = routing.screen(&call, &mut Steps::recording());
    let origin =
        CallOrigin { caller: screened.caller.as_deref().unwrap_or(origin.caller), ..origin };
    let route =
        routing.route(&screened.uri.unwrap_or(uri), &origin).map_or("none", |route| route.id());
    screened.rejection.map_or(route.to_owned(), |cause| format!("{} {}", cause.status, cause.text))
}

fn office() -> CallOrigin<'static> {
    let now = parse_time("2030-01-07T12:00:00Z").unwrap();
    CallOrigin {
        now,
        pop: "fra",
        tenant: "acme",
        trunk: "office",
        caller: "0305550123",
        ..CallOrigin::default()
    }
}

#[test]
fn rules_conditions_and_barrings_select_the_expected_route() {
    let (shared, warnings) = load_cluster(DOCUMENT).unwrap();
    assert_eq!(warnings, [""; 0]);
    let at = |time| CallOrigin { now: parse_time(time).unwrap(), ..office() };
    let night = at("2030-01-07T19:00:00Z");
    let carrier =
        CallOrigin { trunk: "carrier-a", tenant: "default", caller: "+2345550100", ..night };
    for (origin, number, expected) in [
        (office(), "0033123456", "+33"),
        (night, "0033123456", "france-off-peak"),
        (CallOrigin { tenant: "other", ..night }, "0033123456", "+33"),
        (office(), "0012125550123", ""),
        (CallOrigin { caller: "0305550199", ..office() }, "0012125550123", "fax"),
        (CallOrigin { caller: "0305550199", pop: "ams", ..office() }, "0012125550123", ""),
        (CallOrigin { caller: "+49305550199", trunk: "carrier-a", ..office() }, "+1212", "none"),
        (office(), "0900-123456", "403 barred by premium: not in the contract"),
        (office(), "%30900123456", "403 barred by premium: not in the contract"),
        (office(), "09001000123", ""),
        (CallOrigin { tenant: "other", ..office() }, "0900123456", ""),
        (carrier, "+4930555", "603 barred by wangiri until 2030-01-31T18:00:00Z: ticket 4711"),
        (CallOrigin { now: at("2030-01-31T18:00:00Z").now, ..carrier }, "+4930555", "none"),
        (CallOrigin { trunk: "users", ..office() }, "0033123456", "+33"),
        (CallOrigin { trunk: "users", tenant: "other", ..office() }, "0033123456", ""),
        (carrier, "110", "110"),
        (carrier, "112", ""),
    ] {
        assert_eq!(outcome(&shared, origin, number), expected, "{number} {origin:?}");
    }
}

#[test]
fn each_invalid_value_is_reported_with_its_line() {
    let mistakes = [
        ("Europe/Berlin", "Europe/Berln", "did you mean \"Europe/Berlin\""),
        ("sat,sun", "weekend", "is not a valid time window"),
        ("[\"office\"]", "[\"ofice\"]", "did you mean \"office\""),
        ("[\"fra\"]", "[]", "the list has 0 entries"),
        (r"(\d\d)", r"(\d{99}){99}", "is too complex"),
        ("X-Internal-*", "v", "that rules may change"),
        ("copy = \"From\"", "copy = \"Authorization\"", "that rules may change"),
        ("\"{tenant}\"", r#""a\r\nVia: b""#, "is not a header value"),
        ("sbc.example.com", "a>;b", "is not a host"),
        ("status = 603", "status = 200", "200 is out of range"),
        ("T18:00:00Z", "T18:00:00", "is not a timestamp with a UTC offset"),
        ("0.012", "-1", "is not a valid cost"),
        ("prepend = \"7701\"", "prepend = \"7\", country = 1", "do not form a number rule"),
        ("\"fax\"", "\"france-off-peak\"", "is defined twice"),
    ];
    let text = mistakes
        .iter()
        .fold(DOCUMENT.to_owned(), |text, (good, bad, _)| text.replacen(good, bad, 1));
    let error = load_cluster(&text).unwrap_err();
    for (good, _, message) in mistakes {
        let at = format!(
            "cluster.toml:{}:",
            DOCUMENT.lines().position(|line| line.contains(good)).unwrap() + 1
        );
        assert!(
            error.lines().any(|line| line.starts_with(&at) && line.contains(message)),
            "{at} {message}\n{error}"
        );
    }
}

#[test]
fn a_shadowed_route_causes_a_warning() {
    let text = DOCUMENT.replace("name = \"france-off-peak\"", "name = \"late\"\npriority = 2");
    assert_eq!(
        load_cluster(&text).unwrap().1,
        ["route \"late\" is never used: route \"+33\" always matches first"]
    );
}

#[test]
fn fuzzed_values_are_rejected_or_route_without_a_panic() {
    let pieces = ["", "$", "*", "é", "{", "(", "-", ":", " ", ",", "%", "99999", "0", "+", "|"];
    let text = DOCUMENT.to_owned();
    let mut rng = SplitMix64::seed_from_u64(22);
    let mut accepted = 0;
    let mut draw = |below: usize| usize::try_from(rng.next_u64() >> 40).unwrap() % below;
    let quotes: Vec<usize> = text.match_indices(['"', '\'']).map(|(at, _)| at).collect();
    for _ in 0..600 {
        let value = quotes.as_chunks::<2>().0[draw(quotes.len() / 2)];
        let mut text = text.clone();
        let at = value[0] + 1 + draw(value[1] - value[0]);
        text.replace_range(at..value[1].min(at + draw(3)), pieces[draw(pieces.len())]);
        if let Ok((shared, _)) = load_cluster(&text) {
            let number: String = (0..draw(99)).map(|_| pieces[draw(pieces.len())]).collect();
            outcome(&shared, CallOrigin { caller: &number, ..office() }, &number.replace(' ', ""));
            accepted += 1;
        }
    }
    assert!((50..550).contains(&accepted), "{accepted}");
}
