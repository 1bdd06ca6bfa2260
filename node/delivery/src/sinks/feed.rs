//! The outbox's feed of CDRs for one sink.
//!
//! A feed claims the sink's cursor once, and then repeats: read a batch, commit its bounds if the
//! destination names batches by them, write it, and advance the cursor.
//!
//! Invariant: a CDR that the destination rejects is never skipped. The batch is halved until that CDR
//! is alone, and the sink then fails until the destination accepts it or an operator moves the cursor.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdline_config::{Destination, SinkConfig};
use holdline_model::{CdrCursor, CdrFilter, CdrId, CursorChange, PlannedBatch, Rejection};
use holdline_replica::{Replica, ReplicaError};
use holdline_storage::{CdrQuery, CdrReadError, StateReader};
use holdline_switch::active_config::ActiveConfig;
use tokio::sync::watch;

use super::batch::{Batch, Claim, Record};
use super::connection::Connection;
use crate::cursors::Cursors;
use crate::files::trusted_roots;
use crate::outbox::{Failure, Feed};

pub(super) struct SinkFeed {
    replica: Replica,
    cursors: Cursors,
    active: watch::Receiver<Arc<ActiveConfig>>,
    cluster_name: String,
    config: Arc<SinkConfig>,
    /// The claim that this feed holds. It is given up when the outcome of a commit is unknown.
    fence: Option<u64>,
    connection: Option<Connection>,
    /// The size of the next batch, which is small while a rejected CDR is being isolated.
    limit: usize,
}

/// A batch that has been read.
pub(super) struct NextBatch {
    batch: Batch,
    /// Whether further CDRs are waiting.
    has_more: bool,
}

#[async_trait]
impl Feed for SinkFeed {
    type Batch = NextBatch;
    type Position = CdrId;

    fn period(&self) -> Duration {
        POLL_EVERY
    }

    async fn is_due(&mut self) -> bool {
        let Ok(cursor) = self.cursors.of_sink(&self.config.name) else { return true };
        let is_open = self.connection.is_some() && self.fence == Some(cursor.fence);
        !is_open || !self.cursors.unread(&cursor, 1).await.is_ok_and(|cdrs| cdrs.is_empty())
    }

    async fn read(&mut self) -> Result<Option<NextBatch>, Failure> {
        // A leader that has yet to activate a new filter must not move the cursor by the old one.
        let version = self.active.borrow().version;
        if self.replica.state.config().is_some_and(|newest| newest.version > version) {
            return Err(ReplicaError::Undecided.into());
        }
        let cursor = self.open().await?;
        let fence = cursor.fence;
        let is_planned = cursor.planned.is_some();
        let config = Arc::clone(&self.config);
        let limit = self.limit;
        let filter = self.cursors.follow_renames(&config.filter)?;
        let collected =
            move |state: &StateReader| collect(state, &config.destination, &filter, &cursor, limit);
        let found = self.replica.read(collected).await?;
        let is_named = matches!(self.config.destination, Destination::S3(_))
            && !holdline_model::mutant::is("batch-not-planned");
        if let Some(NextBatch { batch: Batch { bounds, records }, .. }) = &found
            && (is_named && !is_planned && !records.is_empty())
        {
            self.change(CursorChange::Plan { fence, batch: *bounds }).await?;
        }
        Ok(found)
    }

    async fn write(
        &mut self,
        NextBatch { batch, has_more }: NextBatch,
    ) -> (Option<CdrId>, Result<Duration, Failure>) {
        let Some(connection) = &mut self.connection else { return (None, Ok(POLL_EVERY)) };
        let name = &self.config.name;
        let count = batch.records.len();
        let Err(error) = connection.write(&batch, self.replica.clock.utc()).await else {
            self.limit = self.limit.saturating_mul(2).min(self.config.batch_size);
            let pause = if has_more { BACKLOG_PAUSE } else { self.config.interval };
            return (Some(batch.bounds.last), Ok(pause));
        };
        self.connection = None;
        let outcome = match (error.kind(), count) {
            (io::ErrorKind::InvalidInput, 2..) => {
                self.limit = count / 2;
                Ok(BACKLOG_PAUSE)
            }
            (io::ErrorKind::InvalidInput, 1) => {
                let id = batch.bounds.first;
                self.limit = 1;
                Err(self.failure(&format!(
                    "CDR {id} was rejected (to skip it, run `holdline sink seek {name} {id}`): {error}"
                )))
            }
            _ => Err(self.failure(&error)),
        };
        (None, outcome)
    }

    async fn commit(&mut self, to: CdrId) -> Result<(), Failure> {
        let fence = self.fence.ok_or(ReplicaError::Undecided)?;
        self.change(CursorChange::Advance { fence, to }).await.map(drop)
    }
}

impl SinkFeed {
    pub(super) fn new(
        replica: &Replica,
        active: watch::Receiver<Arc<ActiveConfig>>,
        cluster_name: String,
        config: SinkConfig,
    ) -> Self {
        Self {
            replica: replica.clone(),
            cursors: Cursors::new(replica.clone()),
            active,
            cluster_name,
            limit: config.batch_size,
            config: Arc::new(config),
            fence: None,
            connection: None,
        }
    }

    /// Claims the cursor and connects, unless that is done. Returns the cursor as of this claim:
    /// reading it again could pair the position of a later seek with this fence.
    async fn open(&mut self) -> Result<CdrCursor, Failure> {
        let mut current = self.cursors.of_sink(&self.config.name)?;
        if self.fence != Some(current.fence) {
            self.connection = None;
            let fence = self.change(CursorChange::Claim).await?;
            current = self.cursors.of_sink(&self.config.name)?;
            if current.fence != fence {
                return Err(ReplicaError::Undecided.into());
            }
            self.fence = Some(fence);
        }
        let CdrCursor { fence, epoch, position, .. } = current;
        if self.connection.is_none() {
            let cluster_id = self.replica.state.cluster().map_or(0, |record| record.cluster.0);
            let cluster_name = self.cluster_name.clone();
            let claim = Claim { cluster_id, cluster_name, fence, epoch, position };
            let roots = trusted_roots(self.config.tls_ca.as_deref());
            let roots = roots.map_err(|error| self.failure(&error))?;
            let opened = Connection::open(&self.config, roots, &claim).await;
            let (connection, stored) = opened.map_err(|error| self.failure(&error))?;
            if stored != position {
                self.change(CursorChange::Advance { fence, to: stored }).await?;
                current.position = stored;
            }
            self.connection = Some(connection);
        }
        Ok(current)
    }

    async fn change(&mut self, change: CursorChange) -> Result<u64, Failure> {
        let changed = self.cursors.change(self.config.name.clone(), change).await;
        changed.map_err(|error| {
            // The command may still be applied. A new claim makes it harmless.
            self.fence = None;
            self.connection = None;
            match error {
                ReplicaError::Rejected(Rejection::OutOfBounds { .. }) => self.failure(
                    &"the cursor in the destination is ahead of the cluster's log: set it with \
                      `holdline sink seek`",
                ),
                other => other.into(),
            }
        })
    }

    fn failure(&self, cause: &impl std::fmt::Display) -> Failure {
        holdline_metrics::sink_failures_total(self.config.name.to_string()).increment(1);
        let cause = cause.to_string();
        let remedy = REMEDIES.iter().find(|(symptom, _)| cause.contains(symptom));
        Failure::Delivery(cause + remedy.map_or("", |(_, remedy)| *remedy))
    }
}

/// Reads the planned batch, or else up to `limit` matching CDRs.
fn collect(
    state: &StateReader,
    destination: &Destination,
    filter: &CdrFilter,
    cursor: &CdrCursor,
    limit: usize,
) -> Result<Option<NextBatch>, CdrReadError> {
    let mut bounds = cursor.planned;
    let mut records = Vec::new();
    let mut examined = 0;
    let is_beyond_plan = |id| cursor.planned.is_some_and(|plan| id > plan.last);
    let purged = state.cdr_retention().last_purged();
    let after = Some(cursor.position).filter(|position| *position > purged);
    let mut query = CdrQuery { after, limit: PAGE, ..CdrQuery::default() };
    let has_more = 'pages: loop {
        let page = state.cdrs(&query)?;
        for cdr in page.cdrs {
            let is_full = records.len() >= limit || examined >= MAX_EXAMINED;
            if is_beyond_plan(cdr.id) || (is_full && cursor.planned.is_none()) {
                break 'pages true;
            }
            examined += 1;
            if cursor.planned.is_none() {
                let alone = PlannedBatch { first: cdr.id, last: cdr.id, date: cdr.ended_at };
                let begun = bounds.filter(|_| !records.is_empty());
                bounds = Some(PlannedBatch { last: cdr.id, ..begun.unwrap_or(alone) });
            }
            if filter.matches(&cdr) {
                records.push(Record::new(destination, &cdr));
            }
        }
        query.after = page.next;
        if page.next.is_none_or(is_beyond_plan) {
            break page.next.is_some();
        }
    };
    Ok(bounds.map(|bounds| NextBatch { batch: Batch { bounds, records }, has_more }))
}

/// The libraries' errors cannot name our keys.
const REMEDIES: [(&str, &str); 2] = [
    ("UnknownIssuer", "; set tls_ca to the certificate of the destination's CA"),
    ("server does not support TLS", "; enable TLS there, or set tls = false"),
];

const POLL_EVERY: Duration = Duration::from_millis(500);

/// Leaves the disk and the log to calls between the batches of a backlog.
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);

/// CDRs per read.
const PAGE: usize = 256;

/// The most CDRs that one batch examines, however few of them pass the filter.
const MAX_EXAMINED: usize = 50_000;
