//! Linearizable and stale reads.

use super::*;

const READS: [&str; 8] = [
    "/v1/calls",
    "/v1/cdrs?limit=2",
    "/v1/users",
    "/v1/registrations",
    "/v1/subscriptions",
    "/v1/limits",
    "/v1/trunks",
    "/v1/bans",
];

fn stale(path: &str) -> String {
    let mark = if path.contains('?') { '&' } else { '?' };
    format!("{path}{mark}consistency=stale")
}

#[tokio::test]
async fn reads_are_linearizable_by_default() {
    let cluster = TestCluster::of(1);
    eventually(
        async || get(&cluster, "/v1/trunks").await,
        |response| response.json()["items"][0]["state"] == "up",
    )
    .await;
    for path in READS {
        let plain = get(&cluster, path).await;
        assert_eq!(plain.status, 200, "{path}");
        assert!(!plain.headers.contains_key("holdline-state-age-ms"), "{path}");
        let mark = if path.contains('?') { '&' } else { '?' };
        let named = get(&cluster, &format!("{path}{mark}consistency=linearizable")).await;
        assert_eq!((named.status.as_u16(), named.body), (200, plain.body.clone()), "{path}");
        let old = get(&cluster, &stale(path)).await;
        let age = old.headers["holdline-state-age-ms"].to_str().unwrap();
        assert!(age.parse::<u64>().is_ok_and(|ms| ms < 10_000), "{path}: {age}");
        assert_eq!(old.body, plain.body, "{path}");
    }
    assert_eq!(get(&cluster, "/v1/calls?consistency=fresh").await.problem().status, 400);
    let twice = "/v1/calls?consistency=stale&consistency=stale";
    assert_eq!(get(&cluster, twice).await.problem().status, 400);
    let limited = get(&cluster, "/v1/cdrs?consistency=stale&limit=1&tenant=acme").await.json();
    assert_eq!(limited["items"].as_array().unwrap().len(), 1, "other parameters still apply");
}

#[tokio::test]
async fn without_a_quorum_only_stale_reads_succeed() {
    let cluster = TestCluster::without_quorum();
    let responses = join_all(READS.map(|path| get(&cluster, path))).await;
    for (path, rejected) in READS.into_iter().zip(responses) {
        assert_eq!(rejected.status, 503, "{path}");
        assert_eq!(rejected.headers["retry-after"], "1", "{path}");
        assert!(rejected.problem().next_step.contains("consistency=stale"), "{}", rejected.body);
        assert_eq!(get(&cluster, &stale(path)).await.status, 200, "{path}");
    }
    for path in ["/livez", "/v1/cluster/health", "/v1/nodes"] {
        assert_eq!(get(&cluster, path).await.status, 200, "{path} needs no quorum");
    }
}
