//! Bans, heavy hitters and overload.

use super::*;

#[tokio::test]
async fn a_prefix_is_banned_listed_and_unbanned() {
    let cluster = TestCluster::of(1);
    let added = run(&cluster, "POST /v1/bans/10.0.0.0%2F8?duration_s=60&scope=all").await;
    assert_eq!(added.status, 201);
    let ban = added.json();
    assert_eq!(
        (&ban["cidr"], &ban["scope"], &ban["reason"]),
        (&"10.0.0.0/8".into(), &"all".into(), &"operator".into())
    );
    let list = get(&cluster, "/v1/bans").await.json();
    assert_eq!(list["items"][0]["cidr"], "10.0.0.0/8");
    assert_eq!(run(&cluster, "DELETE /v1/bans/10.0.0.0%2F8").await.status, 204);
    let again = run(&cluster, "DELETE /v1/bans/10.0.0.0%2F8").await.problem();
    assert_eq!((again.status, again.detail.as_str()), (404, "10.0.0.0/8 is not banned"));
}

#[tokio::test]
async fn banning_a_trusted_peer_is_rejected_and_both_prefixes_are_reported() {
    let cluster = TestCluster::of(1);
    put(&cluster, "/v1/trunks/b", r#"{"address": "192.0.2.7", "sources": ["192.0.2.0/24"]}"#).await;
    let rejected = run(&cluster, "POST /v1/bans/192.0.0.0%2F16").await.problem();
    assert_eq!(rejected.status, 409);
    assert!(rejected.detail.contains("192.0.0.0/16") && rejected.detail.contains("192.0.2.0/24"));
}

#[tokio::test]
async fn invalid_bans_are_explained() {
    let cluster = TestCluster::of(1);
    for (path, part) in [
        ("/v1/bans/carrier", "expected an IP address"),
        ("/v1/bans/10.0.0.1%2F8", "did you mean 10.0.0.0/8?"),
        ("/v1/bans/10.0.0.1?duration_s=0", "duration_s 0 is out of range"),
        ("/v1/bans/10.0.0.1?scope=some", "scope: unknown variant `some`"),
        ("/v1/bans/10.0.0.1?for=60", "query string"),
    ] {
        let problem = run(&cluster, &format!("POST {path}")).await.problem();
        assert!(problem.status == 400 && problem.detail.contains(part), "{path}: {problem:?}");
    }
    let bans = cluster.control.services.protection.bans.load();
    assert_eq!(
        bans.active(cluster.control.replica.clock.now()).count(),
        1,
        "only the ban that the cluster starts with"
    );
}

#[tokio::test]
async fn heavy_hitters_are_listed_by_dimension() {
    let cluster = TestCluster::of(2);
    // A node that has counted nothing contributes no list.
    for (node, number) in [(1, "49691"), (1, "49692"), (2, "49693")] {
        cluster.call_between(32, node, number, 180);
    }
    let top = async |dimension| {
        let list = async || get(&cluster, &format!("/v1/top/{dimension}?limit=1")).await;
        eventually(list, |response| response.json()["nodes"] == 2 && response.json()["total"] == 3)
            .await
            .json()
    };
    let callers = top("callers").await;
    let destinations = top("destinations").await;
    let first = &callers["items"][0];
    assert_eq!((&first["key"], &first["count"]), (&json!("alice"), &json!(3)));
    assert!(first["per_second_milli"].as_u64().unwrap() > 0, "{callers}");
    assert_eq!(destinations["items"].as_array().unwrap().len(), 1);
    assert_eq!(get(&cluster, "/v1/top/callers?scope=node").await.json()["nodes"], 1);
    assert_eq!(get(&cluster, "/v1/top/weather").await.problem().status, 404);
    assert_eq!(get(&cluster, "/v1/top/callers?limit=0").await.problem().status, 400);
    assert_eq!(get(&cluster, "/v1/top/callers?scope=world").await.problem().status, 400);
}
