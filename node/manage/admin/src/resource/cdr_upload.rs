//! Receives CDRs from a backup, and stores them while the request is still arriving.
//!
//! An upload must not disturb calls: it holds only a few batches in memory, validates them on a
//! low-priority thread, pauses after each write, and stops before the disk is full.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use futures::StreamExt as _;
use holdline_api::kind::{BadRequest, Unavailable};
use holdline_api::{MAX_CDR_UPLOAD_BYTES, Problem};
use holdline_config::Watermarks;
use holdline_control::Control;
use holdline_model::{CdrCommand, CdrRange, ClusterId, Command, Format};
use holdline_raft::throttled;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::backup::CdrUpload;
use holdline_storage::data_dir::Space;
use holdline_storage::{CdrBatch, CdrLoadError, CheckedCdrBatch, StateReader, UnrelatedCluster};

use crate::guard;

/// The longest pause between two parts of a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct CdrLoader {
    replica: Replica,
    space: Space,
    marks: Watermarks,
}

/// The batches of a request.
struct Batches {
    parts: BodyDataStream,
    upload: CdrUpload,
    received: usize,
    has_ended: bool,
}

impl CdrLoader {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            space: control.data_dir.space(),
            marks: control.node_file.storage.watermarks,
        }
    }

    /// Stores the batches of a body from a backup of `cluster`, and adds the number of new CDRs to
    /// `loaded`. What was stored before a failure is kept.
    pub(super) async fn load(
        &self,
        cluster: ClusterId,
        body: Body,
        loaded: &mut u64,
    ) -> Result<(), Problem> {
        let parts = body.into_data_stream();
        let upload = CdrUpload::default();
        let mut batches = Batches { parts, upload, received: 0, has_ended: false };
        let outcome = self.store_all(cluster, &mut batches, loaded).await;
        // A client that is still sending would see a broken connection instead of the problem.
        while let Ok(Some(_)) = batches.receive().await {}
        if *loaded > 0 {
            self.replica.read(StateReader::flush_cdrs).await?;
        }
        outcome
    }

    async fn store_all(
        &self,
        cluster: ClusterId,
        batches: &mut Batches,
        loaded: &mut u64,
    ) -> Result<(), Problem> {
        let mut next = self.next_checked(batches).await?;
        while let Some(batch) = next {
            let (stored, following) =
                futures::future::join(self.store(cluster, batch), self.next_checked(batches)).await;
            *loaded += stored?;
            next = following?;
        }
        Ok(())
    }

    async fn next_checked(
        &self,
        batches: &mut Batches,
    ) -> Result<Option<CheckedCdrBatch>, Problem> {
        let Some(batch) = batches.next_batch().await? else { return Ok(None) };
        self.check_disk().await?;
        let checked = self.replica.run_low_priority(move |_| batch.check()).await?;
        checked.map(Some).map_err(|error| invalid(&error))
    }

    async fn store(&self, cluster: ClusterId, batch: CheckedCdrBatch) -> Result<u64, Problem> {
        let state = self.replica.state.clone();
        let shared = state.history_shared_with(cluster).map_err(unrelated)?;
        let found = batch.range().clip(&shared.clip(&loadable_losses(&state)));
        for range in &found {
            self.replica.commit(&Command::Cdr(CdrCommand::Await(*range))).await?;
            self.replica.linearize().await?;
        }
        let store = move || state.load_cdr_batch(cluster, &batch, &found);
        let stored = throttled(&self.replica.tasks, store);
        let stored = stored.await.map_err(|_| ReplicaError::Stopping)?;
        let stored = stored.map_err(|error| match error {
            CdrLoadError::Unrelated(error) => unrelated(error),
            CdrLoadError::Fragmented => BadRequest::problem(
                error.to_string(),
                "load the backups that lie between those that are loaded already",
            ),
            CdrLoadError::State(error) => ReplicaError::from(error).into(),
        })?;
        holdline_metrics::cdrs_processed_total("backfill").increment(stored);
        Ok(stored)
    }

    async fn check_disk(&self) -> Result<(), Problem> {
        let space = self.space.clone();
        let usage = self.replica.run(move |_| space.usage()).await?;
        let used = usage.map_err(|error| ReplicaError::Unreadable(Box::new(error)))?.used_percent();
        if used < self.marks.pause_percent() {
            return Ok(());
        }
        Err(Unavailable::problem(
            format!(
                "no more CDRs are loaded: this node's disk is {used}% full, and it rejects calls \
                 at {}%",
                self.marks.reject_percent
            ),
            "enlarge the disks of all members, then repeat the command, which continues",
        ))
    }
}

impl Batches {
    async fn next_batch(&mut self) -> Result<Option<CdrBatch>, Problem> {
        loop {
            if let Some(batch) = self.upload.pop().map_err(|error| invalid(&error))? {
                return Ok(Some(batch));
            }
            let Some(part) = self.receive().await? else {
                return self.upload.finish().map(|()| None).map_err(|error| invalid(&error));
            };
            self.upload.push(&part);
        }
    }

    /// Returns the next part of the body, or `None` after its end or a failure.
    async fn receive(&mut self) -> Result<Option<axum::body::Bytes>, Problem> {
        if std::mem::replace(&mut self.has_ended, true) {
            return Ok(None);
        }
        let part = tokio::time::timeout(IDLE_TIMEOUT, self.parts.next()).await;
        let Some(part) = part.map_err(|_| guard::body_timeout())? else { return Ok(None) };
        let part = part.map_err(|_| {
            BadRequest::problem("the upload was interrupted", "repeat it: what was stored is kept")
        })?;
        self.received += part.len();
        if self.received > MAX_CDR_UPLOAD_BYTES {
            return Err(guard::too_large(MAX_CDR_UPLOAD_BYTES));
        }
        self.has_ended = false;
        Ok(Some(part))
    }
}

/// Returns the lost ranges that have not expired. Format 1 cannot take any back.
pub(super) fn loadable_losses(state: &StateReader) -> Vec<CdrRange> {
    if state.format() < Format::V2 {
        return Vec::new();
    }
    let retention = state.cdr_retention();
    CdrRange::starting_at(retention.floor).clip(&CdrRange::union(retention.lost_ranges()))
}

pub(super) fn unrelated(error: UnrelatedCluster) -> Problem {
    BadRequest::problem(error.to_string(), "check the file with `holdline snapshot inspect`")
}

fn invalid(error: &dyn std::error::Error) -> Problem {
    BadRequest::problem(error.to_string(), "send CDRs with `holdline snapshot load-cdrs`")
}
