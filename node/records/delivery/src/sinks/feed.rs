//! The outbox's feed of CDRs for one sink.
//!
//! A feed claims the sink's cursor once, and then repeats: read a batch, commit its bounds if the
//! destination names batches by them, write it, and advance the cursor.
//!
//! A batch that the destination rejects is halved until the rejected CDR is alone.
//!
//! Invariant: a CDR is quarantined only if the destination rejects it alone, after it has accepted a
//! later one (see [`super::stall`]). A destination that rejects everything therefore stops its sink.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdline_config::{Destination, SinkConfig};
use holdline_model::privacy::without_numbers;
use holdline_model::{
    Cdr, CdrCursor, CdrId, CdrRange, CursorChange, PlannedBatch, RejectedCdr, Rejection,
};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{CdrQuery, CdrReadError, StateReader};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use super::batch::{Batch, Claim, Record};
use super::connection::Connection;
use super::stall::Stall;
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
    /// Set while the CDR at the cursor is rejected, and no later one has been accepted.
    stall: Option<Stall>,
    /// The probes that the destination has accepted over this connection, until the cursor passes
    /// them. They are not sent again.
    accepted_probes: BTreeSet<CdrId>,
    /// A replay takes turns with new CDRs, so that it does not delay them.
    is_replays_turn: bool,
}

/// A batch that has been read.
pub(super) struct NextBatch {
    batch: Batch,
    purpose: Purpose,
    /// Whether further CDRs are waiting.
    has_more: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// The CDRs after the cursor.
    Next,
    /// One CDR beyond a rejected one.
    Probe,
    /// The first CDRs of this quarantined range.
    Replay(CdrRange),
}

/// The change of the cursor after a write, and the pause before the next.
type Written = (Option<CursorChange>, Result<Duration, Failure>);

#[async_trait]
impl Feed for SinkFeed {
    type Batch = NextBatch;
    type Position = CursorChange;

    fn period(&self) -> Duration {
        POLL_EVERY
    }

    async fn is_due(&mut self) -> bool {
        let Ok(cursor) = self.cursors.of_sink(&self.config.name) else { return true };
        let is_open = self.connection.is_some() && self.fence == Some(cursor.fence);
        !is_open
            || cursor.quarantine.replay_from.is_some()
            || !self.cursors.unread(&cursor, 1).await.is_ok_and(|cdrs| cdrs.is_empty())
    }

    async fn read(&mut self) -> Result<Option<NextBatch>, Failure> {
        // A leader that has yet to activate a new filter must not move the cursor by the old one.
        let version = self.active.borrow().version;
        if self.replica.state.config().is_some_and(|newest| newest.version > version) {
            return Err(ReplicaError::Undecided.into());
        }
        let cursor = self.open().await?;
        let fence = cursor.fence;
        self.accepted_probes.retain(|id| *id > cursor.position);
        if let Some(stall) = self.stall.clone().filter(|stall| Instant::now() < stall.retry_at) {
            let probe = self.collect(Purpose::Probe, stall.examined, None).await?;
            return probe.map(Some).ok_or(Failure::Stalled(stall.error, POLL_EVERY));
        }
        let replay = cursor.quarantine.next_replay().filter(|_| self.stall.is_none());
        self.is_replays_turn = replay.is_some() && !self.is_replays_turn;
        if !self.is_replays_turn {
            let found = self.read_next(&cursor).await?;
            if found.is_some() {
                let has_replay = replay.is_some();
                return Ok(
                    found.map(|next| NextBatch { has_more: next.has_more || has_replay, ..next })
                );
            }
        }
        let Some(range) = replay else { return Ok(None) };
        let found = self.collect(Purpose::Replay(range), range.before(), None).await?;
        if found.is_none() {
            self.change(CursorChange::Replayed { fence, range, rejected: None }).await?;
        }
        Ok(found)
    }

    async fn write(&mut self, next: NextBatch) -> Written {
        let (Some(connection), Some(fence)) = (&mut self.connection, self.fence) else {
            return (None, Ok(POLL_EVERY));
        };
        let outcome = connection.write(&next.batch, self.replica.clock.utc()).await;
        let Err(error) = outcome else { return self.accepted(fence, &next) };
        match (error.kind(), next.batch.records.as_slice()) {
            (io::ErrorKind::InvalidInput, [record]) => {
                self.rejected(fence, next.purpose, record, &error)
            }
            (io::ErrorKind::InvalidInput, records @ [_, _, ..]) => {
                self.limit = records.len() / 2;
                (None, Ok(Duration::ZERO))
            }
            _ => {
                self.connection = None;
                (None, Err(self.failure(&error)))
            }
        }
    }

    async fn commit(&mut self, change: CursorChange) -> Result<(), Failure> {
        self.change(change.clone()).await?;
        if let CursorChange::Quarantine { rejected: RejectedCdr { id, reason }, .. } = change {
            warn!(
                event = "sink.cdr_quarantined", sink = %self.config.name, cdr = %id, reason,
                "a sink's destination rejected a CDR, which is quarantined"
            );
        }
        Ok(())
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
            stall: None,
            accepted_probes: BTreeSet::new(),
            is_replays_turn: false,
        }
    }

    /// Reads the CDRs after the cursor, and commits their bounds if the destination needs that.
    async fn read_next(&mut self, cursor: &CdrCursor) -> Result<Option<NextBatch>, Failure> {
        let is_named = matches!(self.config.destination, Destination::S3(_))
            && !holdline_model::mutant::is("batch-not-planned");
        let planned = cursor.planned.filter(|_| is_named);
        let found = self.collect(Purpose::Next, cursor.position, planned).await?;
        if let Some(NextBatch { batch: Batch { bounds, records, .. }, .. }) = &found
            && (is_named && planned.is_none() && !records.is_empty())
        {
            self.change(CursorChange::Plan { fence: cursor.fence, batch: *bounds }).await?;
        }
        Ok(found)
    }

    /// Reads the batch that follows the position `after`. It takes `&mut self` only because a
    /// connection cannot be shared between threads.
    async fn collect(
        &mut self,
        purpose: Purpose,
        after: CdrId,
        planned: Option<PlannedBatch>,
    ) -> Result<Option<NextBatch>, ReplicaError> {
        let config = Arc::clone(&self.config);
        let filter = self.cursors.follow_renames(&config.filter)?;
        let stall = self.stall.clone().filter(|_| purpose == Purpose::Probe);
        let delivered = self.accepted_probes.clone();
        let limit = if purpose == Purpose::Probe { 1 } else { self.limit };
        let scan = Scan { purpose, after, planned, limit };
        let is_wanted = move |cdr: &Cdr| {
            filter.matches(cdr)
                && !delivered.contains(&cdr.id)
                && stall.as_ref().is_none_or(|stall| stall.may_probe(&cdr.tenant))
        };
        self.replica.read(move |state| scan.run(state, &config.destination, is_wanted)).await
    }

    fn accepted(
        &mut self,
        fence: u64,
        NextBatch { batch, purpose, has_more }: &NextBatch,
    ) -> Written {
        let last = batch.bounds.last;
        let (change, pause) = match *purpose {
            Purpose::Next => {
                let pause = if *has_more { BACKLOG_PAUSE } else { self.config.interval };
                (CursorChange::Advance { fence, to: last }, pause)
            }
            Purpose::Replay(range) => {
                let range = CdrRange { to: CdrRange::of(last).to, ..range };
                (CursorChange::Replayed { fence, range, rejected: None }, BACKLOG_PAUSE)
            }
            Purpose::Probe => {
                let Some(probe) = batch.records.first() else { return self.keep_probing(last) };
                self.accepted_probes.insert(probe.id);
                self.stall = None;
                return (None, Ok(Duration::ZERO));
            }
        };
        self.stall = None;
        self.limit = self.limit.saturating_mul(2).min(self.config.batch_size);
        (Some(change), Ok(pause))
    }

    /// Handles the rejection of a CDR that was sent alone.
    fn rejected(
        &mut self,
        fence: u64,
        purpose: Purpose,
        record: &Record,
        error: &io::Error,
    ) -> Written {
        holdline_metrics::sink_failures_total(self.config.name.to_string()).increment(1);
        let id = record.id;
        // An error may quote the value that it is about.
        let rejected = RejectedCdr { id, reason: without_numbers(&error.to_string()) };
        self.limit = 1;
        match purpose {
            Purpose::Next if self.accepted_probes.last() > Some(&id) => {
                (Some(CursorChange::Quarantine { fence, rejected }), Ok(Duration::ZERO))
            }
            Purpose::Next => {
                let error = format!(
                    "CDR {id} was rejected, and no later one has been accepted yet: {}",
                    rejected.reason
                );
                self.stall = Some(Stall::new(self.stall.take(), id, error));
                self.keep_probing(id)
            }
            Purpose::Probe => {
                if let Some(stall) = &mut self.stall {
                    stall.record_rejection(record.tenant.clone());
                }
                self.keep_probing(id)
            }
            Purpose::Replay(range) => {
                let range = CdrRange { to: CdrRange::of(id).to, ..range };
                let rejected = Some(rejected);
                (Some(CursorChange::Replayed { fence, range, rejected }), Ok(BACKLOG_PAUSE))
            }
        }
    }

    fn keep_probing(&mut self, examined: CdrId) -> Written {
        let Some(stall) = &mut self.stall else { return (None, Ok(BACKLOG_PAUSE)) };
        stall.examined = stall.examined.max(examined);
        (None, Err(Failure::Stalled(stall.error.clone(), BACKLOG_PAUSE)))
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
            // The destination may have been restored, or the cursor moved.
            self.stall = None;
            self.accepted_probes.clear();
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

/// The extent of a batch that is to be read.
#[derive(Clone, Copy, Debug)]
struct Scan {
    purpose: Purpose,
    after: CdrId,
    planned: Option<PlannedBatch>,
    limit: usize,
}

impl Scan {
    /// Reads the planned batch, or else up to `limit` wanted CDRs.
    fn run(
        self,
        state: &StateReader,
        destination: &Destination,
        is_wanted: impl Fn(&Cdr) -> bool,
    ) -> Result<Option<NextBatch>, CdrReadError> {
        let Self { purpose, after, planned, limit } = self;
        let mut bounds = planned;
        let mut records = Vec::new();
        let mut examined = 0;
        let is_beyond = |id: CdrId| match purpose {
            Purpose::Replay(range) => id >= range.to,
            Purpose::Next | Purpose::Probe => planned.is_some_and(|plan| id > plan.last),
        };
        let purged = state.cdr_retention().last_purged();
        let after = Some(after).filter(|position| *position > purged);
        let mut query = CdrQuery { after, limit: PAGE, ..CdrQuery::default() };
        let has_more = 'pages: loop {
            let page = state.cdrs(&query)?;
            for cdr in page.cdrs {
                let is_full = records.len() >= limit || examined >= MAX_EXAMINED;
                if is_beyond(cdr.id) || (is_full && planned.is_none()) {
                    break 'pages true;
                }
                examined += 1;
                if planned.is_none() {
                    let alone = PlannedBatch { first: cdr.id, last: cdr.id, date: cdr.ended_at };
                    let begun = bounds.filter(|_| !records.is_empty());
                    bounds = Some(PlannedBatch { last: cdr.id, ..begun.unwrap_or(alone) });
                }
                if is_wanted(&cdr) {
                    records.push(Record::new(destination, &cdr));
                }
            }
            query.after = page.next;
            if page.next.is_none_or(is_beyond) {
                break page.next.is_some();
            }
        };
        let is_next = purpose == Purpose::Next;
        let batch = bounds.map(|bounds| Batch { bounds, records, is_next });
        Ok(batch.map(|batch| NextBatch { batch, purpose, has_more }))
    }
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
