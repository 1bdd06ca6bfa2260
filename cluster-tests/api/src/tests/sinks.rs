//! Sinks as a resource of the configuration, and their quarantine. `cluster-tests/harness` tests the
//! delivery to each kind of destination.

use std::sync::Arc;

use holdline_model::access::AccessRole;
use parking_lot::Mutex;

use super::*;

const SECRET: &str = "open-sesame-1234";

/// The test cluster also has a consumer with this name. Nothing listens at the sink's URL, so only a
/// seek moves its cursor.
const PATH: &str = "/v1/sinks/billing";

async fn add(cluster: &TestCluster) -> TestResponse {
    let keys = json!({"type": "https", "url": "https://127.0.0.1:9/cdrs", "token": SECRET});
    put(cluster, &format!("{PATH}?replace=false"), &keys.to_string()).await
}

/// Waits until the sink is active and has a value.
async fn shown_with(cluster: &TestCluster, pointer: &str, value: Value) -> TestResponse {
    let show = async || get(cluster, PATH).await;
    eventually(show, |sink| sink.json().pointer(pointer) == Some(&value)).await
}

/// Asserts that a request needs confirmation for an effect, and then confirms it.
async fn confirm(cluster: &TestCluster, method: &str, body: &str, effect: &str) {
    let problem = run(cluster, &format!("{method} {PATH} {body}")).await.problem();
    assert!(problem.needs_confirmation() && problem.detail.contains(effect), "{problem:?}");
    let (version, _) = cluster.config();
    let confirmed =
        run(cluster, &format!("{method} {PATH}?yes=true&version={version} {body}")).await;
    assert_eq!(confirmed.status, 200, "{}", confirmed.body);
}

#[tokio::test]
async fn a_sink_keeps_its_cursor_when_it_is_changed_or_removed_and_added_again() {
    let cluster = TestCluster::of(1);
    assert_eq!(add(&cluster).await.status, 200);
    assert_eq!(add(&cluster).await.status, 409);
    shown_with(&cluster, "/cursor", json!("0.0")).await;
    assert_eq!(run(&cluster, &format!("POST {PATH}/seek?to=1.1&yes=true")).await.status, 200);

    confirm(&cluster, "PATCH", r#"{"answered_only": true}"#, "makes sink \"billing\" skip").await;
    let changed = shown_with(&cluster, "/filter/answered_only", json!(true)).await;
    assert_eq!(changed.json()["cursor"], "1.1");

    confirm(&cluster, "DELETE", "", "removes 1 of 1 sink").await;
    eventually(async || get(&cluster, PATH).await, |sink| sink.status == 404).await;
    assert_eq!(get(&cluster, "/v1/cdrs/consumers/billing").await.json()["cursor"], "1.0");

    assert_eq!(add(&cluster).await.status, 200);
    shown_with(&cluster, "/cursor", json!("1.1")).await;
}

#[tokio::test]
async fn the_secret_of_a_sink_is_neither_shown_nor_audited() {
    let cluster = TestCluster::of(1);
    let added = add(&cluster).await;
    assert!(added.body.contains("token (secret)"), "{}", added.body);
    let changed = run(&cluster, &format!(r#"PATCH {PATH} {{"token": "{SECRET}5"}}"#)).await;
    assert!(changed.body.contains("token is replaced"), "{}", changed.body);
    let shown = shown_with(&cluster, "/type", json!("https")).await;
    let audit = json!(audit_entries(&cluster, "kind=change").await).to_string();
    assert!(audit.contains(PATH), "{audit}");
    let document = get(&cluster, "/v1/config").await;
    let (_, stored) = cluster.config();
    for text in [added.body, changed.body, shown.body, audit, document.body, stored] {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[tokio::test]
async fn only_an_admin_for_all_tenants_changes_sinks() {
    let cluster = TestCluster::of(1);
    assert_eq!(add(&cluster).await.status, 200);
    for token in [
        cluster.grant("olga", AccessRole::Operator, None),
        cluster.grant("bill", AccessRole::Billing, None),
        cluster.grant("ann", AccessRole::Admin, Some("acme")),
    ] {
        for method in ["PUT", "PATCH", "DELETE"] {
            let line = format!("{method} {PATH} {{}}");
            assert_eq!(send_as(&cluster, &token, request(&line)).await.status, 403, "{line}");
        }
    }
}

/// What an HTTPS sink's endpoint rejects, and what it has received.
#[derive(Default)]
struct Endpoint {
    rejected: Vec<String>,
    stored: Vec<String>,
    requests: usize,
}

/// Starts a cluster with `count` CDRs, of which 1.2 is acme's, and a sink that rejects some.
async fn rejecting(
    count: u32,
    rejected: impl IntoIterator<Item = u32>,
) -> (TestCluster, Arc<Mutex<Endpoint>>, tokio::task::JoinSet<std::io::Result<()>>) {
    let rejected = rejected.into_iter().map(|n| format!("1.{n}")).collect();
    let endpoint = Arc::new(Mutex::new(Endpoint { rejected, ..Endpoint::default() }));
    let shared = Arc::clone(&endpoint);
    let app = axum::Router::new().fallback(move |body: String| {
        let body: Value = serde_json::from_str(&body).unwrap();
        let cdrs = body["data"].as_array().unwrap().iter();
        let ids: Vec<_> = cdrs.map(|cdr| cdr["id"].as_str().unwrap().to_owned()).collect();
        let mut endpoint = shared.lock();
        endpoint.requests += 1;
        if ids.iter().any(|id| endpoint.rejected.contains(id)) {
            return std::future::ready(StatusCode::UNPROCESSABLE_ENTITY);
        }
        endpoint.stored.extend(ids);
        std::future::ready(StatusCode::OK)
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let mut server = tokio::task::JoinSet::new();
    server.spawn(axum::serve(listener, app).into_future());
    let sink =
        format!("[[sink]]\nname = 'billing'\ntype = 'https'\nurl = '{url}'\ninterval_ms = 100\n");
    let cdrs = (0..count).map(records::cdr).collect();
    let cluster =
        Setup { config: Some(CONFIG.to_owned() + &sink), cdrs, ..Setup::default() }.start();
    (cluster, endpoint, server)
}

#[tokio::test]
async fn rejected_cdrs_are_quarantined_with_an_alarm_and_the_others_arrive_once() {
    let (cluster, endpoint, _server) = rejecting(7, [1, 2, 4]).await;
    let sink = shown_with(&cluster, "/cursor", json!("1.6")).await.json();
    assert_eq!(sink["quarantined"], json!(["1.1", "1.2", "1.4"]));
    assert_eq!(sink["rejection"], "HTTP status 422");
    assert_eq!(endpoint.lock().stored, ["1.0", "1.3", "1.5", "1.6"]);
    let health = async || get(&cluster, holdline_api::cluster_health::PATH).await;
    eventually(health, |response| response.body.contains("rejected CDRs, starting with 1.1")).await;

    endpoint.lock().rejected = vec!["1.2".to_owned()];
    assert_eq!(run(&cluster, &format!("POST {PATH}/quarantine/replay")).await.status, 200);
    shown_with(&cluster, "/quarantined", json!(["1.2"])).await;
    assert_eq!(endpoint.lock().stored[4..], ["1.1", "1.4"]);

    let discard = format!("DELETE {PATH}/quarantine");
    let question = run(&cluster, &discard).await.problem();
    assert!(question.needs_confirmation() && question.detail.contains("(1.2)"), "{question}");
    assert_eq!(
        run(&cluster, &format!("{discard}?yes=true")).await.json()["quarantined"],
        json!([])
    );
}

#[tokio::test]
async fn a_destination_that_rejects_everything_is_spared_and_has_nothing_quarantined() {
    let (cluster, endpoint, _server) = rejecting(100, 0..100).await;
    // Six batches are halved, the first CDR is rejected alone, and nine probes follow.
    eventually(async || get(&cluster, PATH).await, |_| endpoint.lock().requests >= 16).await;
    let sink = shown_with(&cluster, "/state", json!("failing")).await.json();
    assert_eq!([&sink["cursor"], &sink["quarantined"]], [&json!("0.0"), &json!([])]);
    assert!(sink["error"].as_str().unwrap().contains("CDR 1.0 was rejected"), "{sink}");
    assert!(endpoint.lock().requests < 50);
}
