//! Startup of a node without a cluster ID. It waits until it is invited to a new cluster, or until
//! the leader of an existing one admits it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use holdline_model::{ClusterId, NodeAddress, NodeId};
use holdline_storage::LogStore;
use tokio::sync::watch;

use crate::RaftHandle;
use crate::founding::{Founding, RESERVED_FOR};
use crate::handle::Eviction;
use crate::join::newcomer::try_join;
use crate::join::{JoinError, Joining, detect_rollback, join};
use crate::leadership::{Participation, RaftObserver};
use crate::network::join_client::{JoinClient, rejection};
use crate::network::peers::Peers;
use crate::options::WallClock;
use crate::types::Member;
use crate::wire::{GreetingResponse, Holding};

/// The state that a starting node needs to gain permission to participate in Raft.
pub(crate) struct Bootstrap {
    pub(crate) me: NodeId,
    /// The initial members. Empty for a node that joined later.
    pub(crate) members: BTreeMap<NodeId, Member>,
    /// Further addresses to contact.
    pub(crate) seeds: Vec<NodeAddress>,
    /// The identity that this node presents if it has to rejoin.
    pub(crate) joining: Joining,
    pub(crate) join_client: JoinClient,
    pub(crate) wall: WallClock,
    pub(crate) participation: Participation,
    pub(crate) handle: RaftHandle,
    pub(crate) observer: RaftObserver,
    pub(crate) peers: Peers,
    pub(crate) log: LogStore,
    pub(crate) evicted: watch::Sender<Option<Eviction>>,
}

/// Polls the other nodes until this node has a cluster ID or is rejected.
pub(crate) async fn enter(bootstrap: &Bootstrap) {
    let founding = bootstrap.founding();
    let mut rejoin_attempts = 0;
    // The founder gets its ID in `RaftHandle::init`.
    while !matches!(founding.holding(), Holding::Cluster(_)) {
        if let Err(why) = bootstrap.try_enter(&mut rejoin_attempts).await {
            return bootstrap.reject(why);
        }
        let is_invited = founding.invitation().await.is_some_and(|(_, age)| age < RESERVED_FOR);
        let pause = if is_invited { PAUSE_WHEN_INVITED } else { PAUSE };
        let _elapsed = tokio::time::timeout(pause, founding.invited.notified()).await;
    }
}

impl Bootstrap {
    pub(super) fn founding(&self) -> &Founding {
        &self.handle.shared.founding
    }

    /// Greets the other nodes once, and enters their cluster if that is safe. An error is the
    /// reason why this node must exit.
    async fn try_enter(&self, rejoin_attempts: &mut u32) -> Result<(), String> {
        let founding = self.founding();
        let responses = self.greet_all().await?;
        founding.observe(&responses);
        let is_held = |cluster| {
            responses.iter().any(|response| response.holding == Holding::Cluster(cluster))
        };
        let exists =
            responses.iter().any(|response| matches!(response.holding, Holding::Cluster(_)));
        let invited = founding.invitation().await.map(|(cluster, _)| cluster);
        match (founding.holding(), invited) {
            // The state belongs to a running cluster, so only the ID file was lost.
            (Holding::Restored(cluster), _) if is_held(cluster) => {
                let is_adopted = self.adopt(cluster).await?;
                if is_adopted {
                    detect_rollback(self).await;
                }
            }
            (Holding::Nothing, Some(cluster)) if is_held(cluster) => {
                let is_adopted = self.adopt(cluster).await?;
                if is_adopted {
                    self.participation.enter();
                }
            }
            (Holding::Nothing | Holding::Quarantined, _) if exists => {
                if let Some(cluster) = self.try_rejoin(rejoin_attempts).await?
                    && self.adopt(cluster).await?
                {
                    self.handle.participate();
                }
            }
            _ => {}
        }
        Ok(())
    }

    async fn greet_all(&self) -> Result<Vec<GreetingResponse>, String> {
        let founding = self.founding();
        let greet = |address: NodeAddress| async move { (founding.greet(&address).await, address) };
        let mut responses = Vec::new();
        for (response, address) in join_all(self.others().into_keys().map(greet)).await {
            match response.map_err(|status| rejection(&status)) {
                Ok(response) if response.name != founding.name => {
                    return Err(format!(
                        "{address} belongs to another cluster: check cluster.name and cluster.members"
                    ));
                }
                Ok(response) => responses.push(response),
                Err(Some(rejection)) => {
                    return Err(format!("{address} rejected this node: {rejection}"));
                }
                Err(None) => {}
            }
        }
        Ok(responses)
    }

    async fn adopt(&self, cluster: ClusterId) -> Result<bool, String> {
        let adopted = self.founding().adopt(cluster).await;
        adopted.map_err(|error| format!("cannot store the cluster ID: {error}; check the disk"))
    }

    pub(super) fn reject(&self, why: String) {
        self.evicted.send_replace(Some(Eviction::Rejected(why)));
    }

    /// Requests admission once, and returns the cluster's ID if it is granted. It does not retry,
    /// because the operator may replace a cluster that has no quorum with a new one.
    async fn try_rejoin(&self, attempts: &mut u32) -> Result<Option<ClusterId>, String> {
        if *attempts == 0 {
            tracing::warn!(
                event = "join.rejoining",
                "this node's log is empty but its cluster exists; requesting to rejoin as a learner"
            );
        }
        let had_store = self.founding().holding() == Holding::Quarantined;
        let joining = Joining { had_store, ..self.joining.clone() };
        let seeds: Vec<_> = self.others().into_keys().collect();
        let now = || self.wall.utc();
        let joined = try_join(&self.join_client, &seeds, &joining, &now, attempts).await;
        Ok(joined.map_err(|error| error.to_string())?.map(|joined| joined.id))
    }

    /// Requests that the leader demote this node, whose store was rolled back, to a learner.
    pub(super) async fn request_demotion(&self) -> Result<(), JoinError> {
        let seeds: Vec<_> = self.others().into_keys().collect();
        let joining = Joining { had_store: true, ..self.joining.clone() };
        join(&self.join_client, &seeds, &joining, || self.wall.utc()).await.map(drop)
    }
}

const PAUSE: Duration = Duration::from_millis(200);
/// The founder stores the cluster within moments of its invitations.
const PAUSE_WHEN_INVITED: Duration = Duration::from_millis(20);
