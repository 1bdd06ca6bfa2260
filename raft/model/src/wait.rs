//! The bounded queue in which a message waits for an event, such as a commit, a lease or a DNS
//! response.
//!
//! The key names the event. Items with the same key leave in the order in which they arrived.
//!
//! Invariant: an item is never lost silently. A full queue returns the new item, and
//! [`WaitQueue::expire`] returns the late ones, so that the owner applies its own policy: it drops
//! the message, rejects it, or handles it without waiting.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use crate::Millis;

/// Items that wait under a key, limited in number, size and time.
#[derive(Debug)]
pub struct WaitQueue<K, T> {
    /// Has no empty entries.
    by_key: BTreeMap<K, VecDeque<Waiting<T>>>,
    len: usize,
    bytes: usize,
    max_len: usize,
    max_per_key: usize,
    max_bytes: usize,
    size_of: fn(&T) -> usize,
    /// The changes since the last report.
    report: WaitReport,
}

#[derive(Debug)]
struct Waiting<T> {
    item: T,
    bytes: usize,
    deadline: Millis,
}

/// What happened in a queue between two reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitReport {
    /// What the queue's items wait for, as a metric label.
    pub reason: &'static str,
    /// The number of items that wait now.
    pub len: usize,
    /// The number of items that were queued.
    pub entered: u64,
    /// The number of items that were removed, for any reason.
    pub left: u64,
    /// The number of items that were not queued because of a limit.
    pub overflowed: u64,
}

impl WaitReport {
    const fn empty(reason: &'static str) -> Self {
        Self { reason, len: 0, entered: 0, left: 0, overflowed: 0 }
    }
}

impl<K: Ord, T> WaitQueue<K, T> {
    /// Creates a queue for at most `max_len` items. `reason` is its label in the metrics.
    #[must_use]
    pub fn new(reason: &'static str, max_len: usize) -> Self {
        Self {
            by_key: BTreeMap::new(),
            len: 0,
            bytes: 0,
            max_len,
            max_per_key: usize::MAX,
            max_bytes: usize::MAX,
            size_of: |_| 0,
            report: WaitReport::empty(reason),
        }
    }

    /// Also limits the number of items with the same key.
    #[must_use]
    pub fn max_per_key(self, max_per_key: usize) -> Self {
        Self { max_per_key, ..self }
    }

    /// Also limits the total size of the items, as `size_of` measures it when each is queued.
    #[must_use]
    pub fn max_bytes(self, max_bytes: usize, size_of: fn(&T) -> usize) -> Self {
        Self { max_bytes, size_of, ..self }
    }

    /// Queues an item without a deadline.
    ///
    /// # Errors
    /// Returns the item if it would exceed a limit.
    pub fn push(&mut self, key: K, item: T) -> Result<(), T> {
        self.push_until(key, item, Millis(u64::MAX))
    }

    /// Queues an item that [`Self::expire`] removes at `deadline`.
    ///
    /// # Errors
    /// Returns the item if it would exceed a limit.
    pub fn push_until(&mut self, key: K, item: T, deadline: Millis) -> Result<(), T> {
        let bytes = (self.size_of)(&item);
        if self.is_full()
            || bytes > self.max_bytes - self.bytes
            || self.by_key.get(&key).map_or(0, VecDeque::len) >= self.max_per_key
        {
            self.report.overflowed += 1;
            return Err(item);
        }
        self.len += 1;
        self.bytes += bytes;
        self.report.entered += 1;
        // Most keys only ever have one item.
        let items = self.by_key.entry(key).or_insert_with(|| VecDeque::with_capacity(1));
        items.push_back(Waiting { item, bytes, deadline });
        Ok(())
    }

    /// Removes the oldest item of a key.
    pub fn pop(&mut self, key: &K) -> Option<T> {
        let items = self.by_key.get_mut(key)?;
        let waiting = items.pop_front()?;
        if items.is_empty() {
            self.by_key.remove(key);
        }
        Some(self.release(waiting))
    }

    /// Removes all items of a key, oldest first.
    pub fn take(&mut self, key: &K) -> Vec<T> {
        let items = self.by_key.remove(key).unwrap_or_default();
        items.into_iter().map(|waiting| self.release(waiting)).collect()
    }

    /// Removes the items that `is_done` selects, in the order of their keys and then oldest first.
    pub fn take_if(&mut self, mut is_done: impl FnMut(&K, &mut T) -> bool) -> Vec<T> {
        self.extract(|key, waiting| is_done(key, &mut waiting.item))
    }

    /// Removes the items whose deadline is at or before `now`.
    pub fn expire(&mut self, now: Millis) -> Vec<T> {
        self.extract(|_, waiting| waiting.deadline <= now)
    }

    /// Returns the items of a key, oldest first.
    pub fn get(&self, key: &K) -> impl Iterator<Item = &T> + use<'_, K, T> {
        self.by_key.get(key).into_iter().flatten().map(|waiting| &waiting.item)
    }

    /// Returns the keys that have items.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.by_key.keys()
    }

    /// Returns whether any item waits under this key.
    pub fn contains(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    /// Returns the number of items.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns the total size of the items.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether there are no items.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether the number of items is at its limit.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.len >= self.max_len
    }

    /// Returns the counts since the previous call.
    pub const fn report(&mut self) -> WaitReport {
        let next = WaitReport::empty(self.report.reason);
        WaitReport { len: self.len, ..mem::replace(&mut self.report, next) }
    }

    fn extract(&mut self, mut is_done: impl FnMut(&K, &mut Waiting<T>) -> bool) -> Vec<T> {
        let mut done = Vec::new();
        self.by_key.retain(|key, items| {
            let mut index = 0;
            while let Some(waiting) = items.get_mut(index) {
                if is_done(key, waiting) {
                    done.extend(items.remove(index));
                } else {
                    index += 1;
                }
            }
            !items.is_empty()
        });
        done.into_iter().map(|waiting| self.release(waiting)).collect()
    }

    /// Accounts for an item that has left `by_key`.
    fn release(&mut self, waiting: Waiting<T>) -> T {
        self.len -= 1;
        self.bytes -= waiting.bytes;
        self.report.left += 1;
        debug_assert!(self.len > 0 || (self.bytes == 0 && self.by_key.is_empty()));
        waiting.item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_leave_in_order_by_key_deadline_or_condition() {
        let mut queue = WaitQueue::new("test", 9);
        for (key, item, deadline) in [(2, 'a', 9), (1, 'b', 9), (2, 'c', 5), (2, 'd', 9)] {
            queue.push_until(key, item, Millis(deadline)).unwrap();
        }
        queue.push(2, 'e').unwrap();
        queue.push(2, 'f').unwrap();
        assert_eq!(queue.expire(Millis(4)), []);
        assert_eq!(queue.expire(Millis(5)), ['c']);
        assert_eq!(queue.take_if(|key, item| *key == 1 || *item == 'e'), ['b', 'e']);
        assert_eq!(queue.pop(&2), Some('a'));
        assert_eq!(queue.take(&2), ['d', 'f']);
        assert_eq!((queue.len(), queue.keys().count()), (0, 0));
    }

    #[test]
    fn each_limit_returns_the_new_item_and_counts_it() {
        let mut queue = WaitQueue::new("test", 3).max_per_key(2).max_bytes(6, String::len);
        let pushes = [(1, "a"), (1, "bb"), (1, "key"), (2, "size"), (2, "ccc"), (3, "")];
        let rejected = pushes.map(|(key, item)| queue.push(key, item.to_owned()).is_err());
        assert_eq!(rejected, [false, false, true, true, false, true]);
        queue.take(&1);
        assert_eq!(queue.push(1, "ddd".to_owned()), Ok(()), "the capacity is free again");
        let expected = WaitReport { reason: "test", len: 2, entered: 4, left: 2, overflowed: 3 };
        let unchanged = WaitReport { len: 2, ..WaitReport::empty("test") };
        assert_eq!([queue.report(), queue.report()], [expected, unchanged]);
    }
}
