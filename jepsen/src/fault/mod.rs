//! The faults that the nemesis can inject. Each defines its requirements, its target, how it is
//! injected and healed, and the evidence that it took effect.

mod bandwidth;
mod bit_rot;
mod clock_at_restart;
mod clock_jump;
mod clock_offsets;
mod clock_rate;
mod cpu_quota;
mod delay;
mod disk_full;
mod drain;
mod duplicate_invite;
mod empty_majority;
mod fsync;
mod kill;
mod loss;
mod partition;
mod pause;
mod power;
mod quorum_loss;
mod rollback;
mod rolling;
pub mod site;
mod stale_virtual_ip;
mod unplugged;
mod vm_pause;
mod wipe;

use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use holdline_cluster_tests::cluster::FakeClocks;

use crate::world::{Needs, World};

/// Selects the node that a fault targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetRole {
    /// The Raft leader. The targeted calls are placed through it, so it owns them.
    Leader,
    /// A follower, which owns the targeted calls.
    Follower,
    /// A follower that owns none of the targeted calls.
    Bystander,
    /// A random node, which owns the targeted calls.
    Any,
    /// One, two or all nodes. The first owns the targeted calls.
    Several,
}

/// The selected target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultTarget {
    pub node: u64,
    /// The leader when the target was selected.
    pub leader: u64,
    /// The number of nodes that are hit, which is 1 except for [`TargetRole::Several`].
    pub count: usize,
}

impl FaultTarget {
    /// Returns the nodes that are hit, starting with the targeted one.
    pub fn nodes(self, world: &World) -> impl Iterator<Item = u64> + use<> {
        world.ids_from(self.node).take(self.count)
    }
}

/// What a fault may cost, in increasing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It must cause no takeover and close no connection.
    Harmless,
    /// It may cost a node its lease and its slots, but not a fixed address.
    Mild,
    /// A node may be lost.
    Harsh,
}

/// The result of verifying that a fault took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    pub took_effect: bool,
    /// The observation that supports `took_effect`.
    pub detail: String,
}

/// A fault. The runner calls the methods in the order in which they are declared.
#[async_trait]
pub trait Fault: Send {
    /// Takes measurements before the targeted calls are set up.
    async fn prepare(&mut self, _world: &mut World) -> anyhow::Result<()> {
        Ok(())
    }

    /// Starts the fault.
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()>;

    /// Performs the fault's second step, if any. The runner sends SIP requests between the two
    /// steps.
    async fn proceed(&mut self, _world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }

    /// Returns for how long the runner repeats [`Fault::evidence`] while it shows no effect.
    fn takes_effect_within(&self) -> Duration {
        Duration::ZERO
    }

    /// Verifies that the fault took effect, while it is still active.
    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence>;

    /// Returns the nodes that keep running but cannot take part in a quorum, from the end of
    /// [`Fault::proceed`] until [`Fault::heal`]. Dead, paused and wiped nodes need not be listed:
    /// the harness observes those itself.
    fn takes_out(&self, _target: FaultTarget) -> Vec<u64> {
        Vec::new()
    }

    /// Returns how long the status may stay green after those nodes have gone out.
    fn detected_within(&self) -> Duration {
        crate::checker::DETECTION
    }

    /// Ends the fault. Dead nodes are restarted afterwards by [`World::converge`].
    async fn heal(&mut self, _world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The description and constructor of a fault.
#[derive(Clone, Copy)]
pub struct FaultSpec {
    /// The name used with `--fault`.
    pub name: &'static str,
    /// The description shown by `jepsen list`.
    pub about: &'static str,
    pub role: TargetRole,
    pub needs: &'static [Needs],
    /// The minimum time between injection and healing.
    pub lasts: Duration,
    /// If this is less than `lasts`, a plan chooses a time between the two for each injection.
    pub shortest: Duration,
    pub severity: Severity,
    /// The fault changes the setup of the whole run, so `all` and `mix` exclude it.
    pub standalone: bool,
    /// All nodes keep serving while the fault lasts, so another can be injected meanwhile.
    pub is_background: bool,
    make: fn() -> Box<dyn Fault>,
}

impl std::fmt::Debug for FaultSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FaultSpec").field("name", &self.name).finish_non_exhaustive()
    }
}

impl FaultSpec {
    const fn new(
        name: &'static str,
        about: &'static str,
        role: TargetRole,
        needs: &'static [Needs],
        lasts_ms: u64,
        make: fn() -> Box<dyn Fault>,
    ) -> Self {
        let lasts = Duration::from_millis(lasts_ms);
        Self {
            name,
            about,
            role,
            needs,
            lasts,
            shortest: lasts,
            severity: Severity::Harsh,
            standalone: false,
            is_background: false,
            make,
        }
    }

    /// Returns whether `other` can be injected and healed while this fault lasts.
    #[must_use]
    pub fn can_overlap(&self, other: &Self) -> bool {
        let is_shared = |need: &Needs| *need != Needs::Lan && other.needs.contains(need);
        // These wait for a green status before they end.
        let waits = [rolling::SPEC.name, wipe::SPEC.name].contains(&other.name);
        self.is_background && !waits && !self.needs.iter().any(is_shared)
    }

    /// Creates the fault without injecting it.
    #[must_use]
    pub fn make(&self) -> Box<dyn Fault> {
        (self.make)()
    }

    /// Checks that the fault is available in the given network (`lan` or `loopback`).
    ///
    /// # Errors
    /// Describes the first unmet requirement.
    pub fn available(&self, network: &str) -> Result<(), String> {
        self.needs.iter().try_for_each(|need| need.available(network))
    }
}

/// Returns all faults.
#[must_use]
pub fn all() -> Vec<FaultSpec> {
    [
        kill::SPECS.as_slice(),
        pause::SPECS.as_slice(),
        cpu_quota::SPECS.as_slice(),
        quorum_loss::SPECS.as_slice(),
        partition::SPECS.as_slice(),
        partition::SPECS_BRIEF.as_slice(),
        &[loss::SPEC, delay::SPEC, bandwidth::SPEC],
        partition::SPECS_MTU.as_slice(),
        &[delay::SPEC_LATE],
        &[clock_jump::SPEC, clock_rate::SPEC, clock_offsets::SPEC],
        clock_at_restart::SPECS.as_slice(),
        vm_pause::SPECS.as_slice(),
        &[stale_virtual_ip::SPEC],
        rollback::SPECS.as_slice(),
        &[empty_majority::SPEC],
        unplugged::SPECS.as_slice(),
        power::SPECS.as_slice(),
        fsync::SPECS.as_slice(),
        &[disk_full::SPEC, bit_rot::SPEC, wipe::SPEC],
        &[rolling::SPEC, drain::SPEC, drain::SPEC_SHORT],
        &[duplicate_invite::SPEC],
    ]
    .concat()
}

/// What this harness does not cover, and where it is tested instead. Reports include this list.
pub const NOT_COVERED: [(&str, &str); 4] = [
    (
        "membership changes",
        "cluster-tests/harness/tests/membership.rs changes membership under load, without faults",
    ),
    (
        "a REGISTER during a fault",
        "cluster-tests/harness/tests/registrations.rs kills nodes that have registered phones",
    ),
    (
        "callees over TCP and TLS",
        "cluster-tests/harness/tests/kills_over_connections.rs kills nodes in every call phase over both",
    ),
    (
        "SIPp as the load generator",
        "this harness uses its own user agents; SIPp runs in cluster-tests",
    ),
];

/// Looks up a fault by name.
#[must_use]
pub fn by_name(name: &str) -> Option<FaultSpec> {
    all().into_iter().find(|spec| spec.name == name)
}

impl Evidence {
    fn new(took_effect: bool, detail: impl Into<String>) -> Self {
        Self { took_effect, detail: detail.into() }
    }
}

/// Returns the fake clocks of a node.
fn clocks(world: &World, node: u64) -> anyhow::Result<&FakeClocks> {
    world.clocks.get(&node).context("this run has no fake clocks")
}

/// Returns whether a library whose path contains `name` is loaded in the node's process.
fn is_loaded(world: &mut World, node: u64, name: &str) -> anyhow::Result<bool> {
    let pid = world.cluster.node(node)?.pid().unwrap_or_default();
    Ok(std::fs::read_to_string(format!("/proc/{pid}/maps"))?.contains(name))
}

/// Waits up to `limit` until another node reports that `node` owns no slots.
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
                let detail = format!("node {node} owns no slots after {:?}", start.elapsed());
                return Evidence::new(true, detail);
            }
        }
        if start.elapsed() > limit {
            return Evidence::new(false, format!("node {node} still owns slots after {limit:?}"));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
