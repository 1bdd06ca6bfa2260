//! Drains a node through the admin API, then undrains it.

use async_trait::async_trait;
use holdline_api as api;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    ("drain", "drain the call owner, then undrain it"),
    TargetRole::Any,
    &[],
    3000,
    || Box::new(Drain),
);

#[derive(Debug)]
struct Drain;

#[async_trait]
impl Fault for Drain {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        world.cluster.admin(target.leader).send(api::drain_node(target.node)).await?;
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        // A drain waits up to five seconds for ringing calls over TCP or TLS.
        let limit = super::kill::MOVE_LIMIT + std::time::Duration::from_secs(5);
        Ok(super::slots_moved(world, target.node, limit).await)
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        // Any reachable node can accept the request.
        let mut last = Ok(());
        for (_, admin) in world.admins() {
            last = admin.send(api::undrain_node(target.node)).await.map(drop);
            if last.is_ok() {
                break;
            }
        }
        Ok(last?)
    }
}
