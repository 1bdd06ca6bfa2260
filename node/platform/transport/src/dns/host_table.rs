//! The last results for the host names of trunks, by name and by address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdline_sip::locate::{LocateError, LocateRequest, Location};
use parking_lot::RwLock;

/// Numbers the results of all tables.
static RESULTS: AtomicU64 = AtomicU64::new(0);

/// Results that stay until their owner removes them, so the configuration bounds their number.
#[derive(Debug, Default)]
pub struct HostTable(RwLock<Hosts>);

#[derive(Debug, Default)]
struct Hosts {
    by_name: BTreeMap<LocateRequest, Result<Arc<Location>, LocateError>>,
    /// The hosts at each address, and the number of the result with which each got it.
    by_address: BTreeMap<IpAddr, BTreeMap<LocateRequest, u64>>,
}

impl HostTable {
    #[must_use]
    pub fn get(&self, host: &LocateRequest) -> Option<Result<Arc<Location>, LocateError>> {
        self.0.read().by_name.get(host).cloned()
    }

    /// Returns the hosts that resolve to `address`, each after a number that is lower the earlier it did.
    #[must_use]
    pub fn at(&self, address: IpAddr) -> Vec<(u64, LocateRequest)> {
        let hosts = self.0.read();
        let there = hosts.by_address.get(&address.to_canonical()).into_iter().flatten();
        there.map(|(host, since)| (*since, host.clone())).collect()
    }

    pub(super) fn addresses_after(&self, after: Option<IpAddr>, limit: usize) -> Vec<IpAddr> {
        let hosts = self.0.read();
        let later = hosts.by_address.range((after.map_or(Unbounded, Excluded), Unbounded));
        later.take(limit).map(|(address, _)| *address).collect()
    }

    /// Returns whether the last lookup of a host name has failed. This visits all hosts.
    pub(super) fn is_failing(&self, name: &str) -> bool {
        let hosts = self.0.read();
        hosts.by_name.iter().any(|(host, outcome)| outcome.is_err() && *host.host == *name)
    }

    /// Stores a result. Returns whether it differs from the previous one.
    pub fn set(&self, host: &LocateRequest, outcome: &Result<Arc<Location>, LocateError>) -> bool {
        if self.0.read().by_name.get(host) == Some(outcome) {
            return false;
        }
        let mut hosts = self.0.write();
        let now = RESULTS.fetch_add(1, Ordering::Relaxed);
        let servers = outcome.iter().flat_map(|location| location.addresses());
        let with_since = |address: IpAddr| {
            let known = hosts.by_address.get(&address).and_then(|there| there.get(host));
            (address, known.copied().unwrap_or(now))
        };
        let addresses: Vec<_> =
            servers.map(|server| with_since(server.address.ip().to_canonical())).collect();
        hosts.remove(host);
        for (address, since) in addresses {
            hosts.by_address.entry(address).or_default().insert(host.clone(), since);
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
