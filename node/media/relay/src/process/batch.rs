//! Receives and sends several datagrams of one socket with one system call.

use std::io::{IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::time::{Duration, SystemTime};

use mio::net::UdpSocket;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg};
use nix::sys::time::TimeSpec;
use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg};

use crate::relay::MAX_PACKET_BYTES;

/// The number of datagrams that one socket delivers before the others have their turn.
const READS_PER_TURN: usize = 8;

/// One byte more than the longest packet, so that a truncated one is recognized.
const BUFFER_BYTES: usize = MAX_PACKET_BYTES + 1;

#[derive(Clone, Copy, Debug)]
pub(super) struct Datagram<'a> {
    pub(super) from: SocketAddr,
    pub(super) bytes: &'a [u8],
    /// When the kernel queued it, as the time since the Unix epoch.
    pub(super) arrived: Duration,
    /// How long it was in the queue.
    pub(super) waited: Duration,
    /// How many datagrams the kernel had dropped at this socket by then, if any.
    pub(super) drops: Option<u32>,
}

#[derive(Debug)]
pub(super) struct Incoming(Box<[[u8; BUFFER_BYTES]; READS_PER_TURN]>);

#[expect(clippy::disallowed_methods, reason = "the kernel's timestamps use the wall clock")]
fn wall_time() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

fn socket_address(address: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
}

impl Incoming {
    pub(super) fn new() -> Self {
        Self(Box::new([[0; BUFFER_BYTES]; READS_PER_TURN]))
    }

    /// Reads once, and returns whether the socket may have more. A batch that is not full shows that
    /// the socket is empty, which saves a second system call for almost every packet of audio.
    pub(super) fn receive(
        &mut self,
        socket: &UdpSocket,
        mut visit: impl FnMut(Datagram<'_>),
    ) -> bool {
        // The headers cannot be reused: the kernel shortens their buffers, and nix does not undo that.
        let control = nix::cmsg_space!(TimeSpec, u32);
        let mut headers =
            MultiHeaders::<SockaddrStorage>::preallocate(READS_PER_TURN, Some(control));
        let mut slices = self.0.each_mut().map(|buffer| [IoSliceMut::new(buffer.as_mut_slice())]);
        let flags = MsgFlags::empty();
        let Ok(messages) =
            recvmmsg(socket.as_raw_fd(), &mut headers, slices.iter_mut(), flags, None)
        else {
            return false;
        };
        let now = wall_time();
        let mut count = 0;
        for message in messages {
            count += 1;
            let Some(from) = message.address.and_then(socket_address) else { continue };
            let mut arrived = now;
            let mut drops = None;
            for control in message.cmsgs().into_iter().flatten() {
                match control {
                    ControlMessageOwned::ScmTimestampns(time) => arrived = Duration::from(time),
                    ControlMessageOwned::RxqOvfl(total) => drops = Some(total),
                    _ => {}
                }
            }
            let bytes = message.iovs().next().unwrap_or_default();
            visit(Datagram { from, bytes, arrived, waited: now.saturating_sub(arrived), drops });
        }
        count == READS_PER_TURN
    }
}

/// The datagrams that wait to be sent from one socket to one address.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    packets: Vec<Range<usize>>,
    bytes: Vec<u8>,
}

impl Outgoing {
    pub(super) fn push(&mut self, packet: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(packet);
        self.packets.push(start..self.bytes.len());
    }

    /// Empties the batch, and returns the number of datagrams that could not be sent.
    pub(super) fn flush(&mut self, socket: Option<&UdpSocket>, to: SocketAddr) -> usize {
        let sent = socket.map_or(0, |socket| self.send(socket, to));
        self.bytes.clear();
        self.packets.drain(..).count() - sent
    }

    fn send(&self, socket: &UdpSocket, to: SocketAddr) -> usize {
        if self.packets.len() == 1 {
            return usize::from(socket.send_to(&self.bytes, to).is_ok());
        }
        let to = SocketAddrAny::from(to);
        let packets = self.packets.iter().map(|packet| &self.bytes[packet.clone()]);
        let slices: Vec<_> = packets.map(|packet| [IoSlice::new(packet)]).collect();
        let mut controls: Vec<_> = slices.iter().map(|_| SendAncillaryBuffer::default()).collect();
        let mut messages = Vec::with_capacity(slices.len());
        for (slice, control) in slices.iter().zip(&mut controls) {
            messages.push(MMsgHdr::new_with_addr(&to, slice.as_slice(), control));
        }
        sendmmsg(socket, &mut messages, SendFlags::empty()).unwrap_or(0)
    }
}
