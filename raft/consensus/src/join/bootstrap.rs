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
use crate::join::ask::refusal;
use crate::join::{
    Dismissal, GreetingAnswer, JoinClient, JoinError, JoinGreeting, JoinRefusal, Joining,
    join,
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
    is_closed_to_new: Arc<AtomicBool>,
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
    pub(crate) fn is_closed_to_new(&self) -> bool {
        self.is_closed_to_new.load(Ordering::Acquire)
    }

    pub(crate) fn close_to_new(&self, is_closed: bool) {
        self.is_closed_to_new.store(is_closed, Ordering::Release);
    }
}

/// The state that a starting node needs to gain permission to participate in Raft.
pub(crate) struct Bootstrap {
    pub(crate) cluster: ClusterId,
    pub(crate) me: NodeId,
    /// The initial members. Empty for a node that joined later.
    pub(crate) members: BTreeMap<NodeId, Member>,
    /// The node's store was quarantined, so it may only rejoin and never forms a group.
    pub(crate) set_aside: bool,
    /// Further addresses to contact.
    pub(crate) seeds: Vec<SocketAddr>,
    /// The identity that this node presents if it has to rejoin.
    pub(crate) joining: Joining,
    pub(crate) callers: JoinClient,
    pub(crate) wall: WallClock,
    pub(crate) participation: Participation,
    pub(crate) raft: RaftInstance,
    pub(crate) observer: RaftObserver,
    pub(crate) peers: Peers,
    pub(crate) log: LogStore,
    pub(crate) dismissed: watch::Sender<Option<Dismissal>>,
}

/// The next step, given the other nodes' responses.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Decision {
    /// A majority of the initial members has an empty log.
    Form,
    /// The group already exists.
    ComeBack,
    /// Too few nodes have responded.
    Wait,
    /// This node cannot join.
    TurnAway(String),
}

/// Polls the other nodes until this node, which has an empty log, may participate in Raft or is
/// rejected.
pub(crate) async fn enter(bootstrap: &Bootstrap) {
    let mut rounds = 0_u32;
    loop {
        let answers = bootstrap.ask().await;
        match decide(bootstrap.me, bootstrap.members.keys().copied(), &answers) {
            Decision::Form if bootstrap.set_aside => {}
            Decision::Form => {
                bootstrap.form().await;
                return;
            }
            Decision::ComeBack => {
                bootstrap.come_back().await;
                return;
            }
            Decision::TurnAway(why) => {
                bootstrap.turn_away(why);
                return;
            }
            Decision::Wait => {}
        }
        if rounds % LOG_EVERY == LOG_EVERY - 1 {
            bootstrap.say_it_waits();
        }
        rounds = rounds.wrapping_add(1);
        tokio::time::sleep(PAUSE).await;
    }
}

impl Bootstrap {
    fn say_it_waits(&self) {
        let members = self.members.len();
        if self.set_aside {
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

    async fn ask(&self) -> Vec<(SocketAddr, Result<GreetingAnswer, Option<JoinRefusal>>)> {
        let mut addresses: BTreeSet<SocketAddr> = self.seeds.iter().copied().collect();
        let others = self.members.iter().filter(|(id, _)| **id != self.me);
        addresses.extend(others.map(|(_, member)| member.rpc));
        addresses.remove(&self.joining.rpc);
        let greet = |address| async move {
            let greeting = JoinGreeting { cluster: self.cluster, from: self.me };
            let answer = self.callers.greet(address, greeting).await;
            (address, answer.map_err(|status| refusal(&status)))
        };
        join_all(addresses.into_iter().map(greet)).await
    }

    /// Allows this node to vote, accept entries and become leader.
    pub(crate) fn open(&self) {
        self.raft.runtime_config().elect(true);
        self.participation.open();
    }

    fn turn_away(&self, why: String) {
        self.dismissed.send_replace(Some(Dismissal::TurnedAway(why)));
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
                self.turn_away(format!("cannot form the Raft group: {error}"));
            }
        }
    }

    async fn come_back(&self) {
        tracing::warn!(
            event = "join.rejoining",
            "this node's log is empty but its cluster exists; requesting to rejoin as a learner"
        );
        match self.ask_to_come_back(self.set_aside).await {
            Ok(()) => self.open(),
            Err(error) => self.turn_away(error.to_string()),
        }
    }

    /// Requests that the leader demote this node to a learner until it has caught up.
    pub(super) async fn ask_to_come_back(&self, had_store: bool) -> Result<(), JoinError> {
        let mut seeds = self.seeds.clone();
        seeds.extend(self.members.iter().filter(|(id, _)| **id != self.me).map(|(_, m)| m.rpc));
        let wall = self.wall.clone();
        let joining = Joining { had_store, ..self.joining.clone() };
        join(&self.callers, &seeds, &joining, move || wall.now()).await.map(drop)
    }
}

fn decide(
    me: NodeId,
    members: impl Iterator<Item = NodeId>,
    answers: &[(SocketAddr, Result<GreetingAnswer, Option<JoinRefusal>>)],
) -> Decision {
    let members: BTreeSet<NodeId> = members.collect();
    let mut empty = BTreeSet::from([me]);
    for (address, answer) in answers {
        match answer {
            Ok(GreetingAnswer::Member { .. }) => return Decision::ComeBack,
            Ok(GreetingAnswer::Empty { node }) => {
                empty.insert(*node);
            }
            Ok(GreetingAnswer::OtherCluster) => {
                return Decision::TurnAway(format!(
                    "{address} belongs to another cluster: check cluster.name and cluster.members"
                ));
            }
            Err(Some(refusal)) => {
                return Decision::TurnAway(format!("{address} rejected this node: {refusal}"));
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

    fn empty(node: u64) -> (SocketAddr, Result<GreetingAnswer, Option<JoinRefusal>>) {
        (at(1), Ok(GreetingAnswer::Empty { node: NodeId(node) }))
    }

    fn member(node: u64) -> (SocketAddr, Result<GreetingAnswer, Option<JoinRefusal>>) {
        (at(2), Ok(GreetingAnswer::Member { node: NodeId(node), leader: None, removed_at: None }))
    }

    fn decided(
        members: u64,
        answers: &[(SocketAddr, Result<GreetingAnswer, Option<JoinRefusal>>)],
    ) -> Decision {
        decide(NodeId(1), (1..=members).map(NodeId), answers)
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
        assert_eq!(decided(5, &[empty(2), empty(3), member(4)]), Decision::ComeBack);
        assert_eq!(decided(0, &[member(4)]), Decision::ComeBack);
        assert_eq!(decided(0, &[]), Decision::Wait, "a node that joined never forms a group");
    }

    #[test]
    fn a_wrong_key_or_cluster_is_rejected() {
        let refused = (at(9), Err(Some(JoinRefusal::OtherKey)));
        let Decision::TurnAway(why) = decided(3, &[refused]) else { panic!("the node was not rejected") };
        assert!(why.contains("127.0.0.1:9") && why.contains("cluster.key"), "{why}");
        let other = decided(3, &[(at(9), Ok(GreetingAnswer::OtherCluster))]);
        assert!(matches!(other, Decision::TurnAway(why) if why.contains("another cluster")));
    }
}
