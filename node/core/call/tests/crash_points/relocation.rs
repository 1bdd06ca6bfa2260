//! Checks a run in which an owner's address is lost with it, so that the call must move.
//!
//! Messages to the lost address are gone for good, so such a run cannot end exactly like its baseline.
//! The peers' own ledgers must show instead that the call stayed up until one of them hung up, that the
//! other learned of it, and that the bill agrees.

use std::time::Duration;

use holdline_model::{Cdr, Disposition, EndReason};
use holdline_peer::check::follows_from_lost_address;
use holdline_peer::{Anomaly, Entry, Kind, UaMethod, UaRole};

use super::party::Party;
use super::script::{Ignores, Moves};
use super::world::{START, World};

const ACK: Kind = Kind::Request(UaMethod::Ack);
const BYE: Kind = Kind::Request(UaMethod::Bye);

/// How soon a peer learns that the other has hung up, if both accept the move.
const PROMPTLY: Duration = Duration::from_secs(10);
/// The same otherwise: the BYE times out after 32 s, and the next probe finds that out.
const EVENTUALLY: Duration = Duration::from_secs(35);
/// How soon a successor sends what its predecessor has committed.
const RESEND: Duration = Duration::from_millis(100);
/// The tolerance of the billed duration.
const BILLING_ERROR: Duration = Duration::from_secs(3);
/// How long a provisional response may remain uncommitted, apart from the commit itself.
const LAZY_COMMIT: Duration = Duration::from_millis(550);

/// One call in one peer's ledger. A callee that is dialed again has two.
struct Dialog<'a> {
    party: &'a Party,
    entry: &'a Entry<Duration>,
}

impl Dialog<'_> {
    fn is_answered(&self) -> bool {
        self.entry.final_status() == Some(200)
    }

    /// Returns whether the 2xx was acknowledged before the dialog ended.
    fn was_established(&self) -> bool {
        let acked = self.entry.sent(ACK).filter(|_| self.party.role == UaRole::Caller);
        let acked = acked.or(self.entry.received(ACK));
        self.is_answered() && acked.is_some_and(|at| self.ended_at().is_none_or(|end| at < end))
    }

    fn ended_at(&self) -> Option<Duration> {
        self.entry.sent(BYE).into_iter().chain(self.entry.received(BYE)).min()
    }

    fn is_reachable(&self, world: &World) -> bool {
        !self.party.is_firewalled() || world.losses.is_empty()
    }

    fn has_timed_out(&self, method: UaMethod) -> bool {
        self.entry.anomalies.contains(&Anomaly::Unanswered(method))
    }
}

/// Returns the violations of a finished run.
pub(crate) fn violations(world: &World) -> Vec<String> {
    let dialogs = world
        .parties
        .iter()
        .flat_map(|party| party.ledger.entries().iter().map(move |entry| Dialog { party, entry }));
    let dialogs: Vec<Dialog<'_>> = dialogs.collect();
    // A re-INVITE that was sent to the lost address blocks its dialog until it times out.
    let is_stuck = dialogs.iter().any(|dialog| dialog.has_timed_out(UaMethod::Invite))
        || lacks_sdp_answer(world);
    let mut found = Vec::new();
    for dialog in dialogs.iter().filter(|dialog| dialog.is_reachable(world)) {
        let name = &dialog.party.name;
        let anomalies = dialog.entry.anomalies.iter();
        let anomalies = anomalies.filter(|anomaly| !is_excused(world, dialog, anomaly, is_stuck));
        found.extend(anomalies.map(|anomaly| format!("{name}: {anomaly:?}")));
        if dialog.entry.final_status().is_none_or(|status| status == 200) && !dialog.entry.over {
            found.push(format!("{name} is left connected or ringing"));
        }
    }
    let own: Vec<&Cdr> =
        world.consensus.cdrs.iter().filter(|cdr| cdr.details.kind.is_none()).collect();
    match own.as_slice() {
        // The owner crashed before it had admitted the call.
        [] if dialogs.len() == 1
            && dialogs[0]
                .entry
                .events
                .iter()
                .all(|event| event.kind == Kind::Request(UaMethod::Invite)) => {}
        [cdr] if cdr.disposition == Disposition::Answered => {
            found.extend(ending_violation(world, &dialogs, cdr, is_stuck));
        }
        [_] if dialogs[0].is_answered() => found.push("answered, but not billed".to_owned()),
        [_] => {}
        cdrs => found.push(format!("{} CDRs instead of one", cdrs.len())),
    }
    found
}

/// Returns whether the call has failed because the ACK of a re-INVITE carried an SDP answer to the
/// lost address.
fn lacks_sdp_answer(world: &World) -> bool {
    let has_timed_out = |cdr: &Cdr| cdr.cause.reason == EndReason::ReinviteAckTimeout;
    !world.losses.is_empty()
        && has_late_reinvite(world)
        && world.consensus.cdrs.first().is_some_and(has_timed_out)
}

pub(crate) fn has_late_reinvite(world: &World) -> bool {
    let plans = world.script().callers.iter().flat_map(|(_, plan)| &plan.in_dialog);
    plans
        .flat_map(|plan| plan.requests)
        .any(|request| request.method == UaMethod::Invite && !request.has_offer)
}

/// Returns whether a peer that does not accept the move has lost the relay that it knew.
fn loses_audio(world: &World) -> bool {
    let is_first_lost = world.losses.len() == world.takeovers as usize && world.takeovers > 0;
    // Only this peer lets a drain move the relay to the node that then crashes.
    let has_left = world.parties.iter().any(|party| party.ignores == Some(Ignores::OtherRelays));
    let is_lost = is_first_lost || (has_left && !world.losses.is_empty());
    world.script().relays && world.script().moves != Some(Moves::Always) && is_lost
}

/// Returns whether the peers must have audio, and had time to exchange SDP before the call ended.
pub(crate) fn has_settled(world: &World) -> bool {
    let settled_at = world.taken_over_at + PROMPTLY;
    let mut entries = world.parties.iter().flat_map(|party| party.ledger.entries());
    let are_gone = world.script().moves == Some(Moves::Never) && world.has_lost_address();
    !are_gone
        && !loses_audio(world)
        && !world.consensus.cdrs.is_empty()
        && !lacks_sdp_answer(world)
        && (world.takeovers == 0
            || entries.all(|entry| entry.sent(BYE).is_none_or(|at| at > settled_at)))
}

/// Returns whether the switch gave up a relayed re-INVITE, which it then acknowledges as a failure too.
fn was_told_to_retry(world: &World) -> bool {
    let mut entries = world.parties.iter().flat_map(|party| party.ledger.entries());
    entries.any(|entry| entry.received(Kind::Response(500, UaMethod::Invite)).is_some())
}

/// Returns whether an anomaly is the unavoidable result of losing an address.
fn is_excused(world: &World, dialog: &Dialog<'_>, anomaly: &Anomaly, is_stuck: bool) -> bool {
    let entry = dialog.entry;
    match anomaly {
        _ if !world.losses.is_empty() && follows_from_lost_address(entry, anomaly) => true,
        // After a drain, too, responses come from the new address. The world checks that nothing else
        // differs.
        Anomaly::WrongSource(_) | Anomaly::Altered(_) => world.takeovers > 0,
        // The REFER was sent to the lost address.
        Anomaly::Unanswered(UaMethod::Refer) => !world.losses.is_empty(),
        Anomaly::TagChanged => world.script().callees.len() > 1,
        Anomaly::Misaddressed(ACK) => !world.losses.is_empty() && was_told_to_retry(world),
        // A known limitation: the 2xx to a re-INVITE that no owner committed is acknowledged without
        // knowing that it carried the offer.
        Anomaly::NoSdp(ACK) => world.takeovers > 0 && has_late_reinvite(world),
        // The 2xx to our re-INVITE went to the second lost address, after the call had ended.
        Anomaly::NoAck
            if world.losses.len() > 1
                && entry.received(BYE).is_some_and(|at| at < world.taken_over_at + RESEND) =>
        {
            true
        }
        // The successor knows nothing of a re-INVITE or an early dialog that was not committed.
        Anomaly::NoAck if dialog.was_established() || lacks_sdp_answer(world) => is_stuck,
        Anomaly::NoAck => entry.events.first().is_some_and(|invite| {
            let committed_at = invite.at + LAZY_COMMIT + world.commit_delay();
            world
                .losses
                .iter()
                .any(|at| invite.at - Duration::from_millis(5) <= *at && *at < committed_at)
        }),
        _ => false,
    }
}

/// Checks who ended an answered call, how soon the other peer learned of it, and the bill.
fn ending_violation(
    world: &World,
    dialogs: &[Dialog<'_>],
    cdr: &Cdr,
    is_stuck: bool,
) -> Option<String> {
    let since_start = |at: u64| Duration::from_millis(at - START);
    let answered_at = since_start(cdr.answered_at?.0);
    let billed_until = answered_at + Duration::from_millis(cdr.duration_ms);
    let ends: Vec<_> = dialogs.iter().filter(|dialog| dialog.was_established()).collect();
    let takeovers = world.takeover_delay() * world.takeovers;
    let outage = takeovers + world.silent_delay() * world.takeovers;
    let first_loss = world.losses.first().copied();
    let last_loss = world.losses.last().copied().unwrap_or_default();
    if world.script().moves == Some(Moves::Never) && world.has_lost_address() {
        let is_late = billed_until > last_loss.max(answered_at) + takeovers + BILLING_ERROR;
        return is_late
            .then(|| format!("billed until {billed_until:?}, although both ends were gone"));
    }
    if loses_audio(world) && cdr.cause.reason == EndReason::MediaLost {
        let is_late = billed_until > last_loss.max(answered_at) + takeovers + BILLING_ERROR;
        return is_late.then(|| format!("billed until {billed_until:?}, although it was silent"));
    }
    // A party that is replaced leaves early, but two must stay, unless a script runs the call.
    let needed = if world.script().is_programmed() { 1 } else { ends.len().min(2) };
    let hung_up_at = ends.iter().filter_map(|dialog| dialog.entry.sent(BYE)).min();
    let stayed =
        |at| ends.iter().filter(|dialog| dialog.ended_at().is_none_or(|end| end >= at)).count();
    let Some(hung_up_at) = hung_up_at.filter(|at| stayed(*at) >= needed) else {
        // The 2xx may never have reached a caller behind a firewall.
        let is_dropped = ends.len() > 1 && !lacks_sdp_answer(world);
        return is_dropped.then(|| format!("the switch ended the call: {:?}", cdr.cause));
    };
    let is_prompt =
        world.losses.is_empty() || (world.script().moves == Some(Moves::Always) && !is_stuck);
    let deadline =
        hung_up_at.max(world.taken_over_at) + if is_prompt { PROMPTLY } else { EVENTUALLY };
    let mut reachable = ends.iter().filter(|dialog| dialog.is_reachable(world));
    if let Some(late) = reachable.find(|dialog| dialog.ended_at().is_none_or(|at| at > deadline)) {
        let name = &late.party.name;
        let at = late.ended_at();
        return Some(format!("{name} got the BYE of {hung_up_at:?} at {at:?}"));
    }
    let error = BILLING_ERROR + outage;
    // A peer that has not been up since the loss dates the end back to it.
    let since = first_loss.filter(|_| !is_prompt).map_or(hung_up_at, |at| at.min(hung_up_at));
    let until = if is_prompt { hung_up_at + error } else { deadline };
    (!(since.saturating_sub(error)..=until).contains(&billed_until))
        .then(|| format!("billed until {billed_until:?} instead of {hung_up_at:?}"))
}
