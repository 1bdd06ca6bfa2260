//! Drains a node through the admin API, then undrains it.

use std::time::Duration;

use async_trait::async_trait;
use holdline_api as api;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "drain",
    "drain the call owner, then undrain it",
    TargetRole::Any,
    &[],
    3000,
    || Box::new(Drain),
);

pub(super) const SPEC_SHORT: FaultSpec = FaultSpec::new(
    "short-drain",
    "drain the call owner, and undrain it while both nodes still have its address",
    TargetRole::Any,
    &[],
    500,
    || Box::new(Drain),
);

/// No node is paused during this fault, and an unoptimized node under load can take seconds to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
struct Drain;

#[async_trait]
impl Fault for Drain {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let admin = world.cluster.admin(target.leader).with_timeout(REQUEST_TIMEOUT);
        admin.send(api::drain_node(target.node)).await?;
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        // A drain waits up to five seconds for ringing calls over TCP or TLS.
        let limit = super::kill::MOVE_LIMIT + Duration::from_secs(5);
        Ok(super::slots_moved(world, target.node, limit).await)
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        // Any reachable node can accept the request.
        let mut last = Ok(());
        for (_, admin) in world.admins() {
            let admin = admin.with_timeout(REQUEST_TIMEOUT);
            last = admin.send(api::undrain_node(target.node)).await.map(drop);
            if last.is_ok() {
                break;
            }
        }
        Ok(last?)
    }
}
