//! Classifies a node as alive, suspect, stuck or dead. Pure.

use std::time::{Duration, Instant};

use crate::options::RaftTuning;

/// The leader's classification of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Liveness {
    /// The node requested a lease recently.
    Alive,
    /// The node has been silent for at least half a lease, or has started to fall behind.
    Suspect,
    /// The node requests leases but is denied them, because it has an [`crate::Impairment`]. Its
    /// lease has expired, and its slots must be moved.
    Stuck,
    /// The node has exited, or its lease has expired and it is unreachable. Its slots must be moved.
    Dead,
}

/// The durations that determine liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// The maximum lease duration, counted from when the request was sent.
    pub lease: Duration,
    /// The extra wait after a lease expires, to allow for clock drift.
    pub margin: Duration,
    /// A node that sends no lease request for this long is dead even if it responds to probes.
    pub lease_request_timeout: Duration,
}

impl Liveness {
    /// Returns whether the node's lease has certainly expired, so that its slots must be moved.
    #[must_use]
    pub fn lease_expired(self) -> bool {
        self >= Self::Stuck
    }
}

/// The leader's record of its contact with a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// When the last lease request was received.
    pub last_request: Option<Instant>,
    /// The last probe.
    pub probe: Option<LivenessProbe>,
    /// Since when every request has been denied because the node is impaired.
    pub behind: Option<Instant>,
    /// Since when a majority of the voters has done nothing that could extend a lease which the node
    /// has from an earlier term.
    pub unsupported_since: Option<Instant>,
    /// How much longer than its lease to wait for the node, because it has been flapping or the
    /// leader itself was stalled.
    pub extra_wait: Duration,
}

/// A liveness probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessProbe {
    pub sent: Instant,
    pub outcome: ProbeOutcome,
}

/// The outcome of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The probe is still in flight.
    Waiting,
    /// The node responded.
    Responded,
    /// The probe failed or timed out.
    Failed,
    /// The probe is still in flight, and the previous one failed during the same silence.
    Retrying,
}

impl LeaseTimes {
    pub(crate) fn of(tuning: &RaftTuning) -> Self {
        let RaftTuning { lease, lease_margin: margin, heartbeat, .. } = *tuning;
        // The extra time allows for closing a broken connection and opening another.
        Self { lease, margin, lease_request_timeout: lease + margin + heartbeat * 33 }
    }

    /// Returns how long a node may be silent before it is probed.
    #[must_use]
    pub fn suspect_after(&self) -> Duration {
        self.lease / 2
    }

    /// Returns how soon a node must apply a committed entry to keep getting leases.
    #[must_use]
    pub fn applies_within(&self) -> Duration {
        self.lease_request_timeout / 2
    }

    /// Returns the silence after which a node cannot hold a lease.
    #[must_use]
    pub fn dead_after(&self) -> Duration {
        self.lease + self.margin
    }
}

/// Classifies a node at `now`, for a leader that has led since `leader_since`.
///
/// Invariant: the result is `Dead` or `Stuck` no earlier than `lease + margin` after both the last
/// request that may have been granted and `leader_since`. [`Contact::unsupported_since`] stands in for
/// `leader_since` until the node's first request.
///
/// A leader that was itself paused finds every node silent. A node is therefore declared dead only
/// after a probe that was sent after half a lease of silence has completed.
#[must_use]
pub fn verdict(
    rules: &LeaseTimes,
    leader_since: Instant,
    contact: &Contact,
    now: Instant,
) -> Liveness {
    let dead_after = rules.dead_after() + contact.extra_wait;
    let unsupported_since = contact.unsupported_since.filter(|_| contact.last_request.is_none());
    if unsupported_since.is_some_and(|at| now >= at + dead_after) {
        return Liveness::Dead;
    }
    if let Some(behind) = contact.behind.filter(|_| requested_recently(rules, contact, now)) {
        let denied_for = now.saturating_duration_since(behind.max(leader_since));
        let stuck = denied_for >= dead_after;
        return if stuck { Liveness::Stuck } else { Liveness::Suspect };
    }
    let since =
        contact.last_request.map_or(leader_since, |last_request| last_request.max(leader_since));
    let silent = now.saturating_duration_since(since);
    if silent < rules.suspect_after() {
        return Liveness::Alive;
    }
    if silent < dead_after {
        return Liveness::Suspect;
    }
    let timely = contact.probe.filter(|probe| probe.sent >= since + rules.suspect_after());
    match timely.map(|probe| probe.outcome) {
        Some(ProbeOutcome::Failed | ProbeOutcome::Retrying) => Liveness::Dead,
        Some(ProbeOutcome::Responded) if silent >= rules.lease_request_timeout => Liveness::Dead,
        Some(ProbeOutcome::Responded | ProbeOutcome::Waiting) | None => Liveness::Suspect,
    }
}

/// Returns whether the node requested a lease recently.
fn requested_recently(rules: &LeaseTimes, contact: &Contact, now: Instant) -> bool {
    let silent =
        contact.last_request.map(|last_request| now.saturating_duration_since(last_request));
    silent.is_some_and(|silent| silent < rules.suspect_after())
}
