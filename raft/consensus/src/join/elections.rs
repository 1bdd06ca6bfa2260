//! Keeps a node that is catching up from starting an election.
//!
//! A node that has lost its log receives it again from the start, including every earlier
//! membership. If it was once the only voter, as the first node of `holdline init` is, it would
//! elect itself there without asking anybody, and start a second history.

use std::time::Duration;

use openraft::vote::RaftLeaderId as _;

use crate::join::Bootstrap;

/// Enables elections as soon as this node participates and knows its membership to be recent.
pub(crate) async fn enable_elections(bootstrap: &Bootstrap) {
    let Some(at_start) = LogPosition::read(bootstrap).await else { return };
    bootstrap.participation.opened().await;
    while let Some(position) = LogPosition::read(bootstrap).await {
        if position.may_campaign(at_start.last_term.is_none()) {
            return bootstrap.participation.allow_campaigns();
        }
        // Each read makes openraft publish its metrics, so waiting for those would spin.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How a node's log relates to its vote.
#[derive(Clone, Copy, Debug)]
struct LogPosition {
    /// The term of the last entry, or `None` if the node has never had one.
    last_term: Option<u64>,
    vote_term: u64,
    has_own_vote: bool,
    /// Whether the last membership in the log has no other voter.
    is_sole_voter: bool,
}

impl LogPosition {
    /// Returns `None` if openraft has stopped.
    async fn read(bootstrap: &Bootstrap) -> Option<Self> {
        let me = bootstrap.me;
        let read = bootstrap.handle.shared.raft.with_raft_state(move |state| Self {
            last_term: state.log_ids.last().map(|id| id.leader_id.term),
            vote_term: state.vote_ref().leader_id.term,
            has_own_vote: *state.vote_ref().leader_id.node_id() == me,
            is_sole_voter: state.membership_state.effective().voter_ids().eq([me]),
        });
        read.await.ok()
    }

    fn may_campaign(self, started_empty: bool) -> bool {
        let is_current = self.last_term.is_some_and(|term| term >= self.vote_term);
        // Another node cannot be elected after a membership with one voter unless a later one
        // exists, so this node was restarted while it was catching up.
        let is_superseded = self.is_sole_voter && !self.has_own_vote;
        is_current || !(started_empty || is_superseded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_campaigns_unless_it_may_be_replaying_an_old_membership() {
        let at = |last_term, has_own_vote, is_sole_voter| LogPosition {
            last_term,
            vote_term: 3,
            has_own_vote,
            is_sole_voter,
        };
        for (case, position, started_empty, expected) in [
            ("nothing received", at(None, false, false), true, false),
            ("catching up", at(Some(2), false, false), true, false),
            ("caught up", at(Some(3), false, false), true, true),
            ("restarted while catching up", at(Some(2), false, true), false, false),
            ("restarted during an election", at(Some(2), false, false), false, true),
            ("restarted as a cluster of one", at(Some(2), true, true), false, true),
            ("left alone by its leader", at(Some(3), false, true), false, true),
        ] {
            assert_eq!(position.may_campaign(started_empty), expected, "{case}");
        }
    }
}
