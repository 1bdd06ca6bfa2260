//! Drops 5 % of the packets between all hosts.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Lan, Needs, Rule, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "packet-loss",
    "drop 5 % of the packets between all hosts",
    TargetRole::Any,
    &[Needs::Lan],
    8000,
    || Box::new(Loss { before: 0 }),
);

#[derive(Debug)]
struct Loss {
    before: u64,
}

#[async_trait]
impl Fault for Loss {
    async fn inject(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        let lan = world.hosts()?;
        self.before = lan.dropped(Rule::Lossy)?;
        let pairs = world.ids().flat_map(|id| {
            let own = Lan::host_name(id);
            let both = move |other: String| [(own.clone(), other.clone()), (other, own.clone())];
            lan.others(id, true).into_iter().flat_map(both)
        });
        lan.set(Rule::Lossy, pairs)?;
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        _target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        let dropped = world.hosts()?.dropped(Rule::Lossy)?.saturating_sub(self.before);
        Ok(Evidence::new(dropped > 0, format!("{dropped} packets dropped in 2 s")))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        Ok(world.hosts()?.clear(Rule::Lossy)?)
    }
}
