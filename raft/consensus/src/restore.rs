//! Turns the state from a backup into the initial state of a new cluster, with new members,
//! reassigned slots and no calls.
//!
//! One node is restored, as if it had installed a snapshot: it has an applied index and a
//! membership, an empty log, and a vote in the backup's term, so that the next election uses a later
//! term. It then founds the new cluster (see `join`), and the other members copy its state.
//!
//! A CDR's ID is its log index. Restores of the same backup cannot know of each other, so the new
//! log starts at an index that is derived from the time, and that grows faster than any log. The
//! indexes from there on are the cluster's *generation*. If a wrong clock has put the backup's
//! indexes ahead of the time, the new log starts above them by the age of the backup.
//!
//! No CDR is restored, so the time does not depend on their number. Their range is recorded as
//! *awaited*, and is a gap on every node until it is loaded into the running cluster.
//!
//! Calls that were active in the backup are ended as of the backup time, because their fate since
//! then is unknown. Each gets a CDR, but no BYE is sent. Tombstones are removed.
//!
//! Invariants:
//! - No call is billed beyond the time of the backup.
//! - No token that was revoked after the backup is valid.
//! - The retention purges nothing until an administrator resumes it.
//! - New CDR IDs are higher than those in the backup, and than those of every earlier restore
//!   (of the same backup, if its indexes are ahead of the time).

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use holdline_apply::{LogPosition, apply, expire_tombstones};
use holdline_model::access::AuthToken;
use holdline_model::replica_check::ReplicaChecks;
use holdline_model::tenant::{TenantChunk, TenantRecord};
use holdline_model::{
    Ancestor, CallChange, CallCommand, CallRecord, CdrRange, ClockReading, ClusterId,
    ClusterRecord, Command, ConfigVersion, End, EndReason, Fail, GroupId, HangupBy, KeyedRecords,
    Millis, NodeId, NodeRole, OwnerSpan, Phase, Reply, SlotRecord, State as _, TransferReason,
    limits,
};
use holdline_storage::{
    Engine, LogOptions, LogStore, SnapshotStore, StateBatch, StateReader, StateStore,
};
use openraft::Membership;

use crate::store::mark::{from_bytes, to_bytes};
use crate::types::{LogId, Member, StoredMembership, Vote};
use crate::wire::CLOCK_LIMIT;
use crate::{RaftHandle, withdrawals};

/// The input of a restore.
#[derive(Debug)]
pub struct Restore<'a> {
    /// An engine that holds exactly the state of the backup, without CDRs.
    pub engine: Arc<dyn Engine>,
    /// An empty snapshot directory.
    pub snapshots: &'a SnapshotStore,
    pub group: GroupId,
    /// The ID of the new cluster: a random number.
    pub cluster: ClusterId,
    /// The members of the new cluster.
    pub members: BTreeMap<NodeId, Member>,
    /// Whether the old cluster may still be running. Its addresses are then not inherited, and its nodes
    /// are not contacted.
    pub is_copy: bool,
    /// The configuration versions that replace the backup's, encrypted with the new cluster's key.
    pub configs: Vec<ConfigVersion>,
    /// The auth tokens that replace the backup's in the same way.
    pub auth_tokens: Vec<AuthToken>,
    /// The rows of tenants, and the chunks of unfinished imports, that do so too.
    pub tenants: KeyedRecords<TenantRecord>,
    pub tenant_chunks: KeyedRecords<TenantChunk>,
    /// When the backup was taken.
    pub at: ClockReading,
    /// The current time, which determines the generation.
    pub now: Millis,
    /// Whether `now` is correct even if it is earlier than `at`.
    pub trust_clock: bool,
    /// The CDRs that the cluster retained at the time of the backup.
    pub cdrs: CdrRange,
    /// The last state of the cluster that was backed up, if that is known.
    pub later: Option<StateReader>,
}

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The applied index of the restored state.
    pub index: u64,
    /// The number of calls that were ended.
    pub calls_ended: u64,
    /// The number of slots that were reassigned because their owner or preferred owner is not a
    /// member.
    pub slots_reassigned: u64,
    /// The number of API tokens that have expired, because they may have been revoked.
    pub tokens_suspended: u64,
}

/// The reason why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Storage failed, or the records are inconsistent.
    #[error("cannot restore the state from the backup: {0}")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the backup is from a cluster that was never formed")]
    NotFormed,
    #[error(
        "this host's clock is {0}, so the new CDR IDs might not be unique: set the clock (NTP), \
         then restore again"
    )]
    Clock(&'static str),
    #[error(
        "this host's clock is earlier than the time of the backup, so the new CDR IDs might not be \
         unique: set the clock (NTP), or pass --trust-clock if the backup's date is the wrong one"
    )]
    FutureBackup,
    #[error("cannot withdraw a token or an erased record of the backup: {0:?}")]
    Withdrawal(holdline_model::Rejection),
    #[error("cannot end call {call} from the backup: {reply:?}")]
    Call { call: holdline_model::CallId, reply: Reply },
}

impl Restore<'_> {
    /// Performs the restore and makes it durable. Blocks on the disk.
    ///
    /// # Errors
    /// See [`RestoreError`]. The engine's contents are unusable after an error.
    pub fn run(self) -> Result<Restored, RestoreError> {
        let store = StateStore::open(Arc::clone(&self.engine), self.group, self.snapshots)
            .map_err(storage)?;
        let applied = store.applied().ok_or(RestoreError::NotFormed)?;
        let applied: LogId = from_bytes(&applied).map_err(storage)?;
        let formed_at = formation_time(self.now, self.at.utc(), applied.index, self.trust_clock)?;
        let first = LogId::new(applied.leader_id, first_index_at(formed_at));
        let mut batch = store.batch();
        let cluster = batch.cluster().map_err(storage)?.ok_or(RestoreError::NotFormed)?;
        let ancestor = Ancestor { cluster: cluster.cluster, end: self.cdrs.to, at: self.at.utc() };
        self.take_members(&mut batch, ClusterRecord { formed_at, ..cluster })?;
        self.configs.iter().try_for_each(|config| batch.put_config(config)).map_err(storage)?;
        for (key, _) in batch.scan_keyed::<AuthToken>(&[], usize::MAX).map_err(storage)? {
            batch.delete_keyed::<AuthToken>(&key).map_err(storage)?;
        }
        for token in &self.auth_tokens {
            batch.put_keyed(token.tenant.as_bytes(), token).map_err(storage)?;
        }
        for (key, row) in &self.tenants {
            batch.put_keyed(key, row).map_err(storage)?;
        }
        for (key, chunk) in &self.tenant_chunks {
            batch.put_keyed(key, chunk).map_err(storage)?;
        }
        let mut retention = batch.cdr_retention().map_err(storage)?;
        retention.restore_from(ancestor);
        batch.put_cdr_retention(&retention).map_err(storage)?;
        // They describe the members of the old cluster.
        batch.delete_keyed::<ReplicaChecks>(&[]).map_err(storage)?;
        let slots_reassigned = self.reassign_slots(&mut batch)?;
        commit(batch, &applied)?;
        store.reader().await_cdrs().map_err(storage)?;
        let (mut index, calls_ended) = self.end_calls(&store, &first)?;
        let withdrawals = match &self.later {
            Some(later) => withdrawals::repetitions(&store.reader(), later, self.cdrs.to),
            None => withdrawals::suspensions(&store.reader(), self.at.now.min(self.at.utc())),
        };
        let withdrawals = withdrawals.map_err(storage)?;
        let tokens_suspended = if self.later.is_some() { 0 } else { withdrawals.len() as u64 };
        for command in withdrawals {
            index += 1;
            let mut batch = store.batch();
            let command = Command::Access(Box::new(command));
            let position = LogPosition { index, position: 0 };
            let reply = apply(&mut batch, position, &command, &mut Vec::new()).map_err(storage)?;
            if let Reply::Rejected(rejection) = reply {
                return Err(RestoreError::Withdrawal(rejection));
            }
            commit(batch, &LogId::new(applied.leader_id, index))?;
        }
        index += 1;
        let last = LogId::new(applied.leader_id, index);
        let voters = self.members.keys().copied().collect();
        let membership = Membership::new(vec![voters], self.members.clone()).map_err(storage)?;
        let stored = StoredMembership::new(Some(last), membership);
        let mut batch = store.batch();
        batch.put_membership(&to_bytes(&stored).map_err(storage)?);
        commit(batch, &last)?;
        store.flush().map_err(storage)?;
        self.begin_log(&last)?;
        Ok(Restored { index, calls_ended, slots_reassigned, tokens_suspended })
    }

    /// Sets the new cluster ID, and clears anything that the old cluster recorded against the new
    /// members' IDs, such as a removal.
    fn take_members(
        &self,
        batch: &mut StateBatch,
        mut cluster: ClusterRecord,
    ) -> Result<(), RestoreError> {
        cluster.cluster = self.cluster;
        cluster.roster.entries.retain(|entry| !self.members.contains_key(&entry.node));
        batch.put_cluster(&cluster).map_err(storage)?;
        for mut node in batch.nodes().map_err(storage)? {
            let is_member = self.members.contains_key(&node.node);
            if is_member {
                node.removed = None;
            }
            if self.is_copy {
                node.sip.clear();
                node.listeners.clear();
                if let Some(member) = self.members.get(&node.node) {
                    node.rpc = member.rpc.clone();
                    node.gossip = member.rpc.socket().unwrap_or(node.gossip);
                } else {
                    node.removed.get_or_insert(holdline_model::Removal {
                        at: self.at.now,
                        successor: None,
                    });
                }
            }
            batch.put_node(&node).map_err(storage)?;
        }
        Ok(())
    }

    /// Reassigns the slots of non-members to members, round-robin.
    fn reassign_slots(&self, batch: &mut StateBatch) -> Result<u64, RestoreError> {
        let owners = self.members.iter().filter(|(_, member)| member.role != NodeRole::Witness);
        let mut successors = owners.map(|(node, _)| *node).collect::<Vec<_>>().into_iter().cycle();
        let mut reassigned = 0;
        for slot in batch.slots().map_err(storage)? {
            let is_ours = |node| self.members.contains_key(&node);
            if is_ours(slot.preferred_owner) && is_ours(slot.owner) {
                continue;
            }
            let Some(successor) = successors.next() else { break };
            let preferred_owner =
                if is_ours(slot.preferred_owner) { slot.preferred_owner } else { successor };
            batch.put_slot(&self.handed_to(slot, preferred_owner)).map_err(storage)?;
            reassigned += 1;
        }
        Ok(reassigned)
    }

    fn handed_to(&self, mut slot: SlotRecord, node: NodeId) -> SlotRecord {
        slot.preferred_owner = node;
        slot.owner = node;
        slot.epoch.0 += 1;
        let epoch = slot.epoch;
        let since = self.at.now;
        let reason = TransferReason::Failure;
        slot.history.push(OwnerSpan { node, epoch, since, reason });
        let excess = slot.history.len().saturating_sub(limits::SLOT_HISTORY);
        slot.history.drain(..excess);
        slot
    }

    /// Ends all calls and removes their tombstones. Returns the last index used and the number of
    /// calls.
    fn end_calls(&self, store: &StateStore, applied: &LogId) -> Result<(u64, u64), RestoreError> {
        let reader = store.reader();
        let mut index = applied.index;
        let mut ended = 0;
        for slot in reader.slots() {
            let mut up = Vec::new();
            reader
                .for_each_call(slot.slot, |call| {
                    up.extend((call.phase != Phase::Finished).then_some(call));
                    ControlFlow::Continue(())
                })
                .map_err(storage)?;
            for chunk in up.chunks(limits::MAX_BATCH_COMMANDS) {
                index += 1;
                let mut batch = store.batch();
                for (position, call) in (0_u32..).zip(chunk) {
                    self.end(&mut batch, LogPosition { index, position }, call, &slot)?;
                }
                commit(batch, &LogId::new(applied.leader_id, index))?;
                ended += chunk.len() as u64;
            }
        }
        loop {
            index += 1;
            let mut batch = store.batch();
            let expired = expire_tombstones(&mut batch, Millis(u64::MAX)).map_err(storage)?;
            commit(batch, &LogId::new(applied.leader_id, index))?;
            if expired == 0 {
                return Ok((index, ended));
            }
        }
    }

    fn end(
        &self,
        batch: &mut StateBatch,
        position: LogPosition,
        record: &CallRecord,
        slot: &SlotRecord,
    ) -> Result<(), RestoreError> {
        let by = HangupBy::Switch;
        let call = record.call;
        let cause = EndReason::Restored.cause(503);
        let change = match record.phase {
            Phase::Inviting => CallChange::Fail(Box::new(Fail::new(record.attempt, by, cause))),
            Phase::Answered | Phase::Confirmed | Phase::Finished => {
                CallChange::End(End::new(by, cause))
            }
        };
        let epoch = slot.epoch;
        let step = record.step.next();
        let at = self.at.now;
        let attempts = None;
        let media = None;
        let command = Command::Call(CallCommand {
            call,
            epoch,
            step,
            at,
            waited_ms: 0,
            change,
            attempts,
            media,
            ports: None,
            closing: holdline_model::Closing::default(),
        });
        match apply(batch, position, &command, &mut Vec::new()).map_err(storage)? {
            Reply::Ended(_) => Ok(()),
            reply @ (Reply::Done
            | Reply::Count(_)
            | Reply::Rejected(_)
            | Reply::At(_)
            | Reply::Granted(_)
            | Reply::Limited(_)
            | Reply::Leased(_)
            | Reply::Node(_)) => Err(RestoreError::Call { call, reply }),
        }
    }

    /// Writes an empty log that starts after `last`, and a vote in its term.
    fn begin_log(&self, last: &LogId) -> Result<(), RestoreError> {
        let log = LogStore::open(Arc::clone(&self.engine), self.group, LogOptions::default())
            .map_err(storage)?;
        log.note_state_flushed(last.index);
        let vote = Vote::new(last.leader_id.term, last.leader_id.node_id);
        let (done, outcome) = std::sync::mpsc::sync_channel(1);
        let on_durable = Box::new(move |written| {
            // The receiver is gone only if this function has already failed.
            let _ = done.send(written);
        });
        log.save_vote(to_bytes(&vote).map_err(storage)?, on_durable).map_err(storage)?;
        log.purge_to(last.index, to_bytes(last).map_err(storage)?).map_err(storage)?;
        outcome.recv().map_err(storage)?.map_err(storage)?;
        // Dropping the log waits for its queued writes, which the flush then makes durable.
        drop(log);
        self.engine.flush_state().map_err(storage)
    }
}

impl RaftHandle {
    /// Returns the first log index of this cluster's generation, or 0 if it was never restored. A
    /// lower CDR ID is from before the restore.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        let first =
            self.shared.reader.cluster().map_or(0, |cluster| first_index_at(cluster.formed_at));
        if self.applied_index().is_some_and(|applied| applied >= first) { first } else { 0 }
    }
}

/// Returns the time at which the restored cluster counts as formed. That is `now`, plus however far
/// the backup's applied index was ahead of the time, so a later restore always starts higher.
fn formation_time(
    now: Millis,
    saved_at: Millis,
    applied: u64,
    trust_clock: bool,
) -> Result<Millis, RestoreError> {
    let earliest = EPOCH_MS + applied / INDEXES_PER_MS + 1;
    let age = if now.0.saturating_add(crate::millis::whole(CLOCK_LIMIT)) >= saved_at.0 {
        now.0.saturating_sub(saved_at.0)
    } else if !trust_clock {
        return Err(RestoreError::FutureBackup);
    } else if earliest > now.0 {
        // The age is unknown, so use another number that grows with the time.
        now.0 % YEAR_MS
    } else {
        0
    };
    let formed_at = Millis(now.0.max(earliest.saturating_add(age)));
    if first_index_at(formed_at) >= MAX_FIRST_INDEX {
        return Err(RestoreError::Clock("decades ahead"));
    }
    Ok(formed_at)
}

/// Returns the first log index of a cluster that was restored at `time`.
const fn first_index_at(time: Millis) -> u64 {
    time.0.saturating_sub(EPOCH_MS).saturating_mul(INDEXES_PER_MS)
}

/// 2020-01-01, in Unix milliseconds.
const EPOCH_MS: u64 = 1_577_836_800_000;
const YEAR_MS: u64 = 365 * 86_400_000;
/// 100,000 log entries per second, far more than a cluster sustains: an entry is a whole batch.
const INDEXES_PER_MS: u64 = 100;
/// The CDR index stores 48 bits of a log index. This limit is reached in the year 2107.
const MAX_FIRST_INDEX: u64 = (1 << 48) - (1 << 42);

fn commit(batch: StateBatch, mark: &LogId) -> Result<(), RestoreError> {
    batch.commit(&to_bytes(mark).map_err(storage)?).map_err(storage)
}

fn storage(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> RestoreError {
    RestoreError::Storage(error.into())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_restore_starts_above_the_backup_and_above_every_earlier_restore() {
        let saved_at = Millis(1_800_000_000_000);
        let first = |after_ms: u64, applied| {
            formation_time(Millis(saved_at.0 + after_ms), saved_at, applied, false)
                .map(first_index_at)
        };
        let earlier = first(1_000, 4_711).unwrap();
        // The earlier restore has run for a minute, at 50,000 entries per second.
        assert!(first(61_000, 4_711).unwrap() > earlier + 60 * 50_000);
        assert!(first(0, earlier).unwrap() > earlier, "a clock that is one second behind");
        assert_matches!(first(100 * 365 * 86_400_000, 4_711), Err(RestoreError::Clock(_)));
        let behind = formation_time(Millis(saved_at.0 - 60_000), saved_at, 4_711, false);
        assert_matches!(behind, Err(RestoreError::FutureBackup));
    }

    #[test]
    fn a_backup_from_a_clock_that_was_ahead_is_restored_with_higher_and_distinct_indexes() {
        let today = 1_800_000_000_000;
        let next_year = 1_800_000_000_000 + YEAR_MS;
        let ahead = first_index_at(Millis(next_year)) + 4_711;
        for (saved_at, applied, trust_clock) in
            [(today, ahead, false), (next_year, ahead, true), (next_year, 4_711, true)]
        {
            let first = |now| {
                let formed_at = formation_time(Millis(now), Millis(saved_at), applied, trust_clock);
                first_index_at(formed_at.unwrap())
            };
            assert!(first(today) > applied);
            assert!(first(today + 60_000) > first(today) + 60 * 50_000);
        }
    }
}
