//! Applies committed entries to the state.
//!
//! The entries that openraft delivers together form one batch, which also records the last applied
//! log ID. Only after its commit do proposers get their replies and subscribers their actions. The
//! commit changes only memory, unless it has to wait for an overdue checkpoint.
//!
//! Apply shares its threads with the heartbeats and the lease. The frequent commands are quick, and a
//! backlog of them yields after each batch. Any other command may touch thousands of records, so it
//! first hands the thread's tasks to another thread, which would cost too much for every call.
//!
//! Invariant: a storage error or an undecodable entry stops Raft (see [`crate::RaftHandle::fatal`])
//! and leaves the applied index before that entry. A command that decodes but is invalid gets a
//! rejection as its reply.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use holdline_apply::{Action, apply_proposal};
use holdline_metrics::{Counter, Histogram};
use holdline_model::Command;
use holdline_storage::{StateBatch, StateStore};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::oneshot;

use crate::applied::{AppliedEffect, Publisher};
use crate::clock;
use crate::offload::{hand_over, in_place};
use crate::store::crash::applying;
use crate::store::decode;
use crate::store::mark::{from_bytes, to_bytes};
use crate::store::snapshot::{SnapshotBuilder, Snapshots};
use crate::store::waiters::{AppliedBatch, Waiters};
use crate::types::{
    CommandBatch, LogId, Replies, Snapshot, SnapshotData, SnapshotMeta, StoredMembership,
    TypeConfig,
};

/// openraft's state machine, implemented on [`StateStore`].
#[derive(Debug)]
pub(crate) struct StateMachine {
    state: Arc<StateStore>,
    snapshots: Snapshots,
    applied: Publisher,
    waiters: Waiters,
    commands: Counter,
    seconds: Histogram,
}

/// Entries that are applied but not yet written.
struct ApplyWork {
    batch: StateBatch,
    /// The last entry.
    last: LogId,
    entries: usize,
    commands: usize,
    /// Whether one of the commands is not known to be quick.
    may_be_slow: bool,
    replies: Vec<(ApplyResponder<TypeConfig>, Replies)>,
    watched: Vec<(oneshot::Sender<AppliedBatch>, AppliedBatch)>,
    actions: Vec<Action>,
}

/// A batch is written once its entries and commands add up to this number.
const BATCH_SIZE: usize = 1_024;

impl StateMachine {
    pub(crate) fn new(
        state: Arc<StateStore>,
        snapshots: Snapshots,
        applied: Publisher,
        waiters: Waiters,
    ) -> Self {
        let commands = holdline_metrics::applied_commands_total();
        let seconds = holdline_metrics::apply_duration_seconds();
        Self { state, snapshots, applied, waiters, commands, seconds }
    }

    fn begin(&self, last: LogId) -> ApplyWork {
        let batch = self.state.batch();
        ApplyWork {
            batch,
            last,
            entries: 0,
            commands: 0,
            may_be_slow: false,
            replies: Vec::new(),
            watched: Vec::new(),
            actions: Vec::new(),
        }
    }

    /// Starts the digest of the state after entry `index`, which must be the last one committed. Returns
    /// as soon as later commits cannot affect it. A node that fails here is merely not compared.
    async fn start_digest(&self, index: u64, history_end: u64) {
        let failed = |error: &dyn std::error::Error| {
            tracing::warn!(
                event = "replica_check.failed", %error,
                "cannot compute the digest of the state, so this node is not compared"
            );
        };
        let state = self.state.reader();
        let started = hand_over(&self.snapshots.tasks, move |release, slow_down| {
            let resume = || drop(release);
            if let Err(error) = state.compute_digest(index, history_end, resume, slow_down) {
                failed(&error);
            }
        });
        if let Err(error) = started.await {
            failed(&error);
        }
    }

    /// Writes the batch, replies to the proposers, and publishes the actions.
    fn finish(&self, mut work: ApplyWork) -> io::Result<()> {
        let mark = to_bytes(&work.last)?;
        work.batch.count_commands(work.entries + work.commands);
        let may_be_slow = work.may_be_slow || self.state.is_checkpoint_overdue();
        let commit = || applying(work.last.index, || work.batch.commit(&mark));
        in_place(may_be_slow, commit).map_err(io::Error::other)?;
        self.commands.increment(work.commands as u64);
        for (responder, replies) in work.replies {
            responder.send(replies);
        }
        for (to, applied) in work.watched {
            let _no_longer_watched = to.send(applied);
        }
        self.applied.advance();
        work.actions
            .into_iter()
            .for_each(|action| self.applied.publish(AppliedEffect::Action(action)));
        Ok(())
    }
}

impl ApplyWork {
    fn add(
        &mut self,
        entry: crate::types::LogEntry,
        responder: Option<ApplyResponder<TypeConfig>>,
        waiters: &Waiters,
    ) -> io::Result<()> {
        self.last = entry.log_id();
        self.entries += 1;
        let replies = match entry.payload {
            EntryPayload::Blank => Replies::default(),
            EntryPayload::Normal(batch) => {
                let replies = self.apply(&batch)?;
                if let Some(to) = waiters.applying(&batch) {
                    let index = self.last.index;
                    self.watched.push((to, AppliedBatch { index, replies: replies.clone() }));
                }
                replies
            }
            EntryPayload::Membership(membership) => {
                let stored = StoredMembership::new(Some(self.last), membership);
                self.batch.put_membership(&to_bytes(&stored)?);
                Replies::default()
            }
        };
        self.replies.extend(responder.map(|responder| (responder, replies)));
        Ok(())
    }

    fn apply(&mut self, batch: &CommandBatch) -> io::Result<Replies> {
        let index = self.last.index;
        let proposal = decode::proposal(index, batch)?;
        let may_be_slow = !proposal.commands.iter().all(|(_, command)| is_quick(command));
        self.may_be_slow |= may_be_slow;
        let apply = || apply_proposal(&mut self.batch, index, &proposal, &mut self.actions);
        let replies = in_place(may_be_slow, apply).map_err(io::Error::other)?;
        match &replies {
            Some(replies) => self.commands += replies.len(),
            None => {
                holdline_metrics::proposals_expired_total().increment(batch.commands.len() as u64);
            }
        }
        Ok(Replies(replies))
    }
}

const fn requested_digest(action: &Action) -> Option<u64> {
    if let Action::DigestRequested { history_end } = action { Some(*history_end) } else { None }
}

/// Returns whether a command comes with the traffic, and changes only a few records.
pub(crate) const fn is_quick(command: &Command) -> bool {
    matches!(
        command,
        Command::Call(_)
            | Command::ClosingCall(_)
            | Command::Register(_)
            | Command::Standalone(_)
            | Command::Media(_)
            | Command::LeaseTokens(_)
    )
}

impl StateMachine {
    async fn apply_entries<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let started = clock::now();
        let mut work: Option<ApplyWork> = None;
        while let Some((entry, responder)) = entries.try_next().await? {
            let current = work.get_or_insert_with(|| self.begin(entry.log_id()));
            let earlier = current.actions.len();
            applying(entry.log_id.index, || current.add(entry, responder, &self.waiters))?;
            let index = current.last.index;
            let history_end = current.actions.iter().skip(earlier).find_map(requested_digest);
            if (history_end.is_some() || current.entries + current.commands >= BATCH_SIZE)
                && let Some(full) = work.take()
            {
                self.finish(full)?;
                if let Some(history_end) = history_end {
                    self.start_digest(index, history_end).await;
                }
                // A long backlog must not delay heartbeats and lease renewals on this thread.
                tokio::task::yield_now().await;
            }
        }
        if let Some(rest) = work {
            self.finish(rest)?;
        }
        self.seconds.record(clock::now() - started);
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.state.applied().map(|mark| from_bytes(&mark)).transpose()?;
        let membership = self.state.membership().map_err(io::Error::other)?;
        let membership = membership.map(|bytes| from_bytes(&bytes)).transpose()?;
        Ok((applied, membership.unwrap_or_default()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        holdline_metrics::APPLY_CPU.measure(self.apply_entries(entries)).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(&self.state, &self.snapshots)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        self.snapshots.install(&self.state, snapshot).await?;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        self.applied.publish(AppliedEffect::Replaced { index });
        self.applied.advance();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.snapshots.current().await?;
        if current.is_some() || !self.snapshots.has_corrupt_snapshot() {
            return Ok(current);
        }
        // Rebuild now, or followers that need a snapshot would wait for the next scheduled one.
        tracing::warn!(
            event = "snapshot.damaged",
            "the newest snapshot is corrupt; building a new one"
        );
        self.snapshots.build_if_space(&self.state).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use holdline_model::{GroupId, NodeId};
    use holdline_storage::engine::{
        Durability, EngineBatch, EngineError, KeyRange, Read, ScanOrder, Visit,
    };
    use holdline_storage::{Engine, MemoryEngine, SnapshotStore, Table};
    use openraft::impls::leader_id_adv::LeaderId;
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::types::LogEntry;

    /// An engine whose writes block until another task has run.
    #[derive(Debug)]
    struct SlowToWrite(MemoryEngine);

    impl Read for SlowToWrite {
        fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
            self.0.get(table, key)
        }

        fn scan(
            &self,
            table: Table,
            range: KeyRange<'_>,
            direction: ScanOrder,
            visit: Visit<'_>,
        ) -> Result<(), EngineError> {
            self.0.scan(table, range, direction, visit)
        }
    }

    impl Engine for SlowToWrite {
        fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
            let (ran, has_run) = sync_channel(1);
            TaskTracker::new().spawn(async move { ran.send(()).unwrap() });
            has_run.recv_timeout(Duration::from_secs(10)).expect("another task runs");
            self.0.write(batch, durability)
        }

        fn view(&self) -> Box<dyn Read + '_> {
            self.0.view()
        }

        fn flush_state(&self) -> Result<(), EngineError> {
            self.0.flush_state()
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_bulk_command_does_not_block_the_only_thread_of_the_lease() {
        let directory = tempfile::TempDir::new().unwrap();
        let store = SnapshotStore::open(directory.path()).unwrap();
        let engine = Arc::new(SlowToWrite(MemoryEngine::new()));
        let state = Arc::new(StateStore::open(engine, GroupId(0), &store).unwrap().unbuffered());
        let snapshots = Snapshots::new(store, GroupId(0), TaskTracker::new());
        let waiters = Waiters::new(NodeId(1));
        let mut machine =
            StateMachine::new(Arc::clone(&state), snapshots, Publisher::default(), waiters);
        let noop = holdline_codec::encode_command(&Command::Noop);
        let commands = vec![(1, noop.unwrap().into())];
        let batch = CommandBatch { commands, ..CommandBatch::default() };
        let id = LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, 1);
        let entry: EntryResponder<TypeConfig> =
            (LogEntry::new(id, EntryPayload::Normal(batch)), None);
        let entries = futures::stream::iter([io::Result::Ok(entry)]);
        let applied = TaskTracker::new().spawn(async move { machine.apply(entries).await });
        applied.await.unwrap().unwrap();
        assert!(state.applied().is_some());
    }
}
