//! The handlers of the join service.

use holdline_model::{AdmitNode, CertifiedNode, ClusterId, Millis, NodeId, Rejection};
use holdline_rpc::certified;
use tonic::{Request, Response, Status};

use crate::clock;
use crate::handle::RaftHandle;
use crate::leadership::Participation;
use crate::lease::Liveness;
use crate::membership::admit;
use crate::options::WallClock;
use crate::status::Role;
use crate::types::Member;
use crate::wire::service::join_rpc_server;
use crate::wire::{
    ChangeError, GreetingResponse, Holding, Invitation, InvitationResponse, JoinGreeting,
    JoinRejection, JoinRequest, JoinResponse, RollbackCheck, RollbackCheckResponse,
};

/// The join service of one node.
#[derive(Clone)]
pub(crate) struct JoinService {
    pub(crate) handle: RaftHandle,
    pub(crate) participation: Participation,
    pub(crate) wall: WallClock,
}

impl JoinService {
    fn name(&self) -> &str {
        &self.handle.shared.founding.name
    }

    fn removed_at(&self, node: NodeId) -> Option<Millis> {
        self.handle.shared.reader.cluster()?.roster.removed_at(node)
    }

    async fn handle_join(&self, request: JoinRequest) -> JoinResponse {
        if request.cluster.as_ref().is_some_and(|name| name != self.name()) {
            return reject(JoinRejection::OtherCluster { ours: self.name().to_owned() }, &request);
        }
        if let Some(rejection) = JoinRejection::of_clock(request.at, self.wall.utc()) {
            return reject(rejection, &request);
        }
        let Some(id) = self.handle.cluster_id().get() else {
            return JoinResponse::Retry("it does not belong to a cluster yet".to_owned());
        };
        let member = self.member_at(&request);
        if let Some(member) = member.filter(|_| !self.handle.lease().is_valid(clock::now())) {
            self.handle.shared.founding.join_requested(member);
        }
        if !self.participation.is_open() {
            return JoinResponse::Retry("it is waiting for a quorum itself".to_owned());
        }
        if self.handle.status().role != Role::Leader {
            let leader = self.handle.shared.leadership.borrow().leader.clone().map(|(_, at)| at);
            return JoinResponse::Redirect(leader);
        }
        if !request.is_rejoin && self.handle.shared.reader.cluster().is_none() {
            return JoinResponse::Retry("the cluster has not been formed yet".to_owned());
        }
        // A removed node is rejected whether or not it still has its data.
        if let Some((node, at)) = request.node.and_then(|node| Some((node, self.removed_at(node)?)))
        {
            return reject(JoinRejection::Removed { node, at }, &request);
        }
        let lead = self.handle.lead();
        let Ok(_guard) = lead.try_lock() else {
            return JoinResponse::Retry("another membership change is in progress".to_owned());
        };
        let let_in = match self.previous_id(&request) {
            _ if request.is_rejoin => self.readmit(request.node, &request).await,
            Some(node) => self.readmit(Some(node), &request).await,
            None => self.admit_new(&request).await,
        };
        match let_in {
            Ok(node) => {
                tracing::info!(
                    event = "member.joined", %node, rpc = %request.rpc, is_rejoin = request.is_rejoin,
                    "admitted a node"
                );
                holdline_metrics::join_requests_total("accepted").increment(1);
                self.welcome(id, node)
            }
            Err(response) => match response {
                JoinResponse::Rejected(rejection) => reject(rejection, &request),
                other => other,
            },
        }
    }

    /// Returns the member that has the requester's address.
    fn member_at(&self, request: &JoinRequest) -> Option<NodeId> {
        let members = self.handle.status().members;
        members.into_iter().find(|(_, member)| member.rpc == request.rpc).map(|(node, _)| node)
    }

    /// Returns the member that has run at the address of an empty node. The cluster assigned its ID,
    /// so the node lost that together with its data.
    fn previous_id(&self, request: &JoinRequest) -> Option<NodeId> {
        let node = self.member_at(request)?;
        let has_run = self.handle.shared.reader.node(node).is_some();
        (has_run && request.node.is_none_or(|wanted| wanted == node)).then_some(node)
    }

    /// Admits a node that has never been a member.
    async fn admit_new(&self, request: &JoinRequest) -> Result<NodeId, JoinResponse> {
        if self.participation.is_admission_suspended() {
            let why =
                "a cluster key rotation is in progress: join with the new key when it has finished";
            return Err(JoinResponse::Retry(why.to_owned()));
        }
        let lead = self.handle.lead();
        lead.check_capacity().map_err(|error| to_response(&error))?;
        let admit_node = AdmitNode {
            node: request.node,
            expected: false,
            rpc: request.rpc.clone(),
            pop: request.pop.clone(),
            role: request.role,
            manual_promotion: false,
            at: self.wall.utc(),
        };
        let node = admit(&self.handle, admit_node).await.map_err(|error| to_response(&error))?;
        let member =
            Member { rpc: request.rpc.clone(), pop: request.pop.clone(), role: request.role };
        lead.add(node, member).await.map_err(|error| to_response(&error))?;
        Ok(node)
    }

    /// Readmits a member that lost its data.
    async fn readmit(
        &self,
        node: Option<NodeId>,
        request: &JoinRequest,
    ) -> Result<NodeId, JoinResponse> {
        let Some(node) = node else {
            return Err(JoinResponse::Retry("the request has no node ID".to_owned()));
        };
        let status = self.handle.status();
        let Some(member) = status.members.get(&node) else {
            return Err(JoinResponse::Rejected(JoinRejection::Unknown { node }));
        };
        let rpc = member.rpc.clone();
        if rpc != request.rpc {
            return Err(JoinResponse::Rejected(JoinRejection::OtherAddress { node, rpc }));
        }
        let shared = &self.handle.shared;
        let raft = shared.observer.metrics();
        if raft.last_applied.is_none_or(|applied| applied.leader_id.term < raft.current_term) {
            return Err(JoinResponse::Retry("the leader has not caught up yet".to_owned()));
        }
        // An initial member that starts late has never participated, so it has forgotten nothing
        // and keeps its vote.
        let is_known = shared.reader.node(node).is_some() || shared.sync_history.has_reports(node);
        if !is_known && !request.had_store {
            return Ok(node);
        }
        let contacts = self.handle.contacts();
        let contact = contacts.nodes.get(&node);
        if node == status.node
            || contact
                .is_some_and(|contact| matches!(contact.verdict, Liveness::Alive | Liveness::Stuck))
        {
            // The other process may have died only a moment ago, so this is a temporary failure.
            return Err(JoinResponse::Retry(JoinRejection::NodeAlive { node, rpc }.to_string()));
        }
        self.handle.lead().demote_for_rejoin(node).await.map_err(|error| to_response(&error))?;
        Ok(node)
    }

    fn welcome(&self, id: ClusterId, node: NodeId) -> JoinResponse {
        let nodes = self.handle.shared.reader.nodes();
        let present = nodes.iter().filter(|other| other.node != node && other.removed.is_none());
        let gossip = present.map(|record| record.gossip).collect();
        JoinResponse::Admitted { cluster: self.name().to_owned(), id, node, gossip }
    }
}

/// Converts a failed membership change to a join response.
fn to_response(error: &ChangeError) -> JoinResponse {
    JoinResponse::Rejected(match *error {
        ChangeError::Rejected(Rejection::NodeUsed { node, highest }) => {
            JoinRejection::NodeTaken { node, highest }
        }
        ChangeError::Rejected(Rejection::AddressTaken { ref rpc, node }) => {
            JoinRejection::AddressTaken { rpc: rpc.clone(), node }
        }
        ChangeError::TooMany { limit } => JoinRejection::Full { limit },
        // The other nodes may come back soon.
        ChangeError::LosesQuorum { after, .. } => {
            return JoinResponse::Retry(JoinRejection::Needed { after }.to_string());
        }
        _ => return JoinResponse::Retry(error.to_string()),
    })
}

fn reject(rejection: JoinRejection, request: &JoinRequest) -> JoinResponse {
    let reason = rejection.as_str();
    holdline_metrics::join_requests_total(reason).increment(1);
    tracing::warn!(event = "member.rejected", rpc = %request.rpc, reason, %rejection, "rejected a join request");
    JoinResponse::Rejected(rejection)
}

#[tonic::async_trait]
impl join_rpc_server::JoinRpc for JoinService {
    async fn greet(
        &self,
        request: Request<JoinGreeting>,
    ) -> Result<Response<GreetingResponse>, Status> {
        let shared = &self.handle.shared;
        shared.founding.greeted(request.get_ref());
        Ok(Response::new(GreetingResponse {
            node: shared.peers.node(),
            name: self.name().to_owned(),
            holding: shared.founding.holding(),
            removed_at: self.removed_at(request.into_inner().from),
        }))
    }

    async fn invite(
        &self,
        request: Request<Invitation>,
    ) -> Result<Response<InvitationResponse>, Status> {
        Ok(Response::new(self.handle.shared.founding.accept(request.into_inner()).await))
    }

    async fn check_rollback(
        &self,
        request: Request<RollbackCheck>,
    ) -> Result<Response<RollbackCheckResponse>, Status> {
        let identity = certified(&request);
        let RollbackCheck { from, synced } = request.into_inner();
        let shared = &self.handle.shared;
        if CertifiedNode::other_than(identity, from).is_some() {
            return Err(Status::permission_denied("the request does not match its certificate"));
        }
        // A node without data has no record of the sender, so its response must not count.
        if !matches!(shared.founding.holding(), Holding::Cluster(_)) {
            return Err(Status::unavailable("this node does not belong to a cluster yet"));
        }
        if shared.peers.is_cut(from) {
            return Err(Status::unavailable("the link is cut"));
        }
        let is_rolled_back = shared.sync_history.is_rolled_back(from, synced);
        let leads = shared.leadership.borrow().is_me;
        Ok(Response::new(RollbackCheckResponse {
            node: shared.peers.node(),
            leads,
            is_rolled_back,
        }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let identity = certified(&request);
        let request = request.into_inner();
        // A node may request only the ID that its certificate names.
        let other = identity.filter(|identity| request.node.unwrap_or_default() != identity.0);
        if let Some(CertifiedNode(node)) = other {
            return Ok(Response::new(reject(JoinRejection::OtherCertificate { node }, &request)));
        }
        Ok(Response::new(self.handle_join(request).await))
    }
}
