//! The fault schedule, which is derived from the seed before the run starts.

use std::fmt;

use crate::rng::SimRng;

/// An injected fault. Nodes are identified by their zero-based index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Drops traffic from the first node to the second.
    CutOneWay(usize, usize),
    /// Drops traffic between two nodes in both directions.
    Cut(usize, usize),
    /// Drops traffic from the other nodes to this one.
    CutInbound(usize),
    /// Drops traffic from this node to the others.
    CutOutbound(usize),
    /// Partitions a node from the other nodes, but not from the user agents.
    Isolate(usize),
    /// Partitions a node from the other nodes and the user agents.
    Unplug(usize),
    /// Drops large packets from this node to the others, as a path MTU black hole does.
    BlackHole(usize),
    /// Drops large packets from the other nodes to this one.
    BlackHoleInbound(usize),
    /// Drops large packets from the first node to the second.
    BlackHoleOneWay(usize, usize),
    /// Delivers the large segments from this node to the others this many milliseconds late.
    LateDelivery(usize, u64),
    /// Drops this many datagrams per thousand on all links.
    Loss(u64),
    /// Sets the jitter of all links to this many milliseconds.
    Delay(u64),
    /// Duplicates this many datagrams per thousand, and reorders as many.
    Disorder(u64),
    /// Kills the process. It restarts when the fault ends.
    Kill(usize),
    /// Cuts the machine's power. It restarts when the fault ends.
    PowerCut(usize),
    /// Cuts the power of all machines at once.
    Blackout,
    /// Restarts all machines, all but this one without their data volumes until the fault ends.
    EmptyMajority(usize),
    /// Pauses the process until the fault ends. Its clocks keep running.
    Pause(usize),
    /// Stops the process gracefully. It restarts a second after it exits.
    Stop(usize),
    /// Sets the sync latency to this many milliseconds.
    SlowDisk(usize, u64),
    /// Fails the next write, which stops the node.
    DiskFails(usize),
    /// Steps the wall clock by this many milliseconds.
    WallJump(usize, i64),
    /// Drains the node until the fault ends.
    Drain(usize),
    /// Hangs up a call through the admin API.
    HangUp(usize),
}

impl Fault {
    /// Returns whether the other nodes notice the fault only by a node's silence.
    const fn is_silent(self) -> bool {
        matches!(
            self,
            Self::CutOneWay(..)
                | Self::Cut(..)
                | Self::CutInbound(_)
                | Self::CutOutbound(_)
                | Self::Isolate(_)
                | Self::Unplug(_)
                | Self::BlackHole(_)
                | Self::BlackHoleInbound(_)
                | Self::PowerCut(_)
                | Self::Pause(_)
        )
    }
}

/// The longest stall and the longest cut that must cause no takeover.
pub(crate) const STALL_MS: u64 = 1_000;
pub(crate) const SHORT_CUT_MS: u64 = 500;

/// Silent faults last this much longer, so that most of them reach a takeover.
const TAKEOVER_MS: u64 = 1_200;

/// A scheduled fault.
#[derive(Clone, Copy, Debug)]
pub struct Planned {
    pub fault: Fault,
    /// When the fault is injected.
    pub from_ms: u64,
    /// When the fault is healed.
    pub to_ms: u64,
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} from {} to {} ms", self.fault, self.from_ms, self.to_ms)
    }
}

/// Schedules faults between `from_ms` and `to_ms`. A quarter of the intervals have no fault,
/// except perhaps a stall.
#[must_use]
pub fn plan(rng: &mut SimRng, nodes: usize, from_ms: u64, to_ms: u64) -> Vec<Planned> {
    let mut planned = Vec::new();
    let mut at = from_ms;
    while at < to_ms {
        let lasts = rng.between(200, 4_000);
        if !rng.chance(250) {
            let fault = one(rng, nodes);
            let to = (at + lasts + if fault.is_silent() { TAKEOVER_MS } else { 0 }).min(to_ms);
            planned.push(Planned { fault, from_ms: at, to_ms: to });
        }
        if rng.chance(400) {
            let from_ms = at + rng.below(lasts);
            planned.extend(
                stall(rng, nodes, from_ms).into_iter().filter(|stall| stall.to_ms <= to_ms),
            );
        }
        // Faults may overlap.
        at += rng.between(lasts / 2, lasts + 1_000);
    }
    planned
}

/// Pauses any number of nodes for up to a second, or unplugs them for up to half a second.
fn stall(rng: &mut SimRng, nodes: usize, from_ms: u64) -> Vec<Planned> {
    let is_cut = rng.chance(500);
    let to_ms = from_ms + rng.between(100, if is_cut { SHORT_CUT_MS } else { STALL_MS });
    let first = rng.below(nodes as u64) as usize;
    let count = 1 + rng.below(nodes as u64) as usize;
    let fault = if is_cut { Fault::Unplug } else { Fault::Pause };
    let hit = (first..first + count).map(|node| fault(node % nodes));
    hit.map(|fault| Planned { fault, from_ms, to_ms }).collect()
}

/// Limits wall clock steps to one second.
///
/// A large forward step looks like a paused machine and costs the node its lease. Most runs
/// therefore model clocks disciplined by NTP, so that they exercise the other faults more.
#[must_use]
pub fn limit_clock_steps(mut planned: Vec<Planned>) -> Vec<Planned> {
    for scheduled in &mut planned {
        if let Fault::WallJump(_, ms) = &mut scheduled.fault {
            *ms /= 60;
        }
    }
    planned
}

fn one(rng: &mut SimRng, nodes: usize) -> Fault {
    let count = u64::try_from(nodes).unwrap_or(u64::MAX);
    let mut node = || usize::try_from(rng.below(count)).unwrap_or(0);
    let one = node();
    let step = node();
    let other = (one + 1 + step % nodes.saturating_sub(1).max(1)) % nodes.max(1);
    match rng.below(27) {
        0 => Fault::CutOneWay(one, other),
        1 => Fault::Cut(one, other),
        2 => Fault::CutInbound(one),
        3 => Fault::CutOutbound(one),
        4 | 5 => Fault::Isolate(one),
        6 => Fault::Unplug(one),
        7 => Fault::Loss(rng.between(10, 250)),
        8 => Fault::Delay(rng.between(5, 120)),
        9 => Fault::Disorder(rng.between(20, 400)),
        10..=12 => Fault::Kill(one),
        13 | 14 => Fault::PowerCut(one),
        15 if step % 2 == 0 => Fault::Blackout,
        15 => Fault::EmptyMajority(one),
        16 => Fault::Stop(one),
        17 => Fault::SlowDisk(one, rng.between(5, 400)),
        18 => Fault::DiskFails(one),
        19 => {
            let ms = i64::try_from(rng.between(0, 120_000)).unwrap_or(0);
            Fault::WallJump(one, ms - 60_000)
        }
        20 => Fault::Drain(one),
        21 | 22 => Fault::Pause(one),
        23 => Fault::BlackHole(one),
        24 => Fault::BlackHoleInbound(one),
        25 => Fault::LateDelivery(one, rng.between(500, 5_000)),
        _ => Fault::HangUp(one),
    }
}

/// A known bug in the nodes or their environment, which a run must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mutant {
    /// Disks acknowledge syncs without performing them. Detected by `committed`.
    LyingDisks,
    /// One node's clock runs at half speed, far beyond the lease's safety margin, and the node is
    /// repeatedly partitioned. Detected by `owner`.
    SlowClock,
    /// Commits are hidden from the checker, so messages appear to precede them. Detected by
    /// `commit_first`.
    SendBeforeCommit,
    /// The nodes assume that any of them can use any address, but the network does not allow it.
    /// Detected by `scope`, when a site is lost.
    ForeignAddress,
    /// No user agent acts on a re-INVITE, as if calls were never moved. Detected by `calls`.
    NoMove,
    /// The relays start no session. Detected by `media`, like the next two.
    RelayIgnoresSessions,
    /// The relays keep the first version of each session.
    RelayIgnoresUpdates,
    /// The relays end no session.
    RelayIgnoresRemovals,
    /// The leader reports an entry as synced when it has only queued it. Detected by `committed`.
    CommitWithoutLeaderSync,
    /// A checkpoint omits the changed calls. Detected by `committed`, after a restart.
    CheckpointWithoutCalls,
    /// A snapshot is published before its checkpoint is flushed. Detected by `committed`.
    SnapshotBeforeFlush,
}

impl Mutant {
    pub(crate) const fn is_in_relay(self) -> bool {
        matches!(
            self,
            Self::RelayIgnoresSessions | Self::RelayIgnoresUpdates | Self::RelayIgnoresRemovals
        )
    }
}
