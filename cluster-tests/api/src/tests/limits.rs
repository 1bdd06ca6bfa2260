//! Rate limits and concurrent call limits, and their effect on API requests.

use std::sync::LazyLock;

use super::*;

/// One limit of each kind.
pub(super) static LIMITS: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "class": [
            {"name": "all", "assured": "10/s", "burst": 10, "match": {"operation": ["invite"]}},
            {"name": "paying", "parent": "all", "assured": "25%", "burst": 2, "ceiling": "8/s"},
        ],
        "per_key": [{"name": "per-source", "by": "source", "rate": "1/s", "burst": 2}],
        "concurrent": [{"name": "lines", "by": "trunk_out", "calls": 480}],
    })
});

/// Returns the concurrent call limits that the state machine enforces.
fn concurrent_limits(cluster: &TestCluster) -> Vec<(String, u32)> {
    let limits = cluster.raft.state().limits(|table| table.settings().config.concurrent.clone());
    limits.unwrap().iter().map(|limit| (limit.name.to_string(), limit.calls)).collect()
}

const CONCURRENT: &str = "/v1/limits/concurrent";

#[tokio::test]
async fn each_change_of_the_limits_creates_a_version_that_can_be_rolled_back() {
    let cluster = TestCluster::of(1);
    let active = || concurrent_limits(&cluster);
    assert_eq!(put(&cluster, "/v1/limits", &LIMITS.to_string()).await.json()["version"], 2);
    let body = r#"{"by": "trunk_out", "calls": 500}"#;
    let set = put(&cluster, &format!("{CONCURRENT}/lines"), body).await.json();
    assert_eq!(set["changes"], json!(["changed: limits.concurrent \"lines\": calls 480 → 500"]));
    let body = r#"{"calls": 30, "match": {"tenant": ["acme"]}}"#;
    put(&cluster, &format!("{CONCURRENT}/acme"), body).await;
    assert_eq!(active(), [("lines".into(), 500), ("acme".into(), 30)]);
    cluster.call("49691", 200);
    let shown = get(&cluster, "/v1/limits").await.json();
    assert_eq!(shown["classes"].as_array().unwrap().len(), 2);
    assert_eq!(shown["concurrent"][0]["fullest"][0]["calls"], 1);
    let lines = format!("{CONCURRENT}/lines");
    let confirmed = format!("{lines}?yes=true&version=4");
    assert_eq!(run(&cluster, &format!("DELETE {confirmed}")).await.json()["version"], 5);
    assert_eq!(active(), [("acme".into(), 30)]);
    let gone = run(&cluster, &format!("DELETE {lines}")).await.problem();
    assert!(gone.status == 404 && gone.detail.contains("lines"), "{gone:?}");

    let history = get(&cluster, "/v1/config/versions").await.json();
    assert_eq!(history["items"][2]["changes"], set["changes"]);
    put(&cluster, "/v1/config?yes=true&version=5", r#"{"rollback_to": 2}"#).await;
    assert_eq!(active(), [("lines".into(), 480)]);
    put(&cluster, "/v1/config?yes=true&version=6", r#"{"rollback_to": 1}"#).await;
    assert_eq!(active(), []);
}

#[tokio::test]
async fn the_limits_shown_can_be_sent_back_and_emergency_numbers_stay_unless_given() {
    let cluster = TestCluster::of(1);
    let shown = async || get(&cluster, "/v1/limits").await.json()["config"].clone();
    put(&cluster, "/v1/limits", r#"{"emergency": ["112"]}"#).await;
    put(&cluster, "/v1/limits", &LIMITS.to_string()).await;
    let before = shown().await;
    assert_eq!(before["emergency"], json!(["112"]));
    let again = put(&cluster, "/v1/limits", &before.to_string()).await;
    assert_eq!(again.status, 200, "{}", again.body);
    assert_eq!(shown().await, before);
}

#[tokio::test]
async fn an_invalid_concurrent_call_limit_is_rejected_and_changes_nothing() {
    let cluster = TestCluster::of(1);
    put(&cluster, "/v1/limits", &LIMITS.to_string()).await;
    for (name, body, status, part) in [
        ("a", "{}", 422, "\"calls\" is missing"),
        ("a", "{\"calls\": -1}", 422, "-1 is out of range"),
        ("a", "{\"calls\": 1, \"byy\": \"tenant\"}", 422, "unknown key \"byy\""),
        ("all", "{\"calls\": 1}", 422, "two limits are named \"all\""),
        ("a", "{\"calls\": 1, \"status\": 486}", 422, "486"),
        ("a?version=7", "{\"calls\": 1}", 409, "version 7"),
        ("a?wersion=7", "{\"calls\": 1}", 400, "query string"),
    ] {
        let problem = put(&cluster, &format!("{CONCURRENT}/{name}"), body).await.problem();
        assert!(
            problem.status == status && problem.detail.contains(part),
            "{name} {body}: {problem:?}"
        );
    }
    assert_eq!(cluster.config().0, 2);
}

/// As many classes as there can be, each with a list of callers.
fn large() -> String {
    let name = |n: usize| format!("class-{n:04}-with-a-name-as-long-as-they-come-in-practice");
    let callers = |n: usize| -> Vec<String> { (0..4).map(|m| format!("+49301{n}0{m}")).collect() };
    let root = json!({"name": "all", "assured": "5000/s", "burst": 5_000, "match": {"operation": ["invite"]}});
    let child = |n| {
        json!({
            "name": name(n), "parent": "all", "match": {"caller": callers(n)},
            "assured": "3/s", "burst": 3, "ceiling": "100/s", "ceiling_burst": 10,
        })
    };
    let classes: Vec<Value> = std::iter::once(root).chain((1..1_024).map(child)).collect();
    json!({ "class": classes }).to_string()
}

#[tokio::test]
async fn the_largest_trees_fit_and_what_is_larger_still_is_413() {
    let cluster = TestCluster::of(1);
    let body = large();
    assert!(body.len() > 200_000, "{}", body.len());
    let response = put(&cluster, "/v1/limits", &body).await;
    assert_eq!(response.status, 200, "{}", &response.body[..200.min(response.body.len())]);
    let shown = get(&cluster, "/v1/limits").await.json();
    assert_eq!(shown["classes"].as_array().unwrap().len(), 1_024);
    let too_large = " ".repeat((2 << 20) + 1);
    let announced = Request::builder().method(Method::PUT).uri("/v1/limits");
    let announced = announced.header("content-length", too_large.len().to_string());
    for request in [
        announced.body(Body::from(too_large.clone())).unwrap(),
        Request::builder()
            .method(Method::PUT)
            .uri("/v1/limits")
            .body(Body::from(too_large))
            .unwrap(),
    ] {
        let problem = send(cluster.options(), request).await.problem();
        assert_eq!(problem.status, 413);
        assert!(problem.detail.contains("2097152"), "{problem:?}");
    }
}

/// Limits the rate of API requests with the class "operators".
async fn limit_requests(cluster: &TestCluster, rate: &str, burst: u32) {
    let only_api = json!({"operation": ["api"]});
    let class = json!({"name": "operators", "assured": rate, "burst": burst, "match": only_api});
    let response = put(cluster, "/v1/limits", &json!({ "class": [class] }).to_string()).await;
    assert_eq!(response.status, 200, "{}", response.body);
}

#[tokio::test]
async fn a_rate_limited_request_gets_429_unless_it_shows_or_fixes_the_limits() {
    let cluster = TestCluster::of(1);
    limit_requests(&cluster, "1/h", 2).await;
    let nodes = async || get(&cluster, "/v1/nodes").await;
    let response = eventually(nodes, |response| response.status == 429).await;
    assert!(response.headers["retry-after"].to_str().unwrap().parse::<u32>().unwrap() > 0);
    assert!(response.problem().detail.contains("\"operators\""), "{}", response.body);
    for path in ["/livez", "/metrics", "/v1/limits", "/v1/config", "/v1/protection"] {
        assert_eq!(get(&cluster, path).await.status, 200, "{path}");
    }
    assert_eq!(put(&cluster, "/v1/limits?yes=true&version=2", "{}").await.status, 200);
    eventually(nodes, |response| response.status == 200).await;
}

#[tokio::test]
async fn a_request_waits_a_bounded_time_for_a_token_lease() {
    let mut cluster = TestCluster::of(2);
    limit_requests(&cluster, "1000/s", 1_000).await;
    let leases = async || {
        assert_eq!(get(&cluster, "/v1/nodes").await.status, 200, "it waits for the first lease");
        get(&cluster, "/v1/protection").await
    };
    eventually(leases, |response| response.json()["leases"][0]["class"] == "operators").await;
    cluster.lose_quorum();
    let response =
        eventually(async || get(&cluster, "/v1/nodes").await, |response| response.status != 200)
            .await;
    assert_eq!(response.problem().status, 429);
}
