//! Binds and unbinds all transports of an address together: its UDP socket and its connection
//! listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use holdline_types::{Flow, PeerCertificate, Transport};

use crate::{BindError, KernelQueues, Sockets, Streams};

/// The transports of each address. An address that is not listed uses only UDP.
pub type ListenerTransports = BTreeMap<SocketAddr, BTreeSet<Transport>>;

/// The UDP sockets and connection listeners of a node. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Ports {
    sockets: Sockets,
    streams: Option<Streams>,
    plan: Arc<ArcSwap<ListenerTransports>>,
}

impl From<Sockets> for Ports {
    /// Creates ports that support only UDP.
    fn from(sockets: Sockets) -> Self {
        Self { sockets, streams: None, plan: Arc::default() }
    }
}

impl Ports {
    /// Creates ports that support both UDP and connections.
    #[must_use]
    pub fn new(sockets: Sockets, streams: Streams) -> Self {
        Self { sockets, streams: Some(streams), plan: Arc::default() }
    }

    /// Sets the transports of each address. Sockets that are already open stay open until they are
    /// unbound.
    pub fn set_plan(&self, plan: ListenerTransports) {
        if **self.plan.load() != plan {
            self.plan.store(Arc::new(plan));
        }
    }

    /// Opens every transport of `addr` that is not open yet. See [`Sockets::bind`].
    ///
    /// # Errors
    /// Returns the first error. The remaining transports are still attempted.
    pub fn bind(&self, addr: SocketAddr) -> Result<(), BindError> {
        let mut outcome = Ok(());
        for transport in self.transports(addr) {
            let opened = match (transport, &self.streams) {
                (Transport::Udp, _) => self.sockets.bind(addr).map(drop),
                (_, Some(streams)) => streams
                    .listen(transport, addr)
                    .map(drop)
                    .map_err(|source| BindError::Io { addr, source }),
                (_, None) => Ok(()),
            };
            outcome = outcome.and(opened);
        }
        outcome
    }

    /// Closes all sockets and connections on `addr`. Returns false if none was open.
    pub fn unbind(&self, addr: SocketAddr) -> bool {
        self.sockets.unbind(addr) | self.close_connections(addr)
    }

    /// Closes the listeners and connections on `addr`, but not its UDP socket. Returns false if none
    /// was open.
    pub(crate) fn close_connections(&self, addr: SocketAddr) -> bool {
        let mut was_open = false;
        if let Some(streams) = &self.streams {
            for transport in Transport::ALL.into_iter().filter(|each| each.is_reliable()) {
                was_open |= streams.close(transport, addr);
            }
        }
        was_open
    }

    /// Unbinds UDP and stops accepting and sending on `addr`, but keeps its connections open so
    /// that [`Ports::bind`] can resume them.
    pub fn suspend(&self, addr: SocketAddr) {
        self.sockets.unbind(addr);
        for transport in Transport::ALL.into_iter().filter(|each| each.is_reliable()) {
            if let Some(streams) = &self.streams {
                streams.suspend(transport, addr);
            }
        }
    }

    /// Closes the connections of the suspended addresses that `is_lost` selects.
    pub fn close_suspended(&self, is_lost: impl FnMut(&SocketAddr) -> bool) {
        let suspended = self.streams.as_ref().map(Streams::suspended).unwrap_or_default();
        for addr in suspended.into_iter().filter(is_lost) {
            self.unbind(addr);
        }
    }

    /// See [`Sockets::kernel_queues`].
    #[must_use]
    pub fn kernel_queues(&self) -> KernelQueues {
        self.sockets.kernel_queues()
    }

    /// Returns the peer's certificate. See [`Streams::certificate`].
    #[must_use]
    pub fn certificate(&self, flow: &Flow) -> Option<Arc<PeerCertificate>> {
        self.streams.as_ref()?.certificate(flow)
    }

    /// Returns whether all transports of `addr` are open.
    #[must_use]
    pub fn is_bound(&self, addr: SocketAddr) -> bool {
        self.transports(addr).into_iter().all(|transport| self.is_open(transport, addr))
    }

    /// Returns whether `transport` is open on `addr`.
    #[must_use]
    pub fn is_open(&self, transport: Transport, addr: SocketAddr) -> bool {
        match (transport, &self.streams) {
            (Transport::Udp, _) => self.sockets.is_bound(addr),
            (_, Some(streams)) => streams.is_listening(transport, addr),
            (_, None) => false,
        }
    }

    /// Returns the UDP sockets.
    #[must_use]
    pub const fn sockets(&self) -> &Sockets {
        &self.sockets
    }

    /// Returns the connections, or `None` if only UDP is supported.
    #[must_use]
    pub const fn streams(&self) -> Option<&Streams> {
        self.streams.as_ref()
    }

    fn transports(&self, addr: SocketAddr) -> BTreeSet<Transport> {
        let plan = self.plan.load();
        plan.get(&addr).cloned().unwrap_or_else(|| BTreeSet::from([Transport::Udp]))
    }
}
