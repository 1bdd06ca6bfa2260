//! Tests of `audit export`, and of `audit verify` on logs that have been tampered with.

use std::io::Read as _;

use holdline_model::State as _;
use holdline_model::access::AuditEntry;

use super::*;

/// Returns a cluster whose audit entries 1 to 4 are two pairs of an intent and a result.
fn audited() -> TestCluster {
    let cluster = TestCluster::of(1);
    shown(&cluster, &["trunk", "disable", "a", "--yes"]);
    shown(&cluster, &["token", "revoke", "grafana", "--yes"]);
    cluster.block_on(cluster.control.audit.committed()).unwrap();
    cluster
}

#[test]
fn a_missing_entry_is_detected_at_the_start_middle_and_end() {
    for (seq, expected) in
        [(2, "entries 0 and 4"), (4, "entries 2 and 6"), (6, "the newest entries")]
    {
        let cluster = audited();
        shown(&cluster, &["trunk", "enable", "a"]);
        cluster.block_on(cluster.control.audit.committed()).unwrap();
        assert!(
            shown(&cluster, &["audit", "verify"])
                .contains("6 entries verified, none altered or missing")
        );
        let key = AuditEntry::key("*/admin/change", seq);
        cluster.tamper(|tables| tables.delete_keyed::<AuditEntry>(&key).unwrap());
        let (code, error) = holdline(&["audit", "verify", "--url", &cluster.url]).error();
        assert!(code == 1 && error.contains(expected), "{error}");
    }
}

#[test]
fn altering_any_field_or_truncating_an_export_is_detected() {
    let export = shown(&audited(), &["audit", "export"]);
    let entries: Vec<serde_json::Value> =
        export.lines().map(|line| line.parse().unwrap()).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    let verifies = |entry: &serde_json::Value, more: &[&str]| {
        std::fs::write(&file, format!("{}\n{entry}\n", entries[0])).unwrap();
        holdline(&[&["audit", "verify", "--file", file.path().to_str().unwrap()], more].concat())
            .result
            .is_ok()
    };
    assert!(verifies(&entries[1], &["--expect", entries[1]["hash"].as_str().unwrap()]));
    assert!(!verifies(&entries[1], &["--expect", entries[3]["hash"].as_str().unwrap()]));
    assert!(!verifies(&entries[0], &[]), "an entry that does not link to the one before");
    let others = serde_json::json!([
        9,
        "read",
        "2030-01-01T00:00:00.000Z",
        "é".repeat(8),
        "0".repeat(16),
        []
    ]);
    for key in entries[1].as_object().unwrap().keys() {
        for other in others.as_array().unwrap() {
            let mut altered = entries[1].clone();
            altered[key] = other.clone();
            assert!(!verifies(&altered, &[]), "{altered}");
        }
    }
}

#[test]
fn a_syslog_server_receives_rfc_5424_messages() {
    let cluster = audited();
    let export = |options: &[&str]| {
        shown(
            &cluster,
            &[&["audit", "export", "--kind", "change", "--after", "3"], options].concat(),
        )
    };
    let line = export(&["--format", "syslog"]);
    let json = export(&[]);
    let rest = format!("Z node-1 holdline - change [meta sequenceId=\"4\"] {json}");
    assert!(line.starts_with("<109>1 20") && line.ends_with(&rest), "{line}");
    let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut got = String::new();
    export(&["--syslog", &format!("tcp://{}", tcp.local_addr().unwrap())]);
    tcp.accept().unwrap().0.read_to_string(&mut got).unwrap();
    assert_eq!(got, format!("{} {}", line.len() - 1, line.trim_end()));
    let udp = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut got = [0; 2048];
    export(&["--syslog", &format!("udp://{}", udp.local_addr().unwrap())]);
    let length = udp.recv(&mut got).unwrap();
    assert_eq!(&got[..length], line.trim_end().as_bytes());
}

#[test]
fn a_token_is_never_sent_to_another_host_in_plaintext() {
    let (code, error) = holdline(&["whoami", "--url", "http://node.invalid:8060"]).error();
    assert!(code == 2 && error.contains("use https://"), "{error}");
}

#[test]
fn the_chains_are_shown_in_pages_and_by_tenant() {
    let cluster = audited();
    let show = |more: &[&str]| shown(&cluster, &[&["audit", "retention", "show"], more].concat());
    let first = show(&["--limit", "1"]);
    has(&first, &["retention:", "next page: --cursor */admin/change"]);
    let rest = show(&["--cursor", "*/admin/change", "--tenant", "*"]);
    has(&rest, &["*/admin/intent"]);
    assert!(!rest.contains("*/admin/change") && !rest.contains("next page"), "{rest}");
    assert!(!show(&["--tenant", "acme"]).contains("*/admin"));
}
