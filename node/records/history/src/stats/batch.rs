//! Reads the next CDRs, and the calls that were active just before.

use std::collections::BTreeMap;

use holdline_limit::ActiveCall;
use holdline_model::rejected::RejectedCounts;
use holdline_model::{CallId, Cdr, CdrId, Millis};
use holdline_storage::{CdrQuery, CdrReadError, StateError, StateReader};

/// The input of one update of the statistics.
#[derive(Debug, Default)]
pub(super) struct StatsBatch {
    pub(super) at: Millis,
    /// Some of these calls may have ended since, and also appear in `cdrs`.
    pub(super) up: Vec<(CallId, ActiveCall)>,
    /// The last CDR that was purged before it could be read.
    pub(super) purged: Option<CdrId>,
    pub(super) cdrs: Vec<Cdr>,
    /// The rejected calls of each recent minute.
    pub(super) rejected: BTreeMap<Millis, RejectedCounts>,
    /// True if more CDRs follow, either on this node or in a gap that is still being fetched.
    pub(super) has_more: bool,
}

impl StatsBatch {
    /// Copies the active calls one page at a time, because the lock blocks apply.
    pub(super) fn read_calls(&mut self, state: &StateReader) -> Result<(), StateError> {
        loop {
            let after = self.up.last().map(|(call, _)| *call);
            let before = self.up.len();
            self.up.reserve(CALLS_AT_ONCE);
            state.limits(|table| {
                let page = table.calls_after(after).take(CALLS_AT_ONCE);
                self.up.extend(page.map(|(call, up)| (*call, up.clone())));
            })?;
            if self.up.len() < before + CALLS_AT_ONCE {
                return Ok(());
            }
            // The lock is not fair, so give apply a chance to take it.
            std::thread::yield_now();
        }
    }

    pub(super) fn read_records(
        &mut self,
        state: &StateReader,
        cursor: Option<CdrId>,
        limit: usize,
    ) -> Result<(), StateError> {
        // A query reports a purge only if it has a cursor.
        let cursor = cursor.or_else(|| (state.cdr_retention().purged > 0).then(CdrId::default));
        loop {
            let after = self.purged.or(cursor);
            match state.cdrs(&CdrQuery { after, limit, scan_limit: limit, ..CdrQuery::default() }) {
                Ok(page) => (self.cdrs, self.has_more) = (page.cdrs, page.next.is_some()),
                Err(CdrReadError::Missing(_) | CdrReadError::Awaited(_)) => {
                    (self.purged, self.has_more) = (None, true);
                }
                Err(CdrReadError::Purged { last, .. }) if Some(last) > after => {
                    self.purged = Some(last);
                    continue;
                }
                Err(CdrReadError::Purged { .. }) => self.has_more = true,
                Err(CdrReadError::State(error)) => return Err(error),
            }
            return Ok(());
        }
    }
}

const CALLS_AT_ONCE: usize = 256;
