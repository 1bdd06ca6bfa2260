//! Roles, tenants, tokens and their audit entries.

use holdline_admin::ChannelSecurity;
use holdline_api::{AuditRule, Right, TenantScope};
use holdline_model::access::AccessRole::{self, Admin, Billing, Operator, Viewer};

use super::*;

async fn status(cluster: &TestCluster, secret: &str, line: &str) -> u16 {
    send_as(cluster, secret, request(line)).await.status.as_u16()
}

#[test]
fn unlisted_endpoints_need_an_admin_and_every_listed_endpoint_exists() {
    let closed =
        Right { roles: &[Admin], scope: TenantScope::AllTenants, audit: AuditRule::Change };
    assert_eq!(Right::of(&Method::POST, "/v1/new"), closed);
    assert_eq!(Right::of(&Method::GET, "/v1/new"), Right { audit: AuditRule::Read, ..closed });
    let operations = document::operations();
    for holdline_api::Endpoint { method, path, right } in holdline_api::endpoints() {
        assert!(
            operations
                .iter()
                .any(|documented| documented.method == method && documented.path == path),
            "{method} {path}"
        );
        let is_audited = right.audit != AuditRule::Never;
        assert!(method == Method::GET || is_audited, "{method} {path}");
        assert!(!right.roles.contains(&Viewer) || !is_audited, "{method} {path}");
    }
    assert_eq!(operations.len(), holdline_api::endpoints().count(), "an endpoint is not declared");
}

#[tokio::test]
async fn every_operation_enforces_its_documented_roles_and_isolates_tenants() {
    let (cluster, call) = document::populated(1).await;
    let mut operations = document::operations();
    operations.retain(|documented| documented.path.starts_with("/v1"));
    // The tenant's own audit entries will name the resources that it asks for.
    operations.sort_by_key(|documented| documented.path != "/v1/audit");
    // The tenant goes first, while all resources still exist.
    for tenant in [Some("third"), None] {
        let name = |role: AccessRole| format!("{}-{}", role.as_str(), tenant.unwrap_or("all"));
        let secrets = AccessRole::ALL.map(|role| (role, cluster.grant(&name(role), role, tenant)));
        for documented in &operations {
            let document::Documented { method, path, operation } = documented;
            let access = &operation["x-access"];
            for (role, secret) in &secrets {
                let request = document::example(documented, call, None);
                let TestResponse { status, body, .. } = send_as(&cluster, secret, request).await;
                let at = format!("{secret}: {method} {path}: {body}");
                let may = access["roles"].as_array().unwrap().contains(&json!(role))
                    && (tenant.is_none() || access["one_tenant"] == true);
                assert_eq!(body.contains("holdline token create NAME"), !may, "{at}");
                assert!(may || status == 403, "{at}");
                if tenant.is_some() && status.is_success() && path != "/v1/openapi.json" {
                    let others =
                        ["acme", "default", "alice", "carrier", "grafana", "root\",\"tenant"];
                    assert!(!others.iter().any(|word| body.contains(word)), "{at}");
                    let creates = ["/v1/tokens", "/v1/prompts/{name}"].contains(&path.as_str());
                    assert!(
                        method == Method::GET || creates,
                        "the tenant owns nothing to change: {at}"
                    );
                }
            }
        }
    }
}

#[tokio::test]
async fn a_rejection_names_the_required_role_and_is_audited() {
    let cluster = TestCluster::of(1);
    let secret = cluster.grant("bill", Billing, Some("acme"));
    let detail = "this request requires the role operator or admin for all tenants; token \"bill\" has \
     the role billing for tenant \"acme\"";
    assert_eq!(
        send_as(&cluster, &secret, request("POST /v1/nodes/2/drain")).await.problem().detail,
        detail
    );
    assert_eq!(status(&cluster, &secret, "GET /v1/cdrs?tenant=default").await, 403);
    assert_eq!(status(&cluster, "hlt_guess", "GET /v1/users?x=1").await, 401);
    let own = send_as(&cluster, &secret, request("GET /v1/cdrs/export")).await.body;
    assert!(own.lines().count() == 1 && own.contains("acme"), "{own}");
    let output: Vec<_> = audit_entries(&cluster, "")
        .await
        .iter()
        .map(|entry| json!([entry["kind"], entry["actor"], entry["action"]]))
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
    let domain = "[[domain]]\n";
    let config = Some(CONFIG.replace(domain, &format!("{domain}tenant = 'acme'\n")));
    let cluster = Setup { config, ..Setup::default() }.start();
    let boss = cluster.grant("boss", Admin, Some("acme"));
    let other = r#"POST /v1/tokens {"name": "x", "role": "admin", "tenant": "default"}"#;
    assert_eq!(status(&cluster, &boss, other).await, 403);
    assert_eq!(
        status(&cluster, &boss, r#"POST /v1/tokens {"name": "Root", "role": "admin"}"#).await,
        400
    );
    let made =
        send_as(&cluster, &boss, request(r#"POST /v1/tokens {"name": "x", "role": "admin"}"#))
            .await
            .json();
    assert_eq!(made["tenant"], "acme");
    let old = made["secret"].as_str().unwrap();
    let user = r#"PUT /v1/users/alice@example.com?Password=horse {"password": "correct horse!", "replace": true}"#;
    assert_eq!(status(&cluster, old, user).await, 200);
    assert_eq!(status(&cluster, old, &user.replace("example.com", "other.test")).await, 403);
    assert_eq!(status(&cluster, old, &format!("DELETE /v1/tokens/{old}")).await, 404);
    let new = send_as(&cluster, old, request("POST /v1/tokens/x/renew?rotate=true&yes=true"))
        .await
        .json();
    let new = new["secret"].as_str().unwrap();
    assert_eq!(status(&cluster, old, "GET /v1/whoami").await, 401);
    assert_eq!(status(&cluster, new, "GET /v1/whoami").await, 200);
    cluster.control.audit.committed().await.unwrap();
    let output = get(&cluster, "/v1/audit").await.body + &get(&cluster, "/v1/tokens").await.body;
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
    let cluster = TestCluster::of(1);
    let line =
        r#"POST /v1/tokens {"name": "boss", "role": "admin", "tenant": "acme", "ttl_s": 60}"#;
    let boss = send_as(&cluster, TOKEN, request(line)).await.json();
    let deputy = r#"POST /v1/tokens {"name": "deputy", "role": "admin"}"#;
    for line in ["POST /v1/tokens/boss/renew?ttl_s=0", deputy] {
        let made = send_as(&cluster, boss["secret"].as_str().unwrap(), request(line)).await.json();
        assert_eq!(made["expires_at"], boss["expires_at"], "{line}");
    }
}

#[tokio::test]
async fn a_tenant_has_a_quota_of_tokens() {
    let cluster = TestCluster::of(1);
    let secrets: Vec<_> =
        (0..64).map(|n| cluster.grant(&format!("t{n}"), Admin, Some("acme"))).collect();
    let line = r#"POST /v1/tokens {"name": "x", "role": "viewer", "tenant": "acme"}"#;
    assert!(
        send_as(&cluster, &secrets[0], request(line)).await.body.contains("limit of 64 tokens")
    );
    assert_eq!(status(&cluster, TOKEN, &line.replace("acme", "default")).await, 201);
}

#[tokio::test]
async fn token_names_are_per_tenant() {
    let cluster = TestCluster::of(1);
    let boss = cluster.grant("boss", Admin, Some("acme"));
    let create = async |secret: &str, name: &str, tenant: &str| {
        let line = format!(
            r#"POST /v1/tokens {{"name": "{name}", "role": "viewer", "tenant": "{tenant}"}}"#
        );
        let made = send_as(&cluster, secret, request(&line)).await;
        made.json()["secret"].as_str().expect(&made.body).to_owned()
    };
    let secrets = [
        "hlt_grafana".to_owned(),
        create(&boss, "grafana", "acme").await,
        create(TOKEN, "grafana", "default").await,
    ];
    for (secret, query, expected, valid) in [
        (&*boss, "?tenant=default", 403, [true, true, true]),
        (TOKEN, "", 204, [false, true, true]),
        (TOKEN, "", 409, [false, true, true]),
        (&boss, "", 204, [false, false, true]),
        (&boss, "", 404, [false, false, true]),
        (TOKEN, "?tenant=acme", 404, [false, false, true]),
        (TOKEN, "?tenant=default", 204, [false, false, false]),
    ] {
        let line = plan::with_query(&format!("DELETE /v1/tokens/grafana{query}"), "yes=true");
        assert_eq!(status(&cluster, secret, &line).await, expected, "{line}");
        for (secret, is_valid) in secrets.iter().zip(valid) {
            assert_eq!(status(&cluster, secret, "GET /v1/whoami").await == 200, is_valid, "{line}");
        }
    }
}

#[tokio::test]
async fn without_a_quorum_an_operator_can_only_read_and_ban() {
    let mut cluster = TestCluster::of(2);
    let secret = cluster.grant("ops", Operator, None);
    cluster.lose_quorum();
    let requests = [
        (&*secret, "GET /v1/cluster/health", 200),
        (&secret, "GET /v1/calls?consistency=stale", 200),
        (&secret, "POST /v1/bans/198.51.100.9", 201),
        (&secret, "POST /v1/nodes/2/drain", 503),
        (TOKEN, "POST /v1/key/rotate", 503),
        ("hlt_made_elsewhere", "GET /v1/nodes", 503),
    ];
    let statuses = join_all(requests.map(|(secret, line, _)| status(&cluster, secret, line))).await;
    assert_eq!(statuses, requests.map(|request| request.2));
}

#[tokio::test]
async fn audit_pages_contain_each_entry_once_in_either_order() {
    use holdline_model::access::{AccessCommand, AuditEvent, AuditKind, AuditLog};
    let cluster = TestCluster::of(1);
    let node = holdline_model::NodeId(1);
    let at = cluster.control.replica.clock.utc();
    let event = |request: u64| {
        let kind = AuditKind::ALL[(request % 7).min(2) as usize];
        let actor = "ann".into();
        AuditEvent { kind, at, request, actor, node: Some(node), ..AuditEvent::default() }
    };
    for events in (1..=700).map(event).collect::<Vec<_>>().chunks(AuditLog::MAX_APPEND) {
        let command = AccessCommand::Audit { node, events: events.to_vec(), at };
        cluster.control.access.change(command).await.unwrap();
    }
    for (reverse, mut cursor) in [(false, json!("0")), (true, json!("9999"))] {
        let mut seen = Vec::new();
        while let Some(at) = cursor.as_str() {
            let page = get(
                &cluster,
                &format!("/v1/audit?actor=ann&limit=300&reverse={reverse}&cursor={at}"),
            )
            .await
            .json();
            seen.extend(
                page["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|entry| entry["seq"].as_u64().unwrap()),
            );
            cursor = page["next"].clone();
        }
        assert!(seen.into_iter().eq((1..=700).map(|seq| if reverse { 701 - seq } else { seq })));
    }
}

#[tokio::test]
async fn plain_http_from_other_hosts_reaches_only_the_probes() {
    let cluster = TestCluster::of(1);
    for (peer, line, expected) in [
        ("10.0.0.2", "GET /v1/nodes", 403),
        ("10.0.0.2", "GET /livez", 200),
        ("10.0.0.1", "GET /v1/nodes", 200),
        ("::ffff:127.0.0.1", "GET /v1/nodes", 200),
    ] {
        let mut request = request(line);
        request
            .extensions_mut()
            .insert(ChannelSecurity::of_plaintext(peer.parse().unwrap(), [10, 0, 0, 1].into()));
        assert_eq!(send(cluster.options(), request).await.status, expected, "{peer}: {line}");
    }
}

#[tokio::test]
async fn a_tenant_sees_its_own_statistics_but_none_by_carrier() {
    let cdrs = (0..3).map(|n| records::cdr_at(n, records::ago(5 * MINUTE_MS))).collect();
    let cluster = Setup { cdrs, ..Setup::default() }.start();
    let secret = cluster.grant("look", Viewer, Some("acme"));
    let own = send_as(&cluster, &secret, request("GET /v1/stats?by=tenant")).await.json();
    assert_eq!(
        (own["rows"].as_array().unwrap().len(), &own["total"]["stats"]["attempts"]),
        (1, &json!(1))
    );
    for query in ["?by=pop,trunk", "?trunk=carrier-a", "?tenant=default", "/compare?tenant=default"]
    {
        assert_eq!(
            status(&cluster, &secret, &format!("GET /v1/stats{query}")).await,
            403,
            "{query}"
        );
    }
}
