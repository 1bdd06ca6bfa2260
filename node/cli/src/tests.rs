//! Runs whole commands against an admin API served by a fake cluster, and checks their output and
//! exit codes.

mod audit;
mod console;
mod deck;
mod docs;
mod escaping;
mod grammar;
mod reference;
mod repeat;
mod stats;
mod status;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use clap::Parser as _;
use holdline_admin::fake::Fake;
use holdline_admin::{AdminLimits, AdminOptions, AdminServer};
use holdline_config::AdminToken;
use holdline_model::NodeId;
use holdline_server::NodeContext;
use metrics_exporter_prometheus::PrometheusBuilder;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::command::{CliCommand, NodeCommand};
use crate::error::*;

/// A running admin API. It stops when this is dropped.
struct Served {
    url: String,
    _runtime: tokio::runtime::Runtime,
}

const TOKEN: &str = "0123456789abcdef";

/// Returns the path of a file that contains [`TOKEN`].
fn token_file() -> &'static str {
    static MADE: LazyLock<tempfile::NamedTempFile> = LazyLock::new(|| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(TOKEN.as_bytes()).unwrap();
        file
    });
    MADE.path().to_str().unwrap()
}

fn serve(fake: Fake) -> Served {
    serve_shared(&fake.shared())
}

fn serve_shared(fake: &Arc<Fake>) -> Served {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let options = AdminOptions {
        api: Arc::clone(fake) as _,
        metrics: PrometheusBuilder::new().build_recorder().handle(),
        token: AdminToken::try_from(TOKEN).unwrap(),
        metrics_are_open: false,
        tls: Default::default(),
        limits: AdminLimits::default(),
    };
    let listen: SocketAddr = "127.0.0.1:0".parse().unwrap();
    let tasks = TaskTracker::new();
    let console = |api| console::around(api, fake);
    let started =
        AdminServer::start_with(listen, options, console, &tasks, CancellationToken::new());
    let address = runtime.block_on(started).unwrap().address();
    Served { url: format!("http://{address}"), _runtime: runtime }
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
    let (out, err) = (Buffer::default(), Buffer::default());
    let mut output = at(Console::plain(Box::new(out.clone()), Box::new(err)));
    let result = run(args, &NoNode, &mut output);
    let out = out.text();
    assert!(!out.contains('\u{1b}'), "colours without a terminal: {out:?}");
    Ran { out, result }
}

fn shown(served: &Served, arguments: &[&str]) -> String {
    let ran = holdline(&[arguments, &["--url", &served.url]].concat());
    ran.result.unwrap();
    ran.out
}

#[test]
fn listeners_and_certificates_are_listed() {
    let served = serve(Fake::populated());
    assert_eq!(
        shown(&served, &["listener", "list"]),
        "\
ADDRESS         TRANSPORT  PREFERRED  OWNER  BOUND HERE  CONNECTIONS
127.0.0.1:5060  udp                1      1  yes                   -
127.0.0.1:5060  tcp                1      1  yes                  12
127.0.0.1:5060  udp                2      3  no                    -
"
    );
    let text = shown(&served, &["certificate", "list"]);
    for part in
        ["(all)  CN=sip.example.com  CN=Example CA  sip:example.com ", "2027-03-03 ", " 100\n"]
    {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn call_list_prints_the_cursor_of_the_next_page() {
    let served = serve(Fake::populated());
    let text = shown(&served, &["call", "list", "--limit", "2"]);
    assert_eq!(
        text,
        "\
ID                    STATE      NODE  FROM   TO     TRUNKS            STARTED
000000c0ffee00000000  inviting      1  alice  49690  office>carrier-a  2026-11-23 00:00:00
000100c0ffee00000001  confirmed     2  alice  49691  office>carrier-b  2026-11-23 00:00:01
next page: --cursor 000100c0ffee00000001
"
    );
    let rest = ["call", "list", "--state", "any", "--cursor", "000100c0ffee00000001"];
    assert_eq!(shown(&served, &rest).lines().count(), 1 + 4);
}

#[test]
fn call_show_prints_legs_owners_and_deadline() {
    let text = shown(&serve(Fake::populated()), &["call", "show", "000100c0ffee00000001"]);
    assert_eq!(
        text,
        "\
call       000100c0ffee00000001
state      confirmed, step 3
tenant     default
from       sip:alice@office.example
to         sip:49691@127.0.0.11
started    2026-11-23 00:00:01
answered   2026-11-23 00:00:03
caller     office at 127.0.0.1:6060, Call-ID call-1@office
callee     carrier-b at 127.0.0.1:5071, Call-ID hl000100c0ffee00000001-13bbcfff670ab914c
owner      node 2 since 2026-11-23 00:00:00 (formed)
owner      node 3 since 2026-11-23 00:01:00 (failure)
owner      node 2 since 2026-11-23 00:01:30 (failback)
deadline   2026-11-23 01:00:03
"
    );
}

#[test]
fn an_ended_call_is_still_found_by_its_id() {
    let served = serve(Fake::populated());
    let text = shown(&served, &["call", "show", "0001000000000000abc1"]);
    for part in [
        "state      finished\n",
        "caller     office at -, Call-ID call-1@office\n",
        "ended      2026-11-23 00:02:00 by callee: 486 Busy Here\n",
        "cdr        4701.0\n",
    ] {
        assert!(text.contains(part), "{text}");
    }
    let text = shown(&served, &["call", "hangup", "0001000000000000abc1"]);
    assert!(text.contains("had already ended"), "{text}");
}

#[test]
fn call_hangup_reports_whether_the_call_was_active() {
    let served = serve(Fake::populated());
    let text = shown(&served, &["call", "hangup", "000100c0ffee00000001"]);
    assert_eq!(text, "hanging up both legs of call 000100c0ffee00000001\n");
    let text = shown(&served, &["call", "hangup", "000500c0ffee00000005"]);
    assert_eq!(text, "call 000500c0ffee00000005 had already ended\n");
}

#[test]
fn cdrs_are_listed() {
    let text = shown(&serve(Fake::populated()), &["cdr", "list"]);
    assert_eq!(
        text,
        "\
ID      ENDED                TENANT   FROM   TO     DISPOSITION  DURATION  OWNERS
4700.0  2026-11-23 00:01:00  default  alice  49690  ANSWERED        57.5s  2>3>2
4701.0  2026-11-23 00:02:00  default  alice  49691  BUSY               0s  2>3>2
4702.0  2026-11-23 00:03:00  acme     alice  49692  ANSWERED        57.5s  2>3>2
"
    );
}

#[test]
fn a_node_is_drained_and_undrained() {
    let served = serve(Fake::populated());
    let text = shown(&served, &["node", "drain", "2"]);
    assert_eq!(
        text,
        "draining node 2: moving 2 slots with 2 calls; follow with: holdline status --watch\n"
    );
    assert!(shown(&served, &["status"]).contains("   2  fra  draining "));
    let text = shown(&served, &["node", "undrain", "2"]);
    assert_eq!(
        text,
        "node 2 is returning to service; its 2 preferred slots will fail back to it\n"
    );
}

#[test]
fn json_output_is_the_unchanged_api_response() {
    let served = serve(Fake::populated());
    for (arguments, path) in [
        (vec!["status"], "/v1/cluster/health"),
        (vec!["call", "list", "--tenant", "acme"], "/v1/calls?tenant=acme"),
        (vec!["call", "show", "000100c0ffee00000001"], "/v1/calls/000100c0ffee00000001"),
        (vec!["cdr", "list", "--limit", "1"], "/v1/cdrs?limit=1"),
    ] {
        let text = shown(&served, &[arguments, vec!["-o", "json"]].concat());
        let api = ureq::get(format!("{}{path}", served.url));
        let api = api.header("Authorization", format!("Bearer {TOKEN}")).call().unwrap();
        assert_eq!(text.trim_end(), api.into_body().read_to_string().unwrap(), "{path}");
    }
}

#[test]
fn errors_state_the_cause_and_the_fix_and_set_the_exit_code() {
    let served = serve(Fake::populated());
    let url = ["--url", &served.url];
    let (code, text) =
        holdline(&[&["call", "show", "0001000000000000dead"][..], &url].concat()).error();
    assert_eq!(code, NOT_FOUND);
    assert_eq!(
        text,
        "Not found: call 0001000000000000dead does not exist; GET /v1/calls lists active \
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
    let served = serve(Fake::healthy());
    let urls = format!("http://127.0.0.1:9,{}", served.url);
    assert!(holdline(&["status", "--url", &urls]).out.starts_with("cluster test is green"));
}

#[test]
fn cdr_export_fails_over_and_applies_its_filters() {
    let served = serve(Fake::populated());
    let urls = format!("http://127.0.0.1:1,{}", served.url);
    let export = |arguments: &[&str]| {
        let ran = holdline(&[&["cdr", "export", "--url", &urls], arguments].concat());
        ran.result.unwrap();
        ran.out
    };
    let ids = |text: &str| -> Vec<String> {
        text.lines().map(|line| line.split(',').next().unwrap().to_owned()).collect()
    };
    let lines = export(&["-o", "json"]);
    assert_eq!(lines.lines().count(), 3);
    assert!(lines.starts_with("{\"id\":\"4700.0\","), "{lines}");
    let csv = ["--format", "csv", "-o", "json"];
    assert_eq!(ids(&export(&csv)), ["id", "4700.0", "4701.0", "4702.0"]);
    assert_eq!(ids(&export(&[&csv[..], &["--after", "4700.0"]].concat())), ["4701.0", "4702.0"]);
    assert_eq!(ids(&export(&[&csv[..], &["--tenant", "acme"]].concat())), ["id", "4702.0"]);
    let wrong = ["cdr", "export", "--after", "x", "--url", &served.url];
    let (code, text) = holdline(&wrong).error();
    assert_eq!(code, FAILED);
    assert!(text.contains("after \"x\""), "{text}");
}

#[test]
fn stale_reads_work_without_a_quorum() {
    let served = serve(Fake { no_quorum: true, ..Fake::populated() });
    for [noun, verb] in [["call", "list"], ["cdr", "export"]] {
        let (code, text) = holdline(&[noun, verb, "--url", &served.url]).error();
        assert_eq!(code, FAILED);
        assert!(text.contains("use --stale") && !text.contains("addresses"), "{text}");
    }
    assert!(shown(&served, &["call", "list", "--stale"]).contains("000100c0ffee00000001"));
    assert!(shown(&served, &["status", "--stale"]).contains("red"));
}

#[test]
fn destructive_actions_need_confirmation_with_and_without_a_terminal() {
    let fake = Fake::populated().shared();
    let served = serve_shared(&fake);
    let purge = ["cdr", "purge", "--before", "2126-01-01T00:00:00Z", "--force"];
    let would = shown(&served, &[&purge[..], &["--dry-run"]].concat());
    assert_eq!(would, "3 CDRs would be purged\n");
    let with_input = |arguments: &[&str], reply: &'static str| {
        let arguments = [arguments, &["--url", &served.url]].concat();
        run_with(&arguments, |output| output.with_input(Box::new(reply.as_bytes())))
    };
    for command in [
        &purge[..],
        &["cdr", "sink", "remove", "billing"],
        &["member", "remove", "3"],
        &["member", "replace", "3", "2"],
        &["user", "remove", "alice@example.com"],
        &["token", "revoke", "grafana"],
        &["route", "remove", "any"],
        &["deck", "remove", "carrier-a"],
        &["cdr", "retention", "set", "1h"],
        &["audit", "retention", "set", "--max-mib", "1"],
    ] {
        let (code, text) = holdline(&[command, &["--url", &served.url]].concat()).error();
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
    assert_eq!(fake.purges.load(Ordering::Relaxed), 0);
    with_input(&purge, "y\n").result.unwrap();
    with_input(&[&purge[..], &["--yes"]].concat(), "").result.unwrap();
    assert_eq!((fake.purges.load(Ordering::Relaxed), fake.configs.lock().len()), (2, 1));
    let removed = with_input(&["route", "remove", "any"], "y\n").out;
    assert!(removed.contains("confirmed: removes 1 of 1 routes: \"any\"\nversion 2 "), "{removed}");
}

#[test]
fn a_confirmation_does_not_apply_to_a_later_version() {
    /// Replies yes after another administrator has made a change.
    struct SlowReply(Arc<Fake>);
    impl std::io::Read for SlowReply {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            let mut configs = self.0.configs.lock();
            let next = configs[0].clone();
            configs.push(holdline_model::ConfigVersion { version: 2, confirm_by: None, ..next });
            (&b"y\n"[..]).read(buffer)
        }
    }
    let fake = Fake::populated().shared();
    let (served, reply) = (serve_shared(&fake), std::io::BufReader::new(SlowReply(fake)));
    let remove = ["route", "remove", "any", "--url", &served.url];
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
    holdline(&["config", "validate", file.to_str().unwrap()]).result.unwrap();
    let error = holdline_config::read_cluster_file(&file).unwrap_err().to_string();
    assert!(error.contains("no current secret"), "{error}");
}

#[test]
fn retention_purge_and_sink_commands_print_their_results() {
    let served = serve(Fake::populated());
    let text = shown(&served, &["cdr", "retention", "show"]);
    assert!(text.starts_with("retention  90d after the end of the call\n"), "{text}");
    assert!(text.contains("last sink  billing\n"), "{text}");
    let text = shown(&served, &["cdr", "retention", "set", "36h", "--if-version", "1", "--yes"]);
    assert!(
        text.contains("cdrs (not set) → 36h\nconfirmed: shortens the CDR retention from 90d"),
        "{text}"
    );
    let text = shown(&served, &["cdr", "retention", "show"]);
    assert!(text.contains("\npending    1d12h from"), "{text}");
    let purge = ["cdr", "purge", "--before", "2026-11-24T00:00:00Z", "--force", "--yes"];
    assert_eq!(shown(&served, &purge), "3 CDRs purged\n");
    let text = shown(&served, &["cdr", "sink", "commit", "audit", "4701.0"]);
    assert!(text.starts_with("sink audit is at CDR 4701.0, committed 2026-"), "{text}");
    let export = ["cdr", "export", "--sink", "billing", "--format", "csv", "-o", "json"];
    assert_eq!(shown(&served, &export).lines().count(), 2, "after 4700.0");
    assert!(shown(&served, &["cdr", "sink", "show", "billing"]).contains("is at CDR 4702.0"));
    shown(&served, &["cdr", "sink", "remove", "billing", "--yes"]);
    let (code, _) = holdline(&["cdr", "sink", "show", "billing", "--url", &served.url]).error();
    assert_eq!(code, NOT_FOUND);
    for wrong in ["90", "30s", "0m", "d", "soon"] {
        let arguments = ["cdr", "retention", "set", wrong, "--yes", "--url", &served.url];
        let (_, error) = holdline(&arguments).error();
        assert!(error.contains("retention.cdrs"), "{wrong}: {error}");
    }
}

#[test]
fn the_token_is_sent_but_never_accepted_as_an_argument() {
    let served = serve(Fake::healthy());
    let mut wrong = tempfile::NamedTempFile::new().unwrap();
    wrong.write_all(b"another-token-0123").unwrap();
    let wrong = ["--token-file", wrong.path().to_str().unwrap()];
    let (code, text) = holdline(&[&["status", "--url", &served.url], &wrong[..]].concat()).error();
    assert_eq!(code, FAILED);
    assert!(text.starts_with("Unauthorized: "), "{text}");
    assert!(shown(&served, &["status"]).starts_with("cluster test is green"));
    let error = Args::try_parse_from(["holdline", "status", "--token", TOKEN]).unwrap_err();
    assert!(error.to_string().contains("process list: use --token-file"), "{error}");
}

#[test]
fn the_node_command_takes_a_configuration_or_a_subcommand() {
    use clap::CommandFactory;
    Args::command().debug_assert();
    let parse = |arguments: &[&str]| {
        Args::try_parse_from([&["holdline", "node"], arguments].concat()).map(|args| args.command)
    };
    let CliCommand::Node(node) = parse(&["--config", "n.toml"]).unwrap() else { panic!() };
    assert_eq!(node.config.as_deref(), Some(std::path::Path::new("n.toml")));
    let CliCommand::Node(node) = parse(&["drain", "2"]).unwrap() else { panic!() };
    assert!(matches!(node.command, Some(NodeCommand::Drain { id: 2, .. })));
    assert!(parse(&[]).is_err(), "--config is required");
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
    let served = serve(Fake::populated());
    assert_eq!(
        shown(&served, &["trunk", "list"]),
        "\
NAME       ADDRESS         STATE  PROBE        PROBED BY  LATENCY  CALLS
carrier-a  127.0.0.1:5070  up     reachable            2    23 ms      4
carrier-b  127.0.0.1:5071  down   unreachable          2        -      0
"
    );
    assert_eq!(
        shown(&served, &["trunk", "show", "carrier-b"]),
        "\
trunk      carrier-b
address    127.0.0.1:5071
tenant     default
state      down until 2026-11-23 00:00:10, then recovering
probe      unreachable, probed by node 2
latency    -
calls      0
"
    );
    let disabled = shown(&served, &["trunk", "disable", "carrier-a"]);
    assert_eq!(
        disabled,
        "trunk carrier-a disabled: no new calls are routed to it; active calls (4) are not affected\n"
    );
    let enabled = shown(&served, &["trunk", "enable", "carrier-a"]);
    assert_eq!(enabled, "trunk carrier-a enabled\n");
    let (code, error) = holdline(&["trunk", "show", "missing", "--url", &served.url]).error();
    assert_eq!(code, NOT_FOUND, "{error}");
}

#[test]
fn concurrent_call_limits_are_added_listed_and_removed() {
    let served = serve(Fake::populated());
    let add =
        ["limit", "concurrent", "add", "lines", "calls=480", "by=trunk_out", "match.tenant=acme"];
    let text = shown(&served, &add);
    assert!(
        text.contains("\"lines\": by trunk_out; calls 480; match.tenant acme\nversion 2 "),
        "{text}"
    );
    let text = shown(&served, &["limit", "list"]);
    assert!(text.lines().any(|it| it.starts_with("lines") && it.contains("480")), "{text}");
    let url = ["--url", served.url.as_str()];
    let wrong = ["limit", "concurrent", "set", "lines", "by=weather"];
    let (_, error) = holdline(&[&wrong[..], &url].concat()).error();
    assert!(error.contains("weather"), "{error}");
    let remove = ["limit", "concurrent", "remove", "lines", "--yes"];
    assert!(shown(&served, &remove).contains("\nversion 3 "));
    let (code, error) = holdline(&[&remove[..], &url].concat()).error();
    assert_eq!(code, NOT_FOUND, "{error}");
}

#[test]
fn leased_tokens_are_shown() {
    let text = shown(&serve(Fake::populated()), &["protection"]);
    let end = "\
  rate limit tokens leased since startup, for requests other than new calls:
CLASS   LEASED  SPENT  RETURNED  MISSED  HELD
phones      20     11         3       1     6
";
    assert!(text.ends_with(end), "{text}");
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
    let file = write(
        "pattern.toml",
        "[[flow]]\ntenant = \"acme\"\nrate = \"20/s\"\nfor = \"30s\"\n\
         [[flow]]\ntenant = \"trial\"\nrate = \"40/s\"\nfrom = \"30s\"\nfor = \"30s\"\n",
    );
    assert_eq!(holdline(&["limit", "simulate", &limits, "--pattern-file", &file]).out, text);
    let calm = holdline(&["limit", "simulate", &limits, "--pattern", "rate=5/s for=1min"]).out;
    assert!(calm.ends_with("no request would be rejected\n"), "{calm}");
}

#[test]
fn limits_are_simulated_against_exported_cdrs() {
    let served = serve(Fake::populated());
    let dir = tempfile::tempdir().unwrap();
    let limits = dir.path().join("limits.json");
    let text =
        r#"{"per_key": [{"name": "per-source", "by": "source", "rate": "1/h", "burst": 1}]}"#;
    std::fs::write(&limits, text).unwrap();
    let limits = limits.to_str().unwrap();
    for format in ["csv", "jsonl"] {
        let file = dir.path().join(format);
        let records = shown(&served, &["cdr", "export", "--format", format, "-o", "json"]);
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
        (["--pattern-file", limits], "unknown field `class`"),
    ] {
        let (code, error) =
            holdline(&[&["limit", "simulate", limits], &arguments[..]].concat()).error();
        assert!(code == USAGE && error.contains(part), "{arguments:?}: {error}");
    }
}

#[test]
fn an_export_overtaken_by_a_purge_reports_the_missing_records() {
    use holdline_admin::fake::cdr;
    let cdrs = (0..500).map(cdr).map(|it| (it.id, it)).collect();
    let served = serve(Fake { cdrs, overtaken_to: Some(cdr(300).id), ..Fake::populated() });
    let ran = holdline(&["cdr", "export", "-o", "json", "--url", &served.url]);
    assert!((1..300).contains(&ran.out.lines().count()));
    let (code, text) = ran.error();
    assert!(code == CDRS_MISSING && text.contains("up to 5000.0"), "{code}: {text}");
}

#[test]
fn a_carrier_address_without_a_port_means_5060() {
    let line = ["holdline", "dev", "--carrier", "192.0.2.1", "192.0.2.2:5080"];
    let matches = crate::command::tree().try_get_matches_from(line).unwrap();
    let carriers =
        matches.subcommand_matches("dev").unwrap().get_many::<std::net::SocketAddr>("carrier");
    assert_eq!(carriers.unwrap().map(|it| it.port()).collect::<Vec<_>>(), [5060, 5080]);
}
