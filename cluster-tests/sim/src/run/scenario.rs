//! Scripted faults that last longer than the random ones, each with what the cluster must do.

use std::collections::BTreeSet;

use anyhow::Context as _;
use holdline_model::NodeId;
use holdline_raft::Impairment;

use super::Run;
use crate::faults::{Fault, Planned, SHORT_CUT_MS, STALL_MS};
use crate::invariants::calls::on_lan;
use crate::world::World;

/// A scripted fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// A follower's large packets are lost.
    MtuBlackHole,
    /// The leader's large packets are lost.
    MtuBlackHoleLeader,
    /// Large packets to a follower are lost, in an idle cluster.
    MtuBlackHoleIdleInbound,
    /// The leader's large packets are lost, in an idle cluster.
    MtuBlackHoleIdleLeader,
    /// Large packets between two followers are lost, which affects only forwarding.
    MtuBlackHoleForwarding,
    /// A follower's large packets arrive after the tombstones of its calls have expired.
    LateDelivery,
    /// All disks and links are slow, which must not impair any node.
    SlowEverywhere,
    /// All nodes restart, all but one without their data, and the cluster must stay down.
    EmptyMajority,
    /// One, two or all nodes stall or are cut off briefly, which must cause no takeover.
    Stalls,
    /// The leader loses power before it syncs an entry of a distant owner, and the next one just
    /// after an early commit. A voter is then demoted and promoted. It needs three nodes.
    EarlyCommits,
    /// All nodes lose power between two checkpoints, and during one.
    Blackouts,
}

impl Run {
    pub(super) fn play(&mut self, scenario: Scenario) -> anyhow::Result<()> {
        let leader = self.world.leader().context("the cluster has no leader")?;
        let followers: Vec<_> =
            (0..self.world.hosts.len()).filter(|host| *host != leader).collect();
        let &[other, .., follower] = followers.as_slice() else {
            anyhow::bail!("a scenario needs at least three nodes");
        };
        let (fault, impaired, is_idle) = match scenario {
            Scenario::MtuBlackHole => (Fault::BlackHole(other), other, false),
            Scenario::MtuBlackHoleLeader => (Fault::BlackHole(leader), leader, false),
            Scenario::MtuBlackHoleIdleInbound => (Fault::BlackHoleInbound(other), other, true),
            Scenario::MtuBlackHoleIdleLeader => (Fault::BlackHole(leader), leader, true),
            Scenario::MtuBlackHoleForwarding => {
                (Fault::BlackHoleOneWay(other, follower), follower, false)
            }
            Scenario::LateDelivery => return self.deliver_late(follower),
            Scenario::Stalls => return self.stall(leader, follower),
            Scenario::EarlyCommits => return self.commit_early(),
            Scenario::Blackouts => return self.black_out(),
            Scenario::SlowEverywhere => return self.slow_down(),
            Scenario::EmptyMajority => return self.empty_majority(follower),
        };
        self.world.begin(fault);
        self.pass(REACTION_MS, is_idle)?;
        self.expect(Some(impaired), is_idle)?;
        self.world.end(fault)
    }

    fn deliver_late(&mut self, follower: usize) -> anyhow::Result<()> {
        // Each round stalls the current connection. The proposals are then retried on a new one.
        let fault = Fault::LateDelivery(follower, LATE_MS);
        for _ in 0..3 {
            self.world.begin(fault);
            self.work(500)?;
            self.world.end(fault)?;
            self.work(4_000)?;
        }
        self.work(LATE_MS)?;
        if self.world.checker.expired_admissions() == 0 {
            self.world.checker.report("scenario: no late admission was rejected".to_owned());
        }
        Ok(())
    }

    fn stall(&mut self, leader: usize, follower: usize) -> anyhow::Result<()> {
        let terms_and_epochs = |world: &World| {
            let epochs: Vec<_> =
                world.checker.state().slots().iter().map(|slot| slot.epoch).collect();
            (world.leaders.elections(), epochs)
        };
        let before = terms_and_epochs(&self.world);
        let all: Vec<_> = (0..self.world.hosts.len()).collect();
        self.work(1_000)?;
        for nodes in [vec![follower], vec![leader], vec![leader, follower], all] {
            let pauses: Vec<_> = nodes.iter().copied().map(Fault::Pause).collect();
            let cuts: Vec<_> = nodes.iter().copied().map(Fault::Unplug).collect();
            for (faults, ms) in [(pauses, STALL_MS), (cuts, SHORT_CUT_MS)] {
                let from_ms = self.world.now_ms();
                for fault in faults.iter().copied() {
                    self.incidents.extend(on_lan(&Planned { fault, from_ms, to_ms: from_ms + ms }));
                    self.world.begin(fault);
                }
                self.work(ms)?;
                faults.iter().try_for_each(|fault| self.world.end(*fault))?;
                self.work(APART_MS)?;
                if terms_and_epochs(&self.world) != before && !self.failed() {
                    let what = format!("scenario: {faults:?} caused an election or a takeover");
                    self.world.checker.report(what);
                }
            }
        }
        Ok(())
    }

    fn slow_down(&mut self) -> anyhow::Result<()> {
        let disks = (0..self.world.hosts.len()).map(|node| Fault::SlowDisk(node, 150));
        let faults: Vec<_> = disks.chain([Fault::Delay(30)]).collect();
        faults.iter().for_each(|fault| self.world.begin(*fault));
        self.expect(None, false)?;
        faults.into_iter().try_for_each(|fault| self.world.end(fault))
    }

    fn empty_majority(&mut self, survivor: usize) -> anyhow::Result<()> {
        let fault = Fault::EmptyMajority(survivor);
        self.work(1_000)?;
        self.world.begin(fault);
        self.pass(REACTION_MS, true)?;
        for (node, host) in self.world.hosts.iter().enumerate() {
            let expected = if node == survivor { "members_empty" } else { "not_admitted" };
            let local = host.within(|started, _| started.control.node.status());
            let is_waiting = local.as_ref().is_some_and(|local| {
                let codes = local.founding_problems.iter().map(|problem| problem.code());
                !local.takes_part && codes.eq([expected])
            });
            if !is_waiting {
                self.world.checker.report(format!("scenario: {} reports {local:?}", host.id));
            }
        }
        self.world.end(fault)
    }

    fn pass(&mut self, ms: u64, is_idle: bool) -> anyhow::Result<()> {
        if is_idle { self.until(self.world.now_ms() + ms) } else { self.work(ms) }
    }

    /// Requires for a while that exactly this node is out of service, and that all nodes know it.
    fn expect(&mut self, impaired: Option<usize>, is_idle: bool) -> anyhow::Result<()> {
        for _ in 0..STEADY_MS / 100 {
            if let Some(problem) = self.problem(impaired).filter(|_| !self.failed()) {
                let now = self.world.now_ms();
                self.world.checker.report(format!("scenario: {now} ms: {problem}"));
            }
            self.pass(100, is_idle)?;
        }
        Ok(())
    }

    fn problem(&self, impaired: Option<usize>) -> Option<String> {
        let expected: BTreeSet<_> = impaired.iter().map(|node| NodeId(*node as u64 + 1)).collect();
        let slots = self.world.checker.state().slots();
        if let Some(slot) = slots.iter().find(|slot| expected.contains(&slot.owner)) {
            return Some(format!("the impaired node owns slot {}", slot.slot));
        }
        let mut healthy = slots.iter().filter(|slot| !expected.contains(&slot.preferred_owner));
        if let Some(slot) = healthy.find(|slot| slot.owner != slot.preferred_owner) {
            return Some(format!("a healthy node has lost slot {}", slot.slot));
        }
        self.world.hosts.iter().find_map(|host| {
            let status = host
                .within(|started, _| (started.raft.impairments(), started.control.node.status()));
            let Some((found, local)) = status else { return Some(format!("{} is down", host.id)) };
            let is_path = |why: &Impairment| matches!(why, Impairment::LargePacketsLost { .. });
            let is_known = found.keys().eq(&expected) && found.values().all(is_path);
            let has_stopped = !local.lease_held && local.impairment.is_some();
            let is_right = is_known && (has_stopped || !expected.contains(&local.node));
            (!is_right).then(|| format!("{} reports {found:?} and {local:?}", host.id))
        })
    }
}

/// The time limit for moving the slots of an impaired node.
const REACTION_MS: u64 = 7_500;

/// The time from one stall to the next.
const APART_MS: u64 = 3_000;

/// How long the state must then hold. It is several times the failback delay.
const STEADY_MS: u64 = 8_000;

/// It exceeds the duration of a call plus that of its tombstone.
const LATE_MS: u64 = 45_000;
