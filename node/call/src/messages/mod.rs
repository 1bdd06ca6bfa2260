//! Builds every message that we send, with one pure function each.
//!
//! A message that a new owner may have to retransmit is a function of the call record alone. A
//! stateless response is a function of its request.
//!
//! | module | messages |
//! |---|---|
//! | `reply` | stateless responses: 200 and rejections |
//! | `to_caller` | responses to the caller's INVITE: 100, 18x, 2xx, failures |
//! | `invite` | INVITE and CANCEL to a target, ACK of its failure |
//! | `in_dialog` | ACK of a 2xx, BYE, probes |
//! | `relayed` | relayed in-dialog requests and their responses |
//! | `header_policy` | which headers are relayed, and to whom |
//!
//! Invariant: branches, tags, Call-IDs and CSeq numbers are deterministic, so that every owner
//! builds the same transaction.

mod header_policy;
mod in_dialog;
mod invite;
pub(crate) mod relayed;
mod reply;
mod to_caller;

use std::net::SocketAddr;

use holdline_sip::message::{Message, Method, Rport, Start, Via, reason_phrase};

pub use header_policy::is_editable;
pub(crate) use header_policy::{TrustBoundary, filter_headers, is_withheld, may_disclose};
pub(crate) use in_dialog::{
    Probe, ack, bye, bye_again, bye_cseq, fork_ack, fork_branch, fork_bye, probe,
};
pub(crate) use invite::{cancel, failure_ack, invite, invite_cseq};
pub(crate) use reply::{ErrorResponse, has_bad_extension, malformed, ok, options, reject};
pub(crate) use to_caller::{answer, failure, provisional, trying};

use holdline_model::{Flow, Side};

/// The suffixes that follow the call identifier in our Via branches.
mod suffix {
    use super::Side;
    use holdline_model::hash::fnv1a;

    pub(super) fn invite(attempt: u16) -> String {
        format!("i{attempt}")
    }

    pub(super) fn ack(attempt: u16) -> String {
        format!("a{attempt}")
    }

    /// For a relayed request. `number` is its original CSeq number.
    pub(super) fn relayed(to: Side, number: u32) -> String {
        format!("p{}{number}", side(to))
    }

    /// For a relayed request that directly follows a CSeq shift, caused by our own request or by a
    /// challenge.
    pub(super) fn relayed_retry(to: Side, number: u32, passed: u32) -> String {
        format!("{}.{passed}", relayed(to, number))
    }

    /// For the ACK of the 2xx to a relayed re-INVITE.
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

    /// For a probe.
    pub(super) fn own(to: Side, cseq: u32) -> String {
        format!("q{}{cseq}", side(to))
    }

    /// For a BYE retried with credentials.
    pub(super) fn bye_again(side: Side) -> String {
        format!("{}1", bye(side))
    }

    /// For a request in a surplus dialog, distinguished by the fork's tag.
    pub(super) fn fork(kind: char, attempt: u16, tag: &str) -> String {
        // Hashing yields a valid SIP token for any tag.
        let hash = fnv1a(tag.as_bytes());
        format!("{kind}{attempt}.{hash:016x}")
    }
}

/// The request that a response belongs to, as encoded in the branch suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Our INVITE or CANCEL to a target.
    Invite(u16),
    /// Our BYE to one side.
    Bye(Side),
    /// Our BYE in a surplus dialog, which the full branch identifies.
    Fork,
    /// A request relayed to this side, with its original CSeq number.
    Relay(Side, u32),
    /// A probe to this side, with its CSeq number.
    Own(Side, u32),
}

impl RequestKind {
    /// Parses a branch suffix.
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

/// Parses the side and number that follow the kind in a suffix.
fn to_side(text: &str) -> Option<(Side, u32)> {
    let side = match text.get(..1)? {
        "a" => Side::Caller,
        "b" => Side::Callee,
        _ => return None,
    };
    Some((side, text.get(1..)?.parse().ok()?))
}

/// Returns the flow for responses (RFC 3261 section 18.2.2, RFC 3581 section 4): the request's
/// connection or, over UDP, its source address. The port is the source port with `rport`, and
/// otherwise the Via port.
pub(crate) fn reply_flow(request: &Message, flow: Flow) -> Flow {
    via_flow(&request.top_via(), flow)
}

/// Like [`reply_flow`], given the top Via.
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

/// Returns the status code of a response, or 0 for a request.
pub(crate) fn status_of(message: &Message) -> u16 {
    message.status().unwrap_or(0)
}

/// Returns the reason phrase of a response, or the standard one if it is empty.
pub(crate) fn reason_of(message: &Message) -> &str {
    match message.start() {
        Start::Response { status, reason: "" } => reason_phrase(status),
        Start::Response { reason, .. } => reason,
        Start::Request { .. } => "",
    }
}

/// Returns a metric label for a method. Unknown methods map to `OTHER`, so that peers cannot create
/// labels.
pub(crate) fn label(method: &Method) -> &'static str {
    Method::KNOWN.iter().find(|known| *known == method).map_or("OTHER", |known| known.as_str())
}
