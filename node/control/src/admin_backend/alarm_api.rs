//! Admin API backend: alarms and silences.

use async_trait::async_trait;
use holdline_admin::alarm::NodeReport;
use holdline_admin::cluster_api::{AlarmApi, ClusterApiError, ClusterStatus};
use holdline_admin::health::HealthVerdict;
use holdline_model::Command;
use holdline_model::alarm::{AlarmCommand, AlarmEvent, AlarmTable};

use super::api::NodeApi;

#[async_trait]
impl AlarmApi for NodeApi {
    async fn alarms(&self) -> Result<AlarmTable, ClusterApiError> {
        Ok(self.read(|state| state.keyed(&[])).await?.unwrap_or_default())
    }

    async fn alarm_events(
        &self,
        before: u64,
        limit: usize,
    ) -> Result<Vec<AlarmEvent>, ClusterApiError> {
        let found = self.read(move |state| state.scan_keyed_back(&before.to_be_bytes(), limit));
        Ok(found.await?.into_iter().map(|(_, event)| event).collect())
    }

    fn quick_status(&self) -> ClusterStatus {
        self.status_without_calls()
    }

    fn alarm_report(&self) -> Option<NodeReport> {
        self.alarm_report.borrow().clone()
    }

    async fn health(&self) -> Result<HealthVerdict, ClusterApiError> {
        crate::admin_backend::health::verdict(self).await
    }

    async fn change_alarms(&self, command: AlarmCommand) -> Result<u64, ClusterApiError> {
        self.committed(&Command::Alarm(Box::new(command))).await
    }
}
