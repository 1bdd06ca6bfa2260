//! Commits the relay's reports in batches.
//!
//! Latches and keys wait here while there is no quorum. Digits are proposed once, because a second
//! copy would be sent twice. The relay repeats timeouts and quality by itself, and `audio` repeats
//! its events and positions.
//!
//! Invariant: a timeout, or a report that has waited for a quorum, is proposed only if this node
//! still holds the call's anchor after a read barrier. A node that was isolated has seen no packets
//! since its successor took over, and would otherwise end healthy calls.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::ownership::SlotTable;
use holdline_model::audio::{AudioReport, PlaybackId};
use holdline_model::media::{MAX_REPORTS, MediaReport, MediaReports, Observed};
use holdline_model::{CallId, Command, LegId, NodeId};
use holdline_runtime::Replica;
use holdline_storage::StateReader;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The reports that are not committed yet.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    queue: Mutex<ReportQueue>,
    urgent: Notify,
}

#[derive(Debug, Default)]
struct ReportQueue {
    digits: VecDeque<MediaReport>,
    /// The newest report on each subject.
    latest: BTreeMap<(Subject, CallId), MediaReport>,
}

/// What a report is about, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Keys(LegId, u8),
    Latch(LegId, u8),
    AudioEvent,
    Timeout,
    Silence(LegId),
    Position(PlaybackId),
    Quality,
}

impl Reports {
    pub(crate) fn push(&self, report: MediaReport) {
        let is_urgent = !matches!(subject(&report), Some(Subject::Position(_) | Subject::Quality));
        let mut queue = self.queue.lock();
        if !queue.push(report) {
            holdline_metrics::queue_overflows_total("media_reports").increment(1);
        }
        if is_urgent || queue.latest.len() >= MAX_REPORTS {
            self.urgent.notify_one();
        }
    }

    pub(crate) async fn commit(self: Arc<Self>, replica: Replica) {
        replica.clock.wait_until_set().await;
        let mut has_failed = false;
        loop {
            let mut reports = self.queue.lock().take();
            if reports.is_empty() {
                let _elapsed = timeout(QUALITY_INTERVAL, self.urgent.notified()).await;
                continue;
            }
            if has_failed || reports.iter().any(|report| subject(report) == Some(Subject::Timeout))
            {
                if !replica.catch_up(BARRIER_TIMEOUT).await {
                    has_failed = true;
                    self.retry(reports).await;
                    continue;
                }
                let me = replica.node;
                reports = replica
                    .run(move |state| still_held(state, me, reports))
                    .await
                    .unwrap_or_default();
            }
            let batch = MediaReports { at: replica.clock.now(), reports: reports.clone() };
            if reports.is_empty() || replica.decide(&Command::Media(batch)).await {
                has_failed &= !self.queue.lock().latest.is_empty();
            } else {
                has_failed = true;
                self.retry(reports).await;
            }
        }
    }

    async fn retry(&self, reports: Vec<MediaReport>) {
        self.queue.lock().put_back(reports);
        sleep(RETRY_AFTER).await;
    }
}

impl ReportQueue {
    /// Returns false if the report is dropped because the queue is full.
    fn push(&mut self, report: MediaReport) -> bool {
        let Some(subject) = subject(&report) else {
            let has_space = self.digits.len() < MAX_DIGITS;
            self.digits.extend(has_space.then_some(report));
            return has_space;
        };
        self.latest.insert((subject, report.call), report);
        // The last report is the least urgent one.
        self.latest.len() <= MAX_QUEUED || self.latest.pop_last().is_none()
    }

    fn take(&mut self) -> Vec<MediaReport> {
        let next = || self.digits.pop_front().or_else(|| Some(self.latest.pop_first()?.1));
        std::iter::from_fn(next).take(MAX_REPORTS).collect()
    }

    /// Queues the latches and keys of a failed batch again, unless newer ones have arrived.
    fn put_back(&mut self, reports: Vec<MediaReport>) {
        for report in reports {
            if let Some(subject @ (Subject::Keys(..) | Subject::Latch(..))) = subject(&report)
                && !self.latest.contains_key(&(subject, report.call))
            {
                self.push(report);
            }
        }
    }
}

/// Returns `None` for a digit, which no later report replaces.
const fn subject(report: &MediaReport) -> Option<Subject> {
    match report.observed {
        Observed::Keys { leg, stream, .. } => Some(Subject::Keys(leg, stream)),
        Observed::Latched { leg, stream, .. } => Some(Subject::Latch(leg, stream)),
        Observed::TimedOut { .. } => Some(Subject::Timeout),
        Observed::Silence(silence) => Some(Subject::Silence(silence.leg)),
        Observed::Quality { .. } => Some(Subject::Quality),
        Observed::Audio { report: AudioReport::Event { .. }, .. } => Some(Subject::AudioEvent),
        Observed::Audio { report: AudioReport::Progress { id, .. }, .. } => {
            Some(Subject::Position(id))
        }
        Observed::Digit(_) | Observed::Pressed(_) => None,
    }
}

/// Removes the reports on calls that have ended or whose anchor another node holds.
fn still_held(state: &StateReader, me: NodeId, mut reports: Vec<MediaReport>) -> Vec<MediaReport> {
    let held = SlotTable::new(&state.slots(), &state.nodes()).addresses_of(me);
    reports.retain(|report| {
        let anchor =
            state.call(report.call).ok().flatten().as_ref().and_then(super::sessions::anchor_of);
        anchor.is_some_and(|anchor| held.contains(&anchor))
    });
    reports
}

/// The limits of the queue. When it is full, the least urgent report is dropped and counted.
const MAX_QUEUED: usize = 65_536;
const MAX_DIGITS: usize = 1_024;

/// How long quality reports and positions wait for a fuller batch.
const QUALITY_INTERVAL: Duration = Duration::from_secs(1);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use holdline_model::SlotId;
    use holdline_model::media::{Digit, Latch};

    use super::*;

    fn report(observed: Observed) -> MediaReport {
        MediaReport { call: CallId { slot: SlotId(0), nonce: 1 }, moves: 0, observed }
    }

    fn latch(path: u64) -> MediaReport {
        let latch = Latch { path, rtp: None, rtcp: None, shows_nat: false };
        report(Observed::Latched { leg: LegId::Outbound(0), stream: 0, latch })
    }

    fn digit() -> MediaReport {
        report(Observed::Digit(Digit { to: LegId::Outbound(0), event: 5, duration_ms: 80 }))
    }

    #[test]
    fn urgent_reports_come_first_and_only_digits_are_not_coalesced() {
        let quality = |idle_ms| report(Observed::Quality { legs: Vec::new(), idle_ms });
        let mut queue = ReportQueue::default();
        for report in [quality(None), latch(1), digit(), quality(Some(1)), latch(2), digit()] {
            assert!(queue.push(report));
        }
        assert_eq!(queue.take(), [digit(), digit(), latch(2), quality(Some(1))]);
    }

    #[test]
    fn a_failed_batch_keeps_its_latches_unless_newer_ones_have_arrived() {
        let mut queue = ReportQueue::default();
        queue.put_back(vec![digit(), latch(1), report(Observed::TimedOut { idle_ms: None })]);
        assert_eq!(queue.take(), [latch(1)]);
        queue.push(latch(2));
        queue.put_back(vec![latch(1)]);
        assert_eq!(queue.take(), [latch(2)]);
    }
}
