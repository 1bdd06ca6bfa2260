//! The last stage of startup: the admin API and alarms.

use std::sync::Arc;

use holdline_admin::ClusterApi;
use holdline_control::admin_backend::api::NodeApi;
use holdline_control::admin_backend::member_changes::MemberChanges;
use holdline_control::admin_backend::peer_service::PeerService;
use holdline_control::audit_trail::AuditTrail;
use holdline_control::diagnostics::Diagnostics;
use holdline_control::initial_config;
use holdline_storage::DataDir;

use super::{ApiViews, NodeShared};
use crate::machine::Machine;
use crate::{NodeError, admin};

impl NodeShared<'_> {
    /// Notifies the machine that the node has started, then starts the admin server, if wanted, and
    /// the alarms.
    pub(super) async fn start_api<M: Machine>(
        &self,
        machine: &M,
        api: NodeApi,
        failed: tokio::sync::mpsc::Sender<String>,
    ) -> Result<(), NodeError> {
        let node = Diagnostics::attach(api, &self.context.metrics);
        self.context.tasks.spawn(initial_config::run(Arc::clone(&node), failed, self.halt.clone()));
        let mut certificates = Vec::from_iter(self.peer_certificate.clone());
        let api: Arc<dyn ClusterApi> = node.clone();
        if machine.started(&self.raft, &api) {
            certificates
                .extend(admin::start(self.context, api, &self.keys.keyring, self.halt).await?);
        }
        holdline_control::alarms::start(&node, machine.alarm_sender(), certificates, self.halt);
        Ok(())
    }

    /// Builds the backend of the admin API.
    pub(super) fn api(
        &self,
        peer_service: PeerService,
        data_dir: Arc<DataDir>,
        seen: ApiViews,
    ) -> Result<NodeApi, NodeError> {
        let ours = self.config().sip.tls.as_ref();
        Ok(NodeApi {
            audit: AuditTrail::start(self.context, &self.raft, self.halt)?,
            me: self.config().node.id,
            pop: self.config().node.pop.clone(),
            cluster: self.config().cluster.name.as_str().into(),
            min_free_bytes: self.config().storage.min_free_bytes,
            raft: self.raft.clone(),
            state: self.raft.state(),
            clock: self.context.clock.clone(),
            forwarder: self.forwarder.clone(),
            tasks: self.context.tasks.clone(),
            peer_service,
            data_dir,
            fill: self.fill.clone(),
            progress: seen.progress,
            stopping: seen.stopping,
            rejected_moves: seen.rejected_moves,
            view: seen.view,
            trunk_view: seen.trunk_view,
            config: self.active.subscribe(),
            node_config: Arc::new(self.config().clone()),
            locator: self.locator.clone(),
            names_looked_up: Arc::clone(&self.names_looked_up),
            protection: Arc::clone(&self.protection),
            gossiped: seen.broadcast.remote(),
            changes: MemberChanges::default(),
            stats: Arc::clone(&self.stats),
            timing: self.timing.clone(),
            table: self.table.clone(),
            ports: self.ports.clone(),
            certificate: ours.map(|it| (it.certificate.clone(), self.tls.clone())),
        })
    }
}
