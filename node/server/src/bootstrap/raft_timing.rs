//! Fits Raft's times to how far away the other voters are, unless the configuration says how far that is.
//!
//! Times do not change while a node runs. The round trip between the farthest voters is kept in the data
//! folder, and the next start takes times that fit it; a first start measures by connecting. Nodes whose
//! times differ, because they started at different moments, are no danger to each other: leaders wait for
//! each other's leases (`holdline_raft`, `lease`).

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use holdline_admin::cluster_api::TimerTuning;
use holdline_config::Config;
use holdline_model::Millis;
use holdline_raft::RaftTuning;
use holdline_storage::NumberFile;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::NodeError;
use super::machine::Machine;

/// How far voters are to be apart for this node's times, and where what is measured is kept.
#[derive(Clone, Debug)]
pub(crate) struct RaftTiming {
    /// What the times that are in force fit.
    pub(crate) max_round_trip: Duration,
    /// `None` if the configuration says how far away the others are.
    auto_tune: Option<MeasuredTiming>,
}

#[derive(Clone, Debug)]
struct MeasuredTiming {
    file: NumberFile,
    /// What the configured times fit, without having been adapted.
    configured: Duration,
    /// What is kept, in milliseconds; 0: what is configured will do. `None`: nothing yet.
    ms: Option<u64>,
}

impl RaftTiming {
    /// Adapts the times in `config`. `seeds`: other nodes, besides the members.
    pub(crate) async fn new<M: Machine>(
        machine: &M,
        config: &mut Config,
        seeds: &[SocketAddr],
    ) -> Result<Self, NodeError> {
        let raft = &mut config.cluster.raft;
        let configured = raft.longest_round_trip();
        if !config.cluster.auto_tune {
            return Ok(Self { max_round_trip: configured, auto_tune: None });
        }
        let directory = &config.node.data_dir;
        let file = NumberFile::new(directory, "ROUND_TRIP");
        let error = |cause| NodeError::Write { path: directory.clone(), cause };
        let known = file.read().map_err(error)?;
        let ms = match known {
            Some(ms) => ms.min(MAX_ROUND_TRIP_MS),
            None => {
                let me = config.node.id;
                let others = config.cluster.members.iter().filter(|member| member.id != me);
                let others: Vec<_> =
                    others.map(|member| member.rpc).chain(seeds.iter().copied()).collect();
                let measured = machine.round_trip(&others).await.unwrap_or_default();
                needed(measured, configured)
            }
        };
        *raft = raft.scaled_to(Duration::from_millis(ms));
        let max_round_trip = raft.longest_round_trip();
        if max_round_trip > configured {
            let RaftTuning { election_min, election_max, lease, .. } = raft;
            info!(
                event = "timing.auto_tuned",
                round_trip_ms = ms,
                ?election_min,
                ?election_max,
                ?lease,
                "election and lease timeouts tuned to the round-trip time to the farthest voter"
            );
        }
        Ok(Self { max_round_trip, auto_tune: Some(MeasuredTiming { file, configured, ms: known }) })
    }

    /// What the times in force fit, and whether the next start takes times that fit what is measured.
    pub(crate) const fn status(&self) -> TimerTuning {
        TimerTuning { fit: self.max_round_trip, adapt: self.auto_tune.is_some() }
    }

    /// Keeps what was measured for the next start, if times that fit it differ from those that were
    /// to be taken. `of_all`: no voter was left out. Blocks on the disk then.
    pub(crate) fn record(&mut self, farthest: Duration, is_complete: bool) {
        let Some(auto_tune) = &mut self.auto_tune else { return };
        let needed = needed(farthest, auto_tune.configured);
        // Shorter times are taken only if they are much shorter: distances vary.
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

/// The round trip that times are to fit, in milliseconds; 0 if those that are `configured` will do.
fn needed(farthest: Duration, configured: Duration) -> u64 {
    if farthest <= configured {
        return 0;
    }
    let ms = Millis::from(farthest).0;
    // The same on nodes that measure a little more or less.
    (ms / STEP_MS + 1).saturating_mul(STEP_MS).min(MAX_ROUND_TRIP_MS)
}

/// How far the farthest of some nodes is: the time in which a connection is made or refused. `None` if
/// none of them says anything.
pub(crate) async fn probe_round_trip(to: &[SocketAddr]) -> Option<Duration> {
    let all = join_all(to.iter().map(|address| async move {
        let mut best = None;
        for _ in 0..ATTEMPTS {
            let started = Instant::now();
            // A refusal has come from there, too.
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
/// Beyond this, proposals would have to wait longer than they may.
const MAX_ROUND_TRIP_MS: u64 = 500;

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn near_nodes_need_nothing_and_far_ones_some_more_than_was_measured() {
        assert_eq!(needed(Duration::ZERO, 25 * MS), 0);
        assert_eq!(needed(25 * MS, 25 * MS), 0);
        assert_eq!(needed(26 * MS, 25 * MS), 30);
        assert_eq!(needed(60 * MS, 25 * MS), 65);
        assert_eq!(needed(Duration::from_secs(9), 25 * MS), 500);
        let longest = RaftTuning::default().scaled_to(Duration::from_millis(MAX_ROUND_TRIP_MS));
        assert_eq!(longest.validate(), Ok(()));
    }

    #[test]
    fn what_is_kept_grows_at_once_and_shrinks_when_it_is_far_too_long() {
        let directory = tempfile::tempdir().unwrap();
        let file = NumberFile::new(directory.path(), "ROUND_TRIP");
        let auto_tune = MeasuredTiming { file: file.clone(), configured: 25 * MS, ms: Some(0) };
        let mut timing = RaftTiming { max_round_trip: 25 * MS, auto_tune: Some(auto_tune) };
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
    fn that_all_are_near_is_kept_too_but_not_while_a_voter_is_away() {
        let directory = tempfile::tempdir().unwrap();
        let file = NumberFile::new(directory.path(), "ROUND_TRIP");
        let auto_tune = MeasuredTiming { file: file.clone(), configured: 25 * MS, ms: None };
        let mut timing = RaftTiming { max_round_trip: 25 * MS, auto_tune: Some(auto_tune) };
        let mut after = |farthest, is_complete| {
            timing.record(farthest, is_complete);
            file.read().unwrap()
        };
        assert_eq!(after(1 * MS, false), None);
        assert_eq!(after(1 * MS, true), Some(0), "the next start need not measure");
        assert_eq!(after(61 * MS, false), Some(65));
        assert_eq!(after(1 * MS, false), Some(65), "the far one is away");
        assert_eq!(after(1 * MS, true), Some(0));
    }

    #[tokio::test]
    async fn a_refusal_is_an_answer_and_silence_is_none() {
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
