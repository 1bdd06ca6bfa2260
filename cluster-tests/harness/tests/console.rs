//! Console tests that need no browser: single sign-on, and a thousand open consoles. The browser
//! tests are in `pages`, `tasks` and `desk`.

mod browser;
mod desk;
mod pages;
mod provider;
mod tasks;

use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};

use provider::Provider;

/// Sends a request as a console page of that node would, and returns the raw response.
pub(crate) async fn exchange(
    admin: &Admin,
    line: &str,
    fields: &str,
    body: &str,
) -> std::io::Result<String> {
    let mut response = String::new();
    send(admin, line, fields, body).await?.read_to_string(&mut response).await.map(|_| response)
}

/// Opens the live stream of a console page, and waits until it shows `expected`.
pub(crate) async fn wait_for_text(admin: &Admin, page: &str, expected: &str) {
    let stream = send(admin, &format!("GET /console/live/{page}"), "", "").await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut text = String::new();
    let deadline = Instant::now() + Duration::from_secs(30);
    while !text.contains(expected) {
        match timeout_at(deadline, lines.next_line()).await {
            Ok(Ok(Some(line))) => text.push_str(&line),
            end => panic!("page {page} does not show {expected:?} ({end:?}): {text}"),
        }
    }
}

async fn send(admin: &Admin, line: &str, fields: &str, body: &str) -> std::io::Result<TcpStream> {
    let host = admin.url().trim_start_matches("http://");
    let token = admin.token().unwrap();
    let mut stream = TcpStream::connect(host).await?;
    // The API rejects requests from web pages.
    let origin =
        if line.contains(" /v1/") { String::new() } else { format!("Origin: http://{host}\r\n") };
    let request = format!(
        "{line} HTTP/1.1\r\nHost: {host}\r\n{origin}Authorization: Bearer {token}\r\n\
         {fields}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}

async fn post(admin: &Admin, path: &str, body: &str) -> Value {
    let response = exchange(admin, &format!("POST /console/{path}"), "", body).await.unwrap();
    response.split_once("\r\n\r\n").unwrap().1.parse().unwrap_or_default()
}

/// Runs the authorization step, and returns the form that the tab would post to `oidc/finish`.
async fn authorized(admin: &Admin, provider: &Provider, overrides: Value) -> String {
    *provider.overrides.lock() = overrides;
    let begun = post(admin, "oidc/begin", "").await;
    let url = begun["url"].as_str().unwrap_or_else(|| panic!("{begun}"));
    format!(
        "code={}&verifier={}",
        provider.grant(&url.parse().unwrap()).0,
        begun["verifier"].as_str().unwrap()
    )
}

/// Runs a CLI command and returns its output.
fn run(cluster: &Cluster, line: &str) -> String {
    let output = cluster.operator(&line.split(' ').collect::<Vec<_>>()).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_valid_id_token_creates_a_session_which_works_on_every_node() {
    let provider = Provider::start().await;
    let more = "[[tenant]]\nname = 'acme'".to_owned();
    let options =
        ClusterOptions { more, more_per_node: provider.section(), ..ClusterOptions::default() };
    let cluster = Cluster::start(&options).await.unwrap();
    let first = cluster.admin(1);
    let finish = async |form: &str| post(&first, "oidc/finish", form).await;
    let sign_in = async |overrides| finish(&authorized(&first, &provider, overrides).await).await;
    for (overrides, why) in [
        (json!({"forged": "another key"}), "InvalidSignature"),
        (json!({"forged": "public key"}), "InvalidKeyFormat"),
        (json!({"forged": "shared key"}), "the provider's public keys"),
        (json!({"forged": "no key"}), "unknown variant `none`"),
        (json!({"exp": jsonwebtoken::get_current_timestamp() - 120}), "has expired"),
        (json!({"iss": "https://other.example"}), "InvalidIssuer"),
        (json!({"aud": "other"}), "InvalidAudience"),
        (json!({"aud": ["holdline", "other"], "azp": "other"}), "another sign-in"),
        (json!({"nonce": "other"}), "another sign-in"),
        (json!({"email_verified": false}), "no verified claim"),
        (json!({"groups": ["nocturnal"]}), "no grant gives ann@example.com a role"),
    ] {
        let response = sign_in(overrides).await;
        assert!(
            response["status"] == 403 && response.to_string().contains(why),
            "{why}: {response}"
        );
    }
    let stolen = authorized(&first, &provider, json!({})).await + "x";
    assert!(finish(&stolen).await.to_string().contains("invalid_grant"));
    assert!(
        first
            .fetch(api::list_tokens(&api::ResourceQuery::default()))
            .await
            .unwrap()
            .items
            .is_empty()
    );

    let at = |node, response: &Value| {
        cluster.admin(node).with_token(response["token"].as_str().unwrap())
    };
    let bill = at(3, &sign_in(json!({"groups": [], "org": {"name": "Acme"}})).await);
    let bill = bill.fetch(api::whoami()).await.unwrap();
    assert!(
        bill.role.as_str() == "billing"
            && bill.tenant.as_deref() == Some("acme")
            && bill.expires_at.is_some()
    );
    let renew = format!("/v1/tokens/{}/renew", bill.name);
    assert_eq!(first.request("POST", &renew).await.unwrap().status, 409);
    let ann = sign_in(json!({})).await;
    post(&at(2, &ann), "act", r#"{"disable_trunk": "backup"}"#).await;
    post(&at(3, &ann), "sign-out", "").await;
    assert_eq!(at(1, &ann).request("GET", "/v1/whoami").await.unwrap().status, 401);
    let log = run(&cluster, "audit export");
    for action in ["sign in", "POST /v1/trunks/backup/disable", "sign out"] {
        let parts = [action, "\"ann@example.com~", "\"127."];
        assert!(
            log.lines().any(|line| parts.iter().all(|part| line.contains(part))),
            "{action}: {log}"
        );
    }
    assert!(log.contains("InvalidSignature") && !log.contains(ann["token"].as_str().unwrap()));
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes half a minute; run with make chaos"]
async fn a_thousand_consoles_do_not_starve_the_cli_or_flood_the_audit_log() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let tokens =
        [0, 1, 2, 3, 4].map(|n| run(&cluster, &format!("token create wall{n} --role operator")));
    let before = cluster.node(1).unwrap().usage();
    let began = Instant::now();
    let mut consoles = tokio::task::JoinSet::new();
    for n in 0..1_000 {
        let admin = cluster.admin(1).with_token(&tokens[n as usize % 5]);
        let line = format!("GET /console/live/{}", ["overview", "calls"][n as usize % 2]);
        // Reconnects like the console's script, but always to the same node.
        consoles.spawn(async move {
            sleep(Duration::from_millis(10 * n)).await;
            loop {
                let _ended = exchange(&admin, &line, "Last-Event-ID: 0\r\n", "").await;
                sleep(Duration::from_secs(10)).await;
            }
        });
    }
    let admin = cluster.admin(1);
    let mut slowest = Duration::ZERO;
    let metrics = loop {
        sleep(Duration::from_millis(500)).await;
        let started = Instant::now();
        let response =
            exchange(&admin, "GET /v1/cluster/health", "Connection: close\r\n", "").await;
        assert!(response.unwrap().starts_with("HTTP/1.1 200"));
        slowest = slowest.max(started.elapsed());
        let metrics = admin.metrics().await.unwrap();
        if metrics.sum("holdline_admin_requests_rejected_total", &[]) > 1_500.0 {
            break metrics;
        }
        assert!(began.elapsed() < Duration::from_secs(120), "the node never shed load");
    };
    let after = cluster.node(1).unwrap().usage();
    let seconds = began.elapsed().as_secs_f64();
    // An admin still gets a stream, so the response does not end.
    wait_for_text(&admin, "nodes", "Round-trip times").await;
    let pages = metrics.sum("holdline_console_renders_total", &[]) / seconds;
    let grown = after.rss_bytes.saturating_sub(before.rss_bytes) >> 20;
    let reads = run(&cluster, "audit export --kind read").matches("\"wall").count();
    let cpu = (after.cpu - before.cpu).as_secs_f64() / seconds;
    println!(
        "{pages:.0} pages/s, {cpu:.2} cores, +{grown} MiB, {reads} audit entries, API within {slowest:?}"
    );
    let streams = metrics.sum("holdline_admin_pool_used", &["pool=\"console_streams\""]);
    assert!((20.0..=48.0).contains(&streams));
    assert!(pages < 31.0 && grown < 100 && (10..=60).contains(&reads));
    drop(consoles);
    cluster.pass().unwrap();
}
