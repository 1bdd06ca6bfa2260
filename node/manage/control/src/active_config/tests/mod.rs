//! Tests of validation and startup, with a real state store and real files.

mod rows;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use holdline_apply::{LogPosition, apply};
use holdline_config::{ConfigHistory, ConfigKey, NewConfig};
use holdline_model::{Command, GroupId, Millis, Name, NodeId, Reply, SetConfig};
use holdline_protect::Protection;
use holdline_routing::{TrunkInput, Trunks};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_sip::digest::NonceKey;
use holdline_storage::{MemoryEngine, SnapshotStore, StateStore};
use holdline_transport::{Ports, SocketOptions, Sockets};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use toml::{Table, Value};

use super::requirements::NodeSetup;
use super::*;

const NODE: &str = r#"
[node]
id = 1
data_dir = "data"
[cluster]
key = "0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b"
name = "test"
members = [{ id = 1, rpc = "127.0.0.1:7060" }]
[sip]
addresses = ["127.0.0.1:5060"]
listener = [{ transport = "tls", address = "127.0.0.1:5061" }]
tls = { certificate = "node.pem", key = "node.key" }
"#;

/// A document with one resource of every kind. `@` stands for the directory of the files.
const FULL: &str = r#"
tenant = [{ name = "default" }]
profile = [{ name = "p" }]
trunk = [
  { name = "a", address = "192.0.2.1", transport = "tls", tls_certificate = "@/a.pem", tls_key = "@/a.key" },
  { name = "b", address = "192.0.2.2", credentials = { username = "u", password = "p" } },
]
trunk_group = [{ name = "g", members = [{ trunk = "a" }, { trunk = "b" }] }]
route = [{ prefix = "", group = "g" }]
barring = [{ name = "x", prefixes = ["900"] }]
deck = [{ name = "d", trunks = ["b"] }]
domain = [{ name = "example.com" }]
alarms.receiver = [{ name = "r", url = "https://192.0.2.3/", tls_ca = "@/b.pem" }]
trace.hep = [{ name = "h", address = "192.0.2.4:9060", transport = "tls", tls_ca = "@/b.pem" }]
sink = [{ name = "s", type = "https", url = "https://192.0.2.5/", tls_ca = "@/b.pem" }]
webhook = [{ name = "w", url = "https://192.0.2.6/", secret_file = "@/secret", tls_ca = "@/b.pem" }]
application = [{ name = "ivr", tenant = "default", url = "https://192.0.2.7/" }]
call_api.tls_ca = "@/b.pem"
fraud_rule = [{ name = "f", max_attempts = 10 }]
push = { url = "https://192.0.2.8/", tls_ca = "@/b.pem" }
recording.s3 = { url = "https://192.0.2.10", bucket = "b", access_key = "k", secret = "s" }
[stir]
key = "@/b.key"
certificate = "@/b.pem"
certificate_url = "https://192.0.2.9/b.pem"
roots = "@/b.pem"
[limits]
class = [{ name = "all", assured = "10/s", burst = 10 }]
per_key = [{ name = "each", by = "trunk", rate = "10/s", burst = 10 }]
concurrent = [{ name = "lines", calls = 10 }]
"#;

struct Node {
    dir: TempDir,
    config: Config,
    store: StateStore,
    index: u64,
}

impl Node {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let config = Config::from_toml(NODE, &dir.path().join("node.toml")).unwrap();
        let snapshots = SnapshotStore::open(&dir.path().join("snapshots")).unwrap();
        let store =
            StateStore::open(Arc::new(MemoryEngine::new()), GroupId(0), &snapshots).unwrap();
        let node = Self { dir, config, store, index: 0 };
        node.issue("a");
        node.issue("b");
        node.damage("fifo", 2);
        fs::write(node.path("secret"), "0123456789abcdef".repeat(2)).unwrap();
        fs::set_permissions(node.path("secret"), fs::Permissions::from_mode(0o600)).unwrap();
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn issue(&self, name: &str) {
        let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        // STIR/SHAKEN needs a TNAuthList (RFC 8226 section 9).
        let oid = [1, 3, 6, 1, 5, 5, 7, 1, 26];
        let list = b"\x30\x08\xa0\x06\x16\x041234".to_vec();
        params.custom_extensions = vec![rcgen::CustomExtension::from_oid_content(&oid, list)];
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.self_signed(&key).unwrap();
        fs::write(self.path(&format!("{name}.pem")), certificate.pem()).unwrap();
        fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).unwrap();
    }

    /// Replaces a file with nothing, a directory, a FIFO, garbage, an endless device or another pair's file.
    fn damage(&self, name: &str, how: u8) {
        let path = self.path(name);
        let _missing = fs::remove_file(&path).or_else(|_| fs::remove_dir(&path));
        match how {
            0 => {}
            1 => fs::create_dir(path).unwrap(),
            2 => rustix::fs::mkfifoat(rustix::fs::CWD, &path, 0o600.into()).unwrap(),
            3 => fs::write(path, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
                .unwrap(),
            4 => std::os::unix::fs::symlink("/dev/zero", path).unwrap(),
            _ => fs::write(
                path,
                rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                    .unwrap()
                    .serialize_pem(),
            )
            .unwrap(),
        }
    }

    fn plan(&self, text: &str) -> Result<SetConfig, String> {
        let text = text.replace('@', self.dir.path().to_str().unwrap());
        let history = ConfigHistory::read(&self.config, &self.store.reader());
        let plan = history.plan(&NewConfig::Text(text), Millis(1));
        plan.map(|plan| plan.command).map_err(|error| error.to_string())
    }

    fn commit(&mut self, set: SetConfig) {
        self.apply(&Command::SetConfig(Box::new(set)));
    }

    fn apply(&mut self, command: &Command) {
        self.index += 1;
        let mut batch = self.store.batch();
        let position = LogPosition { index: self.index, position: 0 };
        let reply = apply(&mut batch, position, command, &mut Vec::new());
        assert_eq!(reply.unwrap(), Reply::At(self.index));
        batch.commit(b"applied").unwrap();
    }

    /// Plans, validates and commits a change, as the admin API does.
    fn change(&mut self, text: &str) -> Result<(), String> {
        let set = self.plan(text)?;
        let setup = NodeSetup { config: &self.config, has_dns: false };
        let validation = setup.validate(&self.loader().load(None).shared, &set.config.text);
        if !validation.added.is_empty() {
            return Err(validation.added.join("\n"));
        }
        self.commit(set);
        Ok(())
    }

    fn loader(&self) -> ConfigLoader {
        ConfigLoader::new(&self.config, false, self.store.reader())
    }

    /// Builds every component that startup derives from the cluster configuration.
    fn start(&self) -> Arc<ActiveConfig> {
        let active = self.loader().load(None);
        let options = active.shared.protection.clone();
        let nonces = NonceKey::new([7; 32]);
        let (protection, _bans) = Protection::new(NodeId(1), Clock::start(), options, 1, nonces, 7);
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let (sockets, _datagrams) = Sockets::new(SocketOptions::default(), tasks, stop);
        protection.install(&active);
        active.install(&Ports::from(sockets));
        self.config.call_options(&active.shared).validate().unwrap();
        let health = active.shared.trunk_health.clone();
        Trunks::new(NodeId(1), health, active.watched(), [0; 32])
            .handle(Millis(1), TrunkInput::Tick);
        active
    }
}

/// Returns the path of every key that holds a value.
fn leaves(keys: &'static [ConfigKey]) -> Vec<Vec<&'static ConfigKey>> {
    let below = |key: &'static ConfigKey| match key.keys.is_empty() {
        true => vec![vec![key]],
        false => leaves(&key.keys).into_iter().map(|path| [vec![key], path].concat()).collect(),
    };
    keys.iter().flat_map(below).collect()
}

fn names_a_file(key: &ConfigKey) -> bool {
    key.type_name.contains("absolute path")
}

/// Returns values to try for a key: the bounds and choices that its type names, and hostile strings.
fn candidates(key: &ConfigKey) -> Vec<Value> {
    let documented = format!("{} {}", key.type_name, key.default).replace(',', "");
    let mut values: Vec<Value> = documented
        .split([' ', '`', '–', '-', '(', ')'])
        .filter_map(|word| word.parse().ok())
        .collect();
    let strings = "@/a.pem @/a.key @/b.pem @/b.key @/none @/a.pem/x @ / /dev/zero /dev/tty /proc/self/mem \
                   /a\0b a b host.invalid [2001:db8::1]:5060 Europe/Berlin 0123456789abcdef0123456789abcdef";
    match (names_a_file(key), values.is_empty()) {
        (true, _) | (_, true) => values.extend(strings.split(' ').map(Value::from)),
        (false, false) => values.extend([0, i64::MAX].map(Value::from)),
    }
    values.push(true.into());
    values.into_iter().map(|value| if key.is_list { vec![value].into() } else { value }).collect()
}

fn set(table: &mut Table, path: &[&ConfigKey], value: Value) {
    let [key, rest @ ..] = path else { return };
    if rest.is_empty() {
        table.insert(key.name.to_owned(), value);
        return;
    }
    let empty = if key.is_list { vec![Table::new()].into() } else { Value::Table(Table::new()) };
    let inner = match table.entry(key.name).or_insert(empty) {
        Value::Array(tables) => &mut tables[0],
        inner => inner,
    };
    set(inner.as_table_mut().unwrap(), rest, value);
}

#[tokio::test]
async fn every_accepted_configuration_lets_a_node_start() {
    let keys = leaves(SharedConfig::keys());
    let mut accepted = 0;
    let mut degraded = 0;
    let file_keys: Vec<_> = keys.iter().filter(|path| names_a_file(path.last().unwrap())).collect();
    // Starting from every key takes five minutes, so only `make chaos` does.
    let step = if std::env::var_os("HOLDLINE_FUZZ").is_some() { 1 } else { 8 };
    let runs = keys.len() / step;
    for (seed, path) in (0..).zip(&keys).step_by(step) {
        let mut rng = SplitMix64::seed_from_u64(seed);
        let mut node = Node::new();
        let mut document: Table = FULL.parse().unwrap();
        node.change(FULL).unwrap();
        let mut running = node.loader();
        let mut live = running.load(None);
        for path in [path, *file_keys.choose(&mut rng).unwrap(), keys.choose(&mut rng).unwrap()] {
            // Most values are invalid for a given key, so several are tried.
            for _ in 0..5 {
                let value = candidates(path.last().unwrap()).choose(&mut rng).unwrap().clone();
                let mut next = document.clone();
                set(&mut next, path, value);
                if node.change(&next.to_string()).is_ok() {
                    document = next;
                    accepted += 1;
                    break;
                }
            }
            if rng.random_ratio(1, 3) {
                node.damage(
                    ["a.pem", "a.key", "b.pem", "b.key", "secret"].choose(&mut rng).unwrap(),
                    rng.random_range(0..6),
                );
            }
            let started = node.start();
            live = running.load(Some(live));
            let context = format!("seed {seed}:\n{document}");
            assert_eq!((started.version, live.version), (node.index, node.index), "{context}");
            let known = [&live.problems[..], &live.unreadable_certificates].concat();
            assert_eq!(started.problems.len(), known.len(), "{context}");
            assert!(started.problems.iter().all(|problem| known.contains(problem)), "{context}");
            for (trunk, tls) in &started.certificates {
                let is_unusable = started.unusable_trunks().contains_key(trunk);
                assert!(is_unusable || tls.not_after().is_some(), "{context}");
            }
            degraded += usize::from(!started.problems.is_empty());
        }
    }
    assert!(accepted > runs && degraded > runs, "{accepted} accepted, {degraded} degraded");
}

#[tokio::test]
async fn a_fifo_in_place_of_any_file_is_rejected_and_blocks_no_start() {
    let full: Table = FULL.parse().unwrap();
    for list in SharedConfig::keys().iter().filter(|key| key.is_list) {
        assert!(full.contains_key(list.name), "FULL has no {}", list.name);
    }
    let keys = leaves(SharedConfig::keys());
    for path in keys.iter().filter(|path| names_a_file(path.last().unwrap())) {
        let mut node = Node::new();
        let mut document = full.clone();
        node.change(FULL).unwrap();
        let is_list = path.last().unwrap().is_list;
        set(&mut document, path, if is_list { vec!["@/fifo"].into() } else { "@/fifo".into() });
        let text = document.to_string();
        let names = Vec::from_iter(path.iter().map(|key| key.name));
        let error = node.change(&text).expect_err(&names.join("."));
        assert!(error.contains("not a regular file"), "{names:?}: {error}");
        // A node that was down has not validated the change.
        node.commit(node.plan(&text).unwrap());
        assert_eq!(node.start().problems.len(), 1, "{names:?}");
    }
}

#[test]
fn a_change_is_rejected_only_for_the_problems_that_it_adds() {
    let mut node = Node::new();
    node.change(FULL).unwrap();
    for (old, new, cause) in [
        ("@/a.pem", "/missing", "trunk \"a\": cannot read /missing"),
        ("@/a.key", "@/b.key", "trunk \"a\": cannot use the certificate"),
        ("@/a.key", "/dev/zero", "not a regular file"),
        ("/\", tls_ca = \"@/b.pem", "/\", tls_ca = \"@/b.key", "alarm receiver \"r\""),
        ("tls\", tls_ca = \"@/b.pem", "tls\", tls_ca = \"@", "HEP collector \"h\""),
        (
            "\"192.0.2.2\"",
            "\"192.0.2.2\", transport = \"tcp\"",
            "no IPv4 listener for transport \"tcp\"",
        ),
        ("192.0.2.2", "[2001:db8::2]:5060", "no IPv6 listener"),
        ("192.0.2.2", "host.invalid", "no name server"),
        (
            "\"192.0.2.2\"",
            "\"192.0.2.2\", auth = [\"certificate\"]",
            "requests no client certificates",
        ),
    ] {
        let error = node.change(&FULL.replace(old, new)).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    node.damage("a.pem", 0);
    node.change(&FULL.replace("900", "901")).unwrap();
    node.change(&FULL.replace("@/a.", "@/b.")).unwrap();
    assert_eq!(node.loader().load(None).problems, []);
}

#[test]
fn a_trunk_recovers_when_its_files_appear_and_keeps_a_loaded_certificate() {
    let mut node = Node::new();
    node.change(FULL).unwrap();
    node.damage("a.key", 0);
    let mut loader = node.loader();
    let broken = loader.load(None);
    assert_eq!(broken.unusable_trunks().into_keys().collect::<Vec<_>>(), ["a".into()]);
    assert!(Arc::ptr_eq(&broken, &loader.load(Some(Arc::clone(&broken)))), "nothing has changed");
    node.issue("a");
    let recovered = loader.load(Some(broken));
    assert_eq!(recovered.problems, []);
    node.damage("a.key", 2);
    let kept = loader.load(Some(recovered));
    assert_eq!((kept.problems.len(), kept.unreadable_certificates.len()), (0, 1));
}

#[tokio::test]
async fn a_node_starts_with_the_newest_version_that_it_can_parse_and_without_a_missing_deck() {
    let mut node = Node::new();
    let from_a_later_release = |node: &mut Node| {
        let mut set = node.plan("[emergency]\nnumbers = [\"999\"]").unwrap();
        set.config.text = "[unknown]".to_owned();
        node.commit(set);
    };
    from_a_later_release(&mut node);
    assert!(node.start().is_unreadable());
    let rates = format!("name = \"d\", rates = \"{}\"", holdline_deck::rates_id(b"missing"));
    node.change(&FULL.replace("name = \"d\"", &rates)).unwrap();
    from_a_later_release(&mut node);
    let started = node.start();
    assert_eq!((started.version, started.newest), (2, 3));
    assert!(started.unusable_trunks()[&Name::from("b")].contains("is not stored"));
}
