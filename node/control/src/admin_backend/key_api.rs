//! Admin API backend: the cluster key.

use async_trait::async_trait;
use holdline_admin::cluster_api::{ClusterApiError, KeyApi, KeyStatus};

use super::api::NodeApi;

#[async_trait]
impl KeyApi for NodeApi {
    fn cluster_key(&self) -> KeyStatus {
        self.keys.status()
    }

    async fn rotate_key(&self) -> Result<(), ClusterApiError> {
        self.keys.begin().await
    }
}
