//! Admin API backend: CDR lookup, retention and purging.

use holdline_model::{
    CallId, Cdr, CdrCommand, CdrCutoff, CdrId, CdrRange, CdrRetention, Command, InterimRecord,
};
use holdline_raft::low_priority;
use holdline_storage::{CdrQuery, StateError};

use super::api::NodeApi;
use super::pages::Page;
use crate::error::ClusterApiError;
use crate::leader::cdrs;

/// The number of interim records that one request examines. It is at least the largest page.
const MAX_INTERIM_SCAN: usize = 4_096;

/// Finds CDRs and interim records.
#[derive(Clone, Copy, Debug)]
pub struct CdrSearchApi<'a>(pub(super) &'a NodeApi);

impl CdrSearchApi<'_> {
    /// Returns a page of interim records in log order. It may be short although more follow.
    pub async fn interim_records(
        self,
        after: Option<CdrId>,
        limit: usize,
        is_wanted: impl Fn(&Cdr) -> bool + Send + 'static,
    ) -> Result<Page<Cdr, CdrId>, ClusterApiError> {
        self.0
            .read(move |state| {
                let from = after.map(InterimRecord::key_after).unwrap_or_default();
                let scanned = state.scan_keyed::<InterimRecord>(&from, MAX_INTERIM_SCAN)?;
                let last = scanned.get(MAX_INTERIM_SCAN - 1).map(|(_, record)| record.0.id);
                let mut wanted = scanned.into_iter().map(|(_, record)| record.0).filter(is_wanted);
                let items: Vec<_> = wanted.by_ref().take(limit).collect();
                let next = wanted.next().and(items.last()).map(|record| record.id).or(last);
                Ok::<_, StateError>(Page { items, next })
            })
            .await
    }

    /// Returns the CDR of an ended call, or `None` if there is none or it has been purged.
    pub async fn cdr_of(self, call: CallId) -> Result<Option<Cdr>, ClusterApiError> {
        Ok(self.cdrs_of(call).await?.into_iter().find(|cdr| cdr.details.kind.is_none()))
    }

    /// Returns the CDRs of a call and of its charged parties, in log order.
    pub async fn cdrs_of(self, call: CallId) -> Result<Vec<Cdr>, ClusterApiError> {
        let mut query = CdrQuery { call_id: Some(call.to_string()), ..CdrQuery::default() };
        let mut found: Vec<Cdr> = Vec::new();
        loop {
            let page = self.0.cdrs(&query).await?;
            found.extend(page.items.into_iter().filter(|cdr| cdr.call == call));
            // No CDR is written after the entry that has the call's own.
            let end = found.iter().find(|cdr| cdr.details.kind.is_none()).map(|cdr| cdr.id.index);
            query.after = page.next.filter(|next| end.is_none_or(|end| next.index <= end));
            if query.after.is_none() {
                return Ok(found);
            }
        }
    }
}

impl NodeApi {
    /// Returns the part of the backend that finds CDRs.
    pub const fn cdr_search(&self) -> CdrSearchApi<'_> {
        CdrSearchApi(self)
    }

    /// Returns the retention period and the cursors.
    pub fn cdr_retention(&self) -> CdrRetention {
        self.state.cdr_retention()
    }

    /// Commits that the loss of the lost ranges within `range` is accepted, and returns the log
    /// index.
    pub async fn accept_cdr_loss(&self, range: CdrRange) -> Result<u64, ClusterApiError> {
        self.committed(&Command::Cdr(CdrCommand::AcceptLoss(range))).await
    }

    /// Ends the pause in purging that a restore started. Returns the index of the entry.
    pub async fn resume_cdr_retention(&self) -> Result<u64, ClusterApiError> {
        self.committed(&Command::Cdr(CdrCommand::Resume)).await
    }

    /// Returns how many CDRs [`NodeApi::purge_cdrs`] would remove.
    pub async fn purgeable_cdrs(
        &self,
        cutoff: CdrCutoff,
        forced: bool,
    ) -> Result<u64, ClusterApiError> {
        let retention = self.state.cdr_retention();
        let last = retention.slowest().map(|it| it.position).filter(|_| !forced);
        let reader = self.state.clone();
        let count =
            low_priority(&self.tasks, move || reader.oldest_cdrs(cutoff, last, usize::MAX, forced))
                .await;
        let found = count.map_err(|_| ClusterApiError::Stopping)?;
        Ok(found?.records.into())
    }

    /// Purges the CDRs that `cutoff` includes, in bounded batches, and returns their
    /// number. With `forced`, it also purges CDRs that a sink has not consumed.
    pub async fn purge_cdrs(
        &self,
        cutoff: CdrCutoff,
        forced: bool,
    ) -> Result<u64, ClusterApiError> {
        let at = self.clock.utc();
        let mut purged = 0;
        loop {
            let batch = cdrs::purge(&self.raft, &self.state, &self.tasks, cutoff, forced, at).await;
            match batch?.records {
                0 => return Ok(purged),
                records => purged += records as u64,
            }
        }
    }
}
