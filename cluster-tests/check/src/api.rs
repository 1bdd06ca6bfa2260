//! Checks a call that the API placed or an application controlled. It has two parties: the one that
//! is called first or calls in, and the one that it then dials.

use std::collections::BTreeSet;

use holdline_model::Disposition;
use holdline_peer::UaRole;

use crate::history::{ACK, Bill, Call, Dialog, History};

/// All requests with one idempotency key, or one inbound call.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The numbers of the two parties.
    pub parties: [String; 2],
    /// The call IDs in the responses that acknowledged it.
    pub ids: BTreeSet<String>,
    pub is_rejected: bool,
}

/// How far a call must get. It depends on the faults of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// An outage may outlast its ring timeout.
    Any,
    /// It reaches the first party.
    Placed,
    /// It also dials the second party.
    Dialed,
}

/// Returns whether a party has a CDR of an answered call.
#[must_use]
pub fn is_billed(call: &Call) -> bool {
    call.bills.iter().any(|bill| bill.disposition == Disposition::Answered)
}

/// Describes what is wrong with the call of a request.
#[must_use]
pub fn problems(history: &History, request: &Request, progress: Progress) -> Vec<&'static str> {
    let nothing = Call::default();
    let [first, second] =
        request.parties.each_ref().map(|number| history.calls.get(number).unwrap_or(&nothing));
    let [placed, dialed] = [first, second].map(|party| party.dialogs().count());
    let is_created = !request.ids.is_empty();
    let own = first.bills.first();
    let is_named = |bill: &Bill| bill.is_own && request.ids.iter().all(|id| *id == bill.call);
    let is_of_call = |bill: &Bill| !bill.is_own && own.is_some_and(|own| own.call == bill.call);
    // After its ring timeout, a callee that answers is acknowledged too, but only to be hung up on.
    let is_connected = |dialog: &Dialog| {
        dialog.final_status() == Some(200)
            && (dialog.role == UaRole::Caller
                || (progress > Progress::Any && dialog.received(ACK).is_some()))
    };
    let is_free = |party: &Call| party.dialogs().any(is_connected) && !is_billed(party);
    [
        (request.ids.len() > 1, "got different IDs for one key"),
        (progress > Progress::Any && is_created && placed == 0, "was accepted but never placed"),
        (is_created && own.is_none(), "was accepted but has no CDR"),
        (is_free(first) || is_free(second), "was connected but not billed"),
        (request.is_rejected && placed + dialed > 0, "was rejected but rang"),
        (placed > 1, "was placed more than once"),
        (first.bills.len() > 1, "has more than one CDR"),
        (own.is_some_and(|own| !is_named(own)), "has the CDR of another call"),
        (dialed > 1, "dialed its party more than once"),
        (second.bills.len() > 1, "billed its party more than once"),
        (dialed > 0 && second.bills.is_empty(), "has no CDR for its party"),
        (!second.bills.iter().all(is_of_call), "billed its party under another call"),
        (progress == Progress::Dialed && is_billed(first) && dialed == 0, "never dialed its party"),
    ]
    .into_iter()
    .filter_map(|(is_found, problem)| is_found.then_some(problem))
    .collect()
}
