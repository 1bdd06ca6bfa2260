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
