//! Rotates the cluster key online: distributes the new key to members that lack it, and polls their
//! progress. [`ClusterKeys`] decides which keys are accepted and which one is active.
//!
//! The old key remains valid until every member has taken part, so an attacker who holds it could
//! try to obtain the new one. The new key is therefore never returned in a response. The leader
//! pushes it to the members at their known addresses, and a member confirms it by calling the
//! sender back at the sender's known address.

use std::collections::BTreeSet;
use std::io;

use futures::future::join_all;
use holdline_api::KeyView;
use holdline_cluster::forward::Forwarder;
use holdline_config::ClusterKey;
use holdline_model::{CertifiedNode, NodeId};
use holdline_raft::{RaftHandle, offload};
use holdline_runtime::clock::Clock;
use holdline_runtime::{NodeRuntime, ReplicaError};
use holdline_trust::{ClusterKeyring, ClusterKeys, KeyringStatus};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::error::{ClusterApiError, KeyError};
use crate::queries::SyncKeys;

/// This node's part in key rotation. Clones share their state.
#[derive(Clone, Debug)]
pub struct KeyRotation {
    me: NodeId,
    keyring: ClusterKeyring,
    forwarder: Forwarder,
    raft: RaftHandle,
    clock: Clock,
    tasks: TaskTracker,
    /// The members that have not yet reported that they accept only the newest key.
    pending_nodes: watch::Sender<BTreeSet<NodeId>>,
}

impl KeyRotation {
    /// Starts the task that takes part in every rotation.
    pub(crate) fn start(
        runtime: &NodeRuntime,
        keyring: ClusterKeyring,
        raft: &RaftHandle,
        forwarder: &Forwarder,
    ) -> Self {
        let rotation = Self {
            me: runtime.config.node.id,
            keyring,
            forwarder: forwarder.clone(),
            raft: raft.clone(),
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
            pending_nodes: watch::Sender::default(),
        };
        runtime.spawn(rotation.clone().run());
        rotation
    }

    pub(crate) fn ring(&self) -> ClusterKeys {
        self.keyring.ring()
    }

    /// Returns this node's keys, and the members that have not completed the rotation.
    pub fn status(&self) -> KeyView {
        let KeyringStatus { active, accepted } = self.keyring.ring().status();
        let pending_nodes = self.pending_nodes.borrow().iter().map(|node| node.0).collect();
        KeyView { active, accepted: accepted.into_iter().collect(), pending_nodes }
    }

    /// Generates a new key, which starts a rotation.
    pub async fn begin(&self) -> Result<(), ClusterApiError> {
        if !self.raft.lease().is_valid(self.clock.monotonic()) {
            return Err(ReplicaError::NoQuorum.into());
        }
        if self.keyring.ring().is_rotating() {
            return Err(KeyError::Changing.into());
        }
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(|error| KeyError::Io(io::Error::other(error)))?;
        self.change(move |ring| ring.begin(random)).await.map_err(KeyError::Io)?;
        Ok(())
    }

    /// Handles a [`SyncKeys`] query from another node.
    pub(crate) async fn accept(
        &self,
        from: Option<CertifiedNode>,
        keys: &[String],
    ) -> Result<KeyringStatus, String> {
        let keys: Result<Vec<_>, _> = keys.iter().map(|key| ClusterKey::read(key)).collect();
        let mut keys = keys.map_err(|_| "the request contains an invalid key")?;
        if !keys.is_empty() {
            let from = from.ok_or("a key is accepted only over an encrypted connection")?;
            let status = self.query_peer(from.0, &[]).await;
            let status = status.ok_or("cannot reach the node that sent the key")?;
            keys.retain(|key| status.accepted.contains(&key.id()));
            let stored = self.change(move |ring| keys.into_iter().for_each(|key| ring.learn(key)));
            stored.await.map_err(|error| format!("cannot store the key: {error}"))?;
        }
        Ok(self.keyring.ring().status())
    }

    async fn query_peer(&self, node: NodeId, keys: &[ClusterKey]) -> Option<KeyringStatus> {
        let query = SyncKeys(keys.iter().copied().map(ClusterKey::to_text).collect());
        self.forwarder.query(node, &query).await.ok()
    }

    async fn change(&self, act: impl FnOnce(&mut ClusterKeys) + Send + 'static) -> io::Result<()> {
        let keyring = self.keyring.clone();
        offload(&self.tasks, move || keyring.change(act)).await.map_err(io::Error::other)?
    }

    async fn run(self) {
        let mut ring = self.keyring.watch();
        while ring.wait_for(ClusterKeys::is_rotating).await.is_ok() {
            self.raft.suspend_admission(true);
            while self.keyring.ring().is_rotating() || !self.pending_nodes.borrow().is_empty() {
                if let Err(error) = self.step().await {
                    warn!(
                        event = "key.write_failed", %error,
                        "cannot store the cluster keys; retrying"
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.raft.suspend_admission(false);
        }
    }

    /// Returns a member's keyring status, after sending it `keys` if it lacks the newest one.
    async fn sync_peer(
        &self,
        node: NodeId,
        newest: &str,
        keys: &[ClusterKey],
    ) -> (NodeId, Option<KeyringStatus>) {
        let status = self.query_peer(node, &[]).await;
        let lacks = status.as_ref().is_some_and(|status| !status.accepted.contains(newest));
        let status =
            if lacks && !keys.is_empty() { self.query_peer(node, keys).await } else { status };
        (node, status)
    }

    async fn step(&self) -> io::Result<()> {
        let leadership = self.raft.leadership().borrow().clone();
        if !leadership.members.contains_key(&self.me) {
            // The membership is not known yet, so this node must not conclude that it is alone.
            return Ok(());
        }
        let leader = leadership.leader.map(|(node, _)| node);
        let holds_lease = self.raft.lease().is_valid(self.clock.monotonic());
        let keys: Vec<_> = self.keyring.ring().accepted().copied().collect();
        let newest = keys.last().map(ClusterKey::id).unwrap_or_default();
        // Only the leader knows the membership for certain. Other nodes send keys only to the
        // leader.
        let may_send_keys = |node| holds_lease && (leader == Some(self.me) || leader == Some(node));
        let others = leadership.members.keys().filter(|node| **node != self.me);
        let queries = others.map(|node| {
            self.sync_peer(*node, &newest, if may_send_keys(*node) { &keys } else { &[] })
        });
        let status = join_all(queries).await;
        let is_done = |status: &Option<KeyringStatus>| {
            status.as_ref().is_some_and(|status| {
                status.accepted.len() == 1 && status.accepted.contains(&newest)
            })
        };
        let pending_nodes =
            status.iter().filter(|(_, status)| !is_done(status)).map(|(node, _)| *node).collect();
        self.pending_nodes.send_replace(pending_nodes);
        self.change(move |ring| {
            let status: Vec<_> = status.into_iter().map(|(_, status)| status).collect();
            ring.advance(&status);
        })
        .await
    }
}

/// How often the other members are polled during a rotation.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);
