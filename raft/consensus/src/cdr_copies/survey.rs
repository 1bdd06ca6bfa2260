//! Collects the members' reports of which CDRs they have.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdline_model::{CdrRange, Incarnation, NodeAddress, NodeId};
use holdline_storage::StateReader;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::count::{CdrCopies, horizon};
use crate::clock;
use crate::leadership::RaftObserver;
use crate::network::peers::{Lane, Peers};
use crate::store::applied_index;
use crate::wire::CdrReport;

/// The latest reports of the other members.
#[derive(Debug)]
pub(crate) struct CdrSurvey {
    peers: Peers,
    observer: RaftObserver,
    reader: StateReader,
    round: Mutex<Round>,
}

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

impl CdrSurvey {
    pub(crate) fn new(peers: Peers, observer: RaftObserver, reader: StateReader) -> Self {
        Self { peers, observer, reader, round: Mutex::default() }
    }

    /// Keeps the reports and the metric up to date. Never returns.
    pub(crate) async fn watch(&self) {
        loop {
            let round = self.request_reports().await;
            *self.round.lock() = round;
            for _ in 0..STEPS {
                sleep(STEP).await;
                let copies = self.copies();
                let fewest = copies.ranges.iter().map(|range| range.holders.len()).min();
                holdline_metrics::cdr_copies().set(gauge(fewest.unwrap_or(0)));
                if copies.all().any(|range| !range.missing.is_empty() || !range.unknown.is_empty())
                {
                    break;
                }
            }
        }
    }

    /// Returns which members have which CDRs, according to their latest reports. No I/O.
    pub(crate) fn copies(&self) -> CdrCopies {
        let round = self.round.lock().clone();
        self.count(&round)
    }

    /// Counts the copies from new reports only, for a decision that cannot be undone.
    pub(crate) async fn survey(&self) -> CdrCopies {
        self.count(&self.request_reports().await)
    }

    /// Returns this node's report, or `None` if it has no state or is installing a snapshot.
    pub(crate) fn report(&self) -> Option<CdrReport> {
        // Read the index first. The other order could combine the index of a snapshot that was
        // installed in between with the gaps from before it.
        let applied = applied_index(&self.reader.applied()?).ok()?;
        let gaps = self.reader.cdr_gaps();
        let floor = self.reader.cdr_retention().floor;
        let purged = self.observer.purged().unwrap_or(0);
        let is_installing = gaps.last().is_some_and(|gap| gap.to == CdrRange::ALL.to);
        (!is_installing).then_some(CdrReport { applied, purged, floor, gaps })
    }

    fn count(&self, round: &Round) -> CdrCopies {
        let me = self.peers.node();
        let now = clock::now();
        let is_current = |node, received: &Received| {
            now.saturating_duration_since(received.requested_at) < MAX_AGE
                && received.incarnation == self.incarnation(node)
        };
        let report = |node| {
            let received = round.reports.get(&node).filter(|received| is_current(node, received));
            (node, received.map(|received| received.report.clone()))
        };
        let members = self.observer.leadership().members;
        let mut reports: BTreeMap<_, _> = members.into_keys().map(report).collect();
        reports.insert(me, self.report());
        let retention = self.reader.cdr_retention();
        let lost: Vec<_> = retention.lost_ranges().collect();
        CdrCopies::count(&reports, round.horizon, &lost, &retention.awaited)
    }

    async fn request_reports(&self) -> Round {
        let mut members = self.observer.leadership().members;
        members.remove(&self.peers.node());
        let own = self.report();
        let pending = members.into_iter().map(|(node, at)| self.request_report(node, at));
        let reports: BTreeMap<_, _> = join_all(pending).await.into_iter().flatten().collect();
        let horizon = horizon(reports.values().map(|received| &received.report).chain(&own));
        Round { reports, horizon }
    }

    async fn request_report(&self, node: NodeId, at: NodeAddress) -> Option<(NodeId, Received)> {
        let peers = &self.peers;
        if peers.is_cut(node) {
            return None;
        }
        let requested_at = clock::now();
        let incarnation = self.incarnation(node);
        let mut client = peers.client(&at, Lane::Control);
        let response = timeout(TIMEOUT, client.cdr_gaps(peers.envelope(node, ()))).await;
        let report = response.ok()?.ok()?.into_inner()?;
        Some((node, Received { report, requested_at, incarnation }))
    }

    fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.reader.node(node).map(|record| record.incarnation)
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
