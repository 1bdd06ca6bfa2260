//! Shortens a new leader's search for the end of each follower's log.
//!
//! openraft bisects the log, and each step sends a full batch of entries and waits for the response.
//! Nothing commits meanwhile, which takes seconds between distant sites. But a voter has already named
//! its last entry in its vote, so the steps below that entry are answered here.
//!
//! Such an answer confirms only the step's `prev_log_id`. openraft counts that as progress of the
//! search, but not as contact with the follower, so no lease or read depends on it.
//!
//! Invariant: only entries that are committed, and that the follower had when it voted, are confirmed.

use std::collections::HashMap;

use holdline_model::NodeId;
use parking_lot::Mutex;

use crate::types::LogId;

/// The searches that a vote can still shorten, at most one for each member.
#[derive(Debug, Default)]
pub(crate) struct LogSearches(Mutex<HashMap<NodeId, Search>>);

#[derive(Clone, Copy, Debug)]
struct Search {
    term: u64,
    /// The follower's last entry when it voted.
    last: LogId,
    /// The last entry that was confirmed here.
    confirmed: Option<LogId>,
}

impl LogSearches {
    /// Records a member's response to our vote request in `term`.
    pub(super) fn voted(&self, member: NodeId, term: u64, last: LogId) {
        self.0.lock().insert(member, Search { term, last, confirmed: None });
    }

    pub(super) fn is_open(&self, member: NodeId) -> bool {
        self.0.lock().contains_key(&member)
    }

    /// Returns whether an append that follows `prev` need not be sent, because the member is known to
    /// have `prev`. The first append that must be sent ends the shortcut.
    pub(super) fn confirms(
        &self,
        (member, term): (NodeId, u64),
        prev: Option<LogId>,
        committed: Option<LogId>,
    ) -> bool {
        let mut searches = self.0.lock();
        let Some(mut search) = searches.remove(&member) else { return false };
        // Two logs with entries of the same leader are equal up to the earlier of those entries (the
        // Log Matching Property).
        let common = committed
            .filter(|it| it.committed_leader_id() == search.last.committed_leader_id())
            .map(|it| it.min(search.last));
        let is_known = search.term == term && search.confirmed < prev && prev <= common;
        if is_known {
            search.confirmed = prev;
            searches.insert(member, search);
        }
        is_known
    }
}
