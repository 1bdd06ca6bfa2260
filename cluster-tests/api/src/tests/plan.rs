//! The checks of a plan: confirmation, names, rights and unconfirmed versions.

use holdline_config::NewConfig;
use holdline_control::ConfigChange;
use holdline_model::access::AccessRole::{Operator, Viewer};
use holdline_model::limits::LIMIT_TICK_MS;

use super::*;

async fn accepted(cluster: &TestCluster, line: &str) -> Value {
    let response = run(cluster, line).await;
    assert_eq!(response.status, 200, "{line}: {}", response.body);
    response.json()
}

fn text(cluster: &TestCluster) -> String {
    cluster.config().1
}

fn document(text: &str) -> String {
    format!("PUT /v1/config {}", json!({ "text": text }))
}

/// Adds parameters to the path of `METHOD PATH [BODY]`.
pub(super) fn with_query(line: &str, query: &str) -> String {
    let mut words: Vec<String> = line.splitn(3, ' ').map(str::to_owned).collect();
    let separator = if words[1].contains('?') { '&' } else { '?' };
    words[1] += &format!("{separator}{query}");
    words.join(" ")
}

/// Advances the cluster clock, and waits for the leader to revert an overdue version.
pub(super) fn advance(cluster: &TestCluster, ms: u64) {
    cluster.advance_clock(ms);
    wait_until("no version is overdue", || {
        deadline(cluster).is_none_or(|deadline| cluster.control.replica.clock.now() < deadline)
    });
}

/// Returns the time by which the active version must be confirmed.
fn deadline(cluster: &TestCluster) -> Option<holdline_model::Millis> {
    cluster.raft.state().config().unwrap().confirm_by
}

fn deck(prefixes: u32) -> String {
    let rows: String = (0..prefixes).map(|row| format!("49{row:02},0.01\n")).collect();
    format!("PUT /v1/decks/carrier-a prefix,rate (EUR)\n{rows}")
}

/// Returns the prefixes of `deck(100)`, of which all but two have expired.
fn expired_deck() -> String {
    let row = |row| format!("49{row:02},0.01,{}-01-01\n", if row < 2 { 2120 } else { 2020 });
    let rows: String = (0..100_u32).map(row).collect();
    format!("PUT /v1/decks/carrier-a prefix,rate (EUR),expires\n{rows}")
}

/// Returns a cluster at version 4, with limits, emergency numbers, a long retention and a deck.
async fn configured() -> TestCluster {
    let cluster = TestCluster::of(1);
    let limits = r#"{"emergency": ["110", "112"], "concurrent": [{"name": "all", "calls": 9}]}"#;
    accepted(&cluster, &format!("PUT /v1/limits {limits}")).await;
    accepted(&cluster, r#"PUT /v1/cdrs/retention {"cdrs": "400d"}"#).await;
    accepted(&cluster, &deck(100)).await;
    cluster
}

#[tokio::test]
async fn a_destructive_effect_needs_confirmation_whichever_request_causes_it() {
    let original = text(&TestCluster::of(1));
    let shorter = "shortens the CDR retention from 400d to 30d: about 3 CDRs";
    for (line, effect) in [
        (document("[[tenant]]\nname = 'new'"), "removes 2 of 2 trunks: \"a\", \"carrier-a\""),
        (document(&original), "removes 1 of 1 concurrent call limit"),
        (document(&original), "removes 2 of 2 emergency numbers"),
        (document(&original), "resets [retention] to its defaults"),
        (document(&format!("{original}[retention]\ncdrs = '30d'")), shorter),
        (r#"PUT /v1/cdrs/retention {"cdrs": "30d"}"#.into(), shorter),
        // The CDRs are 40 days old, and reach this age during the grace period.
        (r#"PUT /v1/cdrs/retention {"cdrs": "40d12h"}"#.into(), "to 40d12h: about 3 CDRs"),
        (r#"PUT /v1/cdrs/retention {"cdrs": "90min"}"#.into(), "to 1h30min: about 3 CDRs"),
        (r#"PUT /v1/cdrs/retention?confirm_within_s=60 {"cdrs": "30d"}"#.into(), shorter),
        ("PUT /v1/cdrs/retention {}".into(), "from 400d to 90d"),
        (r#"PUT /v1/config {"rollback_to": 2}"#.into(), "from 400d to 90d"),
        (r#"PUT /v1/config {"rollback_to": 3}"#.into(), "removes 100 of 100 prefixes"),
        (deck(2), "removes 98 of 100 prefixes from deck \"carrier-a\""),
        (expired_deck(), "removes 98 of 100 prefixes from deck \"carrier-a\""),
        (deck(2).replace("carrier-a", "a"), "restricts trunk \"a\", which a route uses, to the 2"),
        ("DELETE /v1/decks/carrier-a".into(), "removes 100 of 100 prefixes"),
        (r#"PUT /v1/limits {"class": []}"#.into(), "1 of 1 concurrent call limit: \"all\""),
        (r#"PUT /v1/limits {"emergency": ["110", "112", "+*"]}"#.into(), "that start with + from"),
        ("DELETE /v1/routes/any".into(), "removes 1 of 1 route"),
        ("DELETE /v1/domains/example.com".into(), "its 1 user can no longer register"),
        ("DELETE /v1/tenants/acme".into(), "revokes 1 token of tenant \"acme\""),
    ] {
        let cluster = configured().await;
        cluster.grant("look", Viewer, Some("acme"));
        // A confirmation that names no version could apply to effects that its sender never saw.
        for line in [line.clone(), with_query(&line, "yes=true"), with_query(&line, "version=4")] {
            let problem = run(&cluster, &line).await.problem();
            assert!(problem.needs_confirmation() && problem.detail.contains(effect), "{problem:?}");
            assert_eq!(problem.version, Some(4));
        }
        assert_eq!(run(&cluster, &with_query(&line, "yes=true&version=3")).await.status, 409);
        let planned = accepted(&cluster, &with_query(&line, "dry_run=true")).await;
        assert_eq!(cluster.config().0, 4, "{line}");
        let applied = accepted(&cluster, &with_query(&line, "yes=true&version=4")).await;
        assert_eq!((&applied["version"], &applied["effects"]), (&json!(5), &planned["effects"]));
    }
}

#[tokio::test]
async fn a_setting_that_lifts_a_limit_or_drops_records_needs_confirmation() {
    let cluster = TestCluster::of(1);
    let original = text(&cluster);
    let tenant = "[[tenant]]\nname = 'globex'";
    let trunk = "[[trunk]]\nname = 'pbx'\naddress = '127.0.9.9'";
    let sink = "[[sink]]\nname = 'bill'\ntype = 'https'\nurl = 'https://127.0.0.1:1/'";
    let skips = "makes sink \"bill\" skip";
    for (table, safe, harmful, effect) in [
        (tenant, "prepaid = true", "prepaid = false", "the credit limit of tenant \"globex\""),
        (tenant, "daily_limit = 10", "", "the daily spend limit of tenant"),
        (tenant, "cps = 5", "", "the CPS limit of tenant"),
        (trunk, "channels = 5", "", "the concurrent call limit of trunk \"pbx\""),
        (sink, "", "callees = ['999']", skips),
        (sink, "trunks = ['a', 'carrier-a']", "trunks = ['a']", skips),
        (sink, "", "exclude_tenants = ['acme']", skips),
        (sink, "", "answered_only = true", skips),
        ("[trace]", "retention = '7d'", "retention = '1min'", "trace retention from 7d to 1min"),
    ] {
        let [safe, harmful] =
            [safe, harmful].map(|keys| document(&format!("{original}\n{table}\n{keys}")));
        let confirmation = format!("yes=true&version={}", cluster.config().0);
        accepted(&cluster, &with_query(&harmful, &confirmation)).await;
        // A spend limit without a sell deck looks like a slip.
        let confirmation =
            format!("yes={}&version={}", effect.contains("of tenant"), cluster.config().0);
        accepted(&cluster, &with_query(&safe, &confirmation)).await;
        let problem = run(&cluster, &harmful).await.problem();
        assert!(problem.needs_confirmation() && problem.detail.contains(effect), "{problem:?}");
    }
}

#[tokio::test]
async fn rates_that_expire_within_a_day_count_as_removed() {
    let cluster = configured().await;
    let expiring_in = |hours: u64| {
        let at = cluster.control.replica.clock.utc().plus_ms(hours * 3_600_000);
        let second = holdline_api::time::format(at)[..19].replace('T', " ");
        expired_deck().replace("2020-01-01", &second)
    };
    let problem = run(&cluster, &expiring_in(1)).await.problem();
    assert!(problem.detail.contains("removes 98 of 100 prefixes"), "{problem:?}");
    accepted(&cluster, &expiring_in(25)).await;
}

#[tokio::test]
async fn an_ordinary_change_needs_no_confirmation() {
    let cluster = configured().await;
    for line in [
        &deck(97),
        r#"PATCH /v1/trunks/a {"probe": true}"#,
        r#"PUT /v1/config {"rollback_to": 5}"#,
        r#"PUT /v1/routes/+33 {"trunks": ["a"], "tenants": ["acme"], "pops": ["fra"]}"#,
        r#"PATCH /v1/limits/concurrent/all {"calls": 5}"#,
        r#"PUT /v1/cdrs/retention {"cdrs": "forever"}"#,
    ] {
        assert_eq!(accepted(&cluster, line).await["effects"], json!([]), "{line}");
    }
    accepted(&cluster, "PUT /v1/audit/retention?retention_s=3153600000").await;
    accepted(&cluster, "POST /v1/cdrs/purge?before=2020-01-01").await;
}

#[tokio::test]
async fn switching_a_trunk_to_a_smaller_deck_needs_confirmation() {
    let cluster = configured().await;
    accepted(&cluster, &deck(2).replace("carrier-a", "small")).await;
    let decks = "[[deck]]\nname = 'carrier-a'\ntrunks = []\n\
        [[deck]]\nname = 'small'\ntrunks = ['carrier-a']";
    let mut switched: toml::Table = text(&cluster).parse().unwrap();
    switched.extend(decks.parse::<toml::Table>().unwrap());
    let problem = run(&cluster, &document(&switched.to_string())).await.problem();
    let effect = "switches trunk \"carrier-a\" to deck \"small\", which lacks 98 of 100 prefixes";
    assert!(problem.needs_confirmation() && problem.detail.contains(effect), "{problem:?}");
}

#[tokio::test]
async fn a_change_to_one_key_that_removes_something_else_needs_confirmation() {
    let cluster = TestCluster::of(1);
    accepted(&cluster, r#"PUT /v1/routes/110 {"trunks": ["a"], "emergency": true}"#).await;
    accepted(&cluster, "PUT /v1/tenants/globex {}").await;
    for (line, effect) in [
        (r#"PATCH /v1/routes/110 {"emergency": false}"#, "1 of 1 emergency number: \"110\""),
        (r#"PATCH /v1/domains/example.com {"tenant": "globex"}"#, "the 1 user in other"),
    ] {
        let response = run(&cluster, line).await;
        assert_eq!(response.status, 409, "{line}: {}", response.body);
        assert!(response.problem().detail.contains(effect), "{}", response.body);
    }
}

#[tokio::test]
async fn a_misspelled_tenant_of_a_user_or_token_is_rejected() {
    let cluster = TestCluster::of(1);
    let lines = |tenant: &str| {
        let user = json!({"password": "correct horse", "tenant": tenant});
        let token = json!({"name": tenant, "role": "viewer", "tenant": tenant});
        [format!("PUT /v1/users/{tenant}@example.com {user}"), format!("POST /v1/tokens {token}")]
    };
    for (tenant, meant) in [("defualt", "default"), ("acne", "acme")] {
        for line in lines(tenant) {
            let problem = run(&cluster, &line).await.problem();
            let hint = format!("did you mean \"{meant}\"?");
            assert!(problem.next_step.contains(&hint), "{problem:?}");
        }
    }
    accepted(&cluster, "PUT /v1/tenants/acne {}").await;
    for line in ["acne", "default"].into_iter().flat_map(lines) {
        assert!(run(&cluster, &line).await.status.is_success(), "{line}");
    }
}

#[tokio::test]
async fn deleting_records_needs_confirmation() {
    let mut setup = Setup::default();
    setup.retention.is_paused = true;
    let cluster = setup.start();
    for (line, effect) in [
        ("POST /v1/cdrs/retention/resume", "older than 90d"),
        ("POST /v1/cdrs/purge?before=2126-01-01&force=true", "deletes 3 CDRs"),
        ("DELETE /v1/cdrs/consumers/billing", "CDRs after 1.0"),
        ("PUT /v1/audit/retention?retention_s=86400", "to 1d and"),
        ("PUT /v1/audit/retention?max_mib=1", "and 1 MiB"),
    ] {
        let before = cluster.raft.state().cdr_retention();
        let problem = run(&cluster, line).await.problem();
        assert!(problem.needs_confirmation() && problem.detail.contains(effect), "{problem:?}");
        assert_eq!(cluster.raft.state().cdr_retention(), before);
        assert!(run(&cluster, &with_query(line, "yes=true")).await.status.is_success(), "{line}");
    }
}

#[tokio::test]
async fn resuming_purges_names_the_active_and_the_pending_retention() {
    let mut setup = Setup::default();
    setup.retention.is_paused = true;
    let cluster = setup.start();
    accepted(&cluster, r#"PUT /v1/cdrs/retention?yes=true&version=1 {"cdrs": "30d"}"#).await;
    let detail = run(&cluster, "POST /v1/cdrs/retention/resume").await.problem().detail;
    assert!(detail.contains("older than 90d now, and CDRs older than 30d from "), "{detail}");
}

#[tokio::test]
async fn a_plan_does_not_count_test_calls() {
    let cdr = |n, tenant: &str| holdline_model::Cdr {
        tenant: tenant.into(),
        ..records::cdr_at(n, records::ago(2 * MINUTE_MS))
    };
    let cdrs = vec![cdr(0, "default"), cdr(3, "selftest")];
    let cluster = Setup { cdrs, ..Setup::default() }.start();
    let line = r#"PUT /v1/barrings/germany?dry_run=true {"prefixes": ["49"]}"#;
    assert_eq!(accepted(&cluster, line).await["rerouted"]["calls"], 1);
}

#[tokio::test]
async fn a_name_that_does_not_exist_is_rejected_with_a_suggestion() {
    let cluster = TestCluster::of(1);
    let limit =
        |matches| format!(r#"PUT /v1/limits/concurrent/x {{"calls": 1, "match": {matches}}}"#);
    let traced = text(&cluster) + "[trace]\ntrunks = ['carier-a']";
    let excluding = |tenant: &str| {
        let sink = "[[sink]]\nname = 's'\ntype = 'https'\nurl = 'https://127.0.0.1:9/'\n";
        format!("{}{sink}exclude_tenants = ['{tenant}']", text(&cluster))
    };
    for (line, expected) in [
        (limit(r#"{"trunk": ["carier-a"]}"#), "did you mean \"carrier-a\"?"),
        (limit(r#"{"trunk_out": ["carier-a"]}"#), "did you mean \"carrier-a\"?"),
        (limit(r#"{"tenant": ["acne"]}"#), "did you mean \"acme\"?"),
        (limit(r#"{"pop": ["far"]}"#), "did you mean \"fra\"?"),
        (limit(r#"{"operation": ["register"]}"#), "applies only to calls"),
        (r#"PATCH /v1/trunks/carrier-a {"tenant": "acne"}"#.into(), "did you mean \"acme\"?"),
        (r#"PATCH /v1/domains/example.com {"tenant": "globex"}"#.into(), "tenant add globex"),
        (
            r#"PUT /v1/applications/x {"url": "https://192.0.2.7/", "tenant": "globex"}"#.into(),
            "tenant add globex",
        ),
        (r#"PATCH /v1/barrings/premium {"tenants": ["acne"]}"#.into(), "did you mean \"acme\"?"),
        (r#"PATCH /v1/routes/any {"pops": ["paris"]}"#.into(), "PoP \"paris\""),
        (document(&excluding("acne")), "did you mean \"acme\"?"),
        (document(&traced), "did you mean \"carrier-a\"?"),
        (document("# nothing\n"), "the document is empty"),
    ] {
        let problem = run(&cluster, &with_query(&line, "yes=true&version=1")).await.problem();
        assert!(problem.status == 422 && problem.detail.contains(expected), "{problem:?}");
    }
    accepted(&cluster, &with_query(&document(&excluding("selftest")), "dry_run=true&version=1"))
        .await;
    let only = excluding("selftest").replace("exclude_tenants", "tenants");
    accepted(&cluster, &with_query(&document(&only), "dry_run=true&version=1")).await;
    accepted(&cluster, &limit(r#"{"trunk": ["carrier-a"]}"#)).await;
    // A document cannot remove a trunk that a limit still refers to.
    let renamed = document(&text(&cluster).replace("name = \"carrier-a\"", "name = \"b\""));
    assert_eq!(run(&cluster, &with_query(&renamed, "yes=true&version=2")).await.status, 422);
    // The filter of a sink may keep a removed tenant, which then blocks no other change.
    accepted(&cluster, &document(&excluding("acme").replace("exclude_tenants", "tenants"))).await;
    let removed = accepted(&cluster, "DELETE /v1/tenants/acme?yes=true&version=3").await;
    assert!(removed["effects"].to_string().contains("refers to tenant"), "{removed}");
    // Only a whole document repeats the warnings of the active version.
    let changed = accepted(&cluster, r#"PATCH /v1/trunks/a {"probe": true}"#).await;
    assert_eq!(changed["warnings"].to_string(), "[]", "{changed}");
    let whole = document(&format!("# A comment.\n{}", text(&cluster)));
    let planned = accepted(&cluster, &with_query(&whole, "dry_run=true&version=5")).await;
    assert!(planned["warnings"].to_string().contains("acme"), "{planned}");
}

#[tokio::test]
async fn a_timed_rollback_reverts_only_its_own_change() {
    let cluster = TestCluster::of(1);
    let operator = cluster.grant("ops", Operator, None);
    let before = text(&cluster);
    let timed = r#"PUT /v1/routes/+33?confirm_within_s=600 {"trunks": ["a"]}"#;
    let deadline = send_as(&cluster, &operator, request(timed)).await.json()["confirm_by"].clone();
    for line in [
        r#"PUT /v1/cdrs/retention {"cdrs": "400d"}"#,
        r#"PUT /v1/routes/+44?confirm_within_s=1 {"trunks": ["a"]}"#,
        r#"PUT /v1/config?confirm_within_s=600 {"rollback_to": 1}"#,
        &document(&(text(&cluster) + "# edited\n")),
    ] {
        let problem = run(&cluster, &with_query(line, "yes=true&version=2")).await.problem();
        assert!(problem.detail.contains("version 2 by \"ops\" awaits"), "{line}: {problem:?}");
    }
    // Requests that change nothing neither confirm the version nor move its deadline.
    for line in [&timed.replace("=600", "=1"), r#"PUT /v1/config {"rollback_to": 2}"#] {
        assert_eq!(accepted(&cluster, line).await["confirm_by"], deadline, "{line}");
    }
    advance(&cluster, 540_000);
    // Give the leader a round in which to revert too early.
    tokio::time::sleep(Duration::from_millis(LIMIT_TICK_MS * 3 / 2)).await;
    assert_ne!(text(&cluster), before);
    advance(&cluster, 60_000);
    assert_eq!(text(&cluster), before);
    let late = run(&cluster, "POST /v1/config/confirm?version=3").await;
    assert!(late.status == 409 && late.body.contains("has been rolled back"), "{}", late.body);
    let again = run(&cluster, r#"PUT /v1/config {"rollback_to": 2}"#).await.problem();
    assert_eq!(again.detail, "makes version 2 permanent, which was never confirmed");
    // Reverting early needs no confirmation, although it removes the route.
    accepted(&cluster, timed).await;
    let reverted = accepted(&cluster, r#"PUT /v1/config {"rollback_to": 3}"#).await;
    assert_eq!((&reverted["confirm_by"], text(&cluster)), (&Value::Null, before));
}

#[tokio::test]
async fn an_operator_confirms_only_changes_that_an_operator_may_make() {
    let cluster = TestCluster::of(1);
    let operator = cluster.grant("ops", Operator, None);
    for (version, line, status) in [
        (2, r#"PUT /v1/routes/+33 {"trunks": ["a"]}"#, 200),
        (3, r#"PUT /v1/cdrs/retention {"cdrs": "30d"}"#, 403),
        (4, r#"PATCH /v1/trunks/a {"probe": true}"#, 403),
        (5, r#"PATCH /v1/routes/+33 {"emergency": true}"#, 403),
    ] {
        let query = format!("confirm_within_s=60&yes=true&version={}", version - 1);
        accepted(&cluster, &with_query(line, &query)).await;
        let confirm = format!("POST /v1/config/confirm?version={version}");
        assert_eq!(send_as(&cluster, &operator, request(&confirm)).await.status, status, "{line}");
        assert_eq!(deadline(&cluster).is_some(), status == 403);
        accepted(&cluster, &confirm).await;
    }
}

#[tokio::test]
async fn only_an_admin_changes_what_counts_as_an_emergency_call() {
    let cluster = TestCluster::of(1);
    let operator = cluster.grant("ops", Operator, None);
    let police = r#"PUT /v1/routes/110 {"trunks": ["a"], "emergency": true, "pops": ["fra"]}"#;
    accepted(&cluster, police).await;
    for (line, status) in [
        (r#"PUT /v1/limits?yes=true&version=2 {"emergency": ["+*"]}"#, 403),
        (r#"PUT /v1/limits {"emergency": ["+33123"]}"#, 403),
        (r#"PUT /v1/routes/+33 {"trunks": ["a"], "emergency": true}"#, 403),
        (r#"PUT /v1/routes/110 {"trunks": ["a"], "emergency": true}"#, 403),
        (r#"PATCH /v1/routes/any {"emergency": true}"#, 403),
        (r#"PUT /v1/routes/112 {"user": "alice@example.com"}"#, 403),
        (r#"PUT /v1/routes/x {"prefix": "110", "priority": 0, "trunks": ["a"]}"#, 403),
        (r#"PUT /v1/routes/+331 {"user": "alice@example.com"}"#, 200),
        (r#"PATCH /v1/routes/110 {"trunks": ["carrier-a"]}"#, 200),
        (r#"PUT /v1/limits {"emergency": [], "concurrent": [{"name": "a", "calls": 9}]}"#, 200),
    ] {
        let response = send_as(&cluster, &operator, request(line)).await;
        assert_eq!(response.status, status, "{line}: {}", response.body);
    }
}

#[tokio::test]
async fn rights_follow_the_effect_and_not_the_form_of_the_change() {
    let cluster = TestCluster::of(1);
    let apply = async |more: &str| {
        let to = NewConfig::Text(text(&cluster) + more);
        let change = ConfigChange { role: Operator, ..ConfigChange::new(to) };
        cluster
            .control
            .configuration
            .change(change)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    };
    assert_eq!(apply("[[route]]\nprefix = '+33'\ntrunks = ['a']\n").await, Ok(()));
    assert!(apply("[retention]\ncdrs = '400d'").await.unwrap_err().contains("section `retention`"));
}
