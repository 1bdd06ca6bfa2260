//! Resolves the host names of nodes.
//!
//! A node that is rescheduled keeps its name and changes its IP address, so TTLs are ignored and a
//! name that is in use is looked up again every second.
//!
//! Invariants:
//! - A name has at most one lookup in flight, however often its node is dialed.
//! - A name that no longer resolves keeps its last addresses, so a DNS outage separates no nodes.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use holdline_types::{Name, NodeAddress};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

/// The resolver for the host names of nodes. Clones share its cache.
#[derive(Clone)]
pub struct NodeNames {
    look_up: Arc<dyn Fn(Name) -> Lookup + Send + Sync>,
    /// Bounded, because names come only from the membership and the configuration.
    hosts: Arc<Mutex<HashMap<Name, Host>>>,
}

/// Yields at least one address, or the reason why there is none.
type Lookup = BoxFuture<'static, Result<Vec<IpAddr>, String>>;

#[derive(Clone)]
struct Host {
    latest: Shared<Lookup>,
    started: Instant,
    /// The result of the last successful lookup before `latest`.
    known: Vec<IpAddr>,
}

impl NodeNames {
    /// Returns a resolver that gets the addresses of a host from `look_up`.
    pub fn new<F>(look_up: impl Fn(Name) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Vec<IpAddr>, String>> + Send + 'static,
    {
        let bounded = |found: Result<Vec<IpAddr>, String>| match found? {
            found if found.is_empty() => Err("it has no address".to_owned()),
            found => Ok(found.into_iter().take(MAX_ADDRESSES).collect()),
        };
        let look_up = move |host| -> Lookup { look_up(host).map(bounded).boxed() };
        Self { look_up: Arc::new(look_up), hosts: Arc::default() }
    }

    /// Returns the socket addresses of a node, of which there is at least one.
    ///
    /// # Errors
    /// The name has never resolved.
    pub async fn resolve(&self, address: &NodeAddress) -> io::Result<Vec<SocketAddr>> {
        let (host, port) = match address {
            NodeAddress::Ip(address) => return Ok(vec![*address]),
            NodeAddress::Name { host, port } => (host, *port),
        };
        let Host { latest, started, known } = self.refreshed(host);
        let found = if known.is_empty() {
            latest.await.map_err(|why| io::Error::other(format!("cannot resolve {host}: {why}")))?
        } else {
            let fresh = timeout_at(started + WAIT_FOR_FRESH, latest).await;
            fresh.ok().and_then(Result::ok).unwrap_or(known)
        };
        Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    /// Returns the socket addresses of those nodes whose names resolve within a second.
    pub async fn resolve_all(&self, addresses: &[NodeAddress]) -> Vec<SocketAddr> {
        let deadline = Instant::now() + REFRESH;
        let pending = addresses.iter().map(|address| timeout_at(deadline, self.resolve(address)));
        let found = futures::future::join_all(pending).await;
        found.into_iter().filter_map(|result| result.ok()?.ok()).flatten().collect()
    }

    /// Returns when `host` resolves to addresses other than `ip`.
    pub(crate) async fn moved(self, host: Name, ip: IpAddr) {
        loop {
            sleep(REFRESH).await;
            let latest = self.refreshed(&host).latest;
            if latest.await.is_ok_and(|found| !found.contains(&ip)) {
                return;
            }
        }
    }

    /// Starts another lookup if the last one is finished and old.
    fn refreshed(&self, name: &Name) -> Host {
        let now = Instant::now();
        let start =
            |known| Host { latest: (self.look_up)(name.clone()).shared(), started: now, known };
        let mut hosts = self.hosts.lock();
        let host = hosts.entry(name.clone()).or_insert_with(|| start(Vec::new()));
        if now >= host.started + REFRESH
            && let Some(result) = host.latest.peek().cloned()
        {
            *host = start(result.unwrap_or_else(|_| host.known.clone()));
        }
        host.clone()
    }
}

impl Default for NodeNames {
    /// Returns the system's resolver, which uses `/etc/hosts` and the search domains.
    fn default() -> Self {
        Self::new(|host| async move {
            let found = tokio::net::lookup_host((host.as_str(), 0)).await;
            found
                .map(|all| all.map(|address| address.ip()).collect())
                .map_err(|error| error.to_string())
        })
    }
}

impl fmt::Debug for NodeNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeNames(…)")
    }
}

/// The interval between lookups of a name that is in use.
const REFRESH: Duration = Duration::from_secs(1);

/// How long a lookup may delay a connection to a host whose earlier addresses are known.
const WAIT_FOR_FRESH: Duration = Duration::from_millis(50);

/// Further addresses of a name are ignored.
const MAX_ADDRESSES: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    /// What the name server responds with, and how many queries it has received. `None` means no
    /// response.
    type Zone = Arc<Mutex<(Option<Result<Vec<IpAddr>, String>>, usize)>>;

    fn ip(host: u8) -> IpAddr {
        [192, 0, 2, host].into()
    }

    fn names(zone: &Zone) -> NodeNames {
        let zone = Arc::clone(zone);
        NodeNames::new(move |_| {
            let mut zone = zone.lock();
            zone.1 += 1;
            let response = zone.0.clone();
            async move {
                let Some(response) = response else { return std::future::pending().await };
                response
            }
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_follows_its_host_and_keeps_its_last_address_while_dns_fails() {
        let zone = Zone::default();
        let names = names(&zone);
        let address = "node:7060".parse().unwrap();
        for (response, expected, queries) in [
            (Some(Err("no such host".to_owned())), None, 1),
            (Some(Ok(vec![ip(1)])), Some(ip(1)), 2),
            (Some(Ok(vec![ip(2)])), Some(ip(2)), 3),
            (Some(Ok(Vec::new())), Some(ip(2)), 4),
            (None, Some(ip(2)), 5),
            (None, Some(ip(2)), 5),
        ] {
            zone.lock().0 = response;
            for _ in 0..3 {
                let found = names.resolve(&address).await.ok();
                assert_eq!(found, expected.map(|ip| vec![SocketAddr::new(ip, 7060)]));
            }
            assert_eq!(zone.lock().1, queries);
            sleep(REFRESH).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_has_moved_only_when_its_name_resolves_to_another_address() {
        for (response, has_moved) in [
            (Ok(vec![ip(2), ip(1)]), false),
            (Err("no such host".to_owned()), false),
            (Ok(vec![ip(2)]), true),
        ] {
            let moved = names(&Arc::new(Mutex::new((Some(response), 0)))).moved("a".into(), ip(1));
            assert_eq!(tokio::time::timeout(REFRESH * 5, moved).await.is_ok(), has_moved);
        }
    }
}
