//! Tracks the slots that this node serves, by comparing them with the replicated slot table.
//! Performs no I/O.
//!
//! Invariant: it follows the current table, not the events that changed it. Missed or duplicate
//! events and snapshots are therefore harmless.

use std::collections::BTreeMap;

use holdline_model::{Epoch, NodeId, SlotId, SlotRecord, TransferReason};

/// The slots that this node serves, each with its epoch.
#[derive(Debug, Default)]
pub(crate) struct OwnedSlots {
    slots: BTreeMap<SlotId, Epoch>,
}

/// A change in the set of owned slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotChange {
    /// Start serving a slot in this epoch.
    Gained {
        slot: SlotId,
        epoch: Epoch,
        /// Why the slot was transferred to this node.
        reason: TransferReason,
    },
    /// Stop serving a slot.
    Lost { slot: SlotId },
}

impl OwnedSlots {
    /// Updates the set from the table and returns the changes. `is_live` means that this
    /// incarnation has been announced. Until then, the slots of an earlier incarnation are not
    /// ours.
    pub(crate) fn follow(
        &mut self,
        me: NodeId,
        is_live: bool,
        slots: &[SlotRecord],
    ) -> Vec<SlotChange> {
        let ours = slots.iter().filter(|record| is_live && record.owner == me);
        let ours: BTreeMap<SlotId, &SlotRecord> =
            ours.map(|record| (record.slot, record)).collect();
        let mut changes = Vec::new();
        for (slot, epoch) in &self.slots {
            // In a new epoch, another node may have changed the slot's calls meanwhile.
            if ours.get(slot).is_none_or(|record| record.epoch != *epoch) {
                changes.push(SlotChange::Lost { slot: *slot });
            }
        }
        for (slot, record) in &ours {
            let served = self.slots.get(slot);
            debug_assert!(served <= Some(&record.epoch), "the epoch of slot {slot} decreased");
            if served != Some(&record.epoch) {
                let reason = record.history.last().map_or(TransferReason::Formed, |s| s.reason);
                changes.push(SlotChange::Gained { slot: *slot, epoch: record.epoch, reason });
            }
        }
        self.slots = ours.into_iter().map(|(slot, record)| (slot, record.epoch)).collect();
        changes
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn slot(slot: u16, owner: NodeId, epoch: u64) -> SlotRecord {
        let slot = SlotId(slot);
        SlotRecord {
            slot,
            preferred_owner: ME,
            owner,
            epoch: Epoch(epoch),
            history: Vec::new(),
            origin: ME,
        }
    }

    fn gained(slot: u16, epoch: u64) -> SlotChange {
        let reason = TransferReason::Formed;
        SlotChange::Gained { slot: SlotId(slot), epoch: Epoch(epoch), reason }
    }

    #[test]
    fn owns_nothing_until_this_incarnation_is_announced() {
        let mut holdings = OwnedSlots::default();
        assert_eq!(holdings.follow(ME, false, &[slot(0, ME, 1)]), []);
        assert_eq!(holdings.follow(ME, true, &[slot(0, ME, 2)]), [gained(0, 2)]);
    }

    #[test]
    fn reports_each_change_once() {
        let mut holdings = OwnedSlots::default();
        let table = [slot(0, ME, 1), slot(1, OTHER, 1)];
        assert_eq!(holdings.follow(ME, true, &table), [gained(0, 1)]);
        assert_eq!(holdings.follow(ME, true, &table), []);
        let table = [slot(0, OTHER, 2), slot(1, ME, 2)];
        assert_eq!(
            holdings.follow(ME, true, &table),
            [SlotChange::Lost { slot: SlotId(0) }, gained(1, 2)]
        );
        assert_eq!(holdings.len(), 1);
    }

    #[test]
    fn a_new_epoch_of_an_owned_slot_is_a_loss_and_a_gain() {
        let mut holdings = OwnedSlots::default();
        holdings.follow(ME, true, &[slot(0, ME, 1)]);
        let changes = [SlotChange::Lost { slot: SlotId(0) }, gained(0, 3)];
        assert_eq!(holdings.follow(ME, true, &[slot(0, ME, 3)]), changes);
    }

    #[test]
    fn loses_all_slots_when_another_incarnation_replaces_it() {
        let mut holdings = OwnedSlots::default();
        holdings.follow(ME, true, &[slot(0, ME, 1)]);
        let lost = [SlotChange::Lost { slot: SlotId(0) }];
        assert_eq!(holdings.follow(ME, false, &[slot(0, ME, 2)]), lost);
    }
}
