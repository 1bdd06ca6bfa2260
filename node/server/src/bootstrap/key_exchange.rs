//! Exchanges the cluster's key while all goes on: tells the new one to members that lack it, and asks them how
//! far they are. Who takes and who speaks which key is decided in [`ClusterKeys`].
//!
//! An exchange has not ended before all members take part: until then the old key is good, and whoever has it
//! could try to get the new one. So that is told to nobody who asks: the leader takes it to the members, where
//! they are; and a member asks back, where that is, whoever brings one.

use std::collections::BTreeSet;
use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use holdline_admin::cluster_api::{ClusterApiError, KeyApi, KeyError, KeyStatus};
use holdline_cluster::forward::{QueryRejection, Forwarder};
use holdline_config::ClusterKey;
use holdline_model::{CertifiedNode, NodeId};
use holdline_raft::{RaftHandle, offload};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::links::PeerLinks;
use crate::admin_backend::api::NodeApi;
use crate::clock::Clock;
use crate::node_runner::NodeContext;
use crate::trust::{ClusterKeyring, ClusterKeys, Revocations, RingFacts};

/// The keys of this node and of the others. Clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct KeyExchange {
    pub(crate) me: NodeId,
    pub(crate) keyring: ClusterKeyring,
    pub(crate) book: Revocations,
    forwarder: Forwarder,
    pub(crate) raft: RaftHandle,
    pub(crate) clock: Clock,
    tasks: TaskTracker,
    /// Members that have not said that they take the newest key, and no other.
    pending_nodes: watch::Sender<BTreeSet<NodeId>>,
}

/// What a node asks another: to take these keys, if any, and to say what it has.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyQuestion {
    cluster_keys: Vec<String>,
}

impl KeyExchange {
    /// Takes part in each exchange until `halt` is cancelled.
    pub(super) fn start(
        context: &NodeContext,
        links: &PeerLinks,
        raft: &RaftHandle,
        forwarder: &Forwarder,
        halt: &CancellationToken,
    ) -> Self {
        let exchange = Self {
            me: context.config.node.id,
            keyring: links.keyring.clone(),
            book: links.book(),
            forwarder: forwarder.clone(),
            raft: raft.clone(),
            clock: context.clock.clone(),
            tasks: context.tasks.clone(),
            pending_nodes: watch::Sender::default(),
        };
        context.tasks.spawn(exchange.clone().run(halt.clone()));
        exchange
    }

    /// Answers another node.
    pub(crate) async fn answer(
        &self,
        from: Option<CertifiedNode>,
        question: &[u8],
    ) -> Result<Bytes, QueryRejection> {
        let refused = |reason: &str| QueryRejection { reason: reason.to_owned() };
        let KeyQuestion { cluster_keys } = serde_json::from_slice(question).map_err(|_| {
            refused("unknown key rotation request: run the same Holdline version on both nodes")
        })?;
        let keys: Result<Vec<_>, _> =
            cluster_keys.iter().map(|key| ClusterKey::read(key)).collect();
        let mut keys = keys.map_err(|_| refused("the request contains an invalid key"))?;
        if !keys.is_empty() {
            let from =
                from.ok_or_else(|| refused("a key is accepted only over an encrypted connection"))?;
            let said = self.ask(from.0, &[]).await;
            let said =
                said.ok_or_else(|| refused("cannot reach the node that sent the key"))?;
            keys.retain(|key| said.taken.contains(&key.id()));
            let learnt = self.change(move |ring| keys.into_iter().for_each(|key| ring.learn(key)));
            learnt.await.map_err(|error| refused(&format!("cannot store the key: {error}")))?;
        }
        let said = serde_json::to_vec(&self.keyring.ring().said());
        said.map(Bytes::from).map_err(|error| refused(&error.to_string()))
    }

    async fn ask(&self, node: NodeId, keys: &[ClusterKey]) -> Option<RingFacts> {
        let cluster_keys = keys.iter().copied().map(ClusterKey::to_text).collect();
        let question = serde_json::to_vec(&KeyQuestion { cluster_keys }).ok()?;
        let answer = self.forwarder.query(node, question.into()).await.ok()?;
        serde_json::from_slice(&answer).ok()
    }

    async fn change(&self, act: impl FnOnce(&mut ClusterKeys) + Send + 'static) -> io::Result<()> {
        let keyring = self.keyring.clone();
        offload(&self.tasks, move || keyring.change(act)).await.map_err(io::Error::other)?
    }

    async fn run(self, stop: CancellationToken) {
        let mut ring = self.keyring.watch();
        let exchanges = async {
            while ring.wait_for(ClusterKeys::is_changing).await.is_ok() {
                self.raft.suspend_admission(true);
                while self.keyring.ring().is_changing() || !self.pending_nodes.borrow().is_empty() {
                    if let Err(error) = self.go_on().await {
                        warn!(
                            event = "key.write_failed", %error,
                            "cannot store the cluster keys; retrying"
                        );
                    }
                    tokio::time::sleep(EVERY).await;
                }
                self.raft.suspend_admission(false);
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = exchanges => {}
        }
    }

    /// What a member says, after it was told the keys if it lacks the newest.
    async fn hear(
        &self,
        node: NodeId,
        newest: &str,
        keys: &[ClusterKey],
    ) -> (NodeId, Option<RingFacts>) {
        let said = self.ask(node, &[]).await;
        let lacks = said.as_ref().is_some_and(|said| !said.taken.contains(newest));
        let said = if lacks && !keys.is_empty() { self.ask(node, keys).await } else { said };
        (node, said)
    }

    async fn go_on(&self) -> io::Result<()> {
        let leadership = self.raft.leadership().borrow().clone();
        if !leadership.members.contains_key(&self.me) {
            // It has not heard yet who the members are: it is not alone.
            return Ok(());
        }
        let leader = leadership.leader.map(|(node, _)| node);
        let is_sure = self.raft.lease().is_valid(self.clock.monotonic());
        let keys: Vec<_> = self.keyring.ring().taken().copied().collect();
        let newest = keys.last().map(ClusterKey::id).unwrap_or_default();
        // Only the leader knows for certain who is a member; it hears of a key from whoever has it.
        let tells = |node| is_sure && (leader == Some(self.me) || leader == Some(node));
        let others = leadership.members.keys().filter(|node| **node != self.me);
        let asked =
            others.map(|node| self.hear(*node, &newest, if tells(*node) { &keys } else { &[] }));
        let said = join_all(asked).await;
        let is_done = |said: &Option<RingFacts>| {
            said.as_ref().is_some_and(|it| it.taken.len() == 1 && it.taken.contains(&newest))
        };
        let pending_nodes =
            said.iter().filter(|(_, said)| !is_done(said)).map(|(node, _)| *node).collect();
        self.pending_nodes.send_replace(pending_nodes);
        self.change(move |ring| {
            let said: Vec<_> = said.into_iter().map(|(_, said)| said).collect();
            ring.advance(&said);
        })
        .await
    }
}

#[async_trait]
impl KeyApi for NodeApi {
    fn cluster_key(&self) -> KeyStatus {
        let keys = &self.peer_service.keys;
        let pending_nodes = keys.pending_nodes.borrow().clone();
        let RingFacts { spoken, taken } = keys.keyring.ring().said();
        KeyStatus { active: spoken, accepted: taken, pending_nodes }
    }

    async fn rotate_key(&self) -> Result<(), ClusterApiError> {
        let keys = &self.peer_service.keys;
        if !self.raft.lease().is_valid(self.clock.monotonic()) {
            return Err(ClusterApiError::NoQuorum);
        }
        if keys.keyring.ring().is_changing() {
            return Err(KeyError::Changing.into());
        }
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(|error| KeyError::Io(io::Error::other(error)))?;
        keys.change(move |ring| ring.begin(random)).await.map_err(KeyError::Io)?;
        Ok(())
    }
}

/// How often the others are asked while a key is exchanged.
const EVERY: std::time::Duration = std::time::Duration::from_millis(200);
