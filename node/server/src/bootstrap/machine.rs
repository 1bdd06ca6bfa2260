//! The machine beneath a node: its disk and its networks.
//!
//! There are two: [`RealMachine`], which is the real one, and the simulation's (`cluster-tests/sim`).
//! Everything here is asked for while the node is made, nothing per message; [`RealMachine`] is known to
//! the compiler, so production pays nothing for the choice. Time and randomness are not here:
//! the simulation replaces them beneath the standard library (docs/adr/0008).

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::Stream;
use futures::stream::BoxStream;
use holdline_admin::ClusterApi;
use holdline_cluster::gossip::GossipNetwork;
use holdline_config::{Config, VirtualIpConfig};
use holdline_model::{GroupId, Transport};
use holdline_raft::{RaftHandle, Storage};
use holdline_rpc::Connect;
use holdline_storage::engine::ReencryptionProgress;
use holdline_storage::encryption::Keyring;
use holdline_storage::{
    DataDir, DataDirError, Engine, RocksEngine, EncryptedEngine, SnapshotStore, Space,
};
use holdline_transport::dns::{DnsOptions, NameServers, Resolver};
use holdline_transport::{
    ConnectionPermit, Datagram, SocketOptions, Sockets, StreamEvents, StreamOptions, Streams, Tls,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected;

use super::{NodeError, raft_timing, rpc, sip_probe, store};
use crate::alarms::{AlarmSender, HttpSender};

/// What a node runs on.
#[async_trait]
pub trait Machine: Debug + Send + Sync + 'static {
    /// A connection from another node.
    type Connection: AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static;
    /// Such connections, as they come.
    type Incoming: Stream<Item = io::Result<Self::Connection>> + Send + 'static;

    /// Opens what `group` keeps on disk. Its tasks, if any, run on `tasks`.
    ///
    /// # Errors
    /// The data folder or what is in it cannot be used.
    fn open_storage(
        &self,
        config: &Config,
        group: GroupId,
        tasks: &TaskTracker,
    ) -> Result<(DataDir, Storage), NodeError>;

    /// The room on the data folder's disk, on a machine whose disk can be full.
    fn space(&self, _data_dir: &DataDir) -> Option<Space> {
        None
    }

    /// Listens for other nodes.
    ///
    /// # Errors
    /// The address cannot be had.
    async fn listen(&self, rpc: SocketAddr) -> Result<Self::Incoming, NodeError>;

    /// Where a connection comes from, for words about it.
    fn peer_of(_connection: &Self::Connection) -> Option<SocketAddr> {
        None
    }

    /// The place that a connection has, if they are few.
    fn permit_of(_connection: &Self::Connection) -> Option<Arc<ConnectionPermit>> {
        None
    }

    /// How far away the farthest of these nodes is, on a machine that can find out before it runs.
    async fn round_trip(&self, _to: &[SocketAddr]) -> Option<Duration> {
        None
    }

    /// How Raft and the forwarder connect to other nodes over a network that is not real: in clear.
    fn simulated_links(&self) -> Option<Connect> {
        None
    }

    /// How notifications of alarms leave it.
    fn alarm_sender(&self) -> Arc<dyn AlarmSender>;

    /// Where gossip's socket comes from.
    fn gossip(&self) -> GossipNetwork;

    /// Refuses a configuration whose SIP addresses can never be had.
    ///
    /// # Errors
    /// Which address, and why.
    fn check_sip(&self, config: &Config) -> Result<(), NodeError>;

    /// The SIP sockets.
    fn sockets(
        &self,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Sockets, mpsc::Receiver<Vec<Datagram>>);

    /// The SIP connections, on a machine that has any.
    fn streams(
        &self,
        _options: StreamOptions,
        _tls: Tls,
        _tasks: TaskTracker,
        _stop: CancellationToken,
    ) -> Option<(Streams, StreamEvents)> {
        None
    }

    /// Whom to ask for names; `None` on a machine without name servers.
    ///
    /// # Errors
    /// They cannot be found out.
    fn resolver(&self, _options: &DnsOptions) -> Result<Option<Arc<dyn Resolver>>, NodeError> {
        Ok(None)
    }

    /// Is shown the node that was started; says whether to listen for the admin API, too.
    fn started(&self, raft: &RaftHandle, api: &Arc<dyn ClusterApi>) -> bool;
}

/// A database, and the keys that it is sealed with, if it is.
pub type OpenedEngine = (Arc<dyn Engine>, Option<Arc<Keyring>>);

/// Opens the database of a node in its data folder, or makes it; sealed if keys are configured.
pub fn open_engine(directory: &Path, config: &Config) -> Result<OpenedEngine, NodeError> {
    let db = directory.join("db");
    let mut random = [0; 72];
    getrandom::fill(&mut random)?;
    let keys = Keyring::open(directory, &config.storage.keys, !db.exists(), random)?;
    let rocks = RocksEngine::open(&db, &config.storage.rocksdb).map_err(DataDirError::from)?;
    let rocks = rocks.on_corruption(store::damage_handler(directory));
    let Some(keys) = keys.map(Arc::new) else { return Ok((Arc::new(rocks), None)) };
    let encrypted = EncryptedEngine::new(Arc::new(rocks), Arc::clone(&keys));
    let encrypted = Arc::new(encrypted.on_corruption(store::damage_handler(directory)));
    if keys.len() > 1 {
        SnapshotStore::reencrypt(&directory.join("snapshots"), &keys)?;
        spawn_reencryption(&encrypted);
    }
    Ok((encrypted, Some(keys)))
}

/// Seals anew what older keys have sealed, beside everything else, until it is done or the node ends.
fn spawn_reencryption(engine: &Arc<EncryptedEngine>) {
    let engine = Arc::downgrade(engine);
    let work = move || {
        let mut at = ReencryptionProgress::default();
        while !at.done {
            let Some(engine) = engine.upgrade() else { return };
            if let Err(error) = engine.reencrypt(&mut at, REENCRYPT_BATCH) {
                tracing::error!(
                    event = "storage.reencryption_failed", %error,
                    "cannot start re-encrypting data that uses older keys"
                );
                return;
            }
            drop(engine);
            pause(REENCRYPT_PAUSE);
        }
        tracing::info!(
            event = "storage.reencrypted",
            values = at.reencrypted,
            "no data is encrypted with older keys any more; they can be removed from the configuration"
        );
    };
    if let Err(error) = std::thread::Builder::new().name("reencrypt".to_owned()).spawn(work) {
        tracing::error!(
            event = "storage.reencryption_failed", %error,
            "re-encryption of data that uses older keys failed"
        );
    }
}

#[expect(clippy::disallowed_methods, reason = "a thread of its own, for work that may take hours")]
fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Values looked at between two pauses: writes wait for about a millisecond.
const REENCRYPT_BATCH: usize = 256;
const REENCRYPT_PAUSE: Duration = Duration::from_millis(5);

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
            // What netlink or a program brings here is not here yet.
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

    fn started(&self, _raft: &RaftHandle, _api: &Arc<dyn ClusterApi>) -> bool {
        true
    }
}
