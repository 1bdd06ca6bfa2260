//! Records outages, and estimates the end of calls that did not survive one.
//!
//! There are three kinds: a gap between two `InService` commands, the restart of a node whose slots
//! no other node took over, and a takeover by a node that cannot hold the dead owner's addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdline_limit::LimitState;
use holdline_model::{
    CallRecord, Millis, NodeId, Outage, Reply, ServiceHistory, SlotId, SlotRecord, limits,
};

use crate::{Action, ApplyOutcome};

/// A longer gap between two `InService` commands is an outage of the whole cluster. It exceeds their
/// interval plus the takeover of a distant leader that has lost power.
const SERVICE_GAP_MS: u64 = 5_000;

/// Applies `InService`.
pub(crate) fn in_service<S: LimitState>(
    state: &mut S,
    at: Millis,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let mut history = history(state)?;
    let since = std::mem::replace(&mut history.in_service_at, at);
    // The leader proposes nothing while there are no calls, so a gap alone is no outage.
    let is_long = |from: Millis| at.since(from) > SERVICE_GAP_MS;
    if is_long(since)
        && state
            .limits(|table| table.calls_after(None).any(|(_, call)| is_long(call.started_at)))?
    {
        let outage = Outage { since, until: at, slots: None, addresses: Vec::new() };
        add(&mut history, outage, actions);
    }
    state.put_keyed(&[], &history)?;
    Ok(Ok(Reply::Done))
}

/// Records an outage of `slots` and `addresses` since the last `InService`, or since `silent_since` if
/// that is earlier, however short it seems. After a restart, the cluster clock may not have counted
/// the time in which all nodes were down.
pub(crate) fn interrupted<S: LimitState>(
    state: &mut S,
    slots: Vec<SlotId>,
    addresses: Vec<SocketAddr>,
    silent_since: Option<Millis>,
    at: Millis,
    actions: &mut Vec<Action>,
) -> Result<(), S::Error> {
    if (slots.is_empty() && addresses.is_empty())
        || state.limits(|table| table.calls_after(None).next().is_none())?
    {
        return Ok(());
    }
    let mut history = history(state)?;
    let since =
        silent_since.map_or(history.in_service_at, |since| since.min(history.in_service_at));
    let outage = Outage { since, until: at.max(since), slots: Some(slots), addresses };
    add(&mut history, outage, actions);
    state.put_keyed(&[], &history)
}

/// Records an outage if a slot that was just taken from the dead node `from` leaves an address
/// behind, or if `from` did not return when other nodes restarted.
pub(crate) fn taken_over<S: LimitState>(
    state: &mut S,
    slot: &SlotRecord,
    from: NodeId,
    at: Millis,
    actions: &mut Vec<Action>,
) -> Result<(), S::Error> {
    let nodes = state.nodes()?;
    let record = |node| nodes.iter().find(|record| record.node == node);
    // The calls arrived at the preferred owner's address, but may since have moved to that of `from`.
    let homes = BTreeSet::from([slot.preferred_owner, from]).into_iter().filter_map(record);
    let left_behind: Vec<_> = homes
        .filter(|home| record(slot.owner).is_some_and(|owner| !home.shares_addresses_with(owner)))
        .collect();
    let history = history(state)?;
    let is_ongoing =
        |outage: &Outage| outage.slots.is_some() && outage.since == history.in_service_at;
    if !left_behind.is_empty() || history.outages.last().is_some_and(is_ongoing) {
        let dead = left_behind.iter().filter(|home| home.failed).flat_map(|home| home.sip.clone());
        interrupted(state, vec![slot.slot], dead.collect(), None, at, actions)?;
    }
    Ok(())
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
    let recorded = history
        .outages
        .iter()
        .filter(|outage| outage.affects(record))
        .map(|outage| outage.since)
        .min();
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
            merge(slots, more);
        }
        merge(&mut last.addresses, outage.addresses);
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

fn merge<T: Ord>(known: &mut Vec<T>, more: Vec<T>) {
    known.extend(more);
    known.sort_unstable();
    known.dedup();
}
