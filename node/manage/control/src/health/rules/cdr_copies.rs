//! Evaluates the copies of the CDRs for the health verdict and for `/readyz?cdrs`. No I/O.
//!
//! A copy counts only if its member is alive. A range that is recorded as lost has its own reason,
//! and affects neither the failure tolerance nor readiness.

use std::collections::BTreeSet;

use holdline_api::{HealthStatus, Reason};
use holdline_model::{CdrRange, NodeId};
use holdline_raft::{CdrCopies, RangeCopies};

use crate::health::rules::{quorum_of, reason};
use crate::health::status::ClusterStatus;

/// Returns the first range in a node's `gaps` that it has to fetch before `/readyz?cdrs` passes.
///
/// A range that no live member can have is left out. Otherwise one stopped node would make load
/// balancers withdraw all others. For the same reason, the last holder of a range stays ready.
#[must_use]
pub fn to_fetch(
    gaps: &[CdrRange],
    copies: &CdrCopies,
    is_alive: impl Fn(NodeId) -> bool,
) -> Option<CdrRange> {
    let may_exist = |copies: &&RangeCopies| {
        !copies.holders.is_empty() || copies.unknown.iter().any(|node| is_alive(*node))
    };
    let mut ranges = copies.ranges.iter().filter(may_exist);
    ranges.find_map(|copies| gaps.iter().find_map(|gap| gap.intersection(copies.range)))
}

/// Returns the fewest live copies of any range.
pub fn fewest(cluster: &ClusterStatus) -> Option<usize> {
    cluster.cdr_copies.ranges.iter().map(|copies| alive(cluster, &copies.holders).len()).min()
}

/// Returns whether a member has all CDRs, or `None` if that is unknown.
pub fn has_all(cluster: &ClusterStatus, node: NodeId) -> Option<bool> {
    if cluster.cdr_copies.all().any(|copies| copies.missing.contains(&node)) {
        return Some(false);
    }
    cluster.cdr_copies.all().all(|copies| copies.holders.contains(&node)).then_some(true)
}

/// Returns the reasons why the copies keep the cluster from being green.
pub(crate) fn reasons(cluster: &ClusterStatus) -> Vec<Reason> {
    let mut all: Vec<_> = lost(cluster).into_iter().chain(too_few(cluster)).collect();
    all.extend(awaited(cluster).filter(|_| cluster.formed));
    for member in cluster.members.iter().filter(|member| member.alive && cluster.formed) {
        let node = member.node;
        let ranges = &cluster.cdr_copies.ranges;
        let missing = ranges.iter().filter(|copies| copies.missing.contains(&node));
        let source = missing
            .filter(|copies| !copies.holders.is_empty())
            .min_by_key(|copies| copies.holders.len());
        let found = if let Some(RangeCopies { range, holders, .. }) = source {
            let detail = format!("node {node} is fetching CDRs {range} from {}", named(holders));
            reason(HealthStatus::Yellow, "cdr_backfill", detail, WAIT)
        } else if member.lost.is_none()
            && ranges.iter().any(|copies| copies.unknown.contains(&node))
        {
            let detail = format!("node {node} has not confirmed that it has all CDRs");
            let next_step = "wait until it has caught up; if this persists, check its log";
            reason(HealthStatus::Yellow, "cdr_copies_unknown", detail, next_step)
        } else {
            continue;
        };
        all.push(found.about(node));
    }
    all
}

/// The next step for whatever waits for the CDRs from before a restore.
pub(crate) const LOAD_CDRS: &str = "run `holdline snapshot load-cdrs FILE...` with the backups, or \
     give the CDRs up with `holdline cdr accept-loss`";

fn awaited(cluster: &ClusterStatus) -> Option<Reason> {
    let copies = &cluster.cdr_copies;
    copies.awaited.first()?;
    let (detail, next_step) = match copies.unloaded().first() {
        Some(range) => (
            format!("CDRs {range} are from before the restore, and have not been loaded"),
            LOAD_CDRS,
        ),
        None => (
            "the members are copying the CDRs that were loaded".to_owned(),
            "keep the backups until this has ended",
        ),
    };
    Some(reason(HealthStatus::Yellow, "cdrs_awaited", detail, next_step))
}

fn lost(cluster: &ClusterStatus) -> Option<Reason> {
    let mut unaccepted = cluster.lost_cdrs.iter().filter(|loss| !loss.accepted);
    let first = unaccepted.next()?.range;
    let detail = match unaccepted.count() {
        0 => format!("CDRs {first} are lost: no member has a copy"),
        more => format!("CDRs {first} and in {more} more ranges are lost: no member has a copy"),
    };
    let next_step = "run `holdline snapshot load-cdrs` with a backup or a quarantined store, or give \
                     the CDRs up with `holdline cdr accept-loss`";
    Some(reason(HealthStatus::Red, "cdrs_lost", detail, next_step))
}

/// Reports the range with the fewest copies, if members lack it and less than a quorum has it. A
/// member that is merely down has its own reason.
fn too_few(cluster: &ClusterStatus) -> Option<Reason> {
    let lacked = cluster.cdr_copies.ranges.iter().filter(|copies| !copies.missing.is_empty());
    // A live member that has not reported yet may well have a range that all others lack.
    let is_certain = |copies: &&RangeCopies| {
        !alive(cluster, &copies.holders).is_empty() || alive(cluster, &copies.unknown).is_empty()
    };
    let worst =
        lacked.filter(is_certain).min_by_key(|copies| alive(cluster, &copies.holders).len())?;
    let range = worst.range;
    let holders = alive(cluster, &worst.holders);
    if holders.is_empty() {
        let possible = &worst.holders | &worst.unknown;
        let (detail, next_step) = if possible.is_empty() {
            (format!("no member has CDRs {range}"), "see the leader's log".to_owned())
        } else {
            let possible = named(&possible);
            (
                format!("no live member has CDRs {range}; only {possible} may have them"),
                format!(
                    "start {possible} with the data directory intact; if the data is gone, \
                     `holdline member remove --force` gives up the CDRs"
                ),
            )
        };
        return Some(reason(HealthStatus::Red, "cdrs_unavailable", detail, &next_step));
    }
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    (holders.len() < quorum_of(voters)).then(|| {
        let holders = named(&holders);
        let missing = named(&worst.missing);
        let detail = format!("CDRs {range} are only on {holders}, and missing on {missing}");
        reason(HealthStatus::Yellow, "cdr_copies_low", detail, WAIT)
    })
}

fn alive(cluster: &ClusterStatus, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let alive = cluster.members.iter().filter(|member| member.alive);
    alive.map(|member| member.node).filter(|node| nodes.contains(node)).collect()
}

fn named(nodes: &BTreeSet<NodeId>) -> String {
    let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

const WAIT: &str = "do not rebuild or remove another node until the CDRs are copied; \
                    cluster.raft.cdr_fetch_bytes_per_s limits the speed";

#[cfg(test)]
mod tests {
    use holdline_model::{CdrId, LostCdrs, Millis};

    use super::*;
    use crate::health::rules::samples;

    const OLD: CdrRange =
        CdrRange { from: CdrId { index: 5, position: 0 }, to: CdrId { index: 9, position: 0 } };

    /// Returns a cluster in which each node has (`h`) or lacks (`m`) the old CDRs, has not reported
    /// (`?`), or is down (`d`).
    fn cluster(nodes: &str) -> ClusterStatus {
        let mut cluster = samples::cluster_status();
        let those = |kinds: &str| {
            let all = (1..).map(NodeId).zip(nodes.chars());
            all.filter(|(_, kind)| kinds.contains(*kind)).map(|(node, _)| node).collect()
        };
        let holders = those("h");
        let missing = those("m");
        let unknown = those("?d");
        cluster.cdr_copies.ranges = vec![RangeCopies { range: OLD, holders, missing, unknown }];
        for (member, kind) in cluster.members.iter_mut().zip(nodes.chars()) {
            member.alive = kind != 'd';
        }
        cluster
    }

    fn codes(cluster: &ClusterStatus) -> String {
        reasons(cluster).into_iter().map(|reason| reason.code).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_state_of_a_range_has_its_reasons_and_its_readiness() {
        for (nodes, copies, is_awaited, expected) in [
            ("hhh", 3, true, ""),
            ("hhd", 2, true, ""),
            ("hh?", 2, true, "cdr_copies_unknown"),
            ("mhh", 2, true, "cdr_backfill"),
            ("mmh", 1, true, "cdr_copies_low cdr_backfill cdr_backfill"),
            ("mm?", 0, true, "cdr_copies_unknown"),
            ("mmd", 0, false, "cdrs_unavailable"),
            ("mmm", 0, false, "cdrs_unavailable"),
        ] {
            let cluster = cluster(nodes);
            assert_eq!((fewest(&cluster), &*codes(&cluster)), (Some(copies), expected), "{nodes}");
            let is_alive = |node| !alive(&cluster, &[node].into()).is_empty();
            let awaited = to_fetch(&[OLD], &cluster.cdr_copies, is_alive);
            assert_eq!(awaited.is_some(), is_awaited, "{nodes}");
        }
        assert_eq!(
            reasons(&cluster("mmh"))[0].detail,
            "CDRs from 5.0 up to but excluding 9.0 are only on node 3, and missing on nodes 1, 2"
        );
    }

    #[test]
    fn awaited_cdrs_name_the_command_and_do_not_lower_the_failure_tolerance() {
        let mut cluster = cluster("mmm");
        let awaited = cluster.cdr_copies.ranges;
        cluster.cdr_copies = CdrCopies { awaited, ..samples::cluster_status().cdr_copies };
        assert_eq!((fewest(&cluster), &*codes(&cluster)), (Some(3), "cdrs_awaited"));
        assert!(format!("{:?}", reasons(&cluster)).contains("holdline snapshot load-cdrs"));
        assert_eq!(has_all(&cluster, NodeId(1)), Some(false));
    }

    #[test]
    fn a_loss_is_reported_until_it_is_accepted() {
        let mut cluster = samples::cluster_status();
        cluster.lost_cdrs = vec![LostCdrs { range: OLD, at: Millis(1), accepted: false }];
        assert_eq!(codes(&cluster), "cdrs_lost");
        cluster.lost_cdrs[0].accepted = true;
        assert_eq!(codes(&cluster), "");
    }
}
