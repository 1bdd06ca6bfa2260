//! What a peer may see when the switch loses the address of its call, and continues from another
//! (docs/concepts/internals/relocation.md).

use std::net::SocketAddr;

use crate::{Anomaly, Entry, Kind, UaMessage, UaMethod};

/// Returns a message as it would be sent from the first of `addresses`, whose hosts must have the
/// same length. A retransmission from another address may differ in nothing else.
#[must_use]
pub fn at_first_address(message: &UaMessage, addresses: &[SocketAddr]) -> UaMessage {
    let mut hosts = addresses.iter().map(|address| address.ip().to_string());
    let first = hosts.next().unwrap_or_default();
    let text = String::from_utf8_lossy(&message.raw).into_owned();
    let text = hosts.fold(text, |text, host| text.replace(&host, &first));
    UaMessage::parse(&text.into()).expect("the hosts have the same length")
}

/// Returns whether an anomaly is unavoidable in a call whose address was lost during a transaction.
#[must_use]
pub fn follows_from_lost_address<T: Copy + Ord>(entry: &Entry<T>, anomaly: &Anomaly) -> bool {
    let has_timed_out = |method| entry.anomalies.contains(&Anomaly::Unanswered(method));
    let is_rejection = |kind| matches!(kind, Kind::Response(300.., UaMethod::Invite));
    match *anomaly {
        // These went to the lost address.
        Anomaly::Unanswered(UaMethod::Invite | UaMethod::Cancel | UaMethod::Bye)
        | Anomaly::FailureNotAcked => true,
        // Responses come from the new address, name it, and may be those of a second INVITE.
        Anomaly::WrongSource(_) | Anomaly::Altered(_) | Anomaly::TagChanged => true,
        // The caller has already given up.
        Anomaly::Unexpected(kind) if is_rejection(kind) => {
            has_timed_out(UaMethod::Invite) || has_timed_out(UaMethod::Cancel)
        }
        // The successor cannot know whether a 2xx went to the lost address.
        Anomaly::Unexpected(Kind::Request(UaMethod::Ack)) => true,
        Anomaly::Misaddressed(Kind::Request(UaMethod::Ack)) => {
            entry.events.iter().any(|event| is_rejection(event.kind))
        }
        Anomaly::Unexpected(Kind::Request(UaMethod::Bye)) => entry.final_status() != Some(200),
        _ => false,
    }
}
