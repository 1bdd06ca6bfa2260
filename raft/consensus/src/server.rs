//! The handlers of the Raft gRPC service.
//!
//! Invariant: no message is decoded before the cluster secret has been verified, and none is acted
//! on unless it is addressed to this cluster, group and node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::BoxStream;
use holdline_model::{CertifiedNode, NodeId};
use holdline_rpc::{ActiveFormat, ClusterSecret, RpcAuthenticator, certified};
use openraft::raft;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

use crate::handle::RaftHandle;
use crate::join::JoinService;
use crate::leadership::{Participation, RaftObserver};
use crate::lease::{FailureDetector, grant};
use crate::membership::ready;
use crate::network::peers::Peers;
use crate::network::{append_stream, exchange, snapshot_stream};
use crate::options::MAX_MESSAGE_BYTES;
use crate::placement::ProposalOrigins;
use crate::store::Snapshots;
use crate::types::{Snapshot, SnapshotData, TypeConfig};
use crate::wire::service::join_rpc_server::JoinRpcServer;
use crate::wire::service::raft_server::{Raft, RaftServer};
use crate::wire::{
    self, Append, AppendOutcome, CdrGaps, CdrRequest, CdrResponse, Envelope, LeaseRequest,
    LeaseResponse, MembershipRequest, MembershipResponse, Probe, ProbeResponse, Propose,
    ProposeResponse, ProposerWait, ReadIndexResponse, SnapshotFrame, SnapshotOffer, SnapshotResult,
    SnapshotWanted, TransferLeader, TransferLeaderResult, VoteResult,
};
use crate::{RaftInstance, cdr_gaps, clock, proposal, read};

/// Serves the RPCs of one Raft group.
#[derive(Clone)]
pub(crate) struct RaftService {
    pub(crate) raft: RaftInstance,
    pub(crate) peers: Peers,
    pub(crate) observer: RaftObserver,
    pub(crate) failure_detector: FailureDetector,
    pub(crate) origins: ProposalOrigins,
    pub(crate) snapshots: Snapshots,
    /// Limits the number of proposal batches from other nodes that are in progress.
    pub(crate) remote: Arc<Semaphore>,
    pub(crate) handle: RaftHandle,
    pub(crate) tasks: TaskTracker,
    /// Requests are rejected until this node may participate in Raft.
    pub(crate) participation: Participation,
}

impl RaftService {
    pub(crate) fn new(handle: &RaftHandle, origins: ProposalOrigins, tasks: TaskTracker) -> Self {
        let shared = &handle.shared;
        Self {
            raft: shared.raft.clone(),
            peers: shared.peers.clone(),
            observer: shared.observer.clone(),
            failure_detector: shared.failure_detector.clone(),
            origins,
            snapshots: shared.snapshots.clone(),
            remote: Arc::new(Semaphore::new(MAX_REMOTE_BATCHES)),
            handle: handle.clone(),
            tasks,
            participation: shared.participation.clone(),
        }
    }

    /// Returns the Raft and join services, both behind authentication.
    pub(crate) fn routes(
        self,
        join_service: JoinService,
        secret: &ClusterSecret,
        active_format: ActiveFormat,
    ) -> Routes {
        let cluster = self.handle.cluster_id();
        let inner = RaftServer::new(self)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let join_service =
            JoinRpcServer::new(join_service).max_decoding_message_size(JOIN_MESSAGE_BYTES);
        let check = RpcAuthenticator::new(secret, cluster, active_format, "raft");
        Routes::new(InterceptedService::new(inner, check.clone()))
            .add_service(InterceptedService::new(join_service, check.open_to_newcomers()))
    }

    fn open<T>(&self, identity: Option<CertifiedNode>, envelope: Envelope<T>) -> Result<T, Status> {
        open(&self.peers, &self.participation, identity, envelope)
    }

    /// Validates a unary request and returns its body.
    fn take<T>(&self, request: Request<Envelope<T>>) -> Result<T, Status> {
        let identity = certified(&request);
        self.open(identity, request.into_inner())
    }
}

impl RaftService {
    async fn propose(
        &self,
        identity: Option<CertifiedNode>,
        proposal: Propose,
    ) -> Result<ProposeResponse, Status> {
        let follower = proposal.from;
        let proposal = self.open(identity, proposal)?;
        if !self.observer.leads() {
            return Ok(ProposeResponse::NotLeader);
        }
        let Ok(_permit) = self.remote.try_acquire() else {
            holdline_metrics::queue_overflows_total("forwarded_proposals").increment(1);
            return Ok(ProposeResponse::Busy);
        };
        let waits_for = proposal.waits_for;
        let early = &self.handle.shared.early;
        let response =
            proposal::write_forwarded(&self.raft, &self.peers, early, follower, proposal).await;
        if waits_for == ProposerWait::OwnApply {
            self.peers.followers().flush(follower, self.observer.last_log().unwrap_or(0));
        }
        Ok(response)
    }

    fn lease(
        &self,
        identity: Option<CertifiedNode>,
        request: LeaseRequest,
    ) -> Result<wire::RenewalResponse, Status> {
        let lease = self.decide_lease(request.from, self.open(identity, request)?);
        let now = clock::now();
        Ok(wire::RenewalResponse {
            lease,
            full_lease: self.peers.tuning().lease,
            quorum_age: self.served_at().map(|at| now.saturating_duration_since(at)),
            impairments: self.failure_detector.found_impairments(now),
        })
    }

    /// Returns when this leader last had a quorum, unless it has resigned.
    fn served_at(&self) -> Option<Instant> {
        let term = self.handle.shared.leadership.borrow().term;
        self.handle.shared.last_quorum().filter(|_| !self.peers.pause().is_transferring(term))
    }

    fn decide_lease(&self, from: NodeId, request: wire::LeaseRenewal) -> LeaseResponse {
        let acked = self.observer.quorum_acked();
        // A quorum acknowledgement from before this machine was paused is older than the monotonic
        // clock shows.
        let acked = acked.filter(|acked| *acked >= self.peers.time().awake_since());
        let now = clock::now();
        if !request.unsupported.is_empty() && !self.observer.is_reconfigured() {
            self.failure_detector.on_unsupported(request.term, from, &request.unsupported, now);
        }
        // Record the request before granting it, so that no lease outlasts what the failure
        // detector assumes.
        if !self.failure_detector.on_lease_request(from, request.applied, request.report, now) {
            return LeaseResponse::Rejected;
        }
        let round_trip = Duration::from_micros(request.round_trip_us);
        self.origins.record_proposals(from, request.proposed, round_trip);
        self.peers.followers().record_round_trip(from, round_trip);
        self.peers.followers().record_proposals(from, request.proposed);
        let tuning = self.peers.tuning();
        let votes = self.observer.leadership().voters.contains(&from);
        let safe = votes && ready(self.observer.last_log(), request.applied);
        grant(acked, now, tuning.election_max(), tuning.lease, safe)
    }
}

/// Returns the body of a message after checking that it is addressed to this node and that its
/// sender matches the certificate.
pub(crate) fn open<T>(
    peers: &Peers,
    participation: &Participation,
    identity: Option<CertifiedNode>,
    envelope: Envelope<T>,
) -> Result<T, Status> {
    if let Some(node) = CertifiedNode::other_than(identity, envelope.from) {
        let from = envelope.from;
        holdline_metrics::rpc_rejected_total("raft", "identity").increment(1);
        tracing::warn!(
            event = "peer.identity_mismatch", %node, %from,
            "rejected a message whose sender does not match its certificate"
        );
        let text = format!(
            "the message claims to be from node {from}, but the certificate is for node {node}"
        );
        return Err(Status::permission_denied(text));
    }
    if !participation.is_open() {
        return Err(Status::unavailable("this node has not been admitted to the cluster yet"));
    }
    if let Some(what) = peers.misaddressed(&envelope) {
        holdline_metrics::rpc_rejected_total("raft", what).increment(1);
        let text = format!("the message is addressed to another {what}");
        return Err(Status::failed_precondition(text));
    }
    if peers.is_cut(envelope.from) {
        return Err(Status::unavailable("the link is cut"));
    }
    Ok(envelope.body)
}

/// Returns the status for a request that failed because this node's Raft has stopped.
fn stopped(error: impl std::error::Error) -> Status {
    Status::unavailable(format!("the node is stopping: {error}"))
}

/// The number of batches from followers that the leader processes at once. Further ones must be
/// retried.
const MAX_REMOTE_BATCHES: usize = 256;

/// The size limit for requests to the join service.
const JOIN_MESSAGE_BYTES: usize = 64 << 10;

#[tonic::async_trait]
impl Raft for RaftService {
    type AppendsStream = BoxStream<'static, Result<AppendOutcome, Status>>;

    async fn appends(
        &self,
        request: Request<Streaming<Append>>,
    ) -> Result<Response<Self::AppendsStream>, Status> {
        let peers = self.peers.clone();
        let participation = self.participation.clone();
        let identity = certified(&request);
        let leases = peers.max_lease().record_header(request.metadata())?;
        let failure_detector = self.failure_detector.clone();
        let open = move |append: Append| {
            let leader = append.from;
            let append = open(&peers, &participation, identity, append)?;
            failure_detector.on_leader_message(leader, clock::now());
            leases.record().map(|()| append)
        };
        Ok(Response::new(append_stream::serve(&self.raft, open, request.into_inner())))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteMessage>,
    ) -> Result<Response<VoteResult>, Status> {
        let vote = self.take(request)?;
        let mut response = self.raft.vote(vote).await.map(Response::new).map_err(stopped)?;
        self.peers.max_lease().add_to_vote(response.metadata_mut());
        Ok(response)
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteMessage>,
    ) -> Result<Response<VoteResult>, Status> {
        let vote = self.take(request)?;
        self.raft.pre_vote(vote).await.map(Response::new).map_err(stopped)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotFrame>>,
    ) -> Result<Response<SnapshotResult>, Status> {
        let identity = certified(&request);
        let leases = self.peers.max_lease().record_header(request.metadata())?;
        let mut frames = request.into_inner();
        let head = snapshot_stream::head(&mut frames).await?;
        let leader = head.from;
        let head = self.open(identity, head)?;
        let file = snapshot_stream::file(&mut frames, &self.snapshots, &head).await?;
        let snapshot = Snapshot { meta: head.meta, snapshot: SnapshotData { file: Some(file) } };
        leases.record()?;
        self.failure_detector.on_leader_message(leader, clock::now());
        let response: raft::SnapshotResponse<TypeConfig> =
            self.raft.install_full_snapshot(head.vote, snapshot).await.map_err(stopped)?;
        Ok(Response::new(response))
    }

    async fn snapshot_offer(
        &self,
        request: Request<SnapshotOffer>,
    ) -> Result<Response<SnapshotWanted>, Status> {
        let offered = self.take(request)?;
        let from = snapshot_stream::wanted(&self.snapshots, &offered).await?;
        Ok(Response::new(SnapshotWanted { from }))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeader>,
    ) -> Result<Response<TransferLeaderResult>, Status> {
        let transfer = self.take(request)?;
        self.raft.handle_transfer_leader(transfer).await.map(Response::new).map_err(stopped)
    }

    type ProposalsStream = BoxStream<'static, Result<ProposeResponse, Status>>;

    async fn proposals(
        &self,
        request: Request<Streaming<Propose>>,
    ) -> Result<Response<Self::ProposalsStream>, Status> {
        let this = Arc::new(self.clone());
        let identity = certified(&request);
        let handler = move |proposal| {
            let this = Arc::clone(&this);
            async move { this.propose(identity, proposal).await }
        };
        Ok(Response::new(exchange::serve(request.into_inner(), handler)))
    }

    type LeasesStream = BoxStream<'static, Result<wire::RenewalResponse, Status>>;

    async fn leases(
        &self,
        request: Request<Streaming<LeaseRequest>>,
    ) -> Result<Response<Self::LeasesStream>, Status> {
        let this = self.clone();
        let identity = certified(&request);
        let handler = move |request| std::future::ready(this.lease(identity, request));
        Ok(Response::new(exchange::serve(request.into_inner(), handler)))
    }

    async fn path_probe(
        &self,
        request: Request<wire::PathProbe>,
    ) -> Result<Response<wire::PeerReport>, Status> {
        let member = request.get_ref().from;
        let _padding = self.take(request)?;
        self.failure_detector.on_path_probe(member, clock::now());
        Ok(Response::new(self.handle.peer_report(clock::now())))
    }

    async fn members(
        &self,
        request: Request<MembershipRequest>,
    ) -> Result<Response<MembershipResponse>, Status> {
        let change = self.take(request)?;
        let handle = self.handle.clone();
        // Run the change in its own task, so that once started it completes even if the requester
        // disconnects.
        let abandoned = CancellationToken::new();
        let _cancel_on_drop = abandoned.clone().drop_guard();
        let made = self.tasks.spawn(async move { handle.lead().change(change, &abandoned).await });
        Ok(Response::new(made.await.map_err(stopped)?))
    }

    async fn cdrs(&self, request: Request<CdrRequest>) -> Result<Response<CdrResponse>, Status> {
        let range = self.take(request)?;
        let max_bytes = cdr_gaps::batch_bytes(self.peers.tuning());
        let batch = cdr_gaps::read_batch(self.handle.state(), &self.tasks, range, max_bytes).await;
        batch.map(Response::new)
    }

    async fn cdr_gaps(&self, request: Request<Probe>) -> Result<Response<CdrGaps>, Status> {
        self.take(request)?;
        Ok(Response::new(self.handle.shared.cdr_survey.report()))
    }

    async fn read_index(
        &self,
        request: Request<wire::ReadIndex>,
    ) -> Result<Response<ReadIndexResponse>, Status> {
        let follower = request.get_ref().from;
        let request = self.take(request)?;
        let index = read::here(&self.handle, request.on_lease).await;
        // No client waits for a request on the lease, which only measures staleness.
        if let Some(index) = index.filter(|_| !request.on_lease) {
            self.peers.followers().flush(follower, index);
        }
        Ok(Response::new(index.map_or(ReadIndexResponse::NotNow, ReadIndexResponse::At)))
    }

    async fn probe(&self, request: Request<Probe>) -> Result<Response<ProbeResponse>, Status> {
        self.take(request)?;
        Ok(Response::new(self.peers.time().probe_response()))
    }
}
