//! Table `cdrs`. The key is the group, the log index (u64) and the position (u32). The value is a
//! [`HistoryRecord`]. Records sort in log order, so an ID can serve as a cursor.

use std::ops::ControlFlow;

use holdline_codec as codec;
use holdline_model::{Cdr, CdrId, GroupId, HistoryKind, HistoryRecord};

use crate::engine::{KeyRange, Read, Table};
use crate::key::TableKey;
use crate::tables::StateError;
use crate::tables::cache::scan_by;

pub(super) fn key(group: GroupId, id: CdrId) -> TableKey {
    TableKey::new(group).u64(id.index).u32(id.position)
}

/// Encodes a [`HistoryRecord`] from its parts, which saves a copy.
pub(super) fn encode(kind: HistoryKind, cdr: &Cdr) -> Result<Vec<u8>, StateError> {
    codec::encode(&(kind, cdr)).map_err(|cause| StateError::Encode { table: Table::Cdrs, cause })
}

pub(super) fn decode(key: &[u8], bytes: &[u8]) -> Result<HistoryRecord, StateError> {
    codec::decode(bytes).map_err(|cause| StateError::Corrupt {
        table: Table::Cdrs,
        key: key.to_vec(),
        cause,
    })
}

/// Returns false if a stored value is a record of another kind. Only its first bytes are read.
pub(crate) fn is_cdr(value: &[u8]) -> bool {
    // A corrupt value must not be skipped, so that decoding it reports the error.
    codec::decode_prefix::<HistoryKind>(value).unwrap_or_default() == HistoryKind::Cdr
}

/// Calls `visit` for every CDR in a range, in order, until it breaks. Other kinds are not decoded.
pub(super) fn scan(
    engine: &dyn Read,
    from: &[u8],
    to: &[u8],
    mut visit: impl FnMut(Cdr) -> ControlFlow<()>,
) -> Result<(), StateError> {
    let decode_cdr = |key: &[u8], value: &[u8]| {
        if is_cdr(value) { decode(key, value).map(Some) } else { Ok(None) }
    };
    scan_by(engine, Table::Cdrs, KeyRange { from, to }, decode_cdr, |record| match record {
        Some(record) => visit(record.into_cdr()),
        None => ControlFlow::Continue(()),
    })
}

/// Like [`scan`], for the records of all kinds.
pub(super) fn scan_all(
    engine: &dyn Read,
    from: &[u8],
    to: &[u8],
    visit: impl FnMut(HistoryRecord) -> ControlFlow<()>,
) -> Result<(), StateError> {
    scan_by(engine, Table::Cdrs, KeyRange { from, to }, decode, visit)
}
