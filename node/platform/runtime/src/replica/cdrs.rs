//! Reads CDRs in log order. A node that is still fetching them has another member search.

use std::io;

use holdline_cluster::forward::Query;
use holdline_model::{CallId, Cdr, CdrId, CdrRange};
use holdline_storage::{CdrPage, CdrQuery, CdrReadError};
use serde::{Deserialize, Serialize};

use super::{Page, Replica, ReplicaError};

/// Searches the CDRs of a member, for one that lacks some of them.
#[derive(Debug, Serialize, Deserialize)]
pub struct SearchCdrs {
    query: CdrQuery,
    /// The log index that the sender has applied. The result must not be older than its own.
    applied: u64,
}

impl Query for SearchCdrs {
    const NAME: &'static str = "SearchCdrs";
    type Response = CdrPage;

    fn encode(response: &CdrPage) -> io::Result<Vec<u8>> {
        holdline_codec::encode_message(response).map_err(io::Error::other)
    }

    fn decode(bytes: &[u8]) -> Option<CdrPage> {
        holdline_codec::decode_message(bytes).ok()
    }
}

/// The most CDRs in a page from another member, which must fit into one message.
const MAX_FORWARDED_CDRS: usize = 2_000;

impl Replica {
    /// Returns a page of CDRs. It may be short although `next` is set, because the number of records
    /// scanned is bounded too.
    pub async fn cdrs(&self, query: &CdrQuery) -> Result<Page<Cdr, CdrId>, ReplicaError> {
        let query = query.clone();
        let applied = self.raft.applied_index().unwrap_or(0);
        if let Some(after) = query.after.filter(|after| after.index > applied) {
            return Err(ReplicaError::BeyondRecords(after, applied));
        }
        let page = self.search_cdrs(query).await?;
        Ok(Page { items: page.cdrs, next: page.next })
    }

    /// Searches the CDRs. If this node has a gap after the cursor, a member that has that range
    /// searches instead.
    ///
    /// # Errors
    /// This node's own error, unless another member returns a page.
    pub async fn search_cdrs(&self, query: CdrQuery) -> Result<CdrPage, ReplicaError> {
        let unread = query
            .after
            .map_or(CdrRange::ALL, |after| CdrRange::starting_at(CdrRange::of(after).to));
        let gaps = self.state.cdr_gaps();
        if let Some(gap) = gaps.into_iter().find_map(|gap| gap.intersection(unread)) {
            let applied = self.raft.applied_index().unwrap_or(0);
            let limit = query.limit.min(MAX_FORWARDED_CDRS);
            let search = SearchCdrs { query: CdrQuery { limit, ..query.clone() }, applied };
            let copies = self.raft.cdr_copies();
            let lacked = copies.all().filter(|copies| copies.range.intersection(gap).is_some());
            let first = lacked.min_by_key(|copies| copies.range.from);
            for holder in first.map(|copies| copies.holders.clone()).unwrap_or_default() {
                if let Ok(page) = self.forwarder.query(holder, &search).await {
                    // The holder may be ahead, and this node rejects a cursor beyond its log.
                    if let Some(last) = page.next.max(page.cdrs.last().map(|cdr| cdr.id)) {
                        self.raft.wait_for_apply(last.index, super::APPLY_TIMEOUT).await;
                    }
                    return Ok(page);
                }
            }
        }
        self.read(move |state| state.cdrs(&query)).await
    }

    /// Serves another member's [`Self::search_cdrs`].
    ///
    /// # Errors
    /// Fails if this node is behind the sender, or cannot read the page either.
    pub async fn serve_search(&self, search: SearchCdrs) -> Result<CdrPage, String> {
        let SearchCdrs { query, applied } = search;
        if !self.raft.wait_for_apply(applied, super::APPLY_TIMEOUT).await {
            return Err(format!("it has not applied log entry {applied} yet"));
        }
        self.read(move |state| state.cdrs(&query)).await.map_err(|error| error.to_string())
    }

    /// Returns the CDR of an ended call, or `None` if there is none or it has been purged.
    pub async fn cdr_of(&self, call: CallId) -> Result<Option<Cdr>, ReplicaError> {
        Ok(self.cdrs_of(call).await?.into_iter().find(|cdr| cdr.details.kind.is_none()))
    }

    /// Returns the CDRs of a call, of its charged parties and of its surplus answers.
    pub async fn cdrs_of(&self, call: CallId) -> Result<Vec<Cdr>, ReplicaError> {
        let retention = self.state.cdr_retention();
        let Some(backup) = retention.ancestors.last().filter(|backup| backup.end > retention.floor)
        else {
            return self.cdrs_after(None, call).await;
        };
        // The CDRs from before a restore may not be loaded or indexed yet.
        let newer = self.cdrs_after(Some(backup.end), call).await?;
        if newer.iter().any(|cdr| cdr.details.kind.is_none() && cdr.started_at > backup.at) {
            return Ok(newer);
        }
        match self.cdrs_after(None, call).await {
            Err(ReplicaError::Records(CdrReadError::Awaited(_))) if !newer.is_empty() => Ok(newer),
            all => all,
        }
    }

    async fn cdrs_after(
        &self,
        after: Option<CdrId>,
        call: CallId,
    ) -> Result<Vec<Cdr>, ReplicaError> {
        let mut query = CdrQuery { after, call_id: Some(call.to_string()), ..CdrQuery::default() };
        let mut found: Vec<Cdr> = Vec::new();
        loop {
            let page = self.cdrs(&query).await?;
            found.extend(page.items.into_iter().filter(|cdr| cdr.call == call));
            query.after = page.next;
            if query.after.is_none() {
                return Ok(found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file_is_current() {
        let mut golden = holdline_golden::Golden::new("cdr-search");
        golden.json::<SearchCdrs>(&format!("{}/request", SearchCdrs::NAME));
        golden.binary::<CdrPage>(&format!("{}/response", SearchCdrs::NAME));
        golden.check();
    }
}
