//! Faults, one file each: what they need, whom they strike, how they begin and end, and by what one
//! can tell that they took effect.

mod bandwidth;
mod bit_rot;
mod clock_at_restart;
mod clock_jump;
mod clock_rate;
mod cut;
mod delay;
mod disk_full;
mod drain;
mod fsync;
mod kill;
mod left_behind;
mod loss;
mod machine_paused;
mod majority;
mod origins;
mod pause;
mod power;
mod rolling;
mod set_back;
mod unplugged;

use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use holdline_cluster_tests::cluster::FakeClocks;

use crate::world::{Needs, World};

/// Whom a fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// The Raft leader. The calls go through it, so that it owns them as well.
    Leader,
    /// A node that is not the leader; it owns the calls.
    Follower,
    /// A node that owns no call of those that are watched.
    Bystander,
    /// Any node; it owns the calls.
    Any,
}

/// What a fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultTarget {
    /// The node that is struck, or that stands in the middle of it.
    pub node: u64,
    /// The leader at that time.
    pub leader: u64,
}

/// What was seen of a fault: whether it took effect, and by what one can tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// Whether it did.
    pub took_effect: bool,
    /// By what one can tell.
    pub what: String,
}

/// A fault.
#[async_trait]
pub trait Fault: Send {
    /// It begins.
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()>;

    /// Its second step, if it has one: what is in flight was sent between the two.
    async fn go_on(&mut self, _world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }

    /// Looks whether it has taken effect; asked while it lasts.
    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence>;

    /// It ends. Processes that are dead are started by whoever waits for convergence.
    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()>;
}

/// A fault that can be chosen.
#[derive(Clone, Copy)]
pub struct Choice {
    /// Its name.
    pub name: &'static str,
    /// What it does.
    pub about: &'static str,
    /// Whom it strikes.
    pub aim: Aim,
    /// What it needs.
    pub needs: &'static [Needs],
    /// How long it lasts.
    pub lasts: Duration,
    /// It changes the whole run, and is struck only when it is named.
    pub alone: bool,
    make: fn() -> Box<dyn Fault>,
}

impl std::fmt::Debug for Choice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Choice").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Choice {
    const fn new(
        (name, about): (&'static str, &'static str),
        aim: Aim,
        needs: &'static [Needs],
        lasts_ms: u64,
        make: fn() -> Box<dyn Fault>,
    ) -> Self {
        let lasts = Duration::from_millis(lasts_ms);
        Self { name, about, aim, needs, lasts, alone: false, make }
    }

    /// A fault, not begun.
    #[must_use]
    pub fn make(&self) -> Box<dyn Fault> {
        (self.make)()
    }

    /// Whether it can be had in a world of that kind.
    ///
    /// # Errors
    /// Why not, and what would help.
    pub fn available(&self, place: &str) -> Result<(), String> {
        self.needs.iter().try_for_each(|need| need.available(place))
    }
}

/// All faults.
#[must_use]
pub fn all() -> Vec<Choice> {
    [
        kill::CHOICES.as_slice(),
        &[pause::CHOICE_LEADER, pause::CHOICE_FOLLOWER],
        majority::CHOICES.as_slice(),
        cut::CHOICES.as_slice(),
        &[loss::CHOICE, delay::CHOICE, bandwidth::CHOICE],
        &[clock_jump::CHOICE, clock_rate::CHOICE, origins::CHOICE],
        clock_at_restart::CHOICES.as_slice(),
        machine_paused::CHOICES.as_slice(),
        &[left_behind::CHOICE],
        set_back::CHOICES.as_slice(),
        unplugged::CHOICES.as_slice(),
        power::CHOICES.as_slice(),
        fsync::CHOICES.as_slice(),
        &[disk_full::CHOICE, bit_rot::CHOICE],
        &[rolling::CHOICE, drain::CHOICE],
    ]
    .concat()
}

/// What this harness does not do yet, and why: listed, never passed over in silence.
pub const LEFT_OUT: [(&str, &str); 5] = [
    (
        "fault membership",
        "cluster-tests/harness/tests/membership.rs changes members under load, without faults",
    ),
    ("phase re-INVITE", "the crash-point sweep of node/call strikes at every step of one"),
    (
        "phase REGISTER, workload registrations",
        "cluster-tests/harness/tests/registrations.rs kills nodes of registered phones",
    ),
    (
        "callees over TCP and TLS",
        "cluster-tests/harness/tests/kills_over_connections.rs kills in every phase over both",
    ),
    ("SIPp as a driver", "the agents do all that SIPp can; SIPp runs in cluster-tests"),
];

/// A fault by its name.
#[must_use]
pub fn by_name(name: &str) -> Option<Choice> {
    all().into_iter().find(|choice| choice.name == name)
}

impl Evidence {
    fn new(took_effect: bool, what: impl Into<String>) -> Self {
        Self { took_effect, what: what.into() }
    }
}

/// The clocks of a node's machine.
fn clocks(world: &World, node: u64) -> anyhow::Result<&FakeClocks> {
    world.clocks.get(&node).context("this world has true clocks")
}

/// Whether a node's slots are owned by others, as those say who can be asked; waits for a while.
async fn slots_moved(world: &World, node: u64, limit: Duration) -> Evidence {
    let start = tokio::time::Instant::now();
    loop {
        for (id, admin) in world.admins() {
            if id == node {
                continue;
            }
            let Ok(slots) = admin.slots().await else { continue };
            let left = slots.iter().filter(|slot| slot.owner == node).count();
            if left == 0 {
                let what = format!("node {node} owns nothing after {:?}", start.elapsed());
                return Evidence::new(true, what);
            }
        }
        if start.elapsed() > limit {
            return Evidence::new(false, format!("node {node} still owns slots after {limit:?}"));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
