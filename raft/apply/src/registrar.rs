//! Commands that change users and their bindings.

use holdline_limit::LimitState;
use holdline_model::event::RemovalReason::{Admin, Expired, Unregistered};
use holdline_model::{
    Binding, BindingBytes, BindingChange, FormerContact, LocationRecord, PutUser, Register,
    Rejection, RemoveBindings, RemoveUser, Reply, State, SweepBindings, UserCount, UserRecord,
    limits,
};

use crate::customer::unknown_tenant;
use crate::events::Events;
use crate::outcome::{fenced, out_of_bounds};
use crate::{Action, ApplyOutcome, LogPosition, location};

/// Adds or replaces a user. Existing bindings are kept.
pub(crate) fn put_user<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &PutUser,
) -> Result<ApplyOutcome, S::Error> {
    if let Some(rejection) = unknown_tenant(state, &command.record.tenant)? {
        return Ok(Err(rejection));
    }
    let before = state.user(&command.record.aor)?;
    let changed_at = command.record.changed_at;
    if before.clone().map(|user| UserRecord { changed_at, ..user }).as_ref()
        == Some(&command.record)
    {
        // This is a retry after an unknown outcome.
        return Ok(Ok(Reply::At(position.index)));
    }
    if before.is_some() && !command.replace {
        return Ok(Err(Rejection::UserExists));
    }
    if before.is_none() {
        let mut totals = state.registrar_totals()?;
        if totals.users >= limits::MAX_USERS {
            let what = "users".to_owned();
            let limit = limits::MAX_USERS;
            return Ok(Err(Rejection::RegistrarFull { what, limit }));
        }
        totals.users += 1;
        state.put_registrar_totals(totals)?;
    }
    if let Some(before) = before {
        count_user(state, &before.tenant, -1)?;
        if let Some(bindings) = state.location(&before.aor)? {
            location::count_bytes(state, &before.tenant, bindings.stored_bytes(), 0)?;
            location::count_bytes(state, &command.record.tenant, 0, bindings.stored_bytes())?;
        }
    }
    count_user(state, &command.record.tenant, 1)?;
    state.put_user(command.record.clone())?;
    Ok(Ok(Reply::At(position.index)))
}

fn count_user<S: State>(state: &mut S, tenant: &str, change: i64) -> Result<(), S::Error> {
    let count = state.keyed::<UserCount>(tenant.as_bytes())?.unwrap_or_default();
    match count.0.saturating_add_signed(change) {
        0 => state.delete_keyed::<UserCount>(tenant.as_bytes()),
        count => state.put_keyed(tenant.as_bytes(), &UserCount(count)),
    }
}

/// Removes a user and their bindings. A REGISTER that is already in flight is rejected when it is
/// applied.
pub(crate) fn remove_user<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &RemoveUser,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(user) = state.user(&command.aor)? else { return Ok(Err(Rejection::UnknownUser)) };
    count_user(state, &user.tenant, -1)?;
    let mut totals = state.registrar_totals()?;
    totals.users = totals.users.saturating_sub(1);
    state.put_registrar_totals(totals)?;
    if let Some(before) = state.location(&command.aor)? {
        let none = LocationRecord {
            aor: command.aor.clone(),
            bindings: Vec::new(),
            requests: Vec::new(),
            former: Vec::new(),
        };
        Events::new(position, actions).bindings(state, Some(&before), &none, Admin, command.at)?;
        location::replace(state, Some(&before), none)?;
    }
    state.delete_user(&command.aor)?;
    Ok(Ok(Reply::At(position.index)))
}

/// Changes the bindings of an address of record atomically (RFC 3261 section 10.3, steps 6 to 8).
///
/// The reply contains the log index. The owner may receive the reply before it has applied the
/// entry itself, and uses the index to wait for its own tables.
///
/// Invariant: a REGISTER whose epoch differs from that of its slot changes nothing.
///
/// Invariant: a duplicate request changes nothing.
pub(crate) fn register<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &Register,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if let Some(rejection) = fenced(state, command.slot, command.epoch)? {
        return Ok(Err(rejection));
    }
    let Some(user) = state.user(&command.aor)? else { return Ok(Err(Rejection::UnknownUser)) };
    if unknown_tenant(state, &user.tenant)?.is_some() {
        return Ok(Err(Rejection::UnknownUser));
    }
    let before = state.location(&command.aor)?;
    if before.as_ref().is_some_and(|record| record.requests.contains(&command.request)) {
        return Ok(Ok(Reply::At(position.index)));
    }
    if let Some(what) = exceeded_bound(command) {
        return Ok(Err(out_of_bounds(what)));
    }
    let per_aor = user.max_bindings.unwrap_or(command.bounds.per_aor);
    let after = match changed(before.as_ref(), command, per_aor) {
        Ok(after) => after,
        Err(rejection) => return Ok(Err(rejection)),
    };
    let had = before.as_ref().map_or(0, |record| record.bindings.len());
    if after.bindings.len() > had {
        let more = location::count(after.bindings.len() - had);
        let limit = command.bounds.total.min(limits::MAX_BINDINGS);
        if state.registrar_totals()?.bindings.saturating_add(more) > limit {
            let what = "bindings".to_owned();
            return Ok(Err(Rejection::RegistrarFull { what, limit }));
        }
    }
    let had_bytes = before.as_ref().map_or(0, LocationRecord::stored_bytes);
    let more_bytes = after.stored_bytes().saturating_sub(had_bytes);
    if more_bytes > 0 {
        let tenant = user.tenant.as_bytes();
        let stored = state.keyed::<BindingBytes>(tenant)?.unwrap_or_default();
        let limit = BindingBytes::quota(state.keyed(tenant)?.unwrap_or_default());
        if stored.0.saturating_add(location::count(more_bytes)) > limit {
            let what = "bytes of bindings for one tenant".to_owned();
            return Ok(Err(Rejection::RegistrarFull { what, limit }));
        }
    }
    Events::new(position, actions).bindings(
        state,
        before.as_ref(),
        &after,
        Unregistered,
        command.at,
    )?;
    location::replace(state, before.as_ref(), after)?;
    Ok(Ok(Reply::At(position.index)))
}

/// Returns the record with the command's changes applied.
fn changed(
    before: Option<&LocationRecord>,
    command: &Register,
    per_aor: u16,
) -> Result<LocationRecord, Rejection> {
    let mut after = before.cloned().unwrap_or_else(|| LocationRecord {
        aor: command.aor.clone(),
        bindings: Vec::new(),
        requests: Vec::new(),
        former: Vec::new(),
    });
    // Expired bindings that have not been swept yet must not count towards the limit.
    after.bindings.retain(|binding| binding.until > command.at);
    for change in &command.changes {
        match change {
            BindingChange::Put(binding) => {
                remember_former(&mut after, binding);
                put(&mut after.bindings, binding, command)?;
            }
            BindingChange::Remove { key } => {
                remove(&mut after.bindings, command, |b| b.key == *key)?
            }
            BindingChange::RemoveAll => remove(&mut after.bindings, command, |_| true)?,
        }
    }
    let limit = usize::from(per_aor).clamp(1, limits::MAX_BINDINGS_PER_AOR);
    while after.bindings.len() > limit {
        if !command.bounds.replace_oldest {
            return Err(Rejection::TooManyBindings { limit: per_aor });
        }
        after.bindings.remove(0);
    }
    after.requests.push(command.request);
    let forgotten = after.requests.len().saturating_sub(limits::MAX_REMEMBERED_REQUESTS);
    after.requests.drain(..forgotten);
    location::forget_former(&mut after);
    Ok(after)
}

/// Remembers a device's previous contact when it registers a new one, because its dialogs still
/// refer to the old one.
fn remember_former(record: &mut LocationRecord, binding: &Binding) {
    if binding.instance.is_none() {
        return;
    }
    let is_changed =
        |known: &&Binding| known.key == binding.key && known.contact != binding.contact;
    let Some(known) = record.bindings.iter().find(is_changed) else { return };
    let former = FormerContact { key: known.key.clone(), contact: known.contact.clone() };
    record.former.retain(|other| *other != former);
    record.former.push(former);
}

/// Adds or replaces a binding. It is moved to the end, which keeps the bindings in order of last
/// change.
fn put(
    bindings: &mut Vec<Binding>,
    binding: &Binding,
    command: &Register,
) -> Result<(), Rejection> {
    remove(bindings, command, |known| known.key == binding.key)?;
    bindings.push(binding.clone());
    Ok(())
}

/// Removes the matching bindings. A binding with the same Call-ID requires a higher CSeq (RFC 3261
/// section 10.3).
fn remove(
    bindings: &mut Vec<Binding>,
    command: &Register,
    which: impl Fn(&Binding) -> bool,
) -> Result<(), Rejection> {
    let older = |known: &&Binding| known.call_id == command.call_id && known.cseq >= command.cseq;
    if let Some(known) = bindings.iter().filter(|known| which(known)).find(older) {
        return Err(Rejection::OldCSeq { committed: known.cseq, proposed: command.cseq });
    }
    bindings.retain(|known| !which(known));
    Ok(())
}

fn exceeded_bound(command: &Register) -> Option<&'static str> {
    if command.changes.len() > limits::MAX_BINDINGS_PER_AOR {
        return Some("number of changes");
    }
    let long = |text: &String| text.len() > limits::MAX_BINDING_TEXT_BYTES;
    if long(&command.call_id) {
        return Some("length of the Call-ID");
    }
    let bad = command.changes.iter().any(|change| match change {
        BindingChange::Put(binding) => {
            binding.path.len() > limits::MAX_PATH_VALUES || binding.texts().any(long)
        }
        BindingChange::Remove { key } => long(key),
        BindingChange::RemoveAll => false,
    });
    bad.then_some("size of a binding")
}

/// Removes bindings at an administrator's request. The device can register again unless its user is
/// removed too.
pub(crate) fn remove_bindings<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &RemoveBindings,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(before) = state.location(&command.aor)? else { return Ok(Ok(Reply::Count(0))) };
    let mut after = before.clone();
    after.bindings.retain(|binding| command.key.as_ref().is_some_and(|key| *key != binding.key));
    let gone = before.bindings.len() - after.bindings.len();
    if gone > 0 {
        Events::new(position, actions).bindings(state, Some(&before), &after, Admin, command.at)?;
        location::replace(state, Some(&before), after)?;
    }
    Ok(Ok(Reply::Count(u32::try_from(gone).unwrap_or(u32::MAX))))
}

/// Removes expired bindings. Routing does not depend on this, because readers check the expiry time
/// themselves.
pub(crate) fn sweep_bindings<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    sweep: SweepBindings,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let mut swept = 0_u32;
    let mut events = Events::new(position, actions);
    for (at, aor) in state.ended_bindings(sweep.up_to, limits::SWEEP_LIMIT)? {
        let Some(before) = state.location(&aor)? else {
            state.delete_binding_end(at, &aor)?;
            continue;
        };
        let mut after = before.clone();
        after.bindings.retain(|binding| binding.until > sweep.up_to);
        let gone = before.bindings.len() - after.bindings.len();
        swept = swept.saturating_add(u32::try_from(gone).unwrap_or(u32::MAX));
        events.bindings(state, Some(&before), &after, Expired, sweep.up_to)?;
        location::replace(state, Some(&before), after)?;
    }
    Ok(Ok(Reply::Count(swept)))
}
