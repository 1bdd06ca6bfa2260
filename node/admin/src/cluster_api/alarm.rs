//! The part of [`super::ClusterApi`] for alarms.

use async_trait::async_trait;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};

use super::{ClusterApiError, ClusterStatus};
use crate::alarm::NodeReport;
use crate::health::HealthVerdict;

/// Reads and changes alarms.
#[async_trait]
pub trait AlarmApi: Send + Sync + 'static {
    /// Returns this node's copy of the alarm table.
    async fn alarms(&self) -> Result<AlarmTable, ClusterApiError>;

    /// Returns up to `limit` events with a sequence number below `before`, newest first.
    async fn alarm_events(
        &self,
        before: u64,
        limit: usize,
    ) -> Result<Vec<AlarmEvent>, ClusterApiError>;

    /// Returns the cluster's status from memory, without call counts. It is cheap enough to call
    /// every second.
    fn quick_status(&self) -> ClusterStatus;

    /// Returns this node's latest findings, or `None` just after startup.
    fn alarm_report(&self) -> Option<NodeReport>;

    /// Returns the cluster's health. Every node that can reach the leader returns the leader's
    /// verdict.
    async fn health(&self) -> Result<HealthVerdict, ClusterApiError>;

    /// Commits a command and returns the log index.
    async fn change_alarms(&self, command: AlarmCommand) -> Result<u64, ClusterApiError>;
}
