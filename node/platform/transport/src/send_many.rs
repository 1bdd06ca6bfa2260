//! Sends a batch of datagrams, each to its own peer, with one system call (`sendmmsg`).

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd;

use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg};

use crate::Datagram;

/// Sends the datagrams in order without waiting, and passes each result to `sent`. An error affects
/// only one datagram; the rest are still sent.
pub(crate) fn send_many(
    socket: &impl AsFd,
    mut datagrams: &[Datagram],
    mut sent: impl FnMut(&Datagram, io::Result<()>),
) {
    while !datagrams.is_empty() {
        let (now, _) = datagrams.split_at(datagrams.len().min(MAX_BATCH));
        match send_some(socket, now) {
            Ok(count) => {
                let (done, rest) = datagrams.split_at(count.min(datagrams.len()));
                done.iter().for_each(|datagram| sent(datagram, Ok(())));
                datagrams = rest;
            }
            Err(error) => {
                let [first, rest @ ..] = datagrams else { return };
                sent(first, Err(error));
                datagrams = rest;
            }
        }
    }
}

/// Sends a prefix of `datagrams` and returns its length, which is at least 1.
fn send_some(socket: &impl AsFd, datagrams: &[Datagram]) -> io::Result<usize> {
    let peers: Vec<SocketAddrAny> =
        datagrams.iter().map(|datagram| SocketAddr::into(datagram.peer)).collect();
    let slices: Vec<_> = datagrams.iter().map(|datagram| [IoSlice::new(&datagram.bytes)]).collect();
    let mut controls: Vec<_> = datagrams.iter().map(|_| SendAncillaryBuffer::default()).collect();
    let mut headers: Vec<_> = peers
        .iter()
        .zip(&slices)
        .zip(&mut controls)
        .map(|((peer, slice), control)| MMsgHdr::new_with_addr(peer, slice, control))
        .collect();
    match sendmmsg(socket, &mut headers, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        count => Ok(count),
    }
}

/// The maximum number of datagrams per system call.
const MAX_BATCH: usize = 64;
