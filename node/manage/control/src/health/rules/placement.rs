//! Checks whether the number and placement of voters survive the loss of any one PoP. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdline_api::{PopView, PopsView, RoundTripView};
use holdline_config::DEFAULT_POP;
use holdline_model::{Millis, Name, NodeRole};

use super::quorum_of;
use crate::health::status::{ClusterStatus, MemberStatus};
use crate::raft_timing::{RoundTrip, farthest};

/// Returns a warning, with its fix, for each weakness in the voters' number, placement or timers.
pub fn warnings(cluster: &ClusterStatus) -> Vec<String> {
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
    let layout = layout(cluster).into_iter().map(|warning| warning.to_string());
    even.into_iter().chain(pops(cluster)).chain(layout).chain(times(cluster)).collect()
}

/// A sign that the layout does not do what its operator intended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutWarning {
    /// What is wrong.
    pub detail: String,
    /// How to fix it.
    pub next_step: &'static str,
}

impl fmt::Display for LayoutWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.detail, self.next_step)
    }
}

/// Returns the layout's weaknesses other than the spread of voters, which is a health reason.
#[must_use]
pub fn layout(cluster: &ClusterStatus) -> Vec<LayoutWarning> {
    let pops_of = |is: fn(&MemberStatus) -> bool| -> Vec<&str> {
        let pops = cluster.members.iter().filter(|member| is(member)).map(|member| &*member.pop);
        pops.collect::<BTreeSet<_>>().into_iter().collect()
    };
    let mut found = Vec::new();
    let mut warn = |detail, next_step| found.push(LayoutWarning { detail, next_step });
    let all = pops_of(|_| true);
    if let ([pop], 2..) =
        (&pops_of(|member| member.voter && member.role == NodeRole::Full)[..], all.len())
    {
        warn(
            format!(
                "only PoP {pop} can take calls, because the others have only witnesses or learners"
            ),
            "put a voting full node in a second PoP",
        );
    }
    if all.len() > 1 && all.contains(&DEFAULT_POP) {
        warn(
            format!("some members name no PoP, so they count as one site called \"{DEFAULT_POP}\""),
            "set pop for every member",
        );
    }
    for pop in all {
        // Nodes on loopback share a host, so their round trips show only its load.
        let is_here = |node| {
            let mut members = cluster.members.iter();
            members.any(|member| {
                member.node == node && &*member.pop == pop && !member.rpc.is_loopback()
            })
        };
        let apart =
            farthest(&cluster.round_trips, is_here).filter(|trip| trip.micros > ONE_SITE_US);
        if let Some(RoundTrip { from, to, micros }) = apart {
            let ms = micros / 1_000;
            warn(
                format!("nodes {from} and {to} are {ms} ms apart, but both are in PoP {pop}"),
                "give each site its own pop, because addresses are assumed to move within one",
            );
        }
    }
    found
}

/// The longest plausible round trip within one site, or between the zones of a cloud region.
const ONE_SITE_US: u64 = 5_000;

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
        (2, _) => {
            let fatal: Vec<_> = fatal.iter().map(|pop| pop.as_str()).collect();
            warnings.push(format!(
                "losing PoP {} would lose the quorum, because only two PoPs have voters: add a \
                 witness in a third, so that no PoP has half of the votes",
                fatal.join(" or ")
            ));
        }
        (_, [pop]) => warnings.push(format!(
            "losing PoP {pop} would lose the quorum: it has {} of {voters} voters; move one \
             elsewhere, or add members in other PoPs",
            pops.get(pop).copied().unwrap_or(0)
        )),
        (_, _) => {}
    }
    warnings
}

impl From<&ClusterStatus> for PopsView {
    fn from(cluster: &ClusterStatus) -> Self {
        let pops: BTreeSet<_> = cluster.members.iter().map(|member| &member.pop).collect();
        let view = |pop: &&Name| pop_view(pop, cluster);
        let mut round_trips: Vec<_> = cluster
            .round_trips
            .iter()
            .map(|trip| RoundTripView {
                from: trip.from.0,
                to: trip.to.0,
                round_trip_us: trip.micros,
            })
            .collect();
        round_trips.sort_unstable();
        Self {
            warnings: warnings(cluster),
            pops: pops.iter().map(view).collect(),
            round_trips,
            max_round_trip_ms: Millis::from(cluster.times.fit).0,
        }
    }
}

fn pop_view(pop: &str, cluster: &ClusterStatus) -> PopView {
    let here: Vec<&MemberStatus> =
        cluster.members.iter().filter(|member| &*member.pop == pop).collect();
    let count = |is: fn(&MemberStatus) -> bool| here.iter().filter(|member| is(member)).count();
    let pop_of =
        |node| cluster.members.iter().find(|member| member.node == node).map(|member| &member.pop);
    let mut round_trips_us = BTreeMap::new();
    for trip in &cluster.round_trips {
        let (Some(from), Some(to)) = (pop_of(trip.from), pop_of(trip.to)) else { continue };
        if &**from == pop && from != to {
            let known = round_trips_us.entry(to.to_string()).or_insert(trip.micros);
            *known = trip.micros.min(*known);
        }
    }
    PopView {
        pop: pop.into(),
        nodes: here.iter().map(|member| member.node.0).collect(),
        alive: count(|member| member.alive),
        voters: count(|member| member.voter),
        witnesses: count(|member| member.role == NodeRole::Witness),
        has_leader: here.iter().any(|member| cluster.leader == Some(member.node)),
        round_trips_us,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use holdline_model::NodeId;

    use super::*;
    use crate::health::rules::samples;

    /// Returns the warnings for a cluster with one voter per letter, in the PoP of that name.
    fn advised(pops: &str) -> Vec<String> {
        warnings(&samples::in_pops(pops))
    }

    #[test]
    fn voters_in_one_pop_or_spread_over_three_raise_no_warning() {
        for pops in ["a", "aaa", "abc", "aabbc", "aaaaa"] {
            assert_eq!(advised(pops), Vec::<String>::new(), "{pops}");
        }
    }

    #[test]
    fn two_pops_need_a_third() {
        for (pops, fatal) in [("aab", "a"), ("aabbb", "b"), ("aabb", "a or b")] {
            let found = advised(pops).pop().unwrap();
            assert!(found.starts_with(&format!("losing PoP {fatal} would lose")), "{found}");
            assert!(found.contains("add a witness in a third"), "{found}");
        }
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
        let mut cluster = samples::cluster_status();
        let trip = |from, to, micros| RoundTrip { from: NodeId(from), to: NodeId(to), micros };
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
        assert!(
            !warnings(&cluster).iter().any(|warning| warning.contains("round trips")),
            "a learner"
        );
    }

    #[test]
    fn a_layout_that_only_looks_like_several_sites_or_like_one_is_reported() {
        let found = |cluster: &ClusterStatus| -> Vec<_> {
            layout(cluster).into_iter().map(|warning| warning.detail).collect()
        };
        assert!(found(&samples::in_pops("abC")).is_empty());
        assert!(found(&samples::in_pops("aBC"))[0].starts_with("only PoP a can take calls"));
        let mut cluster = samples::in_pops("aab");
        cluster.members.iter_mut().for_each(|member| member.rpc = ([192, 0, 2, 1], 7060).into());
        assert!(found(&cluster).is_empty());
        cluster.round_trips[0].micros = 12_000;
        assert_eq!(found(&cluster), ["nodes 1 and 2 are 12 ms apart, but both are in PoP a"]);
        cluster.members[1].pop = Name::from(DEFAULT_POP);
        assert_matches!(&found(&cluster)[..], [warning] if warning.starts_with("some members name no PoP"));
    }

    #[test]
    fn learners_do_not_count() {
        let mut cluster = samples::cluster_status();
        cluster.members[2].voter = false;
        assert_eq!(warnings(&cluster).len(), 1, "two voters");
    }

    #[test]
    fn a_pop_lists_its_members_and_the_shortest_round_trip_to_each_other_pop() {
        let mut cluster = samples::cluster_status();
        for (member, pop) in cluster.members.iter_mut().zip(["ams", "fra", "fra"]) {
            member.pop = Name::from(pop);
        }
        cluster.members[2].role = NodeRole::Witness;
        cluster.members[1].alive = false;
        let trip = |from, to, micros| RoundTrip { from: NodeId(from), to: NodeId(to), micros };
        cluster.round_trips =
            vec![trip(2, 3, 100), trip(1, 3, 7_000), trip(1, 2, 6_000), trip(2, 9, 1)];
        let view = PopsView::from(&cluster);
        let names: Vec<_> = view.pops.iter().map(|pop| pop.pop.as_str()).collect();
        assert_eq!(names, ["ams", "fra"]);
        let ams = &view.pops[0];
        let fra = &view.pops[1];
        assert_eq!(ams.round_trips_us, BTreeMap::from([("fra".to_owned(), 6_000)]));
        assert_eq!(fra.round_trips_us, BTreeMap::new(), "no node in fra has measured it");
        assert_eq!((ams.has_leader, fra.has_leader), (true, false));
        assert_eq!(
            (fra.nodes[0], fra.nodes.len(), fra.alive, fra.voters, fra.witnesses),
            (2, 2, 1, 2, 1)
        );
        assert_eq!(view.round_trips[0], RoundTripView { from: 1, to: 2, round_trip_us: 6_000 });
        assert!(view.warnings[0].contains("add a witness in a third"));
    }
}
