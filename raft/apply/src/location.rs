//! Writes the bindings of an address of record, and keeps the indexes and the totals
//! consistent with them.

use holdline_limit::LimitState;
use holdline_model::{BindingBytes, LocationRecord, Millis, State, limits};

/// Replaces `before` with `after`. A record without bindings is removed.
///
/// Invariant: an AOR with bindings has exactly one entry in the expiry index, at its earliest
/// expiry time.
pub(crate) fn replace<S: LimitState>(
    state: &mut S,
    before: Option<&LocationRecord>,
    mut after: LocationRecord,
) -> Result<(), S::Error> {
    forget_former(&mut after);
    let had = before.map_or(0, |record| record.bindings.len());
    let has = after.bindings.len();
    let old_end = before.and_then(LocationRecord::next_end);
    let new_end = after.next_end();
    move_expiry(state, &after, old_end, new_end)?;
    state.limits(|table| table.users_mut().follow_bindings(before, &after))?;
    if had != has {
        let mut totals = state.registrar_totals()?;
        totals.bindings = (totals.bindings + count(has)).saturating_sub(count(had));
        state.put_registrar_totals(totals)?;
    }
    let old_bytes = before.map_or(0, LocationRecord::stored_bytes);
    let new_bytes = after.stored_bytes();
    if old_bytes != new_bytes
        && let Some(user) = state.user(&after.aor)?
    {
        count_bytes(state, &user.tenant, old_bytes, new_bytes)?;
    }
    if after.bindings.is_empty() {
        let aor = after.aor;
        before.map_or(Ok(()), |_| state.delete_location(&aor))
    } else {
        state.put_location(after)
    }
}

/// Replaces one user's part of the size of its tenant's bindings.
pub(crate) fn count_bytes<S: State>(
    state: &mut S,
    tenant: &str,
    before: usize,
    after: usize,
) -> Result<(), S::Error> {
    let stored = state.keyed::<BindingBytes>(tenant.as_bytes())?.unwrap_or_default();
    match stored.0.saturating_add(count(after)).saturating_sub(count(before)) {
        0 => state.delete_keyed::<BindingBytes>(tenant.as_bytes()),
        bytes => state.put_keyed(tenant.as_bytes(), &BindingBytes(bytes)),
    }
}

/// Drops the previous contacts of devices that have no binding, and those that are a current
/// contact again.
pub(crate) fn forget_former(record: &mut LocationRecord) {
    let LocationRecord { bindings, former, .. } = record;
    former.retain(|former| {
        bindings.iter().any(|binding| binding.key == former.key)
            && bindings.iter().all(|binding| binding.contact != former.contact)
    });
    let forgotten = former.len().saturating_sub(limits::MAX_FORMER_CONTACTS);
    former.drain(..forgotten);
}

fn move_expiry<S: State>(
    state: &mut S,
    record: &LocationRecord,
    from: Option<Millis>,
    to: Option<Millis>,
) -> Result<(), S::Error> {
    if from == to {
        return Ok(());
    }
    if let Some(from) = from {
        state.delete_binding_end(from, &record.aor)?;
    }
    to.map_or(Ok(()), |to| state.put_binding_end(to, &record.aor))
}

pub(crate) fn count(bindings: usize) -> u64 {
    u64::try_from(bindings).unwrap_or(u64::MAX)
}
