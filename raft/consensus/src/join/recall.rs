//! Whether a node's disk was set back: to a snapshot of its machine, or to an older copy.
//!
//! What it had acknowledged since counted towards majorities, and what it had voted may not be voted again. The node
//! cannot see that this is gone, but others can: each node tells the others once a second how many writes of its log it
//! has synced, and they keep the number in memory. A node that starts asks them before it takes part in Raft. Has one of
//! them heard of more, the leader takes its vote away, and it comes back as one that lost its data.
//!
//! It waits for a majority, which nothing is decided without anyway, or for the leader. Others answer before they
//! take part themselves, so that nodes that start together do not wait for each other. If all of them were set back
//! and started, nobody remembers anything, and they go on with what they have.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use holdline_model::NodeId;
use holdline_storage::SyncedWrites;
use tokio::time::{sleep, timeout};

use crate::join::{Bootstrap, Dismissal, RecallAnswer, RecallAsk};

/// What the other members have said of their stores. Clones share it. A field lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreMemory(Arc<Mutex<BTreeMap<NodeId, Vec<SyncedWrites>>>>);

impl StoreMemory {
    /// Whether a node has said anything of its store.
    pub(super) fn knows(&self, node: NodeId) -> bool {
        self.lock().contains_key(&node)
    }

    /// Notes what a node says of its store, and whether there was more once.
    pub(super) fn remembers_more(&self, node: NodeId, said: SyncedWrites) -> bool {
        let mut all = self.lock();
        let stores = all.entry(node).or_default();
        let known = stores.iter().position(|known| known.store == said.store);
        let is_latest = known.is_none_or(|at| at + 1 == stores.len());
        match known.and_then(|at| stores.get_mut(at)) {
            // The node has had another store since.
            Some(_) if !is_latest => true,
            Some(known) => {
                let had = known.count;
                known.count = had.max(said.count);
                had > said.count
            }
            None => {
                if stores.len() >= STORES {
                    stores.remove(0);
                }
                stores.push(said);
                false
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<SyncedWrites>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
impl StoreMemory {
    /// Forgets what a node has said.
    pub(crate) fn forget(&self, node: NodeId) {
        self.lock().remove(&node);
    }

    /// How many writes a node has said that its store has.
    pub(crate) fn count(&self, node: NodeId) -> u64 {
        let all = self.lock();
        all.get(&node).and_then(|stores| stores.last()).map_or(0, |known| known.count)
    }
}

/// Asks the others until a node with a log may take part in Raft, or has to come back without it.
pub(crate) async fn recall(bootstrap: &Bootstrap) {
    // Then the membership in the log is known.
    let _running = bootstrap.raft.with_raft_state(|_| ()).await;
    let mut rounds = 0_u32;
    loop {
        let voters = bootstrap.voters();
        if is_enough(bootstrap.me, &voters, &[]) {
            return bootstrap.open();
        }
        let answers = bootstrap.ask_what_they_remember().await;
        if let Some(by) = answers.iter().find(|answer| answer.remembers_more) {
            return bootstrap.lose_store(by.node).await;
        }
        if is_enough(bootstrap.me, &voters, &answers) {
            return bootstrap.open();
        }
        rounds = rounds.wrapping_add(1);
        if rounds.is_multiple_of(LOG_EVERY) {
            let answered = answers.len();
            tracing::info!(
                event = "storage.rollback_check_waiting",
                voters = voters.len(),
                answered,
                "waiting until a majority answers"
            );
        }
        sleep(PAUSE).await;
    }
}

/// Goes on telling the others how much is durable here, and stops the node if one of them remembers more.
pub(crate) async fn tell(bootstrap: &Bootstrap) {
    loop {
        let answers = bootstrap.ask_what_they_remember().await;
        if let Some(by) = answers.iter().find(|answer| answer.remembers_more) {
            let why = format!(
                "this node's store was set back while it ran, as node {} remembers: start it again, and it gets everything from the others",
                by.node
            );
            bootstrap.dismissed.send_replace(Some(Dismissal::TurnedAway(why)));
            return;
        }
        sleep(TELL_EVERY).await;
    }
}

impl Bootstrap {
    /// Who votes, as far as this node knows.
    fn voters(&self) -> BTreeSet<NodeId> {
        let known = self.observer.leadership().voters;
        if known.is_empty() { self.members.keys().copied().collect() } else { known }
    }

    /// Where others may be, and who, if that is known.
    fn others(&self) -> BTreeMap<SocketAddr, Option<NodeId>> {
        let mut others: BTreeMap<_, _> = self.seeds.iter().map(|seed| (*seed, None)).collect();
        let first = self.members.iter().map(|(node, member)| (member.rpc, Some(*node)));
        others.extend(first);
        let members = self.observer.leadership().members;
        others.extend(members.into_iter().map(|(node, address)| (address, Some(node))));
        others.retain(|address, node| *address != self.joining.rpc && *node != Some(self.me));
        others
    }

    async fn ask_what_they_remember(&self) -> Vec<RecallAnswer> {
        let synced = self.log.synced();
        let limit = self.peers.tuning().lease * 2;
        let asked = self.others().into_iter().map(|(address, node)| async move {
            if node.is_some_and(|node| self.peers.is_cut(node)) {
                return None;
            }
            let ask = RecallAsk { cluster: self.cluster, from: self.me, synced };
            let mut door = self.peers.door(address);
            Some(timeout(limit, door.recall(ask)).await.ok()?.ok()?.into_inner())
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The store is older than it was. It is kept until the leader has taken this node's vote away: if most nodes were
    /// set back, nobody leads, and what they have may be all there is.
    async fn lose_store(&self, by: NodeId) {
        holdline_metrics::storage_rollbacks_total().increment(1);
        let what = format!(
            "it is older than node {by} remembers it: this machine was set back to a snapshot, or an older copy was put back"
        );
        tracing::error!(
            event = "storage.rollback_detected",
            store = what,
            "this node has lost what it had promised to keep, and waits to come back as a learner; if all machines were set back, restart all nodes"
        );
        let dismissal = match self.ask_to_come_back(true).await {
            Ok(()) => Dismissal::SetBack(what),
            Err(error) => Dismissal::TurnedAway(error.to_string()),
        };
        self.dismissed.send_replace(Some(dismissal));
    }
}

/// Whether nobody else has to be asked: a majority has answered, this node included, or the leader.
fn is_enough(me: NodeId, voters: &BTreeSet<NodeId>, answers: &[RecallAnswer]) -> bool {
    let known: BTreeSet<_> = answers.iter().map(|answer| answer.node).chain([me]).collect();
    let answered = known.intersection(voters).count();
    answered * 2 > voters.len() || answers.iter().any(|answer| answer.leads)
}

/// So many stores of one node are remembered.
const STORES: usize = 8;
const PAUSE: Duration = Duration::from_millis(50);
const LOG_EVERY: u32 = 100;
const TELL_EVERY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn said(store: u64, count: u64) -> SyncedWrites {
        SyncedWrites { store, count }
    }

    #[test]
    fn a_store_that_has_less_than_it_had_or_was_given_up_is_known() {
        let memory = StoreMemory::default();
        let more = |store, count| memory.remembers_more(NodeId(2), said(store, count));
        assert!(!more(7, 10) && !more(7, 10) && !more(7, 11));
        assert!(more(7, 10));
        assert!(more(7, 10), "it stays known");
        assert!(!memory.remembers_more(NodeId(3), said(7, 1)), "another node's");
        assert!(!more(8, 1), "an exchanged disk");
        assert!(more(7, 500), "the store of before");
        assert!(!more(8, 1));
        assert!((100..200).all(|store| !more(store, 1)));
        assert_eq!(memory.lock()[&NodeId(2)].len(), STORES);
    }

    #[test]
    fn a_majority_or_the_leader_is_enough() {
        let answer =
            |node, leads| RecallAnswer { node: NodeId(node), leads, remembers_more: false };
        let enough = |voters: u64, answers: &[RecallAnswer]| {
            is_enough(NodeId(1), &(1..=voters).map(NodeId).collect(), answers)
        };
        assert!(enough(1, &[]) && !enough(2, &[]) && !enough(3, &[]));
        assert!(enough(3, &[answer(2, false)]) && !enough(5, &[answer(2, false)]));
        assert!(!enough(5, &[answer(2, false), answer(2, false)]), "each counts once");
        assert!(!enough(3, &[answer(9, false)]), "a stranger does not count");
        assert!(enough(5, &[answer(9, true)]), "all others were exchanged meanwhile");
        let others = (2..=4).map(NodeId).collect();
        assert!(!is_enough(NodeId(1), &others, &[answer(2, false)]), "a learner has no vote");
    }
}
