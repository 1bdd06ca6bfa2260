//! Invariants of relayed calls:
//!
//! - No socket belongs to two active calls.
//! - The holder of a call's anchor has one session for it, on the call's sockets. No other node has
//!   one, and none outlives its call.
//! - Unless an offer or a move is pending, the session has the addresses, ports and keys of the SDP
//!   that the peers themselves have last exchanged, and connects the two.
//!
//! The first holds at all times. A relay follows the log with a delay, so a deviation from the others
//! counts once it has lasted for four checks in which its node was running and had caught up.
//! The node needs neither a lease nor a quorum for that.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdline_cluster::ownership::SlotTable;
use holdline_model::media::{CallMedia, Endpoint, Security, Session};
use holdline_model::{CallId, CallRecord, LegId, Phase, Side};
use holdline_peer::{Media, audio_address, sdes};

use crate::config;
use crate::host::Host;
use crate::invariants::checker::Checker;
use crate::relay;
use crate::user_agent::UserAgent;

/// The interval between checks.
pub(crate) const EVERY_MS: u64 = 250;
const CHECKS: u32 = 4;

/// Compares the relays' sessions with the reference state and with the peers.
#[derive(Debug, Default)]
pub struct Relays {
    /// The highest applied index at the previous check. A node that has reached it has caught up.
    applied: u64,
    /// The deviations of the previous check, each with the number of checks that it has lasted.
    deviations: BTreeMap<String, u32>,
    /// How often a session agreed with both peers, and had its committed latches.
    pub agreed: usize,
}

/// The active relayed calls, and the holders of their anchors.
struct Expected<'a> {
    calls: BTreeMap<CallId, (&'a CallRecord, &'a CallMedia)>,
    table: SlotTable,
    /// The caller, the callee and the failover trunk.
    peers: [&'a UserAgent; 3],
}

impl Relays {
    /// Performs one check, and returns the violations.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn check(
        &mut self,
        checker: &Checker,
        hosts: &[Host],
        peers: [&UserAgent; 3],
    ) -> anyhow::Result<Vec<String>> {
        let state = checker.state();
        let records = state.calls(None, usize::MAX)?.calls;
        let active = records.iter().filter(|record| record.end.is_none());
        let calls =
            active.filter_map(|record| Some((record.call, (record, record.media.as_deref()?))));
        let table = SlotTable::new(&state.slots(), &state.nodes());
        let expected = Expected { calls: calls.collect(), table, peers };

        let due = std::mem::replace(&mut self.applied, checker.applied());
        let before = std::mem::take(&mut self.deviations);
        for host in hosts.iter().filter(|host| has_caught_up(host, due)) {
            for (call, problem) in self.deviations_of(host, &expected) {
                let deviation = format!("{}: call {call} {problem}", host.id);
                let checks = before.get(&deviation).map_or(1, |checks| checks + 1);
                self.deviations.insert(deviation, checks);
            }
        }
        let mut violations = expected.shared_sockets();
        let lasting = self.deviations.iter().filter(|(_, checks)| **checks >= CHECKS);
        violations.extend(lasting.map(|(deviation, _)| deviation.clone()));
        Ok(violations)
    }

    fn deviations_of(&mut self, host: &Host, expected: &Expected<'_>) -> Vec<(CallId, String)> {
        let Some(relay) = host.relay() else { return Vec::new() };
        let sessions = relay.sessions();
        let me = Some(config::node_id(host.id.0));
        let is_held = |media: &CallMedia| {
            media.anchors().any(|anchor| expected.table.holder_of(anchor) == me)
        };
        let mut found = Vec::new();
        for session in &sessions {
            let problem = match expected.calls.get(&session.call) {
                None => "is not active, but has a session",
                Some((_, media)) if !is_held(media) => "has a session, but no anchor here",
                Some((_, media)) if !has_sockets_of(session, media) => "uses a foreign socket",
                Some(_) => continue,
            };
            found.push((session.call, problem.to_owned()));
        }
        let is_ready =
            host.within(|started, _| started.control.node.status().is_ready) == Some(true);
        if !relay.was_ready.fetch_or(is_ready, Ordering::Relaxed) {
            return found;
        }
        for (call, &(record, media)) in expected.calls.iter().filter(|(_, call)| is_held(call.1)) {
            let own: Vec<_> = sessions.iter().filter(|session| session.call == *call).collect();
            let [session] = own[..] else {
                found.push((*call, format!("has an anchor here, but {} sessions", own.len())));
                continue;
            };
            let is_current = expected.table.holder_of(media.anchor) == me;
            let Some(ends) = expected.settled_ends(record, media).filter(|_| is_current) else {
                continue;
            };
            let is_latched = |endpoint: &Endpoint| relay::is_latched(session, endpoint);
            match disagreement(session, ends) {
                Some(problem) => found.push((*call, problem)),
                None => self.agreed += usize::from(session.endpoints.iter().all(is_latched)),
            }
        }
        found
    }
}

impl<'a> Expected<'a> {
    fn shared_sockets(&self) -> Vec<String> {
        let mut users = BTreeMap::new();
        let mut shared = Vec::new();
        for (call, (_, media)) in &self.calls {
            for socket in media.sockets() {
                if let Some(other) = users.insert(socket, *call) {
                    shared.push(format!("{socket} belongs to the calls {other} and {call}"));
                }
            }
        }
        shared
    }

    /// Returns the legs of an established call with their peers' SDP, unless that is about to change.
    fn settled_ends(
        &self,
        record: &CallRecord,
        media: &CallMedia,
    ) -> Option<[(LegId, &'a Media); 2]> {
        let is_settled = record.phase == Phase::Confirmed
            && media.outdated.is_empty()
            && record.legs.iter().all(|leg| leg.offer().is_none());
        let [inbound, outbound] = record.connected_ends().filter(|_| is_settled)?;
        let [caller, callee, backup] = self.peers;
        let of_caller = caller.media(&record.call_id(Side::Caller))?;
        let call_id = record.call_id(Side::Callee);
        let of_callee = callee.media(&call_id).or_else(|| backup.media(&call_id))?;
        Some([(inbound.id, of_caller), (outbound.id, of_callee)])
    }
}

fn has_caught_up(host: &Host, index: u64) -> bool {
    !host.is_paused()
        && host.started().is_some_and(|node| node.raft.status().applied >= Some(index))
}

fn has_sockets_of(session: &Session, media: &CallMedia) -> bool {
    session.endpoints.iter().all(|endpoint| media.sockets().any(|socket| socket == endpoint.local))
}

/// Describes the first leg on which a session differs from what the peer has agreed to.
fn disagreement(session: &Session, [caller, callee]: [(LegId, &Media); 2]) -> Option<String> {
    [(caller, callee.0), (callee, caller.0)].into_iter().find_map(|((leg, sdp), other)| {
        let endpoint = session.endpoints.iter().find(|endpoint| endpoint.id() == (leg, 0));
        let agrees = endpoint.is_some_and(|endpoint| {
            endpoint.forward_to == Some(other) && matches_sdp(endpoint, sdp)
        });
        (!agrees).then(|| format!("disagrees with its peer: {endpoint:?} after {sdp:?}"))
    })
}

fn matches_sdp(endpoint: &Endpoint, sdp: &Media) -> bool {
    let Some(received) = sdp.remote.last() else { return false };
    let has_keys = match (&endpoint.security, sdes(received), sdes(&sdp.local)) {
        (Security::Plain, None, None) => true,
        (Security::Sdes(keys), Some((_, ours)), Some((_, theirs))) => {
            STANDARD.encode(&keys.local.0) == ours
                && keys.remote.iter().any(|remote| STANDARD.encode(&remote.key.0) == theirs)
        }
        _ => false,
    };
    has_keys
        && audio_address(received) == Some(endpoint.local)
        && audio_address(&sdp.local) == endpoint.remote
}
