//! `AccessCommand::Attempt`: an idempotency key is claimed, released, or given its answer.
//!
//! Invariant: of the attempts with one key, one holds it at a time. Who has proposed reads whether it is that one.

use holdline_model::State;
use holdline_model::access::{AttemptState, IdempotencyRecord, IdempotencyTurn, Sha256Hash};

pub(crate) fn apply<S: State>(
    state: &mut S,
    key: &Sha256Hash,
    record: &IdempotencyRecord,
) -> Result<(), S::Error> {
    match state.keyed::<IdempotencyRecord>(key)? {
        Some(own) if own.attempt == record.attempt && own.state == AttemptState::Begun => {}
        Some(there) if there.attempt == record.attempt || there.holds(record.at) => return Ok(()),
        Some(_) | None => take_turn(state, *key, record.attempt)?,
    }
    state.put_keyed(key, record)
}

/// Notes a new attempt, and forgets the oldest.
fn take_turn<S: State>(state: &mut S, key: Sha256Hash, attempt: u64) -> Result<(), S::Error> {
    // The newest comes first.
    let place = |number: u64| (!number).to_be_bytes();
    let newest = state.scan_keyed::<IdempotencyTurn>(&[], 1)?.pop();
    let number = newest.map_or(0, |(_, turn)| turn.number + 1);
    state.put_keyed(&place(number), &IdempotencyTurn { number, key, attempt })?;
    let Some(last) = number.checked_sub(IdempotencyRecord::MAX_COUNT).map(place) else {
        return Ok(());
    };
    if let Some(oldest) = state.keyed::<IdempotencyTurn>(&last)?
        && state
            .keyed::<IdempotencyRecord>(&oldest.key)?
            .is_some_and(|it| it.attempt == oldest.attempt)
    {
        state.delete_keyed::<IdempotencyRecord>(&oldest.key)?;
    }
    state.delete_keyed::<IdempotencyTurn>(&last)
}

#[cfg(test)]
mod tests {
    use AttemptState::{Begun, Released};
    use holdline_model::Millis;

    use super::*;
    use crate::testing::MapState;

    /// Who has the key afterwards.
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
    fn one_attempt_holds_a_key_whatever_comes_late_or_twice() {
        let map = &mut MapState::default();
        let answered = AttemptState::Answered { status: 200, headers: Vec::new(), body: None };
        assert_eq!(put(map, 0, 1, 0, Begun), (1, Begun));
        assert_eq!(put(map, 0, 2, 0, Begun), (1, Begun));
        assert_eq!(put(map, 0, 1, 0, Released), (1, Released));
        assert_eq!(put(map, 0, 1, 0, Begun), (1, Released));
        assert_eq!(put(map, 0, 3, 0, Begun), (3, Begun));
        assert_eq!(put(map, 0, 1, 0, Released), (3, Begun));
        put(map, 0, 3, 0, answered.clone());
        assert_eq!(put(map, 0, 3, 0, Begun), (3, answered));
        assert_eq!(put(map, 0, 4, IdempotencyRecord::KEEP_MS, Begun), (4, Begun));
    }

    #[test]
    fn only_the_newest_are_kept() {
        let map = &mut MapState::default();
        for key in 0..IdempotencyRecord::MAX_COUNT + 2 {
            put(map, key, 1, 0, Begun);
        }
        assert_eq!(map.keyed.len() as u64, 2 * IdempotencyRecord::MAX_COUNT);
        assert_eq!((put(map, 2, 2, 0, Begun).0, put(map, 1, 2, 0, Begun).0), (1, 2));
    }
}
