//! Finds and counts the CDRs that a purge may remove: all up to the first that must be kept.
//!
//! The time entries skip the bulk of them. Only the CDRs of the first and the last time bucket are
//! read, and those that are not indexed yet.

use std::ops::ControlFlow;

use holdline_model::{Cdr, CdrCutoff, CdrId, CdrRange};

use super::terms::TermHasher;
use super::times::{self, BUCKET_MS, TimeEntry};
use super::{FIRST, progress, successor};
use crate::engine::ScanOrder;
use crate::tables::shared::StateShared;
use crate::tables::{StateError, cdrs};

/// The oldest CDRs that are eligible for purging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldestCdrs {
    /// The ID after the last eligible CDR, or the floor if there is none.
    pub before: CdrId,
    /// The number of eligible CDRs.
    pub records: u64,
    /// The missing CDRs at which the search ended. They may be eligible too.
    pub gap: Option<CdrRange>,
}

/// Implements [`crate::StateReader::oldest_cdrs`].
pub(crate) fn oldest(
    shared: &StateShared,
    cutoff: CdrCutoff,
    last: Option<CdrId>,
    limit: usize,
    over_gaps: bool,
) -> Result<OldestCdrs, StateError> {
    let floor = shared.cache().retention.floor;
    let held = last.map_or(CdrRange::ALL.to, successor);
    let gap = shared.holdings().next_gap(FIRST).filter(|gap| !over_gaps && gap.from < held);
    let end = gap.map_or(held, |gap| gap.from);
    let mut left = limit;
    // Returns whether all CDRs before `to` are eligible.
    let mut scan = |oldest: &mut OldestCdrs, to: CdrId| -> Result<bool, StateError> {
        let [from, to] = [oldest.before, to].map(|id| cdrs::key(shared.group, id));
        let mut is_complete = true;
        cdrs::scan(shared.engine(), &from, &to, |cdr: Cdr| {
            if left == 0 || !cutoff.includes(&cdr) {
                is_complete = false;
                return ControlFlow::Break(());
            }
            left -= 1;
            oldest.before = successor(cdr.id);
            oldest.records += 1;
            ControlFlow::Continue(())
        })?;
        Ok(is_complete)
    };
    let mut oldest = OldestCdrs { before: floor, records: 0, gap: None };
    if let Some([from, to]) = shortcut(shared, cutoff, CdrRange { from: floor, to: end })? {
        if !scan(&mut oldest, from.id)? {
            return Ok(oldest);
        }
        oldest.before = to.id;
        oldest.records += to.ordinal.saturating_sub(from.ordinal);
    }
    if scan(&mut oldest, end)? {
        oldest.gap = gap;
    }
    Ok(oldest)
}

/// Returns the first and the last time entry in `range` before which `cutoff` includes every CDR.
fn shortcut(
    shared: &StateShared,
    cutoff: CdrCutoff,
    range: CdrRange,
) -> Result<Option<[TimeEntry; 2]>, StateError> {
    let engine = shared.engine();
    let group = shared.group;
    let fingerprint = TermHasher::new(group, engine.index_key()).fingerprint();
    let Some(at) = progress(engine, group, fingerprint)? else { return Ok(None) };
    // Only whole buckets count, so the CDR of the last entry is included too.
    let end = at.dates.included_before(cutoff).min(at.latest).0 / BUCKET_MS;
    let Some(to) = times::last_up_to(engine, group, end, range.to.min(at.next))? else {
        return Ok(None);
    };
    let purged = times::last_up_to(engine, group, to.bucket + 1, range.from)?;
    let start = purged.map_or(0, |entry| entry.bucket + 1);
    Ok(times::first(engine, group, start..to.bucket, ScanOrder::Forward)?.map(|from| [from, to]))
}
