//! The checks of `holdline doctor` for one host: ports, MTU, virtual IPs and the node
//! file. Whatever raises an alarm, such as the clock or DNS, reaches the doctor through the health
//! verdict instead.
//!
//! They change nothing, and send traffic only to the cluster's own addresses.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, join3, ready};
use futures::stream::{FuturesUnordered, StreamExt as _};
use holdline_api::{FindingView, TrunkView};
use holdline_config::{Config, ConfigError, ConfigSource, VirtualIpConfig};
use holdline_model::{Listener, NodeAddress, NodeRecord, Transport};
use holdline_routing::TrunkRole;
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::table::SharedTable;
use holdline_sip::message::{Builder, HeaderName, Method};
use holdline_trust::ClusterKeyring;
use rustix::net::sockopt::{ip_mtu, ipv6_mtu};
use rustix::thread::{CapabilitySet, capabilities};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::health::monitor::Listeners;
use crate::health::status::{ListenerStatus, TrunkStatus};
use crate::queries::Checkup;
use crate::trunks::Trunks;

/// Checks this node's host.
#[derive(Debug)]
pub(crate) struct HostChecks {
    pub(crate) replica: Replica,
    pub(crate) node_file: Arc<Config>,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) table: SharedTable,
    pub(crate) listeners: Arc<Listeners>,
    pub(crate) trunks: Arc<Trunks>,
    pub(crate) keyring: ClusterKeyring,
    /// Held while the node file is being read.
    pub(crate) reading: Arc<Mutex<()>>,
    /// The last checkup and when it finished.
    pub(crate) last: Mutex<Option<(Instant, Checkup)>>,
}

impl HostChecks {
    /// Runs all checks, unless they finished within the last second. Takes [`PROBE_TIMEOUT`] if a
    /// port is filtered.
    pub(crate) async fn run(&self) -> Checkup {
        let mut last = self.last.lock().await;
        if let Some((_, fresh)) = last.as_ref().filter(|(at, _)| at.elapsed().as_secs() < 1) {
            return fresh.clone();
        }
        let found = self.check().await;
        *last = Some((Instant::now(), found.clone()));
        found
    }

    async fn check(&self) -> Checkup {
        let Config { cluster, sip, .. } = &*self.node_file;
        // A witness need not be connected to the SIP network.
        let takes_calls = !sip.addresses.is_empty();
        let listeners = if takes_calls { self.listeners.status() } else { Vec::new() };
        let (ports, mut findings) =
            join(join_all(listeners.iter().map(port)), self.next_start()).await;
        findings.extend(ports.into_iter().flatten());
        let routing = Arc::clone(&self.config.borrow().routing);
        if takes_calls {
            findings.extend(virtual_ips(
                &sip.virtual_ip,
                &self.movable_addresses(),
                cluster.rpc.ip(),
            ));
            findings.extend(other_network(
                &sip.virtual_ip,
                &sip.addresses,
                &self.foreign_addresses(),
            ));
            let trunks = self.trunks.monitor.status();
            // The way to one customer's PBX says nothing about this host.
            let carriers = trunks.iter().filter(|status| status.role == TrunkRole::Carrier);
            let enabled = carriers.filter(|status| status.disabled_since.is_none());
            findings.extend(
                enabled.filter_map(|status| trunk(status, routing.trunk(&status.name)?.transport)),
            );
        }
        let raft = &self.replica.raft;
        let members = raft.status().members;
        let mut mtu = Vec::new();
        for (id, member) in &members {
            let to = raft.names().resolve_all(std::slice::from_ref(&member.rpc)).await;
            mtu.extend(to.into_iter().find_map(|to| Some((id.0, path_mtu(to).ok()?))));
        }
        let ours = self.listeners.certificates().into_iter().find(|file| file.trunk.is_none());
        let names = ours.map(|file| [file.contents.names, file.contents.sip_domains].concat());
        let certified = takes_calls.then(|| names.unwrap_or_default());
        Checkup { findings, mtu: mtu.into_iter().collect(), certified }
    }

    /// Checks the node file as it is on disk now, which is what the next start will read.
    async fn next_start(&self) -> Vec<FindingView> {
        let Some(source) = self.node_file.source.clone() else { return Vec::new() };
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let finding = |detail: &str, step| FindingView::new("node_file", detail.to_owned(), step);
        let cluster = match timeout_at(deadline, self.read(source)).await {
            Ok(Some(Ok(config))) => config.cluster,
            // The error is left out, because it can quote the file, and a viewer may run the doctor.
            Ok(Some(Err(_))) => {
                return vec![finding(
                    "the node file, or a key or token file that it names, is invalid, so a restart \
                     would fail",
                    "run `holdline config validate` with the node file on that host, as the node's user",
                )];
            }
            Ok(None) | Err(_) => {
                return vec![finding(
                    "reading the node file, or a key or token file that it names, does not finish",
                    "check that they are regular files, on a file system that responds",
                )];
            }
        };
        let mut found = Vec::new();
        let ring = self.keyring.ring();
        if !ring.active().has_same_root(&cluster.key) {
            found.push(finding(
                "the configured cluster key is not this cluster's, so a restart would fail",
                "replace the file in cluster.key_file with that of another member, or with your copy",
            ));
        } else if *ring.active() != cluster.key && !ring.is_rotating() {
            found.push(finding(
                "the configured cluster key is not the current one, so the node cannot rejoin if \
                 it loses its data",
                "copy cluster.key from the data directory to the path in cluster.key_file, and restart the node",
            ));
        } else if *ring.active() != self.node_file.cluster.key && !ring.is_rotating() {
            found.push(finding(
                "the old cluster key still opens this node's store",
                "restart the node, which re-encrypts it",
            ));
        }
        if timeout_at(deadline, self.can_join_through(&cluster.join)).await != Ok(true) {
            found.push(finding(
                "cluster.join names no other member, so the node cannot rejoin if it loses its data",
                "set cluster.join to the RPC addresses in `holdline member list`; this needs no restart",
            ));
        }
        found
    }

    /// Loads the node file. Returns `None` while an earlier read hangs.
    async fn read(&self, source: ConfigSource) -> Option<Result<Config, ConfigError>> {
        let reading = Arc::clone(&self.reading).try_lock_owned().ok()?;
        let (send, loaded) = oneshot::channel();
        let work = move || {
            let config = source.load();
            drop(reading);
            let _ = send.send(config);
        };
        // A blocking task that hangs would keep the process from exiting.
        std::thread::Builder::new().name("node-file".to_owned()).spawn(work).ok()?;
        loaded.await.ok()
    }

    /// Returns false if `seeds` has addresses, and none leads to another member.
    async fn can_join_through(&self, seeds: &[NodeAddress]) -> bool {
        let raft = &self.replica.raft;
        let mut members = raft.status().members;
        let own = members.remove(&self.replica.node).map(|member| member.rpc);
        let others: Vec<_> = members.into_values().map(|member| member.rpc).collect();
        if seeds.is_empty() || others.is_empty() || seeds.iter().any(|seed| others.contains(seed)) {
            return true;
        }
        let names = raft.names();
        let (mut seeds, others, own) = join3(
            names.resolve_all(seeds),
            names.resolve_all(&others),
            names.resolve_all(own.as_slice()),
        )
        .await;
        if seeds.iter().any(|seed| others.contains(seed)) {
            return true;
        }
        // An address on another host may be a load balancer.
        seeds.retain(|seed| others.iter().chain(&own).all(|member| member.ip() != seed.ip()));
        let attempts: FuturesUnordered<_> = seeds.into_iter().map(TcpStream::connect).collect();
        attempts.any(|attempt| ready(attempt.is_ok())).await
    }

    /// Returns the addresses that can move between this node and another.
    fn movable_addresses(&self) -> BTreeSet<IpAddr> {
        let table = self.table.load();
        let addresses = self.nodes_in_scope().into_iter().flat_map(|home| home.sip);
        addresses.filter(|addr| !table.is_fixed(*addr)).map(|addr| addr.ip()).collect()
    }

    /// Returns the addresses that this node would take over from other PoPs.
    fn foreign_addresses(&self) -> Vec<SocketAddr> {
        let mut nodes = self.nodes_in_scope();
        nodes.retain(|home| home.removed.is_none() && home.pop != self.node_file.node.pop);
        nodes.into_iter().flat_map(|home| home.sip).collect()
    }

    /// Returns the nodes whose addresses this node may hold.
    fn nodes_in_scope(&self) -> Vec<NodeRecord> {
        let me = self.replica.node;
        let pop = &self.node_file.node.pop;
        let mut nodes = self.replica.state.nodes();
        nodes.retain(|home| home.address_scope.includes(home.node, &home.pop, me, pop));
        nodes
    }
}

/// Checks that netlink mode, which announces an address only on the local link, is not expected to
/// bring one here from another PoP's subnet.
fn other_network(
    how: &VirtualIpConfig,
    own: &[SocketAddr],
    foreign: &[SocketAddr],
) -> Option<FindingView> {
    let VirtualIpConfig::Netlink { prefix, .. } = how else { return None };
    // Without a prefix length, assume the usual size of a subnet.
    let subnet = |address: &SocketAddr| {
        let (bits, width, usual) = match address.ip() {
            IpAddr::V4(ip) => (u128::from(ip.to_bits()), 32, 24),
            IpAddr::V6(ip) => (ip.to_bits(), 128, 64),
        };
        let length = prefix.map(u32::from).filter(|length| *length < width).unwrap_or(usual);
        (width, bits.checked_shr(width - length))
    };
    let far =
        foreign.iter().find(|address| own.iter().all(|own| subnet(own) != subnet(address)))?.ip();
    Some(FindingView::new(
        "layout",
        format!(
            "{far} has address_scope = \"cluster\", but netlink cannot move it to another PoP's \
             subnet: its calls would be lost with its PoP"
        ),
        "set sip.address_scope = \"pop\", so that calls are moved by re-INVITE, or reroute the \
         address with [sip.virtual_ip.command]",
    ))
}

/// Checks that a listener responds to this host. Over UDP, any SIP response counts.
async fn port(status: &ListenerStatus) -> Option<FindingView> {
    let Listener { transport, addr, .. } = status.listener;
    let holder = status.owner?;
    let probe = async {
        match transport {
            Transport::Udp => ping(addr).await,
            _ => TcpStream::connect(addr).await.map(drop),
        }
    };
    let error = timeout(PROBE_TIMEOUT, probe)
        .await
        .map_or(Some(io::ErrorKind::TimedOut), |result| result.err().map(|error| error.kind()))?;
    Some(FindingView::new(
        "ports",
        format!(
            "SIP address {addr} ({}), held by node {holder}, does not respond: {error}",
            transport.param()
        ),
        "check the route to that address, and allow the nodes' hosts in the firewall",
    ))
}

/// Sends OPTIONS every 500 ms until any response arrives.
async fn ping(to: SocketAddr) -> io::Result<()> {
    let socket = socket_to(to)?;
    socket.set_nonblocking(true)?;
    let ours = socket.local_addr()?;
    let socket = tokio::net::UdpSocket::from_std(socket)?;
    let options = Builder::request(&Method::Options, &format!("sip:{to}"))
        .header(HeaderName::Via, format!("SIP/2.0/UDP {ours};rport;branch=z9hG4bK{}", ours.port()))
        .header(HeaderName::MaxForwards, "70")
        .header(HeaderName::From, format!("<sip:doctor@{to}>;tag=doctor"))
        .header(HeaderName::To, format!("<sip:{to}>"))
        .header(HeaderName::CallId, format!("doctor-{ours}"))
        .header(HeaderName::CSeq, "1 OPTIONS")
        .finish();
    loop {
        socket.send(&options).await?;
        if let Ok(received) = timeout(Duration::from_millis(500), socket.recv(&mut [0])).await {
            return received.map(drop);
        }
    }
}

/// Checks that this host could take over `addresses`. `own` is the address at which other nodes
/// reach it.
fn virtual_ips(
    how: &VirtualIpConfig,
    addresses: &BTreeSet<IpAddr>,
    own: IpAddr,
) -> Vec<FindingView> {
    let mut found = Vec::new();
    let mut report =
        |detail, next_step| found.push(FindingView::new("virtual_ip", detail, next_step));
    if addresses.len() > 1 && addresses.contains(&own) && !own.is_loopback() {
        report(
            format!(
                "{own} is both a SIP address and the host's own address (cluster.rpc), so it cannot fail over"
            ),
            "use a separate virtual IP in sip.addresses, or set sip.address_scope = \"node\"",
        );
    }
    match how {
        VirtualIpConfig::Bind => {
            for ip in addresses.iter().filter(|ip| UdpSocket::bind((**ip, 0)).is_err()) {
                report(
                    format!(
                        "this node cannot bind {ip}, so it cannot take over that address's calls"
                    ),
                    "configure [sip.virtual_ip.netlink] or [sip.virtual_ip.command], or narrow sip.address_scope",
                );
            }
        }
        VirtualIpConfig::Netlink { interface, .. } => {
            if nix::net::if_::if_nametoindex(interface.as_str()).is_err() {
                report(
                    format!("interface {interface}, configured for virtual IPs, does not exist"),
                    "set sip.virtual_ip.netlink.interface to an interface listed by `ip link`",
                );
            }
            let needed = CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW;
            if capabilities(None).is_ok_and(|has| !has.effective.contains(needed)) {
                report(
                    "the process lacks the capabilities to add and announce virtual IPs".to_owned(),
                    "set AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW in the systemd unit",
                );
            }
        }
        VirtualIpConfig::Command { program, .. } => {
            if let Err(error) = rustix::fs::access(Path::new(program), rustix::fs::Access::EXEC_OK)
            {
                report(
                    format!("cannot execute the virtual IP command {program}: {error}"),
                    "install it, and make it executable for the node's user",
                );
            }
        }
    }
    found
}

/// Checks that an INVITE reaches a trunk without fragmentation.
fn trunk(status: &TrunkStatus, transport: Transport) -> Option<FindingView> {
    let TrunkView { name, address, resolves_to, .. } = status.into();
    let addresses =
        resolves_to.into_iter().flat_map(|target| target.addresses).chain(address.parse().ok());
    let mtu = addresses.map(|to| path_mtu(to).ok()).max()?;
    route_finding(&name, mtu).filter(|_| mtu.is_none() || transport == Transport::Udp)
}

/// Checks the MTU of the best route to a trunk. `mtu` is `None` if there is no route.
fn route_finding(trunk: &str, mtu: Option<u32>) -> Option<FindingView> {
    match mtu {
        None => Some(FindingView::new(
            "ports",
            format!("the host has no route to trunk {trunk}"),
            "add a route (ip route): any node may have to take over this trunk's calls",
        )),
        Some(mtu @ ..SIP_MTU) => Some(FindingView::new(
            "mtu",
            format!(
                "the MTU to trunk {trunk} is {mtu} bytes, so an INVITE over UDP will be \
                 fragmented and may be dropped"
            ),
            &format!("increase it to at least {SIP_MTU}, or use TCP for this trunk"),
        )),
        Some(_) => None,
    }
}

/// Returns the path MTU that the kernel knows. Sends nothing.
fn path_mtu(to: SocketAddr) -> io::Result<u32> {
    let socket = socket_to(to)?;
    Ok(if to.is_ipv4() { ip_mtu(&socket)? } else { ipv6_mtu(&socket)? })
}

/// Returns a UDP socket that is connected to `to`.
fn socket_to(to: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    Ok(socket)
}

/// Shorter than the time that another node waits for the whole checkup.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The 1300 bytes that SIP may send over UDP (RFC 3261 section 18.1.1), plus the UDP and IPv6
/// headers.
const SIP_MTU: u32 = 1_348;

#[cfg(test)]
mod tests {
    use holdline_model::NodeId;

    use super::*;

    #[test]
    fn reports_a_small_mtu_or_a_missing_route_to_a_trunk() {
        assert_eq!(route_finding("a", path_mtu(([127, 0, 0, 1], 5060).into()).ok()), None);
        assert_eq!(route_finding("a", Some(1_280)).unwrap().check, "mtu");
        assert_eq!(route_finding("a", None).unwrap().check, "ports");
    }

    #[test]
    fn checks_each_virtual_ip_mode() {
        let here = IpAddr::from([127, 0, 0, 1]);
        let far = IpAddr::from([203, 0, 113, 9]);
        let first = |how, own| virtual_ips(&how, &[here, far].into(), own).remove(0).detail;
        assert_eq!(virtual_ips(&VirtualIpConfig::Bind, &[here].into(), here), []);
        assert!(
            first(VirtualIpConfig::Bind, here).starts_with("this node cannot bind 203.0.113.9")
        );
        assert!(first(VirtualIpConfig::Bind, far).contains("cannot fail over"));
        let netlink = VirtualIpConfig::Netlink { interface: "none7".into(), prefix: None };
        assert!(first(netlink, here).contains("interface none7"));
        let program = "/none".into();
        let args = Vec::new();
        let timeout = Duration::ZERO;
        assert!(
            first(VirtualIpConfig::Command { program, args, timeout, overlap: timeout }, here)
                .contains("cannot execute")
        );
    }

    #[test]
    fn netlink_cannot_take_an_address_from_another_subnet() {
        let check = |prefix, foreign: [u8; 4]| {
            let how = VirtualIpConfig::Netlink { interface: "eth0".into(), prefix };
            other_network(&how, &[([10, 1, 0, 1], 5060).into()], &[(foreign, 5060).into()])
        };
        assert_eq!(check(None, [10, 1, 0, 2]), None, "a stretched layer 2 network");
        assert_eq!(check(Some(16), [10, 1, 7, 1]), None);
        assert!(check(None, [10, 1, 7, 1]).unwrap().detail.starts_with("10.1.7.1 has"));
    }

    #[tokio::test(start_paused = true)]
    async fn reports_a_port_that_drops_datagrams() {
        let filtered = UdpSocket::bind("127.0.0.1:0").unwrap();
        let addr = filtered.local_addr().unwrap();
        let preferred_owner = NodeId(2);
        let listener = Listener::new(Transport::Udp, addr);
        let status = ListenerStatus {
            listener,
            preferred_owner,
            owner: Some(preferred_owner),
            is_open_here: false,
            connections: None,
        };
        assert!(
            port(&status).await.unwrap().detail.ends_with("node 2, does not respond: timed out")
        );
    }
}
