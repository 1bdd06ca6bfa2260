//! The digest of the replicated state at one log index, by which replicas are compared.
//!
//! A table's hash is the sum of its records' hashes. The records are read decrypted, so it depends
//! neither on their order nor on the node's keys. Node-local records are in other tables.
//!
//! | name | what is hashed |
//! |---|---|
//! | `calls` | the calls and tombstones in memory |
//! | `balances` | each tenant's balance and reservations in memory |
//! | `limits` | the stored records, with the changes that await a checkpoint |
//! | `cdrs` | the newest [`HISTORY_RECORDS`], if this node has them |
//! | any other replicated table | all records, except as [`hash_table`] states |
//!
//! Invariant: what a name covers never changes, because different versions compare the names that
//! they share. A table that is to be hashed differently needs a new name.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdline_limit::LimitTable;
use holdline_model::hash::mix;
use holdline_model::replica_check::ReplicaChecks;
use holdline_model::{CdrId, CdrRetention, Format, GroupId, Keyspace, Money};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::engine::{KeyRange, Read, ScanOrder, Table};
use crate::key::group_range;
use crate::tables::cache::decode;
use crate::tables::checkpoint::ClosedChanges;
use crate::tables::shared::StateShared;
use crate::tables::{StateError, StateReader, batch, cdrs, gaps_of, limits, meta, users};

/// The number of CDRs in a digest: more than an hour's at 100 CPS.
pub(super) const HISTORY_RECORDS: usize = 500_000;

/// The number of calls that are copied at a time, while apply waits.
const CALLS_PER_STEP: usize = 1_024;

/// The hash of each table, by name. A table that the node cannot vouch for is absent.
pub type StateDigest = BTreeMap<String, String>;

/// How far a node is with a digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DigestProgress {
    Running,
    Done(StateDigest),
}

/// A hash of a set of records.
#[derive(Clone, Copy, Default)]
struct SetHash(u128);

impl SetHash {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        let length = (key.len() as u64).to_be_bytes();
        let hash = Sha256::new().chain_update(length).chain_update(key).chain_update(value);
        let hash = hash.finalize().first_chunk::<16>().copied().unwrap_or_default();
        self.0 = self.0.wrapping_add(u128::from_be_bytes(hash));
    }
}

impl StateReader {
    /// Returns the digest at `index`, or `None` unless that is the last one which this node has begun.
    #[must_use]
    pub fn digest(&self, index: u64) -> Option<DigestProgress> {
        let newest = self.shared.digest().clone();
        newest.filter(|(at, _)| *at == index).map(|(_, progress)| progress)
    }

    /// Computes the digest of the current state, whose applied index is `index`, unless another is
    /// being computed. It covers the newest CDRs before the index `history_end`. Blocks on disk I/O.
    ///
    /// Apply must wait until `resume` is called or dropped. `slow_down` is called once the work takes
    /// no further lock that apply needs, so that the thread can lower its priority.
    ///
    /// # Errors
    /// A table cannot be read. The node then has no digest.
    pub fn compute_digest(
        &self,
        index: u64,
        history_end: u64,
        resume: impl FnOnce(),
        slow_down: impl FnOnce(),
    ) -> Result<(), StateError> {
        let mut newest = self.shared.digest();
        if matches!(*newest, Some((_, DigestProgress::Running))) {
            return Ok(());
        }
        *newest = Some((index, DigestProgress::Running));
        drop(newest);
        let computed = compute(&self.shared, history_end, resume, slow_down);
        let digest = computed.as_ref().ok().and_then(Clone::clone);
        *self.shared.digest() = digest.map(|digest| (index, DigestProgress::Done(digest)));
        computed.map(drop)
    }
}

/// Returns `None` if a snapshot replaced the calls before they were copied.
fn compute(
    shared: &StateShared,
    history_end: u64,
    resume: impl FnOnce(),
    slow_down: impl FnOnce(),
) -> Result<Option<StateDigest>, StateError> {
    let balances = shared.limits(|table| hash_balances(table))?;
    let (view, closed) = shared.checkpoints.pin()?;
    let view = view.as_ref();
    shared.calls_mut().pin();
    resume();
    let Some(calls) = pinned_calls(shared) else { return Ok(None) };
    slow_down();
    let mut of_calls = SetHash::default();
    for call in calls {
        of_calls.add(&[], &call);
    }
    let mut hashes = vec![("balances", balances), (Table::Calls.as_str(), of_calls)];
    hashes.push((Table::Limits.as_str(), hash_limits(view, shared.group, &closed)?));
    for table in Table::STATE {
        if !matches!(table, Table::Calls | Table::Limits | Table::Cdrs) {
            hashes.push((table.as_str(), hash_table(view, shared.group, table)?));
        }
    }
    hashes.extend(
        hash_history(view, shared.group, history_end)?.map(|hash| (ReplicaChecks::HISTORY, hash)),
    );
    let named =
        hashes.into_iter().map(|(name, hash)| (name.to_owned(), format!("{:032x}", hash.0)));
    Ok(Some(named.collect()))
}

fn pinned_calls(shared: &StateShared) -> Option<Vec<Bytes>> {
    let mut calls = Vec::new();
    loop {
        let (page, is_last) = shared.calls_mut().next_pinned(CALLS_PER_STEP)?;
        calls.extend(page);
        if is_last {
            return Some(calls);
        }
    }
}

/// Apply waits for this, so it is one cheap pass over the amounts, in the order of the tenants.
fn hash_balances(table: &LimitTable) -> SetHash {
    let amounts = table.accounts().all().map(|(_, account)| [account.balance(), account.reserved]);
    // Whether an account without money is in memory may depend on when the table was loaded.
    let amounts = amounts.filter(|amounts| *amounts != [Money::ZERO; 2]).flatten();
    let hash = amounts.fold(0, |hash, amount| {
        let low = amount.0.to_le_bytes().first_chunk::<8>().copied().unwrap_or_default();
        mix(hash ^ u64::from_le_bytes(low))
    });
    SetHash(hash.into())
}

fn hash_limits(
    view: &dyn Read,
    group: GroupId,
    closed: &ClosedChanges,
) -> Result<SetHash, StateError> {
    let mut changed = BTreeMap::new();
    for (record, change) in closed.limits() {
        changed.insert(limits::key(group, record), change);
    }
    let mut hash = SetHash::default();
    scan(view, group, Table::Limits, |key, value| {
        if !changed.contains_key(key) {
            hash.add(key, value);
        }
        Ok(())
    })?;
    for (key, change) in changed {
        if let Some(change) = change {
            hash.add(&key, &batch::encode(Table::Limits, change)?);
        }
    }
    Ok(hash)
}

/// Hashes a table without what may differ between correct replicas.
fn hash_table(view: &dyn Read, group: GroupId, table: Table) -> Result<SetHash, StateError> {
    let applied = meta::applied_key(group);
    let replies = meta::keyspace(group, Keyspace::Replies as u8);
    let mut hash = SetHash::default();
    scan(view, group, table, |key, value| {
        if table == Table::Users {
            // A record is encoded in the format at the end of its batch, and batches differ between
            // nodes. Any record that gets a second version must be converted like this one.
            hash.add(key, &users::encode(&users::decode(key, value)?, Format::OLDEST)?);
        } else if table == Table::Meta && key.starts_with(&replies) {
            // The wording of a rejection may differ between versions.
            hash.add(key, &[]);
        } else if table != Table::Meta || *key != *applied {
            // The applied marker is that of the last checkpoint.
            hash.add(key, value);
        }
        Ok(())
    })?;
    Ok(hash)
}

/// Hashes the newest CDRs before the index `end`. Returns `None` if this node may lack one of them.
fn hash_history(view: &dyn Read, group: GroupId, end: u64) -> Result<Option<SetHash>, StateError> {
    let key = meta::cdr_retention_key(group);
    let retention = view.get(Table::Meta, &key)?.map(|bytes| decode(Table::Meta, &key, &bytes));
    let retention: CdrRetention = retention.transpose()?.unwrap_or_default();
    // Nodes may hold different parts of a lost range, and may have loaded different backups.
    let lost = retention.lost_ranges().map(|lost| lost.to);
    let restored = retention.ancestors.iter().map(|ancestor| ancestor.end);
    let first = lost.chain(restored).fold(retention.floor, Ord::max);
    let end = CdrId { index: end, position: 0 }.max(first);
    let from = cdrs::key(group, first);
    let to = cdrs::key(group, end);
    let mut start = from.to_vec();
    let mut hash = SetHash::default();
    let mut records = 0;
    let range = KeyRange { from: &from, to: &to };
    view.scan(Table::Cdrs, range, ScanOrder::Backward, &mut |key, value| {
        hash.add(key, value);
        records += 1;
        if records < HISTORY_RECORDS {
            return ControlFlow::Continue(());
        }
        start = key.to_vec();
        ControlFlow::Break(())
    })?;
    let is_after_start = |id: CdrId| *cdrs::key(group, id) > *start;
    let has_gap = gaps_of(view, group)?.iter().any(|gap| gap.from < end && is_after_start(gap.to));
    Ok((!has_gap).then_some(hash))
}

/// Visits all of a group's records in a table, until `visit` fails.
fn scan(
    view: &dyn Read,
    group: GroupId,
    table: Table,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let (from, to) = group_range(group);
    let mut visited = Ok(());
    view.scan(table, KeyRange { from: &from, to: &to }, ScanOrder::Forward, &mut |key, value| {
        visited = visit(key, value);
        if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    visited
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_a_set_is_pinned() {
        let mut hash = SetHash::default();
        hash.add(b"a", b"bc");
        hash.add(b"ab", b"c");
        assert_eq!(format!("{:032x}", hash.0), "1296022e67b44c372702f76b200ff928");
    }
}
