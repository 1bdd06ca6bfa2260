//! The handlers of the join service.

use std::sync::Arc;

use holdline_model::{AdmitNode, Certified, ClusterId, Millis, NodeId, Rejection};
use holdline_rpc::certified;
use tonic::{Request, Response, Status};

use crate::handle::RaftHandle;
use crate::join::service::door_server;
use crate::join::{
    GreetingAnswer, JoinAnswer, JoinAsk, JoinGreeting, JoinRefusal, Participation, RecallAnswer,
    RecallAsk,
};
use crate::lease::Liveness;
use crate::membership::{ChangeError, admit};
use crate::options::WallClock;
use crate::status::Role;
use crate::types::Member;

/// The join service of one node.
#[derive(Clone)]
pub(crate) struct JoinServer {
    pub(crate) cluster: ClusterId,
    pub(crate) name: Arc<str>,
    pub(crate) handle: RaftHandle,
    pub(crate) participation: Participation,
    pub(crate) wall: WallClock,
    /// This node's store was quarantined. While its log is empty, it must not be counted as a node
    /// that never had one.
    pub(crate) set_aside: bool,
    /// This node started with an empty log.
    pub(crate) is_empty: bool,
}

impl JoinServer {
    fn greeted(&self, greeting: &JoinGreeting) -> GreetingAnswer {
        if greeting.cluster != self.cluster {
            return GreetingAnswer::OtherCluster;
        }
        let node = self.handle.shared.peers.node();
        // The initial members each write the first entry (the membership) on their own. A second
        // entry proves that a majority elected a leader.
        let has_history = self.handle.shared.observer.last_log().is_some_and(|last| last > 0);
        if self.is_outside() || !has_history {
            return GreetingAnswer::Empty { node };
        }
        let removed_at = self.removed_at(greeting.from);
        let leader = self.handle.shared.leadership.borrow().leader.map(|(_, at)| at);
        GreetingAnswer::Member { node, leader, removed_at }
    }

    /// Returns whether this node has an empty log and has not been admitted yet.
    fn is_outside(&self) -> bool {
        self.is_empty && !self.participation.is_open()
    }

    fn removed_at(&self, node: NodeId) -> Option<Millis> {
        self.handle.shared.reader.cluster()?.roster.removed_at(node)
    }

    async fn answer(&self, ask: JoinAsk) -> JoinAnswer {
        if ask.cluster.is_some_and(|cluster| cluster != self.cluster) {
            return refused(JoinRefusal::OtherCluster { ours: self.name.to_string() }, &ask);
        }
        if let Some(refusal) = JoinRefusal::of_clock(ask.at, self.wall.now()) {
            return refused(refusal, &ask);
        }
        if !self.participation.is_open() {
            return JoinAnswer::Later("it has not been admitted yet itself".to_owned());
        }
        let status = self.handle.status();
        if status.role != Role::Leader {
            let leader = self.handle.shared.leadership.borrow().leader.map(|(_, at)| at);
            return JoinAnswer::AskLeader(leader);
        }
        if !ask.again && self.handle.shared.reader.cluster().is_none() {
            return JoinAnswer::Later("the cluster has not been formed yet".to_owned());
        }
        // A removed node is rejected whether or not it still has its data.
        if let Some((node, at)) = ask.node.and_then(|node| Some((node, self.removed_at(node)?))) {
            return refused(JoinRefusal::Removed { node, at }, &ask);
        }
        let lead = self.handle.lead();
        let Ok(_turn) = lead.turn() else {
            return JoinAnswer::Later("another membership change is in progress".to_owned());
        };
        let let_in = match ask.again {
            true => self.again(&ask).await,
            false => self.newcomer(&ask).await,
        };
        match let_in {
            Ok(node) => {
                tracing::info!(
                    event = "member.joined", %node, rpc = %ask.rpc, again = ask.again,
                    "admitted a node"
                );
                holdline_metrics::join_requests_total("accepted").increment(1);
                self.welcome(node)
            }
            Err(answer) => match answer {
                JoinAnswer::Refused(refusal) => refused(refusal, &ask),
                other => other,
            },
        }
    }

    /// Admits a node that has never been a member.
    async fn newcomer(&self, ask: &JoinAsk) -> Result<NodeId, JoinAnswer> {
        if self.participation.is_closed_to_new() {
            let why = "a cluster key rotation is in progress: join with the new key when it has finished";
            return Err(JoinAnswer::Later(why.to_owned()));
        }
        let lead = self.handle.lead();
        lead.check_room().map_err(|error| later(&error))?;
        let admit_node = AdmitNode {
            node: ask.node,
            nonce: ask.nonce.max(1),
            rpc: ask.rpc,
            pop: ask.pop.clone(),
            role: ask.role,
            held: false,
            at: self.wall.now(),
        };
        let node = admit(&self.handle, admit_node).await.map_err(|error| later(&error))?;
        let member = Member { rpc: ask.rpc, pop: ask.pop.clone(), role: ask.role };
        lead.add(node, member).await.map_err(|error| later(&error))?;
        Ok(node)
    }

    /// Readmits a member that lost its data.
    async fn again(&self, ask: &JoinAsk) -> Result<NodeId, JoinAnswer> {
        let Some(node) = ask.node else {
            return Err(JoinAnswer::Later("the request has no node ID".to_owned()));
        };
        let status = self.handle.status();
        let Some(member) = status.members.get(&node) else {
            return Err(JoinAnswer::Refused(JoinRefusal::Unknown { node }));
        };
        let rpc = member.rpc;
        if rpc != ask.rpc {
            return Err(JoinAnswer::Refused(JoinRefusal::OtherAddress { node, rpc }));
        }
        let shared = &self.handle.shared;
        let raft = shared.observer.metrics();
        if raft.last_applied.is_none_or(|applied| applied.leader_id.term < raft.current_term) {
            return Err(JoinAnswer::Later("the leader has not caught up yet".to_owned()));
        }
        // An initial member that starts late has never participated, so it has forgotten nothing
        // and keeps its vote.
        let is_known = shared.reader.node(node).is_some() || shared.memory.knows(node);
        if !is_known && !ask.had_store {
            return Ok(node);
        }
        let contacts = self.handle.contacts();
        let contact = contacts.nodes.get(&node);
        if node == status.node
            || contact.is_some_and(|it| matches!(it.verdict, Liveness::Alive | Liveness::Stuck))
        {
            // The other process may have died only a moment ago, so this is a temporary failure.
            return Err(JoinAnswer::Later(JoinRefusal::NodeAlive { node, rpc }.to_string()));
        }
        self.handle.lead().forgive(node).await.map_err(|error| later(&error))?;
        Ok(node)
    }

    fn welcome(&self, node: NodeId) -> JoinAnswer {
        let nodes = self.handle.shared.reader.nodes();
        let present = nodes.iter().filter(|it| it.node != node && it.removed.is_none());
        let gossip = present.map(|record| record.gossip).collect();
        JoinAnswer::Welcome { cluster: self.name.to_string(), node, gossip }
    }
}

/// Converts a failed membership change to a join response.
fn later(error: &ChangeError) -> JoinAnswer {
    JoinAnswer::Refused(match *error {
        ChangeError::Rejected(Rejection::NodeUsed { node, highest }) => {
            JoinRefusal::NodeTaken { node, highest }
        }
        ChangeError::Rejected(Rejection::AddressTaken { rpc, node }) => {
            JoinRefusal::AddressTaken { rpc, node }
        }
        ChangeError::TooMany { limit } => JoinRefusal::Full { limit },
        // The other nodes may come back soon.
        ChangeError::LosesMajority { after, .. } => {
            return JoinAnswer::Later(JoinRefusal::Needed { after }.to_string());
        }
        _ => return JoinAnswer::Later(error.to_string()),
    })
}

fn refused(refusal: JoinRefusal, ask: &JoinAsk) -> JoinAnswer {
    let reason = refusal.as_str();
    holdline_metrics::join_requests_total(reason).increment(1);
    tracing::warn!(event = "member.rejected", rpc = %ask.rpc, reason, %refusal, "rejected a join request");
    JoinAnswer::Refused(refusal)
}

#[tonic::async_trait]
impl door_server::Door for JoinServer {
    async fn greet(
        &self,
        request: Request<JoinGreeting>,
    ) -> Result<Response<GreetingAnswer>, Status> {
        if self.set_aside && self.is_outside() {
            return Err(Status::unavailable("its store is corrupt and was quarantined"));
        }
        Ok(Response::new(self.greeted(&request.into_inner())))
    }

    async fn recall(&self, request: Request<RecallAsk>) -> Result<Response<RecallAnswer>, Status> {
        let shown = certified(&request);
        let RecallAsk { cluster, from, synced } = request.into_inner();
        let shared = &self.handle.shared;
        if cluster != self.cluster || Certified::other_than(shown, from).is_some() {
            return Err(Status::permission_denied("the request names another cluster, or does not match its certificate"));
        }
        if shared.peers.is_cut(from) {
            return Err(Status::unavailable("the link is cut"));
        }
        let remembers_more = shared.memory.remembers_more(from, synced);
        let leads = shared.leadership.borrow().is_me;
        Ok(Response::new(RecallAnswer { node: shared.peers.node(), leads, remembers_more }))
    }

    async fn join(&self, request: Request<JoinAsk>) -> Result<Response<JoinAnswer>, Status> {
        let shown = certified(&request);
        let ask = request.into_inner();
        // A node may request only the ID that its certificate names.
        let other = shown.filter(|shown| ask.node.unwrap_or_default() != shown.0);
        if let Some(Certified(node)) = other {
            return Ok(Response::new(refused(JoinRefusal::OtherCertificate { node }, &ask)));
        }
        Ok(Response::new(self.answer(ask).await))
    }
}
