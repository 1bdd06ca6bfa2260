//! `AccessCommand::Attempt`: claims or releases an idempotency key, or stores its response.
//!
//! Invariant: at most one attempt holds a key at a time. The proposer reads the record afterwards
//! to learn whether it is the holder.
//!
//! Invariant: a key is dropped early only by newer keys of the same owner.

use holdline_model::State;
use holdline_model::access::{AttemptState, IdempotencyExpiry, IdempotencyRecord, Sha256Hash};

pub(crate) fn apply<S: State>(
    state: &mut S,
    key: &Sha256Hash,
    record: &IdempotencyRecord,
) -> Result<(), S::Error> {
    match state.keyed::<IdempotencyRecord>(key)? {
        Some(own) if own.attempt == record.attempt && own.state == AttemptState::InProgress => {}
        Some(there) if there.attempt == record.attempt || there.holds(record.at) => return Ok(()),
        Some(_) | None => enqueue(state, *key, record)?,
    }
    state.put_keyed(key, record)
}

/// Adds a new attempt to its owner's expiry queue, and drops the oldest attempt if that is full.
fn enqueue<S: State>(
    state: &mut S,
    key: Sha256Hash,
    record: &IdempotencyRecord,
) -> Result<(), S::Error> {
    let (owner, random) = key.split_at(IdempotencyRecord::OWNER_BYTES);
    // A queue that is no longer used never fills up, so each attempt also checks one at random.
    let sample = state.scan_keyed::<IdempotencyExpiry>(random, SWEPT)?;
    let is_expired = |it: &IdempotencyExpiry| record.at.since(it.at) >= IdempotencyRecord::KEEP_MS;
    for (place, entry) in sample.iter().filter(|(_, entry)| is_expired(entry)) {
        forget(state, place, entry)?;
    }
    // Inverting the number makes the newest entry sort first.
    let place = |number: u64| [owner, &(!number).to_be_bytes()].concat();
    let newest = state.scan_keyed::<IdempotencyExpiry>(owner, 1)?.pop();
    let newest = newest.filter(|(place, _)| place.starts_with(owner));
    let number = newest.map_or(0, |(_, entry)| entry.number + 1);
    let entry = IdempotencyExpiry { number, key, attempt: record.attempt, at: record.at };
    state.put_keyed(&place(number), &entry)?;
    if let Some(last) = number.checked_sub(IdempotencyRecord::MAX_COUNT).map(place)
        && let Some(oldest) = state.keyed::<IdempotencyExpiry>(&last)?
    {
        forget(state, &last, &oldest)?;
    }
    Ok(())
}

fn forget<S: State>(
    state: &mut S,
    place: &[u8],
    entry: &IdempotencyExpiry,
) -> Result<(), S::Error> {
    if state.keyed::<IdempotencyRecord>(&entry.key)?.is_some_and(|it| it.attempt == entry.attempt) {
        state.delete_keyed::<IdempotencyRecord>(&entry.key)?;
    }
    state.delete_keyed::<IdempotencyExpiry>(place)
}

/// The number of queue entries that each new attempt checks for expiry.
const SWEPT: usize = 8;

#[cfg(test)]
mod tests {
    use AttemptState::{InProgress, Released};
    use holdline_model::Millis;
    use holdline_model::access::AccessRole;

    use super::*;
    use crate::testing::MapState;

    /// The keys from this one on belong to another tenant.
    const OTHER: u64 = 1 << 32;

    /// Applies an attempt, and returns the attempt that holds the key afterwards with its state.
    fn put(
        map: &mut MapState,
        key: u64,
        attempt: u64,
        at: u64,
        state: AttemptState,
    ) -> (u64, AttemptState) {
        let tenant = Some(if key < OTHER { "acme" } else { "other" });
        let key = IdempotencyRecord::key("a", AccessRole::Admin, tenant, &key.to_be_bytes());
        let record = IdempotencyRecord { attempt, fingerprint: [0; 32], at: Millis(at), state };
        apply(map, &key, &record).unwrap();
        map.keyed::<IdempotencyRecord>(&key).unwrap().map(|it| (it.attempt, it.state)).unwrap()
    }

    #[test]
    fn late_and_duplicate_commands_do_not_change_the_holder_of_a_key() {
        let map = &mut MapState::default();
        let answered = AttemptState::Completed { status: 200, headers: Vec::new(), body: None };
        assert_eq!(put(map, 0, 1, 0, InProgress), (1, InProgress));
        assert_eq!(put(map, 0, 2, 0, InProgress), (1, InProgress));
        assert_eq!(put(map, 0, 1, 0, Released), (1, Released));
        assert_eq!(put(map, 0, 1, 0, InProgress), (1, Released));
        assert_eq!(put(map, 0, 3, 0, InProgress), (3, InProgress));
        assert_eq!(put(map, 0, 1, 0, Released), (3, InProgress));
        put(map, 0, 3, 0, answered.clone());
        assert_eq!(put(map, 0, 3, 0, InProgress), (3, answered));
        assert_eq!(put(map, 0, 4, IdempotencyRecord::KEEP_MS, InProgress), (4, InProgress));
    }

    #[test]
    fn a_tenant_drops_only_its_own_oldest_keys() {
        let map = &mut MapState::default();
        put(map, OTHER, 1, 0, InProgress);
        for key in 0..IdempotencyRecord::MAX_COUNT + 2 {
            put(map, key, 1, 0, InProgress);
        }
        assert_eq!(map.keyed.len() as u64, 2 * (IdempotencyRecord::MAX_COUNT + 1));
        let holders = [OTHER, 2, 1].map(|key| put(map, key, 2, 0, InProgress).0);
        assert_eq!(holders, [1, 1, 2]);
    }

    #[test]
    fn the_keys_of_an_idle_owner_are_removed_after_they_expire() {
        let map = &mut MapState::default();
        for key in 0..20 {
            put(map, OTHER + key, 1, 0, InProgress);
        }
        for key in 0..500 {
            put(map, key, 1, IdempotencyRecord::KEEP_MS, InProgress);
        }
        assert_eq!(map.keyed.len(), 2 * 500);
    }
}
