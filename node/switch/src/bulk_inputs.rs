//! Keeps inputs that affect many calls from stalling the rest of the node.
//!
//! Recovering or dropping 100,000 calls takes longer than a lease lasts. If that blocked a worker
//! thread, the node could be declared dead. Its successor would stall on the same calls in turn.

use holdline_call::Input;
use holdline_model::{Rejection, Reply};
use tokio::runtime::{Handle, RuntimeFlavor};

/// This many calls take up to about ten milliseconds.
const MANY_CALLS: usize = 500;

/// Returns whether an input may take long in an engine that has `owned` calls, of which `due`
/// counts those with a due timer.
pub(crate) fn is_bulk(input: &Input, owned: usize, due: impl FnOnce() -> usize) -> bool {
    match input {
        Input::Tick => due() >= MANY_CALLS,
        // Several slots may be gained in a row, so the earlier ones count too.
        Input::Gained { calls, .. } => owned + calls.len() >= MANY_CALLS,
        Input::Standalone { records, .. } => records.len() >= MANY_CALLS,
        Input::Lost { .. }
        | Input::Decided { outcome: Ok(Reply::Rejected(Rejection::StaleEpoch { .. })), .. }
        | Input::Suspended(false)
        | Input::Addresses(_)
        | Input::Revoked(_)
        | Input::Outages(_) => owned >= MANY_CALLS,
        _ => false,
    }
}

/// Runs `work` while another thread takes over this worker's tasks. The simulation has only one
/// thread, and runs it directly.
pub(crate) fn run(work: impl FnOnce()) {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    tokio::task::block_in_place(work);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdline_model::SlotId;
    use tokio_util::task::TaskTracker;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn timers_fire_while_the_only_worker_drops_many_calls() {
        let lost = Input::Lost { slot: SlotId(1) };
        assert!(is_bulk(&lost, 100_000, || 0) && !is_bulk(&lost, 10, || 0));
        assert!(is_bulk(&Input::Tick, 100_000, || 50_000) && !is_bulk(&Input::Tick, 100_000, || 9));
        let shard = TaskTracker::new().spawn(async {
            let (renewed, renewal) = std::sync::mpsc::sync_channel(1);
            TaskTracker::new().spawn(async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                renewed.send(()).unwrap();
            });
            run(|| renewal.recv_timeout(Duration::from_secs(10)).unwrap());
        });
        shard.await.unwrap();
    }
}
