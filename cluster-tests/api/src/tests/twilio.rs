//! Auth tokens, the Twilio-compatible API, the customer listener and the tenants' request rate.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdline_admin::Audience;
use holdline_config::NewConfig;
use holdline_control::ConfigChange;
use holdline_model::access::AccessRole::{Admin, Operator};
use holdline_model::access::AuthToken;

use super::*;

const HANG_UP: &str = "Twiml=%3CResponse%3E%3CHangup/%3E%3C/Response%3E";

/// The credentials of a tenant.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Account {
    sid: String,
    token: String,
}

impl Account {
    /// `method` is GET to read the token, and POST to rotate it.
    pub(super) async fn of(cluster: &TestCluster, method: &str, tenant: &str) -> Self {
        let query = if method == "POST" { "?yes=true" } else { "" };
        let line = format!("{method} /v1/tenants/{tenant}/auth-token{query}");
        let view = run(cluster, &line).await.json();
        let [sid, token] =
            ["account_sid", "auth_token"].map(|field| view[field].as_str().unwrap().into());
        Self { sid, token }
    }

    /// Builds a request from `METHOD PATH [FORM]`, in which `~` stands for the account's path.
    fn request(&self, line: &str) -> Request<Body> {
        let line = line.replacen('~', &format!("/2010-04-01/Accounts/{}", self.sid), 1);
        let basic = format!("Basic {}", BASE64.encode(format!("{}:{}", self.sid, self.token)));
        let form = "application/x-www-form-urlencoded";
        with_headers(request(&line), &[("authorization", &basic), ("content-type", form)])
    }

    pub(super) async fn run(&self, cluster: &TestCluster, line: &str) -> TestResponse {
        exchange(for_customers(cluster), self.request(line)).await
    }
}

fn for_customers(cluster: &TestCluster) -> AdminOptions {
    AdminOptions { audience: Audience::Customers, ..cluster.options() }
}

/// Returns the status and the code of an error, and checks its form.
fn error(response: &TestResponse) -> (u16, u64) {
    let body = response.json();
    let status = response.status.as_u16();
    assert_eq!(response.headers["content-type"], "application/json", "{body}");
    assert!(body["status"] == status && body["message"].is_string(), "{body}");
    assert!(body["more_info"].as_str().unwrap().ends_with(&body["code"].to_string()), "{body}");
    (status, body["code"].as_u64().unwrap())
}

/// Starts a cluster in which the tenant `default` owns +4930555100.
async fn with_number() -> (TestCluster, Account) {
    let cluster = TestCluster::of(1);
    let number = r#"{"tenant": "default", "target": "trunk:carrier-a"}"#;
    assert_eq!(put(&cluster, "/v1/numbers/+4930555100", number).await.status, 200);
    let account = Account::of(&cluster, "GET", "default").await;
    (cluster, account)
}

#[tokio::test]
async fn an_auth_token_is_created_once_stored_encrypted_and_never_recorded() {
    let cluster = TestCluster::of(1);
    let racing = join_all((0..4).map(|_| Account::of(&cluster, "GET", "acme"))).await;
    let first = &racing[0];
    assert!(racing.iter().all(|account| account == first), "{racing:?}");
    assert!(first.token.len() == 32 && first.token.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let stored = cluster.raft.state().keyed::<AuthToken>(b"acme").unwrap().unwrap();
    assert!(!String::from_utf8_lossy(&stored.encrypted).contains(&first.token[..8]));

    let boss = cluster.grant("boss", Admin, Some("acme"));
    let rotate = || request("POST /v1/tenants/acme/auth-token?yes=true");
    let with_key = || with_headers(rotate(), &[("idempotency-key", "k")]);
    let rotated = send_as(&cluster, &boss, with_key()).await.json();
    let token = rotated["auth_token"].as_str().unwrap();
    assert_eq!(rotated["webhook_secret"], format!("whsec_{}", BASE64.encode(token)));
    let replayed = send_as(&cluster, &boss, with_key()).await;
    assert!(replayed.problem().kind.ends_with("not-stored"), "{}", replayed.body);
    assert_eq!(error(&first.run(&cluster, "GET ~.json").await), (401, 20_003));
    let second = Account { token: token.to_owned(), ..first.clone() };
    assert_eq!(second.run(&cluster, "GET ~.json").await.json()["friendly_name"], "acme");

    let operator = cluster.grant("ops", Operator, Some("acme"));
    assert_eq!(send_as(&cluster, &operator, rotate()).await.status, 403);
    let foreign = request("GET /v1/tenants/default/auth-token");
    assert_eq!(send_as(&cluster, &boss, foreign).await.status, 404);
    let audited = json!(audit_entries(&cluster, "").await).to_string();
    assert!(audited.contains("new auth token issued") && audited.contains(&first.sid));
    assert!(!audited.contains(token) && !audited.contains(&first.token));
}

#[tokio::test]
async fn a_new_tenant_does_not_inherit_the_token_of_a_removed_one() {
    let cluster = TestCluster::of(1);
    let old = Account::of(&cluster, "GET", "acme").await;
    for text in [CONFIG.replace("[[tenant]]\nname = \"acme\"\n", ""), CONFIG.to_owned()] {
        let change = ConfigChange::new(NewConfig::Text(cluster.fill_in(&text)));
        cluster.control.configuration.change(ConfigChange { yes: true, ..change }).await.unwrap();
        assert_eq!(error(&old.run(&cluster, "GET ~.json").await), (401, 20_003));
    }
    assert_ne!(Account::of(&cluster, "GET", "acme").await, old);
    assert_eq!(get(&cluster, "/v1/tenants/unknown/auth-token").await.status, 404);
}

#[tokio::test]
async fn each_kind_of_credential_works_only_on_its_own_paths() {
    let cluster = TestCluster::of(1);
    let acme = Account::of(&cluster, "GET", "acme").await;
    let other = Account::of(&cluster, "GET", "default").await;
    let admin = async |request| exchange(cluster.options(), request).await;
    assert_eq!(admin(acme.request("GET ~/Calls.json")).await.status, 200);
    assert_eq!(admin(acme.request("GET /v1/calls")).await.problem().status, 401);
    let bearer = admin(with_token(acme.request("GET ~/Calls.json"))).await;
    assert_eq!(error(&bearer), (401, 20_003));
    assert!(bearer.headers["www-authenticate"].to_str().unwrap().starts_with("Basic"));
    let swapped = Account { token: other.token.clone(), ..acme.clone() };
    assert_eq!(error(&swapped.run(&cluster, "GET ~.json").await), (401, 20_003));
    let foreign = format!("GET /2010-04-01/Accounts/{}/Calls.json", other.sid);
    assert_eq!(error(&acme.run(&cluster, &foreign).await), (403, 20_003));
    let page = with_headers(acme.request("GET ~.json"), &[("origin", "https://evil.example")]);
    assert_eq!(error(&admin(page).await), (403, 20_403));
    let call = format!("~/Calls/CA{}000000000000.json", cluster.call("49691", 200));
    assert_eq!(other.run(&cluster, &format!("GET {call}")).await.json()["direction"], "inbound");
    for line in [format!("GET {call}"), format!("POST {call} Status=completed")] {
        assert_eq!(error(&acme.run(&cluster, &line).await), (404, 20_404), "{line}");
    }
}

#[tokio::test]
async fn a_bad_request_gets_the_code_of_its_cause_and_places_nothing() {
    let (cluster, account) = with_number().await;
    let parties = "To=%2B49691&From=%2B4930555100";
    let create = |rest: &str| format!("POST ~/Calls.json {parties}&{rest}");
    let with_twiml = |rest: &str| create(&format!("{HANG_UP}&{rest}"));
    let between = |parties: &str| format!("POST ~/Calls.json {parties}&{HANG_UP}");
    for (line, expected, named) in [
        (between("From=1"), (400, 21_201), "To"),
        (between("To=1"), (400, 21_213), "From"),
        (between("To=unknown&From=1"), (400, 21_211), "unknown"),
        (between("To=1&From=unknown"), (400, 21_212), "unknown"),
        (between("To=%2B49691&From=%2B4930999"), (400, 21_210), ""),
        (between("To=%2B491371&From=%2B4930555100"), (400, 21_215), ""),
        (create(""), (400, 21_205), "Url"),
        (create("Url=ftp://example.com"), (400, 21_205), "Url"),
        (create("Twiml=%3CResponse%3E%3CEnqueue/%3E%3C/Response%3E"), (400, 12_100), "Enqueue"),
        (with_twiml("Record=maybe"), (400, 20_001), "Record"),
        (with_twiml("MachineDetection=Enable"), (400, 20_001), "MachineDetection"),
        (with_twiml("To=2"), (400, 20_001), "To is repeated"),
        (with_twiml("StatusCallbackEvent=held"), (400, 21_626), "held"),
        ("GET ~/Calls.json?PageSize=0".into(), (400, 20_007), "PageSize"),
        ("GET ~/Calls.json?ParentCallSid=CA1".into(), (400, 20_001), "ParentCallSid"),
        ("GET ~/Calls.json?PageToken=x".into(), (400, 20_001), "PageToken"),
        ("GET ~/Calls/CA1.json".into(), (404, 20_404), ""),
        ("GET ~/Messages.json".into(), (404, 20_404), ""),
        ("PUT ~/Calls.json".into(), (405, 20_004), "PUT"),
        ("DELETE ~/Calls/CA1.json".into(), (405, 20_004), "Status=completed"),
    ] {
        let response = account.run(&cluster, &line).await;
        assert_eq!(error(&response), expected, "{line}: {}", response.body);
        assert!(response.body.contains(named), "{line}: {}", response.body);
    }
    assert_eq!(run(&cluster, "POST /v1/tenants/default/suspend").await.status, 200);
    assert_eq!(error(&account.run(&cluster, &with_twiml("")).await), (403, 10_001));
    assert_eq!(account.run(&cluster, "GET ~.json").await.json()["status"], "suspended");
    assert_eq!(get(&cluster, "/v1/calls").await.json()["items"], json!([]));
}

#[tokio::test]
async fn a_call_is_placed_once_listed_in_pages_and_canceled() {
    let (cluster, account) = with_number().await;
    let create = async |key: &str| {
        let line = format!("POST ~/Calls.json To=%2B49691&From=%2B4930555100&{HANG_UP}");
        let request = with_headers(account.request(&line), &[("idempotency-key", key)]);
        let response = exchange(for_customers(&cluster), request).await;
        assert_eq!(response.status, 201, "{}", response.body);
        response.json()
    };
    let first = create("a").await;
    let again = create("a").await;
    let second = create("b").await;
    assert!(first["sid"] == again["sid"] && first["sid"] != second["sid"]);
    let shown =
        ["account_sid", "to", "from", "status", "direction", "duration"].map(|field| &first[field]);
    let expected = json!([account.sid, "+49691", "+4930555100", "queued", "outbound-api", null]);
    assert_eq!(json!(shown), expected);
    assert!(first["date_created"].as_str().unwrap().ends_with(" +0000"));

    let list = async |query: &str| {
        let mut next = json!(format!("~/Calls.json?To=%2B49691&{query}"));
        let mut sids = Vec::new();
        while let Some(uri) = next.as_str() {
            let page = account.run(&cluster, &format!("GET {uri}")).await.json();
            let calls = page["calls"].as_array().unwrap();
            assert!(calls.len() as u64 <= page["page_size"].as_u64().unwrap());
            sids.extend(calls.iter().map(|call| call["sid"].clone()));
            next = page["next_page_uri"].clone();
        }
        sids
    };
    let all = list("PageSize=1&StartTime%3E=2020-01-01").await;
    assert!(all.len() == 2 && all.contains(&first["sid"]) && all.contains(&second["sid"]));
    for query in ["StartTime%3C=2020-01-01T00:00:00Z", "EndTime%3E=2020-01-01", "Status=busy"] {
        assert!(list(query).await.is_empty(), "{query}");
    }

    let uri = first["uri"].as_str().unwrap();
    assert_eq!(account.run(&cluster, &format!("POST {uri} Status=canceled")).await.status, 200);
    let show = async || account.run(&cluster, &format!("GET {uri}")).await;
    let ended = eventually(show, |response| response.json()["end_time"].is_string()).await.json();
    assert_eq!([&ended["status"], &ended["duration"]], ["canceled", "0"]);
    assert_eq!(list("EndTime%3E=2020-01-01").await, [first["sid"].clone()]);
    let redirect = account.run(&cluster, &format!("POST {uri} {HANG_UP}")).await;
    assert_eq!(error(&redirect), (400, 21_220));
}

#[tokio::test]
async fn only_completed_ends_an_answered_call() {
    let (cluster, account) = with_number().await;
    let call = format!("~/Calls/CA{}000000000000.json", cluster.call("49691", 200));
    let update =
        async |status| account.run(&cluster, &format!("POST {call} Status={status}")).await;
    assert_eq!(update("canceled").await.json()["status"], "in-progress");
    eventually(
        async || update("completed").await,
        |response| response.json()["status"] == "completed",
    )
    .await;
    let audited = json!(audit_entries(&cluster, &format!("actor={}", account.sid)).await);
    assert!(audited.to_string().contains("hung up call"), "{audited}");
}

#[tokio::test]
async fn the_customer_listener_serves_only_the_call_api_and_only_to_tenants() {
    let cluster = TestCluster::of(1);
    let boss = cluster.grant("boss", Admin, Some("acme"));
    let everyone = cluster.grant("everyone", Admin, None);
    let ask = async |secret: &str, line: &str| {
        let request =
            with_headers(request(line), &[("authorization", &format!("Bearer {secret}"))]);
        exchange(for_customers(&cluster), request).await
    };
    let served = ["/v1/calls", "/v1/events", "/v1/dead-letters", "/v1/whoami", "/livez", "/readyz"];
    let own = ["/v1/alerts", "/v1/cdrs", "/v1/cdrs/export", "/v1/traces/{id}"];
    for path in document::paths() {
        let is_served = served.iter().any(|prefix| path.starts_with(prefix))
            || ["/v1/applications", "/v1/webhooks", "/v1/numbers", "/v1/prompts"]
                .iter()
                .any(|prefix| path.starts_with(prefix))
            || ["/v1/recordings", "/v1/conferences"].iter().any(|prefix| path.starts_with(prefix))
            || own.contains(&path.as_str())
            || ["/balance", "/auth-token"].iter().any(|suffix| path.ends_with(suffix));
        let response = ask("wrong", &format!("GET {}", path.replace(['{', '}'], ""))).await;
        assert_eq!(response.status != 404, is_served, "{path}");
    }
    for (secret, expected) in [(&*boss, 200), (&*everyone, 403), (TOKEN, 401)] {
        assert_eq!(ask(secret, "GET /v1/calls").await.status, expected, "{secret}");
    }
    assert_eq!(ask(&boss, "GET /v1/tenants/acme/auth-token").await.status, 200);
    assert_eq!(ask(&boss, "GET /v1/numbers").await.status, 200);
    assert_eq!(ask(&boss, "DELETE /v1/numbers/%2B4930555100").await.status, 403);
    assert_eq!(ask("", "GET /readyz").await.body, "");
}

#[tokio::test]
async fn a_tenant_has_one_request_rate_across_nodes_and_dialects() {
    let rate = "name = \"acme\"\napi_requests_per_second = 1\napi_burst = 8\n";
    let config = Some(CONFIG.replace("name = \"acme\"\n", rate));
    let cluster = Setup { nodes: 2, config, ..Setup::default() }.start();
    let acme = Account::of(&cluster, "GET", "acme").await;
    let boss = cluster.grant("boss", Admin, Some("acme"));
    let second = AdminOptions { control: cluster.node(2).control.clone(), ..cluster.options() };
    let started = tokio::time::Instant::now();
    let mut passed = 0;
    let mut rejected = [0, 0];
    while rejected.contains(&0) {
        let twilio = exchange(second.clone(), acme.request("GET ~.json")).await;
        let native = send_as(&cluster, &boss, request("GET /v1/calls")).await;
        if twilio.status != 200 {
            assert_eq!(error(&twilio), (429, 20_429));
        }
        for (response, rejected) in [twilio, native].iter().zip(&mut rejected) {
            passed += u64::from(response.status == 200);
            *rejected += u64::from(response.headers.contains_key("retry-after"));
        }
        assert!(passed <= 8 + started.elapsed().as_secs() + 1, "{passed} requests have passed");
        assert!(started.elapsed().as_secs() < 60, "{rejected:?}");
    }
    assert!(passed >= 6, "each node may hold one token, but only {passed} requests have passed");
    let other = Account::of(&cluster, "GET", "default").await;
    assert_eq!(other.run(&cluster, "GET ~.json").await.status, 200);
    let rotate = request("POST /v1/tenants/acme/auth-token?yes=true");
    let rotate = with_headers(rotate, &[("authorization", &format!("Bearer {boss}"))]);
    assert_eq!(exchange(for_customers(&cluster), rotate).await.status, 200);
    eventually(
        async || send_as(&cluster, &boss, request("GET /v1/calls")).await,
        |response| response.status == 200,
    )
    .await;
}

#[tokio::test]
async fn a_request_with_an_invalid_number_has_a_trace() {
    let (cluster, account) = with_number().await;
    let line = format!("POST ~/Calls.json From=%2B4930555100&To=49%1B30&{HANG_UP}");
    assert_eq!(error(&account.run(&cluster, &line).await), (400, 21_211));
    let traced = get(&cluster, "/v1/traces?rejected=true").await.json()["items"][0].take();
    assert!(traced["from"] == "+4930555100" && traced["tenant"] == "default", "{traced}");
    assert!(traced["rejected_by"].as_str().unwrap().starts_with("invalid To"), "{traced}");
    assert!(!traced["to"].as_str().unwrap().contains(char::is_control), "{traced}");
}

#[tokio::test]
async fn child_calls_are_shown_and_listed_only_to_the_tenant_that_dialed_them() {
    use holdline_model::program::Origin;
    use holdline_model::{CdrProgram, TransferKind};

    // A call of `default` that acme's application ran.
    let mut cdrs: Vec<_> = (0..4).map(records::cdr).collect();
    let call = cdrs[3].call;
    let dial = Some(TransferKind::Dial);
    let surplus = Some(TransferKind::Surplus);
    let kinds = [(dial, Some(1)), (dial, Some(3)), (surplus, Some(3)), (None, None)];
    for (cdr, (kind, child)) in cdrs.iter_mut().zip(kinds) {
        cdr.call = call;
        cdr.callee_call_id = call.to_string();
        cdr.tenant = kind.map_or("default", |_| "acme").into();
        cdr.details.kind = kind;
        cdr.details.program = Some(Box::new(CdrProgram {
            tenant: "acme".into(),
            origin: Origin::Inbound,
            application: None,
            child,
            from: "+4930555100".to_owned(),
            to: if kind == dial { "user:ann" } else { "+4930555200" }.to_owned(),
            metadata: Default::default(),
        }));
    }
    let cluster = Setup { cdrs, ..Setup::default() }.start();
    let acme = Account::of(&cluster, "GET", "acme").await;
    let other = Account::of(&cluster, "GET", "default").await;
    let sid = |number: u8| format!("CA{call}{number:012x}");
    let path = format!("~/Calls/{}.json", sid(3));
    let child = acme.run(&cluster, &format!("GET {path}")).await.json();
    let shown = ["sid", "parent_call_sid", "direction", "to"].map(|field| &child[field]);
    assert_eq!(json!(shown), json!([sid(3), sid(0), "outbound-dial", "client:ann"]));
    assert_eq!(acme.run(&cluster, &format!("POST {path} Status=completed")).await.json(), child);
    assert_eq!(error(&acme.run(&cluster, &format!("POST {path} {HANG_UP}")).await), (400, 21_220));
    assert_eq!(error(&other.run(&cluster, &format!("GET {path}")).await), (404, 20_404));
    assert_eq!(acme.run(&cluster, &format!("GET ~/Calls/{}.json", sid(2))).await.status, 404);

    let list = format!("GET ~/Calls.json?ParentCallSid={}&PageSize=1", sid(0));
    let first = acme.run(&cluster, &list).await.json();
    assert_eq!(first["calls"], json!([child]));
    let next = format!("GET {}", first["next_page_uri"].as_str().unwrap());
    let second = acme.run(&cluster, &next).await.json();
    assert!(second["calls"][0]["sid"] == sid(1) && second["next_page_uri"].is_null(), "{second}");
    assert_eq!(other.run(&cluster, &list).await.json()["calls"], json!([]));
}

#[tokio::test]
async fn an_account_lists_its_numbers_and_sets_their_urls() {
    const LIST: &str = "GET ~/IncomingPhoneNumbers.json";
    let (cluster, in_document) = with_number().await;
    assert_eq!(put(&cluster, "/v1/tenants/globex", "{}").await.status, 200);
    let range = r#"{"tenant": "globex", "target": "+4915112345678"}"#;
    assert_eq!(put(&cluster, "/v1/numbers/+494010..+494012", range).await.status, 200);
    let account = Account::of(&cluster, "GET", "globex").await;
    let page = account.run(&cluster, &format!("{LIST}?PageSize=2")).await.json();
    let next = format!("GET {}", page["next_page_uri"].as_str().unwrap());
    let last = account.run(&cluster, &next).await.json();
    assert_eq!(last["incoming_phone_numbers"][0]["phone_number"], "+494012");
    assert!(last["next_page_uri"].is_null());
    for (number, count) in [("%2B494011", 1), ("%2B494009", 0), ("%2B4930555100", 0)] {
        let found = account.run(&cluster, &format!("{LIST}?PhoneNumber={number}")).await.json();
        assert_eq!(found["incoming_phone_numbers"].as_array().unwrap().len(), count, "{number}");
    }

    let line = |number: &str, form: &str| {
        format!("POST ~/IncomingPhoneNumbers/PN{number:0>32}.json {form}")
    };
    let update = async |number: &str, form: &str| account.run(&cluster, &line(number, form)).await;
    let applications = async || {
        let page = get(&cluster, "/v1/applications?tenant=globex").await.json();
        page["items"].as_array().unwrap().len()
    };
    let url = "VoiceUrl=https://app.example/voice";
    for number in ["494010", "494011"] {
        let updated = update(number, url).await;
        assert_eq!(updated.json()["voice_url"], "https://app.example/voice", "{}", updated.body);
    }
    assert_eq!(applications().await, 1);
    let more = "VoiceMethod=GET&StatusCallback=https://app.example/status";
    let updated = update("494010", more).await.json();
    let fields = ["voice_url", "voice_method", "status_callback"].map(|field| &updated[field]);
    assert_eq!(fields, ["https://app.example/voice", "GET", "https://app.example/status"]);
    assert_eq!(applications().await, 2);
    assert!(update("494010", "VoiceMethod=POST&StatusCallback=").await.status.is_success());
    assert_eq!(applications().await, 1);

    let ivr = r#"{"url": "https://ivr.example/"}"#;
    assert_eq!(put(&cluster, "/v1/applications/ivr@globex", ivr).await.status, 200);
    let named = update("494012", "VoiceApplicationSid=ivr").await.json();
    assert_eq!(named["voice_application_sid"], "ivr");
    for form in [
        "VoiceUrl=https://169.254.169.254/",
        "VoiceUrl=https://app.example/&StatusCallback=http://app.example/",
        "VoiceMethod=GET",
        "VoiceApplicationSid=unknown",
        "SmsUrl=https://app.example/",
    ] {
        assert!(update("494012", form).await.status.is_client_error(), "{form}");
    }
    assert_eq!(error(&update("4930555100", url).await), (404, 20_404));
    assert_eq!(error(&in_document.run(&cluster, &line("4930555100", url)).await), (403, 20_403));
}

/// Covers the paths, queries and bodies of both APIs. Schemathesis, in `make chaos`, covers every
/// endpoint of ours.
#[test]
fn fuzzed_requests_cause_no_panic_and_no_internal_error() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (cluster, account) = runtime.block_on(with_number());
    let samples = [
        "GET /v1/cdrs?limit=10&cursor=1.0&tenant=default",
        "GET /v1/calls?limit=10&state=any",
        "GET /v1/audit?limit=10",
        r#"PUT /v1/numbers/+4930555101 {"tenant": "default", "target": "trunk:carrier-a"}"#,
        r#"POST /v1/calls {"tenant": "default", "from": "+4930555999", "to": "+4930555102", "connect_to": "+4930555103", "timeout_s": 5}"#,
        r#"POST /v1/tenants/default/top-ups {"amount": "10.50", "key": "a"}"#,
        "GET ~/Calls.json?PageSize=20&StartTime%3E=2027-01-01&Status=completed",
        "POST ~/Calls.json To=%2B4930555102&From=%2B4930555999&Timeout=5&Url=https://app.example/a",
    ];
    holdline_fuzz::text(&samples, 200, |line| {
        let mut words = line.splitn(3, ' ');
        let is_known = |method: &str| ["GET", "PUT", "POST"].contains(&method);
        let is_path = |path: &str| {
            path.replacen('~', "/", 1).parse::<axum::http::Uri>().is_ok()
                && path.starts_with(['/', '~'])
        };
        if !words.next().is_some_and(is_known) || !words.next().is_some_and(is_path) {
            return false;
        }
        let response = match line.contains(" ~") {
            true => runtime.block_on(account.run(&cluster, line)),
            false => runtime.block_on(exchange(cluster.options(), with_token(request(line)))),
        };
        assert_ne!(response.status, 500, "{}", response.body);
        true
    });
}
