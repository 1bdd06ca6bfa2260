//! Alive, suspect or dead: the leader's judgement of a node. PURE.

use std::time::{Duration, Instant};

/// What the leader thinks of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Liveness {
    /// It was heard lately.
    Alive,
    /// It has been silent for half a lease or more, or began to fall behind.
    Suspect,
    /// It asks for its lease and gets none, because it does not apply what was committed a while ago: its disk
    /// hangs, or it has much to catch up with. It holds no lease: its slots are to be moved.
    Stuck,
    /// It holds no lease, and did not answer when asked: its slots are to be moved.
    Dead,
}

/// The times that a verdict depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// How long a lease runs at most, from the moment its request was sent.
    pub lease: Duration,
    /// What is waited beyond that, for clocks that run at different rates.
    pub margin: Duration,
    /// A node that is silent for so long is dead even if it answers probes: it cannot hold a lease.
    pub lease_request_timeout: Duration,
}

impl Liveness {
    /// Whether the node holds no lease, so that its slots are to be moved.
    #[must_use]
    pub fn holds_nothing(self) -> bool {
        self >= Self::Stuck
    }
}

/// What the leader knows of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// When a lease request from it was last received.
    pub heard: Option<Instant>,
    /// The last probe.
    pub probe: Option<LivenessProbe>,
    /// Since when each of its requests was refused because it had not applied what it should have.
    pub behind: Option<Instant>,
}

/// A question whether the node is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessProbe {
    /// When it was sent.
    pub sent: Instant,
    /// What came of it.
    pub outcome: ProbeOutcome,
}

/// What came of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// Nothing yet.
    Waiting,
    /// The node answered.
    Answered,
    /// It did not, or could not be reached.
    Failed,
}

impl LeaseTimes {
    /// A node that is silent for so long is asked.
    #[must_use]
    pub fn suspect_after(&self) -> Duration {
        self.lease / 2
    }

    /// What was committed so long ago a node must have applied to get a lease.
    #[must_use]
    pub fn applies_within(&self) -> Duration {
        self.lease_request_timeout / 2
    }

    /// A node cannot hold a lease after being silent for so long.
    #[must_use]
    pub fn dead_after(&self) -> Duration {
        self.lease + self.margin
    }
}

/// Judges a node at `now`, for a leader that leads since `leader_since`.
///
/// Invariant: `Dead` and `Stuck` are said no earlier than `lease + margin` after the last request that may have been
/// granted and after the leader became leader.
///
/// A leader that was itself paused finds everybody silent; that is why a probe that was sent after
/// half a lease of silence must have failed before anybody is dead.
#[must_use]
pub fn verdict(
    rules: &LeaseTimes,
    leader_since: Instant,
    contact: &Contact,
    now: Instant,
) -> Liveness {
    if let Some(behind) = contact.behind.filter(|_| is_heard(rules, contact, now)) {
        let refused = now.saturating_duration_since(behind.max(leader_since));
        let stuck = refused >= rules.dead_after();
        return if stuck { Liveness::Stuck } else { Liveness::Suspect };
    }
    let since = contact.heard.map_or(leader_since, |heard| heard.max(leader_since));
    let silent = now.saturating_duration_since(since);
    if silent < rules.suspect_after() {
        return Liveness::Alive;
    }
    if silent < rules.dead_after() {
        return Liveness::Suspect;
    }
    let timely = contact.probe.filter(|probe| probe.sent >= since + rules.suspect_after());
    match timely.map(|probe| probe.outcome) {
        Some(ProbeOutcome::Failed) => Liveness::Dead,
        Some(ProbeOutcome::Answered) if silent >= rules.lease_request_timeout => Liveness::Dead,
        Some(ProbeOutcome::Answered | ProbeOutcome::Waiting) | None => Liveness::Suspect,
    }
}

/// Whether the node asked for its lease lately.
fn is_heard(rules: &LeaseTimes, contact: &Contact, now: Instant) -> bool {
    let silent = contact.heard.map(|heard| now.saturating_duration_since(heard));
    silent.is_some_and(|silent| silent < rules.suspect_after())
}
