//! Founding a cluster (`holdline cluster init`), and this node's cluster ID.
//!
//! The node that receives the request is the founder. It checks that every member is reachable and
//! empty, and then *invites* the members, including itself, in the order of their IDs. A node keeps
//! its invitation in memory, and rejects those of other founders for [`RESERVED_FOR`], so only one
//! of several concurrent founders gets past the first member. The founder then stores the ID and
//! the first log entry. That is the commit point: an attempt that ends earlier leaves nothing
//! behind. An invited node adopts the ID when it sees that another node holds it.
//!
//! A node that was restored from a backup founds a cluster in the same way. Its state supplies the
//! ID and takes the place of the first entry.
//!
//! Invariants:
//! - The ID is on disk before the node participates in Raft, and never changes while it has a log.
//! - An invitation does not survive a restart. A node that adopts an ID by invitation has therefore
//!   been empty since before the cluster existed, and has forgotten no vote or entry.

mod problem;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdline_model::{ClusterId, NodeAddress, NodeId};
use holdline_rpc::ClusterIdCell;
use holdline_storage::NumberFile;
use tokio::sync::{Mutex, Notify};
use tokio_util::task::TaskTracker;
use tonic::Status;

use crate::founding::problem::problems;
use crate::leadership::Participation;
use crate::network::join_client::JoinClient;
use crate::options::RaftOptions;
use crate::types::Member;
use crate::wire::{GreetingResponse, Holding, InitError, Invitation, JoinGreeting};
use crate::{RaftInstance, clock, offload};

pub use problem::FoundingProblem;

/// The result of [`crate::RaftHandle::init`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founded {
    pub cluster: ClusterId,
    /// False if this node already belonged to the cluster, and nothing was changed.
    pub is_new: bool,
    /// The members that did not respond. They join when they start.
    pub absent: Vec<NodeId>,
}

/// This node's cluster ID, and the state from which it gets one.
#[derive(Debug)]
pub(crate) struct Founding {
    me: NodeId,
    pub(crate) name: String,
    members: BTreeMap<NodeId, Member>,
    pub(crate) cluster: ClusterIdCell,
    file: NumberFile,
    /// What this node holds until it has a cluster ID.
    at_start: Holding,
    /// Sends no cluster ID, so that nodes of other clusters respond to greetings too.
    client: JoinClient,
    pub(crate) tasks: TaskTracker,
    /// The latest invitation and when it arrived. The lock is also held while the ID is stored.
    invitation: Mutex<Option<(Invitation, Instant)>>,
    pub(crate) invited: Notify,
    /// Held while this node acts as the founder.
    initializing: Mutex<()>,
    /// What the nodes that responded to the latest greetings hold.
    peers: parking_lot::Mutex<BTreeMap<NodeId, Holding>>,
    /// When each member last requested to join, which it does only without data.
    joining: parking_lot::Mutex<BTreeMap<NodeId, Instant>>,
    /// The latest greeting from a cluster's member that is not among `members`, and when it arrived.
    unlisted: parking_lot::Mutex<Option<(NodeId, ClusterId, Instant)>>,
}

impl Founding {
    /// Loads the cluster ID into `options.cluster`, or stores it if the node has just been
    /// admitted. `in_state` is the ID in the replicated state. Blocks on the disk.
    pub(crate) fn open(
        options: &RaftOptions,
        file: NumberFile,
        is_empty: bool,
        in_state: Option<ClusterId>,
        tasks: TaskTracker,
    ) -> io::Result<Self> {
        if let Some(admitted_to) = options.cluster.get() {
            file.write(admitted_to.0)?;
        } else if !is_empty && let Some(stored) = file.read()? {
            // Without a log, the file is left over from a lost store or an interrupted founding.
            options.cluster.set(ClusterId(stored));
        }
        let at_start = match in_state {
            Some(cluster) => Holding::Restored(cluster),
            None if options.quarantined => Holding::Quarantined,
            None => Holding::Nothing,
        };
        let connect = options.connect.clone();
        let tuning = options.tuning.clone();
        Ok(Self {
            me: options.node,
            name: options.name.clone(),
            members: options.members.clone(),
            cluster: options.cluster.clone(),
            file,
            at_start,
            client: JoinClient::new(&options.secret, ClusterIdCell::default(), connect, tuning),
            tasks,
            invitation: Mutex::default(),
            invited: Notify::new(),
            initializing: Mutex::default(),
            peers: parking_lot::Mutex::default(),
            joining: parking_lot::Mutex::default(),
            unlisted: parking_lot::Mutex::default(),
        })
    }

    pub(crate) fn holding(&self) -> Holding {
        self.cluster.get().map_or(self.at_start, Holding::Cluster)
    }

    pub(crate) async fn greet(&self, address: &NodeAddress) -> Result<GreetingResponse, Status> {
        self.client.greet(address, JoinGreeting { from: self.me, holding: self.holding() }).await
    }

    /// Records a greeting. The first node of `holdline init` lists only itself, so after the loss of
    /// its data, that is the only sign of its cluster.
    pub(crate) fn greeted(&self, &JoinGreeting { from, holding }: &JoinGreeting) {
        if let Holding::Cluster(cluster) = holding
            && !self.members.is_empty()
            && !self.members.contains_key(&from)
        {
            *self.unlisted.lock() = Some((from, cluster, clock::now()));
        }
    }

    /// Returns a node that is looking for this one, from a cluster whose data this one does not hold.
    fn unlisted_member(&self) -> Option<(NodeId, ClusterId)> {
        let (node, cluster, at) = (*self.unlisted.lock())?;
        let is_current = self.cluster.get() != Some(cluster) && clock::now() < at + GREETED_FOR;
        is_current.then_some((node, cluster))
    }

    /// Records a join request that came from a member's address while this node had no lease. An
    /// empty node with `cluster.join` responds to no greeting, so it would otherwise appear to be down.
    pub(crate) fn join_requested(&self, member: NodeId) {
        self.joining.lock().insert(member, clock::now());
    }

    /// Records the responses to a round of greetings, for [`Self::problems`].
    pub(crate) fn observe(&self, responses: &[GreetingResponse]) {
        let mut peers: BTreeMap<_, _> =
            responses.iter().map(|response| (response.node, response.holding)).collect();
        let mut joining = self.joining.lock();
        joining.retain(|node, at| !peers.contains_key(node) && clock::now() < *at + GREETED_FOR);
        peers.extend(joining.keys().map(|node| (*node, Holding::Nothing)));
        *self.peers.lock() = peers;
    }

    /// Returns the cluster to which this node was last invited, and how long ago.
    pub(crate) async fn invitation(&self) -> Option<(ClusterId, Duration)> {
        let invitation = self.invitation.lock().await;
        invitation.as_ref().map(|(invitation, at)| (invitation.cluster, clock::now() - *at))
    }

    /// Accepts an invitation, unless this node holds data or is reserved for another founder.
    pub(crate) async fn accept(&self, invitation: Invitation) -> Result<(), InitError> {
        let mut held = self.invitation.lock().await;
        check_vacant(self.me, self.holding(), invitation.founder)?;
        if !invitation.members.iter().eq(self.members.keys()) {
            return Err(InitError::OtherMembers { node: self.me });
        }
        let now = clock::now();
        if let Some((other, at)) = &*held
            && other.founder != invitation.founder
            && now - *at < RESERVED_FOR
        {
            return Err(InitError::InProgress { founder: other.founder });
        }
        *held = Some((invitation, now));
        self.invited.notify_one();
        Ok(())
    }

    /// Makes this node a part of `cluster`. Returns false if it already belongs to a cluster.
    pub(crate) async fn adopt(&self, cluster: ClusterId) -> io::Result<bool> {
        let _storing = self.invitation.lock().await;
        if self.cluster.get().is_some() {
            return Ok(false);
        }
        self.store(cluster).await?;
        self.publish(cluster);
        Ok(true)
    }

    async fn store(&self, cluster: ClusterId) -> io::Result<()> {
        let file = self.file.clone();
        offload(&self.tasks, move || file.write(cluster.0)).await.map_err(io::Error::other)?
    }

    fn publish(&self, cluster: ClusterId) {
        self.peers.lock().clear();
        self.cluster.set(cluster);
    }

    /// Checks that the other members are empty, and returns those that do not respond.
    async fn survey(&self, force: bool) -> Result<Vec<NodeId>, InitError> {
        if let Some((node, cluster)) = self.unlisted_member() {
            return Err(InitError::Exists { node, cluster });
        }
        let others = self.members.iter().filter(|(node, _)| **node != self.me);
        let pending = others.map(|(node, member)| async move {
            (*node, &member.rpc, self.greet(&member.rpc).await)
        });
        let mut absent = Vec::new();
        let mut members = Vec::new();
        for (node, address, response) in join_all(pending).await {
            match response {
                Ok(peer) if peer.node != node || peer.name != self.name => {
                    return Err(InitError::OtherMembers { node });
                }
                Ok(peer) => check_vacant(node, peer.holding, self.me)?,
                Err(status) => {
                    absent.push(node);
                    members.push(unreachable(node, address, &status));
                }
            }
        }
        let has_quorum = absent.len() * 2 < self.members.len();
        if absent.is_empty() || (force && has_quorum) {
            return Ok(absent);
        }
        Err(InitError::Unreachable { members, has_quorum })
    }

    async fn invite(&self, cluster: ClusterId, absent: &[NodeId]) -> Result<(), InitError> {
        let members: BTreeSet<NodeId> = self.members.keys().copied().collect();
        let invitation = Invitation { cluster, founder: self.me, members };
        for (node, member) in &self.members {
            if absent.contains(node) {
                continue;
            }
            if *node == self.me {
                self.accept(invitation.clone()).await?;
                continue;
            }
            self.client.invite(&member.rpc, invitation.clone()).await.map_err(|status| {
                let members = vec![unreachable(*node, &member.rpc, &status)];
                InitError::Unreachable { members, has_quorum: false }
            })??;
        }
        Ok(())
    }

    /// Returns what keeps this node and the other members from being one cluster.
    pub(crate) fn problems(
        &self,
        voters: &BTreeSet<NodeId>,
        has_lease: bool,
    ) -> Vec<FoundingProblem> {
        let me = self.me;
        let holding = self.holding();
        let mut peers = self.peers.lock().clone();
        if let Some((holder, theirs)) = self.unlisted_member() {
            if matches!(holding, Holding::Cluster(_)) {
                // This node was initialized again while the rest of its old cluster was down.
                peers.entry(holder).or_insert(Holding::Cluster(theirs));
            } else if peers.is_empty() {
                return vec![FoundingProblem::Unlisted { node: me, holder }];
            }
        }
        let present =
            voters.iter().filter(|voter| **voter == me || peers.get(*voter) == Some(&holding));
        problems(me, holding, &peers, present.count() * 2 > voters.len() || has_lease)
    }

    /// Founds a cluster, or waits for a concurrent founder. `is_whole` returns whether there are no
    /// [`Self::problems`].
    pub(crate) async fn init(
        &self,
        raft: &RaftInstance,
        participation: &Participation,
        fresh: ClusterId,
        force: bool,
        is_whole: impl Fn() -> bool,
    ) -> Result<Founded, InitError> {
        let _initializing = self.initializing.lock().await;
        let deadline = clock::now() + RESERVED_FOR + RETRY_PAUSE * 2;
        loop {
            if let Holding::Cluster(cluster) = self.holding()
                && is_whole()
            {
                return Ok(Founded { cluster, is_new: false, absent: Vec::new() });
            }
            let outcome = self.try_init(raft, participation, fresh, force).await;
            let invited = self.invitation().await.map(|(cluster, _)| cluster);
            // Wait for a concurrent founder to finish or for its invitations to expire.
            let is_pending = match &outcome {
                Err(InitError::InProgress { .. }) => true,
                Err(InitError::Exists { node, cluster }) => {
                    *node != self.me && invited == Some(*cluster)
                }
                Ok(_) | Err(_) => false,
            };
            if !is_pending || clock::now() >= deadline {
                return outcome;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn try_init(
        &self,
        raft: &RaftInstance,
        participation: &Participation,
        fresh: ClusterId,
        force: bool,
    ) -> Result<Founded, InitError> {
        let me = self.me;
        let holding = self.holding();
        let cluster = match holding {
            Holding::Restored(cluster) => cluster,
            Holding::Cluster(_) | Holding::Nothing | Holding::Quarantined => fresh,
        };
        check_vacant(me, holding, me)?;
        if self.members.is_empty() {
            return Err(InitError::OtherMembers { node: me });
        }
        let absent = self.survey(force).await?;
        self.invite(cluster, &absent).await?;

        let held = self.invitation.lock().await;
        check_vacant(me, self.holding(), me)?;
        if let Some((other, _)) = held.as_ref().filter(|(invitation, _)| invitation.founder != me) {
            return Err(InitError::InProgress { founder: other.founder });
        }
        self.store(cluster).await.map_err(storage)?;
        if holding == Holding::Nothing {
            raft.initialize(self.members.clone()).await.map_err(storage)?;
        }
        // The invited nodes adopt the ID as soon as they see it, so it is published last.
        self.publish(cluster);
        participation.enter();
        let members = self.members.len();
        tracing::info!(event = "bootstrap.founded", %cluster, members, "founded the cluster");
        Ok(Founded { cluster, is_new: true, absent })
    }
}

/// Checks that `node` holds nothing that the cluster of `founder` would replace.
fn check_vacant(node: NodeId, holding: Holding, founder: NodeId) -> Result<(), InitError> {
    match holding {
        Holding::Nothing => Ok(()),
        Holding::Restored(_) if node == founder => Ok(()),
        Holding::Restored(_) => Err(InitError::Restored { node }),
        Holding::Quarantined => Err(InitError::Quarantined { node }),
        Holding::Cluster(cluster) => Err(InitError::Exists { node, cluster }),
    }
}

fn unreachable(node: NodeId, address: &NodeAddress, status: &Status) -> String {
    format!("node {node} at {address} ({})", status.message())
}

fn storage(error: impl std::fmt::Display) -> InitError {
    InitError::Storage(error.to_string())
}

/// How long an invitation excludes those of other founders. Safety does not depend on it: a node
/// adopts only one ID, so at most one cluster gets a quorum.
pub(crate) const RESERVED_FOR: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a greeting or join request counts. Members greet a silent member every second.
const GREETED_FOR: Duration = Duration::from_secs(5);
