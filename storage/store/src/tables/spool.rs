//! Spools: what this node has recorded but the cluster has not committed yet.
//!
//! A spool is node-local and not part of snapshots. It is stored in table `vote` under the group, the byte
//! of its kind and a sequence number (u64). An audit event survives a process crash immediately, and a
//! power failure after the next log sync.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_model::Cdr;
use holdline_model::access::AuditEvent;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{Durability, EngineBatch, Table};
use crate::log::{SpoolKind, spool_key};
use crate::tables::StateError;
use crate::tables::batch::put;
use crate::tables::cache::scan;
use crate::tables::shared::StateShared;

/// The audit events.
pub type AuditSpool = Spool<AuditEvent>;

/// The CDRs of the emergency calls that this node has connected without a quorum.
pub type CdrSpool = Spool<Cdr>;

/// A persistent queue, mirrored in memory. The caller limits its length. Changes block on disk I/O.
#[derive(Debug)]
pub struct Spool<T> {
    kind: SpoolKind,
    shared: Arc<StateShared>,
    waiting: VecDeque<(u64, T)>,
}

impl<T: Serialize + DeserializeOwned> Spool<T> {
    pub(super) fn open(shared: Arc<StateShared>, kind: SpoolKind) -> Result<Self, StateError> {
        let from = spool_key(shared.group, kind, 0);
        let to = spool_key(shared.group, kind, u64::MAX);
        let mut waiting = VecDeque::new();
        scan(shared.engine(), Table::Vote, &from, &to, |numbered| {
            waiting.push_back(numbered);
            ControlFlow::Continue(())
        })?;
        Ok(Self { kind, shared, waiting })
    }

    /// Returns the spooled items, oldest first.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = &T> {
        self.waiting.iter().map(|(_, item)| item)
    }

    /// Appends an item.
    pub fn push(&mut self, item: T) -> Result<(), StateError> {
        let numbered = (self.waiting.back().map_or(0, |(last, _)| last + 1), item);
        let mut batch = EngineBatch::new();
        put(
            &mut batch,
            Table::Vote,
            spool_key(self.shared.group, self.kind, numbered.0),
            &numbered,
        )?;
        // Without a quorum, no log sync follows a CDR.
        let durability = match self.kind {
            SpoolKind::Audit => Durability::Buffered,
            SpoolKind::Cdrs => Durability::Synced,
        };
        self.shared.engine().write(batch, durability)?;
        self.waiting.push_back(numbered);
        Ok(())
    }

    /// Removes the `count` oldest items.
    pub fn pop(&mut self, count: usize) -> Result<(), StateError> {
        let mut batch = EngineBatch::new();
        for (number, _) in self.waiting.drain(..count.min(self.waiting.len())) {
            batch.delete(Table::Vote, spool_key(self.shared.group, self.kind, number));
        }
        Ok(self.shared.engine().write(batch, Durability::Buffered)?)
    }
}
