//! The outcomes of recent membership changes requested through this node, for clients that missed
//! the response.

use std::collections::VecDeque;
use std::sync::Arc;

use holdline_model::Millis;
use holdline_raft::{ChangeError, ChangedMembership, MemberChange};
use parking_lot::Mutex;

use crate::health::status::MemberChangeStatus;

/// The most recent membership changes, shared between clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberChanges(Arc<Mutex<VecDeque<(u64, MemberChangeStatus)>>>);

impl MemberChanges {
    /// Records that a change was requested, and returns its number.
    pub(crate) fn begin(&self, at: Millis, change: &MemberChange) -> u64 {
        let mut changes = self.0.lock();
        let number = changes.back().map_or(1, |(last, _)| last + 1);
        if changes.len() >= MAX_ENTRIES {
            changes.pop_front();
        }
        let status = MemberChangeStatus {
            at,
            change: change.to_string(),
            outcome: "in progress".to_owned(),
        };
        changes.push_back((number, status));
        number
    }

    /// Records the outcome of a change.
    pub(crate) fn finish(&self, number: u64, outcome: &Result<ChangedMembership, ChangeError>) {
        let mut changes = self.0.lock();
        if let Some((_, status)) = changes.iter_mut().find(|(other, _)| *other == number) {
            status.outcome = match outcome {
                Ok(_) => "done".to_owned(),
                Err(ChangeError::Undecided) => ChangeError::Undecided.to_string(),
                Err(error) => format!("failed: {error}"),
            };
        }
    }

    pub(crate) fn all(&self) -> Vec<MemberChangeStatus> {
        self.0.lock().iter().map(|(_, status)| status.clone()).collect()
    }
}

const MAX_ENTRIES: usize = 16;
