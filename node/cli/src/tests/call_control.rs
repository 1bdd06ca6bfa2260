//! Placing and controlling calls.

use super::*;

const CREATE: &str = "call create +4930555101 --caller +4930555100 --tenant acme \
    --connect-to +4930555102 --metadata order=A-17";

fn cluster() -> TestCluster {
    let cluster = TestCluster::of(1);
    let client = holdline_api::Client::new(
        vec![cluster.url.clone()],
        ureq::tls::TlsConfig::builder(),
        |_| Some(TOKEN.to_owned()),
    );
    let number = serde_json::json!({"tenant": "acme", "target": "number:+4915112345678"});
    let number = serde_json::from_value(number).unwrap();
    client.send(holdline_api::put_number("+4930555100", &Default::default(), &number)).unwrap();
    cluster
}

fn line(cluster: &TestCluster, line: &str) -> Ran {
    holdline(&[&grammar::words(line)[..], &["--url", &cluster.url]].concat())
}

#[test]
fn a_repeat_with_the_same_key_shows_the_first_call() {
    let cluster = cluster();
    let first = line(&cluster, &format!("{CREATE} --key monday")).out;
    has(&first, &["to +4930555101 is queued"]);
    assert_eq!(line(&cluster, &format!("{CREATE} --key monday")).out, first);
    assert_ne!(line(&cluster, CREATE).out, first);
    let listed = shown(&cluster, &["call", "list", "--status", "queued"]);
    assert_eq!(listed.lines().count(), 3, "{listed}");
    let id = first.split(' ').nth(1).unwrap();
    has(
        &shown(&cluster, &["call", "show", id]),
        &["queued, placed by the API", "metadata order=A-17"],
    );
    has(&listed, &["api>"]);
    has(&shown(&cluster, &["call", "show", &format!("CA{id}000000000000")]), &[id]);
}

#[test]
fn wait_fails_if_the_call_is_not_answered() {
    let (code, error) = line(&cluster(), &format!("{CREATE} --timeout 1s --wait")).error();
    assert!(code == FAILED && error.starts_with("the call was not answered: "), "{error}");
}

#[test]
fn a_call_needs_exactly_one_kind_of_instructions() {
    for rest in ["", "--connect-to 2 --application ivr"] {
        let line = format!("holdline call create 1 --caller 3 {rest}");
        assert!(Args::try_parse_from(grammar::words(&line)).is_err(), "{line}");
    }
}

#[test]
fn orders_are_confirmed_or_rejected_with_their_cause() {
    let cluster = TestCluster::of(1);
    let call = cluster.call("49691", 200);
    let ended = cluster.call("49692", 486);
    has(&line(&cluster, &format!("call digits {call} 12#")).out, &["digits to the callee"]);
    has(&line(&cluster, &format!("call hold {call}")).out, &[&format!("holding call {call}")]);
    has(&line(&cluster, &format!("call show {call}")).out, &["in-progress, on hold"]);
    has(&line(&cluster, "call list").out, &[" held "]);
    let (code, error) = line(&cluster, &format!("call transfer {ended} +4930555103")).error();
    assert!(code == FAILED && error.contains("the call has ended"), "{error}");
}
