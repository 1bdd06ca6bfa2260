//! Network partitions, made by dropping frames at the bridge.

use async_trait::async_trait;

use super::{Aim, Choice, Evidence, Fault, FaultTarget};
use crate::world::{Lan, Needs, Rule, World};

const CUT_MS: u64 = 5000;

pub(super) const CHOICES: [Choice; 5] = [
    choice(
        "cut-leader-minority",
        "partition the leader, which owns the calls, from the other nodes",
        Aim::Leader,
        || Box::new(Cut { shape: Shape::Node, before: 0 }),
    ),
    choice(
        "cut-leader-majority",
        "partition a follower that owns the calls from the other nodes",
        Aim::Follower,
        || Box::new(Cut { shape: Shape::Node, before: 0 }),
    ),
    choice(
        "isolate",
        "partition the call owner from the other nodes and from the user agents",
        Aim::Any,
        || Box::new(Cut { shape: Shape::Host, before: 0 }),
    ),
    choice(
        "cut-one-way-out",
        "drop traffic from the leader to the other nodes, but not the reverse",
        Aim::Leader,
        || Box::new(Cut { shape: Shape::Out, before: 0 }),
    ),
    choice(
        "cut-one-way-in",
        "drop traffic from the other nodes to a follower that owns the calls, but not the reverse",
        Aim::Follower,
        || Box::new(Cut { shape: Shape::In, before: 0 }),
    ),
];

const fn choice(
    name: &'static str,
    about: &'static str,
    aim: Aim,
    make: fn() -> Box<dyn Fault>,
) -> Choice {
    Choice::new((name, about), aim, &[Needs::Lan], CUT_MS, make)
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
        let what = format!("{dropped} frames dropped at the bridge; {}", moved.what);
        Ok(Evidence::new(dropped > 0, what))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.hosts()?.clear(Rule::Cut)?)
    }
}
