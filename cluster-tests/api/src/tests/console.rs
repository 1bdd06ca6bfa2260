//! The console over the admin API. `cluster-tests/harness` runs it in a browser.

use axum::Router;
use axum::body::BodyDataStream;
use axum::response::Response;
use futures::StreamExt as _;
use holdline_admin::{ChannelSecurity, ConsoleOptions, Person, Sessions, router_with_console};
use holdline_model::Cdr;
use holdline_model::access::AccessRole::{Admin, Billing, Operator, Support, Viewer};
use tokio_util::sync::CancellationToken;

use super::*;

const HOST: &str = "sip1.example.com:8060";

fn console(cluster: &TestCluster) -> Router {
    let urls =
        [HOST, "Sip2.example.com:443/"].map(|host| format!("https://{host}").try_into().unwrap());
    let pages = holdline_console::router(CancellationToken::new());
    router_with_console(&cluster.options(), ConsoleOptions { pages, urls: urls.into(), oidc: None })
}

fn request(token: &str, line: &str) -> Request<Body> {
    let authorization = format!("Bearer {token}");
    with_headers(super::request(line), &[("host", HOST), ("authorization", &authorization)])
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

#[tokio::test]
async fn each_role_sees_only_the_pages_and_actions_that_it_may_use() {
    let cluster = TestCluster::of(2);
    cluster.raise_alarms();
    cluster.call("49691", 200);
    let console = console(&cluster);
    let nav = html(&console, TOKEN, "home", "nav").await;
    let sections = attributes(&nav, "href").into_iter().zip(attributes(&nav, "data-key"));
    for (role, tenant, keys, may_act) in [
        (Admin, None, "ocsaehvdipwqtrmlbzjnfxyu", true),
        (Operator, None, "ocsaehvdipwqtrmlbzjnfx", true),
        (Viewer, None, "osaevpwqtrmznfx", false),
        (Billing, None, "csehmx", false),
        (Admin, Some("acme"), "csehvdipwtyu", false),
        (Viewer, Some("acme"), "sevpwt", false),
    ] {
        let token = cluster.grant(keys, role, tenant);
        assert_eq!(
            attributes(&html(&console, &token, "home", "nav").await, "data-key").concat(),
            keys
        );
        let mut actions = Vec::new();
        for (link, key) in sections.clone() {
            let path = link.trim_start_matches("#/");
            // Fill the cache as an admin first: cached responses must not leak to other roles.
            html(&console, TOKEN, path, "main").await;
            let main = html(&console, &token, path, "main").await;
            let is_offered = keys.contains(&key);
            assert_eq!(
                main.contains("This request requires the role"),
                !is_offered,
                "{role:?}: {main}"
            );
            assert!(!is_offered || !main.contains("data-status"), "{role:?}: {main}");
            assert!(tenant.is_none() || !main.contains("49691"), "another tenant's call: {main}");
            actions.extend(attributes(&main, "data-action"));
        }
        actions.retain(|action| !action.contains("revoke_token"));
        assert_eq!(!actions.is_empty(), may_act, "{role:?}: {actions:?}");
        actions.retain(|action| !action.contains("drain"));
        actions.push(r#"{"drain": 2}"#.to_owned());
        for action in actions {
            let response = send(&console, &token, &format!("POST /console/act {action}")).await;
            assert_eq!(response.status(), if may_act { 200 } else { 403 }, "{role:?}: {action}");
        }
        assert_eq!(is_draining(&cluster, 2), may_act);
        run(&cluster, "DELETE /v1/nodes/2/drain").await;
    }
}

#[tokio::test]
async fn markup_from_the_network_the_configuration_and_the_url_is_escaped() {
    const EVIL: &str = "\"><script>\u{202e}\u{1b}";
    let cdrs = vec![Cdr { from: format!("sip:{EVIL}@x"), ..records::cdr(0) }];
    let cluster = Setup { cdrs, config: None, ..Setup::default() }.start();
    cluster.configure(&cluster.fill_in(CONFIG), EVIL);
    let console = console(&cluster);
    let evil = "%22%3E%3Cscript%3E%E2%80%AE%1B";
    for page in [
        "calls",
        "config",
        "calls?number=$",
        "calls/$",
        "audit?actor=$",
        "calls?trunk=$",
        "tenants/top-up?name=$",
        "stats?trunk=$",
        "tenants?search=$",
        "applications/edit?tenant=$",
    ] {
        let main = html(&console, TOKEN, &page.replace('$', evil), "main").await;
        assert!(main.contains(r"&quot;&gt;&lt;script&gt;\u{202e}\u"), "{page}: {main}");
        assert!(!main.contains("<script") && !main.contains(['\u{202e}', '\u{1b}']), "{page}");
    }
}

#[tokio::test]
async fn a_search_finds_calls_and_cdrs_by_either_number() {
    let cluster = TestCluster::of(1);
    cluster.call("49690", 180);
    cluster.call("49691", 200);
    let console = console(&cluster);
    for (number, found) in [("49%20691", (1, 1)), ("alice", (2, 3)), ("7", (0, 0))] {
        let main = html(&console, TOKEN, &format!("calls?number={number}"), "main").await;
        assert_eq!(
            (main.matches("\"active-").count(), main.matches("\"cdr-").count()),
            found,
            "{main}"
        );
    }
    let support = cluster.grant("sam", Support, None);
    for (number, found) in [("49691", 1), ("4969", 0)] {
        let main = html(&console, &support, &format!("calls?number={number}"), "main").await;
        assert!(main.matches("\"cdr-").count() == found && !main.contains("data-status"), "{main}");
    }
}

#[tokio::test]
async fn cors_and_csp_allow_only_members() {
    let cluster = TestCluster::of(2);
    let console = console(&cluster);
    let with = async |line, name: &'static str, value: &str| {
        let mut request = request(TOKEN, line);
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
    for line in [
        "OPTIONS /console/act",
        r#"POST /console/act {"drain": 2}"#,
        "POST /console/apply/users/edit name=bob@example.com&yes=true",
        "POST /console/calls.csv",
    ] {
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
    let mut plaintext = request(TOKEN, "GET /console/");
    plaintext.extensions_mut().insert(ChannelSecurity::Exposed);
    let moved = console.clone().oneshot(plaintext).await.unwrap();
    assert_eq!(moved.headers()["location"], format!("https://{HOST}/console/"));
}

#[tokio::test]
async fn a_stream_sends_changes_and_ends_when_its_token_is_revoked() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    let mut stream = open(&console, "hlt_grafana", "trunks").await;
    // Cached responses delay a change by a few events.
    let mut expect = async |name: &str, part: &str| {
        for _ in 0..8 {
            let event = event(&mut stream).await;
            if event.0 == name && event.1.to_string().contains(part) {
                return;
            }
        }
        panic!("no event {name} with {part}");
    };
    expect("page", "carrier-a").await;
    expect("same", "").await;
    send(&console, TOKEN, "POST /v1/trunks/a/disable?yes=true").await;
    expect("page", "disabled").await;
    send(&console, TOKEN, "DELETE /v1/tokens/grafana?yes=true").await;
    expect("signed-out", "").await;
    assert!(stream.next().await.is_none());
}

/// Returns the response's stream if it stays open after the first page.
async fn live_stream(response: Response) -> Option<BodyDataStream> {
    let mut stream = (response.status() != 503).then(|| response.into_body().into_data_stream())?;
    let is_live = event(&mut stream).await.0 == "page" && event(&mut stream).await.0 == "same";
    is_live.then_some(stream)
}

#[tokio::test]
async fn streams_and_render_rate_are_limited_under_a_thousand_consoles() {
    let cluster = TestCluster::of(1);
    let began = tokio::time::Instant::now();
    let console = console(&cluster);
    let tenant = cluster.grant("acme", Viewer, Some("acme"));
    let others: Vec<_> = (0..9).map(|n| cluster.grant(&format!("t{n}"), Billing, None)).collect();
    let tokens = std::iter::repeat_n(&tenant, 100).chain(others.iter().cycle().take(900));
    let mut responses = Vec::new();
    for token in tokens {
        responses.push(send(&console, token, "GET /console/live/none").await);
    }
    let all = join_all(responses.into_iter().map(live_stream)).await;
    assert_eq!([&all[..100], &all[..]].map(|streams| streams.iter().flatten().count()), [7, 36]);
    let least = Duration::from_millis(2_400);
    assert!(began.elapsed() > least, "29 pages at 20 per second, plus one update interval");
    // The streams are still open, and an admin gets one.
    let mut stream = open(&console, TOKEN, "none").await;
    assert_eq!([event(&mut stream).await.0, event(&mut stream).await.0], ["page", "same"]);
}

async fn text(response: Response) -> String {
    String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().into()).unwrap()
}

/// Plans a form. Returns the plan, and the request that applies it.
async fn plan(console: &Router, form: &str, entries: &str) -> (String, String) {
    plan_as(console, TOKEN, form, entries).await
}

async fn plan_as(console: &Router, token: &str, form: &str, entries: &str) -> (String, String) {
    let plan =
        text(send(console, token, &format!("POST /console/plan/{form} {entries}")).await).await;
    let confirmation = attributes(&plan, "data-confirm").pop().expect(&plan).replace("&amp;", "&");
    (plan, format!("POST /console/apply/{form} {entries}&{confirmation}"))
}

#[tokio::test]
async fn a_plan_changes_nothing_and_is_not_applied_over_a_concurrent_change() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    let status = async |line: &str| send(&console, TOKEN, line).await.status();
    let forms = [
        ("config/edit", "version=1&text=%5B%5Btenant%5D%5D%0Aname%3D%27new%27"),
        ("routes/edit", "new=true&key.prefix=%2B33&key.trunks=a"),
        ("trunks/edit", "name=a&key.probe=true"),
    ];
    let mut planned = Vec::new();
    for (form, entries) in forms {
        planned.push(plan(&console, form, entries).await.1);
    }
    assert_eq!(status("POST /console/apply/trunks/edit name=a&key.probe=true").await, 400);
    assert_eq!(status("DELETE /v1/barrings/premium?yes=true&version=1").await, 200);
    for apply in planned {
        assert_eq!(status(&apply).await, 409, "{apply}");
    }
    assert_eq!(status(&plan(&console, "config/rollback", "rollback_to=1").await.1).await, 200);
    assert_eq!(status(&plan(&console, forms[1].0, forms[1].1).await.1).await, 200);
    assert_eq!(get(&cluster, "/v1/routes/%2B33").await.json()["config"]["trunks"], json!(["a"]));
}

#[tokio::test]
async fn a_form_needs_its_right_repeats_no_password_and_adds_a_top_up_once() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    let viewer = cluster.grant("vic", Viewer, None);
    for (form, entries) in [
        ("users/edit", "name=bob@example.com&password=open+sesame+1234"),
        ("trunks/edit", "name=a&key.credentials.username=u&key.credentials.password=open+sesame"),
        ("tokens/create", "name=new&role=admin&ttl=1d"),
        ("tenants/suspend", "name=acme"),
        ("tenants/top-up", "name=acme&amount=12.5"),
    ] {
        let (shown, apply) = plan(&console, form, entries).await;
        assert!(!shown.contains("sesame") && !shown.contains("hlt_"), "{shown}");
        for line in [&apply.replace("/apply/", "/plan/"), &apply] {
            assert_eq!(send(&console, &viewer, line).await.status(), 403, "{line}");
        }
        let applied = send(&console, TOKEN, &apply).await;
        assert_eq!(applied.status(), 200, "{form}: {}", text(applied).await);
        send(&console, TOKEN, &apply).await;
    }
    let payments = get(&cluster, "/v1/tenants/acme/top-ups").await.json();
    assert_eq!(payments["items"].as_array().unwrap().len(), 1, "{payments}");
    assert_eq!(get(&cluster, "/v1/users/bob@example.com").await.status, 200);
}

#[tokio::test]
async fn a_sink_is_added_edited_and_removed_without_showing_its_secret() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    let new = "name=erp&new=true&key.type=https&key.url=https://127.0.0.1:9/&key.token=open-sesame";
    let (shown, apply) = plan(&console, "sinks/edit", new).await;
    assert!(shown.contains("sink add erp token=@FILE") && !shown.contains("sesame"), "{shown}");
    assert_eq!(send(&console, TOKEN, &apply).await.status(), 200);
    eventually(async || get(&cluster, "/v1/sinks/erp").await, |sink| sink.status == 200).await;
    let form = html(&console, TOKEN, "sinks/edit?name=erp", "main").await;
    assert!(form.contains("https://127.0.0.1:9/") && !form.contains("sesame"), "{form}");
    for entries in ["name=erp&key.batch_size=7", "name=erp&remove=true"] {
        let (_, apply) = plan(&console, "sinks/edit", entries).await;
        assert_eq!(send(&console, TOKEN, &apply).await.status(), 200, "{entries}");
    }
    assert!(!cluster.config().1.contains("[[sink]]"));
}

#[tokio::test]
async fn a_destructive_form_needs_the_confirmation_of_its_plan() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    for (form, entries) in [
        ("tokens/renew", "name=grafana&ttl=30d&rotate=on"),
        ("users/edit", "name=alice@example.com&remove=true"),
    ] {
        let unconfirmed = format!("POST /console/apply/{form} {entries}");
        assert_eq!(send(&console, TOKEN, &unconfirmed).await.status(), 409, "{form}");
        let confirmed = plan(&console, form, entries).await.1;
        assert_eq!(send(&console, TOKEN, &confirmed).await.status(), 200, "{form}");
    }
}

#[tokio::test]
async fn an_emptied_device_limit_is_shown_in_the_plan_and_removed() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    for (entered, change, limit) in
        [("2", "devices: at most 2", Some(2)), ("", "devices: the default limit", None)]
    {
        let entries = format!("name=bob@example.com&max_bindings={entered}");
        let (shown, apply) = plan(&console, "users/edit", &entries).await;
        assert!(shown.contains(change), "{shown}");
        assert_eq!(send(&console, TOKEN, &apply).await.status(), 200);
        let user = get(&cluster, "/v1/users/bob@example.com").await.json();
        assert_eq!(user["max_bindings"].as_u64(), limit);
    }
}

/// Plans a form, and applies it.
async fn submit(console: &Router, token: &str, form: &str, entries: &str) {
    let (_, apply) = plan_as(console, token, form, entries).await;
    let applied = send(console, token, &apply).await;
    assert_eq!(applied.status(), 200, "{apply}: {}", text(applied).await);
}

/// Imports the customers `c000`, `c001` and so on, each with a trunk.
async fn import_customers(console: &Router, count: u8) {
    let line = |n: u8| format!("c{n:03},Bakery {n},pbx{n:03},192.0.2.{}\n", n + 1);
    let lines: String = (0..count).map(line).collect();
    let file = format!("name,description,trunk.name,trunk.address\n{lines}");
    let applied = send(console, TOKEN, &format!("POST /console/apply/tenants/import {file}")).await;
    assert_eq!(applied.status(), 200, "{}", text(applied).await);
}

#[tokio::test]
async fn lists_are_paged_and_no_form_names_all_customers() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    import_customers(&console, 60).await;
    for (first, row, expected) in [
        ("tenants", "tenant-c", vec![49, 11]),
        ("tenants?search=bakery", "tenant-c", vec![50, 10]),
        ("tenants?search=192.0.2.60", "tenant-c", vec![1]),
        ("trunks?search=pbx&role=customer", "trunk-pbx", vec![50, 10]),
        ("tenants/show?name=c007", "trunk-pbx", vec![1]),
    ] {
        let mut counts = Vec::new();
        let mut next = Some(first.to_owned());
        while let Some(page) = next {
            let main = html(&console, TOKEN, &page, "main").await;
            assert!(!main.contains("data-status"), "{page}: {main}");
            counts.push(attributes(&main, "id").iter().filter(|id| id.starts_with(row)).count());
            let link = attributes(&main, "href").into_iter().find(|link| link.contains("cursor="));
            next = link.map(|link| link[2..].replace("&amp;", "&"));
        }
        assert_eq!(counts, expected, "{first}");
    }
    let forms = "tenants/add tenants/edit trunks/carrier trunks/edit routes/edit routes/group \
                 numbers/edit users/domain sinks/edit profiles/edit barrings/edit fraud/edit \
                 applications/edit webhooks/edit";
    for form in forms.split(' ') {
        let main = html(&console, TOKEN, &format!("{form}?tenant=c007"), "main").await;
        assert!(main.contains("id=\"draft\""), "{form}: {main}");
        assert!(!main.contains("c008") && !main.contains("pbx008"), "{form}: {main}");
        let unsorted = main.split_once("Other settings").map(|(_, rest)| attributes(rest, "name"));
        assert_eq!(unsorted, None, "add these keys to node/manage/console/src/form/groups.rs");
        for label in main.split("<label for=").skip(1) {
            let (_, words) = label.split_once('>').unwrap();
            assert!(words.starts_with(char::is_uppercase), "{form}: {words}");
        }
    }
}

#[tokio::test]
async fn adding_a_customer_reports_a_failure_halfway_and_can_be_repeated() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    submit(&console, TOKEN, "profiles/edit", "new=true&name=small&key.channels=7").await;
    let entries = |number: &str| {
        format!(
            "name=globex&profile=small&address=192.0.2.9&forward=%2B49+151+1234&number={number}"
        )
    };
    let (shown, apply) = plan(&console, "tenants/add", &entries("%2B4930100")).await;
    assert!(shown.contains("trunk:globex-pbx, then +491511234"), "{shown}");
    assert_eq!(get(&cluster, "/v1/tenants/globex").await.status, 404);

    // Another customer gets the number between the plan and its application.
    let taken = put(&cluster, "/v1/numbers/+4930100", r#"{"target": "trunk:carrier-a"}"#).await;
    assert_eq!(taken.status, 200, "{}", taken.body);
    let failure = text(send(&console, TOKEN, &apply).await).await;
    assert!(failure.contains("globex has been added, but its number has not"), "{failure}");
    let added = get(&cluster, "/v1/tenants/globex").await.json();
    assert_eq!(added["channels"], 7, "{added}");

    let (shown, apply) = plan(&console, "tenants/add", &entries("%2B4930101")).await;
    assert!(shown.contains("has already been added"), "{shown}");
    for _ in 0..2 {
        assert_eq!(send(&console, TOKEN, &apply).await.status(), 200);
    }
    assert_eq!(get(&cluster, "/v1/tenants/globex").await.json()["version"], added["version"]);
    let number = get(&cluster, "/v1/numbers/+4930101").await.json();
    assert_eq!(number["targets"], json!(["trunk:globex-pbx", "number:+491511234"]));
    for other in ["name=globex&profile=small&address=192.0.2.10", "name=acme"] {
        let line = format!("POST /console/apply/tenants/add {other}");
        assert_eq!(send(&console, TOKEN, &line).await.status(), 409, "{other}");
    }
    let form = html(&console, TOKEN, "tenants/edit?name=globex", "main").await;
    assert!(form.contains("7 (from the profile)"), "{form}");
}

#[tokio::test]
async fn a_plan_for_a_row_depends_on_that_row_alone() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    import_customers(&console, 2).await;
    let status = async |line: &str| send(&console, TOKEN, line).await.status();
    let (_, change) = plan(&console, "tenants/edit", "name=c000&key.cps=1").await;
    let (_, removal) = plan(&console, "trunks/edit", "name=pbx000&remove=true").await;
    submit(&console, TOKEN, "tenants/edit", "name=c001&key.cps=2").await;
    submit(&console, TOKEN, "trunks/edit", "name=a&key.cps=3").await;
    assert_eq!(status(&change).await, 200);
    assert_eq!(status(&removal).await, 409);
    submit(&console, TOKEN, "trunks/edit", "name=pbx000&remove=true").await;
    assert_eq!(get(&cluster, "/v1/trunks/pbx000").await.status, 404);
}

#[tokio::test]
async fn a_tenants_admin_sees_only_its_own_page_and_manages_its_services() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    import_customers(&console, 2).await;
    submit(&console, TOKEN, "numbers/edit", "name=%2B4930100&target1=trunk:pbx000").await;
    let own = cluster.grant("owner", Admin, Some("c000"));
    let secret = "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";
    let webhook = format!("new=true&name=crm&key.url=https://example.com/e&key.secret={secret}");
    for (form, entries) in [
        ("applications/edit", "new=true&name=ivr&key.url=https://example.com/calls"),
        ("applications/edit", "name=ivr@c000&key.timeout_ms=900"),
        ("webhooks/edit", webhook.as_str()),
        ("numbers/edit", "name=%2B4930100&target1=application:ivr"),
    ] {
        submit(&console, &own, form, entries).await;
    }
    let home = html(&console, &own, "home", "main").await;
    for part in ["Customer c000", "pbx000", "application:ivr", "name=crm%40c000"] {
        assert!(home.contains(part), "{part}: {home}");
    }
    assert!(!home.contains("data-status") && !home.contains("Bakery"), "{home}");
    let other = html(&console, &own, "tenants/show?name=c001", "main").await;
    assert!(other.contains("data-status=\"404\"") && !other.contains("pbx001"), "{other}");
    let form = html(&console, &own, "webhooks/edit?name=crm", "main").await;
    assert!(form.contains("key.events") && !form.contains("key.tls_ca"), "{form}");
    assert!(!form.contains(secret), "{form}");
    for form in ["tenants/add", "tenants/edit", "trunks/edit", "barrings/edit", "profiles/edit"] {
        let line = format!("POST /console/plan/{form} name=c000");
        assert_eq!(send(&console, &own, &line).await.status(), 403, "{form}");
    }
}

/// Sends an INVITE from trunk `carrier-a` that is rejected with 483 before admission.
fn reject(cluster: &TestCluster, number: &str, call_id: &str) {
    let socket = std::net::UdpSocket::bind(cluster.fill_in("NET.32:0")).unwrap();
    let local = socket.local_addr().unwrap();
    let switch = cluster.fill_in("NET.11:PORT");
    let invite = format!(
        "INVITE sip:{number}@{switch} SIP/2.0\r\nVia: SIP/2.0/UDP {local};branch=z9hG4bK{number}\r\n\
         Max-Forwards: 0\r\nFrom: <sip:eve@office.example>;tag=a\r\nTo: <sip:{number}@{switch}>\r\n\
         Call-ID: {call_id}\r\nCSeq: 1 INVITE\r\nContact: <sip:eve@{local}>\r\nContent-Length: 0\r\n\r\n"
    );
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    socket.send_to(invite.as_bytes(), switch).unwrap();
    let mut response = [0; 2048];
    socket.recv(&mut response).unwrap();
    assert!(response.starts_with(b"SIP/2.0 483"), "{}", String::from_utf8_lossy(&response));
}

#[tokio::test]
async fn a_search_lists_each_call_once_across_pages_and_in_a_safe_csv_file() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    // First the CDRs fill a page, and then the rejected calls do.
    for n in 0..40 {
        cluster.call(&format!("77{n:02}"), 486);
        for k in 0..if n < 12 { 3 } else { n % 2 } {
            reject(&cluster, &format!("88{n:02}{k}"), &format!("-2+3+cmd{n}-{k}"));
        }
    }
    cluster.call("7799", 200);
    let listed = async || get(&cluster, "/v1/traces?rejected=true").await;
    eventually(listed, |response| response.json()["items"].as_array().unwrap().len() == 50).await;

    let mut rows = Vec::new();
    let mut pages = vec!["#/calls".to_owned()];
    while let Some(page) = pages.pop() {
        let main = html(&console, TOKEN, &page[2..].replace("&amp;", "&"), "main").await;
        rows.extend(attributes(&main, "id").into_iter().filter(|id| id.contains('-')));
        pages.extend(
            attributes(&main, "href").into_iter().filter(|link| link.starts_with("#/calls?")),
        );
    }
    let count = |kind: &str| rows.iter().filter(|id| id.starts_with(kind)).count();
    assert_eq!([count("active-"), count("cdr-"), count("rejected-")], [1, 43, 50]);
    assert_eq!(rows.iter().collect::<std::collections::BTreeSet<_>>().len(), 94);

    let csv = async |token: &str, filter: &str| {
        text(send(&console, token, &format!("POST /console/calls.csv?{filter}")).await).await
    };
    let callers = cluster.fill_in("address=NET.32");
    for (filter, found) in [
        ("", 94),
        ("status=483", 50),
        ("status=486&trunk=a", 40),
        ("status=2xx", 2),
        ("number=880", 30),
        ("state=active", 1),
        ("call_id=7799@office", 1),
        ("call_id=7703@office", 1),
        ("tenant=acme", 1),
        ("to=2026-11-23T00:02", 1),
        (&*callers, 91),
        ("address=192.0.2.0/24", 0),
    ] {
        let file = csv(TOKEN, filter).await;
        assert_eq!(file.lines().count() - 1, found, "{filter}: {file}");
    }
    let file = csv(TOKEN, "state=rejected").await;
    assert!(file.contains(",'-2+3+cmd0-0,") && !file.contains(",-2+3"), "{file}");
    let own = csv(&cluster.grant("acme", Operator, Some("acme")), "").await;
    assert!(own.lines().count() == 2 && !own.contains("carrier-a"), "{own}");
}

#[tokio::test]
async fn the_columns_of_a_month_depend_on_the_reader_and_not_on_the_calls() {
    let cluster = TestCluster::of(1);
    let console = console(&cluster);
    let request = "POST /console/billing.csv?by=tenant&month=2020-01";
    let all = text(send(&console, TOKEN, request).await).await;
    assert_eq!(all, "tenant,answered,minutes,billed_seconds,price,cost,margin,currency\n");
    let tenant = cluster.grant("acme", Operator, Some("acme"));
    let own = text(send(&console, &tenant, request).await).await;
    assert_eq!(own, "tenant,answered,minutes,billed_seconds,price,currency\n");
}

#[tokio::test]
async fn sessions_are_bounded_and_signing_out_revokes_no_other_token() {
    let cluster = TestCluster::of(1);
    let sessions = Sessions::new(&cluster.control);
    let mut secret = String::new();
    for (subject, hours) in [("expired", 0)].into_iter().chain([("ann", 1); 12]) {
        let person =
            Person { subject: subject.into(), name: "ä".repeat(99), role: Viewer, tenant: None };
        secret = sessions.open(person, Duration::from_hours(hours), None).await.unwrap();
    }
    let console = console(&cluster);
    let sign_out =
        async |token: &str| send(&console, token, "POST /console/sign-out").await.status();
    assert_eq!(sign_out("hlt_grafana").await, 204);
    assert_eq!(cluster.control.access.tokens().await.unwrap().len(), 8 + 1);
    assert_eq!(sign_out(&secret).await, 204);
    assert_eq!(sign_out(&secret).await, 401);
}
