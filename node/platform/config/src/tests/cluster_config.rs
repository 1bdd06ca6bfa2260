use std::assert_matches;
use std::net::IpAddr;
use std::time::Duration;

use holdline_model::limit::LimitConfig;
use holdline_model::limits::MAX_CONFIG_BYTES;
use holdline_routing::{NoNames, Policy, RedirectPolicy, TrunkAddress, TrunkSecret};

use super::{load_cluster, with_defaults};
use crate::load::CLUSTER_KEYS;
use crate::{CLUSTER_EXAMPLE, ConfigKey, SharedConfig, TrunkConfig};

const VALID: &str = r#"[[trunk]]
name = "carrier-a"
address = "127.0.0.1:5070"
[[route]]
prefix = ""
trunks = ["carrier-a"]
"#;

const ADDRESS: &str = "address = \"127.0.0.1:5070\"";

/// Returns the error for the valid document with `from` replaced by `to`.
fn error(from: &str, to: &str) -> String {
    assert!(VALID.contains(from), "{from:?} is not in the valid document");
    load_cluster(&VALID.replacen(from, to, 1)).expect_err(to)
}

/// Loads the valid document with more sections appended.
fn with(sections: &str) -> Result<SharedConfig, String> {
    Ok(load_cluster(&format!("{VALID}{sections}"))?.0)
}

/// Loads the valid document with the trunk's address replaced by `keys`.
fn trunk(keys: &str) -> Result<TrunkConfig, String> {
    Ok(load_cluster(&VALID.replace(ADDRESS, keys))?.0.trunks.remove(0))
}

/// Loads the valid document with a second trunk, a trunk group and a route to the group `out`.
fn with_group(keys: &str) -> Result<(SharedConfig, Vec<String>), String> {
    load_cluster(&format!(
        "{VALID}[[trunk]]\nname = 'carrier-b'\naddress = '127.0.0.1:5071'\nsources = []\n\
         [[trunk_group]]\n{keys}\n[[route]]\nprefix = '+'\ngroup = 'out'\n"
    ))
}

#[test]
fn a_minimal_document_gets_the_defaults() {
    let config = with("").unwrap();
    assert_eq!(config.calls.max_call_duration, Some(std::time::Duration::from_secs(4 * 3_600)));
    assert_eq!(config.trunks[0].tenant.as_str(), "default");
    assert_eq!(config.trunks[0].sources, Some(vec!["127.0.0.1".parse().unwrap()]));
    assert_eq!(config.trunk_health.breaker.trial_timeout, Duration::from_secs(35));
    let targets =
        config.routing().unwrap().targets("sip:123@h", "127.0.0.11:5060".parse().unwrap());
    assert_eq!(targets[0].trunk.as_str(), "carrier-a");
}

#[test]
fn the_documented_defaults_are_the_actual_defaults() {
    let section = |path| with_defaults(path, &ConfigKey::find(&CLUSTER_KEYS, path).unwrap().keys);
    let route =
        section("route").replace("[route]", "[[route]]").replace("time_zone = \"UTC\"\n", "");
    let mut text = VALID.replace("[[route]]\n", &(section("trunk.dialog_keepalive") + &route));
    text.extend(
        CLUSTER_KEYS
            .iter()
            .filter(|key| !key.is_list && !key.keys.is_empty())
            .map(|key| section(key.name)),
    );
    text.push_str(&section("sip.session_timer"));
    assert!(text.contains("\nt1_ms = 500\n") && text.contains("\ncdrs = \"90d\"\n"), "{text}");
    assert_eq!(load_cluster(&text).unwrap(), load_cluster(VALID).unwrap());
}

#[test]
fn the_example_is_valid() {
    assert_eq!(load_cluster(CLUSTER_EXAMPLE).unwrap().1, [""; 0]);
}

/// `limit simulate` and the API parse limits with serde, so both parsers must agree.
#[test]
fn limits_are_read_the_same_way_as_by_serde() {
    let mut table: toml::Table = include_str!("../../../../../deploy/limits.toml").parse().unwrap();
    table.remove("emergency");
    table.insert("cost".to_owned(), toml::toml! { api = "0.5" }.into());
    let expected: LimitConfig = table.clone().try_into().unwrap();
    // The serialized form also has every key that the file leaves at its default.
    let mut serialized = toml::Table::try_from(&expected).unwrap();
    serialized.remove("emergency");
    for limits in [table, serialized] {
        let text = toml::Table::from_iter([("limits".to_owned(), limits.into())]).to_string();
        assert_eq!(load_cluster(&text).unwrap().0.quotas.limits, expected, "{text}");
    }
}

#[test]
fn an_error_has_the_position_the_key_the_problem_and_a_fix() {
    for (from, to, expected) in [
        (
            "trunks = [",
            "trunkz = [",
            "6:1: route: unknown key \"trunkz\"; did you mean \"trunks\"?",
        ),
        ("[[trunk]]", "[[trunks]]", "1:3: unknown key \"trunks\"; did you mean \"trunk\"?"),
        (
            "[[trunk]]",
            "[node]\n[[trunk]]",
            "1:2: \"node\" belongs in the node file; move it (see docs/reference/configuration.md)",
        ),
        (
            "127.0.0.1:5070",
            "carrier example",
            "3:11: trunk.address: \"carrier example\" is not a SIP address; use the form 192.0.2.10, 192.0.2.10:5060, sip.example.com or sip.example.com:5060",
        ),
        (
            "[\"carrier-a\"]",
            "[\"carier-a\"]",
            "6:11: route.trunks: there is no trunk \"carier-a\"; did you mean \"carrier-a\"?",
        ),
        (
            "prefix = \"\"",
            "prefix = \"49-69\"",
            "5:10: route.prefix: \"49-69\" is not a number prefix; use digits with an optional leading +, or \"\" to match every number",
        ),
        (
            "trunks = [\"carrier-a\"]",
            "strip = 1",
            "4:1: route: neither \"trunks\" nor \"group\" is set; set one of them",
        ),
        (
            "[[route]]",
            "tls_certificate = 'c.pem'\ntls_key = '/k.pem'\n[[route]]",
            "4:19: trunk.tls_certificate: \"c.pem\" is not an absolute path; start it with /",
        ),
        (
            "[[route]]",
            "[sip]\nfailover_statuses = [200]\n[[route]]",
            "5:22: sip.failover_statuses: 200 is out of range; use 300 to 599",
        ),
        (
            "[[route]]",
            "[probe]\ninterval_ms = 1000\n[[route]]",
            "5:15: probe.interval_ms: suspect_interval_ms (2s) exceeds interval_ms (1s); lower suspect_interval_ms or raise interval_ms",
        ),
        (
            "[[route]]",
            "[circuit_breaker]\nopen_ms = 400000\n[[route]]",
            "5:11: circuit_breaker.open_ms: open_ms (400s) exceeds open_max_ms (300s); lower open_ms or raise open_max_ms",
        ),
        (
            "[[route]]",
            "[[trunk]]\nname = 'b'\naddress = '127.0.0.1:5070'\n[[route]]",
            "4:1: trunk.sources: 127.0.0.1/32 is a source of both trunk \"carrier-a\" and trunk \"b\"; distinguish them by sources = [\"IP:port\"] or by tech_prefix, or set sources = [] on one",
        ),
    ] {
        assert_eq!(error(from, to), format!("cluster.toml:{expected}"));
    }
}

#[test]
fn conflicting_values_are_rejected() {
    for (from, to, expected) in [
        ("[[route]]", "sources = ['10.0.0.1/8']\n[[route]]", "did you mean 10.0.0.0/8?"),
        ("[[route]]", "[sip]\nt2_ms = 100\n[[route]]", "5:9: sip.t2_ms: T2 (100 ms)"),
        ("[[route]]", "[sip]\ntarget_timeout_ms = 40000\n[[route]]", "exceeds 64 × t1_ms (32s)"),
        ("[[route]]", "[registrar]\nmin_expires_s = 7200\n[[route]]", "exceeds max_expires_s"),
        ("prefix", "group = 'out'\nprefix", "\"trunks\" and \"group\" cannot both be set"),
        (
            "[[route]]",
            "[[trunk]]\nname = 'carrier-a'\naddress = '192.0.2.1'\n[[route]]",
            "5:8: trunk.name: \"carrier-a\" appears more than once",
        ),
        (
            "[[route]]",
            "[[domain]]\nname = 'a.test'\n[[domain]]\nname = 'A.test'\n[[route]]",
            "7:8: domain.name: ",
        ),
    ] {
        let error = error(from, to);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_oversized_document_is_rejected() {
    let error = load_cluster(&"#".repeat(MAX_CONFIG_BYTES + 1)).unwrap_err();
    assert!(error.contains("larger than the limit"), "{error}");
}

#[test]
fn a_trunk_without_sources_claims_no_address() {
    let (config, _) =
        load_cluster(&format!("{VALID}[[trunk]]\nname = 'b'\n{ADDRESS}\nsources = []\n")).unwrap();
    let routing = config.routing().unwrap();
    let source = routing.source(&IpAddr::from([127, 0, 0, 1]).into(), &NoNames).unwrap();
    assert_eq!(source.name.as_str(), "carrier-a");
}

#[test]
fn an_edge_proxy_is_exempt_from_per_source_limits() {
    let config = with("[registrar]\nedge_proxies = ['192.0.2.9']").unwrap();
    assert!(config.protection.allow.contains(&"192.0.2.9".parse().unwrap()));
}

#[test]
fn the_sources_of_a_trunk_default_to_its_next_hop() {
    let named = trunk("address = 'SIP.carrier.example'").unwrap();
    assert_eq!(
        (named.next().0.to_string().as_str(), &named.sources),
        ("sip.carrier.example", &None)
    );
    let proxied = trunk("address = 'sip.carrier.example'\nproxy = '192.0.2.9:5070'").unwrap();
    assert_eq!(proxied.next().0.to_string(), "192.0.2.9:5070");
    assert_eq!(proxied.sources.unwrap()[0].to_string(), "192.0.2.9/32");
}

#[test]
fn an_ip_address_without_a_port_gets_the_default_port_and_a_host_name_gets_none() {
    for (keys, expected) in [
        ("address = '192.0.2.7'", "192.0.2.7:5060"),
        ("address = '192.0.2.7'\ntransport = 'tcp'", "192.0.2.7:5060"),
        ("address = '192.0.2.7'\ntransport = 'tls'", "192.0.2.7:5061"),
        ("address = '192.0.2.7:5060'\ntransport = 'tls'", "192.0.2.7:5060"),
        ("address = '2001:db8::7'", "[2001:db8::7]:5060"),
        ("address = 'a.example'\nproxy = '[2001:db8::7]'\ntransport = 'tls'", "[2001:db8::7]:5061"),
    ] {
        assert_eq!(trunk(keys).unwrap().next().0, &TrunkAddress::Socket(expected.parse().unwrap()));
    }
    let address = trunk("address = 'sip.example.com'\ntransport = 'tls'").unwrap().address;
    assert_matches!(address, TrunkAddress::Name(name) if name.port.is_none());
}

#[test]
fn authentication_redirects_and_keepalives_of_a_trunk_are_read() {
    let policy = |keys: &str| trunk(&format!("{ADDRESS}\n{keys}")).unwrap().policy;
    let full = policy(
        "auth = ['source', 'digest', 'certificate']\ntls_server_name = 'A.example'\n\
         peer_credentials = { username = 'carrier', password = 'p' }\n\
         credentials = { username = 'us', ha1_md5 = '000102030405060708090a0b0c0d0e0f' }\n\
         redirect = 'follow'\ndialog_keepalive = { interval_s = 90 }",
    );
    assert!(full.proof.by_source && full.proof.by_digest.is_some());
    assert_eq!(
        full.proof.by_certificate,
        Some(holdline_model::CertificatePolicy::named("a.example"))
    );
    let TrunkSecret::Ha1 { md5, sha256 } = full.credentials.unwrap().secret else {
        panic!("not an HA1")
    };
    assert_eq!((md5.unwrap()[15], sha256), (0x0f, None));
    assert_eq!(full.redirect, RedirectPolicy::Follow);
    assert_eq!(full.relocation_rate, None);
    assert!(!full.accepts_messages && policy("messages = true").accepts_messages);
    assert_eq!(policy("relocations_per_second = 50").relocation_rate.map(u32::from), Some(50));
    let coded = policy("failover_statuses = [603]\nstatus_map = [{ from = [403, 404], to = 503 }]");
    assert_eq!((coded.failover_statuses, full.failover_statuses), (Some(vec![603]), None));
    assert_eq!(Vec::from_iter(coded.status_map), [(403, 503), (404, 503)]);
    let keepalive = full.alive.unwrap();
    assert_eq!((keepalive.interval, keepalive.failures.get()), (Duration::from_secs(90), 3));
    assert!(
        policy("").alive.is_some() && policy("dialog_keepalive.interval_s = 0").alive.is_none()
    );
}

#[test]
fn an_unknown_key_causes_one_error_that_names_a_related_key() {
    for (keys, related) in [
        ("latching = 'nat'", "media_latching"),
        ("default_caller_id = '1'", "inbound.default_caller_id"),
        ("early_offer = 'always'", "late_offer"),
    ] {
        let error = trunk(&format!("{ADDRESS}\n{keys}")).expect_err(keys);
        assert!(error.ends_with(&format!("did you mean \"{related}\"?")), "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
    }
}

#[test]
fn a_setting_that_is_unlikely_to_do_what_was_meant_causes_a_warning() {
    let warnings = |keys: &str| {
        let text = VALID.replace(ADDRESS, &format!("{ADDRESS}\n{keys}"));
        load_cluster(&text).unwrap().1.join("\n")
    };
    for (keys, expected) in [
        ("media = 'direct'\nmedia_latching = 'nat'", "media_latching applies only"),
        ("failover_statuses = [404]", "of trunk \"carrier-a\" lacks 503"),
        ("[sip]\nfailover_statuses = [404]", "of [sip] lacks 503"),
    ] {
        assert!(warnings(keys).contains(expected), "{keys}");
    }
    for keys in
        ["media_latching = 'nat'", "failover_statuses = [404, 503]", "failover_statuses = []"]
    {
        assert_eq!(warnings(keys), "", "{keys}");
    }
}

#[test]
fn a_stored_document_with_a_retired_key_is_read() {
    let tenant = "[[tenant]]\nname = 'acme'\n";
    let retired = with(&format!("{tenant}inbound.verify_forwarding = true\n"));
    assert_eq!(retired.unwrap(), with(tenant).unwrap());
}

#[test]
fn invalid_trunk_settings_are_rejected() {
    for (keys, expected) in [
        ("auth = ['digest']", "trunk.auth: \"digest\" requires a password; add peer_credentials"),
        ("auth = []", "trunk.auth: the list has 0 entries; specify at least 1"),
        (
            "peer_credentials = { username = 'u', password = 'p' }",
            "trunk.peer_credentials: auth does not include",
        ),
        ("credentials = { username = 'u' }", "trunk.credentials: neither \"password\" nor"),
        ("credentials = { username = '\"', password = 'p' }", "trunk.credentials.username: "),
        (
            "credentials = { username = 'u', ha1_md5 = '00' }",
            "ha1_md5: expected 32 hexadecimal digits",
        ),
        (
            "credentials = { username = 'u', ha1_sha256 = '0', password = 'p' }",
            "cannot both be set",
        ),
        ("relocations_per_second = 0", "relocations_per_second: 0 is out of range"),
        ("failover_statuses = [200]", "200 is out of range; use 300 to 699"),
        ("status_map = [{ from = 403, to = 200 }]", "to: 200 is out of range; use 400 to 699"),
        ("status_map = [{ from = 403, to = 407 }]", "to: a 407 response needs a header"),
        (
            "status_map = [{ from = 403, to = 503 }, { from = [403], to = 404 }]",
            "trunk.status_map.from: \"403\" appears more than once",
        ),
        ("redirect = 'bounce'", "\"bounce\" is not one of relay, follow"),
        ("transport = 'ws'", "\"ws\" is not one of udp, tcp, tls"),
        ("tls_key = '/k.pem'", "\"tls_key\" requires \"tls_certificate\""),
        (
            "dialog_keepalive = { interval_s = 1 }",
            "interval_s: 1 is out of range; use 0 or 10 to 86400",
        ),
    ] {
        let error = trunk(&format!("{ADDRESS}\n{keys}")).expect_err(keys);
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn a_route_to_a_trunk_group_yields_its_members_by_priority() {
    let members =
        "members = [{ trunk = 'carrier-a', priority = 2 }, { trunk = 'carrier-b', weight = 3 }]";
    let (config, _) = with_group(&format!("name = 'out'\npolicy = 'weighted'\n{members}")).unwrap();
    let group = &config.groups[0];
    assert_eq!(group.policy, Policy::Weighted);
    assert_eq!((group.members[1].weight.get(), group.members[1].priority), (3, 1));
    let targets = config.routing().unwrap().targets("sip:+1@h", "127.0.0.11:5060".parse().unwrap());
    let trunks: Vec<_> = targets.iter().map(|target| target.trunk.as_str()).collect();
    assert_eq!(trunks, ["carrier-b", "carrier-a"]);
}

#[test]
fn invalid_trunk_groups_are_rejected() {
    let member = "{ trunk = 'carrier-a' }";
    for (name, members, more, expected) in [
        ("carrier-a", member, "", "\"carrier-a\" is also the name of a trunk"),
        ("aut", member, "", "there is no trunk group \"out\"; did you mean \"aut\"?"),
        ("out", "", "", "trunk_group.members: the list has 0 entries"),
        (
            "out",
            "{ trunk = 'carrier-c' }",
            "",
            "no trunk \"carrier-c\"; did you mean \"carrier-a\"?",
        ),
        (
            "out",
            &format!("{member}, {member}"),
            "",
            "members.trunk: \"carrier-a\" appears more than once",
        ),
        (
            "out",
            member,
            "hash_over = 'callee'",
            "hash_over: the policy is not \"hash\"; set policy",
        ),
        ("out", member, "policy = 'random'", "\"random\" is not one of in_order, "),
        (
            "out",
            "{ trunk = 'carrier-a', weight = 101 }",
            "",
            "weight: 101 is out of range; use 1 to 100",
        ),
    ] {
        let error = with_group(&format!("name = '{name}'\nmembers = [{members}]\n{more}"))
            .expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn two_groups_may_share_a_trunk() {
    let group =
        |name| format!("[[trunk_group]]\nname = '{name}'\nmembers = [{{ trunk = 'carrier-a' }}]\n");
    assert_eq!(with(&(group("x") + &group("y"))).unwrap().groups.len(), 2);
}

#[test]
fn selection_by_latency_warns_of_trunks_that_are_not_probed() {
    let keys = "name = 'out'\npolicy = 'lowest_latency'\nmembers = [{ trunk = 'carrier-a' }]";
    let (_, warnings) = with_group(keys).unwrap();
    assert!(warnings[0].contains("trunk \"carrier-a\" is not probed"), "{warnings:?}");
}

#[test]
fn a_retention_needs_an_unambiguous_unit_and_at_least_a_minute() {
    let retention = |time: &str| {
        with(&format!("[retention]\ncdrs = '{time}'")).map(|config| config.quotas.cdr_keep_ms)
    };
    for (time, ms) in
        [("forever", 0), ("60s", 60_000), ("30min", 1_800_000), ("3 weeks", 21 * 86_400_000)]
    {
        assert_eq!(retention(time), Ok(ms), "{time}");
    }
    for ms in [60_000, 65_250, 3_600_250, 5_400_000, 86_460_000] {
        assert_eq!(retention(&crate::format_retention(ms)).ok(), Some(ms));
    }
    for time in ["1m", "1M", "1h 30m"] {
        assert!(retention(time).unwrap_err().contains("could mean minutes or months"), "{time}");
    }
    for time in ["0s", "59s", "90", "", "9999999999y"] {
        assert!(retention(time).unwrap_err().contains("at least one minute"), "{time}");
    }
}

#[test]
fn trunks_may_share_an_address_if_a_port_prefix_or_login_distinguishes_them() {
    let digest = |auth, name| {
        format!("auth = {auth}\npeer_credentials = {{ username = '{name}', password = 'p' }}")
    };
    let both = "['source', 'digest']";
    let alone = "['digest']";
    for (one, two, port, is_valid) in [
        (String::new(), String::new(), 5062, true),
        (String::new(), String::new(), 5060, false),
        (String::new(), "transport = 'tcp'".to_owned(), 5062, false),
        (String::new(), "sources = ['192.0.2.7:9']".to_owned(), 5060, true),
        (
            "sources = ['192.0.2.7:9']".into(),
            "sources = ['192.0.2.7:8', '192.0.2.7:9']".into(),
            5060,
            false,
        ),
        (String::new(), "tech_prefix = '12#'".to_owned(), 5060, true),
        (digest(both, "a"), digest(both, "b"), 5060, true),
        (String::new(), digest(both, "b"), 5060, false),
        (digest(alone, "a"), digest(alone, "b"), 5060, true),
        (digest(alone, "a"), digest(alone, "a"), 5062, false),
    ] {
        let result = with(&format!(
            "[[trunk]]\nname = 'x'\naddress = '192.0.2.7'\n{one}\n\
             [[trunk]]\nname = 'y'\naddress = '192.0.2.7:{port}'\n{two}"
        ));
        assert_eq!(result.is_ok(), is_valid, "{one} | {two} | {port}");
    }
}

#[test]
fn digest_algorithms_are_read_per_domain() {
    use holdline_sip::digest::Algorithm::{Md5, Sha256};
    let text = "[registrar]\nalgorithms = ['MD5']\n[[domain]]\nname = 'A.example'\nalgorithms = ['SHA-256', 'MD5']";
    let registrar = with(text).unwrap().registrar;
    assert_eq!(registrar.algorithms.0, [Md5]);
    assert_eq!(registrar.domain_algorithms["a.example"].0, [Sha256, Md5]);
}

#[test]
fn the_account_of_a_trunk_defaults_to_its_credentials_and_address() {
    let aor = |username: &str, more: &str| {
        let login = format!("credentials = {{ username = '{username}', password = 'p' }}");
        Ok::<_, String>(
            trunk(&format!("{ADDRESS}\n{login}\n{more}"))?
                .policy
                .account
                .map(|account| account.aor()),
        )
    };
    let on = "register = true";
    assert_eq!(aor("acme", ""), Ok(None));
    assert_eq!(aor("acme", on).unwrap().unwrap(), "sip:acme@127.0.0.1");
    assert_eq!(aor("acme@itsp.example", on).unwrap().unwrap(), "sip:acme@itsp.example");
    let own = "register = true\nregistration = { user = '+4930', domain = 'tel.example' }";
    assert_eq!(aor("acme", own).unwrap().unwrap(), "sip:+4930@tel.example");
    assert!(aor("acme", "registration.user = 'a'").unwrap_err().contains("register"));
    assert!(aor("acme", "register = true\nregistration.user = 'a>b'").is_err());
    assert!(trunk(&format!("{ADDRESS}\n{on}")).unwrap_err().contains("no user name to register"));
}

#[test]
fn accounts_may_share_an_address_but_not_a_user_name() {
    let account = |name: &str, user: &str| {
        format!(
            "[[trunk]]\nname = '{name}'\n{ADDRESS}\nregister = true\nregistration.user = '{user}'\n"
        )
    };
    with(&(account("one", "a") + &account("two", "b"))).unwrap();
    let error = with(&(account("one", "a") + &account("two", "a"))).unwrap_err();
    assert!(error.contains("both register sip:a@127.0.0.1"), "{error}");
}

#[test]
fn push_services_are_supported_only_with_a_webhook() {
    let providers =
        |keys: &str| with(&format!("[push]\n{keys}")).map(|config| config.registrar.push.providers);
    assert_eq!(providers("wait_ms = 5000").unwrap().len(), 0);
    assert_eq!(providers("url = 'https://h/p'").unwrap(), ["apns", "fcm", "webpush"]);
    assert_eq!(providers("url = 'https://h/p'\nproviders = ['APNS.dev']").unwrap(), ["apns.dev"]);
    assert_eq!(providers("providers = ['fcm']").unwrap().len(), 0);
    assert!(providers("url = 'https://user:secret@h/p'").is_err());
}

#[test]
fn wildcards_are_accepted_from_a_server_by_default_and_from_a_client_on_request() {
    for (key, expected) in [
        ("", (true, false)),
        ("tls_wildcards = true", (true, true)),
        ("tls_wildcards = false", (false, false)),
    ] {
        let found =
            trunk(&format!("address = 'a.example'\nauth = ['certificate']\n{key}")).unwrap();
        let client = found.policy.proof.by_certificate.unwrap();
        assert_eq!((found.tls.server.wildcards, client.wildcards), expected, "{key}");
        assert_eq!(found.tls.server.name.as_deref(), Some("a.example"));
    }
}

#[test]
fn the_local_side_and_the_pins_of_a_trunk_are_validated() {
    let pin = format!("tls_fingerprints = ['{}']", ["AB"; 32].join(":"));
    let keys =
        format!("{ADDRESS}\n{pin}\nlocal = ['192.0.2.0/24', '10.0.0.1:5070']\nadvertise = '::1'");
    let found = trunk(&keys).unwrap();
    assert_eq!(found.tls.server.fingerprints, [[0xab; 32]]);
    assert_eq!(found.policy.local.advertise.as_deref(), Some("[::1]"));
    let ports: Vec<_> = found.policy.local.addresses.iter().map(|address| address.port).collect();
    assert_eq!(ports, [None, Some(5070)]);
    for (keys, expected) in [
        ("tls_fingerprints = ['AB:CD']", "a SHA-256 fingerprint"),
        (&format!("{pin}\ntls_ca = '/ca.pem'"), "remove either tls_ca or tls_fingerprints"),
        ("local = ['eth0']", "a local address"),
        ("advertise = 'sbc.example;lr'", "a host"),
    ] {
        let error = trunk(&format!("{ADDRESS}\n{keys}")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_role_sets_a_trunks_trust_screening_and_attestation() {
    use holdline_routing::{TrunkRole, Trust};
    for (keys, role, trust, is_screened) in [
        ("", TrunkRole::Carrier, Trust::Trusted, false),
        ("tenant = 'acme'", TrunkRole::Customer, Trust::Untrusted, true),
        ("role = 'customer'", TrunkRole::Customer, Trust::Untrusted, true),
        ("tenant = 'acme'\nrole = 'carrier'", TrunkRole::Carrier, Trust::Trusted, false),
        (
            "tenant = 'acme'\ninbound.caller_ids = ['*']",
            TrunkRole::Customer,
            Trust::Untrusted,
            false,
        ),
        ("inbound.default_caller_id = '+4930'", TrunkRole::Carrier, Trust::Trusted, true),
    ] {
        let text = format!("{ROLES}{keys}\n");
        let trunk = load_cluster(&text).unwrap().0.trunks.remove(0);
        assert_eq!((trunk.role, trunk.policy.trust), (role, trust), "{keys}");
        assert_eq!(trunk.policy.inbound.caller_ids.is_some(), is_screened, "{keys}");
        assert_eq!(trunk.policy.stir.attestation.is_some(), role == TrunkRole::Carrier, "{keys}");
    }
}

const ROLES: &str = "[[tenant]]\nname = 'acme'\n[[trunk]]\nname = 'b'\naddress = '127.0.0.99'\n";

#[test]
fn a_trunk_with_a_tenant_that_is_used_like_a_carrier_needs_a_role() {
    let route = "[[route]]\nprefix = ''\ntrunks = ['b']\n";
    for (more, needs_role) in [
        (route.to_owned(), true),
        (format!("{route}tenants = ['acme', 'default']"), true),
        (format!("{route}tenants = ['acme']"), false),
        (route.replace("''", "'+4930'"), false),
        ("[[deck]]\nname = 'b'\ntrunks = ['b']".to_owned(), true),
    ] {
        let error = load_cluster(&format!("{ROLES}tenant = 'acme'\n{more}\n")).err();
        let asks = error.is_some_and(|error| error.contains("set role = \"carrier\""));
        assert_eq!(asks, needs_role, "{more}");
        load_cluster(&format!("{ROLES}tenant = 'acme'\nrole = 'carrier'\n{more}\n")).unwrap();
    }
}
