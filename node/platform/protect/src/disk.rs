//! Guards against a full disk: warns first, then rejects new calls, and keeps a reserve for active
//! calls.
//!
//! The leader learns of a full disk by gossip and drains the node's slots to nodes with free space.
//! New calls are therefore rejected only if every disk is full.
//!
//! A node stops when it cannot write its log, so it stops accepting calls well before that. Active
//! calls can still end and write their CDRs, using the space above the watermark and then the
//! reserve file, which is deleted when little else is left. The store deletes it too if it needs the
//! space between two checks. All of this is reversed when space is freed.
//!
//! The same poll stops a node whose data directory was emptied, replaced or unmounted.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::Watermarks;
use holdline_storage::{DiskUsage, Space};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use super::Protection;

/// The fill level of the data disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFill {
    /// There is enough free space.
    #[default]
    Enough,
    /// Usage is above the warning watermark.
    Warn,
    /// New calls are rejected.
    Protect,
    /// The reserve is released so that active calls can end.
    Last,
}

/// Monitors the data disk.
#[derive(Clone, Debug)]
pub(crate) struct DiskGuard {
    pub(crate) space: Space,
    pub(crate) marks: Watermarks,
}

impl DiskGuard {
    /// Checks the disk until `stop` is cancelled, and closes or opens the admission gate
    /// accordingly. Reports to `failed` if the store has vanished.
    pub(crate) fn start(
        self,
        protection: Arc<Protection>,
        failed: mpsc::Sender<String>,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> watch::Receiver<DiskFill> {
        let (publish, fill) = watch::channel(DiskFill::default());
        tasks.spawn(self.run(protection, failed, publish, tasks.clone(), stop));
        fill
    }

    async fn run(
        self,
        protection: Arc<Protection>,
        failed: mpsc::Sender<String>,
        publish: watch::Sender<DiskFill>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) {
        let mut fill = DiskFill::Enough;
        loop {
            let space = self.space.clone();
            if let Ok(Some(file)) =
                holdline_raft::offload(&tasks, move || space.vanished_file()).await
            {
                // If the channel is full, another failure is already stopping the node.
                let _stopping = failed.try_send(format!(
                    "the data directory was emptied, replaced or unmounted while the node was \
                     running ({} is gone): put it back and restart the node, or restart it empty \
                     so that it fetches the state from the other nodes",
                    file.display()
                ));
                return;
            }
            let this = self.clone();
            match holdline_raft::offload(&tasks, move || this.check(fill)).await {
                Ok(Ok((now, usage))) => {
                    export_metrics(now, usage);
                    if now != fill {
                        log_change(now, usage);
                    }
                    protection.gate.close(now >= DiskFill::Protect);
                    publish.send_if_modified(|published| std::mem::replace(published, now) != now);
                    fill = now;
                }
                Ok(Err(error)) => {
                    warn!(event = "disk.check_failed", %error, "cannot determine the free disk space")
                }
                // The node is stopping.
                Err(_) => return,
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Determines the fill level, and creates or releases the reserve. Blocks on the disk.
    fn check(&self, before: DiskFill) -> io::Result<(DiskFill, DiskUsage)> {
        // In the other order, a reserve that the store releases meanwhile would be counted twice.
        let has = self.space.has_reserve();
        let usage = self.space.usage()?;
        let now = classify(before, usage, has, &self.marks);
        if now == DiskFill::Last && has {
            self.space.release_reserve()?;
        } else if now < DiskFill::Protect && !has && self.marks.reserve_bytes > 0 {
            // A flush for which the store has released the reserve must keep that much space.
            if usage.free_bytes / 2 <= self.marks.reserve_bytes {
                return Ok((DiskFill::Warn, usage));
            }
            // Another process may just have used the space. The next check retries.
            if let Err(error) = self.space.take_reserve(self.marks.reserve_bytes) {
                if before < DiskFill::Warn {
                    warn!(
                        event = "disk.reserve_failed", %error, bytes = self.marks.reserve_bytes,
                        "not enough free disk space for the reserve file"
                    );
                }
                return Ok((now.max(DiskFill::Warn), usage));
            }
        }
        Ok((now, usage))
    }
}

/// Returns the fill level, with hysteresis. A reserve that does not exist yet counts as used space,
/// because it is about to be created.
fn classify(before: DiskFill, usage: DiskUsage, has_reserve: bool, marks: &Watermarks) -> DiskFill {
    let owed = if has_reserve { 0 } else { marks.reserve_bytes };
    let used = usage.with(owed).used_percent();
    let from = |level: DiskFill, percent: u64| {
        let back = if before >= level { HYSTERESIS } else { 0 };
        used.saturating_add(back) >= percent
    };
    let least = marks.release_bytes();
    let is_last = match before {
        DiskFill::Last => {
            usage.free_bytes <= least.saturating_add(marks.reserve_bytes.saturating_mul(2))
        }
        DiskFill::Enough | DiskFill::Warn | DiskFill::Protect => {
            usage.with(owed).free_bytes <= least
        }
    };
    let protects = marks.reject_percent < 100;
    if protects && is_last {
        DiskFill::Last
    } else if protects && from(DiskFill::Protect, marks.reject_percent) {
        DiskFill::Protect
    } else if from(DiskFill::Warn, marks.warn_percent) {
        DiskFill::Warn
    } else {
        DiskFill::Enough
    }
}

fn export_metrics(now: DiskFill, usage: DiskUsage) {
    #[expect(clippy::cast_precision_loss, reason = "a percentage is exact as a float")]
    holdline_metrics::disk_used_ratio().set(usage.used_percent() as f64 / 100.0);
    let protects = if now >= DiskFill::Protect { 1.0 } else { 0.0 };
    holdline_metrics::disk_protection_active().set(protects);
}

fn log_change(now: DiskFill, usage: DiskUsage) {
    let used_percent = usage.used_percent();
    let free_bytes = usage.free_bytes;
    match now {
        DiskFill::Enough => info!(
            event = "disk.recovered",
            used_percent, free_bytes, "disk usage is back to normal"
        ),
        DiskFill::Warn => warn!(
            event = "disk.space_low",
            used_percent,
            free_bytes,
            "the data disk is filling up: free some space, or shorten the CDR retention"
        ),
        DiskFill::Protect => error!(
            event = "disk.nearly_full",
            used_percent,
            free_bytes,
            "the data disk is nearly full, so other nodes take this node's calls; if all \
             disks are, new calls are rejected with 503: free some space"
        ),
        DiskFill::Last => error!(
            event = "disk.full",
            used_percent,
            free_bytes,
            "the data disk is full and its reserve was released for active calls: free some \
             space now, or this node will stop"
        ),
    }
}

/// How far usage must fall below a watermark to leave its level, in percentage points.
const HYSTERESIS: u64 = 2;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    const MARKS: Watermarks =
        Watermarks { warn_percent: 80, reject_percent: 90, reserve_bytes: 1_000 };

    fn classified(before: DiskFill, used_percent: u64) -> DiskFill {
        let used_bytes = used_percent * 1_000;
        classify(before, DiskUsage { used_bytes, free_bytes: 100_000 - used_bytes }, true, &MARKS)
    }

    #[test]
    fn warns_then_rejects_with_hysteresis() {
        for (before, used, expected) in [
            (DiskFill::Enough, 79, DiskFill::Enough),
            (DiskFill::Enough, 80, DiskFill::Warn),
            (DiskFill::Warn, 78, DiskFill::Warn),
            (DiskFill::Warn, 77, DiskFill::Enough),
            (DiskFill::Warn, 90, DiskFill::Protect),
            (DiskFill::Protect, 88, DiskFill::Protect),
            (DiskFill::Protect, 87, DiskFill::Warn),
            (DiskFill::Enough, 100, DiskFill::Last),
        ] {
            assert_eq!(classified(before, used), expected, "{before:?} at {used} %");
        }
    }

    #[test]
    fn the_reserve_stays_released_until_twice_its_size_is_free() {
        let usage = |free_bytes| DiskUsage { used_bytes: 100_000 - free_bytes, free_bytes };
        assert_eq!(classify(DiskFill::Protect, usage(501), true, &MARKS), DiskFill::Protect);
        assert_eq!(classify(DiskFill::Protect, usage(500), true, &MARKS), DiskFill::Last);
        assert_eq!(classify(DiskFill::Enough, usage(1_500), false, &MARKS), DiskFill::Last);
        assert_eq!(classify(DiskFill::Last, usage(2_500), false, &MARKS), DiskFill::Last);
        assert_eq!(classify(DiskFill::Last, usage(2_501), false, &MARKS), DiskFill::Protect);
    }

    #[test]
    fn a_missing_reserve_counts_as_used_space() {
        let marks = Watermarks { reserve_bytes: 5_000, ..MARKS };
        let usage = DiskUsage { used_bytes: 86_000, free_bytes: 14_000 };
        assert_eq!(
            classify(DiskFill::Protect, usage, false, &marks),
            DiskFill::Protect,
            "usage would be 91 %"
        );
        assert_eq!(classify(DiskFill::Protect, usage, true, &marks), DiskFill::Warn);
    }

    #[test]
    fn a_watermark_of_100_percent_never_rejects_calls() {
        let marks = Watermarks { reject_percent: 100, ..MARKS };
        let full = DiskUsage { used_bytes: 100_000, free_bytes: 0 };
        assert_eq!(classify(DiskFill::Enough, full, true, &marks), DiskFill::Warn);
    }

    #[test]
    fn creates_the_reserve_when_there_is_space_and_releases_it_when_there_is_none() {
        let directory = tempfile::TempDir::new().unwrap();
        let identity = holdline_storage::DataDirIdentity {
            cluster: "test".to_owned(),
            node: holdline_model::NodeId(1),
        };
        let data = holdline_storage::DataDir::open(directory.path(), &identity).unwrap();
        let space = data.space();
        let marks = Watermarks { warn_percent: 100, reject_percent: 99, reserve_bytes: 4096 };
        let guard = DiskGuard { space: space.clone(), marks };
        let (fill, _) = guard.check(DiskFill::Enough).unwrap();
        assert_eq!((fill, space.has_reserve()), (DiskFill::Enough, true));
        // A huge reserve simulates a nearly full disk.
        let marks = Watermarks { reserve_bytes: 1 << 60, ..marks };
        let (fill, _) = DiskGuard { space: space.clone(), marks }.check(fill).unwrap();
        assert_eq!((fill, space.has_reserve()), (DiskFill::Last, false));
        // A flush may be using the space, even if calls are never rejected.
        let reserve_bytes = space.usage().unwrap().free_bytes / 5 * 3;
        let marks = Watermarks { reject_percent: 100, reserve_bytes, ..marks };
        let (fill, _) = DiskGuard { space: space.clone(), marks }.check(fill).unwrap();
        assert_eq!((fill, space.has_reserve()), (DiskFill::Warn, false));
    }
}
