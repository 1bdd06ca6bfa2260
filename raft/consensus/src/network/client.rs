//! The client side of openraft's RPCs.
//!
//! Timeouts come from openraft's `RPCOption`, except those of appends. openraft would allow an append
//! with entries three quarters of a heartbeat, which is less than one slow disk sync on the follower,
//! and would then resend everything. It would allow a heartbeat its interval, so a leader whose
//! followers are short of CPU would never have a quorum.
//!
//! Invariant: every request has a timeout here, because openraft waits for most of them without one.

use std::future::Future;
use std::iter;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream};
use holdline_model::{NodeAddress, NodeId};
use holdline_storage::SnapshotFile;
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use tonic::{Code, Response, Status};

use crate::clock;
use crate::network::append_stream::{APPEND_TIMEOUT, LogSearch};
use crate::network::exchange::ExchangePool;
use crate::network::peers::{Lane, MemberClient, Peers};
use crate::network::{append_stream, snapshot_stream};
use crate::store::Snapshots;
use crate::types::{Member, Snapshot, SnapshotData, TypeConfig, Vote};
use crate::wire::{Append, AppendOutcome};

/// The responses to a stream of appends.
type AppendResponses<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Creates clients for openraft.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    peers: Peers,
    snapshots: Snapshots,
}

impl Network {
    pub(crate) fn new(peers: Peers, snapshots: Snapshots) -> Self {
        Self { peers, snapshots }
    }

    fn link(&self, target: NodeId, member: &Member, lane: Lane) -> MemberNetwork {
        let peers = self.peers.clone();
        let snapshots = self.snapshots.clone();
        MemberNetwork {
            peers,
            snapshots,
            target,
            address: member.rpc.clone(),
            lane,
            single: ExchangePool::new(),
            failed_at: None,
            search: LogSearch::Guided,
            _transfer: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = MemberNetwork;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> MemberNetwork {
        self.link(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> MemberNetwork {
        self.link(target, node, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &Member) -> MemberNetwork {
        let transfer = self.snapshots.begin_sending(target);
        MemberNetwork { _transfer: Some(transfer), ..self.link(target, node, Lane::Bulk) }
    }
}

/// A client for one node and one [`Lane`].
#[derive(Debug)]
pub(crate) struct MemberNetwork {
    pub(super) peers: Peers,
    snapshots: Snapshots,
    pub(super) target: NodeId,
    address: NodeAddress,
    lane: Lane,
    /// Carries single appends, which are heartbeats.
    single: ExchangePool<Append, AppendOutcome>,
    /// When opening the last append stream failed, or `None` if it succeeded.
    pub(super) failed_at: Option<Instant>,
    pub(super) search: LogSearch,
    /// Set for a snapshot. openraft keeps that client across retries, until the snapshot is installed.
    _transfer: Option<Arc<NodeId>>,
}

impl MemberNetwork {
    pub(super) fn client(&self) -> MemberClient {
        self.peers.client(&self.address, self.lane)
    }

    /// Waits out [`RECONNECT_DELAY`] if the last attempt to open a stream failed.
    pub(super) async fn back_off(&self) {
        let Some(failed_at) = self.failed_at else { return };
        let since = clock::now().saturating_duration_since(failed_at);
        tokio::time::sleep(RECONNECT_DELAY.saturating_sub(since)).await;
    }

    /// Waits up to `limit` for the response.
    async fn within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        if self.peers.is_cut(self.target) {
            return Err(RPCError::Unreachable(Unreachable::from_string("the link is cut")));
        }
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(failure(&status)),
            Err(_) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.peers.node(),
                target: self.target,
                timeout: limit,
            })),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for MemberNetwork {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if self.peers.pause().is_paused(rpc.vote.leader_id.term, clock::now()) {
            return Err(RPCError::Unreachable(Unreachable::from_string("replication is paused")));
        }
        let limit = match rpc.entries.is_empty() {
            true => self.peers.tuning().response_timeout(),
            false => option.soft_ttl().max(APPEND_TIMEOUT),
        };
        let message = self.peers.envelope(self.target, rpc);
        let pending = async {
            let open = |requests| async { self.client().appends(requests).await };
            self.single.call(message, open).await.map(Response::new)
        };
        Ok(self.within(RPCTypes::AppendEntries, limit, pending).await?.map_err(Into::into))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResponses<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        match self.lane {
            Lane::Log => append_stream::open(self, input),
            // A heartbeat is a single message and must not wait behind a large append.
            Lane::Control | Lane::Bulk => stream_append_sequential(self, input, option),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = self.peers.envelope(self.target, rpc);
        let mut client = self.client();
        let voted = async {
            let response = client.vote(message).await?;
            // Record the voter's longest lease before its vote counts (see `lease::max_lease`).
            self.peers.max_lease().record_header(response.metadata())?;
            Ok(response)
        };
        self.within(RPCTypes::Vote, option.hard_ttl(), voted).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let term = rpc.vote.leader_id.term.saturating_sub(1);
        if self.peers.pause().yields(term, clock::now()) {
            return Err(RPCError::Unreachable(Unreachable::from_string(
                "a transfer is in progress",
            )));
        }
        let message = self.peers.envelope(self.target, rpc);
        let mut client = self.client();
        self.within(RPCTypes::PreVote, option.hard_ttl(), client.pre_vote(message)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client();
        let sent = async {
            let offer = self.peers.envelope(self.target, snapshot_stream::offer(&snapshot));
            let pending = client.snapshot_offer(offer);
            let limit = option.soft_ttl();
            let wanted = self.within(RPCTypes::InstallSnapshot, limit, pending).await?;
            let to = self.target;
            let snapshots = &self.snapshots;
            let bytes = snapshot.snapshot.file.as_ref().map_or(0, SnapshotFile::bytes);
            let transfer_time =
                snapshot_stream::transfer_time(bytes, self.peers.tuning().snapshot_bytes_per_s);
            let frames =
                snapshot_stream::frames(&self.peers, snapshots, to, vote, snapshot, wanted.from);
            let sent = Box::pin(client.snapshot(frames));
            let response =
                self.within(RPCTypes::InstallSnapshot, limit + transfer_time * 2, sent).await;
            // The receiver may have rejected the file because our copy is corrupt.
            response.inspect_err(|_| snapshots.invalidate())
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            response = sent => response.map_err(StreamingError::from),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.peers.pause().begin_transfer(rpc.from_leader().leader_id.term, clock::now());
        #[cfg(test)]
        if self.peers.is_lossy().load(std::sync::atomic::Ordering::Relaxed) {
            return Err(RPCError::Unreachable(Unreachable::from_string("the request is lost")));
        }
        let message = self.peers.envelope(self.target, rpc);
        let mut client = self.client();
        self.within(RPCTypes::TransferLeader, option.soft_ttl(), client.transfer_leader(message))
            .await
    }

    /// Retries replication at a short, fixed interval, so that a restarted node catches up quickly.
    /// Snapshot transfers are costlier and back off exponentially.
    fn backoff(&self) -> Option<Backoff> {
        Some(match self.lane {
            Lane::Log | Lane::Control => Backoff::new(iter::repeat(RECONNECT_DELAY)),
            Lane::Bulk => Backoff::new(doubling(RECONNECT_DELAY)),
        })
    }
}

/// Returns delays that double, up to [`MAX_SNAPSHOT_BACKOFF`].
fn doubling(first: Duration) -> impl Iterator<Item = Duration> + Send + 'static {
    iter::successors(Some(first), |last| Some((*last * 2).min(MAX_SNAPSHOT_BACKOFF)))
}

/// The delay before replication to an unreachable node is retried.
const RECONNECT_DELAY: Duration = Duration::from_millis(30);

/// The longest delay between attempts to send a snapshot to an unresponsive node.
const MAX_SNAPSHOT_BACKOFF: Duration = Duration::from_secs(2);

/// Converts a gRPC status for openraft, which backs off after `Unreachable` and retries a `Network`
/// error immediately.
pub(super) fn failure(status: &Status) -> RPCError<TypeConfig> {
    let lasting = matches!(
        status.code(),
        Code::Unavailable
            | Code::Unauthenticated
            | Code::FailedPrecondition
            | Code::InvalidArgument
    );
    if lasting {
        RPCError::Unreachable(Unreachable::new(status))
    } else {
        RPCError::Network(NetworkError::new(status))
    }
}
