//! Checks the outcome of a run, both on its own and against the fault-free baseline.

use std::net::SocketAddr;

use holdline_kit::money::cents;
use holdline_model::{Disposition, EndReason, HangupBy, Money, limits};
use holdline_peer::{Anomaly, Kind, Media, UaMethod, UaRole};

use super::limit::Limit;
use super::node::Counts;
use super::party::{Party, PartyOutcome};
use super::point::Point;
use super::script::{Injection, Moves};
use super::trace::TraceEntry;
use super::world::{START, World};

const NO_SDP_ANSWER: Anomaly = Anomaly::NoSdp(Kind::Request(UaMethod::Ack));

/// The final state of the peers and the CDRs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    parties: Vec<PartyOutcome>,
    cdrs: Vec<CdrOutcome>,
    /// The CDRs of the parties to which the call was transferred or forwarded.
    charged: Vec<CdrOutcome>,
    /// The indexes of the peers that have each other's latest SDP.
    ends: Vec<[usize; 2]>,
}

/// The disposition, status and hang-up party of a CDR.
type CdrOutcome = (Disposition, u16, HangupBy);

impl Outcome {
    /// Compares two outcomes. If `lossy` is set, ignores messages that are not retransmitted and
    /// may be missed during loss or a long outage: provisional responses, and an ACK whose
    /// dialog has ended. [`super::party::Party::violations`] checks the ACK for a 2xx regardless.
    fn agrees_with(&self, expected: &Self, lossy: bool) -> bool {
        let core = |outcome: &Self| {
            let mut outcome = outcome.clone();
            for party in outcome.parties.iter_mut().filter(|_| lossy) {
                party.early_sdp = false;
                party.acked |= party.ended.is_some();
                party.reinvites_acked |= party.ended.is_some();
            }
            // `media_violations` checks these.
            outcome.ends.clear();
            outcome
        };
        core(self) == core(expected)
    }
}

/// A finished run.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) point: Point,
    pub(crate) outcome: Outcome,
    pub(crate) duration_ms: u64,
    is_ack_missing: bool,
    is_abandoned: bool,
    pub(crate) counts: Counts,
    pub(crate) second_counts: Counts,
    pub(crate) takeovers: u32,
    /// The most retransmissions that were reordered at one takeover.
    pub(crate) retransmissions: usize,
    pub(crate) violations: Vec<String>,
    pub(crate) trace: Vec<TraceEntry>,
}

/// Runs a point and applies all checks that need no baseline.
pub(crate) fn run(point: &Point) -> Run {
    let mut world = World::new(point);
    world.run();
    let outcome = outcome(&world);
    let mut violations = std::mem::take(&mut world.violations);
    violations.extend(match point.script.moves {
        Some(_) => super::relocation::violations(&world),
        None => violations_at_one_address(&world, &outcome),
    });
    violations.extend(media_violations(&world, &outcome));
    violations.extend(super::orders::violation(&world));
    if !world.consensus.calls.is_empty() {
        violations.push("calls remain in the replicated tables".to_owned());
    }
    Run {
        point: point.clone(),
        outcome,
        duration_ms: world
            .consensus
            .cdrs
            .iter()
            .rfind(|cdr| cdr.details.kind.is_none())
            .map_or(0, |cdr| cdr.duration_ms),
        is_ack_missing: world.consensus.cdrs.iter().any(|cdr| cdr.rating.is_ack_missing),
        is_abandoned: world
            .consensus
            .cdrs
            .iter()
            .any(|cdr| cdr.cause.reason == EndReason::Abandoned),
        counts: world.counts(),
        second_counts: world.second_counts(),
        takeovers: world.takeovers,
        retransmissions: world.retransmissions,
        violations,
        trace: std::mem::take(&mut world.trace),
    }
}

/// Checks a run in which the call's address moves with its slot.
fn violations_at_one_address(world: &World, outcome: &Outcome) -> Vec<String> {
    let script = world.script();
    let mut violations = contradictions(outcome, script.limit);
    violations.extend(cdr_violations(world, outcome));
    violations.extend(match script.is_programmed() {
        true => super::application::violations(world),
        false => transfer_violations(world),
    });
    violations.extend(money_violation(world));
    violations.extend(cost_violation(world, outcome));
    if script.reconfigured {
        violations.extend(super::versions::violations(world));
    }
    if script.signs {
        violations.extend(super::stir::violations(world));
    }
    let mut excused = Vec::new();
    // If all of a peer's ACKs are lost before its BYE, the switch never gets its SDP answer.
    excused.extend(world.is_lossy().then_some(NO_SDP_ANSWER));
    // Each callee has its own early dialog with the caller.
    excused.extend((script.callees.len() > 1).then_some(Anomaly::TagChanged));
    let is_in_order = world.is_in_order();
    violations
        .extend(world.parties.iter().flat_map(|party| party.violations(&excused, is_in_order)));
    violations
}

/// Returns the run's violations, including differences from the baseline. In a race script, any
/// consistent result is valid.
pub(crate) fn against(run: &Run, baseline: &Run) -> Vec<String> {
    let mut violations = run.violations.clone();
    if run.point.script.race {
        return violations;
    }
    let got = &run.outcome;
    let expected = &baseline.outcome;
    if let Some(moves) = run.point.script.moves {
        // A call that was admitted goes on, and its callee responds as before.
        let differs = got.cdrs.iter().zip(&expected.cdrs).any(|(one, other)| one.0 != other.0);
        violations.extend((differs && moves == Moves::Always).then(|| format!("{:?}", got.cdrs)));
        return violations;
    }
    let lossy = run.point.loss > 0 || run.point.takeover_ms > 600;
    if !got.agrees_with(expected, lossy) {
        violations.push(format!("{got:?}\n      instead of {expected:?}"));
    }
    let error_ms = run.duration_ms.abs_diff(baseline.duration_ms);
    // A successor retransmits the 2xx for T2 even after the ACK timeout, and the callee stays up.
    let resent_ms = if baseline.is_ack_missing { 4_000 * u64::from(run.takeovers) } else { 0 };
    let allowed_ms = allowed_duration_error_ms(run) + resent_ms;
    // A caller that ignores the answer is not billed if the fault has delayed its first response.
    let is_waived = run.is_abandoned && run.duration_ms == 0 && baseline.is_ack_missing;
    if error_ms > allowed_ms && !is_waived {
        violations.push(format!(
            "{} ms billed instead of {}: error {error_ms} ms, tolerance {allowed_ms} ms",
            run.duration_ms, baseline.duration_ms
        ));
    }
    violations
}

/// Returns the tolerance for the billed duration.
///
/// A single takeover adds its outage plus one second. With exponential backoff, a retransmission
/// may arrive only after twice the outage and may then hit the next outage, so slow or multiple
/// takeovers count four times. Packet loss may add a few retransmissions, and each unknown outcome
/// adds a commit.
fn allowed_duration_error_ms(run: &Run) -> u64 {
    let outage_ms = run.point.takeover_ms * u64::from(run.takeovers);
    let is_long = run.takeovers > 1 || run.point.takeover_ms > 600;
    let takeovers_ms = if is_long { 4 * outage_ms } else { outage_ms };
    let loss_ms = if run.point.loss > 0 { 12_000 } else { 0 };
    takeovers_ms + 1_000 + 2 * run.point.commit_ms + loss_ms
}

fn rtp_address(sdp: &[u8]) -> Option<SocketAddr> {
    let mut lines = std::str::from_utf8(sdp).ok()?.lines();
    let ip = lines.clone().find_map(|line| line.strip_prefix("c=IN IP4 "))?;
    let port = lines.find_map(|line| line.strip_prefix("m=audio ")?.split(' ').next())?;
    format!("{ip}:{port}").parse().ok()
}

/// Returns where the relay forwards the audio that a peer sends to the address in its last SDP.
fn relayed_to(world: &World, peer: &Media) -> Option<SocketAddr> {
    let local = rtp_address(peer.remote.last()?)?;
    let endpoints = &world.session.as_ref()?.endpoints;
    let from = endpoints.iter().find(|endpoint| endpoint.local == local)?;
    endpoints.iter().find(|endpoint| Some(endpoint.leg) == from.forward_to)?.remote
}

fn outcome(world: &World) -> Outcome {
    let cdrs = |is_charged| {
        let cdrs = world.cdrs().filter(move |cdr| cdr.details.kind.is_some() == is_charged);
        cdrs.map(|cdr| (cdr.disposition, cdr.cause.status, cdr.hangup_by)).collect()
    };
    let media = |index: usize| world.parties[index].media();
    let pairs = (0..world.parties.len()).flat_map(|one| (0..one).map(move |other| [other, one]));
    let reaches = |from: &Media, to: &Media| match world.script().relays {
        true => {
            relayed_to(world, from).is_some_and(|address| Some(address) == rtp_address(&to.local))
        }
        false => from.reaches(to),
    };
    let is_connected = |[one, other]: &[usize; 2]| {
        media(*one).zip(media(*other)).is_some_and(|(a, b)| reaches(a, b) && reaches(b, a))
    };
    Outcome {
        ends: pairs.filter(is_connected).collect(),
        parties: world.parties.iter().map(|party| party.outcome(world.is_lossy())).collect(),
        cdrs: cdrs(false),
        charged: cdrs(true),
    }
}

/// Returns inconsistencies between the caller, the callees and the CDR that no script allows.
fn contradictions(outcome: &Outcome, limit: Limit) -> Vec<String> {
    let mut violations = Vec::new();
    let callees = outcome.parties.iter().filter(|party| party.role == UaRole::Callee);
    // The first caller, if there is one, is the one that the CDR describes.
    let caller = outcome.parties.iter().find(|party| party.role == UaRole::Caller);
    let saw = |status| caller.is_none_or(|caller| caller.status == Some(status));
    if limit.may_reject() && outcome.cdrs.is_empty() {
        if !saw(limit.status()) || callees.clone().any(|callee| callee.has_call) {
            violations.push(format!("rejected, but the peers saw {:?}", outcome.parties));
        }
        return violations;
    }
    // A redirect to another number ends the call with its own CDR and starts a new call.
    let went_on = |cdr: &&CdrOutcome| matches!(cdr, (_, 300..=302, HangupBy::Switch));
    let cdrs: Vec<&CdrOutcome> = outcome.cdrs.iter().filter(|cdr| !went_on(cdr)).collect();
    let [(disposition, status, _)] = cdrs.as_slice() else {
        return vec![format!("{} CDRs instead of one", cdrs.len())];
    };
    let is_answered = *disposition == Disposition::Answered;
    if !saw(if is_answered { 200 } else { *status })
        || (!is_answered && caller.is_some_and(|caller| caller.ended.is_some()))
    {
        violations.push(format!(
            "billed as {disposition:?} with {status}, but the caller saw {caller:?}"
        ));
    }
    if is_answered && !callees.clone().any(|callee| callee.status == Some(200)) {
        violations.push("billed as answered, but no callee answered".to_owned());
    }
    for party in
        outcome.parties.iter().filter(|party| party.status == Some(200) && party.ended.is_none())
    {
        violations.push(format!("a peer is left connected: {party:?}"));
    }
    for callee in callees.filter(|callee| callee.has_call && !callee.never_reached_owner) {
        if callee.status.is_none() || !(callee.acked || callee.ended.is_some()) {
            violations.push(format!("a callee is left ringing: {callee:?}"));
        }
    }
    violations
}

/// Checks that the intended peers were invited, and that those of an answered call could hear each
/// other. In a race, the call may end in the middle of an offer/answer exchange.
fn media_violations(world: &World, outcome: &Outcome) -> Option<String> {
    let script = world.script();
    let is_answered = outcome.cdrs.iter().any(|cdr| cdr.0 == Disposition::Answered);
    let anomalies = world.parties.iter().flat_map(|party| party.ledger.anomalies());
    let lacks_answer = anomalies.into_iter().any(|(_, anomaly)| *anomaly == NO_SDP_ANSWER);
    // The peers of the scripts that name their ends make one offer at a time.
    let is_in_order = script.ends.is_some() && world.is_in_order();
    let mut media = world.parties.iter().filter_map(Party::media);
    if let Some(media) = media.find(|media| !media.has_one_origin(is_in_order)) {
        return Some(format!("the origin of the SDP changed: {:?}", media.remote));
    }
    if script.race
        || lacks_answer
        || (script.moves.is_some() && !super::relocation::has_settled(world))
    {
        return None;
    }
    // An order fails if its INVITE has been sent from an address that is then lost.
    let is_cut = |injection: &Injection| {
        world.losses.iter().any(|at| at.as_millis() >= injection.after_ms.into())
    };
    if script.injections.iter().any(is_cut) {
        return outcome.ends.is_empty().then(|| "no two peers have each other's SDP".to_owned());
    }
    if script.invites_all && outcome.parties.iter().any(|party| !party.has_call) {
        return Some("a callee was not invited".to_owned());
    }
    let is_right = match script.ends {
        Some(ends) => is_answered && outcome.ends == [ends],
        // An API call is answered before a second party is dialed.
        None => !is_answered || !outcome.ends.is_empty() || script.callers.is_empty(),
    };
    (!is_right).then(|| format!("the peers that have each other's SDP are {:?}", outcome.ends))
}

/// Checks that the target of a transfer is billed once if it was dialed, and that the transferor has
/// learned the outcome.
fn transfer_violations(world: &World) -> Vec<String> {
    let script = world.script();
    let mut violations = Vec::new();
    let charged = world.cdrs().filter(|cdr| cdr.details.kind.is_some());
    let billed: Vec<&str> = charged.map(|cdr| cdr.callee_call_id.as_str()).collect();
    let dialed = world.parties.last().and_then(|party| party.invite()).filter(|_| script.transfers);
    if billed.len() > 1 || dialed.is_some_and(|invite| billed != [invite.request.call_id()]) {
        violations.push(format!("the CDRs of the transfer name {billed:?}"));
    }
    let notified: Vec<_> =
        world.parties.iter().flat_map(|party| party.last_notifications()).collect();
    if script
        .notified
        .is_some_and(|status| notified != [format!("SIP/2.0 {status}\r\n").as_bytes()])
    {
        violations.push(format!("the transferor was notified of {notified:?}"));
    }
    violations
}

/// Checks that a prepaid call has spent the whole balance, and more only during an outage.
fn money_violation(world: &World) -> Option<String> {
    let Limit::Prepaid(paid) = world.script().limit else { return None };
    let account = world.consensus.account("acme");
    let cdrs = &world.consensus.cdrs;
    let charged: Money = cdrs.iter().filter_map(|cdr| cdr.rating.price).sum();
    let overrun: Money = cdrs.iter().map(|cdr| cdr.rating.overrun).sum();
    // A renewal and the end are two commits, and each takeover may repeat one.
    let delay = (world.takeover_delay() + world.commit_delay()) * world.takeovers;
    let had_outage = (delay + 2 * world.commit_delay()).as_millis() > limits::OUTAGE_MS.into();
    // If two parties pay, one may have reserved the last seconds, which the other could not. Lost
    // datagrams may end the call early.
    let unspent = cents(paid.into()) + overrun - charged;
    let is_right = account.balance() == cents(paid.into()) - charged
        && account.reserved == Money::ZERO
        && unspent >= Money::ZERO
        && (unspent <= cents(4) || world.is_lossy())
        && (had_outage || overrun == Money::ZERO);
    (!is_right).then(|| format!("{charged} charged with an overrun of {overrun}: {account:?}"))
}

/// Checks that no 2xx is in two CDRs, and that each of a carrier is in one. Only the callees of a
/// prepaid call are carriers.
fn cost_violation(world: &World, outcome: &Outcome) -> Option<String> {
    let callees = outcome.parties.iter().filter(|party| party.role == UaRole::Callee);
    let answers = callees.filter(|callee| callee.status == Some(200)).count();
    let costs = world.consensus.cdrs.iter().filter(|cdr| cdr.rating.cost_period.is_some()).count();
    let is_complete = matches!(world.script().limit, Limit::Prepaid(_)) && !world.is_lossy();
    (costs > answers || (is_complete && costs < answers))
        .then(|| format!("{costs} CDRs have the cost of {answers} answers"))
}

fn cdr_violations(world: &World, outcome: &Outcome) -> Vec<String> {
    let mut violations = Vec::new();
    let call_id =
        |index: usize| world.parties[index].invite().map(|invite| invite.request.call_id());
    for cdr in world.consensus.cdrs.iter().filter(|cdr| cdr.details.kind.is_none()) {
        if cdr.owners.len() != cdr.takeovers as usize + 1 || cdr.takeovers > world.takeovers {
            violations.push(format!("{} takeovers, owners {:?}", cdr.takeovers, cdr.owners));
        }
        // The CDR names the leg that started the call, and the last callee's.
        let is_connected =
            |ends: &[usize; 2]| ends.map(call_id).contains(&Some(&cdr.callee_call_id));
        let has_callee = match world.script().ends {
            // The caller is billed for the callee that it has dialed.
            _ if world.script().transfers || world.script().is_programmed() => {
                cdr.callee_call_id.ends_with('c')
            }
            Some(_) => outcome.ends.iter().all(is_connected),
            None => {
                cdr.callee_call_id.ends_with('c')
                    || call_id(world.parties.len() - 1) == Some(&cdr.callee_call_id)
            }
        };
        let caller = call_id(0).filter(|_| !world.script().callers.is_empty());
        if caller.is_some_and(|call_id| cdr.caller_call_id != call_id)
            || !cdr.callee_call_id.starts_with(&format!("hl{}", cdr.call))
            || !has_callee
            || cdr.tenant.as_str() != "acme"
            || cdr.started_at.0 < START
        {
            violations.push(format!("the CDR is wrong: {cdr:?}"));
        }
        if cdr.cause == EndReason::AckTimeout.cause(408)
            && (cdr.duration_ms == 0 || !cdr.rating.is_ack_missing)
        {
            violations.push(format!("a missing ACK is not billed or not flagged: {cdr:?}"));
        }
    }
    violations
}
