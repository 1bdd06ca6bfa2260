//! Runs whole commands against real nodes in this process, and checks their output and exit codes.

mod audit;
mod call_control;
mod clusters;
mod console;
mod consumers;
mod deck;
mod docs;
mod escaping;
mod files;
mod grammar;
mod import;
mod reference;
mod repeat;
mod sinks;
mod stats;
mod status;
mod tenants;
mod users;

use std::assert_matches;
use std::io::Write;
use std::sync::{Arc, LazyLock};

use clap::Parser as _;
use holdline_api_tests::{CONFIG, Setup, TOKEN, TestCluster, records, wait_until};
use holdline_server::NodeContext;
use parking_lot::Mutex;

use super::*;
use crate::command::{AnyCommand, CliCommand, NodeCommand};
use crate::error::*;

/// Returns the path of a file that contains [`TOKEN`].
fn token_file() -> &'static str {
    static MADE: LazyLock<tempfile::NamedTempFile> = LazyLock::new(|| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(TOKEN.as_bytes()).unwrap();
        file
    });
    MADE.path().to_str().unwrap()
}

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Buffer {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).unwrap()
    }
}

struct NoNode;

#[async_trait::async_trait]
impl NodeRunner for NoNode {
    async fn run(
        &self,
        _context: NodeContext,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        panic!("these tests never run a node")
    }
}

/// The standard output and result of a command.
struct Ran {
    out: String,
    result: Result<ExitCode, CliError>,
}

impl Ran {
    #[track_caller]
    fn assert_success(&self) {
        assert_eq!(*self.result.as_ref().unwrap(), ExitCode::SUCCESS, "{}", self.out);
    }

    fn error(self) -> (u8, String) {
        let error = self.result.expect_err(&self.out);
        (error.exit_code(), error.to_string())
    }
}

fn holdline(arguments: &[&str]) -> Ran {
    run_with(arguments, |output| output)
}

fn run_with(arguments: &[&str], at: impl FnOnce(Console) -> Console) -> Ran {
    let token_option = ["--token-file", token_file()];
    let token_option = if arguments.contains(&token_option[0]) { &[] } else { &token_option[..] };
    let args = Args::try_parse_from([&["holdline"], arguments, token_option].concat()).unwrap();
    let out = Buffer::default();
    let err = Buffer::default();
    let mut output = at(Console::plain(Box::new(out.clone()), Box::new(err)));
    let result = run(args, &NoNode, &mut output);
    let out = out.text();
    assert!(!out.contains('\u{1b}'), "colours without a terminal: {out:?}");
    Ran { out, result }
}

fn shown(cluster: &TestCluster, arguments: &[&str]) -> String {
    let ran = holdline(&[arguments, &["--url", &cluster.url]].concat());
    // A status command that shows a fault does not exit with 0.
    _ = ran.result.unwrap();
    ran.out
}

/// Asserts that `text` contains each part, whatever the widths of its columns.
#[track_caller]
fn has(text: &str, parts: &[&str]) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    parts.iter().for_each(|part| assert!(words.contains(part), "{part} is not in\n{text}"));
}

#[test]
fn prompts_are_added_listed_and_removed() {
    let cluster = TestCluster::of(1);
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"RIFF....WAVE").unwrap();
    let add = ["prompt", "add", "hello", file.path().to_str().unwrap(), "--tenant", "acme"];
    has(&shown(&cluster, &add), &["play prompt:hello"]);
    has(&shown(&cluster, &["prompt", "list"]), &["hello acme 12"]);
    shown(&cluster, &["prompt", "remove", "hello", "--tenant", "acme", "--yes"]);
    assert!(!shown(&cluster, &["prompt", "list"]).contains("hello"));
}

#[test]
fn listeners_and_certificates_are_listed() {
    let cluster = TestCluster::of(2);
    let rows =
        ["NET.11:PORT udp 1 1 yes -", "NET.12:PORT udp 2 2 no -"].map(|row| cluster.fill_in(row));
    let header = "ADDRESS TRANSPORT PREFERRED OWNER BOUND HERE CONNECTIONS";
    has(&shown(&cluster, &["listener", "list"]), &[header, &rows[0], "tls 1 1 yes 0", &rows[1]]);
    let text = shown(&cluster, &["certificate", "list"]);
    has(&text, &["(all) CN=rcgen self signed cert CN=", "sip.example.com 4096-01-01 "]);
}

#[test]
fn call_list_prints_the_cursor_of_the_next_page() {
    let cluster = TestCluster::of(1);
    let mut calls =
        [("49690", 180, "inviting"), ("49691", 200, "confirmed"), ("49692", 180, "inviting")]
            .map(|(number, status, state)| (cluster.call(number, status), state, number));
    calls.sort_unstable();
    let [first, second, third] =
        calls.map(|(id, state, number)| format!("{id} {state} 1 alice {number} carrier-a>a 20"));
    let text = shown(&cluster, &["call", "list", "--limit", "2"]);
    let cursor = calls[1].0.to_string();
    has(&text, &[&format!("ID STATE NODE FROM TO TRUNKS STARTED {first}"), &second]);
    assert!(text.ends_with(&format!("\nnext page: --cursor {cursor}\n")), "{text}");
    let rest = shown(&cluster, &["call", "list", "--cursor", &cursor]);
    has(&rest, &[&third]);
    assert_eq!(rest.lines().count(), 2, "{rest}");
}

#[test]
fn call_show_prints_legs_owners_and_deadline() {
    let config = Some(format!("{CONFIG}[sip]\nmax_call_duration_ms = 3600000\n"));
    let cluster = Setup { config, ..Setup::default() }.start();
    let call = cluster.call("49691", 200).to_string();
    // Each `*` stands for a value that differs from run to run.
    let expected = cluster.fill_in(&format!(
        "\
call       {call}
status     in-progress
state      confirmed, step *
tenant     default
from       sip:alice@office.example
to         sip:49691@NET.11
started    20*
answered   20*
caller     carrier-a at NET.32:*, local NET.11:PORT, Call-ID 49691@office
callee     a at NET.31:PORT, local NET.11:PORT, Call-ID hl{call}-*
media      direct
config     version 1
route      any
owner      node 1
deadline   20*
"
    ));
    let text = shown(&cluster, &["call", "show", &call]);
    assert_eq!(text.lines().count(), expected.lines().count(), "{text}");
    for (line, pattern) in text.lines().zip(expected.lines()) {
        let (start, end) = pattern.split_once('*').unwrap_or((pattern, pattern));
        assert!(line.starts_with(start) && line.ends_with(end), "{pattern} is not in\n{text}");
    }
}

#[test]
fn an_ended_call_is_still_found_by_its_id() {
    let cluster = TestCluster::of(1);
    let call = cluster.call("49691", 486);
    cluster.advance_clock(records::MINUTE_MS);
    wait_until("only the CDR is left", || cluster.raft.state().call(call).unwrap().is_none());
    let text = shown(&cluster, &["call", "show", &call.to_string()]);
    has(
        &text,
        &[
            "state finished tenant",
            "carrier-a at -, Call-ID 49691@office",
            "by callee: 486 Test end reason busy ",
        ],
    );
    let text = shown(&cluster, &["call", "hangup", &call.to_string()]);
    assert!(text.contains("had already ended"), "{text}");
}

#[test]
fn call_hangup_reports_whether_the_call_was_active() {
    let cluster = TestCluster::of(1);
    let active = cluster.call("49691", 200);
    let ended = cluster.call("49692", 486);
    let text = shown(&cluster, &["call", "hangup", &active.to_string()]);
    assert_eq!(text, format!("hanging up both legs of call {active}\n"));
    let text = shown(&cluster, &["call", "hangup", &ended.to_string()]);
    assert_eq!(text, format!("call {ended} had already ended\n"));
}

#[test]
fn cdrs_are_listed() {
    let text = shown(&TestCluster::of(1), &["cdr", "list"]);
    assert_eq!(
        text,
        "\
ID   ENDED                TENANT   FROM   TO     DISPOSITION  END REASON     DURATION  PRICE  OWNERS
1.0  2026-11-23 00:01:00  default  alice  49690  ANSWERED     callee_hangup     57.5s  -      2>3>2
1.1  2026-11-23 00:02:00  default  alice  49691  BUSY         busy                 0s  -      2>3>2
1.2  2026-11-23 00:03:00  acme     alice  49692  ANSWERED     callee_hangup     57.5s  -      2>3>2 (not moved: rejected)
"
    );
}

#[test]
fn a_node_is_drained_and_undrained() {
    let cluster = TestCluster::of(3);
    let text = shown(&cluster, &["node", "drain", "2"]);
    has(
        &text,
        &["draining node 2: moving ", " slots with 0 calls; follow with: holdline status --watch"],
    );
    assert!(shown(&cluster, &["status"]).contains("   2  fra  drain"));
    let text = shown(&cluster, &["node", "undrain", "2"]);
    assert_eq!(
        text,
        "node 2 is returning to service; its 2 preferred slots will fail back to it\n"
    );
}

#[test]
fn json_output_is_the_unchanged_api_response() {
    let cluster = TestCluster::of(1);
    let call = cluster.call("49691", 200).to_string();
    for (arguments, path) in [
        (vec!["status"], "/v1/cluster/health"),
        (vec!["call", "list", "--tenant", "default"], "/v1/calls?tenant=default"),
        (vec!["call", "show", &call], &format!("/v1/calls/{call}")),
        (vec!["cdr", "list", "--limit", "1"], "/v1/cdrs?limit=1"),
    ] {
        // The status includes the log index, which may advance between the two requests.
        wait_until(&format!("{arguments:?} prints {path}"), || {
            let text = shown(&cluster, &[&arguments[..], &["-o", "json"]].concat());
            let api = ureq::get(format!("{}{path}", cluster.url));
            let api = api.header("Authorization", format!("Bearer {TOKEN}")).call().unwrap();
            text.trim_end() == api.into_body().read_to_string().unwrap()
        });
    }
}

#[test]
fn errors_state_the_cause_and_the_fix_and_set_the_exit_code() {
    let cluster = TestCluster::of(1);
    let url = ["--url", &cluster.url];
    let (code, text) =
        holdline(&[&["call", "show", "0001000000000000dead"][..], &url].concat()).error();
    assert_eq!(code, NOT_FOUND);
    assert_eq!(
        text,
        "Not found: the call does not exist; GET /v1/calls lists active \
         calls, and GET /v1/cdrs lists ended ones"
    );
    let (code, text) = holdline(&[&["call", "list", "--limit", "0"][..], &url].concat()).error();
    assert_eq!(
        (code, text.as_str()),
        (FAILED, "Bad request: limit 0 is out of range; use 1 to 1000, and continue with cursor")
    );
    let (code, text) = holdline(&["status", "--url", "http://127.0.0.1:9"]).error();
    assert_eq!(code, UNREACHABLE);
    assert!(text.starts_with("no node is reachable: http://127.0.0.1:9: "), "{text}");
    assert!(text.ends_with("(--url or HOLDLINE_URL)"), "{text}");
    let (code, text) = holdline(&["config", "validate", "/nonexistent/node.toml"]).error();
    assert_eq!(code, USAGE);
    assert!(text.contains("cannot be read"), "{text}");
}

#[test]
fn an_unreachable_node_is_skipped() {
    let cluster = TestCluster::of(1);
    let urls = format!("http://127.0.0.1:9,{}", cluster.url);
    assert!(holdline(&["status", "--url", &urls]).out.starts_with("cluster test is "));
}

#[test]
fn cdr_export_fails_over_and_applies_its_filters() {
    let cluster = TestCluster::of(1);
    let urls = format!("http://127.0.0.1:1,{}", cluster.url);
    let export = |arguments: &[&str]| {
        let ran = holdline(&[&["cdr", "export", "--url", &urls], arguments].concat());
        ran.assert_success();
        ran.out
    };
    let ids = |text: &str| -> Vec<String> {
        text.lines().map(|line| line.split(',').next().unwrap().to_owned()).collect()
    };
    let lines = export(&["-o", "json"]);
    assert_eq!(lines.lines().count(), 3);
    assert!(lines.starts_with("{\"id\":\"1.0\","), "{lines}");
    let csv = ["--format", "csv", "-o", "json"];
    assert_eq!(ids(&export(&csv)), ["id", "1.0", "1.1", "1.2"]);
    assert_eq!(ids(&export(&[&csv[..], &["--after", "1.0"]].concat())), ["1.1", "1.2"]);
    assert_eq!(ids(&export(&[&csv[..], &["--tenant", "acme"]].concat())), ["id", "1.2"]);
    let wrong = ["cdr", "export", "--status", "x", "--url", &cluster.url];
    let (code, text) = holdline(&wrong).error();
    assert_eq!(code, FAILED);
    assert!(text.contains("status \"x\""), "{text}");
}

#[test]
fn stale_reads_work_without_a_quorum() {
    let mut cluster = TestCluster::of(2);
    let call = cluster.call("49691", 200).to_string();
    cluster.lose_quorum();
    for [noun, verb] in [["call", "list"], ["cdr", "export"]] {
        let (code, text) = holdline(&[noun, verb, "--url", &cluster.url]).error();
        assert_eq!(code, FAILED);
        assert!(text.contains("use --stale") && !text.contains("addresses"), "{text}");
    }
    assert!(shown(&cluster, &["call", "list", "--stale"]).contains(&call));
    assert!(shown(&cluster, &["status", "--stale"]).contains("red"));
}

#[test]
fn destructive_actions_need_confirmation_with_and_without_a_terminal() {
    let cluster = TestCluster::of(3);
    let purge = ["cdr", "purge", "--before", "2126-01-01T00:00:00Z", "--force"];
    let would = shown(&cluster, &[&purge[..], &["--dry-run"]].concat());
    assert_eq!(would, "3 CDRs would be purged\n");
    let with_input = |arguments: &[&str], reply: &'static str| {
        let arguments = [arguments, &["--url", &cluster.url]].concat();
        run_with(&arguments, |output| output.with_input(Box::new(reply.as_bytes())))
    };
    for command in [
        &purge[..],
        &["cdr", "consumer", "remove", "billing"],
        &["member", "remove", "3"],
        &["member", "replace", "3", "2"],
        &["user", "remove", "alice@example.com"],
        &["token", "revoke", "grafana"],
        &["route", "remove", "any"],
        &["deck", "remove", "carrier-a"],
        &["cdr", "retention", "set", "1h"],
        &["audit", "retention", "set", "--max-mib", "1"],
    ] {
        let (code, text) = holdline(&[command, &["--url", &cluster.url]].concat()).error();
        assert!(code == FAILED && text.ends_with("add --yes"), "{command:?}: {text}");
        for no in ["n\n", "\n", ""] {
            let (code, text) = with_input(command, no).error();
            assert_eq!(
                (code, text.as_str()),
                (FAILED, "cancelled; nothing was changed"),
                "{command:?}"
            );
        }
    }
    assert_eq!((cluster.config().0, cluster.raft.status().members.len()), (1, 3));
    let first = ["cdr", "purge", "--before", "2026-11-23T00:01:30Z", "--yes", "--no-wait"];
    assert_eq!(with_input(&first, "").out, "1 CDR purged\n");
    assert!(with_input(&purge, "y\n").out.contains("2 CDRs purged\n"));
    let removed = with_input(&["route", "remove", "any"], "y\n").out;
    let confirmed = "confirmed: removes 1 of 1 route: \"any\"\n\
                     confirmed: leaves emergency calls to 112, 911 without a route\nversion 2 ";
    assert!(removed.contains(confirmed), "{removed}");
}

#[test]
fn a_confirmation_does_not_apply_to_a_later_version() {
    /// Replies yes after another administrator has made a change.
    struct SlowReply(Arc<TestCluster>);
    impl std::io::Read for SlowReply {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            self.0.configure(&(self.0.config().1 + "# edited\n"), "ann");
            (&b"y\n"[..]).read(buffer)
        }
    }
    let cluster = Arc::new(TestCluster::of(1));
    let reply = std::io::BufReader::new(SlowReply(Arc::clone(&cluster)));
    let remove = ["route", "remove", "any", "--url", &cluster.url];
    let (_, text) = run_with(&remove, |output| output.with_input(Box::new(reply))).error();
    assert!(text.contains("this change was made for version 1"), "{text}");
}

#[test]
fn validation_rejects_an_empty_file_and_unknown_names() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.toml");
    let trunk = "[[trunk]]\nname = 'office'\naddress = '192.0.2.7'\n";
    let limit = "[[limits.concurrent]]\nname = 'x'\ncalls = 1\nmatch.trunk = ['ofice']\n";
    for (text, expected) in [
        ("", "is empty"),
        ("\n# later\n", "is empty"),
        (&format!("{trunk}{limit}"), "did you mean \"office\"?"),
    ] {
        std::fs::write(&file, text).unwrap();
        let (code, error) = holdline(&["config", "validate", file.to_str().unwrap()]).error();
        assert!(code == USAGE && error.contains(expected), "{error}");
    }
    // The placeholder is valid in a later version, but would be the password in the first.
    let secret = "credentials = { username = 'u', password = '<unchanged>' }";
    std::fs::write(&file, format!("{trunk}{secret}")).unwrap();
    holdline(&["config", "validate", file.to_str().unwrap()]).assert_success();
    let error = holdline_config::read_cluster_file(&file).unwrap_err().to_string();
    assert!(error.contains("no current secret"), "{error}");
}

#[test]
fn retention_and_purge_commands_print_their_results() {
    let cluster = TestCluster::of(1);
    let text = shown(&cluster, &["cdr", "retention", "show"]);
    assert!(text.starts_with("retention  90d after the end of the call\n"), "{text}");
    assert!(text.contains("slowest    consumer billing, at 1.0\n"), "{text}");
    let text = shown(&cluster, &["cdr", "retention", "set", "36h", "--if-version", "1", "--yes"]);
    assert!(
        text.contains("cdrs (not set) → 36h\nconfirmed: shortens the CDR retention from 90d"),
        "{text}"
    );
    let text = shown(&cluster, &["cdr", "retention", "show"]);
    assert!(text.contains("\npending    1d12h from"), "{text}");
    let purge = ["cdr", "purge", "--before", "2026-11-24T00:00:00Z", "--force", "--yes"];
    let text = shown(&cluster, &purge);
    assert!(text.starts_with("3 CDRs purged\n"), "{text}");
    assert!(text.ends_with("node 1 has freed the disk space\n"), "{text}");
    for wrong in ["90", "30s", "0m", "d", "soon"] {
        let arguments = ["cdr", "retention", "set", wrong, "--yes", "--url", &cluster.url];
        let (_, error) = holdline(&arguments).error();
        assert!(error.contains("retention.cdrs"), "{wrong}: {error}");
    }
}

#[test]
fn the_token_is_sent_but_never_accepted_as_an_argument() {
    let cluster = TestCluster::of(1);
    let mut wrong = tempfile::NamedTempFile::new().unwrap();
    wrong.write_all(b"another-token-0123").unwrap();
    let wrong = ["--token-file", wrong.path().to_str().unwrap()];
    let (code, text) = holdline(&[&["status", "--url", &cluster.url], &wrong[..]].concat()).error();
    assert_eq!(code, FAILED);
    assert!(text.starts_with("Unauthorized: "), "{text}");
    assert!(shown(&cluster, &["status"]).starts_with("cluster test is "));
    let error = Args::try_parse_from(["holdline", "status", "--token", TOKEN]).unwrap_err();
    assert!(error.to_string().contains("process list: use --token-file"), "{error}");
}

#[test]
fn a_missing_token_file_fails_only_the_commands_that_need_a_token() {
    let run = |command: &[&str]| holdline(&[command, &["--token-file", "/lost/token"]].concat());
    run(&["completion", "bash"]).assert_success();
    holdline(&["completion", "bash", "--token-file", ""]).assert_success();
    let (_, text) = run(&["call", "list"]).error();
    has(&text, &["HOLDLINE_TOKEN_FILE: /lost/token: No such file"]);
}

#[test]
fn the_node_command_takes_a_configuration_or_a_subcommand() {
    use clap::CommandFactory;
    Args::command().debug_assert();
    let parse = |arguments: &[&str]| {
        let args = Args::try_parse_from([&["holdline", "node"], arguments].concat()).unwrap();
        let AnyCommand::Written(command) = args.command else { panic!() };
        *command
    };
    let CliCommand::Node(node) = parse(&["--config", "n.toml"]) else { panic!() };
    assert_eq!(node.config.as_deref(), Some(std::path::Path::new("n.toml")));
    let CliCommand::Node(node) = parse(&["drain", "2"]) else { panic!() };
    assert_matches!(node.command, Some(NodeCommand::Drain { id: 2, .. }));
    let CliCommand::Node(node) = parse(&[]) else { panic!() };
    assert!(node.config.is_none() && node.command.is_none());
}

#[test]
fn the_example_configuration_validates() {
    let example = holdline(&["config", "example", "-o", "json"]).out;
    assert_eq!(example.trim_end(), holdline_config::EXAMPLE.trim_end());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    let key = "key = \"0000000000000000000000000000000000000000000000000000000000000000\"";
    let text = example.replace("key_file = \"/etc/holdline/cluster.key\"", key);
    std::fs::write(&file, text).unwrap();
    let path = file.to_str().unwrap();
    let ran = holdline(&["config", "validate", path, "-o", "json"]);
    let expected = format!("{path}: valid configuration for node 1 of 3 in cluster \"example\"\n");
    assert_eq!(ran.out, expected);
}

#[test]
fn a_joining_node_validates_without_an_id_or_members() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    let text = format!(
        "[node]\ndata_dir = 'data'\n\
         [cluster]\nkey = '{}'\njoin = '192.0.2.11:7060'\nrpc = '192.0.2.14:7060'\n\
         [sip]\naddresses = ['192.0.2.24']\n",
        "0".repeat(64)
    );
    std::fs::write(&file, text).unwrap();
    let path = file.to_str().unwrap();
    let expected = format!("{path}: valid configuration for a node that joins a cluster\n");
    assert_eq!(holdline(&["config", "validate", path]).out, expected);
}

#[test]
fn trunks_are_listed_shown_disabled_and_enabled() {
    let timers = "[probe]\ninterval_ms = 200\nsuspect_interval_ms = 100\ntimeout_ms = 50\n\
        [circuit_breaker]\nfailures = 1\nopen_ms = 60000\n";
    let cluster = Setup { config: Some(CONFIG.to_owned() + timers), ..Setup::default() }.start();
    shown(&cluster, &["trunk", "set", "carrier-a", "probe=true"]);
    cluster.call("49691", 200);
    let list = || shown(&cluster, &["trunk", "list"]);
    wait_until("the probe fails and the call is counted", || {
        let text = list();
        text.contains("unreachable") && text.lines().nth(1).is_some_and(|line| line.ends_with(" 1"))
    });
    // The latency of trunk a is measured from the call, and may not be published yet.
    let before = cluster.fill_in(
        "TRUNK ROLE ADDRESS STATE PROBE PROBED BY LATENCY CALLS a carrier NET.31:PORT \
         up (not monitored) - - ",
    );
    let after = cluster.fill_in(" 1 carrier-a customer NET.32:PORT down unreachable 1 - 0");
    has(&list(), &[&before, &after]);
    let details = "trunk carrier-a role customer address NET.32:PORT tenant default state down \
        probe unreachable probed by 1 latency - calls ";
    has(&shown(&cluster, &["trunk", "show", "carrier-a"]), &[&cluster.fill_in(details)]);
    let disabled = shown(&cluster, &["trunk", "disable", "a", "--yes"]);
    assert_eq!(
        disabled,
        "trunk a disabled: no new calls are routed to it or accepted from it; active calls are not affected\n"
    );
    let enabled = shown(&cluster, &["trunk", "enable", "a"]);
    assert_eq!(enabled, "trunk a enabled\n");
    // All calls are one customer's, so it takes ten times the threshold.
    for count in 0..10 {
        cluster.call(&format!("49692{count}"), 503);
    }
    wait_until("the circuit breaker is open", || {
        let text = shown(&cluster, &["trunk", "show", "a"]);
        text.contains("\ndown until  20")
    });
    let (code, error) = holdline(&["trunk", "show", "missing", "--url", &cluster.url]).error();
    assert_eq!(code, NOT_FOUND, "{error}");
}

#[test]
fn concurrent_call_limits_are_added_listed_and_removed() {
    let cluster = TestCluster::of(1);
    let add =
        ["limit", "concurrent", "add", "lines", "calls=480", "by=trunk_out", "match.tenant=acme"];
    let text = shown(&cluster, &add);
    assert!(
        text.contains("\"lines\": by trunk_out; calls 480; match.tenant acme\nversion 2 "),
        "{text}"
    );
    let text = shown(&cluster, &["limit", "list"]);
    assert!(text.lines().any(|line| line.starts_with("lines") && line.contains("480")), "{text}");
    let url = ["--url", cluster.url.as_str()];
    let wrong = ["limit", "concurrent", "set", "lines", "by=weather"];
    let (_, error) = holdline(&[&wrong[..], &url].concat()).error();
    assert!(error.contains("weather"), "{error}");
    let remove = ["limit", "concurrent", "remove", "lines", "--yes"];
    assert!(shown(&cluster, &remove).contains("\nversion 3 "));
    let (code, error) = holdline(&[&remove[..], &url].concat()).error();
    assert_eq!(code, NOT_FOUND, "{error}");
}

#[test]
fn leased_tokens_are_shown() {
    let class = "[[limits.class]]\nname = 'api'\nassured = '1000/s'\nburst = 1000\n\
        match.operation = ['api']\n";
    let cluster = Setup { config: Some(CONFIG.to_owned() + class), ..Setup::default() }.start();
    let header = "rate limit tokens leased since startup, for requests other than new calls: \
        CLASS LEASED SPENT RETURNED MISSED HELD api ";
    wait_until("a request has spent a token", || {
        shown(&cluster, &["trunk", "list"]);
        shown(&cluster, &["protection"]).contains("LEASED")
    });
    let text = shown(&cluster, &["protection"]);
    has(&text, &[header]);
    let row: Vec<_> = text.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row[2], "1", "{text}");
}

#[test]
fn limits_are_simulated_against_a_pattern() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let file = dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        file.to_str().unwrap().to_owned()
    };
    let limits =
        write("limits.toml", "[[class]]\nname = \"all\"\nassured = \"10/s\"\nburst = 10\n");
    let line = "tenant=acme rate=20/s for=30s, tenant=trial rate=40/s from=30s for=30s";
    let text = holdline(&["limit", "simulate", &limits, "--pattern", line]).out;
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("1800 requests in 1m: 6"), "{text}");
    assert_eq!(lines[2], "CLASS  OFFERED  ADMITTED  REJECTED  DELAYED  MAX DELAY  MARKED");
    assert!(lines[3].starts_with("all       1800       6"), "{text}");
    let chart: Vec<&&str> = lines.iter().filter(|line| line.contains('\u{2502}')).collect();
    assert_eq!(chart.len(), 8);
    assert!(chart[0].starts_with("       40 \u{2502}"), "{text}");
    let cells = |line: &str, what: char| line.chars().filter(|c| *c == what).count();
    assert_eq!(cells(chart[0], '\u{2591}'), 30, "the second half exceeds the limit");
    assert_eq!(cells(chart[7], '\u{2588}'), 60, "requests are admitted throughout");
    assert!(text.contains("first rejection: invite after "), "{text}");
    assert!(
        text.contains("  from tenant acme\n  rejected with 503 by all (out of tokens)"),
        "{text}"
    );
    let last = lines.last().unwrap();
    assert!(last.starts_with("acme    -          600"), "{text}");
    let calm = holdline(&["limit", "simulate", &limits, "--pattern", "rate=5/s for=1min"]).out;
    assert!(calm.ends_with("no request would be rejected\n"), "{calm}");
}

#[test]
fn limits_are_simulated_against_exported_cdrs() {
    let cluster = TestCluster::of(1);
    let dir = tempfile::tempdir().unwrap();
    let limits = dir.path().join("limits.json");
    let text =
        r#"{"per_key": [{"name": "per-source", "by": "source", "rate": "1/h", "burst": 1}]}"#;
    std::fs::write(&limits, text).unwrap();
    let limits = limits.to_str().unwrap();
    for format in ["csv", "jsonl"] {
        let file = dir.path().join(format);
        let records = shown(&cluster, &["cdr", "export", "--format", format, "-o", "json"]);
        std::fs::write(&file, records).unwrap();
        let file = file.to_str().unwrap();
        let text = holdline(&["limit", "simulate", limits, "--cdrs", file]).out;
        assert!(text.starts_with("3 requests in 2m: 1 admitted, 2 rejected (66.6%)\n"), "{text}");
        assert!(text.contains("note: the first call started at 2026-11-23 00:00:00"), "{text}");
        assert!(
            text.contains("note: \"per-source\" depends on the source address or PoP"),
            "{text}"
        );
        let json = holdline(&["limit", "simulate", limits, "--cdrs", file, "-o", "json"]).out;
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(
            (&json["rejected"], &json["first_rejected"]["tenant"]),
            (&2.into(), &"default".into())
        );
    }
}

#[test]
fn an_unusable_limits_file_is_rejected_without_quoting_it() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("limits.toml");
    for (text, part) in [
        ("# no keys\n", "the file has no keys"),
        ("[[limits.concurrent]]\nname = \"lines\"\n", "write [[concurrent]] for"),
        ("status = 503\npassword = \"hunter2\n", "limits.toml:2:"),
    ] {
        std::fs::write(&file, text).unwrap();
        let (_, error) = holdline(&["limit", "set", file.to_str().unwrap()]).error();
        assert!(error.contains(part) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn invalid_simulation_input_is_a_usage_error() {
    use clap::CommandFactory;
    Args::command().debug_assert();
    let dir = tempfile::tempdir().unwrap();
    let limits = dir.path().join("limits.toml");
    std::fs::write(&limits, "[[class]]\nname = \"all\"\nassured = \"10/s\"\nburst = 10\n").unwrap();
    let limits = limits.to_str().unwrap();
    let parse = |arguments: &[&str]| {
        Args::try_parse_from([&["holdline", "limit", "simulate", limits], arguments].concat())
    };
    assert!(parse(&[]).is_err(), "a traffic source is required");
    assert!(
        parse(&["--pattern", "x", "--cdrs", "y"]).is_err(),
        "only one traffic source is allowed"
    );
    for (arguments, part) in [
        (["--pattern", "rate=1/s"], "--pattern: flow 1: missing field `for`"),
        (["--cdrs", "/nonexistent"], "/nonexistent: "),
    ] {
        let (code, error) =
            holdline(&[&["limit", "simulate", limits], &arguments[..]].concat()).error();
        assert!(code == USAGE && error.contains(part), "{arguments:?}: {error}");
    }
}

#[test]
fn an_export_overtaken_by_a_purge_reports_the_missing_records() {
    let cluster = Setup { cdrs: (0..500).map(records::cdr).collect(), ..Setup::default() }.start();
    // This server pauses for about two seconds after each page.
    let mut options = cluster.options();
    options.limits.export_bytes_per_s = 50_000;
    let listen = ([127, 0, 0, 1], 0).into();
    let tasks = Default::default();
    let slow = holdline_admin::AdminServer::start(
        listen,
        Default::default(),
        options,
        &tasks,
        Default::default(),
    );
    let url = format!("http://{}", cluster.block_on(slow).unwrap().address());
    let out = Buffer::default();
    let console = |_| Console::plain(Box::new(out.clone()), Box::new(Buffer::default()));
    let ran = std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the export has started", || !out.text().is_empty());
            shown(&cluster, &["cdr", "purge", "--before=2026-11-23T05:01:30Z", "--force", "--yes"]);
        });
        run_with(&["cdr", "export", "-o", "json", "--url", &url], console)
    });
    assert!((1..300).contains(&out.text().lines().count()));
    let (code, text) = ran.error();
    assert!(code == CDRS_MISSING && text.contains("up to 1.300"), "{code}: {text}");
}

#[test]
fn a_carrier_address_without_a_port_means_5060() {
    let line = ["holdline", "dev", "--carrier", "192.0.2.1", "192.0.2.2:5080"];
    let matches = crate::command::tree().try_get_matches_from(line).unwrap();
    let carriers =
        matches.subcommand_matches("dev").unwrap().get_many::<std::net::SocketAddr>("carrier");
    assert_eq!(carriers.unwrap().map(|carrier| carrier.port()).collect::<Vec<_>>(), [5060, 5080]);
}
