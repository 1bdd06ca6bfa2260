//! Delays packets without netem, which many kernels lack. The kernel passes them through NFQUEUE
//! to a thread that releases each one when it is due.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use nfq::{Message, Queue, Verdict};
use tokio::time::Instant;

/// The iptables target that passes a packet to the [`DelayQueue`] of its namespace.
pub const TO_QUEUE: &str = "-j NFQUEUE --queue-num 7 --queue-bypass";
const NUMBER: u16 = 7;
/// Maximum queue length in packets; the kernel drops the excess.
const LENGTH: u32 = 20_000;
/// Polling interval of the queue.
const POLL: Duration = Duration::from_micros(300);

/// A running queue. It stops on drop, and the packets that it still holds are lost.
#[derive(Debug)]
pub struct DelayQueue {
    stop: Arc<AtomicBool>,
    delayed: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl DelayQueue {
    /// Binds the queue in a namespace. `due` maps an IP packet and its time of arrival to the time
    /// of its release. It gets only the first `bytes` of each. The fewer they are, the larger a burst
    /// fits into the queue's socket, which drops the excess.
    ///
    /// # Errors
    /// Fails without root or NFQUEUE.
    pub fn start(
        namespace: &str,
        bytes: u16,
        due: impl FnMut(&[u8], Instant) -> Instant + Send + 'static,
    ) -> std::io::Result<Self> {
        let namespace = File::open(format!("/run/netns/{namespace}"))?;
        let stop = Arc::<AtomicBool>::default();
        let delayed = Arc::<AtomicU64>::default();
        let (bound, is_bound) = std::sync::mpsc::sync_channel(1);
        let shared = (Arc::clone(&stop), Arc::clone(&delayed));
        let work = move || match open(namespace, bytes) {
            Ok(queue) => {
                let _waits = bound.send(Ok(()));
                hold(queue, due, &shared.0, &shared.1);
            }
            Err(error) => {
                let _waits = bound.send(Err(error));
            }
        };
        let thread = std::thread::Builder::new().name("delay".into()).spawn(work)?;
        is_bound.recv().map_err(std::io::Error::other)??;
        Ok(Self { stop, delayed, thread: Some(thread) })
    }

    /// Returns the number of packets that were delayed so far.
    #[must_use]
    pub fn delayed(&self) -> u64 {
        self.delayed.load(Ordering::Relaxed)
    }
}

impl Drop for DelayQueue {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // A panic in the thread has already been printed.
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

fn open(namespace: File, bytes: u16) -> std::io::Result<Queue> {
    nix::sched::setns(namespace, nix::sched::CloneFlags::CLONE_NEWNET)?;
    let mut queue = Queue::open()?;
    queue.bind(NUMBER)?;
    queue.set_copy_range(NUMBER, bytes)?;
    queue.set_queue_max_len(NUMBER, LENGTH)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

/// Releases each packet when it is due, until `stop` is set.
fn hold(
    mut queue: Queue,
    mut due: impl FnMut(&[u8], Instant) -> Instant,
    stop: &AtomicBool,
    delayed: &AtomicU64,
) {
    // The sequence number keeps packets with the same release time in order.
    let mut waiting = BTreeMap::<(Instant, u64), Message>::new();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        while let Ok(packet) = queue.recv() {
            let now = Instant::now();
            let at = due(packet.get_payload(), now);
            delayed.fetch_add(u64::from(at > now), Ordering::Relaxed);
            number += 1;
            waiting.insert((at, number), packet);
        }
        let now = Instant::now();
        while let Some(first) = waiting.first_entry().filter(|first| first.key().0 <= now) {
            let mut packet = first.remove();
            packet.set_verdict(Verdict::Accept);
            // If the verdict fails, the packet is lost, which the nodes must tolerate anyway.
            let _lost = queue.verdict(packet);
        }
        std::thread::park_timeout(POLL);
    }
}
