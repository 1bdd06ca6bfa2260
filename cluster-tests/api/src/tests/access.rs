//! Authentication, request limits and unknown paths.

use std::io::{BufRead as _, BufReader, Write as _};

use holdline_admin::{AdminServer, ChannelSecurity};
use holdline_model::Millis;
use holdline_model::access::{AccessCommand, AccessRole, ApiToken};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;

fn request(path: &str, headers: &[(&'static str, &str)]) -> Request<Body> {
    with_headers(super::request(&format!("GET {path}")), headers)
}

const PROBES: [&str; 2] = ["/livez", "/readyz"];
const LIMIT: Duration = Duration::from_secs(10);

#[tokio::test]
async fn without_the_token_only_probes_are_open() {
    let cluster = TestCluster::of(1);
    for path in PROBES {
        let probe = async || send_without_token(cluster.options(), request(path, &[])).await;
        eventually(probe, |response| response.status == 200).await;
    }
    for path in document::paths().iter().filter(|path| !PROBES.contains(&path.as_str())) {
        let rejected = send_without_token(cluster.options(), request(path, &[])).await;
        assert_eq!(rejected.status, 401, "{path}");
        assert_eq!(rejected.headers["www-authenticate"], "Bearer");
        assert!(rejected.problem().next_step.contains("HOLDLINE_TOKEN"));
    }
    for (authorization, status) in [
        ("Bearer 0123456789abcdef", 200),
        ("bearer 0123456789abcdef", 200),
        ("Bearer 0123456789abcdeX", 401),
        ("Bearer 0123456789abcdef0", 401),
        ("Bearer ", 401),
        ("Basic 0123456789abcdef", 401),
        ("0123456789abcdef", 401),
    ] {
        let headers = [("authorization", authorization)];
        let response = send_without_token(cluster.options(), request("/v1/nodes", &headers)).await;
        assert_eq!(response.status.as_u16(), status, "{authorization}");
    }
}

#[tokio::test]
async fn open_metrics_are_served_to_scrapers_but_not_to_web_pages() {
    let cluster = TestCluster::of(1);
    for (headers, status) in [
        (vec![("host", "127.0.0.11:8060")], 200),
        (vec![("host", "[::1]:8060")], 200),
        (vec![("host", "localhost")], 200),
        (vec![("host", "rebound.example:8060")], 403),
        (vec![("host", "127.0.0.11:8060"), ("origin", "https://web.example")], 403),
        (vec![("host", "127.0.0.11:8060"), ("authorization", "Bearer 0123456789abcdeX")], 401),
    ] {
        let options = AdminOptions { metrics_are_open: true, ..cluster.options() };
        let response = send_without_token(options.clone(), request("/metrics", &headers)).await;
        assert_eq!(response.status.as_u16(), status, "{headers:?}");
        if status != 200 {
            response.problem();
        }
        let response = send_without_token(options, request("/v1/nodes", &headers)).await;
        assert!([401, 403].contains(&response.status.as_u16()), "{headers:?}");
    }
}

#[tokio::test]
async fn a_web_page_cannot_use_the_browsers_client_certificate() {
    let cluster = TestCluster::of(2);
    let token = ApiToken {
        name: "browser".into(),
        role: AccessRole::Admin,
        tenant: None,
        digest: [7; 32],
        is_certificate: true,
        created_at: Millis(0),
        created_by: "root".into(),
        expires_at: None,
    };
    cluster.control.access.change(AccessCommand::PutToken { token, replaces: None }).await.unwrap();
    let json = ("content-type", "application/json");
    let text = ("content-type", "text/plain");
    let create = r#"POST /v1/tokens {"name": "new", "role": "admin"}"#;
    let drain = "POST /v1/nodes/2/drain";
    let read = "GET /v1/nodes";
    let status = async |line: &str, headers: &[(&'static str, &str)]| {
        let mut request = with_headers(super::request(line), headers);
        let fingerprint = [7; 32];
        let not_after = Millis(u64::MAX);
        request.extensions_mut().insert(ChannelSecurity::CertifiedNode { fingerprint, not_after });
        send_without_token(cluster.options(), request).await.status.as_u16()
    };
    for call in [create, drain, read] {
        for mark in [
            ("origin", "https://evil.example"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
            ("sec-fetch-site", "same-origin"),
        ] {
            assert_eq!(status(call, &[json, mark]).await, 403, "{call:?} {mark:?}");
        }
    }
    // A browser too old to mark its requests.
    assert_eq!(status(create, &[text]).await, 415);
    assert_eq!(status(create, &[("content-type", "text/plain; application/json")]).await, 415);
    assert_eq!(status(create, &[]).await, 415);
    assert_eq!(status(drain, &[("content-type", "application/x-www-form-urlencoded")]).await, 415);
    assert!(
        cluster.control.access.tokens().await.unwrap().iter().all(|token| &*token.name != "new")
    );
    assert!(!is_draining(&cluster, 2));

    assert_eq!(status(read, &[("sec-fetch-site", "none")]).await, 200);
    assert_eq!(status(create, &[json]).await, 201);
    assert!((200..300).contains(&status(drain, &[]).await));
}

#[tokio::test]
async fn unknown_paths_and_methods_return_problems() {
    let cluster = TestCluster::of(1);
    let nowhere = get(&cluster, "/v2/calls").await;
    assert_eq!(
        (nowhere.status.as_u16(), nowhere.problem().kind.as_str()),
        (404, "urn:holdline:problem:not-found")
    );
    let method = run(&cluster, "PUT /v1/calls").await;
    assert_eq!(method.status, 405);
    assert_eq!(method.headers["allow"], "GET,HEAD,POST");
    assert!(method.problem().detail.contains("PUT"));
}

#[tokio::test]
async fn body_size_concurrency_and_duration_are_limited() {
    let cluster = TestCluster::of(1);
    let large = request("/v1/nodes", &[("content-length", "1000000")]);
    assert_eq!(send(cluster.options(), large).await.problem().status, 413);

    let limits = AdminLimits {
        requests: 1,
        request_timeout: Duration::from_millis(50),
        ..AdminLimits::default()
    };
    let service = router(AdminOptions { limits, ..cluster.options() });
    let authorization = [("authorization", "Bearer 0123456789abcdef")];
    let endless = Body::from_stream(futures::stream::pending::<std::io::Result<String>>());
    let slow = Request::post("/v1/route-tests").body(endless).unwrap();
    let slow = service.clone().oneshot(with_token(slow));
    let busy = async {
        tokio::task::yield_now().await;
        service.clone().oneshot(request("/v1/nodes", &authorization)).await.unwrap()
    };
    let probe = async {
        tokio::task::yield_now().await;
        service.clone().oneshot(request("/livez", &[])).await.unwrap()
    };
    let (slow, busy, probe) = tokio::join!(slow, busy, probe);
    assert_eq!(slow.unwrap().status(), 408);
    assert_eq!(
        (busy.status().as_u16(), &busy.headers()["retry-after"]),
        (503, &"1".parse().unwrap())
    );
    assert_eq!(probe.status(), 200, "probes do not wait");
}

#[tokio::test]
async fn an_address_in_use_is_reported() {
    let cluster = TestCluster::of(1);
    let tasks = TaskTracker::new();
    let stop = CancellationToken::new();
    let loopback = "127.0.0.1:0".parse().unwrap();
    let first =
        AdminServer::start(loopback, Default::default(), cluster.options(), &tasks, stop.clone())
            .await
            .unwrap()
            .address();
    let error =
        AdminServer::start(first, Default::default(), cluster.options(), &tasks, stop.clone())
            .await
            .unwrap_err();
    assert!(error.to_string().contains(&format!("{first}: Address already in use")), "{error}");
    assert!(error.to_string().contains("ss -ltnp"), "{error}");
    stop.cancel();
    tasks.close();
    tokio::time::timeout(Duration::from_secs(5), tasks.wait()).await.expect("the server ends");
}

#[tokio::test]
async fn padding_cannot_hide_a_filter_from_the_audit_log() {
    let path = format!("/v1/cdrs?{}tenant=acme", "&".repeat(1_024));
    assert!(get(&TestCluster::of(1), &path).await.problem().detail.contains("audited"));
}

/// A server that closed the connection instead would reset it while the client is still sending.
#[test]
fn the_body_of_a_rejected_request_is_read_so_that_the_connection_stays_usable() {
    let cluster = TestCluster::of(1);
    let stream = std::net::TcpStream::connect(cluster.admin).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let token = format!("Authorization: Bearer {TOKEN}\r\n");
    let body = " ".repeat(1 << 20);
    let mut lines = BufReader::new(&stream).lines().map(Result::unwrap);
    for (line, headers, status) in [
        ("PUT /v1/config", "Origin: https://web.example\r\n", 403),
        ("PUT /v1/config", &format!("{token}Content-Type: text/plain\r\n"), 415),
        ("PATCH /v1/trunks/a", "", 401),
        ("PATCH /v1/trunks/a", &token, 413),
        ("PATCH /v1/calls", &token, 405),
        ("GET /livez", "", 200),
    ] {
        let head = format!("{line} HTTP/1.1\r\nHost: a\r\n{headers}Content-Length: {}", body.len());
        (&stream).write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        // The status line follows the previous response's body on the same line.
        let response = lines.find(|line| line.contains("HTTP/1.1 ")).expect(line);
        assert!(response.contains(&format!("HTTP/1.1 {status} ")), "{line}: {response}");
    }
}
