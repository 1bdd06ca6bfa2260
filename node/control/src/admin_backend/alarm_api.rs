//! Admin API backend: alarms and silences.

use holdline_model::Command;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};

use super::api::NodeApi;
use crate::error::ClusterApiError;
use crate::health::NodeReport;

impl NodeApi {
    /// Returns this node's copy of the alarm table.
    pub async fn alarms(&self) -> Result<AlarmTable, ClusterApiError> {
        Ok(self.read(|state| state.keyed(&[])).await?.unwrap_or_default())
    }

    /// Returns up to `limit` events with a sequence number below `before`, newest first.
    pub async fn alarm_events(
        &self,
        before: u64,
        limit: usize,
    ) -> Result<Vec<AlarmEvent>, ClusterApiError> {
        let found = self.read(move |state| state.scan_keyed_back(&before.to_be_bytes(), limit));
        Ok(found.await?.into_iter().map(|(_, event)| event).collect())
    }

    /// Returns this node's latest findings, or `None` just after startup.
    pub fn alarm_report(&self) -> Option<NodeReport> {
        self.alarm_report.borrow().clone()
    }

    /// Commits a command and returns the log index.
    pub async fn change_alarms(&self, command: AlarmCommand) -> Result<u64, ClusterApiError> {
        self.committed(&Command::Alarm(Box::new(command))).await
    }
}
