//! An in-process test cluster.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdline_model::{GroupId, Millis, NodeId, NodeRole, Reply};
use holdline_rpc::{ClusterIdCell, ClusterSecret, Connect};
use holdline_storage::engine::DiskFault;
use holdline_storage::{
    Engine, LogOptions, LogStore, MemoryEngine, NumberFile, RocksEngine, RocksOptions,
    SnapshotStore, StateStore,
};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::calls;
use super::times::{SharedClock, TestClock};
use crate::RaftHandle;
use crate::applied::AppliedEffect;
use crate::clock;
use crate::node::{RaftNode, Storage};
use crate::options::{RaftOptions, RaftTuning, WallClock};
use crate::types::Member;

pub(super) const GROUP: GroupId = GroupId(1);
pub(super) const SECRET: &str = "00112233445566778899aabbccddeeff";
/// The timeout for any condition that a test waits for.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

const THREADS: usize = 2;

/// The storage engine of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Memory,
    Rocks,
}

/// A cluster whose nodes can be killed and restarted.
pub(super) struct Cluster {
    kind: Kind,
    pub(super) tuning: RaftTuning,
    pub(super) members: BTreeMap<NodeId, Member>,
    disks: BTreeMap<NodeId, Disk>,
    nodes: BTreeMap<NodeId, RaftTestNode>,
    /// The clocks of the nodes in time tests.
    pub(super) clocks: BTreeMap<NodeId, Arc<TestClock>>,
    /// See [`reserve_port`].
    _ports: Vec<TcpSocket>,
}

/// Returns a socket that keeps its port from being assigned to anything else, also while the node is
/// down. It does not listen, so the node can bind the port too. All test clusters have the same
/// secret and ID, so they would accept each other's messages.
fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    socket
}

/// The data that survives a node's death.
struct Disk {
    directory: TempDir,
    memory: MemoryEngine,
    /// Has no strong reference once the most recently opened database is closed.
    open: Weak<()>,
}

impl Disk {
    /// Opens the database after the killed node's last threads have closed it.
    ///
    /// Retrying until RocksDB stops reporting "in use" would be racy: each attempt creates an info
    /// log and deletes the oldest ones, the closing instance deletes them too, and the slower of
    /// the two fails.
    fn open(&mut self) -> RocksEngine {
        assert!(self.wait_until_closed(), "the database was not closed");
        let is_open = Arc::new(());
        self.open = Arc::downgrade(&is_open);
        let engine =
            RocksEngine::open(&self.directory.path().join("db"), &RocksOptions::default()).unwrap();
        // The callback, and with it `is_open`, is dropped when the database is closed.
        engine.on_corruption(Box::new(move |_| assert!(Arc::strong_count(&is_open) > 0)))
    }

    /// Waits for the database to close, and returns whether it did in time.
    #[expect(clippy::disallowed_methods, reason = "polls with a deadline, and must work in drop")]
    fn wait_until_closed(&self) -> bool {
        let started = clock::now();
        while self.open.strong_count() > 0 {
            if clock::now() - started > TIMEOUT {
                return false;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        true
    }
}

/// A running node. It has its own runtime, so that dropping the runtime acts like SIGKILL: no task
/// runs to completion.
struct RaftTestNode {
    runtime: Runtime,
    handle: RaftHandle,
    cancel: CancellationToken,
    applied: Arc<Mutex<Vec<AppliedEffect>>>,
}

impl Cluster {
    pub(super) fn start(kind: Kind, size: u64, tuning: RaftTuning) -> Self {
        Self::start_with(kind, size, tuning, BTreeMap::new())
    }

    fn start_with(
        kind: Kind,
        size: u64,
        tuning: RaftTuning,
        clocks: BTreeMap<NodeId, Arc<TestClock>>,
    ) -> Self {
        let ports: Vec<_> = (0..size).map(|_| reserve_port()).collect();
        let ids = (1..=size).map(NodeId);
        let members: BTreeMap<_, _> = ids
            .zip(&ports)
            .map(|(id, port)| {
                (
                    id,
                    Member {
                        rpc: port.local_addr().unwrap().into(),
                        pop: "test".into(),
                        role: NodeRole::Full,
                    },
                )
            })
            .collect();
        let disk = || Disk {
            directory: TempDir::new().unwrap(),
            memory: MemoryEngine::new(),
            open: Weak::new(),
        };
        let disks = members.keys().map(|id| (*id, disk())).collect();
        let nodes = BTreeMap::new();
        let mut cluster = Self { kind, tuning, members, disks, nodes, clocks, _ports: ports };
        for id in cluster.members.keys().copied().collect::<Vec<_>>() {
            cluster.boot(id);
        }
        cluster
    }

    /// Starts a cluster, waits for a leader and forms it.
    pub(super) async fn formed(kind: Kind, size: u64, tuning: RaftTuning) -> Self {
        Self::start(kind, size, tuning).form().await
    }

    /// Like [`Self::formed`], with a given clock for each node.
    pub(super) async fn with_clocks(
        kind: Kind,
        tuning: RaftTuning,
        clocks: BTreeMap<NodeId, Arc<TestClock>>,
    ) -> Self {
        let size = u64::try_from(clocks.len()).unwrap();
        Self::start_with(kind, size, tuning, clocks).form().await
    }

    async fn form(self) -> Self {
        let cluster = self;
        cluster.init().await;
        let leader = cluster.leader().await;
        let form = calls::form(cluster.members.keys().copied());
        assert_eq!(cluster.handle(leader).propose(&form).await.unwrap(), Reply::Done);
        cluster
    }

    /// Founds the cluster, as soon as all nodes are listening.
    pub(super) async fn init(&self) {
        let founder = self.nodes.values().next_back().unwrap();
        let started = clock::now();
        while let Err(error) = founder.handle.init(calls::CLUSTER, false).await {
            assert!(clock::now() - started < TIMEOUT, "{error}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Starts a node from the contents of its disk.
    pub(super) fn boot(&mut self, id: NodeId) {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .enable_all()
            .thread_name(format!("node-{id}"))
            .build()
            .unwrap();
        let disk = self.disks.get_mut(&id).unwrap();
        let engine: Arc<dyn Engine> = match self.kind {
            Kind::Memory => Arc::new(disk.memory.clone()),
            Kind::Rocks => Arc::new(disk.open()),
        };
        let snapshots = SnapshotStore::open(&disk.directory.path().join("snapshots")).unwrap();
        let state = StateStore::open(Arc::clone(&engine), GROUP, &snapshots).unwrap();
        let log = LogStore::open(engine, GROUP, LogOptions::default()).unwrap();
        let lease = NumberFile::new(disk.directory.path(), "LEASE");
        let cluster_id = NumberFile::new(disk.directory.path(), "CLUSTER_ID");
        let storage = Storage { log, state, snapshots, lease, cluster_id };
        let tasks = TaskTracker::new();
        let cancel = CancellationToken::new();
        let options = self.options(id);
        let address = self.members[&id].rpc.socket().unwrap();
        let started = std::thread::scope(|scope| {
            let run = || {
                runtime.block_on(RaftNode::start(options, storage, tasks.clone(), cancel.clone()))
            };
            scope.spawn(run).join().unwrap().unwrap()
        });
        let RaftNode { handle, routes } = started;
        let mut subscription = handle.subscribe();
        runtime.spawn(serve(address, routes));
        let applied = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&applied);
        runtime.spawn(async move {
            loop {
                let one = subscription.next().await;
                seen.lock().push(one);
            }
        });
        self.nodes.insert(id, RaftTestNode { runtime, handle, cancel, applied });
    }

    pub(super) fn options(&self, node: NodeId) -> RaftOptions {
        RaftOptions {
            node,
            cluster: ClusterIdCell::default(),
            group: GROUP,
            name: "test".to_owned(),
            members: self.members.clone(),
            member: self.members.get(&node).cloned().unwrap_or_default(),
            seeds: Vec::new(),
            quarantined: false,
            wall: match self.clocks.get(&node) {
                Some(clock) => WallClock::new(SharedClock(Arc::clone(clock))),
                None => WallClock::new(|| Millis(1_000_000)),
            },
            secret: SECRET.parse::<ClusterSecret>().unwrap(),
            tuning: self.tuning.clone(),
            connect: Connect::default(),
        }
    }

    /// Kills a node as a power failure would. The memory engine keeps only durable data.
    pub(super) fn kill(&mut self, id: NodeId) {
        let node = self.nodes.remove(&id).unwrap();
        let disk = self.disks.get_mut(&id).unwrap();
        disk.memory = disk.memory.crash();
        node.runtime.shutdown_background();
    }

    /// Returns a copy of a stopped node's memory disk.
    pub(super) fn copy_disk(&mut self, id: NodeId) -> MemoryEngine {
        let disk = self.disks.get_mut(&id).unwrap();
        let copy = disk.memory.crash();
        disk.memory = copy.crash();
        copy
    }

    /// Replaces a stopped node's memory disk.
    pub(super) fn put_disk(&mut self, id: NodeId, copy: &MemoryEngine) {
        self.disks.get_mut(&id).unwrap().memory = copy.crash();
    }

    /// Makes the next write to a node's memory disk fail.
    pub(super) fn fail_disk(&self, id: NodeId, fault: DiskFault) {
        self.disks[&id].memory.inject(fault);
    }

    /// Shuts a node down cleanly.
    pub(super) async fn stop(&mut self, id: NodeId) {
        let node = self.nodes.remove(&id).unwrap();
        node.handle.shutdown().await;
        node.cancel.cancel();
        node.runtime.shutdown_background();
    }

    /// Stalls all threads of a node, and returns when they run again.
    #[expect(clippy::disallowed_methods, reason = "the stall is the subject of the test")]
    pub(super) async fn stall(&self, id: NodeId, duration: Duration) {
        let runtime = &self.nodes[&id].runtime;
        let end = clock::now() + duration;
        let block = || async move { std::thread::sleep(end.duration_since(clock::now())) };
        futures::future::join_all((0..THREADS).map(|_| runtime.spawn(block()))).await;
    }

    pub(super) fn handle(&self, id: NodeId) -> &RaftHandle {
        &self.nodes[&id].handle
    }

    pub(super) fn applied(&self, id: NodeId) -> Vec<AppliedEffect> {
        self.nodes[&id].applied.lock().clone()
    }

    pub(super) fn running(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Waits until the running nodes agree on a leader among them.
    pub(super) async fn leader(&self) -> NodeId {
        eventually("a leader", || {
            let seen: Vec<_> =
                self.nodes.values().map(|node| node.handle.leadership().borrow().clone()).collect();
            let leader = seen.first()?.leader.as_ref()?.0;
            let agreed =
                seen.iter().all(|one| one.leader.as_ref().map(|(id, _)| *id) == Some(leader));
            (agreed && self.nodes.get(&leader)?.handle.leadership().borrow().is_me)
                .then_some(leader)
        })
        .await
    }

    /// Waits until a node other than `but` is the leader.
    pub(super) async fn leader_of_the_others(&self, but: NodeId) -> NodeId {
        let leads = |id: &NodeId| self.nodes[id].handle.leadership().borrow().is_me;
        let others = || self.running().into_iter().filter(|id| *id != but);
        eventually("a leader", || others().find(leads)).await
    }

    pub(super) async fn follower(&self) -> NodeId {
        let leader = self.leader().await;
        self.running().into_iter().find(|id| *id != leader).unwrap()
    }

    /// Partitions a node from all others in both directions, or heals the partition.
    pub(super) fn isolate(&self, id: NodeId, cut: bool) {
        for (other, node) in &self.nodes {
            if *other == id {
                self.members.keys().filter(|m| **m != id).for_each(|member| {
                    node.handle.shared.peers.cut(*member, cut);
                });
            } else {
                node.handle.shared.peers.cut(id, cut);
            }
        }
    }

    /// Breaks the path between two nodes in both directions.
    pub(super) fn break_path(&self, one: NodeId, other: NodeId) {
        self.handle(one).shared.peers.cut(other, true);
        self.handle(other).shared.peers.cut(one, true);
    }

    /// Waits until a node has applied this call.
    pub(super) async fn has_call(&self, id: NodeId, number: u64) {
        let state = self.handle(id).state();
        eventually("a call", || state.call(calls::call(number)).unwrap()).await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Dropping a runtime inside an async context would panic.
        for (_, node) in std::mem::take(&mut self.nodes) {
            node.runtime.shutdown_background();
        }
        // RocksDB aborts the process if it exits while a thread is still closing a database.
        let closed = self.disks.values().all(Disk::wait_until_closed);
        assert!(closed || std::thread::panicking(), "a database is not closed");
    }
}

/// Polls until `check` returns a value, and panics after [`TIMEOUT`].
pub(super) async fn eventually<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let started = clock::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(clock::now() - started < TIMEOUT, "timed out after {TIMEOUT:?} waiting for {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Returns the default timeouts, except that proposals wait for as long as the tests do.
pub(super) fn test_tuning() -> RaftTuning {
    RaftTuning { propose_timeout: TIMEOUT, ..RaftTuning::default() }
}

async fn serve(address: SocketAddr, routes: tonic::service::Routes) {
    let started = clock::now();
    let listener = loop {
        // The previous instance of the node may not have closed the port yet.
        match tokio::net::TcpListener::bind(address).await {
            Ok(listener) => break listener,
            Err(error) => assert!(clock::now() - started < TIMEOUT, "{address}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    Server::builder().add_routes(routes).serve_with_incoming(incoming).await.unwrap();
}
