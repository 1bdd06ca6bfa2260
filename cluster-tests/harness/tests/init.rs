//! `holdline init`: a cluster that is set up by that command alone, and what it rejects.

use std::fs::{self, File, Permissions};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use holdline_api::ClusterHealthView;
use holdline_cluster_tests::cluster::{ADMIN_PORT, FakeClocks, SIP_PORT, Site, holdline_binary};
use serde_json::Value;
use tempfile::TempDir;

use crate::until;

/// The default of `init`. The harness gives its own nodes another port.
const RPC_PORT: u16 = 7060;

/// Hosts 1 to 3, each with its own address and directory.
struct Hosts {
    site: Site,
    root: TempDir,
}

/// A node, which is killed on drop.
struct Running(Child, PathBuf);

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.1).unwrap_or_default());
        }
    }
}

impl Hosts {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        Self { site: Site::claim(3).unwrap(), root }
    }

    fn path(&self, host: u64, path: &str) -> PathBuf {
        self.root.path().join(format!("host-{host}")).join(path)
    }

    fn holdline(&self) -> Command {
        let mut command = Command::new(holdline_binary().unwrap());
        command.env("HOLDLINE_CONTEXTS", self.root.path().join("contexts.toml"));
        command.stdin(Stdio::null());
        command
    }

    /// Returns an `init` command. `args` may start with `holdline init`, as a printed command does.
    fn init(&self, host: u64, args: &str) -> Command {
        let mut command = self.holdline();
        command.arg("init").args(args.trim_start_matches("holdline init").split_whitespace());
        command.args(["--address", &self.site.node(host, RPC_PORT).ip().to_string()]);
        command.args(["--admin-address", &self.site.node(host, ADMIN_PORT).to_string()]);
        command.arg("--config").arg(self.path(host, "etc/node.toml"));
        command.arg("--data-dir").arg(self.path(host, "data"));
        if !args.contains("--user") {
            command.args(["--user", "root"]);
        }
        command
    }

    /// Checks that `init` fails with one line that contains `reason`, and leaves nothing behind.
    fn assert_rejected(&self, host: u64, command: &mut Command, code: i32, reason: &str) {
        let output = command.output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{message}");
        assert!(message.contains(reason) && message.lines().count() == 1, "{message}");
        assert!(output.stdout.is_empty() && !self.path(host, "").exists(), "{reason}");
    }

    /// Starts a node, and waits for its admin port.
    async fn start(&self, host: u64) -> Running {
        let log = self.root.path().join(format!("{host}.log"));
        let mut command = self.holdline();
        command.args(["node", "--config"]).arg(self.path(host, "etc/node.toml"));
        // As in `ClusterOptions`: debug builds that share a machine need longer timeouts.
        command.env("HOLDLINE_CLUSTER_ROUND_TRIP_MS", "60");
        command.env("HOLDLINE_CLUSTER_FAILBACK_DELAY_MS", "500");
        let running = Running(command.stderr(File::create(&log).unwrap()).spawn().unwrap(), log);
        until("the node responds", async || self.run(host, "whoami").status.success()).await;
        running
    }

    /// Runs a command against a node. It finds the node's token by itself.
    fn run(&self, host: u64, args: &str) -> Output {
        let url = format!("http://{}", self.site.node(host, ADMIN_PORT));
        self.holdline().args(args.split(' ')).args(["--url", &url]).output().unwrap()
    }

    fn print(&self, host: u64, args: &str) -> String {
        printed(&self.run(host, args))
    }

    /// Waits until the cluster has `count` voters that all own slots, as seen by `host`.
    async fn wait_for_members(&self, host: u64, count: usize) {
        until("all nodes vote and own slots", async || {
            let health = serde_json::from_slice(&self.run(host, "status -o json").stdout);
            health.is_ok_and(
                |ClusterHealthView { members, voters_alive, failed_checks, .. }| {
                    let owners = members.iter().filter(|member| member.slots_owned > 0).count();
                    [members.len(), voters_alive, owners] == [count; 3] && failed_checks.is_empty()
                },
            )
        })
        .await;
    }
}

fn printed(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn succeed(mut command: Command) -> String {
    printed(&command.output().unwrap())
}

/// Returns `command` with another last digit of the token's pin (`back` = 32) or secret (0).
fn mistyped(command: &str, back: usize) -> String {
    let (head, tail) = command.split_at(command.len() - back - 1);
    format!("{head}{}{}", if tail.starts_with('0') { '1' } else { '0' }, &tail[1..])
}

#[tokio::test]
async fn three_hosts_form_a_cluster_and_the_first_is_rebuilt() {
    let hosts = Hosts::new();
    let summary = succeed(hosts.init(1, "--cluster lab --pop fra"));
    assert!(summary.contains("th dport 7060 accept") && summary.contains("member join-token"));
    let first = hosts.start(1).await;
    assert!(hosts.print(1, "selftest").ends_with("1 of 1 call passed"));

    succeed(hosts.init(2, &hosts.print(1, "member join-token")));
    let _second = hosts.start(2).await;
    hosts.wait_for_members(2, 2).await;
    // Any member accepts a token, whichever member issued it.
    let [one, two] = [1, 2].map(|host| hosts.site.node(host, RPC_PORT).to_string());
    let summary = succeed(hosts.init(3, &hosts.print(1, "member join-token").replace(&one, &two)));
    assert!(summary.contains("joins cluster lab") && summary.contains("in PoP fra"), "{summary}");
    let _third = hosts.start(3).await;
    hosts.wait_for_members(3, 3).await;

    // A rejected drain of the only PoP leaves no node drained.
    assert!(!hosts.run(1, "pop drain fra --yes").status.success());
    let health: ClusterHealthView =
        serde_json::from_slice(&hosts.run(1, "status -o json").stdout).unwrap();
    assert!(health.members.iter().all(|member| !member.draining), "{health:?}");

    // Its node file lists no other member, but an empty first node must not found a second cluster.
    drop(first);
    fs::remove_dir_all(hosts.path(1, "data")).unwrap();
    let empty = hosts.start(1).await;
    let log = || fs::read_to_string(&empty.1).unwrap();
    until("it learns of its cluster", async || log().contains("init --join")).await;
    assert!(!hosts.run(1, "cluster init --yes").status.success());

    drop(empty);
    fs::remove_dir_all(hosts.path(1, "")).unwrap();
    until("node 1 is down", async || {
        let members = serde_json::from_slice::<Value>(&hosts.run(2, "member list -o json").stdout);
        members.is_ok_and(|view| view["members"][0]["alive"] == false)
    })
    .await;
    until("the host is set up again", async || {
        let token = hosts.run(2, "member join-token");
        token.status.success() && hosts.init(1, &printed(&token)).output().unwrap().status.success()
    })
    .await;
    let _rebuilt = hosts.start(1).await;
    hosts.wait_for_members(1, 3).await;
    until("each node passes a call", async || {
        hosts.run(1, "selftest").stdout.ends_with(b"3 of 3 calls passed\n")
    })
    .await;
}

#[tokio::test]
async fn a_node_that_could_not_take_over_its_neighbors_address_is_rejected() {
    let hosts = Hosts::new();
    succeed(hosts.init(1, "--pop fra"));
    let file = hosts.path(1, "etc/node.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, text.replace("address_scope = \"node\"", "address_scope = \"pop\"")).unwrap();
    let _first = hosts.start(1).await;
    hosts.wait_for_members(1, 1).await;
    let join = hosts.print(1, "member join-token");
    hosts.assert_rejected(2, &mut hosts.init(2, &join), 1, "with --virtual-ip");
    succeed(hosts.init(2, &format!("{join} --pop ams")));
}

#[tokio::test]
async fn a_witness_is_no_successor_for_a_drain() {
    let hosts = Hosts::new();
    succeed(hosts.init(1, ""));
    let _first = hosts.start(1).await;
    hosts.wait_for_members(1, 1).await;
    succeed(hosts.init(2, &format!("{} --witness", hosts.print(1, "member join-token"))));
    let _witness = hosts.start(2).await;
    until("the witness votes", async || {
        let health = serde_json::from_slice(&hosts.run(1, "status -o json").stdout);
        health.is_ok_and(|health: ClusterHealthView| health.voters_alive == 2)
    })
    .await;
    let drain = hosts.run(1, "node drain 1");
    assert!(String::from_utf8_lossy(&drain.stderr).contains("cannot drain node 1"), "{drain:?}");
}

#[tokio::test]
async fn a_failed_join_names_its_cause_and_leaves_the_token_valid() {
    let hosts = Hosts::new();
    succeed(hosts.init(1, ""));
    let _first = hosts.start(1).await;
    hosts.wait_for_members(1, 1).await;
    let [join, revoked] = [(); 2].map(|()| hosts.print(1, "member join-token"));
    let secret = join.rsplit(' ').next().unwrap();
    let reject = |args: &str, code, reason| {
        hosts.assert_rejected(2, &mut hosts.init(2, args), code, reason);
    };

    reject(&join[..join.len() - 1], 2, "the join token is malformed");
    reject(&mistyped(&join, 0), 1, "the join token is wrong");
    reject(&mistyped(&join, 32), 1, "so the token was not sent");
    reject(&join.replace(":7060", ":7061"), 3, "cannot reach a member at");
    let taken = UdpSocket::bind(hosts.site.node(2, SIP_PORT)).unwrap();
    reject(&join, 1, ":5060/udp: Address already in use");
    drop(taken);
    let clocks = FakeClocks::make(hosts.root.path(), 2).unwrap();
    clocks.set_ahead(3_600_000).unwrap();
    hosts.assert_rejected(2, hosts.init(2, &join).envs(clocks.env()), 1, "ahead of the cluster's");

    let mut api = hosts.holdline();
    let url = format!("http://{}", hosts.site.node(1, ADMIN_PORT));
    let api = api.args(["whoami", "--url", &url]).env("HOLDLINE_TOKEN", secret).output().unwrap();
    assert!(String::from_utf8_lossy(&api.stderr).contains("not valid"), "{api:?}");

    // Of two hosts that present one token at once, one gets the key.
    let racing = [2, 3].map(|host| {
        hosts.init(host, &join).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    });
    let won = racing.map(|mut child| child.wait().unwrap().success());
    assert_ne!(won[0], won[1]);
    let (winner, loser) = if won[0] { (2, 3) } else { (3, 2) };
    let key = |host| fs::read(hosts.path(host, "etc/cluster.key")).unwrap();
    assert_eq!(key(winner), key(1));
    let reject = |args: &str, reason| {
        hosts.assert_rejected(loser, &mut hosts.init(loser, args), 1, reason);
    };
    reject(&join, "already used");

    let tokens: Value = serde_json::from_str(&hosts.print(1, "token list -o json")).unwrap();
    let name = tokens["items"][0]["name"].as_str().unwrap();
    assert!(!hosts.run(1, &format!("token renew {name}")).status.success());
    hosts.print(1, &format!("token revoke {name} --yes"));
    reject(&revoked, "revoked");
    let brief = hosts.print(1, "member join-token --ttl 1s");
    until("the token expires", async || hosts.print(1, "token list").contains("(expired)")).await;
    reject(&brief, "the join token expired at");

    let audit = hosts.print(1, "audit list -o json");
    for entry in ["POST /v1/join-tokens", "cluster key sent to the node at", "token is wrong"] {
        assert!(audit.contains(entry), "{entry}: {audit}");
    }
    assert!(!audit.contains(&secret[36..]), "{audit}");
}

#[test]
fn the_files_get_their_owner_and_are_never_overwritten() {
    let hosts = Hosts::new();
    let taken = TcpListener::bind(hosts.site.node(1, RPC_PORT)).unwrap();
    hosts.assert_rejected(1, &mut hosts.init(1, ""), 1, ":7060/tcp: Address already in use");
    drop(taken);

    succeed(hosts.init(1, "--user daemon"));
    let me = rustix::process::geteuid().as_raw();
    let node = if me == 0 { 1 } else { me };
    let access = |path: &Path| {
        fs::metadata(path).map(|metadata| (metadata.uid(), metadata.mode() & 0o777)).unwrap()
    };
    for (path, expected) in [
        ("etc", (me, 0o750)),
        ("etc/node.toml", (me, 0o640)),
        ("etc/cluster.toml", (me, 0o640)),
        ("etc/cluster.key", (node, 0o600)),
        ("data", (node, 0o700)),
        ("data/CLUSTER_ID", (node, 0o600)),
        ("data/db/CURRENT", (node, 0o600)),
    ] {
        assert_eq!(access(&hosts.path(1, path)), expected, "{path}");
    }

    // Whichever part of a node remains, init does not touch it.
    let id = fs::read(hosts.path(1, "data/CLUSTER_ID")).unwrap();
    for path in ["etc/node.toml", "etc/cluster.key", "etc/cluster.toml", "data/CLUSTER_ID"] {
        let before = fs::read(hosts.path(1, path)).unwrap();
        let output = hosts.init(1, "").output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(message.contains(&format!("{path} already exists")), "{message}");
        assert_eq!(fs::read(hosts.path(1, path)).unwrap(), before);
        assert_eq!(fs::read(hosts.path(1, "data/CLUSTER_ID")).unwrap(), id);
        fs::remove_file(hosts.path(1, path)).unwrap();
    }
}
