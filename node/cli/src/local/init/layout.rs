//! The settings of a new node, and their text: the node file, the firewall rules and the next steps.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use holdline_config::{ClusterKey, Config};
use holdline_model::{NodeId, NodeRole};
use serde_json::{Value, json};

use super::error::InitError;

pub(super) const KEY_FILE_NAME: &str = "cluster.key";
pub(super) const CLUSTER_FILE_NAME: &str = "cluster.toml";

/// Returns the first configuration of a cluster. It has no trunks, so it admits only test calls.
pub(super) fn cluster_text(country: Option<&str>) -> String {
    let country =
        country.map_or("# country = \"DE\"".to_owned(), |code| format!("country = \"{code}\""));
    format!("{CLUSTER_HEADER}\n{country}\n\n[sip]\n")
}

const CLUSTER_HEADER: &str = "\
# Holdline cluster configuration: tenants, trunks, routes and limits, shared by all nodes.
#
# The cluster reads this file only at its first start. After that, use: holdline config edit
# An example: holdline config example --cluster
";

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) cluster: String,
    pub(super) membership: Membership,
    pub(super) pop: String,
    pub(super) role: NodeRole,
    pub(super) rpc: SocketAddr,
    /// `None` for a witness.
    pub(super) sip: Option<SipLayout>,
    pub(super) admin: SocketAddr,
    pub(super) storage_key_file: Option<PathBuf>,
    /// The node file. This path and the next are absolute.
    pub(super) config: PathBuf,
    pub(super) data_dir: PathBuf,
}

/// How the node becomes a member.
#[derive(Debug)]
pub(super) enum Membership {
    Founder,
    Joins {
        /// The RPC addresses of the members.
        peers: Vec<String>,
        /// The member whose place the node takes, because it has its address.
        rebuilds: Option<NodeId>,
    },
}

#[derive(Debug)]
pub(super) struct SipLayout {
    pub(super) address: SocketAddr,
    /// The interface, if `address` is a virtual IP.
    pub(super) interface: Option<String>,
    /// The address outside a NAT.
    pub(super) public: Option<SocketAddr>,
}

impl Layout {
    pub(super) fn key_file(&self) -> PathBuf {
        self.config.with_file_name(KEY_FILE_NAME)
    }

    pub(super) fn cluster_file(&self) -> PathBuf {
        self.config.with_file_name(CLUSTER_FILE_NAME)
    }

    /// Checks that the node will accept its file. The key file need not exist yet.
    pub(super) fn validate(&self) -> Result<(), InitError> {
        let key = format!("key = {}", quoted(&ClusterKey::first([0; 32]).to_text()));
        let config = Config::from_toml(&self.render(&key), Path::new("node.toml"));
        config.map(drop).map_err(|error| {
            InitError::Invalid(format!("these options give an invalid node file:\n{error}"))
        })
    }

    pub(super) fn node_file(&self) -> String {
        self.render(&format!("key_file = {}", quoted(&self.key_file().display())))
    }

    fn render(&self, key: &str) -> String {
        let rpc = self.rpc;
        let pop = quoted(&self.pop);
        let role = self.role.as_str();
        let (identity, peers) = match &self.membership {
            Membership::Founder => {
                let initial = quoted(&self.cluster_file().display());
                let member = format!("{{ id = 1, rpc = \"{rpc}\", pop = {pop} }}");
                ("id = 1".to_owned(), format!("initial_config = {initial}\nmembers = [{member}]"))
            }
            Membership::Joins { peers, .. } => (
                format!("pop = {pop}\nrole = \"{role}\""),
                format!("rpc = \"{rpc}\"\njoin = {}", toml::Value::from(peers.clone())),
            ),
        };
        let mut sections = vec![
            "# Holdline node file, created by `holdline init`. Changes take effect at the next start.\n\
             # All keys and their defaults: docs/reference/configuration.md"
                .to_owned(),
            format!("[node]\n{identity}\ndata_dir = {}", quoted(&self.data_dir.display())),
            format!("[cluster]\nname = {}\n{key}\n{peers}", quoted(&self.cluster)),
        ];
        sections.extend(self.sip.iter().flat_map(SipLayout::sections));
        sections.push(format!("[admin]\nlisten = \"{}\"", self.admin));
        sections.extend(self.storage_key_file.iter().map(|file| {
            format!("[storage.encryption]\nkey_files = [{}]", quoted(&file.display()))
        }));
        sections.join("\n\n") + "\n"
    }

    /// Describes what was set up, and what to do next. `has_unit` means that the systemd unit names
    /// this node file.
    pub(super) fn summary(&self, has_unit: bool) -> String {
        let Self { cluster, pop, rpc, admin, .. } = self;
        let config = self.config.display();
        let port = rpc.port();
        let mut lines = vec![match &self.membership {
            Membership::Founder => format!("Founded cluster {cluster}, with this host as node 1."),
            Membership::Joins { rebuilds: None, .. } => {
                format!("This host joins cluster {cluster} when it starts.")
            }
            Membership::Joins { rebuilds: Some(id), .. } => {
                format!("This host rebuilds node {id} of cluster {cluster} when it starts.")
            }
        }];
        lines.push(format!("\n  Address      {rpc}, in PoP {pop}"));
        lines.extend(self.sip.iter().map(|sip| match &sip.interface {
            Some(interface) => {
                format!("  SIP          {}, a virtual IP on {interface}", sip.address)
            }
            None => format!("  SIP          {}", sip.address),
        }));
        lines.extend([
            format!("  Console      http://{admin}"),
            format!("  Node file    {config}"),
            format!("  Cluster key  {} (restoring a backup needs it)", self.key_file().display()),
            format!("  Data         {}", self.data_dir.display()),
            "\nIf the hosts have a firewall, allow on each of them (nftables):".to_owned(),
        ]);
        let family = if rpc.is_ipv4() { "ip" } else { "ip6" };
        let nodes = self.node_hosts().join(", ");
        lines.push(format!(
            "  {family} saddr {{ {nodes} }} meta l4proto {{ tcp, udp }} th dport {port} accept  \
             # all nodes"
        ));
        lines.extend(self.sip.iter().map(|sip| {
            format!("  udp dport {} accept  # SIP peers and all nodes", sip.address.port())
        }));
        lines.extend(self.sip.iter().map(|_| "  udp dport 16384-32767 accept  # media".to_owned()));
        lines.push(match has_unit {
            true => "\nNext:\n  systemctl enable --now holdline".to_owned(),
            false => format!("\nNext:\n  holdline node --config {config}"),
        });
        lines.push(match self.membership {
            Membership::Founder => "  holdline selftest\n  \
                 holdline member join-token  # prints the command that adds a node"
                .to_owned(),
            Membership::Joins { .. } => "  holdline status".to_owned(),
        });
        lines.join("\n")
    }

    /// Returns the hosts of all nodes that are known, including this one.
    fn node_hosts(&self) -> Vec<String> {
        let own = self.rpc.to_string();
        let addresses = match &self.membership {
            Membership::Founder => vec![&own],
            Membership::Joins { peers, .. } => peers.iter().chain([&own]).collect(),
        };
        let hosts = addresses.into_iter().filter_map(|address| address.rsplit_once(':'));
        hosts.map(|(host, _)| host.trim_matches(['[', ']']).to_owned()).collect()
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "cluster": self.cluster,
            "pop": self.pop,
            "rpc": self.rpc,
            "sip": self.sip.as_ref().map(|sip| sip.address),
            "admin": self.admin,
            "config": self.config.to_string_lossy(),
            "data_dir": self.data_dir.to_string_lossy(),
        })
    }
}

impl SipLayout {
    fn sections(&self) -> Vec<String> {
        let address = self.address;
        let head = format!("[sip]\naddresses = [\"{address}\"]");
        let mut sections = match &self.interface {
            Some(name) => {
                vec![head, format!("[sip.virtual_ip.netlink]\ninterface = {}", quoted(name))]
            }
            None => vec![format!("{head}\naddress_scope = \"node\"  # no other host can take it")],
        };
        sections.extend(self.public.map(|public| {
            format!("[[sip.listener]]\naddress = \"{address}\"\nadvertise = \"{public}\"")
        }));
        sections
    }
}

/// Returns a TOML string.
fn quoted(text: &impl ToString) -> String {
    toml::Value::String(text.to_string()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_layout_gives_a_valid_node_file_and_invalid_names_are_rejected() {
        let sip = |interface: Option<&str>| SipLayout {
            address: "[2001:db8::21]:5060".parse().unwrap(),
            interface: interface.map(str::to_owned),
            public: Some("[2001:db8:1::21]:5060".parse().unwrap()),
        };
        let layout = |membership, sip: Option<SipLayout>| Layout {
            cluster: "production".to_owned(),
            membership,
            pop: "fra".to_owned(),
            role: if sip.is_some() { NodeRole::Full } else { NodeRole::Witness },
            rpc: "[2001:db8::11]:7060".parse().unwrap(),
            sip,
            admin: "127.0.0.1:8060".parse().unwrap(),
            storage_key_file: None,
            config: "/etc/holdline/node.toml".into(),
            data_dir: "/var/lib/\"odd\" \\name".into(),
        };
        let peers = || vec!["[2001:db8::12]:7060".to_owned()];
        let joins = || Membership::Joins { peers: peers(), rebuilds: None };
        layout(Membership::Founder, Some(sip(Some("eth0")))).validate().unwrap();
        layout(joins(), Some(sip(None))).validate().unwrap();
        let witness = layout(joins(), None);
        witness.validate().unwrap();
        assert!(witness.summary(true).contains("ip6 saddr { 2001:db8::12, 2001:db8::11 }"));
        assert!(Layout { pop: String::new(), ..witness }.validate().is_err());
    }
}
