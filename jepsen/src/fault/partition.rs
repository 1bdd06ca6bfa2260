//! Network partitions, made by dropping frames at the bridge.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Lan, Needs, Rule, World};

const CUT_MS: u64 = 5000;

pub(super) const SPECS: [FaultSpec; 5] = [
    spec(
        "partition-leader",
        "partition the leader, which owns the calls, from the other nodes",
        TargetRole::Leader,
        || Box::new(Cut { shape: Shape::Node, before: 0 }),
    ),
    spec(
        "partition-follower",
        "partition a follower that owns the calls from the other nodes",
        TargetRole::Follower,
        || Box::new(Cut { shape: Shape::Node, before: 0 }),
    ),
    spec(
        "isolate",
        "partition the call owner from the other nodes and from the user agents",
        TargetRole::Any,
        || Box::new(Cut { shape: Shape::Host, before: 0 }),
    ),
    spec(
        "partition-one-way-out",
        "drop traffic from the leader to the other nodes, but not the reverse",
        TargetRole::Leader,
        || Box::new(Cut { shape: Shape::Out, before: 0 }),
    ),
    spec(
        "partition-one-way-in",
        "drop traffic from the other nodes to a follower that owns the calls, but not the reverse",
        TargetRole::Follower,
        || Box::new(Cut { shape: Shape::In, before: 0 }),
    ),
];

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
    shape: Shape,
    before: u64,
}

#[async_trait]
impl Fault for Cut {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let lan = world.hosts()?;
        self.before = lan.dropped(Rule::Cut)?;
        let own = Lan::host_name(target.node);
        let mut others: Vec<String> =
            world.ids().filter(|id| *id != target.node).map(Lan::host_name).collect();
        if self.shape == Shape::Host {
            others.push("client".into());
        }
        for other in others {
            if self.shape != Shape::In {
                lan.set(Rule::Cut, &own, &other)?;
            }
            if self.shape != Shape::Out {
                lan.set(Rule::Cut, &other, &own)?;
            }
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let moved = super::slots_moved(world, target.node, super::kill::MOVE_LIMIT).await;
        let dropped = world.hosts()?.dropped(Rule::Cut)?.saturating_sub(self.before);
        let detail = format!("{dropped} frames dropped at the bridge; {}", moved.detail);
        Ok(Evidence::new(dropped > 0, detail))
    }

    fn takes_out(&self, target: FaultTarget) -> Vec<u64> {
        vec![target.node]
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.hosts()?.clear(Rule::Cut)?)
    }
}
