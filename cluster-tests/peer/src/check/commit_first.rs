//! Checks "commit before you speak" from outside the engine: the log entry that a message depends
//! on must be applied before the message is sent, and retransmissions must be byte-identical.
//!
//! The checker sees only applied commands and sent datagrams.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdline_model::hash::{fnv1a, fnv1a_extend};
use holdline_model::negotiation::Carrier;
use holdline_model::{
    CallChange, CallCommand, Exchange, LegId, LegState, RecorderSession, Reply, ScriptChange, Step,
    Target,
};

use crate::{UaMessage, UaMethod};

/// What is wrong with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitViolation {
    /// It precedes the log entry that the text names.
    #[error("sent before committing {0}")]
    Early(&'static str),
    /// It is a provisional response whose SDP is in no committed one, although one with SDP is
    /// committed.
    #[error("sent other SDP than that of the committed provisional response")]
    OtherEarlySdp,
    #[error("retransmitted different bytes")]
    Altered,
    /// It is a retransmission that differs only in its body.
    #[error("retransmitted different bytes in the body")]
    AlteredBody,
}

/// The committed state of each call, and the messages sent so far.
#[derive(Debug, Default)]
pub struct CommitFirst {
    /// Whether the peers give the switch no reason to reject a request without a commit.
    is_strict: bool,
    calls: BTreeMap<String, Committed>,
    /// The latest call by the caller's Call-ID.
    by_caller: BTreeMap<String, String>,
    /// The hashes of the head and of the body of each message's first transmission, by its identity.
    sent: BTreeMap<String, [u64; 2]>,
}

/// The committed state of one call.
#[derive(Debug, Default)]
struct Committed {
    step: Step,
    caller_call_id: String,
    late_offer: bool,
    targets: Vec<Target>,
    attempt: u16,
    /// Parallel branches that have failed.
    over: BTreeSet<u16>,
    /// Whether a branch returned 6xx.
    declined: bool,
    /// Provisional responses with SDP.
    early: Vec<Bytes>,
    /// The versions of the relay's SDP that such responses to the caller have instead.
    early_versions: BTreeSet<u64>,
    pracked: bool,
    /// Whether a copy of the INVITE was rejected.
    merged: bool,
    canceled: bool,
    answered: bool,
    ack_seen: bool,
    failed: bool,
    /// Whether a limit rejected the call.
    limited: bool,
    late_answer: bool,
    ended: bool,
    cseq: u32,
    /// Re-INVITEs that were committed as pending, and those with a final response.
    reinviting: Vec<Exchange>,
    reinvited: Vec<(Exchange, u16)>,
    /// The legs whose last re-INVITE had no offer, and whose ACK is not yet committed.
    late_reinvites: BTreeSet<LegId>,
    updated: Vec<Exchange>,
    /// The CSeq numbers reserved for the switch's own requests.
    local_requests: BTreeSet<(LegId, u32)>,
    /// The switch's own re-INVITEs that have no committed outcome.
    offers: BTreeMap<LegId, u32>,
    /// Whether a re-INVITE was rejected with 491 or 500.
    has_rejected: bool,
    /// Targets that answered a party that the switch dialed, and whether their ACK must wait for an
    /// SDP answer.
    accepted: BTreeMap<u16, bool>,
    /// The number of targets that had been tried when dialing a party last failed.
    abandoned: u16,
    /// Whether a party has been dialed to replace another, and its SDP was accepted.
    has_joined: bool,
    /// The CSeq numbers of the REFERs that the switch carries out.
    refers: BTreeSet<u32>,
    /// Whether a party has hung up while it was being replaced.
    has_left: bool,
    /// The first target that was dialed from another address or by forwarding, or 0.
    redialed: u16,
    /// Whether a script has dialed a party, and whether the latest has yet to answer or fail.
    is_scripted: bool,
    is_ringing: bool,
    /// The number of targets that a script had dialed when the caller was answered.
    bridged: u16,
    /// Whether the script has hung up a party.
    has_dropped: bool,
    /// The legs that have been given another address. They may be sent an ACK unprompted.
    relocated: BTreeSet<LegId>,
    /// The canceled targets whose early dialog got a BYE, because their responses go to a lost
    /// address. No owner waits for their 487, so it may be acknowledged unprompted.
    released: BTreeSet<u16>,
    /// The sessions with SIPREC recorders, each as it was last committed.
    recorders: BTreeMap<LegId, RecorderSession>,
}

impl Committed {
    /// Returns whether the target is being tried or has been tried.
    fn is_tried(&self, target: u16) -> bool {
        let after = usize::from(self.attempt) + 1..=usize::from(target);
        target <= self.attempt
            || after
                .into_iter()
                .all(|index| self.targets.get(index).is_some_and(|later| later.parallel))
    }

    /// Replaces the untried targets, and moves on to the first of the new ones.
    fn start_party(&mut self, targets: &[Target]) {
        let tried = (0..).take_while(|index| self.is_tried(*index)).count();
        self.targets.truncate(tried);
        self.targets.extend_from_slice(targets);
        self.attempt = u16::try_from(tried).unwrap_or(u16::MAX);
    }

    /// Starts a party of a script, which shares the round of one that is still ringing.
    fn start_scripted(&mut self, targets: &[Target]) {
        let round = self.attempt;
        self.start_party(targets);
        if std::mem::replace(&mut self.is_ringing, true) {
            let first = std::mem::replace(&mut self.attempt, round);
            self.targets
                .get_mut(usize::from(first))
                .into_iter()
                .for_each(|target| target.parallel = true);
        }
        self.is_scripted = true;
    }

    /// Returns whether a response belongs to a request that followed the caller's INVITE.
    fn is_in_dialog(&self, response: &UaMessage) -> bool {
        response.call_id().starts_with("hl") || response.cseq().0 != self.cseq
    }

    /// Returns whether a response goes to the sender of a relayed request.
    fn is_response_in(&self, exchange: &Exchange, response: &UaMessage) -> bool {
        let party = match exchange.from {
            LegId::Inbound => None,
            LegId::Outbound(index) => {
                self.targets.get(usize::from(index)).map(|target| target.party)
            }
        };
        let is_leg = match party {
            None => response.call_id() == self.caller_call_id,
            Some(Target::CALLEE) => {
                response.call_id() != self.caller_call_id && response.call_id().ends_with('c')
            }
            Some(party) => response.call_id().ends_with(&format!("c{party}")),
        };
        is_leg && exchange.cseq == response.cseq().0
    }
}

impl CommitFirst {
    /// Creates a checker that also reports stateless rejections.
    #[must_use]
    pub fn strict() -> Self {
        Self { is_strict: true, ..Self::default() }
    }

    /// Records an applied command.
    pub fn commit(&mut self, command: &CallCommand, reply: &Reply) {
        let (limited, first) = match (reply, &command.change) {
            (Reply::Done | Reply::Ended(_), _) => (false, 0),
            (Reply::Granted(grant), _) => {
                (false, grant.permit.as_ref().map_or(0, |permit| permit.first))
            }
            // Any other limited command changes nothing: a full target is skipped.
            (Reply::Limited(_), CallChange::Admit(_)) => (true, 0),
            _ => return,
        };
        if let CallChange::Admit(admit) = &command.change {
            self.by_caller.insert(admit.call_id.clone(), command.call.to_string());
        }
        let call = self.calls.entry(command.call.to_string()).or_default();
        // A proposal whose outcome was unknown is applied again, without effect.
        if !limited && std::mem::replace(&mut call.step, command.step) == command.step {
            return;
        }
        call.limited |= limited;
        call.attempt = call.attempt.max(first);
        let states = command.media.iter().flat_map(|media| &media.negotiations);
        let early = states.filter_map(|state| state.carried_by(Carrier::Provisional));
        call.early_versions.extend(early.map(|sdp| sdp.version));
        record(call, &command.change);
    }

    /// Checks a message that a node sent.
    pub fn sent(&mut self, message: &UaMessage) -> Option<CommitViolation> {
        let hashes = [head_hash(message), fnv1a(&message.body)];
        let first = *self.sent.entry(self.identity(message)).or_insert(hashes);
        let altered = if first[0] == hashes[0] {
            CommitViolation::AlteredBody
        } else {
            CommitViolation::Altered
        };
        self.missing(message).or((first != hashes).then_some(altered))
    }

    /// Checks that the log entry that the message depends on is committed.
    fn missing(&mut self, message: &UaMessage) -> Option<CommitViolation> {
        // The tag of a stateless response need not belong to a call.
        let is_stateless =
            self.is_strict && message.tag("to").is_some_and(|tag| tag.ends_with('s'));
        let id = call_of(message).filter(|id| !is_stateless || self.calls.contains_key(*id));
        let id = id.or_else(|| self.by_caller.get(message.call_id()).map(String::as_str));
        match (message.status(), message.cseq().1, id.and_then(|id| self.calls.get_mut(id))) {
            (Some(400..), _, None) | (Some(200..=299), UaMethod::Options, None)
                if !self.is_strict =>
            {
                None
            }
            // A probe of a peer belongs to no call, and changes nothing.
            (None, UaMethod::Options, None) if message.tag("to").is_none() => None,
            (_, _, None) => Some(CommitViolation::Early("the admission")),
            (_, _, Some(call)) if recorder_party(message).is_some() => {
                let is_committed = is_committed_for_recorder(call, message);
                (!is_committed).then_some(CommitViolation::Early("the recorder's session"))
            }
            (Some(400..), method, _) if method != UaMethod::Invite && !self.is_strict => None,
            (Some(status), _, Some(call)) => missing_for_response(call, status, message)
                .map(CommitViolation::Early)
                .or_else(|| other_early_sdp(call, message)),
            (None, _, Some(call)) => missing_for_request(call, message).map(CommitViolation::Early),
        }
    }

    /// Returns a key that is equal for a message and its retransmissions.
    fn identity(&self, message: &UaMessage) -> String {
        let what = match message.status() {
            // A 491 may be generated locally or, after a takeover, relayed from the other side. Glare
            // changes no state (RFC 3261 section 14.1), so the two may differ.
            Some(491) => message.brief(),
            // Each parallel branch has its own tag, and a callee may change its early media.
            Some(status @ ..200) => {
                let body = if self.is_strict { 0 } else { fnv1a(&message.body) };
                format!("{status} {:?} {body}", message.tag("to"))
            }
            status => format!("{status:?}"),
        };
        format!("{what} {} {} {}", message.get("cseq"), message.call_id(), message.branch())
    }
}

#[expect(clippy::too_many_lines, reason = "it is one match over the changes")]
fn record(call: &mut Committed, change: &CallChange) {
    match change {
        CallChange::Admit(admit) => {
            call.caller_call_id.clone_from(&admit.call_id);
            call.cseq = admit.cseq;
            call.late_offer = has_no_body(&admit.invite);
            call.targets.clone_from(&admit.targets);
        }
        CallChange::Dial(dial) => {
            match dial.is_scripted() {
                true => call.start_scripted(&dial.targets),
                false => call.start_party(&dial.targets),
            }
            if dial.forwarder().is_none() && call.answered {
                call.late_offer = has_no_body(&dial.invite);
            } else if !call.answered {
                call.redialed = call.attempt;
            }
            let transfer = dial.transfer.as_ref();
            call.refers.extend(transfer.and_then(|transfer| Some(transfer.refer?.cseq)));
            call.canceled = false;
            call.declined = false;
            call.has_joined = false;
        }
        CallChange::Redial(targets) => {
            call.start_party(targets);
            call.redialed = call.attempt;
        }
        CallChange::Woken(woken) => {
            if let Some(target) = call.targets.get_mut(usize::from(woken.attempt)) {
                target.flow = woken.flow;
                target.asleep = None;
            }
        }
        CallChange::Relocated(relocated) => {
            call.offers.remove(&relocated.leg);
            call.relocated.insert(relocated.leg);
        }
        CallChange::Accepted(accepted) => {
            call.accepted.insert(accepted.attempt, call.late_offer);
            call.answered = true;
            call.is_ringing = false;
        }
        CallChange::Script(script) => {
            call.has_dropped |= matches!(**script, ScriptChange::Dropped { .. });
            call.has_left |= call.has_dropped;
        }
        CallChange::DialFailed(_) => {
            call.is_ringing = false;
            call.abandoned = u16::try_from(call.targets.len()).unwrap_or(u16::MAX)
        }
        CallChange::Offer(offer) => {
            call.local_requests.insert((offer.request.to, offer.request.cseq));
            call.offers.insert(offer.request.to, offer.request.cseq);
        }
        CallChange::OfferAnswered(answered) => {
            call.offers.remove(&answered.leg);
            call.has_joined |= answered.status < 300;
            // This commits the caller's SDP answer, as its ACK would have.
            call.ack_seen |=
                answered.status < 300 && answered.leg == LegId::Inbound && !answered.sdp.is_empty();
        }
        CallChange::Attempt(attempt) => {
            call.attempt = call.attempt.max(attempt.index);
            let at = usize::from(attempt.index).min(call.targets.len());
            call.targets.splice(at..at, attempt.targets.iter().cloned());
        }
        CallChange::BranchFailed(over) => {
            call.over.insert(over.attempt);
            let end =
                (0..).take_while(|index| call.is_tried(*index)).count().min(call.targets.len());
            let retry = over.retry.clone().map(|target| Target { parallel: true, ..target });
            call.targets.splice(end..end, retry);
            call.declined |= over.best.as_ref().is_some_and(|best| best.status >= 600);
        }
        CallChange::Merged(_) => call.merged = true,
        CallChange::Siprec(session) => {
            call.recorders.insert(session.leg.id, RecorderSession::clone(session));
        }
        CallChange::LocalRequest(request) | CallChange::DigitSent(Some(request)) => {
            call.local_requests.insert((request.to, request.cseq));
        }
        CallChange::Early(early) => call.early.push(early.response.clone()),
        CallChange::Cancel(_) => call.canceled = true,
        CallChange::Answer(_) => {
            call.answered = true;
            call.is_ringing = false;
            if call.is_scripted {
                let tried = (0..).take_while(|index| call.is_tried(*index)).count();
                call.bridged = u16::try_from(tried).unwrap_or(u16::MAX);
            }
        }
        CallChange::AckSeen(_) => call.ack_seen = true,
        CallChange::Fail(fail) => {
            call.failed = true;
            call.late_answer |= fail.late_answer.is_some();
        }
        CallChange::End(_) => call.ended = true,
        CallChange::Reinviting(reinvite) => call.reinviting.push(reinvite.exchange),
        CallChange::Reinvited(reinvited) => {
            let exchange = reinvited.reinvite.exchange;
            call.reinvited.push((exchange, reinvited.status));
            call.late_reinvites.remove(&exchange.from);
            call.late_reinvites
                .extend(has_no_body(&reinvited.reinvite.request).then_some(exchange.from));
        }
        CallChange::ReinviteAcked { from, .. } => _ = call.late_reinvites.remove(from),
        CallChange::Updated(updated) => call.updated.push(updated.exchange),
        CallChange::Pracked(_) => call.pracked = true,
        CallChange::Notify(notify) => {
            _ = call.local_requests.insert((notify.request.to, notify.request.cseq))
        }
        CallChange::Left(_) => call.has_left = true,
        CallChange::Link(link) => {
            call.start_party(std::slice::from_ref(&link.target));
            call.accepted.insert(call.attempt, false);
            call.has_joined = false;
        }
        CallChange::Released
        | CallChange::Surplus(_)
        | CallChange::Notified(_)
        | CallChange::Retargeted { .. }
        | CallChange::CseqAdvanced(_)
        | CallChange::Reserve
        | CallChange::Media
        | CallChange::Ordered(_)
        | CallChange::DigitSent(None)
        | CallChange::Recording(_)
        | CallChange::Interim
        | CallChange::Verified(_) => {}
    }
}

/// Returns the party in a message's Call-ID, if that is a SIPREC recorder.
fn recorder_party(message: &UaMessage) -> Option<u8> {
    let party = holdline_model::CallIdentifier::from_tag(message.call_id().as_bytes())?.party();
    party.filter(|party| *party >= RecorderSession::FIRST_PARTY)
}

fn is_committed_for_recorder(call: &Committed, message: &UaMessage) -> bool {
    let (cseq, method) = message.cseq();
    let party = recorder_party(message);
    call.recorders.values().filter(|session| Some(session.target.party) == party).any(|session| {
        let is_over = call.ended || !session.is_open();
        match (message.status(), method.as_str()) {
            (None, "INVITE") | (Some(400..), _) | (Some(_), "OPTIONS" | "CANCEL") => true,
            (None, "ACK") => is_over || session.leg.state != LegState::Inviting,
            (None, "UPDATE" | "OPTIONS") => {
                session.leg.dialog.iter().any(|dialog| dialog.local_cseq >= cseq)
            }
            (Some(_), "INVITE" | "UPDATE") => session.served >= Some(cseq),
            _ => is_over,
        }
    })
}

fn has_no_body(message: &[u8]) -> bool {
    message.ends_with(b"\r\n\r\n")
}

/// Hashes the start line and the headers, except the one that depends on the body.
fn head_hash(message: &UaMessage) -> u64 {
    let head = &message.raw[..message.raw.len() - message.body.len()];
    let lines = head.split(|byte| *byte == b'\n');
    lines.filter(|line| !line.starts_with(b"Content-Length:")).fold(fnv1a(&[]), fnv1a_extend)
}

fn other_early_sdp(call: &Committed, response: &UaMessage) -> Option<CommitViolation> {
    let is_early =
        matches!((response.status(), response.cseq().1), (Some(..200), UaMethod::Invite));
    let has_version = |version: &u64| {
        String::from_utf8_lossy(&response.body).contains(&format!(" {version} IN IP"))
    };
    let is_committed = || match call.early_versions.is_empty() {
        true => call.early.iter().any(|early| early.ends_with(&response.body)),
        false => call.early_versions.iter().any(has_version),
    };
    (is_early && response.has_sdp() && !call.is_in_dialog(response) && !is_committed())
        .then_some(CommitViolation::OtherEarlySdp)
}

fn missing_for_response(
    call: &mut Committed,
    status: u16,
    message: &UaMessage,
) -> Option<&'static str> {
    let over = call.answered || call.failed;
    let is_in_dialog = call.is_in_dialog(message);
    call.has_rejected |= is_in_dialog && matches!(status, 491 | 500);
    let is_it = |exchange: &Exchange| call.is_response_in(exchange, message);
    if is_in_dialog && message.cseq().1.as_str() == "INVITE" {
        let (allowed, entry) = match status {
            // These rejections change no state.
            491 | 500 => (true, ""),
            100..=199 => (call.reinviting.iter().any(is_it), "the pending re-INVITE"),
            // 481 is for a re-INVITE that has crossed the committed end.
            487 | 408 | 481 if call.ended => (true, ""),
            _ => (
                call.reinvited.iter().any(|outcome| is_it(&outcome.0) && outcome.1 == status),
                "the re-INVITE's final response",
            ),
        };
        return (!allowed).then_some(entry);
    }
    let (allowed, entry) = match (status, message.cseq().1.as_str()) {
        (100..=199, "INVITE") if message.has_sdp() => {
            (call.early.iter().any(|early| !has_no_body(early)), "the provisional response")
        }
        (100..=199, "INVITE") => (true, ""),
        (200..=299, "INVITE") => (call.answered, "the answer"),
        (482, "INVITE") => (call.answered || call.merged, "the rejection of the copy"),
        (300..=699, "INVITE") => (call.failed || call.limited, "the failure or rejection"),
        (200, "CANCEL") if is_in_dialog => (true, ""),
        (200..=299, "UPDATE") => (call.updated.iter().any(is_it), "the UPDATE"),
        (200..=299, "PRACK") => (call.pracked, "the PRACK"),
        (202, "REFER") => (call.refers.contains(&message.cseq().0), "the transfer"),
        (_, "INFO" | "REFER" | "NOTIFY" | "UPDATE") => (over, "the answer"),
        (200, "CANCEL") => (call.canceled || over, "the cancellation"),
        (200, "BYE") => (
            call.ended
                || call.has_left
                || call.canceled
                || call.failed
                || call.has_joined
                || call.abandoned > 0,
            "the end of the call",
        ),
        _ => (false, "anything (unexpected rejection)"),
    };
    (!allowed).then_some(entry)
}

fn missing_for_request(call: &mut Committed, message: &UaMessage) -> Option<&'static str> {
    let suffix = message.branch().split_once('.').map_or("", |(_, suffix)| suffix);
    let kind = suffix.chars().next().unwrap_or(' ');
    let target: u16 = suffix
        .get(1..)
        .map(|rest| rest.split('.').next().unwrap_or_default())
        .and_then(|rest| rest.parse().ok())
        .unwrap_or(0);
    if let Some((leg, _)) = suffix.get(1..).and_then(|rest| rest.split_once('-')) {
        let outbound = leg.strip_prefix('b').and_then(|index| index.parse().ok());
        return missing_in_dialog(
            call,
            message,
            kind,
            outbound.map_or(LegId::Inbound, LegId::Outbound),
        );
    }
    let is_fork = suffix.contains('.');
    if is_fork && kind == 'y' && call.canceled {
        call.released.insert(target);
    }
    let given_up = call.attempt.max(call.abandoned) > target
        || call.failed
        || call.ended
        || call.declined
        || call.over.contains(&target);
    // Once a parallel branch has answered, the others have lost.
    let party = |index: u16| call.targets.get(usize::from(index)).map(|target| target.party);
    let is_first_party = party(target).is_none_or(|party| party == Target::CALLEE)
        || target < call.bridged
        || (call.redialed > 0 && party(target) == party(call.redialed));
    let has_winner = (call.answered && is_first_party)
        || call.accepted.keys().any(|index| *index >= call.attempt);
    let has_lost = has_winner && call.is_tried(target);
    let (allowed, entry) = match (message.cseq().1.as_str(), kind) {
        ("INVITE", 'i') => (call.is_tried(target), "the attempt"),
        ("CANCEL", 'i') => (call.canceled || given_up || has_lost, "the cancellation"),
        ("ACK", 'i') => (
            given_up || has_lost || call.released.contains(&target),
            "the outcome of the failed attempt",
        ),
        ("ACK" | "BYE", 'a' | 'y') if is_fork => {
            (given_up || has_winner || call.canceled, "the reason for ending the fork")
        }
        ("ACK", 'a') => match call.accepted.get(&target) {
            Some(needs_answer) => (!needs_answer || call.has_joined || given_up, "the SDP answer"),
            None => {
                let offered = !call.late_offer || call.ack_seen || call.ended;
                let is_late = call.late_answer || call.abandoned > target;
                ((has_winner && offered) || is_late, "the answer or the caller's ACK")
            }
        },
        _ => (false, "anything (unknown request)"),
    };
    (!allowed).then_some(entry)
}

/// Checks an in-dialog request. Its branch shows whether it is relayed (`p`), the switch's own
/// (`q`, or `r` from another address), a BYE (`y`) or the ACK of a 2xx (`k`).
fn missing_in_dialog(
    call: &Committed,
    message: &UaMessage,
    kind: char,
    to: LegId,
) -> Option<&'static str> {
    let (cseq, method) = message.cseq();
    let is_own = call.local_requests.contains(&(to, cseq));
    let is_renumbered = call.local_requests.range((to, cseq)..=(to, u32::MAX)).next().is_some();
    let outcome =
        call.reinvited.iter().find(|(exchange, _)| (exchange.to, exchange.sent_cseq) == (to, cseq));
    // The response to a relayed re-INVITE is unknown, or the switch has given that request up.
    let is_unsettled = !is_own && outcome.is_none_or(|(_, status)| *status == 500);
    let (allowed, entry) = match (method.as_str(), kind, outcome) {
        ("ACK", ..) if call.ended || call.failed => (true, ""),
        ("ACK", 'k', _) if call.relocated.contains(&to) && is_unsettled => (true, ""),
        ("ACK", _, Some((exchange, status))) => {
            let is_last =
                call.reinvited.iter().rfind(|other| other.0.from == exchange.from) == outcome;
            let is_waiting =
                *status < 300 && is_last && call.late_reinvites.contains(&exchange.from);
            (
                (*status < 300) == (kind == 'k') && !is_waiting,
                "the re-INVITE's final response or ACK",
            )
        }
        ("ACK", ..) if is_own => (call.offers.get(&to) != Some(&cseq), "the answer to the offer"),
        // The same request is never relayed again: its sender has a rejection, or it is renumbered.
        ("ACK", ..) => {
            (call.has_rejected || is_renumbered, "the re-INVITE's final response or ACK")
        }
        ("INVITE" | "OPTIONS" | "UPDATE" | "NOTIFY" | "INFO", 'q', _) | ("OPTIONS", 'r', _) => {
            (is_own, "the CSeq of the local request")
        }
        ("INVITE" | "CANCEL" | "UPDATE" | "INFO" | "REFER" | "NOTIFY", 'p', _) => {
            (call.answered, "the answer")
        }
        ("PRACK", 'p', _) => (!call.early.is_empty(), "the provisional response"),
        ("BYE", 'y', _) => {
            let is_dialed =
                matches!(to, LegId::Outbound(target) if call.accepted.contains_key(&target));
            let has_left = (call.has_joined
                && !call.accepted.is_empty()
                && to != LegId::Outbound(call.attempt))
                || (is_dialed && call.failed)
                || (call.has_dropped && to != LegId::Inbound)
                || matches!(to, LegId::Outbound(target)
                    if (call.is_scripted || target >= call.attempt) && target < call.abandoned);
            (call.ended || call.late_answer || has_left, "the end of the call or of the leg")
        }
        _ => (false, "anything (unknown in-dialog request)"),
    };
    (!allowed).then_some(entry)
}

/// Returns the call ID from the first of the switch's call identifiers in the message.
fn call_of(message: &UaMessage) -> Option<&str> {
    let tags = [message.tag("to"), message.tag("from"), Some(message.call_id())];
    let tagged = tags.into_iter().flatten().filter_map(|identifier| identifier.strip_prefix("hl"));
    let branch = message.branch().strip_prefix("z9hG4bKhl");
    let mut identifiers = tagged.chain(branch).filter_map(|identifier| identifier.get(..20));
    identifiers.find(|id| id.bytes().all(|b| b.is_ascii_hexdigit()))
}
