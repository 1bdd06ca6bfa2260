//! The configuration files of a test cluster.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;

use super::node::NodeProcess;
use super::site::Site;
use crate::ua::{AUTHORITY, CERTIFICATE, KEY};

/// SIP port of all nodes and user agents.
pub const SIP_PORT: u16 = 5060;
/// WebSocket port of all nodes.
pub const WS_PORT: u16 = 5080;
/// Base port on `[::1]` for UDP and TCP. Each node adds its ID.
pub const V6_PORT: u16 = 5640;
/// TCP port for RPCs between nodes.
pub const RPC_PORT: u16 = 7420;
/// UDP port for gossip.
pub const GOSSIP_PORT: u16 = 7421;
/// TCP port of the admin API.
pub const ADMIN_PORT: u16 = 8060;

/// The cluster key of every test cluster. Not a secret.
const CLUSTER_KEY: &str = "5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e5e";

/// The admin token of every test cluster. Not a secret.
const ADMIN_TOKEN: &str = "test-clusters-have-this-token";

/// The admin token file, next to the data directories.
pub(super) const TOKEN_FILE: &str = "admin.token";

/// The initial cluster configuration, next to the node files.
pub(super) const CLUSTER_FILE: &str = "cluster.toml";

/// The directory of node certificates, next to the data directories.
pub(super) const CERTS: &str = "certs";

/// Settings of a test cluster. Unless stated otherwise, `None` selects Holdline's default.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Number of nodes. IDs start at 1.
    pub nodes: u8,
    pub name: String,
    pub no_answer_timeout_ms: Option<u64>,
    pub max_call_duration_ms: Option<u64>,
    pub target_timeout_ms: Option<u64>,
    /// How long a restarted node must be up before its slots fail back.
    pub failback_delay_ms: u64,
    pub log_level: String,
    /// Maximum number of active calls per node.
    pub max_calls: Option<u64>,
    pub max_call_memory_mib: Option<u64>,
    /// `cluster.round_trip_ms`, for nodes that are far apart.
    pub round_trip_ms: Option<u64>,
    /// Extra keys for `[cluster.raft]`.
    pub raft: Vec<(String, u64)>,
    /// Enables overload control. Disable it only to place calls faster than the nodes can take them.
    pub overload: bool,
    /// The quota of the built-in trunks' tenants.
    pub commits_per_second: Option<u32>,
    /// Extra keys for `[protection]`.
    pub protection: Vec<(String, String)>,
    /// Extra keys for `[storage]`. If empty, disk protection is effectively disabled.
    pub storage: Vec<(String, u64)>,
    /// Nodes connect to each other at [`Site::front`], where the test must run a relay.
    pub fronts: bool,
    /// The interface that holds the virtual IPs. With `None`, every node can bind any of them.
    pub interface: Option<String>,
    /// The admin token shared by all nodes. With `None`, each node generates its own.
    pub admin_token: Option<String>,
    /// Nodes authenticate each other with certificates issued by `holdline ca`.
    pub node_tls: bool,
    /// The PoP of each initial member, starting with node 1. If empty, all are in one PoP.
    pub pops: Vec<String>,
    /// `sip.address_scope` of every node. With `None`, addresses move only within a PoP.
    pub address_scope: Option<&'static str>,
    /// The ID of the initial member that is a witness.
    pub witness: Option<u64>,
    /// PoPs preferred for the leader, in order.
    pub leader_pops: Vec<String>,
    /// Enables the registrar for `users.test` and for the nodes' SIP addresses, and creates the tenant
    /// `acme` for its users.
    pub registrar: bool,
    /// Text appended to the initial cluster configuration: more trunks, groups, routes or sections.
    pub more: String,
    /// Text appended to every node file.
    pub more_per_node: String,
    /// The transport of the caller's trunk.
    pub caller_over: SipTransport,
    /// Authenticates the caller by a certificate for this domain instead of by source address.
    pub caller_certificate: Option<String>,
    /// The transport of the callee's trunk.
    pub callee_over: SipTransport,
    /// Adds a TCP listener to every node, even if no built-in trunk uses TCP.
    pub tcp: bool,
    /// Adds a WebSocket listener at [`WS_PORT`] to every node.
    pub web_sockets: bool,
    /// The CPU list for `taskset -c`. With `None`, nodes may use all CPUs.
    pub processors: Option<String>,
    /// Number of runtime threads per node.
    pub threads: Option<u64>,
    /// Adds UDP and TCP listeners on `[::1]` to every node, at [`V6_PORT`] + its ID.
    pub v6: bool,
    /// Relays the media of the built-in trunks, and lets their calls be silent for any time.
    pub relays_media: bool,
    /// Makes the built-in trunks trusted PBXs of the tenant `caller`, between which REFER is relayed.
    /// Otherwise each has its own tenant, the callers are customers, and the others are carriers.
    pub only_pbxs: bool,
}

/// Settings of a node that joins a running cluster.
#[derive(Clone, Debug)]
pub struct Joiner {
    /// The RPC address of an existing member.
    pub seed: SocketAddr,
    /// Overrides the cluster key.
    pub key: Option<String>,
    /// The expected cluster name.
    pub name: Option<String>,
    /// The requested node ID.
    pub id: Option<u64>,
    pub pop: Option<String>,
    pub witness: bool,
}

impl Joiner {
    /// Creates a node that joins through `seed` with only the cluster key.
    #[must_use]
    pub const fn by(seed: SocketAddr) -> Self {
        Self { seed, key: None, name: None, id: None, pop: None, witness: false }
    }

    fn write(
        &self,
        text: &mut String,
        site: &Site,
        id: u64,
        failback_delay_ms: u64,
    ) -> std::fmt::Result {
        if let Some(id) = self.id {
            writeln!(text, "id = {id}")?;
        }
        if let Some(pop) = &self.pop {
            writeln!(text, "pop = \"{pop}\"")?;
        }
        if self.witness {
            writeln!(text, "role = \"witness\"")?;
        }
        let key = self.key.as_deref().unwrap_or(CLUSTER_KEY);
        writeln!(text, "[cluster]\nkey = \"{key}\"\njoin = \"{}\"", self.seed)?;
        if let Some(name) = &self.name {
            writeln!(text, "name = \"{name}\"")?;
        }
        writeln!(text, "rpc = \"{}\"", site.node(id, RPC_PORT))?;
        writeln!(text, "gossip = \"{}\"", site.node(id, GOSSIP_PORT))?;
        writeln!(text, "failback_delay_ms = {failback_delay_ms}\n")
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum SipTransport {
    #[default]
    Udp,
    Tcp,
    Tls,
}

impl SipTransport {
    /// Returns the name used in the configuration.
    #[must_use]
    pub const fn param(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Tls => "tls",
        }
    }
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: 3,
            name: "test".into(),
            no_answer_timeout_ms: None,
            max_call_duration_ms: None,
            target_timeout_ms: None,
            failback_delay_ms: 500,
            log_level: "info".into(),
            max_calls: None,
            max_call_memory_mib: None,
            round_trip_ms: None,
            raft: Vec::new(),
            overload: true,
            commits_per_second: None,
            protection: Vec::new(),
            storage: Vec::new(),
            fronts: false,
            interface: None,
            admin_token: Some(ADMIN_TOKEN.into()),
            node_tls: false,
            pops: Vec::new(),
            address_scope: None,
            witness: None,
            leader_pops: Vec::new(),
            registrar: false,
            more: String::new(),
            more_per_node: String::new(),
            caller_over: SipTransport::Udp,
            caller_certificate: None,
            callee_over: SipTransport::Udp,
            tcp: false,
            web_sockets: false,
            processors: None,
            threads: None,
            v6: false,
            relays_media: false,
            only_pbxs: false,
        }
    }
}

impl ClusterOptions {
    /// Creates the process handle of node `id` without starting it.
    pub(super) fn node(&self, id: u64, dir: &Path) -> NodeProcess {
        let mut node = NodeProcess::new(id, dir);
        if let Some(processors) = &self.processors {
            node.wrapper = ["taskset", "-c", processors].map(Into::into).into();
        }
        node
    }

    /// Returns the node file of initial member `id`, or of a joining node that uses the addresses
    /// of `id`.
    pub(super) fn toml(
        &self,
        site: &Site,
        id: u64,
        data_dir: &Path,
        joiner: Option<&Joiner>,
    ) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _infallible = self.write(&mut text, site, id, data_dir, joiner);
        text
    }

    fn write(
        &self,
        text: &mut String,
        site: &Site,
        id: u64,
        data_dir: &Path,
        joiner: Option<&Joiner>,
    ) -> std::fmt::Result {
        writeln!(text, "[node]\ndata_dir = \"{}\"", data_dir.display())?;
        if let Some(threads) = self.threads {
            writeln!(text, "threads = {threads}")?;
        }
        match joiner {
            None => {
                writeln!(text, "id = {id}")?;
                self.write_cluster(text, site, id)?;
            }
            Some(joiner) => joiner.write(text, site, id, self.failback_delay_ms)?,
        }
        self.write_tuning(text)?;
        self.write_node_tls(text, id, data_dir)?;
        let is_witness = match joiner {
            Some(joiner) => joiner.witness,
            None => self.witness == Some(id),
        };
        writeln!(text, "[sip]")?;
        if !is_witness {
            writeln!(text, "addresses = [\"{}\"]", site.node(id, SIP_PORT))?;
        }
        if let Some(scope) = self.address_scope {
            writeln!(text, "address_scope = \"{scope}\"")?;
        }
        if self.interface.is_none() {
            writeln!(text, "virtual_ip = \"bind\"")?;
        }
        if let Some(max_calls) = self.max_calls {
            writeln!(text, "max_calls = {max_calls}")?;
        }
        if let Some(mib) = self.max_call_memory_mib {
            writeln!(text, "max_call_memory_mib = {mib}")?;
        }
        self.write_listeners(text, site, id, data_dir)?;
        if let Some(interface) = &self.interface {
            writeln!(text, "\n[sip.virtual_ip.netlink]\ninterface = \"{interface}\"")?;
        }
        writeln!(text, "\n[admin]\nlisten = \"{}\"", site.node(id, ADMIN_PORT))?;
        if self.admin_token.is_some() {
            writeln!(text, "token_file = \"{}\"", data_dir.with_file_name(TOKEN_FILE).display())?;
        }
        writeln!(text)?;
        writeln!(text, "[log]\nformat = \"text\"\nlevel = \"{}\"\n", self.log_level)?;
        self.write_storage(text)?;
        writeln!(text, "{}", self.more_per_node)
    }

    /// The initial cluster configuration.
    pub(super) fn cluster_toml(&self, site: &Site) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _infallible = self.write_cluster_config(&mut text, site);
        text
    }

    fn write_cluster_config(&self, text: &mut String, site: &Site) -> std::fmt::Result {
        // Without timeouts there is no `[sip]` section, so a test can append its own.
        for (key, value) in [
            ("no_answer_timeout_ms", self.no_answer_timeout_ms),
            ("max_call_duration_ms", self.max_call_duration_ms),
            ("target_timeout_ms", self.target_timeout_ms),
            ("media_timeout_s", self.relays_media.then_some(0)),
        ] {
            if let Some(value) = value {
                writeln!(text, "sip.{key} = {value}")?;
            }
        }
        if self.registrar {
            let nodes = (1..=u64::from(self.nodes)).map(|node| site.node(node, SIP_PORT).ip());
            for domain in
                ["users.test".to_owned()].into_iter().chain(nodes.map(|ip| ip.to_string()))
            {
                writeln!(text, "[[domain]]\nname = \"{domain}\"")?;
            }
            writeln!(text, "[[tenant]]\nname = 'acme'")?;
        }
        // Tests that edit a trunk search for its name in double quotes.
        for (name, _) in trunks(site) {
            writeln!(text, "[[tenant]]\nname = '{name}'")?;
            if let Some(rate) = self.commits_per_second {
                writeln!(text, "commits_per_second = {rate}")?;
            }
        }
        writeln!(text, "\n[protection]\noverload = {}", self.overload)?;
        for (key, value) in &self.protection {
            writeln!(text, "{key} = {value}")?;
        }
        self.write_trunks(text, site)?;
        for (prefix, trunks) in ROUTES {
            writeln!(text, "[[route]]\nprefix = \"{prefix}\"\ntrunks = {trunks:?}\n")?;
        }
        writeln!(text, "{}", self.more)?;
        Ok(())
    }

    fn write_node_tls(&self, text: &mut String, id: u64, data_dir: &Path) -> std::fmt::Result {
        if self.node_tls {
            let path = |name: &str| data_dir.with_file_name(CERTS).join(name);
            writeln!(text, "[cluster.tls]\nca = \"{}\"", path("ca.pem").display())?;
            let certificate = path(&format!("node-{id}.pem"));
            writeln!(text, "certificate = \"{}\"", certificate.display())?;
            let key = path(&format!("node-{id}.key"));
            writeln!(text, "key = \"{}\"\n", key.display())?;
        }
        Ok(())
    }

    fn write_storage(&self, text: &mut String) -> std::fmt::Result {
        // Test hosts may have little free space, which must not affect unrelated tests.
        writeln!(text, "[storage]\nmin_free_bytes = 1048576")?;
        if self.storage.is_empty() {
            writeln!(text, "reject_percent = 100\nreserve_bytes = 0\n")?;
        }
        for (key, value) in &self.storage {
            writeln!(text, "{key} = {value}")?;
        }
        writeln!(text)
    }

    fn write_trunks(&self, text: &mut String, site: &Site) -> std::fmt::Result {
        for (name, address) in trunks(site) {
            let ip = address.ip();
            let over = match name {
                "caller" => self.caller_over,
                "callee" | "backup" => self.callee_over,
                _ => SipTransport::Udp,
            };
            let tenant = if self.only_pbxs { "caller" } else { name };
            writeln!(text, "[[trunk]]\nname = \"{name}\"\ntenant = \"{tenant}\"")?;
            writeln!(text, "address = \"{address}\"\nsources = [\"{ip}\"]")?;
            if self.only_pbxs || name.ends_with("caller") {
                writeln!(text, "inbound.caller_ids = [\"*\"]")?;
            } else {
                writeln!(text, "role = \"carrier\"")?;
            }
            if self.only_pbxs {
                writeln!(text, "trusted = true")?;
            }
            // SIPp would count each probe toward the calls after which it exits.
            if name == "sipp-callee" {
                writeln!(text, "dialog_keepalive.interval_s = 0")?;
            }
            if self.relays_media {
                writeln!(text, "media = \"relay\"")?;
            }
            if name == "caller"
                && let Some(domain) = &self.caller_certificate
            {
                writeln!(text, "auth = [\"certificate\"]\ntls_server_name = \"{domain}\"")?;
            }
            writeln!(text, "transport = \"{}\"\n", over.param())?;
        }
        Ok(())
    }

    fn write_cluster(&self, text: &mut String, site: &Site, id: u64) -> std::fmt::Result {
        writeln!(
            text,
            "[cluster]\nname = \"{}\"\nkey = \"{CLUSTER_KEY}\"\nmembers = [",
            self.name
        )?;
        for member in 1..=u64::from(self.nodes) {
            let rpc = if self.fronts { site.front(member) } else { site.node(member, RPC_PORT) };
            let more = self.place(member);
            writeln!(text, "  {{ id = {member}, rpc = \"{rpc}\"{more} }},")?;
        }
        writeln!(text, "]\nrpc = \"{}\"", site.node(id, RPC_PORT))?;
        writeln!(text, "gossip = \"{}\"", site.node(id, GOSSIP_PORT))?;
        let seeds = (1..=u64::from(self.nodes)).map(|member| site.node(member, GOSSIP_PORT));
        let seeds: Vec<String> = seeds.map(|seed| format!("\"{seed}\"")).collect();
        if !self.leader_pops.is_empty() {
            writeln!(text, "leader_pops = {:?}", self.leader_pops)?;
        }
        writeln!(text, "seeds = [{}]", seeds.join(", "))?;
        writeln!(text, "initial_config = \"{CLUSTER_FILE}\"")?;
        writeln!(text, "failback_delay_ms = {}\n", self.failback_delay_ms)
    }

    /// Returns the `pop` and `role` keys of an initial member, if they are not the defaults.
    fn place(&self, member: u64) -> String {
        let index = usize::try_from(member - 1).unwrap_or(usize::MAX);
        let pop = self.pops.get(index).map(|pop| format!(", pop = \"{pop}\""));
        let role = (self.witness == Some(member)).then_some(", role = \"witness\"");
        format!("{}{}", pop.unwrap_or_default(), role.unwrap_or_default())
    }

    fn write_tuning(&self, text: &mut String) -> std::fmt::Result {
        if let Some(ms) = self.round_trip_ms {
            writeln!(text, "round_trip_ms = {ms}")?;
        }
        if !self.raft.is_empty() {
            writeln!(text, "[cluster.raft]")?;
            for (key, value) in &self.raft {
                writeln!(text, "{key} = {value}")?;
            }
            writeln!(text)?;
        }
        Ok(())
    }
}

/// The port of node `id` at `[::1]`.
#[must_use]
pub fn v6_port(id: u64) -> u16 {
    V6_PORT + u16::try_from(id).unwrap_or(0)
}

impl ClusterOptions {
    /// Returns whether any trunk uses TLS.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        [self.caller_over, self.callee_over].contains(&SipTransport::Tls)
    }

    /// Writes the listeners. If both TLS and TCP are used, TLS gets the SIP port and TCP the next
    /// one.
    fn write_listeners(
        &self,
        text: &mut String,
        site: &Site,
        id: u64,
        data_dir: &Path,
    ) -> std::fmt::Result {
        if self.has_tls() {
            let path = |name: &str| data_dir.with_file_name(name).display().to_string();
            let certificate = path(CERTIFICATE);
            let key = path(KEY);
            let ca = path(AUTHORITY);
            writeln!(text, "\n[sip.tls]\ncertificate = \"{certificate}\"\nkey = \"{key}\"")?;
            writeln!(text, "ca = \"{ca}\"")?;
            if self.caller_certificate.is_some() {
                writeln!(text, "verify_client = \"required\"")?;
            }
        }
        for over in [SipTransport::Tcp, SipTransport::Tls] {
            let is_added = self.tcp && over == SipTransport::Tcp;
            if is_added || [self.caller_over, self.callee_over].contains(&over) {
                let mixed = over == SipTransport::Tcp && self.has_tls();
                let address = site.node(id, SIP_PORT + u16::from(mixed));
                writeln!(text, "\n[[sip.listener]]\naddress = \"{address}\"")?;
                writeln!(text, "transport = \"{}\"", over.param())?;
            }
        }
        if self.web_sockets {
            let address = site.node(id, WS_PORT);
            writeln!(text, "\n[[sip.listener]]\naddress = \"{address}\"\ntransport = \"ws\"")?;
        }
        for over in [SipTransport::Udp, SipTransport::Tcp].into_iter().filter(|_| self.v6) {
            let port = v6_port(id);
            let over = over.param();
            writeln!(text, "\n[[sip.listener]]\naddress = \"[::1]:{port}\"")?;
            writeln!(text, "transport = \"{over}\"")?;
        }
        Ok(())
    }
}

fn trunks(site: &Site) -> [(&'static str, SocketAddr); 5] {
    [
        ("caller", site.caller()),
        ("callee", site.callee()),
        ("backup", site.backup()),
        ("sipp-caller", site.sipp_caller()),
        ("sipp-callee", site.sipp_callee()),
    ]
}

const ROUTES: [(&str, &[&str]); 3] =
    [("1", &["callee"]), ("2", &["callee", "backup"]), ("9", &["sipp-callee"])];
