//! Sends requests larger than 1,300 bytes over TCP instead of UDP (RFC 3261 section 18.1.1), and
//! falls back to UDP if the connection fails.
//!
//! For an initial INVITE, TCP and UDP are two consecutive targets, so a new owner resumes at the
//! right one. Parallel targets stay on UDP, since a fallback would make one of them ring alone or
//! twice.
//!
//! A relayed in-dialog request changes only its Via. Its Contact, and thus the dialog's transport,
//! stays the same. After a takeover its sender retransmits it to the new owner.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdline_model::{
    Admit, CallId, CallRecord, Epoch, Flow, Millis, Step, Target, Transport, limits,
};
use holdline_sip::message::Message;

use crate::{CallEngine, CallOptions, messages};
use holdline_routing::Listeners;

/// Peers to which TCP recently failed, with the expiry of each entry. When full, the entry that
/// expires first is evicted.
#[derive(Debug, Default)]
pub(crate) struct WithoutTcp(BTreeMap<SocketAddr, Millis>);

impl WithoutTcp {
    fn has(&self, now: Millis, peer: SocketAddr) -> bool {
        self.0.get(&peer).is_some_and(|until| now < *until)
    }

    fn add(&mut self, now: Millis, peer: SocketAddr) {
        if self.0.len() >= MAX_PEERS && !self.0.contains_key(&peer) {
            let first = self.0.iter().min_by_key(|(_, until)| **until).map(|(peer, _)| *peer);
            if let Some(first) = first {
                self.0.remove(&first);
            }
        }
        self.0.insert(peer, now.plus_ms(FORGET_AFTER_MS));
    }
}

/// The policy for requests that are too large for UDP.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LargeRequests<'a> {
    is_on: bool,
    listeners: &'a Listeners,
    without_tcp: &'a WithoutTcp,
}

impl<'a> LargeRequests<'a> {
    pub(crate) const fn new(
        options: &CallOptions,
        listeners: &'a Listeners,
        without_tcp: &'a WithoutTcp,
    ) -> Self {
        Self { is_on: options.large_over_tcp, listeners, without_tcp }
    }

    /// Returns the TCP flow to use if `length` is too large for the UDP flow, we have a TCP
    /// listener, and TCP to the peer has not recently failed.
    pub(crate) fn instead(&self, now: Millis, flow: Flow, length: usize) -> Option<Flow> {
        let is_too_large = self.is_on && length > MAX_DATAGRAM_BYTES;
        self.over_tcp(now, flow).filter(|_| is_too_large)
    }

    fn over_tcp(&self, now: Millis, flow: Flow) -> Option<Flow> {
        if self.without_tcp.has(now, flow.peer) { None } else { self.known_over_tcp(flow) }
    }

    /// Returns the TCP equivalent of a UDP flow, ignoring recent TCP failures.
    pub(crate) fn known_over_tcp(&self, flow: Flow) -> Option<Flow> {
        if flow.transport != Transport::Udp {
            return None;
        }
        let local = self.listeners.known_address_for(flow.local, Transport::Tcp, flow.peer)?;
        Some(Flow { transport: Transport::Tcp, local, ..flow })
    }
}

impl CallEngine {
    /// Inserts a TCP target before each UDP target for which our INVITE would be too large.
    pub(crate) fn avoid_large_datagrams(
        &self,
        now: Millis,
        call: CallId,
        epoch: Epoch,
        admit: &mut Admit,
        invite: &Message,
    ) {
        // Fast path: our INVITE differs from the caller's mainly in Via, Contact and Route.
        if !self.env.options.large_over_tcp || invite.bytes().len() < MAX_DATAGRAM_BYTES / 2 {
            return;
        }
        let record = CallRecord::admitted(call, Step(0), epoch, now, admit);
        let mut targets = Vec::with_capacity(admit.targets.len());
        for (target, index) in admit.targets.drain(..).zip(0_u16..) {
            let is_alone = !record.is_branch(index);
            let is_too_large = || {
                let ours = messages::invite(&record, invite, index);
                is_alone && ours.is_some_and(|ours| ours.len() > MAX_DATAGRAM_BYTES)
            };
            if let Some(flow) =
                self.env.large().over_tcp(now, target.flow).filter(|_| is_too_large())
            {
                targets.push(Target { flow, ..target.clone() });
            }
            targets.push(target);
        }
        targets.truncate(limits::MAX_TARGETS);
        admit.targets = targets;
    }

    /// Records that a peer has no TCP, if the request that could not be sent was moved to TCP for
    /// its size.
    pub(crate) fn remember_without_tcp(&mut self, now: Millis, call: CallId, suffix: &str) {
        let peer = self.calls.get(call).and_then(|call| call.tried_over_tcp(suffix));
        if let Some(peer) = peer {
            self.env.without_tcp.add(now, peer);
        }
    }
}

/// The largest request sent over UDP: 200 bytes below a typical path MTU.
const MAX_DATAGRAM_BYTES: usize = 1_300;

/// How long TCP is not tried again after a failure.
const FORGET_AFTER_MS: u64 = 600_000;

/// The maximum number of entries in [`WithoutTcp`].
const MAX_PEERS: usize = 1_024;
