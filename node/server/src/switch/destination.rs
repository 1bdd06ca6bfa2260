//! Whose a message is, from the message alone. PURE.
//!
//! Our tags, branches and Call-IDs carry the call, and so the slot ([`CallIdentifier`]). What carries none is
//! an initial INVITE, its CANCEL or its retransmission: these get their slot by the hash of the
//! Call-ID over the slots of the address that they arrived at. A REGISTER gets the slot of its address of
//! record, by its hash over all slots.

use std::net::SocketAddr;

use holdline_cluster::ownership::SlotTable;
use holdline_model::{Aor, CallIdentifier, SlotId, IdentifierKey, IdentifierKind};
use holdline_routing::ProbeId;
use holdline_sip::message::{Message, Method, Start, Uri};

/// Where a message goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// To the owner of this slot.
    Slot(SlotId),
    /// It concerns no call: any node answers it.
    Anywhere,
    /// It answers a probe of a trunk.
    Probe(ProbeId),
    /// It starts a call, but at an address that belongs to no slots.
    UnknownAddress,
    /// Its token was made by somebody else.
    Forged,
}

/// The token by which a message names a call: of an answer the branch; of a request within a dialog our tag, else
/// the Call-ID, which is ours on the callee's leg.
pub(crate) fn identifier_of(message: &Message) -> Option<CallIdentifier<'_>> {
    if !message.is_request() {
        return CallIdentifier::from_branch(message.top_via().branch?.as_bytes());
    }
    let tag = CallIdentifier::from_tag(message.to().tag?.as_bytes());
    tag.or_else(|| CallIdentifier::from_tag(message.call_id().as_bytes()))
}

/// Finds the destination of a message that was sent to `local`. `key`: that of the cluster's tokens, if it is known.
pub(crate) fn find(
    message: &Message,
    local: SocketAddr,
    table: &SlotTable,
    key: Option<&IdentifierKey>,
) -> Destination {
    match identifier_of(message) {
        Some(token) if key.is_some_and(|key| key.is_forged(&token)) => return Destination::Forged,
        Some(CallIdentifier { kind: IdentifierKind::Stateless, .. }) => return Destination::Anywhere,
        Some(CallIdentifier { call, .. }) => return Destination::Slot(call.slot),
        None => {}
    }
    let Start::Request { method, .. } = message.start() else {
        let branch = message.top_via().branch.unwrap_or_default();
        return ProbeId::from_branch(branch).map_or(Destination::Anywhere, Destination::Probe);
    };
    if message.to().tag.is_some() {
        return Destination::Anywhere;
    }
    match method {
        Method::Invite | Method::Cancel | Method::Ack => table
            .slot_for(local, message.call_id().as_bytes())
            .map_or(Destination::UnknownAddress, Destination::Slot),
        // Whoever owns the slot of an address of record knows its bindings.
        Method::Register => table
            .slot_of_aor(&aor_text(message.to().uri))
            .map_or(Destination::UnknownAddress, Destination::Slot),
        Method::Bye
        | Method::Options
        | Method::Prack
        | Method::Update
        | Method::Info
        | Method::Refer
        | Method::Notify
        | Method::Subscribe
        | Method::Message
        | Method::Publish
        | Method::Other(_) => Destination::Anywhere,
    }
}

/// The address of record that a URI is, in its one form. What is none is refused by whoever gets it.
fn aor_text(uri: &str) -> String {
    let aor = Uri::parse(uri).ok().and_then(|uri| Aor::new(uri.user?, uri.host).ok());
    aor.map_or_else(|| uri.to_owned(), |aor| aor.as_str().to_owned())
}
