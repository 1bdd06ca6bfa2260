//! The [`Machine`] of a simulated node: an in-memory disk and a simulated network interface.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use holdline_cluster::gossip::GossipNetwork;
use holdline_config::Config;
use holdline_control::Control;
use holdline_model::GroupId;
use holdline_raft::{RaftHandle, Storage};
use holdline_rpc::Connect;
use holdline_runtime::applications::SimulatedApplication;
use holdline_server::{AlarmSender, Machine, NodeError};
use holdline_sip::locate::{DnsQuery, DnsReply};
use holdline_storage::{DataDir, LogOptions, LogStore, SnapshotStore, StateStore};
use holdline_transport::dns::{DnsOptions, Resolver};
use holdline_transport::{Datagram, SocketOptions, Sockets};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::Disk;
use crate::menus::Menus;
use crate::net::{Acceptor, HostId, Interface, SimStream};
use crate::recordings::MemoryDirectory;

/// The environment of one incarnation of a node.
#[derive(Clone)]
pub struct SimMachine {
    pub interface: Interface,
    pub disk: Disk,
    pub recordings: Arc<MemoryDirectory>,
    /// The receiver of its alarms.
    pub pager: Arc<dyn AlarmSender>,
    /// The application.
    pub menus: Arc<Menus>,
    /// Hosts by RPC address.
    pub hosts: Arc<BTreeMap<SocketAddr, HostId>>,
    /// The node, once it has started.
    pub started: Arc<Mutex<Option<Started>>>,
}

impl std::fmt::Debug for SimMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimMachine").field("interface", &self.interface).finish_non_exhaustive()
    }
}

/// The simulation's handles to a running node.
#[derive(Clone, Debug)]
pub struct Started {
    pub raft: RaftHandle,
    pub control: Arc<Control>,
}

#[async_trait]
impl Machine for SimMachine {
    type Connection = SimStream;
    type Incoming = Acceptor;

    fn open_storage(
        &self,
        config: &Config,
        group: GroupId,
        tasks: &TaskTracker,
    ) -> Result<(DataDir, Storage), NodeError> {
        let data_dir = DataDir::open(&config.node.data_dir, &config.identity())?;
        let engine = Arc::new(self.disk.clone());
        let snapshots = SnapshotStore::open(&data_dir.snapshots_path())?;
        let state = StateStore::open(engine.clone(), group, &snapshots)?;
        let queued = Arc::new(Notify::new());
        let wake = Arc::clone(&queued);
        let options = LogOptions::default();
        let wake = Box::new(move || wake.notify_one());
        let log = LogStore::open_without_thread(engine, group, options, wake)?;
        self.disk.opened(state.reader(), log.clone(), snapshots.clone());
        tasks.spawn(sync(log.clone(), self.disk.clone(), queued));
        let lease = data_dir.lease();
        let cluster_id = data_dir.cluster_id();
        Ok((data_dir, Storage { log, state, snapshots, lease, cluster_id }))
    }

    fn recordings(&self, _config: &Config) -> Arc<dyn holdline_recording::Directory> {
        self.recordings.clone()
    }

    async fn listen(&self, rpc: SocketAddr) -> Result<Acceptor, NodeError> {
        Ok(self.interface.listen(rpc))
    }

    fn simulated_links(&self) -> Option<Connect> {
        // The closure must not capture `self`, which would form a reference cycle with the node.
        let interface = self.interface.clone();
        let hosts = Arc::clone(&self.hosts);
        Some(Connect::new(move |to, _user_timeout| {
            let interface = interface.clone();
            let host = hosts.get(&to).copied();
            async move { interface.connect(to, host.ok_or(ErrorKind::AddrNotAvailable)?).await }
        }))
    }

    fn simulated_application(&self) -> Option<Arc<dyn SimulatedApplication>> {
        Some(self.menus.clone())
    }

    fn alarm_sender(&self) -> Arc<dyn AlarmSender> {
        self.pager.clone()
    }

    fn gossip(&self) -> GossipNetwork {
        GossipNetwork::Simulated(Arc::new(self.interface.clone()))
    }

    fn check_sip(&self, _config: &Config) -> Result<(), NodeError> {
        Ok(())
    }

    fn sockets(
        &self,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Sockets, mpsc::Receiver<Vec<Datagram>>) {
        Sockets::on_wire(Arc::new(self.interface.clone()), SocketOptions::default(), tasks, stop)
    }

    fn resolver(&self, _options: &DnsOptions) -> Result<Option<Arc<dyn Resolver>>, NodeError> {
        Ok(Some(Arc::new(EmptyDns)))
    }

    fn started(&self, control: &Arc<Control>) -> bool {
        let started = Started { raft: control.replica.raft.clone(), control: Arc::clone(control) };
        *self.started.lock() = Some(started);
        // The simulation calls the components directly, without HTTP.
        false
    }
}

/// A name server that knows no names.
#[derive(Debug)]
struct EmptyDns;

#[async_trait]
impl Resolver for EmptyDns {
    async fn query(&self, _query: &DnsQuery) -> DnsReply {
        DnsReply::NoRecords { ttl: None }
    }
}

/// Replaces the log's flusher thread: flushes queued writes after the disk's sync latency.
async fn sync(log: LogStore, disk: Disk, queued: Arc<Notify>) {
    loop {
        queued.notified().await;
        let takes = disk.sync_time();
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        // This sync must not count for the entries that were applied before it.
        disk.observe();
        log.flush_queued();
    }
}
