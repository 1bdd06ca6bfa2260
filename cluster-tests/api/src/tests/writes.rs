//! Endpoints that make changes.

use holdline_model::NodeId;

use super::*;
use crate::fake::LOG_INDEX;

#[tokio::test]
async fn hangup_notifies_the_owner_only_for_an_active_call() {
    let fake = Fake::populated().shared();
    let delete = |id: &'static str| hang_up(&fake, id);
    assert_eq!(delete("000100c0ffee00000001").await.status, 202);
    assert_eq!(delete("000500c0ffee00000005").await.status, 204, "the call had already ended");
    assert_eq!(delete("0001000000000000dead").await.problem().status, 404);
    let hung_up: Vec<_> = fake.hung_up.lock().iter().map(ToString::to_string).collect();
    assert_eq!(hung_up, ["000100c0ffee00000001"]);
}

async fn hang_up(fake: &Arc<Fake>, id: &str) -> TestResponse {
    send_empty(fake, Method::DELETE, &format!("/v1/calls/{id}")).await
}

#[tokio::test]
async fn a_node_is_drained_and_undrained() {
    let fake = Fake::populated().shared();
    let drained = send_empty(&fake, Method::POST, "/v1/nodes/2/drain").await;
    assert_eq!((drained.status.as_u16(), &drained.json()["draining"]), (202, &true.into()));
    assert_eq!(drained.headers["holdline-log-index"], LOG_INDEX.to_string());
    assert_eq!(*fake.draining.lock(), [NodeId(2)].into());
    let undrained = send_empty(&fake, Method::DELETE, "/v1/nodes/2/drain").await;
    assert_eq!((undrained.status.as_u16(), &undrained.json()["draining"]), (202, &false.into()));
    assert!(fake.draining.lock().is_empty());
    assert_eq!(send_empty(&fake, Method::POST, "/v1/nodes/9/drain").await.problem().status, 404);
    assert_eq!(send_empty(&fake, Method::POST, "/v1/nodes/two/drain").await.problem().status, 400);
}

#[tokio::test]
async fn the_last_node_that_could_take_over_is_not_drained() {
    let fake = Fake { dead: [NodeId(3)].into(), ..Fake::populated() }.shared();
    assert_eq!(send_empty(&fake, Method::POST, "/v1/nodes/2/drain").await.status, 202);
    let last = send_empty(&fake, Method::POST, "/v1/nodes/1/drain").await;
    assert_eq!(
        (last.status.as_u16(), last.problem().kind.as_str()),
        (409, "urn:holdline:problem:no-successor")
    );
    assert_eq!(*fake.draining.lock(), [NodeId(2)].into());
}

#[tokio::test]
async fn without_a_quorum_changes_fail_and_stale_reads_work() {
    let fake = Fake { no_quorum: true, ..Fake::populated() }.shared();
    let rejected = send_empty(&fake, Method::POST, "/v1/nodes/2/drain").await;
    assert_eq!(rejected.status, 503);
    assert_eq!(rejected.headers["retry-after"], "1");
    assert!(rejected.problem().detail.contains("no leader"), "{}", rejected.body);
    assert_eq!(hang_up(&fake, "000100c0ffee00000001").await.problem().status, 503);
    assert!(fake.hung_up.lock().is_empty());
    assert_eq!(get(&fake, "/v1/cluster/health").await.json()["status"], "red");
    assert_eq!(get(&fake, "/v1/calls?consistency=stale").await.status, 200);
}

#[tokio::test]
async fn a_user_is_created_replaced_and_removed_without_exposing_its_password() {
    let fake = Fake::default().shared();
    let path = "/v1/users/bob@example.com";
    let body = r#"{"password": "correct horse", "tenant": "acme", "max_bindings": 2}"#;
    let response = super::put(&fake, path, body).await;
    assert_eq!(response.status, StatusCode::OK, "{}", response.body);
    assert_eq!(response.headers["holdline-log-index"], "4711");
    for secret in ["horse", "ha1"] {
        assert!(!response.body.contains(secret), "{}", response.body);
    }
    let stored = fake.users.lock().values().next().unwrap().clone();
    assert_eq!(stored.ha1, holdline_sip::digest::ha1("bob", "example.com", "correct horse"));
    let again = super::put(&fake, path, body).await;
    assert_eq!(again.problem().status, 409);
    let replace = body.replace('}', r#", "replace": true}"#);
    assert_eq!(super::put(&fake, path, &replace).await.status, StatusCode::OK);
    assert_eq!(send_empty(&fake, Method::DELETE, path).await.status, StatusCode::NO_CONTENT);
    assert_eq!(send_empty(&fake, Method::DELETE, path).await.problem().status, 404);
}

#[tokio::test]
async fn an_invalid_user_is_rejected_without_echoing_the_password() {
    let fake = Fake::default().shared();
    for body in [
        r#"{"password": "too short"}"#,
        r#"{"tenant": "acme"}"#,
        r#"{"password": "correct horse", "ha1_md5": "00"}"#,
        r#"{"ha1_md5": "00", "ha1_sha256": "00"}"#,
        r#"{"password": "correct horse", "secret": 1}"#,
        r#"{"password": "correct horse""#,
    ] {
        let response = super::put(&fake, "/v1/users/bob@example.com", body).await;
        assert_eq!(response.problem().status, 400, "{body}");
        assert!(!response.body.contains("horse"), "{}", response.body);
    }
    let response = super::put(&fake, "/v1/users/bob", r#"{"password": "correct horse"}"#).await;
    assert_eq!(response.problem().status, 400);
    assert!(fake.users.lock().is_empty());
}

#[tokio::test]
async fn bindings_are_removed_by_key_or_all_at_once() {
    let fake = Fake::populated().shared();
    let path = "/v1/registrations/alice@example.com";
    assert_eq!(send_empty(&fake, Method::DELETE, path).await.status, StatusCode::NO_CONTENT);
    let key = format!("{path}?key=sip:alice@192.0.2.9");
    assert_eq!(send_empty(&fake, Method::DELETE, &key).await.status, StatusCode::NO_CONTENT);
    let other = format!("{path}?key=sip:other");
    assert_eq!(send_empty(&fake, Method::DELETE, &other).await.problem().status, 404);
}

#[tokio::test]
async fn a_trunk_is_disabled_and_enabled() {
    let fake = Fake::populated().shared();
    let listed = get(&fake, "/v1/trunks").await.json();
    assert_eq!(listed["items"][0]["state"], "up");
    assert_eq!(listed["items"][1]["state"], "down");
    let disabled = send_empty(&fake, Method::POST, "/v1/trunks/carrier-a/disable").await;
    assert_eq!((disabled.status.as_u16(), &disabled.json()["state"]), (202, &"disabled".into()));
    assert_eq!(disabled.headers["holdline-log-index"], LOG_INDEX.to_string());
    assert_eq!(fake.disabled.lock().len(), 1);
    let enabled = send_empty(&fake, Method::DELETE, "/v1/trunks/carrier-a/disable").await;
    assert_eq!((enabled.status.as_u16(), &enabled.json()["state"]), (202, &"up".into()));
    assert!(fake.disabled.lock().is_empty());
    assert_eq!(get(&fake, "/v1/trunks/missing").await.problem().status, 404);
    assert_eq!(
        send_empty(&fake, Method::POST, "/v1/trunks/missing/disable").await.problem().status,
        404
    );
}

#[tokio::test]
async fn membership_changes_report_failure_tolerance_and_explain_rejections() {
    let well = Fake::populated().shared();
    let added =
        send_empty(&well, Method::POST, "/v1/members?rpc=127.0.0.14:7060&role=witness").await;
    assert_eq!((added.status.as_u16(), added.json()["node"].as_u64()), (201, Some(4)));
    assert_eq!(added.json()["after"]["failure_tolerance"], 1);
    let odd = send_empty(&well, Method::POST, "/v1/members?rpc=127.0.0.14:7060&role=unknown").await;
    assert_eq!(odd.status.as_u16(), 400);
    let unknown = send_empty(&well, Method::POST, "/v1/members/9/promote").await;
    assert_eq!(unknown.status.as_u16(), 404);
    let one_down = Fake { dead: [holdline_model::NodeId(3)].into(), ..Fake::populated() }.shared();
    let rejected = send_empty(&one_down, Method::POST, "/v1/members/2/demote").await;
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
    let no_quorum = Fake { no_quorum: true, ..Fake::populated() }.shared();
    let rejected = send_empty(&no_quorum, Method::DELETE, "/v1/members/2").await;
    assert_eq!(rejected.status.as_u16(), 503);
}
