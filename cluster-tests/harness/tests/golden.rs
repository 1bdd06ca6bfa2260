//! Every version must open the data directories of all releases, and restore their backups.
//!
//! Each directory of `compatibility/` has one archive of each [`Kind`]. An
//! archive holds a killed node's files, its backups, and a description of what they contain, so that
//! later versions can add to theirs. `make golden-data` writes those of `compatibility/next/`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, FakeClocks, Site};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use holdline_storage::tables::StateDigest;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::backup::{holdline, secret, stdout};
use crate::balance::{assert_reconciles, make_prepaid};
use crate::configuration::cli;
use crate::derived::{self, Derived};
use crate::encryption::rewrite;
use crate::golden_log::final_digests;
use crate::until;

/// The stored membership and trunks have addresses in this network, which no other test uses.
const NETWORK: [u8; 3] = [127, 15, 0];
const LIMIT: Duration = Duration::from_secs(30);
const PASSWORD: &str = "correct horse battery";
const CONTENTS: &str = "contents.json";
const CDRS: &str = "/v1/cdrs?limit=1000";

/// Commands that fill the cluster, each with a path of the API and a text that it then returns.
const FILLING: [[&str; 3]; 11] = [
    ["tenant add globex", "/v1/tenants", "globex"],
    ["trunk add office address=127.15.0.61:5060 tenant=globex", "/v1/trunks/office", "globex"],
    ["number add +49305551XX trunk:office", "/v1/numbers/export", "+4930555100..+4930555199"],
    ["user import users.csv", "/v1/users", "8001@users.test"],
    ["deck apply callee cost.csv --currency=EUR", "/v1/decks", "callee"],
    ["tenant top-up caller 900 --key golden", "/v1/tenants/caller/top-ups", "900.0000"],
    ["limit set limits.toml", "/v1/limits", "golden-class"],
    ["prompt add pause pause.wav", "/v1/prompts", "pause"],
    ["token create accountant --role billing --ttl forever", "/v1/tokens", "accountant"],
    ["cdr consumer create invoices", "/v1/cdrs/consumers", "invoices"],
    ["tenant set caller description=golden-customer", "/v1/config", "golden-customer"],
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A snapshot, and the log after it.
    Plain,
    /// The same with encryption at rest, and an incremental backup.
    Encrypted,
    /// The whole log, and the digests of the state at its end.
    Log,
}

/// What an archive contains. Released archives never change, so a new field needs a default.
#[derive(Serialize, Deserialize)]
struct Contents {
    /// The backup files, oldest first.
    backups: Vec<String>,
    /// Paths of the API, each with a text in its response.
    backed_up: Vec<(String, String)>,
    /// The same for what only the data directory has.
    not_backed_up: Vec<(String, String)>,
    /// The CDRs, as the API returned them.
    cdrs: Value,
    /// The called number of the call that was active.
    active_call: String,
    derived: Derived,
    /// The digests after the last entry, in an archive of [`Kind::Log`].
    digests: Option<StateDigest>,
    /// When the node was killed, in Unix milliseconds.
    written_at: i64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_and_backups_of_every_release_are_opened() {
    let next = holdline_golden::next();
    let archives = [
        ("plain.tar.gz", Kind::Plain),
        ("encrypted.tar.gz", Kind::Encrypted),
        ("log.tar.gz", Kind::Log),
    ];
    for (name, kind) in archives {
        if holdline_golden::is_updating() {
            fs::create_dir_all(&next).unwrap();
            write_archive(&next.join(name), kind).await;
        }
        for directory in holdline_golden::releases().iter().chain([&next]) {
            let archive = directory.join(name);
            let advice = match *directory == next {
                true => "if it is missing, or an unreleased format changed, run `make golden-data`",
                false => "it must stay readable: see \"Change a format\" in CONTRIBUTING.md",
            };
            println!("opening {}; {advice}", archive.display());
            check_archive(&archive).await;
        }
    }
}

/// Prepares one node in [`NETWORK`], once no other run of this test uses that.
async fn prepare(options: ClusterOptions, seed: u64) -> Stage {
    let options = ClusterOptions { nodes: 1, ..options };
    let deadline = Instant::now() + 4 * LIMIT;
    loop {
        let problem = match Site::exactly(NETWORK, 1) {
            Ok(site) => match Stage::open_at(site, &options, seed) {
                Ok(stage) => return stage,
                // The user agents of the previous stage may still have their sockets.
                Err(error) => error.to_string(),
            },
            Err(error) => error.to_string(),
        };
        assert!(Instant::now() < deadline, "{problem}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Starts the node. It need not be healthy: old data may raise alarms.
async fn start(cluster: &mut Cluster) {
    cluster.restart(1).unwrap();
    let owning = cluster.wait(LIMIT, "the node owns its slots", |all| {
        all.iter().flat_map(|health| &health.members).any(|member| member.slots_owned > 0)
    });
    owning.await.unwrap();
    let admin = cluster.admin(1);
    until("the node is ready", async || admin.ready().await).await;
}

async fn get(cluster: &Cluster, path: &str) -> String {
    let response = cluster.admin(1).request("GET", path).await.unwrap();
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    response.body
}

async fn cdrs(cluster: &Cluster) -> Value {
    get(cluster, CDRS).await.parse::<Value>().unwrap()["items"].take()
}

async fn complete_calls(stage: &mut Stage, count: usize) {
    let admin = stage.cluster.admin(1);
    let before = admin.cdrs().await.unwrap().len();
    let numbers = stage.bring_up(count, 1).await.unwrap();
    stage.hang_up(&numbers).await.unwrap();
    until("the CDRs", async || admin.cdrs().await.unwrap().len() >= before + count).await;
}

/// Registers a user, which needs its stored password hash.
async fn register(cluster: &Cluster) {
    let local = cluster.site().backup();
    let mut phone = Phone::new(local, "8001", "users.test", PASSWORD, local).await.unwrap();
    assert_eq!(phone.register(cluster.sip(1), 3_600).await.unwrap().status, 200);
}

fn tar(directory: &Path, mode: &str, archive: &Path, arguments: &[&str]) {
    let mut command = Command::new("tar");
    command.current_dir(directory).arg(mode).arg(archive).args(arguments);
    stdout(&command.output().unwrap());
}

/// Returns a WAV file with one second of silence: one channel of 16 bits at 8 kHz.
fn silence() -> Vec<u8> {
    let word = u32::to_le_bytes;
    let header = [*b"RIFF", word(16_036), *b"WAVE", *b"fmt ", word(16)];
    let format = [word(0x0001_0001), word(8_000), word(16_000), word(0x0010_0002)];
    [&header[..], &format, &[*b"data", word(16_000)], &[[0; 4]; 4_000]].concat().concat()
}

/// Gives the node its resources.
fn fill(cluster: &Cluster) {
    let dir = cluster.dir();
    secret(dir, "users.csv", &format!("8001@users.test,{PASSWORD},acme\n"));
    secret(dir, "cost.csv", "prefix,rate,increment\n1,0.05,60/60\n");
    secret(dir, "limits.toml", "[[class]]\nname = 'golden-class'\nassured = '500/s'\nburst = 500");
    fs::write(dir.join("pause.wav"), silence()).unwrap();
    make_prepaid(cluster);
    for [command, _, _] in FILLING {
        cli(cluster, command);
    }
}

/// Appends log entries until the node has a snapshot.
async fn wait_for_snapshot(cluster: &Cluster) {
    let admin = cluster.admin(1);
    until("a snapshot", async || {
        admin.request("POST", "/v1/cdrs/retention/resume").await.unwrap();
        has_snapshot(&cluster.dir().join("node-1"))
    })
    .await;
}

pub(crate) fn has_snapshot(data_dir: &Path) -> bool {
    let mut files = fs::read_dir(data_dir.join("snapshots")).into_iter().flatten().flatten();
    files.any(|file| file.file_name().to_string_lossy().ends_with(".snap"))
}

async fn write_archive(archive: &Path, kind: Kind) {
    let is_encrypted = kind == Kind::Encrypted;
    let encryption = "[storage.encryption]\nkey_files = ['storage.key']\n";
    let options = ClusterOptions {
        registrar: true,
        raft: vec![("snapshot_threshold".into(), 40), ("trailing_logs".into(), 10)],
        more: "[retention]\ncdrs = 'forever'\n".to_owned(),
        more_per_node: if is_encrypted { encryption.to_owned() } else { String::new() },
        ..ClusterOptions::default()
    };
    let mut stage = prepare(options, 1).await;
    let dir = stage.cluster.dir().to_owned();
    let node_file = dir.join("node-1.toml");
    rewrite(&node_file, &format!("{}/", dir.display()), "");
    let stop_snapshots = || rewrite(&node_file, "snapshot_threshold = 40\n", "");
    if kind == Kind::Log {
        stop_snapshots();
    }
    secret(&dir, "storage.key", &"11".repeat(32));
    secret(&dir, "backup.key", &"07".repeat(32));
    stage.cluster.seed(&derived::config(stage.cluster.site())).unwrap();
    start(&mut stage.cluster).await;
    let derived = Derived::store(&stage.cluster).await;
    fill(&stage.cluster);
    if kind != Kind::Log {
        wait_for_snapshot(&stage.cluster).await;
        stop_snapshots();
    }

    // From here on, only a backup causes a checkpoint.
    stage.cluster.kill(1).unwrap();
    start(&mut stage.cluster).await;
    complete_calls(&mut stage, 3).await;
    let mut backups = Vec::new();
    let mut save = |cluster: &Cluster, file: &str, more: &str| {
        cli(cluster, &format!("snapshot save {file} --key-file backup.key{more}"));
        backups.push(file.to_owned());
    };
    if is_encrypted {
        save(&stage.cluster, "full.hlb", "");
        complete_calls(&mut stage, 2).await;
    }
    let active_call = stage.bring_up(1, 1).await.unwrap().remove(0);
    match is_encrypted {
        true => save(&stage.cluster, "incremental.hlb", " --incremental-from full.hlb"),
        false => save(&stage.cluster, "full.hlb", ""),
    }
    let cdrs = cdrs(&stage.cluster).await;

    // These changes are only in the log.
    register(&stage.cluster).await;
    cli(&stage.cluster, "tenant add latecomer");
    stage.cluster.power_off(1).unwrap();
    let pair = |path: &str, text: &str| (path.to_owned(), text.to_owned());
    let backed_up = FILLING.iter().map(|[_, path, text]| pair(path, text)).collect();
    let not_backed_up = vec![pair("/v1/tenants", "latecomer"), pair("/v1/registrations", "8001")];
    let digests = (kind == Kind::Log).then(|| digests_of_copy(&dir));
    let written_at = now_ms();
    let contents = Contents {
        backups,
        backed_up,
        not_backed_up,
        cdrs,
        active_call,
        derived,
        digests,
        written_at,
    };
    fs::write(dir.join(CONTENTS), serde_json::to_string_pretty(&contents).unwrap()).unwrap();
    let mut arguments = vec!["--owner=0", "--group=0", "--numeric-owner", "--exclude=LOG*"];
    arguments.extend([CONTENTS, "node-1", "node-1.toml", "cluster.toml", "admin.token"]);
    arguments.extend(["storage.key", "backup.key"]);
    arguments.extend(contents.backups.iter().map(String::as_str));
    tar(&dir, "-czSf", archive, &arguments);
    stage.cluster.pass().unwrap();
}

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

/// Returns the final digests of the stopped node in `dir`, and leaves its files unchanged.
fn digests_of_copy(dir: &Path) -> StateDigest {
    let copy = tempfile::tempdir().unwrap();
    stdout(
        &Command::new("cp").arg("-a").arg(dir.join("node-1")).arg(copy.path()).output().unwrap(),
    );
    final_digests(&copy.path().join("node-1"))
}

async fn check_archive(archive: &Path) {
    let mut stage = prepare(ClusterOptions::default(), 2).await;
    let dir = stage.cluster.dir().to_owned();
    // This also replaces the node file with that of the release.
    tar(&dir, "-xpzf", archive, &["--no-same-owner"]);
    let contents: Contents =
        serde_json::from_slice(&fs::read(dir.join(CONTENTS)).unwrap()).unwrap();
    if let Some(released) = &contents.digests {
        let mut digests = digests_of_copy(&dir);
        digests.retain(|table, _| released.contains_key(table));
        assert_eq!(digests, *released, "apply now turns the same log into another state");
    }

    // A pending event and a registration expire, so the node first starts at the archive's time.
    let clocks = FakeClocks::make(&dir, 1).unwrap();
    clocks.set_ahead(contents.written_at - now_ms()).unwrap();
    stage.cluster.node(1).unwrap().env = clocks.env().into();
    start(&mut stage.cluster).await;
    assert_responses(&stage.cluster, &contents.not_backed_up).await;
    contents.derived.assert_delivered(&stage.cluster).await;
    stage.cluster.power_off(1).unwrap();
    stage.cluster.node(1).unwrap().env.clear();
    start(&mut stage.cluster).await;
    assert_contents(&stage.cluster, &contents).await;
    // Our user agents do not know the call, so the node may end it.
    let calls = get(&stage.cluster, "/v1/calls").await + &get(&stage.cluster, CDRS).await;
    assert!(calls.contains(&contents.active_call), "the active call is lost: {calls}");

    stage.cluster.power_off(1).unwrap();
    fs::rename(dir.join("node-1"), dir.join("node-1.old")).unwrap();
    let path = |name: &str| dir.join(name).display().to_string();
    let newest = path(contents.backups.last().unwrap());
    let key = path("backup.key");
    let config = path("node-1.toml");
    let restore = ["snapshot", "restore", &newest, "--key-file", &key, "--config", &config];
    // The machine that wrote the archive may have had a later date.
    stdout(&holdline(&stage.cluster, &[&restore[..], &["--trust-clock"]].concat()));
    // A backup has the key of a recording, but not its audio.
    fs::rename(dir.join("node-1.old/recordings"), dir.join("node-1/recordings")).unwrap();
    start(&mut stage.cluster).await;
    let backups = contents.backups.join(" ");
    cli(&stage.cluster, &format!("snapshot load-cdrs {backups} --key-file backup.key"));
    assert_contents(&stage.cluster, &contents).await;
    let billed = get(&stage.cluster, CDRS).await;
    assert!(billed.contains(&contents.active_call), "the restore did not bill the call: {billed}");
    assert_reconciles(&stage.cluster, "900").await;

    // The stored prices may not be effective yet by this machine's clock.
    secret(&dir, "today.csv", "prefix,rate,increment\n1,0.50,1/1\n");
    cli(&stage.cluster, "deck apply today today.csv --currency=EUR");
    cli(&stage.cluster, "deck apply callee today.csv --currency=EUR");
    cli(&stage.cluster, "tenant set caller sell_deck=today");
    register(&stage.cluster).await;
    complete_calls(&mut stage, 1).await;
    stage.cluster.pass().unwrap();
}

async fn assert_responses(cluster: &Cluster, expected: &[(String, String)]) {
    for (path, text) in expected {
        let body = get(cluster, path).await;
        assert!(body.contains(text), "{path} lacks {text}: {body}");
    }
}

async fn assert_contents(cluster: &Cluster, contents: &Contents) {
    assert_responses(cluster, &contents.backed_up).await;
    let admin = cluster.admin(1);
    until("the CDRs are readable", async || admin.cdrs().await.is_ok()).await;
    let cdrs = cdrs(cluster).await;
    assert!(includes(&cdrs, &contents.cdrs), "the CDRs were {}, but are {cdrs}", contents.cdrs);
    contents.derived.assert_usable(cluster).await;
}

/// Returns whether `new` equals `old`, except for added fields and appended items.
fn includes(new: &Value, old: &Value) -> bool {
    match old {
        Value::Object(fields) => fields.iter().all(|(name, field)| includes(&new[name], field)),
        Value::Array(items) => items.iter().enumerate().all(|(at, item)| includes(&new[at], item)),
        _ => new == old,
    }
}
