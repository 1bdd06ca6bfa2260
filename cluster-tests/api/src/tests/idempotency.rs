//! Retries with an `Idempotency-Key`.

use holdline_model::NodeId;
use holdline_model::access::{AccessRole, IdempotencyRecord};

use super::*;

async fn keyed(cluster: &TestCluster, token: &str, line: &str) -> TestResponse {
    send_as(cluster, token, with_headers(request(line), &[("idempotency-key", "k")])).await
}

#[tokio::test]
async fn a_retry_has_no_effect_and_gets_the_first_response() {
    let cluster = TestCluster::of(2);
    let drain = "POST /v1/nodes/2/drain";
    let first = keyed(&cluster, TOKEN, drain).await;
    assert_eq!(first.headers["holdline-api-version"], "1");
    assert_eq!(first.headers["holdline-version"], env!("CARGO_PKG_VERSION"));
    assert!(is_draining(&cluster, 2));
    run(&cluster, "DELETE /v1/nodes/2/drain").await;
    let mut again = keyed(&cluster, TOKEN, drain).await;
    assert_eq!(again.headers.remove("idempotent-replayed").unwrap(), "true");
    assert_eq!(
        (again.status, again.headers, again.body),
        (first.status, first.headers, first.body)
    );
    assert_eq!(keyed(&cluster, TOKEN, "POST /v1/nodes/1/drain").await.problem().status, 422);
    assert!(!is_draining(&cluster, 1) && !is_draining(&cluster, 2));
    keyed(&cluster, &cluster.grant("ann", AccessRole::Admin, None), drain).await;
    assert!(is_draining(&cluster, 2), "keys are scoped to the token");
}

#[tokio::test]
async fn a_retry_after_a_disconnect_gets_the_response() {
    // A demotion drains its node, and cannot finish while the only other node is drained too.
    let cluster = TestCluster::of(2);
    run(&cluster, "POST /v1/nodes/1/drain").await;
    let demote = async || keyed(&cluster, TOKEN, "POST /v1/members/2/demote").await;
    let nodes = async || get(&cluster, "/v1/nodes").await;
    tokio::select! {
        early = demote() => panic!("{}", early.body),
        _ = eventually(nodes, |response| response.json()["items"][1]["draining"] == true) => {}
    }
    assert!(demote().await.problem().kind.ends_with("in-progress"));
    cluster.control.membership.set_draining(NodeId(1), false).await.unwrap();
    let replayed =
        eventually(demote, |response| response.headers.contains_key("idempotent-replayed")).await;
    assert_eq!(replayed.status, 200, "{}", replayed.body);
}

#[tokio::test]
async fn a_secret_is_neither_stored_nor_shown_again() {
    let cluster = TestCluster::of(1);
    let make = || keyed(&cluster, TOKEN, r#"POST /v1/tokens {"name": "ann", "role": "viewer"}"#);
    let made = make().await.json();
    assert!(make().await.problem().detail.contains("completed with status 201"));
    let attempts = cluster.raft.state().scan_keyed::<IdempotencyRecord>(&[], 9).unwrap();
    assert_eq!(attempts.len(), 1);
    let stored = format!("{attempts:?} {:?}", audit_entries(&cluster, "").await);
    assert!(!stored.contains(made["secret"].as_str().unwrap()), "{stored}");
}
