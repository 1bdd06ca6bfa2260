//! Exchanges a join token for the cluster key. `holdline_trust::JoinToken` describes the protocol.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use holdline_config::ClusterKey;
use holdline_control::{KeyGrant, KeyRequest};
use holdline_model::Name;
use holdline_trust::JoinToken;

use super::error::InitError;
use super::host::RPC_PORT;
use super::layout::{Layout, Membership};
use crate::human;

/// A member that accepts connections.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// The address from which this host reaches it.
    pub(super) local_ip: IpAddr,
}

impl Peer {
    /// Returns the first reachable address of a host, whose port may be omitted.
    pub(super) fn find(host: &str) -> Result<Self, InitError> {
        let unreachable = |cause| InitError::Unreachable { peer: host.to_owned(), cause };
        let addresses = match super::host::rpc_address(host) {
            Ok(address) => Ok(vec![address].into_iter()),
            Err(_) if host.contains(':') => host.to_socket_addrs(),
            Err(_) => (host, RPC_PORT).to_socket_addrs(),
        };
        let mut cause = io::ErrorKind::NotFound.into();
        for address in addresses.map_err(unreachable)? {
            match TcpStream::connect_timeout(&address, TIMEOUT)
                .and_then(|stream| stream.local_addr())
            {
                Ok(local) => return Ok(Self { address, local_ip: local.ip() }),
                Err(error) => cause = error,
            }
        }
        Err(unreachable(cause))
    }

    /// Uses up the token, and completes `layout` with the cluster's name and members.
    pub(super) fn request_key(
        &self,
        token: JoinToken,
        pop: Option<&str>,
        layout: &mut Layout,
    ) -> Result<ClusterKey, InitError> {
        let peer = self.address;
        let rpc = layout.rpc;
        let role = layout.role;
        let pop = pop.map(Name::from);
        let has_virtual_ip = layout.sip.as_ref().is_some_and(|sip| sip.interface.is_some());
        let request =
            KeyRequest { token: token.to_text(), rpc, pop, role, has_virtual_ip, at: human::now() };
        let response = self.exchange(token, &request).map_err(|cause| match cause.kind() {
            io::ErrorKind::PermissionDenied => InitError::OtherCluster(peer),
            _ => InitError::Unreachable { peer: peer.to_string(), cause },
        })?;
        let rejected = |reason| InitError::Rejected { peer, reason };
        let KeyGrant { cluster, key, pop, peers, rebuilds } = response.map_err(rejected)?;
        layout.cluster = cluster;
        layout.pop = pop.to_string();
        layout.membership = Membership::Joins { peers, rebuilds };
        ClusterKey::read(&key).map_err(|error| rejected(error.to_string()))
    }

    fn exchange(
        &self,
        token: JoinToken,
        request: &KeyRequest,
    ) -> io::Result<Result<KeyGrant, String>> {
        let request = serde_json::to_vec(request)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let exchange = async {
            let stream = tokio::net::TcpStream::connect(self.address).await?;
            token.exchange(stream, &request).await
        };
        let response =
            runtime.block_on(async { tokio::time::timeout(TIMEOUT, exchange).await })??;
        Ok(serde_json::from_slice(&response)?)
    }
}

/// Exceeds the time for which a member keeps an unauthenticated connection.
const TIMEOUT: Duration = Duration::from_secs(6);
