//! Admin API backend: gathers call traces from all nodes.

use std::future::pending;

use holdline_model::{NodeId, NodeRole};
use holdline_trace::{GatheredTraces, TraceRequest};

use super::api::NodeApi;
use crate::queries::ReadTraces;

impl NodeApi {
    /// Queries all nodes in parallel for up to 3 s, except the `silent` ones that have just failed
    /// to respond.
    pub async fn traces(&self, request: &TraceRequest, silent: &[NodeId]) -> GatheredTraces {
        let mut members = self.raft.status().members;
        members.retain(|_, member| member.role != NodeRole::Witness);
        // Each node limits the time of its own search.
        let deadline = |node| async move {
            if !silent.contains(&node) {
                pending::<()>().await;
            }
        };
        let query = ReadTraces(request.clone());
        let responses = self.forwarder.query_all(members.into_keys(), &query, deadline).await;
        GatheredTraces { nodes: responses.by_node, silent: responses.missing }
    }
}
