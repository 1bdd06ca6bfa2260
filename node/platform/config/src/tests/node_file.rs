use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use holdline_model::{AddressScope, NodeId, NodeRole, Transport};

use super::with_defaults;
use crate::load::{NODE_KEYS, parse_node_file};
use crate::{Config, ConfigKey, EXAMPLE, VirtualIpConfig, sip_address};

const PATH: &str = "/etc/holdline/node.toml";

const VALID: &str = r#"[node]
id = 1
data_dir = "data"
[cluster]
name = "test"
key = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
members = [
  { id = 1, rpc = "127.0.0.11:7060" },
  { id = 2, rpc = "127.0.0.12:7060" },
  { id = 3, rpc = "127.0.0.13:7060" },
]
[sip]
addresses = ["127.0.0.11:5060"]
[admin]
listen = "127.0.0.11:8060"
"#;

const TLS: &str = "[sip.tls]\ncertificate = 'c.pem'\nkey = 'k.pem'\n";

fn load(text: &str) -> Result<Config, String> {
    let config = Config::from_toml(text, Path::new(PATH));
    config.map_err(|error| error.to_string().replace("/etc/holdline/", ""))
}

/// Returns the error for the valid file with `from` replaced by `to`.
fn error(from: &str, to: &str) -> String {
    assert!(VALID.contains(from), "{from:?} is not in the valid file");
    load(&VALID.replacen(from, to, 1)).expect_err(to)
}

fn write(path: &Path, text: &str, mode: u32) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Returns the valid file changed into that of a joining node, with `keys` added to `[cluster]`.
fn joining(keys: &str) -> String {
    let members = &VALID[VALID.find("members").unwrap()..VALID.find("[sip]").unwrap()];
    let text = VALID.replace(members, &format!("rpc = \"127.0.0.14:7060\"\n{keys}"));
    text.replacen("id = 1\n", "", 1).replace("name = \"test\"\n", "")
}

#[test]
fn a_minimal_file_gets_the_defaults() {
    let config = load(VALID).unwrap();
    assert_eq!(config.node.id, NodeId(1));
    assert_eq!(config.node.data_dir, Path::new("/etc/holdline/data"));
    assert_eq!(config.node.pop.as_str(), "default");
    assert_eq!(config.cluster.slots, 64);
    assert_eq!(config.cluster.rpc, "127.0.0.11:7060".parse().unwrap());
    assert_eq!(config.cluster.gossip, config.cluster.rpc);
    assert_eq!(config.cluster.seeds.len(), 3);
    assert_eq!(config.cluster.key.bytes()[31], 0x1f);
    assert_eq!(config.sip.virtual_ip, VirtualIpConfig::Bind);
    assert_eq!(config.sip.capacity, Default::default());
    assert_eq!(config.admin.token, None);
    assert_eq!(config.warnings, [""; 0]);
}

#[test]
fn the_documented_defaults_are_the_actual_defaults() {
    let section = |path| with_defaults(path, &ConfigKey::find(&NODE_KEYS, path).unwrap().keys);
    let mut text =
        VALID.replace("[cluster]\n", &section("cluster")).replace("[sip]\n", &section("sip"));
    text.extend(
        ["cluster.raft", "sip.connections", "media", "dns", "log", "storage", "storage.rocksdb"]
            .map(section),
    );
    assert!(text.contains("\nlease_ms = 1500\n") && text.contains("\nvirtual_ip = \"bind\"\n"));
    assert_eq!(format!("{:?}", load(&text).unwrap()), format!("{:?}", load(VALID).unwrap()));
}

#[test]
fn the_example_is_valid() {
    let directory = tempfile::tempdir().unwrap();
    let key = directory.path().join("cluster.key");
    write(&key, &"0".repeat(64), 0o600);
    let text = EXAMPLE.replace("/etc/holdline/cluster.key", &key.display().to_string());
    assert_eq!(load(&text).unwrap().warnings, [""; 0]);
}

#[test]
fn an_error_has_the_position_the_key_the_problem_and_a_fix() {
    for (from, to, expected) in [
        (
            "id = 1\n",
            "id = 1\nzzzzzz = 2\n",
            "3:1: node: unknown key \"zzzzzz\"; the valid keys are id, pop, role, data_dir, threads (see docs/reference/configuration.md)",
        ),
        ("data_dir", "datadir", "3:1: node: unknown key \"datadir\"; did you mean \"data_dir\"?"),
        (
            "data_dir = \"data\"\n",
            "",
            "1:1: node: the required key \"data_dir\" is missing; add it (see docs/reference/configuration.md)",
        ),
        (
            "id = 1\n",
            "id = \"one\"\n",
            "2:6: node.id: expected an integer, found a string; write it as id = 1 (see docs/reference/configuration.md)",
        ),
        (
            "id = 1\n",
            "id = \n",
            "2:6: node.id: invalid TOML: string values must be quoted, expected literal string; see docs/reference/configuration.md",
        ),
        (
            "id = 1\n",
            "id = 7\n",
            "2:6: node.id: node 7 is not in cluster.members (1, 2, 3); add it to the list, or correct node.id",
        ),
        (
            "id = 1\n",
            "id = 1\npop = \"ams\"\n",
            "3:7: node.pop: \"ams\" differs from \"default\" in cluster.members; make them equal, or remove node.pop",
        ),
        (
            "{ id = 2",
            "{ id = 1",
            "9:10: cluster.members.id: \"1\" appears more than once; remove or change the duplicate",
        ),
        (
            "{ id = 2,",
            "{ id = 2, role = \"arbiter\",",
            "9:20: cluster.members.role: \"arbiter\" is not one of full, witness; use one of these values",
        ),
        (
            "members",
            "slots = 2\nmembers",
            "7:9: cluster.slots: 2 slots are too few for 3 members; use at least 3; 64 is typical",
        ),
        (
            "members",
            "slots = 5000\nmembers",
            "7:9: cluster.slots: 5000 is out of range; use 1 to 4096",
        ),
        (
            ":8060",
            ":7060",
            "15:10: admin.listen: 127.0.0.11:7060 is already used by cluster.rpc; choose another port",
        ),
        (
            "[admin]",
            "[customer_api]\nlisten = \"0.0.0.0:8060\"\n[admin]",
            "15:10: customer_api.listen: port 8060 is already used by admin.listen; choose another port",
        ),
        (
            "127.0.0.11:5060",
            "0.0.0.0",
            "13:14: sip.addresses: 0.0.0.0:5060 is not an address that other hosts can reach; use a specific unicast address",
        ),
        (
            "127.0.0.11:8060",
            "192.0.2.1:8060",
            "15:10: admin.listen: 192.0.2.1:8060 is not a loopback address and no token is configured; set admin.token_file (generate it with: openssl rand -hex 32), or listen on 127.0.0.1",
        ),
        (
            "[admin]",
            "[admin]\ntoken = \"short\"",
            "15:9: admin.token: the token has 5 characters, fewer than 16; generate one with: openssl rand -hex 32",
        ),
        (
            "[sip]",
            "[cluster.raft]\nlease = 300\n[sip]",
            "13:1: cluster.raft: unknown key \"lease\"; did you mean \"lease_ms\"?",
        ),
    ] {
        assert_eq!(error(from, to), format!("node.toml:{expected}"));
    }
}

#[test]
fn media_ports_are_checked_against_the_listeners() {
    let taken = error("[admin]", "[media]\nports = \"5000-6000\"\n[admin]");
    assert!(taken.contains("media.ports: the range includes this node's UDP port"), "{taken}");
    let few = load(&format!("{VALID}\n[media]\nports = \"10000-10099\"\n")).unwrap();
    assert_eq!(few.media.ports, 10_000..=10_099);
}

#[test]
fn raft_settings_and_the_log_filter_are_validated() {
    let raft = error("[sip]", "[cluster.raft]\nsnapshot_threshold = 300\n[sip]");
    assert!(raft.starts_with("node.toml:12:1: cluster.raft: "), "{raft}");
    assert!(raft.contains("snapshot_threshold") && raft.contains("trailing_logs"), "{raft}");
    let lease = error("[sip]", "[cluster.raft]\nlease_ms = 150\n[sip]");
    assert!(lease.contains("lease_ms: 150 is out of range; use 300 to"), "{lease}");
    let constant = error("[sip]", "[cluster.raft]\nheartbeat_ms = 50\n[sip]");
    assert!(constant.contains("unknown key \"heartbeat_ms\""), "{constant}");
    for level in ["loud", "", "info,"] {
        let log = error("[admin]", &format!("[log]\nlevel = {level:?}\n[admin]"));
        assert!(log.contains("log.level: ") && log.contains("is not a log level"), "{log}");
    }
}

#[test]
fn all_errors_are_reported_at_once_in_line_order() {
    let text = VALID.replace("id = 1\n", "id = 1\npop = \"ams\"\n").replace(":8060", ":7060");
    let error = load(&text.replace("members", "slots = true\nmembers")).unwrap_err();
    let lines: Vec<_> = error.lines().map(|line| line.split(':').nth(1).unwrap()).collect();
    assert_eq!(lines, ["3", "8", "17"], "{error}");
}

#[test]
fn cluster_wide_settings_are_rejected_with_their_proper_place() {
    for (from, to, start) in [
        ("[admin]", "[[trunk]]\nname = 'a'\n[admin]", "node.toml:14:3: \"trunk\" belongs in"),
        ("[admin]", "[limits]\n[admin]", "node.toml:14:2: \"limits\" belongs in"),
        ("[sip]", "[sip]\nt1_ms = 400", "node.toml:13:1: sip: \"t1_ms\" belongs in"),
    ] {
        let error = error(from, to);
        assert!(error.starts_with(start) && error.contains("cluster.initial_config"), "{error}");
    }
}

#[test]
fn the_initial_configuration_is_relative_to_the_node_file_and_need_not_exist() {
    let config = load(&VALID.replace("[cluster]", "[cluster]\ninitial_config = 'first.toml'"));
    assert_eq!(config.unwrap().cluster.initial_config, Some("/etc/holdline/first.toml".into()));
}

#[test]
fn a_missing_file_points_to_the_example() {
    let error = Config::load(Path::new("/nonexistent/node.toml")).unwrap_err().to_string();
    assert!(error.starts_with("/nonexistent/node.toml: cannot be read: No such file"), "{error}");
    assert!(error.ends_with("holdline config example --help"), "{error}");
}

#[test]
fn a_token_allows_a_public_address_and_is_hidden_from_debug_output() {
    let config =
        load(&VALID.replace("127.0.0.11:8060\"", "192.0.2.1:8060\"\ntoken = \"0123456789abcdef\""))
            .unwrap();
    let debug = format!("{config:?}");
    assert!(debug.contains("ClusterKey(") && !debug.contains(&config.cluster.key.to_text()));
    assert!(!debug.contains("0123456789abcdef"), "{debug}");
    assert_eq!(config.admin.token.unwrap().as_str(), "0123456789abcdef");
}

#[test]
fn a_key_file_must_exist_be_private_and_hold_a_key() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cluster.key");
    let path = directory.path().join("node.toml");
    let text = VALID.replacen("key = \"", "key_file = \"cluster.key\"\n# \"", 1);
    let load = || Config::from_toml(&text, &path).map_err(|error| error.to_string());
    assert!(load().unwrap_err().contains("No such file"), "{:?}", load());
    let key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";
    write(&file, key, 0o644);
    assert!(load().unwrap_err().contains("(mode 0644); run: chmod 600 "), "{:?}", load());
    write(&file, key, 0o600);
    assert_eq!(load().unwrap().cluster.key.bytes()[31], 0x1f);
    write(&file, "AAEC", 0o600);
    let error = load().unwrap_err();
    assert!(error.contains("not 32 bytes") && !error.contains("AAEC"), "{error}");
}

#[test]
fn a_world_readable_file_with_secrets_causes_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.toml");
    let warns = |text: &str, mode: u32| {
        write(&path, text, mode);
        Config::load(&path)
            .unwrap()
            .warnings
            .iter()
            .any(|warning| warning.contains("contains secrets"))
    };
    assert!(warns(VALID, 0o644));
    assert!(!warns(VALID, 0o640));
    write(&directory.path().join("cluster.key"), &"07".repeat(32), 0o600);
    let text = VALID.replacen("key = \"", "key_file = \"cluster.key\"\n# \"", 1);
    assert!(!warns(&text, 0o644));
    assert!(warns(&text.replace("[admin]", "[admin]\ntoken = \"0123456789abcdef\""), 0o644));
}

#[test]
fn a_joining_node_needs_only_the_key_its_address_and_a_seed() {
    let config = load(&joining("join = \"seed.example.com:7060\"\n")).unwrap();
    assert_eq!((config.node.id, config.cluster.name.as_str()), (NodeId(0), ""));
    assert_eq!(config.cluster.join, ["seed.example.com:7060".parse().unwrap()]);
    assert!(config.cluster.members.is_empty() && config.cluster.auto_promote);
    assert_eq!(config.this_member().rpc, "127.0.0.14:7060".parse().unwrap());
    let two = load(&joining("join = [\"192.0.2.1:7060\", \"192.0.2.2:7060\"]\n")).unwrap();
    assert_eq!(two.cluster.join.len(), 2);
}

#[test]
fn a_seed_on_the_command_line_overrides_the_members() {
    let text = VALID.replace("members", "rpc = \"127.0.0.14:7060\"\nmembers");
    let config =
        parse_node_file(&text, Path::new(PATH), &Default::default(), Some("192.0.2.1:7060"))
            .unwrap();
    assert!(config.cluster.members.is_empty() && config.cluster.join.len() == 1);
}

#[test]
fn invalid_join_settings_are_rejected() {
    for (keys, expected) in [
        ("", "neither \"members\" nor \"join\" is set"),
        ("join = \"seed\"\n", "cluster.join: \"seed\" is not a host and port"),
        ("join = \"192.0.2.1:0\"\n", "is not a host and port"),
        ("join = []\n", "cluster.join: the list has 0 entries; specify 1 to 15"),
        (
            "join = \"192.0.2.1:1\"\nmembers = [{ id = 1, rpc = \"192.0.2.1:1\" }]\n",
            "\"members\" and \"join\" cannot both be set",
        ),
    ] {
        let error = load(&joining(keys)).expect_err(keys);
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn a_witness_has_no_sip_address_and_a_full_node_needs_one() {
    let witness =
        |text: &str| load(&text.replacen("[cluster]", "role = \"witness\"\n[cluster]", 1));
    let with_sip = joining("join = \"192.0.2.1:7060\"\n");
    let without_sip = with_sip.replace("addresses = [\"127.0.0.11:5060\"]\n", "");
    assert!(witness(&with_sip).unwrap_err().contains("a witness does not handle SIP"));
    assert_eq!(witness(&without_sip).unwrap().node.role, NodeRole::Witness);
    assert!(load(&without_sip).unwrap_err().contains("this node has no SIP address"));
    assert!(witness(VALID).unwrap_err().contains("\"witness\" differs from \"full\""));
}

#[test]
fn a_listener_can_advertise_a_public_address() {
    let listeners = "[[sip.listener]]\naddress = '127.0.0.11:5060'\nadvertise = '203.0.113.1:5062'\n\
        [[sip.listener]]\naddress = '127.0.0.11:5060'\ntransport = 'tcp'\n";
    let sip = load(&format!("{VALID}{listeners}")).unwrap().sip;
    let found: Vec<_> =
        sip.listeners.iter().map(|listener| (listener.transport, listener.advertised)).collect();
    assert_eq!(found, [(Transport::Udp, "203.0.113.1:5062".parse().ok()), (Transport::Tcp, None)]);
    assert_eq!(sip.addresses.len(), 1);
}

#[test]
fn a_listener_can_advertise_a_host_name_to_peers_outside_its_networks() {
    let listener = "[[sip.listener]]\naddress = '127.0.0.11'\nadvertise = 'sbc.example.com'\n\
        local_networks = ['10.1.0.0/16']\n";
    let found = load(&format!("{VALID}{listener}")).unwrap().sip.listeners.remove(0);
    assert_eq!((found.advertised, found.via_host.as_deref()), (None, Some("sbc.example.com:5060")));
    assert!(found.is_inside([10, 1, 0, 9].into()) && !found.is_inside([10, 2, 0, 9].into()));
}

#[test]
fn a_listener_can_have_a_host_name_for_contact() {
    let with = |host: &str| {
        let listener = "[[sip.listener]]\naddress = '127.0.0.11:5060'";
        load(&format!("{VALID}{listener}\ncontact_host = '{host}'\n"))
    };
    let listeners = with("fra.example.com:5070").unwrap().sip.listeners;
    assert_eq!(listeners.len(), 1);
    assert_eq!(listeners[0].contact_host.as_deref(), Some("fra.example.com:5070"));
    for host in ["192.0.2.1", "a.example>;x", ""] {
        assert!(with(host).unwrap_err().contains("a host name"), "{host}");
    }
}

#[test]
fn invalid_listeners_are_rejected() {
    for (keys, expected) in [
        (
            "advertise = '[2001:db8::1]:5060'",
            "[2001:db8::1]:5060 and 127.0.0.11:5060 are of different IP",
        ),
        ("advertise = '0.0.0.0:5060'", "sip.listener.advertise: "),
        ("advertise = '203.0.113.1:0'", "sip.listener.advertise: 203.0.113.1:0 has port 0"),
        ("transport = 'udp'", "16:1: sip.listener: \"127.0.0.11:5060\" appears more than once"),
        ("transport = 'tls'", "sip.listener: this transport needs a certificate"),
    ] {
        let error = load(&format!("{VALID}[[sip.listener]]\naddress = '127.0.0.11'\n{keys}\n"));
        let error = error.expect_err(keys);
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn an_address_without_a_port_gets_the_default_port_of_its_transport() {
    let more = "[[sip.listener]]\naddress = '10.0.0.1'\ntransport = 'tcp'\nadvertise = '203.0.113.1'\n\
        [[sip.listener]]\naddress = '10.0.0.1'\ntransport = 'tls'\nadvertise = '203.0.113.1'\n\
        [dns]\nservers = ['127.0.0.53', '127.0.0.54:5353']\n";
    let text = VALID.replace("\"127.0.0.11:5060\"", "'10.0.0.1', '2001:db8::1', '[2001:db8::2]'");
    let config = load(&format!("{text}{more}{TLS}")).unwrap();
    let addresses: Vec<_> = config.sip.addresses.iter().map(ToString::to_string).collect();
    assert_eq!(
        addresses,
        ["10.0.0.1:5060", "[2001:db8::1]:5060", "[2001:db8::2]:5060", "10.0.0.1:5061"]
    );
    let advertised =
        config.sip.listeners.iter().filter_map(|listener| Some(listener.advertised?.port()));
    assert_eq!(advertised.collect::<Vec<_>>(), [5060, 5061]);
    let servers = config.dns.servers.servers.iter().map(|server| server.port());
    assert_eq!(servers.collect::<Vec<_>>(), [53, 5353]);
    assert_eq!(sip_address("192.0.2.1"), Ok("192.0.2.1:5060".parse().unwrap()));
    assert_eq!(sip_address("192.0.2.1:5080"), Ok("192.0.2.1:5080".parse().unwrap()));
    assert!(error("127.0.0.12:7060", "127.0.0.12").contains("is not a host and port"));
}

#[test]
fn virtual_ip_takes_a_word_or_exactly_one_table() {
    let virtual_ip =
        |value: &str| load(&VALID.replace("[sip]", &format!("[sip]\nvirtual_ip = {value}")));
    let netlink = virtual_ip("{ netlink = { interface = 'eth0', prefix_length = 24 } }").unwrap();
    let expected = VirtualIpConfig::Netlink { interface: "eth0".to_owned(), prefix: Some(24) };
    assert_eq!(netlink.sip.virtual_ip, expected);
    for (value, expected) in [
        ("'netlink'", "is neither \"bind\" nor a table"),
        ("{}", "neither \"netlink\" nor \"command\" is set"),
        ("{ command = { program = 'move' } }", "is not an absolute path"),
    ] {
        assert!(virtual_ip(value).unwrap_err().contains(expected), "{value}");
    }
}

#[test]
fn speech_uses_a_service_or_a_command_and_otherwise_espeak() {
    let engine = |keys: &str| {
        let config = load(&format!("{VALID}[speech]\n{keys}"))?;
        Ok::<_, String>(format!("{:?}", config.speech.engine))
    };
    assert!(engine("").unwrap().contains("espeak-ng"));
    let service = engine("url = 'http://127.0.0.1/'\ntoken = 'sk-1'").unwrap();
    assert!(service.contains("tts-1") && !service.contains("sk-1"), "{service}");
    for keys in ["command = ['piper']", "command = ['/bin/{voice}']", "token = 'sk-1'"] {
        assert!(engine(keys).is_err(), "{keys}");
    }
}

#[test]
fn an_address_moves_by_default_only_if_the_file_says_how() {
    for (sip, scope) in [
        ("addresses = ['192.0.2.11']", AddressScope::Node),
        ("addresses = ['127.0.0.11', '[2001:db8::11]:5060']", AddressScope::Node),
        ("listener = [{ address = '192.0.2.11', transport = 'tcp' }]", AddressScope::Node),
        ("addresses = ['127.0.0.11']", AddressScope::Pop),
        ("addresses = ['192.0.2.11']\nvirtual_ip = 'bind'", AddressScope::Pop),
        ("addresses = ['192.0.2.11']\nvirtual_ip.netlink.interface = 'eth0'", AddressScope::Pop),
        ("addresses = ['192.0.2.11']\naddress_scope = 'cluster'", AddressScope::Cluster),
    ] {
        let config = load(&VALID.replace("addresses = [\"127.0.0.11:5060\"]", sip)).unwrap();
        assert_eq!(config.sip.address_scope, scope, "{sip}");
    }
}
