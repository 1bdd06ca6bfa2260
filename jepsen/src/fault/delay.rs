//! Delays packets between nodes: all of them a little, as between sites, or a few for longer than a
//! tombstone is kept. A node's keepalive normally closes such a connection before the packets are
//! released, so only the simulation's `late-delivery` gets a stale proposal into the log.
//!
//! The kernel passes packets through NFQUEUE to a thread that releases each one when it is due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use async_trait::async_trait;
use nfq::{Message, Queue, Verdict};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;
use tokio::time::Instant;

use super::{Evidence, Fault, FaultSpec, FaultTarget, TargetRole};
use crate::world::{Lan, Needs, World, run};

pub(super) const SPEC: FaultSpec = FaultSpec::new(
    ("delay", "delay packets between all nodes by 40 ± 5 ms, with reordering"),
    TargetRole::Any,
    &[Needs::Lan, Needs::Queue],
    8000,
    || Box::new(Delay::new(Lateness::Jitter)),
);

pub(super) const SPEC_LATE: FaultSpec = FaultSpec::new(
    ("late-delivery", "hold a follower's large packets for 45 s, then deliver them"),
    TargetRole::Follower,
    &[Needs::Lan, Needs::Queue],
    47_000,
    || Box::new(Delay::new(Lateness::Held)),
);

/// The NFQUEUE number.
const QUEUE: u16 = 7;
const LEAST_US: u64 = 35_000;
const MOST_US: u64 = 45_000;
/// Maximum queue length in packets; the kernel drops the excess.
const LENGTH: u32 = 20_000;
/// Polling interval of the queue.
const POLL: Duration = Duration::from_micros(300);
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
    stop: Arc<AtomicBool>,
    held: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
    rules: Vec<String>,
}

impl Delay {
    fn new(lateness: Lateness) -> Self {
        let (stop, held) = (Arc::default(), Arc::default());
        Self { lateness, stop, held, thread: None, rules: Vec::new() }
    }
}

#[async_trait]
impl Fault for Delay {
    async fn inject(&mut self, world: &mut World, target: FaultTarget) -> anyhow::Result<()> {
        let lateness = self.lateness;
        let lan = world.hosts()?;
        let (ready_tx, ready_rx) = std::sync::mpsc::sync_channel(1);
        let bridge = std::fs::File::open(format!("/run/netns/{}", lan.namespace("bridge")))?;
        let (stop, held) = (Arc::clone(&self.stop), Arc::clone(&self.held));
        let work = move || match open(bridge) {
            Ok(queue) => {
                // Signal that the queue is bound, so that the iptables rules can be added.
                let _waits = ready_tx.send(Ok(()));
                hold(queue, lateness, &stop, &held);
            }
            Err(error) => {
                let _waits = ready_tx.send(Err(error));
            }
        };
        self.thread = Some(std::thread::Builder::new().name("delay".into()).spawn(work)?);
        ready_rx.recv()??;
        for from in world.ids().filter(|from| lateness == Lateness::Jitter || *from == target.node)
        {
            for to in world.ids().filter(|to| *to != from) {
                let (from, to) = (Lan::host_name(from), Lan::host_name(to));
                let rule = format!(
                    "FORWARD -m physdev --physdev-in {from} --physdev-out {to} -j NFQUEUE \
                     --queue-num {QUEUE} --queue-bypass"
                );
                let namespace = world.hosts()?.namespace("bridge");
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
        let held = self.held.load(Ordering::Relaxed);
        Ok(Evidence::new(held > 0, format!("{held} packets delayed in 2 s")))
    }

    async fn heal(&mut self, world: &mut World, _target: FaultTarget) -> anyhow::Result<()> {
        let namespace = world.hosts()?.namespace("bridge");
        for rule in self.rules.drain(..) {
            run(&format!("ip netns exec {namespace} iptables -D {rule}"))?;
        }
        // Let the queue drain before stopping the thread.
        tokio::time::sleep(Duration::from_micros(2 * MOST_US)).await;
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic in the thread has already been printed.
            let _panicked = thread.join();
        }
        Ok(())
    }
}

fn open(bridge: std::fs::File) -> anyhow::Result<Queue> {
    nix::sched::setns(bridge, nix::sched::CloneFlags::CLONE_NEWNET)?;
    let mut queue = Queue::open()?;
    queue.bind(QUEUE)?;
    queue.set_queue_max_len(QUEUE, LENGTH)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

struct Held(Reverse<(Instant, u64)>, Message);

impl PartialEq for Held {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}
impl Eq for Held {}
impl PartialOrd for Held {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Held {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.cmp(&other.0)
    }
}

/// Returns the addresses and ports of a TCP segment in an IPv4 packet without options.
fn connection(packet: &[u8]) -> Option<[u8; 12]> {
    const TCP: u8 = 6;
    packet.get(12..24).filter(|_| packet.get(9) == Some(&TCP))?.try_into().ok()
}

/// Releases each packet when it is due, until `stop` is set.
fn hold(mut queue: Queue, lateness: Lateness, stop: &AtomicBool, held: &AtomicU64) {
    let mut rng = SplitMix64::seed_from_u64(u64::from(QUEUE));
    let mut waiting = BinaryHeap::new();
    let mut number = 0;
    // The start of the catch, and the connections that were caught, with their next release.
    let (mut began, mut caught) = (None, BTreeMap::new());
    while !stop.load(Ordering::Relaxed) {
        while let Ok(frame) = queue.recv() {
            let now = Instant::now();
            let due = match (lateness, connection(frame.get_payload())) {
                (Lateness::Jitter, _) => {
                    now + Duration::from_micros(rng.random_range(LEAST_US..=MOST_US))
                }
                (Lateness::Held, None) => now,
                (Lateness::Held, Some(connection)) => {
                    let is_large = frame.get_payload().len() > LARGE_BYTES;
                    if is_large && now < *began.get_or_insert(now) + CATCH_FOR {
                        caught.entry(connection).or_insert(now + HOLD_FOR);
                    }
                    // Paced, so that the receiver reads the data before the FIN or RST arrives.
                    caught.get_mut(&connection).map_or(now, |next| {
                        *next += Duration::from_millis(5);
                        *next
                    })
                }
            };
            held.fetch_add(u64::from(due > now), Ordering::Relaxed);
            number += 1;
            waiting.push(Held(Reverse((due, number)), frame));
        }
        let now = Instant::now();
        while waiting.peek().is_some_and(|Held(Reverse((due, _)), _)| *due <= now) {
            let Some(Held(_, mut frame)) = waiting.pop() else { break };
            frame.set_verdict(Verdict::Accept);
            // If the verdict fails, the packet is lost, which the nodes must tolerate anyway.
            let _lost = queue.verdict(frame);
        }
        std::thread::park_timeout(POLL);
    }
}
