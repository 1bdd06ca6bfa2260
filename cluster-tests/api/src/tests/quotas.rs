//! Hostile clients on a real socket: no token or tenant can use up what all share.

use std::net::SocketAddr;

use holdline_admin::AdminServer;
use holdline_model::access::AccessRole::{Admin, Billing, Operator, Viewer};
use holdline_model::access::{AccessCommand, ApiToken, AuditRetention};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::*;

/// A keep-alive connection.
struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects and sends the head of a request.
    async fn open(address: SocketAddr, secret: &str, line: &str, headers: &str) -> Self {
        let mut connection = Self(BufReader::new(TcpStream::connect(address).await.unwrap()));
        connection.send(secret, line, headers).await;
        connection
    }

    async fn send(&mut self, secret: &str, line: &str, headers: &str) {
        let head = format!(
            "{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {secret}\r\n{headers}\r\n"
        );
        self.0.write_all(head.as_bytes()).await.unwrap();
    }

    /// Returns the status of the next response, skipping the rest of the previous one.
    async fn status(&mut self) -> u16 {
        let mut line = String::new();
        while !line.contains("HTTP/1.1 ") {
            assert_ne!(self.0.read_line(&mut line).await.unwrap(), 0, "the connection was closed");
        }
        line.split_once("HTTP/1.1 ").unwrap().1[..3].parse().unwrap()
    }

    /// Waits for less than the 10 s after which the server closes any idle connection.
    async fn is_closed_soon(&mut self) -> bool {
        timeout(Duration::from_secs(6), self.0.read_to_end(&mut Vec::new())).await.is_ok()
    }
}

async fn status(address: SocketAddr, secret: &str, line: &str) -> u16 {
    Connection::open(address, secret, line, "").await.status().await
}

async fn serve(cluster: &TestCluster, limits: AdminLimits) -> (SocketAddr, DropGuard) {
    let stop = CancellationToken::new();
    let options = AdminOptions { limits, ..cluster.options() };
    let any = "127.0.0.1:0".parse().unwrap();
    let tasks = TaskTracker::new();
    let server =
        AdminServer::start(any, Default::default(), options, &tasks, stop.clone()).await.unwrap();
    (server.address(), stop.drop_guard())
}

#[tokio::test]
async fn idle_connections_are_limited_per_token_and_closed_on_revocation() {
    let cluster = TestCluster::of(1);
    let address = cluster.admin;
    let other = cluster.grant("other", Viewer, Some("acme"));
    let mut held = Vec::new();
    for _ in 0..230 {
        let mut connection = Connection::open(address, "hlt_grafana", "GET /v1/whoami", "").await;
        match connection.status().await {
            200 => held.push(connection),
            status => assert!(status == 429 && connection.is_closed_soon().await, "{status}"),
        }
    }
    assert_eq!(held.len(), 39);
    assert_eq!(status(address, "", "GET /livez").await, 200);
    let mut kept = Connection::open(address, &other, "GET /v1/whoami", "").await;
    assert_eq!(kept.status().await, 200);
    assert_eq!(status(address, TOKEN, "DELETE /v1/tokens/grafana?yes=true").await, 204);
    assert!(
        join_all(held.iter_mut().map(Connection::is_closed_soon))
            .await
            .iter()
            .all(|closed| *closed)
    );
    kept.send(&other, "GET /v1/whoami", "").await;
    assert_eq!(kept.status().await, 200, "the connections of other tokens stay open");
}

#[tokio::test]
async fn expiry_ends_a_request_whose_body_never_arrives() {
    let cluster = TestCluster::of(1);
    let secret = cluster.grant("brief", Operator, None);
    let head = "Content-Length: 9\r\n";
    assert_eq!(status(cluster.admin, &secret, "GET /v1/whoami").await, 200);
    let mut stuck = Connection::open(cluster.admin, &secret, "PUT /v1/users/a@b", head).await;
    let tokens = cluster.control.access.tokens().await.unwrap();
    let old = tokens.into_iter().find(|token| &*token.name == "brief").unwrap();
    let replaces = Some(old.digest);
    let expires_at = Some(cluster.control.replica.clock.utc().plus_ms(1_000));
    let token = ApiToken { expires_at, ..old };
    cluster.control.access.change(AccessCommand::PutToken { token, replaces }).await.unwrap();
    assert!(stuck.is_closed_soon().await);
}

#[tokio::test]
async fn bodies_that_never_arrive_block_no_other_tenant_and_no_admin() {
    let cluster = TestCluster::of(1);
    let address = cluster.admin;
    let mut stuck = Vec::new();
    let secrets = [0, 1, 2, 3].map(|n| cluster.grant(&format!("t{n}"), Operator, Some("acme")));
    let other = cluster.grant("other", Viewer, Some("default"));
    let head = "Content-Length: 9\r\n";
    for secret in secrets.iter().cycle().take(140) {
        stuck.push(Connection::open(address, secret, "PUT /v1/users/a@b", head).await);
    }
    let next = cluster.grant("next", Viewer, Some("acme"));
    let exhausted = async { while status(address, &next, "GET /v1/whoami").await != 429 {} };
    timeout(Duration::from_secs(5), exhausted).await.expect("the tenant has used its quota");
    for secret in [&*other, "hlt_grafana", TOKEN] {
        assert_eq!(status(address, secret, "GET /v1/trunks").await, 200);
    }
    assert_eq!(status(address, TOKEN, "DELETE /v1/tokens/t0?yes=true").await, 204);
}

#[tokio::test]
async fn an_unauthenticated_client_is_evicted_but_an_authenticated_one_is_not() {
    let cluster = TestCluster::of(1);
    let limits = AdminLimits { connections: 16, ..AdminLimits::default() };
    let (address, _stop) = serve(&cluster, limits).await;
    let mut admin = Connection::open(address, TOKEN, "GET /v1/whoami", "").await;
    assert_eq!(admin.status().await, 200);
    let mut flood = Vec::new();
    for (line, expected) in [("GET /livez", 200), ("GET /v1/nodes", 401)].repeat(20) {
        let mut connection = Connection::open(address, "wrong", line, "").await;
        assert_eq!(connection.status().await, expected);
        flood.push(connection);
    }
    assert!(flood[0].is_closed_soon().await && flood[1].is_closed_soon().await);
    admin.send(TOKEN, "GET /v1/whoami", "").await;
    assert_eq!(admin.status().await, 200);
}

#[tokio::test]
async fn unread_exports_of_one_tenant_leave_capacity_for_others() {
    let cluster = Setup { cdrs: (0..500).map(records::cdr).collect(), ..Setup::default() }.start();
    let router = router(cluster.options());
    let export = async |secret: &str| {
        let authorization = format!("Bearer {secret}");
        let request =
            with_headers(request("GET /v1/cdrs/export"), &[("authorization", &authorization)]);
        router.clone().oneshot(request).await.unwrap()
    };
    let secret = cluster.grant("slow", Billing, Some("acme"));
    let mut unread = Vec::new();
    for _ in 0..40 {
        unread.push(export(&secret).await);
    }
    let statuses =
        [200, 429].map(|status| unread.iter().filter(|export| export.status() == status).count());
    assert_eq!(statuses, [4, 36]);
    for secret in [&*cluster.grant("other", Billing, Some("default")), TOKEN] {
        let response = export(secret).await;
        assert_eq!(response.status(), 200);
        assert!(!to_bytes(response.into_body(), usize::MAX).await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn invalid_requests_evict_no_record_of_a_change() {
    let cluster = TestCluster::of(1);
    cluster.control.access.change(AccessCommand::RetainAudit(AuditRetention::MIN)).await.unwrap();
    let secrets = ["acme", "default"].map(|tenant| cluster.grant(tenant, Admin, Some(tenant)));
    for secret in [&*secrets[0], &secrets[1], TOKEN] {
        let create = r#"POST /v1/tokens {"name": "kept", "role": "viewer"}"#;
        assert_eq!(status_as(&cluster, secret, create).await, 201);
    }
    let router = router(cluster.options());
    let line = format!("DELETE /v1/tokens/{}", "x".repeat(990));
    let authorization = format!("Bearer {}", secrets[0]);
    for _ in 0..50 {
        let flood =
            (0..10).map(|_| with_headers(request(&line), &[("authorization", &authorization)]));
        let responses = join_all(flood.map(|request| router.clone().oneshot(request))).await;
        assert!(responses.into_iter().all(|response| response.unwrap().status() == 404));
    }
    let entries = audit_entries(&cluster, "kind=change&limit=1000").await;
    let created =
        entries.iter().filter(|entry| entry["status"] == 201).map(|entry| &entry["tenant"]);
    assert_eq!(json!(created.collect::<Vec<_>>()), json!(["acme", "default", null]));
    assert!(entries.len() < 300, "the flood has evicted its own entries");
    assert_eq!(audit_entries(&cluster, "kind=change&tenant=*").await.len(), 2);
}

async fn status_as(cluster: &TestCluster, secret: &str, line: &str) -> StatusCode {
    send_as(cluster, secret, request(line)).await.status
}

#[tokio::test]
async fn the_changes_of_a_tenant_count_toward_its_quota_of_commits() {
    let config =
        CONFIG.replace("[[domain]]\n", "commits_per_second = 1\n[[domain]]\ntenant = 'acme'\n");
    let cluster = Setup { config: Some(config), ..Setup::default() }.start();
    let secret = cluster.grant("ops", Operator, Some("acme"));
    let line = r#"PUT /v1/users/a@example.com {"password": "correct horse!", "replace": true}"#;
    let mut statuses = Vec::new();
    for _ in 0..12 {
        statuses.push(status_as(&cluster, &secret, line).await.as_u16());
    }
    assert!(statuses[..2] == [200; 2] && statuses.contains(&429), "{statuses:?}");
    assert_eq!(status_as(&cluster, TOKEN, line).await, 200);
    let quota = get(&cluster, "/v1/tenants/acme").await.json()["quota"].clone();
    assert_eq!([&quota["max_commits_per_second"], &quota["limited"]], [&json!(1), &json!(true)]);
}

#[tokio::test]
async fn a_tenant_cannot_fill_the_table_of_users() {
    use holdline_model::{State as _, UserCount};
    let config = Some(CONFIG.replace("[[domain]]\n", "[[domain]]\ntenant = 'acme'\n"));
    let cluster = Setup { config, ..Setup::default() }.start();
    let secret = cluster.grant("ops", Operator, Some("acme"));
    cluster
        .tamper(|batch| batch.put_keyed(b"acme", &UserCount(UserCount::SELF_SERVICE - 1)).unwrap());
    for (secret, request, expected) in [
        (&*secret, "PUT /v1/users/a", 200),
        (&secret, "PUT /v1/users/b", 409),
        (&secret, "PUT /v1/users/a", 200),
        (&secret, "DELETE /v1/users/a", 204),
        (&secret, "PUT /v1/users/b", 200),
        (TOKEN, "PUT /v1/users/c", 200),
    ] {
        let query = if request.starts_with("DELETE") { "?yes=true" } else { "" };
        let line = format!(
            r#"{request}@example.com{query} {{"password": "correct horse!", "replace": true}}"#
        );
        assert_eq!(status_as(&cluster, secret, &line).await, expected, "{request}");
    }
}
