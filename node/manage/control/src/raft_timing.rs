//! Auto-tunes Raft timeouts to the round-trip time between voters, unless the configuration sets
//! that time.
//!
//! Timeouts do not change while a node runs. The round-trip time between the farthest voters is
//! stored in the data directory and used at the next start. The first start measures it with TCP
//! connects. Nodes with different timeouts are safe together, because a new leader waits for the
//! leases of its predecessor to expire (see `lease` in `holdline_raft`).

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use holdline_config::Config;
use holdline_model::{Millis, NodeAddress, NodeId};
use holdline_raft::RaftTuning;
use holdline_storage::NumberFile;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

/// The round-trip time that this node's timeouts allow for, and the stored measurement.
#[derive(Clone, Debug)]
pub struct RaftTiming {
    /// The longest round-trip time that the active timeouts allow for.
    pub(crate) max_round_trip: Duration,
    configured_lease: Duration,
    /// `None` if the configuration sets the round-trip time.
    auto_tune: Option<MeasuredTiming>,
}

#[derive(Clone, Debug)]
struct MeasuredTiming {
    file: NumberFile,
    /// The longest round-trip time that the configured timeouts allow for before tuning.
    configured: Duration,
    /// The stored round-trip time in milliseconds. 0 means that the configured timeouts suffice,
    /// and `None` that nothing is stored yet.
    ms: Option<u64>,
}

impl RaftTiming {
    /// Tunes the timeouts in `config`. `seeds` are nodes to measure in addition to the members,
    /// and `measure` returns the round-trip time to the farthest of the given nodes.
    pub async fn new<F: Future<Output = Option<Duration>>>(
        config: &mut Config,
        seeds: &[NodeAddress],
        measure: impl FnOnce(Vec<NodeAddress>) -> F,
    ) -> io::Result<Self> {
        let raft = &mut config.cluster.raft;
        let configured = raft.longest_round_trip();
        let configured_lease = raft.configured_lease();
        if !config.cluster.auto_tune {
            return Ok(Self { max_round_trip: configured, configured_lease, auto_tune: None });
        }
        let directory = &config.node.data_dir;
        let file = NumberFile::new(directory, "ROUND_TRIP");
        let stored = file.read()?;
        let ms = match stored {
            Some(ms) => ms.min(MAX_ROUND_TRIP_MS),
            None => {
                let me = config.node.id;
                let others = config.cluster.members.iter().filter(|member| member.id != me);
                let others: Vec<_> =
                    others.map(|member| &member.rpc).chain(seeds).cloned().collect();
                let measured = measure(others).await.unwrap_or_default();
                needed(measured, configured)
            }
        };
        *raft = raft.scaled_to(Duration::from_millis(ms));
        let max_round_trip = raft.longest_round_trip();
        if max_round_trip > configured {
            let RaftTuning { heartbeat, lease, .. } = raft;
            info!(
                event = "timing.auto_tuned",
                round_trip_ms = ms,
                ?heartbeat,
                ?lease,
                "election and lease timeouts tuned to the round-trip time to the farthest voter"
            );
        }
        Ok(Self {
            max_round_trip,
            configured_lease,
            auto_tune: Some(MeasuredTiming { file, configured, ms: stored }),
        })
    }

    /// Returns the round-trip time that the active timeouts allow for, and whether auto-tuning is
    /// on.
    pub const fn status(&self) -> TimerTuning {
        TimerTuning {
            fit: self.max_round_trip,
            adapt: self.auto_tune.is_some(),
            configured_lease: self.configured_lease,
        }
    }

    /// Stores a measurement for the next start if it calls for different timeouts. `is_complete`
    /// means that every voter was measured. May block on the disk.
    pub fn record(&mut self, farthest: Duration, is_complete: bool) {
        let Some(auto_tune) = &mut self.auto_tune else { return };
        let needed = needed(farthest, auto_tune.configured);
        // Round-trip times fluctuate, so the stored value shrinks only when it is at least twice
        // what is needed.
        let differs = match auto_tune.ms {
            Some(ms) => needed > ms || is_complete && needed < ms && needed * 2 <= ms,
            None => is_complete || needed > 0,
        };
        if !differs {
            return;
        }
        match auto_tune.file.write(needed) {
            Ok(()) => auto_tune.ms = Some(needed),
            Err(error) => {
                warn!(
                    event = "timing.write_failed", %error,
                    "cannot store the round-trip time to the farthest voter for the next start"
                );
            }
        }
    }
}

/// Returns the round-trip time to tune for, in milliseconds, or 0 if `configured` suffices.
fn needed(farthest: Duration, configured: Duration) -> u64 {
    if farthest <= configured {
        return 0;
    }
    let ms = Millis::from(farthest).0;
    // Round up, so that nodes with slightly different measurements agree.
    (ms / STEP_MS + 1).saturating_mul(STEP_MS).min(MAX_ROUND_TRIP_MS)
}

/// Measures the round-trip time to the farthest of these nodes by timing TCP connects. Returns
/// `None` if no node responds.
pub async fn probe_round_trip(to: &[SocketAddr]) -> Option<Duration> {
    let all = join_all(to.iter().map(|address| async move {
        let mut best = None;
        for _ in 0..ATTEMPTS {
            let started = Instant::now();
            // "Connection refused" also takes one round trip.
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {}
                Ok(Err(_)) | Err(_) => break,
            }
            let took = started.elapsed();
            best = Some(best.map_or(took, |best: Duration| best.min(took)));
        }
        best
    }));
    all.await.into_iter().flatten().max()
}

const ATTEMPTS: usize = 4;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const STEP_MS: u64 = 5;
/// A longer round-trip time would require timeouts beyond the maximum age of a proposal.
const MAX_ROUND_TRIP_MS: u64 = 500;

/// The network latency that a node's election and lease timers are tuned for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerTuning {
    /// The longest round trip between voters that the timers tolerate.
    pub fit: Duration,
    /// Whether a restart auto-tunes the timers to the measured round trips.
    pub adapt: bool,
    /// `cluster.raft.lease_ms`, without the allowance for the round trip.
    pub configured_lease: Duration,
}

impl TimerTuning {
    /// Returns the round trip in whole milliseconds if it is too long for the timers, which causes
    /// spurious elections.
    #[must_use]
    pub fn exceeded_by(&self, farthest: RoundTrip) -> Option<u64> {
        let apart = Duration::from_micros(farthest.micros);
        // Timers are tuned to TCP connects, but this is the time of an RPC, which includes processing.
        let margin = if self.adapt { self.fit / 10 } else { Duration::ZERO };
        (apart > self.fit + margin).then(|| farthest.micros.div_ceil(1_000))
    }

    /// Returns the advice for when voters are `apart_ms` apart and the timers are too short. `who`
    /// names the nodes to restart.
    #[must_use]
    pub fn remedy(&self, apart_ms: u64, who: &str) -> String {
        if self.adapt {
            format!("restart {who}, so that the timers are auto-tuned")
        } else {
            format!("set cluster.round_trip_ms to {apart_ms}, or remove it, and restart {who}")
        }
    }
}

/// Returns the longest round trip between two voters. If the two directions differ, the shorter one
/// is used, because the longer one includes scheduling delay.
#[must_use]
pub(crate) fn farthest(trips: &[RoundTrip], votes: impl Fn(NodeId) -> bool) -> Option<RoundTrip> {
    let mut pairs: BTreeMap<(NodeId, NodeId), u64> = BTreeMap::new();
    for trip in trips.iter().filter(|trip| votes(trip.from) && votes(trip.to)) {
        let pair = (trip.from.min(trip.to), trip.from.max(trip.to));
        let known = pairs.entry(pair).or_insert(trip.micros);
        *known = trip.micros.min(*known);
    }
    let farthest = pairs.into_iter().max_by_key(|(_, micros)| *micros);
    farthest.map(|((from, to), micros)| RoundTrip { from, to, micros })
}

/// A round-trip time measured by one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundTrip {
    /// The measuring node.
    pub from: NodeId,
    /// The peer.
    pub to: NodeId,
    /// The minimum of the recent samples, in microseconds.
    pub micros: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn near_nodes_need_no_tuning_and_far_ones_are_rounded_up() {
        assert_eq!(needed(Duration::ZERO, 25 * MS), 0);
        assert_eq!(needed(25 * MS, 25 * MS), 0);
        assert_eq!(needed(26 * MS, 25 * MS), 30);
        assert_eq!(needed(60 * MS, 25 * MS), 65);
        assert_eq!(needed(Duration::from_secs(9), 25 * MS), 500);
        let longest = RaftTuning::default().scaled_to(Duration::from_millis(MAX_ROUND_TRIP_MS));
        assert_eq!(longest.validate(), Ok(()));
    }

    #[test]
    fn stored_round_trip_grows_at_once_and_shrinks_only_when_far_too_long() {
        let directory = tempfile::tempdir().unwrap();
        let file = NumberFile::new(directory.path(), "ROUND_TRIP");
        let auto_tune = MeasuredTiming { file: file.clone(), configured: 25 * MS, ms: Some(0) };
        let mut timing = RaftTiming {
            max_round_trip: 25 * MS,
            configured_lease: 1_500 * MS,
            auto_tune: Some(auto_tune),
        };
        let mut after = |farthest| {
            timing.record(farthest, true);
            file.read().unwrap()
        };
        assert_eq!(after(20 * MS), None);
        assert_eq!(after(61 * MS), Some(65));
        assert_eq!(after(100 * MS), Some(105));
        assert_eq!(after(61 * MS), Some(105));
        assert_eq!(after(47 * MS), Some(50));
        assert_eq!(after(1 * MS), Some(0));
    }

    #[test]
    fn a_short_round_trip_is_stored_only_if_every_voter_was_measured() {
        let directory = tempfile::tempdir().unwrap();
        let file = NumberFile::new(directory.path(), "ROUND_TRIP");
        let auto_tune = MeasuredTiming { file: file.clone(), configured: 25 * MS, ms: None };
        let mut timing = RaftTiming {
            max_round_trip: 25 * MS,
            configured_lease: 1_500 * MS,
            auto_tune: Some(auto_tune),
        };
        let mut after = |farthest, is_complete| {
            timing.record(farthest, is_complete);
            file.read().unwrap()
        };
        assert_eq!(after(1 * MS, false), None);
        assert_eq!(after(1 * MS, true), Some(0), "the next start need not measure");
        assert_eq!(after(61 * MS, false), Some(65));
        assert_eq!(after(1 * MS, false), Some(65), "the far voter was not measured");
        assert_eq!(after(1 * MS, true), Some(0));
    }

    #[tokio::test]
    async fn measures_open_and_closed_ports_and_returns_none_without_peers() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed_port = closed.local_addr().unwrap();
        drop(closed);
        for to in [open, closed_port] {
            let took = probe_round_trip(&[to]).await.unwrap();
            assert!(took < CONNECT_TIMEOUT, "{took:?}");
        }
        assert_eq!(probe_round_trip(&[]).await, None);
    }
}
