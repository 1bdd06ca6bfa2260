//! A tenant as one object, and who may suspend, resume and change it.

use holdline_model::access::AccessRole::{Admin, Operator};

use super::*;

async fn accepted(cluster: &TestCluster, line: &str) -> Value {
    let response = run(cluster, line).await;
    assert_eq!(response.status, 200, "{line}: {}", response.body);
    response.json()
}

#[tokio::test]
async fn one_request_creates_or_edits_a_tenant_with_its_limits() {
    let cluster = TestCluster::of(1);
    assert_eq!(run(&cluster, "GET /v1/tenants/globex").await.status, 404);
    assert_eq!(run(&cluster, "POST /v1/tenants/globex/suspend").await.status, 404);
    accepted(&cluster, r#"PUT /v1/tenants/globex {"cps": 10}"#).await;
    accepted(&cluster, r#"PATCH /v1/tenants/globex {"channels": 30}"#).await;
    let trunk = r#"{"tenant": "globex", "address": "192.0.2.88", "channels": 4}"#;
    accepted(&cluster, &format!("PUT /v1/trunks/globex-pbx {trunk}")).await;
    accepted(&cluster, r#"PUT /v1/fraud/rules/sat {"prefixes": ["+881"], "max_spend": 5}"#).await;
    let shown = accepted(&cluster, "GET /v1/tenants/globex").await;
    let fields =
        ["state", "cps", "channels", "trunks", "other_limits"].map(|field| shown[field].clone());
    let trunks = json!([{"name": "globex-pbx", "cps": null, "channels": 4, "calls": 0}]);
    assert_eq!(json!(fields), json!(["active", 10, 30, trunks, ["fraud rule sat"]]));
    assert_eq!(accepted(&cluster, "GET /v1/tenants/acme").await["user_count"], 1);
    let slip = run(&cluster, r#"PATCH /v1/tenants/globix {"cps": 1}"#).await;
    assert!(slip.status == 404 && slip.body.contains("did you mean"), "{}", slip.body);
}

#[tokio::test]
async fn moving_a_trunk_to_a_tenant_without_prices_needs_confirmation() {
    let config = Some(format!("{CONFIG}[[tenant]]\nname = 'globex'\n"));
    let cluster = Setup { config, ..Setup::default() }.start();
    accepted(&cluster, "PUT /v1/decks/retail prefix,rate (EUR)\n49,0.01\n").await;
    accepted(&cluster, r#"PATCH /v1/tenants/globex {"sell_deck": "retail"}"#).await;
    accepted(&cluster, r#"PUT /v1/trunks/pbx {"tenant": "globex", "address": "192.0.2.88"}"#).await;
    let moved = run(&cluster, r#"PATCH /v1/trunks/pbx {"tenant": "acme"}"#).await;
    assert!(moved.status.is_client_error(), "{}", moved.body);
    assert!(moved.body.contains("no longer priced"), "{}", moved.body);
}

#[tokio::test]
async fn a_fraud_rule_that_could_never_act_is_rejected() {
    let cluster = TestCluster::of(1);
    for (keys, problem) in [
        (r#"{"prefixes": ["+881"]}"#, "has no threshold"),
        (r#"{"prefixes": ["+881*"], "max_spend": 5}"#, "is not a prefix"),
        (r#"{"tenants": ["acne"], "max_spend": 5}"#, "does not exist"),
        (r#"{"hang_up": true, "max_spend": 5}"#, "ends no calls"),
    ] {
        let response = run(&cluster, &format!("PUT /v1/fraud/rules/sat {keys}")).await;
        assert!(response.status.is_client_error(), "{keys}");
        assert!(response.body.contains(problem), "{}", response.body);
    }
}

#[tokio::test]
async fn a_tenant_can_neither_resume_itself_nor_change_its_limits_or_prices() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PATCH /v1/tenants/acme {"channels": 1}"#).await;
    let operator = cluster.grant("noc", Operator, None);
    let suspend = request(r#"POST /v1/tenants/acme/suspend {"reason": "unpaid"}"#);
    assert_eq!(send_as(&cluster, &operator, suspend).await.json()["by"], "noc");
    accepted(&cluster, "POST /v1/users/alice@example.com/suspend").await;
    let own = cluster.grant("boss", Admin, Some("acme"));
    for line in [
        "POST /v1/tenants/acme/resume",
        "POST /v1/users/alice@example.com/resume",
        r#"PATCH /v1/tenants/acme {"channels": 99}"#,
        r#"PATCH /v1/tenants/acme {"sell_deck": null}"#,
        r#"PATCH /v1/trunks/a {"cps": 99}"#,
        "DELETE /v1/tenants/acme",
        "DELETE /v1/fraud/rules/sat",
        "POST /v1/limits/reset",
        r#"PUT /v1/config {"rollback_to": 1}"#,
    ] {
        assert_eq!(send_as(&cluster, &own, request(line)).await.status, 403, "{line}");
    }
    let seen = send_as(&cluster, &own, request("GET /v1/tenants/acme")).await;
    assert_eq!(
        json!([seen.json()["state"], seen.json()["suspended_users"]]),
        json!(["suspended", 1])
    );
    assert!(!seen.body.contains("unpaid") && !seen.body.contains("noc"), "{}", seen.body);
    assert_eq!(send_as(&cluster, &own, request("GET /v1/tenants/default")).await.status, 404);
    assert_eq!(run(&cluster, "POST /v1/tenants/acme/resume").await.status, 204);
    let left = accepted(&cluster, "GET /v1/fraud").await;
    assert_eq!(left["suspensions"].as_array().unwrap().len(), 1);
    assert_eq!(left["suspensions"][0]["user"], "alice@example.com");
}

#[tokio::test]
async fn nothing_is_stored_for_a_tenant_that_was_not_created() {
    let cluster = TestCluster::of(1);
    for line in [
        r#"PUT /v1/users/bob@example.com {"password": "correct horse", "tenant": "globex"}"#,
        r#"POST /v1/tokens {"name": "x", "role": "viewer", "tenant": "globex"}"#,
        r#"PUT /v1/numbers/+4930555100 {"tenant": "globex", "target": "number:+4915112345678"}"#,
        r#"POST /v1/tenants/globex/top-ups {"amount": "5", "key": "k"}"#,
        "POST /v1/tenants/globex/suspend",
        "GET /v1/tenants/globex/auth-token",
    ] {
        let response = run(&cluster, line).await;
        assert!(response.status.is_client_error(), "{line}: {}", response.body);
        assert!(response.body.contains("globex"), "{line}: {}", response.body);
    }
}

#[tokio::test]
async fn nothing_of_a_removed_tenant_works_and_its_name_is_not_reused_silently() {
    let without = |cluster: &TestCluster| {
        let text = cluster.config().1.replace("[[tenant]]\nname = \"acme\"\n", "");
        format!("PUT /v1/config?yes=true&version=1 {}", json!({ "text": text }))
    };
    for is_by_document in [false, true] {
        let cluster = TestCluster::of(1);
        let secret = cluster.grant("boss", Admin, Some("acme"));
        let number = r#"{"tenant": "acme", "target": "number:+4915112345678"}"#;
        accepted(&cluster, &format!("PUT /v1/numbers/+4930555100 {number}")).await;
        let top_up = async |amount: &str| {
            let body = json!({"amount": amount, "key": amount});
            run(&cluster, &format!("POST /v1/tenants/acme/top-ups {body}")).await.status
        };
        assert_eq!(top_up("5").await, 201);
        let removal = match is_by_document {
            true => without(&cluster),
            false => "DELETE /v1/tenants/acme?yes=true&version=1".to_owned(),
        };
        accepted(&cluster, &removal).await;

        let whoami = async || send_as(&cluster, &secret, request("GET /v1/whoami")).await.status;
        assert_eq!(whoami().await, 401);
        assert_eq!(run(&cluster, "GET /v1/tenants/acme").await.status, 404);
        let tested = |body: Value| format!("POST /v1/route-tests {body}");
        let call = accepted(&cluster, &tested(json!({"to": "+4940", "tenant": "acme"}))).await;
        assert_eq!(call["steps"], json!(["rejected with 403: tenant acme does not exist"]));
        for to in ["+4930555100", "sip:alice@example.com"] {
            let call = accepted(&cluster, &tested(json!({ "to": to }))).await;
            assert_eq!(call["status"], 404, "{call}");
        }
        assert!(top_up("6").await.is_client_error());

        let rollback = r#"PUT /v1/config {"rollback_to": 1}"#;
        for line in ["PUT /v1/tenants/acme {}", rollback] {
            let problem = run(&cluster, line).await.problem();
            let left = "has left: 1 user, 1 number, a balance of 5";
            assert!(problem.needs_confirmation() && problem.detail.contains(left), "{problem:?}");
        }
        assert_eq!(top_up("-5").await, 201, "the account can be settled");
        accepted(&cluster, &super::plan::with_query(rollback, "yes=true&version=2")).await;
        assert_eq!(accepted(&cluster, "GET /v1/tenants/acme").await["user_count"], 1);
        assert_eq!(whoami().await, 401);
    }
}

#[tokio::test]
async fn removing_a_row_counts_the_users_of_its_domain() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, "PUT /v1/tenants/globex {}").await;
    accepted(&cluster, r#"PUT /v1/domains/globex.example {"tenant": "globex"}"#).await;
    let removal = async || run(&cluster, "DELETE /v1/tenants/globex").await.problem();
    let problem = removal().await;
    assert!(problem.needs_confirmation() && !problem.detail.contains("register"), "{problem:?}");
    let added =
        run(&cluster, r#"PUT /v1/users/bob@globex.example {"password": "correct horse"}"#).await;
    assert!(added.status.is_success(), "{}", added.body);
    let problem = removal().await;
    assert!(problem.detail.contains("its 1 user can no longer register"), "{problem:?}");
    let shown = accepted(&cluster, "GET /v1/tenants/globex").await;
    assert_eq!(shown["users"], json!(["bob@globex.example"]));
}

#[tokio::test]
async fn reusing_the_name_of_a_suspended_tenant_needs_confirmation() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, "PUT /v1/tenants/globex {}").await;
    accepted(&cluster, "POST /v1/tenants/globex/suspend").await;
    assert_eq!(rows::confirmed(&cluster, TOKEN, "DELETE /v1/tenants/globex").await.status, 200);
    let problem = run(&cluster, "PUT /v1/tenants/globex {}").await.problem();
    assert!(problem.detail.contains("has left: a suspension"), "{problem:?}");
}

#[tokio::test]
async fn reusing_the_name_of_a_tenant_with_queued_events_needs_confirmation() {
    use holdline_model::State as _;
    use holdline_model::delivery::{Extent, Queue, QueueId};

    let cluster = TestCluster::of(1);
    accepted(&cluster, "PUT /v1/tenants/initech {}").await;
    accepted(&cluster, "POST /v1/tenants/initech/suspend").await;
    assert_eq!(rows::confirmed(&cluster, TOKEN, "DELETE /v1/tenants/initech").await.status, 200);
    for (tenant, id) in [
        ("globex", QueueId::Callbacks("globex".into())),
        ("initech", QueueId::Webhook("crm@initech".into())),
    ] {
        let dead = Extent { first: 0, next: 2, len: 2, oldest: None };
        let queue = Queue { dead, ..Queue::new(id.clone(), 0) };
        cluster.tamper(|batch| batch.put_keyed(&id.key(), &queue).unwrap());
        let problem = run(&cluster, &format!("PUT /v1/tenants/{tenant} {{}}")).await.problem();
        assert!(problem.detail.contains("2 undelivered events"), "{problem:?}");
    }
}

#[tokio::test]
async fn the_number_of_another_tenant_as_the_default_caller_id_is_refused() {
    let cluster = TestCluster::of(1);
    let number = r#"{"tenant": "acme", "target": "number:+4915112345678"}"#;
    accepted(&cluster, &format!("PUT /v1/numbers/+4930555100 {number}")).await;
    for (tenant, exit, is_foreign) in [
        ("acme", "+", false),
        ("default", "+", true),
        ("default", "00", true),
        ("default", "", true),
    ] {
        let text = format!(
            "{}\n[[trunk]]\nname = 'pbx'\naddress = '127.0.9.9'\nrole = 'customer'\n\
             tenant = '{tenant}'\ninbound.default_caller_id = '{exit}4930555100'\n",
            cluster.config().1
        );
        let line = format!("PUT /v1/config?dry_run=true&version=1 {}", json!({ "text": text }));
        let TestResponse { status, body, .. } = run(&cluster, &line).await;
        assert_eq!([status != 200, body.contains("belongs to tenant")], [is_foreign; 2], "{body}");
    }
}

#[tokio::test]
async fn a_tenant_whose_creation_is_not_confirmed_loses_its_tokens() {
    let cluster = TestCluster::of(1);
    let text = cluster.config().1 + "\n[[tenant]]\nname = 'globex'\n";
    let body = json!({"text": text, "confirm_within_s": 60});
    accepted(&cluster, &format!("PUT /v1/config {body}")).await;
    let secret = cluster.grant("boss", Admin, Some("globex"));
    super::plan::advance(&cluster, 61_000);
    assert_eq!(send_as(&cluster, &secret, request("GET /v1/whoami")).await.status, 401);
}

#[tokio::test]
async fn a_spend_limit_without_a_sell_deck_does_not_make_calls_free() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PATCH /v1/tenants/acme?yes=true&version=1 {"prepaid": true}"#).await;
    let call = r#"POST /v1/route-tests {"to": "+4940", "tenant": "acme"}"#;
    let tested = accepted(&cluster, call).await.to_string();
    assert!(tested.contains("the sell deck has no rates") && tested.contains("403"), "{tested}");
}

#[tokio::test]
async fn a_change_of_role_needs_confirmation_and_no_tenant_sees_a_carrier() {
    let cluster = TestCluster::of(1);
    let changed = run(&cluster, r#"PATCH /v1/trunks/a {"role": "customer"}"#).await;
    assert!(changed.problem().needs_confirmation(), "{}", changed.body);
    assert!(changed.body.contains("it can call through the carriers"), "{}", changed.body);
    let secret = cluster.grant("own", Operator, Some("default"));
    let listed = send_as(&cluster, &secret, request("GET /v1/trunks")).await.json();
    assert_eq!(listed["items"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["items"][0]["role"], "customer");
    assert_eq!(send_as(&cluster, &secret, request("GET /v1/trunks/a")).await.status, 404);
}

#[tokio::test]
async fn the_limits_name_the_tenant_that_has_reached_one() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PATCH /v1/tenants/default {"channels": 1}"#).await;
    let lines = r#"{"calls": 9, "match": {"tenant": ["default"]}}"#;
    accepted(&cluster, &format!("PUT /v1/limits/concurrent/lines {lines}")).await;
    cluster.call("49691", 200);
    let limits = accepted(&cluster, "GET /v1/limits").await;
    let full = json!([{"kind": "tenant", "name": "default", "tenant": "default", "calls": 1, "channels": 1}]);
    assert_eq!(limits["full"], full);
    assert_eq!(limits["concurrent"][0]["applies_to"], json!(["tenant default"]));
}
