//! CDR search, retention and purging.

use super::*;

#[tokio::test]
async fn cdrs_are_found_by_numbers_and_call_id() {
    let cluster = TestCluster::of(1);
    let all = get(&cluster, "/v1/cdrs").await.json();
    let first = &all["items"][0];
    let number = |uri: &Value| {
        let uri = uri.as_str().unwrap().split_once(':').unwrap().1;
        uri.split_once('@').map_or(uri, |(user, _)| user).replace('+', "%2B")
    };
    let caller = number(&first["from"]);
    let callee = number(&first["to"]);
    let call_id = first["caller_call_id"].as_str().unwrap();
    for query in [
        format!("caller={caller}&callee={callee}"),
        format!("caller={caller}*"),
        format!("call_id={call_id}"),
        format!("tenant=default&callee={callee}*&from=2026-11-23T00:00:00Z"),
    ] {
        let page = get(&cluster, &format!("/v1/cdrs?{query}")).await.json();
        assert!(page["items"].as_array().unwrap().contains(first), "{query}: {page}");
    }
    for query in ["caller=999*", "callee=missing", "call_id=other"] {
        let page = get(&cluster, &format!("/v1/cdrs?{query}")).await.json();
        assert_eq!(page["items"], json!([]), "{query}");
    }
    let malformed = get(&cluster, "/v1/cdrs?caller=a*b").await;
    assert_eq!(malformed.status, 400);
    assert!(malformed.problem().detail.contains("caller \"a*b\""), "{}", malformed.body);
}

#[tokio::test]
async fn setting_the_retention_creates_a_version_that_can_be_rolled_back() {
    let cluster = TestCluster::of(1);
    let retention_s =
        async || get(&cluster, "/v1/cdrs/retention").await.json()["retention_s"].clone();
    let shown = get(&cluster, "/v1/cdrs/retention").await.json();
    assert_eq!((&shown["held_by"], &shown["purged"]), (&json!("consumer billing"), &json!(0)));
    assert_eq!(retention_s().await, 7_776_000);
    let set = put(&cluster, "/v1/cdrs/retention?version=1", r#"{"cdrs": "forever"}"#).await.json();
    assert_eq!(set["changes"], json!(["changed: [retention]: cdrs (not set) → forever"]));
    assert_eq!((&set["version"], retention_s().await), (&json!(2), json!(0)));
    for (query, body, status) in [
        ("version=1", r#"{"cdrs": "100d"}"#, 409),
        ("yes=true", r#"{"cdrs": "59s"}"#, 422),
        ("yes=true", "[]", 400),
    ] {
        let response = put(&cluster, &format!("/v1/cdrs/retention?{query}"), body).await;
        assert_eq!(response.status, status, "{}", response.body);
    }
    let back = put(&cluster, "/v1/config?yes=true&version=2", r#"{"rollback_to": 1}"#).await.json();
    let pending = get(&cluster, "/v1/cdrs/retention").await.json()["pending"].clone();
    assert_eq!((&back["version"], &pending["retention_s"]), (&json!(3), &json!(7_776_000)));
}

#[tokio::test]
async fn a_consumer_gets_the_cdrs_of_its_trunk_under_any_name() {
    let mut setup = Setup::default();
    setup.cdrs[0].trunk_out = Some("renamed".into());
    let cluster = setup.start();
    let create = async |name: &str| {
        let body = json!({"start": "oldest", "filter": {"trunks": [name]}}).to_string();
        assert!(
            put(&cluster, &format!("/v1/cdrs/consumers/{name}"), &body).await.status.is_success()
        );
    };
    create("carrier-a").await;
    let text = cluster.config().1.replace("\"carrier-a\"", "\"renamed\"");
    let renamed =
        put(&cluster, "/v1/config?yes=true&version=1", &json!({"text": text}).to_string()).await;
    assert_eq!(renamed.status, 200, "{}", renamed.body);
    create("renamed").await;
    for name in ["carrier-a", "renamed"] {
        let export = get(&cluster, &format!("/v1/cdrs/export?consumer={name}")).await;
        assert_eq!(export.body.lines().count(), 3, "{name}");
    }
}

#[tokio::test]
async fn consumers_are_created_committed_and_removed() {
    let cluster = TestCluster::of(1);
    let commit = async |name: &str, ids: &str| {
        run(&cluster, &format!("POST /v1/cdrs/consumers/{name}/commit?{ids}")).await
    };
    assert_eq!(commit("billing", "from=1.0&to=1.1").await.status, 204);
    let consumer = "/v1/cdrs/consumers/billing";
    assert_eq!(get(&cluster, consumer).await.json()["cursor"], "1.1");
    let late = commit("billing", "from=1.0&to=1.2").await;
    assert!(late.status == 409 && late.problem().detail.contains("at CDR 1.1"), "{}", late.body);
    assert_eq!(commit("billing", "from=1.1&to=1.0").await.status, 409);
    assert_eq!(commit("billing", "from=1.1&to=x").await.status, 400);
    assert_eq!(commit("biling", "from=1.1&to=1.2").await.status, 404);
    assert_eq!(put(&cluster, consumer, "{}").await.status, 409);
    assert_eq!(put(&cluster, &format!("{consumer}{}", "x".repeat(64)), "{}").await.status, 400);
    assert_eq!(put(&cluster, &format!("{consumer}2"), r#"{"tenants": []}"#).await.status, 400);
    for slip in [json!({"tenants": ["acmee"]}), json!({"trunks": ["carier-a"]})] {
        let body = json!({ "filter": slip }).to_string();
        assert_eq!(put(&cluster, &format!("{consumer}2"), &body).await.status, 400, "{slip}");
    }
    assert_eq!(get(&cluster, "/v1/cdrs/export?consumer=billing").await.body.lines().count(), 1);
    assert_eq!(get(&cluster, "/v1/cdrs/export?consumer=billing&tenant=acme").await.status, 400);
    assert_eq!(run(&cluster, &format!("DELETE {consumer}?yes=true")).await.status, 204);
    assert_eq!(run(&cluster, &format!("DELETE {consumer}")).await.problem().status, 404);
}

#[tokio::test]
async fn a_purge_stops_at_the_slowest_consumer_unless_forced() {
    let cluster = TestCluster::of(1);
    let purge = async |query| run(&cluster, &format!("POST /v1/cdrs/purge?yes=true&{query}")).await;
    assert_eq!(purge("before=2026-11-24T00:00:00Z").await.json()["purged"], 1);
    assert_eq!(purge("before=2026-11-24T00:00:00Z&force=true").await.json()["purged"], 2);
    assert_eq!(purge("before=soon").await.status, 400);
    assert_eq!(purge("force=true").await.status, 400);
}

#[tokio::test]
async fn reads_name_the_lost_ranges_that_they_skip_even_after_the_loss_is_accepted() {
    use holdline_model::{CdrRange, CdrRetention, LostCdrs};
    let id = |number| records::cdr(number).id;
    let lost = LostCdrs { range: CdrRange { from: id(2), to: id(5) }, at: START, accepted: false };
    let retention = CdrRetention { lost: vec![lost], ..CdrRetention::default() };
    let cdrs = [0, 1, 5, 6].map(records::cdr).into();
    let cluster = Setup { cdrs, retention, ..Setup::default() }.start();
    let request = |to| format!("POST /v1/cdrs/accept-loss?from={}&to={}", id(2), id(to));
    assert!(run(&cluster, &request(5)).await.problem().needs_confirmation());
    let accept = async |to| {
        let line = request(to) + "&yes=true";
        run(&cluster, &line).await.json()["accepted"].as_array().unwrap().len()
    };
    assert_eq!([accept(4).await, accept(5).await, accept(5).await], [0, 1, 0]);
    for (path, is_named) in [
        ("cdrs".to_owned(), true),
        ("cdrs?limit=1".to_owned(), false),
        (format!("cdrs?cursor={}", id(1)), true),
        (format!("cdrs?cursor={}", id(5)), false),
        ("cdrs?reverse=true".to_owned(), true),
        ("cdrs?reverse=true&limit=1".to_owned(), false),
        ("cdrs?from=2030-01-01".to_owned(), false),
        ("cdrs/export".to_owned(), true),
        (format!("cdrs/export?after={}", id(5)), false),
    ] {
        let response = get(&cluster, &format!("/v1/{path}")).await;
        let named =
            response.headers.get("holdline-lost").map(|header| header.to_str().unwrap().to_owned());
        assert_eq!(named, is_named.then(|| format!("{}-{}", id(2), id(5))), "{path}");
    }
    let page = get(&cluster, "/v1/cdrs").await.json();
    assert_eq!(
        (page["items"].as_array().unwrap().len(), &page["lost"][0]["accepted"]),
        (4, &json!(true))
    );
}
