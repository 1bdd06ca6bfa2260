//! The audit log and its retention.
//!
//! The log is stored as one hash chain per tenant, role and outcome. A list for one tenant merges its
//! chains, and one for all tenants follows the [`AuditPosition`]s.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use holdline_api::kind::BadRequest;
use holdline_api::{
    AuditApi, AuditChainQuery, AuditEntryView, AuditLogView, AuditQuery, AuditRetentionQuery,
    PageView, Problem,
};
use holdline_control::{AccessStore, AuditTrail, ClusterApiError, Control};
use holdline_model::access::{
    AccessCommand, AuditChain, AuditEntry, AuditEvent, AuditKind, AuditLog, AuditPosition,
    AuditRetention,
};
use holdline_model::duration::format_approx_ms;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{ScanOrder, StateError, StateReader};

use crate::dispatch::Context;
use crate::{auth, params};

const ENTRIES_PER_READ: usize = 256;
const MAX_READS_PER_PAGE: usize = 128;

/// More than the combinations of a role and an outcome.
const MAX_CHAINS_OF_TENANT: usize = 128;

pub(super) struct Audit {
    replica: Replica,
    access: AccessStore,
    trail: Arc<AuditTrail>,
}

impl AuditApi<Context> for Audit {
    async fn list_audit(
        &self,
        Context { caller, .. }: &Context,
        query: AuditQuery,
    ) -> Result<PageView<AuditEntryView>, Problem> {
        let (from, to) = params::time_range(
            &holdline_model::Calendar::default(),
            self.replica.clock.utc(),
            query.since.as_deref(),
            query.from.as_deref(),
            query.to.as_deref(),
        )?;
        let limit = params::limit(query.limit)?;
        let cursor = query.cursor.as_deref().map(|text| params::parse("cursor", text, "4711"));
        let mut cursor: Option<u64> = cursor.transpose()?;
        let tenant = caller.resolve_tenant(query.tenant.as_deref().map(Into::into))?;
        let tenant = tenant.as_deref().map(|tenant| if tenant == "*" { "" } else { tenant });
        let is_wanted = |event: &AuditEvent| {
            let mut texts = std::iter::once(&event.action).chain(&event.details);
            query.actor.as_ref().is_none_or(|actor| *actor == event.actor)
                && query.search.as_deref().is_none_or(|part| texts.any(|text| text.contains(part)))
                && from.is_none_or(|from| from <= event.at)
                && to.is_none_or(|to| event.at < to)
        };
        // Lets a client see the result of a change that it has just made. Without a quorum the request
        // proceeds anyway.
        let caught_up = async { self.trail.committed().await.and(self.replica.linearize().await) };
        let _best_effort = tokio::time::timeout(auth::CATCH_UP, caught_up).await;
        let kind = query.kind;
        let (log, chains) = match tenant {
            Some(tenant) => {
                let from = format!("{}/", if tenant.is_empty() { "*" } else { tenant });
                let (log, mut chains) = self.log(from, MAX_CHAINS_OF_TENANT).await?;
                chains.retain(|chain| {
                    tenant == chain.tenant && kind.is_none_or(|kind| kind == chain.kind)
                });
                (log, Some(chains))
            }
            None => (self.replica.singleton::<AuditLog>().await?, None),
        };
        let mut items = Vec::new();
        for _ in 0..MAX_READS_PER_PAGE {
            let (order, bound) = match query.reverse {
                true => (ScanOrder::Backward, cursor.unwrap_or(u64::MAX).min(log.last + 1)),
                false => (ScanOrder::Forward, cursor.unwrap_or(0).saturating_add(1)),
            };
            let chains = chains.clone();
            let read = self.replica.read(move |state| match chains {
                Some(chains) => merge(state, &chains, bound, order),
                None => of_all_chains(state, kind, bound, order),
            });
            let mut entries = read.await?;
            // An entry appended meanwhile could be seen in one chain while an earlier one is missed in
            // another.
            entries.retain(|entry| entry.seq <= log.last);
            let is_last = entries.len() < ENTRIES_PER_READ;
            for entry in entries {
                if items.len() == limit {
                    return Ok(PageView { items, next: cursor.map(|seq| seq.to_string()) });
                }
                cursor = Some(entry.seq);
                items.extend(is_wanted(&entry.event).then(|| entry.into()));
            }
            if is_last {
                return Ok(PageView { items, next: None });
            }
        }
        Ok(PageView { items, next: cursor.map(|seq| seq.to_string()) })
    }

    async fn get_audit_retention(
        &self,
        _: &Context,
        query: AuditChainQuery,
    ) -> Result<AuditLogView, Problem> {
        let limit = params::limit(query.limit)?;
        let prefix = query.tenant.map(|tenant| format!("{tenant}/")).unwrap_or_default();
        let after = query.cursor.map(|name| format!("{name}\0")).unwrap_or_default();
        let (log, mut chains) = self.log(after.max(prefix.clone()), limit + 1).await?;
        chains.retain(|chain| chain.name.starts_with(&prefix));
        let has_more = chains.len() > limit;
        chains.truncate(limit);
        let next = chains.last().filter(|_| has_more).map(|last| last.name.clone());
        Ok(AuditLogView::new(&log, chains, next))
    }

    async fn set_audit_retention(
        &self,
        context: &Context,
        query: AuditRetentionQuery,
    ) -> Result<AuditLogView, Problem> {
        let old = self.replica.singleton::<AuditLog>().await?.retention;
        let new = AuditRetention {
            keep_ms: query.retention_s.map_or(old.keep_ms, |seconds| seconds.saturating_mul(1_000)),
            max_bytes: query.max_mib.map_or(old.max_bytes, |mib| mib.saturating_mul(1 << 20)),
        };
        if !new.is_within_bounds() {
            let next_step = "use 1 to 36500 days, and 1 to 1024 MiB";
            return Err(BadRequest::problem("the retention is out of range", next_step));
        }
        if !query.yes && (new.keep_ms < old.keep_ms || new.max_bytes < old.max_bytes) {
            let effect = format!(
                "changes the audit retention from {} to {}: entries beyond that are deleted permanently",
                describe(old),
                describe(new),
            );
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        self.access.change(AccessCommand::RetainAudit(new)).await?;
        context.caller.changed("retention", &old, &new);
        self.get_audit_retention(context, AuditChainQuery::default()).await
    }
}

impl Audit {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            access: control.access.clone(),
            trail: Arc::clone(&control.audit),
        }
    }

    /// Returns the log's metadata, and up to `limit` chains whose names are at least `from`. The chains
    /// are read last, so they contain all their entries up to [`AuditLog::last`].
    async fn log(
        &self,
        from: String,
        limit: usize,
    ) -> Result<(AuditLog, Vec<AuditChain>), ReplicaError> {
        let read = move |state: &StateReader| -> Result<_, StateError> {
            let log = state.keyed::<AuditLog>(&[])?.unwrap_or_default();
            let chains = state.scan_keyed::<AuditChain>(from.as_bytes(), limit)?;
            Ok((log, chains.into_iter().map(|(_, chain)| chain).collect()))
        };
        self.replica.read(read).await
    }
}

fn describe(retention: AuditRetention) -> String {
    format!("{} and {} MiB", format_approx_ms(retention.keep_ms), retention.max_bytes >> 20)
}

/// Like [`merge`] for all chains, in a time that does not depend on their number.
fn of_all_chains(
    state: &StateReader,
    only: Option<AuditKind>,
    mut bound: u64,
    order: ScanOrder,
) -> Result<Vec<AuditEntry>, StateError> {
    let mut entries = Vec::new();
    // An entry may be purged after its position was read, and a short result would end the list.
    while entries.len() < ENTRIES_PER_READ {
        let wanted = ENTRIES_PER_READ - entries.len();
        let mut positions = Vec::new();
        for kind in AuditKind::ALL.into_iter().filter(|kind| only.is_none_or(|only| only == *kind))
        {
            let key = AuditPosition::key(kind, bound);
            let found = match order {
                ScanOrder::Forward => state.scan_keyed::<AuditPosition>(&key, wanted)?,
                ScanOrder::Backward => state.scan_keyed_back::<AuditPosition>(&key, wanted)?,
            };
            let found = found.into_iter().map(|(_, position)| position);
            positions.extend(found.filter(|position| position.kind == kind));
        }
        positions.sort_by_key(|position| position.seq.abs_diff(bound));
        positions.truncate(wanted);
        let Some(last) = positions.last() else { break };
        bound = match order {
            ScanOrder::Forward => last.seq + 1,
            ScanOrder::Backward => last.seq,
        };
        for AuditPosition { seq, chain, .. } in positions {
            entries.extend(state.keyed::<AuditEntry>(&AuditEntry::key(&chain, seq))?);
        }
    }
    Ok(entries)
}

/// Merges the entries of `chains` by sequence number, and returns up to [`ENTRIES_PER_READ`]: forward
/// from `bound` inclusive, or backward from `bound` exclusive.
fn merge(
    state: &StateReader,
    chains: &[AuditChain],
    bound: u64,
    order: ScanOrder,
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
    let mut queue = starts.collect::<BinaryHeap<_>>();
    let mut entries = Vec::new();
    while entries.len() < ENTRIES_PER_READ
        && let Some(Reverse((_, from, at))) = queue.pop()
    {
        let name = &chains[at].name;
        let key = AuditEntry::key(name, from);
        let found = match order {
            ScanOrder::Forward => state.scan_keyed::<AuditEntry>(&key, 1)?.pop(),
            ScanOrder::Backward => state.scan_keyed_back::<AuditEntry>(&key, 1)?.pop(),
        };
        let Some((_, entry)) = found.filter(|(_, entry)| entry.event.chain() == *name) else {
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
