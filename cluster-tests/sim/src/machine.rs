//! The machine beneath a simulated node: a disk in memory, a place in the simulated network.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use holdline_admin::ClusterApi;
use holdline_cluster::gossip::GossipNetwork;
use holdline_config::Config;
use holdline_model::GroupId;
use holdline_raft::{RaftHandle, Storage};
use holdline_rpc::Connect;
use holdline_server::bootstrap::{AlarmSender, Machine, NodeError};
use holdline_storage::{DataDir, LogOptions, LogStore, SnapshotStore, StateStore};
use holdline_transport::{Datagram, SocketOptions, Sockets};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::Disk;
use crate::invariants::alarms::Pager;
use crate::net::{Acceptor, HostId, Place, SimStream};

/// What one run of a node stands on.
#[derive(Clone, Debug)]
pub struct SimMachine {
    /// Its network.
    pub place: Place,
    /// Its disk.
    pub disk: Disk,
    /// Who hears of its alarms.
    pub pager: Arc<Pager>,
    /// Which machine has which address for other nodes.
    pub hosts: Arc<BTreeMap<SocketAddr, HostId>>,
    /// The node, once it has started.
    pub started: Arc<Mutex<Option<Started>>>,
}

/// What the simulation sees of a node that runs.
#[derive(Clone)]
pub struct Started {
    /// Its Raft.
    pub raft: RaftHandle,
    /// What its admin API would ask.
    pub api: Arc<dyn ClusterApi>,
}

impl std::fmt::Debug for Started {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Started").finish_non_exhaustive()
    }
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
        // The invariants look at the state after each commit.
        let state = state.writing_at_once();
        let queued = Arc::new(Notify::new());
        let wake = Arc::clone(&queued);
        let options = LogOptions::default();
        let wake = Box::new(move || wake.notify_one());
        let log = LogStore::open_without_thread(engine, group, options, wake)?;
        tasks.spawn(sync(log.clone(), self.disk.clone(), queued));
        let lease = data_dir.lease();
        Ok((data_dir, Storage { log, state, snapshots, lease }))
    }

    async fn listen(&self, rpc: SocketAddr) -> Result<Acceptor, NodeError> {
        Ok(self.place.listen(rpc))
    }

    fn simulated_links(&self) -> Option<Connect> {
        // It must not know the node, which knows it.
        let (place, hosts) = (self.place.clone(), Arc::clone(&self.hosts));
        Some(Connect::new(move |to| {
            let (place, host) = (place.clone(), hosts.get(&to).copied());
            async move { place.connect(to, host.ok_or(ErrorKind::AddrNotAvailable)?).await }
        }))
    }

    fn alarm_sender(&self) -> Arc<dyn AlarmSender> {
        self.pager.clone()
    }

    fn gossip(&self) -> GossipNetwork {
        GossipNetwork::Simulated(Arc::new(self.place.clone()))
    }

    fn check_sip(&self, _config: &Config) -> Result<(), NodeError> {
        Ok(())
    }

    fn sockets(
        &self,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Sockets, mpsc::Receiver<Vec<Datagram>>) {
        Sockets::on_wire(Arc::new(self.place.clone()), SocketOptions::default(), tasks, stop)
    }

    fn started(&self, raft: &RaftHandle, api: &Arc<dyn ClusterApi>) -> bool {
        let started = Started { raft: raft.clone(), api: Arc::clone(api) };
        *self.started.lock() = Some(started);
        // The admin API is driven without HTTP.
        false
    }
}

/// The flusher: what was queued when a sync begins is durable when it has ended.
async fn sync(log: LogStore, disk: Disk, queued: Arc<Notify>) {
    loop {
        queued.notified().await;
        let takes = disk.sync_time();
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        log.flush_queued();
    }
}
