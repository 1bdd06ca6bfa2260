//! One node, on a runtime of its own so that it can be killed.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use async_trait::async_trait;
use holdline_cluster::gossip::GossipNetwork;
use holdline_config::Config;
use holdline_control::Control;
use holdline_model::{ClockReading, GroupId, UtcOffset};
use holdline_raft::{RaftHandle, Storage, Timekeeper as _};
use holdline_runtime::clock::ClusterClock;
use holdline_server::{
    AlarmSender, Clock, Machine, Node, NodeContext, NodeError, NodeRunner as _, RealMachine,
};
use holdline_storage::engine::{Durability, EngineBatch, KeyRange, Read as _};
use holdline_storage::{
    DataDir, Engine as _, LogOptions, LogStore, MemoryEngine, ScanOrder, SnapshotStore, Space,
    StateBatch, StateStore, Table,
};
use holdline_transport::{
    ConnectionPermit, Datagram, Sockets, StreamEvents, StreamOptions, Streams, Tls,
};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The root token of every node.
pub const TOKEN: &str = "0123456789abcdef";

/// A running node. Dropping it kills the node, without a drain.
#[derive(Debug)]
pub struct TestNode {
    pub control: Arc<Control>,
    pub raft: RaftHandle,
    /// The address of the admin port.
    pub admin: SocketAddr,
    engine: MemoryEngine,
    clock: ClusterClock,
    runtime: Option<Runtime>,
}

impl TestNode {
    pub(crate) fn start(config: Config, engine: MemoryEngine) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let admin = config.admin.listen;
        let clock = Clock::start();
        let cluster_clock = ClusterClock::new(clock.clone(), &config.node.data_dir);
        let metrics = PrometheusBuilder::new().build_recorder().handle();
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let phase = Default::default();
        let relay = None;
        let raft_threads = runtime.handle().clone();
        let context =
            NodeContext { config, clock, tasks, stop, metrics, phase, relay, raft_threads };
        let (started, handles) = sync_channel::<Arc<Control>>(1);
        let node = Node::on(TestMachine { engine: engine.clone(), started });
        drop(runtime.spawn(async move { node.run(context).await.unwrap() }));
        let control = handles.recv().expect("the node starts");
        let raft = control.replica.raft.clone();
        Self { control, raft, admin, engine, clock: cluster_clock, runtime: Some(runtime) }
    }

    /// Runs a future on the node's runtime. Works in both synchronous and asynchronous tests.
    pub fn block_on<T: Send>(&self, future: impl Future<Output = T> + Send) -> T {
        let runtime = self.runtime.as_ref().unwrap();
        std::thread::scope(|scope| scope.spawn(|| runtime.block_on(future)).join().unwrap())
    }

    /// Advances the node's cluster clock, which measures deadlines and ages. The date is unchanged.
    pub fn advance_clock(&self, ms: u64) {
        let before = self.clock.read();
        let now = before.now.plus_ms(ms);
        self.clock.set(ClockReading { now, offset: UtcOffset::between(now, before.utc()) });
    }

    /// Returns the tables in which a key or a value contains this text.
    pub fn tables_with(&self, text: &str) -> Vec<Table> {
        let has = |bytes: &[u8]| bytes.windows(text.len()).any(|part| part == text.as_bytes());
        let mut found = Vec::new();
        for table in Table::ALL {
            let mut search = |key: &[u8], value: &[u8]| {
                if !has(key) && !has(value) {
                    return ControlFlow::Continue(());
                }
                found.push(table);
                ControlFlow::Break(())
            };
            let all = KeyRange { from: &[], to: &[0xff; 16] };
            self.engine.scan(table, all, ScanOrder::Forward, &mut search).unwrap();
        }
        found
    }

    /// Changes the node's tables behind the back of Raft, as an intruder would.
    pub fn tamper(&self, change: impl FnOnce(&mut StateBatch)) {
        write_tables(&self.engine, change);
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        // An asynchronous test may not block on a runtime from its own thread.
        std::thread::scope(|scope| {
            scope.spawn(|| runtime.shutdown_timeout(Duration::from_secs(5)));
        });
    }
}

/// Writes to the tables without a log entry, and leaves no applied marker.
pub(crate) fn write_tables(engine: &MemoryEngine, change: impl FnOnce(&mut StateBatch)) {
    const MARKER: &[u8] = b"not a log entry";
    let directory = tempfile::tempdir().unwrap();
    let (_, state) = open_state(engine, GroupId(0), directory.path());
    let mut batch = state.batch();
    change(&mut batch);
    batch.commit(MARKER).unwrap();
    let mut removal = EngineBatch::new();
    let all = KeyRange { from: &[], to: &[0xff] };
    let mut remove_marker = |key: &[u8], value: &[u8]| {
        if value == MARKER {
            removal.delete(Table::Meta, key);
        }
        ControlFlow::Continue(())
    };
    engine.scan(Table::Meta, all, ScanOrder::Forward, &mut remove_marker).unwrap();
    engine.write(removal, Durability::State).unwrap();
}

fn open_state(engine: &MemoryEngine, group: GroupId, path: &Path) -> (SnapshotStore, StateStore) {
    let snapshots = SnapshotStore::open(path).unwrap();
    let state = StateStore::open(Arc::new(engine.clone()), group, &snapshots).unwrap();
    // The tests read and change the engine directly.
    (snapshots, state.unbuffered())
}

/// The real machine, with the storage engine in memory and without DNS.
#[derive(Debug)]
struct TestMachine {
    engine: MemoryEngine,
    started: SyncSender<Arc<Control>>,
}

#[async_trait]
impl Machine for TestMachine {
    type Connection = <RealMachine as Machine>::Connection;
    type Incoming = <RealMachine as Machine>::Incoming;

    fn open_storage(
        &self,
        config: &Config,
        group: GroupId,
        _tasks: &TaskTracker,
    ) -> Result<(DataDir, Storage), NodeError> {
        let data_dir = DataDir::open(&config.node.data_dir, &config.identity())?;
        let (snapshots, state) = open_state(&self.engine, group, &data_dir.snapshots_path());
        let log = LogStore::open(Arc::new(self.engine.clone()), group, LogOptions::default())?;
        // The disk guard stops a node whose database files have vanished.
        let database = config.node.data_dir.join("db");
        std::fs::create_dir_all(&database).unwrap();
        std::fs::write(database.join("CURRENT"), "").unwrap();
        let lease = data_dir.lease();
        let cluster_id = data_dir.cluster_id();
        Ok((data_dir, Storage { log, state, snapshots, lease, cluster_id }))
    }

    /// Without it, the node would store no traces.
    fn space(&self, data_dir: &DataDir) -> Option<Space> {
        RealMachine.space(data_dir)
    }

    async fn listen(&self, rpc: SocketAddr) -> Result<Self::Incoming, NodeError> {
        RealMachine.listen(rpc).await
    }

    fn permit_of(connection: &Self::Connection) -> Option<Arc<ConnectionPermit>> {
        RealMachine::permit_of(connection)
    }

    fn alarm_sender(&self) -> Arc<dyn AlarmSender> {
        RealMachine.alarm_sender()
    }

    fn gossip(&self) -> GossipNetwork {
        RealMachine.gossip()
    }

    fn check_sip(&self, _config: &Config) -> Result<(), NodeError> {
        Ok(())
    }

    fn sockets(
        &self,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> (Sockets, mpsc::Receiver<Vec<Datagram>>) {
        RealMachine.sockets(tasks, stop)
    }

    fn streams(
        &self,
        options: StreamOptions,
        tls: Tls,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Option<(Streams, StreamEvents)> {
        RealMachine.streams(options, tls, tasks, stop)
    }

    fn started(&self, control: &Arc<Control>) -> bool {
        self.started.send(Arc::clone(control)).is_ok()
    }
}
