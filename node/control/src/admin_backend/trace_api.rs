//! Admin API backend: gathers call traces from all nodes.

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use holdline_admin::cluster_api::TraceApi;
use holdline_model::{NodeId, NodeRole};
use holdline_trace::{GatheredTraces, NodeTraces, TraceRequest};

use super::api::NodeApi;

#[async_trait]
impl TraceApi for NodeApi {
    async fn traces(&self, request: &TraceRequest, silent: &[NodeId]) -> GatheredTraces {
        let encoded = &Bytes::from(serde_json::to_vec(request).unwrap_or_default());
        let members = self.raft.status().members;
        let owners = members.iter().filter(|(_, member)| member.role != NodeRole::Witness);
        let nodes: Vec<NodeId> = owners.map(|(node, _)| *node).collect();
        let queries = nodes.iter().map(|&node| async move {
            if silent.contains(&node) {
                None
            } else if node == self.me {
                self.peer_service.traces.read(request.clone()).await.ok()
            } else {
                NodeTraces::decode(&self.forwarder.query(node, encoded.clone()).await.ok()?)
            }
        });
        let mut gathered = GatheredTraces::default();
        for (response, node) in join_all(queries).await.into_iter().zip(&nodes) {
            match response {
                Some(traces) => gathered.nodes.extend([(*node, traces)]),
                None => gathered.silent.push(*node),
            }
        }
        gathered
    }
}
