//! Channels to the other nodes of the group.
//!
//! There are three channels to each node, so that heartbeats never queue behind entries, nor
//! entries behind a snapshot. A channel connects on first use and reconnects on the first call
//! after a failure, without backoff, so a restarted node is reached immediately.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdline_model::{GroupId, NodeAddress, NodeId};
use holdline_rpc::{ActiveFormat, Connect, NodeNames, RpcCredentials};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::clock;
use crate::horizon::LocalHorizon;
use crate::max_lease::MaxLease;
use crate::network::delayed_followers::Followers;
use crate::network::exchange::ExchangePool;
use crate::network::paths::Paths;
use crate::network::pause::ReplicationPause;
use crate::options::{MAX_MESSAGE_BYTES, RaftOptions, RaftTuning};
use crate::reachability::Reachability;
use crate::time::{ClusterTime, TimeReport};
use crate::wire::service::join_rpc_client::JoinRpcClient;
use crate::wire::service::raft_client::RaftClient;
use crate::wire::{Envelope, Propose, ProposeResponse};

/// Adds this node's credentials and lease duration to every request.
#[derive(Clone, Debug)]
pub(crate) struct RpcMetadata {
    credentials: RpcCredentials,
    max_lease: MaxLease,
}

impl Interceptor for RpcMetadata {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let mut request = self.credentials.call(request)?;
        self.max_lease.add_to_request(request.metadata_mut());
        Ok(request)
    }
}

pub(crate) type MemberClient = RaftClient<InterceptedService<Channel, RpcMetadata>>;
pub(crate) type MemberJoinClient = JoinRpcClient<InterceptedService<Channel, RpcMetadata>>;

/// The class of traffic that a channel carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    /// Entries, votes and proposals.
    Log,
    /// Heartbeats, leases and probes.
    Control,
    /// Snapshots.
    Bulk,
}

/// The channels to the other nodes of the group. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    shared: Arc<PeersShared>,
}

/// [`Peers`] for use in the body of a request. A channel that closes while a request is being queued
/// keeps that request. If the request kept the channel too, neither they nor the store would be freed.
#[derive(Debug)]
pub(crate) struct WeakPeers(Weak<PeersShared>);

impl WeakPeers {
    /// Returns `None` once the node has stopped.
    pub(crate) fn upgrade(&self) -> Option<Peers> {
        self.0.upgrade().map(|shared| Peers { shared })
    }
}

#[derive(Debug)]
struct PeersShared {
    node: NodeId,
    group: GroupId,
    metadata: RpcMetadata,
    tuning: RaftTuning,
    connect: Connect,
    /// Raft's runtime, on which the connections run whichever task first uses them.
    threads: Handle,
    time: ClusterTime,
    /// Bounded, because addresses come only from the membership and the configuration.
    channels: Mutex<HashMap<(NodeAddress, Lane), Channel>>,
    followers: Followers,
    horizon: LocalHorizon,
    paths: Paths,
    pause: ReplicationPause,
    reachability: Mutex<Reachability>,
    /// One pool for each member.
    proposals: Mutex<HashMap<NodeAddress, ExchangePool<Propose, ProposeResponse>>>,
    #[cfg(test)]
    cut: Mutex<std::collections::HashSet<NodeId>>,
    #[cfg(test)]
    is_lossy: std::sync::atomic::AtomicBool,
    #[cfg(test)]
    ignores_acks: std::sync::atomic::AtomicBool,
    #[cfg(test)]
    entries_sent: std::sync::atomic::AtomicUsize,
}

impl Peers {
    pub(crate) fn new(
        options: &RaftOptions,
        active_format: ActiveFormat,
        max_lease: MaxLease,
    ) -> Self {
        let shared = PeersShared {
            node: options.node,
            group: options.group,
            metadata: RpcMetadata {
                credentials: RpcCredentials::new(
                    &options.secret,
                    options.cluster.clone(),
                    active_format,
                ),
                max_lease,
            },
            tuning: options.tuning.clone(),
            connect: options.connect.clone(),
            threads: Handle::current(),
            time: ClusterTime::new(options.wall.clone()),
            channels: Mutex::default(),
            followers: Followers::default(),
            horizon: LocalHorizon::default(),
            paths: Paths::new(options.tuning.heartbeat * 20),
            pause: ReplicationPause::new(options.tuning.election_max()),
            reachability: Mutex::new(Reachability::new(
                options.node,
                &options.tuning,
                clock::now(),
            )),
            proposals: Mutex::default(),
            #[cfg(test)]
            cut: Mutex::default(),
            #[cfg(test)]
            is_lossy: false.into(),
            #[cfg(test)]
            ignores_acks: false.into(),
            #[cfg(test)]
            entries_sent: 0.into(),
        };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn downgrade(&self) -> WeakPeers {
        WeakPeers(Arc::downgrade(&self.shared))
    }

    /// Returns this node's ID.
    pub(crate) fn node(&self) -> NodeId {
        self.shared.node
    }

    pub(crate) fn tuning(&self) -> &RaftTuning {
        &self.shared.tuning
    }

    pub(crate) fn names(&self) -> &NodeNames {
        self.shared.connect.names()
    }

    /// Returns the number of log entries that this node has sent as a leader.
    #[cfg(test)]
    pub(crate) fn entries_sent(&self) -> &std::sync::atomic::AtomicUsize {
        &self.shared.entries_sent
    }

    pub(crate) fn max_lease(&self) -> &MaxLease {
        &self.shared.metadata.max_lease
    }

    pub(crate) fn time(&self) -> &ClusterTime {
        &self.shared.time
    }

    pub(crate) fn horizon(&self) -> &LocalHorizon {
        &self.shared.horizon
    }

    pub(crate) fn paths(&self) -> &Paths {
        &self.shared.paths
    }

    pub(crate) fn pause(&self) -> &ReplicationPause {
        &self.shared.pause
    }

    /// Do not hold the guard across an await.
    pub(crate) fn reachability(&self) -> MutexGuard<'_, Reachability> {
        self.shared.reachability.lock()
    }

    pub(crate) fn followers(&self) -> &Followers {
        &self.shared.followers
    }

    /// Returns a client for the node at `address`, without connecting.
    pub(crate) fn client(&self, address: &NodeAddress, lane: Lane) -> MemberClient {
        RaftClient::with_interceptor(self.channel(address, lane), self.shared.metadata.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Returns a client for the join service at `address`.
    pub(crate) fn join_client(&self, address: &NodeAddress) -> MemberJoinClient {
        JoinRpcClient::with_interceptor(
            self.channel(address, Lane::Control),
            self.shared.metadata.clone(),
        )
    }

    /// Sends commands to the leader at `address`, and waits for what becomes of them.
    pub(crate) async fn propose(
        &self,
        address: &NodeAddress,
        proposal: Propose,
    ) -> Result<ProposeResponse, Status> {
        let pool = {
            let mut all = self.shared.proposals.lock();
            all.entry(address.clone()).or_insert_with(ExchangePool::new).clone()
        };
        let open =
            |requests| async move { self.client(address, Lane::Log).proposals(requests).await };
        pool.call(proposal, open).await
    }

    /// Probes one node, and returns its clocks and the round-trip time.
    pub(crate) async fn probe(
        &self,
        node: NodeId,
        address: &NodeAddress,
    ) -> Option<(TimeReport, Duration)> {
        if self.is_cut(node) {
            return None;
        }
        let mut client = self.client(address, Lane::Control);
        let sent = clock::now();
        let response = client.probe(self.envelope(node, ())).await.ok()?;
        let took = clock::now().saturating_duration_since(sent);
        Some((TimeReport { response: response.into_inner(), at: sent + took / 2 }, took))
    }

    /// Addresses a message to `to`.
    pub(crate) fn envelope<T>(&self, to: NodeId, body: T) -> Envelope<T> {
        let PeersShared { group, node, .. } = *self.shared;
        Envelope { group, from: node, to, body }
    }

    /// Returns which part of the address (group or node) is wrong, or `None` if the
    /// message is for this node.
    pub(crate) fn misaddressed<T>(&self, envelope: &Envelope<T>) -> Option<&'static str> {
        if envelope.group != self.shared.group {
            Some("group")
        } else if envelope.to != self.shared.node {
            Some("node")
        } else {
            None
        }
    }

    /// Returns whether a test has cut the link to `node`.
    #[cfg(test)]
    pub(crate) fn is_cut(&self, node: NodeId) -> bool {
        self.shared.cut.lock().contains(&node)
    }

    /// If a test sets this, appends arrive, but their responses and transfer requests are lost.
    #[cfg(test)]
    pub(crate) fn is_lossy(&self) -> &std::sync::atomic::AtomicBool {
        &self.shared.is_lossy
    }

    /// If a test sets this, openraft does not learn that followers have accepted its entries.
    #[cfg(test)]
    pub(crate) fn ignores_acks(&self) -> &std::sync::atomic::AtomicBool {
        &self.shared.ignores_acks
    }

    /// Cuts or restores the link to `node`, in both directions.
    #[cfg(test)]
    pub(crate) fn cut(&self, node: NodeId, cut: bool) {
        let mut all = self.shared.cut.lock();
        if cut {
            all.insert(node)
        } else {
            all.remove(&node)
        };
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "only tests can cut links")]
    pub(crate) fn is_cut(&self, _node: NodeId) -> bool {
        false
    }

    fn channel(&self, address: &NodeAddress, lane: Lane) -> Channel {
        let mut channels = self.shared.channels.lock();
        let make = || {
            let _entered = self.shared.threads.enter();
            let tuning = &self.shared.tuning;
            // TCP's backoff turns a cut of 0.8 s into a silence as long as the lease. A new connection
            // works as soon as the cut ends. Entries and proposals are then sent again, but a snapshot
            // would have to start over.
            let timeout = tuning.response_timeout().max(MIN_USER_TIMEOUT);
            let timeout = (lane != Lane::Bulk).then_some(timeout);
            self.shared
                .connect
                .clone()
                .with_user_timeout(timeout)
                .channel(address, &endpoint(tuning))
        };
        channels.entry((address.clone(), lane)).or_insert_with(make).clone()
    }
}

pub(crate) fn endpoint(tuning: &RaftTuning) -> Endpoint {
    Connect::endpoint()
        .connect_timeout(tuning.connect_timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
}

/// The interval between HTTP/2 pings. With their timeout, it bounds how long a connection stays in
/// TCP's retransmission backoff after a short partition.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Counted from the first retransmission, so a connection outlasts a cut of at least 0.4 s.
const MIN_USER_TIMEOUT: Duration = Duration::from_millis(500);

/// Large enough that the largest append needs only a few window updates.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
