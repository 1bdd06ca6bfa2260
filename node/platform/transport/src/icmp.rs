//! ICMP errors for sent datagrams. With `IP_RECVERR`, Linux queues each error together with the
//! start of the datagram that caused it.
//!
//! The kernel also reports each error once through the next system call on the socket, even if that
//! call concerns a different peer.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd};

use bytes::Bytes;
use nix::cmsg_space;
use nix::errno::Errno;
use nix::libc::{SO_EE_ORIGIN_ICMP, SO_EE_ORIGIN_ICMP6, sock_extended_err, sockaddr_in6};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
};
use nix::sys::time::TimeSpec;

use crate::Datagram;

/// Enables the error queue of a socket bound to `local`.
pub(crate) fn enable_error_queue(socket: &impl AsFd, local: SocketAddr) -> io::Result<()> {
    match local {
        SocketAddr::V4(_) => setsockopt(socket, sockopt::Ipv4RecvErr, &true)?,
        SocketAddr::V6(_) => setsockopt(socket, sockopt::Ipv6RecvErr, &true)?,
    }
    Ok(())
}

/// Returns whether `error` may belong to an earlier datagram, in which case a retry may succeed.
pub(crate) fn may_be_deferred(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(
            Errno::ECONNREFUSED
                | Errno::EHOSTUNREACH
                | Errno::ENETUNREACH
                | Errno::EHOSTDOWN
                | Errno::ENONET
                | Errno::EMSGSIZE
                | Errno::ENOPROTOOPT
                | Errno::EOPNOTSUPP
                | Errno::EACCES
                | Errno::EPROTO
        )
    )
}

/// Reads the next error from the socket's error queue without waiting. Returns `None` if the queue
/// is empty, `Some(Some(_))` with the start of the datagram if its destination was unreachable, and
/// `Some(None)` for any other error.
pub(crate) fn next_error(socket: &impl AsRawFd, local: SocketAddr) -> Option<Option<Datagram>> {
    let mut space = [0; QUOTED];
    let mut slices = [IoSliceMut::new(&mut space)];
    let mut control = cmsg_space!(TimeSpec, u32, (sock_extended_err, sockaddr_in6));
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let read =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut slices, Some(&mut control), flags);
    let read = read.ok()?;
    let is_unreachable = read
        .cmsgs()
        .is_ok_and(|mut messages| messages.any(|message| is_icmp_unreachable(&message)));
    let peer = read.address.and_then(address);
    let length = read.bytes;
    let peer = peer.filter(|_| is_unreachable);
    let quoted = space.get(..length).unwrap_or_default();
    Some(peer.map(|peer| Datagram::new(local, peer, Bytes::copy_from_slice(quoted))))
}

/// Returns whether `message` is an ICMP error for an unreachable network, host or port.
fn is_icmp_unreachable(message: &ControlMessageOwned) -> bool {
    let (ControlMessageOwned::Ipv4RecvErr(error, _) | ControlMessageOwned::Ipv6RecvErr(error, _)) =
        message
    else {
        return false;
    };
    let is_icmp = matches!(error.ee_origin, SO_EE_ORIGIN_ICMP | SO_EE_ORIGIN_ICMP6);
    let errno = i32::try_from(error.ee_errno).map(Errno::from_raw);
    let is_unreachable = matches!(
        errno,
        Ok(Errno::ECONNREFUSED | Errno::EHOSTUNREACH | Errno::ENETUNREACH | Errno::EHOSTDOWN)
    );
    is_icmp && is_unreachable
}

fn address(storage: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = storage.as_sockaddr_in().map(|at| SocketAddrV4::from(*at).into());
    v4.or_else(|| storage.as_sockaddr_in6().map(|at| SocketAddrV6::from(*at).into()))
}

/// The buffer size for the quoted datagram. An ICMPv4 error is at most 576 bytes including headers.
const QUOTED: usize = 576;
