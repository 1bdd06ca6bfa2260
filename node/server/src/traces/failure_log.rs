//! One line in the log for each call that failed, whether it is traced or not. No numbers, no peer's words.
//!
//! Bounded: what a flood has beyond the rates is counted in the next line. Strangers have a rate of their own.

use std::collections::VecDeque;

use holdline_guard::{Meter, MeterRate};
use holdline_model::{CallId, Millis, Name};
use holdline_trace::CallEnding;
use tracing::info;

/// Of one shard.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    known: Meter,
    strangers: Meter,
    /// An INVITE that is sent again is refused again.
    recent: VecDeque<CallId>,
    suppressed: u64,
}

impl FailureLog {
    pub(super) fn ended(
        &mut self,
        now: Millis,
        call: CallId,
        from: Option<&Name>,
        ending: &CallEnding,
    ) {
        if !ending.is_failure() || self.recent.contains(&call) {
            return;
        }
        let now_ns = now.0.saturating_mul(1_000_000);
        let may_tell = match from {
            Some(_) => self.known.take(now_ns, KNOWN),
            None => self.strangers.take(now_ns, STRANGERS),
        };
        if !may_tell {
            self.suppressed += 1;
            metrics::counter!("holdline_calls_unlogged_total").increment(1);
            return;
        }
        self.recent.truncate(RECENT - 1);
        self.recent.push_front(call);
        let suppressed = Some(std::mem::take(&mut self.suppressed)).filter(|count| *count > 0);
        info!(
            event = "call.failed",
            %call,
            trunk_in = from.map(Name::as_str),
            trunk_out = ending.trunk.as_deref(),
            status = ending.status,
            cause = &*ending.cause,
            phase = ending.phase.as_str(),
            suppressed,
            "a call failed"
        );
    }
}

const KNOWN: MeterRate = MeterRate::new(100, 500);
const STRANGERS: MeterRate = MeterRate::new(2, 20);
const RECENT: usize = 128;
