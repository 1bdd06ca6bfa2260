//! Alarms and silences.

use holdline_model::alarm::{AlarmCommand, AlarmReview, OperatorNote};

use super::*;

#[tokio::test]
async fn invalid_acknowledgements_and_silences_are_explained() {
    let fake = Fake::populated().shared();
    let note = OperatorNote { by: "ann".into(), ..OperatorNote::default() };
    fake.alarms.apply(AlarmCommand::Acknowledge { id: 1, note });
    for (path, status, why) in [
        ("/v1/alarms/1/ack", 409, "ann has already acknowledged"),
        ("/v1/alarms/2/ack", 404, "is not active"),
        ("/v1/alarms/1/ack?comment=%1B[2J", 400, "control characters"),
        ("/v1/silences?kind=trunk", 400, "trunk_down"),
    ] {
        let response = send_empty(&fake, Method::POST, path).await;
        assert!(
            response.problem().status == status && response.body.contains(why),
            "{}",
            response.body
        );
    }
}

#[tokio::test]
async fn the_history_is_paged() {
    let fake = Fake::populated().shared();
    let end = vec![fake.alarms.table().active[0].finding.key.clone()];
    fake.alarms.apply(AlarmCommand::Review(AlarmReview { revision: 2, end, ..Default::default() }));
    let first = get(&fake, "/v1/alarms/history?limit=1").await.json();
    let path = format!("/v1/alarms/history?limit=1&cursor={}", first["next"].as_str().unwrap());
    let second = get(&fake, &path).await.json();
    assert!(
        first["items"][0]["id"] == 1 && second["items"][0]["id"] == 2 && second["next"].is_null()
    );
}
