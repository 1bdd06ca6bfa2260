//! Table `slots`. The key is the group and the slot (u16). The value is a
//! [`holdline_model::SlotRecord`].

use holdline_model::{GroupId, SlotId};

use crate::key::TableKey;

pub(super) fn key(group: GroupId, slot: SlotId) -> TableKey {
    TableKey::new(group).u16(slot.0)
}
