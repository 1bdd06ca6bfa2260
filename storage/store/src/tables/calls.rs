//! Table `calls`. The key is the group, the slot (u16) and the nonce (u64). The value is a
//! [`holdline_model::CallRecord`]. Only checkpoints write it, and `call_table` serves the reads.

use holdline_model::{CallId, CallRecord, GroupId, Phase};

use crate::engine::Table;
use crate::key::TableKey;
use crate::tables::{StateError, batch, cache};

pub(super) fn key(group: GroupId, call: CallId) -> TableKey {
    TableKey::new(group).u16(call.slot.0).u64(call.nonce)
}

pub(crate) fn encode(record: &CallRecord) -> Result<Vec<u8>, StateError> {
    batch::encode(Table::Calls, record)
}

pub(crate) fn decode(key: &[u8], bytes: &[u8]) -> Result<CallRecord, StateError> {
    cache::decode(Table::Calls, key, bytes)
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

    /// Returns the count that includes the calls in `phase`.
    pub(super) const fn of(&mut self, phase: Phase) -> &mut u64 {
        match phase {
            Phase::Inviting => &mut self.inviting,
            Phase::Answered | Phase::Confirmed => &mut self.answered,
            Phase::Finished => &mut self.finished,
        }
    }
}
