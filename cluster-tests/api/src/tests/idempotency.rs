//! Retries with an `Idempotency-Key`.

use std::time::Duration;

use holdline_model::access::AccessRole;

use super::*;

const DRAIN: &str = "/v1/nodes/2/drain";

async fn post(fake: &Arc<Fake>, token: &str, path: &str, body: &'static str) -> TestResponse {
    let request = Request::post(path).header("idempotency-key", "k");
    let request = request.header("authorization", format!("Bearer {token}"));
    send_without_token(options(fake), request.body(body.into()).unwrap()).await
}

#[tokio::test]
async fn a_retry_has_no_effect_and_gets_the_first_response() {
    let fake = Fake::populated().shared();
    let first = post(&fake, TOKEN, DRAIN, "").await;
    assert_eq!(first.headers["holdline-version"], env!("CARGO_PKG_VERSION"));
    fake.draining.lock().pop_first().unwrap();
    let mut again = post(&fake, TOKEN, DRAIN, "").await;
    assert_eq!(again.headers.remove("idempotent-replayed").unwrap(), "true");
    assert_eq!(
        (again.status, again.headers, again.body),
        (first.status, first.headers, first.body)
    );
    assert_eq!(post(&fake, TOKEN, "/v1/nodes/3/drain", "").await.problem().status, 422);
    assert!(fake.draining.lock().is_empty());
    post(&fake, &fake.access.grant("ann", AccessRole::Admin, None), DRAIN, "").await;
    assert_eq!(fake.draining.lock().len(), 1, "keys are scoped to the token");
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_a_disconnect_gets_the_response() {
    let second = Duration::from_secs(1);
    let fake = Fake { delay: second, ..Fake::populated() }.shared();
    assert!(tokio::time::timeout(second / 2, post(&fake, TOKEN, DRAIN, "")).await.is_err());
    assert!(post(&fake, TOKEN, DRAIN, "").await.problem().kind.ends_with("in-progress"));
    tokio::time::sleep(second * 5).await;
    assert!(post(&fake, TOKEN, DRAIN, "").await.headers.contains_key("idempotent-replayed"));
}

#[tokio::test]
async fn a_secret_is_neither_stored_nor_shown_again() {
    let fake = Fake::populated().shared();
    let make = || post(&fake, TOKEN, "/v1/tokens", r#"{"name": "ann", "role": "viewer"}"#);
    assert!(make().await.body.contains("hlt_"));
    assert!(make().await.problem().detail.contains("completed with status 201"));
    let state = fake.access.0.lock();
    assert!(!state.keyed.values().any(|value| String::from_utf8_lossy(value).contains("hlt_")));
}
