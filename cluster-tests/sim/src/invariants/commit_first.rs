//! Invariant: commit before you speak. A node sends a message only after some node has applied the
//! entry that the message depends on, and retransmissions are identical to the original.
//!
//! The checker sees only committed commands and the datagrams on the wire, which it parses with the
//! test user agents' parser. It knows nothing of the call engine. The crash-point tests of
//! `holdline-call` check the same rule against a model of the cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdline_cluster_tests::ua::{UaMessage, UaMethod, UaStartLine};
use holdline_model::hash::fnv1a;
use holdline_model::{CallChange, CallCommand, Command};

/// The committed state of each call, and the messages sent so far.
#[derive(Debug, Default)]
pub struct CommitFirst {
    calls: BTreeMap<String, Committed>,
    /// Call ids by the caller's Call-ID.
    by_caller: BTreeMap<String, String>,
    /// The hash of each message's first transmission, keyed by [`identity`].
    sent: BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
struct Committed {
    late_offer: bool,
    /// For each target, whether it is tried in parallel with the previous one.
    parallel: Vec<bool>,
    attempt: u16,
    /// Parallel targets that have failed.
    over: Vec<u16>,
    /// Whether a target responded with 6xx, which ends all branches.
    declined: bool,
    /// The committed provisional responses with SDP.
    early: Vec<Bytes>,
    /// Whether a copy of the INVITE was rejected.
    merged: bool,
    cancelled: bool,
    answered: bool,
    ack_seen: bool,
    failed: bool,
    late_answer: bool,
    ended: bool,
}

impl Committed {
    /// Returns whether a target is being tried or has been tried.
    fn is_tried(&self, target: u16) -> bool {
        let after = usize::from(self.attempt) + 1..=usize::from(target);
        target <= self.attempt
            || after.into_iter().all(|index| self.parallel.get(index) == Some(&true))
    }
}

impl CommitFirst {
    /// Records a committed command.
    pub fn commit(&mut self, command: &Command) {
        let Command::Call(CallCommand { call, change, .. }) = command else { return };
        let id = call.to_string();
        if let CallChange::Admit(admit) = change {
            self.by_caller.insert(admit.call_id.clone(), id.clone());
        }
        let call = self.calls.entry(id).or_default();
        match change {
            CallChange::Admit(admit) => {
                call.late_offer = admit.invite.ends_with(b"\r\n\r\n");
                call.parallel = admit.targets.iter().map(|target| target.parallel).collect();
            }
            CallChange::Attempt(attempt) => {
                call.attempt = call.attempt.max(attempt.index);
                let at = usize::from(attempt.index).min(call.parallel.len());
                let more = attempt.targets.iter().map(|target| target.parallel);
                call.parallel.splice(at..at, more);
            }
            CallChange::BranchFailed(over) => {
                call.over.push(over.attempt);
                call.declined |= over.best.as_ref().is_some_and(|best| best.status >= 600);
            }
            CallChange::Early(early) => call.early.push(early.response.clone()),
            CallChange::Merged(_) => call.merged = true,
            CallChange::Cancel(_) => call.cancelled = true,
            CallChange::Answer(_) => call.answered = true,
            CallChange::AckSeen(_) => call.ack_seen = true,
            CallChange::Fail(fail) => {
                call.failed = true;
                call.late_answer |= fail.late_answer.is_some();
            }
            CallChange::End(_) => call.ended = true,
            // The simulated user agents never modify a session. Such a request would be reported as
            // unknown.
            CallChange::Reinviting(_)
            | CallChange::Reinvited(_)
            | CallChange::ReinviteAcked(_)
            | CallChange::Updated(_)
            | CallChange::CseqAdvanced(_)
            | CallChange::Verified(_)
            | CallChange::BranchesCanceled
            | CallChange::LocalRequest(_)
            | CallChange::Pracked(_) => {}
        }
    }

    /// Checks a datagram sent by a node, and returns the violation, if any.
    pub fn sent(&mut self, bytes: &Bytes) -> Option<String> {
        let message = match UaMessage::parse(bytes) {
            Ok(message) => message,
            Err(error) => return Some(format!("commit first: sent a malformed message: {error}")),
        };
        if let Some(missing) = self.missing(&message) {
            return Some(format!(
                "commit first: sent before committing {missing}: {}",
                brief(&message)
            ));
        }
        let hash = fnv1a(bytes);
        let first = *self.sent.entry(identity(&message)).or_insert(hash);
        (first != hash)
            .then(|| format!("commit first: retransmission differs: {}", brief(&message)))
    }

    fn missing(&self, message: &UaMessage) -> Option<&'static str> {
        let id = call_of(message).or_else(|| self.by_caller.get(message.call_id()).cloned());
        let call = id.and_then(|id| self.calls.get(&id));
        match (&message.start, call) {
            // Without an admitted call, a node may only reject a request or respond to OPTIONS.
            (UaStartLine::Response { status: 400.. }, None) => None,
            (UaStartLine::Response { status: 200..=299 }, None)
                if message.cseq().1 == UaMethod::Options =>
            {
                None
            }
            (_, None) => Some("the admission"),
            (UaStartLine::Response { status }, Some(call)) => for_response(call, *status, message),
            (UaStartLine::Request { .. }, Some(call)) => for_request(call, message),
        }
    }
}

fn for_response(call: &Committed, status: u16, message: &UaMessage) -> Option<&'static str> {
    let over = call.answered || call.failed;
    let (allowed, entry) = match (status, message.cseq().1) {
        (100..=199, UaMethod::Invite) if message.has_sdp() => {
            let body = &message.body[..];
            (call.early.iter().any(|early| early.ends_with(body)), "the provisional response")
        }
        (100..=199, UaMethod::Invite) => (true, ""),
        (200..=299, UaMethod::Invite) => (call.answered, "the answer"),
        (482, UaMethod::Invite) => (call.answered || call.merged, "the rejection of the copy"),
        (300..=699, UaMethod::Invite) => (call.failed, "the failure"),
        (200, UaMethod::Cancel) => (call.cancelled || over, "the cancellation"),
        (200, UaMethod::Bye) => (call.ended || call.cancelled || call.failed, "the end"),
        // Rejecting an in-dialog request changes no state.
        (400..=699, _) => (true, ""),
        _ => (false, "anything (unknown response)"),
    };
    (!allowed).then_some(entry)
}

fn for_request(call: &Committed, message: &UaMessage) -> Option<&'static str> {
    let suffix = message.branch().split_once('.').map_or("", |(_, suffix)| suffix);
    let kind = suffix.chars().next().unwrap_or(' ');
    let digits = suffix.get(1..).map(|rest| rest.split('.').next().unwrap_or_default());
    let target: u16 = digits.and_then(|digits| digits.parse().ok()).unwrap_or(0);
    let is_fork = suffix.contains('.');
    let given_up =
        call.attempt > target || call.failed || call.declined || call.over.contains(&target);
    // Once one parallel target answers, the others have lost.
    let has_lost = call.answered && call.is_tried(target);
    let (allowed, entry) = match (message.cseq().1, kind) {
        (UaMethod::Invite, 'i') => (call.is_tried(target), "the attempt"),
        (UaMethod::Cancel, 'i') => (call.cancelled || given_up || has_lost, "the cancellation"),
        (UaMethod::Ack, 'i') => (given_up || has_lost, "the outcome of the failed attempt"),
        (UaMethod::Ack | UaMethod::Bye, 'a' | 'y') if is_fork => {
            (given_up || call.answered, "the outcome that abandons the fork")
        }
        (UaMethod::Ack, 'a') => {
            let offered = !call.late_offer || call.ack_seen || call.ended;
            ((call.answered && offered) || call.late_answer, "the answer, or the caller's ACK")
        }
        (UaMethod::Options, 'q') => (call.answered, "the answer"),
        (UaMethod::Bye, 'y') => (call.ended || call.late_answer, "the end"),
        _ => (false, "anything (unknown request)"),
    };
    (!allowed).then_some(entry)
}

/// Extracts the call id from one of the switch's call identifiers (tag, Call-ID or branch).
fn call_of(message: &UaMessage) -> Option<String> {
    let tags = [message.tag("to"), message.tag("from"), Some(message.call_id())];
    let tagged = tags.into_iter().flatten().filter_map(|token| token.strip_prefix("hl"));
    let branch = message.branch().strip_prefix("z9hG4bKhl");
    let mut tokens = tagged.chain(branch).filter_map(|token| token.get(..20));
    tokens.find(|id| id.bytes().all(|b| b.is_ascii_hexdigit())).map(str::to_owned)
}

/// Returns a key that is equal for a message and its retransmissions.
fn identity(message: &UaMessage) -> String {
    let (number, method) = message.cseq();
    let what = match &message.start {
        UaStartLine::Request { .. } => method.as_str().to_owned(),
        UaStartLine::Response { status } => status.to_string(),
    };
    // Provisional responses with different SDP are different messages.
    let body = if message.has_sdp() { fnv1a(&message.body) } else { 0 };
    let provisional = matches!(message.start, UaStartLine::Response { status: 100..=199 });
    let body = if provisional { body } else { 0 };
    let (id, branch) = (message.call_id(), message.branch());
    // Each parallel target has its own To tag.
    let tag = if provisional { message.tag("to").unwrap_or_default() } else { "" };
    format!("{what} {number} {} {id} {branch} {tag} {body:x}", method.as_str())
}

fn brief(message: &UaMessage) -> String {
    let (number, method) = message.cseq();
    let start = match &message.start {
        UaStartLine::Request { uri, .. } => format!("{} {uri}", method.as_str()),
        UaStartLine::Response { status } => format!("{status} to {}", method.as_str()),
    };
    format!("{start}, CSeq {number}, Call-ID {}, branch {}", message.call_id(), message.branch())
}
