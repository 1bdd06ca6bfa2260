//! Generates the configuration files of the simulated nodes.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use holdline_config::Config;
use holdline_model::{AddressScope, NodeId};

use crate::sites::Layout;
use crate::workload::MENU;

/// The settings that all nodes of a run share.
#[derive(Clone, Copy, Debug)]
pub struct Cluster {
    pub layout: Layout,
    /// The nodes' `sip.address_scope`. Only a mutant differs from the layout.
    pub scope: AddressScope,
    pub slots: u16,
    /// Log entries between snapshots.
    pub snapshot_threshold: u64,
    /// The rate at which a node fetches missing CDRs.
    pub cdr_fetch_bytes_per_s: u64,
    /// How long a node must be up before its slots fail back.
    pub failback_delay_ms: u64,
    /// Whether the caller's calls are relayed, with SRTP towards the failover trunk.
    pub relays_media: bool,
}

/// The caller's address.
pub const CALLER: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 2, 0, 1)), 5060);
/// The callee's address.
pub const CALLEE: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 3, 0, 1)), 5060);
/// The address of the failover trunk.
pub const BACKUP: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 3, 0, 2)), 5060);

/// The prefix of the numbers that API calls dial.
pub(crate) const API_PREFIX: &str = "4";
/// The caller ID of API calls, which the callee's tenant owns.
pub(crate) const API_CALLER_ID: &str = "5550100";

/// Returns a node's SIP address, which is a virtual IP.
#[must_use]
pub fn sip_address(node: usize) -> SocketAddr {
    address(1, node, 5060)
}

/// Returns the node whose SIP address this is.
#[must_use]
pub fn sip_node(address: SocketAddr) -> Option<usize> {
    (0..usize::from(u8::MAX)).find(|node| sip_address(*node) == address)
}

/// Returns a node's ID.
#[must_use]
pub const fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

/// Returns a node's RPC address.
#[must_use]
pub fn rpc(node: usize) -> SocketAddr {
    address(0, node, 7420)
}

fn address(net: u8, node: usize, port: u16) -> SocketAddr {
    let host = u8::try_from(node + 1).unwrap_or(u8::MAX);
    SocketAddr::from((Ipv4Addr::new(10, net, 0, host), port))
}

impl Cluster {
    /// Returns the configuration of a node, and writes the initial cluster configuration next to
    /// its directory.
    ///
    /// # Errors
    /// Fails if the configuration is invalid or the file cannot be written.
    pub fn config(&self, node: usize, dir: &Path) -> anyhow::Result<Config> {
        let mut text = String::new();
        let mut initial = String::new();
        self.write(&mut text, node, dir)?;
        write_cluster_config(&mut initial, self.layout, self.relays_media)?;
        std::fs::write(dir.with_file_name(CLUSTER_FILE), initial)?;
        Ok(Config::from_toml(&text, &dir.join("node.toml"))?)
    }

    fn write(&self, text: &mut String, node: usize, dir: &Path) -> std::fmt::Result {
        let gossip = |node| address(0, node, 7421);
        writeln!(text, "[node]\nid = {}\ndata_dir = \"{}\"", node + 1, dir.display())?;
        writeln!(text, "[cluster]\nname = \"sim\"\nkey = \"{}\"\nmembers = [", "5e".repeat(32))?;
        for member in 0..self.layout.nodes {
            write!(text, "  {{ id = {}, rpc = \"{}\"", member + 1, rpc(member))?;
            if self.layout.sites > 1 {
                write!(text, ", pop = \"site-{}\"", self.layout.site_of(member))?;
            }
            writeln!(text, " }},")?;
        }
        writeln!(text, "]\nrpc = \"{}\"\ngossip = \"{}\"", rpc(node), gossip(node))?;
        let seeds: Vec<_> = (0..self.layout.nodes).map(|node| gossip(node).to_string()).collect();
        writeln!(text, "seeds = {seeds:?}\nslots = {}", self.slots)?;
        if self.layout.sites > 1 {
            // The value that auto-tuning finds on real hosts. It needs real sockets.
            writeln!(text, "round_trip_ms = 155")?;
        }
        writeln!(text, "failback_delay_ms = {}", self.failback_delay_ms)?;
        writeln!(text, "initial_config = \"{}\"", dir.with_file_name(CLUSTER_FILE).display())?;
        let every = self.snapshot_threshold;
        let keep = self.snapshot_threshold / 4;
        writeln!(text, "[cluster.raft]\nsnapshot_threshold = {every}\ntrailing_logs = {keep}")?;
        writeln!(text, "cdr_fetch_bytes_per_s = {}", self.cdr_fetch_bytes_per_s)?;
        writeln!(
            text,
            "[sip]\naddresses = [\"{}\"]\nvirtual_ip = \"bind\"\nshards = 2",
            sip_address(node)
        )?;
        writeln!(text, "address_scope = \"{}\"", self.scope.as_str())
    }
}

const CLUSTER_FILE: &str = "cluster.toml";

/// Returns `sip.no_answer_timeout_ms`.
#[must_use]
pub const fn ring_timeout_ms(layout: Layout) -> u64 {
    if layout.sites > 1 { 12_000 } else { 4_000 }
}

/// Returns `sip.max_call_duration_ms`.
#[must_use]
pub const fn max_duration_ms(layout: Layout) -> u64 {
    if layout.sites > 1 { 3_600_000 } else { 15_000 }
}

fn write_cluster_config(text: &mut String, layout: Layout, relays_media: bool) -> std::fmt::Result {
    // Between sites, these timers must not end a call that the switch has lost track of.
    let ring = ring_timeout_ms(layout);
    let talk = max_duration_ms(layout);
    writeln!(text, "[sip]\nno_answer_timeout_ms = {ring}\nmax_call_duration_ms = {talk}")?;
    for (name, at) in [("caller", CALLER), ("callee", CALLEE), ("backup", BACKUP)] {
        writeln!(text, "[[tenant]]\nname = \"{name}\"")?;
        let ip = at.ip();
        writeln!(text, "[[trunk]]\nname = \"{name}\"\ntenant = \"{name}\"")?;
        writeln!(text, "address = \"{at}\"\nsources = [\"{ip}\"]")?;
        let role = if at == CALLER { "inbound.caller_ids = [\"*\"]" } else { "role = \"carrier\"" };
        writeln!(text, "{role}")?;
        if relays_media && at == CALLER {
            writeln!(text, "media = \"relay\"")?;
        }
        if relays_media && at == BACKUP {
            writeln!(text, "srtp = \"required\"")?;
        }
        if at == CALLEE {
            writeln!(text, "inbound.caller_ids = [\"{API_CALLER_ID}\"]")?;
        }
    }
    if relays_media {
        writeln!(text, "[[application]]\nname = \"menu\"\ntenant = \"caller\"")?;
        writeln!(text, "url = \"https://menu.example/\"")?;
        writeln!(text, "[[route]]\nprefix = \"{MENU}\"\napplication = \"menu\"")?;
    }
    writeln!(text, "[[route]]\nprefix = \"{API_PREFIX}\"\ntrunks = [\"callee\"]")?;
    writeln!(text, "[[route]]\nprefix = \"1\"\ntrunks = [\"callee\"]")?;
    writeln!(text, "[[route]]\nprefix = \"2\"\ntrunks = [\"callee\", \"backup\"]")
}
