//! Sends the INVITE of every ringing or active call to the other nodes too, as DNS SRV failover
//! does. The `protocol` checker reports any response but 482, and `harm` a second call.

use std::time::Duration;

use async_trait::async_trait;
use holdline_cluster_tests::ua::{Entry, Kind, Order, Trigger, UaMethod, Way};
use tokio::time::Instant;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::World;

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "duplicate-invite",
    "send the INVITEs of ringing and active calls to the other nodes too",
    TargetRole::Any,
    &[],
    1500,
    || Box::<DuplicateInvite>::default(),
);

/// How long to wait for the responses to the copies.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct DuplicateInvite {
    numbers: Vec<String>,
}

#[async_trait]
impl Fault for DuplicateInvite {
    async fn inject(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        let caller = &world.agents.caller;
        let open = |entry: &Entry| (!entry.over).then(|| entry.number.clone());
        self.numbers = caller.ledger().entries().iter().filter_map(open).collect();
        let mut orders = Vec::new();
        for id in world.ids() {
            let copy = Trigger::Duplicate(world.cluster.sip(id));
            orders.extend(self.numbers.iter().map(|number| Order::Trigger(number.clone(), copy)));
        }
        Ok(caller.order(orders).await?)
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        _target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let deadline = Instant::now() + RESPONSE_LIMIT;
        loop {
            let sent = self.count(world, Way::Sent);
            let responses = self.count(world, Way::Received);
            if responses >= sent || Instant::now() >= deadline {
                let detail = format!("{sent} copies were sent, and {responses} got a response");
                return Ok(Evidence::new(responses > 0, detail));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl DuplicateInvite {
    /// Counts the copies that were sent, or their first responses.
    fn count(&self, world: &World, way: Way) -> usize {
        let ledger = world.agents.caller.ledger();
        let calls = self.numbers.iter().filter_map(|number| ledger.call(number));
        let is_copy = |kind| {
            matches!(kind, Kind::Request(UaMethod::Other) | Kind::Response(_, UaMethod::Other))
        };
        let events = calls.flat_map(|entry| &entry.events);
        events.filter(|event| event.way == way && !event.repeat && is_copy(event.kind)).count()
    }
}
