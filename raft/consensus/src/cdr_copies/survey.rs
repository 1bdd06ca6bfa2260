//! Collects the members' reports, and records the ranges that no member has as lost.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdline_model::{CdrCommand, CdrRange, Command, Incarnation, Millis, NodeId, Reply};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::count::{CdrCopies, CdrReport, horizon};
use crate::network::peers::Lane;
use crate::{RaftHandle, clock};

/// The latest reports of the other members.
#[derive(Debug, Default)]
pub(crate) struct CdrSurvey(Mutex<Round>);

#[derive(Clone, Debug, Default)]
struct Round {
    reports: BTreeMap<NodeId, Received>,
    /// The [`horizon`] at the time of the round. A later one would make its reports look behind.
    horizon: u64,
}

#[derive(Clone, Debug)]
struct Received {
    report: CdrReport,
    requested_at: Instant,
    /// The member's incarnation before the request. After a restart, its disk may be empty.
    incarnation: Option<Incarnation>,
}

impl RaftHandle {
    /// Returns which members have which CDRs, according to their latest reports. No I/O.
    #[must_use]
    pub fn cdr_copies(&self) -> CdrCopies {
        let round = self.shared.cdr_survey.0.lock().clone();
        self.count_cdrs(&round)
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
        let confirmed = self.survey_cdrs().await;
        if !self.shared.observer.leads() {
            return;
        }
        let both = |range: CdrRange| suspected.iter().find_map(|it| it.intersection(range));
        let lost: Vec<_> = confirmed.without_copy().filter_map(both).collect();
        for range in lost {
            let lose = Command::Cdr(CdrCommand::Lose { range, at });
            // After a failure, the range still has no copy, so the next call tries again.
            if let Ok(Reply::At(_)) = self.propose(&lose).await {
                tracing::error!(
                    event = "cdr.lost", %range,
                    "no member has these CDRs any more: recover them from a backup, an export or a \
                     quarantined store, then run `holdline cdr accept-loss`"
                );
            }
        }
    }

    /// Counts the copies from new reports only, for a decision that cannot be undone.
    pub(crate) async fn survey_cdrs(&self) -> CdrCopies {
        self.count_cdrs(&self.request_cdr_reports().await)
    }

    /// Returns this node's report, or `None` if it has no state or is installing a snapshot.
    pub(crate) fn cdr_report(&self) -> Option<CdrReport> {
        // Read the index first. The other order could combine the index of a snapshot that was
        // installed in between with the gaps from before it.
        let applied = self.applied_index()?;
        let gaps = self.shared.reader.cdr_gaps();
        let floor = self.shared.reader.cdr_retention().floor;
        let purged = self.shared.observer.purged().unwrap_or(0);
        let is_installing = gaps.last().is_some_and(|gap| gap.to == CdrRange::ALL.to);
        (!is_installing).then_some(CdrReport { applied, purged, floor, gaps })
    }

    fn count_cdrs(&self, round: &Round) -> CdrCopies {
        let (me, now) = (self.shared.peers.node(), clock::now());
        let is_current = |node, it: &Received| {
            now.saturating_duration_since(it.requested_at) < MAX_AGE
                && it.incarnation == self.incarnation(node)
        };
        let report = |node| {
            let received = round.reports.get(&node).filter(|it| is_current(node, it));
            (node, received.map(|it| it.report.clone()))
        };
        let members = self.shared.observer.leadership().members;
        let mut reports: BTreeMap<_, _> = members.into_keys().map(report).collect();
        reports.insert(me, self.cdr_report());
        let lost: Vec<_> = self.shared.reader.cdr_retention().lost_ranges().collect();
        CdrCopies::count(&reports, round.horizon, &lost)
    }

    async fn request_cdr_reports(&self) -> Round {
        let mut members = self.shared.observer.leadership().members;
        members.remove(&self.shared.peers.node());
        let own = self.cdr_report();
        let pending = members.into_iter().map(|(node, at)| self.request_cdr_report(node, at));
        let reports: BTreeMap<_, _> = join_all(pending).await.into_iter().flatten().collect();
        let horizon = horizon(reports.values().map(|it| &it.report).chain(&own));
        Round { reports, horizon }
    }

    async fn request_cdr_report(&self, node: NodeId, at: SocketAddr) -> Option<(NodeId, Received)> {
        let peers = &self.shared.peers;
        if peers.is_cut(node) {
            return None;
        }
        let (requested_at, incarnation) = (clock::now(), self.incarnation(node));
        let mut client = peers.client(at, Lane::Control);
        let response = timeout(TIMEOUT, client.cdr_gaps(peers.envelope(node, ()))).await;
        let report = response.ok()?.ok()?.into_inner()?;
        Some((node, Received { report, requested_at, incarnation }))
    }

    fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.shared.reader.node(node).map(|record| record.incarnation)
    }
}

/// Keeps the reports and the metrics up to date. Never returns.
pub(crate) async fn watch(handle: RaftHandle) {
    loop {
        let round = handle.request_cdr_reports().await;
        *handle.shared.cdr_survey.0.lock() = round;
        for _ in 0..STEPS {
            sleep(STEP).await;
            let copies = handle.cdr_copies();
            let fewest = copies.ranges.iter().map(|it| it.holders.len()).min();
            holdline_metrics::cdr_copies().set(gauge(fewest.unwrap_or(0)));
            if copies.ranges.iter().any(|it| !it.missing.is_empty() || !it.unknown.is_empty()) {
                break;
            }
        }
        let lost = handle.shared.reader.cdr_retention().lost;
        let unaccepted = lost.iter().filter(|it| !it.accepted).count();
        holdline_metrics::cdr_lost_ranges().set(gauge(unaccepted));
    }
}

fn gauge(count: usize) -> f64 {
    u32::try_from(count).unwrap_or(u32::MAX).into()
}

/// The members are polled after every step while a copy is missing, and otherwise after [`STEPS`].
const STEP: Duration = Duration::from_millis(200);
const STEPS: u32 = 5;

/// A member that responds more slowly is no copy in that round.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Longer than two rounds and the pause between them. A report gets older than this only if this
/// process was paused.
const MAX_AGE: Duration = Duration::from_secs(6);
