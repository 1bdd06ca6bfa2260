//! Sends gratuitous ARP and neighbor advertisements through a packet socket. The kernel does not
//! send them for an address added through netlink unless `arp_notify` is set.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, sendto, socket};

use super::frame::{MacAddress, announcements, probe};

/// Looks up an interface by name in the calling thread's network namespace. The flag is true if the
/// interface is up and has a carrier.
pub(crate) fn interface(name: &str) -> io::Result<Option<(LinkAddr, bool)>> {
    let mut interfaces = getifaddrs()?.filter(|entry| entry.interface_name == name);
    Ok(interfaces.find_map(|entry| {
        let works = entry.flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING);
        Some((*entry.address?.as_link_addr()?, works))
    }))
}

/// Announces on the interface `link` that `addr` is on this host. Does nothing on interfaces other
/// than Ethernet, such as loopback.
pub(crate) fn announce(link: &LinkAddr, addr: IpAddr) -> io::Result<()> {
    send(link, |mac| announcements(mac, addr))
}

/// Asks on the interface `link` whether another host has `addr`.
pub(crate) fn solicit(link: &LinkAddr, addr: IpAddr) -> io::Result<()> {
    send(link, |mac| vec![probe(mac, addr)])
}

fn send(link: &LinkAddr, frames: impl FnOnce(MacAddress) -> Vec<Vec<u8>>) -> io::Result<()> {
    let Some(mac) = link.addr().filter(|_| link.hatype() == ARPHRD_ETHER) else { return Ok(()) };
    // Protocol 0 makes the socket send-only.
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Packet, SockType::Raw, flags, None)?;
    for frame in frames(mac) {
        sendto(socket.as_raw_fd(), &frame, link, MsgFlags::empty())?;
    }
    Ok(())
}

const ARPHRD_ETHER: u16 = 1;
