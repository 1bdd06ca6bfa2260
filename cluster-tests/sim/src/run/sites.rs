//! Plays one fault against a cluster in several sites, and records when it affected which nodes.
//! `invariants` then checks what the user agents saw.

use anyhow::Context as _;
use holdline_check::{Condition, Scope, Site};

use super::{CONVERGE_MS, Run};
use crate::config;
use crate::faults::Fault;
use crate::net::HostId;
use crate::sites::{SiteFault, incident};
use crate::world::{USER_AGENTS, World};

impl Run {
    pub(super) fn play_between_sites(&mut self, fault: SiteFault) -> anyhow::Result<()> {
        let layout = self.world.layout;
        let nodes = self.world.layout.nodes;
        let leader = self.world.leader().context("the cluster has no leader")?;
        // The target is the leader in half of the runs.
        let step = if self.rng.chance(500) { 0 } else { self.rng.between(1, nodes as u64 - 1) };
        let target = (leader + step as usize) % nodes;
        self.workload.favor(config::sip_address(target));
        self.work(LEAD_MS)?;
        let site = layout.site_with(target);
        let outside =
            |hosts: usize| (0..hosts).filter(|host| !site.contains(host)).collect::<Vec<_>>();
        let cuts = |others: &[usize]| -> Vec<Fault> {
            site.iter()
                .flat_map(|one| others.iter().map(|other| Fault::Cut(*one, *other)))
                .collect()
        };
        match fault {
            SiteFault::Any | SiteFault::Power => self.lose_power(site, false)?,
            SiteFault::PowerTwice => self.lose_power(site, true)?,
            SiteFault::Isolate => {
                self.cut(&cuts(&outside(nodes)), site, Condition::Isolated, FAULT_MS)?;
            }
            SiteFault::ShortCut => {
                let ms = self.rng.between(1_000, 8_000);
                self.cut(&cuts(&outside(nodes + USER_AGENTS)), site, Condition::Unreachable, ms)?;
            }
            SiteFault::Path => {
                let other = layout.site_with((layout.site_of(target) + 1) % layout.sites);
                let faults = cuts(&other);
                let ends = [site, other].concat();
                self.cut(&faults, ends, Condition::PathDown, FAULT_MS)?;
            }
            SiteFault::RollingRestart => {
                (0..nodes).try_for_each(|step| self.restart((target + step) % nodes))?;
            }
        }
        self.work(TAIL_MS)
    }

    fn cut(
        &mut self,
        faults: &[Fault],
        nodes: Vec<usize>,
        condition: Condition,
        ms: u64,
    ) -> anyhow::Result<()> {
        self.open(nodes, condition);
        faults.iter().for_each(|fault| self.world.begin(*fault));
        self.work(ms)?;
        self.close();
        faults.iter().try_for_each(|fault| self.world.end(*fault))
    }

    fn lose_power(&mut self, site: Vec<usize>, is_twice: bool) -> anyhow::Result<()> {
        let home = site[0];
        let first = config::node_id(home);
        site.iter().for_each(|node| self.world.begin(Fault::PowerCut(*node)));
        self.open(site, Condition::Off);
        if is_twice {
            let successor = |world: &World| {
                let slots = world.checker.state().slots();
                let slot = slots.iter().find(|slot| slot.preferred_owner == first)?;
                (slot.owner != first).then(|| slot.owner.0 as usize - 1)
            };
            self.work_until("a takeover", |world| successor(world).is_some())?;
            let Some(node) = successor(&self.world) else { return Ok(()) };
            let ms = self.rng.between(0, MOVE_MS);
            self.work(ms)?;
            let is_held = self.world.net.holder(config::sip_address(home)) == Some(HostId(node));
            self.world.begin(Fault::PowerCut(node));
            self.open(vec![node], Condition::Off);
            // An address that the successor has taken over is out of service a second time.
            if is_held {
                self.open(vec![home], Condition::Off);
            }
        }
        self.work(FAULT_MS)?;
        // In some runs, all calls must end without the site.
        if self.rng.chance(300) {
            self.settle()?;
        }
        self.close();
        self.world.heal()
    }

    /// Stops a node with SIGTERM, and waits until it is ready and has its slots again.
    fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.open(vec![node], Condition::Restarting);
        self.world.begin(Fault::Stop(node));
        self.work_until("a graceful stop", |world| !world.hosts[node].is_up())?;
        self.work_until("a failback", |world| {
            let local = world.hosts[node].within(|started, _| started.control.node.status());
            local.is_some_and(|status| {
                status.is_ready && status.slots_owned > 0 && status.slots_away == 0
            })
        })?;
        self.close();
        Ok(())
    }

    pub(super) fn work_until(
        &mut self,
        what: &str,
        is_done: impl Fn(&World) -> bool,
    ) -> anyhow::Result<()> {
        let deadline = self.world.now_ms() + CONVERGE_MS;
        while !is_done(&self.world) && !self.failed() {
            if self.world.now_ms() >= deadline {
                self.world.checker.report(format!("scenario: waited {CONVERGE_MS} ms for {what}"));
            }
            self.work(1)?;
        }
        Ok(())
    }

    fn open(&mut self, nodes: Vec<usize>, condition: Condition) {
        let layout = self.world.layout;
        for node in &nodes {
            let holders = (0..layout.nodes).filter(|other| layout.can_hold(*other, *node));
            let holders: Vec<usize> = holders.collect();
            let scope = match holders[..] {
                [_] => Scope::Fixed,
                _ if holders.iter().all(|holder| nodes.contains(holder)) => Scope::Site,
                _ => Scope::Movable,
            };
            let site = Site { address: config::sip_address(*node).ip(), scope };
            self.incidents.push(incident(condition, Some(site), self.world.now_ms(), u64::MAX));
        }
    }

    /// Ends all incidents that are open.
    pub(super) fn close(&mut self) {
        for ongoing in self.incidents.iter_mut().filter(|incident| incident.until == u64::MAX) {
            *ongoing = incident(ongoing.condition, ongoing.site, ongoing.from, self.world.now_ms());
        }
    }
}

/// How long calls are placed before the fault.
const LEAD_MS: u64 = 4_000;

/// How long a lasting fault lasts. It exceeds the 10 s within which the cluster must have adapted.
const FAULT_MS: u64 = 13_000;

/// How long calls are placed after the fault.
const TAIL_MS: u64 = 6_000;

/// About how long a successor takes to move a call: the 3.7 s until the address is lost, three commits
/// and a re-INVITE.
const MOVE_MS: u64 = 4_400;
