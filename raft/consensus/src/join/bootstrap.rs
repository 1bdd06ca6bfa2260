//! Startup of a node with an empty log. It either forms a new group with other empty nodes or, if
//! the group already exists, requests to rejoin it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use holdline_model::{ClusterId, NodeId};
use holdline_storage::LogStore;
use openraft::errors::{InitializeError, RaftError};
use tokio::sync::{Notify, watch};

use crate::RaftInstance;
use crate::join::client::rejection;
use crate::join::{
    Eviction, GreetingResponse, JoinClient, JoinError, JoinGreeting, JoinRejection, Joining, join,
};
use crate::leadership::RaftObserver;
use crate::network::peers::Peers;
use crate::options::WallClock;
use crate::types::Member;

/// Whether this node participates in Raft, and whether it admits new nodes. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Participation {
    is_open: Arc<AtomicBool>,
    opened: Arc<Notify>,
    is_admission_suspended: Arc<AtomicBool>,
}

impl Participation {
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    pub(crate) fn open(&self) {
        self.is_open.store(true, Ordering::Release);
        self.opened.notify_waiters();
    }

    /// Waits until this node participates. Cancel-safe.
    pub(crate) async fn opened(&self) {
        let opened = self.opened.notified();
        if !self.is_open() {
            opened.await;
        }
    }

    /// Returns whether the admission of new nodes is suspended.
    pub(crate) fn is_admission_suspended(&self) -> bool {
        self.is_admission_suspended.load(Ordering::Acquire)
    }

    pub(crate) fn suspend_admission(&self, is_closed: bool) {
        self.is_admission_suspended.store(is_closed, Ordering::Release);
    }
}

/// The state that a starting node needs to gain permission to participate in Raft.
pub(crate) struct Bootstrap {
    pub(crate) cluster: ClusterId,
    pub(crate) me: NodeId,
    /// The initial members. Empty for a node that joined later.
    pub(crate) members: BTreeMap<NodeId, Member>,
    /// The node's store was quarantined, so it may only rejoin and never forms a group.
    pub(crate) quarantined: bool,
    /// Further addresses to contact.
    pub(crate) seeds: Vec<SocketAddr>,
    /// The identity that this node presents if it has to rejoin.
    pub(crate) joining: Joining,
    pub(crate) join_client: JoinClient,
    pub(crate) wall: WallClock,
    pub(crate) participation: Participation,
    pub(crate) raft: RaftInstance,
    pub(crate) observer: RaftObserver,
    pub(crate) peers: Peers,
    pub(crate) log: LogStore,
    pub(crate) evicted: watch::Sender<Option<Eviction>>,
}

/// The next step, given the other nodes' responses.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Decision {
    /// A majority of the initial members has an empty log.
    Form,
    /// The group already exists.
    Rejoin,
    /// Too few nodes have responded.
    Wait,
    /// This node cannot join.
    Reject(String),
}

/// Polls the other nodes until this node, which has an empty log, may participate in Raft or is
/// rejected.
pub(crate) async fn enter(bootstrap: &Bootstrap) {
    let mut rounds = 0_u32;
    loop {
        let responses = bootstrap.greet_all().await;
        match decide(bootstrap.me, bootstrap.members.keys().copied(), &responses) {
            Decision::Form if bootstrap.quarantined => {}
            Decision::Form => {
                bootstrap.form().await;
                return;
            }
            Decision::Rejoin => {
                bootstrap.rejoin().await;
                return;
            }
            Decision::Reject(why) => {
                bootstrap.reject(why);
                return;
            }
            Decision::Wait => {}
        }
        if rounds % LOG_EVERY == LOG_EVERY - 1 {
            bootstrap.log_waiting();
        }
        rounds = rounds.wrapping_add(1);
        tokio::time::sleep(PAUSE).await;
    }
}

impl Bootstrap {
    fn log_waiting(&self) {
        let members = self.members.len();
        if self.quarantined {
            tracing::warn!(
                event = "join.no_log",
                "this node's store was quarantined, and no member with a log responds: start \
                 the other nodes, or restore a backup if none has a log \
                 (docs/how-to/backup-and-restore.md)"
            );
        } else {
            tracing::info!(
                event = "bootstrap.waiting",
                members,
                "waiting for a majority of the initial members"
            );
        }
    }

    async fn greet_all(
        &self,
    ) -> Vec<(SocketAddr, Result<GreetingResponse, Option<JoinRejection>>)> {
        let mut addresses: BTreeSet<SocketAddr> = self.seeds.iter().copied().collect();
        let others = self.members.iter().filter(|(id, _)| **id != self.me);
        addresses.extend(others.map(|(_, member)| member.rpc));
        addresses.remove(&self.joining.rpc);
        let greet = |address| async move {
            let greeting = JoinGreeting { cluster: self.cluster, from: self.me };
            let response = self.join_client.greet(address, greeting).await;
            (address, response.map_err(|status| rejection(&status)))
        };
        join_all(addresses.into_iter().map(greet)).await
    }

    /// Allows this node to vote, accept entries and become leader.
    pub(crate) fn open(&self) {
        self.raft.runtime_config().elect(true);
        self.participation.open();
    }

    fn reject(&self, why: String) {
        self.evicted.send_replace(Some(Eviction::Rejected(why)));
    }

    async fn form(&self) {
        // Participate before requesting votes, because the other nodes may request ours at the same
        // time.
        self.open();
        match self.raft.initialize(self.members.clone()).await {
            Ok(()) => tracing::info!(
                event = "bootstrap.formed",
                members = self.members.len(),
                "formed the Raft group"
            ),
            // Another member was faster and has already sent its log.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => {
                self.reject(format!("cannot form the Raft group: {error}"));
            }
        }
    }

    async fn rejoin(&self) {
        tracing::warn!(
            event = "join.rejoining",
            "this node's log is empty but its cluster exists; requesting to rejoin as a learner"
        );
        match self.request_rejoin(self.quarantined).await {
            Ok(()) => self.open(),
            Err(error) => self.reject(error.to_string()),
        }
    }

    /// Requests that the leader demote this node to a learner until it has caught up.
    pub(super) async fn request_rejoin(&self, had_store: bool) -> Result<(), JoinError> {
        let mut seeds = self.seeds.clone();
        seeds.extend(self.members.iter().filter(|(id, _)| **id != self.me).map(|(_, m)| m.rpc));
        let wall = self.wall.clone();
        let joining = Joining { had_store, ..self.joining.clone() };
        join(&self.join_client, &seeds, &joining, move || wall.now()).await.map(drop)
    }
}

fn decide(
    me: NodeId,
    members: impl Iterator<Item = NodeId>,
    responses: &[(SocketAddr, Result<GreetingResponse, Option<JoinRejection>>)],
) -> Decision {
    let members: BTreeSet<NodeId> = members.collect();
    let mut empty = BTreeSet::from([me]);
    for (address, response) in responses {
        match response {
            Ok(GreetingResponse::Member { .. }) => return Decision::Rejoin,
            Ok(GreetingResponse::Empty { node }) => {
                empty.insert(*node);
            }
            Ok(GreetingResponse::OtherCluster) => {
                return Decision::Reject(format!(
                    "{address} belongs to another cluster: check cluster.name and cluster.members"
                ));
            }
            Err(Some(rejection)) => {
                return Decision::Reject(format!("{address} rejected this node: {rejection}"));
            }
            Err(None) => {}
        }
    }
    let empty = empty.intersection(&members).count();
    if empty * 2 > members.len() { Decision::Form } else { Decision::Wait }
}

const PAUSE: Duration = Duration::from_millis(50);
const LOG_EVERY: u32 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn empty(node: u64) -> (SocketAddr, Result<GreetingResponse, Option<JoinRejection>>) {
        (at(1), Ok(GreetingResponse::Empty { node: NodeId(node) }))
    }

    fn member(node: u64) -> (SocketAddr, Result<GreetingResponse, Option<JoinRejection>>) {
        (at(2), Ok(GreetingResponse::Member { node: NodeId(node), leader: None, removed_at: None }))
    }

    fn decided(
        members: u64,
        responses: &[(SocketAddr, Result<GreetingResponse, Option<JoinRejection>>)],
    ) -> Decision {
        decide(NodeId(1), (1..=members).map(NodeId), responses)
    }

    #[test]
    fn a_majority_with_empty_logs_forms_the_group() {
        assert_eq!(decided(1, &[]), Decision::Form);
        assert_eq!(decided(3, &[]), Decision::Wait);
        assert_eq!(decided(3, &[(at(3), Err(None))]), Decision::Wait);
        assert_eq!(decided(3, &[empty(2)]), Decision::Form);
        assert_eq!(decided(5, &[empty(2)]), Decision::Wait);
        assert_eq!(decided(5, &[empty(2), empty(2)]), Decision::Wait, "each node counts once");
        assert_eq!(decided(5, &[empty(2), empty(3)]), Decision::Form);
        assert_eq!(decided(3, &[empty(7)]), Decision::Wait, "a non-member does not count");
    }

    #[test]
    fn one_member_with_a_log_prevents_forming_a_second_group() {
        assert_eq!(decided(5, &[empty(2), empty(3), member(4)]), Decision::Rejoin);
        assert_eq!(decided(0, &[member(4)]), Decision::Rejoin);
        assert_eq!(decided(0, &[]), Decision::Wait, "a node that joined never forms a group");
    }

    #[test]
    fn a_wrong_key_or_cluster_is_rejected() {
        let rejected = (at(9), Err(Some(JoinRejection::OtherKey)));
        let Decision::Reject(why) = decided(3, &[rejected]) else {
            panic!("the node was not rejected")
        };
        assert!(why.contains("127.0.0.1:9") && why.contains("cluster.key"), "{why}");
        let other = decided(3, &[(at(9), Ok(GreetingResponse::OtherCluster))]);
        assert!(matches!(other, Decision::Reject(why) if why.contains("another cluster")));
    }
}
