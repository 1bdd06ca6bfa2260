//! Sends the probes of [`crate::environment::peers`], and passes what they show to the calls and to
//! trunk health.

use holdline_model::{
    CallId, CallIdentifier, CallIdentifiers, CallRecord, Flow, LegId, Millis, Name, Target,
};
use holdline_routing::{CallOutcome, InviteOutcome, Reachability, probe_request};
use holdline_sip::header::in_uri::as_request_uri;
use holdline_sip::message::{Address, Uri};
use rand::Rng as _;

use super::CallEngine;
use crate::controller::CallInput;
use crate::controller::listing::peer_of;
use crate::environment::peers::Pace;
use crate::{Event, Output};

/// A peer's first probe comes in this period after its first call, so that it is soon known to respond.
/// The spread is for a takeover, which adds many peers at once.
const FIRST_PROBE_MS: u64 = 500;
const SPREAD_MS: u64 = 500;

impl CallEngine {
    /// Starts watching the peers that have just got a call, and notes those that have lost a dialog.
    pub(super) fn follow_peers(&mut self, now: Millis) {
        while let Some((flow, since)) = self.out.lost_dialogs.pop() {
            self.env.peers.lost_dialog(now, flow, since);
        }
        while let Some((flow, trunk)) = self.calls.peers.added.pop() {
            if self.env.peers.health(flow).is_some() {
                continue;
            }
            let Some(pace) = self.pace_of(&trunk) else { continue };
            // A server that dies around a takeover has no time to show this owner that it responds.
            let has_responded = self.env.routing.rescues(&trunk)
                && self.env.trunks.trunks.get(&trunk).is_some_and(|health| {
                    health.prober.is_some() && health.reachability != Reachability::Unreachable
                })
                && self.servers_of(&trunk).iter().any(|server| server.ip() == flow.peer.ip());
            let spread_ms = holdline_model::hash::mix(flow.peer.port().into()) % SPREAD_MS;
            let probe_at = now.plus_ms(FIRST_PROBE_MS + spread_ms);
            self.env.peers.watch(now, flow, trunk, pace, has_responded, probe_at);
        }
    }

    /// Returns `None` if the peers of a trunk are not to be sent OPTIONS.
    fn pace_of(&self, trunk: &Name) -> Option<Pace> {
        let interval = self.env.options.peer_probe_interval;
        let routing = &self.env.routing;
        let is_exempt = routing.trunk(trunk).is_some_and(|trunk| trunk.policy.alive.is_none());
        (!interval.is_zero() && !is_exempt).then(|| Pace::new(interval, routing.rescues(trunk)))
    }

    fn servers_of(&self, trunk: &Name) -> Vec<std::net::SocketAddr> {
        let servers = self.env.routing.trunk(trunk).map(|trunk| trunk.servers(&*self.env.names));
        servers.into_iter().flatten().map(|server| server.address).collect()
    }

    pub(super) fn tick_peers(&mut self, now: Millis) {
        for flow in self.env.peers.due(now) {
            let Some(trunk) = self.env.peers.trunk(flow).cloned() else { continue };
            let Some((calls, pace)) = self.calls.peers.of(flow).zip(self.pace_of(&trunk)) else {
                self.env.peers.forget(flow);
                continue;
            };
            let newest = calls.last().map(|(_, call)| *call);
            let due = self.env.peers.tick(now, flow, pace, calls);
            if let Some(bytes) = due.resend {
                self.out.outputs.push_back(Output::Send { flow: flow.of_trunk(&trunk), bytes });
            }
            if let Some(call) = newest.filter(|_| due.needs_probe) {
                self.probe(now, flow, &trunk, call);
            }
            if due.has_died {
                self.report_dead(now, flow);
            }
            for (call, since) in due.doubted {
                self.feed(now, call, CallInput::PeerDoubted { flow, since });
            }
        }
    }

    /// Probes a peer at the address that it has in one of its calls.
    fn probe(&mut self, now: Millis, flow: Flow, trunk: &Name, call: CallId) {
        if self.env.addresses.is_dead(flow.local) {
            return;
        }
        let uri = self.record(call).and_then(|record| next_hop(&record, flow));
        let Some((uri, key)) = uri.zip(self.registrar.directory.identifier_key()) else { return };
        // The slot in the branch brings the response to this engine.
        let id = CallId { slot: call.slot, nonce: self.rng.next_u64() };
        let branch = CallIdentifiers { call: id, signing_key: key.for_call(id) }.branch("w");
        let flow = flow.of_trunk(trunk);
        let local = self.env.routing.trunk(trunk).map(|trunk| &trunk.policy.local);
        let host = local.and_then(|local| local.advertise.as_ref());
        let contact = self.env.listeners.contact(flow, host);
        let number = self.rng.next_u64();
        let bytes = probe_request(&uri, &contact, &branch, &format!("probe.{number:016x}"), number);
        self.env.peers.sent(now, flow, id, self.env.options.timers, bytes.clone());
        self.out.outputs.push_back(Output::Send { flow, bytes });
    }

    /// Returns the peer whose probe in flight has this branch.
    pub(super) fn probed_by(&self, branch: &str) -> Option<Flow> {
        self.env.peers.probed_by(CallIdentifier::from_branch(branch.as_bytes())?.call)
    }

    /// Handles an ICMP error for a request on a leg of an established call.
    pub(super) fn leg_refused(&mut self, now: Millis, call: CallId, leg: LegId) {
        if let Some(flow) = self.record(call).and_then(|record| peer_of(&record, leg)) {
            self.peer_refused(now, flow);
        }
    }

    pub(super) fn peer_refused(&mut self, now: Millis, flow: Flow) {
        if self.env.peers.refused(now, flow) {
            self.report_dead(now, flow);
        }
    }

    /// Keeps new calls away from a dead peer, if that is where they would be sent.
    fn report_dead(&mut self, now: Millis, flow: Flow) {
        let Some(trunk) = self.env.peers.trunk(flow).cloned() else { return };
        let servers = self.servers_of(&trunk);
        if !servers.contains(&flow.peer) {
            return;
        }
        let result =
            if servers.len() > 1 { InviteOutcome::AddressFailed } else { InviteOutcome::Dead };
        let outcome = CallOutcome { trunk, tried_at: now, peer: flow.peer, customer: None, result };
        self.event(Event::Trunk(outcome));
    }
}

/// Returns the URI of the agent that a call's requests on `flow` reach first. Only a phone's has a user
/// part: a trunk might pass such a request on.
fn next_hop(record: &CallRecord, flow: Flow) -> Option<String> {
    let leg = record.ends.into_iter().flatten().find(|leg| peer_of(record, *leg) == Some(flow))?;
    let dialog = record.dialog(leg)?;
    let uri = match dialog.route_set.first() {
        Some(route) => Address::parse(route.as_bytes()).ok()?.uri,
        None if record.trunk_of(leg)?.as_str() == Target::USERS => {
            return Some(as_request_uri(&dialog.remote_target).to_owned());
        }
        None => &dialog.remote_target,
    };
    let uri = Uri::parse(uri).ok().filter(Uri::is_sip)?;
    let port = uri.port.map(|port| format!(":{port}")).unwrap_or_default();
    let transport = uri.param("transport").map(|name| format!(";transport={name}"));
    Some(format!("{}:{}{port}{}", uri.scheme, uri.host, transport.unwrap_or_default()))
}
