//! Admin API backend: limits. Reads use the local state, and resets go through the Raft log.

use holdline_admin::cluster_api::{ClusterApiError, LimitStatus};
use holdline_model::{Command, Name, ResetLimits};

use super::api::NodeApi;

impl NodeApi {
    pub(crate) async fn limit_status(&self) -> Result<LimitStatus, ClusterApiError> {
        self.read(|state| {
            state.limits(|table| LimitStatus {
                settings: table.settings().clone(),
                view: table.view(),
            })
        })
        .await
    }

    pub(crate) async fn fill_buckets(&self, class: Option<Name>) -> Result<u64, ClusterApiError> {
        let at = self.clock.now();
        self.committed(&Command::ResetLimits(ResetLimits { class, at })).await
    }
}
