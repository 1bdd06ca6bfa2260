//! The slot table that routes every message. It is replaced atomically and read without a lock.

use std::sync::Arc;

use arc_swap::ArcSwap;
use holdline_cluster::ownership::SlotTable;
use holdline_raft::Action;

/// Returns whether an action may change the slots, their addresses, the outages or the revocations.
pub const fn concerns_slots(action: &Action) -> bool {
    match action {
        Action::SlotMoved { .. }
        | Action::NodeChanged(_)
        | Action::PreferredOwnersChanged
        | Action::Formed
        | Action::ReservationsRevoked
        | Action::OutageRecorded => true,
        Action::CallsChanged(_)
        | Action::ConfigChanged(_)
        | Action::TenantsChanged { .. }
        | Action::ImportCommitted
        | Action::RatesPinned
        | Action::EventRecorded(_)
        | Action::DeliveryQueued(_)
        | Action::MediaChanged(_)
        | Action::MediaTimedOut(_)
        | Action::Silence(..)
        | Action::Digit { .. }
        | Action::AudioEvent(_)
        | Action::ConferenceChanged(_)
        | Action::DigestRequested { .. }
        | Action::InviteCopied { .. } => false,
    }
}

/// The current [`SlotTable`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SharedTable {
    table: Arc<ArcSwap<SlotTable>>,
}

impl SharedTable {
    pub fn load(&self) -> SlotTable {
        SlotTable::clone(&self.table.load())
    }

    pub fn publish(&self, table: SlotTable) {
        self.table.store(Arc::new(table));
    }
}
