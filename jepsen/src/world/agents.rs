//! The user agents of a run.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicU64;

use holdline_cluster_tests::cluster::{Cluster, SIP_PORT, Site};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::ua::{Agent, AgentError, Over};

use super::command::{operate, write_file};
use super::lan::Lan;

/// The numbers of a phone start with this prefix and the ID of its node.
pub const PHONE_PREFIX: &str = "1092";
/// The phones' domain.
pub const DOMAIN: &str = "users.test";
/// The phones' password. It is not a secret.
pub const PASSWORD: &str = "correct horse battery";
/// The phones' address behind the NAT.
const PRIVATE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 7, 2));
/// The phones register only once, for the longest time that the nodes grant.
const EXPIRES_S: u32 = 86_400;

/// The user agents of both parties.
#[derive(Debug)]
pub struct Agents {
    pub caller: Agent,
    pub callee: Agent,
    /// A second caller, on TCP.
    pub tcp_caller: Option<Agent>,
    /// Callees that have registered, one at the address of each node.
    pub phones: Vec<Agent>,
    /// Unless it is 0, this rate replaces that of the background calls.
    pub surge_cps: AtomicU64,
}

impl Agents {
    #[must_use]
    pub const fn new(caller: Agent, callee: Agent) -> Self {
        Self { caller, callee, tcp_caller: None, phones: Vec::new(), surge_cps: AtomicU64::new(0) }
    }

    pub fn callers(&self) -> impl Iterator<Item = &Agent> {
        std::iter::once(&self.caller).chain(&self.tcp_caller)
    }

    pub fn callees(&self) -> impl Iterator<Item = &Agent> {
        std::iter::once(&self.callee).chain(&self.phones)
    }
}

fn tcp_address(site: &Site) -> SocketAddr {
    site.address(105, SIP_PORT)
}

/// Returns the trunk of the caller on TCP, and the domain and routes of the phones.
pub(super) fn config(site: &Site, nodes: u64, relays_tcp: bool) -> String {
    let address = tcp_address(site);
    let ip = address.ip();
    // The nodes relay the audio of a phone behind NAT by themselves. On loopback there is no NAT.
    let media = if ip.is_loopback() { "relay" } else { "auto" };
    let tcp_media = if relays_tcp { "media = \"relay\"\n" } else { "" };
    let route =
        |id| format!("[[route]]\nprefix = \"{PHONE_PREFIX}{id}\"\nuser = \"phone{id}@{DOMAIN}\"\n");
    let routes: String = (1..=nodes).map(route).collect();
    format!(
        r#"
[[tenant]]
name = "phones"

[[tenant]]
name = "tcp-caller"

[[trunk]]
name = "tcp-caller"
tenant = "tcp-caller"
address = "{address}"
sources = ["{ip}"]
inbound.caller_ids = ["*"]
transport = "tcp"
{tcp_media}
[[domain]]
name = "{DOMAIN}"
media = "{media}"

{routes}"#
    )
}

pub(super) fn start_tcp_caller(site: &Site, seed: u64) -> Result<Agent, AgentError> {
    Agent::start_over(Over::Tcp, tcp_address(site), !seed)
}

/// Creates a user in [`DOMAIN`] with [`PASSWORD`].
pub(crate) fn add_user(cluster: &Cluster, user: &str, tenant: &str) -> anyhow::Result<()> {
    let file = write_file(cluster, "users.csv", &format!("{user}@{DOMAIN},{PASSWORD},{tenant}\n"))?;
    operate(cluster, &["user", "import", &file])
}

/// Registers a phone at each node's address, from behind a NAT if there are hosts. Each registers
/// for a range of numbers (RFC 6140), so that the called number identifies a call in its ledger.
pub(super) async fn register_phones(
    cluster: &Cluster,
    lan: Option<&Lan>,
    seed: u64,
) -> anyhow::Result<Vec<Agent>> {
    for id in cluster.running() {
        add_user(cluster, &format!("phone{id}"), "phones")?;
    }
    cluster.settle().await?;

    let mut host = cluster.site().phones();
    if let Some(lan) = lan {
        lan.add_nat(PRIVATE, host.ip())?;
        host.set_ip(PRIVATE);
    }
    let mut phones = Vec::new();
    for id in cluster.running() {
        let mut phone = Phone::new(host, &format!("phone{id}"), DOMAIN, PASSWORD, host).await?;
        let address = phone.address()?;
        phone.set_contact(&format!("sip:{address};bnc"), "Require: gin\r\n");
        let status = phone.register(cluster.sip(id), EXPIRES_S).await?.status;
        anyhow::ensure!(status == 200, "node {id} responded to the REGISTER with {status}");
        // The agent takes over the port, and with it the mapping in the NAT.
        drop(phone);
        phones.push(Agent::start(address, (!seed).wrapping_sub(id))?);
    }
    Ok(phones)
}
