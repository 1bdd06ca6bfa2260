//! Bans, heavy hitters and overload.

use super::*;
use crate::fake::TRUSTED;

#[tokio::test]
async fn a_prefix_is_banned_listed_and_unbanned() {
    let fake = Fake::default().shared();
    let added =
        send_empty(&fake, Method::POST, "/v1/bans/10.0.0.0%2F8?duration_s=60&scope=all").await;
    assert_eq!(added.status, 201);
    let ban = added.json();
    assert_eq!(
        (&ban["cidr"], &ban["scope"], &ban["reason"]),
        (&"10.0.0.0/8".into(), &"all".into(), &"operator".into())
    );
    let list = get(&fake, "/v1/bans").await.json();
    assert_eq!(list["items"][0]["cidr"], "10.0.0.0/8");
    assert_eq!(send_empty(&fake, Method::DELETE, "/v1/bans/10.0.0.0%2F8").await.status, 204);
    let again = send_empty(&fake, Method::DELETE, "/v1/bans/10.0.0.0%2F8").await.problem();
    assert_eq!((again.status, again.detail.as_str()), (404, "10.0.0.0/8 is not banned"));
}

#[tokio::test]
async fn banning_a_trusted_peer_is_rejected_and_both_prefixes_are_reported() {
    let fake = Fake::default().shared();
    let rejected = send_empty(&fake, Method::POST, "/v1/bans/192.0.0.0%2F16").await.problem();
    assert_eq!(rejected.status, 409);
    assert!(rejected.detail.contains("192.0.0.0/16") && rejected.detail.contains(TRUSTED));
}

#[tokio::test]
async fn invalid_bans_are_explained() {
    let fake = Fake::default().shared();
    for (path, part) in [
        ("/v1/bans/carrier", "expected an IP address"),
        ("/v1/bans/10.0.0.1%2F8", "did you mean 10.0.0.0/8?"),
        ("/v1/bans/10.0.0.1?duration_s=0", "duration_s 0 is out of range"),
        ("/v1/bans/10.0.0.1?scope=some", "scope: unknown variant `some`"),
        ("/v1/bans/10.0.0.1?for=60", "query string"),
    ] {
        let problem = send_empty(&fake, Method::POST, path).await.problem();
        assert!(problem.status == 400 && problem.detail.contains(part), "{path}: {problem:?}");
    }
    assert!(fake.banned.lock().is_empty());
}

#[tokio::test]
async fn heavy_hitters_are_listed_by_dimension() {
    let fake = Fake::default().shared();
    let top = get(&fake, "/v1/top/callers?limit=1").await.json();
    assert_eq!((&top["nodes"], &top["items"][0]["count"]), (&3.into(), &90.into()));
    assert_eq!(top["items"][0]["per_second_milli"], 2142);
    assert_eq!(top["items"].as_array().unwrap().len(), 1);
    assert_eq!(get(&fake, "/v1/top/callers?scope=node").await.json()["nodes"], 1);
    assert_eq!(get(&fake, "/v1/top/weather").await.problem().status, 404);
    assert_eq!(get(&fake, "/v1/top/callers?limit=0").await.problem().status, 400);
    assert_eq!(get(&fake, "/v1/top/callers?scope=world").await.problem().status, 400);
}
