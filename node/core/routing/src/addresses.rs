//! Which of the cluster's SIP addresses a node's calls must leave, and where they move to.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdline_model::Flow;

use crate::{Listeners, LocalAddress};

/// The state of the cluster's SIP addresses, as it concerns one node's calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The addresses that calls must leave, because no node within their scope can keep them.
    pub lost: BTreeSet<SocketAddr>,
    /// Those of `lost` that still work, because their node is draining.
    pub draining: BTreeSet<SocketAddr>,
    /// The addresses that have stayed with their node when it lost its slots, and are not lost. That
    /// node forwards their traffic, unless it is silent and has yet to be declared failed.
    pub forwarded: BTreeSet<SocketAddr>,
    /// An address that this node holds and that is not lost.
    pub home: Option<SocketAddr>,
}

impl Addresses {
    /// Returns whether nothing can be sent from or received at an address.
    #[must_use]
    pub fn is_dead(&self, local: SocketAddr) -> bool {
        self.lost.contains(&local) && !self.draining.contains(&local)
    }

    /// Returns the flow to the same peer from this node's own address, or `None` if this node has no
    /// listener for its transport and address family.
    #[must_use]
    pub fn moved(&self, listeners: &Listeners, flow: Flow) -> Option<Flow> {
        self.moved_within(listeners, flow, &[])
    }

    /// Like [`Self::moved`], for a trunk with local addresses of its own. If this node has none of
    /// them, another address is the call's only chance.
    #[must_use]
    pub fn moved_within(
        &self,
        listeners: &Listeners,
        flow: Flow,
        allowed: &[LocalAddress],
    ) -> Option<Flow> {
        let find = |allowed| listeners.address_for(self.home?, flow.transport, flow.peer, allowed);
        Some(Flow { local: find(allowed).or_else(|| find(&[]))?, ..flow })
    }

    /// Returns `flow`, or its replacement if its local address is lost and it can be moved.
    #[must_use]
    pub fn current(&self, listeners: &Listeners, flow: Flow) -> Flow {
        self.moved(listeners, flow).filter(|_| self.lost.contains(&flow.local)).unwrap_or(flow)
    }

    /// Returns the flow on which a message for `flow` can be sent.
    #[must_use]
    pub fn usable(&self, listeners: &Listeners, flow: Flow) -> Option<Flow> {
        if self.is_dead(flow.local) { self.moved(listeners, flow) } else { Some(flow) }
    }
}
