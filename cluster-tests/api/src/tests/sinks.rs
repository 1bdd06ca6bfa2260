//! Sinks as a resource of the configuration. `cluster-tests/harness` tests the delivery.

use holdline_model::access::AccessRole;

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

    confirm(&cluster, "DELETE", "", "removes 1 of 1 sinks").await;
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
