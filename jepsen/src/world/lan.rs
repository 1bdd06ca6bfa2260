//! Hosts as network namespaces on two bridges. Faults affect the data bridge. The control bridge
//! carries the admin API, so that a partitioned node can still be observed.
//!
//! The bridges have their own namespace, so the machine's network is untouched. Frames are dropped
//! at the bridge because a drop on the host would make `sendto` fail, which a real network never
//! does.

use std::fmt::Write as _;
use std::fs::File;

use nix::sched::{CloneFlags, setns};

use super::command::{CommandError, run, run_with};

/// The data network of the nodes and user agents.
pub(super) const NETWORK: [u8; 3] = [10, 77, 0];
/// The control network of the admin API.
pub(super) const CONTROL: [u8; 3] = [10, 78, 0];
/// The interface of each host in [`NETWORK`].
pub(super) const INTERFACE: &str = "eth0";

/// A filter rule on the data bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Drops all frames.
    Cut,
    /// Drops 5 % of the frames.
    Lossy,
    /// Drops the packets of more than 600 bytes.
    Large,
}

impl Rule {
    const fn set(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::Lossy => "lossy",
            Self::Large => "large",
        }
    }
}

/// The hosts of a run: `n1` … and `client`.
#[derive(Debug)]
pub struct Lan {
    prefix: String,
    nodes: u64,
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
}

impl Lan {
    /// Creates the hosts. Requires root, network namespaces, veth, bridges and nftables.
    ///
    /// # Errors
    /// Fails if any of these is unavailable.
    pub fn build(nodes: u64) -> Result<Self, LanError> {
        let lan = Self { prefix: format!("hj{}", std::process::id()), nodes };
        let bridge = lan.namespace("bridge");
        run(&format!("ip netns add {bridge}"))?;
        for name in ["data", "control"] {
            run(&format!("ip -n {bridge} link add {name} type bridge forward_delay 0"))?;
            run(&format!("ip -n {bridge} link set {name} up"))?;
        }
        for id in 1..=nodes {
            lan.host(&Self::host_name(id), &format!("{}", 10 + id), &[])?;
        }
        let agents = ["101", "102", "103", "111", "112", "120"];
        lan.host("client", "100", &agents)?;
        run_with(&format!("ip netns exec {bridge} nft -f -"), &rules())?;
        Ok(lan)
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

    /// Applies a rule to the frames from one host to another, in that direction only.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn set(&self, rule: Rule, from: &str, to: &str) -> Result<(), LanError> {
        let element = format!("{{ \"{from}\" . \"{to}\" }}");
        self.nft(&format!("add element bridge chaos {} {element}\n", rule.set()))
    }

    /// Removes a rule from all pairs of hosts.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn clear(&self, rule: Rule) -> Result<(), LanError> {
        self.nft(&format!("flush set bridge chaos {}\n", rule.set()))
    }

    /// Returns the number of frames that a rule has dropped so far.
    ///
    /// # Errors
    /// Fails if `nft` fails.
    pub fn dropped(&self, rule: Rule) -> Result<u64, LanError> {
        let bridge = self.namespace("bridge");
        let line = format!("ip netns exec {bridge} nft list counter bridge chaos {}", rule.set());
        let text = run(&line)?;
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
        let bridge = self.namespace("bridge");
        run_with(&format!("ip netns exec {bridge} nft -f -"), script)?;
        Ok(())
    }

    fn host(&self, name: &str, own: &str, more: &[&str]) -> Result<(), LanError> {
        let (ns, bridge) = (self.namespace(name), self.namespace("bridge"));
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
            run(&format!("ip -n {bridge} link set {port} master {at}"))?;
            run(&format!("ip -n {bridge} link set {port} up"))?;
            let [a, b, c] = network;
            run(&format!("ip -n {ns} address add {a}.{b}.{c}.{own}/24 dev {interface}"))?;
            run(&format!("ip -n {ns} link set {interface} up"))?;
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

fn rules() -> String {
    let mut text = "table bridge chaos {\n".to_owned();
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
