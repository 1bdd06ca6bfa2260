//! The result of server location, and the order in which a call tries the servers.

use std::net::{IpAddr, SocketAddr};

use holdline_types::Transport;

/// The servers that a URI resolves to. Never empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// Groups of servers with the same transport and priority. All servers of a group are tried
    /// before the next group.
    pub groups: Vec<Vec<LocatedServer>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocatedServer {
    /// The host name of the server, or its IP address.
    pub name: String,
    pub transport: Transport,
    pub port: u16,
    /// The SRV weight within the group.
    pub weight: u16,
    /// The server's addresses. Never empty.
    pub addresses: Vec<IpAddr>,
}

/// A transport address to try.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerAddress {
    pub transport: Transport,
    pub address: SocketAddr,
}

impl Location {
    /// Creates a location with a single address.
    #[must_use]
    pub fn at(transport: Transport, address: SocketAddr) -> Self {
        let ip = address.ip();
        let port = address.port();
        let name = ip.to_string();
        let server = LocatedServer { name, transport, port, weight: 0, addresses: vec![ip] };
        Self { groups: vec![vec![server]] }
    }

    /// Returns at most `limit` addresses in the order in which one call should try them. Groups are
    /// taken in order, and servers within a group by weighted random selection (RFC 2782). Each
    /// server's addresses are rotated to a random starting point. `rng(n)` must return a uniform
    /// number from 0 to `n` inclusive.
    pub fn draw(&self, limit: usize, rng: &mut impl FnMut(u32) -> u32) -> Vec<ServerAddress> {
        let mut addresses = Vec::new();
        for group in &self.groups {
            let mut left: Vec<&LocatedServer> = group.iter().collect();
            // RFC 2782: servers with weight 0 come first, so they are selected only when the random
            // number is 0.
            left.sort_by_key(|server| server.weight > 0);
            while !left.is_empty() && addresses.len() < limit {
                let server = left.remove(select(&left, rng));
                addresses.extend(server.rotated(rng));
            }
        }
        addresses.truncate(limit);
        addresses
    }

    /// Returns all addresses. Groups are taken in order, and the addresses of each by `key`.
    pub fn ordered_by<K: Ord>(&self, key: impl Fn(&ServerAddress) -> K) -> Vec<ServerAddress> {
        let mut addresses = Vec::new();
        for group in &self.groups {
            let first = addresses.len();
            addresses.extend(group.iter().flat_map(LocatedServer::all));
            addresses[first..].sort_by_cached_key(&key);
        }
        addresses
    }

    /// Returns all addresses in their stored order.
    pub fn addresses(&self) -> impl Iterator<Item = ServerAddress> + '_ {
        self.groups.iter().flatten().flat_map(LocatedServer::all)
    }

    /// Returns whether `ip` belongs to one of the servers.
    #[must_use]
    pub fn has(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.groups.iter().flatten().any(|server| server.addresses.contains(&ip))
    }
}

/// Returns the index of the first server whose running sum of weights reaches a random number (RFC
/// 2782).
fn select(left: &[&LocatedServer], rng: &mut impl FnMut(u32) -> u32) -> usize {
    let total: u32 = left.iter().map(|server| u32::from(server.weight)).sum();
    // Equal servers may all have weight 0, and must still share the calls.
    if total == 0 && left.len() > 1 {
        let last = u32::try_from(left.len() - 1).unwrap_or(0);
        return usize::try_from(rng(last).min(last)).unwrap_or(0);
    }
    let roll = rng(total);
    let mut sum = 0;
    let reaches = |server: &&LocatedServer| {
        sum += u32::from(server.weight);
        sum >= roll
    };
    left.iter().position(reaches).unwrap_or(0)
}

impl LocatedServer {
    fn all(&self) -> impl Iterator<Item = ServerAddress> + '_ {
        let transport = self.transport;
        let port = self.port;
        self.addresses
            .iter()
            .map(move |ip| ServerAddress { transport, address: SocketAddr::new(*ip, port) })
    }

    fn rotated(&self, rng: &mut impl FnMut(u32) -> u32) -> Vec<ServerAddress> {
        let mut addresses: Vec<ServerAddress> = self.all().collect();
        let last = u32::try_from(addresses.len().saturating_sub(1)).unwrap_or(0);
        if last > 0 {
            let first = usize::try_from(rng(last)).unwrap_or(0).min(addresses.len());
            addresses.rotate_left(first);
        }
        addresses
    }
}
