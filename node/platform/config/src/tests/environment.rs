use std::collections::BTreeSet;

use holdline_model::{NodeId, Transport};

use super::*;
use crate::environment::settings;
use crate::load::{NODE_KEYS, parse_node_file};
use crate::{Config, Environment, VirtualIpConfig};

/// The variables that all pods of a StatefulSet share, for its second pod.
const POD: &str = r#"NODE_DATA_DIR=/data
CLUSTER_NAME=2026
CLUSTER_KEY=000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f
CLUSTER_MEMBERS=[{id=1,rpc="h-0.h:7060"},{id=2,rpc="h-1.h:7060",pop="b"},{id=3,rpc="h-2.h:7060"}]
CLUSTER_ADVERTISE=h-1.h:7060
SIP_ADDRESSES=[2001:db8::1]:5060, 192.0.2.1"#;

/// Parses lines of `NAME=value`, without the prefix. A later line replaces an earlier one.
fn environment(lines: &str) -> Environment {
    let pairs = lines.lines().filter_map(|line| line.split_once('='));
    let pairs: std::collections::BTreeMap<_, _> = pairs.collect();
    pairs.into_iter().map(|(name, value)| (format!("HOLDLINE_{name}"), value.to_owned())).collect()
}

fn pod(more: &str) -> Result<Config, String> {
    let environment = environment(&format!("{POD}\n{more}"));
    Config::load_from(None, &environment, None).map_err(|error| error.to_string())
}

#[test]
fn a_listed_address_selects_its_member_and_any_other_joins() {
    let Config { node, cluster, sip, .. } = pod("").unwrap();
    assert_eq!((node.id, node.pop.as_str(), cluster.name.as_str()), (NodeId(2), "b", "2026"));
    assert_eq!([cluster.rpc, cluster.gossip], ["0.0.0.0:7060".parse().unwrap(); 2]);
    assert_eq!((cluster.members.len(), cluster.join.len(), sip.addresses.len()), (3, 0, 2));
    let Config { node, cluster, .. } = pod("CLUSTER_ADVERTISE=h-3.h:7060").unwrap();
    assert_eq!((node.id, cluster.members.len(), cluster.join.len()), (NodeId(0), 0, 3));
}

#[test]
fn variables_of_every_type_override_the_file() {
    let file = "[sip]\nmax_calls = 5\nshards = 3\nvirtual_ip = 'bind'\n[log]\nlevel = 'warn'";
    let environment = environment(&format!(
        "{POD}\nSIP_MAX_CALLS=7\nCLUSTER_AUTO_PROMOTE=false\nSIP_VIRTUAL_IP_NETLINK_INTERFACE=eth0\n\
         SIP_LISTENER=[{{transport='tcp',address='192.0.2.1'}}]\nCLUSTER_LEADER_POPS=['b']\nLOG_LEVEL="
    ));
    let Config { cluster, sip, log, .. } =
        parse_node_file(file, Path::new("node.toml"), &environment, None).unwrap();
    assert_eq!((sip.max_calls.get(), sip.shards.get(), log.level.as_str()), (7, 3, "warn"));
    assert!(!cluster.auto_promote && cluster.leader_pops == ["b".into()]);
    assert_eq!(sip.virtual_ip, VirtualIpConfig::Netlink { interface: "eth0".into(), prefix: None });
    assert_eq!(sip.listeners.last().unwrap().transport, Transport::Tcp);
}

#[test]
fn an_error_names_its_variable() {
    for (line, expected) in [
        ("SIP_MAX_CALLS=many", "HOLDLINE_SIP_MAX_CALLS: sip.max_calls: expected an integer"),
        ("SIP_LISTENER=[{address='x'}]", "HOLDLINE_SIP_LISTENER: sip.listener.address: \"x\" is"),
        ("SIP_LISTENER=[{", "HOLDLINE_SIP_LISTENER: invalid TOML"),
        ("SIP_PORT=5060", "HOLDLINE_SIP_PORT: unknown setting; unset it"),
        ("LOGG_LEVEL=x", "HOLDLINE_LOGG_LEVEL: unknown setting; did you mean HOLDLINE_LOG_LEVEL?"),
        ("DATA_DIR=/x", "HOLDLINE_DATA_DIR: unknown setting; did you mean HOLDLINE_NODE_DATA_DIR?"),
        ("NODE_DATA_DIR=", "environment: node: the required key \"data_dir\" is missing"),
    ] {
        let error = pod(line).expect_err(line);
        assert!(error.starts_with(expected) && error.lines().count() == 1, "{error}");
    }
    let nothing = Config::load_from(None, &environment("URL=x"), None).unwrap_err();
    assert!(nothing.to_string().contains("pass --config FILE"), "{nothing}");
}

#[test]
fn variables_of_kubernetes_and_of_the_command_line_are_ignored() {
    pod("SERVICE_HOST=10.0.0.1\nPORT=udp://10.0.0.1:5060\nPORT_5060_UDP_ADDR=10.0.0.1\n\
         SIP_SERVICE_HOST=10.0.0.2\nSIP_SERVICE_PORT_SIP=5060\nSIP_PORT=udp://10.0.0.2:5060\n\
         SIP_PORT_5060_UDP=x\nTOKEN=x\nTOKEN_FILE=x\nURL=x\nCA_FILE=x\nCLIENT_KEY=x\nBACKUP_KEY=x")
    .unwrap();
}

#[test]
fn no_two_keys_share_a_variable() {
    let all = settings(&NODE_KEYS);
    assert_eq!(
        all.iter().map(|setting| &setting.variable).collect::<BTreeSet<_>>().len(),
        all.len()
    );
}
