//! Answers at the door of every node.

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

/// The door of one node.
#[derive(Clone)]
pub(crate) struct JoinServer {
    pub(crate) cluster: ClusterId,
    pub(crate) name: Arc<str>,
    pub(crate) handle: RaftHandle,
    pub(crate) participation: Participation,
    pub(crate) wall: WallClock,
    /// Its store was set aside: while it has no log, it must not count as a node that never had one.
    pub(crate) set_aside: bool,
    /// It had no log when it started.
    pub(crate) is_empty: bool,
}

impl JoinServer {
    fn greeted(&self, greeting: &JoinGreeting) -> GreetingAnswer {
        if greeting.cluster != self.cluster {
            return GreetingAnswer::OtherCluster;
        }
        let node = self.handle.shared.peers.node();
        // The first entry is the membership that the first members write by themselves; a second one
        // takes a leader that a majority has elected.
        let has_history = self.handle.shared.observer.last_log().is_some_and(|last| last > 0);
        if self.is_outside() || !has_history {
            return GreetingAnswer::Empty { node };
        }
        let removed_at = self.removed_at(greeting.from);
        let leader = self.handle.shared.leadership.borrow().leader.map(|(_, at)| at);
        GreetingAnswer::Member { node, leader, removed_at }
    }

    /// Whether it has no log, and was not let in yet.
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
            return JoinAnswer::Later("it has not been let in itself".to_owned());
        }
        let status = self.handle.status();
        if status.role != Role::Leader {
            let leader = self.handle.shared.leadership.borrow().leader.map(|(_, at)| at);
            return JoinAnswer::AskLeader(leader);
        }
        if !ask.again && self.handle.shared.reader.cluster().is_none() {
            return JoinAnswer::Later("the cluster was not formed yet".to_owned());
        }
        // With its data or without.
        if let Some((node, at)) = ask.node.and_then(|node| Some((node, self.removed_at(node)?))) {
            return refused(JoinRefusal::Removed { node, at }, &ask);
        }
        let lead = self.handle.lead();
        let Ok(_turn) = lead.turn() else {
            return JoinAnswer::Later("another change of the members is under way".to_owned());
        };
        let let_in = match ask.again {
            true => self.again(&ask).await,
            false => self.newcomer(&ask).await,
        };
        match let_in {
            Ok(node) => {
                tracing::info!(
                    event = "member.joined", %node, rpc = %ask.rpc, again = ask.again,
                    "a node is let in"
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

    /// One that has never been here.
    async fn newcomer(&self, ask: &JoinAsk) -> Result<NodeId, JoinAnswer> {
        if self.participation.is_closed_to_new() {
            let why = "the cluster's key is being exchanged: it joins with the new one, after that";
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

    /// A member that lost its data.
    async fn again(&self, ask: &JoinAsk) -> Result<NodeId, JoinAnswer> {
        let Some(node) = ask.node else {
            return Err(JoinAnswer::Later("it has not said which node it is".to_owned()));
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
        // One of the first members that comes late: it has never been there, and so forgot nothing.
        let is_known = shared.reader.node(node).is_some() || shared.memory.knows(node);
        if !is_known && !ask.had_store {
            return Ok(node);
        }
        let contacts = self.handle.contacts();
        let contact = contacts.nodes.get(&node);
        if node == status.node
            || contact.is_some_and(|it| matches!(it.verdict, Liveness::Alive | Liveness::Stuck))
        {
            // It may have died a moment ago.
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

/// What a change that was not made means at the door.
fn later(error: &ChangeError) -> JoinAnswer {
    JoinAnswer::Refused(match *error {
        ChangeError::Rejected(Rejection::NodeUsed { node, highest }) => {
            JoinRefusal::NodeTaken { node, highest }
        }
        ChangeError::Rejected(Rejection::AddressTaken { rpc, node }) => {
            JoinRefusal::AddressTaken { rpc, node }
        }
        ChangeError::TooMany { limit } => JoinRefusal::Full { limit },
        // The others may be back in a moment.
        ChangeError::LosesMajority { after, .. } => {
            return JoinAnswer::Later(JoinRefusal::Needed { after }.to_string());
        }
        _ => return JoinAnswer::Later(error.to_string()),
    })
}

fn refused(refusal: JoinRefusal, ask: &JoinAsk) -> JoinAnswer {
    let reason = refusal.as_str();
    holdline_metrics::join_requests_total(reason).increment(1);
    tracing::warn!(event = "member.rejected", rpc = %ask.rpc, reason, %refusal, "a node is turned away");
    JoinAnswer::Refused(refusal)
}

#[tonic::async_trait]
impl door_server::Door for JoinServer {
    async fn greet(
        &self,
        request: Request<JoinGreeting>,
    ) -> Result<Response<GreetingAnswer>, Status> {
        if self.set_aside && self.is_outside() {
            return Err(Status::unavailable("its store was damaged and set aside"));
        }
        Ok(Response::new(self.greeted(&request.into_inner())))
    }

    async fn recall(&self, request: Request<RecallAsk>) -> Result<Response<RecallAnswer>, Status> {
        let shown = certified(&request);
        let RecallAsk { cluster, from, synced } = request.into_inner();
        let shared = &self.handle.shared;
        if cluster != self.cluster || Certified::other_than(shown, from).is_some() {
            return Err(Status::permission_denied("it is of another cluster, or another node"));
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
        // With an operator's certificate a node gets no number that this does not name.
        let other = shown.filter(|shown| ask.node.unwrap_or_default() != shown.0);
        if let Some(Certified(node)) = other {
            return Ok(Response::new(refused(JoinRefusal::OtherCertificate { node }, &ask)));
        }
        Ok(Response::new(self.answer(ask).await))
    }
}
