//! Alarms and silences.

use holdline_model::Command;
use holdline_model::alarm::{AlarmCommand, AlarmReview, AlarmTable, OperatorNote};

use super::*;

#[tokio::test]
async fn invalid_acknowledgements_and_silences_are_explained() {
    let cluster = TestCluster::of(1);
    cluster.raise_alarms();
    let note = OperatorNote { by: "ann".into(), ..OperatorNote::default() };
    let acknowledge = Command::Alarm(Box::new(AlarmCommand::Acknowledge { id: 1, note }));
    cluster.control.replica.committed(&acknowledge).await.unwrap();
    for (path, status, why) in [
        ("/v1/alarms/1/ack", 409, "ann has already acknowledged"),
        ("/v1/alarms/2/ack", 404, "is not active"),
        ("/v1/alarms/1/ack?comment=%1B[2J", 400, "control characters"),
        ("/v1/silences?kind=trunk", 400, "trunk_down"),
    ] {
        let response = run(&cluster, &format!("POST {path}")).await;
        assert!(
            response.problem().status == status && response.body.contains(why),
            "{}",
            response.body
        );
    }
}

#[tokio::test]
async fn the_history_is_paged() {
    let cluster = TestCluster::of(1);
    cluster.raise_alarms();
    let replica = &cluster.control.replica;
    let table = replica.singleton::<AlarmTable>().await.unwrap();
    let end = vec![table.active[0].finding.key.clone()];
    let review = AlarmCommand::Review(AlarmReview { revision: 2, end, ..Default::default() });
    replica.committed(&Command::Alarm(Box::new(review))).await.unwrap();
    let first = get(&cluster, "/v1/alarms/history?limit=1").await.json();
    let path = format!("/v1/alarms/history?limit=1&cursor={}", first["next"].as_str().unwrap());
    let second = get(&cluster, &path).await.json();
    assert!(
        first["items"][0]["id"] == 1 && second["items"][0]["id"] == 2 && second["next"].is_null()
    );
}

#[tokio::test]
async fn alerts_are_paged_and_filtered_and_a_tenant_sees_only_its_own_without_fraud() {
    let cluster = TestCluster::of(1);
    cluster.raise_alerts();
    let listed = |page: &serde_json::Value| -> Vec<String> {
        let text = |alert: &serde_json::Value| format!("{} {}", alert["tenant"], alert["kind"]);
        page["items"].as_array().unwrap().iter().map(|alert| text(alert).replace('"', "")).collect()
    };
    let first = get(&cluster, "/v1/alerts?kind=balance_low&limit=1").await.json();
    assert_eq!(listed(&first), ["acme balance_low"]);
    let path = format!("/v1/alerts?kind=balance_low&cursor={}", first["next"].as_str().unwrap());
    assert_eq!(listed(&get(&cluster, &path).await.json()), ["globex balance_low"]);
    let of_acme = get(&cluster, "/v1/alerts?tenant=acme").await.json();
    assert_eq!(listed(&of_acme), ["acme balance_low", "acme fraud_suspected"]);
    assert_eq!(
        listed(&get(&cluster, "/v1/alerts/history").await.json()),
        ["acme tenant_suspended"]
    );
    assert!(listed(&get(&cluster, "/v1/alarms/history").await.json()).is_empty());

    let secret = cluster.grant("own", holdline_api::AccessRole::Viewer, Some("acme"));
    let own = send_as(&cluster, &secret, request("GET /v1/alerts?limit=1")).await.json();
    assert_eq!(listed(&own), ["acme balance_low"]);
    assert!(own["next"].is_null() && own["items"][0]["next_step"] == "", "{own}");
    assert_eq!(
        send_as(&cluster, &secret, request("GET /v1/alerts?tenant=globex")).await.status,
        403
    );
}
