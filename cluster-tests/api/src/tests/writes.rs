//! Endpoints that make changes.

use super::*;

/// Asserts that a response names the log index of a change that was made after `before`.
fn assert_logged(cluster: &TestCluster, response: &TestResponse, before: u64) {
    let index: u64 = response.headers["holdline-log-index"].to_str().unwrap().parse().unwrap();
    assert!(before < index && index <= cluster.raft.status().last_log.unwrap(), "{index}");
}

#[tokio::test]
async fn hangup_ends_only_an_active_call() {
    let cluster = TestCluster::of(1);
    let active = cluster.call("49691", 200);
    let ended = cluster.call("49692", 486);
    let hang_up = async |id: String| run(&cluster, &format!("DELETE /v1/calls/{id}")).await;
    assert_eq!(hang_up(ended.to_string()).await.status, 204, "the call had already ended");
    assert_eq!(hang_up("0001000000000000dead".into()).await.problem().status, 404);
    assert_eq!(hang_up(active.to_string()).await.status, 202);
    let show = async || get(&cluster, &format!("/v1/calls/{active}")).await;
    eventually(show, |response| response.json()["end"]["hangup_by"] == "admin").await;
}

#[tokio::test]
async fn a_node_is_drained_and_undrained() {
    let cluster = TestCluster::of(2);
    let before = cluster.control.node.status().applied_index;
    let drained = run(&cluster, "POST /v1/nodes/2/drain").await;
    assert_eq!((drained.status.as_u16(), &drained.json()["draining"]), (202, &true.into()));
    assert_logged(&cluster, &drained, before);
    assert!(is_draining(&cluster, 2) && !is_draining(&cluster, 1));
    let undrained = run(&cluster, "DELETE /v1/nodes/2/drain").await;
    assert_eq!((undrained.status.as_u16(), &undrained.json()["draining"]), (202, &false.into()));
    assert!(!is_draining(&cluster, 2));
    assert_eq!(run(&cluster, "POST /v1/nodes/9/drain").await.problem().status, 404);
    assert_eq!(run(&cluster, "POST /v1/nodes/two/drain").await.problem().status, 400);
}

#[tokio::test]
async fn the_last_node_that_could_take_over_is_not_drained() {
    let mut cluster = TestCluster::of(3);
    cluster.kill_last_node();
    assert_eq!(run(&cluster, "POST /v1/nodes/2/drain").await.status, 202);
    let last = run(&cluster, "POST /v1/nodes/1/drain").await;
    assert_eq!(
        (last.status.as_u16(), last.problem().kind.as_str()),
        (409, "urn:holdline:problem:no-successor")
    );
    assert!(is_draining(&cluster, 2) && !is_draining(&cluster, 1));
}

#[tokio::test]
async fn without_a_quorum_changes_fail_and_stale_reads_work() {
    let mut cluster = TestCluster::of(2);
    let hang_up = format!("DELETE /v1/calls/{}", cluster.call("49691", 200));
    cluster.lose_quorum();
    // A route test reads only local state, but like every POST it catches up first.
    let route_test = r#"POST /v1/route-tests {"to": "+4969123", "trunk": "carrier-a"}"#;
    let lines = ["POST /v1/nodes/2/drain", "DELETE /v1/members/2?yes=true", &hang_up, route_test];
    for rejected in join_all(lines.map(|line| run(&cluster, line))).await {
        assert_eq!(rejected.status, 503, "{}", rejected.body);
        assert_eq!(rejected.headers["retry-after"], "1");
        assert!(rejected.problem().detail.contains("no leader"), "{}", rejected.body);
    }
    assert_eq!(get(&cluster, "/v1/cluster/health").await.json()["status"], "red");
    let calls = get(&cluster, "/v1/calls?consistency=stale").await.json();
    assert_eq!(calls["items"][0]["state"], "confirmed");
}

#[tokio::test]
async fn a_user_is_created_replaced_and_removed_without_exposing_its_password() {
    let cluster = TestCluster::of(1);
    let path = "/v1/users/bob@example.com";
    let before = cluster.control.node.status().applied_index;
    let body = r#"{"password": "correct horse", "tenant": "acme", "max_bindings": 2}"#;
    let response = put(&cluster, path, body).await;
    assert_eq!(response.status, StatusCode::OK, "{}", response.body);
    assert_logged(&cluster, &response, before);
    for secret in ["horse", "ha1"] {
        assert!(!response.body.contains(secret), "{}", response.body);
    }
    let stored = cluster.raft.state().user(&"bob@example.com".parse().unwrap()).unwrap().unwrap();
    assert_eq!(stored.ha1, holdline_sip::digest::ha1("bob", "example.com", "correct horse"));
    let again = put(&cluster, path, &body.replace("horse", "zebra")).await;
    assert_eq!(again.problem().status, 409);
    let replace = body.replace('}', r#", "replace": true}"#);
    assert_eq!(put(&cluster, path, &replace).await.status, StatusCode::OK);
    assert_eq!(run(&cluster, &format!("DELETE {path}?yes=true")).await.status, 204);
    assert_eq!(run(&cluster, &format!("DELETE {path}")).await.problem().status, 404);
}

#[tokio::test]
async fn a_password_change_keeps_the_tenant_and_the_device_limit() {
    let cluster = TestCluster::of(1);
    for (settings, tenant, limit) in [
        (r#", "tenant": "acme", "max_bindings": 1"#, "acme", Some(1)),
        ("", "acme", Some(1)),
        (r#", "max_bindings": 0"#, "acme", None),
        (r#", "tenant": "default""#, "default", None),
    ] {
        let body = format!(r#"{{"password": "correct horse", "replace": true{settings}}}"#);
        let user = put(&cluster, "/v1/users/bob@example.com", &body).await.json();
        assert_eq!((user["tenant"].as_str(), user["max_bindings"].as_u64()), (Some(tenant), limit));
    }
}

#[tokio::test]
async fn a_user_in_a_domain_that_is_not_configured_is_rejected() {
    let cluster = TestCluster::of(1);
    for (domain, advice) in [
        ("exmaple.com", "did you mean \\\"example.com"),
        ("pbx.test", "holdline domain add pbx.test"),
    ] {
        let path = format!("/v1/users/bob@{domain}");
        let response = put(&cluster, &path, r#"{"password": "correct horse"}"#).await;
        assert!(response.status == 400 && response.body.contains(advice), "{}", response.body);
        assert_eq!(get(&cluster, &path).await.status, 404);
    }
}

#[tokio::test]
async fn an_invalid_user_is_rejected_without_echoing_the_password() {
    let cluster = TestCluster::of(1);
    for body in [
        r#"{"password": "too short"}"#,
        r#"{"tenant": "acme"}"#,
        r#"{"password": "correct horse", "ha1_md5": "00"}"#,
        r#"{"ha1_md5": "00", "ha1_sha256": "00"}"#,
        r#"{"password": "correct horse", "secret": 1}"#,
        r#"{"password": "correct horse""#,
    ] {
        let response = put(&cluster, "/v1/users/bob@example.com", body).await;
        assert_eq!(response.problem().status, 400, "{body}");
        assert!(!response.body.contains("horse"), "{}", response.body);
    }
    let response = put(&cluster, "/v1/users/bob", r#"{"password": "correct horse"}"#).await;
    assert_eq!(response.problem().status, 400);
    assert_eq!(get(&cluster, "/v1/users/bob@example.com").await.problem().status, 404);
}

#[tokio::test]
async fn bindings_are_removed_by_key_or_all_at_once() {
    let cluster = TestCluster::of(1);
    let aor: holdline_model::Aor = "alice@example.com".parse().unwrap();
    for (query, status, left) in
        [("?key=sip:other", 404, 2), ("?key=sip:alice@127.0.0.9", 204, 1), ("", 204, 0)]
    {
        let line = format!("DELETE /v1/registrations/{aor}{query}");
        assert_eq!(run(&cluster, &line).await.status, status, "{line}");
        let location = cluster.raft.state().location(&aor).unwrap();
        assert_eq!(location.map_or(0, |location| location.bindings.len()), left, "{line}");
    }
}

#[tokio::test]
async fn a_trunk_is_disabled_and_enabled() {
    let cluster = TestCluster::of(1);
    let list = async || get(&cluster, "/v1/trunks").await;
    let before = cluster.control.node.status().applied_index;
    eventually(list, |response| response.json()["items"][1]["state"] == "up").await;
    let is_disabled = || {
        cluster
            .raft
            .state()
            .disabled_trunks()
            .since(&holdline_model::Name::from("carrier-a"))
            .is_some()
    };
    let disabled = run(&cluster, "POST /v1/trunks/carrier-a/disable").await;
    assert_eq!((disabled.status.as_u16(), &disabled.json()["state"]), (202, &"disabled".into()));
    assert_logged(&cluster, &disabled, before);
    assert!(is_disabled());
    let enabled = run(&cluster, "DELETE /v1/trunks/carrier-a/disable").await;
    assert_eq!((enabled.status.as_u16(), &enabled.json()["state"]), (202, &"up".into()));
    assert!(!is_disabled());
    assert_eq!(get(&cluster, "/v1/trunks/missing").await.problem().status, 404);
    assert_eq!(run(&cluster, "POST /v1/trunks/missing/disable").await.problem().status, 404);
}

#[tokio::test]
async fn membership_changes_report_failure_tolerance_and_explain_rejections() {
    let mut cluster = TestCluster::of(3);
    cluster.wait_until_green();
    let added = run(&cluster, "POST /v1/members?rpc=127.0.0.14:7060&role=witness").await;
    assert_eq!((added.status.as_u16(), added.json()["node"].as_u64()), (201, Some(4)));
    assert_eq!(added.json()["after"]["failure_tolerance"], 1);
    let odd = run(&cluster, "POST /v1/members?rpc=127.0.0.14:7060&role=unknown").await;
    assert_eq!(odd.status.as_u16(), 400);
    let unknown = run(&cluster, "POST /v1/members/9/promote").await;
    assert_eq!(unknown.status.as_u16(), 404);
    cluster.kill_last_node();
    let rejected = run(&cluster, "POST /v1/members/2/demote").await;
    assert_eq!(rejected.status.as_u16(), 409);
    let problem = rejected.problem();
    assert!(
        problem.detail.contains(
            "it leaves 2 voters, 1 alive and 2 needed (currently 2 of 3 are alive, and the failure tolerance is 0)"
        ),
        "{}",
        problem.detail
    );
    assert!(problem.next_step.contains("start the members that are down"), "{problem:?}");
}
