//! Chooses the slot of a new call by rendezvous hashing (Thaler and Ravishankar, 1998) of its
//! Call-ID over the slots served at the address where it arrived.
//!
//! Every node computes the same slot for an INVITE, its retransmissions, its CANCEL and its non-2xx
//! ACK. When slots are added or removed, only the calls whose best slot changed get a different
//! one.
//!
//! Invariant: the hash is part of the protocol between nodes, and a test pins it. It does not
//! resist callers who choose Call-IDs to fill one slot; that affects only the balance.

use holdline_model::SlotId;
use holdline_model::hash::{fnv1a, mix};

/// Returns the slot for a call with this Call-ID, or `None` if `slots` is empty. The order of
/// `slots` does not matter.
#[must_use]
pub fn slot_of(call_id: &[u8], slots: &[SlotId]) -> Option<SlotId> {
    let key = fnv1a(call_id);
    // The slot number breaks ties, which are possible in theory.
    slots.iter().copied().max_by_key(|slot| (weight(key, *slot), *slot))
}

/// Returns the rendezvous weight of a slot for the call with hash `key`.
fn weight(key: u64, slot: SlotId) -> u64 {
    mix(key ^ (u64::from(slot.0) + 1).wrapping_mul(GOLDEN))
}

const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slots(range: std::ops::Range<u16>) -> Vec<SlotId> {
        range.map(SlotId).collect()
    }

    #[test]
    fn the_hash_is_pinned() {
        let all = slots(0..64);
        let got = ["", "a84b4c76e66710@pc33.atlanta.example", "1-2345@127.0.0.1", "x"]
            .map(|call_id| slot_of(call_id.as_bytes(), &all));
        assert_eq!(got, PINNED.map(|slot| Some(SlotId(slot))));
    }

    const PINNED: [u16; 4] = [44, 29, 25, 19];

    #[test]
    fn an_empty_slot_list_yields_none() {
        assert_eq!(slot_of(b"x", &[]), None);
    }

    #[test]
    fn calls_spread_evenly() {
        let all = slots(0..64);
        let mut counts = [0u32; 64];
        for number in 0..64_000 {
            let slot = slot_of(format!("{number}@192.0.2.1").as_bytes(), &all).unwrap();
            counts[usize::from(slot.0)] += 1;
        }
        // The mean is 1,000 and the standard deviation is 31. Allow five deviations on either side.
        let least = counts.iter().min().unwrap();
        let most = counts.iter().max().unwrap();
        assert!(*least > 840 && *most < 1160, "{least} to {most} calls per slot");
    }

    proptest! {
        #[test]
        fn removing_another_slot_changes_nothing(call_id: Vec<u8>, gone in 0u16..64) {
            let all = slots(0..64);
            let before = slot_of(&call_id, &all).unwrap();
            let fewer: Vec<_> = all.into_iter().filter(|slot| slot.0 != gone).collect();
            let after = slot_of(&call_id, &fewer).unwrap();
            prop_assert!(before.0 == gone || before == after);
        }

        #[test]
        fn order_does_not_matter(call_id: Vec<u8>, count in 1u16..64) {
            let forth = slots(0..count);
            let back: Vec<_> = forth.iter().rev().copied().collect();
            prop_assert_eq!(slot_of(&call_id, &forth), slot_of(&call_id, &back));
        }
    }
}
