//! Linearizable and stale reads.

use super::*;
use crate::ClusterApi;

const READS: [&str; 7] = [
    "/v1/calls",
    "/v1/cdrs?limit=2",
    "/v1/users",
    "/v1/registrations",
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
    let fake = Fake::populated().shared();
    for path in READS {
        let plain = get(&fake, path).await;
        assert_eq!(plain.status, 200, "{path}");
        assert!(!plain.headers.contains_key("holdline-state-age-ms"), "{path}");
        let mark = if path.contains('?') { '&' } else { '?' };
        let named = get(&fake, &format!("{path}{mark}consistency=linearizable")).await;
        assert_eq!((named.status.as_u16(), named.body), (200, plain.body.clone()), "{path}");
        let old = get(&fake, &stale(path)).await;
        assert_eq!(old.headers["holdline-state-age-ms"], "1500", "{path}");
        assert_eq!(old.body, plain.body, "{path}");
    }
    assert_eq!(get(&fake, "/v1/calls?consistency=fresh").await.problem().status, 400);
    let twice = "/v1/calls?consistency=stale&consistency=stale";
    assert_eq!(get(&fake, twice).await.problem().status, 400);
    let limited = get(&fake, "/v1/cdrs?consistency=stale&limit=1&tenant=acme").await.json();
    assert_eq!(limited["items"].as_array().unwrap().len(), 1, "other parameters still apply");
}

#[tokio::test]
async fn without_a_quorum_only_stale_reads_succeed() {
    let fake = Fake { no_quorum: true, ..Fake::populated() }.shared();
    for path in READS {
        let rejected = get(&fake, path).await;
        assert_eq!(rejected.status, 503, "{path}");
        assert_eq!(rejected.headers["retry-after"], "1", "{path}");
        assert!(rejected.problem().next_step.contains("consistency=stale"), "{}", rejected.body);
        assert_eq!(get(&fake, &stale(path)).await.status, 200, "{path}");
    }
    for path in ["/livez", "/v1/cluster/health", "/v1/nodes"] {
        assert_eq!(get(&fake, path).await.status, 200, "{path} needs no quorum");
    }
}

#[tokio::test]
async fn every_change_catches_up_before_it_reads() {
    // These are forwarded to the leader or the named node, or spread by gossip, or precede the
    // cluster.
    let passed_on = [
        "/v1/members",
        "/v1/leader",
        "/v1/key",
        "/v1/bans",
        "/v1/nodes/{id}/test",
        "/v1/cluster/init",
    ];
    for operation in document::operations().iter().filter(|it| it.0 != Method::GET) {
        let fake = document::populated(false).await;
        *fake.old_limits.lock() = Some(fake.limits().await.unwrap());
        send(options(&fake), document::example(operation, None)).await;
        let has_caught_up = fake.old_limits.lock().is_none();
        let is_passed_on = passed_on.iter().any(|path| operation.1.starts_with(path));
        assert_eq!(has_caught_up, !is_passed_on, "{} {}", operation.0, operation.1);
    }
}
