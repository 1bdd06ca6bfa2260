//! Read-only endpoints.

use super::*;

fn ids(page: &Value) -> Vec<String> {
    let items = page["items"].as_array().unwrap();
    items.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn probes_report_failed_checks() {
    let well = TestCluster::of(1);
    eventually(async || get(&well, "/readyz").await, |response| response.status == 200).await;
    assert_eq!(get(&well, "/livez").await.body, "alive\n");
    assert_eq!(get(&well, "/readyz").await.body, "ready\n");
    let verbose = get(&well, "/readyz?verbose").await.body;
    assert!(
        verbose.starts_with("[+] formed: ok\n[+] leader: ok\n") && verbose.ends_with("\nready\n")
    );
    let ill = TestCluster::without_quorum();
    // A node stays ready for a moment, in case the cause is an election.
    eventually(async || get(&ill, "/readyz").await, |response| response.status == 503).await;
    let response = get(&ill, "/readyz").await;
    assert!(response.problem().detail.contains("no lease is held"), "{}", response.body);
    let verbose = get(&ill, "/readyz?verbose").await;
    assert_eq!(verbose.status, 503);
    assert!(verbose.body.contains("[-] lease: no lease is held"), "{}", verbose.body);
    assert_eq!(get(&ill, "/livez").await.status, 200, "a restart would not help");
    assert_eq!(get(&well, "/readyz?loud").await.problem().status, 400);
}

#[tokio::test]
async fn metrics_are_prometheus_text() {
    let response = get(&TestCluster::of(1), "/metrics").await;
    assert_eq!(response.headers["content-type"], "text/plain; version=0.0.4; charset=utf-8");
    assert!(
        response.body.contains("# TYPE process_resident_memory_bytes gauge\n"),
        "{}",
        response.body
    );
}

#[tokio::test]
async fn health_has_a_status_members_and_counts() {
    let mut cluster = TestCluster::of(3);
    cluster.call("49691", 200);
    cluster.wait_until_green();
    let health = get(&cluster, "/v1/cluster/health").await.json();
    for (key, value) in [
        ("status", json!("green")),
        ("reasons", json!([])),
        ("leader", json!(cluster.control.node.status().leader.unwrap().0)),
        ("failure_tolerance", json!(1)),
        ("calls", json!(1)),
        ("slots", json!(6)),
    ] {
        assert_eq!(health[key], value, "{key}");
    }
    assert_eq!(health["members"][2]["id"], 3);
    assert_eq!(health["members"][2]["slots_owned"], 2);
    cluster.kill_last_node();
    let health = get(&cluster, "/v1/cluster/health").await.json();
    assert!(health["status"] != "green" && health["failure_tolerance"] == 0, "{health}");
    assert!(
        health["reasons"].as_array().unwrap().iter().any(|reason| reason["code"] == "node_down")
    );
    assert_eq!(get(&cluster, "/v1/nodes").await.json()["items"][2]["alive"], false);
}

#[tokio::test]
async fn calls_are_filtered_and_paged() {
    let cluster = TestCluster::of(1);
    let office =
        r#"{"address": "NET.33:PORT", "tenant": "acme", "inbound": {"caller_ids": ["*"]}}"#;
    assert_eq!(put(&cluster, "/v1/trunks/office", &cluster.fill_in(office)).await.status, 200);
    for (host, number, status) in
        [(33, "49690", 180), (33, "49691", 200), (32, "49692", 200), (32, "49693", 486)]
    {
        cluster.call_from(host, number, status);
    }
    for (query, count) in [
        ("", 3),
        ("?state=any", 4),
        ("?state=inviting", 1),
        ("?state=confirmed", 2),
        ("?state=finished", 1),
        ("?tenant=acme", 2),
        ("?trunk=office", 2),
        ("?trunk=a", 3),
        ("?trunk=a&state=any&tenant=default", 2),
        ("?tenant=missing", 0),
    ] {
        let page = get(&cluster, &format!("/v1/calls{query}")).await.json();
        assert_eq!(ids(&page).len(), count, "{query}");
        assert_eq!(page["next"], Value::Null, "{query}");
    }
    let mut all = Vec::new();
    let mut query = "?limit=2".to_owned();
    loop {
        let page = get(&cluster, &format!("/v1/calls{query}")).await.json();
        assert!(ids(&page).len() <= 2);
        all.extend(ids(&page));
        let Some(next) = page["next"].as_str() else { break };
        query = format!("?limit=2&cursor={next}");
    }
    assert_eq!(all, ids(&get(&cluster, "/v1/calls").await.json()));
}

#[tokio::test]
async fn a_call_has_both_legs_owners_and_deadlines() {
    let config = Some(format!("{CONFIG}[sip]\nmax_call_duration_ms = 3600000\n"));
    let cluster = Setup { nodes: 2, config, ..Setup::default() }.start();
    let path = format!("/v1/calls/{}", cluster.call("49691", 200));
    let ms = |at: &Value| holdline_api::time::parse(at.as_str().unwrap()).unwrap().0;
    let call = get(&cluster, &path).await.json();
    assert_eq!(call["state"], "confirmed");
    assert_eq!(call["caller"]["call_id"], "49691@office");
    assert!(call["callee"]["call_id"].as_str().unwrap().contains(call["id"].as_str().unwrap()));
    assert!(call["callee"]["dialog"]["remote"].as_str().unwrap().ends_with(";tag=b"), "{call}");
    assert_eq!(call["targets"][0]["current"], true);
    assert_eq!(ms(&call["end_deadline"]) - ms(&call["answered_at"]), 3_600_000);

    let show = async || get(&cluster, &path).await;
    let first = call["owner"].as_u64().unwrap();
    run(&cluster, &format!("POST /v1/nodes/{first}/drain")).await;
    eventually(show, |response| response.json()["owner"] != first).await;
    eventually(
        async || run(&cluster, &format!("DELETE {path}")).await,
        |response| response.status == 204,
    )
    .await;
    run(&cluster, &format!("DELETE /v1/nodes/{first}/drain")).await;
    let over = eventually(show, |response| response.json()["owner"] == first).await.json();
    assert_eq!(over["end"]["hangup_by"], "admin");
    assert_eq!(ms(&over["end"]["expires_at"]) - ms(&over["end"]["at"]), 32_000);
    let owners: Vec<_> =
        over["owners"].as_array().unwrap().iter().map(|owner| &owner["node"]).collect();
    assert_eq!(owners, [first, 3 - first], "later owners of the slot are excluded");
}

#[tokio::test]
async fn malformed_requests_are_explained() {
    let cluster = TestCluster::of(1);
    for (path, detail) in [
        ("/v1/calls?state=loud", "state: unknown variant `loud`"),
        ("/v1/calls?limit=0", "limit 0"),
        ("/v1/calls?limit=1001", "limit 1001"),
        ("/v1/calls?limit=x", "query string"),
        ("/v1/calls?cursor=7", "cursor \"7\""),
        ("/v1/calls?stat=up", "unknown field `stat`"),
        ("/v1/calls?state=active&state=any", "duplicate field `state`"),
        ("/v1/calls/7", "id \"7\""),
        ("/v1/cdrs?from=yesterday", "from \"yesterday\""),
        ("/v1/cdrs?from=2000&to=1000", "from (2000) is not before to (1000)"),
        ("/v1/cdrs?since=soon", "invalid duration \"soon\""),
        ("/v1/cdrs?since=1h&from=2026-11-23", "cannot be combined"),
        ("/v1/cdrs?cursor=x", "cursor \"x\""),
    ] {
        let response = get(&cluster, path).await;
        assert_eq!(response.status, 400, "{path}");
        assert!(response.problem().detail.contains(detail), "{path}: {}", response.body);
    }
    let gone = get(&cluster, "/v1/calls/0001000000000000dead").await;
    assert_eq!(gone.status, 404);
    assert!(gone.problem().next_step.contains("/v1/cdrs"));
}

#[tokio::test]
async fn cdrs_are_filtered_paged_and_served_as_ndjson() {
    let cluster = TestCluster::of(1);
    for (query, count) in [
        ("", 3),
        ("?tenant=acme", 1),
        ("?from=2026-11-23T00:02:00Z", 2),
        ("?to=2026-11-23T00:02:00Z", 1),
        ("?from=1795392120000&to=1795392180000", 1),
    ] {
        let page = get(&cluster, &format!("/v1/cdrs{query}")).await.json();
        assert_eq!(ids(&page).len(), count, "{query}");
    }
    let first = get(&cluster, "/v1/cdrs?limit=2").await.json();
    assert_eq!(
        (ids(&first), &first["next"]),
        (vec!["1.0".to_owned(), "1.1".into()], &json!("1.1"))
    );
    assert_eq!(first["items"][1]["disposition"], "BUSY");
    assert_eq!(first["items"][1]["answered_at"], Value::Null);
    let rest = get(&cluster, "/v1/cdrs?limit=2&cursor=1.1").await.json();
    assert_eq!((ids(&rest), &rest["next"]), (vec!["1.2".to_owned()], &Value::Null));

    let lines = Request::builder().uri("/v1/cdrs?limit=2").header("accept", "application/x-ndjson");
    let lines = send(cluster.options(), lines.body(Body::empty()).unwrap()).await;
    assert_eq!(lines.headers["content-type"], "application/x-ndjson");
    assert_eq!(lines.headers["holdline-next-cursor"], "1.1");
    let records: Vec<Value> =
        lines.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(json!(records), first["items"]);
}

#[tokio::test]
async fn since_selects_cdrs_back_from_now() {
    let cdr = |n, minutes| records::cdr_at(n, records::ago(minutes * MINUTE_MS));
    let cdrs = vec![cdr(0, 120), cdr(1, 20), cdr(2, 10)];
    let cluster = Setup { cdrs, ..Setup::default() }.start();
    assert_eq!(ids(&get(&cluster, "/v1/cdrs?since=1h").await.json()), ["1.1", "1.2"]);
    assert_eq!(ids(&get(&cluster, "/v1/cdrs?since=3h").await.json()).len(), 3);
}
#[tokio::test]
async fn cdrs_are_paged_backwards_through_bursts_and_gaps() {
    use holdline_model::{Cdr, CdrCommand, CdrId, Command};
    let burst = (0..300).map(|position| (900, position));
    let log = (0..400).map(|index| (index, 0)).chain(burst).chain([(1_200, 0)]);
    let cdr = |(index, position)| Cdr { id: CdrId { index, position }, ..records::cdr(0) };
    let setup = Setup { cdrs: log.map(cdr).collect(), ..Setup::default() };
    let cluster = setup.start();
    while cluster.raft.applied_index() < Some(1_200) {
        cluster.raft.propose(&Command::Cdr(CdrCommand::Resume)).await.unwrap();
    }
    let mut found = Vec::new();
    let mut query = Some(String::new());
    while let Some(cursor) = query {
        let page = get(&cluster, &format!("/v1/cdrs?reverse=true&limit=70{cursor}")).await.json();
        found.extend(ids(&page));
        query = page["next"].as_str().map(|next| format!("&cursor={next}"));
    }
    assert!(found.into_iter().eq(setup.cdrs.iter().rev().map(|cdr| cdr.id.to_string())));
}
