//! Gives the routing logic access to what only the transport knows: peers' certificates and the
//! host's routes.

use std::net::IpAddr;
use std::sync::Arc;

use holdline_cluster::ownership::SlotTable;
use holdline_model::{Flow, PeerCertificate};
use holdline_routing::{Certificates, HostRoutes, Listeners};
use holdline_transport::Ports;

/// The certificates on this node's connections, and the routes of its host.
#[derive(Clone, Debug)]
pub(crate) struct Network(pub(crate) Ports);

impl Certificates for Network {
    fn certificate(&self, flow: Flow) -> Option<Arc<PeerCertificate>> {
        self.0.certificate(&flow)
    }
}

impl HostRoutes for Network {
    fn leads_to(&self, local: IpAddr, peer: IpAddr) -> Option<bool> {
        self.0.sockets().leads_to(local, peer)
    }
}

/// Returns the listeners of all nodes, with the routes of this host.
pub(crate) fn listeners(table: &SlotTable, ports: &Ports) -> Listeners {
    let groups = table.listeners().map(|(_, listeners)| listeners.to_vec()).collect();
    Listeners::new(groups).with_routes(Arc::new(Network(ports.clone())))
}
