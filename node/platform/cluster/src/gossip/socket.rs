//! The socket that gossip uses, real or simulated.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::net::UdpSocket;

/// A socket that sends and receives whole datagrams.
#[async_trait]
pub trait GossipSocket: Debug + Send + Sync {
    /// Sends one datagram.
    ///
    /// # Errors
    /// The operating system's error. The datagram is lost.
    async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()>;

    /// Receives a datagram into `buffer`, and returns its length and source. Cancel-safe.
    ///
    /// # Errors
    /// The operating system's error. The next call may succeed.
    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;
}

/// The network on which gossip opens its socket.
#[derive(Clone, Debug, Default)]
pub enum GossipNetwork {
    #[default]
    Udp,
    Simulated(Arc<dyn OpenGossip>),
}

/// Opens simulated sockets.
pub trait OpenGossip: Debug + Send + Sync {
    /// Opens a socket on `listen`.
    ///
    /// # Errors
    /// The address cannot be bound.
    fn open(&self, listen: SocketAddr) -> io::Result<Box<dyn GossipSocket>>;
}

impl GossipNetwork {
    pub(super) async fn open(&self, listen: SocketAddr) -> io::Result<Box<dyn GossipSocket>> {
        match self {
            Self::Udp => Ok(Box::new(UdpSocket::bind(listen).await?)),
            Self::Simulated(network) => network.open(listen),
        }
    }
}

#[async_trait]
impl GossipSocket for UdpSocket {
    async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        Self::send_to(self, bytes, to).await.map(drop)
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        Self::recv_from(self, buffer).await
    }
}
