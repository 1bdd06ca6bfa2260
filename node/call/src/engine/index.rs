//! Maps Call-ID, From tag and CSeq number to a call (RFC 3261 sections 8.2.2.2 and 17.2.3). A
//! retransmitted INVITE, its CANCEL and its ACK need this, because they may not carry our call
//! identifier.
//!
//! Tombstones are included. The branch is compared separately: an INVITE with the same key and a
//! different branch is a merged request.
//!
//! The key includes the address that received the INVITE. Apply matches copies across addresses, so
//! that the outcome does not depend on which engine owns them.

use std::collections::HashMap;
use std::net::SocketAddr;

use holdline_model::{Admission, CallId, CallRecord, Flow};
use holdline_sip::message::Message;

use crate::controller::is_superseded;

type InviteKey = (SocketAddr, Box<str>);

/// One entry per call.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallIndex {
    calls: HashMap<InviteKey, CallId>,
}

impl CallIndex {
    pub(crate) fn insert(&mut self, record: &CallRecord) {
        let entry = self.calls.entry(key_of(&record.admission));
        if is_superseded(record) {
            // A successor call shares this key and takes precedence.
            entry.or_insert(record.call);
        } else {
            entry.insert_entry(record.call);
        }
    }

    /// Removes a call's entry, unless another call has taken its place.
    pub(crate) fn remove(&mut self, record: &CallRecord) {
        let key = key_of(&record.admission);
        if self.calls.get(&key) == Some(&record.call) {
            self.calls.remove(&key);
        }
    }

    /// Returns the call whose INVITE a request retransmits, cancels or acknowledges.
    pub(crate) fn find(&self, flow: Flow, request: &Message) -> Option<CallId> {
        let tag = request.from().tag.unwrap_or_default();
        self.calls.get(&(flow.local, key(request.call_id(), tag, request.cseq().number))).copied()
    }
}

fn key_of(admission: &Admission) -> InviteKey {
    (admission.flow.local, key(&admission.call_id, &admission.from_tag, admission.cseq))
}

/// Call-IDs and tags cannot contain spaces, so the key is unambiguous.
fn key(call_id: &str, tag: &str, cseq: u32) -> Box<str> {
    format!("{call_id} {tag} {cseq}").into()
}
