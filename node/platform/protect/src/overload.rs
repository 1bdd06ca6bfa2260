//! The overload control task. Once per interval it passes the minimum delays to the controller and
//! applies the resulting CPS limit to the admission gate.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdline_guard::{MinDelays, OverloadController, OverloadOptions, OverloadState};
use holdline_raft::RaftHandle;
use holdline_transport::{KernelQueues, Ports};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::Protection;
use super::pressure::nanos;

/// Runs until `stop` is cancelled.
pub(crate) async fn run(
    protection: Arc<Protection>,
    ports: Ports,
    raft: RaftHandle,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let options = protection.config.load().overload;
        match options {
            Some(options) => control(&protection, &ports, &raft, options, &stop).await,
            None => _ = stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await,
        }
    }
}

/// Runs the controller until its options change, then opens the gate.
async fn control(
    protection: &Protection,
    ports: &Ports,
    raft: &RaftHandle,
    options: OverloadOptions,
    stop: &CancellationToken,
) {
    let mut control = OverloadController::new(options);
    // Discard earlier measurements, which do not describe the first interval.
    load(protection, ports.kernel_queues(), 0);
    control.interval(protection.clock.elapsed_ns(), MinDelays::default(), protection.gate.counts());
    while protection.config.load().overload == Some(options) {
        let began = protection.clock.monotonic();
        let mut least_lag_ns = u64::MAX;
        for tick in 1..=TICKS {
            let before = protection.clock.monotonic();
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(TICK) => {}
            }
            least_lag_ns = least_lag_ns.min(nanos(protection.clock.monotonic(), before + TICK));
            // On a throttled node, all ticks would take over a second. One late tick shows no lag.
            if tick > 1 && protection.clock.monotonic() >= began + TICK * TICKS {
                break;
            }
        }
        let mut load = load(protection, ports.kernel_queues(), least_lag_ns);
        let has_proposals = protection.pressure.in_flight.load(Ordering::Relaxed) > 0;
        let interval = protection.clock.monotonic().saturating_duration_since(began);
        // Raft's thread measures the stalls. A late timer on this one may be the overload itself.
        let is_waiting = has_proposals && load.commit_ns == 0;
        let stalled = if is_waiting { interval } else { raft.stalls(interval).total };
        let stalled_ns = u64::try_from(stalled.as_nanos()).unwrap_or(u64::MAX);
        let is_surge = protection.offered_load.lock().is_surge(protection.clock.elapsed_ns());
        if is_surge {
            // The calls are the likely cause, so the time is a delay, and its backlog gets no grace.
            load.queue_ns = load.queue_ns.max(stalled_ns);
        } else {
            load.stalled_ns = stalled_ns;
        }
        let farthest = raft.round_trips().into_values().max().unwrap_or_default();
        control.set_round_trip(u64::try_from(farthest.as_nanos()).unwrap_or(u64::MAX));
        protection.offered_load.lock().set_round_trip(farthest);
        let before = control.state();
        let after = control.interval(protection.clock.elapsed_ns(), load, protection.gate.counts());
        apply(protection, load, before, after);
    }
    apply(protection, MinDelays::default(), control.state(), OverloadState::Open);
}

/// Returns and resets the delays of this interval.
fn load(protection: &Protection, kernel: KernelQueues, lag_ns: u64) -> MinDelays {
    let own = protection.pressure.take();
    let wait_ns = u64::try_from(kernel.least_wait.as_nanos()).unwrap_or(u64::MAX);
    let dropped = own.dropped.saturating_add(kernel.dropped);
    MinDelays { queue_ns: own.queue_ns.max(wait_ns), dropped, lag_ns, ..own }
}

fn apply(protection: &Protection, load: MinDelays, before: OverloadState, after: OverloadState) {
    let rate = match after {
        OverloadState::Open => None,
        OverloadState::Limited { per_second } => Some(per_second),
    };
    protection.gate.set(rate);
    protection.set_overload(after, load);
    holdline_metrics::overload_active().set(if rate.is_some() { 1.0 } else { 0.0 });
    holdline_metrics::overload_cps_limit().set(rate.map_or(0.0, float));
    holdline_metrics::overload_delay_seconds("queue").set(seconds(load.queue_ns));
    holdline_metrics::overload_delay_seconds("timer").set(seconds(load.lag_ns));
    holdline_metrics::overload_delay_seconds("commit").set(seconds(load.commit_ns));
    match (before, after) {
        (OverloadState::Open, OverloadState::Limited { per_second }) => warn!(
            event = "overload.started",
            per_second,
            queue_ms = load.queue_ns / 1_000_000,
            dropped = load.dropped,
            lag_ms = load.lag_ns / 1_000_000,
            commit_ms = load.commit_ns / 1_000_000,
            "node overloaded: new calls above this rate are rejected with 503; active calls are not affected"
        ),
        (OverloadState::Limited { .. }, OverloadState::Open) => {
            info!(event = "overload.ended", "overload ended: all new calls are accepted again");
        }
        (OverloadState::Open, OverloadState::Open)
        | (OverloadState::Limited { .. }, OverloadState::Limited { .. }) => {}
    }
}

fn seconds(ns: u64) -> f64 {
    Duration::from_nanos(ns).as_secs_f64()
}

fn float(count: u64) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

/// The period of the timer whose lag is measured. An interval has up to `TICKS` periods.
const TICK: Duration = Duration::from_millis(20);
const TICKS: u32 = 5;

/// How often to check whether overload control has been enabled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
