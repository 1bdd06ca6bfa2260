//! Diagnostics of the fake cluster: its hosts are healthy, and its test calls pass.

use async_trait::async_trait;
use holdline_api::{NodeReportView, TestCallView};
use holdline_model::NodeId;

use super::Fake;
use crate::cluster_api::{Checkup, DiagnosticsApi, DiagnosticsError, TestCallOrder};

#[async_trait]
impl DiagnosticsApi for Fake {
    async fn checkup(&self, _node: NodeId) -> Result<Checkup, DiagnosticsError> {
        Ok(Checkup::default())
    }

    async fn report(&self, _node: NodeId) -> Result<NodeReportView, DiagnosticsError> {
        Ok(NodeReportView::default())
    }

    async fn test_call(
        &self,
        _node: NodeId,
        call_id: String,
        _order: Option<TestCallOrder>,
    ) -> Result<TestCallView, DiagnosticsError> {
        Ok(TestCallView { passed: Some(true), call_id, ..TestCallView::default() })
    }
}
