//! The time entries of the index. They translate a time into an ID, and count the CDRs between two
//! times.

use std::ops::{ControlFlow, Range};

use holdline_model::{CdrId, GroupId};

use super::{TIME, id_from};
use crate::engine::{KeyRange, Read, ScanOrder, Table};
use crate::key::TableKey;
use crate::tables::StateError;

/// The width of a time bucket, in milliseconds.
pub(super) const BUCKET_MS: u64 = 10_000;

/// The first CDR that ended in or after a bucket of the cluster clock. Buckets, IDs and ordinals
/// all ascend together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeEntry {
    pub(super) bucket: u64,
    pub(super) id: CdrId,
    /// The number of CDRs that this node had indexed before it. Only differences have a meaning.
    pub(super) ordinal: u64,
}

impl TimeEntry {
    pub(super) fn value(self) -> Vec<u8> {
        let CdrId { index, position } = self.id;
        [&self.ordinal.to_be_bytes()[..], &index.to_be_bytes(), &position.to_be_bytes()].concat()
    }

    fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let bucket = u64::from_be_bytes(*key.last_chunk::<8>()?);
        let (ordinal, id) = value.split_first_chunk::<8>()?;
        Some(Self { bucket, id: id_from(id)?, ordinal: u64::from_be_bytes(*ordinal) })
    }
}

pub(super) fn key(group: GroupId, bucket: u64) -> TableKey {
    TableKey::new(group).u8(TIME).u64(bucket)
}

/// Returns the first entry in a range of buckets, in the given order.
pub(super) fn first(
    engine: &dyn Read,
    group: GroupId,
    buckets: Range<u64>,
    direction: ScanOrder,
) -> Result<Option<TimeEntry>, StateError> {
    let range = KeyRange { from: &key(group, buckets.start), to: &key(group, buckets.end) };
    let mut found = None;
    engine.scan(Table::CdrIndex, range, direction, &mut |key, value| {
        found = TimeEntry::decode(key, value);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Returns the last entry before the bucket `end` whose ID is at most `id`, by bisection.
pub(super) fn last_up_to(
    engine: &dyn Read,
    group: GroupId,
    end: u64,
    id: CdrId,
) -> Result<Option<TimeEntry>, StateError> {
    let mut found = None;
    let mut open = 0..end;
    while !open.is_empty() {
        let middle = open.start + (open.end - open.start) / 2;
        match first(engine, group, middle..open.end, ScanOrder::Forward)? {
            Some(entry) if entry.id <= id => {
                open.start = entry.bucket + 1;
                found = Some(entry);
            }
            Some(_) | None => open.end = middle,
        }
    }
    Ok(found)
}
