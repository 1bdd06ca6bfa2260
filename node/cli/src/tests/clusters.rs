//! Tests of `--clusters`, with a cluster for each context.

use std::fs;
use std::io::{BufReader, Read};

use super::*;
use crate::contexts::TEST_FILE;

const NOWHERE: &str = "http://127.0.0.1:9";

/// An operator's directory, with the contexts, `cluster.toml` and an empty overlay for each context.
struct Workstation(tempfile::TempDir);

impl Workstation {
    fn new(contexts: &[(&str, &str)]) -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        let mut text = String::new();
        for (name, url) in contexts {
            text += &format!("[context.{name}]\nurls = [\"{url}\"]\ntoken = \"{TOKEN}\"\n");
            this.write(&format!("cluster.{name}.toml"), "");
        }
        this.write("contexts", &text);
        this.write("cluster.toml", "[[tenant]]\nname = \"acme\"\n");
        TEST_FILE.set(Some(this.0.path().join("contexts")));
        this
    }

    fn write(&self, name: &str, text: &str) {
        holdline_config::files::replace(&self.0.path().join(name), text, 0o600).unwrap();
    }

    fn run(&self, line: &str) -> Ran {
        self.run_with(line, |output| output)
    }

    /// `DIR` in the line stands for the directory.
    fn run_with(&self, line: &str, at: impl FnOnce(Console) -> Console) -> Ran {
        let line = format!("holdline {line}").replace("DIR", self.0.path().to_str().unwrap());
        let args = Args::try_parse_from(line.split(' ')).unwrap();
        let out = Buffer::default();
        let mut output = at(Console::plain(Box::new(out.clone()), Box::new(Buffer::default())));
        let result = run(args, &NoNode, &mut output);
        Ran { out: out.text(), result }
    }

    fn shown(&self, line: &str) -> String {
        let ran = self.run(line);
        ran.assert_success();
        ran.out
    }

    /// Rolls out to `eu` and `us`. Between the plan and the first change, a colleague runs a command.
    fn apply_after(&self, cluster: &TestCluster, command: &'static [&'static str]) -> Ran {
        let url = cluster.url.clone();
        let colleague = move || {
            holdline(&[command, &["--url", url.as_str()]].concat()).assert_success();
        };
        let input = Box::new(BufReader::new(SlowOperator(Some(Box::new(colleague)))));
        self.run_with(&format!("{APPLY} eu,us"), |output| output.with_input(input))
    }

    #[track_caller]
    fn fails(&self, line: &str, code: u8, parts: &[&str]) {
        let (found, error) = self.run(line).error();
        has(&error, parts);
        assert_eq!(found, code, "{error}");
    }
}

const SHARED: &str = "[[trunk]]\nname = \"a\"\n[[route]]\nprefix = \"\"\ntrunks = [\"a\"]\n\
    [alarms]\nraise_after_ms = 3600000\n[protection]\noverload = false\n";

const OVERLAY: &str = "[[trunk]]\nname = \"a\"\naddress = \"NET.31:PORT\"\n";

const BARRING: &str = "[[barring]]\nname = \"premium\"\nprefixes = [\"+49137\"]\n";

const APPLY: &str = "config apply DIR/cluster.toml --observe 0s --clusters";

/// Returns the clusters `eu` and `us`, and files that add a barring to both. `us` has one node.
fn two_clusters(eu_nodes: u8) -> (TestCluster, TestCluster, Workstation) {
    let config = SHARED.replacen("[[trunk]]\nname = \"a\"\n", OVERLAY, 1);
    let setup = Setup { config: Some(config), ..Setup::default() };
    let eu = Setup { nodes: eu_nodes, ..setup.clone() }.start();
    let us = setup.start();
    let contexts = [("eu", &*eu.url), ("us", &*us.url), ("twin", &*eu.url), ("gone", NOWHERE)];
    let operator = Workstation::new(&contexts);
    operator.write("cluster.toml", &format!("{SHARED}{BARRING}"));
    for (name, cluster) in [("eu", &eu), ("us", &us), ("twin", &eu)] {
        operator.write(&format!("cluster.{name}.toml"), &cluster.fill_in(OVERLAY));
        cluster.wait_until_green();
    }
    (eu, us, operator)
}

#[test]
fn slips_are_rejected_before_any_cluster_is_contacted() {
    let operator = Workstation::new(&[("eu", NOWHERE), ("us", NOWHERE)]);
    let rejects = |line: &str, part: &str| operator.fails(line, USAGE, &[part]);
    rejects(&format!("{APPLY} eu,us,eu"), "names \"eu\" twice");
    rejects(&format!("{APPLY} eu,asia"), "context \"asia\" does not exist");
    rejects(&format!("{APPLY} eu --context us"), "--context cannot be combined");
    rejects(&format!("{APPLY} eu,us --if-version 1"), "needs a single cluster");
    rejects("config plan - --clusters eu", "standard input");
    rejects("config apply DIR/cluster.toml --context us", "form one configuration");
    rejects("config apply DIR/cluster.us.toml", "pass the first, with --clusters us");
    let path = |name: &str| operator.0.path().join(name);
    fs::rename(path("cluster.us.toml"), path("cluster.usa.toml")).unwrap();
    rejects(&format!("{APPLY} eu,us"), "cluster.us.toml does not exist");
    operator.write("cluster.us.toml", "");
    rejects(&format!("{APPLY} all"), "cluster.usa.toml belongs to no saved context");
}

#[test]
fn nothing_is_changed_unless_every_cluster_accepts_the_plan() {
    let (eu, us, operator) = two_clusters(1);
    let planned = operator.shown("config plan DIR/cluster.toml --clusters us,eu");
    assert!(planned.starts_with("us ("), "{planned}");
    assert_eq!(planned.matches("added: barring \"premium\"").count(), 2, "{planned}");
    assert_eq!(planned.matches("dry run, nothing was changed").count(), 2, "{planned}");
    let parts = ["gone: no node is reachable", "use --clusters eu,us"];
    operator.fails(&format!("{APPLY} eu,gone,us"), UNREACHABLE, &parts);
    operator.fails(&format!("{APPLY} eu,twin"), USAGE, &["eu and twin are the same cluster"]);
    operator.write("cluster.toml", &SHARED.replace("prefix = \"\"", "prefix = \"+49\""));
    let parts = ["In eu, this removes 1 of 1 route", "In us, this removes", "add --yes"];
    operator.fails(&format!("{APPLY} eu,us"), FAILED, &parts);
    operator.write("cluster.us.toml", &us.fill_in(&format!("{OVERLAY}probe = 7\n")));
    let parts = ["us: Invalid configuration", "cluster.us.toml:4:9: trunk.probe"];
    operator.fails(&format!("{APPLY} eu,us --yes"), USAGE, &parts);
    assert_eq!([eu.config().0, us.config().0], [1, 1]);
}

#[test]
fn a_document_and_a_deck_reach_every_cluster_and_a_second_run_changes_nothing() {
    let (eu, us, operator) = two_clusters(1);
    let applied = operator.shown(&format!("{APPLY} eu,us"));
    has(&applied, &["added: barring \"premium\"", "eu changed 1 2 us changed 1 2"]);
    assert!(!applied.contains("dry run"), "{applied}");
    for cluster in [&eu, &us] {
        has(&cluster.config().1, &["premium", &cluster.fill_in("NET.31:PORT")]);
    }
    let again = operator.shown(&format!("{APPLY} eu,us -o json"));
    let again: serde_json::Value = serde_json::from_str(&again).unwrap();
    assert_eq!(again["items"][1]["state"], "up_to_date", "{again}");

    operator.write("rates.csv", "prefix,rate (EUR)\n49,0.0035\n");
    let import = "deck apply a DIR/rates.csv --yes --observe 0s --clusters eu,us";
    has(&operator.shown(import), &["rows: 1, prefixes: 1", "eu changed 2 3 us changed 2 3"]);
    has(&operator.shown(import), &["eu up to date 3 3 us up to date 3 3"]);
    has(&shown(&us, &["deck", "lookup", "+4930"]), &["0.0035 EUR"]);

    let status = operator.run("status --clusters gone,us");
    assert_eq!(status.result.unwrap(), ExitCode::from(UNREACHABLE));
    has(&status.out, &["gone unknown - - - - no node is reachable", " us ", " 1/1 0 3 "]);
}

/// An operator who confirms, but only after a colleague has done something.
struct SlowOperator(Option<Box<dyn FnOnce() + Send>>);

impl Read for SlowOperator {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let Some(colleague) = self.0.take() else { return Ok(0) };
        colleague();
        b"y\n".as_slice().read(buffer)
    }
}

#[test]
fn a_rollout_stops_at_the_first_failure_and_the_same_command_continues_it() {
    let (eu, us, operator) = two_clusters(1);
    let apply_after_a_change_to = |cluster: &TestCluster| {
        operator.apply_after(cluster, &["route", "set", "any", "priority=2"])
    };
    let ran = apply_after_a_change_to(&eu);
    has(&ran.out, &["eu unknown 1 - us not changed 1 1"]);
    has(&ran.error().1, &["stopped at eu: ", "holdline config history --context eu"]);
    assert_eq!([eu.config().0, us.config().0], [2, 1]);

    let ran = apply_after_a_change_to(&us);
    has(&ran.out, &["eu changed 2 3 us unknown 1 -"]);
    has(&ran.error().1, &["stopped at us: ", "holdline config rollback 2 --context eu"]);

    eu.wait_until_green();
    has(&operator.shown(&format!("{APPLY} eu,us")), &["eu up to date 3 3 us changed 2 3"]);
}

#[test]
fn a_rollout_stops_at_a_cluster_with_a_new_problem_and_a_second_run_does_not_pass_it() {
    let (eu, us, operator) = two_clusters(3);
    let ran = operator.apply_after(&eu, &["node", "drain", "2"]);
    has(&ran.out, &["eu changed 1 2 us not changed 1 1"]);
    let (code, error) = ran.error();
    has(&error, &["stopped at eu: it has a new problem: ", "rollback 1 --context eu"]);
    assert_eq!(code, UNHEALTHY);

    let parts = ["eu already has the change, and is not green", "with --clusters us"];
    operator.fails(&format!("{APPLY} eu,us"), UNHEALTHY, &parts);
    assert_eq!([eu.config().0, us.config().0], [2, 1]);
}
