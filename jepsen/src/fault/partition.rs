//! Network partitions, made by dropping frames at the bridge.
//!
//! A path MTU black hole is a one-way partition for large packets only: heartbeats and lease requests
//! still arrive, but entries and proposals do not.

use std::time::Duration;

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Lan, Needs, Rule, World};

const CUT_MS: u64 = 5000;

pub(super) const SPECS: [FaultSpec; 5] = [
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
];

pub(super) const SPECS_MTU: [FaultSpec; 2] = [
    black_hole("mtu-black-hole", "drop a follower's packets above 600 bytes", TargetRole::Follower),
    black_hole(
        "mtu-black-hole-leader",
        "drop the leader's packets above 600 bytes",
        TargetRole::Leader,
    ),
];

/// Time limit for detecting a black hole and moving the slots.
const BLACK_HOLE_LIMIT: Duration = Duration::from_secs(8);

const fn black_hole(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    let make = || Cut::boxed(Rule::Large, Shape::Out);
    FaultSpec::new((name, about), role, &[Needs::Lan], 15_000, make)
}

const fn spec(
    name: &'static str,
    about: &'static str,
    role: TargetRole,
    make: fn() -> Box<dyn Fault>,
) -> FaultSpec {
    FaultSpec::new((name, about), role, &[Needs::Lan], CUT_MS, make)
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
    /// How many frames the rule had dropped in earlier faults.
    before: u64,
}

impl Cut {
    fn boxed(rule: Rule, shape: Shape) -> Box<dyn Fault> {
        Box::new(Self { rule, shape, before: 0 })
    }
}

#[async_trait]
impl Fault for Cut {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let lan = world.hosts()?;
        self.before = lan.dropped(self.rule)?;
        let own = Lan::host_name(target.node);
        let mut others: Vec<String> =
            world.ids().filter(|id| *id != target.node).map(Lan::host_name).collect();
        if self.shape == Shape::Host {
            others.push("client".into());
        }
        for other in others {
            if self.shape != Shape::In {
                lan.set(self.rule, &own, &other)?;
            }
            if self.shape != Shape::Out {
                lan.set(self.rule, &other, &own)?;
            }
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let is_black_hole = self.rule == Rule::Large;
        let limit = if is_black_hole { BLACK_HOLE_LIMIT } else { super::kill::MOVE_LIMIT };
        let moved = super::slots_moved(world, target.node, limit).await;
        let dropped = world.hosts()?.dropped(self.rule)?.saturating_sub(self.before);
        let detail = format!("{dropped} frames dropped at the bridge; {}", moved.detail);
        Ok(Evidence::new(dropped > 0 && (moved.took_effect || !is_black_hole), detail))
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
