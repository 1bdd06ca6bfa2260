//! Starts a replica check when one is due, collects the members' digests, and commits the result.
//!
//! The running check is in the replicated state, so the next leader completes it, and any node can
//! start one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdline_cluster::forward::Forwarder;
use holdline_model::replica_check::{ReplicaCheck, ReplicaCheckCommand, ReplicaChecks};
use holdline_model::{Command, Millis, NodeId};
use holdline_runtime::Replica;
use holdline_storage::tables::{DigestProgress, StateDigest};
use tokio::time::sleep;

use crate::health::rules::replicas;
use crate::queries::GetDigest;

/// Runs on every node, which exports the metric. Only the leader does the rest.
pub(crate) async fn run(replica: Replica, forwarder: Forwarder) {
    loop {
        sleep(LOOP_INTERVAL).await;
        let Some(cluster) = replica.state.cluster() else { continue };
        let Ok(checks) = replica.singleton::<ReplicaChecks>().await else { continue };
        let now = replica.clock.utc();
        let members: BTreeSet<NodeId> = replica.raft.status().members.into_keys().collect();
        let has_peers = members.len() > 1;
        let age_ms = replicas::agreement_age_ms(&checks, cluster.formed_at, now);
        let age = Duration::from_millis(if has_peers { age_ms } else { 0 });
        holdline_metrics::replica_agreement_age_seconds().set(age.as_secs_f64());
        if !is_leader(&replica) || !replica.raft.knows_time() {
            continue;
        }
        let command = if let Some(check) = checks.running {
            let Some(digests) = collect(&replica, &forwarder, check, &members).await else {
                continue;
            };
            let absent = members.iter().copied().filter(|node| !digests.contains_key(node));
            let not_compared = absent.collect();
            let differences = replicas::compare(check, &members, &digests, checks.differences);
            ReplicaCheckCommand::Finish { check, not_compared, differences }
        } else if (has_peers || !checks.differences.is_empty())
            && is_due(&checks, cluster.formed_at, now)
        {
            ReplicaCheckCommand::Start { at: now }
        } else {
            continue;
        };
        if let Err(error) = replica.committed(&Command::ReplicaCheck(Box::new(command))).await {
            tracing::warn!(
                event = "leader.task_failed", %error,
                "the leader could not compare the replicas; retrying"
            );
        }
    }
}

fn is_leader(replica: &Replica) -> bool {
    replica.raft.leadership().borrow().is_me
}

fn is_due(checks: &ReplicaChecks, formed_at: Millis, now: Millis) -> bool {
    let interval = if checks.last == checks.agreed { CHECK_INTERVAL } else { RETRY_INTERVAL };
    // A time in the future, from a clock that was wrong, must not suspend the checks.
    now.0.abs_diff(checks.last.map_or(formed_at, |check| check.at).0) >= Millis::from(interval).0
}

/// Returns the digests of the members that provide one in time, or `None` if this node stops leading.
async fn collect(
    replica: &Replica,
    forwarder: &Forwarder,
    check: ReplicaCheck,
    members: &BTreeSet<NodeId>,
) -> Option<BTreeMap<NodeId, StateDigest>> {
    let began = replica.clock.monotonic();
    let query = GetDigest(check.index);
    let mut digests: BTreeMap<NodeId, StateDigest> = BTreeMap::new();
    while is_leader(replica) {
        let missing = members.iter().copied().filter(|node| !digests.contains_key(node));
        let missing: Vec<NodeId> = missing.collect();
        let responses = forwarder.query_all(missing, &query, |_| sleep(RESPOND_WITHIN)).await;
        let mut limit = BEGIN_WITHIN;
        for (node, progress) in responses.by_node {
            match progress {
                Some(DigestProgress::Done(digest)) => digests.extend([(node, digest)]),
                Some(DigestProgress::Running) => limit = FINISH_WITHIN,
                None => {}
            }
        }
        let waited = replica.clock.monotonic().saturating_duration_since(began);
        if digests.len() == members.len() || waited >= limit {
            return Some(digests);
        }
        sleep(POLL_INTERVAL).await;
    }
    None
}

/// The time between checks while the replicas agree.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);

/// The time after a check that left a difference, or did not compare every member.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// How long to wait for a member that is unreachable, or has not applied the check's entry.
const BEGIN_WITHIN: Duration = Duration::from_secs(5);

/// How long to wait for a member that is computing its digest.
const FINISH_WITHIN: Duration = Duration::from_secs(600);

/// The deadline of one query.
const RESPOND_WITHIN: Duration = Duration::from_secs(2);

const LOOP_INTERVAL: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_due_hourly_and_sooner_after_one_without_agreement() {
        let minutes = |count: u64| Millis(count * 60_000);
        let last = Some(ReplicaCheck { index: 1, at: minutes(100), history_end: None });
        let due = |last, agreed| {
            let checks = ReplicaChecks { last, agreed, ..ReplicaChecks::default() };
            [10, 104, 105, 160].map(|now| is_due(&checks, minutes(100), minutes(now)))
        };
        assert_eq!(due(None, None), [true, false, false, true]);
        assert_eq!(due(last, last), [true, false, false, true]);
        assert_eq!(due(last, None), [true, false, true, true]);
    }
}
