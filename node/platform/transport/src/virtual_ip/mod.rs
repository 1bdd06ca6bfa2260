//! Virtual IPs, which follow slot ownership from node to node.
//!
//! An [`AddressMover`] adds one address to this host or removes it. There are three:
//!
//! | Method | Action | Use |
//! |---|---|---|
//! | [`Bind`] | none: binding the socket is enough | loopback, addresses routed to every node |
//! | [`Netlink`] | adds the address to an interface and announces it | nodes on one layer 2 network |
//! | [`CommandMover`] | runs a command with `acquire ADDR` or `release ADDR` | BGP, cloud APIs |
//!
//! [`VirtualIps`] takes the desired set of addresses and retries until the host matches it. It does
//! not decide ownership, which follows from the replicated slot table and the lease.
//!
//! A killed process cannot remove its addresses. [`Netlink`] therefore gives each address a short
//! lifetime and keeps renewing it, so that the kernel removes the address if the process dies. A
//! restarted process also releases any addresses it may have left: its own at once
//! ([`release_leftovers`]), and all others once it knows them ([`VirtualIpOptions::leftovers`]).
//!
//! Invariant: once [`VirtualIps::hold`] returns, no address outside the given set is bound, and
//! none will be until a later call includes it. A node that loses its lease therefore stops sending
//! immediately, even if removing the address from the interface takes longer.
//!
//! Invariant: a desired address is announced and renewed only while it [`IsExclusive`].

mod announce;
mod bind;
mod claims;
mod command;
mod conflict;
mod error;
mod frame;
mod netlink;
mod options;
mod reconcile;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

pub use bind::Bind;
pub use command::{CommandMover, CommandOptions};
pub use error::MoveError;
pub use netlink::{Netlink, NetlinkOptions};
pub use options::VirtualIpOptions;

use crate::Ports;
use reconcile::Reconciler;

/// Adds a virtual IP to this host or removes it.
#[async_trait]
pub trait AddressMover: Debug + Send + Sync + 'static {
    /// Makes one attempt to add `addr` to this host. Must be idempotent; the caller retries.
    async fn acquire(&self, addr: IpAddr) -> Result<(), MoveError>;

    /// Makes one attempt to remove `addr` from this host. Must be idempotent; the caller retries.
    async fn release(&self, addr: IpAddr) -> Result<(), MoveError>;

    /// Checks that the link that carries the virtual IPs is usable.
    fn check(&self) -> Result<(), MoveError> {
        Ok(())
    }

    /// Returns when to call [`AddressMover::renew`].
    fn renewal(&self) -> Renewal {
        Renewal::Never
    }

    /// Keeps `addr` on this host. Returns true if another host on the link also has the address.
    async fn renew(&self, addr: IpAddr) -> Result<bool, MoveError> {
        self.acquire(addr).await.map(|()| false)
    }

    /// Announces to the link that `addr` is on this host. Called once its sockets are bound, and
    /// again after each delay in [`AddressMover::announce_again_after`].
    fn announce(&self, _addr: IpAddr) -> Result<(), MoveError> {
        Ok(())
    }

    /// Returns the delays, measured from the first announcement, after which it is repeated.
    fn announce_again_after(&self) -> &[Duration] {
        &[]
    }

    /// Starts listening for what other hosts on the link send about addresses. Returns `None` if
    /// that is impossible, in which case no address [lingers](VirtualIps::linger).
    fn listen(&self) -> Option<BoxStream<'static, Claim>> {
        None
    }

    /// Asks any other host that has `addr` to claim it, without changing a neighbor's cache.
    fn solicit(&self, _addr: IpAddr) -> Result<(), MoveError> {
        Ok(())
    }
}

/// When an acquired address is renewed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Renewal {
    #[default]
    Never,
    /// At this interval, because the address expires.
    Every(Duration),
    /// After 1 s, and then at intervals that double up to a minute. The address does not expire, but
    /// the last `acquire` wins, and that of a previous or dead holder can complete after ours.
    Fading,
}

impl Renewal {
    /// Returns the delay until the next renewal, after `renewals` of them since the acquisition.
    fn delay(self, renewals: u32) -> Option<Duration> {
        match self {
            Self::Never => None,
            Self::Every(interval) => Some(interval),
            Self::Fading => Some(Duration::from_secs(2u64.saturating_pow(renewals).min(60))),
        }
    }
}

/// Makes one attempt to remove each of `addrs` from this host, for a process that cannot start
/// [`VirtualIps`] yet. List them in [`VirtualIpOptions::leftovers`] too, which retries and reports
/// failures.
pub async fn release_leftovers(mover: &dyn AddressMover, addrs: BTreeSet<IpAddr>) {
    let limit = VirtualIpOptions::default().concurrent_moves;
    let release = |addr| async move {
        if let Err(error) = mover.release(addr).await.and_then(|()| mover.solicit(addr)) {
            debug!(%addr, %error, "cannot release a leftover virtual IP");
        }
    };
    futures::stream::iter(addrs).for_each_concurrent(limit, release).await;
}

/// What another host on the link has sent about an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It has the address.
    Holds(IpAddr),
    /// It checks whether others have the address, as a previous holder does.
    Probes(IpAddr),
}

/// Returns whether no other node can have been given an address. The desired set cannot tell: when a
/// paused process resumes, it is out of date until its owner runs again.
pub type IsExclusive = Box<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// The virtual IPs that this node should hold. Clones share the same state.
#[derive(Clone, Debug)]
pub struct VirtualIps {
    desired: Arc<DesiredAddresses>,
    mover: Arc<dyn AddressMover>,
    ports: Ports,
    held: watch::Receiver<BTreeSet<SocketAddr>>,
    conflicts: watch::Receiver<BTreeSet<IpAddr>>,
    /// Whether the claims of other hosts are detected.
    can_linger: bool,
}

/// The desired set of addresses. The lock also serializes binding with changes to the set, so that
/// a move already in flight cannot bind an address that was just removed.
#[derive(Debug, Default)]
struct DesiredAddresses {
    addresses: Mutex<BTreeSet<SocketAddr>>,
    /// The addresses that are being handed over. Locked after `addresses`.
    leaving: Mutex<BTreeMap<SocketAddr, Leaving>>,
    changed: Notify,
}

/// When an address that is no longer desired is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaving {
    /// At the end of the overlap of a planned move.
    At(Instant),
    /// When another host claims it.
    WhenClaimed,
}

impl VirtualIps {
    /// Starts the reconciler task with an empty set of addresses. It calls `is_exclusive` before each
    /// announcement and renewal.
    ///
    /// When `stop` is cancelled, the task releases all addresses within
    /// [`VirtualIpOptions::release_timeout`] and exits.
    #[must_use]
    pub fn start(
        options: VirtualIpOptions,
        mover: Arc<dyn AddressMover>,
        is_exclusive: IsExclusive,
        ports: impl Into<Ports>,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        let ports = ports.into();
        let desired = Arc::new(DesiredAddresses::default());
        let reconciler = Reconciler::new(
            options,
            Arc::clone(&mover),
            is_exclusive,
            ports.clone(),
            Arc::clone(&desired),
            stop,
        );
        let held = reconciler.publish.subscribe();
        let conflicts = reconciler.conflicts.subscribe();
        let claims = mover.listen();
        let can_linger = claims.is_some();
        tasks.spawn(reconciler.run(claims.unwrap_or_else(|| Box::pin(futures::stream::empty()))));
        Self { desired, mover, ports, held, conflicts, can_linger }
    }

    /// Replaces the desired set of addresses. Addresses removed from the set are unbound before
    /// this returns. All other work happens in the background and is retried with exponential
    /// backoff.
    pub fn hold(&self, addresses: BTreeSet<SocketAddr>) {
        self.hand_over(addresses, Duration::ZERO);
        self.end_handovers();
    }

    /// Like [`VirtualIps::hold`], but makes before it breaks: an address that is removed from the set
    /// stays on this host for `overlap`, with only its UDP socket. Its connections close at once, while
    /// the network still delivers their FINs, because only the new holder can send on that address's
    /// connections.
    pub fn hand_over(&self, addresses: BTreeSet<SocketAddr>, overlap: Duration) {
        self.ports.close_suspended(|addr| !addresses.contains(addr));
        let mut wanted = self.desired.addresses.lock();
        if *wanted == addresses {
            return;
        }
        let mut leaving = self.desired.leaving.lock();
        leaving.retain(|addr, _| !addresses.contains(addr));
        for gone in wanted.difference(&addresses) {
            if overlap.is_zero() {
                self.ports.unbind(*gone);
            } else {
                self.ports.close_connections(*gone);
                leaving.insert(*gone, Leaving::At(Instant::now() + overlap));
            }
        }
        *wanted = addresses;
        self.desired.changed.notify_one();
    }

    /// Lets those of `addresses` that are desired now stay on this host when the next call removes
    /// them from the set. Their SIP sockets are unbound as usual, and they are renewed but not
    /// announced. Each is released when another host claims it, or when a later call to this method
    /// omits it. Does nothing unless the mover detects claims.
    pub fn linger(&self, addresses: &BTreeSet<SocketAddr>) {
        let wanted = self.desired.addresses.lock();
        let mut leaving = self.desired.leaving.lock();
        let before = leaving.len();
        leaving.retain(|addr, until| *until != Leaving::WhenClaimed || addresses.contains(addr));
        if leaving.len() < before {
            self.desired.changed.notify_one();
        }
        let kept = addresses.intersection(&wanted).filter(|_| self.can_linger);
        leaving.extend(kept.map(|addr| (*addr, Leaving::WhenClaimed)));
    }

    fn end_handovers(&self) {
        let mut leaving = self.desired.leaving.lock();
        for (addr, _) in leaving.extract_if(.., |_, until| *until != Leaving::WhenClaimed) {
            self.ports.unbind(addr);
            self.desired.changed.notify_one();
        }
    }

    /// Releases all addresses, like [`VirtualIps::hold`] with an empty set, but keeps connections
    /// open. The next call to `hold` resumes the connections whose address it includes and closes
    /// the others. A connection also closes when another host claims its address.
    pub fn suspend(&self) {
        self.end_handovers();
        let mut wanted = self.desired.addresses.lock();
        for addr in std::mem::take(&mut *wanted) {
            self.ports.suspend(addr);
            self.desired.changed.notify_one();
        }
    }

    /// Returns a watch on the desired addresses that are currently on this host and bound.
    #[must_use]
    pub fn held(&self) -> watch::Receiver<BTreeSet<SocketAddr>> {
        self.held.clone()
    }

    /// Checks that the link that carries the virtual IPs is usable.
    ///
    /// # Errors
    /// Fails if the interface is missing, down or has no carrier.
    pub fn check(&self) -> Result<(), MoveError> {
        self.mover.check()
    }

    /// Returns the held addresses that another host also has.
    #[must_use]
    pub fn conflicts(&self) -> BTreeSet<IpAddr> {
        self.conflicts.borrow().clone()
    }
}
