//! The ways in which an export with a cursor used to lose or repeat CDRs. The cluster has the CDRs
//! 1.0 to 1.2, of which the last is acme's, and the consumer `billing` at 1.0.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use holdline_api::kind::{Forbidden, Unavailable};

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
    export(&cluster, "own", &file).assert_success();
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
        export(&cluster, "billing", &file).assert_success();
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
        holdline(&[&create[..], &["selftest"]].concat()).assert_success();
    }
}

/// Returns the URL of a proxy that responds with what `respond` makes of a request's head. If that
/// is `None`, it ends the export with 403.
fn proxy(mut respond: impl FnMut(&str) -> Option<String> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = &client.unwrap();
            let lines = BufReader::new(client).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let Some(response) = respond(&head.join("\r\n")) else {
                let problem = Forbidden::problem("the test is over", "stop");
                return client.write_all(reject(&problem).as_bytes()).unwrap();
            };
            client.write_all(response.as_bytes()).unwrap();
        }
    });
    url
}

fn forward(url: &str, head: &str) -> String {
    let mut server = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    write!(server, "{head}\r\nconnection: close\r\n\r\n").unwrap();
    std::io::read_to_string(server).unwrap()
}

fn reject(problem: &holdline_api::Problem) -> String {
    let body = serde_json::to_string(problem).unwrap();
    format!("HTTP/1.1 {} No\r\ncontent-length: {}\r\n\r\n{body}", problem.status, body.len())
}

/// Returns the URL of a proxy that forwards every request, but replaces the first `failures`
/// responses to each with 503. Once an export is past the last CDR, it ends that with 403.
fn unreliable(cluster: &TestCluster, failures: u32) -> String {
    let url = cluster.url.clone();
    let mut seen = BTreeMap::<String, u32>::new();
    proxy(move |head| {
        let response = forward(&url, head);
        let count = seen.entry(head.lines().next().unwrap().to_owned()).or_default();
        *count += 1;
        if *count <= failures {
            return Some(reject(&Unavailable::problem("no leader", "wait")));
        }
        (!head.contains("after=1.2")).then_some(response)
    })
}

#[test]
fn follow_waits_through_outages_with_one_notice_each() {
    let cluster = TestCluster::of(1);
    let out = Buffer::default();
    let err = Buffer::default();
    let output = Console::plain(Box::new(out.clone()), Box::new(err.clone()));
    let url = unreliable(&cluster, 2);
    let (_, error) = run_with(&["cdr", "export", "--follow", "--url", &url], |_| output).error();
    has(&error, &["the test is over"]);
    assert_eq!(ids(&out.text()), ["1.0", "1.1", "1.2"]);
    assert_eq!(err.text().matches("waiting for the cluster").count(), 2, "{}", err.text());
}

#[test]
fn follow_repeats_a_commit_whose_response_was_lost() {
    let cluster = TestCluster::of(1);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cdrs");
    let url = unreliable(&cluster, 1);
    let consumer = ["--consumer", "billing", "--output", file.to_str().unwrap()];
    let ran = holdline(&[&["cdr", "export", "--follow", "--url", &url][..], &consumer].concat());
    has(&ran.error().1, &["the test is over"]);
    assert_eq!(ids(&fs::read_to_string(&file).unwrap()), ["1.1", "1.2"]);
    assert_eq!(cursor(&cluster, "billing"), "1.2");
}

#[test]
fn follow_goes_back_to_the_cursor_of_a_restored_cluster() {
    let lost = TestCluster::of(1);
    let restored = TestCluster::of(1);
    let [before, after] = [&lost, &restored].map(|cluster| cluster.url.clone());
    let mut is_restored = false;
    let url = proxy(move |head| match (head.contains("after=1.2"), is_restored) {
        (false, false) => Some(forward(&before, head)),
        (true, false) => {
            is_restored = true;
            Some(reject(&Unavailable::problem("no leader", "wait")))
        }
        // The space preserves the content length.
        (false, true) => {
            Some(forward(&after, head).replace(r#""restored":false"#, r#""restored": true"#))
        }
        (true, true) => None,
    });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cdrs");
    let consumer = ["--consumer", "billing", "--output", file.to_str().unwrap()];
    let ran = holdline(&[&["cdr", "export", "--follow", "--url", &url][..], &consumer].concat());
    has(&ran.error().1, &["the test is over"]);
    assert_eq!(ids(&fs::read_to_string(&file).unwrap()), ["1.1", "1.2"]);
    assert_eq!(cursor(&restored, "billing"), "1.2");
}

#[test]
fn a_purge_of_nothing_names_the_consumer_that_prevents_it() {
    let cluster = TestCluster::of(1);
    shown(&cluster, &["cdr", "consumer", "create", "late"]);
    for (before, is_held) in [("2020-01-01", false), ("2126-01-01", true)] {
        let err = Buffer::default();
        let output = Console::plain(Box::new(Buffer::default()), Box::new(err.clone()));
        let purge = ["cdr", "purge", "--before", before, "--no-wait", "--url", &cluster.url];
        run_with(&purge, |_| output).assert_success();
        assert_eq!(err.text().contains("consumer late keeps 3 CDRs"), is_held, "{}", err.text());
    }
}
