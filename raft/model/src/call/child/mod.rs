//! Child calls: each party that a `Dial` dials, as its application sees it.
//!
//! A child call is a [`ChargedParty`], and has no record of its own. After its end only its CDR is left.

mod change;

use serde::{Deserialize, Serialize};

use crate::program::{
    CallEventKind, Fetch, MAX_METADATA_BYTES, StatusCallback, is_application_header,
};
use crate::{CallRecord, ChargedParty, LegId};

/// The maximum number of targets to which a party of a simultaneous `Dial` can fail over.
pub const MAX_SPARE_TARGETS: usize = 4;

/// A party that a `Dial` has dialed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChildCall {
    /// Unique within the call, and never 0.
    pub number: u8,
    /// The `Dial`'s caller ID, or else that of the call.
    pub from: String,
    /// The party as the application has named it.
    pub to: String,
    pub callback: Option<StatusCallback>,
    pub has_rung: bool,
    /// The Call-ID of its leg, once that has a final response. Only set for the tenant's own users and
    /// trunks, because it would help to forge requests in another party's dialog.
    pub sip_call_id: Option<String>,
    /// The [`application_headers`] of that response, under the same condition.
    pub headers: Vec<(String, String)>,
}

impl ChildCall {
    /// Returns the number of the child call that starts with this target.
    pub(crate) fn number_of(first_target: u16) -> u8 {
        u8::try_from(first_target.saturating_add(1)).unwrap_or(u8::MAX)
    }
}

/// Returns the `X-` headers and `User-to-User` of a SIP message, as far as they fit into
/// [`MAX_METADATA_BYTES`]. The values of a repeated header are joined by commas.
#[must_use]
pub fn application_headers(message: &[u8]) -> Vec<(String, String)> {
    let end = memchr::memmem::find(message, b"\r\n\r\n").unwrap_or(message.len());
    let head = String::from_utf8_lossy(message.get(..end).unwrap_or_default());
    let head = head.replace("\r\n\t", " ").replace("\r\n ", " ");
    let fields = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    let mut headers: Vec<(String, String)> = Vec::new();
    let mut bytes = 0;
    for (name, value) in fields.map(|(name, value)| (name.trim(), value.trim())) {
        let size = name.len() + value.len();
        if !is_application_header(name, value) || bytes + size > MAX_METADATA_BYTES {
            continue;
        }
        bytes += size;
        match headers.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
            Some((_, values)) => values.extend([", ", value]),
            None => headers.push((name.to_owned(), value.to_owned())),
        }
    }
    headers
}

impl ChargedParty {
    /// Returns the events that its child call has had so far, other than its end.
    pub fn child_events(&self) -> impl Iterator<Item = CallEventKind> + use<> {
        let child = self.child.as_deref();
        let events = [
            child.map(|_| CallEventKind::Initiated),
            child.filter(|child| child.has_rung).map(|_| CallEventKind::Ringing),
            child.and(self.answer).map(|_| CallEventKind::Answered),
        ];
        events.into_iter().flatten()
    }

    /// Returns the approximate size of what only the party of a `Dial` has, in bytes.
    #[must_use]
    pub fn child_bytes(&self) -> usize {
        let Some(child) = self.child.as_deref() else { return 0 };
        let headers = child.headers.iter().map(|(name, value)| name.len() + value.len());
        let url = child.callback.iter().map(|callback| callback.endpoint.url.len());
        let spare = self.spare.iter().map(|target| size_of_val(target) + target.edited_bytes());
        size_of_val(child) + headers.chain(url).chain(spare).sum::<usize>()
    }
}

impl CallRecord {
    /// Returns the child calls, active or ended, each with its party.
    pub fn children(&self) -> impl Iterator<Item = (&ChildCall, &ChargedParty)> {
        self.charged().iter().filter_map(|party| Some((party.child.as_deref()?, party)))
    }

    /// Sets [`Fetch::child`] for the `action` of a `Dial`, or for a request that screens a leg.
    #[must_use]
    pub fn with_child(&self, fetch: Fetch, screened: Option<LegId>) -> Fetch {
        let dialed = fetch.dialed.as_ref().and_then(|dialed| dialed.child);
        let found = self.children().find(|(child, party)| {
            dialed == Some(child.number) || screened.is_some_and(|leg| party.has(leg))
        });
        Fetch { child: found.map(|(child, _)| child.clone()), ..fetch }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_application_headers_are_read_and_their_size_is_bounded() {
        let long = "x".repeat(MAX_METADATA_BYTES);
        let message = format!(
            "SIP/2.0 200 OK\r\nVia: a\r\nX-Long: {long}\r\nX-A : 1\r\n 2\r\nuser-to-user: u\r\n\
             x-a: 3\r\nX-B: \0\r\n\r\nX-Body: 1\r\n"
        );
        let expected = [("X-A", "1 2, 3"), ("user-to-user", "u")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(application_headers(message.as_bytes()), expected);
    }
}
