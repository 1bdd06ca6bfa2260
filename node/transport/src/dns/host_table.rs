//! The last results for the host names of trunks, by name and by address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use holdline_sip::locate::{LocateError, LocateRequest, Location};
use parking_lot::RwLock;

/// Results that stay until their owner removes them, so the configuration bounds their number.
#[derive(Debug, Default)]
pub struct HostTable(RwLock<Hosts>);

#[derive(Debug, Default)]
struct Hosts {
    by_name: BTreeMap<LocateRequest, Result<Arc<Location>, LocateError>>,
    by_address: BTreeMap<IpAddr, BTreeSet<LocateRequest>>,
}

impl HostTable {
    #[must_use]
    pub fn get(&self, host: &LocateRequest) -> Option<Result<Arc<Location>, LocateError>> {
        self.0.read().by_name.get(host).cloned()
    }

    /// Returns the hosts that resolve to `address`.
    #[must_use]
    pub fn at(&self, address: IpAddr) -> Vec<LocateRequest> {
        let hosts = self.0.read();
        hosts.by_address.get(&address.to_canonical()).into_iter().flatten().cloned().collect()
    }

    /// Stores a result. Returns whether it differs from the previous one.
    pub fn set(&self, host: &LocateRequest, outcome: &Result<Arc<Location>, LocateError>) -> bool {
        if self.0.read().by_name.get(host) == Some(outcome) {
            return false;
        }
        let mut hosts = self.0.write();
        hosts.remove(host);
        for server in outcome.iter().flat_map(|location| location.addresses()) {
            let address = server.address.ip().to_canonical();
            hosts.by_address.entry(address).or_default().insert(host.clone());
        }
        hosts.by_name.insert(host.clone(), outcome.clone());
        true
    }

    pub fn remove(&self, host: &LocateRequest) {
        self.0.write().remove(host);
    }
}

impl Hosts {
    fn remove(&mut self, host: &LocateRequest) {
        let Some(Ok(location)) = self.by_name.remove(host) else { return };
        for server in location.addresses() {
            let address = server.address.ip().to_canonical();
            let Some(hosts) = self.by_address.get_mut(&address) else { continue };
            hosts.remove(host);
            if hosts.is_empty() {
                self.by_address.remove(&address);
            }
        }
    }
}
