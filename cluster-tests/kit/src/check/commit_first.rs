//! Checks "commit before you speak" from outside the engine: the log entry that a message depends
//! on must be applied before the message is sent, and retransmissions must be byte-identical.
//!
//! The checker sees only applied commands and sent datagrams.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdline_model::hash::fnv1a;
use holdline_model::{CallChange, CallCommand, Reply, Side};

use crate::peer::{UaMessage, UaMethod};

/// The committed state of each call, and the messages sent so far.
#[derive(Debug, Default)]
pub struct CommitFirst {
    /// Whether the peers give the switch no reason to reject a request without a commit.
    is_strict: bool,
    calls: BTreeMap<String, Committed>,
    /// The latest call by the caller's Call-ID.
    by_caller: BTreeMap<String, String>,
    /// The hash of each message's first transmission, by its identity.
    sent: BTreeMap<String, u64>,
}

/// The committed state of one call.
#[derive(Debug, Default)]
struct Committed {
    caller_call_id: String,
    late_offer: bool,
    /// Whether each target is tried in parallel with the previous one.
    parallel: Vec<bool>,
    attempt: u16,
    /// Parallel branches that have failed.
    over: BTreeSet<u16>,
    /// Whether a branch returned 6xx.
    declined: bool,
    /// Provisional responses with SDP.
    early: Vec<Bytes>,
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
    /// Re-INVITEs by sender and CSeq number: those committed as pending, and those with a final
    /// response.
    reinviting: BTreeSet<(Side, u32)>,
    reinvited: BTreeMap<(Side, u32), u16>,
    /// Whether the last re-INVITE's final response was acknowledged.
    reinvite_acked: bool,
    late_reinvite: bool,
    updated: BTreeSet<(Side, u32)>,
    /// Requests that the switch originated, by recipient and CSeq number.
    local_requests: BTreeSet<(Side, u32)>,
    /// Re-INVITEs that were rejected with 491 or 500.
    rejected: BTreeSet<(Side, u32)>,
}

impl Committed {
    /// Returns whether the target is being tried or has been tried.
    fn is_tried(&self, target: u16) -> bool {
        let after = usize::from(self.attempt) + 1..=usize::from(target);
        target <= self.attempt
            || after.into_iter().all(|index| self.parallel.get(index) == Some(&true))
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
            (Reply::Admitted(permit), _) => (false, permit.first),
            // Any other limited command changes nothing: a full target is skipped.
            (Reply::Limited(_), CallChange::Admit(_)) => (true, 0),
            _ => return,
        };
        if let CallChange::Admit(admit) = &command.change {
            self.by_caller.insert(admit.call_id.clone(), command.call.to_string());
        }
        let call = self.calls.entry(command.call.to_string()).or_default();
        call.limited |= limited;
        call.attempt = call.attempt.max(first);
        record(call, &command.change);
    }

    /// Checks a message that a node sent.
    pub fn sent(&mut self, message: &UaMessage) -> Option<String> {
        let hash = fnv1a(&message.raw);
        let first = *self.sent.entry(self.identity(message)).or_insert(hash);
        match self.missing(message) {
            Some(entry) => Some(format!("sent before committing {entry}: {}", message.brief())),
            None => (first != hash)
                .then(|| format!("retransmitted different bytes: {}", message.brief())),
        }
    }

    /// Returns the log entry that the message depends on, if it is not yet committed.
    fn missing(&mut self, message: &UaMessage) -> Option<&'static str> {
        // The tag of a stateless response need not belong to a call.
        let is_stateless = self.is_strict && message.tag("to").is_some_and(|it| it.ends_with('s'));
        let id = call_of(message).filter(|id| !is_stateless || self.calls.contains_key(*id));
        let id = id.or_else(|| self.by_caller.get(message.call_id()).map(String::as_str));
        match (message.status(), message.cseq().1, id.and_then(|id| self.calls.get_mut(id))) {
            (Some(400..), _, None) | (Some(200..=299), UaMethod::Options, None)
                if !self.is_strict =>
            {
                None
            }
            (_, _, None) => Some("the admission"),
            (Some(400..), method, _) if method != UaMethod::Invite && !self.is_strict => None,
            (Some(status), _, Some(call)) => missing_for_response(call, status, message),
            (None, _, Some(call)) => missing_for_request(call, message),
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

fn record(call: &mut Committed, change: &CallChange) {
    match change {
        CallChange::Admit(admit) => {
            call.caller_call_id.clone_from(&admit.call_id);
            call.cseq = admit.cseq;
            call.late_offer = admit.invite.ends_with(b"\r\n\r\n");
            call.parallel = admit.targets.iter().map(|target| target.parallel).collect();
        }
        CallChange::Attempt(attempt) => {
            call.attempt = call.attempt.max(attempt.index);
            let at = usize::from(attempt.index).min(call.parallel.len());
            call.parallel.splice(at..at, attempt.targets.iter().map(|target| target.parallel));
        }
        CallChange::BranchFailed(over) => {
            call.over.insert(over.attempt);
            call.declined |= over.best.as_ref().is_some_and(|best| best.status >= 600);
        }
        CallChange::Merged(_) => call.merged = true,
        CallChange::LocalRequest(request) => {
            call.local_requests.insert((request.to, request.cseq));
        }
        CallChange::Early(early) => call.early.push(early.response.clone()),
        CallChange::Cancel(_) => call.canceled = true,
        CallChange::Answer(_) => call.answered = true,
        CallChange::AckSeen(_) => call.ack_seen = true,
        CallChange::Fail(fail) => {
            call.failed = true;
            call.late_answer |= fail.late_answer.is_some();
        }
        CallChange::End(_) => call.ended = true,
        CallChange::Reinviting(change) => {
            call.reinviting.insert((change.from, change.cseq));
        }
        CallChange::Reinvited(change) => {
            call.reinvited.insert((change.from, change.cseq), change.status);
            call.late_reinvite = change.request.ends_with(b"\r\n\r\n");
            call.reinvite_acked = false;
        }
        CallChange::ReinviteAcked(_) => call.reinvite_acked = true,
        CallChange::Updated(change) => {
            call.updated.insert((change.from, change.cseq));
        }
        CallChange::Pracked(_) => call.pracked = true,
        CallChange::BranchesCanceled | CallChange::CseqAdvanced(_) | CallChange::Verified(_) => {}
    }
}

fn missing_for_response(
    call: &mut Committed,
    status: u16,
    message: &UaMessage,
) -> Option<&'static str> {
    let over = call.answered || call.failed;
    let from = if message.call_id() == call.caller_call_id { Side::Caller } else { Side::Callee };
    let key = (from, message.cseq().0);
    let is_in_dialog = from == Side::Callee || message.cseq().0 != call.cseq;
    if is_in_dialog && message.cseq().1.as_str() == "INVITE" {
        let (allowed, entry) = match status {
            // These rejections change no state.
            491 | 500 => {
                call.rejected.insert(key);
                (true, "")
            }
            100..=199 => (call.reinviting.contains(&key), "the pending re-INVITE"),
            487 | 408 if call.ended => (true, ""),
            _ => (call.reinvited.get(&key) == Some(&status), "the re-INVITE's final response"),
        };
        return (!allowed).then_some(entry);
    }
    let (allowed, entry) = match (status, message.cseq().1.as_str()) {
        (100..=199, "INVITE") if message.has_sdp() => {
            let body = &message.body;
            (call.early.iter().any(|early| early.ends_with(body)), "the provisional response")
        }
        (100..=199, "INVITE") => (true, ""),
        (200..=299, "INVITE") => (call.answered, "the answer"),
        (482, "INVITE") => (call.answered || call.merged, "the rejection of the copy"),
        (300..=699, "INVITE") => (call.failed || call.limited, "the failure or rejection"),
        (200, "CANCEL") if is_in_dialog => (true, ""),
        (200..=299, "UPDATE") => (call.updated.contains(&key), "the UPDATE"),
        (200..=299, "PRACK") => (call.pracked, "the PRACK"),
        (_, "INFO" | "REFER" | "NOTIFY" | "UPDATE") => (over, "the answer"),
        (200, "CANCEL") => (call.canceled || over, "the cancellation"),
        (200, "BYE") => (call.ended || call.canceled || call.failed, "the end of the call"),
        _ => (false, "anything (unexpected rejection)"),
    };
    (!allowed).then_some(entry)
}

fn missing_for_request(call: &Committed, message: &UaMessage) -> Option<&'static str> {
    let suffix = message.branch().split_once('.').map_or("", |(_, suffix)| suffix);
    let kind = suffix.chars().next().unwrap_or(' ');
    let target: u16 = suffix
        .get(1..)
        .map(|rest| rest.split('.').next().unwrap_or_default())
        .and_then(|rest| rest.parse().ok())
        .unwrap_or(0);
    if matches!(kind, 'p' | 'k') {
        return missing_for_passed(call, message, suffix);
    }
    let is_fork = suffix.contains('.');
    let given_up =
        call.attempt > target || call.failed || call.declined || call.over.contains(&target);
    // Once a parallel branch has answered, the others have lost.
    let has_lost = call.answered && call.is_tried(target);
    let (allowed, entry) = match (message.cseq().1.as_str(), kind) {
        ("INVITE", 'i') => (call.is_tried(target), "the attempt"),
        ("CANCEL", 'i') => (call.canceled || given_up || has_lost, "the cancellation"),
        ("ACK", 'i') => (given_up || has_lost, "the outcome of the failed attempt"),
        ("ACK" | "BYE", 'a' | 'y') if is_fork => {
            (given_up || call.answered, "the reason for ending the fork")
        }
        ("ACK", 'a') => {
            let offered = !call.late_offer || call.ack_seen || call.ended;
            ((call.answered && offered) || call.late_answer, "the answer or the caller's ACK")
        }
        ("OPTIONS" | "UPDATE", 'q') => {
            let to = if suffix.get(1..2) == Some("a") { Side::Caller } else { Side::Callee };
            (call.local_requests.contains(&(to, message.cseq().0)), "the CSeq of the local request")
        }
        ("BYE", 'y') => (call.ended || call.late_answer, "the end of the call"),
        _ => (false, "anything (unknown request)"),
    };
    (!allowed).then_some(entry)
}

/// Checks a relayed request. Its branch suffix encodes the destination side and the original CSeq
/// number.
fn missing_for_passed(call: &Committed, message: &UaMessage, suffix: &str) -> Option<&'static str> {
    let from = if suffix.get(1..2) == Some("a") { Side::Callee } else { Side::Caller };
    let number = suffix.get(2..).and_then(|number| number.parse().ok()).unwrap_or(0);
    let status = call.reinvited.get(&(from, number)).copied().unwrap_or(0);
    let kind = suffix.chars().next().unwrap_or(' ');
    let (allowed, entry) = match (message.cseq().1.as_str(), kind) {
        // The ACK is also allowed if the sender already got a rejection and will not retransmit.
        ("ACK", 'p') => {
            let rejected = call.rejected.contains(&(from, number));
            (status >= 300 || rejected, "the re-INVITE's final response")
        }
        ("ACK", 'k') => {
            let offered = !call.late_reinvite || call.reinvite_acked || call.ended;
            ((200..300).contains(&status) && offered, "the re-INVITE's final response or ACK")
        }
        ("INVITE" | "CANCEL" | "UPDATE" | "INFO" | "REFER" | "NOTIFY", 'p') => {
            (call.answered, "the answer")
        }
        ("PRACK", 'p') => (!call.early.is_empty(), "the provisional response"),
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
