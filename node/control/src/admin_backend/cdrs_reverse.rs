//! Lists CDRs newest first, by a galloping search over storage that can only be scanned forwards.
//!
//! Each step reads a window of log entries before the cursor. The window grows while it contains
//! few matches, and shrinks when it contains more than one read can return.

use std::collections::BTreeMap;

use holdline_model::{Cdr, CdrId};
use holdline_storage::{CdrQuery, CdrReadError};

use super::cdr_api::CdrSearchApi;
use super::pages::Page;
use crate::error::ClusterApiError;

impl CdrSearchApi<'_> {
    /// Returns up to `limit` CDRs before the cursor that match any of the queries, newest first.
    pub async fn newest_cdrs(
        self,
        queries: &[CdrQuery],
        cursor: Option<CdrId>,
        limit: usize,
    ) -> Result<Page<Cdr, CdrId>, ClusterApiError> {
        let end = CdrId {
            index: self.0.raft.applied_index().unwrap_or(0).saturating_add(1),
            position: 0,
        };
        let mut before = cursor.map_or(end, |cursor| cursor.min(end));
        let (mut items, mut width, mut purged) = (Vec::new(), 64_u64, None);
        for _ in 0..WINDOWS {
            let first = before.index.saturating_sub(width);
            let after =
                first.checked_sub(1).map(|index| CdrId { index, position: u16::MAX.into() });
            // A window of one log entry cannot shrink further, so it is read in full.
            let max_records = if width == 1 { CdrQuery::default().scan_limit } else { CHUNK };
            match self.cdr_window(queries, (after.max(purged), before), max_records).await {
                Ok(Some(found)) => items.extend(found.into_values().rev()),
                Ok(None) => {
                    width = (width / 4).max(1);
                    continue;
                }
                Err(ClusterApiError::Records(CdrReadError::Purged { last, .. })) => {
                    purged = Some(last);
                    continue;
                }
                Err(error) if items.is_empty() => return Err(error),
                // Return what was found; the request for the next page reports the error.
                Err(_) => break,
            }
            if items.len() > limit {
                items.truncate(limit);
                return Ok(Page { next: items.last().map(|cdr| cdr.id), items });
            }
            if after <= purged {
                return Ok(Page { items, next: None });
            }
            (before, width) = (CdrId { index: first, position: 0 }, width.saturating_mul(2));
        }
        Ok(Page { items, next: Some(before) })
    }

    /// Returns all matching CDRs between two ids, or `None` if that needs more than `max_records` records to
    /// be scanned.
    async fn cdr_window(
        self,
        queries: &[CdrQuery],
        (after, before): (Option<CdrId>, CdrId),
        max_records: usize,
    ) -> Result<Option<BTreeMap<CdrId, Cdr>>, ClusterApiError> {
        let mut found = BTreeMap::new();
        for query in queries {
            let scan_limit =
                max_records.max(if query.criteria.is_empty() { 0 } else { FILTERED_CHUNK });
            let query = CdrQuery { after, limit: max_records, scan_limit, ..query.clone() };
            let page = self.0.cdrs(&query).await?;
            if page.next.is_some_and(|next| next < before) {
                return Ok(None);
            }
            found.extend(page.items.into_iter().filter(|it| it.id < before).map(|it| (it.id, it)));
        }
        Ok(Some(found))
    }
}

/// The maximum number of windows per page, and of records per window.
const WINDOWS: usize = 64;
const CHUNK: usize = 128;
/// The maximum number of records per window if most of them may not match.
const FILTERED_CHUNK: usize = 1_024;
