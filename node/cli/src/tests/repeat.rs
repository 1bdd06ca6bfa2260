//! Tests of `--wait`, `--watch`, shell completion and man pages.

use std::assert_matches;

use clap::CommandFactory as _;

use super::*;

#[test]
fn a_wait_that_times_out_reports_the_unmet_condition() {
    let mut cluster = TestCluster::of(3);
    has(&shown(&cluster, &["status", "--wait"]), &["cluster test is green"]);
    has(&shown(&cluster, &["node", "drain", "2", "--wait"]), &["is drained and can be stopped"]);
    has(&shown(&cluster, &["node", "undrain", "2", "--wait"]), &["is back in service"]);
    cluster.kill_last_node();
    let (code, text) =
        holdline(&["node", "undrain", "3", "--wait=1s", "--url", &cluster.url]).error();
    assert!(code == WAIT_TIMEOUT && text.contains("node 3 owns 0 slots"), "{text}");
    let (code, text) = holdline(&["status", "--wait=1s", "--url", "http://127.0.0.1:9"]).error();
    assert!(code == WAIT_TIMEOUT && text.contains("no node is reachable"), "{text}");
}

#[test]
fn watch_survives_an_outage_and_rejects_commands_that_make_changes() {
    let watch = |words: &[&str]| {
        let line = Args::command().get_matches_from([&["holdline"], words].concat());
        let mut output = Console::plain(Box::new(Buffer::default()), Box::new(Buffer::default()));
        let unreachable = holdline_api::ClientError::Unreachable { tried: Vec::new() };
        let mut ends = vec![CliError::Declined, unreachable.into()];
        crate::repeat::watch(&line, 1, &mut output, |_| Err(ends.pop().unwrap())).unwrap_err()
    };
    assert_matches!(watch(&["call", "list"]), CliError::Declined);
    assert_matches!(watch(&["call", "hangup", "list"]), CliError::NotWatchable);
}

#[test]
fn a_request_does_not_reuse_the_previous_connection() {
    use std::io::{BufRead as _, BufReader};
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = std::thread::spawn(move || {
        for stream in listener.incoming().take(2) {
            let mut stream = &stream.unwrap();
            let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
            lines.find(String::is_empty).unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
            // Close without a response as soon as the client sends anything more.
            lines.next();
        }
    });
    let line = ["holdline", "status", "--url", &url, "--token-file", token_file()];
    let client = Args::parse_from(line).target.client().unwrap();
    for _ in 0..2 {
        client.send(holdline_api::list_nodes()).unwrap();
    }
    node.join().unwrap();
}

#[test]
fn a_token_file_is_read_again_for_each_request() {
    let cluster = TestCluster::of(1);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "the token from before the restart").unwrap();
    let path = file.path().to_str().unwrap();
    let line = ["holdline", "status", "--url", &cluster.url, "--token-file", path];
    let client = Args::parse_from(line).target.client().unwrap();
    let status = || client.send(holdline_api::list_nodes()).err().and_then(|error| error.status());
    assert_eq!(status(), Some(401));
    std::fs::write(&file, TOKEN).unwrap();
    assert_eq!(status(), None);
}

#[test]
fn completion_and_man_pages_include_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(holdline(&["completion", shell]).out.contains("undrain"), "{shell}");
    }
    let dir = tempfile::tempdir().unwrap();
    holdline(&["man", dir.path().to_str().unwrap()]).assert_success();
    let page = std::fs::read_to_string(dir.path().join("holdline-node-drain.1")).unwrap();
    assert!(page.contains("\\-\\-wait"), "{page}");
}
