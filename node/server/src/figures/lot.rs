//! A lot: the next call detail records, and the calls that were up before they were read.

use holdline_limit::ActiveCall;
use holdline_model::{CallId, Cdr, CdrId, Millis};
use holdline_storage::{CdrQuery, CdrReadError, StateError, StateReader};

/// What is counted in one go.
#[derive(Debug, Default)]
pub(super) struct FigureLot {
    pub(super) at: Millis,
    /// Some of them may have ended since, and be among `cdrs`.
    pub(super) up: Vec<(CallId, ActiveCall)>,
    /// The last of the records that should have come first, and are purged.
    pub(super) purged: Option<CdrId>,
    pub(super) cdrs: Vec<Cdr>,
    /// More follow, here or in a gap.
    pub(super) has_more: bool,
}

impl FigureLot {
    /// A page at a time, since apply waits meanwhile.
    pub(super) fn read_calls(&mut self, state: &StateReader) -> Result<(), StateError> {
        loop {
            let (after, before) = (self.up.last().map(|(call, _)| *call), self.up.len());
            self.up.reserve(CALLS_AT_ONCE);
            state.limits(|table| {
                let page = table.calls_after(after).take(CALLS_AT_ONCE);
                self.up.extend(page.map(|(call, up)| (*call, up.clone())));
            })?;
            if self.up.len() < before + CALLS_AT_ONCE {
                return Ok(());
            }
            // The lock is not fair.
            std::thread::yield_now();
        }
    }

    pub(super) fn read_records(
        &mut self,
        state: &StateReader,
        cursor: Option<CdrId>,
        limit: usize,
    ) -> Result<(), StateError> {
        // Only who names a record is told of a purge.
        let cursor = cursor.or_else(|| (state.cdr_keeping().purged > 0).then(CdrId::default));
        loop {
            let after = self.purged.or(cursor);
            match state.cdrs(&CdrQuery { after, limit, scan_limit: limit, ..CdrQuery::default() }) {
                Ok(page) => (self.cdrs, self.has_more) = (page.cdrs, page.next.is_some()),
                Err(CdrReadError::Lacking(_)) => (self.purged, self.has_more) = (None, true),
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
