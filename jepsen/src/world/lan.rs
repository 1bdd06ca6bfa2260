//! Hosts as network namespaces on two bridges. Faults affect the data bridge. The control bridge
//! carries the admin API, so that a partitioned node can still be observed.
//!
//! The bridges have their own namespace, so the machine's network is untouched. Frames are dropped
//! at the bridge because a drop on the host would make `sendto` fail, which a real network never
//! does.
//!
//! As sites ([`Lan::sites`]), the hosts have a subnet each, and a router takes the place of the data
//! bridge. Like the Internet, it delays packets and drops those with a foreign source address.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::File;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use tokio::time::Instant;

use super::command::{CommandError, run, run_with};
use super::queue::{DelayQueue, TO_QUEUE};

/// The data network of the nodes and user agents.
pub(super) const NETWORK: [u8; 3] = [10, 77, 0];
/// The control network of the admin API.
pub(super) const CONTROL: [u8; 3] = [10, 78, 0];
/// A namespace is named with this prefix, the ID of the process that owns it, a hyphen and its host.
const PREFIX: &str = "hj";
/// The interface of each host in [`NETWORK`].
pub(crate) const INTERFACE: &str = "eth0";
/// The round-trip time in milliseconds between each site and the sites before it.
const ROUND_TRIPS_MS: [&[u64]; 5] = [&[], &[70], &[90, 150], &[80, 100, 130], &[110, 120, 70, 90]];
/// The round-trip time between the user agents and any site.
const ACCESS_ROUND_TRIP_MS: u64 = 20;
/// The part of a packet that determines its delay between sites.
const IP_HEADER_BYTES: u16 = 20;

/// A filter rule on the data bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Drops all frames.
    Cut,
    /// Drops 5 % of the frames.
    Lossy,
    /// Drops the packets of more than 600 bytes.
    Large,
    /// Drops the packets whose source address is outside the sender's subnet. It always applies
    /// between sites.
    Foreign,
}

impl Rule {
    const fn set(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::Lossy => "lossy",
            Self::Large => "large",
            Self::Foreign => "foreign",
        }
    }
}

/// The hosts of a run: `n1` … and `client`.
#[derive(Debug)]
pub struct Lan {
    prefix: String,
    nodes: u64,
    is_routed: bool,
    /// The delay between sites.
    queue: Option<DelayQueue>,
}

/// The network cannot be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum LanError {
    /// A command failed.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// A namespace could not be entered.
    #[error("cannot enter {path}: {cause}")]
    Enter { path: String, cause: std::io::Error },
    /// Packets cannot be delayed.
    #[error("cannot delay packets with NFQUEUE: {0}")]
    Queue(std::io::Error),
}

impl Lan {
    /// Creates the hosts. Requires root, network namespaces, veth, bridges and nftables.
    ///
    /// # Errors
    /// Fails if any of these is unavailable.
    pub fn build(nodes: u64) -> Result<Self, LanError> {
        Self::connect(nodes, false)
    }

    /// Creates up to five sites of one host each. Also requires iptables and NFQUEUE.
    ///
    /// # Errors
    /// Fails if a requirement is not met.
    pub fn sites(nodes: u64) -> Result<Self, LanError> {
        let mut lan = Self::connect(nodes, true)?;
        let router = lan.namespace("bridge");
        run_with(&format!("ip netns exec {router} tee /proc/sys/net/ipv4/ip_forward"), "1")?;
        let [a, b, _] = NETWORK;
        for id in 1..=nodes {
            let port = Self::host_name(id);
            let subnet = format!("{a}.{b}.{id}.0/24");
            let rule = format!("iifname {port} ip saddr != {subnet} counter name foreign drop");
            lan.nft(&format!("add rule ip chaos foreign_c {rule}\n"))?;
        }
        let queue =
            DelayQueue::start(&router, IP_HEADER_BYTES, |packet, now| now + one_way(packet));
        lan.queue = Some(queue.map_err(LanError::Queue)?);
        run(&format!("ip netns exec {router} iptables -I FORWARD {TO_QUEUE}"))?;
        Ok(lan)
    }

    fn connect(nodes: u64, is_routed: bool) -> Result<Self, LanError> {
        delete_abandoned_namespaces();
        let prefix = format!("{PREFIX}{}", std::process::id());
        let lan = Self { prefix, nodes, is_routed, queue: None };
        let bridge = lan.namespace("bridge");
        run(&format!("ip netns add {bridge}"))?;
        for name in ["data", "control"] {
            run(&format!("ip -n {bridge} link add {name} type bridge forward_delay 0"))?;
            run(&format!("ip -n {bridge} link set {name} up"))?;
        }
        for id in 1..=nodes {
            lan.host(&Self::host_name(id), id, 10 + id, &[])?;
        }
        let agents = (101..=108).chain(111..=120).collect::<Vec<u8>>();
        lan.host("client", 0, 100, &agents)?;
        lan.nft(&rules(lan.family()))?;
        Ok(lan)
    }

    /// Returns whether the hosts are sites.
    #[must_use]
    pub const fn is_routed(&self) -> bool {
        self.is_routed
    }

    /// Returns the nftables family that sees the packets between hosts.
    const fn family(&self) -> &'static str {
        if self.is_routed { "ip" } else { "bridge" }
    }

    /// Measures the round-trip time from a node's host to a TCP port, open or closed.
    ///
    /// # Errors
    /// Fails if the namespace cannot be entered.
    pub fn round_trip(&self, from: u64, to: SocketAddr) -> Result<Duration, LanError> {
        let connect = |_| {
            let start = Instant::now();
            let _open_or_closed = TcpStream::connect_timeout(&to, Duration::from_secs(1));
            start.elapsed()
        };
        let measure = || {
            self.enter(&Self::host_name(from))?;
            Ok((0..2).map(connect).min().unwrap_or_default())
        };
        let measured = std::thread::scope(|scope| scope.spawn(measure).join());
        measured.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Returns the data network and the control network.
    #[must_use]
    pub const fn networks() -> ([u8; 3], [u8; 3]) {
        (NETWORK, CONTROL)
    }

    /// Returns the name of a node's host, which is also the name of its bridge port.
    #[must_use]
    pub fn host_name(id: u64) -> String {
        format!("n{id}")
    }

    /// Returns the namespace of a host.
    #[must_use]
    pub fn namespace(&self, host: &str) -> String {
        format!("{}-{host}", self.prefix)
    }

    /// Returns the command prefix that runs a process on a node's host.
    #[must_use]
    pub fn wrapper(&self, id: u64) -> Vec<String> {
        let namespace = self.namespace(&Self::host_name(id));
        vec!["nsenter".into(), format!("--net=/run/netns/{namespace}"), "--".into()]
    }

    /// Moves the calling thread to a host. Threads that it spawns later inherit the namespace.
    ///
    /// # Errors
    /// Fails if the namespace cannot be entered.
    pub fn enter(&self, host: &str) -> Result<(), LanError> {
        let path = format!("/run/netns/{}", self.namespace(host));
        let failed = |cause| LanError::Enter { path: path.clone(), cause };
        let file = File::open(&path).map_err(failed)?;
        setns(file, CloneFlags::CLONE_NEWNET).map_err(|errno| failed(errno.into()))
    }

    /// Applies a rule to the frames from the first host of each pair to the second, in one step.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn set(
        &self,
        rule: Rule,
        pairs: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), LanError> {
        let element = |(from, to)| format!("\"{from}\" . \"{to}\"");
        let elements: BTreeSet<String> = pairs.into_iter().map(element).collect();
        let elements = Vec::from_iter(elements).join(", ");
        self.nft(&format!("add element {} chaos {} {{ {elements} }}\n", self.family(), rule.set()))
    }

    /// Drops all packets between a host and the others, in both directions and in one step.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn separate(&self, host: &str, others: &[String]) -> Result<(), LanError> {
        let both =
            |other: &String| [(host.to_owned(), other.clone()), (other.clone(), host.to_owned())];
        self.set(Rule::Cut, others.iter().flat_map(both))
    }

    /// Returns the hosts of all nodes but one, and that of the user agents if `with_client` is set.
    #[must_use]
    pub fn others(&self, node: u64, with_client: bool) -> Vec<String> {
        let nodes = (1..=self.nodes).filter(|id| *id != node).map(Self::host_name);
        nodes.chain(with_client.then(|| "client".to_owned())).collect()
    }

    /// Makes a node's host reset the TCP segments from `sources`, and drop their other packets.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn add_firewall(&self, node: u64, sources: &[IpAddr]) -> Result<(), LanError> {
        let sources = sources.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ");
        // The first rule lets the resets of the other hosts' firewalls pass.
        let script = format!(
            "table ip firewall {{\n counter resets {{ }}\n chain inbound {{\n  \
             type filter hook input priority 0;\n  tcp flags & rst != 0 accept\n  \
             ip saddr {{ {sources} }} meta l4proto tcp counter name resets reject with tcp reset\n  \
             ip saddr {{ {sources} }} drop\n }}\n}}\n"
        );
        self.nft_on(&Self::host_name(node), &script)
    }

    /// Returns the number of resets that a node's firewall has sent.
    ///
    /// # Errors
    /// Fails if the node has no firewall.
    pub fn resets(&self, node: u64) -> Result<u64, LanError> {
        self.packets(&Self::host_name(node), "ip firewall resets")
    }

    /// Removes a node's firewall.
    ///
    /// # Errors
    /// Fails if the node has none.
    pub fn remove_firewall(&self, node: u64) -> Result<(), LanError> {
        self.nft_on(&Self::host_name(node), "delete table ip firewall\n")
    }

    /// Gives the user agents' host a `private` address, whose packets leave from random ports of
    /// `public`. Only the replies to those packets get back in.
    ///
    /// # Errors
    /// Fails if a command fails.
    pub fn add_nat(&self, private: IpAddr, public: IpAddr) -> Result<(), LanError> {
        self.ip("client", &format!("address add {private}/32 dev lo"))?;
        let script = format!(
            "table ip phones {{\n chain outbound {{\n  type nat hook postrouting priority 100;\n  \
             ip saddr {private} snat to {public} random\n }}\n}}\n"
        );
        self.nft_on("client", &script)
    }

    /// Removes a rule from all pairs of hosts.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn clear(&self, rule: Rule) -> Result<(), LanError> {
        self.nft(&format!("flush set {} chaos {}\n", self.family(), rule.set()))
    }

    /// Returns the number of frames that a rule has dropped so far.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn dropped(&self, rule: Rule) -> Result<u64, LanError> {
        self.packets("bridge", &format!("{} chaos {}", self.family(), rule.set()))
    }

    /// Reads an nftables counter, which is given by its family, table and name.
    fn packets(&self, host: &str, counter: &str) -> Result<u64, LanError> {
        let namespace = self.namespace(host);
        let text = run(&format!("ip netns exec {namespace} nft list counter {counter}"))?;
        let mut words = text.split_whitespace().skip_while(|word| *word != "packets");
        Ok(words.nth(1).and_then(|number| number.parse().ok()).unwrap_or(0))
    }

    /// Runs `tc` in the bridge's namespace.
    ///
    /// # Errors
    /// Fails if the command fails.
    pub fn tc(&self, args: &str) -> Result<String, LanError> {
        Ok(run(&format!("tc -n {} {args}", self.namespace("bridge")))?)
    }

    /// Runs `ip` on a host.
    ///
    /// # Errors
    /// Fails if the command fails.
    pub fn ip(&self, host: &str, args: &str) -> Result<String, LanError> {
        Ok(run(&format!("ip -n {} {args}", self.namespace(host)))?)
    }

    /// Returns the number of nodes.
    #[must_use]
    pub const fn nodes(&self) -> u64 {
        self.nodes
    }

    fn nft(&self, script: &str) -> Result<(), LanError> {
        self.nft_on("bridge", script)
    }

    fn nft_on(&self, host: &str, script: &str) -> Result<(), LanError> {
        run_with(&format!("ip netns exec {} nft -f -", self.namespace(host)), script)?;
        Ok(())
    }

    /// Creates a host. `subnet` is the third octet of its data network if the hosts are sites.
    fn host(&self, name: &str, subnet: u64, own: u64, more: &[u8]) -> Result<(), LanError> {
        let ns = self.namespace(name);
        let bridge = self.namespace("bridge");
        run(&format!("ip netns add {ns}"))?;
        run(&format!("ip -n {ns} link set lo up"))?;
        // A namespace inherits forwarding from the machine. A dead node's host would then pass packets
        // for its old virtual IP on to the successor, and hide a missing gratuitous ARP.
        run_with(&format!("ip netns exec {ns} tee /proc/sys/net/ipv4/ip_forward"), "0")?;
        for (interface, port, network, at) in [
            (INTERFACE, name.to_owned(), NETWORK, "data"),
            ("eth1", format!("c-{name}"), CONTROL, "control"),
        ] {
            run(&format!(
                "ip -n {bridge} link add {port} type veth peer name {interface} netns {ns}"
            ))?;
            run(&format!("ip -n {bridge} link set {port} up"))?;
            let is_routed = self.is_routed && interface == INTERFACE;
            let [a, b, c] = network;
            let c = if is_routed { subnet } else { c.into() };
            run(&format!("ip -n {ns} address add {a}.{b}.{c}.{own}/24 dev {interface}"))?;
            run(&format!("ip -n {ns} link set {interface} up"))?;
            if is_routed {
                run(&format!("ip -n {bridge} address add {a}.{b}.{c}.1/24 dev {port}"))?;
                run(&format!("ip -n {ns} route add default via {a}.{b}.{c}.1"))?;
            } else {
                run(&format!("ip -n {bridge} link set {port} master {at}"))?;
            }
        }
        let [a, b, c] = NETWORK;
        for host in more {
            run(&format!("ip -n {ns} address add {a}.{b}.{c}.{host}/24 dev {INTERFACE}"))?;
        }
        Ok(())
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        let hosts = (1..=self.nodes).map(Self::host_name);
        for host in hosts.chain(["client".to_owned(), "bridge".to_owned()]) {
            // The namespace may never have been created.
            let _gone = run(&format!("ip netns delete {}", self.namespace(&host)));
        }
    }
}

/// Deletes the namespaces of runs that were interrupted.
fn delete_abandoned_namespaces() {
    for entry in std::fs::read_dir("/run/netns").into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let owner = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
        let owner = owner.and_then(|(pid, _)| pid.parse::<u32>().ok());
        if owner.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists()) {
            // Another run may be deleting it too.
            let _gone = run(&format!("ip netns delete {name}"));
        }
    }
}

/// Returns the delay of an IPv4 packet between sites. The third octet of an address is the number of
/// its site, or 0 for the user agents.
fn one_way(packet: &[u8]) -> Duration {
    let site = |offset: usize| packet.get(offset).map_or(0, |octet| usize::from(*octet));
    let from = site(14);
    let to = site(18);
    let between =
        || ROUND_TRIPS_MS.get(from.max(to).checked_sub(1)?)?.get(from.min(to).checked_sub(1)?);
    Duration::from_millis(*between().unwrap_or(&ACCESS_ROUND_TRIP_MS)) / 2
}

fn rules(family: &str) -> String {
    let mut text = format!("table {family} chaos {{\n");
    // Before routing, so that the kernel's own reverse path filter cannot hide such packets.
    text.push_str(
        " counter foreign { }\n chain foreign_c { type filter hook prerouting priority 0; }\n",
    );
    for (rule, when) in [
        (Rule::Cut, ""),
        (Rule::Lossy, "numgen random mod 100 < 5 "),
        (Rule::Large, "meta length > 600 "),
    ] {
        let set = rule.set();
        // Writing to a string cannot fail.
        let _infallible = writeln!(
            text,
            " set {set} {{ type ifname . ifname; }}\n counter {set} {{ }}\n chain {set}_c {{\n  \
             type filter hook forward priority 0; policy accept;\n  \
             iifname . oifname @{set} {when}counter name {set} drop\n }}"
        );
    }
    text.push_str("}\n");
    text
}
