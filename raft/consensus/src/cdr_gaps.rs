//! Fetches the CDRs that this node lacks after it has installed a snapshot. It reads them in
//! batches from the members that have them ([`crate::cdr_copies`]), and skips the ranges that no
//! reachable member has. Calls do not depend on it.
//!
//! A batch is small enough to be written between two commits, and the sender reads it on a
//! low-priority thread.

use std::time::Duration;

use holdline_model::{CdrCommand, Command, Millis, NodeAddress, NodeId, Reply};
use holdline_storage::{CdrBatch, CdrBatchError, CdrRange, StateReader};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Response, Status};

use crate::leadership::Leadership;
use crate::network::peers::{Lane, Peers};
use crate::network::snapshot_stream::transfer_time;
use crate::{RaftHandle, RaftTuning, clock, low_priority, throttled};

/// The dependencies of the [`fill`] task.
#[derive(Debug)]
pub(crate) struct GapFiller {
    pub(crate) handle: RaftHandle,
    pub(crate) peers: Peers,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) tasks: TaskTracker,
}

/// Fills CDR gaps until `cancel` is triggered.
pub(crate) async fn fill(filler: GapFiller, cancel: CancellationToken) {
    let mut source = None;
    let mut ahead = None;
    let mut pause = POLL_INTERVAL;
    let mut was_lacking = false;
    let mut stalled_since = None;
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = cancel.cancelled() => return,
        }
        let gaps = filler.handle.state().cdr_gaps();
        let Some(gap) = gaps.first().copied() else {
            if std::mem::take(&mut was_lacking) {
                tracing::info!(event = "cdr.backfill_completed", "fetched all missing CDRs");
                holdline_metrics::cdr_backfill_active().set(0.0);
            }
            pause = POLL_INTERVAL;
            stalled_since = None;
            continue;
        };
        if !std::mem::replace(&mut was_lacking, true) {
            tracing::info!(event = "cdr.backfill_started", %gap, "fetching missing CDRs from other nodes");
            holdline_metrics::cdr_backfill_active().set(1.0);
        }
        let began = clock::now();
        if !filler.handle.has_space_for_cdrs().await {
            tracing::warn!(
                event = "cdr.backfill_postponed", %gap,
                "cannot fetch missing CDRs: free up disk space"
            );
            pause = WARN_INTERVAL;
        } else if let Some(bytes) = filler.next_batch(&mut source, &mut ahead).await {
            stalled_since = None;
            pause = transfer_time(bytes, filler.peers.tuning().cdr_fetch_bytes_per_s)
                .saturating_sub(clock::now() - began);
        } else {
            // Awaited CDRs have an alarm, and may take days to be loaded.
            if let Some(gap) = filler.handle.state().cdr_gaps_to_fetch().first()
                && began - *stalled_since.get_or_insert(began) >= WARN_INTERVAL
            {
                stalled_since = Some(began);
                tracing::warn!(
                    event = "cdr.backfill_stalled", %gap,
                    "no reachable node has the CDRs that this node lacks"
                );
            }
            pause = RETRY_DELAY;
        }
    }
}

impl GapFiller {
    /// Returns each missing range with each member that has it, in the order in which to try them.
    fn sources(&self, previous: Option<NodeId>) -> Vec<(CdrRange, NodeId, NodeAddress)> {
        let Leadership { leader, members, .. } = self.leadership.borrow().clone();
        let leader = leader.map(|(leader, _)| leader);
        let mut sources = Vec::new();
        for copies in self.handle.cdr_copies().fetch_order(self.peers.node()) {
            let mut holders: Vec<_> =
                members.iter().filter(|(node, _)| copies.holders.contains(node)).collect();
            // The leader is the busiest node.
            holders.sort_by_key(|(node, _)| (Some(**node) != previous, Some(**node) == leader));
            sources.extend(holders.into_iter().map(|(node, at)| (copies.range, *node, at.clone())));
        }
        sources
    }

    /// Fetches the next batch, preferably from the previous source. Returns the number of bytes
    /// received. While it is stored, the one after it is fetched into `ahead`.
    async fn next_batch(
        &self,
        source: &mut Option<NodeId>,
        ahead: &mut Option<CdrBatch>,
    ) -> Option<u64> {
        for (gap, node, address) in self.sources(*source) {
            let fetched = match ahead.take().filter(|batch| batch.range.from == gap.from) {
                Some(batch) if *source == Some(node) => Ok(Some(batch)),
                Some(_) | None => fetch(&self.peers, node, address.clone(), gap).await,
            };
            let batch = match fetched {
                Ok(Some(batch)) => batch,
                Ok(None) => continue,
                Err(error) => {
                    tracing::debug!(%node, %error, "failed to fetch CDRs from a node");
                    continue;
                }
            };
            let records = batch.records.len() as u64;
            let bytes = batch.bytes();
            let rest = gap.intersection(CdrRange::starting_at(batch.range.to));
            let prefetch = async { fetch(&self.peers, node, address, rest?).await.ok().flatten() };
            let state = self.handle.state();
            let store = move || -> Result<(), CdrBatchError> {
                state.fill_cdr_gap(&batch)?;
                // The rest of the gap may be unavailable, in which case no other flush follows.
                if batch.range.to == gap.to
                    && state.cdr_gaps().iter().any(|next| next.from == gap.to)
                {
                    state.flush_cdrs()?;
                }
                Ok(())
            };
            let (stored, next) = tokio::join!(throttled(&self.tasks, store), prefetch);
            *ahead = next;
            match stored {
                Ok(Ok(())) => {
                    holdline_metrics::cdrs_processed_total("backfill").increment(records);
                    *source = Some(node);
                    return Some(bytes);
                }
                Ok(Err(error @ CdrBatchError::Corrupt(_))) => {
                    tracing::warn!(
                        event = "cdr.backfill_source_failed", %node, %error,
                        "received corrupt CDRs; trying another node"
                    );
                }
                Ok(Err(CdrBatchError::State(error))) => {
                    tracing::error!(
                        event = "cdr.write_failed", %error,
                        "failed to write fetched CDRs"
                    );
                    return None;
                }
                // The node is stopping.
                Err(_) => return None,
            }
        }
        None
    }
}

/// Requests the first CDRs of a gap from a member.
pub(crate) async fn fetch(
    peers: &Peers,
    node: NodeId,
    address: NodeAddress,
    gap: CdrRange,
) -> Result<Option<CdrBatch>, Status> {
    if peers.is_cut(node) {
        return Err(Status::unavailable("the link is cut"));
    }
    let request = peers.envelope(node, gap);
    let pending = timeout(TIMEOUT, peers.client(&address, Lane::Bulk).cdrs(request)).await;
    pending
        .map_err(|_| Status::deadline_exceeded("the request timed out"))?
        .map(Response::into_inner)
}

/// Returns the size of a batch: at most a quarter of a second's worth, so that the rate is even.
pub(crate) fn batch_bytes(tuning: &RaftTuning) -> usize {
    let paced = usize::try_from(tuning.cdr_fetch_bytes_per_s.get().div_ceil(4));
    tuning.snapshot_chunk_bytes.get().min(paced.unwrap_or(usize::MAX))
}

/// Reads a batch of CDRs for a node that lacks them.
pub(crate) async fn read_batch(
    state: StateReader,
    tasks: &TaskTracker,
    wanted: CdrRange,
    max_bytes: usize,
) -> Result<Option<CdrBatch>, Status> {
    let batch = low_priority(tasks, move || state.cdr_batch(wanted, max_bytes)).await;
    let batch = batch.map_err(|error| Status::unavailable(error.to_string()))?;
    batch.map_err(|error| Status::internal(error.to_string()))
}

/// How often to check for gaps.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The delay before a retry when no member could supply a batch.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The interval between warnings while nothing can be fetched.
const WARN_INTERVAL: Duration = Duration::from_secs(5);

/// The timeout for fetching one batch.
const TIMEOUT: Duration = Duration::from_secs(10);

impl RaftHandle {
    /// On the leader, commits that most members have an awaited range. From then on it counts like
    /// any other.
    pub async fn record_loaded_cdrs(&self) {
        for range in self.state().cdr_retention().awaited {
            // After a failure, the range is still awaited, so the next call tries again.
            if self.cdr_copies().is_loaded(range)
                && let Ok(Reply::At(_)) =
                    self.propose(&Command::Cdr(CdrCommand::Loaded(range))).await
            {
                tracing::info!(event = "cdr.loaded", %range, "most members have the restored CDRs");
            }
        }
    }

    /// On the leader, commits the loss of the ranges that every member lacks, so that the nodes
    /// stop waiting for them. `at` is the current date and time.
    pub async fn record_lost_cdrs(&self, at: Millis) {
        let suspected: Vec<_> = self.cdr_copies().without_copy().collect();
        if suspected.is_empty() {
            return;
        }
        let lead = self.lead();
        let Ok(_membership) = lead.try_lock() else { return };
        // The reports of one round are not simultaneous, so a copy could have moved between two.
        let confirmed = self.shared.cdr_survey.survey().await;
        if !self.shared.observer.leads() {
            return;
        }
        let both =
            |range: CdrRange| suspected.iter().find_map(|suspect| suspect.intersection(range));
        let lost: Vec<_> = confirmed.without_copy().filter_map(both).collect();
        for range in lost {
            let lose = Command::Cdr(CdrCommand::Lose { range, at });
            // After a failure, the range still has no copy, so the next call tries again.
            if let Ok(Reply::At(_)) = self.propose(&lose).await {
                tracing::error!(
                    event = "cdr.lost", %range,
                    "no member has these CDRs any more: run `holdline snapshot load-cdrs` with a \
                     backup or a quarantined store"
                );
            }
        }
    }
}
