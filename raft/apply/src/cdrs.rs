//! `CdrCommand`: the retention, purges and lost ranges.
//!
//! Invariant: a purge removes only CDRs that every sink and consumer has read, unless it is forced.
//!
//! Invariant: the floor never decreases.
//!
//! Invariant: after the first configuration, the retention becomes shorter only when the same value
//! has been configured for a whole grace period.

use holdline_model::{
    CdrCommand, CdrRange, CdrRetention, LostCdrs, Millis, PendingRetention, PurgeCdrs, Rejection,
    Reply, State, limits,
};

use crate::outcome::{out_of_bounds, over_limit};
use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    command: &CdrCommand,
) -> Result<ApplyOutcome, S::Error> {
    let mut retention = state.cdr_retention()?;
    let outcome = match command {
        CdrCommand::Cursor(cursor) => crate::cursors::apply(&mut retention, position, cursor),
        CdrCommand::Purge(purge) => raise_floor(&mut retention, position, *purge),
        CdrCommand::Lose { range, at } => lose(&mut retention, position, *range, *at),
        CdrCommand::AcceptLoss(range) => {
            for lost in &mut retention.lost {
                lost.accepted |= range.intersection(lost.range) == Some(lost.range);
            }
            Ok(())
        }
        CdrCommand::Shorten { at } => {
            if let Some(pending) = retention.pending.filter(|pending| pending.due <= *at) {
                activate(&mut retention, pending.keep_ms);
            }
            Ok(())
        }
        CdrCommand::Resume => {
            retention.is_paused = false;
            Ok(())
        }
        CdrCommand::Await(range) => await_lost(&mut retention, *range),
        CdrCommand::Loaded(range) => {
            retention.awaited.retain(|awaited| !range.covers(*awaited));
            Ok(())
        }
    };
    if let Err(rejection) = outcome {
        return Ok(Err(rejection));
    }
    if let CdrCommand::Purge(purge) = command
        && purge.before == retention.floor
    {
        state.purge_cdrs(purge.before)?;
        if purge.manual {
            retention.manual_floor = purge.before;
        }
    }
    let floor = retention.floor;
    retention.lost.retain(|lost| !lost.accepted || lost.range.to > floor);
    retention.awaited = CdrRange::starting_at(floor).clip(&retention.awaited);
    state.put_cdr_retention(&retention)?;
    if matches!(command, CdrCommand::Purge(_)) {
        crate::privacy::purge(state)?;
    }
    Ok(Ok(Reply::At(position.index)))
}

/// Adopts the retention of a new configuration version. A shorter one starts its grace period,
/// unless that is already running for the same value.
pub(crate) fn configure(retention: &mut CdrRetention, keep_ms: u64, at: Millis, is_first: bool) {
    let is_shorter = keep_ms != 0 && (retention.keep_ms == 0 || keep_ms < retention.keep_ms);
    if is_first || !is_shorter {
        activate(retention, keep_ms);
    } else if retention.configured_ms() != keep_ms {
        let due = at.plus_ms(limits::RETENTION_GRACE_MS);
        retention.pending = Some(PendingRetention { keep_ms, due });
    }
}

fn activate(retention: &mut CdrRetention, keep_ms: u64) {
    // A new version number invalidates purges that were computed with the old retention.
    retention.version += u64::from(retention.keep_ms != keep_ms);
    retention.keep_ms = keep_ms;
    retention.pending = None;
}

/// Records the parts of `range` that are neither purged nor recorded already.
fn lose(
    retention: &mut CdrRetention,
    position: LogPosition,
    range: CdrRange,
    at: Millis,
) -> Result<(), Rejection> {
    if range.to.index > position.index {
        return Err(out_of_bounds("a lost range beyond the end of the log"));
    }
    let retained = range.intersection(CdrRange::starting_at(retention.floor));
    let new = CdrRange::subtract(retained.as_slice(), retention.lost_ranges());
    if retention.lost.len() + new.len() > limits::MAX_LOST_CDR_RANGES {
        return Err(over_limit(limits::MAX_LOST_CDR_RANGES, "lost ranges of CDRs"));
    }
    retention.lost.extend(new.iter().map(|&range| LostCdrs { range, at, accepted: false }));
    retention.lost.sort_by_key(|lost| lost.range.from);
    retention.awaited = CdrRange::subtract(&retention.awaited, new);
    Ok(())
}

/// Moves the lost parts of `range` to the awaited ranges.
fn await_lost(retention: &mut CdrRetention, range: CdrRange) -> Result<(), Rejection> {
    let found = retention.lost_ranges().filter_map(|lost| lost.intersection(range));
    retention.awaited = CdrRange::union(found.chain(retention.awaited.iter().copied()));
    let rest = retention.lost.iter().flat_map(|lost| {
        let parts = CdrRange::subtract(&[lost.range], [range]);
        parts.into_iter().map(|range| LostCdrs { range, ..*lost })
    });
    retention.lost = rest.collect();
    if retention.lost.len().max(retention.awaited.len()) > limits::MAX_LOST_CDR_RANGES {
        return Err(over_limit(limits::MAX_LOST_CDR_RANGES, "lost or awaited ranges of CDRs"));
    }
    Ok(())
}

fn raise_floor(
    retention: &mut CdrRetention,
    position: LogPosition,
    purge: PurgeCdrs,
) -> Result<(), Rejection> {
    // This is a retry after an unknown outcome.
    if purge.before <= retention.floor {
        return Ok(());
    }
    let expected = purge.version;
    let current = retention.version;
    if expected != current {
        return Err(Rejection::CdrRetention { expected, current });
    }
    if purge.floor != retention.floor {
        return Err(Rejection::CdrsPurged { floor: retention.floor });
    }
    if purge.before < purge.floor || purge.before.index > position.index {
        return Err(out_of_bounds("purge"));
    }
    // The CDR at a cursor has been read, so that one may be purged too.
    let held = retention.slowest();
    let held = held.filter(|cursor| purge.before > CdrRange::of(cursor.holds_after()).to);
    if let Some(cursor) = held.filter(|_| !purge.forced) {
        let position = cursor.holds_after();
        return Err(Rejection::CdrHeld { name: cursor.name.clone(), position });
    }
    retention.floor = purge.before;
    retention.purged = retention.purged.saturating_add(purge.records);
    crate::cursors::skip_purged(retention);
    Ok(())
}
