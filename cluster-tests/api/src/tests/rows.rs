//! Tenants that are stored as rows: their changes, lists, imports and self-service.

use holdline_model::access::AccessRole::{Admin, Billing};

use super::plan::with_query;
use super::*;

const SECRET: &str = "whsec_c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";

async fn accepted(cluster: &TestCluster, line: &str) -> Value {
    let response = run(cluster, line).await;
    assert_eq!(response.status, 200, "{line}: {}", response.body);
    response.json()
}

/// Sends a destructive change, and confirms it for the version that it was planned against.
pub(super) async fn confirmed(cluster: &TestCluster, secret: &str, line: &str) -> TestResponse {
    let problem = send_as(cluster, secret, request(line)).await.problem();
    assert!(problem.needs_confirmation(), "{line}: {problem:?}");
    let line = with_query(line, &format!("yes=true&version={}", problem.version.unwrap()));
    send_as(cluster, secret, request(&line)).await
}

/// Returns the names in a list, which it reads two at a time.
async fn names(cluster: &TestCluster, path: &str) -> Vec<String> {
    let first = with_query(&format!("GET {path}"), "limit=2");
    let mut line = first.clone();
    let mut names = Vec::new();
    loop {
        let page = accepted(cluster, &line).await;
        let items = page["items"].as_array().unwrap();
        assert!(items.len() <= 2, "{page}");
        names.extend(items.iter().map(|item| item["name"].as_str().unwrap().to_owned()));
        let Some(cursor) = page["next"].as_str() else { return names };
        line = with_query(&first, &format!("cursor={cursor}"));
    }
}

/// Returns a file with the tenants `c1`, `c2` and so on, each with a trunk. A tenant has 7 lines.
fn customers(count: u8) -> String {
    let customer = |number| {
        format!(
            "[[tenant]]\nname = 'c{number}'\ndescription = 'Bakery {number}'\n[[trunk]]\n\
             name = 'pbx{number}'\ntenant = 'c{number}'\naddress = '192.0.2.{number}'\n"
        )
    };
    (1..=count).map(customer).collect()
}

#[tokio::test]
async fn a_customer_is_created_changed_and_removed_without_a_configuration_version() {
    let cluster = TestCluster::of(1);
    let created = accepted(&cluster, r#"PUT /v1/tenants/globex {"channels": 5}"#).await;
    assert_eq!(created["tenant"], "globex");
    let trunk = r#"PUT /v1/trunks/pbx?comment=hello {"tenant": "globex", "address": "192.0.2.88"}"#;
    assert_eq!(accepted(&cluster, trunk).await["tenant"], "globex");
    let shown = get(&cluster, "/v1/trunks/pbx").await;
    assert_eq!(shown.json()["stored_in"], "row");

    let tag = shown.headers["etag"].to_str().unwrap();
    let change = || request(r#"PATCH /v1/trunks/pbx {"channels": 2}"#);
    accepted(&cluster, r#"PATCH /v1/trunks/pbx?dry_run=true {"channels": 2}"#).await;
    for status in [200, 412] {
        let sent = send_as(&cluster, TOKEN, with_headers(change(), &[("if-match", tag)])).await;
        assert_eq!(sent.status, status, "{}", sent.body);
    }
    let timed = run(&cluster, r#"PATCH /v1/tenants/globex?confirm_within_s=60 {"cps": 1}"#).await;
    assert!(timed.problem().detail.contains("a row has no rollback"), "{}", timed.body);

    let all = json!(audit_entries(&cluster, "").await).to_string();
    assert!(all.contains(": hello") && all.contains("192.0.2.88"), "{all}");
    let own = json!(audit_entries(&cluster, "tenant=globex").await).to_string();
    assert!(own.contains("PUT /v1/trunks/pbx") && !own.contains("hello"), "{own}");

    assert_eq!(confirmed(&cluster, TOKEN, "DELETE /v1/tenants/globex").await.status, 200);
    assert_eq!(get(&cluster, "/v1/trunks/pbx").await.status, 404);
    assert_eq!(cluster.config().0, 1);
}

#[tokio::test]
async fn a_profile_applies_at_once_and_cannot_be_removed_while_it_is_used() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PUT /v1/profiles/small {"cps": 2, "channels": 10}"#).await;
    let created =
        accepted(&cluster, r#"PUT /v1/tenants/globex {"profile": "small", "cps": 3}"#).await;
    accepted(&cluster, r#"PATCH /v1/profiles/small {"channels": 20}"#).await;
    let show = async || get(&cluster, "/v1/tenants/globex").await;
    let shown = eventually(show, |response| response.json()["channels"] == 20).await.json();
    assert_eq!(json!([shown["cps"], shown["version"]]), json!([3, created["version"]]));
    assert_eq!(shown["config"], json!({"name": "globex", "profile": "small", "cps": 3}));
    assert_eq!(accepted(&cluster, "GET /v1/profiles/small").await["tenant_count"], 1);
    assert_eq!(names(&cluster, "/v1/tenants?profile=small").await, ["globex"]);
    for line in ["DELETE /v1/profiles/small", r#"PUT /v1/config {"rollback_to": 1}"#] {
        let problem = run(&cluster, &with_query(line, "yes=true&version=3")).await.problem();
        assert!(problem.status < 500 && problem.detail.contains("small"), "{problem:?}");
    }
    assert_eq!(cluster.config().0, 3);
}

#[tokio::test]
async fn a_sign_up_neither_waits_for_a_confirmation_nor_is_rolled_back_with_it() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PATCH /v1/trunks/a?confirm_within_s=60 {"probe": true}"#).await;
    accepted(&cluster, "PUT /v1/tenants/globex {}").await;
    plan::advance(&cluster, 61_000);
    assert_eq!(cluster.config().0, 3);
    accepted(&cluster, "GET /v1/tenants/globex").await;
}

#[tokio::test]
async fn the_document_overrides_a_row_until_it_drops_the_tenant() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PUT /v1/tenants/globex {"channels": 5}"#).await;
    let original = cluster.config().1;
    let overriding = format!("{original}\n[[tenant]]\nname = 'globex'\nchannels = 9\n");
    for (version, text, expected) in
        [(1, overriding, json!(["document", 9, true])), (2, original, json!(["row", 5, false]))]
    {
        let body = json!({ "text": text });
        accepted(&cluster, &format!("PUT /v1/config?yes=true&version={version} {body}")).await;
        let shown = accepted(&cluster, "GET /v1/tenants/globex").await;
        let fields = ["stored_in", "channels", "has_overridden_row"].map(|field| &shown[field]);
        assert_eq!(json!(fields), expected);
    }
}

#[tokio::test]
async fn a_tenant_moves_from_the_document_to_a_row_with_its_secrets_and_tokens() {
    let cluster = TestCluster::of(1);
    let rest = cluster.config().1 + "[[route]]\nprefix = '+4930'\ntrunks = ['pbx1']\n";
    let tables = customers(1)
        + "[[webhook]]\nname = 'crm'\ntenant = 'c1'\nurl = 'https://192.0.2.9/'\nsecret = '<unchanged>'\n";
    cluster.configure(&(rest.clone() + &tables.replace("<unchanged>", SECRET)), "ops");
    let boss = cluster.grant("boss", Admin, Some("c1"));
    let imported = accepted(&cluster, &format!("PATCH /v1/tenants {tables}")).await;
    assert!(imported["warnings"].to_string().contains("has no effect until"), "{imported}");

    let body = json!({"text": rest, "confirm_within_s": 60});
    let moved = accepted(&cluster, &format!("PUT /v1/config?yes=true&version=2 {body}")).await;
    assert!(moved["effects"].to_string().contains("as a row"), "{moved}");
    assert_eq!(accepted(&cluster, "GET /v1/trunks/pbx1").await["stored_in"], "row");
    assert_eq!(send_as(&cluster, &boss, request("GET /v1/webhooks/crm")).await.status, 200);
    let routed = run(&cluster, "DELETE /v1/trunks/pbx1?dry_run=true").await;
    assert!(routed.status.is_client_error() && routed.body.contains("route"), "{}", routed.body);

    plan::advance(&cluster, 61_000);
    assert_eq!(accepted(&cluster, "GET /v1/tenants/c1").await["stored_in"], "document");
    assert_eq!(send_as(&cluster, &boss, request("GET /v1/whoami")).await.status, 200);
}

#[tokio::test]
async fn too_many_probes_are_rejected_in_rows_and_in_their_profile() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, "PUT /v1/profiles/small {}").await;
    let file = |probe: bool| {
        let line = |number: u16| {
            let [high, low] = number.to_be_bytes();
            let probe = if probe { "true" } else { "" };
            format!("c{number},small,pbx{number},198.18.{high}.{low},{probe}\n")
        };
        let lines: String = (1..=257).map(line).collect();
        format!("PATCH /v1/tenants name,profile,trunk.name,trunk.address,trunk.probe\n{lines}")
    };
    let by_rows = run(&cluster, &file(true)).await;
    accepted(&cluster, &file(false)).await;
    let by_profile = run(&cluster, r#"PATCH /v1/profiles/small {"trunk": {"probe": true}}"#).await;
    for response in [by_rows, by_profile] {
        assert!(response.body.contains("probed trunks of rows is 256"), "{}", response.body);
    }
}

#[tokio::test]
async fn lists_are_paged_and_searched() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, &format!("PATCH /v1/tenants {}", customers(3))).await;
    let number = "number,tenant,target\n+4930555100,c2,trunk:pbx2\n";
    accepted(&cluster, &format!("PATCH /v1/numbers {number}")).await;
    for (path, expected) in [
        ("/v1/tenants", "acme c1 c2 c3 default"),
        ("/v1/tenants?stored_in=document", "acme default"),
        ("/v1/tenants?search=BAKERY%203", "c3"),
        ("/v1/tenants?search=pbx", "c1 c2 c3"),
        ("/v1/tenants?search=192.0.2.1", "c1"),
        ("/v1/tenants?search=%2B49%2030%20555100", "c2"),
        ("/v1/trunks", "a carrier-a pbx1 pbx2 pbx3"),
        ("/v1/trunks?role=carrier", "a"),
        ("/v1/trunks?tenant=c2", "pbx2"),
        ("/v1/trunks?search=192.0.2.3", "pbx3"),
    ] {
        assert_eq!(names(&cluster, path).await.join(" "), expected, "{path}");
    }
    let billing = cluster.grant("bill", Billing, None);
    for hidden in ["bakery", "192.0.2.1", "4930555100"] {
        let line = format!("GET /v1/tenants?search={hidden}");
        assert_eq!(send_as(&cluster, &billing, request(&line)).await.json()["items"], json!([]));
    }
}

#[tokio::test]
async fn an_import_is_all_or_nothing_and_an_export_can_be_imported_again() {
    let cluster = TestCluster::of(1);
    let rows = async || names(&cluster, "/v1/tenants?stored_in=row").await;
    let file = customers(3);
    let bad = file.replace("'192.0.2.3'", "'192.0.2.3:x'");
    let problem = run(&cluster, &format!("PATCH /v1/tenants {bad}")).await.problem();
    assert!(problem.status == 422 && problem.detail.contains("21"), "{problem:?}");
    accepted(&cluster, &format!("PATCH /v1/tenants?dry_run=true {file}")).await;
    assert!(rows().await.is_empty());

    accepted(&cluster, &format!("PATCH /v1/tenants {file}")).await;
    let webhook = json!({"url": "https://crm.example/hook", "secret": SECRET, "tenant": "c1"});
    accepted(&cluster, &format!("PUT /v1/webhooks/crm {webhook}")).await;
    let exported = get(&cluster, "/v1/tenant-export").await.body;
    assert!(exported.contains("<unchanged>") && !exported.contains("whsec_"), "{exported}");
    let edited = exported.replace("Bakery 1", "Butcher");
    assert!(run(&cluster, &format!("PATCH /v1/tenants {edited}")).await.status.is_client_error());
    accepted(&cluster, &format!("PATCH /v1/tenants?replace=true {edited}")).await;
    let again = get(&cluster, "/v1/tenant-export").await.body;
    assert!(again.split_whitespace().eq(edited.split_whitespace()), "{again}");
    assert!(!get(&cluster, "/v1/tenant-export?names=c2").await.body.contains("c1"));

    let unknown = r#"POST /v1/tenant-removals?yes=true {"names": ["c1", "c9"]}"#;
    assert_eq!(run(&cluster, unknown).await.status, 404);
    let removal = r#"POST /v1/tenant-removals {"names": ["c1", "c3"]}"#;
    assert!(run(&cluster, removal).await.problem().needs_confirmation());
    assert_eq!(rows().await.len(), 3);
    accepted(&cluster, &with_query(removal, "yes=true")).await;
    assert_eq!(rows().await, ["c2"]);
}

#[tokio::test]
async fn a_tenants_admin_reaches_only_its_own_applications_and_webhooks() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PUT /v1/tenants/globex {"max_applications": 1}"#).await;
    accepted(&cluster, "PUT /v1/tenants/rival {}").await;
    let url = r#"{"url": "https://app.example.com/"}"#;
    for name in ["ivr@rival", "menu@rival", "shared"] {
        accepted(&cluster, &format!("PUT /v1/applications/{name} {url}")).await;
    }
    let boss = cluster.grant("boss", Admin, Some("globex"));
    let own = async |line: &str| send_as(&cluster, &boss, request(line)).await;
    let webhook = json!({"url": "https://crm.example.com/", "secret": SECRET});
    for (line, status) in [
        (format!("PUT /v1/applications/ivr {url}"), 200),
        (format!("PUT /v1/webhooks/crm {webhook}"), 200),
        ("GET /v1/dead-letters?webhook=crm".into(), 200),
        ("GET /v1/applications/menu".into(), 404),
        ("GET /v1/applications/shared".into(), 404),
        ("DELETE /v1/applications/shared".into(), 404),
        ("GET /v1/applications/ivr@rival".into(), 403),
        ("GET /v1/applications/ivr@unknown".into(), 403),
        ("GET /v1/applications?tenant=rival".into(), 403),
        ("DELETE /v1/applications/ivr@rival".into(), 403),
        (r#"PATCH /v1/applications/ivr {"tenant": "rival"}"#.into(), 403),
        (r#"PATCH /v1/webhooks/crm {"tenant": null}"#.into(), 403),
        (r#"PATCH /v1/webhooks/crm {"tls_ca": "/etc/passwd"}"#.into(), 403),
        (r#"PATCH /v1/webhooks/crm {"url": "https://169.254.169.254/"}"#.into(), 422),
        (r#"PATCH /v1/applications/ivr {"fallback_url": "http://10.0.0.1/"}"#.into(), 422),
    ] {
        let response = own(&line).await;
        assert_eq!(response.status, status, "{line}: {}", response.body);
    }
    let beyond = own(&format!("PUT /v1/applications/second {url}")).await.problem();
    assert!(beyond.detail.contains("max_applications"), "{beyond:?}");
    for (path, name) in [("/v1/applications", "ivr"), ("/v1/webhooks", "crm")] {
        let listed = own(&format!("GET {path}")).await.json();
        assert_eq!(listed["items"].as_array().unwrap().len(), 1, "{listed}");
        assert_eq!(listed["items"][0]["name"], name);
    }
    assert_eq!(own("GET /v1/webhooks/crm").await.json()["config"]["secret"], "<unchanged>");

    let all = ["shared", "ivr@globex", "ivr@rival", "menu@rival"];
    assert_eq!(names(&cluster, "/v1/applications").await, all);
    assert!(get(&cluster, "/v1/applications/ivr").await.problem().next_step.contains("ivr@"));
    assert_eq!(confirmed(&cluster, &boss, "DELETE /v1/applications/ivr").await.status, 200);
    accepted(&cluster, "GET /v1/applications/ivr@rival").await;

    let managed = cluster.grant("chief", Admin, Some("acme"));
    let line = format!("PUT /v1/applications/ivr {url}");
    let problem = send_as(&cluster, &managed, request(&line)).await.problem();
    assert!(problem.detail.contains("is managed in the cluster configuration"), "{problem:?}");
}

#[tokio::test]
async fn a_tenants_admin_takes_nothing_from_the_operator_or_from_other_tenants() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, "PUT /v1/tenants/globex {}").await;
    let application = "[[application]]\nname = 'desk'\ntenant = 'globex'\nurl = 'https://h.test/'";
    let document = json!({"text": format!("{}\n{application}", cluster.config().1)});
    accepted(&cluster, &format!("PUT /v1/config {document}")).await;
    let webhook = json!({"url": "https://10.0.0.1/", "secret": SECRET, "token": "ours"});
    let line = format!("PUT /v1/webhooks/crm@globex {webhook}");
    assert_eq!(run(&cluster, &line).await.status, 422, "a row cannot reach that address");
    accepted(&cluster, &line.replace("10.0.0.1", "crm.example.com")).await;
    accepted(&cluster, r#"PUT /v1/barrings/suspect@globex {"prefixes": ["+881"]}"#).await;

    let boss = cluster.grant("boss", Admin, Some("globex"));
    let own = async |line: &str| send_as(&cluster, &boss, request(line)).await;
    assert!(!own("GET /v1/audit").await.body.contains("suspect"));
    let url = "https://globex.example.com/";
    for (line, body, status) in [
        ("PUT /v1/applications/desk", json!({ "url": url }), 403),
        ("PATCH /v1/webhooks/crm", json!({ "url": url }), 403),
        (
            "PUT /v1/webhooks/crm",
            json!({"url": url, "secret": SECRET, "token": "<unchanged>"}),
            403,
        ),
        ("PATCH /v1/webhooks/crm", json!({"events": ["call.*"]}), 200),
        ("PATCH /v1/webhooks/crm", json!({"url": url, "token": "theirs"}), 200),
    ] {
        let response = own(&format!("{line} {body}")).await;
        assert_eq!(response.status, status, "{line} {body}: {}", response.body);
    }
    let long = "a".repeat(12_000);
    let token = json!({ "token": long });
    for (line, body, is_too_large) in [
        ("PUT /v1/webhooks/long", json!({"url": format!("{url}{long}"), "secret": SECRET}), false),
        ("PATCH /v1/webhooks/long", token.clone(), false),
        ("PATCH /v1/webhooks/crm", token, true),
    ] {
        let response = own(&format!("{line} {body}")).await.body;
        assert_eq!(response.contains("its own changes is 32768"), is_too_large, "{line}");
    }

    let change = r#"PATCH /v1/webhooks/crm?dry_run=true {"events": ["trunk.*"]}"#;
    let mut rejections = 0;
    for _ in 0..40 {
        rejections += usize::from(own(change).await.body.contains("30 changes at once"));
    }
    assert!(rejections > 0);
    accepted(&cluster, r#"PATCH /v1/tenants/globex {"channels": 1}"#).await;
}

#[tokio::test]
async fn the_audit_log_names_every_tenant_of_a_bulk_change() {
    let cluster = TestCluster::of(1);
    let name = |number: u8| format!("{}-{number}", "customer".repeat(7));
    let file: Vec<String> = std::iter::once("name".to_owned()).chain((1..=200).map(name)).collect();
    accepted(&cluster, &format!("PATCH /v1/tenants {}", file.join("\n"))).await;
    let removal = json!({"names": (170..=200).map(name).collect::<Vec<_>>()});
    accepted(&cluster, &format!("POST /v1/tenant-removals?yes=true {removal}")).await;
    let found = audit_entries(&cluster, &format!("kind=change&search={}", name(199))).await;
    let actions: Vec<_> = found.iter().map(|entry| [&entry["actor"], &entry["action"]]).collect();
    let expected = [["root", "PATCH /v1/tenants"], ["root", "POST /v1/tenant-removals?yes=true"]];
    assert_eq!(json!(actions), json!(expected));
}
