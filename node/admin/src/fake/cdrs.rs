//! CDR retention, keys, backups and consistency of the fake cluster.

use std::sync::atomic::Ordering;

use async_trait::async_trait;
use holdline_model::{
    CallId, Cdr, CdrCommand, CdrCursor, CdrCutoff, CdrId, CdrRange, CdrRetention, Command, Name,
    PurgeCdrs,
};

use super::{Fake, START};
use crate::cluster_api::{
    BackupApi, BackupStream, CdrApi, ClusterApiError, ConsistencyApi, KeyApi, KeyStatus,
};

#[async_trait]
impl CdrApi for Fake {
    async fn cdr_of(&self, call: CallId) -> Result<Option<Cdr>, ClusterApiError> {
        Ok(self.cdrs.values().find(|cdr| cdr.call == call).cloned())
    }

    async fn cdr_retention(&self) -> Result<CdrRetention, ClusterApiError> {
        Ok(self.retention.lock().clone())
    }

    async fn set_cdr_cursor(
        &self,
        sink: Name,
        cursor: Option<CdrId>,
    ) -> Result<u64, ClusterApiError> {
        self.commit(&Command::Cdr(CdrCommand::Cursor(CdrCursor { sink, cursor, at: START })))
    }

    async fn accept_cdr_loss(&self, range: CdrRange) -> Result<u64, ClusterApiError> {
        self.commit(&Command::Cdr(CdrCommand::AcceptLoss(range)))
    }

    async fn resume_cdr_retention(&self) -> Result<u64, ClusterApiError> {
        self.commit(&Command::Cdr(CdrCommand::Resume))
    }

    async fn purgeable_cdrs(
        &self,
        cutoff: CdrCutoff,
        forced: bool,
    ) -> Result<u64, ClusterApiError> {
        Ok(self.next_purge(cutoff, forced).map_or(0, |purge| purge.records.into()))
    }

    async fn purge_cdrs(&self, cutoff: CdrCutoff, forced: bool) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        self.purges.fetch_add(1, Ordering::Relaxed);
        let Some(purge) = self.next_purge(cutoff, forced) else { return Ok(0) };
        self.commit(&Command::Cdr(CdrCommand::Purge(purge)))?;
        Ok(purge.records.into())
    }
}

impl Fake {
    /// Returns the command that purges the CDRs before `cutoff`. It raises the floor, but the
    /// records stay in `cdrs`.
    fn next_purge(&self, cutoff: CdrCutoff, forced: bool) -> Option<PurgeCdrs> {
        let retention = self.retention.lock();
        let (floor, version) = (retention.floor, retention.version);
        let held = retention.slowest().map(|sink| sink.cursor).filter(|_| !forced);
        let old: Vec<CdrId> = (self.cdrs.range(floor..))
            .take_while(|(id, cdr)| cutoff.includes(cdr) && held.is_none_or(|held| **id <= held))
            .map(|(id, _)| *id)
            .collect();
        let before = old.last().map(|last| CdrId { position: last.position + 1, ..*last })?;
        let records = old.len().try_into().unwrap();
        Some(PurgeCdrs { before, records, floor, version, forced, at: START })
    }
}

#[async_trait]
impl KeyApi for Fake {
    fn cluster_key(&self) -> KeyStatus {
        let accepted = ["0123456789abcdef", "fedcba9876543210"].map(str::to_owned);
        KeyStatus {
            active: accepted[0].clone(),
            accepted: accepted.into(),
            pending_nodes: self.dead.clone(),
        }
    }

    async fn rotate_key(&self) -> Result<(), ClusterApiError> {
        self.check_quorum()
    }
}

#[async_trait]
impl BackupApi for Fake {
    async fn back_up(&self, _is_stale: bool) -> Result<BackupStream, ClusterApiError> {
        self.check_quorum()?;
        let backup = self.backup.lock();
        let (send, chunks) = tokio::sync::mpsc::channel(backup.len() / CHUNK + 1);
        for chunk in backup.chunks(CHUNK) {
            // The channel has capacity for every chunk, so this cannot fail.
            let _ = send.try_send(Ok(axum::body::Bytes::copy_from_slice(chunk)));
        }
        Ok(chunks)
    }
}

/// The backup chunk size. It is small, so that chunks end in the middle of frames.
const CHUNK: usize = 1_000;

#[async_trait]
impl ConsistencyApi for Fake {
    async fn linearize(&self) -> Result<(), ClusterApiError> {
        self.check_quorum().map_err(|error| ClusterApiError::NotCurrent(Box::new(error)))?;
        *self.old_limits.lock() = None;
        Ok(())
    }

    fn state_age_ms(&self) -> Option<u64> {
        Some(1_500)
    }
}
