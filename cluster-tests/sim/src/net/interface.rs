//! A host's interface to the simulated network.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use async_trait::async_trait;
use bytes::Bytes;
use holdline_cluster::gossip::{GossipSocket, OpenGossip};
use holdline_transport::{Datagram, Wire};
use tokio::sync::{Mutex, mpsc};

use super::{HostId, Net, SimInbox};

/// The network interface of one incarnation of a host.
#[derive(Clone)]
pub struct Interface {
    pub(super) net: Net,
    pub(super) host: HostId,
    pub(super) run: u64,
}

impl Interface {
    /// Returns the network.
    #[must_use]
    pub const fn net(&self) -> &Net {
        &self.net
    }

    /// Binds `addr` for a user agent, whose datagrams [`Net::advance`] returns.
    pub fn bind_user_agent(&self, addr: SocketAddr) {
        // Binding cannot fail in the simulation.
        let _bound = self.net.bind(self.host, addr, SimInbox::UserAgent);
    }

    /// Sends a user agent's SIP datagram.
    pub fn send_from_user_agent(&self, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        self.net.send_untapped(self.host, from, to, bytes);
    }

    pub(super) fn is_up(&self) -> bool {
        self.net.lock().is_up(self.host, self.run)
    }
}

impl fmt::Debug for Interface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interface").field("host", &self.host).finish_non_exhaustive()
    }
}

impl Wire for Interface {
    fn bind(&self, addr: SocketAddr, inbox: mpsc::Sender<Vec<Datagram>>) -> io::Result<()> {
        self.net.bind(self.host, addr, SimInbox::Sip(inbox))
    }

    fn unbind(&self, addr: SocketAddr) {
        if self.is_up() {
            self.net.unbind(self.host, addr);
        }
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        if self.is_up() {
            self.net.send(self.host, from, to, Bytes::copy_from_slice(bytes), true);
        }
        Ok(())
    }
}

/// The gossip socket.
#[derive(Debug)]
struct Socket {
    interface: Interface,
    local: SocketAddr,
    inbox: Mutex<mpsc::Receiver<(SocketAddr, Bytes)>>,
}

impl OpenGossip for Interface {
    fn open(&self, listen: SocketAddr) -> io::Result<Box<dyn GossipSocket>> {
        let (queue, inbox) = mpsc::channel(GOSSIP_QUEUE);
        self.net.bind(self.host, listen, SimInbox::Gossip(queue))?;
        Ok(Box::new(Socket { interface: self.clone(), local: listen, inbox: Mutex::new(inbox) }))
    }
}

#[async_trait]
impl GossipSocket for Socket {
    async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        let Interface { net, host, .. } = &self.interface;
        if self.interface.is_up() {
            net.send(*host, self.local, to, Bytes::copy_from_slice(bytes), false);
        }
        Ok(())
    }

    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let received = self.inbox.lock().await.recv().await;
        let Some((from, bytes)) = received else { return std::future::pending().await };
        let length = bytes.len().min(buffer.len());
        for (to, from) in buffer.iter_mut().zip(&bytes) {
            *to = *from;
        }
        Ok((length, from))
    }
}

/// The capacity of the gossip socket's receive queue, in datagrams.
const GOSSIP_QUEUE: usize = 1024;
