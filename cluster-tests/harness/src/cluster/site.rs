//! Allocates a /24 of the loopback network to each test, so that concurrent tests do not collide.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::process;
use std::sync::atomic::{AtomicU32, Ordering};

use super::config::{ADMIN_PORT, GOSSIP_PORT, RPC_PORT, SIP_PORT};

/// Number of networks to try before failing.
const ATTEMPTS: u32 = 64;
/// Binding this host and port claims a network.
const CLAIM: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(0, 0, 0, 254)), 4444);
/// Number of networks that this process has tried.
static CLAIMED: AtomicU32 = AtomicU32::new(0);
/// The first second octet used by tests. Lower ones are left for interactive use, such as `make
/// demo`.
const FIRST_NETWORK: u32 = 16;
/// Networks 127.16.0.0/16 to 127.250.0.0/16.
const NETWORKS: u32 = 235;

/// A /24 in 127.0.0.0/8, reserved until this value is dropped.
#[derive(Debug)]
pub struct Site {
    network: [u8; 3],
    /// The network of the admin APIs, if separate.
    control: Option<[u8; 3]>,
    /// Whether traffic between nodes also uses the control network.
    apart: bool,
    /// Whether each node has a /24 of its own.
    subnets: bool,
    _claim: Option<UdpSocket>,
}

#[derive(Debug, thiserror::Error)]
#[error("address {address} is in use ({cause}); find the process with `ss -lnptu` and stop it")]
pub struct SiteTaken {
    address: SocketAddr,
    cause: std::io::Error,
}

impl Site {
    /// Claims an unused network. The search order depends on the PID, to spread concurrent tests.
    pub fn claim(nodes: u8) -> Result<Self, SiteTaken> {
        let mut tries = 0;
        loop {
            // Never reuse a network: sockets of this process's previous cluster may still be open.
            let place = CLAIMED.fetch_add(1, Ordering::Relaxed);
            let number = process::id().wrapping_add(place << 16).wrapping_mul(0x9e37_79b1);
            let [_, _, high, low] = (number >> 8).to_be_bytes();
            let second = FIRST_NETWORK + u32::from(high) % NETWORKS;
            match Self::exactly([127, u8::try_from(second).unwrap_or(u8::MAX), low], nodes) {
                Ok(site) => return Ok(site),
                Err(taken) if tries == ATTEMPTS => return Err(taken),
                Err(_) => tries += 1,
            }
        }
    }

    /// Claims the given network. Fails if it is already claimed or a port that a node needs is in
    /// use.
    pub fn exactly(network: [u8; 3], nodes: u8) -> Result<Self, SiteTaken> {
        let at = |host: u8, port: u16| {
            let [a, b, c] = network;
            SocketAddr::from(([a, b, c, host], port))
        };
        let claim = at(254, CLAIM.port());
        let taken = |address| move |cause| SiteTaken { address, cause };
        let claim = UdpSocket::bind(claim).map_err(taken(claim))?;
        for id in 1..=nodes {
            for port in [SIP_PORT, GOSSIP_PORT] {
                let address = at(10 + id, port);
                UdpSocket::bind(address).map_err(taken(address))?;
            }
            for port in [RPC_PORT, ADMIN_PORT] {
                let address = at(10 + id, port);
                TcpListener::bind(address).map_err(taken(address))?;
            }
        }
        Ok(Self { network, control: None, apart: false, subnets: false, _claim: Some(claim) })
    }

    /// Describes networks that the caller has set up, with the admin APIs in `control`. The SIP
    /// addresses are virtual IPs, distinct from the nodes' own addresses.
    #[must_use]
    pub const fn made(network: [u8; 3], control: [u8; 3]) -> Self {
        Self { network, control: Some(control), apart: false, subnets: false, _claim: None }
    }

    /// Moves the traffic between nodes to the control network.
    #[must_use]
    pub fn with_nodes_apart(self) -> Self {
        Self { apart: true, ..self }
    }

    /// Puts the addresses of each node in the /24 whose third octet is its ID.
    #[must_use]
    pub fn with_subnets(self) -> Self {
        Self { subnets: true, ..self }
    }

    #[must_use]
    pub fn address(&self, host: u8, port: u16) -> SocketAddr {
        let [a, b, c] = self.network;
        SocketAddr::from(([a, b, c, host], port))
    }

    /// Returns an address of node `id`. The host number is 10 + `id`, or 20 + `id` for a virtual
    /// IP.
    #[must_use]
    pub fn node(&self, id: u64, port: u16) -> SocketAddr {
        let host = u8::try_from(id).unwrap_or(u8::MAX);
        match (self.control, port) {
            _ if self.subnets && port != ADMIN_PORT => {
                let [a, b, _] = self.network;
                let offset = if port == SIP_PORT { 20 } else { 10 };
                SocketAddr::from(([a, b, host, host.saturating_add(offset)], port))
            }
            (Some(_), SIP_PORT) => self.address(host.saturating_add(20), port),
            (Some([a, b, c]), _) if self.apart || port == ADMIN_PORT => {
                SocketAddr::from(([a, b, c, host.saturating_add(10)], port))
            }
            _ => self.address(host.saturating_add(10), port),
        }
    }

    /// Returns the address of the relay in front of node `id`, with host number 50 + `id`.
    #[must_use]
    pub fn front(&self, id: u64) -> SocketAddr {
        self.address(u8::try_from(id).unwrap_or(u8::MAX).saturating_add(50), RPC_PORT)
    }

    /// Returns the addresses that nodes and user agents may use.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        let hosts = (1..=20).chain(101..=105).map(|host| self.address(host, 0));
        let nodes = (1..=9).filter(|_| self.subnets).map(|id| self.node(id, SIP_PORT));
        hosts.chain(nodes).map(|address| address.ip()).collect()
    }

    #[must_use]
    pub fn caller(&self) -> SocketAddr {
        self.address(101, SIP_PORT)
    }

    /// Returns the address of trunk `callee`, which receives numbers that start with 1.
    #[must_use]
    pub fn callee(&self) -> SocketAddr {
        self.address(102, SIP_PORT)
    }

    /// Returns the address of trunk `backup`, which is tried after `callee` for numbers that start
    /// with 2.
    #[must_use]
    pub fn backup(&self) -> SocketAddr {
        self.address(103, SIP_PORT)
    }

    /// Returns the address for registered phones. It belongs to no trunk, because calls to users
    /// are never sent to one.
    #[must_use]
    pub fn phones(&self) -> SocketAddr {
        self.address(104, SIP_PORT)
    }

    #[must_use]
    pub fn sipp_caller(&self) -> SocketAddr {
        self.address(111, SIP_PORT)
    }

    /// Returns the address of trunk `sipp-callee`, which receives numbers that start with 9.
    #[must_use]
    pub fn sipp_callee(&self) -> SocketAddr {
        self.address(112, SIP_PORT)
    }

    /// Returns an address that belongs to no trunk.
    #[must_use]
    pub fn unknown_source(&self) -> SocketAddr {
        self.address(120, SIP_PORT)
    }
}
