//! Changes to the configuration and its resources.

use super::*;

const PATH: &str = "/v1/trunks/carrier-a";

async fn only_if(
    cluster: &TestCluster,
    method: Method,
    header: &str,
    tag: &str,
    body: &Value,
) -> TestResponse {
    let request = Request::builder().method(method).uri(PATH).header(header, tag);
    send(cluster.options(), request.body(Body::from(body.to_string())).unwrap()).await
}

#[tokio::test]
async fn a_conflicting_change_reports_both_versions_and_their_difference() {
    let cluster = TestCluster::of(1);
    let seen = get(&cluster, PATH).await;
    let tag = seen.headers["etag"].to_str().unwrap();
    let first = only_if(&cluster, Method::PATCH, "if-match", tag, &json!({"probe": true})).await;
    assert_eq!(first.headers["etag"], "\"2\"");
    for method in [Method::PUT, Method::PATCH, Method::DELETE] {
        let late =
            only_if(&cluster, method, "if-match", tag, &seen.json()["config"]).await.problem();
        let expected = "the configuration is at version 2, but this change was made for version 1; since \
         then:\n  changed: trunk \"carrier-a\": probe (not set) → true";
        assert_eq!((late.status, late.detail.as_str()), (412, expected));
    }
    assert_eq!(only_if(&cluster, Method::PUT, "if-none-match", "*", &json!({})).await.status, 412);
    let trial = run(&cluster, &format!("DELETE {PATH}?dry_run=true")).await.json();
    assert!(trial["changes"][0].as_str().unwrap().starts_with("removed: trunk"), "{trial}");
    assert_eq!(get(&cluster, "/v1/config").await.json()["version"], 2);
}

#[tokio::test]
async fn a_secret_is_written_and_replaced_and_never_read_back() {
    let cluster = TestCluster::of(1);
    let mut output = String::new();
    for keys in [json!({"username": "u", "password": "hunter2"}), json!({"password": "hunter3"})] {
        output += &only_if(&cluster, Method::PATCH, "if-match", "*", &json!({"credentials": keys}))
            .await
            .body;
    }
    for path in [PATH, "/v1/config", "/v1/config/versions", "/v1/config/diff?from=0"] {
        output += &get(&cluster, path).await.body;
    }
    assert!(output.contains("credentials.password is replaced"), "{output}");
    assert!(!output.contains("hunter") && !output.contains("encrypted:"), "{output}");
    let shown = get(&cluster, PATH).await.json()["config"].to_string();
    assert_eq!(put(&cluster, PATH, &shown).await.json()["changes"], json!([]));
}

#[tokio::test]
async fn version_1_cannot_await_confirmation() {
    let cluster = Setup { config: None, ..Setup::default() }.start();
    let body = json!({"text": "[retention]\ncdrs = \"1d\"\n", "confirm_within_s": 60});
    let rejected = put(&cluster, "/v1/config", &body.to_string()).await.problem();
    assert!(rejected.detail.contains("has no configuration yet"), "{rejected:?}");
}

#[tokio::test]
async fn a_test_call_before_version_1_names_the_configuration_as_a_cause() {
    let cluster = Setup { config: None, ..Setup::default() }.start();
    let path = "/v1/nodes/1/test-calls/early";
    assert_eq!(put(&cluster, path, "{}").await.status, 202);
    let outcome = async || get(&cluster, path).await;
    let ended = eventually(outcome, |response| response.json()["passed"].is_boolean()).await;
    assert!(ended.body.contains("has a quorum and a configuration"), "{}", ended.body);
}
