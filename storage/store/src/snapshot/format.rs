//! The encoding of blocks and records. The parent module documents the layout.

use crate::engine::Table;

/// The file signature. Its last byte is the framing version.
pub(super) const MAGIC: &[u8; 8] = b"HLSNAP\0\x01";

/// The size at which a block is written out.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;

/// The maximum block size: a full block plus one record.
pub(crate) const MAX_BLOCK_BYTES: usize =
    BLOCK_BYTES + holdline_codec::MAX_RECORD_BYTES + RECORD_OVERHEAD + u16::MAX as usize;

/// The size of the kind and length fields before a payload.
pub(super) const BLOCK_HEAD: usize = 5;

/// The size of the checksum after a payload.
pub(super) const BLOCK_TAIL: usize = 4;

const RECORD_OVERHEAD: usize = 1 + 2 + 4;

/// The type of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockKind {
    /// The first block.
    Header,
    Records,
    /// The last block.
    Footer,
}

impl BlockKind {
    pub(super) const fn ordinal(self) -> u8 {
        match self {
            Self::Header => 1,
            Self::Records => 2,
            Self::Footer => 3,
        }
    }

    pub(super) const fn from_ordinal(ordinal: u8) -> Option<Self> {
        match ordinal {
            1 => Some(Self::Header),
            2 => Some(Self::Records),
            3 => Some(Self::Footer),
            _ => None,
        }
    }
}

/// Record counts, indexed by table ordinal. The footer contains their encoding.
pub(super) type RecordCounts = [u64; Table::ALL.len()];

/// Appends a record. Returns `None` if its key or value is too long.
pub(crate) fn push_record(out: &mut Vec<u8>, table: Table, key: &[u8], value: &[u8]) -> Option<()> {
    let key_len = u16::try_from(key.len()).ok()?;
    let value_len = u32::try_from(value.len()).ok()?;
    if value.len() > holdline_codec::MAX_RECORD_BYTES {
        return None;
    }
    out.push(table.ordinal());
    out.extend_from_slice(&key_len.to_le_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(&value_len.to_le_bytes());
    out.extend_from_slice(value);
    Some(())
}

/// A record within a block.
pub(crate) struct SnapshotRecord<'a> {
    pub(crate) table: Table,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

/// Removes and returns the first record of a block, or `None` if it is malformed.
pub(crate) fn pop_record<'a>(block: &mut &'a [u8]) -> Option<SnapshotRecord<'a>> {
    let (table, rest) = block.split_first()?;
    let table = Table::from_ordinal(*table).filter(|table| Table::STATE.contains(table))?;
    let (key_len, rest) = rest.split_first_chunk::<2>()?;
    let (key, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*key_len)))?;
    let (value_len, rest) = rest.split_first_chunk::<4>()?;
    let value_len = usize::try_from(u32::from_le_bytes(*value_len)).ok()?;
    let (value, rest) = rest.split_at_checked(value_len)?;
    *block = rest;
    Some(SnapshotRecord { table, key, value })
}
