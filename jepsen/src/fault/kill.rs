//! Crashes a node with SIGKILL. Its exit monitor reports that to the other nodes; see `power` for a
//! death without notice.

use async_trait::async_trait;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{INTERFACE, Lan, Needs, Rule, World};

/// Downtime that exceeds the SIP transaction timeout of 64 × T1.
const LONG_DEAD_MS: u64 = 38_000;
/// How long the node's SIP output is dropped before it is killed.
const MUTE: std::time::Duration = std::time::Duration::from_millis(400);
/// Linux's default delay before it probes a stale ARP entry.
const ARP_PROBE_MS: u64 = 5000;
/// Downtime before the node is restarted.
const DEAD_MS: u64 = 4000;

pub(super) const SPECS: [FaultSpec; 6] = [
    spec("kill-leader", "kill the leader, which owns the calls", TargetRole::Leader),
    spec("kill-follower", "kill a follower that owns the calls", TargetRole::Follower),
    spec(
        "kill-bystander",
        "kill a node that owns none of the targeted calls",
        TargetRole::Bystander,
    ),
    FaultSpec::new(
        "kill-long",
        "kill the leader for longer than the SIP transaction timeout",
        TargetRole::Leader,
        &[],
        LONG_DEAD_MS,
        || Box::new(Kill { holds_arp: true, ..Kill::default() }),
    ),
    FaultSpec::new(
        "drop-then-kill",
        "drop the call owner's SIP output for 0.4 s, then kill it",
        TargetRole::Any,
        &[Needs::Lan],
        DEAD_MS,
        || Box::new(Kill { mute: true, ..Kill::default() }),
    ),
    spec("kill-random", "kill a random node that owns the calls", TargetRole::Any),
];

const fn spec(name: &'static str, about: &'static str, role: TargetRole) -> FaultSpec {
    FaultSpec::new(name, about, role, &[], DEAD_MS, || Box::new(Kill::default()))
}

#[derive(Debug, Default)]
struct Kill {
    pid: Option<u32>,
    /// Whether to drop the node's SIP output first, so that its successor must resend messages that
    /// were committed but never arrived.
    mute: bool,
    /// Whether the client keeps its ARP entries throughout, as a router does. Linux refreshes them
    /// after 20 to 50 s, which can hide a missing gratuitous ARP.
    holds_arp: bool,
}

impl Kill {
    fn delay_arp_probes(&self, world: &World, ms: u64) -> anyhow::Result<()> {
        if let Some(lan) = world.lan().filter(|_| self.holds_arp) {
            lan.ip(
                "client",
                &format!("ntable change name arp_cache dev {INTERFACE} delay_probe {ms}"),
            )?;
        }
        Ok(())
    }
}

#[async_trait]
impl Fault for Kill {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        self.delay_arp_probes(world, LONG_DEAD_MS)?;
        self.pid = world.cluster.node(target.node)?.pid();
        if self.mute {
            Ok(world.hosts()?.set(Rule::Cut, [(Lan::host_name(target.node), "client".into())])?)
        } else {
            Ok(world.cluster.kill(target.node).map(drop)?)
        }
    }

    async fn proceed(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        if self.mute {
            tokio::time::sleep(MUTE).await;
            world.cluster.kill(target.node)?;
            world.hosts()?.clear(Rule::Cut)?;
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        world: &mut World,
        target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        let pid = self.pid.unwrap_or_default();
        let gone = pid > 0 && !std::path::Path::new(&format!("/proc/{pid}")).exists();
        if !gone {
            return Ok(Evidence::new(false, format!("process {pid} still exists")));
        }
        let moved = super::slots_moved(world, target.node, MOVE_LIMIT).await;
        Ok(Evidence::new(moved.took_effect, format!("the process exited; {}", moved.detail)))
    }

    async fn heal(&mut self, world: &mut World, _: FaultTarget) -> anyhow::Result<()> {
        self.delay_arp_probes(world, ARP_PROBE_MS)
    }
}

/// Time limit for a takeover: 2.5 s without an exit notice, and 3 s more for a node that flaps.
pub(super) const MOVE_LIMIT: std::time::Duration = std::time::Duration::from_secs(6);
