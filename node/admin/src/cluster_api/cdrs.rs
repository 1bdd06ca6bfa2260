//! The part of [`super::ClusterApi`] for CDR retention.

use async_trait::async_trait;
use holdline_model::{CallId, Cdr, CdrCutoff, CdrId, CdrRange, CdrRetention, Name};

use super::ClusterApiError;

/// CDR lookup, sink cursors and purging.
#[async_trait]
pub trait CdrApi: Send + Sync + 'static {
    /// Returns the CDR of an ended call, or `None` if there is none or it has been purged.
    async fn cdr_of(&self, call: CallId) -> Result<Option<Cdr>, ClusterApiError>;

    /// Returns the retention period and each sink's cursor.
    async fn cdr_retention(&self) -> Result<CdrRetention, ClusterApiError>;

    /// Commits how far a consumer has come; `None` removes it. The index of the entry.
    async fn set_cdr_cursor(
        &self,
        sink: Name,
        cursor: Option<CdrId>,
    ) -> Result<u64, ClusterApiError>;

    /// Commits that the loss of the lost ranges within `range` is accepted, and returns the log
    /// index.
    async fn accept_cdr_loss(&self, range: CdrRange) -> Result<u64, ClusterApiError>;

    /// Ends the pause in purging that a restore started. Returns the index of the entry.
    async fn resume_cdr_retention(&self) -> Result<u64, ClusterApiError>;

    /// Returns how many CDRs [`CdrApi::purge_cdrs`] would remove.
    async fn purgeable_cdrs(&self, cutoff: CdrCutoff, forced: bool)
    -> Result<u64, ClusterApiError>;

    /// Purges the CDRs that `cutoff` includes, in bounded batches, and returns their
    /// number. With `forced`, it also purges CDRs that a sink has not consumed.
    async fn purge_cdrs(&self, cutoff: CdrCutoff, forced: bool) -> Result<u64, ClusterApiError>;
}
