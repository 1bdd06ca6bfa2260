//! Samples each node's health verdict, and independently whether the node is running and holds the
//! log and the CDRs. The `tolerance` checker compares the two.

use std::sync::Arc;
use std::time::Duration;

use holdline_api as api;
use holdline_api::CdrsQuery;
use holdline_cluster_tests::cluster::{Admin, ProcessWatch, unsettled};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::checker::DETECTION;
use crate::fact::{HealthClaim, Outage};
use crate::history::Recorder;
use crate::world::World;

/// The sampling interval. Each sample costs TLS handshakes, so it is only a fraction of
/// [`DETECTION`].
const PAUSE: Duration = Duration::from_millis(500);
/// A prime, so that successive samples are spread over all known CDRs.
const STRIDE: usize = 7_919;

/// Samples every node until the returned tasks are dropped. They assume that the log and the CDRs
/// only grow, so they must be restarted after a restore.
#[must_use]
pub fn watch_health(world: &World) -> JoinSet<()> {
    let mut probes = JoinSet::new();
    let seen = Arc::default();
    for process in world.cluster.nodes() {
        let node = process.id;
        let process = process.watch();
        let seen = Arc::clone(&seen);
        let admin = world.cluster.admin(node);
        let recorder = world.recorder.clone();
        let start = world.last_cdr.clone();
        probes.spawn(HealthProbe { node, admin, process, seen, start, recorder }.watch());
    }
    probes
}

/// What at least one node has been seen to hold, and so every node must hold.
#[derive(Debug, Default)]
struct Seen {
    applied: u64,
    /// The CDR ids, in order.
    cdrs: Vec<String>,
}

/// Samples one node.
#[derive(Debug)]
struct HealthProbe {
    node: u64,
    admin: Admin,
    process: ProcessWatch,
    seen: Arc<Mutex<Seen>>,
    /// The CDRs up to this one are ignored, because they may be purged.
    start: Option<String>,
    recorder: Recorder,
}

impl HealthProbe {
    /// Records samples until dropped.
    async fn watch(self) {
        tokio::join!(self.process(), self.verdict_and_log(), self.cdrs());
    }

    async fn process(&self) {
        let mut since = None;
        loop {
            let at = self.now();
            since = (!self.process.is_running()).then(|| self.out("is dead or paused", since, at));
            sleep(PAUSE).await;
        }
    }

    async fn verdict_and_log(&self) {
        // The index that the node has yet to reach, and since when it has lacked it.
        let mut lacks: Option<(u64, u64)> = None;
        loop {
            let (index, since) = lacks.unzip();
            let index = index.unwrap_or_else(|| self.seen.lock().applied);
            let requested_at = self.now();
            if let Ok(health) = self.admin.health().await {
                let green = unsettled(&health).is_none();
                let failure_tolerance = health.failure_tolerance as u64;
                let claim = HealthClaim { node: self.node, green, failure_tolerance, requested_at };
                self.recorder.fact("probe", "health", &claim);
                lacks = (health.applied_index < index).then(|| {
                    (index, self.out(&format!("lacks log entry {index}"), since, requested_at))
                });
                let mut seen = self.seen.lock();
                seen.applied = seen.applied.max(health.applied_index);
            }
            sleep(PAUSE).await;
        }
    }

    /// Reads one known CDR after another, and keeps requesting one that the node lacks.
    async fn cdrs(&self) {
        let mut position = 0;
        let mut since = None;
        loop {
            sleep(PAUSE * 2).await;
            let known = self.seen.lock().cdrs.clone();
            if since.is_none() {
                position = (position + STRIDE) % known.len().max(1);
                let newer = self.ids_after(known.last(), 100).await.unwrap_or_default();
                let mut seen = self.seen.lock();
                if seen.cdrs.len() == known.len() {
                    seen.cdrs.extend(newer);
                }
            }
            let Some(wanted) = known.get(position) else { continue };
            let at = self.now();
            let before = position.checked_sub(1).and_then(|index| known.get(index));
            if let Some(ids) = self.ids_after(before, 1).await {
                let why = format!("lacks CDR {wanted}");
                since = (ids.first() != Some(wanted)).then(|| self.out(&why, since, at));
            }
        }
    }

    /// Returns the ids that the node lists from its own copy: none if it rejects the request, as it
    /// does at a gap, and `None` if it does not respond.
    async fn ids_after(&self, cursor: Option<&String>, limit: usize) -> Option<Vec<String>> {
        let cursor = cursor.or(self.start.as_ref()).cloned();
        let query = CdrsQuery { limit: Some(limit), cursor, ..Default::default() };
        match self.admin.fetch(api::list_cdrs(&query).stale()).await {
            Ok(page) => Some(page.items.into_iter().map(|cdr| cdr.id.to_string()).collect()),
            Err(error) => error.status().map(|_| Vec::new()),
        }
    }

    /// Records that the node was still out at `until`, and returns when the outage began.
    fn out(&self, why: &str, since: Option<u64>, until: u64) -> u64 {
        let Some(from) = since else { return self.now() };
        let detection_ms = u64::try_from(DETECTION.as_millis()).unwrap_or(u64::MAX);
        let outage = Outage { node: self.node, why: why.to_owned(), from, until, detection_ms };
        self.recorder.fact("probe", "out", &outage);
        from
    }

    fn now(&self) -> u64 {
        self.recorder.nanos(Instant::now())
    }
}
