//! `AccessCommand::Attempt`: claims or releases an idempotency key, or stores its response. The
//! key of a request that places a call is instead stored by that call's admission.
//!
//! Invariant: at most one attempt holds a key at a time. The proposer reads the record afterwards
//! to learn whether it is the holder.
//!
//! Invariant: a key is dropped early only by newer keys of the same owner. A tenant's keys for
//! calls, those that the API drew for its calls, and its other keys count as three owners.

use holdline_model::access::{AttemptState, IdempotencyExpiry, IdempotencyRecord, Sha256Hash};
use holdline_model::program::RequestKey;
use holdline_model::{CallId, Millis, Rejection, State};

pub(crate) fn apply<S: State>(
    state: &mut S,
    key: &Sha256Hash,
    record: &IdempotencyRecord,
) -> Result<(), S::Error> {
    match state.keyed::<IdempotencyRecord>(key)? {
        Some(own) if own.attempt == record.attempt && own.state == AttemptState::InProgress => {}
        Some(there) if there.attempt == record.attempt || there.holds(record.at) => return Ok(()),
        Some(_) | None => enqueue(state, *key, record, IdempotencyRecord::MAX_COUNT)?,
    }
    state.put_keyed(key, record)
}

/// Returns the rejection of an admission whose key has already placed a call.
pub(crate) fn duplicate<S: State>(
    state: &S,
    key: &RequestKey,
    now: Millis,
) -> Result<Option<Rejection>, S::Error> {
    let placed = key.placed(state.keyed(&key.key)?, now);
    Ok(placed.map(|(call, is_same_request)| Rejection::Duplicate { call, is_same_request }))
}

/// Stores the key of an admitted call.
pub(crate) fn placed<S: State>(
    state: &mut S,
    key: &RequestKey,
    call: CallId,
    at: Millis,
) -> Result<(), S::Error> {
    let attempt = call.nonce;
    let fingerprint = key.fingerprint;
    let record = IdempotencyRecord { attempt, fingerprint, at, state: AttemptState::Placed(call) };
    let max_count = if key.is_drawn { RequestKey::MAX_DRAWN } else { RequestKey::MAX_SENT };
    enqueue(state, key.key, &record, max_count)?;
    state.put_keyed(&key.key, &record)
}

/// Adds a new attempt to its owner's expiry queue, and drops the oldest attempts if they have
/// expired or the queue is full.
fn enqueue<S: State>(
    state: &mut S,
    key: Sha256Hash,
    record: &IdempotencyRecord,
    max_count: u64,
) -> Result<(), S::Error> {
    let (owner, random) = key.split_at(IdempotencyRecord::OWNER_BYTES);
    // A queue that is no longer used never fills up, so each attempt also checks one at random.
    let sample = state.scan_keyed::<IdempotencyExpiry>(random, SWEPT)?;
    let is_expired =
        |expiry: &IdempotencyExpiry| record.at.since(expiry.at) >= IdempotencyRecord::KEEP_MS;
    for (place, entry) in sample.iter().filter(|(_, entry)| is_expired(entry)) {
        forget(state, place, entry)?;
    }
    // Inverting the number makes the newest entry sort first.
    let place = |number: u64| [owner, &(!number).to_be_bytes()].concat();
    let newest = state.scan_keyed::<IdempotencyExpiry>(owner, 1)?.pop();
    let newest = newest.filter(|(place, _)| place.starts_with(owner));
    let (number, mut oldest) =
        newest.map_or((0, 0), |(_, newest)| (newest.number + 1, newest.oldest));
    for candidate in (oldest..number).take(SWEPT) {
        match state.keyed::<IdempotencyExpiry>(&place(candidate))? {
            Some(entry) if !is_expired(&entry) && number - candidate < max_count => break,
            Some(entry) => forget(state, &place(candidate), &entry)?,
            None => {}
        }
        oldest = candidate + 1;
    }
    let entry = IdempotencyExpiry { number, oldest, key, attempt: record.attempt, at: record.at };
    state.put_keyed(&place(number), &entry)
}

fn forget<S: State>(
    state: &mut S,
    place: &[u8],
    entry: &IdempotencyExpiry,
) -> Result<(), S::Error> {
    if state
        .keyed::<IdempotencyRecord>(&entry.key)?
        .is_some_and(|record| record.attempt == entry.attempt)
    {
        state.delete_keyed::<IdempotencyRecord>(&entry.key)?;
    }
    state.delete_keyed::<IdempotencyExpiry>(place)
}

/// The number of queue entries that each new attempt checks for expiry.
const SWEPT: usize = 8;

#[cfg(test)]
mod tests {
    use AttemptState::{InProgress, Released};
    use holdline_model::access::AccessRole;

    use super::*;
    use crate::memory::MapState;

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
        map.keyed::<IdempotencyRecord>(&key)
            .unwrap()
            .map(|record| (record.attempt, record.state))
            .unwrap()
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

    #[test]
    fn a_busy_owner_loses_its_expired_keys() {
        let map = &mut MapState::default();
        for hour in 0..100 {
            put(map, hour, 1, hour * 3_600_000, InProgress);
        }
        assert_eq!(map.keyed.len(), 2 * 24);
    }

    #[test]
    fn drawn_keys_displace_neither_sent_keys_nor_admin_keys() {
        let map = &mut MapState::default();
        let tenant = &"acme".into();
        let call = |nonce| CallId { slot: holdline_model::SlotId(1), nonce };
        let drawn =
            |number: u64| RequestKey::new(tenant, None, u128::from(number).to_be_bytes(), b"");
        let sent = RequestKey::new(tenant, Some(b"k"), [0; 16], b"");
        put(map, 0, 1, 0, InProgress);
        placed(map, &sent, call(0), Millis(0)).unwrap();
        for number in 0..=RequestKey::MAX_DRAWN {
            placed(map, &drawn(number), call(number), Millis(0)).unwrap();
        }
        let is_kept = |key| duplicate(map, &key, Millis(0)).unwrap().is_some();
        assert_eq!([sent, drawn(0), drawn(1)].map(is_kept), [true, false, true]);
        assert_eq!(put(map, 0, 2, 0, InProgress).0, 1);
    }
}
