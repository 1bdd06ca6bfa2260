//! Stack-allocated table keys. Every key starts with the group.

use std::ops::Deref;

use holdline_model::GroupId;

/// The maximum length of a key.
const CAPACITY: usize = 20;

/// A key builder that dereferences to the key's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TableKey {
    bytes: [u8; CAPACITY],
    len: usize,
}

impl TableKey {
    /// Returns the group's prefix, which sorts before all of its other keys.
    pub(crate) fn new(group: GroupId) -> Self {
        Self { bytes: [0; CAPACITY], len: 0 }.u16(group.0)
    }

    pub(crate) fn u8(self, value: u8) -> Self {
        self.push([value])
    }

    pub(crate) fn u16(self, value: u16) -> Self {
        self.push(value.to_be_bytes())
    }

    pub(crate) fn u32(self, value: u32) -> Self {
        self.push(value.to_be_bytes())
    }

    pub(crate) fn u64(self, value: u64) -> Self {
        self.push(value.to_be_bytes())
    }

    fn push<const N: usize>(mut self, part: [u8; N]) -> Self {
        if let Some(target) = self.bytes.get_mut(self.len..self.len + N) {
            target.copy_from_slice(&part);
            self.len += N;
        } else {
            debug_assert!(false, "the key exceeds CAPACITY");
        }
        self
    }
}

impl Deref for TableKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or(&[])
    }
}

impl From<TableKey> for Vec<u8> {
    fn from(key: TableKey) -> Self {
        key.to_vec()
    }
}

/// Returns the half-open key range of a group.
pub(crate) fn group_range(group: GroupId) -> (Vec<u8>, Vec<u8>) {
    let from = TableKey::new(group).to_vec();
    let to = after_prefix(&from);
    (from, to)
}

/// Returns the first key after all keys that start with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut to = prefix.to_vec();
    while let Some(last) = to.pop() {
        if let Some(next) = last.checked_add(1) {
            to.push(next);
            return to;
        }
    }
    // The prefix consists only of 0xff bytes, so return a key that is longer than any `TableKey`.
    vec![0xff; CAPACITY + 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_big_endian_after_the_group() {
        let key = TableKey::new(GroupId(0x0102)).u8(3).u16(0x0405).u32(0x0607_0809).u64(10);
        let expected = [1, 2, 3, 4, 5, 6, 7, 8, 9, 0, 0, 0, 0, 0, 0, 0, 10];
        assert_eq!(&*key, &expected);
    }

    #[test]
    fn the_range_of_a_group_ends_where_the_next_begins() {
        assert_eq!(group_range(GroupId(0x01ff)), (vec![1, 0xff], vec![2]));
        assert_eq!(group_range(GroupId(7)), (vec![0, 7], vec![0, 8]));
        let (from, to) = group_range(GroupId(u16::MAX));
        assert!(from < to && *TableKey::new(GroupId(u16::MAX)).u64(u64::MAX).u64(u64::MAX) < *to);
    }
}
