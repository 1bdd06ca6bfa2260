//! Connection quotas: limit the connections on a port and decide which to evict when it is full.
//!
//! A connection is trusted if it comes from a known address, or once the application calls
//! [`ConnectionPermit::mark_trusted`]. Until then it is unauthenticated. Unauthenticated
//! connections may use half of the quota, each for a limited time. When that half is full, a new
//! connection evicts the oldest one from the address that has the most. A flood of idle connections
//! therefore cannot lock out a legitimate client, which authenticates long before it would be
//! evicted. One eighth of the quota is reserved for known addresses.
//!
//! Invariant: the number of permits never exceeds the quota, and a trusted connection is never
//! evicted.

mod book;
mod placed;

use std::fmt;
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use holdline_model::Cidr;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use book::PlaceBook;

pub use placed::PlacedStream;

/// The connection limits of one port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlaceOptions {
    /// The name of the port in metrics and logs.
    pub name: &'static str,
    /// The maximum number of connections.
    pub total: usize,
    /// The maximum number of connections from one address, unless it is known. IPv6 addresses are
    /// grouped by /64.
    pub per_source: usize,
    /// The time after which a connection that is still unauthenticated is closed.
    pub patience: Duration,
}

/// The connection quota of one port. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ConnectionPlaces {
    shared: Arc<PlacesShared>,
    /// Whether connections from known addresses are trusted immediately.
    knows_addresses: bool,
}

#[derive(Debug)]
struct PlacesShared {
    options: PlaceOptions,
    known: ArcSwap<Vec<Cidr>>,
    /// Never held across an await.
    book: Mutex<PlaceBook>,
}

/// One connection's share of the quota. Dropping it frees the share.
pub struct ConnectionPlace {
    shared: Arc<PlacesShared>,
    id: u64,
    source: IpAddr,
    until: Instant,
    is_kept: AtomicBool,
    lost: CancellationToken,
}

/// The reason why a connection was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoPlace {
    /// The quota is used up by trusted connections.
    Total,
    /// The source address has reached its limit with trusted connections.
    Source,
}

impl ConnectionPlaces {
    /// Creates an unused quota. Connections from `known` addresses are trusted immediately.
    #[must_use]
    pub fn new(options: PlaceOptions, known: Vec<Cidr>) -> Self {
        let shared = Arc::new(PlacesShared {
            options,
            known: ArcSwap::from_pointee(known),
            book: Mutex::default(),
        });
        Self { shared, knows_addresses: true }
    }

    /// Replaces the known addresses. Existing connections are not affected.
    pub fn set_known(&self, known: Vec<Cidr>) {
        self.shared.known.store(Arc::new(known));
    }

    /// Returns a handle to the same quota that never trusts a connection for its source address.
    /// This is for WebSockets: any web page can make a browser at a known address connect.
    #[must_use]
    pub fn for_strangers(&self) -> Self {
        Self { knows_addresses: false, ..self.clone() }
    }

    /// Returns the next connection that fits the quota. Accept errors are counted and retried.
    /// Cancel-safe.
    pub async fn accept(&self, listener: &TcpListener) -> (PlacedStream<TcpStream>, SocketAddr) {
        loop {
            match listener.accept().await {
                Ok((socket, peer)) => {
                    if let Some(placed) = self.place(socket, peer) {
                        return placed;
                    }
                }
                Err(error) => {
                    let name = self.shared.options.name;
                    self.shared.turned_away("accept");
                    warn!(
                        event = "socket.accept_failed", port = name, %error,
                        "cannot accept a connection; retrying"
                    );
                    tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }
    }

    /// Closes a listener and returns the connections in its backlog, which the kernel would
    /// otherwise reset.
    pub(crate) fn accept_backlog(
        &self,
        listener: TcpListener,
    ) -> Vec<(PlacedStream<TcpStream>, SocketAddr)> {
        let Ok(listener) = listener.into_std() else { return Vec::new() };
        let waiting = std::iter::from_fn(|| listener.accept().ok()).take(LONGEST_BACKLOG);
        let placed = waiting.filter_map(|(socket, peer)| {
            socket.set_nonblocking(true).ok()?;
            self.place(TcpStream::from_std(socket).ok()?, peer)
        });
        placed.collect()
    }

    /// Attaches a permit to `socket`, or closes it if the quota is exceeded.
    fn place(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
    ) -> Option<(PlacedStream<TcpStream>, SocketAddr)> {
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        Some((PlacedStream::new(socket, self.take(peer.ip()).ok()?), peer))
    }

    /// Acquires a permit for an inbound connection from `peer`.
    ///
    /// # Errors
    /// Fails if the quota is exceeded. The rejection is counted.
    pub fn take(&self, peer: IpAddr) -> Result<Arc<ConnectionPlace>, NoPlace> {
        let is_known = self.knows_addresses
            && self.shared.known.load().iter().any(|block| block.contains(peer));
        self.take_as(peer, is_known)
    }

    /// Acquires a permit for an outbound connection to `peer`, which is always trusted.
    ///
    /// # Errors
    /// See [`ConnectionQuota::acquire`].
    pub fn take_for_ours(&self, peer: IpAddr) -> Result<Arc<ConnectionPlace>, NoPlace> {
        self.take_as(peer, true)
    }

    fn take_as(&self, peer: IpAddr, is_known: bool) -> Result<Arc<ConnectionPlace>, NoPlace> {
        let source = Cidr::around(peer, 64).network();
        let lost = CancellationToken::new();
        let stranger = (!is_known).then(|| lost.clone());
        let mut book = self.shared.book.lock();
        let taken = book.take(&self.shared.options, source, stranger);
        let turned_out = book.turned_out();
        drop(book);
        (0..turned_out).for_each(|_| self.shared.turned_away("evicted"));
        let id = taken.inspect_err(|full| {
            self.shared.turned_away(match full {
                NoPlace::Total => "total",
                NoPlace::Source => "source",
            });
        })?;
        let (shared, until) =
            (Arc::clone(&self.shared), Instant::now() + self.shared.options.patience);
        let is_kept = AtomicBool::new(is_known);
        Ok(Arc::new(ConnectionPlace { shared, id, source, until, is_kept, lost }))
    }
}

impl PlacesShared {
    fn turned_away(&self, reason: &'static str) {
        holdline_metrics::connections_rejected_total(self.options.name, reason).increment(1);
    }
}

impl ConnectionPlace {
    /// Exempts the connection from eviction and from the timeout. Does nothing if it was already
    /// evicted.
    pub fn keep(&self) {
        if !self.is_kept() && self.shared.book.lock().keep(self.source, self.id) {
            self.is_kept.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether the connection is exempt from eviction and from the timeout.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Relaxed)
    }

    /// Completes when the connection is evicted or stays unauthenticated past the timeout.
    /// Cancel-safe.
    pub async fn lost(&self) {
        if !self.is_kept() {
            tokio::select! {
                () = self.lost.cancelled() => return,
                () = sleep_until(self.until) => {}
            }
            if !self.is_kept() {
                self.shared.turned_away("timeout");
                return;
            }
        }
        pending().await
    }
}

impl Drop for ConnectionPlace {
    fn drop(&mut self) {
        self.shared.book.lock().leave(self.source, self.id, self.is_kept());
    }
}

impl fmt::Debug for ConnectionPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionPlace").field("is_kept", &self.is_kept()).finish_non_exhaustive()
    }
}

/// Prevents a busy loop when the process runs out of file descriptors.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);

/// Linux's default `somaxconn`. The bound prevents a flood from keeping a closing listener open.
const LONGEST_BACKLOG: usize = 4_096;

#[cfg(test)]
mod tests;
