//! Table `calls`: key group, slot (u16), nonce (u64); value [`holdline_model::CallRecord`]. The calls
//! of a slot are adjacent, because a takeover reads all of them.

use std::ops::ControlFlow;

use holdline_model::{CallId, CallRecord, Epoch, GroupId, Phase, SlotId, Step};
use serde::Deserialize;

use crate::engine::{KeyRange, Read, Table};
use crate::tables::batch;
use crate::tables::cache::{self, scan_by};
use crate::tables::key::after_prefix;
use crate::tables::{StateError, TableKey};

/// A call's key.
pub(super) fn key(group: GroupId, call: CallId) -> TableKey {
    TableKey::new(group).u16(call.slot.0).u64(call.nonce)
}

/// The keys of a slot's calls: from the first, inclusive, to the second, exclusive.
pub(super) fn slot_range(group: GroupId, slot: SlotId) -> (Vec<u8>, Vec<u8>) {
    let from = TableKey::new(group).u16(slot.0).to_vec();
    let to = after_prefix(&from);
    (from, to)
}

/// The value of a call.
pub(crate) fn encode(record: &CallRecord) -> Result<Vec<u8>, StateError> {
    batch::encode(Table::Calls, record)
}

/// Reads it back.
pub(crate) fn decode(key: &[u8], bytes: &[u8]) -> Result<CallRecord, StateError> {
    cache::decode(Table::Calls, key, bytes)
}

/// Calls `visit` with every call of a range, by id, until it breaks.
pub(super) fn scan(
    engine: &dyn Read,
    from: &[u8],
    to: &[u8],
    visit: impl FnMut(CallRecord) -> ControlFlow<()>,
) -> Result<(), StateError> {
    scan_by(engine, Table::Calls, KeyRange { from, to }, decode, visit)
}

/// How many calls a slot has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    /// Calls that nobody has answered yet.
    pub inviting: u64,
    /// Answered calls.
    pub answered: u64,
    /// Tombstones.
    pub finished: u64,
}

impl CallCounts {
    /// Calls that are up: all but tombstones.
    #[must_use]
    pub const fn up(&self) -> u64 {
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

/// The first fields of a `CallRecord`: enough to count calls, at a tenth of the price.
#[derive(Deserialize)]
pub(super) struct CallHead {
    pub(super) call: CallId,
    #[expect(dead_code, reason = "lies between the fields that are wanted")]
    step: Step,
    #[expect(dead_code, reason = "lies between the fields that are wanted")]
    epoch: Epoch,
    #[expect(dead_code, reason = "lies between the fields that are wanted")]
    admit_epoch: Epoch,
    pub(super) phase: Phase,
}
