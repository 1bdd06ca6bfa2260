//! Call detail records, the newest first: a galloping search backwards over a log that is read forwards.
//!
//! It reads a window of log entries before the cursor. The window grows while it holds few records that are asked
//! for, and shrinks when it holds more than one read returns.

use std::collections::BTreeMap;

use holdline_model::{Cdr, CdrId};
use holdline_storage::{CdrQuery, CdrReadError};

use crate::ClusterApi;
use crate::cluster_api::{ClusterApiError, Page};

/// Up to `limit` records before the cursor that any of the queries asks for.
pub(super) async fn newest(
    api: &dyn ClusterApi,
    queries: &[CdrQuery],
    cursor: Option<CdrId>,
    limit: usize,
) -> Result<Page<Cdr, CdrId>, ClusterApiError> {
    let end = CdrId { index: api.local().applied_index.saturating_add(1), position: 0 };
    let mut before = cursor.map_or(end, |cursor| cursor.min(end));
    let (mut items, mut width, mut purged) = (Vec::new(), 64_u64, None);
    for _ in 0..WINDOWS {
        let first = before.index.saturating_sub(width);
        let after = first.checked_sub(1).map(|index| CdrId { index, position: u16::MAX.into() });
        // One entry cannot be divided.
        let room = if width == 1 { CdrQuery::default().scan_limit } else { CHUNK };
        match window(api, queries, (after.max(purged), before), room).await {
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
            // The next page tells of it.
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

/// All that is asked for between two ids; `None` if it takes more than `room` records to tell.
async fn window(
    api: &dyn ClusterApi,
    queries: &[CdrQuery],
    (after, before): (Option<CdrId>, CdrId),
    room: usize,
) -> Result<Option<BTreeMap<CdrId, Cdr>>, ClusterApiError> {
    let mut found = BTreeMap::new();
    for query in queries {
        let query = CdrQuery { after, limit: room, scan_limit: room, ..query.clone() };
        let page = api.cdrs(&query).await?;
        if page.next.is_some_and(|next| next < before) {
            return Ok(None);
        }
        found.extend(page.items.into_iter().filter(|it| it.id < before).map(|it| (it.id, it)));
    }
    Ok(Some(found))
}

/// Windows for one page, and records read for one window, at most.
const WINDOWS: usize = 64;
const CHUNK: usize = 128;
