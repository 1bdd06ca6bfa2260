//! The slots and their owners.

use holdline_api::{PageView, Problem, SlotApi, SlotView};
use holdline_control::Control;
use holdline_model::{SlotRecord, UtcOffset};
use holdline_runtime::Replica;

use crate::dispatch::Context;

pub(super) struct Slots {
    replica: Replica,
}

impl SlotApi<Context> for Slots {
    async fn list_slots(&self, _: &Context) -> Result<PageView<SlotView>, Problem> {
        let offset = self.replica.clock.read().offset;
        let slots = self.replica.state.slots().into_iter();
        let items = slots.map(|slot| SlotView::from(&in_utc(slot, offset))).collect();
        Ok(PageView { items, next: None })
    }
}

impl Slots {
    pub(super) fn new(control: &Control) -> Self {
        Self { replica: control.replica.clone() }
    }
}

/// Converts the times of a slot's history from the cluster clock to UTC.
pub(super) fn in_utc(mut slot: SlotRecord, offset: UtcOffset) -> SlotRecord {
    for span in &mut slot.history {
        span.since = offset.to_utc(span.since);
    }
    slot
}
