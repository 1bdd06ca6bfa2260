//! What a new configuration of the cluster changes, in sentences, and what is probably not meant.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};
use std::path::Path;

use holdline_routing::{Route, TrunkGroup};
use holdline_sip::transaction::TimerConfig;

use super::secret::restore_secrets;
use super::{ConfigError, SharedConfig, TrunkConfig};

/// A new text, checked and held against what is in force.
#[derive(Clone, Debug)]
pub struct ConfigPlan {
    /// The text with its secrets.
    pub text: String,
    /// What it says.
    pub shared: SharedConfig,
    /// What it changes, a sentence each.
    pub changes: Vec<String>,
    /// What is allowed but probably not meant.
    pub warnings: Vec<String>,
}

impl ConfigPlan {
    /// Checks a text that is to follow on `before`, the text in force and what it says. `path` and `timers` as for
    /// [`SharedConfig::from_toml`].
    ///
    /// # Errors
    /// As for [`SharedConfig::from_toml`], or a secret is to stay that there is none of.
    pub fn new(
        text: &str,
        path: &Path,
        timers: TimerConfig,
        before: (&str, &SharedConfig),
    ) -> Result<Self, ConfigError> {
        let text = restore_secrets(text, before.0, path)?;
        let (shared, warnings) = SharedConfig::from_toml(&text, path, timers)?;
        let changes = before.1.changes(&shared);
        Ok(Self { text, shared, changes, warnings })
    }
}

impl SharedConfig {
    /// What another one changes, a sentence each.
    #[must_use]
    pub fn changes(&self, new: &Self) -> Vec<String> {
        let trunk = |trunk: &TrunkConfig| format!("at {}, tenant {}", trunk.address, trunk.tenant);
        let members = |group: &TrunkGroup| names(group.members.iter().map(|member| &member.trunk));
        let target = |route: &Route| match &route.group {
            Some(group) => format!("to group {group}"),
            None => format!("to {}", names(&route.trunks)),
        };
        let mut found = Vec::new();
        let name = |trunk: &TrunkConfig| format!("trunk \"{}\"", trunk.name);
        compare((&self.trunks, &new.trunks), name, trunk, changed_trunk, &mut found);
        let name = |group: &TrunkGroup| format!("trunk group \"{}\"", group.name);
        compare((&self.groups, &new.groups), name, members, changed_group, &mut found);
        let name = |route: &Route| match route.prefix.as_str() {
            "" => "numbers without a route of their own".to_owned(),
            prefix => format!("numbers with {prefix}"),
        };
        compare((&self.routes, &new.routes), name, target, changed_route, &mut found);
        let (old, new) = (&self.trunk_health, &new.trunk_health);
        for (section, differs) in
            [("[probe]", old.probe != new.probe), ("[breaker]", old.breaker != new.breaker)]
        {
            if differs {
                found.push(format!("{section} has other values"));
            }
        }
        found
    }
}

/// Things of one kind, by their names: new, gone, or changed in what `differs` tells.
fn compare<T: PartialEq>(
    (old, new): (&[T], &[T]),
    name: impl Fn(&T) -> String,
    about: impl Fn(&T) -> String,
    differs: impl Fn(&T, &T) -> Vec<String>,
    found: &mut Vec<String>,
) {
    let by_name =
        |things: &[T]| -> BTreeMap<String, usize> { things.iter().map(&name).zip(0..).collect() };
    let (before, after) = (by_name(old), by_name(new));
    let all: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for name in all {
        let was = before.get(name).and_then(|at| old.get(*at));
        let is = after.get(name).and_then(|at| new.get(*at));
        match (was, is) {
            (None, Some(is)) => found.push(format!("new: {name}, {}", about(is))),
            (Some(was), None) => found.push(format!("gone: {name}, {}", about(was))),
            (Some(was), Some(is)) if was != is => {
                found.push(format!("changed: {name}: {}", differs(was, is).join("; ")));
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
    }
}

fn changed_trunk(old: &TrunkConfig, new: &TrunkConfig) -> Vec<String> {
    let TrunkConfig { name: _, tenant, address, transport, proxy, sources, probe, policy, tls } =
        new;
    let next = |trunk: &TrunkConfig| trunk.proxy.as_ref().map(|proxy| proxy.address.to_string());
    let (was, is) = (&old.policy, policy);
    let told = [
        turned("address", &old.address, address),
        turned("tenant", &old.tenant, tenant),
        turned("transport", old.transport.param(), transport.param()),
        (old.proxy != *proxy).then(|| {
            let none = || "none".to_owned();
            format!("proxy {} → {}", next(old).unwrap_or_else(none), next(new).unwrap_or_else(none))
        }),
        other("sources", &old.sources, sources),
        turned("probe", old.probe, *probe),
        other("auth", &was.proof, &is.proof),
        other("credentials", &was.credentials, &is.credentials),
        other("redirect", &was.redirect, &is.redirect),
        other("alive", &was.alive, &is.alive),
        other("trusted", &was.trust, &is.trust),
        other("transit", &was.transit, &is.transit),
        other("what TLS expects and shows", &old.tls, tls),
    ];
    told.into_iter().flatten().collect()
}

fn changed_group(old: &TrunkGroup, new: &TrunkGroup) -> Vec<String> {
    let told = [
        other("policy", &old.policy, &new.policy),
        other("when_down", &old.when_down, &new.when_down),
        (old.members != new.members).then(|| {
            let members = |of: &TrunkGroup| names(of.members.iter().map(|member| &member.trunk));
            format!("members {} → {}", members(old), members(new))
        }),
    ];
    told.into_iter().flatten().collect()
}

fn changed_route(old: &Route, new: &Route) -> Vec<String> {
    let target = |route: &Route| names(route.trunks.iter().chain(&route.group));
    let told = [
        turned("to", target(old), target(new)),
        turned("strip", old.strip, new.strip),
        turned("emergency", old.emergency, new.emergency),
    ];
    told.into_iter().flatten().collect()
}

fn turned<T: PartialEq + Display>(what: &str, old: T, new: T) -> Option<String> {
    (old != new).then(|| format!("{what} {old} → {new}"))
}

/// For what has no short form.
fn other<T: PartialEq + Debug>(what: &str, old: &T, new: &T) -> Option<String> {
    (old != new).then(|| what.to_owned())
}

fn names<'a>(names: impl IntoIterator<Item = &'a holdline_model::Name>) -> String {
    names.into_iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "[[trunk]]\nname = \"a\"\naddress = \"192.0.2.7:5060\"\n\
        credentials = { username = \"u\", password = \"p\" }\n\
        [[trunk]]\nname = \"b\"\naddress = \"192.0.2.8:5060\"\n\
        [[trunk_group]]\nname = \"g\"\nmembers = [{ trunk = \"a\" }]\n\
        [[route]]\nprefix = \"+49\"\ngroup = \"g\"\n[[route]]\nprefix = \"\"\ntrunks = [\"b\"]\n";

    fn plan(text: &str) -> Result<ConfigPlan, String> {
        let (path, timers) = (Path::new("c.toml"), TimerConfig::default());
        let before = SharedConfig::from_toml(BEFORE, path, timers).unwrap().0;
        ConfigPlan::new(text, path, timers, (BEFORE, &before)).map_err(|error| error.to_string())
    }

    #[test]
    fn changes_are_said_in_sentences() {
        assert!(plan(BEFORE).unwrap().changes.is_empty());
        let text = BEFORE
            .replace("192.0.2.8", "192.0.2.9")
            .replace("password = \"p\"", "password = \"q\"")
            .replace(
                "[[route]]\nprefix = \"\"\ntrunks = [\"b\"]",
                "[[route]]\nprefix = \"+33\"\ntrunks = [\"b\"]",
            )
            .replace("group = \"g\"", "trunks = [\"a\", \"b\"]")
            + "[probe]\ninterval_ms = 5000\n";
        assert_eq!(
            plan(&text).unwrap().changes,
            [
                "changed: trunk \"a\": credentials",
                "changed: trunk \"b\": address 192.0.2.8:5060 → 192.0.2.9:5060; sources",
                "new: numbers with +33, to b",
                "changed: numbers with +49: to g → a, b",
                "gone: numbers without a route of their own, to b",
                "[probe] has other values",
            ]
        );
        assert_eq!(plan(&text).unwrap().warnings, ["no route leads to trunk group \"g\""]);
    }

    #[test]
    fn secrets_that_are_not_shown_stay() {
        let plan = plan(&crate::hide_secrets(BEFORE)).unwrap();
        assert_eq!((plan.text.as_str(), plan.changes), (BEFORE, Vec::new()));
    }
}
