//! A crash-point sweep: a trunk fails twice, while the leader crashes before each step and each
//! pair of steps.
//!
//! The proposal or notification that a crashed leader was about to send is either lost or arrives
//! after any number of its successor's rounds.

use super::*;

/// An output of the leader.
enum LeaderStep {
    Propose(AlarmCommand),
    Post(Notification),
}

/// Bugs that are injected to prove that the sweep detects them.
#[derive(Clone, Copy, Debug, PartialEq)]
enum KnownBug {
    CommitsCursorBeforePosting,
    PostsBeforeCommit,
    NoCompareAndSet,
}

#[derive(Default)]
struct SweptCluster {
    leader: SteadyLeader,
    bug: Option<KnownBug>,
    received: Vec<Notification>,
    steps: usize,
}

impl SweptCluster {
    /// Runs one round of the leader, in the same order as the server.
    fn round(&mut self, is_down: bool) -> Vec<LeaderStep> {
        let SteadyLeader { state, hysteresis, config, now } = &mut self.leader;
        *now = now.plus_ms(1_000);
        let table = state.table();
        let receiver = &config.receivers[0];
        let mut steps = Vec::new();
        let cursor =
            table.platform.receivers.get(&receiver.name).map_or(0, |cursor| cursor.delivered);
        let events =
            NotificationBatch::new("c", receiver, &table.platform, &state.events(cursor)).events;
        if let Some(&(up_to, _)) = events.last() {
            steps.extend(events.into_iter().filter_map(|event| event.1).map(LeaderStep::Post));
            let note = AlarmCommand::Delivered {
                receiver: receiver.name.clone(),
                scope: AlarmScope::Platform,
                up_to,
            };
            let at = if self.bug == Some(KnownBug::CommitsCursorBeforePosting) {
                0
            } else {
                steps.len()
            };
            steps.insert(at, LeaderStep::Propose(note));
        }
        let seen = failing(TrunkDown, if is_down { "a" } else { "" });
        if let Some(review) = hysteresis.review(*now, &seen, &table, &state.alerts(), config) {
            if self.bug == Some(KnownBug::PostsBeforeCommit) && table.platform.last_event == 0 {
                let guess = AlarmState::default();
                guess.apply(AlarmCommand::Review(AlarmReview { revision: 0, ..review.clone() }));
                let early = guess
                    .events(0)
                    .pop()
                    .map(|event| Notification::of("c", receiver.format, &event));
                steps.extend(early.map(LeaderStep::Post));
            }
            steps.push(LeaderStep::Propose(AlarmCommand::Review(review)));
        } else if let Some(alarm) = table.active.iter().find(|alarm| alarm.acknowledged.is_none()) {
            let note = OperatorNote { at: *now, ..OperatorNote::default() };
            steps.push(LeaderStep::Propose(AlarmCommand::Acknowledge { id: alarm.id, note }));
        }
        steps
    }

    fn take(&mut self, step: LeaderStep) {
        match step {
            LeaderStep::Post(again) if self.received.contains(&again) => {}
            LeaderStep::Post(notification) => self.received.push(notification),
            LeaderStep::Propose(mut command) => {
                if let (AlarmCommand::Review(review), Some(KnownBug::NoCompareAndSet)) =
                    (&mut command, self.bug)
                {
                    review.revision = self.leader.state.table().revision;
                }
                self.leader.state.apply(command);
            }
        }
    }

    /// Returns whether exactly two alarms were raised, and the receiver got exactly their events,
    /// in order.
    fn survives(&mut self, crashes: [usize; 2], delay: usize) -> bool {
        let mut late = Vec::new();
        for round in 0..ROUNDS {
            for (_, step) in late.extract_if(.., |(at, _)| *at == round) {
                self.take(step);
            }
            for step in self.round([0, 2].contains(&(round / PHASE))) {
                self.steps += 1;
                if crashes.contains(&self.steps) {
                    self.leader.hysteresis = Hysteresis::default();
                    late.push((round + delay, step));
                    break;
                }
                self.take(step);
            }
        }
        let events = self.leader.state.events(0);
        let format = self.leader.config.receivers[0].format;
        let life = [AlarmStep::Began, AlarmStep::Acknowledged, AlarmStep::Ended];
        events.iter().map(|event| event.step).eq(life.repeat(2))
            && events
                .iter()
                .map(|event| Notification::of("c", format, event))
                .eq(self.received.clone())
    }
}

/// Returns the first combination of crash points and delay that fails.
fn sweep(bug: Option<KnownBug>) -> Option<([usize; 2], usize)> {
    let config = config(&format!("[alarms]\nraise_after_ms = 1000\nclear_after_ms = 1000\n{HOOK}"));
    let cluster = || {
        let leader = SteadyLeader { config: config.clone(), ..SteadyLeader::default() };
        SweptCluster { leader, bug, ..SweptCluster::default() }
    };
    let mut baseline = cluster();
    assert!(
        baseline.survives([0, 0], 0) && baseline.steps >= 19,
        "{bug:?} must show only after a crash"
    );
    let last = baseline.steps + 2;
    let one = (1..=last).flat_map(|at| (1..=ROUNDS).map(move |delay| ([at, at], delay)));
    let pairs = (1..=last).flat_map(|at| (at + 1..=last).map(move |next| [at, next]));
    let two = pairs.flat_map(|crashes| [1, 2, PHASE + 2, ROUNDS].map(|delay| (crashes, delay)));
    one.chain(two).find(|(crashes, delay)| !cluster().survives(*crashes, *delay))
}

#[test]
fn each_event_is_committed_once_and_delivered_wherever_leaders_crash() {
    assert_eq!(sweep(None), None);
}

#[test]
fn the_sweep_detects_injected_bugs() {
    for bug in [
        KnownBug::CommitsCursorBeforePosting,
        KnownBug::PostsBeforeCommit,
        KnownBug::NoCompareAndSet,
    ] {
        assert!(sweep(Some(bug)).is_some(), "{bug:?}");
    }
}

/// Number of rounds for which the trunk stays down or up.
const PHASE: usize = 8;
const ROUNDS: usize = 4 * PHASE;
