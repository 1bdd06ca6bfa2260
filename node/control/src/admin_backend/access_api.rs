//! Admin API backend: API tokens and the audit log.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use holdline_model::Command;
use holdline_model::access::{
    AccessCommand, ApiToken, AuditChain, AuditEntry, AuditEvent, AuditLog, IdempotencyRecord,
    Sha256Hash,
};
use holdline_storage::{ScanOrder, StateError, StateReader};

use super::api::NodeApi;
use crate::error::ClusterApiError;

impl NodeApi {
    /// Returns the token with this digest from the local state.
    pub async fn token(&self, digest: Sha256Hash) -> Result<Option<ApiToken>, ClusterApiError> {
        self.read(move |state| state.keyed(&digest)).await
    }

    /// Returns all tokens, unordered.
    pub async fn tokens(&self) -> Result<Vec<ApiToken>, ClusterApiError> {
        let all = self.read(|state| state.scan_keyed(&[], ApiToken::MAX_COUNT)).await?;
        Ok(all.into_iter().map(|(_, token)| token).collect())
    }

    /// Returns the last attempt with this idempotency key from the local state.
    pub async fn attempt(
        &self,
        key: Sha256Hash,
    ) -> Result<Option<IdempotencyRecord>, ClusterApiError> {
        self.read(move |state| state.keyed(&key)).await
    }

    /// Commits a command and returns the log index.
    pub async fn change_access(&self, command: AccessCommand) -> Result<u64, ClusterApiError> {
        self.committed(&Command::Access(Box::new(command))).await
    }

    /// Spools an audit event to disk, which needs no quorum. Repeated reads and floods of
    /// rejections are only counted.
    pub async fn audit(&self, event: AuditEvent) -> Result<(), ClusterApiError> {
        self.audit.record(event).await
    }

    /// Waits until the events spooled by this node are committed.
    pub async fn commit_audit(&self) -> Result<(), ClusterApiError> {
        self.audit.committed().await
    }

    /// Returns the audit log's metadata and its chains. The chains are read last, so they contain
    /// every entry up to [`AuditLog::last`].
    pub async fn audit_log(&self) -> Result<(AuditLog, Vec<AuditChain>), ClusterApiError> {
        self.read(|state| {
            let log = state.keyed(&[])?.unwrap_or_default();
            let chains = state.scan_keyed(&[], usize::MAX)?;
            Ok::<_, StateError>((log, chains.into_iter().map(|(_, chain)| chain).collect()))
        })
        .await
    }

    /// Merges the entries of `chains` by sequence number, and returns up to `limit`: forward from
    /// `bound` inclusive, or backward from `bound` exclusive.
    pub async fn audit_entries(
        &self,
        chains: Vec<AuditChain>,
        bound: u64,
        order: ScanOrder,
        limit: usize,
    ) -> Result<Vec<AuditEntry>, ClusterApiError> {
        self.read(move |state| merge(state, &chains, bound, order, limit)).await
    }
}

/// Implements [`NodeApi::audit_entries`].
fn merge(
    state: &StateReader,
    chains: &[AuditChain],
    bound: u64,
    order: ScanOrder,
    limit: usize,
) -> Result<Vec<AuditEntry>, StateError> {
    // Each chain is queued at the nearest position at which it may have an entry, and is
    // read only when that position is reached.
    let queued = |from: u64, at: usize| Reverse((from.abs_diff(bound), from, at));
    let starts = chains.iter().enumerate().filter_map(|(at, chain)| match order {
        ScanOrder::Forward => (chain.last >= bound).then(|| queued(bound.max(chain.purged), at)),
        ScanOrder::Backward => {
            (chain.purged < bound).then(|| queued(bound.min(chain.last + 1), at))
        }
    });
    let (mut queue, mut entries) = (starts.collect::<BinaryHeap<_>>(), Vec::new());
    while entries.len() < limit
        && let Some(Reverse((_, from, at))) = queue.pop()
    {
        let name = &chains[at].name;
        let key = AuditEntry::key(name, from);
        let found = match order {
            ScanOrder::Forward => state.scan_keyed::<AuditEntry>(&key, 1)?.pop(),
            ScanOrder::Backward => state.scan_keyed_back::<AuditEntry>(&key, 1)?.pop(),
        };
        let Some((_, entry)) = found.filter(|(_, it)| it.event.chain() == *name) else {
            continue;
        };
        let (position, next) = match order {
            ScanOrder::Forward => (entry.seq, entry.seq + 1),
            ScanOrder::Backward => (entry.seq + 1, entry.seq),
        };
        queue.push(queued(if position == from { next } else { position }, at));
        entries.extend((position == from).then_some(entry));
    }
    Ok(entries)
}
