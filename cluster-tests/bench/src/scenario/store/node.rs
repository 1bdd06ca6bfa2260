//! One process of the `store` scenario.
//!
//! The node that wins the first election forms the cluster, runs the writers and prints the result.
//! Every node runs until it is killed or its standard input is closed.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use holdline_model::{
    ClusterId, Command, FormCluster, GroupId, IdentifierKey, Incarnation, Millis, NodeId, NodeRole,
    NodeUp, Reply,
};
use holdline_raft::{Member, RaftHandle, RaftNode, RaftOptions, RaftTuning, Storage, WallClock};
use holdline_rpc::{ClusterIdCell, Connect};
use holdline_storage::{
    Engine, LogOptions, LogStore, MemoryEngine, NumberFile, RocksEngine, RocksOptions,
    SnapshotStore, StateStore,
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::writers;
use crate::args::{EngineKind, NodeArgs};

const CLUSTER: ClusterId = ClusterId(77);
const GROUP: GroupId = GroupId(1);
const CLUSTER_SECRET: &str = "00112233445566778899aabbccddeeff";

pub(crate) async fn run(args: &NodeArgs) -> Result<()> {
    let member =
        |rpc: &SocketAddr| Member { rpc: (*rpc).into(), pop: "bench".into(), role: NodeRole::Full };
    let members: BTreeMap<_, _> = (1..).map(NodeId).zip(args.members.iter().map(member)).collect();
    let me = NodeId(args.id);
    let member = members.get(&me).cloned().context("--id is not among the members")?;
    let incoming = TcpIncoming::from(TcpListener::bind(member.rpc.to_string()).await?)
        .with_nodelay(Some(true));
    let options = RaftOptions {
        node: me,
        cluster: ClusterIdCell::default(),
        group: GROUP,
        name: "bench".to_owned(),
        members: members.clone(),
        member,
        seeds: Vec::new(),
        quarantined: false,
        wall: WallClock::new(|| Millis(1_000_000)),
        secret: CLUSTER_SECRET.parse()?,
        tuning: RaftTuning::default(),
        connect: Connect::default(),
    };
    let tasks = TaskTracker::new();
    let cancel = CancellationToken::new();
    let node = RaftNode::start(options, storage(args)?, tasks.clone(), cancel).await?;
    tasks.spawn(Server::builder().add_routes(node.routes).serve_with_incoming(incoming));

    // This fails until all nodes are listening.
    while me == NodeId(1) && node.handle.init(CLUSTER, false).await.is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    let mut leadership = node.handle.leadership();
    let is_leader = leadership.wait_for(|state| state.leader.is_some()).await?.is_me;
    if is_leader {
        form(&node.handle, &members).await?;
        writers::run(&node.handle, args.writers, args.seconds, args.bytes).await?;
    }
    // Standard input is closed when the runner exits, even if it is killed.
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    Ok(())
}

fn storage(args: &NodeArgs) -> Result<Storage> {
    let directory = &args.data_dir;
    std::fs::create_dir_all(directory)?;
    let engine: Arc<dyn Engine> = match args.engine {
        EngineKind::Disk => {
            Arc::new(RocksEngine::open(&directory.join("db"), &RocksOptions::default())?)
        }
        EngineKind::Memory => Arc::new(MemoryEngine::new()),
    };
    let snapshots = SnapshotStore::open(&directory.join("snapshots"))?;
    let state = StateStore::open(Arc::clone(&engine), GROUP, &snapshots)?;
    let log = LogStore::open(engine, GROUP, LogOptions::default())?;
    let cluster_id = NumberFile::new(directory, "CLUSTER_ID");
    Ok(Storage { log, state, snapshots, lease: NumberFile::new(directory, "LEASE"), cluster_id })
}

/// Registers the nodes and forms the cluster, with one slot per node.
async fn form(raft: &RaftHandle, members: &BTreeMap<NodeId, Member>) -> Result<()> {
    for (node, member) in members {
        let address = member.rpc.socket().context("a member has no IP address")?;
        let up = NodeUp {
            node: *node,
            incarnation: Incarnation(1),
            pop: member.pop.clone(),
            sip: Vec::new(),
            rpc: address.into(),
            admin: address,
            version: String::new(),
            at: Millis(1),
            listeners: Vec::new(),
            address_scope: holdline_model::AddressScope::Pop,
            gossip: address,
            role: NodeRole::Full,
        };
        raft.propose(&Command::NodeUp(Box::new(up))).await?;
    }
    let members = members.keys().copied().collect::<Vec<_>>();
    let slots = u16::try_from(members.len())?;
    let identifier_key = IdentifierKey::new([7; 16]);
    let form = FormCluster { identifier_key, cluster: CLUSTER, slots, members, at: Millis(1) };
    let reply = raft.propose(&Command::FormCluster(form)).await?;
    ensure!(reply == Reply::Done, "cannot form the cluster: {reply:?}");
    Ok(())
}
