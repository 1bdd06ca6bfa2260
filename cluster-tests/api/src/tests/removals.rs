//! The confirmation that the removal of a user, a token, a secret or a member needs.

use holdline_model::access::AccessRole::Operator;

use super::plan::with_query;
use super::*;

#[tokio::test]
async fn removing_a_user_token_or_member_needs_confirmation() {
    for (line, effect, unknown) in [
        (
            "DELETE /v1/users/alice@example.com",
            "removes user \"alice@example.com\"",
            "DELETE /v1/users/unknown@example.com",
        ),
        ("DELETE /v1/tokens/grafana", "revokes token \"grafana\"", "DELETE /v1/tokens/unknown"),
        ("DELETE /v1/members/3", "removes node 3", "DELETE /v1/members/9"),
        ("POST /v1/members/2/replace?with=3", "with node 3", "POST /v1/members/2/replace?with=9"),
    ] {
        let cluster = TestCluster::of(if line.contains("/members/") { 3 } else { 1 });
        assert_eq!(run(&cluster, unknown).await.status, 404, "{unknown}");
        let rejected = run(&cluster, line).await;
        assert_eq!(rejected.status, 409, "{line}: {}", rejected.body);
        let problem = rejected.problem();
        assert!(problem.needs_confirmation() && problem.detail.contains(effect), "{problem:?}");
        // This would get 404 if the rejected request had removed anything.
        let confirmed = run(&cluster, &with_query(line, "yes=true")).await;
        assert!(confirmed.status.is_success(), "{line}: {}", confirmed.body);
    }
}

#[tokio::test]
async fn replacing_a_secret_needs_confirmation() {
    let cluster = TestCluster::of(1);
    let secret = cluster.grant("ops", Operator, None);
    let auth_token = async || get(&cluster, "/v1/tenants/acme/auth-token").await.body;
    let first = auth_token().await;
    let lines = ["POST /v1/tokens/ops/renew?rotate=true", "POST /v1/tenants/acme/auth-token"];
    for line in lines {
        assert_eq!(run(&cluster, line).await.status, 409, "{line}");
        assert!(run(&cluster, line).await.problem().needs_confirmation(), "{line}");
    }
    assert_eq!(run(&cluster, "POST /v1/tokens/ops/renew").await.status, 200);
    assert_eq!(send_as(&cluster, &secret, request("GET /v1/whoami")).await.status, 200);
    assert_eq!(auth_token().await, first);
    for line in lines {
        assert_eq!(run(&cluster, &with_query(line, "yes=true")).await.status, 200, "{line}");
    }
    assert_eq!(send_as(&cluster, &secret, request("GET /v1/whoami")).await.status, 401);
    assert_ne!(auth_token().await, first);
}
