//! The options of forwarding.

use std::time::Duration;

use holdline_model::NodeId;
use holdline_rpc::{ActiveFormat, ClusterIdCell, ClusterSecret, Connect};

/// The number of datagrams of audio that may wait for each peer, and that may wait to be received.
pub(super) const AUDIO_DATAGRAMS: usize = 256;

/// Options of [`super::Forwarder`] and [`super::service`].
#[derive(Clone, Debug)]
pub struct ForwardOptions {
    pub cluster: ClusterIdCell,
    pub node: NodeId,
    pub secret: ClusterSecret,
    /// The format version of this node's state.
    pub active_format: ActiveFormat,
    /// The capacity of each peer's queue. When it is full, new datagrams are dropped and counted.
    pub queue_datagrams: usize,
    /// Datagrams that are queued for longer than this are dropped and counted, because the SIP peer
    /// has retransmitted them by then.
    pub stale_after: Duration,
    /// The capacity of the queue of received batches. When it is full, new batches are dropped.
    pub inbox_batches: usize,
    /// The timeout for connecting to a peer.
    pub connect_timeout: Duration,
    /// The timeout of HTTP/2 keepalive pings, and four times their interval. A stream must outlast a
    /// stall or a cut of a second, because the datagrams in it are lost when it is closed.
    pub keepalive: Duration,
    /// The delay after the first failure to open a stream. It doubles with each further failure.
    pub retry_pause: Duration,
    /// The upper bound on that delay.
    pub retry_pause_max: Duration,
    /// The timeout for a query to a peer.
    pub request_timeout: Duration,
    /// The connector for channels to other nodes.
    pub connect: Connect,
}

impl ForwardOptions {
    /// Returns the default options for a node.
    #[must_use]
    pub fn new(cluster: ClusterIdCell, node: NodeId, secret: ClusterSecret) -> Self {
        Self {
            cluster,
            node,
            secret,
            active_format: ActiveFormat::default(),
            queue_datagrams: 8192,
            stale_after: Duration::from_secs(2),
            inbox_batches: 1024,
            connect_timeout: Duration::from_secs(1),
            keepalive: Duration::from_secs(2),
            retry_pause: Duration::from_millis(50),
            retry_pause_max: Duration::from_secs(2),
            request_timeout: Duration::from_secs(3),
            connect: Connect::default(),
        }
    }

    /// Returns the options of the streams for audio, which is useless once it is late.
    pub(super) fn for_audio(&self) -> Self {
        Self {
            queue_datagrams: AUDIO_DATAGRAMS,
            stale_after: Duration::from_millis(100),
            retry_pause_max: self.retry_pause_max.min(Duration::from_millis(250)),
            ..self.clone()
        }
    }
}
