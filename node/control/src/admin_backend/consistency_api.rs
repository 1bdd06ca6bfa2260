//! Admin API backend: linearizable reads and the age of the local state.

use std::time::Duration;

use async_trait::async_trait;
use holdline_admin::cluster_api::{ClusterApiError, ConsistencyApi};
use holdline_model::Millis;

use super::api::NodeApi;

#[async_trait]
impl ConsistencyApi for NodeApi {
    async fn linearize(&self) -> Result<(), ClusterApiError> {
        self.raft
            .linearize(TIMEOUT)
            .await
            .map_err(|error| ClusterApiError::NotCurrent(Box::new(error)))
    }

    fn state_age_ms(&self) -> Option<u64> {
        let age = self.raft.state_age()?;
        Some(Millis::from(age).0)
    }
}

/// Longer than an election, and shorter than a client's timeout.
const TIMEOUT: Duration = Duration::from_millis(2_000);
