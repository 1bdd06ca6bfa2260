//! Network partitions, made by dropping frames at the bridge.
//!
//! A path MTU black hole is a one-way partition for large packets only: heartbeats and lease requests
//! still arrive, but entries and proposals do not. A firewall that sends resets makes a living node
//! look like one whose process has exited.

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use holdline_cluster_tests::cluster::RPC_PORT;

use super::{Evidence, Fault, FaultSpec, FaultTarget, Severity, TargetRole};
use crate::world::{Lan, Needs, Rule, World};

/// The duration of a partition. It exceeds the time for a takeover, also of a node that flaps.
const CUT_MS: u64 = 7000;

pub(super) const SPECS: [FaultSpec; 6] = [
    spec(
        "partition-leader",
        "partition the leader, which owns the calls, from the other nodes",
        TargetRole::Leader,
        || Cut::boxed(Rule::Cut, Shape::Node),
    ),
    spec(
        "partition-follower",
        "partition a follower that owns the calls from the other nodes",
        TargetRole::Follower,
        || Cut::boxed(Rule::Cut, Shape::Node),
    ),
    spec(
        "isolate",
        "partition the call owner from the other nodes and from the user agents",
        TargetRole::Any,
        || Cut::boxed(Rule::Cut, Shape::Host),
    ),
    spec(
        "partition-one-way-out",
        "drop traffic from the leader to the other nodes, but not the reverse",
        TargetRole::Leader,
        || Cut::boxed(Rule::Cut, Shape::Out),
    ),
    spec(
        "partition-one-way-in",
        "drop traffic from the other nodes to a follower that owns the calls, but not the reverse",
        TargetRole::Follower,
        || Cut::boxed(Rule::Cut, Shape::In),
    ),
    spec(
        "partition-reset",
        "partition a follower that owns the calls by firewalls that reset TCP connections",
        TargetRole::Follower,
        || Box::new(Firewall),
    ),
];

pub(super) const SPECS_BRIEF: [FaultSpec; 2] = [
    FaultSpec {
        shortest: Duration::from_millis(100),
        severity: Severity::Harmless,
        ..brief("short-cut", "cut one, two or all hosts off for 100 to 500 ms", 500)
    },
    brief("long-cut", "cut one, two or all hosts off for 1 s", 1000),
];

const fn brief(name: &'static str, about: &'static str, lasts_ms: u64) -> FaultSpec {
    let make = || -> Box<dyn Fault> {
        Box::new(Cut { rule: Rule::Cut, shape: Shape::Host, is_brief: true, before: 0 })
    };
    let spec = FaultSpec::new(name, about, TargetRole::Several, &[Needs::Lan], lasts_ms, make);
    FaultSpec { severity: Severity::Mild, ..spec }
}

pub(super) const SPECS_MTU: [FaultSpec; 2] = [
    black_hole("mtu-black-hole", "drop a follower's packets above 600 bytes", TargetRole::Follower),
    black_hole(
        "mtu-black-hole-leader",
        "drop the leader's packets above 600 bytes",
        TargetRole::Leader,
    ),
];

/// Time limit for detecting a black hole and moving the slots.
const BLACK_HOLE_LIMIT: Duration = Duration::from_secs(9);

const fn black_hole(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    let make = || Cut::boxed(Rule::Large, Shape::Out);
    FaultSpec::new(name, about, role, &[Needs::Lan], 15_000, make)
}

const fn spec(
    name: &'static str,
    about: &'static str,
    role: TargetRole,
    make: fn() -> Box<dyn Fault>,
) -> FaultSpec {
    FaultSpec::new(name, about, role, &[Needs::Lan], CUT_MS, make)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// Drops traffic to and from the other nodes.
    Node,
    /// Drops traffic to and from the other nodes and the user agents.
    Host,
    /// Drops traffic to the other nodes.
    Out,
    /// Drops traffic from the other nodes.
    In,
}

#[derive(Debug)]
struct Cut {
    rule: Rule,
    shape: Shape,
    /// Whether it is too short for a takeover.
    is_brief: bool,
    /// How many frames the rule had dropped in earlier faults.
    before: u64,
}

impl Cut {
    fn boxed(rule: Rule, shape: Shape) -> Box<dyn Fault> {
        Box::new(Self { rule, shape, is_brief: false, before: 0 })
    }
}

#[async_trait]
impl Fault for Cut {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let lan = world.hosts()?;
        self.before = lan.dropped(self.rule)?;
        let mut pairs = Vec::new();
        for id in target.nodes(world) {
            for other in lan.others(id, self.shape == Shape::Host) {
                if self.shape != Shape::In {
                    pairs.push((Lan::host_name(id), other.clone()));
                }
                if self.shape != Shape::Out {
                    pairs.push((other, Lan::host_name(id)));
                }
            }
        }
        Ok(lan.set(self.rule, pairs)?)
    }

    fn takes_effect_within(&self) -> Duration {
        // Raft's heartbeats are more frequent.
        Duration::from_millis(100)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let mut detail = String::new();
        if !self.is_brief {
            let is_black_hole = self.rule == Rule::Large;
            let limit = if is_black_hole { BLACK_HOLE_LIMIT } else { super::kill::MOVE_LIMIT };
            let moved = super::slots_moved(world, target.node, limit).await;
            if is_black_hole && !moved.took_effect {
                return Ok(moved);
            }
            detail = format!("; {}", moved.detail);
        }
        let dropped = world.hosts()?.dropped(self.rule)?.saturating_sub(self.before);
        Ok(Evidence::new(dropped > 0, format!("{dropped} frames dropped at the bridge{detail}")))
    }

    fn takes_out(&self, target: FaultTarget) -> Vec<u64> {
        vec![target.node]
    }

    fn detected_within(&self) -> Duration {
        if self.rule == Rule::Large { BLACK_HOLE_LIMIT } else { crate::checker::DETECTION }
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.hosts()?.clear(self.rule)?)
    }
}

/// Firewalls on all hosts reject the traffic between the target and the other nodes.
#[derive(Debug)]
struct Firewall;

#[async_trait]
impl Fault for Firewall {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let address = |id| world.cluster.site().node(id, RPC_PORT).ip();
        let others = || world.ids().filter(|id| *id != target.node);
        let addresses: Vec<IpAddr> = others().map(address).collect();
        // The target's firewall comes first, so that a probe is reset and does not time out.
        world.hosts()?.add_firewall(target.node, &addresses)?;
        for id in others() {
            world.hosts()?.add_firewall(id, &[address(target.node)])?;
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let moved = super::slots_moved(world, target.node, super::kill::MOVE_LIMIT).await;
        let resets = world.hosts()?.resets(target.node)?;
        let detail = format!("{resets} resets sent; {}", moved.detail);
        Ok(Evidence::new(resets > 0 && moved.took_effect, detail))
    }

    fn takes_out(&self, target: FaultTarget) -> Vec<u64> {
        vec![target.node]
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        world.ids().try_for_each(|id| Ok(world.hosts()?.remove_firewall(id)?))
    }
}
