//! Shortens a new leader's search for the end of each follower's log.
//!
//! openraft bisects the log, and each step takes a round trip: 14 for a full log. Nothing commits
//! meanwhile, which takes two seconds between distant sites. But a voter has already named its last
//! entry in its vote, so the steps below that entry are answered here.
//!
//! Such an answer confirms only the step's `prev_log_id`. openraft counts that as progress of the
//! search, but not as contact with the follower, so no lease or read depends on it.
//!
//! Invariant: only entries that the follower had when it voted are confirmed. They are of earlier
//! terms, so confirming them commits nothing (Raft section 5.4.2).

use std::collections::HashMap;
use std::time::{Duration, Instant};

use holdline_model::NodeId;
use parking_lot::Mutex;

use crate::clock;
use crate::types::LogId;

/// The searches that a vote can still shorten, at most one for each member.
#[derive(Debug, Default)]
pub(crate) struct LogSearches(Mutex<HashMap<NodeId, Search>>);

#[derive(Clone, Copy, Debug)]
enum Search {
    /// The member's vote may still arrive.
    Voting { until: Instant },
    /// In `term`, both logs contain `common`. `confirmed` is the last entry that was confirmed here.
    Open { term: u64, common: LogId, confirmed: Option<LogId> },
}

impl LogSearches {
    /// Records a vote request that times out after `limit`.
    pub(super) fn requested(&self, member: NodeId, limit: Duration) {
        self.0.lock().insert(member, Search::Voting { until: clock::now() + limit });
    }

    /// Records the outcome of our vote request in `term`: our last entry and the member's, if known.
    pub(super) fn voted(&self, member: NodeId, term: u64, last: Option<(LogId, LogId)>) {
        // Two logs with entries of the same leader are equal up to the earlier of those entries (the
        // Log Matching Property).
        let last = last.filter(|(a, b)| a.committed_leader_id() == b.committed_leader_id());
        let open = last.map(|(a, b)| Search::Open { term, common: a.min(b), confirmed: None });
        let mut searches = self.0.lock();
        searches.remove(&member);
        searches.extend(open.map(|open| (member, open)));
    }

    /// Returns whether the search can be shortened. A distant member's vote arrives after the election
    /// is won, but long before a search without it would end, so this waits for it.
    pub(super) async fn is_open(&self, member: NodeId) -> bool {
        loop {
            let search = self.0.lock().get(&member).copied();
            match search {
                Some(Search::Voting { until }) if clock::now() < until => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                other => return matches!(other, Some(Search::Open { .. })),
            }
        }
    }

    /// Returns whether an append that follows `prev` need not be sent, because the member is known to
    /// have `prev`. The first append that must be sent ends the shortcut.
    pub(super) fn confirms(&self, (member, leading): (NodeId, u64), prev: Option<LogId>) -> bool {
        let mut searches = self.0.lock();
        let Some(Search::Open { term, common, confirmed }) = searches.remove(&member) else {
            return false;
        };
        let is_known = term == leading && confirmed < prev && prev <= Some(common);
        if is_known {
            searches.insert(member, Search::Open { term, common, confirmed: prev });
        }
        is_known
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(2);
