//! What nodes are configured with that should be the same on all of them, as digests that they tell each other: so
//! nobody finds out by a call that two nodes route a number differently.
//!
//! In the broadcast a line is a digest and what it is of. There is one for each kind of thing, and one for each thing if
//! there is room. Only nodes of one version are compared: another one may have other settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use holdline_cluster::gossip::TOPIC_BYTES;
use holdline_config::{SharedConfig, TrunkConfig, TrunkTls};
use holdline_routing::dice::fnv;

/// Digests by what they are of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConfigDigest {
    kinds: BTreeMap<String, String>,
    things: BTreeMap<String, String>,
}

impl ConfigDigest {
    /// `shared`: what is in force.
    pub(crate) fn of(shared: &SharedConfig) -> Self {
        let mut digest = Self::default();
        // Where its certificates lie is each node's own affair.
        let trunks = shared.trunks.iter().map(|trunk| {
            let tls = TrunkTls { identity: None, ..trunk.tls.clone() };
            (trunk.name.to_string(), of(&TrunkConfig { tls, ..trunk.clone() }))
        });
        digest.add("trunk", trunks);
        digest.add("trunk group", shared.groups.iter().map(|it| (it.name.to_string(), of(it))));
        digest.add("route", shared.routes.iter().map(|it| (it.id().to_owned(), of(it))));
        digest.add("barring", shared.barrings.iter().map(|it| (it.name.to_string(), of(it))));
        digest.kinds.insert("[registrar]".to_owned(), of(&shared.registrar));
        digest.kinds.insert("the times of calls in [sip]".to_owned(), of(&shared.calls));
        digest
    }

    fn add(&mut self, kind: &str, things: impl Iterator<Item = (String, String)>) {
        let things: BTreeMap<_, _> =
            things.map(|(name, digest)| (format!("{kind} {name:?}"), digest)).collect();
        self.kinds.insert(format!("{kind}s"), of(&things));
        self.things.extend(things);
    }

    /// What is told.
    pub(crate) fn text(&self) -> String {
        let lines = |digests: &BTreeMap<String, String>| {
            digests.iter().map(|(what, digest)| format!("{digest} {what}\n")).collect::<String>()
        };
        let (kinds, things) = (lines(&self.kinds), lines(&self.things));
        if kinds.len() + things.len() > TOPIC_BYTES { kinds } else { kinds + &things }
    }

    /// What differs at a node that tells this.
    pub(crate) fn differences(&self, told: &str) -> Vec<String> {
        let lines = told.lines().filter_map(|line| line.split_once(' '));
        let theirs: BTreeMap<&str, &str> = lines.map(|(digest, what)| (what, digest)).collect();
        let differs = |what: &str, ours: Option<&String>| {
            theirs.get(what).copied() != ours.map(String::as_str)
        };
        let mut found = Vec::new();
        for (kind, _) in self.kinds.iter().filter(|(kind, ours)| differs(kind, Some(ours))) {
            let is_of_kind = |what: &&str| {
                let name = what.strip_prefix(kind.trim_end_matches('s'));
                name.is_some_and(|name| name.starts_with(" \""))
            };
            let told: Vec<&str> = theirs.keys().copied().filter(is_of_kind).collect();
            let ours = self.things.keys().map(String::as_str).filter(is_of_kind);
            let both: BTreeSet<&str> = told.iter().copied().chain(ours).collect();
            let things = both.into_iter().filter(|what| differs(what, self.things.get(*what)));
            // Without room for each thing, only that there is a difference is known.
            if told.is_empty() {
                found.push(kind.clone());
            } else {
                found.extend(things.map(str::to_owned));
            }
        }
        found
    }
}

/// Of what the text says by which programmers see it: nothing secret is in there.
fn of(value: &impl Debug) -> String {
    format!("{:08x}", fnv(format!("{value:?}").as_bytes()) >> 32)
}

/// Where it is told.
pub(crate) const TOPIC: &str = "config";

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn digest(more: &str) -> ConfigDigest {
        let text = format!(
            "[node]\nid = 1\ndata_dir = \"data\"\n[cluster]\nname = \"test\"\nkey = \"{}\"\n\
             members = [{{ id = 1, rpc = \"127.0.0.11:7060\" }}]\n[sip]\naddresses = [\"127.0.0.11:5060\"]\n{more}\n\
             [[trunk]]\nname = \"a\"\naddress = \"127.0.0.1:5070\"\n[[route]]\nprefix = \"\"\ntrunks = [\"a\"]\n",
            "0b".repeat(32)
        );
        let config = holdline_config::Config::from_toml(&text, Path::new("node.toml")).unwrap();
        ConfigDigest::of(&config.shared)
    }

    #[test]
    fn what_differs_is_named() {
        let ours = digest("");
        assert!(ours.differences(&digest("max_calls = 7").text()).is_empty(), "each node's own");
        let trunk = "[[trunk]]\nname = \"b\"\naddress = \"127.0.0.2:5071\"\n";
        let route = "[[route]]\nprefix = \"+49\"\ntrunks = [\"a\"]\n";
        let theirs = digest(&format!("t1_ms = 400\n{trunk}{route}"));
        let both = ["route \"+49\"", "the times of calls in [sip]", "trunk \"b\""];
        assert_eq!(ours.differences(&theirs.text()), both);
        assert_eq!(theirs.differences(&ours.text()), both);
    }

    #[test]
    fn of_many_things_it_is_told_that_they_differ() {
        let route = |n: u32| format!("[[route]]\nprefix = \"+49{n}\"\ntrunks = [\"a\"]\n");
        let many: String = (100..400).map(route).collect();
        let (ours, theirs) = (digest(&many), digest(&(many.clone() + &route(999))));
        assert!(theirs.text().len() < TOPIC_BYTES);
        assert_eq!(ours.differences(&theirs.text()), ["routes"]);
    }
}
