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

mod stream;
mod table;

use std::fmt;
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdline_types::Cidr;
use parking_lot::{Mutex, RwLock};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use table::QuotaTable;

pub use stream::QuotaStream;

/// Addresses that change with the configuration.
pub trait TrustedSources: std::fmt::Debug + Send + Sync {
    /// Returns whether connections from this address are trusted immediately.
    fn is_trusted(&self, address: IpAddr) -> bool;
}

/// The connection limits of one port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaOptions {
    /// The name of the port in metrics and logs.
    pub name: &'static str,
    /// The maximum number of connections.
    pub total: usize,
    /// The maximum number of connections from one address, unless it is known. IPv6 addresses are
    /// grouped by /64.
    pub per_source: usize,
    /// The time after which a connection that is still unauthenticated is closed.
    pub unauthenticated_timeout: Duration,
}

/// The connection quota of one port. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ConnectionQuota {
    shared: Arc<QuotaShared>,
    /// Whether connections from known addresses are trusted immediately.
    trusts_known_addresses: bool,
}

#[derive(Debug)]
struct QuotaShared {
    options: QuotaOptions,
    known: Vec<Cidr>,
    trusted: RwLock<Option<Arc<dyn TrustedSources>>>,
    /// Never held across an await.
    table: Mutex<QuotaTable>,
    /// When a connection was last refused for the total, and for its source.
    refused_total: Mutex<Option<Instant>>,
    refused_source: Mutex<Option<(Instant, IpAddr)>>,
}

/// The limits at which connections were refused in the last minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refusals {
    /// Whether the total was reached.
    pub at_total: bool,
    /// The last address that reached its own limit.
    pub of_source: Option<IpAddr>,
}

/// One connection's share of the quota. Dropping it frees the share.
pub struct ConnectionPermit {
    shared: Arc<QuotaShared>,
    id: u64,
    source: IpAddr,
    until: Instant,
    is_trusted: AtomicBool,
    revoked: CancellationToken,
}

/// The reason why a connection was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaExceeded {
    /// The quota is used up by trusted connections.
    Total,
    /// The source address has reached its limit with trusted connections.
    Source,
}

impl ConnectionQuota {
    /// Creates an unused quota. Connections from `known` addresses are trusted immediately.
    #[must_use]
    pub fn new(options: QuotaOptions, known: Vec<Cidr>) -> Self {
        let shared = Arc::new(QuotaShared {
            options,
            known,
            trusted: RwLock::default(),
            table: Mutex::default(),
            refused_total: Mutex::default(),
            refused_source: Mutex::default(),
        });
        Self { shared, trusts_known_addresses: true }
    }

    /// Replaces the further addresses that count as known. Existing connections are not affected.
    pub(crate) fn set_trusted(&self, trusted: Arc<dyn TrustedSources>) {
        *self.shared.trusted.write() = Some(trusted);
    }

    /// Returns a handle to the same quota that never trusts a connection for its source address.
    /// This is for WebSockets: any web page can make a browser at a known address connect.
    #[must_use]
    pub fn without_known_addresses(&self) -> Self {
        Self { trusts_known_addresses: false, ..self.clone() }
    }

    /// Returns the next connection that fits the quota. Accept errors are counted and retried.
    /// Cancel-safe.
    pub async fn accept(&self, listener: &TcpListener) -> (QuotaStream<TcpStream>, SocketAddr) {
        loop {
            match listener.accept().await {
                Ok((socket, peer)) => {
                    if let Some(admitted) = self.admit(socket, peer) {
                        return admitted;
                    }
                }
                Err(error) => {
                    let name = self.shared.options.name;
                    self.shared.count_rejection("accept");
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
    ) -> Vec<(QuotaStream<TcpStream>, SocketAddr)> {
        let Ok(listener) = listener.into_std() else { return Vec::new() };
        let waiting = std::iter::from_fn(|| listener.accept().ok()).take(LONGEST_BACKLOG);
        let admitted = waiting.filter_map(|(socket, peer)| {
            socket.set_nonblocking(true).ok()?;
            self.admit(TcpStream::from_std(socket).ok()?, peer)
        });
        admitted.collect()
    }

    /// Attaches a permit to `socket`, or closes it if the quota is exceeded.
    fn admit(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
    ) -> Option<(QuotaStream<TcpStream>, SocketAddr)> {
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        Some((QuotaStream::new(socket, self.acquire(peer.ip()).ok()?), peer))
    }

    /// Acquires a permit for an inbound connection from `peer`.
    ///
    /// # Errors
    /// Fails if the quota is exceeded. The rejection is counted.
    pub fn acquire(&self, peer: IpAddr) -> Result<Arc<ConnectionPermit>, QuotaExceeded> {
        let is_known = self.trusts_known_addresses
            && (self.shared.known.iter().any(|block| block.contains(peer))
                || self
                    .shared
                    .trusted
                    .read()
                    .as_ref()
                    .is_some_and(|sources| sources.is_trusted(peer)));
        self.acquire_as(peer, is_known)
    }

    /// Returns the limits at which connections were recently refused.
    #[must_use]
    pub fn refusals(&self) -> Refusals {
        let is_recent = |at: Instant| at.elapsed() < REFUSED_FOR;
        let source = self.shared.refused_source.lock().filter(|(at, _)| is_recent(*at));
        Refusals {
            at_total: self.shared.refused_total.lock().is_some_and(is_recent),
            of_source: source.map(|(_, source)| source),
        }
    }

    /// Acquires a permit for an outbound connection to `peer`, which is always trusted.
    ///
    /// # Errors
    /// See [`ConnectionQuota::acquire`].
    pub fn acquire_outbound(&self, peer: IpAddr) -> Result<Arc<ConnectionPermit>, QuotaExceeded> {
        self.acquire_as(peer, true)
    }

    fn acquire_as(
        &self,
        peer: IpAddr,
        is_known: bool,
    ) -> Result<Arc<ConnectionPermit>, QuotaExceeded> {
        let source = Cidr::around(peer, 64).network();
        let revoked = CancellationToken::new();
        let eviction = (!is_known).then(|| revoked.clone());
        let mut table = self.shared.table.lock();
        let taken = table.acquire(&self.shared.options, source, eviction);
        let evicted = table.take_evicted();
        drop(table);
        (0..evicted).for_each(|_| self.shared.count_rejection("evicted"));
        let id = taken.inspect_err(|full| match full {
            QuotaExceeded::Total => {
                self.shared.count_rejection("total");
                *self.shared.refused_total.lock() = Some(Instant::now());
            }
            QuotaExceeded::Source => {
                self.shared.count_rejection("source");
                *self.shared.refused_source.lock() = Some((Instant::now(), peer));
            }
        })?;
        let shared = Arc::clone(&self.shared);
        let until = Instant::now() + self.shared.options.unauthenticated_timeout;
        let is_trusted = AtomicBool::new(is_known);
        Ok(Arc::new(ConnectionPermit { shared, id, source, until, is_trusted, revoked }))
    }
}

impl QuotaShared {
    fn count_rejection(&self, reason: &'static str) {
        holdline_metrics::connections_rejected_total(self.options.name, reason).increment(1);
    }
}

impl ConnectionPermit {
    /// Exempts the connection from eviction and from the timeout. Does nothing if it was already
    /// evicted.
    pub fn mark_trusted(&self) {
        if !self.is_trusted() && self.shared.table.lock().mark_trusted(self.source, self.id) {
            self.is_trusted.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether the connection is exempt from eviction and from the timeout.
    #[must_use]
    pub fn is_trusted(&self) -> bool {
        self.is_trusted.load(Ordering::Relaxed)
    }

    /// Completes when the connection is evicted or stays unauthenticated past the timeout.
    /// Cancel-safe.
    pub async fn revoked(&self) {
        if !self.is_trusted() {
            tokio::select! {
                () = self.revoked.cancelled() => return,
                () = sleep_until(self.until) => {}
            }
            if !self.is_trusted() {
                self.shared.count_rejection("timeout");
                return;
            }
        }
        pending().await
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.shared.table.lock().remove(self.source, self.id, self.is_trusted());
    }
}

impl fmt::Debug for ConnectionPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionPermit")
            .field("is_trusted", &self.is_trusted())
            .finish_non_exhaustive()
    }
}

/// How long a refusal is reported.
const REFUSED_FOR: Duration = Duration::from_secs(60);

/// Prevents a busy loop when the process runs out of file descriptors.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);

/// Linux's default `somaxconn`. The bound prevents a flood from keeping a closing listener open.
const LONGEST_BACKLOG: usize = 4_096;

#[cfg(test)]
mod tests;
