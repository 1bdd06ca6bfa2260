//! Receives a batch of datagrams with one system call (`recvmmsg`).
//!
//! The buffers are thread-local: they are never held across an await, so an idle socket needs none.
//! Only the pages that datagrams have filled use physical memory.

use std::cell::RefCell;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrIn, SockaddrIn6, SockaddrLike, recvmmsg};

use crate::kernel_queue::{self, KernelStamp};

/// The capacity of one `recvmmsg` call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchSize {
    /// The maximum number of datagrams.
    pub(crate) datagrams: usize,
    /// The maximum size of a datagram. Longer ones are truncated.
    pub(crate) bytes: usize,
}

/// Reads the datagrams queued on a socket bound to `local`, without waiting, and passes each to
/// `take` with its source address and the kernel's metadata. Returns their number and the metadata of
/// the first.
///
/// # Errors
/// Returns the error from `recvmmsg`, which is `WouldBlock` if no datagram is queued.
pub(crate) fn receive_many(
    socket: &impl AsRawFd,
    local: SocketAddr,
    size: BatchSize,
    take: impl FnMut(SocketAddr, &[u8], KernelStamp),
) -> io::Result<(usize, KernelStamp)> {
    BUFFERS.with_borrow_mut(|kept| {
        if kept.as_ref().is_none_or(|buffers| buffers.size != size) {
            *kept = Some(Buffers::new(size));
        }
        match (kept, local) {
            (Some(buffers), SocketAddr::V4(_)) => {
                let peer = |peer: SockaddrIn| SocketAddrV4::from(peer).into();
                read(socket, &mut buffers.from_v4, &mut buffers.space, size, peer, take)
            }
            (Some(buffers), SocketAddr::V6(_)) => {
                let peer = |peer: SockaddrIn6| SocketAddrV6::from(peer).into();
                read(socket, &mut buffers.from_v6, &mut buffers.space, size, peer, take)
            }
            (None, _) => Ok((0, KernelStamp::default())),
        }
    })
}

struct Buffers {
    size: BatchSize,
    space: Vec<u8>,
    // One set per address family, because the kernel leaves the address length in each header.
    from_v4: MultiHeaders<SockaddrIn>,
    from_v6: MultiHeaders<SockaddrIn6>,
}

impl Buffers {
    fn new(size: BatchSize) -> Self {
        Self {
            size,
            space: vec![0; size.datagrams.saturating_mul(size.bytes)],
            from_v4: headers(size),
            from_v6: headers(size),
        }
    }
}

fn headers<S: SockaddrLike + Copy>(size: BatchSize) -> MultiHeaders<S> {
    MultiHeaders::preallocate(size.datagrams, Some(kernel_queue::control_buffer()))
}

fn read<S: SockaddrLike + Copy>(
    socket: &impl AsRawFd,
    headers: &mut MultiHeaders<S>,
    space: &mut [u8],
    size: BatchSize,
    address: impl Fn(S) -> SocketAddr,
    mut take: impl FnMut(SocketAddr, &[u8], KernelStamp),
) -> io::Result<(usize, KernelStamp)> {
    let mut slices: Vec<_> =
        space.chunks_exact_mut(size.bytes).map(|space| [IoSliceMut::new(space)]).collect();
    let fd = socket.as_raw_fd();
    let received = recvmmsg(fd, headers, slices.iter_mut(), MsgFlags::MSG_DONTWAIT, None)?;
    let mut count = 0;
    let mut first = KernelStamp::default();
    for message in received {
        let stamp = message.cmsgs().map(KernelStamp::read).unwrap_or_default();
        // The first datagram waited longest, and arrived before any that were dropped while it was
        // queued.
        if count == 0 {
            first = stamp;
        }
        count += 1;
        let Some(peer) = message.address.map(&address) else { continue };
        take(peer, message.iovs().next().unwrap_or_default(), stamp);
    }
    if count >= HEADER_RESET_THRESHOLD {
        // The kernel shrinks each header's control length to the size it used. A header that
        // carried no drop count then has no space for one later. Drops accompany long queues, so
        // reset the headers after a large batch.
        *headers = self::headers(size);
    }
    Ok((count, first))
}

/// The batch size from which the headers are reallocated.
const HEADER_RESET_THRESHOLD: usize = 4;

thread_local! {
    static BUFFERS: RefCell<Option<Buffers>> = const { RefCell::new(None) };
}
