//! Alarms, as the API reads and changes them.

use async_trait::async_trait;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};

use super::{ClusterApiError, ClusterFacts};
use crate::alarm::NodeReport;

/// Alarms.
#[async_trait]
pub trait AlarmApi: Send + Sync + 'static {
    /// This node's copy of the table.
    async fn alarms(&self) -> Result<AlarmTable, ClusterApiError>;

    /// Up to `limit` events before the one of that number, the newest first.
    async fn alarm_events(
        &self,
        before: u64,
        limit: usize,
    ) -> Result<Vec<AlarmEvent>, ClusterApiError>;

    /// The cluster from memory, cheap enough for every second: no calls are counted.
    fn quick_facts(&self) -> ClusterFacts;

    /// What this node has found last; `None` right after its start.
    fn alarm_report(&self) -> Option<NodeReport>;

    /// Commits a change; returns the index of that entry.
    async fn change_alarms(&self, command: AlarmCommand) -> Result<u64, ClusterApiError>;
}
