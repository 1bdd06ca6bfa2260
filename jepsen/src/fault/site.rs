//! Faults that hit a whole site. They need [`Lan::sites`], and are run by `jepsen sites`.
//!
//! Each records the states of the sites that it affects. The checkers derive from those states
//! what they may expect of a site.

use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use holdline_cluster_tests::ua::{Kind, Ledger, UaMethod};

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::fact::{SiteChange, SiteState};
use crate::world::{Lan, Needs, Rule, World};

/// How long a lasting fault lasts. It exceeds every limit that the checkers apply.
const LONG_MS: u64 = 16_000;
/// The fault that needs five sites.
pub const TWO_SITES: &str = "power-twice";
/// Time limits for a graceful stop, and for the recovery after it.
const STOP_LIMIT: Duration = Duration::from_secs(30);
const BACK_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for the first re-INVITE after a site is lost.
const MOVE_LIMIT: Duration = Duration::from_secs(10);

/// The other sites must be back to normal this long after a second loss.
const ELECTION_LIMIT: Duration = Duration::from_secs(8);

/// All faults between sites.
pub const SPECS: [FaultSpec; 10] = [
    spec("power", "a site loses power, and returns", &[Needs::Disk], LONG_MS, || {
        Box::new(PowerLoss { is_twice: false, off: Vec::new(), moved: 0 })
    }),
    spec(
        TWO_SITES,
        "of five sites, one loses power, and its successor too while it moves the calls",
        &[Needs::Disk],
        LONG_MS + 8000,
        || Box::new(PowerLoss { is_twice: true, off: Vec::new(), moved: 0 }),
    ),
    spec(
        "isolate",
        "a site is cut off from the others but not from its callers",
        &[],
        LONG_MS,
        || Cut::boxed(SiteState::Isolated),
    ),
    spec("isolate-2s", "the same for 2 s", &[], 2000, || Cut::boxed(SiteState::Isolated)),
    spec("cut-1s", "a site is cut off from everything for 1 s", &[], 1000, || {
        Cut::boxed(SiteState::Unreachable)
    }),
    spec("cut-2s", "the same for 2 s", &[], 2000, || Cut::boxed(SiteState::Unreachable)),
    spec("cut-4s", "the same for 4 s", &[], 4000, || Cut::boxed(SiteState::Unreachable)),
    spec(
        "cut-7s",
        "the same for 7 s, so that the site returns while its calls move",
        &[],
        7000,
        || Cut::boxed(SiteState::Unreachable),
    ),
    spec("path", "the path between the leader's site and one other is down", &[], LONG_MS, || {
        Cut::boxed(SiteState::PathDown)
    }),
    spec("rolling-restart", "each site's only node is restarted in turn (SIGTERM)", &[], 0, || {
        Box::new(Rolling { restarted: 0 })
    }),
];

const fn spec(
    name: &'static str,
    about: &'static str,
    needs: &'static [Needs],
    lasts_ms: u64,
    make: fn() -> Box<dyn Fault>,
) -> FaultSpec {
    FaultSpec::new(name, about, TargetRole::Any, needs, lasts_ms, make)
}

/// Records that a site enters a state.
pub fn enter(world: &World, node: u64, state: SiteState) {
    world.recorder.fact("nemesis", "site", &SiteChange { node, state });
}

/// A site goes silent without a FIN, an RST or an ICMP error, and loses its unsynced writes.
#[derive(Debug)]
struct PowerLoss {
    is_twice: bool,
    off: Vec<u64>,
    /// The number of legs that had received a re-INVITE when the second site lost power.
    moved: usize,
}

impl PowerLoss {
    fn survivors(&self, world: &World, but: u64) -> impl Iterator<Item = u64> {
        world.ids().filter(move |id| *id != but && !self.off.contains(id))
    }

    async fn switch_off(&mut self, world: &mut World, node: u64) -> anyhow::Result<()> {
        enter(world, node, SiteState::Off);
        if self.is_twice {
            self.survivors(world, node).for_each(|id| enter(world, id, SiteState::Leaderless));
        }
        self.off.push(node);
        world.power_off(&[node]).await
    }
}

/// Counts the calls whose caller has received a re-INVITE.
fn reinvited(caller: &Ledger) -> usize {
    let reinvite = Kind::Request(UaMethod::Invite);
    caller.entries().iter().filter(|entry| entry.received(reinvite).is_some()).count()
}

#[async_trait]
impl Fault for PowerLoss {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        self.switch_off(world, target.node).await
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        if !self.is_twice {
            return Ok(());
        }
        let survivor = world.ids().find(|id| *id != target.node).context("no site is left")?;
        let survivor = world.cluster.admin(survivor);
        let before = survivor.slots().await?;
        let caller = &world.agents.caller;
        if caller.wait(MOVE_LIMIT, "a re-INVITE", |ledger| reinvited(ledger) > 0).await.is_err() {
            // The evidence reports that there was no relocation to interrupt.
            return Ok(());
        }
        let after = survivor.slots().await?;
        let taken = before.iter().zip(&after).filter(|(old, _)| old.owner == target.node);
        let successor = taken.map(|(_, new)| new.owner).find(|owner| *owner != target.node);
        self.moved = reinvited(&caller.ledger());
        let successor = successor.context("no slot of the lost site was taken over")?;
        self.switch_off(world, successor).await?;
        tokio::time::sleep(ELECTION_LIMIT).await;
        self.survivors(world, successor).for_each(|id| enter(world, id, SiteState::Healthy));
        Ok(())
    }

    async fn evidence(&mut self, world: &mut World, _: FaultTarget) -> anyhow::Result<Evidence> {
        let running: Vec<u64> = world.cluster.running().collect();
        let is_off = self.off.len() == 1 + usize::from(self.is_twice)
            && !self.off.iter().any(|id| running.contains(id));
        let detail = match self.off[..] {
            [first, second] => format!(
                "site {first} lost power, and site {second} after {} callers had a re-INVITE",
                self.moved
            ),
            _ => format!("sites {running:?} still run"),
        };
        Ok(Evidence::new(is_off, detail))
    }

    async fn heal(&mut self, world: &mut World, _: FaultTarget) -> anyhow::Result<()> {
        self.off.iter().for_each(|node| enter(world, *node, SiteState::Restarting));
        world.power_on(&self.off)
    }
}

/// The router drops some or all packets of a site.
#[derive(Debug)]
struct Cut {
    state: SiteState,
    sites: Vec<u64>,
}

impl Cut {
    fn boxed(state: SiteState) -> Box<dyn Fault> {
        Box::new(Self { state, sites: Vec::new() })
    }
}

#[async_trait]
impl Fault for Cut {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let FaultTarget { node, leader, .. } = target;
        self.sites = vec![node];
        let mut from = world.hosts()?.others(node, self.state == SiteState::Unreachable);
        if self.state == SiteState::PathDown {
            let follower = world.ids().find(|id| *id != leader).context("no follower")?;
            let other = if node == leader { follower } else { leader };
            self.sites.push(other);
            from = vec![Lan::host_name(other)];
        }
        self.sites.iter().for_each(|site| enter(world, *site, self.state));
        Ok(world.hosts()?.separate(&Lan::host_name(node), &from)?)
    }

    fn takes_effect_within(&self) -> Duration {
        Duration::from_millis(900)
    }

    async fn evidence(&mut self, world: &mut World, _: FaultTarget) -> anyhow::Result<Evidence> {
        let dropped = world.hosts()?.dropped(Rule::Cut)?;
        Ok(Evidence::new(dropped > 0, format!("the router has dropped {dropped} packets")))
    }

    fn takes_out(&self, target: FaultTarget) -> Vec<u64> {
        Vec::from_iter((self.state != SiteState::PathDown).then_some(target.node))
    }

    async fn heal(&mut self, world: &mut World, _: FaultTarget) -> anyhow::Result<()> {
        world.hosts()?.clear(Rule::Cut)?;
        self.sites.iter().for_each(|site| enter(world, *site, SiteState::Reconnected));
        Ok(())
    }
}

#[derive(Debug)]
struct Rolling {
    restarted: usize,
}

#[async_trait]
impl Fault for Rolling {
    /// The restarts are the second step, so that parties hang up and answer during the first one.
    async fn inject(&mut self, _: &mut World, _: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        for id in world.ids_from(target.node) {
            enter(world, id, SiteState::Restarting);
            let status = world.cluster.node(id)?.terminate(STOP_LIMIT).await?;
            world.recover(id, BACK_LIMIT).await?;
            enter(world, id, SiteState::Healthy);
            self.restarted += usize::from(status.success());
        }
        Ok(())
    }

    async fn evidence(&mut self, world: &mut World, _: FaultTarget) -> anyhow::Result<Evidence> {
        let detail = format!("{} nodes stopped cleanly and were restarted", self.restarted);
        Ok(Evidence::new(self.restarted == world.ids().count(), detail))
    }
}
