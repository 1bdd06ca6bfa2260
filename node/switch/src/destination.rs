//! Determines which slot a message belongs to, from the message alone. Performs no I/O.
//!
//! Our tags, branches and Call-IDs encode the call and therefore its slot. An initial INVITE, its
//! CANCEL, and a MESSAGE, NOTIFY or SUBSCRIBE outside a dialog carry none of these, so their Call-ID
//! is hashed over the slots of the address that received them.
//! A REGISTER's address of record is hashed over all slots.

use std::net::SocketAddr;

use holdline_cluster::ownership::SlotTable;
use holdline_model::{Aor, CallIdentifier, IdentifierKey, IdentifierKind, SlotId};
use holdline_routing::{ProbeId, identifier_of};
use holdline_sip::message::{Message, Method, Start, Uri};

/// The destination of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The owner of this slot.
    Slot(SlotId),
    /// Any node, because the message belongs to no call.
    Anywhere,
    /// The trunk monitor, because the message is a response to a probe.
    Probe(ProbeId),
    /// The owner of this slot, because the message is a response to one of our REGISTERs.
    Registration(SlotId),
    /// The message arrived at an address that has no slots.
    UnknownAddress,
    /// The message's call identifier has an invalid signature.
    Forged,
}

/// Returns the destination of a message that arrived at `local`. `key` verifies call identifiers,
/// if it is known.
pub(crate) fn find(
    message: &Message,
    local: SocketAddr,
    table: &SlotTable,
    key: Option<&IdentifierKey>,
) -> Destination {
    match identifier_of(message) {
        Some(token) if key.is_some_and(|key| key.is_forged(&token)) => return Destination::Forged,
        Some(CallIdentifier { kind: IdentifierKind::Stateless, .. }) => {
            return Destination::Anywhere;
        }
        Some(CallIdentifier { call, .. }) => return Destination::Slot(call.slot),
        None => {}
    }
    let Start::Request { method, .. } = message.start() else {
        if let Some(slot) = holdline_routing::registration_slot(message) {
            return Destination::Registration(slot);
        }
        let branch = message.top_via().branch.unwrap_or_default();
        return ProbeId::from_branch(branch).map_or(Destination::Anywhere, Destination::Probe);
    };
    if message.to().tag.is_some() {
        return Destination::Anywhere;
    }
    match method {
        Method::Invite
        | Method::Cancel
        | Method::Ack
        | Method::Message
        | Method::Notify
        | Method::Subscribe => table
            .slot_for(local, message.call_id().as_bytes())
            .map_or(Destination::UnknownAddress, Destination::Slot),
        // The owner of an address of record's slot manages its bindings.
        Method::Register => table
            .slot_of_aor(&aor_text(message.to().uri))
            .map_or(Destination::UnknownAddress, Destination::Slot),
        Method::Bye
        | Method::Options
        | Method::Prack
        | Method::Update
        | Method::Info
        | Method::Refer
        | Method::Publish
        | Method::Other(_) => Destination::Anywhere,
    }
}

/// Returns the canonical address of record for a URI. An invalid URI is returned unchanged, and the
/// slot's owner rejects it.
fn aor_text(uri: &str) -> String {
    let aor = Uri::parse(uri).ok().and_then(|uri| Aor::new(uri.user?, uri.host).ok());
    aor.map_or_else(|| uri.to_owned(), |aor| aor.as_str().to_owned())
}
