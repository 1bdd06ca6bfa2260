//! The replicated cursors of sinks and consumers. A CDR is not purged before all have passed it.

use std::time::Duration;

use holdline_model::{
    Cdr, CdrCommand, CdrCursor, CdrFilter, Command, CursorChange, CursorCommand, CursorKind, Name,
    Rejection,
};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::CdrQuery;

/// Moves the cursors, and reads the CDRs after them.
#[derive(Clone, Debug)]
pub struct Cursors {
    replica: Replica,
}

impl Cursors {
    #[must_use]
    pub const fn new(replica: Replica) -> Self {
        Self { replica }
    }

    /// Commits a change to the cursor of a sink or consumer, and returns the log index.
    pub async fn change(&self, name: Name, change: CursorChange) -> Result<u64, ReplicaError> {
        let command = Box::new(CursorCommand { name, change, at: self.replica.clock.utc() });
        self.replica.committed(&Command::Cdr(CdrCommand::Cursor(command))).await
    }

    /// Returns `filter` with all names that its trunks have had. A CDR keeps the name that its trunk
    /// had when the call was admitted.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn follow_renames(&self, filter: &CdrFilter) -> Result<CdrFilter, ReplicaError> {
        let trunks = self.replica.state.limits(|table| table.trunks().aliases(&filter.trunks))?;
        Ok(CdrFilter { trunks, ..filter.clone() })
    }

    /// Returns up to `limit` of the retained CDRs after a cursor, whether or not they pass its filter.
    pub async fn unread(&self, cursor: &CdrCursor, limit: usize) -> Result<Vec<Cdr>, ReplicaError> {
        let purged = self.replica.state.cdr_retention().last_purged();
        let after = Some(cursor.position).filter(|position| *position > purged);
        Ok(self.replica.cdrs(&CdrQuery { after, limit, ..CdrQuery::default() }).await?.items)
    }

    /// Returns how long the first of these CDRs has been waiting.
    #[must_use]
    pub fn lag(&self, unread: &[Cdr]) -> Duration {
        let now = self.replica.clock.now();
        let waited_ms = unread.first().map_or(0, |cdr| now.since(cdr.ended_on_cluster_clock()));
        Duration::from_millis(waited_ms)
    }

    pub(crate) fn of_sink(&self, name: &Name) -> Result<CdrCursor, ReplicaError> {
        let found = self.replica.state.cdr_retention().cursor(CursorKind::Sink, name).cloned();
        found.ok_or_else(|| Rejection::UnknownCursor { name: name.clone() }.into())
    }

    /// Returns the cursors that hold back purging.
    pub(crate) fn active(&self) -> Vec<CdrCursor> {
        self.replica.state.cdr_retention().active_cursors().cloned().collect()
    }
}
