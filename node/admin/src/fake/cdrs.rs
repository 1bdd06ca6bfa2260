//! CDR retention, keys, backups and consistency of the fake cluster.

use std::sync::atomic::Ordering;

use async_trait::async_trait;
use holdline_model::{
    CallId, Cdr, CdrCutoff, CdrId, CdrRange, CdrRetention, CdrSink, Name, Rejection,
};

use super::{Fake, LOG_INDEX, START};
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
        self.check_quorum()?;
        let mut retention = self.retention.lock();
        if let (Some(known), Some(proposed)) = (retention.sink(&sink), cursor)
            && proposed < known.cursor
        {
            let committed = known.cursor;
            let rejection = Rejection::CursorGoesBack { sink, committed, proposed };
            return Err(ClusterApiError::Rejected(rejection));
        }
        retention.sinks.retain(|known| known.name != sink);
        if let Some(cursor) = cursor {
            retention.sinks.push(CdrSink { name: sink, cursor, at: START });
        }
        Ok(LOG_INDEX)
    }

    async fn accept_cdr_loss(&self, range: CdrRange) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        for lost in &mut self.retention.lock().lost {
            lost.accepted |= range.intersection(lost.range) == Some(lost.range);
        }
        Ok(LOG_INDEX)
    }

    async fn resume_cdr_retention(&self) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        self.retention.lock().is_paused = false;
        Ok(LOG_INDEX)
    }

    async fn purgeable_cdrs(
        &self,
        cutoff: CdrCutoff,
        forced: bool,
    ) -> Result<u64, ClusterApiError> {
        let held = self.retention.lock().slowest().map(|sink| sink.cursor);
        let old = self.cdrs.values().filter(|cdr| {
            cutoff.includes(cdr) && (forced || held.is_none_or(|held| cdr.id <= held))
        });
        Ok(old.count() as u64)
    }

    async fn purge_cdrs(&self, cutoff: CdrCutoff, forced: bool) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        self.purges.fetch_add(1, Ordering::Relaxed);
        self.purgeable_cdrs(cutoff, forced).await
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
    async fn back_up(&self) -> Result<BackupStream, ClusterApiError> {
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
