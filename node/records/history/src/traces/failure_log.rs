//! Logs one line per failed call, whether or not it is traced. Lines contain no phone numbers and
//! no text from peers.
//!
//! The log is rate-limited, and each line reports how many were suppressed before it. Unknown
//! sources have a separate rate.

use std::collections::VecDeque;

use holdline_guard::{Meter, MeterRate};
use holdline_model::{CallId, Millis, Name};
use holdline_trace::CallEnding;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

/// The failure log of one shard.
#[derive(Debug)]
pub struct FailureLog {
    lines: mpsc::Sender<FailedCall>,
    known: Meter,
    unknown: Meter,
    /// Recently logged calls, because a retransmitted INVITE is rejected again.
    recent: VecDeque<CallId>,
    suppressed: u64,
}

#[derive(Debug)]
pub(super) struct FailedCall {
    call: CallId,
    from: Option<Name>,
    ending: CallEnding,
    suppressed: u64,
}

impl FailureLog {
    pub(super) fn new(lines: mpsc::Sender<FailedCall>) -> Self {
        let (known, unknown) = Default::default();
        Self { lines, known, unknown, recent: VecDeque::new(), suppressed: 0 }
    }

    pub fn ended(&mut self, now: Millis, call: CallId, from: Option<&Name>, ending: &CallEnding) {
        if !ending.is_failure() || self.recent.contains(&call) {
            return;
        }
        let now_ns = now.0.saturating_mul(1_000_000);
        let may_log = match from {
            Some(_) => self.known.take(now_ns, KNOWN),
            None => self.unknown.take(now_ns, UNKNOWN),
        };
        let Some(Ok(line)) = may_log.then(|| self.lines.try_reserve()) else {
            return self.suppress();
        };
        self.recent.truncate(RECENT - 1);
        self.recent.push_front(call);
        let suppressed = std::mem::take(&mut self.suppressed);
        line.send(FailedCall { call, from: from.cloned(), ending: ending.clone(), suppressed });
    }

    /// Counts a failed call that is not logged.
    pub fn suppress(&mut self) {
        self.suppressed += 1;
        holdline_metrics::logs_dropped_total("rate_limit").increment(1);
    }
}

/// Starts the task that writes the lines of all shards until `stop` is cancelled.
pub(super) fn start(tasks: &TaskTracker, stop: CancellationToken) -> mpsc::Sender<FailedCall> {
    let (lines, mut queued) = mpsc::channel(QUEUE);
    let blocking = tasks.clone();
    tasks.spawn(stop.run_until_cancelled_owned(async move {
        let mut calls = Vec::new();
        while queued.recv_many(&mut calls, QUEUE).await > 0 {
            let calls = std::mem::take(&mut calls);
            let _or_stopping =
                holdline_raft::offload(&blocking, move || calls.iter().for_each(write)).await;
        }
    }));
    lines
}

fn write(FailedCall { call, from, ending, suppressed }: &FailedCall) {
    info!(
        event = "call.failed",
        %call,
        trunk_in = from.as_deref(),
        trunk_out = ending.trunk.as_deref(),
        status = ending.cause.status,
        end_reason = ending.cause.reason.as_str(),
        phase = ending.phase.as_str(),
        suppressed = (*suppressed > 0).then_some(*suppressed),
        "call failed"
    );
}

const QUEUE: usize = 1_024;
const KNOWN: MeterRate = MeterRate::new(100, 500);
const UNKNOWN: MeterRate = MeterRate::new(2, 20);
const RECENT: usize = 128;
