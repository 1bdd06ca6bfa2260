//! The ways in which an export with a cursor used to lose or repeat CDRs. The cluster has the CDRs
//! 1.0 to 1.2, of which the last is acme's, and the consumer `billing` at 1.0.

use std::fs;
use std::path::Path;

use super::*;

fn export(cluster: &TestCluster, consumer: &str, file: &Path) -> Ran {
    let file = file.to_str().unwrap();
    holdline(&["cdr", "export", "--consumer", consumer, "--output", file, "--url", &cluster.url])
}

fn ids(text: &str) -> Vec<String> {
    let records = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    records.map(|record| record["id"].as_str().unwrap().to_owned()).collect()
}

fn cursor(cluster: &TestCluster, consumer: &str) -> String {
    let text = shown(cluster, &["cdr", "consumer", "show", consumer, "-o", "json"]);
    serde_json::from_str::<holdline_api::CdrConsumerView>(&text).unwrap().cursor.to_string()
}

#[test]
fn a_filter_belongs_to_its_consumer_and_moves_no_other_cursor() {
    let cluster = TestCluster::of(1);
    let directory = tempfile::tempdir().unwrap();
    let filtered = ["holdline", "cdr", "export", "--consumer", "billing", "--tenant", "acme"];
    assert!(Args::try_parse_from(filtered).is_err());
    let created = shown(&cluster, &["cdr", "consumer", "create", "own", "--tenant", "default"]);
    has(&created, &["own 0.0", "tenants=default"]);
    let file = directory.path().join("own");
    export(&cluster, "own", &file).result.unwrap();
    assert_eq!(ids(&fs::read_to_string(&file).unwrap()), ["1.0", "1.1"]);
    assert_eq!(cursor(&cluster, "own"), "1.2", "it does not keep acme's CDR from being purged");
    assert_eq!(cursor(&cluster, "billing"), "1.0");
}

#[test]
fn a_pipe_never_moves_the_cursor() {
    let cluster = TestCluster::of(1);
    for _ in 0..2 {
        let text = shown(&cluster, &["cdr", "export", "--consumer", "billing", "-o", "json"]);
        assert_eq!(ids(&text), ["1.1", "1.2"]);
    }
    let commit = ["cdr", "consumer", "commit", "billing", "1.1", "--after", "1.0"];
    shown(&cluster, &commit);
    let (_, error) = holdline(&[&commit[..], &["--url", &cluster.url]].concat()).error();
    assert!(error.contains("changed meanwhile"), "{error}");
    assert_eq!(ids(&shown(&cluster, &["cdr", "export", "--consumer", "billing"])), ["1.2"]);
}

#[test]
fn a_run_that_was_terminated_before_its_commit_repeats_nothing() {
    let cluster = TestCluster::of(1);
    let directory = tempfile::tempdir().unwrap();
    let all = shown(&cluster, &["cdr", "export"]);
    let file = directory.path().join("cdrs");
    fs::write(&file, &all[..all.len() - 20]).unwrap();
    for _ in 0..2 {
        export(&cluster, "billing", &file).result.unwrap();
        assert_eq!(ids(&fs::read_to_string(&file).unwrap()), ["1.0", "1.1", "1.2"]);
        assert_eq!(cursor(&cluster, "billing"), "1.2");
    }
}

#[test]
fn overlapping_runs_write_each_cdr_once() {
    let cluster = TestCluster::of(1);
    let directory = tempfile::tempdir().unwrap();
    for (round, names) in [["a", "a"], ["b", "c"], ["d", "e"]].into_iter().enumerate() {
        let consumer = format!("round-{round}");
        shown(&cluster, &["cdr", "consumer", "create", &consumer]);
        let mut files = names.map(|name| directory.path().join(name)).to_vec();
        let target = &cluster;
        let consumer = &consumer;
        std::thread::scope(|scope| {
            for file in &files {
                scope.spawn(move || export(target, consumer, file).result.is_ok());
            }
        });
        files.dedup();
        let text: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        assert_eq!(ids(&text), ["1.0", "1.1", "1.2"], "{names:?}");
    }
}

#[test]
fn a_misspelled_name_is_an_error_and_creates_nothing() {
    let cluster = TestCluster::of(1);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cdrs");
    assert_eq!(export(&cluster, "biling", &file).error().0, NOT_FOUND);
    assert!(!file.exists());
    assert_eq!(shown(&cluster, &["cdr", "consumer", "list"]).lines().count(), 2);
    shown(&cluster, &["cdr", "consumer", "remove", "billing", "--yes"]);
    assert_eq!(export(&cluster, "billing", &file).error().0, NOT_FOUND);
}

#[test]
fn a_filter_names_only_tenants_that_exist() {
    let cluster = TestCluster::of(1);
    for (name, option) in [("only", "--tenant"), ("without", "--exclude-tenant")] {
        let create = ["cdr", "consumer", "create", name, "--url", &cluster.url, option];
        for tenant in ["acne", "ACME", "selftst"] {
            let error = holdline(&[&create[..], &[tenant]].concat()).error().1;
            has(&error, &[&format!("tenant \"{tenant}\" does not exist")]);
        }
        holdline(&[&create[..], &["selftest"]].concat()).result.unwrap();
    }
}
