//! Listens on all interfaces for the ARP packets and neighbor advertisements of other hosts.

use std::io;
use std::net::UdpSocket;
use std::os::fd::OwnedFd;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use nix::ifaddrs::getifaddrs;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::Claim;
use super::frame::{
    ETHERTYPE_ARP, ETHERTYPE_IPV6, ICMP6_NEIGHBOR_ADVERTISEMENT, MacAddress, NEXT_HEADER_ICMP6,
    parse_claim,
};
use crate::sockets::readable;

pub(super) fn listen() -> io::Result<BoxStream<'static, Claim>> {
    // One interface of this host may receive what another has sent.
    let own: Vec<_> =
        getifaddrs()?.filter_map(|interface| interface.address?.as_link_addr()?.addr()).collect();
    let arp = open(ETHERTYPE_ARP)?;
    let ipv6 = open(ETHERTYPE_IPV6)?;
    // The kernel must discard all other IPv6 packets, which include the relayed media.
    ipv6.attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, 20),
        SockFilter::new(JUMP_IF_EQUAL, 0, 3, NEXT_HEADER_ICMP6.into()),
        SockFilter::new(LOAD_BYTE, 0, 0, 54),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, ICMP6_NEIGHBOR_ADVERTISEMENT.into()),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ])?;
    let all = stream::select(claims(arp)?, claims(ipv6)?);
    let foreign = move |(claim, by)| std::future::ready((!own.contains(&by)).then_some(claim));
    Ok(all.filter_map(foreign).boxed())
}

fn open(ethertype: u16) -> io::Result<Socket> {
    let protocol = Protocol::from(i32::from(ethertype.to_be()));
    Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))
}

fn claims(socket: Socket) -> io::Result<BoxStream<'static, (Claim, MacAddress)>> {
    // `UdpSocket` only wraps the file descriptor here; `recv` returns raw Ethernet frames.
    let socket = readable(UdpSocket::from(OwnedFd::from(socket)))?;
    Ok(stream::unfold(socket, |socket| async { Some((next(&socket).await?, socket)) }).boxed())
}

/// Returns `None` if the socket fails, which leaves only the probe at each renewal.
async fn next(socket: &AsyncFd<UdpSocket>) -> Option<(Claim, MacAddress)> {
    let mut frame = [0; 128];
    loop {
        let length =
            socket.async_io(Interest::READABLE, |socket| socket.recv(&mut frame)).await.ok()?;
        if let Some(claim) = frame.get(..length).and_then(parse_claim) {
            return Some(claim);
        }
    }
}

/// Classic BPF instructions (`linux/filter.h`).
const LOAD_BYTE: u16 = 0x30;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
