//! Tests of `holdline sink`.

use super::*;

#[test]
fn a_sink_is_added_changed_moved_and_removed() {
    let cluster = TestCluster::of(1);
    let sink = |words: &[&str]| shown(&cluster, &[&["sink"], words].concat());
    let mut token = tempfile::NamedTempFile::new().unwrap();
    token.write_all(b"open-sesame\n").unwrap();
    let token_key = format!("token=@{}", token.path().display());
    let added = sink(&["add", "erp", "type=https", "url=https://127.0.0.1:9/", &token_key]);
    has(&added, &["added: sink \"erp\": token (secret)"]);
    has(&sink(&["list"]), &["SINK TYPE STATE LAG PENDING CURSOR DESTINATION erp https"]);
    sink(&["set", "erp", "exclude_tenants=selftest", "--yes"]);
    has(&sink(&["show", "erp"]), &["filter exclude_tenants=selftest", "cursor 0.0"]);
    has(&sink(&["seek", "erp", "1.1", "--yes"]), &["cursor 1.1"]);
    has(&sink(&["replay", "erp"]), &["cursor 1.1"]);
    has(&sink(&["discard", "erp", "--yes"]), &["cursor 1.1"]);
    let (_, error) = holdline(&["sink", "remove", "erp", "--url", &cluster.url]).error();
    has(&error, &["removes 1 of 1 sink"]);
    sink(&["remove", "erp", "--yes"]);
    has(&sink(&["list"]), &["no sinks"]);
}
