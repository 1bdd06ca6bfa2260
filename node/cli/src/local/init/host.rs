//! Detects and checks what a node needs from its host. Nothing here changes the host or sends a
//! packet.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::process::Command;

use ipnet::IpNet;
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use nix::sys::socket::SockaddrStorage;

use super::error::InitError;
use super::layout::Layout;
use crate::output::Console;

pub(super) const RPC_PORT: u16 = 7060;
pub(super) const SIP_PORT: u16 = 5060;

/// The user that runs the node, and its primary group.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServiceUser {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl ServiceUser {
    /// Looks up a local user. Returns `None` unless the caller is root, who alone can give files
    /// away.
    pub(super) fn find(name: &str) -> Result<Option<Self>, InitError> {
        if !rustix::process::geteuid().is_root() {
            return Ok(None);
        }
        let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
        let found = users.lines().find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
            [user, _, uid, gid, ..] if user == name => {
                Some(Self { uid: uid.parse().ok()?, gid: gid.parse().ok()? })
            }
            _ => None,
        });
        found.map(Some).ok_or_else(|| InitError::NoUser(name.to_owned()))
    }
}

/// An address of this host, with its subnet.
#[derive(Clone, Debug)]
pub(super) struct HostAddress {
    interface: String,
    net: IpNet,
}

/// Parses an IP address with an optional port.
pub(super) fn rpc_address(text: &str) -> Result<SocketAddr, String> {
    let bare = || text.parse().map(|ip| SocketAddr::new(ip, RPC_PORT));
    let expected = |_| format!("\"{text}\" is not an IP address, such as 192.0.2.11");
    text.parse().or_else(|_| bare()).map_err(expected)
}

/// Returns the addresses of the interfaces that are up, without loopback and link-local ones.
pub(super) fn interfaces() -> Result<Vec<HostAddress>, InitError> {
    let ip = |address: SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    };
    let is_routable = |net: &IpNet| match net.addr() {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local(),
    };
    let all = nix::ifaddrs::getifaddrs().map_err(|error| InitError::Interfaces(error.into()))?;
    let usable =
        all.filter(|entry| entry.flags.contains(InterfaceFlags::IFF_UP)).filter_map(|entry| {
            let net = IpNet::with_netmask(ip(entry.address?)?, ip(entry.netmask?)?).ok();
            Some(HostAddress { interface: entry.interface_name, net: net.filter(is_routable)? })
        });
    Ok(usable.collect())
}

/// Returns the source address of the default route.
pub(super) fn default_source() -> Option<IpAddr> {
    // Connecting a UDP socket only selects a route.
    [("0.0.0.0:0", "203.0.113.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter().find_map(
        |(any, far)| {
            let socket = UdpSocket::bind(any).ok()?;
            socket.connect(far).and_then(|()| socket.local_addr()).ok().map(|local| local.ip())
        },
    )
}

/// Chooses the first node's address, and asks if there is a choice.
pub(super) fn choose_address(
    addresses: &[HostAddress],
    default: Option<IpAddr>,
    output: &mut Console,
) -> Result<SocketAddr, InitError> {
    // An IPv6 address next to an IPv4 address is no reason to ask.
    let has_v4 = addresses.iter().any(|address| address.net.addr().is_ipv4());
    let choices: Vec<_> =
        addresses.iter().filter(|address| address.net.addr().is_ipv4() == has_v4).collect();
    let ip = match choices[..] {
        [] => Ipv4Addr::LOCALHOST.into(),
        [only] => only.net.addr(),
        _ => {
            let list = choices
                .iter()
                .map(|address| format!("{} on {}", address.net.addr(), address.interface));
            let list = list.collect::<Vec<_>>().join(", ");
            let hint = default.map(|ip| format!(" [{ip}]")).unwrap_or_default();
            let question = format!("This host has {list}.\nAddress for the other nodes{hint}:");
            match output.prompt(&question).map_err(|error| InitError::Invalid(error.to_string()))? {
                Some(reply) => return rpc_address(&reply).map_err(InitError::Invalid),
                None => default.ok_or(InitError::SeveralAddresses(list))?,
            }
        }
    };
    Ok(SocketAddr::new(ip, RPC_PORT))
}

/// Returns the interface to which the node adds a virtual IP.
pub(super) fn interface_for(
    addresses: &[HostAddress],
    virtual_ip: IpAddr,
    named: Option<&str>,
) -> Result<String, InitError> {
    if addresses.iter().any(|address| address.net.addr() == virtual_ip) {
        return Err(InitError::OwnVirtualIp(virtual_ip));
    }
    if let Some(name) = named {
        if_nametoindex(name).map_err(|_| InitError::NoInterface(name.to_owned()))?;
        return Ok(name.to_owned());
    }
    let near = addresses.iter().filter(|address| address.net.contains(&virtual_ip));
    let best = near
        .max_by_key(|address| address.net.prefix_len())
        .ok_or(InitError::NoSubnet(virtual_ip))?;
    // An IPv4 address may carry a label, such as eth0:1, in place of its interface's name.
    Ok(best.interface.split(':').next().unwrap_or_default().to_owned())
}

/// Checks that the node will be able to open its ports.
pub(super) fn check_ports(layout: &Layout) -> Result<(), InitError> {
    let mut ports = vec![
        (layout.rpc, "tcp", "--address"),
        (layout.rpc, "udp", "--address"),
        (layout.admin, "tcp", "--admin-address"),
    ];
    ports.extend(layout.sip.iter().map(|sip| match sip.interface {
        Some(_) => (sip.address, "udp", "--virtual-ip"),
        None => (sip.address, "udp", "--sip-address"),
    }));
    // The sockets stay open until the end, so that a port that is given twice is found too.
    let mut tcp = Vec::new();
    let mut udp = Vec::new();
    for (address, protocol, option) in ports {
        let bound = match protocol {
            "tcp" => TcpListener::bind(address).map(|listener| tcp.push(listener)),
            _ => UdpSocket::bind(address).map(|socket| udp.push(socket)),
        };
        match bound {
            // A virtual IP is not on this host yet.
            Err(cause)
                if option == "--virtual-ip" && cause.kind() == io::ErrorKind::AddrNotAvailable => {}
            Err(cause) => return Err(InitError::Port { address, protocol, option, cause }),
            Ok(()) => {}
        }
    }
    Ok(())
}

/// Returns what does not keep the node from starting, but will cause trouble later.
pub(super) fn warnings(layout: &Layout) -> impl Iterator<Item = &'static str> {
    let query = ["show", "--value", "--property=NTPSynchronized"];
    let clock = Command::new("timedatectl").args(query).output();
    let unsynchronized = clock.is_ok_and(|output| output.stdout.trim_ascii() == b"no").then_some(
        "this host's clock is not synchronized, and CDRs get their times from it: enable NTP",
    );
    let isolated = (layout.rpc.ip().is_loopback())
        .then_some("the node's address is a loopback address, so no other host can reach it");
    unsynchronized.into_iter().chain(isolated)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn host(addresses: &[(&str, &str)]) -> Vec<HostAddress> {
        let address = |(name, net): &(&str, &str)| HostAddress {
            interface: (*name).to_owned(),
            net: net.parse().unwrap(),
        };
        addresses.iter().map(address).collect()
    }

    #[test]
    fn asks_for_the_address_only_if_there_is_a_choice() {
        let choose =
            |addresses: &[(&str, &str)], default: Option<&str>, reply: Option<&'static str>| {
                let mut console = Console::plain(Box::new(io::sink()), Box::new(io::sink()));
                if let Some(reply) = reply {
                    console = console.with_input(Box::new(reply.as_bytes()));
                }
                let default = default.map(|ip| ip.parse().unwrap());
                let chosen = choose_address(&host(addresses), default, &mut console);
                chosen.map_or_else(|error| error.to_string(), |address| address.to_string())
            };
        let a = ("eth0", "192.0.2.11/24");
        let b = ("wg0", "10.0.0.1/24");
        assert_eq!(choose(&[], None, None), "127.0.0.1:7060");
        assert_eq!(choose(&[a, ("eth0", "2001:db8::b/64")], None, Some("x\n")), "192.0.2.11:7060");
        assert_eq!(choose(&[b, a], Some("192.0.2.11"), None), "192.0.2.11:7060");
        assert_eq!(choose(&[b, a], Some("192.0.2.11"), Some("\n")), "192.0.2.11:7060");
        assert_eq!(choose(&[b, a], Some("192.0.2.11"), Some("10.0.0.1\n")), "10.0.0.1:7060");
        assert!(choose(&[b, a], None, None).ends_with("choose one with --address"));
    }

    #[test]
    fn a_virtual_ip_gets_the_interface_of_its_subnet() {
        let addresses = host(&[("eth0", "10.0.0.1/8"), ("eth1:a", "10.1.0.1/24")]);
        let find = |ip: &str, named| interface_for(&addresses, ip.parse().unwrap(), named);
        assert_eq!(find("10.1.0.21", None).unwrap(), "eth1");
        assert_eq!(find("192.0.2.21", Some("lo")).unwrap(), "lo");
        assert_matches!(find("192.0.2.21", None), Err(InitError::NoSubnet(_)));
        assert_matches!(find("10.1.0.21", Some("none7")), Err(InitError::NoInterface(_)));
        assert_matches!(find("10.1.0.1", None), Err(InitError::OwnVirtualIp(_)));
    }
}
