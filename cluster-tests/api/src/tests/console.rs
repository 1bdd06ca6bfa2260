//! Tests of the console over the real admin API and the in-memory cluster. `cluster-tests` runs it
//! in a browser.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, to_bytes};
use axum::extract::{FromRequestParts as _, Request};
use axum::response::Response;
use futures::StreamExt as _;
use holdline_admin::cluster_api::AccessApi as _;
use holdline_admin::fake::{self, Fake};
use holdline_admin::{AdminLimits, AdminOptions, ClientConnection, Person, Sessions};
use holdline_config::SecureUrl;
use holdline_model::access::AccessRole::{Admin, Billing, Operator, Viewer};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use super::*;

const ROOT: &str = "0123456789abcdef";
const HOST: &str = "sip1.example.com:8060";

fn console(fake: &Arc<Fake>) -> Router {
    let api = holdline_admin::router(AdminOptions {
        api: Arc::clone(fake) as _,
        metrics: PrometheusBuilder::new().build_recorder().handle(),
        token: ROOT.try_into().unwrap(),
        metrics_are_open: false,
        tls: Default::default(),
        limits: AdminLimits::default(),
    });
    let urls =
        [HOST, "Sip2.example.com:443/"].map(|it| format!("https://{it}").try_into().unwrap());
    let (cluster, stop) = (Arc::clone(fake) as _, CancellationToken::new());
    router(api, ConsoleOptions { cluster, urls: urls.into(), oidc: None, stop })
}

/// Builds a request from `METHOD PATH [BODY]`.
fn request(token: &str, line: &str) -> Request {
    let mut words = line.splitn(3, ' ');
    let request = Request::builder().method(words.next().unwrap()).uri(words.next().unwrap());
    let request = request.header("host", HOST).header("authorization", format!("Bearer {token}"));
    request.body(Body::from(words.next().unwrap_or_default().to_owned())).unwrap()
}

async fn send(console: &Router, token: &str, line: &str) -> Response {
    console.clone().oneshot(request(token, line)).await.unwrap()
}

async fn open(console: &Router, token: &str, page: &str) -> BodyDataStream {
    send(console, token, &format!("GET /console/live/{page}")).await.into_body().into_data_stream()
}

async fn event(stream: &mut BodyDataStream) -> (String, Value) {
    loop {
        let block = String::from_utf8(stream.next().await.unwrap().unwrap().into()).unwrap();
        if let Some((name, data)) = block.trim_start_matches("event: ").split_once("\ndata: ") {
            return (name.to_owned(), data.parse().unwrap());
        }
    }
}

async fn html(console: &Router, token: &str, page: &str, part: &str) -> String {
    event(&mut open(console, token, page).await).await.1[part].as_str().unwrap().to_owned()
}

/// Returns all values of an HTML attribute.
fn attributes(html: &str, name: &str) -> Vec<String> {
    let value = |rest: &str| rest.split('"').next().unwrap().replace("&quot;", "\"");
    html.split(&format!(" {name}=\"")).skip(1).map(value).collect()
}

#[tokio::test(start_paused = true)]
async fn each_role_sees_only_the_pages_and_actions_that_it_may_use() {
    for (role, tenant, keys, may_act) in [
        (Admin, None, "onctslfau", true),
        (Operator, None, "onctslfa", true),
        (Viewer, None, "ontsfa", false),
        (Billing, None, "cs", false),
        (Admin, Some("acme"), "ctsu", false),
        (Viewer, Some("acme"), "ts", false),
    ] {
        let fake = Fake::populated().shared();
        let (console, token) = (console(&fake), fake.access.grant("ann", role, tenant));
        assert_eq!(
            attributes(&html(&console, &token, "home", "nav").await, "data-key").concat(),
            keys
        );
        let mut actions = Vec::new();
        for section in page::SECTIONS {
            // Fill the cache as an admin first: cached responses must not leak to other roles.
            html(&console, ROOT, section.path, "main").await;
            let main = html(&console, &token, section.path, "main").await;
            let is_offered = keys.contains(section.key);
            assert_eq!(
                main.contains("This request requires the role"),
                !is_offered,
                "{role:?}: {main}"
            );
            assert!(!is_offered || !main.contains("data-status"), "{role:?}: {main}");
            assert!(tenant.is_none() || !main.contains("49691"), "another tenant's call: {main}");
            actions.extend(attributes(&main, "data-action"));
        }
        assert_eq!(!actions.is_empty(), may_act, "{role:?}: {actions:?}");
        actions.retain(|it| !it.contains("drain"));
        actions.push(r#"{"drain": 2}"#.to_owned());
        for action in actions {
            let response = send(&console, &token, &format!("POST /console/act {action}")).await;
            assert_eq!(response.status(), if may_act { 200 } else { 403 }, "{role:?}: {action}");
        }
        assert_eq!(fake.draining.lock().len(), usize::from(may_act));
    }
}

#[tokio::test(start_paused = true)]
async fn markup_from_the_network_the_configuration_and_the_url_is_escaped() {
    const EVIL: &str = "\"><script>\u{202e}\u{1b}";
    let mut fake = Fake::populated();
    fake.cdrs.values_mut().for_each(|cdr| cdr.from = format!("sip:{EVIL}@x"));
    fake.configs.lock()[0].author = EVIL.to_owned();
    let (console, evil) = (console(&fake.shared()), text::encoded(EVIL));
    for page in ["calls", "config", "calls?number=$", "calls/$", "audit?actor=$", "stats?trunk=$"] {
        let main = html(&console, ROOT, &page.replace('$', &evil), "main").await;
        assert!(main.contains(r"&quot;&gt;&lt;script&gt;\u{202e}\u{1b}"), "{page}: {main}");
        assert!(!main.contains("<script") && !main.contains(['\u{202e}', '\u{1b}']), "{page}");
    }
    assert_eq!(text::quoted("a';$(b)"), r"'a'\'';$(b)'");
}

#[tokio::test(start_paused = true)]
async fn a_search_finds_calls_and_cdrs_by_either_number() {
    let console = console(&Fake::populated().shared());
    for (number, found) in [("49%20691", (1, 1)), ("alice", (5, 3)), ("7", (0, 0))] {
        let main = html(&console, ROOT, &format!("calls?number={number}"), "main").await;
        assert_eq!(
            (main.matches("\"active-").count(), main.matches("\"cdr-").count()),
            found,
            "{main}"
        );
    }
}

#[tokio::test]
async fn cdrs_are_paged_backwards_through_bursts_and_gaps() {
    let mut fake = Fake::default();
    let burst = (0..300).map(|position| (900, position));
    for (index, position) in (0..400).chain([4_711]).map(|index| (index, 0)).chain(burst) {
        let id = holdline_model::CdrId { index, position };
        fake.cdrs.insert(id, holdline_model::Cdr { id, ..fake::cdr(0) });
    }
    let all: Vec<_> = fake.cdrs.keys().rev().map(ToString::to_string).collect();
    let (console, mut found, mut cursor) =
        (console(&fake.shared()), Vec::new(), Some(String::new()));
    while let Some(from) = cursor {
        let line = text::with_query("GET /v1/cdrs?reverse=true&limit=70", &[("cursor", &from)]);
        let body = to_bytes(send(&console, ROOT, &line).await.into_body(), 1 << 20).await.unwrap();
        let page: Value = serde_json::from_slice(&body).unwrap();
        found.extend(page["items"].as_array().unwrap().iter().map(|it| it["id"].clone()));
        cursor = page["next"].as_str().map(str::to_owned);
    }
    assert_eq!(found, all);
}

#[tokio::test]
async fn cors_and_csp_allow_only_members() {
    let console = console(&Fake::populated().shared());
    let with = async |line, name: &'static str, value: &str| {
        let mut request = request(ROOT, line);
        request.headers_mut().insert(name, value.parse().unwrap());
        console.clone().oneshot(request).await.unwrap()
    };
    let members = "'self' https://sip1.example.com:8060/console/ https://sip2.example.com/console/";
    for (host, allowed) in [(HOST, members), ("localhost:9000", "'self'")] {
        let shell = with("GET /console/", "host", host).await;
        let policy = shell.headers()["content-security-policy"].to_str().unwrap();
        assert!(policy.starts_with("default-src 'none';") && !policy.contains("unsafe"));
        assert_eq!(policy.split_once("connect-src ").unwrap().1, allowed);
    }
    for line in ["OPTIONS /console/act", r#"POST /console/act {"drain": 2}"#] {
        for (origin, may) in [
            ("https://sip2.example.com", true),
            ("https://sip2.example.com.evil", false),
            ("null", false),
            // The same host, but anyone's DNS can point a name at a plain HTTP port.
            (&*format!("http://{HOST}"), false),
        ] {
            let response = with(line, "origin", origin).await;
            assert_eq!(response.status().is_success(), may, "{line} from {origin}");
            assert_eq!(response.headers().contains_key("access-control-allow-origin"), may);
        }
    }
    let api = with("GET /v1/whoami", "origin", "https://sip2.example.com").await;
    assert!(!api.headers().contains_key("access-control-allow-origin"));
    assert_eq!(send(&console, "wrong", "GET /console/live/nodes").await.status(), 401);
    let plaintext = ClientConnection::exposed(request(ROOT, "GET /console/"));
    let moved = console.clone().oneshot(plaintext).await.unwrap();
    assert_eq!(moved.headers()["location"], format!("https://{HOST}/console/"));
}

#[test]
fn no_token_is_sent_in_plaintext_or_to_the_browsers_own_host() {
    let of =
        |admin: &str| origins::of_member(admin.parse().unwrap(), "10.0.0.2:7060".parse().unwrap());
    assert_eq!(of("0.0.0.0:8060"), ["https://10.0.0.2:8060"]);
    assert!(of("127.0.0.1:8060").is_empty());
    for url in
        ["http://idp.example", "http://localhost:1@idp.example", "javascript://a", "https://a; b"]
    {
        assert!(SecureUrl::try_from(url.to_owned()).is_err(), "{url}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_sends_changes_and_ends_when_its_token_is_revoked() {
    let fake = Fake::populated().shared();
    let console = console(&fake);
    let mut stream = open(&console, "hlt_grafana", "nodes").await;
    assert_eq!([event(&mut stream).await.0, event(&mut stream).await.0], ["page", "same"]);
    send(&console, ROOT, "POST /v1/nodes/2/drain").await;
    assert!(event(&mut stream).await.1["main"].to_string().contains("2 slots still to move"));
    send(&console, ROOT, "DELETE /v1/tokens/grafana").await;
    assert_eq!(event(&mut stream).await.0, "signed-out");
    assert!(stream.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn streams_and_render_rate_are_limited_under_a_thousand_consoles() {
    let (fake, began) = (Fake::populated().shared(), tokio::time::Instant::now());
    let (console, tenant) = (console(&fake), fake.access.grant("acme", Viewer, Some("acme")));
    let others: Vec<_> =
        (0..9).map(|n| fake.access.grant(&format!("t{n}"), Billing, None)).collect();
    let tokens = std::iter::repeat_n(&tenant, 100).chain(others.iter().cycle().take(900));
    let all = futures::future::join_all(tokens.map(async |token| {
        let response = send(&console, token, "GET /console/live/none").await;
        let mut stream =
            (response.status() != 503).then(|| response.into_body().into_data_stream())?;
        let is_live = event(&mut stream).await.0 == "page" && event(&mut stream).await.0 == "same";
        is_live.then_some(stream)
    }));
    let all = all.await;
    assert_eq!(
        [&all[..100], &all[..]].map(|it| it.iter().flatten().count()),
        [16, budget::STREAMS]
    );
    drop(all);
    assert!(
        began.elapsed() > Duration::from_secs(4),
        "64 pages at 20 per second, plus one update interval"
    );
    let mut stream = open(&console, ROOT, "none").await;
    assert_eq!([event(&mut stream).await.0, event(&mut stream).await.0], ["page", "same"]);
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_not_applied_over_a_concurrent_change() {
    let console = console(&Fake::populated().shared());
    send(&console, ROOT, r#"POST /console/act {"confirm": 1}"#).await;
    let text = text::encoded("[[tenant]]\nname = 'new'\n");
    let plan = send(&console, ROOT, &format!("POST /console/plan version=1&text={text}")).await;
    let plan =
        String::from_utf8(to_bytes(plan.into_body(), 1 << 20).await.unwrap().into()).unwrap();
    let apply =
        format!("POST /console/act {}", attributes(&plan, "data-action").first().expect(&plan));
    assert_eq!(
        send(&console, ROOT, "DELETE /v1/barrings/premium?yes=true&version=1").await.status(),
        200
    );
    assert_eq!(send(&console, ROOT, &apply).await.status(), 409);
    let back = r#"POST /console/act {"apply": {"rollback_to": 1, "version": 2}}"#;
    assert_eq!(send(&console, ROOT, back).await.status(), 200);
}

#[tokio::test]
async fn sessions_are_bounded_and_signing_out_revokes_no_other_token() {
    let (fake, mut parts) = (Fake::default(), request("", "GET /").into_parts().0);
    let Ok(connection) = ClientConnection::from_request_parts(&mut parts, &()).await;
    let sessions = Sessions { api: &fake, connection: &connection };
    for (subject, hours) in [("expired", 0)].into_iter().chain([("ann", 1); 12]) {
        let person =
            Person { subject: subject.into(), name: "ä".repeat(99), role: Viewer, tenant: None };
        sessions.open(person, Duration::from_hours(hours)).await.unwrap();
    }
    sessions.close("hlt_grafana").await.unwrap();
    assert_eq!(fake.tokens().await.unwrap().len(), 8 + 1);
}
