//! The machine that a node runs on: its disk and its networks.
//!
//! There are two implementations: [`RealMachine`] and the simulated one in `cluster-tests/sim`. The
//! trait is used only at startup and is dispatched statically, so it costs nothing per message.
//! Time and randomness are not part of it, because the simulation replaces them below the standard
//! library (docs/adr/0008).

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::Stream;
use futures::stream::BoxStream;
use holdline_cluster::gossip::GossipNetwork;
use holdline_config::{Config, VirtualIpConfig};
use holdline_control::{Control, raft_timing};
use holdline_delivery::receivers::{AlarmSender, HttpSender};
use holdline_model::{GroupId, Transport};
use holdline_raft::Storage;
use holdline_recording::{Directory, DiskDirectory};
use holdline_rpc::Connect;
use holdline_runtime::applications::SimulatedApplication;
use holdline_storage::{DataDir, Space};
use holdline_transport::dns::{DnsOptions, NameServers, Resolver};
use holdline_transport::{
    ConnectionPermit, Datagram, SocketOptions, Sockets, StreamEvents, StreamOptions, Streams, Tls,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected;

use crate::{NodeError, rpc, sip_probe, store};

/// The disk and networks of a node.
#[async_trait]
pub trait Machine: Debug + Send + Sync + 'static {
    /// An incoming connection from another node.
    type Connection: AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static;
    /// The stream of incoming connections.
    type Incoming: Stream<Item = io::Result<Self::Connection>> + Send + 'static;

    /// Opens the storage of `group`. Background work runs on `tasks`.
    ///
    /// # Errors
    /// Fails if the data directory or its contents are unusable.
    fn open_storage(
        &self,
        config: &Config,
        group: GroupId,
        tasks: &TaskTracker,
    ) -> Result<(DataDir, Storage), NodeError>;

    /// Returns a handle to the free space on the data disk, or `None` if the disk cannot fill up.
    fn space(&self, _data_dir: &DataDir) -> Option<Space> {
        None
    }

    /// Returns the directory in which the node stores recordings.
    fn recordings(&self, config: &Config) -> Arc<dyn Directory> {
        Arc::new(DiskDirectory::new(config))
    }

    /// Listens for connections from other nodes.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    async fn listen(&self, rpc: SocketAddr) -> Result<Self::Incoming, NodeError>;

    /// Returns the remote address of a connection, for logging.
    fn peer_of(_connection: &Self::Connection) -> Option<SocketAddr> {
        None
    }

    /// Returns the connection's quota permit, if connections are limited.
    fn permit_of(_connection: &Self::Connection) -> Option<Arc<ConnectionPermit>> {
        None
    }

    /// Measures the round-trip time to the farthest of these nodes, if that is possible before
    /// startup.
    async fn round_trip(&self, _to: &[SocketAddr]) -> Option<Duration> {
        None
    }

    /// Returns the plaintext connector that Raft and the forwarder use on a simulated network.
    fn simulated_links(&self) -> Option<Connect> {
        None
    }

    /// Returns what responds to the requests to applications on a simulated network.
    fn simulated_application(&self) -> Option<Arc<dyn SimulatedApplication>> {
        None
    }

    /// Returns the sender of alarm notifications.
    fn alarm_sender(&self) -> Arc<dyn AlarmSender>;

    /// Returns whether stalls and CPU throttling raise an alarm. They must not if the node shares
    /// its process with a test, whose result would then depend on the load of the host.
    fn watches_stalls(&self) -> bool {
        false
    }

    /// Returns the network that gossip uses.
    fn gossip(&self) -> GossipNetwork;

    /// Checks that the configured SIP addresses can be bound.
    ///
    /// # Errors
    /// Returns the first address that cannot be bound, and the reason.
    fn check_sip(&self, config: &Config) -> Result<(), NodeError>;

    /// Creates the SIP UDP sockets.
    fn sockets(
        &self,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Sockets, mpsc::Receiver<Vec<Datagram>>);

    /// Creates the connection-oriented SIP transports, if the machine supports them.
    fn streams(
        &self,
        _options: StreamOptions,
        _tls: Tls,
        _tasks: TaskTracker,
        _stop: CancellationToken,
    ) -> Option<(Streams, StreamEvents)> {
        None
    }

    /// Returns the DNS resolver, or `None` on a machine without name servers.
    ///
    /// # Errors
    /// Fails if the name servers cannot be determined.
    fn resolver(&self, _options: &DnsOptions) -> Result<Option<Arc<dyn Resolver>>, NodeError> {
        Ok(None)
    }

    /// Called once the node has started. Returns whether to start the admin server.
    fn started(&self, control: &Arc<Control>) -> bool;
}

/// The real machine: RocksDB, TCP, UDP.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealMachine;

#[async_trait]
impl Machine for RealMachine {
    type Connection = rpc::NodeConnection;
    type Incoming = BoxStream<'static, io::Result<rpc::NodeConnection>>;

    fn open_storage(
        &self,
        config: &Config,
        group: GroupId,
        _tasks: &TaskTracker,
    ) -> Result<(DataDir, Storage), NodeError> {
        store::open(config, group)
    }

    fn space(&self, data_dir: &DataDir) -> Option<Space> {
        Some(data_dir.space())
    }

    async fn listen(&self, rpc: SocketAddr) -> Result<Self::Incoming, NodeError> {
        rpc::listen(rpc).await
    }

    fn peer_of(connection: &Self::Connection) -> Option<SocketAddr> {
        connection.peer_addr()
    }

    fn permit_of(connection: &Self::Connection) -> Option<Arc<ConnectionPermit>> {
        Some(connection.permit())
    }

    async fn round_trip(&self, to: &[SocketAddr]) -> Option<Duration> {
        raft_timing::probe_round_trip(to).await
    }

    fn alarm_sender(&self) -> Arc<dyn AlarmSender> {
        Arc::new(HttpSender)
    }

    fn watches_stalls(&self) -> bool {
        true
    }

    fn gossip(&self) -> GossipNetwork {
        GossipNetwork::Udp
    }

    fn check_sip(&self, config: &Config) -> Result<(), NodeError> {
        match config.sip.virtual_ip {
            VirtualIpConfig::Bind => {
                let udp = config.sip.listeners.iter();
                let udp = udp.filter(|listener| listener.transport == Transport::Udp);
                sip_probe::check(&udp.map(|listener| listener.addr).collect::<Vec<_>>())
            }
            // An address that netlink or a command adds is not on this host yet.
            VirtualIpConfig::Netlink { .. } | VirtualIpConfig::Command { .. } => Ok(()),
        }
    }

    fn sockets(
        &self,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Sockets, mpsc::Receiver<Vec<Datagram>>) {
        Sockets::new(SocketOptions::default(), tasks, stop)
    }

    fn streams(
        &self,
        options: StreamOptions,
        tls: Tls,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Option<(Streams, StreamEvents)> {
        Some(Streams::new(options, tls, tasks, stop))
    }

    fn resolver(&self, options: &DnsOptions) -> Result<Option<Arc<dyn Resolver>>, NodeError> {
        Ok(Some(Arc::new(NameServers::new(options)?)))
    }

    fn started(&self, _control: &Arc<Control>) -> bool {
        true
    }
}
