//! Property tests with random documents and edits: nothing panics, every rejection has a message, no
//! secret is displayed or stored in plaintext, and an accepted document can be applied again
//! unchanged. Set `PROPTEST_CASES` for a longer run.

use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::tests::{apply, history};
use super::*;
use crate::load::CLUSTER_KEYS;
use crate::tests::with_defaults;
use crate::{CLUSTER_EXAMPLE, ConfigKey, ConfigSection, ResourceChange, hide_secrets};

const SECRET: &str = "correct-horse";

/// The example without comments, with a secret and with the defaults of the sections that it omits.
static START: LazyLock<ConfigHistory> = LazyLock::new(|| {
    let omitted = CLUSTER_KEYS.iter().filter(|key| {
        !key.is_list && !key.keys.is_empty() && !CLUSTER_EXAMPLE.contains(&format!("[{}", key.name))
    });
    let defaults: String = omitted.map(|key| with_defaults(key.name, &key.keys)).collect();
    let lines = CLUSTER_EXAMPLE.lines().chain(defaults.lines());
    let lines = lines
        .filter_map(|line| line.split('#').next())
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let secret =
        format!("[[trunk]]\ncredentials = {{ username = \"u\", password = \"{SECRET}\" }}");
    history(&lines.collect::<Vec<_>>().join("\n").replacen("[[trunk]]", &secret, 1))
});

fn value() -> impl Strategy<Value = String> {
    let known = "0 1 7 -1 65536 9223372036854775807 18446744073709551615 1.5 nan true \"\" \"é\" [] [[]] [1] {} \
        [{}] {a=1} 1979-05-27 \"<unchanged>\" \"encrypted:AA\" ' [ { carrier-a,office 192.0.2.1:5060 acme";
    prop_oneof![5 => select(known.split(' ').collect::<Vec<_>>()).prop_map(str::to_owned), 1 => ".{0,8}"]
}

fn key() -> impl Strategy<Value = String> {
    fn names(keys: &[ConfigKey]) -> Vec<&'static str> {
        keys.iter().flat_map(|key| [vec![key.name], names(&key.keys)].concat()).collect()
    }
    let known = select(names(&CLUSTER_KEYS)).prop_map(str::to_owned);
    prop_oneof![known, "probe|tenant|strip|credentials(\\.(password|username|x)){0,2}|[a.\"é]{0,9}"]
}

fn check_change(to: &NewConfig) {
    let mut history = START.clone();
    let plan = match apply(&mut history, to) {
        Ok(plan) => plan,
        Err(error) => return assert!(!error.is_empty() && !error.contains(SECRET), "{error}"),
    };
    let stored = &plan.command.config.text;
    assert!(!format!("{stored} {:?} {:?}", plan.changes, plan.warnings).contains(SECRET));
    let again = apply(&mut history, &NewConfig::Text(hide_secrets(stored))).unwrap();
    assert_eq!((&again.command.config.text, &again.shared), (stored, &plan.shared));
    if let NewConfig::Edited(edit) = to {
        assert!(plan.changes.len() <= 1, "{:?}", plan.changes);
        assert_eq!(
            edit.section.find(stored, &edit.name).is_err(),
            edit.change == ResourceChange::Remove
        );
    }
}

proptest! {
    #[test]
    fn any_document(mutations in prop::collection::vec((any::<[Index; 2]>(), 0..9, key(), value()), 1..4)) {
        let text = hide_secrets(START.text(1).unwrap());
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        for ([at, other], kind, key, value) in mutations {
            let at = at.index(lines.len());
            let line = &lines[at];
            lines[at] = match kind {
                0 => String::new(),
                1 => other.get(&lines).clone(),
                2 => line.chars().take(other.index(line.len() + 1)).collect(),
                3 => format!("{line}\n{key} = {value}"),
                4 => format!("[{line}]"),
                _ => format!("{}= {value}", line.split('=').next().unwrap()),
            };
        }
        check_change(&NewConfig::Text(lines.join("\n")));
    }

    #[test]
    fn any_edit(
        (section, known) in select(vec![
            (ConfigSection::Trunk, "carrier-a"),
            (ConfigSection::TrunkGroup, "carriers"),
            (ConfigSection::Route, "any"),
            (ConfigSection::Tenant, "acme"),
            (ConfigSection::Profile, "office-de"),
            (ConfigSection::Domain, "example.com"),
            (ConfigSection::ConcurrentLimit, "lines"),
        ]),
        name in prop::option::weighted(0.3, "[a+1\"\né]{0,3}"),
        kind in 0..5,
        keys in prop::collection::vec((key(), prop::option::weighted(0.8, value())), 0..3),
    ) {
        let read = |(key, text): (String, Option<String>)| (key.clone(), text.map(|text| section.read_value(&key, &text)));
        let keys = keys.into_iter().map(read).collect();
        let change = match kind {
            0 => ResourceChange::Add(keys),
            1 => ResourceChange::Put(keys),
            2 => ResourceChange::Remove,
            _ => ResourceChange::Set(keys),
        };
        check_change(&NewConfig::Edited(ConfigEdit { section, name: name.unwrap_or_else(|| known.to_owned()), change }));
    }
}
