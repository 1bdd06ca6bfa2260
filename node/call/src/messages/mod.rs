//! The messages we send, one pure function each. What may have to be sent again by another owner is
//! a function of the call's record alone; answers to single requests are functions of the request.
//!
//! | file | messages |
//! |---|---|
//! | `reply` | answers to a single request: 200, refusals |
//! | `to_caller` | answers to the caller's INVITE: 100, 18x, 2xx, failures |
//! | `invite` | INVITE and CANCEL to a target, ACK of its failure |
//! | `in_dialog` | ACK of a 2xx, BYE |
//! | `registrar` | challenges, the 200 to a REGISTER |
//! | `through` | requests within a dialog that go through, and their answers |
//! | `pass` | which header fields go through, for whom, and which are ours |
//!
//! Invariant: branch, tags, Call-ID and CSeq are derived as docs/architecture/commit.md says.

mod in_dialog;
mod invite;
mod header_policy;
mod registrar;
mod reply;
pub(crate) mod relayed;
mod to_caller;

use std::net::SocketAddr;

use holdline_sip::message::{Message, Method, Rport, Start, Via, reason_phrase};

pub(crate) use in_dialog::{
    Probe, ack, bye, bye_again, bye_cseq, fork_ack, fork_branch, fork_bye, probe,
};
pub(crate) use invite::{cancel, failure_ack, invite, invite_cseq};
pub use header_policy::is_editable;
pub(crate) use header_policy::{TrustBoundary, filter_headers, is_withheld, may_disclose};
pub(crate) use registrar::{challenge, has_bad_registration_extension, registered};
pub(crate) use reply::{ErrorResponse, has_bad_extension, malformed, ok, options, reject};
pub(crate) use to_caller::{answer, failure, provisional, trying};

use holdline_model::{Flow, Side};

/// The branches of our requests, apart from the mark and the call.
mod suffix {
    use super::Side;
    use holdline_model::hash::fnv1a;

    pub(super) fn invite(attempt: u16) -> String {
        format!("i{attempt}")
    }

    pub(super) fn ack(attempt: u16) -> String {
        format!("a{attempt}")
    }

    /// Of a request that goes through to one side; `number` is the CSeq number that it came with.
    pub(super) fn relayed(to: Side, number: u32) -> String {
        format!("p{}{number}", side(to))
    }

    /// Of one whose number follows on a request of our own, or on the same one that was challenged.
    pub(super) fn relayed_retry(to: Side, number: u32, passed: u32) -> String {
        format!("{}.{passed}", relayed(to, number))
    }

    /// Of the ACK of the 2xx of an INVITE that goes through.
    pub(super) fn relayed_ack(to: Side, number: u32) -> String {
        format!("k{}{number}", side(to))
    }

    const fn side(side: Side) -> char {
        match side {
            Side::Caller => 'a',
            Side::Callee => 'b',
        }
    }

    pub(super) const fn bye(side: Side) -> &'static str {
        match side {
            Side::Caller => "ya",
            Side::Callee => "yb",
        }
    }

    /// Of a request of our own.
    pub(super) fn own(to: Side, cseq: u32) -> String {
        format!("q{}{cseq}", side(to))
    }

    /// Of a BYE that is sent once more, with credentials.
    pub(super) fn bye_again(side: Side) -> String {
        format!("{}1", bye(side))
    }

    /// Of requests to a fork that is not the call's: they differ by the fork's tag.
    pub(super) fn fork(kind: char, attempt: u16, tag: &str) -> String {
        // A SIP token whatever the tag is.
        let hash = fnv1a(tag.as_bytes());
        format!("{kind}{attempt}.{hash:016x}")
    }
}

/// What an answer of a peer's is for, by the branch that it brings back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Our INVITE or CANCEL to a target.
    Invite(u16),
    /// Our BYE to one side.
    Bye(Side),
    /// Our BYE to a fork; the branch tells which.
    Fork,
    /// A request that went through to this side, by the CSeq number that it came with.
    Relay(Side, u32),
    /// A request of our own to this side, by its CSeq number.
    Own(Side, u32),
}

impl RequestKind {
    /// Reads what follows the call in a branch of ours.
    pub(crate) fn from_suffix(suffix: &str) -> Option<Self> {
        match suffix {
            "ya" | "ya1" => Some(Self::Bye(Side::Caller)),
            "yb" | "yb1" => Some(Self::Bye(Side::Callee)),
            _ if suffix.starts_with('y') => Some(Self::Fork),
            _ if suffix.starts_with('p') => {
                let suffix = suffix.strip_prefix('p')?;
                let (to, number) = to_side(suffix.split_once('.').map_or(suffix, |(it, _)| it))?;
                Some(Self::Relay(to, number))
            }
            _ if suffix.starts_with('q') => {
                let (to, number) = to_side(suffix.strip_prefix('q')?)?;
                Some(Self::Own(to, number))
            }
            _ => suffix.strip_prefix('i')?.parse().ok().map(Self::Invite),
        }
    }
}

/// The side and the number in a suffix, after its kind.
fn to_side(text: &str) -> Option<(Side, u32)> {
    let side = match text.get(..1)? {
        "a" => Side::Caller,
        "b" => Side::Callee,
        _ => return None,
    };
    Some((side, text.get(1..)?.parse().ok()?))
}

/// How answers to a request go (RFC 3261 section 18.2.2, RFC 3581 section 4): over the connection it
/// came on; over UDP to the address it came from, at the port it came from if the sender asked for
/// that, else at the port in its Via.
pub(crate) fn reply_flow(request: &Message, flow: Flow) -> Flow {
    via_flow(&request.top_via(), flow)
}

/// The same, by the top Via.
pub(crate) fn via_flow(via: &Via<'_>, flow: Flow) -> Flow {
    match via.rport {
        _ if flow.transport.is_reliable() => flow,
        Rport::Requested | Rport::Port(_) => flow,
        Rport::Absent => {
            let port = via.port.unwrap_or(flow.transport.default_port());
            flow.to(SocketAddr::new(flow.peer.ip(), port))
        }
    }
}

/// The status of an answer; 0 for a request, which callers have ruled out.
pub(crate) fn status_of(message: &Message) -> u16 {
    message.status().unwrap_or(0)
}

/// The reason phrase of an answer, or the usual one if it has none.
pub(crate) fn reason_of(message: &Message) -> &str {
    match message.start() {
        Start::Response { status, reason: "" } => reason_phrase(status),
        Start::Response { reason, .. } => reason,
        Start::Request { .. } => "",
    }
}

/// The name of a method for counters: never a text that a peer made up.
pub(crate) fn label(method: &Method) -> &'static str {
    Method::KNOWN.iter().find(|known| *known == method).map_or("OTHER", |known| known.as_str())
}
