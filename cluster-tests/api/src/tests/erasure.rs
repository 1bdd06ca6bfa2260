//! An erasure reaches every copy: a marker number is searched for in the response of every read and
//! in every table, so that a new endpoint or record is covered without a change here.

use std::collections::BTreeSet;

use holdline_control::health::rules::AlarmKind;
use holdline_model::alarm::{AlarmCommand, AlarmReview, AlarmTable};
use holdline_model::{CallId, Command, limits};
use holdline_storage::Table;

use super::privacy::{count, steps};
use super::twilio::Account;
use super::*;

/// What all marker numbers have in common. Each use has its own last digit.
const STEM: &str = "30765432";
const MARKERS: u8 = 10;
const BACKUP: &str = "/v1/snapshot";

fn marker(n: u8) -> String {
    format!("+49{STEM}{n}")
}

/// Sends `POST PATH BODY` with an idempotency key, and asserts that it succeeds.
async fn post(cluster: &TestCluster, key: &str, path: &str, body: Value) {
    let line = format!("POST {path} {body}");
    let keyed = with_headers(request(&line), &[("idempotency-key", key)]);
    let response = send(cluster.options(), keyed).await;
    assert!(response.status.is_success(), "{line}: {}", response.body);
}

async fn hang_up(cluster: &TestCluster, call: CallId) {
    assert!(run(cluster, &format!("DELETE /v1/calls/{call}")).await.status.is_success());
    cluster.wait_until_idle();
}

/// Uses the markers in every way that leaves a copy, and returns the calls, which have all ended.
async fn use_markers(cluster: &TestCluster) -> Vec<CallId> {
    // From now on, events are also stored for streams.
    assert_eq!(get(cluster, "/v1/events?follow=false").await.status, 200);
    hang_up(cluster, cluster.call(&marker(0), 200)).await;
    cluster.call(&marker(1), 486);

    // The calls' own CDRs have neither a party to which they are transferred, nor their scripts.
    let call = cluster.call("49691", 200);
    post(cluster, "1", &format!("/v1/calls/{call}/transfer"), json!({"to": marker(2)})).await;
    hang_up(cluster, call).await;
    let call = cluster.call("49692", 200);
    let script = json!([{"verb": "pause", "length_s": 60}, {"verb": "dial", "to": marker(3)}]);
    post(cluster, "2", &format!("/v1/calls/{call}/redirect"), json!({"instructions": script}))
        .await;
    hang_up(cluster, call).await;

    let own = r#"{"tenant": "acme", "target": "number:+4915112345678"}"#;
    assert_eq!(put(cluster, "/v1/numbers/+4930555100", own).await.status, 200);
    let placed = json!({
        "tenant": "acme", "from": "+4930555100", "to": marker(4), "connect_to": marker(5),
        "metadata": {"customer": marker(4)},
        "status_callback": format!("https://127.0.0.1:9/?customer={}", marker(4)),
    });
    post(cluster, "3", "/v1/calls", placed).await;
    cluster.wait_until_idle();

    cluster.request_from(32, "INVITE", "49693", Some(&marker(6)));
    cluster.request_from(32, "MESSAGE", &marker(7), None);
    let invalid = json!({"tenant": "acme", "from": "+4930555100", "to": marker(8)});
    assert_eq!(run(cluster, &format!("POST /v1/calls {invalid}")).await.status, 400);
    cluster.wait_until_idle();

    let replica = &cluster.control.replica;
    let cause = format!("user {}@example.com has triggered a fraud rule", marker(9));
    let review = AlarmReview {
        revision: replica.singleton::<AlarmTable>().await.unwrap().revision,
        at: replica.clock.utc(),
        begin: vec![
            AlarmKind::FraudSuspected.alert(&"acme".into(), &cause, "check"),
            AlarmKind::PasswordGuessing.finding("cluster", &cause, "check"),
        ],
        ..AlarmReview::default()
    };
    let raise = Command::Alarm(Box::new(AlarmCommand::Review(review)));
    cluster.block_on(replica.committed(&raise)).unwrap();

    // An operator searches before erasing, which is audited.
    for path in ["cdrs?number=%2B", "traces?q=%2B", "traces/%2B"] {
        get(cluster, &format!("/v1/{path}49{STEM}0")).await;
    }
    let calls = cluster.raft.state().calls(None, usize::MAX).unwrap().calls;
    calls.iter().map(|call| call.call).collect()
}

/// Returns the URI of every read: for each of the calls, and with each value of an enumeration.
fn reads(calls: &[CallId]) -> BTreeSet<String> {
    let more = ["events?follow=false&after=oldest", "audit?limit=1000", "top/callers"];
    let more = more.into_iter().chain(["top/destinations", "calls?state=any"]);
    let mut uris: BTreeSet<_> = more.map(|rest| format!("/v1/{rest}")).collect();
    for read in document::operations().iter().filter(|read| read.method == Method::GET) {
        let uri = |call: CallId, and| document::example(read, call, and).uri().to_string();
        uris.extend(calls.iter().map(|call| uri(*call, None)));
        let parameters = read.operation["parameters"].as_array().into_iter().flatten();
        for parameter in parameters.filter(|parameter| parameter["in"] == "query") {
            let name = parameter["name"].as_str().unwrap();
            let values = parameter["schema"]["enum"].as_array().into_iter().flatten();
            let values = values.filter_map(Value::as_str).filter(|_| name != "consistency");
            uris.extend(values.map(|value| uri(calls[0], Some(format!("{name}={value}")))));
        }
    }
    uris
}

async fn read(cluster: &TestCluster, uri: &str) -> TestResponse {
    exchange(cluster.options(), with_token(request(&format!("GET {uri}")))).await
}

/// Returns the tables of both nodes that have a marker. Only compaction removes it from the log.
fn tables(cluster: &TestCluster) -> BTreeSet<Table> {
    let all = [1, 2].into_iter().flat_map(|node| cluster.node(node).tables_with(STEM));
    all.filter(|table| *table != Table::Log).collect()
}

#[tokio::test]
async fn an_erased_number_is_in_no_response_no_table_and_no_trace() {
    let more = webhooks::table("http://127.0.0.1:9", "")
        + "[call_api]\nallow_networks = ['127.0.0.1/32']\n";
    let config = CONFIG.replacen("[[trunk]]\n", "[[trunk]]\nmessages = true\n", 1);
    let cluster = Setup { nodes: 2, config: Some(config + &more), ..Setup::default() }.start();
    let calls = use_markers(&cluster).await;
    let uris = reads(&calls);
    for path in [
        "calls?state=any",
        "events?follow=false&after=oldest",
        "alarms",
        "alerts",
        "traces",
        "cdrs",
    ] {
        let uri = format!("/v1/{path}");
        eventually(async || read(&cluster, &uri).await, |before| before.body.contains(STEM)).await;
    }
    cluster.control.audit.committed().await.unwrap();
    let before = tables(&cluster);
    assert!(before.is_superset(&[Table::Calls, Table::Cdrs, Table::Meta].into()), "{before:?}");

    for n in 0..MARKERS {
        let erased = steps(&cluster, "erase?yes=true", &marker(n)).await;
        assert_eq!(count(&erased, "active_calls"), 0, "{erased:?}");
    }
    // A backup is a copy of the tables, so it is searched with them.
    for uri in uris.iter().filter(|uri| !uri.starts_with(BACKUP)) {
        if uri.starts_with("/v1/top/") || uri.starts_with("/v1/traces") {
            // A top list changes with the next gossip, and a busy node erases traces in the background.
            eventually(async || read(&cluster, uri).await, |late| !late.body.contains(STEM)).await;
        }
        let body = read(&cluster, uri).await.body;
        assert!(!body.contains(STEM), "{uri}: {body}");
    }
    for tenant in ["acme", "default"] {
        let account = Account::of(&cluster, "GET", tenant).await;
        let list = account.run(&cluster, "GET ~/Calls.json").await;
        assert!(list.status == 200 && !list.body.contains(STEM), "{}", list.body);
        for call in list.json()["calls"].as_array().unwrap() {
            let line = format!("GET ~/Calls/{}.json", call["sid"].as_str().unwrap());
            let body = account.run(&cluster, &line).await.body;
            assert!(!body.contains(STEM), "{body}");
        }
    }

    // Tombstones absorb retransmissions until they expire, and those must not be traced again.
    [1, 2].into_iter().for_each(|node| cluster.node(node).advance_clock(2 * limits::TOMBSTONE_MS));
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    while !tables(&cluster).is_empty() {
        assert!(tokio::time::Instant::now() < deadline, "{:?}", tables(&cluster));
        // A scan of the calls writes the buffered changes to the tables.
        [1, 2].into_iter().for_each(|node| drop(cluster.node(node).raft.state().calls(None, 1)));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let backup = read(&cluster, BACKUP).await;
    assert!(backup.status == 200 && !backup.body.contains(STEM), "{}", backup.body);
    // The files are encrypted, so each node searches its own.
    for n in 0..MARKERS {
        let found =
            cluster.block_on(cluster.control.peers.erase_traces(&marker(n).parse().unwrap()));
        let counts: Vec<_> = found.by_node.into_values().collect();
        assert_eq!(counts, [Some(0); 2], "marker {n}");
    }
}
