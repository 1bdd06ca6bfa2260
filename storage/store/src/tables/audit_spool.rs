//! The spool of audit events: what this node has seen and the cluster has not committed yet.
//!
//! A node's own affair, in no snapshot: in table `vote` under group, `0x06` and a number (u64). What is
//! pushed survives the process at once, and a power cut from the log's next sync on.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_model::access::AuditEvent;

use crate::engine::{Durability, EngineBatch, Table};
use crate::log::spool_key;
use crate::tables::StateError;
use crate::tables::batch::put;
use crate::tables::cache::scan;
use crate::tables::store::StateShared;

/// A queue on the disk, mirrored in memory. A node has one, and bounds it. Changes block on the disk.
#[derive(Debug)]
pub struct AuditSpool {
    shared: Arc<StateShared>,
    waiting: VecDeque<(u64, AuditEvent)>,
}

impl AuditSpool {
    pub(super) fn open(shared: Arc<StateShared>) -> Result<Self, StateError> {
        let (from, to) = (spool_key(shared.group, 0), spool_key(shared.group, u64::MAX));
        let mut waiting = VecDeque::new();
        scan(shared.engine_as_is(), Table::Vote, &from, &to, |numbered| {
            waiting.push_back(numbered);
            ControlFlow::Continue(())
        })?;
        Ok(Self { shared, waiting })
    }

    /// The oldest first.
    #[must_use]
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = &AuditEvent> {
        self.waiting.iter().map(|(_, event)| event)
    }

    /// Adds one at the end.
    pub fn push(&mut self, event: AuditEvent) -> Result<(), StateError> {
        let numbered = (self.waiting.back().map_or(0, |(last, _)| last + 1), event);
        let mut batch = EngineBatch::new();
        put(&mut batch, Table::Vote, spool_key(self.shared.group, numbered.0), &numbered)?;
        self.shared.engine_as_is().write(batch, Durability::Buffered)?;
        self.waiting.push_back(numbered);
        Ok(())
    }

    /// Removes the `count` oldest.
    pub fn pop(&mut self, count: usize) -> Result<(), StateError> {
        let mut batch = EngineBatch::new();
        for (number, _) in self.waiting.drain(..count.min(self.waiting.len())) {
            batch.delete(Table::Vote, spool_key(self.shared.group, number));
        }
        Ok(self.shared.engine_as_is().write(batch, Durability::Buffered)?)
    }
}
