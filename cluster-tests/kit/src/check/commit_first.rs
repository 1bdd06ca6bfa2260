//! Checks "commit before you speak" from outside the engine: the log entry that a message depends
//! on must be applied before the message is sent, and retransmissions must be byte-identical.
//!
//! The checker sees only applied commands and sent datagrams.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdline_model::{CallChange, CallCommand, Reply, Side};

use super::text::Text;
use super::trace::TraceEntry;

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

/// Returns all violations in a trace.
pub(crate) fn violations(trace: &[TraceEntry]) -> Vec<String> {
    let mut calls: BTreeMap<String, Committed> = BTreeMap::new();
    let mut sent: BTreeMap<String, Bytes> = BTreeMap::new();
    let mut violations = Vec::new();
    for traced in trace {
        match traced {
            TraceEntry::Applied { command, reply, .. } => commit(&mut calls, command, reply),
            TraceEntry::Sent { bytes, node, .. } => {
                let Some(text) = Text::parse(bytes) else {
                    violations.push(format!("node {node} sent an unparsable message"));
                    continue;
                };
                if let Some(missing) = missing(&mut calls, &text) {
                    violations.push(format!(
                        "node {node} sent before committing {missing}: {}",
                        text.brief()
                    ));
                }
                let first = sent.entry(identity(&text)).or_insert_with(|| bytes.clone());
                if first != bytes {
                    violations.push(format!(
                        "node {node} retransmitted different bytes: {}",
                        text.brief()
                    ));
                }
            }
            TraceEntry::Peer { .. } | TraceEntry::Note { .. } => {}
        }
    }
    violations.extend(branches(trace));
    violations
}

fn commit(calls: &mut BTreeMap<String, Committed>, command: &CallCommand, reply: &Reply) {
    let (limited, first) = match (reply, &command.change) {
        (Reply::Done | Reply::Ended(_), _) => (false, 0),
        (Reply::Admitted(permit), _) => (false, permit.first),
        // Any other limited command changes nothing: a full target is skipped.
        (Reply::Limited(_), CallChange::Admit(_)) => (true, 0),
        _ => return,
    };
    let call = calls.entry(command.call.to_string()).or_default();
    call.limited |= limited;
    call.attempt = call.attempt.max(first);
    match &command.change {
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
        CallChange::BranchesCanceled | CallChange::Merged(_) | CallChange::Verified(_) => {}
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
        CallChange::CseqAdvanced(_) => {}
    }
}

/// Returns the log entry that the message depends on, if it is not yet committed.
fn missing(calls: &mut BTreeMap<String, Committed>, text: &Text) -> Option<&'static str> {
    let call =
        match call_of(text).filter(|id| !text.tag("To").ends_with('s') || calls.contains_key(id)) {
            Some(id) => calls.get_mut(&id),
            None => calls.values_mut().find(|call| call.caller_call_id == text.call_id()),
        };
    let Some(call) = call else { return Some("the admission") };
    match text.status() {
        Some(status) => missing_for_response(call, status, text),
        None => missing_for_request(call, text),
    }
}

fn missing_for_response(call: &mut Committed, status: u16, text: &Text) -> Option<&'static str> {
    let over = call.answered || call.failed;
    let from = if text.call_id() == call.caller_call_id { Side::Caller } else { Side::Callee };
    let key = (from, text.cseq().0);
    let is_in_dialog = from == Side::Callee || text.cseq().0 != call.cseq;
    if is_in_dialog && text.method() == "INVITE" {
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
    let (allowed, entry) = match (status, text.method()) {
        (100..=199, "INVITE") if text.has_sdp() => {
            let body = text.body.as_bytes();
            (call.early.iter().any(|early| early.ends_with(body)), "the provisional response")
        }
        (100..=199, "INVITE") => (true, ""),
        (200..=299, "INVITE") => (call.answered, "the answer"),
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

fn missing_for_request(call: &Committed, text: &Text) -> Option<&'static str> {
    let suffix = text.branch().split_once('.').map_or("", |(_, suffix)| suffix);
    let kind = suffix.chars().next().unwrap_or(' ');
    let target: u16 = suffix
        .get(1..)
        .map(|rest| rest.split('.').next().unwrap_or_default())
        .and_then(|rest| rest.parse().ok())
        .unwrap_or(0);
    if matches!(kind, 'p' | 'k') {
        return missing_for_passed(call, text, suffix);
    }
    let is_fork = suffix.contains('.');
    let given_up =
        call.attempt > target || call.failed || call.declined || call.over.contains(&target);
    // Once a parallel branch has answered, the others have lost.
    let has_lost = call.answered && call.is_tried(target);
    let (allowed, entry) = match (text.method(), kind) {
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
            (call.local_requests.contains(&(to, text.cseq().0)), "the CSeq of the local request")
        }
        ("BYE", 'y') => (call.ended || call.late_answer, "the end of the call"),
        _ => (false, "anything (unknown request)"),
    };
    (!allowed).then_some(entry)
}

/// Checks a relayed request. Its branch suffix encodes the destination side and the original CSeq
/// number.
fn missing_for_passed(call: &Committed, text: &Text, suffix: &str) -> Option<&'static str> {
    let from = if suffix.get(1..2) == Some("a") { Side::Callee } else { Side::Caller };
    let number = suffix.get(2..).and_then(|number| number.parse().ok()).unwrap_or(0);
    let status = call.reinvited.get(&(from, number)).copied().unwrap_or(0);
    let kind = suffix.chars().next().unwrap_or(' ');
    let (allowed, entry) = match (text.method(), kind) {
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

/// Returns the call ID from the first of our call identifiers in the message.
fn call_of(text: &Text) -> Option<String> {
    let tags = [text.tag("To"), text.tag("From"), text.call_id()];
    let tagged = tags.iter().filter_map(|identifier| identifier.strip_prefix("hl"));
    let branch = text.branch().strip_prefix("z9hG4bKhl");
    let mut identifiers = tagged.chain(branch).filter_map(|identifier| identifier.get(..20));
    identifiers.find(|id| id.bytes().all(|b| b.is_ascii_hexdigit())).map(str::to_owned)
}

/// Returns a key that is equal for retransmissions of the same message.
fn identity(text: &Text) -> String {
    let what = match text.status() {
        // A 491 may be generated locally or, after a takeover, relayed from the other side. Glare
        // changes no state (RFC 3261 section 14.1), so the two may differ.
        Some(491) => text.brief(),
        Some(status) => status.to_string(),
        None => text.method().to_owned(),
    };
    // Each parallel branch has its own tag.
    let is_early = text.status().is_some_and(|status| status < 200);
    let tag = if is_early { text.tag("To") } else { "" };
    format!("{what} {} {} {} {tag}", text.get("CSeq"), text.call_id(), text.branch())
}

/// Checks that all initial INVITEs to one target use the same branch.
fn branches(trace: &[TraceEntry]) -> Vec<String> {
    let mut by_target: BTreeMap<String, String> = BTreeMap::new();
    let mut violations = Vec::new();
    for traced in trace {
        let TraceEntry::Sent { to, bytes, .. } = traced else { continue };
        let Some(text) = Text::parse(bytes) else { continue };
        let is_in_dialog = !text.tag("To").is_empty();
        if text.status().is_some() || text.method() != "INVITE" || is_in_dialog {
            continue;
        }
        // A retry with credentials is a new transaction.
        let target = format!("{to} {}", text.get("Authorization"));
        let first = by_target.entry(target).or_insert_with(|| text.branch().to_owned());
        if first != text.branch() {
            violations.push(format!(
                "{to} received INVITEs with two different branches: {first}, {}",
                text.branch()
            ));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdline_model::NodeId;

    fn sent(text: &str) -> TraceEntry {
        let address = "10.1.0.1:5060".parse().expect("constant");
        let bytes = Bytes::from(text.to_owned());
        TraceEntry::Sent { at: 0, node: NodeId(1), from: address, to: address, bytes }
    }

    #[test]
    fn a_message_without_a_committed_entry_is_a_violation() {
        let trying = "SIP/2.0 100 Trying\r\nVia: SIP/2.0/UDP a;branch=z9hG4bKx\r\n\
            From: <sip:a@a>;tag=1\r\nTo: <sip:b@b>\r\nCall-ID: c\r\nCSeq: 1 INVITE\r\n\
            Content-Length: 0\r\n\r\n";
        assert_eq!(violations(&[sent(trying)]).len(), 1);
    }

    #[test]
    fn two_branches_to_one_target_are_a_violation() {
        let invite = |branch: &str| {
            sent(&format!(
                "INVITE sip:b@b SIP/2.0\r\nVia: SIP/2.0/UDP a;branch={branch}\r\n\
                 Call-ID: c\r\nCSeq: 1 INVITE\r\nContent-Length: 0\r\n\r\n"
            ))
        };
        assert_eq!(branches(&[invite("z9hG4bK1"), invite("z9hG4bK1")]).len(), 0);
        assert_eq!(branches(&[invite("z9hG4bK1"), invite("z9hG4bK2")]).len(), 1);
    }
}
