//! Spreads the sessions over the relay's workers, and restarts a worker that fails.
//!
//! Invariant: a call stays with its worker until its session is removed, even across a restart. A call
//! that crashes its worker therefore cannot go on to crash the others.
//!
//! Invariant: nothing here waits for a worker, so one that hangs delays only its own calls.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::task::{Context, Poll};

use holdline_model::CallId;
use holdline_relay::protocol::{FromRelay, Reserved, ToRelay};
use tokio::time::Instant;
use tracing::error;

use super::runs::Runs;
use super::{MediaHealth, WorkerLink};

/// The channels to one run of a worker of the relay.
pub type RelayLink = WorkerLink<ToRelay, FromRelay>;

/// Starts a run of the worker with an index.
pub(crate) type Connect = Box<dyn Fn(usize) -> io::Result<RelayLink> + Send + Sync>;

pub(crate) struct Workers {
    connect: Connect,
    limit: NonZeroUsize,
    health: Arc<MediaHealth>,
    /// The reserved addresses, as last sent.
    reserved: Reserved,
    /// The workers that have been needed so far. There is always one, so that a takeover finds it ready.
    all: Vec<Worker>,
    /// The index of each session's worker.
    placed: BTreeMap<CallId, usize>,
    /// The worker whose event was received last.
    turn: usize,
}

#[derive(Debug)]
struct Worker {
    runs: Runs<ToRelay, FromRelay>,
    /// The number of calls that are placed here.
    calls: usize,
}

impl Worker {
    fn new() -> Self {
        Self { runs: Runs::new(), calls: 0 }
    }

    const fn is_crash_looping(&self) -> bool {
        self.runs.is_crash_looping()
    }
}

impl Workers {
    pub(crate) fn new(connect: Connect, limit: NonZeroUsize, health: Arc<MediaHealth>) -> Self {
        Self {
            connect,
            limit,
            health,
            reserved: Reserved::default(),
            all: vec![Worker::new()],
            placed: BTreeMap::new(),
            turn: 0,
        }
    }

    pub(crate) fn is_crash_looping(&self) -> bool {
        self.all.iter().any(Worker::is_crash_looping)
    }

    pub(crate) fn next_start(&self) -> Option<Instant> {
        self.all.iter().filter_map(|worker| worker.runs.next_start()).min()
    }

    /// Returns the index of the worker that has a call's session.
    pub(crate) fn index_of(&self, call: CallId) -> Option<usize> {
        self.placed.get(&call).copied()
    }

    /// Starts the workers that are due. Returns their calls, whose sessions must be sent again.
    pub(crate) fn start_due(&mut self, now: Instant) -> Vec<CallId> {
        let mut calls = Vec::new();
        for index in 0..self.all.len() {
            if self.all[index].runs.next_start().is_some_and(|at| at <= now) && self.start(index) {
                calls.extend(
                    self.placed.iter().filter(|(_, at)| **at == index).map(|(call, _)| *call),
                );
            }
        }
        calls
    }

    /// Returns whether the worker has been started.
    fn start(&mut self, index: usize) -> bool {
        match (self.connect)(index) {
            Ok(link) => {
                self.all[index].runs.started(link);
                self.deliver(index, ToRelay::Reserved(self.reserved.clone()));
                true
            }
            Err(error) => {
                error!(event = "media.relay_start_failed", %error, "cannot start the media relay; retrying");
                self.failed(index);
                false
            }
        }
    }

    fn failed(&mut self, index: usize) {
        self.all[index].runs.failed();
        self.health.stopped(index, self.is_crash_looping());
    }

    /// Sends the reserved addresses to all workers if they have changed.
    pub(crate) fn reserve(&mut self, reserved: Reserved) {
        if reserved != self.reserved {
            self.reserved.clone_from(&reserved);
            self.send(ToRelay::Reserved(reserved));
        }
    }

    /// Sends a command to the worker of its call, or to all if it concerns no call.
    pub(crate) fn send(&mut self, command: ToRelay) {
        match &command {
            ToRelay::Put(session) => {
                let index = self.place(session.call);
                self.deliver(index, command);
            }
            ToRelay::Remove(call) => {
                let Some(index) = self.placed.remove(call) else { return };
                self.all[index].calls -= 1;
                self.deliver(index, command);
            }
            ToRelay::Reserved(_) => {
                (0..self.all.len()).for_each(|index| self.deliver(index, command.clone()));
            }
        }
    }

    /// Returns the worker of a call. A new call gets the one with the fewest.
    fn place(&mut self, call: CallId) -> usize {
        if let Some(index) = self.placed.get(&call) {
            return *index;
        }
        let load = |worker: &Worker| (worker.is_crash_looping(), worker.calls);
        let mut index =
            (0..self.all.len()).min_by_key(|index| load(&self.all[*index])).unwrap_or(0);
        let best = &self.all[index];
        if (best.is_crash_looping() || best.calls >= FIRST_CALLS)
            && self.all.len() < self.limit.get()
        {
            index = self.all.len();
            self.all.push(Worker::new());
            self.start(index);
        }
        self.all[index].calls += 1;
        self.placed.insert(call, index);
        index
    }

    fn deliver(&mut self, index: usize, command: ToRelay) {
        if !self.all[index].runs.send(command) {
            self.failed(index);
        }
    }

    /// Waits for an event of any worker. Returns it with the worker's index, or `None` if it has been
    /// dealt with. It is cancel-safe.
    pub(crate) async fn receive(&mut self) -> Option<(usize, FromRelay)> {
        let event = poll_fn(|cx| self.poll_event(cx)).await;
        let index = self.turn;
        match &event {
            // A worker that has been compromised must not change other calls.
            Some(FromRelay::Report(report)) if self.placed.get(&report.call) != Some(&index) => {
                return None;
            }
            Some(FromRelay::Report(_)) => {}
            Some(FromRelay::Status(_)) => self.all[index].runs.heartbeat(),
            None => self.failed(index),
        }
        Some((index, event?))
    }

    /// Polls the workers in turn, so that none can keep the others' events waiting.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<FromRelay>> {
        for _ in 0..self.all.len() {
            self.turn = (self.turn + 1) % self.all.len();
            if let Poll::Ready(event) = self.all[self.turn].runs.poll_event(cx) {
                return Poll::Ready(event);
            }
        }
        Poll::Pending
    }
}

/// A further worker is started once every worker has this many calls, a small part of what it can carry.
const FIRST_CALLS: usize = 16;

#[cfg(test)]
mod tests {
    use holdline_model::SlotId;
    use holdline_model::media::{MediaReport, Observed};
    use parking_lot::Mutex;
    use tokio::sync::mpsc;

    use super::super::sessions::tests::session;
    use super::*;

    /// The far end of a [`RelayLink`].
    struct Run {
        commands: mpsc::Receiver<ToRelay>,
        events: mpsc::Sender<FromRelay>,
    }

    const CAPACITY: usize = 64;

    struct Rig {
        workers: Workers,
        /// Every run that has been started, in order.
        runs: Arc<Mutex<Vec<Run>>>,
    }

    /// All calls are in one slot, and a hash that is a remainder would put them on one worker.
    const fn call(number: u64) -> CallId {
        CallId { slot: SlotId(0), nonce: number * 6 }
    }

    impl Rig {
        fn new(limit: usize, calls: u64) -> Self {
            let runs = Arc::new(Mutex::new(Vec::new()));
            let started = Arc::clone(&runs);
            let connect: Connect = Box::new(move |_| {
                let (commands, to_worker) = mpsc::channel(CAPACITY);
                let (from_worker, events) = mpsc::channel(CAPACITY);
                started.lock().push(Run { commands: to_worker, events: from_worker });
                Ok(RelayLink { commands, events })
            });
            let limit = NonZeroUsize::new(limit).unwrap();
            let mut workers = Workers::new(connect, limit, Arc::default());
            workers.start_due(Instant::now());
            let mut rig = Self { workers, runs };
            (0..calls).for_each(|number| rig.put(number));
            rig
        }

        fn put(&mut self, number: u64) {
            self.workers.send(ToRelay::Put(Box::new(session(call(number), 0))));
        }

        /// Returns the number of sessions that each run has been sent since the last time.
        fn puts(&self) -> Vec<usize> {
            let count = |run: &mut Run| {
                let commands = std::iter::from_fn(|| run.commands.try_recv().ok());
                commands.filter(|command| matches!(command, ToRelay::Put(_))).count()
            };
            self.runs.lock().iter_mut().map(count).collect()
        }

        async fn event(&mut self, run: usize, event: FromRelay) -> Option<(usize, FromRelay)> {
            self.runs.lock()[run].events.try_send(event).unwrap();
            self.workers.receive().await
        }

        async fn crash(&mut self, run: usize) {
            self.runs.lock()[run].events = mpsc::channel(1).0;
            assert_eq!(self.workers.receive().await, None);
        }
    }

    #[test]
    fn workers_start_when_they_are_needed_and_then_get_equal_shares() {
        assert_eq!(Rig::new(64, 17).puts(), [16, 1]);
        let mut rig = Rig::new(3, 90);
        assert_eq!(rig.puts(), [30, 30, 30]);
        // The second worker loses four calls and gets the next four. An update follows its call.
        (16..20).for_each(|number| rig.workers.send(ToRelay::Remove(call(number))));
        [90, 91, 92, 93, 0].into_iter().for_each(|number| rig.put(number));
        assert_eq!(rig.puts(), [1, 4, 0]);
    }

    #[tokio::test]
    async fn a_failed_worker_is_restarted_with_its_own_calls_and_avoided_if_it_keeps_failing() {
        let mut rig = Rig::new(2, 17);
        for run in 1..=3 {
            rig.crash(run).await;
            assert_eq!(rig.workers.start_due(Instant::now()), [call(16)]);
        }
        assert!(!rig.workers.is_crash_looping());
        rig.crash(4).await;
        assert!(rig.workers.is_crash_looping());
        rig.put(17);
        assert_eq!(rig.puts(), [17, 1, 0, 0, 0]);
    }

    #[test]
    fn a_worker_that_takes_no_commands_is_restarted() {
        let mut rig = Rig::new(2, 17);
        (0..CAPACITY).for_each(|_| rig.put(16));
        assert_eq!(rig.workers.start_due(Instant::now()), [call(16)]);
    }

    #[tokio::test]
    async fn a_worker_cannot_report_on_the_calls_of_another() {
        let observed = Observed::TimedOut { idle_ms: None };
        let report = FromRelay::Report(MediaReport { call: call(16), moves: 0, observed });
        let mut rig = Rig::new(2, 17);
        assert_eq!(rig.event(0, report.clone()).await, None);
        assert_eq!(rig.event(1, report.clone()).await, Some((1, report)));
    }
}
