//! UDP socket options and queue limits.

/// Options of [`crate::Sockets`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// The receive buffer size requested for each socket (`SO_RCVBUF`). The kernel caps it at
    /// `net.core.rmem_max`, which is logged once per socket.
    pub receive_buffer_bytes: usize,
    /// The send buffer size requested for each socket (`SO_SNDBUF`).
    pub send_buffer_bytes: usize,
    /// The maximum payload size. Larger datagrams are dropped and counted.
    pub max_datagram_bytes: usize,
    /// The maximum number of datagrams per batch.
    pub batch_datagrams: usize,
    /// The maximum number of batches queued for the consumer. Further batches are dropped and
    /// counted.
    pub queue_batches: usize,
    /// Sets `SO_REUSEADDR`, so that another node on the same host can take over the address of a
    /// paused process. Linux delivers unicast datagrams to the socket that was bound last.
    pub reuse_address: bool,
    /// Sets `IP_FREEBIND`, which allows binding an address that is routed to this host but not
    /// configured on an interface.
    pub free_bind: bool,
}

impl Default for SocketOptions {
    fn default() -> Self {
        Self {
            receive_buffer_bytes: 4 << 20,
            send_buffer_bytes: 4 << 20,
            max_datagram_bytes: MAX_UDP_PAYLOAD,
            batch_datagrams: 64,
            queue_batches: 1024,
            reuse_address: true,
            free_bind: false,
        }
    }
}

/// An upper bound on the size of a UDP payload in bytes, ignoring jumbograms.
const MAX_UDP_PAYLOAD: usize = 65_535;
