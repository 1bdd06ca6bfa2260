//! Limits a node's inbound bandwidth to 256 kbit/s.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Lan, Needs, World};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    "bandwidth",
    "limit a follower's inbound bandwidth to 256 kbit/s (tbf)",
    TargetRole::Follower,
    &[Needs::Lan],
    6000,
    || Box::new(Bandwidth),
);

#[derive(Debug)]
struct Bandwidth;

#[async_trait]
impl Fault for Bandwidth {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let port = Lan::host_name(target.node);
        let how = "root tbf rate 256kbit burst 4kb latency 400ms";
        world.hosts()?.tc(&format!("qdisc add dev {port} {how}"))?;
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        let port = Lan::host_name(target.node);
        let text = world.hosts()?.tc(&format!("-s qdisc show dev {port}"))?;
        let over = number_after(&text, "overlimits", 1).unwrap_or(0);
        Ok(Evidence::new(over > 0, format!("tbf throttled {over} packets in 2 s")))
    }

    async fn heal(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        world.hosts()?.tc(&format!("qdisc del dev {} root", Lan::host_name(target.node)))?;
        Ok(())
    }
}

/// Parses the number that is `offset` words after `word`.
fn number_after(text: &str, word: &str, offset: usize) -> Option<u64> {
    let mut words = text.split_whitespace().skip_while(|other| *other != word);
    words.nth(offset)?.trim_matches(|c: char| !c.is_ascii_digit()).parse().ok()
}
