//! The SIP listeners of all nodes, and the certificates that this node presents.

use std::sync::Arc;

use holdline_model::{Listener, NodeId, Transport};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::table::SharedTable;
use holdline_transport::{Ports, Streams, Tls};
use tokio::sync::watch;

use crate::health::status::{ListenerStatus, NodeCertificate};

/// Reports the SIP listeners.
#[derive(Debug)]
pub struct Listeners {
    pub(crate) table: SharedTable,
    pub(crate) ports: Ports,
    /// The default certificate. A trunk's own is in `config`.
    pub(crate) sip_tls: Tls,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
}

impl Listeners {
    /// Returns the listeners of all nodes.
    pub fn status(&self) -> Vec<ListenerStatus> {
        let table = self.table.load();
        let open = self.ports.streams().map(Streams::connections);
        let mut all = Vec::new();
        for (preferred_owner, listeners) in table.listeners() {
            for listener in listeners {
                let Listener { transport, addr, .. } = *listener;
                // A replaced node's record still lists the addresses that its replacement has taken.
                if table.preferred_owner_of(addr).is_some_and(|node| node != preferred_owner) {
                    continue;
                }
                let is_open_here = self.ports.is_open(transport, addr);
                let position = Transport::ALL.iter().position(|each| *each == transport);
                let count = position.and_then(|at| open.as_ref()?.get(at).copied());
                all.push(ListenerStatus {
                    listener: listener.clone(),
                    preferred_owner,
                    owner: table.holder_of(addr).filter(|_| !table.lost().contains(&addr)),
                    is_open_here,
                    connections: count.filter(|_| is_open_here && transport.is_reliable()),
                });
            }
        }
        all
    }

    /// Returns this node's certificates, chain by chain, each leaf certificate first.
    pub fn certificates(&self) -> Vec<NodeCertificate> {
        let of_file = |tls: Tls| {
            let trunk = tls.trunk().map(str::to_owned);
            let all = tls.certificate_files().into_iter();
            all.map(move |(path, contents)| NodeCertificate {
                path,
                trunk: trunk.clone(),
                contents,
            })
        };
        [self.sip_tls.clone()]
            .into_iter()
            .chain(self.config.borrow().certificates.values().cloned())
            .flat_map(of_file)
            .collect()
    }

    /// Returns whether every listener at an address that this node, `me`, should hold is open.
    pub(super) fn are_open(&self, me: NodeId) -> bool {
        let table = self.table.load();
        let ours = table.addresses_of(me);
        let all = table.listeners().flat_map(|(_, listeners)| listeners);
        let mut wanted = all.filter(|listener| ours.contains(&listener.addr));
        wanted.all(|listener| self.ports.is_open(listener.transport, listener.addr))
    }
}
