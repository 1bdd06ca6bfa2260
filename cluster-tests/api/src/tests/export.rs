//! CDR export.

use super::*;

#[tokio::test]
async fn an_export_has_one_line_per_cdr() {
    let cluster = TestCluster::of(1);
    let list = get(&cluster, "/v1/cdrs").await.json();
    let export = get(&cluster, "/v1/cdrs/export").await;
    assert_eq!(export.headers["content-type"], "application/x-ndjson");
    let lines: Vec<Value> =
        export.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(Value::from(lines), list["items"]);
    let csv = get(&cluster, "/v1/cdrs/export?format=csv").await;
    assert!(csv.headers["content-type"].to_str().unwrap().starts_with("text/csv"));
    let ids: Vec<_> = csv.body.lines().map(|line| line.split(',').next().unwrap()).collect();
    assert_eq!(ids, ["id", "1.0", "1.1", "1.2"]);
    let lines: Vec<_> = csv.body.lines().collect();
    let (cells, attempts) = lines[2].split_once(",\"").unwrap();
    assert_eq!(
        cells.trim_end_matches(','),
        "1.1,0001000000000000abc1,default,office,carrier-a,sip:alice@office.example,\
         sip:49691@127.0.0.11,call-1@office,hl…c,2026-11-23T00:01:00.000Z,\
         2026-11-23T00:01:00.002Z,,2026-11-23T00:02:00.000Z,0,BUSY,486,Busy Here,callee,2>3>2,2,none,,,\
         call,,,,,,,,,false,,,cdr,alice,49691,alice,49691,,fra,,false,false,no_deck,,,,,,,,,,,,,,,,,,,,,,\
         inbound"
    );
    assert_eq!(cells.split(',').count() + 6, lines[0].split(',').count());
    let attempts = attempts.strip_suffix("\",busy,false,,,").unwrap().replace("\"\"", "\"");
    assert_eq!(serde_json::from_str::<Value>(&attempts).unwrap(), list["items"][1]["attempts"]);
}

#[tokio::test]
async fn a_tenant_is_not_shown_a_carriers_address_or_prefix() {
    let mut setup = Setup::default();
    for cdr in &mut setup.cdrs {
        cdr.details.callee_address = "198.51.100.77:5060".parse().ok();
        cdr.details.sent_callee = Some("7701#4930".to_owned());
    }
    let cluster = setup.start();
    let secret = cluster.grant("bill", holdline_model::access::AccessRole::Billing, Some("acme"));
    for path in ["/v1/cdrs", "/v1/cdrs/export", "/v1/cdrs/export?format=csv"] {
        let shown = |body: &str| ["acme", "198.51.100.77", "7701#"].map(|text| body.contains(text));
        assert_eq!(shown(&get(&cluster, path).await.body), [true; 3], "{path}");
        let own = send_as(&cluster, &secret, request(&format!("GET {path}"))).await;
        assert_eq!(shown(&own.body), [true, false, false], "{path}");
    }
}

#[tokio::test]
async fn an_export_can_be_resumed_and_filtered() {
    let cluster = TestCluster::of(1);
    for (query, expected) in [
        ("after=1.0", &["1.1", "1.2"][..]),
        ("after=1.2", &[]),
        ("after=1.0&limit=1", &["1.1"]),
        ("limit=0", &[]),
        ("tenant=acme", &["1.2"]),
        ("from=2026-11-23T00:02:00Z", &["1.1", "1.2"]),
        ("to=2026-11-23T00:02:00Z", &["1.0"]),
    ] {
        let csv = get(&cluster, &format!("/v1/cdrs/export?format=csv&{query}")).await;
        let ids: Vec<_> = csv.body.lines().map(|line| line.split(',').next().unwrap()).collect();
        let header: &[&str] = if query.starts_with("after") { &[] } else { &["id"] };
        assert_eq!(ids, [header, expected].concat(), "{query}");
    }
    for (query, detail) in [
        ("format=xml", "query string"),
        ("after=x", "after \"x\""),
        ("from=2000&to=1000", "from (2000) is not before to (1000)"),
    ] {
        let response = get(&cluster, &format!("/v1/cdrs/export?{query}")).await;
        assert!(response.problem().detail.contains(detail), "{query}: {}", response.body);
    }
}

#[tokio::test]
async fn concurrent_exports_are_limited() {
    let cluster = TestCluster::of(1);
    let limits = AdminLimits { exports: 1, ..AdminLimits::default() };
    let router = router(AdminOptions { limits, ..cluster.options() });
    let running = router.clone().oneshot(export_request()).await.unwrap();
    assert_eq!(running.status(), StatusCode::OK);
    let rejected = router.clone().oneshot(export_request()).await.unwrap();
    assert_eq!(rejected.status(), StatusCode::SERVICE_UNAVAILABLE);
    drop(running);
    let next = router.oneshot(export_request()).await.unwrap();
    assert_eq!(next.status(), StatusCode::OK);
}

#[tokio::test]
async fn an_export_is_rate_limited_and_sent_page_by_page() {
    use futures::StreamExt;
    let cluster = Setup { cdrs: (0..1000).map(records::cdr).collect(), ..Setup::default() }.start();
    let limits = AdminLimits { export_bytes_per_s: 2_000_000, ..AdminLimits::default() };
    let router = router(AdminOptions { limits, ..cluster.options() });
    let began = tokio::time::Instant::now();
    let mut body = router.oneshot(export_request()).await.unwrap().into_body().into_data_stream();
    let mut bytes = 0;
    let mut lines = 0;
    while let Some(chunk) = body.next().await {
        let chunk = chunk.unwrap();
        assert!(chunk.len() < 256 << 10, "a page at a time");
        bytes += chunk.len();
        lines += chunk.iter().filter(|byte| **byte == b'\n').count();
    }
    assert_eq!(lines, 1000);
    // A busy machine can only make it slower.
    let rate = bytes as f64 / began.elapsed().as_secs_f64();
    assert!(rate < 2_600_000.0, "{rate} bytes/s");
}

fn export_request() -> Request<Body> {
    with_token(request("GET /v1/cdrs/export"))
}
