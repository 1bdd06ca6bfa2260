//! Reads CDRs in log order.

use holdline_model::{CallId, Cdr, CdrId};
use holdline_storage::CdrQuery;

use crate::{Page, Replica, ReplicaError};

impl Replica {
    /// Returns a page of CDRs. It may be short although `next` is set, because the number of records
    /// scanned is bounded too.
    pub async fn cdrs(&self, query: &CdrQuery) -> Result<Page<Cdr, CdrId>, ReplicaError> {
        let query = query.clone();
        let applied = self.raft.applied_index().unwrap_or(0);
        if let Some(after) = query.after.filter(|after| after.index > applied) {
            return Err(ReplicaError::BeyondRecords(after, applied));
        }
        let page = self.read(move |state| state.cdrs(&query)).await?;
        Ok(Page { items: page.cdrs, next: page.next })
    }

    /// Returns the CDR of an ended call, or `None` if there is none or it has been purged.
    pub async fn cdr_of(&self, call: CallId) -> Result<Option<Cdr>, ReplicaError> {
        Ok(self.cdrs_of(call).await?.into_iter().find(|cdr| cdr.details.kind.is_none()))
    }

    /// Returns the CDRs of a call, of its charged parties and of its surplus answers.
    pub async fn cdrs_of(&self, call: CallId) -> Result<Vec<Cdr>, ReplicaError> {
        let mut query = CdrQuery { call_id: Some(call.to_string()), ..CdrQuery::default() };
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
