//! Checks whether the number and placement of voters survive the loss of any one PoP. No I/O.

use std::collections::BTreeMap;

use holdline_model::Name;

use super::cluster_api::{ClusterStatus, RoundTrip};
use super::health::quorum_of;

/// Returns a warning, with its fix, for each weakness in the voters' number, placement or timers.
pub(super) fn warnings(cluster: &ClusterStatus) -> Vec<String> {
    let voters = cluster.members.iter().filter(|member| member.voter).count();
    let even = voters > 1 && voters.is_multiple_of(2);
    let even = even.then(|| {
        let remedy = match cluster.members.iter().find(|member| member.voter && !member.alive) {
            Some(down) => {
                format!("if node {0} will not return, run `holdline member remove {0}`", down.node)
            }
            None => "add a member or a witness".to_owned(),
        };
        format!("{voters} voters tolerate no more failures than {}: {remedy}", voters - 1)
    });
    even.into_iter().chain(pops(cluster)).chain(times(cluster)).collect()
}

/// Returns a warning if the election timers are too short for the distance between voters.
fn times(cluster: &ClusterStatus) -> Option<String> {
    let farthest = cluster.farthest()?;
    let apart_ms = cluster.times.exceeded_by(farthest)?;
    let RoundTrip { from, to, .. } = farthest;
    Some(format!(
        "node {}'s election and lease timers are tuned for round trips of up to {} ms, but \
         nodes {from} and {to} are {apart_ms} ms apart: {}",
        cluster.served_by,
        cluster.times.fit.as_millis(),
        cluster.times.remedy(apart_ms, "the nodes one at a time")
    ))
}

/// Returns a warning if losing one PoP would lose the quorum.
pub(super) fn pops(cluster: &ClusterStatus) -> Vec<String> {
    let mut pops: BTreeMap<&Name, usize> = BTreeMap::new();
    for member in cluster.members.iter().filter(|member| member.voter) {
        *pops.entry(&member.pop).or_default() += 1;
    }
    let voters: usize = pops.values().sum();
    let mut warnings = Vec::new();
    let needed = quorum_of(voters);
    let fatal: Vec<_> =
        pops.iter().filter(|(_, count)| voters - **count < needed).map(|(pop, _)| *pop).collect();
    match (pops.len(), fatal.as_slice()) {
        (0 | 1, _) | (_, []) => {}
        (2, _) => warnings.push(
            "two PoPs cannot survive the loss of either: add a witness in a third".to_owned(),
        ),
        (_, [pop]) => warnings.push(format!(
            "losing PoP {pop} would lose the quorum: it has {} of {voters} voters; move one \
             elsewhere, or add members in other PoPs",
            pops.get(pop).copied().unwrap_or(0)
        )),
        (_, _) => {}
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;

    /// Returns the warnings for a cluster with one voter per letter, in the PoP of that name.
    fn advised(pops: &str) -> Vec<String> {
        let mut cluster = fake::cluster_status();
        let member = cluster.members[0].clone();
        let members = pops.chars().zip(1_u64..).map(|(pop, id)| {
            let (node, pop) = (holdline_model::NodeId(id), Name::from(pop.to_string()));
            crate::cluster_api::MemberStatus { node, pop, ..member.clone() }
        });
        cluster.members = members.collect();
        warnings(&cluster)
    }

    #[test]
    fn voters_in_one_pop_or_spread_over_three_raise_no_warning() {
        for pops in ["a", "aaa", "abc", "aabbc", "aaaaa"] {
            assert_eq!(advised(pops), Vec::<String>::new(), "{pops}");
        }
    }

    #[test]
    fn two_pops_need_a_third() {
        let expected = "two PoPs cannot survive the loss of either: add a witness in a third";
        assert_eq!(advised("aab"), [expected]);
        assert_eq!(advised("aabbb"), [expected]);
        assert_eq!(advised("aabb").len(), 2, "the even number of voters is reported too");
    }

    #[test]
    fn a_pop_with_too_many_voters_is_reported() {
        let found = advised("aaabc");
        assert!(found[0].contains("losing PoP a would lose the quorum"), "{found:?}");
        assert!(found[0].contains("3 of 5 voters"), "{found:?}");
    }

    #[test]
    fn timers_too_short_for_the_farthest_voters_are_reported() {
        let mut cluster = fake::cluster_status();
        let trip = |from, to, micros| RoundTrip {
            from: holdline_model::NodeId(from),
            to: holdline_model::NodeId(to),
            micros,
        };
        cluster.round_trips = vec![trip(1, 3, 90_000), trip(3, 1, 60_100), trip(2, 1, 25_000)];
        let found = warnings(&cluster);
        assert_eq!(
            found,
            ["node 1's election and lease timers are tuned for round trips of up to 25 \
                 ms, but nodes 1 and 3 are 61 ms apart: restart the nodes one at a time, so \
                 that the timers are auto-tuned"]
        );
        cluster.times.adapt = false;
        assert!(warnings(&cluster)[0].contains(": set cluster.round_trip_ms to 61, or remove it"));
        cluster.members[2].voter = false;
        assert!(!warnings(&cluster).iter().any(|it| it.contains("round trips")), "a learner");
    }

    #[test]
    fn learners_do_not_count() {
        let mut cluster = fake::cluster_status();
        cluster.members[2].voter = false;
        assert_eq!(warnings(&cluster).len(), 1, "two voters");
    }
}
