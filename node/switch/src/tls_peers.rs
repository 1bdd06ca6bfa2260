//! Connects the routing logic to what the transport knows of peers, and the transport to the trunks'
//! TLS identities.
//!
//! Invariant: a TLS identity is looked up by [`Flow::trunk`] alone, never by a host in a message.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use holdline_model::{Flow, PeerCertificate, TrunkKey};
use holdline_routing::{Certificates, HostRoutes};
use holdline_transport::{Ports, TlsPeer};

use crate::active_config::ActiveConfig;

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

/// Returns the TLS identity of each trunk, also under a former name that calls may still use.
pub(crate) fn of(config: &ActiveConfig) -> BTreeMap<TrunkKey, TlsPeer> {
    let mut peers = BTreeMap::new();
    for trunk in &config.shared.trunks {
        let peer = TlsPeer {
            server: trunk.tls.server.clone(),
            client: trunk.policy.proof.by_certificate.clone(),
            tls: config.certificates.get(&trunk.name).cloned(),
        };
        peers.insert(TrunkKey::of(&trunk.name), peer);
    }
    for (former, current) in config.trunk_names.renamed() {
        if let Some(peer) = peers.get(&TrunkKey::of(current)).cloned() {
            peers.entry(TrunkKey::of(former)).or_insert(peer);
        }
    }
    peers
}
