//! The bounds of the log and the cache of its most recent entries.
//!
//! Invariant: entries that have not reached the engine are never evicted. Their number is bounded
//! by the flusher's queue.

use std::collections::VecDeque;

use bytes::Bytes;

/// The log's bounds and cached tail.
#[derive(Debug)]
pub(super) struct LogWindow {
    /// The index of the first entry that has not been purged.
    first: u64,
    /// The index of the next entry to be appended.
    next: u64,
    /// The cached entries, ending just before `next`.
    tail: VecDeque<Bytes>,
    tail_bytes: usize,
    /// Entries before this index have been written to the engine.
    written: u64,
    /// Incremented by every truncation, so that the completion of an old write is not attributed to
    /// new entries with the same indices.
    generation: u64,
}

impl LogWindow {
    pub(super) fn new(first: u64, next: u64) -> Self {
        let tail = VecDeque::new();
        let tail_bytes = 0;
        Self { first, next, tail, tail_bytes, written: next, generation: 0 }
    }

    pub(super) fn first(&self) -> u64 {
        self.first
    }

    pub(super) fn next(&self) -> u64 {
        self.next
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first == self.next
    }

    /// Returns the index of the first cached entry, or `next` if there is none.
    pub(super) fn tail_first(&self) -> u64 {
        self.next - self.tail.len() as u64
    }

    /// Returns a cached entry.
    pub(super) fn entry(&self, index: u64) -> Option<&Bytes> {
        let at = index.checked_sub(self.tail_first())?;
        self.tail.get(usize::try_from(at).ok()?)
    }

    /// Returns true if an append may start at `index`. An empty log may skip ahead.
    pub(super) fn follows(&self, index: u64) -> bool {
        index == self.next || (self.is_empty() && index > self.next)
    }

    pub(super) fn append(&mut self, entries: &[(u64, Bytes)]) {
        if let Some((index, _)) = entries.first()
            && *index != self.next
        {
            self.restart(*index);
        }
        for (_, bytes) in entries {
            self.tail_bytes += bytes.len();
            self.tail.push_back(bytes.clone());
            self.next += 1;
        }
    }

    /// Removes the entries at and after `from`.
    pub(super) fn truncate(&mut self, from: u64) {
        let from = from.max(self.first);
        while self.next > from && !self.tail.is_empty() {
            self.tail_bytes -= self.tail.pop_back().map_or(0, |bytes| bytes.len());
            self.next -= 1;
        }
        self.next = self.next.min(from);
        self.written = self.written.min(self.next);
        self.generation += 1;
    }

    /// Removes the entries before `to`.
    pub(super) fn purge(&mut self, to: u64) {
        if to >= self.next {
            self.restart(to);
            return;
        }
        while self.tail_first() < to && !self.tail.is_empty() {
            self.pop_front();
        }
        self.first = self.first.max(to);
    }

    /// Records that the entries before `to` have been written, and evicts written entries until the
    /// cache is within its limits.
    pub(super) fn written(&mut self, to: u64, generation: u64, entries: usize, bytes: usize) {
        if generation != self.generation {
            return;
        }
        self.written = self.written.max(to.min(self.next));
        while (self.tail.len() > entries || self.tail_bytes > bytes)
            && self.tail_first() < self.written
        {
            self.pop_front();
        }
    }

    fn restart(&mut self, at: u64) {
        self.tail.clear();
        self.tail_bytes = 0;
        self.first = at;
        self.next = at;
        self.written = at;
        self.generation += 1;
    }

    fn pop_front(&mut self) {
        self.tail_bytes -= self.tail.pop_front().map_or(0, |bytes| bytes.len());
    }
}
