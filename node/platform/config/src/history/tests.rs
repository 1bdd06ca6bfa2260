use std::assert_matches;

use super::*;
use crate::{ClusterKey, ConfigSection, ResourceChange, hide_secrets};

const TEXT: &str = r#"# ours
[[trunk]]
name = "a"
address = "192.0.2.7:5060" # the old one
tenant = "acme"
role = "carrier"
credentials = { username = "u", password = "hunter2" }

[[trunk]]
name = "b"
address = "192.0.2.8:5060"
tenant = "acme"
role = "carrier"

[[tenant]]
name = "acme"

[[trunk_group]]
name = "g"
members = [{ trunk = "a" }]

# everything else
[[route]]
prefix = ""
group = "g"
"#;

pub(super) fn history(text: &str) -> ConfigHistory {
    let mut history = ConfigHistory {
        versions: Vec::new(),
        cipher: SecretCipher::new(&ClusterKey::first([1; 32])),
        tenants: None,
    };
    apply(&mut history, &NewConfig::Text(text.to_owned())).unwrap();
    history
}

pub(super) fn apply(history: &mut ConfigHistory, to: &NewConfig) -> Result<ConfigPlan, String> {
    let plan = history.plan(to, Millis(1)).map_err(|error| error.to_string())?;
    history.versions.push(Arc::new(plan.command.config.clone()));
    Ok(plan)
}

/// Returns the document after a command such as `set a address=…`.
fn edited(section: ConfigSection, line: &str) -> Result<String, String> {
    let mut words = line.split(' ');
    let verb = words.next().unwrap();
    let name = words.next().unwrap().to_owned();
    let keys = words.map(|word| word.split_once('=').unwrap());
    let keys = keys.map(|(key, text)| {
        (key.to_owned(), (!text.is_empty()).then(|| section.read_value(key, text)))
    });
    let change = match verb {
        "add" => ResourceChange::Add(keys.collect()),
        "set" => ResourceChange::Set(keys.collect()),
        _ => ResourceChange::Remove,
    };
    let mut history = history(TEXT);
    let plan = apply(&mut history, &NewConfig::Edited(ConfigEdit { section, name, change }))?;
    Ok(history.cipher.decrypt(&plan.command.config.text).unwrap())
}

#[test]
fn an_edit_preserves_the_formatting_of_the_rest() {
    let set =
        edited(ConfigSection::Trunk, "set a address=192.0.2.9:5060 credentials.password=1234");
    assert_eq!(set.unwrap(), TEXT.replace(".2.7", ".2.9").replace("hunter2", "1234"));
    let added = edited(ConfigSection::Route, "add +33 trunks=a,b strip=1 emergency=true").unwrap();
    let route =
        "\n[[route]]\nprefix = \"+33\"\nemergency = true\nstrip = 1\ntrunks = [\"a\", \"b\"]\n";
    assert_eq!(added, format!("{TEXT}{route}"));
    let group = edited(ConfigSection::TrunkGroup, "set g members=b").unwrap();
    assert_eq!(group, TEXT.replace("{ trunk = \"a\" }", "{ trunk = \"b\" }"));
    let removed = edited(ConfigSection::Route, "remove any").unwrap();
    assert_eq!(removed, TEXT.split("\n# everything").next().unwrap());
}

#[test]
fn a_new_resource_does_not_take_the_subtables_of_the_previous_one() {
    let text = "[[trunk]]\nname = \"a\"\n[[trunk.inbound.callee]]\nstrip = 1\n\
        [[trunk.outbound.callee]]\nstrip = 2\n[[trunk.inbound.caller]]\nstrip = 3\n";
    let change = ResourceChange::Add(std::collections::BTreeMap::new());
    let edit = ConfigEdit { section: ConfigSection::Trunk, name: "b".to_owned(), change };
    assert_eq!(edit.apply(text).unwrap(), format!("{text}\n[[trunk]]\nname = \"b\"\n"));
}

#[test]
fn a_route_that_can_rewrite_an_emergency_number_changes_the_emergency_section() {
    let old = format!("{TEXT}[emergency]\nnumbers = ['110', '116*']\n");
    for (keys, expected) in [
        ("prefix = '112'\nrules.callee = [{ prepend = '0900' }]", true),
        ("prefix = '9'\nstrip = 1", true),
        ("prefix = ''\nrules.callee = [{ prefix = '110', strip = 1 }]", true),
        ("prefix = '1161'\nstrip = 1", true),
        ("prefix = '1101'\nstrip = 1", false),
        ("prefix = '+49'\nstrip = 3", false),
        ("prefix = ''\nrules.callee = [{ prefix = '+49', strip = 3 }]", false),
        ("prefix = '112'\nstrip = 0\nrules.caller = [{ prepend = '0' }]", false),
    ] {
        let new = format!("{old}[[route]]\nname = 'new'\ntrunks = ['a']\n{keys}");
        let plan = apply(&mut history(&old), &NewConfig::Text(new)).unwrap();
        assert_eq!(plan.sections.contains("emergency"), expected, "{keys}");
    }
}

#[test]
fn invalid_edits_are_rejected() {
    for (section, line, expected) in [
        (ConfigSection::Trunk, "remove a", "trunk \"a\" is still used by trunk_group \"g\""),
        (ConfigSection::TrunkGroup, "remove g", "is still used by route \"any\""),
        (ConfigSection::Tenant, "remove acme", "is still used by trunk \"a\", trunk \"b\""),
        (ConfigSection::Tenant, "remove acne", "(did you mean \"acme\"?)"),
        (ConfigSection::Tenant, "add acme", "tenant \"acme\" already exists"),
        (ConfigSection::Trunk, "set b name=c", "cannot be renamed"),
    ] {
        let error = edited(section, line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn the_diff_has_one_line_per_resource_and_no_secrets() {
    let mut history = history(TEXT);
    let shown = hide_secrets(history.text(1).unwrap());
    assert_eq!(apply(&mut history, &NewConfig::Text(shown)).unwrap().changes, [""; 0]);
    let text =
        TEXT.replace(".2.8", ".2.9").replace("hunter2", "x").replace("x = \"\"", "x = \"+33\"")
            + "[sip]\nt1_ms = 400\n[[limits.concurrent]]\nname = \"all\"\ncalls = 7\n";
    let expected = [
        "changed: [sip]: t1_ms (not set) → 400",
        "added: limits.concurrent \"all\": calls 7",
        "added: route \"+33\": group g",
        "removed: route \"any\": group g",
        "changed: trunk \"a\": credentials.password is replaced",
        "changed: trunk \"b\": address 192.0.2.8:5060 → 192.0.2.9:5060",
    ];
    assert_eq!(apply(&mut history, &NewConfig::Text(text)).unwrap().changes, expected);
    assert_eq!(history.diff(1, 3).unwrap(), expected);
}

#[test]
fn a_secret_decrypts_only_with_the_cluster_key_and_at_its_own_key_path() {
    let encrypted = history(TEXT).text(1).unwrap().to_owned();
    assert!(!encrypted.contains("hunter2"));
    let rotated = SecretCipher::new(&ClusterKey::first([1; 32]).next([2; 32]));
    assert_eq!(rotated.decrypt(&encrypted).unwrap(), TEXT);
    assert!(rotated.decrypt(&encrypted.replace("name = \"a\"", "name = \"c\"")).is_err());
    let other = SecretCipher::new(&ClusterKey::first([2; 32]));
    assert!(other.decrypt(&encrypted).is_err());
    assert_eq!(hide_secrets(&other.replace(&encrypted)), hide_secrets(TEXT));
}

#[test]
fn replacing_sections_keeps_the_rest_and_a_document_without_them_resets_them() {
    let mut history = history(TEXT);
    let defaults = SharedConfig::from_toml(TEXT, Path::new(NAME)).unwrap().0.quotas;
    let sections = |text: &str| NewConfig::Sections(text.parse().unwrap());
    let first = "[retention]\ncdrs = 'forever'\n[[limits.concurrent]]\nname = 'old'\ncalls = 1\n";
    apply(&mut history, &sections(first)).unwrap();
    let plan = apply(&mut history, &sections("limits.concurrent = [{ name = 'new', calls = 2 }]"))
        .unwrap();
    assert_eq!(
        plan.changes,
        [
            "added: limits.concurrent \"new\": calls 2",
            "removed: limits.concurrent \"old\": calls 1"
        ]
    );
    assert_eq!(plan.command.cdr_keep_ms, 0);
    assert!(history.cipher.decrypt(history.text(3).unwrap()).unwrap().starts_with(TEXT));
    for to in [NewConfig::Text(TEXT.to_owned()), NewConfig::Version(1)] {
        let plan = history.plan(&to, Millis(1)).unwrap();
        assert_eq!(plan.shared.quotas, defaults);
        let expected =
            ["resets [retention] to its defaults", "removes 1 of 1 concurrent call limit: \"new\""];
        assert_eq!(plan.removals, expected);
        assert!(plan.sections.iter().eq(["limits", "retention"]), "{:?}", plan.sections);
    }
}

#[test]
fn a_concurrent_call_limit_is_edited_in_any_form_of_the_limits_section() {
    let section = ConfigSection::ConcurrentLimit;
    let other = "{ name = 'other', calls = 1 }";
    for limits in [
        String::new(),
        format!("limits = {{ status = 429, concurrent = [{other}] }}\n"),
        format!("limits.concurrent = [{other}]\n"),
        "[limits]\nstatus = 429\n[[limits.concurrent]]\nname = 'other'\ncalls = 1\n[limits.concurrent.match]\ntenant = ['x']\n"
            .to_owned(),
    ] {
        let mut history = history(&format!("{limits}{TEXT}"));
        let mut edit = |change| {
            let edit = ConfigEdit { section, name: "lines".to_owned(), change };
            apply(&mut history, &NewConfig::Edited(edit)).unwrap().changes
        };
        let keys = [("calls", "7"), ("match.tenant", "acme")];
        let keys = keys.map(|(key, text)| (key.to_owned(), Some(section.read_value(key, text))));
        let described = "limits.concurrent \"lines\": calls 7; match.tenant acme";
        assert_eq!(edit(ResourceChange::Add(keys.into())), [format!("added: {described}")], "{limits}");
        assert_eq!(edit(ResourceChange::Remove), [format!("removed: {described}")], "{limits}");
    }
}

#[test]
fn only_a_whole_document_can_be_version_1() {
    let mut empty = ConfigHistory { versions: Vec::new(), ..history(TEXT) };
    let change = ResourceChange::Add(std::collections::BTreeMap::new());
    let edit = ConfigEdit { section: ConfigSection::Tenant, name: "a".to_owned(), change };
    for to in [NewConfig::Edited(edit), NewConfig::Sections(toml::Table::new())] {
        assert_matches!(empty.plan(&to, Millis(1)), Err(PlanError::NotConfigured));
    }
    let first =
        apply(&mut empty, &NewConfig::Text(format!("{TEXT}[retention]\ncdrs = '1h'"))).unwrap();
    assert_eq!(first.command.config.version, 1);
    assert!(first.warnings.concat().contains("is only 1h"), "{:?}", first.warnings);
    let back = empty.plan(&NewConfig::Version(0), Millis(1));
    assert_matches!(back, Err(PlanError::UnknownVersion(0)));
}

#[test]
fn a_plan_reports_that_it_would_lock_the_client_out() {
    let history = history(TEXT);
    let lockouts = |text: String, source: &str| {
        let plan = history.plan(&NewConfig::Text(text), Millis(1)).unwrap();
        plan.lockouts(source.parse().unwrap(), "fra").concat()
    };
    let limited = |rate| {
        format!(
            "{TEXT}[[limits.class]]\nname = \"x\"\nassured = \"{rate}\"\nburst = 1\nmatch = {{ operation = [\"api\"], source = [\"10.0.0.0/8\"] }}\n"
        )
    };
    assert!(lockouts(limited("2/min"), "10.0.0.1").contains("120 API requests"));
    assert_eq!(lockouts(limited("2/min"), "11.0.0.1") + &lockouts(limited("20/s"), "10.0.0.1"), "");
    assert!(
        lockouts(TEXT.replace(".2.8", ".2.9"), "192.0.2.8").contains("no longer belong to a trunk")
    );
    assert_eq!(lockouts(TEXT.replace(".2.8", ".2.9"), "192.0.2.7"), "");
}

/// The comment on each invalid line is part of the expected error.
const MISTAKES: &str = r#"[[trunk]]
name = "carrier-a"
adress = "192.0.2.7:5060" # unknown key "adress"; did you mean "address"?
probe = "yes" # trunk.probe: expected true or false, found a string
transport = "sctp" # "sctp" is not one of udp, tcp, tls
credentials = { username = "u", password = 4711 } # password: expected a string in quotes
[[trunk]] # the required key "address" is missing
name = "carrier-b"
redirect = "folow" # "folow" is not one of relay, follow, forward; did you mean "follow"?
credentials = { username = "u", password = "<unchanged>" } # there is no current secret
[[route]]
prefix = 49 # route.prefix: expected a string in quotes, found an integer
trunks = ["carier-a", "carrier-b"] # "carier-a"; did you mean "carrier-a"?
[[route]]
prefix = "+33"
trunks = "carrier-a" # route.trunks: expected a list in brackets
[protektion] # did you mean "protection"?
ban_duration_ms = 5 # protection.ban_duration_ms: 5 is out of range; use 1000 to
[sip]
t1_ms = -1 # -1 is out of range
tcp_for_large_requests = nope # sip.tcp_for_large_requests: invalid TOML
[retention]
cdrs = "3 moons" # "3 moons" is not a duration of at least one minute
[[limits.class]] # "al"
name = "trial"
parent = "al"
burst = 1
"#;

#[test]
fn all_errors_are_reported_at_once_without_follow_up_errors() {
    let error = apply(&mut history(TEXT), &NewConfig::Text(MISTAKES.to_owned())).unwrap_err();
    let lines = MISTAKES.lines().zip(1..);
    let expected: Vec<_> =
        lines.filter_map(|(text, line)| Some((line, text.split_once(" # ")?.1))).collect();
    assert_eq!((error.lines().count(), expected.len()), (16, 16), "{error}");
    for (actual, (line, words)) in error.lines().zip(expected) {
        assert!(
            actual.starts_with(&format!("{NAME}:{line}:")) && actual.contains(words),
            "{words}: {actual}"
        );
    }
    assert!(!error.contains("4711"));
}

#[test]
fn a_command_line_value_gets_the_type_of_its_key() {
    for (section, key, text, expected) in [
        (ConfigSection::Route, "prefix", "+49", r#""+49""#),
        (ConfigSection::Route, "strip", "1", "1"),
        (ConfigSection::Route, "strip", "many", r#""many""#),
        (ConfigSection::Route, "callers", "110, +49", r#"["110", "+49"]"#),
        (ConfigSection::Route, "times", r#""sat,sun","mon""#, r#"["sat,sun", "mon"]"#),
        (ConfigSection::Trunk, "inbound.callee", "{strip=1},{strip=2}", "[{strip=1}, {strip=2}]"),
        (ConfigSection::Trunk, "dialog_keepalive.interval_s", "0", "0"),
        (ConfigSection::Trunk, "no_such_key", "1", r#""1""#),
    ] {
        assert_eq!(
            section.read_value(key, text),
            expected.parse::<toml::Value>().unwrap(),
            "{key}"
        );
    }
}

#[test]
fn an_auth_token_survives_a_key_rotation_and_is_bound_to_its_tenant_and_cluster() {
    let key = ClusterKey::first([1; 32]);
    let mut stored = SecretCipher::new(&key).encrypt_auth_token(&"acme".into(), "secret");
    let rotated = SecretCipher::new(&key.next([2; 32]));
    assert_eq!(rotated.decrypt_auth_token(&stored).unwrap(), "secret");
    assert!(SecretCipher::new(&ClusterKey::first([2; 32])).decrypt_auth_token(&stored).is_err());
    stored.tenant = "other".into();
    assert!(rotated.decrypt_auth_token(&stored).is_err());
}

#[test]
fn an_error_has_the_line_that_was_sent_although_a_deck_keeps_its_settings() {
    let history = history("[[deck]]\nname = \"d\"\ncurrency = \"EUR\"\n");
    let text = "[[deck]]\nname = \"d\"\n[probe]\nup_after = 0\n";
    let error = history.plan(&NewConfig::Text(text.to_owned()), Millis(0)).unwrap_err().to_string();
    assert!(error.starts_with("configuration:4:12: probe.up_after"), "{error}");
}
