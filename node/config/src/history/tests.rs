use super::*;
use crate::{CLUSTER_EXAMPLE, ClusterKey, ConfigSection, ThingChange, hide_secrets};

const TEXT: &str = r#"# ours
[[trunk]]
name = "a"
address = "192.0.2.7:5060" # the old one
tenant = "acme"
credentials = { username = "u", password = "hunter2" }

[[trunk]]
name = "b"
address = "192.0.2.8:5060"
tenant = "acme"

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
        seal: ConfigSeal::new(&ClusterKey::first([1; 32])),
    };
    apply(&mut history, &NewConfig::Text(text.to_owned())).unwrap();
    history
}

pub(super) fn apply(history: &mut ConfigHistory, to: &NewConfig) -> Result<ConfigPlan, String> {
    let plan = history.plan(to, Millis(1)).map_err(|error| error.to_string())?;
    history.versions.push(Arc::new(plan.command.config.clone()));
    Ok(plan)
}

/// The text after a command as it is typed.
fn edited(section: ConfigSection, line: &str) -> Result<String, String> {
    let mut words = line.split(' ');
    let (verb, name) = (words.next().unwrap(), words.next().unwrap().to_owned());
    let keys = words.map(|word| word.split_once('=').unwrap());
    let keys = keys
        .map(|(key, it)| (key.to_owned(), (!it.is_empty()).then(|| section.read_value(key, it))));
    let change = match verb {
        "add" => ThingChange::Add(keys.collect()),
        "set" => ThingChange::Set(keys.collect()),
        _ => ThingChange::Remove,
    };
    let mut history = history(TEXT);
    let plan = apply(&mut history, &NewConfig::Edited(ConfigEdit { section, name, change }))?;
    Ok(history.seal.open(&plan.command.config.text).unwrap())
}

#[test]
fn one_thing_changes_and_the_rest_stays_as_it_was_written() {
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
fn a_new_thing_takes_no_rules_from_the_one_before() {
    let text = "[[trunk]]\nname = \"a\"\n[[trunk.inbound.callee]]\nstrip = 1\n\
        [[trunk.outbound.callee]]\nstrip = 2\n[[trunk.inbound.caller]]\nstrip = 3\n";
    let change = ThingChange::Add(std::collections::BTreeMap::new());
    let edit = ConfigEdit { section: ConfigSection::Trunk, name: "b".to_owned(), change };
    assert_eq!(edit.apply(text).unwrap(), format!("{text}\n[[trunk]]\nname = \"b\"\n"));
}

#[test]
fn what_is_needed_stays_and_names_are_not_mixed_up() {
    for (section, line, expected) in [
        (ConfigSection::Trunk, "remove a", "trunk \"a\" is needed by trunk_group \"g\""),
        (ConfigSection::TrunkGroup, "remove g", "is needed by route \"any\""),
        (ConfigSection::Tenant, "remove acme", "is needed by trunk \"a\", trunk \"b\""),
        (ConfigSection::Tenant, "set acne", "(did you mean \"acme\"?)"),
        (ConfigSection::Tenant, "add acme", "there is a tenant \"acme\""),
        (ConfigSection::Trunk, "set b name=c", "another name"),
    ] {
        let error = edited(section, line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn changes_are_said_in_sentences_without_secrets() {
    let mut history = history(TEXT);
    let shown = hide_secrets(history.text(1).unwrap());
    assert_eq!(apply(&mut history, &NewConfig::Text(shown)).unwrap().changes, [""; 0]);
    let text =
        TEXT.replace(".2.8", ".2.9").replace("hunter2", "x").replace("x = \"\"", "x = \"+33\"")
            + "[sip]\nt1_ms = 400\n[[limits.concurrent]]\nname = \"all\"\ncalls = 7\n";
    let expected = [
        "changed: [sip]: t1_ms (not set) → 400",
        "new: limits.concurrent \"all\": calls 7",
        "new: route \"+33\": group g",
        "gone: route \"any\": group g",
        "changed: trunk \"a\": credentials.password is replaced",
        "changed: trunk \"b\": address 192.0.2.8:5060 → 192.0.2.9:5060",
    ];
    assert_eq!(apply(&mut history, &NewConfig::Text(text)).unwrap().changes, expected);
    assert_eq!(history.diff(1, 3).unwrap(), expected);
}

#[test]
fn secrets_are_opened_by_this_cluster_s_keys_alone_and_only_in_their_place() {
    let sealed = history(TEXT).text(1).unwrap().to_owned();
    assert!(!sealed.contains("hunter2"));
    let exchanged = ConfigSeal::new(&ClusterKey::first([1; 32]).next([2; 32]));
    assert_eq!(exchanged.open(&sealed).unwrap(), TEXT);
    assert!(exchanged.open(&sealed.replace("name = \"a\"", "name = \"c\"")).is_err());
    let other = ConfigSeal::new(&ClusterKey::first([2; 32]));
    assert!(other.open(&sealed).is_err());
    assert_eq!(hide_secrets(&other.replace(&sealed)), hide_secrets(TEXT));
}

#[test]
fn replacing_sections_keeps_the_rest_and_a_document_without_them_resets_them() {
    let mut history = history(TEXT);
    let defaults = SharedConfig::from_toml(TEXT, Path::new(NAME)).unwrap().0.quotas;
    let sections = |text: &str| NewConfig::Sections(text.parse().unwrap());
    let first = "[retention]\ncdrs = 'forever'\n[[limits.concurrent]]\nname = 'old'\ncalls = 1\n";
    apply(&mut history, &sections(first)).unwrap();
    let plan = apply(&mut history, &sections("limits.concurrent = [{ name = 'new', calls = 2 }]")).unwrap();
    assert_eq!(plan.changes, ["new: limits.concurrent \"new\": calls 2", "gone: limits.concurrent \"old\": calls 1"]);
    assert_eq!((plan.command.cdr_keep_ms, plan.shortens_retention), (0, false));
    assert!(history.seal.open(history.text(3).unwrap()).unwrap().starts_with(TEXT));
    for to in [NewConfig::Text(TEXT.to_owned()), NewConfig::Version(1)] {
        let plan = history.plan(&to, Millis(1)).unwrap();
        assert_eq!((&plan.shared.quotas, plan.shortens_retention), (&defaults, true));
        assert!(plan.warnings[0].contains("older than 90d"), "{:?}", plan.warnings);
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
        assert_eq!(edit(ThingChange::Add(keys.into())), [format!("new: {described}")], "{limits}");
        assert_eq!(edit(ThingChange::Remove), [format!("gone: {described}")], "{limits}");
    }
}

#[test]
fn only_a_whole_document_can_be_version_1() {
    let mut empty = ConfigHistory { versions: Vec::new(), ..history(TEXT) };
    let change = ThingChange::Add(std::collections::BTreeMap::new());
    let edit = ConfigEdit { section: ConfigSection::Tenant, name: "a".to_owned(), change };
    for to in [NewConfig::Edited(edit), NewConfig::Sections(toml::Table::new())] {
        assert!(matches!(empty.plan(&to, Millis(1)), Err(PlanError::NotConfigured)));
    }
    let first = apply(&mut empty, &NewConfig::Text(format!("{TEXT}[retention]\ncdrs = '1h'"))).unwrap();
    assert_eq!((first.command.config.version, first.shortens_retention), (1, false));
    let back = empty.plan(&NewConfig::Version(0), Millis(1));
    assert!(matches!(back, Err(PlanError::UnknownVersion(0))));
}

#[test]
fn who_would_be_cut_off_is_told() {
    let history = history(TEXT);
    let told = |text: String, source: &str| {
        let plan = history.plan(&NewConfig::Text(text), Millis(1)).unwrap();
        plan.lockouts(source.parse().unwrap(), "fra").concat()
    };
    let limited = |rate| {
        format!(
            "{TEXT}[[limits.class]]\nname = \"x\"\nassured = \"{rate}\"\nburst = 1\nmatch = {{ operation = [\"api\"], source = [\"10.0.0.0/8\"] }}\n"
        )
    };
    assert!(told(limited("2/min"), "10.0.0.1").contains("120 API requests"));
    assert_eq!(told(limited("2/min"), "11.0.0.1") + &told(limited("20/s"), "10.0.0.1"), "");
    assert!(told(TEXT.replace(".2.8", ".2.9"), "192.0.2.8").contains("no longer belong to a trunk"));
    assert_eq!(told(TEXT.replace(".2.8", ".2.9"), "192.0.2.7"), "");
}

/// Each line with a mistake says what is to be said of it.
const MISTAKES: &str = r#"[[trunk]]
name = "carrier-a"
adress = "192.0.2.7:5060" # "adress"; did you mean "address"? known here: name, tenant
probe = "yes" # "yes", expected true or false
transport = "sctp" # "sctp" is not a transport; write udp, tcp
credentials = { username = "u", password = 4711 } # a secret is a text in quotes
[[trunk]] # the key "address" is missing
name = "carrier-b"
redirect = "folow" # `folow`, expected `relay` or `follow`; did you mean "follow"?
credentials = { username = "u", password = "<unchanged>" } # no secret here
[[route]]
prefix = 49 # `49`, expected a string
trunks = ["carier-a", "carrier-b"] # "carier-a"; did you mean "carrier-a"?
[[route]]
prefix = "+33"
trunks = "carrier-a" # "carrier-a", expected a list
[protektion] # did you mean "protection"?
ban_duration_ms = 5 # 5 is out of range; give a value from 1000 to
[sip]
t1_ms = -1 # `-1`, expected a whole number
large_over_tcp = nope # [sip] large_over_tcp
[retention]
cdrs = "3 weeks" # "3 weeks" is no time of a minute or more; write "90d"
[[limits.class]]
name = "trial" # the parent "al", which is not defined
parent = "al"
burst = 1
"#;

#[test]
fn all_mistakes_are_named_at_once_and_nothing_else() {
    let error = apply(&mut history(TEXT), &NewConfig::Text(MISTAKES.to_owned())).unwrap_err();
    let lines = MISTAKES.lines().zip(1..);
    let expected: Vec<_> =
        lines.filter_map(|(it, line)| Some((line, it.split_once(" # ")?.1))).collect();
    assert_eq!((error.lines().count(), expected.len()), (16, 16), "{error}");
    for (told, (line, words)) in error.lines().zip(expected) {
        assert!(
            told.starts_with(&format!("{NAME}:{line}:")) && told.contains(words),
            "{words}: {told}"
        );
    }
    assert!(!error.contains("4711"));
}

#[test]
fn the_example_is_valid_and_its_comments_show_the_defaults() {
    let is_setting =
        |line: &&str| line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' '));
    let lines =
        CLUSTER_EXAMPLE.lines().map(|it| it.strip_prefix("# ").filter(is_setting).unwrap_or(it));
    let full = lines.collect::<Vec<_>>().join("\n");
    assert!(full.contains("\nt1_ms"));
    let read = |text: &str| SharedConfig::from_toml(text, Path::new(NAME)).unwrap();
    assert_eq!(read(&full), (read(CLUSTER_EXAMPLE).0, Vec::new()));
}
