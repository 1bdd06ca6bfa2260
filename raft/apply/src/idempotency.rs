//! `AccessCommand::Attempt`: claims or releases an idempotency key, or stores its response.
//!
//! Invariant: at most one attempt holds a key at a time. The proposer reads the record afterwards
//! to learn whether it is the holder.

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
        Some(_) | None => enqueue(state, *key, record.attempt)?,
    }
    state.put_keyed(key, record)
}

/// Adds a new attempt to the expiry queue, and drops the oldest attempt if the queue is full.
fn enqueue<S: State>(state: &mut S, key: Sha256Hash, attempt: u64) -> Result<(), S::Error> {
    // Inverting the number makes the newest entry sort first.
    let place = |number: u64| (!number).to_be_bytes();
    let newest = state.scan_keyed::<IdempotencyExpiry>(&[], 1)?.pop();
    let number = newest.map_or(0, |(_, turn)| turn.number + 1);
    state.put_keyed(&place(number), &IdempotencyExpiry { number, key, attempt })?;
    let Some(last) = number.checked_sub(IdempotencyRecord::MAX_COUNT).map(place) else {
        return Ok(());
    };
    if let Some(oldest) = state.keyed::<IdempotencyExpiry>(&last)?
        && state
            .keyed::<IdempotencyRecord>(&oldest.key)?
            .is_some_and(|it| it.attempt == oldest.attempt)
    {
        state.delete_keyed::<IdempotencyRecord>(&oldest.key)?;
    }
    state.delete_keyed::<IdempotencyExpiry>(&last)
}

#[cfg(test)]
mod tests {
    use AttemptState::{InProgress, Released};
    use holdline_model::Millis;

    use super::*;
    use crate::testing::MapState;

    /// Applies an attempt, and returns the attempt that holds the key afterwards with its state.
    fn put(
        map: &mut MapState,
        key: u64,
        attempt: u64,
        at: u64,
        state: AttemptState,
    ) -> (u64, AttemptState) {
        let key = key.to_be_bytes().repeat(4).try_into().unwrap();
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
    fn only_the_newest_keys_are_kept() {
        let map = &mut MapState::default();
        for key in 0..IdempotencyRecord::MAX_COUNT + 2 {
            put(map, key, 1, 0, InProgress);
        }
        assert_eq!(map.keyed.len() as u64, 2 * IdempotencyRecord::MAX_COUNT);
        assert_eq!((put(map, 2, 2, 0, InProgress).0, put(map, 1, 2, 0, InProgress).0), (1, 2));
    }
}
