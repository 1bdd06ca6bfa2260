//! Delays packets between nodes: all of them a little, as between sites, or a few for longer than a
//! tombstone is kept. A node's keepalive normally closes such a connection before the packets are
//! released, so only the simulation's `late-delivery` gets a stale proposal into the log.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use tokio::time::Instant;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{DelayQueue, Lan, Needs, TO_QUEUE, World, run};

pub(super) const SPEC: FaultSpec = FaultSpec {
    is_background: true,
    ..FaultSpec::new(
        "delay",
        "delay packets between all nodes by 40 ± 5 ms, with reordering",
        TargetRole::Any,
        &[Needs::Lan, Needs::Queue],
        8000,
        || Box::new(Delay::new(Lateness::Jitter)),
    )
};

pub(super) const SPEC_LATE: FaultSpec = FaultSpec::new(
    "late-delivery",
    "hold a follower's large packets for 45 s, then deliver them",
    TargetRole::Follower,
    &[Needs::Lan, Needs::Queue],
    47_000,
    || Box::new(Delay::new(Lateness::Held)),
);

const LEAST_US: u64 = 35_000;
const MOST_US: u64 = 45_000;
/// Large packets are caught for this long. Then the node's retries get through on new connections.
const CATCH_FOR: Duration = Duration::from_millis(500);
const HOLD_FOR: Duration = Duration::from_secs(45);
const LARGE_BYTES: usize = 600;

/// Which packets are delayed, and by how much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lateness {
    /// Each packet by 40 ± 5 ms, independently, so packets are reordered.
    Jitter,
    /// The target's large TCP segments by [`HOLD_FOR`], with all that follow on their connections.
    Held,
}

#[derive(Debug)]
struct Delay {
    lateness: Lateness,
    queue: Option<DelayQueue>,
    rules: Vec<String>,
}

impl Delay {
    const fn new(lateness: Lateness) -> Self {
        Self { lateness, queue: None, rules: Vec::new() }
    }
}

#[async_trait]
impl Fault for Delay {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let lateness = self.lateness;
        let namespace = world.hosts()?.namespace("bridge");
        self.queue = Some(DelayQueue::start(&namespace, u16::MAX, schedule(lateness))?);
        for from in world.ids().filter(|from| lateness == Lateness::Jitter || *from == target.node)
        {
            for to in world.ids().filter(|to| *to != from) {
                let from = Lan::host_name(from);
                let to = Lan::host_name(to);
                let rule =
                    format!("FORWARD -m physdev --physdev-in {from} --physdev-out {to} {TO_QUEUE}");
                run(&format!("ip netns exec {namespace} iptables -I {rule}"))?;
                self.rules.push(rule);
            }
        }
        Ok(())
    }

    async fn evidence(
        &mut self,
        _world: &mut World,
        _target: FaultTarget,
    ) -> anyhow::Result<Evidence> {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let held = self.queue.as_ref().map_or(0, DelayQueue::delayed);
        Ok(Evidence::new(held > 0, format!("{held} packets delayed in 2 s")))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        let namespace = world.hosts()?.namespace("bridge");
        for rule in self.rules.drain(..) {
            run(&format!("ip netns exec {namespace} iptables -D {rule}"))?;
        }
        // Let the queue drain before stopping the thread.
        tokio::time::sleep(Duration::from_micros(2 * MOST_US)).await;
        self.queue = None;
        Ok(())
    }
}

/// Returns the addresses and ports of a TCP segment in an IPv4 packet without options.
fn connection(packet: &[u8]) -> Option<[u8; 12]> {
    const TCP: u8 = 6;
    packet.get(12..24).filter(|_| packet.get(9) == Some(&TCP))?.try_into().ok()
}

/// Returns the function that determines when a packet is released.
fn schedule(lateness: Lateness) -> impl FnMut(&[u8], Instant) -> Instant {
    let mut rng = SplitMix64::seed_from_u64(7);
    // The start of the catch, and the connections that were caught, with their next release.
    let mut began = None;
    let mut caught = BTreeMap::new();
    move |packet, now| match (lateness, connection(packet)) {
        (Lateness::Jitter, _) => now + Duration::from_micros(rng.random_range(LEAST_US..=MOST_US)),
        (Lateness::Held, None) => now,
        (Lateness::Held, Some(connection)) => {
            if packet.len() > LARGE_BYTES && now < *began.get_or_insert(now) + CATCH_FOR {
                caught.entry(connection).or_insert(now + HOLD_FOR);
            }
            // Paced, so that the receiver reads the data before the FIN or RST arrives.
            caught.get_mut(&connection).map_or(now, |next| {
                *next += Duration::from_millis(5);
                *next
            })
        }
    }
}
