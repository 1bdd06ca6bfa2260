//! Decides which pending deliveries of one queue are attempted, and when. It does no I/O, and holds
//! their numbers but not their events.
//!
//! A *group* is the deliveries of one tenant to one host. Each has its own limits and circuit
//! breakers, because an endpoint that all tenants share may fail only for the events of one.
//!
//! Invariant: a group holds at most half of the requests that the others have left free.
//!
//! Invariant: of the deliveries about one subject, such as a call, only the oldest is attempted.
//!
//! Invariant: retries never take the turn of a first attempt. They have their own share of a group's
//! requests and their own circuit breaker, so calls whose events keep failing delay no other call.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use holdline_types::{Backoff, CircuitBreaker};
use tokio::time::Instant;

/// The deliveries of one queue that have been neither accepted nor given up.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The subject of each delivery, by number.
    pending: BTreeMap<u64, u64>,
    subjects: HashMap<u64, Subject>,
    groups: BTreeMap<u64, Group>,
    /// The group whose turn is next.
    next_group: u64,
    in_flight: usize,
    /// The number of subjects whose last attempt failed.
    failing: usize,
    /// The earliest time of the next request through any open breaker. It spares an endpoint that
    /// is down for all of its tenants.
    probe_at: Option<Instant>,
}

/// A request that has been started, and must be passed to [`Schedule::finish`].
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) number: u64,
    subject: u64,
    is_retry: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Accepted,
    Failed,
    /// The delivery is no longer pending, so nothing was sent.
    Gone,
}

#[derive(Debug)]
struct Subject {
    group: u64,
    numbers: VecDeque<u64>,
    failures: u32,
    turn: Turn,
}

/// Where a subject waits in its [`Group`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    First(u64),
    Retry(Instant),
    InFlight,
}

#[derive(Debug, Default)]
struct Group {
    /// Subjects by the number of their oldest delivery.
    first: BTreeSet<(u64, u64)>,
    /// Subjects by the end of their backoff.
    retries: BTreeSet<(Instant, u64)>,
    /// For first attempts, and for retries.
    lanes: [Lane; 2],
}

/// A group's requests of one kind.
#[derive(Debug)]
struct Lane {
    in_flight: usize,
    breaker: CircuitBreaker<Instant>,
}

impl Default for Lane {
    fn default() -> Self {
        Self { in_flight: 0, breaker: CircuitBreaker::new(OPEN_AFTER) }
    }
}

impl Group {
    /// Returns when the next request of this kind may start, unless that depends on a response.
    fn start_at(&self, is_retry: bool, queue: &Schedule, now: Instant) -> Option<Instant> {
        let lane = &self.lanes[usize::from(is_retry)];
        let (due, limit) = match is_retry {
            true => (self.retries.first()?.0, MAX_RETRIES_PER_GROUP),
            false => (self.first.first().map(|_| now)?, MAX_FIRST_ATTEMPTS_PER_GROUP),
        };
        let probe_at = lane.breaker.probe_at().map(|at| at.max(queue.probe_at.unwrap_or(at)));
        let (due, limit) = probe_at.map_or((due, limit), |at| (due.max(at), 1));
        let held: usize = self.lanes.iter().map(|lane| lane.in_flight).sum();
        (lane.in_flight < limit && held < MAX_REQUESTS - queue.in_flight).then_some(due)
    }

    fn is_unused(&self) -> bool {
        self.first.is_empty()
            && self.retries.is_empty()
            && self.lanes.iter().all(|lane| lane.in_flight == 0)
    }
}

impl Schedule {
    /// Adds a delivery, whose number is above all earlier ones. `subject` and `group` are hashes.
    pub(super) fn add(&mut self, number: u64, subject: u64, group: u64) {
        self.pending.insert(number, subject);
        let entry = self.subjects.entry(subject).or_insert_with(|| {
            let has_own = self.groups.len() < MAX_GROUPS || self.groups.contains_key(&group);
            let group = if has_own { group } else { group % SHARED_GROUPS };
            self.groups.entry(group).or_default().first.insert((number, subject));
            Subject { group, numbers: VecDeque::new(), failures: 0, turn: Turn::First(number) }
        });
        entry.numbers.push_back(number);
    }

    /// Drops the deliveries before this number, which have become dead letters.
    pub(super) fn forget_before(&mut self, first: u64) {
        while let Some(oldest) = self.pending.first_entry().filter(|entry| *entry.key() < first) {
            let id = oldest.remove();
            let Some(subject) = self.subjects.get_mut(&id) else { continue };
            subject.numbers.pop_front();
            if subject.numbers.is_empty() && subject.turn != Turn::InFlight {
                self.remove(id);
            }
        }
    }

    /// Returns whether a delivery has failed and is still pending.
    pub(super) const fn is_failing(&self) -> bool {
        self.failing > 0
    }

    /// Returns when [`Self::start`] has an attempt, unless that depends on a response.
    pub(super) fn start_at(&self, now: Instant) -> Option<Instant> {
        (self.groups.values())
            .flat_map(|group| [false, true].map(|is_retry| group.start_at(is_retry, self, now)))
            .flatten()
            .min()
    }

    /// Returns the next attempt that may start now. The groups take turns.
    pub(super) fn start(&mut self, now: Instant) -> Option<Attempt> {
        let mut groups =
            self.groups.range(self.next_group..).chain(self.groups.range(..self.next_group));
        let (key, is_retry) = groups.find_map(|(key, group)| {
            let is_due =
                |is_retry: &bool| group.start_at(*is_retry, self, now).is_some_and(|at| at <= now);
            Some((*key, [false, true].into_iter().find(is_due)?))
        })?;
        let group = self.groups.get_mut(&key)?;
        let id = if is_retry { group.retries.pop_first()?.1 } else { group.first.pop_first()?.1 };
        let subject = self.subjects.get_mut(&id)?;
        let number = *subject.numbers.front()?;
        subject.turn = Turn::InFlight;
        let lane = &mut group.lanes[usize::from(is_retry)];
        lane.in_flight += 1;
        if lane.breaker.is_open() {
            self.probe_at = Some(now + MIN_PROBE_INTERVAL);
        }
        self.in_flight += 1;
        self.next_group = key.wrapping_add(1);
        Some(Attempt { number, subject: id, is_retry })
    }

    pub(super) fn finish(&mut self, attempt: &Attempt, outcome: Outcome, now: Instant) {
        let Attempt { number, subject: id, is_retry } = *attempt;
        let subject = self.subjects.get_mut(&id).expect("a subject is kept during its attempt");
        let group = self.groups.get_mut(&subject.group).expect("a group is kept during an attempt");
        let lane = &mut group.lanes[usize::from(is_retry)];
        lane.in_flight -= 1;
        self.in_flight -= 1;
        self.failing -= usize::from(subject.failures > 0);
        if outcome == Outcome::Failed {
            lane.breaker.record_failure(PROBES, now);
            subject.failures = subject.failures.saturating_add(1);
            self.failing += 1;
        } else {
            subject.failures = 0;
            if self.pending.remove(&number).is_some() {
                subject.numbers.pop_front();
            }
        }
        if outcome == Outcome::Accepted {
            // After an outage, each group that recovers lets the next one try.
            if group.lanes.iter().any(|lane| lane.breaker.is_open()) {
                self.probe_at = None;
            }
            group.lanes.iter_mut().for_each(|lane| lane.breaker.record_success());
        }
        match (subject.numbers.front(), subject.failures) {
            (None, _) => self.remove(id),
            (Some(&next), 0) => {
                subject.turn = Turn::First(next);
                group.first.insert((next, id));
            }
            (Some(_), failures) => {
                let at = now + RETRIES.delay(failures);
                subject.turn = Turn::Retry(at);
                group.retries.insert((at, id));
            }
        }
    }

    fn remove(&mut self, id: u64) {
        let Some(subject) = self.subjects.remove(&id) else { return };
        self.failing -= usize::from(subject.failures > 0);
        let Some(group) = self.groups.get_mut(&subject.group) else { return };
        match subject.turn {
            Turn::First(number) => _ = group.first.remove(&(number, id)),
            Turn::Retry(at) => _ = group.retries.remove(&(at, id)),
            Turn::InFlight => {}
        }
        if group.is_unused() {
            self.groups.remove(&subject.group);
        }
    }
}

/// The concurrent requests of one queue.
pub(super) const MAX_REQUESTS: usize = 128;
/// Enough for 1,200 events per second if a response takes 50 ms.
pub(super) const MAX_FIRST_ATTEMPTS_PER_GROUP: usize = 64;
const MAX_RETRIES_PER_GROUP: usize = 16;

/// Each step examines all groups that have deliveries. Further ones share a few entries.
const MAX_GROUPS: usize = 1_024;
const SHARED_GROUPS: u64 = 64;

/// After this many consecutive failures, a group gets one request at a time until one succeeds.
const OPEN_AFTER: u32 = 8;
const PROBES: Backoff =
    Backoff { first_delay: Duration::from_secs(1), max_delay: Duration::from_secs(1) };
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// The retries of one subject.
const RETRIES: Backoff =
    Backoff { first_delay: Duration::from_secs(1), max_delay: Duration::from_secs(300) };
