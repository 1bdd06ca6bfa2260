//! Compares the digests of the replicas, and describes their differences.
//!
//! Invariant: a member without a hash for a table is not compared. It neither gains nor loses a
//! difference in that table.

use std::collections::{BTreeMap, BTreeSet};

use holdline_api::{ReplicasView, alarm_subject, time};
use holdline_model::alarm::Finding;
use holdline_model::replica_check::{Difference, ReplicaCheck, ReplicaChecks};
use holdline_model::{Millis, NodeId};
use holdline_storage::tables::StateDigest;

use super::AlarmKind::ReplicasDiverged;

/// Returns the differences that are open after `check`. Only a hash that a majority of all members
/// has counts as correct, because the few that respond may be the diverged ones.
pub(crate) fn compare(
    check: ReplicaCheck,
    members: &BTreeSet<NodeId>,
    digests: &BTreeMap<NodeId, StateDigest>,
    mut open: Vec<Difference>,
) -> Vec<Difference> {
    open.retain(|difference| members.contains(&difference.node));
    let tables: BTreeSet<&String> = digests.values().flat_map(BTreeMap::keys).collect();
    for table in tables {
        let is_history = table == ReplicaChecks::HISTORY;
        let Some(index) = (if is_history { check.history_end } else { Some(check.index) }) else {
            continue;
        };
        let hashes = digests.iter().filter_map(|(node, digest)| Some((*node, digest.get(table)?)));
        let mut hashes: BTreeMap<NodeId, &String> = hashes.collect();
        let count = |hash: &String| hashes.values().filter(|other| **other == hash).count();
        let correct = hashes.values().copied().find(|hash| 2 * count(hash) > members.len());
        if correct.is_none() {
            // A node that is known to differ casts no doubt on the others.
            for known in open.iter().filter(|known| known.is_minority && known.table == *table) {
                hashes.remove(&known.node);
            }
            if hashes.values().min() == hashes.values().max() {
                continue;
            }
        }
        for (node, hash) in hashes {
            let known = open.iter().position(|known| known.node == node && known.table == *table);
            let index = known.map_or(index, |at| open.remove(at).index);
            if correct != Some(hash) {
                let is_minority = correct.is_some();
                open.push(Difference { node, table: table.clone(), index, is_minority });
            }
        }
    }
    open
}

/// Returns a finding for each node in the minority, and one for the nodes that no majority decides
/// between.
pub(crate) fn findings<'a>(open: impl Iterator<Item = &'a Difference>) -> Vec<Finding> {
    let mut by_subject: BTreeMap<Option<NodeId>, Vec<&Difference>> = BTreeMap::new();
    for difference in open {
        let subject = difference.is_minority.then_some(difference.node);
        by_subject.entry(subject).or_default().push(difference);
    }
    by_subject.into_iter().map(|(node, differences)| finding(node, &differences)).collect()
}

fn finding(node: Option<NodeId>, differences: &[&Difference]) -> Finding {
    let listed = |name: fn(&Difference) -> String| {
        let names: BTreeSet<String> = differences.iter().copied().map(name).collect();
        Vec::from_iter(names).join(", ")
    };
    let tables = listed(|difference| difference.table.clone());
    let index = differences.iter().map(|difference| difference.index).min().unwrap_or(0);
    let place = format!("at log index {index}, in: {tables}");
    let (cause, action) = match node {
        Some(node) => (
            format!("the state of node {node} differs from that of the majority {place}"),
            format!("stop node {node}, keep a copy of its data directory, and rebuild it"),
        ),
        None => (
            format!(
                "the states of nodes {} differ {place}; no majority shows which is correct",
                listed(|difference| difference.node.to_string())
            ),
            "start the members that are down, and run `holdline doctor --compare-replicas`".into(),
        ),
    };
    ReplicasDiverged.finding(&alarm_subject(node), &cause, &format!("{action}; see {GUIDE}"))
}

/// Returns the time since all replicas last agreed, or since the cluster was formed.
pub(crate) fn agreement_age_ms(checks: &ReplicaChecks, formed_at: Millis, now: Millis) -> u64 {
    now.since(checks.agreed.map_or(formed_at, |check| check.at))
}

/// Returns the results as the API shows them. `age_ms` is 0 on a single node.
pub(crate) fn view(checks: &ReplicaChecks, age_ms: u64) -> ReplicasView {
    let diverged = checks.differences.iter().map(|difference| difference.node.0);
    ReplicasView {
        checked_index: checks.last.map(|check| check.index),
        not_compared: checks.not_compared.iter().map(|node| node.0).collect(),
        diverged: diverged.collect::<BTreeSet<_>>().into_iter().collect(),
        agreed_index: checks.agreed.map(|check| check.index),
        agreed_at: checks.agreed.map(|check| time::format(check.at)),
        overdue: age_ms > OVERDUE_MS,
    }
}

/// Three regular checks.
const OVERDUE_MS: u64 = 3 * 3_600_000;

const GUIDE: &str = "docs/how-to/replace-a-node.md#if-replicas-have-diverged";

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs checks in turn, at the indexes 1, 2 and so on. Each has one character for each member:
    /// its hash, or `-` if it has none. Returns each difference as `NODE@INDEX`, with `?` if undecided.
    fn after(checks: &[&str]) -> String {
        let mut open = Vec::new();
        for (index, hashes) in (1..).zip(checks) {
            let nodes = (1..).map(NodeId).zip(hashes.chars());
            let members = nodes.clone().map(|(node, _)| node).collect();
            let digests = nodes.filter(|(_, hash)| *hash != '-');
            let digests =
                digests.map(|(node, hash)| (node, [("calls".to_owned(), hash.to_string())].into()));
            let check = ReplicaCheck { index, at: Millis(0), history_end: None };
            open = compare(check, &members, &digests.collect(), open);
        }
        let shown = open.iter().map(|Difference { node, index, is_minority, .. }| {
            format!("{node}@{index}{}", if *is_minority { "" } else { "?" })
        });
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_a_majority_of_the_members_blames_or_clears_a_node() {
        for (checks, expected) in [
            (&["aaa"][..], ""),
            (&["aa-", "a--", "---"][..], ""),
            (&["aab", "ccd"][..], "3@1"),
            (&["aab", "cc-"][..], "3@1"),
            (&["aab", "c-d"][..], "3@1"),
            (&["aab", "c-c"][..], ""),
            (&["aab", "cc"][..], ""),
            (&["a-b"][..], "1@1? 3@1?"),
            (&["a-b", "cdd"][..], "1@1"),
            (&["abc"][..], "1@1? 2@1? 3@1?"),
            (&["aaabb", "---cc"][..], "4@1 5@1"),
        ] {
            assert_eq!(after(checks), expected, "{checks:?}");
        }
    }

    #[test]
    fn cdrs_are_not_compared_if_they_were_rewritten_during_the_check() {
        let digest = |hash: &str| StateDigest::from([("cdrs".to_owned(), hash.to_owned())]);
        let digests: BTreeMap<_, _> = (1..).map(NodeId).zip(["a", "b", "a"].map(digest)).collect();
        let members: BTreeSet<_> = digests.keys().copied().collect();
        let found = |history_end| {
            let check = ReplicaCheck { index: 9, at: Millis(0), history_end };
            findings(compare(check, &members, &digests, Vec::new()).iter())
        };
        assert!(found(None).is_empty());
        assert_eq!(
            found(Some(7))[0].cause,
            "the state of node 2 differs from that of the majority at log index 7, in: cdrs"
        );
    }
}
