//! Tests of `holdline config import`. The formats are those of Kamailio 5.6 and OpenSIPS 3.

use super::*;

/// The outcome of an import. The warnings start with their line number.
struct Imported {
    ran: Ran,
    warnings: Vec<String>,
}

fn import(option: &str, text: &str, more: &[&str]) -> Imported {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    let path = file.path().to_str().unwrap();
    let out = Buffer::default();
    let err = Buffer::default();
    let console = Console::plain(Box::new(out.clone()), Box::new(err.clone()));
    let ran = run_with(&[&["config", "import", option, path], more].concat(), |_| console);
    let errors = err.text();
    let prefix = format!("holdline: warning: {path}:");
    let warnings = errors.lines().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned);
    Imported { ran: Ran { out: out.text(), ..ran }, warnings: warnings.collect() }
}

/// Asserts that the translation is valid and equal to `expected`, and returns the warnings.
#[track_caller]
fn translates(option: &str, text: &str, more: &[&str], expected: &str) -> Vec<String> {
    let Imported { ran, warnings } = import(option, text, &[more, &["--print"]].concat());
    ran.assert_success();
    holdline_config::validate_cluster_text(&ran.out, std::path::Path::new("import")).unwrap();
    let (found, expected): (toml::Table, toml::Table) =
        (ran.out.parse().unwrap(), expected.parse().unwrap());
    for (section, expected) in &expected {
        assert_eq!(found.get(section), Some(expected), "{}", ran.out);
    }
    warnings
}

#[test]
fn a_dispatcher_list_becomes_trunks_and_groups() {
    let list = "\u{feff}# setid destination flags priority attributes\r\n\
        1 sip:192.0.2.1 8 0\r\n\
        1 sip:192.0.2.2:5080;transport=TCP 9 10 prefix=12#;strip=2 # comment\n\
        \t1  sips:gw.example.com#comment\n\
        1 sip:192.0.2.4 4\n\
        1 sip:192.0.2.1:5060;transport=udp\n\
        \n\
        2 sip:192.0.2.1:5060 0 5\n\
        2 sip:bob@[2001:db8::1];px=1 32 0 a=b c\n\
        2 sip:192.0.2.6;transport=sctp\n\
        2 192.0.2.7\n\
        sip:192.0.2.8\n\
        3 sip:192.0.2.4 1\n";
    let expected = r#"
        trunk = [
          { name = "ds-192.0.2.1_5060", address = "192.0.2.1:5060", sources = [], probe = true },
          { name = "ds-192.0.2.2_5080_tcp", address = "192.0.2.2:5080", sources = [], transport = "tcp", probe = true },
          { name = "ds-192.0.2.4_5060", address = "192.0.2.4:5060", sources = [] },
          { name = "ds-2001-db8--1_5060", address = "[2001:db8::1]:5060", sources = [] },
          { name = "ds-gw.example.com_tls", address = "gw.example.com", sources = [], transport = "tls" },
        ]
        [[trunk_group]]
        name = "set-1"
        policy = "in_order"
        members = [{ trunk = "ds-192.0.2.2_5080_tcp" }, { trunk = "ds-gw.example.com_tls" }, { trunk = "ds-192.0.2.1_5060" }]
        [[trunk_group]]
        name = "set-2"
        policy = "round_robin"
        members = [{ trunk = "ds-192.0.2.1_5060" }, { trunk = "ds-2001-db8--1_5060" }]"#;
    assert_eq!(
        translates("--dispatcher", list, &["--algorithm=1=8", "--algorithm=4"], expected),
        [
            "3: attribute prefix=12# is ignored",
            "3: attribute strip=2 is ignored",
            "5: disabled, so trunk ds-192.0.2.4_5060 is not a member of set-1",
            "6: line skipped: line 2 has the same destination in set 1",
            "9: the user part \"bob\" is ignored",
            "9: URI parameter px=1 is ignored",
            "9: flag 32 is ignored",
            "9: trailing text \"c\" is ignored",
            "9: attribute a=b is ignored",
            "10: line skipped: \"sip:192.0.2.6;transport=sctp\" needs a valid host, and the transport UDP, TCP or TLS",
            "11: line skipped: \"192.0.2.7\" is not a SIP URI",
            "12: line skipped: it has no set ID",
            "13: disabled, so trunk ds-192.0.2.4_5060 is not a member of set-3",
        ]
    );
}

#[test]
fn the_algorithm_selects_the_attributes_that_count() {
    let list =
        "1 sip:a.example weight=60;rweight=1;duid=a;maxload=20\n1 sip:b.example 0 0 weight=30\n";
    let group = |policy: &str, b: &str, a: &str| {
        let members = format!("[{{ trunk = 'ds-b.example'{b} }}, {{ trunk = 'ds-a.example'{a} }}]");
        format!("[[trunk_group]]\nname = 'set-1'\npolicy = '{policy}'\nmembers = {members}\n")
    };
    let with = |algorithm, expected: String| {
        translates("--dispatcher", list, &["--algorithm", algorithm], &expected).join("\n")
    };
    let warnings = with("9", group("weighted", ", weight = 30", ", weight = 60"));
    has(&warnings, &["1: the weights of this set add up to 90 %", "1: attribute rweight=1 is"]);
    let warnings = with("11", group("weighted", ", priority = 2", ", weight = 1"));
    has(&warnings, &["2: no valid rweight, so it only receives calls on failover"]);
    let limit = "[[limits.concurrent]]\nname = 'maxload-ds-a.example'\ncalls = 20\n\
                 match.trunk_out = ['ds-a.example']";
    let warnings = with("10", group("least_calls", "", "") + limit);
    assert!(!warnings.contains("maxload") && warnings.contains("weight=60"), "{warnings}");
    with("3", group("hash", "", "") + "hash_over = 'callee'");
}

#[test]
fn opensips_tables_are_read_from_db_text_and_from_sql() {
    let db_text = "id(int,auto) setid(int) destination(string) socket(string,null) state(int) \
        probe_mode(int) weight(string) priority(int) attrs(string,null) description(string,null) \n\
        1:1:sip\\:192.0.2.1\\:5070::0:1:200:0::\n\
        2:1:sip\\:192.0.2.2:udp\\:192.0.2.9\\:5060:2:0:50:0::Berlin\n\
        3:1:sip\\:192.0.2.3::1:1:1:0::\n";
    let sql = "id\tsetid\tdestination\tsocket\tstate\tprobe_mode\tweight\tpriority\tattrs\tdescription\n\
        1\t1\tsip:192.0.2.1:5070\tNULL\t0\t1\t200\t0\tNULL\tNULL\n\
        2\t1\tsip:192.0.2.2\tudp:192.0.2.9:5060\t2\t0\t50\t0\t\tBerlin\n\
        3\t1\tsip:192.0.2.3\tNULL\t1\t1\t1\t0\tNULL\tNULL\n";
    let expected = r#"
        trunk = [
          { name = "ds-192.0.2.1_5070", address = "192.0.2.1:5070", sources = [], probe = true },
          { name = "ds-192.0.2.2_5060", address = "192.0.2.2:5060", sources = [], probe = true },
          { name = "ds-192.0.2.3_5060", address = "192.0.2.3:5060", sources = [] },
        ]
        [[trunk_group]]
        name = "set-1"
        policy = "weighted"
        members = [{ trunk = "ds-192.0.2.1_5070", weight = 100 }, { trunk = "ds-192.0.2.2_5060", weight = 25 }]"#;
    for table in [db_text, sql] {
        assert_eq!(
            translates("--dispatcher", table, &["--algorithm=4"], expected),
            [
                "2: weight 200 is scaled to 100, because the maximum is 100",
                "3: description \"Berlin\" is ignored",
                "3: socket \"udp:192.0.2.9:5060\" is ignored",
                "3: weight 50 is scaled to 25, because the maximum is 100",
                "4: disabled, so trunk ds-192.0.2.3_5060 is not a member of set-1",
            ]
        );
    }
}

#[test]
fn an_address_file_becomes_one_trunk_per_group_and_tag() {
    let list = "1 192.0.2.1 32 0 acme\n1 192.0.2.77 26 5060 acme#comment\n1 198.51.100.1 0\n\
        1 [2001:db8::] 32 a/b\n2 192.0.2.1\n2 sip.example.com\n2 192.0.2.9 33\n";
    let expected = r#"trunk = [
        { name = "address-1", tenant = "t", address = "198.51.100.1:5060", sources = ["198.51.100.1/32"] },
        { name = "address-1-a-b", tenant = "t", address = "[2001:db8::]:5060", sources = ["2001:db8::/32"] },
        { name = "address-1-acme", tenant = "t", address = "192.0.2.1:5060", sources = ["192.0.2.1/32", "192.0.2.64/26"] },
    ]"#;
    assert_eq!(
        translates("--permissions", list, &["--tenant=t"], expected),
        [
            "2: 192.0.2.64/26 is accepted from every port, not only 5060",
            "4: tag \"a/b\" is not a valid name; the trunk is address-1-a-b",
            "5: line skipped: 192.0.2.1/32 already belongs to trunk address-1-acme, and a source identifies one trunk",
            "6: line skipped: \"sip.example.com\" is not an IP address; add its addresses to the list",
            "7: line skipped: mask 33 is too long for 192.0.2.9",
        ]
    );
}

#[test]
fn an_opensips_address_is_skipped_if_importing_it_would_open_the_switch() {
    let table = "id(int,auto) grp(int) ip(string) mask(int) port(int) proto(string) \
        pattern(string,null) context_info(string,null)\n\
        1:0:192.0.2.1:32:0:any::pbx\n2:0:192.0.2.2:0:0:any::\n3:0:192.0.2.3:32:0:tls::\n\
        4:0:192.0.2.4:32:0:any:49*:\n";
    let expected = "trunk = [{ name = 'address-0-pbx', address = '192.0.2.1:5060', sources = ['192.0.2.1/32'] }]";
    let warnings = translates("--permissions", table, &[], expected).join("\n");
    has(
        &warnings,
        &[
            "3: line skipped: 0.0.0.0/0 does not identify a peer",
            "4: line skipped: a trunk cannot be restricted to tls",
            "5: line skipped: a trunk cannot match the pattern \"49*\"",
        ],
    );
}

#[test]
fn long_names_and_large_sets_stay_within_the_limits() {
    let host = |n| format!("1 sip:{}.gw{n}.example 0 0 maxload=5\n", "x".repeat(60));
    let list: String = (0..65).map(host).collect();
    let warnings = translates("--dispatcher", &list, &["--algorithm=10"], "");
    assert_eq!(warnings, ["65: line skipped: a trunk group has at most 64 members"]);
}

#[test]
fn a_wrong_file_or_algorithm_is_rejected() {
    for (option, text, more, expected) in [
        ("--dispatcher", "1 sip:192.0.2.1", "--algorithm=2=4", "has no valid destination in"),
        ("--dispatcher", "1 sip:192.0.2.1", "--algorithm=12", "12 of set 1 has no equivalent"),
        ("--dispatcher", "1 sip:a.example\n2 sip:b.example", "--algorithm=2=4", "--algorithm 1="),
        ("--dispatcher", "1 192.0.2.1 32", "--algorithm=4", "no line that can be imported"),
        ("--permissions", "1 sip:192.0.2.1", "--tenant=t", "no line that can be imported"),
        ("--permissions", "", "--tenant=t", "no line that can be imported"),
    ] {
        let (code, error) = import(option, text, &[more, "--print"]).ran.error();
        assert!(code == USAGE && error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn an_import_is_planned_confirmed_and_never_overwrites() {
    let secret = "[[trunk]]\nname = 'kept' # comment\naddress = '192.0.2.99'\n\
                  credentials = { username = 'u', password = 'a-long-password' }\n";
    let cluster = Setup { config: Some(format!("{CONFIG}{secret}")), ..Setup::default() }.start();
    let run = |list, more: &[&str]| {
        import("--dispatcher", list, &[&["--algorithm=4", "--url", &cluster.url], more].concat())
            .ran
    };
    let list = "1 sip:192.0.2.1 0 0 class=4\n";
    has(&run(list, &["--dry-run"]).out, &["set-1", "dry run, nothing was changed; version 1"]);
    has(&run(list, &[]).error().1, &["not exact (warnings above: 1)", "add --yes"]);
    let applied = run(list, &["--yes"]).out;
    assert!(applied.ends_with("version 2 is active\n") && !applied.contains("kept"), "{applied}");
    has(&shown(&cluster, &["config", "show"]), &["'kept' # comment", "<unchanged>"]);
    assert_eq!(run(list, &[]).out, "no changes; version 2 is active\n");
    let (code, error) = run("1 sip:192.0.2.2\n", &["--yes"]).error();
    assert!(code == USAGE && error.contains("\"set-1\" already exists with other"), "{error}");
}

#[test]
fn an_import_can_be_the_first_configuration() {
    let cluster = Setup { config: None, ..Setup::default() }.start();
    let ran = import("--permissions", "1 192.0.2.1\n", &["--url", &cluster.url]).ran;
    ran.assert_success();
    assert!(ran.out.ends_with("version 1 is active\n"), "{}", ran.out);
}
