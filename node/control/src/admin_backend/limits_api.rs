//! Admin API backend: limits. Reads use the local state, and resets go through the Raft log.

use std::sync::Arc;

use holdline_api::{LimitsView, time};
use holdline_model::{Command, Name, ResetLimits};

use super::api::NodeApi;
use crate::error::ClusterApiError;

impl NodeApi {
    /// Returns the limits and their current usage.
    pub async fn limits(&self) -> Result<LimitsView, ClusterApiError> {
        let read = self.read(|state| state.limits(|it| (Arc::clone(it.settings()), it.view())));
        let (settings, usage) = read.await?;
        Ok(LimitsView {
            set_at: (settings.version > 0).then(|| time::format(settings.set_at)),
            classes: usage.classes.iter().map(Into::into).collect(),
            per_key: usage.per_key.iter().map(Into::into).collect(),
            concurrent: usage.concurrent.iter().map(Into::into).collect(),
            active_calls: usage.active_calls,
            config: settings.config.clone(),
        })
    }

    /// Refills the buckets of a class and its descendants, of a per-key limit, or of all limits.
    /// Returns the log index.
    pub async fn reset_limits(&self, class: Option<Name>) -> Result<u64, ClusterApiError> {
        let at = self.clock.now();
        self.committed(&Command::ResetLimits(ResetLimits { class, at })).await
    }
}
