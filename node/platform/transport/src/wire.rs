//! The interface to a simulated network.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;

use tokio::sync::mpsc;

use crate::Datagram;

/// A simulated network that [`crate::Sockets`] uses instead of the kernel's.
///
/// No method may block. Received datagrams go to the queue passed to [`Wire::bind`], and are
/// dropped if it is full.
pub trait Wire: Debug + Send + Sync + 'static {
    /// Starts delivering datagrams for `addr` to `inbox`.
    ///
    /// # Errors
    /// Fails if the address is not available.
    fn bind(&self, addr: SocketAddr, inbox: mpsc::Sender<Vec<Datagram>>) -> io::Result<()>;

    /// Undoes [`Wire::bind`].
    fn unbind(&self, addr: SocketAddr);

    /// Sends one datagram.
    ///
    /// # Errors
    /// Returns the error that the kernel would return. The datagram is lost.
    fn send(&self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) -> io::Result<()>;
}
