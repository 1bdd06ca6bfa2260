//! Places for the connections that others open: how many a port has, and who gets them when more want one.
//!
//! Whoever connects is a stranger until it is known: by its address from the start, or by what it says, when
//! somebody calls [`ConnectionPlace::keep`]. Strangers share half of the places, each for a short time, and are always let
//! in: when there are too many, the oldest of the address that has most of them makes room. So nobody is kept out
//! by connections that say nothing, and whoever has something to say has it said long before its turn comes.
//! An eighth of the places is for known addresses alone.
//!
//! | file | what |
//! |---|---|
//! | `book` | who has which place |
//! | `placed` | a connection that ends when its place is lost |
//!
//! Invariant: no more places are taken than there are, and a kept one is never lost.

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

/// How many places a port has, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlaceOptions {
    /// What the port is called in metrics and logs.
    pub name: &'static str,
    /// All places.
    pub total: usize,
    /// Those of one address, unless it is known; an IPv6 address counts by /64.
    pub per_source: usize,
    /// How long a stranger has to become known; then it is closed.
    pub patience: Duration,
}

/// The places of a port. Cloning gives another handle.
#[derive(Clone, Debug)]
pub struct ConnectionPlaces {
    shared: Arc<PlacesShared>,
    /// Whether an address says who somebody is.
    knows_addresses: bool,
}

#[derive(Debug)]
struct PlacesShared {
    options: PlaceOptions,
    known: ArcSwap<Vec<Cidr>>,
    /// Guards the books alone; nothing waits while it is held.
    book: Mutex<PlaceBook>,
}

/// A place. Dropping it gives it back.
pub struct ConnectionPlace {
    shared: Arc<PlacesShared>,
    id: u64,
    source: IpAddr,
    until: Instant,
    is_kept: AtomicBool,
    lost: CancellationToken,
}

/// Why there is no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoPlace {
    /// All are kept by others.
    Total,
    /// The address has kept as many as it may have.
    Source,
}

impl ConnectionPlaces {
    /// All free. `known`: addresses that are no strangers.
    #[must_use]
    pub fn new(options: PlaceOptions, known: Vec<Cidr>) -> Self {
        let shared = Arc::new(PlacesShared {
            options,
            known: ArcSwap::from_pointee(known),
            book: Mutex::default(),
        });
        Self { shared, knows_addresses: true }
    }

    /// Other addresses are no strangers from now on; whoever has a place keeps it.
    pub fn set_known(&self, known: Vec<Cidr>) {
        self.shared.known.store(Arc::new(known));
    }

    /// The same places for those whose address says nothing: a page in a browser speaks from wherever the browser
    /// is.
    #[must_use]
    pub fn for_strangers(&self) -> Self {
        Self { knows_addresses: false, ..self.clone() }
    }

    /// The next connection that finds a place. What cannot be accepted is counted, and never ends this.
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
                        "cannot accept a connection; trying again"
                    );
                    tokio::time::sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }
    }

    /// Closes a listener, and gives the connections that waited in its backlog: the kernel would reset them.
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

    /// Without a place the socket is dropped, which closes it.
    fn place(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
    ) -> Option<(PlacedStream<TcpStream>, SocketAddr)> {
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        Some((PlacedStream::new(socket, self.take(peer.ip()).ok()?), peer))
    }

    /// Takes a place for a connection from this address.
    ///
    /// # Errors
    /// Why it is refused, which is counted.
    pub fn take(&self, peer: IpAddr) -> Result<Arc<ConnectionPlace>, NoPlace> {
        let is_known = self.knows_addresses
            && self.shared.known.load().iter().any(|block| block.contains(peer));
        self.take_as(peer, is_known)
    }

    /// Takes a place for a connection that we open to this address.
    ///
    /// # Errors
    /// See [`ConnectionPlaces::take`].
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
    /// Whoever has it is no stranger any more. Does nothing if the place is lost.
    pub fn keep(&self) {
        if !self.is_kept() && self.shared.book.lock().keep(self.source, self.id) {
            self.is_kept.store(true, Ordering::Relaxed);
        }
    }

    /// Whether it cannot be lost.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Relaxed)
    }

    /// Comes back when the place is lost: to another stranger, or because its time is over. Cancel-safe.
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

/// Keeps a host without file descriptors from using a whole core.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);

/// Linux's `somaxconn`: a flood does not keep a listener open.
const LONGEST_BACKLOG: usize = 4_096;

#[cfg(test)]
mod tests;
