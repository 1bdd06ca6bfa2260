//! Roles, tenants, tokens and their audit entries.

use holdline_api::{AuditRule, Right, TenantScope};
use holdline_model::access::AccessRole::{self, Admin, Billing, Operator, Viewer};
use serde_json::json;

use super::*;
use crate::server::plaintext_security;

/// Builds a request from `METHOD PATH [BODY]`.
pub(super) fn request(line: &str) -> Request<Body> {
    let mut words = line.splitn(3, ' ');
    let request = Request::builder().method(words.next().unwrap()).uri(words.next().unwrap());
    request.body(Body::from(words.next().unwrap_or_default().to_owned())).unwrap()
}

pub(super) async fn send_as(
    fake: &Arc<Fake>,
    secret: &str,
    mut request: Request<Body>,
) -> TestResponse {
    request.headers_mut().insert("authorization", format!("Bearer {secret}").parse().unwrap());
    send_without_token(options(fake), request).await
}

async fn status(fake: &Arc<Fake>, secret: &str, line: &str) -> u16 {
    send_as(fake, secret, request(line)).await.status.as_u16()
}

async fn entries(fake: &Arc<Fake>, query: &str) -> Vec<Value> {
    get(fake, &format!("/v1/audit?{query}")).await.json()["items"].as_array().unwrap().clone()
}

#[test]
fn unlisted_endpoints_need_an_admin_and_every_listed_endpoint_exists() {
    let closed =
        Right { roles: &[Admin], scope: TenantScope::AllTenants, audit: AuditRule::Change };
    assert_eq!(Right::of(&Method::POST, "/v1/new"), closed);
    assert_eq!(Right::of(&Method::GET, "/v1/new"), Right { audit: AuditRule::Read, ..closed });
    let operations = document::operations();
    for holdline_api::Endpoint { method, path, right } in holdline_api::endpoints() {
        assert!(operations.iter().any(|it| it.0 == method && it.1 == path), "{method} {path}");
        let is_audited = right.audit != AuditRule::Never;
        assert!(method == Method::GET || is_audited, "{method} {path}");
        assert!(!right.roles.contains(&Viewer) || !is_audited, "{method} {path}");
    }
    assert_eq!(operations.len(), holdline_api::endpoints().count(), "an endpoint is not declared");
}

#[tokio::test]
async fn every_operation_enforces_its_documented_roles_and_isolates_tenants() {
    for operation in document::operations().iter().filter(|it| it.1.starts_with("/v1")) {
        let (fake, access) = (document::populated(false).await, &operation.2["x-access"]);
        for (role, tenant) in
            AccessRole::ALL.into_iter().flat_map(|it| [(it, Some("third")), (it, None)])
        {
            let name = format!("{}-{}", role.as_str(), tenant.unwrap_or("all"));
            let secret = fake.access.grant(&name, role, tenant);
            let response = send_as(&fake, &secret, document::example(operation, None)).await;
            let at = format!("{name}: {} {}: {}", operation.0, operation.1, response.body);
            let may = access["roles"].as_array().unwrap().contains(&json!(role))
                && (tenant.is_none() || access["one_tenant"] == true);
            assert_eq!(response.body.contains("holdline token create NAME"), !may, "{at}");
            assert!(may || response.status == 403, "{at}");
            if tenant.is_some() && response.status.is_success() && operation.1 != "/v1/openapi.json"
            {
                let others = ["acme", "default", "alice", "carrier", "grafana", "root\",\"tenant"];
                assert!(!others.iter().any(|word| response.body.contains(word)), "{at}");
                assert!(
                    operation.0 == "GET" || operation.1 == "/v1/tokens",
                    "the tenant owns nothing to change: {at}"
                );
            }
        }
    }
}

#[tokio::test]
async fn every_change_logs_its_intent_and_then_its_effects() {
    let is_change = |it: &&document::Documented| {
        matches!(Right::of(&it.0, &it.1).audit, AuditRule::Change | AuditRule::Urgent)
    };
    let mut silent = Vec::new();
    for operation in document::operations().iter().filter(is_change) {
        let fake = document::populated(false).await;
        let response = send(options(&fake), document::example(operation, None)).await;
        let [result, intent] = &entries(&fake, "reverse=true&limit=2").await[..] else { panic!() };
        assert_eq!((&intent["status"], &intent["request"]), (&Value::Null, &result["request"]));
        assert_eq!(result["status"], response.status.as_u16());
        if result["details"] == json!([]) {
            silent.push(operation.2["operationId"].clone());
        }
    }
    assert_eq!(
        silent,
        ["setAuditRetention", "acceptCdrLoss", "rotateKey", "undrainNode", "enableTrunk"],
        "only requests that change nothing have no details"
    );
}

#[tokio::test]
async fn a_rejection_names_the_required_role_and_is_audited() {
    let fake = Fake::populated().shared();
    let secret = fake.access.grant("bill", Billing, Some("acme"));
    let detail = "this request requires the role operator or admin for all tenants; token \"bill\" has \
     the role billing for tenant \"acme\"";
    assert_eq!(
        send_as(&fake, &secret, request("POST /v1/nodes/2/drain")).await.problem().detail,
        detail
    );
    assert_eq!(status(&fake, &secret, "GET /v1/cdrs?tenant=default").await, 403);
    assert_eq!(status(&fake, "hlt_guess", "GET /v1/users?x=1").await, 401);
    let own = send_as(&fake, &secret, request("GET /v1/cdrs/export")).await.body;
    assert!(own.lines().count() == 1 && own.contains("acme"), "{own}");
    let output: Vec<_> = entries(&fake, "")
        .await
        .iter()
        .map(|it| json!([it["kind"], it["actor"], it["action"]]))
        .collect();
    let expected = json!([
        ["rejection", "bill", "POST /v1/nodes/2/drain"],
        ["rejection", "bill", "GET /v1/cdrs?tenant=default"],
        ["rejection", null, "GET /v1/users"],
        ["read", "bill", "GET /v1/cdrs/export"],
    ]);
    assert_eq!(json!(output), expected);
}

#[tokio::test]
async fn a_tenant_admin_cannot_escalate_and_no_secret_is_audited() {
    let fake = Fake::populated().shared();
    let boss = fake.access.grant("boss", Admin, Some("acme"));
    let other = r#"POST /v1/tokens {"name": "x", "role": "admin", "tenant": "default"}"#;
    assert_eq!(status(&fake, &boss, other).await, 403);
    assert_eq!(
        status(&fake, &boss, r#"POST /v1/tokens {"name": "Root", "role": "admin"}"#).await,
        400
    );
    let made = send_as(&fake, &boss, request(r#"POST /v1/tokens {"name": "x", "role": "admin"}"#))
        .await
        .json();
    assert_eq!(made["tenant"], "acme");
    let old = made["secret"].as_str().unwrap();
    let user = r#"PUT /v1/users/alice@example.com?Password=horse {"password": "correct horse!", "replace": true}"#;
    assert_eq!(status(&fake, old, user).await, 200);
    assert_eq!(status(&fake, old, &user.replace("example.com", "other.test")).await, 403);
    assert_eq!(status(&fake, old, &format!("DELETE /v1/tokens/{old}")).await, 404);
    let new = send_as(&fake, old, request("POST /v1/tokens/x/renew?rotate=true")).await.json();
    let new = new["secret"].as_str().unwrap();
    assert_eq!(status(&fake, old, "GET /v1/whoami").await, 401);
    assert_eq!(status(&fake, new, "GET /v1/whoami").await, 200);
    let output = get(&fake, "/v1/audit").await.body + &get(&fake, "/v1/tokens").await.body;
    assert!(
        output.contains("password changed") && output.contains(r#"token.role: none -> \"admin\""#)
    );
    assert!(
        ![&old[4..], &new[4..], "horse"].iter().any(|secret| output.contains(secret)),
        "{output}"
    );
}

#[tokio::test]
async fn a_tenant_admin_cannot_create_tokens_that_outlive_its_own() {
    let fake = Fake::populated().shared();
    let line =
        r#"POST /v1/tokens {"name": "boss", "role": "admin", "tenant": "acme", "ttl_s": 60}"#;
    let boss = send_as(&fake, TOKEN, request(line)).await.json();
    let deputy = r#"POST /v1/tokens {"name": "deputy", "role": "admin"}"#;
    for line in ["POST /v1/tokens/boss/renew?ttl_s=0", deputy] {
        let made = send_as(&fake, boss["secret"].as_str().unwrap(), request(line)).await.json();
        assert_eq!(made["expires_at"], boss["expires_at"], "{line}");
    }
}

#[tokio::test]
async fn a_tenant_has_a_quota_of_tokens() {
    let fake = Fake::populated().shared();
    let secrets: Vec<_> =
        (0..64).map(|n| fake.access.grant(&format!("t{n}"), Admin, Some("acme"))).collect();
    let line = r#"POST /v1/tokens {"name": "x", "role": "viewer", "tenant": "acme"}"#;
    assert!(send_as(&fake, &secrets[0], request(line)).await.body.contains("limit of 64 tokens"));
    assert_eq!(status(&fake, TOKEN, line).await, 201);
}

#[tokio::test]
async fn without_a_quorum_an_operator_can_only_read_and_ban() {
    let fake = Fake { no_quorum: true, ..Fake::populated() }.shared();
    let secret = fake.access.grant("ops", Operator, None);
    for (secret, line, expected) in [
        (&*secret, "GET /v1/cluster/health", 200),
        (&secret, "GET /v1/calls?consistency=stale", 200),
        (&secret, "POST /v1/bans/198.51.100.9", 201),
        (&secret, "POST /v1/nodes/2/drain", 503),
        (TOKEN, "POST /v1/key/rotate", 503),
        ("hlt_made_elsewhere", "GET /v1/nodes", 503),
    ] {
        assert_eq!(status(&fake, secret, line).await, expected, "{line}");
    }
}

#[tokio::test]
async fn audit_pages_contain_each_entry_once_in_either_order() {
    use crate::cluster_api::AccessApi as _;
    use holdline_model::access::{AuditEvent, AuditKind};
    let fake = Fake::populated().shared();
    for request in 1..=700 {
        let (kind, at) = (AuditKind::ALL[(request % 7).min(2) as usize], crate::fake::START);
        fake.audit(AuditEvent { kind, at, request, actor: "ann".into(), ..AuditEvent::default() })
            .await
            .unwrap();
    }
    for (reverse, mut cursor) in [(false, json!("0")), (true, json!("9999"))] {
        let mut seen = Vec::new();
        while let Some(at) = cursor.as_str() {
            let page =
                get(&fake, &format!("/v1/audit?actor=ann&limit=300&reverse={reverse}&cursor={at}"))
                    .await
                    .json();
            seen.extend(
                page["items"].as_array().unwrap().iter().map(|it| it["seq"].as_u64().unwrap()),
            );
            cursor = page["next"].clone();
        }
        assert!(seen.into_iter().eq((1..=700).map(|seq| if reverse { 701 - seq } else { seq })));
    }
}

#[tokio::test]
async fn plain_http_from_other_hosts_reaches_only_the_probes() {
    let fake = Fake::populated().shared();
    for (peer, line, expected) in [
        ("10.0.0.2", "GET /v1/nodes", 403),
        ("10.0.0.2", "GET /readyz", 200),
        ("10.0.0.1", "GET /v1/nodes", 200),
        ("::ffff:127.0.0.1", "GET /v1/nodes", 200),
    ] {
        let mut request = request(line);
        request
            .extensions_mut()
            .insert(plaintext_security(peer.parse().unwrap(), [10, 0, 0, 1].into()));
        assert_eq!(send(options(&fake), request).await.status, expected, "{peer}: {line}");
    }
}

#[tokio::test]
async fn a_tenant_sees_its_own_statistics_but_none_by_carrier() {
    let fake = Fake::populated().shared();
    let secret = fake.access.grant("look", Viewer, Some("acme"));
    let own = send_as(&fake, &secret, request("GET /v1/stats?by=tenant")).await.json();
    assert_eq!(
        (own["rows"].as_array().unwrap().len(), &own["total"]["stats"]["attempts"]),
        (1, &json!(1))
    );
    for query in ["?by=pop,trunk", "?trunk=carrier-a", "?tenant=default", "/compare?tenant=default"]
    {
        assert_eq!(status(&fake, &secret, &format!("GET /v1/stats{query}")).await, 403, "{query}");
    }
}
