//! Invariants of a run between sites: what callers, callees and the bill may see. The limits are
//! those of "Losing a site" in `docs/concepts/guarantees.md`, and the exceptions are those of "What
//! cannot be saved" in `docs/concepts/internals/relocation.md`.
//!
//! A call is exempt from a rule only if its own datagrams show that an incident has hit it.

use std::collections::BTreeMap;

use holdline_cluster_tests::ua::{Anomaly, Entry, Kind, UaMethod, Way};
use holdline_kit::check::follows_from_lost_address;
use holdline_model::{Cdr, Relocation};

use super::ledgers::{self, Records};
use crate::config;
use crate::sites::{Condition, Incident, Layout};
use crate::user_agent::{Seen, UserAgent};
use crate::workload;

const INVITE: Kind = Kind::Request(UaMethod::Invite);
const ANSWER: Kind = Kind::Response(200, UaMethod::Invite);
const ACK: Kind = Kind::Request(UaMethod::Ack);
const BYE: Kind = Kind::Request(UaMethod::Bye);
const CANCEL: Kind = Kind::Request(UaMethod::Cancel);

/// Calls leave a lost address, and a BYE reaches the other party, within this time.
const MOVE_MS: u64 = 5_000;
/// The other party learns of a BYE that went to a lost address within this time.
const GAP_MS: u64 = 10_000;
/// The same if its sender has not accepted the move: probes must find out.
const STRANDED_MS: u64 = 100_000;
/// Two elections in a row can delay a BYE at a healthy site by this much, and the delay is billed
/// (`docs/concepts/guarantees.md`).
const TWO_ELECTIONS_MS: u64 = 8_000;
/// The tolerance of the billed duration.
const BILL_MS: u64 = 3_000;
/// An isolated site responds with 503 after this time.
const REJECT_MS: u64 = 3_000;
/// All sites take new calls this long after a path fails.
const PATH_MS: u64 = 10_000;
/// A node responds at a fixed address this long after it can be reached again.
const SILENCE_MS: u64 = 1_000;
/// A node takes new calls this long after its incident.
const RETURN_MS: u64 = 4_000;
/// What a node received this long before an incident may not be committed.
const COMMIT_MS: u64 = 400;
/// A provisional response is committed up to this much later.
const LAZY_MS: u64 = 500;

/// One dialog, as one user agent saw it.
#[derive(Clone, Copy)]
struct Party<'a> {
    entry: &'a Entry,
    wire: &'a [Seen],
}

impl<'a> Party<'a> {
    fn all(user_agent: &'a UserAgent) -> impl Iterator<Item = Self> {
        let entries = user_agent.ledger.entries().iter();
        entries.map(|entry| Self { entry, wire: user_agent.wire(&entry.call_id) })
    }

    fn first(&self, way: Way, kind: Kind) -> Option<Seen> {
        self.wire.iter().find(|it| (it.way, it.kind) == (way, kind)).copied()
    }

    fn at(&self, way: Way, kind: Kind) -> Option<u64> {
        self.first(way, kind).map(|it| it.at_ms)
    }

    fn ended_at(&self) -> Option<u64> {
        self.wire.iter().find(|it| it.kind == BYE).map(|it| it.at_ms)
    }

    fn accepts_moves(&self) -> bool {
        workload::accepts_moves(&self.entry.number, self.entry.role)
    }
}

struct Call<'a> {
    caller: Party<'a>,
    /// All dialogs with callees. There are several after a failover or a redial.
    legs: Vec<Party<'a>>,
    cdr: Option<&'a Cdr>,
}

impl<'a> Call<'a> {
    fn invite(&self) -> Seen {
        self.caller.wire[0]
    }

    /// Returns the caller and the callee, if both saw the answer.
    fn ends(&self) -> Option<[Party<'a>; 2]> {
        let cdr = self.cdr.filter(|_| self.caller.entry.final_status() == Some(200))?;
        let is_it = |leg: &&Party<'_>| {
            leg.entry.call_id == cdr.callee_call_id && leg.entry.final_status() == Some(200)
        };
        Some([self.caller, *self.legs.iter().find(is_it)?])
    }

    /// Returns the first BYE that an end sent, and that end.
    fn hang_up(&self) -> Option<(Seen, Party<'a>)> {
        let byes = self.ends()?.into_iter().filter_map(|it| Some((it.first(Way::Sent, BYE)?, it)));
        byes.min_by_key(|(bye, _)| bye.at_ms)
    }

    /// Returns when the last of its initial INVITE transactions was acknowledged.
    fn set_up_at(&self) -> u64 {
        let legs = self.legs.iter().map(|leg| leg.at(Way::Received, ACK));
        let acks = legs.chain([self.caller.at(Way::Sent, ACK)]);
        acks.map(|at| at.unwrap_or(u64::MAX)).max().unwrap_or(u64::MAX)
    }

    /// Describes the call for a violation, without retransmissions that follow each other.
    fn history(&self) -> String {
        let mut text = String::new();
        for party in std::iter::once(&self.caller).chain(&self.legs) {
            let mut wire = party.wire.to_vec();
            wire.dedup_by_key(|it| (it.way, it.kind, it.peer));
            let wire: Vec<_> = wire.iter().map(Seen::to_string).collect();
            text += &format!("\n      {:?}: {}", party.entry.role, wire.join(", "));
        }
        let cdr = self.cdr.map(|it| (it.duration_ms, it.relocation, &it.cause.text));
        format!("{text}\n      CDR: {cdr:?}")
    }
}

struct Checks<'a> {
    layout: Layout,
    incidents: &'a [Incident],
}

/// What was observed from outside the nodes during a run.
#[derive(Debug)]
pub struct Observed<'a> {
    pub caller: &'a UserAgent,
    pub callees: &'a [UserAgent],
    /// The times at which a node was not ready, each with that node.
    pub unready: &'a [(u64, usize)],
}

/// Returns the violations of a finished run, including those of [`ledgers::ended`].
#[must_use]
pub fn violations(
    layout: Layout,
    incidents: &[Incident],
    observed: &Observed<'_>,
    records: &Records,
) -> Vec<String> {
    let checks = Checks { layout, incidents };
    let mut legs = BTreeMap::<&str, Vec<Party<'_>>>::new();
    for leg in observed.callees.iter().flat_map(Party::all) {
        legs.entry(&leg.entry.number).or_default().push(leg);
    }
    let mut violations = Vec::new();
    for caller in Party::all(observed.caller) {
        let number = caller.entry.number.as_str();
        let cdr = records.get(&caller.entry.call_id).and_then(|cdrs| cdrs.first());
        let call = Call { caller, legs: legs.remove(number).unwrap_or_default(), cdr };
        let rules = [
            ("new calls", checks.outcome(&call)),
            ("ringing", checks.ringing(&call)),
            ("moved", checks.moved(&call)),
            ("kept", checks.kept(&call)),
            ("billed", checks.billed(&call)),
        ];
        let broken = rules.into_iter().filter_map(|(rule, it)| Some(format!("{rule}: {}", it?)));
        let mut found: Vec<_> = broken.collect();
        for party in std::iter::once(&call.caller).chain(&call.legs) {
            found.extend(ledgers::ended(party.entry, |it| checks.is_excused(&call, party, it)));
        }
        if !found.is_empty() {
            violations.push(format!("sites: {number}: {}{}", found.join("; "), call.history()));
        }
    }
    violations.extend(observed.caller.pings().filter_map(|ping| checks.on_air(ping)));
    let unready = observed.unready.iter().find(|(at, node)| checks.is_healthy(*node, *at, *at));
    violations.extend(unready.map(|(at, node)| format!("sites: h{node} was not ready at {at} ms")));
    violations
}

/// Returns the number of CDRs of calls that had to move.
#[must_use]
pub fn moved_calls(records: &Records) -> usize {
    records.values().flatten().filter(|cdr| cdr.relocation != Relocation::None).count()
}

impl Checks<'_> {
    /// Returns the incidents that affect a node at any time in a period.
    fn of_node(&self, node: usize, from: u64, to: u64) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(move |it| {
            it.nodes.contains(&node)
                && to.saturating_add(COMMIT_MS) >= it.from_ms
                && from <= it.to_ms.saturating_add(RETURN_MS)
        })
    }

    fn is_healthy(&self, node: usize, from: u64, to: u64) -> bool {
        self.of_node(node, from, to).next().is_none()
    }

    /// Returns the incident at the address of a datagram, at its time.
    fn hit(&self, seen: Seen) -> Option<&Incident> {
        self.of_node(node_of(seen), seen.at_ms, seen.at_ms).next()
    }

    /// Returns whether an incident certainly makes the calls leave its addresses.
    fn loses_addresses(&self, incident: &Incident) -> bool {
        let mut others = (0..self.layout.nodes).filter(|it| !incident.nodes.contains(it));
        matches!(incident.condition, Condition::Off | Condition::Isolated)
            && !others.any(|other| self.layout.can_hold(other, incident.nodes[0]))
    }

    /// Returns the incident that takes away the address of a datagram, then or later.
    fn loss_of(&self, seen: Seen) -> Option<&Incident> {
        let mut incidents = self.of_node(node_of(seen), seen.at_ms, u64::MAX);
        incidents.find(|it| self.loses_addresses(it) && seen.at_ms < it.from_ms + COMMIT_MS)
    }

    /// Returns when the calls must have left all lost addresses. A second loss restarts the move.
    fn moved_by(&self) -> u64 {
        self.incidents.last().map_or(0, |it| it.from_ms + MOVE_MS)
    }

    /// Returns whether an incident affected one of the call's addresses in a period.
    fn was_hit(&self, call: &Call<'_>, from: u64, to: u64) -> bool {
        let mut wire = call.legs.iter().flat_map(|leg| leg.wire).chain(call.caller.wire);
        wire.any(|seen| !self.is_healthy(node_of(*seen), from, to))
    }

    /// Returns the status that a node owes to a request that lasts for a period. 200 stands for
    /// normal service.
    fn owed(&self, node: usize, from: u64, to: u64) -> Option<u16> {
        let Some(incident) = self.of_node(node, from, to).next() else { return Some(200) };
        let is_within = to + COMMIT_MS < incident.to_ms;
        match (incident.condition, from.saturating_sub(incident.from_ms)) {
            (Condition::Isolated, REJECT_MS..) if is_within && self.is_fixed(node) => Some(503),
            (Condition::PathDown, PATH_MS..) => Some(200),
            _ => None,
        }
    }

    fn is_fixed(&self, node: usize) -> bool {
        (0..self.layout.nodes).all(|other| other == node || !self.layout.can_hold(other, node))
    }

    /// A call ends as its callee decides, unless an incident kept it from being admitted.
    fn outcome(&self, call: &Call<'_>) -> Option<String> {
        let (invite, entry) = (call.invite(), call.caller.entry);
        let is_trying = |it: &Seen| matches!(it.kind, Kind::Response(..200, UaMethod::Invite));
        // A CANCEL goes to the address of its INVITE.
        let is_cancel_lost = call.caller.first(Way::Sent, CANCEL).and_then(|it| self.hit(it));
        let is_admitted = call.caller.wire.iter().any(is_trying);
        let expected = match self.owed(node_of(invite), invite.at_ms, invite.at_ms) {
            Some(503) => 503,
            _ if is_cancel_lost.is_some() => return None,
            None if !is_admitted => return None,
            _ => workload::status(&entry.number),
        };
        let status = entry.final_status();
        (status != Some(expected)).then(|| format!("got {status:?} instead of {expected}"))
    }

    /// A callee that was dialed from a lost address is connected or released.
    fn ringing(&self, call: &Call<'_>) -> Option<String> {
        let callee = call.ends().map(|[_, callee]| &callee.entry.call_id);
        let is_left = |leg: &&Party<'_>| {
            let is_end = |it: &&Seen| {
                [BYE, CANCEL].contains(&it.kind) || matches!(it.kind, Kind::Response(300.., _))
            };
            let released_at = leg.wire.iter().find(is_end).map_or(u64::MAX, |it| it.at_ms);
            self.loss_of(leg.wire[0]).is_some()
                && released_at > self.moved_by()
                && !self.is_unknown(leg)
        };
        let left = call.legs.iter().filter(|leg| Some(&leg.entry.call_id) != callee).find(is_left);
        left.map(|_| format!("a callee was not released by {} ms", self.moved_by()))
    }

    /// Returns whether a callee answered without any committed provisional response.
    fn is_unknown(&self, leg: &Party<'_>) -> bool {
        let invite = leg.wire[0];
        let mut incidents = self.of_node(node_of(invite), invite.at_ms, invite.at_ms + LAZY_MS);
        leg.entry.final_status() == Some(200)
            && leg.first(Way::Received, ACK).is_none()
            && incidents.any(|it| invite.at_ms < it.from_ms + COMMIT_MS)
    }

    /// Both ends of an established call get a re-INVITE from an address that works, and the CDR
    /// shows whether they accepted it.
    fn moved(&self, call: &Call<'_>) -> Option<String> {
        let (ends, cdr, deadline) = (call.ends()?, call.cdr?, self.moved_by());
        let loss = self.loss_of(call.invite())?;
        let ended_at = ends.iter().filter_map(Party::ended_at).min()?;
        if call.set_up_at().saturating_add(COMMIT_MS) > loss.from_ms || ended_at <= deadline {
            return None;
        }
        let is_move = |it: &Seen| {
            (it.way, it.kind) == (Way::Received, INVITE)
                && (loss.from_ms..=deadline).contains(&it.at_ms)
                && self.loss_of(*it).is_none()
        };
        if let Some(end) = ends.iter().find(|end| !end.wire.iter().any(is_move)) {
            return Some(format!("the {:?} got no re-INVITE by {deadline} ms", end.entry.role));
        }
        let is_accepted = ends.iter().all(Party::accepts_moves);
        let has_settled = ended_at > deadline + COMMIT_MS;
        let is_right = cdr.relocation != Relocation::None
            && (cdr.relocation == Relocation::Moved) == is_accepted;
        (has_settled && !is_right).then(|| format!("the CDR shows {:?}", cdr.relocation))
    }

    /// Returns the time within which the switch must learn of a BYE. A drain excuses no delay.
    fn bye_limit(&self, bye: Seen, sender: &Party<'_>) -> u64 {
        match self.hit(bye).map(|it| it.condition) {
            Some(_) if !sender.accepts_moves() => STRANDED_MS,
            None if self.is_during_two_losses(bye) => TWO_ELECTIONS_MS,
            Some(Condition::Restarting) | None => MOVE_MS,
            Some(_) => GAP_MS,
        }
    }

    fn is_during_two_losses(&self, seen: Seen) -> bool {
        self.incidents.iter().filter(|it| it.condition == Condition::Off).count() > 1
            && (self.incidents[0].from_ms..self.moved_by()).contains(&seen.at_ms)
    }

    /// An answered call lasts until one end hangs up, and the other end then gets a BYE.
    fn kept(&self, call: &Call<'_>) -> Option<String> {
        let ends = call.ends()?;
        let ended_at = ends.map(|end| end.ended_at().unwrap_or(u64::MAX));
        let Some((bye, sender)) =
            call.hang_up().filter(|it| ended_at.iter().all(|at| it.0.at_ms <= *at))
        else {
            return Some("the switch ended the call".to_owned());
        };
        // The delay of a second loss adds to that of the first.
        let since = self.hit(bye).map_or(bye.at_ms, |_| self.last_loss().max(bye.at_ms));
        let deadline = since + self.bye_limit(bye, &sender);
        let is_late = ended_at.iter().any(|at| *at > deadline);
        is_late.then(|| format!("the other end got no BYE by {deadline} ms"))
    }

    fn last_loss(&self) -> u64 {
        self.incidents.iter().rfind(|it| it.condition == Condition::Off).map_or(0, |it| it.from_ms)
    }

    /// A call is billed from its answer to the first BYE, and not at all if it never connected.
    fn billed(&self, call: &Call<'_>) -> Option<String> {
        let billed = call.cdr?.duration_ms;
        let Some(([caller, callee], (bye, sender))) = call.ends().zip(call.hang_up()) else {
            let is_wrong = billed > 0 && call.ends().is_none();
            return is_wrong.then(|| format!("{billed} ms, although it never connected"));
        };
        let (from, to) = (callee.at(Way::Sent, ANSWER)?, caller.at(Way::Received, ANSWER)?);
        let (earliest, excess) = match (self.hit(bye), self.bye_limit(bye, &sender)) {
            (None, TWO_ELECTIONS_MS) => (bye.at_ms, TWO_ELECTIONS_MS),
            (None, _) | (_, MOVE_MS) => (bye.at_ms, BILL_MS),
            // A 481 dates the end back to the start of the outage.
            (Some(it), GAP_MS) if self.loses_addresses(it) => (self.incidents[0].from_ms, BILL_MS),
            // The call is billed until the BYE is retransmitted, or a probe fails.
            (Some(_), limit) => (self.incidents[0].from_ms, limit),
        };
        let earliest = earliest.min(bye.at_ms);
        let allowed = earliest.saturating_sub(to + BILL_MS)..=bye.at_ms - from + excess;
        (!allowed.contains(&billed)).then(|| format!("{billed} ms instead of {allowed:?}"))
    }

    fn is_excused(&self, call: &Call<'_>, party: &Party<'_>, anomaly: &Anomaly) -> bool {
        let placed_at = call.invite().at_ms;
        let is_bye_hit = |it: &Party<'_>| {
            let mut byes = it.wire.iter().filter(|it| it.kind == BYE);
            byes.any(|bye| self.hit(*bye).is_some())
        };
        let is_interrupted = self.was_hit(call, placed_at, call.set_up_at())
            || call.legs.iter().chain([&call.caller]).any(is_bye_hit);
        let is_hit = self.was_hit(call, placed_at, u64::MAX);
        let is_unacked = self.is_unknown(party);
        match anomaly {
            _ if self.layout.is_one_scope() => false,
            // An ACK for a failure is not committed, so a successor repeats the failure, from its own
            // address. `CommitFirst` checks that nothing else differs.
            Anomaly::WrongSource(_) | Anomaly::Altered(_) => is_hit,
            // A re-INVITE that gets no response is acknowledged unprompted.
            Anomaly::Unexpected(ACK) if !party.accepts_moves() && is_hit => true,
            // So is the last one before a second loss, whose 200 may have gone to that address.
            Anomaly::Unexpected(ACK) if self.incidents.len() > 1 && is_hit => true,
            // Such a callee hangs up, perhaps after the address has returned.
            Anomaly::NoAck | Anomaly::DoesNotExist(UaMethod::Bye) if is_unacked => true,
            _ => is_interrupted && follows_from_lost_address(party.entry, anomaly),
        }
    }

    /// A healthy node responds to OPTIONS with 200. A running node never ignores it at a fixed address.
    fn on_air(&self, ping: &[Seen]) -> Option<String> {
        let (request, node) = (ping[0], node_of(ping[0]));
        let status = ping.iter().find_map(|it| match it.kind {
            Kind::Response(status, _) => Some(status),
            Kind::Request(_) => None,
        });
        let may_be_silent = self.hit(request).is_some_and(|it| match it.condition {
            _ if !self.is_fixed(node) => true,
            Condition::Isolated | Condition::PathDown => false,
            _ => request.at_ms < it.to_ms + SILENCE_MS,
        });
        let is_right = match self.owed(node, request.at_ms, request.at_ms) {
            None => status.is_some() || may_be_silent,
            owed => status == owed,
        };
        (!is_right).then(|| format!("sites: on air: {request} got {status:?}"))
    }
}

fn node_of(seen: Seen) -> usize {
    config::sip_node(seen.peer).unwrap_or(usize::MAX)
}
