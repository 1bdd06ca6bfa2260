//! Applies [`CdrErasure`]s to the stored CDRs and their index entries.
//!
//! Invariant: a CDR and its erasure are never both stored unless the erasure has been applied. The
//! two meet when an erasure is committed, when a snapshot is installed over older CDRs, and when a
//! gap is filled.

use std::ops::ControlFlow;

use holdline_model::privacy::CdrErasure;
use holdline_model::{CdrRange, GroupId};

use crate::engine::{Durability, Engine, EngineBatch, Read, Table};
use crate::tables::{StateError, cache, cdr_index, cdrs, keyed};

/// Returns the stored erasures in a range, up to `limit`.
pub(super) fn within(
    engine: &dyn Read,
    group: GroupId,
    range: CdrRange,
    limit: usize,
) -> Result<Vec<CdrErasure>, StateError> {
    let [from, to] =
        [range.from, range.to].map(|id| keyed::whole::<CdrErasure>(group, &CdrErasure::key(id)));
    let mut found = Vec::new();
    cache::scan(engine, Table::Meta, &from, &to, |erasure: CdrErasure| {
        found.push(erasure);
        if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

/// Returns the encoded CDR after the erasure, and adds the changes of its index entries to `batch`.
pub(super) fn rewrite(
    engine: &dyn Engine,
    group: GroupId,
    erasure: CdrErasure,
    encoded: &[u8],
    batch: &mut EngineBatch,
) -> Result<Vec<u8>, StateError> {
    let before = cdrs::decode(&cdrs::key(group, erasure.id), encoded)?;
    let mut after = before.clone();
    erasure.apply(after.cdr_mut());
    if after != before {
        cdr_index::replace(engine, group, &before, &after, batch)?;
    }
    cdrs::encode(after.kind(), after.cdr())
}

/// Applies all stored erasures to the stored CDRs. It is idempotent.
pub(crate) fn apply_erasures(engine: &dyn Engine, group: GroupId) -> Result<(), StateError> {
    let mut rest = CdrRange::ALL;
    loop {
        let erasures = within(engine, group, rest, CdrErasure::MAX_PER_COMMAND)?;
        let Some(last) = erasures.last() else { return Ok(()) };
        rest.from = cdr_index::successor(last.id);
        let mut batch = EngineBatch::new();
        for erasure in erasures {
            let key = cdrs::key(group, erasure.id);
            let Some(stored) = engine.get(Table::Cdrs, &key)? else { continue };
            let erased = rewrite(engine, group, erasure, &stored, &mut batch)?;
            if erased != stored {
                batch.put(Table::Cdrs, key, erased);
            }
        }
        if !batch.is_empty() {
            engine.write(batch, Durability::State)?;
        }
    }
}
