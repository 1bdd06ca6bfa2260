//! The cursors of sinks and consumers.
//!
//! Invariant: a sink has a cursor from the entry that configures it, so no later purge passes it
//! unless it is forced.
//!
//! Invariant: only the holder of the newest claim plans or advances a sink's cursor.
//!
//! Invariant: a CDR at or before a sink's cursor is delivered, filtered out, skipped by an operator,
//! or in the sink's quarantine, which has no later CDR.
//!
//! Invariant: a consumer's cursor moves only forward, and only from the position that the client
//! has read.

use holdline_model::{
    CdrCursor, CdrFilter, CdrId, CdrRange, CdrRetention, CursorChange, CursorCommand, CursorKind,
    CursorStart, Millis, Name, Quarantine, RejectedCdr, Rejection, limits,
};

use crate::LogPosition;
use crate::outcome::{check_limit, out_of_bounds, over_limit};

pub(crate) fn apply(
    retention: &mut CdrRetention,
    entry: LogPosition,
    command: &CursorCommand,
) -> Result<(), Rejection> {
    let CursorCommand { name, change, at } = command;
    let oldest = retention.last_purged();
    let kind = match change {
        CursorChange::Create { filter, start } => {
            let cursor = new(CursorKind::Consumer, name, resolve(*start, oldest, entry)?, entry);
            return create(retention, CdrCursor { at: *at, ..cursor }, filter);
        }
        CursorChange::Remove => {
            retention
                .cursors
                .retain(|cursor| cursor.kind != CursorKind::Consumer || cursor.name != *name);
            return Ok(());
        }
        CursorChange::Commit { .. } => CursorKind::Consumer,
        CursorChange::Claim
        | CursorChange::Plan { .. }
        | CursorChange::Advance { .. }
        | CursorChange::Seek(_)
        | CursorChange::Quarantine { .. }
        | CursorChange::Replay
        | CursorChange::Replayed { .. }
        | CursorChange::Discard => CursorKind::Sink,
    };
    let cursor =
        retention.cursors.iter_mut().find(|cursor| cursor.kind == kind && cursor.name == *name);
    let cursor = cursor.ok_or_else(|| Rejection::UnknownCursor { name: name.clone() })?;
    let moved = Rejection::CursorMoved { name: name.clone(), position: cursor.position };
    match *change {
        CursorChange::Commit { from, to, run } => {
            let is_repeat = run != 0 && (cursor.fence, cursor.position) == (run, to);
            if cursor.position != from && !is_repeat {
                return Err(moved);
            }
            if to < from {
                return Err(out_of_bounds("a commit that moves the cursor backward"));
            }
            cursor.position = resolve(CursorStart::After(to), oldest, entry)?;
            cursor.fence = run;
            cursor.at = *at;
        }
        CursorChange::Claim => cursor.fence = entry.index,
        CursorChange::Plan { fence, .. }
        | CursorChange::Advance { fence, .. }
        | CursorChange::Quarantine { fence, .. }
        | CursorChange::Replayed { fence, .. }
            if fence != cursor.fence =>
        {
            return Err(moved);
        }
        // A plan is never replaced, because its batch may have been written.
        CursorChange::Plan { batch, .. } => {
            if cursor.planned.is_some_and(|planned| planned != batch)
                || batch.first <= cursor.position
            {
                return Err(moved);
            }
            cursor.planned = Some(batch);
        }
        CursorChange::Advance { to, .. } => {
            cursor.position = resolve(CursorStart::After(to), oldest, entry)?;
            cursor.planned = cursor.planned.filter(|batch| batch.last > to);
            cursor.at = *at;
        }
        CursorChange::Seek(start) => {
            let position = resolve(start, oldest, entry)?;
            let quarantine = std::mem::take(&mut cursor.quarantine);
            *cursor = CdrCursor { at: *at, quarantine, ..new(kind, name, position, entry) };
        }
        CursorChange::Quarantine { ref rejected, .. } => {
            if rejected.id <= cursor.position {
                return Err(moved);
            }
            cursor.position = resolve(CursorStart::After(rejected.id), oldest, entry)?;
            cursor.at = *at;
            cursor.quarantine.reason = reason(rejected);
            cursor.quarantine.add(rejected.id);
        }
        CursorChange::Replay => cursor.quarantine.replay_from = Some(CdrRange::ALL.from),
        CursorChange::Replayed { range, ref rejected, .. } => {
            replayed(&mut cursor.quarantine, range, rejected.as_ref());
        }
        CursorChange::Discard => cursor.quarantine = Quarantine::default(),
        CursorChange::Create { .. } | CursorChange::Remove => {}
    }
    // The CDRs after a cursor that has moved back are sent again anyway.
    cursor.quarantine.remove(CdrRange::starting_at(CdrRange::of(cursor.position).to));
    skip_purged(retention);
    Ok(())
}

fn replayed(quarantine: &mut Quarantine, range: CdrRange, rejected: Option<&RejectedCdr>) {
    // Otherwise an operator has started the replay again meanwhile.
    if quarantine.next_replay().is_some_and(|next| next.from >= range.from) {
        quarantine.replay_from = Some(range.to);
    }
    if let Some(rejected) = rejected {
        quarantine.reason = reason(rejected);
    }
    quarantine.remove(CdrRange { to: rejected.map_or(range.to, |rejected| rejected.id), ..range });
}

fn reason(RejectedCdr { reason, .. }: &RejectedCdr) -> String {
    let end = reason.floor_char_boundary(RejectedCdr::MAX_REASON_BYTES);
    reason.get(..end).unwrap_or_default().to_owned()
}

/// Gives each sink of a new configuration version a cursor, and retires those of all other sinks.
pub(crate) fn configure(
    retention: &mut CdrRetention,
    entry: LogPosition,
    sinks: &[(Name, CursorStart)],
    at: Millis,
) {
    let oldest = retention.last_purged();
    for cursor in retention.cursors.iter_mut().filter(|cursor| cursor.kind != CursorKind::Consumer)
    {
        let is_configured = sinks.iter().any(|(name, _)| *name == cursor.name);
        cursor.kind = if is_configured { CursorKind::Sink } else { CursorKind::RemovedSink };
    }
    for (name, start) in sinks {
        if retention.cursor(CursorKind::Sink, name).is_none() {
            let position = resolve(*start, oldest, entry).unwrap_or(oldest);
            retention
                .cursors
                .push(CdrCursor { at, ..new(CursorKind::Sink, name, position, entry) });
        }
    }
    // The cursors are in the order of their creation, so the oldest are forgotten first.
    let mut excess = count(retention, CursorKind::RemovedSink).saturating_sub(limits::MAX_SINKS);
    retention.cursors.retain(|cursor| {
        let is_forgotten = cursor.kind == CursorKind::RemovedSink && excess > 0;
        excess -= usize::from(is_forgotten);
        !is_forgotten
    });
    skip_purged(retention);
}

/// Moves each sink past the purged CDRs, and records that it missed them. A consumer stays, so that
/// its next export fails.
pub(crate) fn skip_purged(retention: &mut CdrRetention) {
    let floor = retention.floor;
    let purged = retention.last_purged();
    for cursor in retention.cursors.iter_mut().filter(|cursor| cursor.kind == CursorKind::Sink) {
        if cursor.quarantine.remove(CdrRange { to: floor, ..CdrRange::ALL }) {
            cursor.missed_before = Some(floor);
        }
        if cursor.position < purged {
            cursor.position = purged;
            cursor.missed_before = Some(floor);
            cursor.planned = cursor.planned.filter(|batch| batch.last > purged);
        }
    }
}

fn create(
    retention: &mut CdrRetention,
    cursor: CdrCursor,
    filter: &CdrFilter,
) -> Result<(), Rejection> {
    let name = &cursor.name;
    if let Some(existing) = retention.cursor(CursorKind::Consumer, name) {
        let is_repeat = existing.at == cursor.at && existing.filter == *filter;
        return if is_repeat {
            Ok(())
        } else {
            Err(Rejection::CursorExists { name: name.clone() })
        };
    }
    if name.is_empty() {
        return Err(out_of_bounds("length of the consumer's name"));
    }
    check_limit(name.len(), limits::MAX_NAME_BYTES, "bytes in a name")?;
    if !filter.is_bounded() {
        return Err(over_limit(CdrFilter::MAX_VALUES, "values in a filter"));
    }
    if count(retention, CursorKind::Consumer) >= limits::MAX_CDR_CONSUMERS {
        return Err(over_limit(limits::MAX_CDR_CONSUMERS, "CDR consumers"));
    }
    retention.cursors.push(CdrCursor { filter: filter.clone(), ..cursor });
    Ok(())
}

fn new(kind: CursorKind, name: &Name, position: CdrId, entry: LogPosition) -> CdrCursor {
    CdrCursor { kind, name: name.clone(), position, epoch: entry.index, ..CdrCursor::default() }
}

fn count(retention: &CdrRetention, kind: CursorKind) -> usize {
    retention.cursors.iter().filter(|cursor| cursor.kind == kind).count()
}

fn resolve(start: CursorStart, oldest: CdrId, entry: LogPosition) -> Result<CdrId, Rejection> {
    let now = CdrId { index: entry.index, position: entry.position };
    match start {
        CursorStart::Oldest => Ok(oldest),
        CursorStart::Now => Ok(now),
        CursorStart::After(id) if id <= now => Ok(id),
        // Such a cursor would skip CDRs that are yet to be written.
        CursorStart::After(_) => Err(out_of_bounds("a cursor beyond the end of the log")),
    }
}
