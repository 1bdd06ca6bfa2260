//! Detects whether another host on the link has one of our virtual IPs, for example because a
//! killed process left it there or it was configured by hand. IPv4 only: IPv6 hosts defend their
//! addresses in the kernel.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{LinkAddr, MsgFlags, sendto};
use socket2::{Domain, Protocol, Socket, Type};

use super::frame::{arp_probe, parse_arp_reply};
use crate::sockets::readable;

/// Sends an ARP probe for `addr` and returns whether another host replies within [`WAIT`].
pub(super) async fn probe(link: &LinkAddr, addr: Ipv4Addr) -> io::Result<bool> {
    let Some(mac) = link.addr() else { return Ok(false) };
    let socket =
        Socket::new(Domain::PACKET, Type::RAW, Some(Protocol::from(i32::from(ARP.to_be()))))?;
    socket.set_nonblocking(true)?;
    // `UdpSocket` only wraps the file descriptor here; `recv` returns raw Ethernet frames.
    let socket = readable(UdpSocket::from(OwnedFd::from(socket)))?;
    sendto(socket.as_raw_fd(), &arp_probe(mac, addr), link, MsgFlags::empty())?;
    let other = async {
        let mut frame = [0; 128];
        loop {
            let mut ready = socket.readable().await?;
            let Ok(received) = ready.try_io(|socket| socket.get_ref().recv(&mut frame)) else {
                continue;
            };
            let reply = frame.get(..received?).and_then(parse_arp_reply);
            if reply.is_some_and(|(of, by)| of == addr && by != mac) {
                return Ok(true);
            }
        }
    };
    tokio::time::timeout(WAIT, other).await.unwrap_or(Ok(false))
}

/// The EtherType of ARP.
const ARP: u16 = 0x0806;

/// How long to wait for an ARP reply.
const WAIT: Duration = Duration::from_millis(100);
