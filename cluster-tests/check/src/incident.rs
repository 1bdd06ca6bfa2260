//! The faults of a run, and for how long each may disturb a call. The limits are those of
//! `docs/reference/guarantees.md`.

use std::net::IpAddr;

use holdline_peer::LedgerEvent;

/// A message that a party sent or received.
pub type Event = LedgerEvent<u64>;

/// A message that was sent this long before a fault may still have been in progress.
pub(crate) const IN_FLIGHT_MS: u64 = 1_000;
/// A virtual IP is served again this long after a follower has crashed, or after a failback began.
pub(crate) const CRASH_MS: u64 = 500;
/// The same after the crash of the leader, or in a planned move.
pub(crate) const HANDOVER_MS: u64 = 1_000;
/// A virtual IP is served again this long after its node has gone silent.
pub(crate) const TAKEOVER_MS: u64 = 2_500;
/// The same for a node that keeps flapping.
pub(crate) const FLAPPING_MS: u64 = TAKEOVER_MS + 3_000;
/// Calls are served this long after the cause of an outage has gone.
const RECOVERY_MS: u64 = 7_000;
/// The same as [`TAKEOVER_MS`] between distant sites, where an election takes as long.
pub(crate) const ELECTION_MS: u64 = 5_000;
/// A takeover needs several commits, so slow disks or links prolong it by up to this.
pub(crate) const SLOW_TAKEOVER_MS: u64 = 1_000;
/// A fixed address is not given up after a silence that is this short.
const SILENCE_MS: u64 = 4_000;
/// Calls have left a fixed address this long after its node has gone silent, or has crashed.
const MOVE_MS: u64 = 8_000;
const CRASH_MOVE_MS: u64 = 2_000;
/// A call whose BYE went to a lost address ends this long after it had to move.
pub(crate) const DISCOVERY_MS: u64 = 2_000;
/// An isolated site responds with 503 after this time.
const REJECT_MS: u64 = 3_500;
/// All sites take new calls this long after a path fails.
const PATH_MS: u64 = 10_000;
/// When a BYE is retransmitted. After the last of these, the interval is 4 s (timer T2).
const RETRANSMISSIONS_MS: [u64; 4] = [500, 1_500, 3_500, 7_500];
const T2_MS: u64 = 4_000;
/// The time to commit and relay a request on one LAN. Between sites, or in a slow takeover, it is
/// twice that.
const RELAY_MS: u64 = 500;

/// What a fault does to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Nodes are short of CPU time, or have slow disks or links.
    Slow,
    /// The links to the parties deliver datagrams late and out of order.
    Reordering,
    /// Nodes stall for up to a second.
    Stalled,
    /// More calls are offered than the cluster can take.
    Overloaded,
    /// Nodes are cut off from everything for up to a second.
    Cut,
    /// A follower's process ends, and its exit monitor reports that.
    Crashed,
    /// The same for the leader.
    LeaderCrashed,
    /// A node goes silent.
    Off,
    /// A node is cut off from the other nodes and from the parties.
    Unreachable,
    /// A node is cut off from the other nodes only.
    Isolated,
    /// A site cannot reach one other site.
    PathDown,
    /// A node is drained, or stopped in order and started again.
    Restarting,
    /// A node goes silent for the third time in two minutes, so the others wait longer.
    Flapping,
    /// A node works badly in a way that the others must notice, and is replaced within this time.
    ReplacedWithin(u64),
    /// Nodes work badly in a way for which no takeover is promised.
    Impaired,
    /// Packets are lost at random, also those of the parties.
    Lossy,
    NoQuorum,
    /// All nodes restart, and their system clocks do not show how long they were down.
    ClocksReset,
}

/// Who can take over a site's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// A node that the fault does not affect.
    Movable,
    /// Only nodes that the fault affects too.
    Site,
    /// No other node.
    Fixed,
}

/// The SIP address of a node that is far from the others.
#[derive(Clone, Copy, Debug)]
pub struct Site {
    pub address: IpAddr,
    pub scope: Scope,
}

#[derive(Clone, Copy, Debug)]
pub struct Incident {
    pub condition: Condition,
    /// The affected node. It is `None` on one LAN.
    pub site: Option<Site>,
    /// On one LAN, the address of the affected node. With `None`, it may be any.
    pub address: Option<IpAddr>,
    pub from: u64,
    /// When the fault was healed, or `u64::MAX`.
    pub until: u64,
    /// When the cluster was back to normal, or `u64::MAX`.
    pub recovered: u64,
}

impl Incident {
    pub(crate) const fn overlaps(&self, from: u64, until: u64) -> bool {
        self.from <= until.saturating_add(IN_FLIGHT_MS) && from <= self.recovered
    }

    /// Returns when an outage that this incident causes must be over.
    pub(crate) fn outage_until(&self) -> u64 {
        self.recovered.min(self.until.saturating_add(RECOVERY_MS))
    }

    /// Returns whether the cluster must ride the incident out without any takeover.
    pub(crate) const fn is_mild(&self) -> bool {
        matches!(
            self.condition,
            Condition::Slow
                | Condition::Reordering
                | Condition::Stalled
                | Condition::Overloaded
                | Condition::Cut
        )
    }

    /// Returns whether no other node can serve the address meanwhile.
    pub(crate) fn strands_address(&self) -> bool {
        self.site.is_some_and(|site| site.scope != Scope::Movable)
    }

    /// Returns whether the calls may have to leave the address.
    #[must_use]
    pub fn is_loss(&self) -> bool {
        self.strands_address()
            && match self.condition {
                Condition::Crashed | Condition::LeaderCrashed => true,
                Condition::Off | Condition::Unreachable | Condition::Isolated => {
                    self.until.saturating_sub(self.from) > SILENCE_MS
                }
                _ => false,
            }
    }

    fn is_at(&self, address: IpAddr) -> bool {
        self.site.is_some_and(|site| site.address == address)
    }
}

/// Why a message may be late, from the least to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// It reaches a healthy node, which may have to wait for a leader.
    Election,
    /// It may be lost until the next node serves its address.
    Takeover,
    /// Its site is down.
    Site,
    Outage,
}

/// How late the exchange that a message begins may complete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delay {
    pub(crate) cause: Cause,
    pub(crate) until: u64,
}

/// The incidents of a run, in the order in which they began.
#[derive(Clone, Debug, Default)]
pub struct Incidents(Vec<Incident>);

impl FromIterator<Incident> for Incidents {
    fn from_iter<I: IntoIterator<Item = Incident>>(incidents: I) -> Self {
        let mut incidents: Vec<Incident> = incidents.into_iter().collect();
        incidents.sort_by_key(|incident| incident.from);
        Self(incidents)
    }
}

impl Incidents {
    pub fn iter(&self) -> impl Iterator<Item = &Incident> {
        self.0.iter()
    }

    pub(crate) fn during(&self, from: u64, until: u64) -> impl Iterator<Item = &Incident> {
        self.iter().filter(move |incident| incident.overlaps(from, until))
    }

    /// Returns the incidents that affect a site at any time in a period.
    pub fn at(&self, address: IpAddr, from: u64, until: u64) -> impl Iterator<Item = &Incident> {
        self.during(from, until)
            .filter(move |incident| incident.is_at(address) && !incident.is_mild())
    }

    /// Returns the incident at the site of a message, at its time.
    pub(crate) fn hit(&self, event: Event) -> Option<&Incident> {
        self.at(event.peer.ip(), event.at, event.at).next()
    }

    /// Returns the incident that takes away the address of a message, then or later.
    pub(crate) fn loss_of(&self, event: Event) -> Option<&Incident> {
        let mut later = self.at(event.peer.ip(), event.at, u64::MAX);
        later.find(|incident| incident.is_loss() && event.at < incident.from + IN_FLIGHT_MS)
    }

    /// Returns the latest loss of an address. A second loss restarts the move.
    #[must_use]
    pub fn last_loss(&self) -> Option<&Incident> {
        self.0.iter().rfind(|incident| incident.is_loss())
    }

    /// Returns when all calls must have left the lost addresses.
    pub(crate) fn moved_by(&self) -> u64 {
        self.last_loss().map_or(0, |loss| match loss.condition {
            Condition::Crashed | Condition::LeaderCrashed => loss.from + CRASH_MOVE_MS,
            _ => loss.from + MOVE_MS,
        })
    }

    /// Returns whether one site has failed while the cluster was still recovering from another.
    pub(crate) fn has_two_losses(&self, at: u64) -> bool {
        let is_off =
            |incident: &&Incident| incident.site.is_some() && incident.condition == Condition::Off;
        let starts = || self.iter().filter(is_off).map(|incident| incident.from);
        starts().min().zip(starts().max()).is_some_and(|(first, last)| {
            first < last && first <= at + IN_FLIGHT_MS && at <= last + MOVE_MS
        })
    }

    /// Returns whether a site must be ready throughout a period.
    #[must_use]
    pub fn is_healthy(&self, address: IpAddr, from: u64, until: u64) -> bool {
        self.at(address, from, until).next().is_none() && !self.has_two_losses(until)
    }

    /// Returns the status that a site owes to a request that lasts for a period. 200 stands for normal
    /// service.
    #[must_use]
    pub fn owed(&self, address: IpAddr, from: u64, until: u64) -> Option<u16> {
        let Some(incident) = self.at(address, from, until).next() else {
            return (!self.has_two_losses(from) && !self.has_two_losses(until)).then_some(200);
        };
        let is_fixed = incident.site.is_some_and(|site| site.scope == Scope::Fixed);
        let is_within = until + IN_FLIGHT_MS < incident.until;
        match (incident.condition, from.saturating_sub(incident.from)) {
            (Condition::Isolated, REJECT_MS..) if is_fixed && is_within => Some(503),
            (Condition::PathDown, PATH_MS..) if is_within => Some(200),
            _ => None,
        }
    }

    /// Returns whether the cluster may be without service on account of an incident. On one LAN,
    /// any two that overlap may cost the quorum.
    pub(crate) fn is_outage(&self, incident: &Incident) -> bool {
        use Condition::{ClocksReset, Impaired, Lossy, NoQuorum};
        let is_severe = |other: &&Incident| other.site.is_none() && !other.is_mild();
        let is_concurrent = |other: &&Incident| match (other.condition, incident.condition) {
            // A rolling restart waits for each node.
            (Condition::Restarting, Condition::Restarting) => {
                other.from < incident.until && incident.from < other.until
            }
            _ => other.from < incident.recovered && incident.from < other.recovered,
        };
        matches!(incident.condition, Impaired | Lossy | NoQuorum | ClocksReset)
            || (is_severe(&incident)
                && self.iter().filter(is_severe).filter(is_concurrent).count() > 1)
    }

    /// Returns whether an incident takes a node on one LAN out of service while commits are slow.
    pub(crate) fn is_slow_takeover(&self, incident: &Incident) -> bool {
        let is_slow = |other: &Incident| {
            other.condition == Condition::Slow && (other.from..other.until).contains(&incident.from)
        };
        incident.site.is_none() && !incident.is_mild() && self.iter().any(is_slow)
    }

    /// Returns how late the exchange that a message begins may complete, if an incident affects it.
    pub(crate) fn delay(&self, event: Event) -> Option<Delay> {
        let mut found: Option<Delay> = None;
        for incident in self.iter().filter(|incident| event.at <= incident.recovered) {
            // An incident that begins while the exchange is delayed may prolong that.
            if incident.from > found.map_or(event.at + IN_FLIGHT_MS, |earlier| earlier.until) {
                break;
            }
            let Some(new) = self.delay_by(incident, event) else { continue };
            let old = found.unwrap_or(new);
            found =
                Some(Delay { cause: old.cause.max(new.cause), until: old.until.max(new.until) });
        }
        found
    }

    fn delay_by(&self, incident: &Incident, event: Event) -> Option<Delay> {
        let is_here = match incident.site {
            Some(site) => site.address == event.peer.ip(),
            None => incident.address.is_none_or(|address| address == event.peer.ip()),
        };
        let is_slow = self.is_slow_takeover(incident);
        let slowdown_ms = if is_slow { SLOW_TAKEOVER_MS } else { 0 };
        let relay_ms = if incident.site.is_some() || is_slow { 2 * RELAY_MS } else { RELAY_MS };
        // The exchange completes with the first retransmission after service has resumed.
        let resumes = |cause: Cause, at: u64| {
            let cause = if is_slow { Cause::Outage } else { cause };
            let at = at.saturating_add(slowdown_ms);
            let waited = at.checked_sub(event.at)?;
            let next = RETRANSMISSIONS_MS.into_iter().find(|ms| *ms >= waited);
            let next = next.unwrap_or(waited.saturating_add(T2_MS));
            let cause = if is_here || cause == Cause::Outage { cause } else { Cause::Election };
            Some(Delay { cause, until: next.saturating_add(event.at + relay_ms) })
        };
        // The successor serves the address after the takeover, until failback interrupts it again.
        let takeover = |cause, ms: u64| {
            let failback =
                resumes(cause, event.at + CRASH_MS).filter(|_| event.at >= incident.until);
            resumes(cause, incident.from + ms).or(failback)
        };
        match incident.condition {
            Condition::Slow
            | Condition::Reordering
            | Condition::Stalled
            | Condition::Overloaded => None,
            Condition::Cut => resumes(Cause::Takeover, incident.until),
            _ if self.is_outage(incident) => resumes(Cause::Outage, incident.outage_until()),
            // A planned move between fixed addresses makes before it breaks.
            Condition::Restarting if incident.strands_address() => None,
            Condition::Restarting => {
                resumes(Cause::Takeover, event.at.max(incident.from) + HANDOVER_MS)
            }
            Condition::ReplacedWithin(ms) => takeover(Cause::Outage, ms),
            Condition::Flapping => takeover(Cause::Outage, FLAPPING_MS),
            Condition::Crashed if incident.site.is_none() => takeover(Cause::Takeover, CRASH_MS),
            Condition::LeaderCrashed if incident.site.is_none() => {
                takeover(Cause::Takeover, HANDOVER_MS)
            }
            _ if incident.site.is_none() => takeover(Cause::Takeover, TAKEOVER_MS),
            _ if !is_here => takeover(Cause::Election, ELECTION_MS),
            Condition::PathDown => takeover(Cause::Site, PATH_MS),
            _ if incident.is_loss() => {
                let until = self.moved_by().max(event.at) + DISCOVERY_MS;
                Some(Delay { cause: Cause::Site, until })
            }
            _ if incident.strands_address() => {
                resumes(Cause::Site, incident.until.saturating_add(IN_FLIGHT_MS))
            }
            _ => takeover(Cause::Site, ELECTION_MS),
        }
    }
}
