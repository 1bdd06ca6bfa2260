//! Records outages, and estimates the end of calls that did not survive one.
//!
//! There are three kinds: a gap between two `InService` commands, the restart of a node whose slots
//! no other node took over, and the return of slots from another PoP, where their addresses may have been
//! unreachable.

use holdline_limit::LimitState;
use holdline_model::{
    CallRecord, Millis, Outage, Reply, ServiceHistory, SlotId, SlotRecord, TransferReason, limits,
};

use crate::{Action, ApplyOutcome};

/// Applies `InService`.
pub(crate) fn in_service<S: LimitState>(
    state: &mut S,
    at: Millis,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let mut history = history(state)?;
    let since = std::mem::replace(&mut history.in_service_at, at);
    // The leader proposes nothing while there are no calls, so a gap alone is no outage.
    let is_long = |from: Millis| at.since(from) > limits::OUTAGE_MS;
    if is_long(since)
        && state
            .limits(|table| table.calls_after(None).any(|(_, call)| is_long(call.started_at)))?
    {
        add(&mut history, Outage { since, until: at, slots: None }, actions);
    }
    state.put_keyed(&[], &history)?;
    Ok(Ok(Reply::Done))
}

/// Records that a node restarted and still owns `slots`. This is an outage for them however short it
/// seems, because the cluster clock may not have counted the time in which all nodes were down.
pub(crate) fn restarted<S: LimitState>(
    state: &mut S,
    slots: Vec<SlotId>,
    at: Millis,
    actions: &mut Vec<Action>,
) -> Result<(), S::Error> {
    if state.limits(|table| table.calls_after(None).next().is_none())? {
        return Ok(());
    }
    let mut history = history(state)?;
    let since = history.in_service_at;
    add(&mut history, Outage { since, until: at.max(since), slots: Some(slots) }, actions);
    state.put_keyed(&[], &history)
}

/// Records an outage if the move that was just added to a slot's history returns the slot to the
/// PoP of its preferred owner, or takes it from a node that did not return when others restarted.
pub(crate) fn moved<S: LimitState>(
    state: &mut S,
    slot: &SlotRecord,
    actions: &mut Vec<Action>,
) -> Result<(), S::Error> {
    let nodes = state.nodes()?;
    let pop = |node| nodes.iter().find(|record| record.node == node).map(|record| &record.pop);
    let is_away = |node| pop(node) != pop(slot.preferred_owner);
    let Some((now, earlier)) = slot.history.split_last() else { return Ok(()) };
    let mut history = history(state)?;
    let is_ongoing = |it: &Outage| it.slots.is_some() && it.since == history.in_service_at;
    if now.reason == TransferReason::Failure && history.outages.last().is_some_and(is_ongoing) {
        return restarted(state, vec![slot.slot], now.since, actions);
    }
    let at_home = earlier.iter().rposition(|span| !is_away(span.node));
    let Some(left) = at_home.and_then(|index| earlier.get(index + 1)) else { return Ok(()) };
    let (since, until) = (left.since, now.since);
    if is_away(now.node)
        || !matches!(left.reason, TransferReason::Failure | TransferReason::Drain)
        || until.since(since) <= limits::OUTAGE_MS
    {
        return Ok(());
    }
    add(&mut history, Outage { since, until, slots: Some(vec![slot.slot]) }, actions);
    state.put_keyed(&[], &history)
}

/// Returns the last known activity of a call that ends at `at`, if it has not been shown to be up
/// since an outage.
pub(crate) fn last_activity<S: LimitState>(
    state: &S,
    record: &CallRecord,
    at: Millis,
) -> Result<Option<Millis>, S::Error> {
    let (Some(history), Some(answer)) = (state.keyed::<ServiceHistory>(&[])?, &record.answer)
    else {
        return Ok(None);
    };
    let recorded = history.outages.iter().filter(|it| it.affects(record)).map(|it| it.since).min();
    // A deadline that passed during an outage can be committed before the outage is recorded.
    let is_out = at.since(history.in_service_at.max(answer.verified_at)) > limits::OUTAGE_MS;
    let since = recorded.or(is_out.then_some(history.in_service_at));
    Ok(since.map(|since| since.max(answer.verified_at).min(at)))
}

fn history<S: LimitState>(state: &S) -> Result<ServiceHistory, S::Error> {
    Ok(state.keyed(&[])?.unwrap_or_default())
}

/// Adds an outage, or extends the last one if both have the same start and are of the same kind.
fn add(history: &mut ServiceHistory, outage: Outage, actions: &mut Vec<Action>) {
    let is_same = |last: &&mut Outage| {
        last.since == outage.since && last.slots.is_some() == outage.slots.is_some()
    };
    if let Some(last) = history.outages.last_mut().filter(is_same) {
        let before = last.clone();
        last.until = last.until.max(outage.until);
        if let Some((slots, more)) = last.slots.as_mut().zip(outage.slots) {
            slots.extend(more);
            slots.sort_unstable();
            slots.dedup();
        }
        if *last != before {
            actions.push(Action::OutageRecorded);
        }
        return;
    }
    if history.outages.len() >= limits::MAX_OUTAGES {
        history.outages.remove(0);
    }
    history.outages.push(outage);
    actions.push(Action::OutageRecorded);
}
