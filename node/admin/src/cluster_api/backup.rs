//! The part of [`super::ClusterApi`] for backups.

use async_trait::async_trait;
use axum::body::Bytes;
use tokio::sync::mpsc;

use super::ClusterApiError;

/// The chunks of a backup, in order. An error ends the stream. A backup is complete only if it ends
/// with its footer.
pub type BackupStream = mpsc::Receiver<Result<Bytes, ClusterApiError>>;

/// Takes backups.
#[async_trait]
pub trait BackupApi: Send + Sync + 'static {
    /// Streams a snapshot of this node's state. Dropping the stream cancels the backup.
    ///
    /// A stale backup saves whatever the node has: it needs no cluster time, and records the CDRs
    /// that the node is still fetching as lost.
    async fn back_up(&self, is_stale: bool) -> Result<BackupStream, ClusterApiError>;
}
