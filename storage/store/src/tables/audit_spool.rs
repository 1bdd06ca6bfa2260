//! The audit spool: events that this node has recorded but the cluster has not committed yet.
//!
//! The spool is node-local and not part of snapshots. It is stored in table `vote` under the group,
//! `0x06` and a sequence number (u64). An event survives a process crash immediately, and a power
//! failure after the next log sync.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_model::access::AuditEvent;

use crate::engine::{Durability, EngineBatch, Table};
use crate::log::spool_key;
use crate::tables::StateError;
use crate::tables::batch::put;
use crate::tables::cache::scan;
use crate::tables::shared::StateShared;

/// A persistent queue, mirrored in memory. The caller limits its length. Changes block on disk I/O.
#[derive(Debug)]
pub struct AuditSpool {
    shared: Arc<StateShared>,
    waiting: VecDeque<(u64, AuditEvent)>,
}

impl AuditSpool {
    pub(super) fn open(shared: Arc<StateShared>) -> Result<Self, StateError> {
        let from = spool_key(shared.group, 0);
        let to = spool_key(shared.group, u64::MAX);
        let mut waiting = VecDeque::new();
        scan(shared.engine(), Table::Vote, &from, &to, |numbered| {
            waiting.push_back(numbered);
            ControlFlow::Continue(())
        })?;
        Ok(Self { shared, waiting })
    }

    /// Returns the spooled events, oldest first.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = &AuditEvent> {
        self.waiting.iter().map(|(_, event)| event)
    }

    /// Appends an event.
    pub fn push(&mut self, event: AuditEvent) -> Result<(), StateError> {
        let numbered = (self.waiting.back().map_or(0, |(last, _)| last + 1), event);
        let mut batch = EngineBatch::new();
        put(&mut batch, Table::Vote, spool_key(self.shared.group, numbered.0), &numbered)?;
        self.shared.engine().write(batch, Durability::Buffered)?;
        self.waiting.push_back(numbered);
        Ok(())
    }

    /// Removes the `count` oldest events.
    pub fn pop(&mut self, count: usize) -> Result<(), StateError> {
        let mut batch = EngineBatch::new();
        for (number, _) in self.waiting.drain(..count.min(self.waiting.len())) {
            batch.delete(Table::Vote, spool_key(self.shared.group, number));
        }
        Ok(self.shared.engine().write(batch, Durability::Buffered)?)
    }
}
