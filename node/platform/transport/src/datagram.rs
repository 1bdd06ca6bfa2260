//! A UDP datagram with its local and remote addresses.

use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;

/// A datagram that was received or is to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Datagram {
    /// The local address: the destination of a received datagram, or the source of an outgoing one.
    pub local: SocketAddr,
    /// The remote address.
    pub peer: SocketAddr,
    /// The payload, in its own allocation. Keeping it for the duration of a call does not keep a
    /// receive buffer alive.
    pub bytes: Bytes,
    /// When the kernel received the datagram, if that is known.
    pub arrived: Option<Instant>,
}

impl Datagram {
    /// Creates a datagram without a time of arrival.
    #[must_use]
    pub const fn new(local: SocketAddr, peer: SocketAddr, bytes: Bytes) -> Self {
        Self { local, peer, bytes, arrived: None }
    }
}
