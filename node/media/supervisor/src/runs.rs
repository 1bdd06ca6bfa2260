//! The successive runs of one worker, which is restarted when it fails.

use std::task::{Context, Poll};
use std::time::Duration;

use holdline_types::Backoff;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;

/// The channels to one run of a worker. `events` closes when the run has ended or hangs. If `commands`
/// is full, the link is dropped, which must end the run, and the worker is restarted.
#[derive(Debug)]
pub struct WorkerLink<C, E> {
    pub commands: mpsc::Sender<C>,
    pub events: mpsc::Receiver<E>,
}

#[derive(Debug)]
pub(crate) struct Runs<C, E> {
    link: Option<WorkerLink<C, E>>,
    /// When the run began. Without a link, when the next one begins.
    starts_at: Instant,
    /// The number of consecutive runs that ended within [`STABLE_AFTER`].
    crashes: u32,
}

impl<C, E> Runs<C, E> {
    pub(crate) fn new() -> Self {
        Self { link: None, starts_at: Instant::now(), crashes: 0 }
    }

    pub(crate) const fn is_crash_looping(&self) -> bool {
        self.crashes > IMMEDIATE_RESTARTS
    }

    /// Returns when the next run is due, or `None` during a run.
    pub(crate) fn next_start(&self) -> Option<Instant> {
        self.link.is_none().then_some(self.starts_at)
    }

    pub(crate) fn started(&mut self, link: WorkerLink<C, E>) {
        self.link = Some(link);
        self.starts_at = Instant::now();
    }

    pub(crate) fn failed(&mut self) {
        self.link = None;
        self.crashes = self.crashes.saturating_add(1);
        self.starts_at = Instant::now() + restart_delay(self.crashes);
    }

    /// Notes that the worker has sent a status.
    pub(crate) fn heartbeat(&mut self) {
        if self.starts_at.elapsed() >= STABLE_AFTER {
            self.crashes = 0;
        }
    }

    /// Returns false if the queue is full, which is a failure. A worker that is not running misses
    /// nothing, because its next run is sent everything.
    pub(crate) fn send(&self, command: C) -> bool {
        let sent = self.link.as_ref().map(|link| link.commands.try_send(command));
        let is_full = matches!(sent, Some(Err(TrySendError::Full(_))));
        if is_full {
            holdline_metrics::queue_overflows_total("media_commands").increment(1);
        }
        !is_full
    }

    /// Sends a command that may be lost, unless `limit` commands are waiting. Returns whether it did.
    pub(crate) fn offer(&self, command: C, limit: usize) -> bool {
        let Some(WorkerLink { commands, .. }) = &self.link else { return false };
        commands.max_capacity() - commands.capacity() < limit && commands.try_send(command).is_ok()
    }

    /// Polls for the next event, which is `None` if the run has failed.
    pub(crate) fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<E>> {
        self.link.as_mut().map_or(Poll::Pending, |link| link.events.poll_recv(cx))
    }
}

/// Returns the delay before the restart that follows this many consecutive crashes.
fn restart_delay(crashes: u32) -> Duration {
    match crashes.checked_sub(IMMEDIATE_RESTARTS + 1) {
        None => Duration::ZERO,
        Some(excess) => Backoff::new(RESTART_DELAY, MAX_RESTART_DELAY).delay(excess + 1),
    }
}

/// The number of consecutive crashes after which a worker is still restarted at once.
const IMMEDIATE_RESTARTS: u32 = 3;
const RESTART_DELAY: Duration = Duration::from_millis(100);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(2);

/// How long a worker must run for its earlier crashes to be forgotten.
const STABLE_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_crashes_delay_a_restart() {
        let delays = [1, 3, 4, 5, u32::MAX].map(|crashes| restart_delay(crashes).as_millis());
        assert_eq!(delays, [0, 0, 100, 200, 2_000]);
    }
}
