//! Scripted faults at the moments that early commits and checkpoints depend on. Each scenario fails
//! if its moment never comes.

use std::time::Duration;

use anyhow::Context as _;
use holdline_raft::MemberChange;

use super::Run;
use crate::config;
use crate::disk::Interruption;
use crate::faults::{Fault, Planned};
use crate::invariants::calls::on_lan;
use crate::net::{HostId, Link};

/// The nodes of a cluster of three.
#[derive(Clone, Copy, Debug)]
struct Roles {
    leader: usize,
    /// The follower whose early commits are wanted.
    owner: usize,
    third: usize,
}

impl Run {
    pub(super) fn commit_early(&mut self) -> anyhow::Result<()> {
        anyhow::ensure!(self.world.hosts.len() == 3, "this scenario needs --nodes 3");
        for is_synced in [false, true] {
            let Some(roles) = self.slow_down_commits()? else { return Ok(()) };
            self.work(1_000)?;
            self.work_until_early_commit()?;
            if !is_synced {
                // The owner now has each entry long before it may apply it.
                self.world.begin(Fault::SlowDisk(roles.leader, 60));
                self.work(1_500)?;
                self.work_until("the owner syncs before the leader", |world| {
                    let last = |node| world.checker.last_durable(HostId(node));
                    last(roles.owner) > last(roles.leader)
                })?;
            }
            self.restore_speed(roles)?;
            self.work_during(Fault::PowerCut(roles.leader), 3_000)?;
            self.converge("restart")?;
        }
        // The leader and a learner are no quorum.
        let Some(roles) = self.slow_down_commits()? else { return Ok(()) };
        let node = config::node_id(roles.owner);
        let from_ms = self.world.now_ms();
        self.change_voters(roles.leader, MemberChange::Demote { node }, 2)?;
        self.work(3_000)?;
        self.change_voters(roles.leader, MemberChange::Promote { node }, 3)?;
        let fault = Fault::Drain(roles.owner);
        self.incidents.extend(on_lan(&Planned { fault, from_ms, to_ms: self.world.now_ms() }));
        self.work_until_early_commit()?;
        self.restore_speed(roles)
    }

    pub(super) fn black_out(&mut self) -> anyhow::Result<()> {
        // By then there are checkpoints, charges and idle calls.
        self.work(6_000)?;
        for when in [None, Some(Interruption::BeforeFlush), Some(Interruption::AfterFlush)] {
            if when.is_some() {
                self.world.hosts.iter().for_each(|host| host.disk.interrupt_checkpoint(when));
                self.work_until("a checkpoint", |world| {
                    world.hosts.iter().any(|host| !host.disk.awaits_checkpoint())
                })?;
                // The checkpoints are staggered, so the other disks would fail after the restart.
                self.world.hosts.iter().for_each(|host| host.disk.interrupt_checkpoint(None));
            }
            self.work_during(Fault::Blackout, 200)?;
            self.converge("restart")?;
            self.work(1_000)?;
        }
        if self.world.checker.replays() == 0 && !self.failed() {
            self.world.checker.report("scenario: no node replayed from a checkpoint".to_owned());
        }
        Ok(())
    }

    /// Delays both followers' acknowledgments, so that the owner is the first to know of a commit.
    /// Returns `None` if the run has failed.
    fn slow_down_commits(&mut self) -> anyhow::Result<Option<Roles>> {
        if self.failed() {
            return Ok(None);
        }
        let leader = self.world.leader().context("the cluster has no leader")?;
        let roles = Roles { leader, owner: (leader + 1) % 3, third: (leader + 2) % 3 };
        self.set_distance(roles, 10_000);
        self.world.begin(Fault::SlowDisk(roles.leader, 3));
        self.world.begin(Fault::SlowDisk(roles.third, 120));
        Ok(Some(roles))
    }

    fn restore_speed(&mut self, roles: Roles) -> anyhow::Result<()> {
        self.set_distance(roles, Link::default().delay_us);
        self.world.end(Fault::SlowDisk(roles.leader, 0))?;
        self.world.end(Fault::SlowDisk(roles.third, 0))
    }

    fn set_distance(&self, roles: Roles, delay_us: u64) {
        for (from, to) in [(roles.owner, roles.leader), (roles.leader, roles.owner)] {
            self.world.net.set_link(HostId(from), HostId(to), |link| link.delay_us = delay_us);
        }
    }

    /// Requests a change until the cluster has `voters` voters.
    fn change_voters(
        &mut self,
        through: usize,
        change: MemberChange,
        voters: usize,
    ) -> anyhow::Result<()> {
        let host = self.world.hosts.get(through).context("no such node")?;
        let started = host.started().context("the node is not running")?;
        let what = format!("{change:?}");
        let checker = self.world.checker.clone();
        host.spawn(async move {
            while checker.voters() != Some(voters) {
                // A learner that lags is not promoted.
                let _result = started.control.membership.change(change.clone()).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        self.work_until(&what, |world| world.checker.voters() == Some(voters))
    }

    fn work_during(&mut self, fault: Fault, ms: u64) -> anyhow::Result<()> {
        let from_ms = self.world.now_ms();
        self.incidents.extend(on_lan(&Planned { fault, from_ms, to_ms: from_ms + ms }));
        self.world.begin(fault);
        self.work(ms)?;
        self.world.end(fault)
    }

    fn work_until_early_commit(&mut self) -> anyhow::Result<()> {
        let before = self.world.reads.early_commits;
        self.work_until("an early commit", |world| world.reads.early_commits > before)
    }
}
