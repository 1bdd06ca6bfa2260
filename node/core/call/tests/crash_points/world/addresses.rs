//! The nodes' addresses in scripts where none can move to another node.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{Addresses, Input};
use holdline_model::{Command, Millis, NodeId, ServiceHistory, State as _};
use holdline_peer::UaMessage;
use holdline_peer::check::at_first_address;

use super::{Due, START, World};
use crate::node::address;
use crate::point::Mutant;

const IN_SERVICE_EVERY_MS: u64 = 1_000;

impl World {
    /// Puts each node in its own PoP, so that a takeover records an outage.
    pub(super) fn separate_pops(&mut self) {
        for node in self.consensus.nodes.values_mut() {
            node.pop = format!("pop-{}", node.node).into();
        }
        self.in_service();
    }

    pub(super) fn in_service(&mut self) {
        self.consensus.apply(&Command::InService(Millis(self.now)));
        self.at(IN_SERVICE_EVERY_MS, Due::InService);
    }

    /// Makes calls leave a node's address. A draining one still works.
    pub(super) fn lose_address(&mut self, node: NodeId, is_draining: bool) {
        if self.script().moves.is_none() {
            return;
        }
        if is_draining {
            self.addresses.draining.insert(address(node));
        } else {
            self.down.insert(address(node));
            self.losses.push(Duration::from_millis(self.now - START));
        }
        if is_draining || self.point.silent_ms == 0 {
            self.addresses.lost.insert(address(node));
        } else {
            self.at(self.point.takeover_ms + self.point.silent_ms, Due::Failed(node));
        }
    }

    /// Announces the loss of an address, unless it has returned.
    pub(super) fn declare_failed(&mut self, node: NodeId) {
        if self.down.contains(&address(node)) {
            self.note(format!("the address of node {node} is lost"));
            self.addresses.lost.insert(address(node));
            self.taken_over_at = Duration::from_millis(self.now - START);
            self.publish_addresses();
        }
    }

    /// Returns whether the call's first address is dead, and has not returned.
    pub(crate) fn has_lost_address(&self) -> bool {
        self.down.contains(&address(NodeId(1)))
    }

    pub(super) fn restore_address(&mut self, node: NodeId) {
        self.down.remove(&address(node));
        if self.addresses.lost.remove(&address(node)) {
            self.publish_addresses();
        }
    }

    /// Gives the owner the outages and the addresses, in the order in which a node does.
    pub(super) fn publish_addresses(&mut self) {
        let Some(node) = self.holder.filter(|_| self.script().moves.is_some()) else { return };
        let Ok(history) = self.consensus.keyed::<ServiceHistory>(&[]);
        self.feed(node, Input::Outages(history.unwrap_or_default().outages.into()));
        if self.point.mutant == Mutant::KeepsAddress {
            return;
        }
        let addresses = Addresses { home: Some(address(node)), ..self.addresses.clone() };
        self.feed(node, Input::Addresses(Arc::new(addresses)));
    }

    /// Returns whether a peer may know this address. Its node forwards messages to the owner.
    pub(super) fn is_ours(&self, to: SocketAddr) -> bool {
        let nodes = if self.script().moves.is_some() { 3 } else { 1 };
        (1..=nodes).any(|node| address(NodeId(node)) == to)
    }

    pub(super) fn may_send_from(&self, from: SocketAddr) -> bool {
        self.is_ours(from) && !self.addresses.is_dead(from)
    }

    /// Returns a message as node 1 would send it. A retransmission may differ in nothing else.
    pub(super) fn at_first_address<'a>(&self, message: &'a UaMessage) -> Cow<'a, UaMessage> {
        if self.script().moves.is_none() {
            return Cow::Borrowed(message);
        }
        Cow::Owned(at_first_address(message, &[1, 2, 3].map(|node| address(NodeId(node)))))
    }
}
