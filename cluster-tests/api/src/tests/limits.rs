//! Limits and caps by the API, and requests that cost a token of theirs.

use std::sync::LazyLock;

use holdline_limit::LimitTable;
use holdline_model::limit::{LimitRequest as Asked, Operation};
use holdline_model::{CallRecord, NodeId};
use serde_json::json;

use super::*;
use crate::fake::{self, FakeTokens, START};

/// One of everything.
pub(super) static LIMITS: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "class": [
            {"name": "all", "assured": "10/s", "burst": 10},
            {"name": "paying", "parent": "all", "assured": "25%", "burst": 2, "ceiling": "8/s"},
        ],
        "per_key": [{"name": "per-source", "by": "source", "rate": "1/s", "burst": 2}],
        "concurrent": [{"name": "lines", "by": "trunk_out", "calls": 480}],
    })
});

/// A call is asked for, and one is up.
pub(super) fn use_them(fake: &Fake) {
    let mut table = fake.limits.lock();
    let asked = Asked {
        operation: Operation::Invite,
        pop: "fra",
        tenant: "acme",
        trunk: "office",
        source: [192, 0, 2, 1].into(),
        caller: "100",
        called: "200",
    };
    table.admit_request(NodeId(1), START, &asked);
    let record: CallRecord = fake::call(1);
    table.track_call(&record);
}

fn caps(table: &LimitTable) -> Vec<(String, u32)> {
    let caps = &table.settings().config.concurrent;
    caps.iter().map(|cap| (cap.name.to_string(), cap.calls)).collect()
}

const CONCURRENT: &str = "/v1/limits/concurrent";

#[tokio::test]
async fn each_change_of_the_limits_creates_a_version_that_can_be_rolled_back() {
    let fake = Fake::populated().shared();
    let active = || caps(&fake.limits.lock());
    assert_eq!(put(&fake, "/v1/limits", &LIMITS.to_string()).await.json()["version"], 2);
    let body = r#"{"by": "trunk_out", "calls": 500}"#;
    let set = put(&fake, &format!("{CONCURRENT}/lines"), body).await.json();
    assert_eq!(set["changes"], json!(["changed: limits.concurrent \"lines\": calls 480 → 500"]));
    let body = r#"{"calls": 30, "match": {"tenant": ["acme"]}}"#;
    put(&fake, &format!("{CONCURRENT}/acme"), body).await;
    assert_eq!(active(), [("lines".into(), 500), ("acme".into(), 30)]);
    use_them(&fake);
    let shown = get(&fake, "/v1/limits").await.json();
    assert_eq!(shown["classes"].as_array().unwrap().len(), 2);
    assert_eq!(shown["concurrent"][0]["fullest"][0]["calls"], 1);
    let lines = format!("{CONCURRENT}/lines");
    let confirmed = format!("{lines}?yes=true&version=4");
    assert_eq!(send_empty(&fake, Method::DELETE, &confirmed).await.json()["version"], 5);
    assert_eq!(active(), [("acme".into(), 30)]);
    let gone = send_empty(&fake, Method::DELETE, &lines).await.problem();
    assert!(gone.status == 404 && gone.detail.contains("lines"), "{gone:?}");

    let history = get(&fake, "/v1/config/versions").await.json();
    assert_eq!(history["items"][2]["changes"], set["changes"]);
    put(&fake, "/v1/config?yes=true&version=5", r#"{"rollback_to": 2}"#).await;
    assert_eq!(active(), [("lines".into(), 480)]);
    put(&fake, "/v1/config?yes=true&version=6", r#"{"rollback_to": 1}"#).await;
    assert_eq!(active(), []);
}

#[tokio::test]
async fn the_limits_shown_can_be_sent_back_and_emergency_numbers_stay_unless_given() {
    let fake = Fake::populated().shared();
    let shown = async || get(&fake, "/v1/limits").await.json()["config"].clone();
    put(&fake, "/v1/limits", r#"{"emergency": ["112"]}"#).await;
    put(&fake, "/v1/limits", &LIMITS.to_string()).await;
    let before = shown().await;
    assert_eq!(before["emergency"], json!(["112"]));
    let again = put(&fake, "/v1/limits", &before.to_string()).await;
    assert_eq!(again.status, 200, "{}", again.body);
    assert_eq!(shown().await, before);
}

#[tokio::test]
async fn an_invalid_concurrent_call_limit_is_rejected_and_changes_nothing() {
    let fake = Fake::populated().shared();
    put(&fake, "/v1/limits", &LIMITS.to_string()).await;
    for (name, body, status, part) in [
        ("a", "{}", 422, "\"calls\" is missing"),
        ("a", "{\"calls\": -1}", 422, "-1 is out of range"),
        ("a", "{\"calls\": 1, \"byy\": \"tenant\"}", 422, "unknown key \"byy\""),
        ("all", "{\"calls\": 1}", 422, "two limits are named \"all\""),
        ("a", "{\"calls\": 1, \"status\": 486}", 422, "486"),
        ("a?version=7", "{\"calls\": 1}", 409, "version 7"),
        ("a?wersion=7", "{\"calls\": 1}", 400, "query string"),
    ] {
        let problem = put(&fake, &format!("{CONCURRENT}/{name}"), body).await.problem();
        assert!(
            problem.status == status && problem.detail.contains(part),
            "{name} {body}: {problem:?}"
        );
    }
    assert_eq!(fake.configs.lock().len(), 2);
}

/// As many classes as there can be, each with a list of callers.
fn large() -> String {
    let name = |n: usize| format!("class-{n:04}-with-a-name-as-long-as-they-come-in-practice");
    let callers = |n: usize| -> Vec<String> { (0..4).map(|m| format!("+49301{n}0{m}")).collect() };
    let root = json!({"name": "all", "assured": "5000/s", "burst": 5_000});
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
    let fake = Fake::populated().shared();
    let body = large();
    assert!(body.len() > 200_000, "{}", body.len());
    let response = put(&fake, "/v1/limits", &body).await;
    assert_eq!(response.status, 200, "{}", &response.body[..200.min(response.body.len())]);
    let shown = get(&fake, "/v1/limits").await.json();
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
        let problem = send(options(&fake), request).await.problem();
        assert_eq!(problem.status, 413);
        assert!(problem.detail.contains("2097152"), "{problem:?}");
    }
}

#[tokio::test]
async fn a_rate_limited_request_gets_429_with_retry_after() {
    let fake = Fake::default().shared();
    fake.tokens.lock().push_back(FakeTokens::Spent);
    let response = get(&fake, "/v1/nodes").await;
    assert_eq!(response.headers["retry-after"], "3");
    let problem = response.problem();
    assert!(problem.status == 429 && problem.detail.contains("\"operators\""), "{problem:?}");
    assert_eq!(get(&fake, "/v1/nodes").await.status, 200);
}

#[tokio::test]
async fn a_request_waits_a_bounded_time_for_a_token_lease() {
    let fake = Fake::default().shared();
    fake.tokens.lock().extend([FakeTokens::Pending, FakeTokens::Pending, FakeTokens::Here]);
    assert_eq!(get(&fake, "/v1/nodes").await.status, 200);
    assert!(fake.tokens.lock().is_empty());
    fake.tokens.lock().extend(std::iter::repeat_n(FakeTokens::Pending, 100));
    let response = get(&fake, "/v1/nodes").await;
    assert_eq!(
        (response.status.as_u16(), &response.headers["retry-after"]),
        (429, &"1".parse().unwrap())
    );
}

#[tokio::test]
async fn endpoints_that_show_and_fix_the_limits_are_exempt_from_them() {
    let fake = Fake::populated().shared();
    for path in ["/livez", "/metrics", "/v1/limits", "/v1/config", "/v1/protection"] {
        fake.tokens.lock().push_back(FakeTokens::Spent);
        assert_eq!(get(&fake, path).await.status, 200, "{path}");
    }
    assert_eq!(put(&fake, "/v1/limits", &LIMITS.to_string()).await.status, 200);
    assert_eq!(fake.tokens.lock().len(), 5, "no token was spent");
}
