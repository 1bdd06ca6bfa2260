//! Route tests, for the admin API.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use holdline_admin::cluster_api::{ClusterApiError, RouteApi};
use holdline_call::{CallEngine, CallOptions, RouteExplanation, TestedCall};
use holdline_model::{Cidr, Hop};
use holdline_routing::Listeners;
use holdline_sip::digest::NonceKey;
use holdline_storage::StateError;

use super::api::NodeApi;
use crate::switch::directory::StateDirectory;
use crate::switch::names::KnownNames;

#[async_trait]
impl RouteApi for NodeApi {
    async fn test_route(&self, call: TestedCall) -> Result<RouteExplanation, ClusterApiError> {
        let config = Arc::clone(&self.config.borrow());
        let view = Arc::clone(&self.trunk_view.borrow());
        let trunk = call.trunk.as_ref().and_then(|from| config.routing.trunk(from));
        let source = trunk.and_then(|trunk| trunk.sources.first()).map(Cidr::network);
        let local = self.state.node(self.me).and_then(|node| node.sip.first().copied());
        let local = local.unwrap_or_else(|| SocketAddr::from(([0, 0, 0, 0], 5060)));
        let hop = Hop::udp(local, SocketAddr::new(source.unwrap_or_else(|| local.ip()), 5060));
        let options = CallOptions { pop: self.pop.clone(), ..config.shared.calls.clone() };
        let directory = StateDirectory { state: self.state.clone(), raft: self.raft.clone() };
        // Nothing of this engine leaves the node, so it needs no secrets.
        let mut engine = CallEngine::new(options, Arc::clone(&config.routing), [0; 32])
            .with_registrar(
                config.shared.registrar.clone(),
                NonceKey::new([0; 32]),
                Arc::new(directory),
            )
            .with_emergency(self.protection.clone())
            .with_names(Arc::new(KnownNames(self.locator.clone())));
        let homes = self.table.load().listeners().map(|(_, of_home)| of_home.to_vec()).collect();
        engine.set_listeners(Arc::new(Listeners::new(homes)));
        let now = self.clock.now();
        self.read(move |state| {
            let mut found = engine.test_route(now, hop, &view, &call);
            if let Some(record) = &found.record {
                found.limits = state.limits(|table| table.asked_for(record))?;
            }
            Ok::<_, StateError>(found)
        })
        .await
    }
}
