//! Table `cdrs`. The key is the group, the log index (u64) and the position (u32). The value is a
//! [`holdline_model::Cdr`]. CDRs sort in log order, so an ID can serve as a cursor.

use std::ops::ControlFlow;

use holdline_codec as codec;
use holdline_model::{Cdr, CdrId, GroupId};

use crate::engine::{KeyRange, Read, Table};
use crate::key::TableKey;
use crate::tables::StateError;
use crate::tables::cache::scan_by;

pub(super) fn key(group: GroupId, id: CdrId) -> TableKey {
    TableKey::new(group).u64(id.index).u32(id.position)
}

pub(super) fn encode(cdr: &Cdr) -> Result<Vec<u8>, StateError> {
    codec::encode(cdr).map_err(|cause| StateError::Encode { table: Table::Cdrs, cause })
}

pub(super) fn decode(key: &[u8], bytes: &[u8]) -> Result<Cdr, StateError> {
    codec::decode(bytes).map_err(|cause| StateError::Corrupt {
        table: Table::Cdrs,
        key: key.to_vec(),
        cause,
    })
}

/// Calls `visit` for every CDR in a range, in order, until it breaks.
pub(super) fn scan(
    engine: &dyn Read,
    from: &[u8],
    to: &[u8],
    visit: impl FnMut(Cdr) -> ControlFlow<()>,
) -> Result<(), StateError> {
    scan_by(engine, Table::Cdrs, KeyRange { from, to }, decode, visit)
}
