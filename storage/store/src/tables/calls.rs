//! Table `calls`. The key is the group, the slot (u16) and the nonce (u64). The value is a
//! [`holdline_model::CallRecord`]. A slot's calls are adjacent, because a takeover reads all of
//! them.

use std::ops::ControlFlow;

use holdline_model::{CallId, CallRecord, Epoch, GroupId, Phase, SlotId, Step};
use serde::Deserialize;

use crate::engine::{KeyRange, Read, Table};
use crate::key::{TableKey, after_prefix};
use crate::tables::cache::{self, scan_by};
use crate::tables::{StateError, batch};

pub(super) fn key(group: GroupId, call: CallId) -> TableKey {
    TableKey::new(group).u16(call.slot.0).u64(call.nonce)
}

/// Returns the half-open key range of a slot's calls.
pub(super) fn slot_range(group: GroupId, slot: SlotId) -> (Vec<u8>, Vec<u8>) {
    let from = TableKey::new(group).u16(slot.0).to_vec();
    let to = after_prefix(&from);
    (from, to)
}

pub(crate) fn encode(record: &CallRecord) -> Result<Vec<u8>, StateError> {
    batch::encode(Table::Calls, record)
}

pub(crate) fn decode(key: &[u8], bytes: &[u8]) -> Result<CallRecord, StateError> {
    cache::decode(Table::Calls, key, bytes)
}

/// Calls `visit` for every call in a range, in ID order, until it breaks.
pub(super) fn scan(
    engine: &dyn Read,
    from: &[u8],
    to: &[u8],
    visit: impl FnMut(CallRecord) -> ControlFlow<()>,
) -> Result<(), StateError> {
    scan_by(engine, Table::Calls, KeyRange { from, to }, decode, visit)
}

/// The number of calls in a slot, by phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    /// Calls that have not been answered yet.
    pub inviting: u64,
    pub answered: u64,
    /// Tombstones.
    pub finished: u64,
}

impl CallCounts {
    /// Returns the number of active calls, which excludes tombstones.
    #[must_use]
    pub const fn active(&self) -> u64 {
        self.inviting + self.answered
    }

    pub(super) const fn add(&mut self, phase: Phase) {
        match phase {
            Phase::Inviting => self.inviting += 1,
            Phase::Answered | Phase::Confirmed => self.answered += 1,
            Phase::Finished => self.finished += 1,
        }
    }
}

/// The leading fields of a `CallRecord`. They suffice for counting calls and decode about ten times
/// faster.
#[derive(Deserialize)]
pub(super) struct CallHead {
    pub(super) call: CallId,
    #[expect(dead_code, reason = "must be decoded to reach `phase`")]
    step: Step,
    #[expect(dead_code, reason = "must be decoded to reach `phase`")]
    epoch: Epoch,
    #[expect(dead_code, reason = "must be decoded to reach `phase`")]
    admit_epoch: Epoch,
    pub(super) phase: Phase,
}
