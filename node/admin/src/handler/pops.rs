//! `GET /v1/pops`: the PoPs, and the round-trip times between nodes.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::State;
use holdline_api as api;
use holdline_api::{PopView, PopsView, Problem, RoundTripView};
use holdline_model::{Millis, NodeRole};

use crate::AdminOptions;
use crate::cluster_api::{ClusterStatus, MemberStatus};

/// List PoPs and the measured round-trip times between nodes
#[utoipa::path(
    get, path = api::list_pops::PATH, operation_id = "listPops", tag = "members",
    responses((status = 200, description = "The PoPs, ordered by name", body = PopsView)),
)]
pub(crate) async fn list(State(options): State<AdminOptions>) -> Result<Json<PopsView>, Problem> {
    Ok(Json(pops_view(&options.api.cluster().await?)))
}

fn pops_view(cluster: &ClusterStatus) -> PopsView {
    let pops: BTreeSet<_> = cluster.members.iter().map(|member| &member.pop).collect();
    let view = |pop: &&holdline_model::Name| pop_view(pop, cluster);
    let mut round_trips: Vec<_> = cluster
        .round_trips
        .iter()
        .map(|it| RoundTripView { from: it.from.0, to: it.to.0, round_trip_us: it.micros })
        .collect();
    round_trips.sort_unstable();
    PopsView {
        warnings: crate::placement::warnings(cluster),
        pops: pops.iter().map(view).collect(),
        round_trips,
        max_round_trip_ms: Millis::from(cluster.times.fit).0,
    }
}

fn pop_view(pop: &str, cluster: &ClusterStatus) -> PopView {
    let here: Vec<&MemberStatus> = cluster.members.iter().filter(|it| &*it.pop == pop).collect();
    let count = |is: fn(&MemberStatus) -> bool| here.iter().filter(|it| is(it)).count();
    let pop_of = |node| cluster.members.iter().find(|it| it.node == node).map(|it| &it.pop);
    let mut round_trips_us = BTreeMap::new();
    for trip in &cluster.round_trips {
        let (Some(from), Some(to)) = (pop_of(trip.from), pop_of(trip.to)) else { continue };
        if &**from == pop && from != to {
            let known = round_trips_us.entry(to.to_string()).or_insert(trip.micros);
            *known = trip.micros.min(*known);
        }
    }
    PopView {
        pop: pop.to_owned(),
        nodes: here.iter().map(|it| it.node.0).collect(),
        alive: count(|it| it.alive),
        voters: count(|it| it.voter),
        witnesses: count(|it| it.role == NodeRole::Witness),
        has_leader: here.iter().any(|it| cluster.leader == Some(it.node)),
        round_trips_us,
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::{Name, NodeId};

    use super::*;
    use crate::cluster_api::RoundTrip;
    use crate::fake;

    #[test]
    fn a_pop_lists_its_members_and_the_shortest_round_trip_to_each_other_pop() {
        let mut cluster = fake::cluster_status();
        for (member, pop) in cluster.members.iter_mut().zip(["ams", "fra", "fra"]) {
            member.pop = Name::from(pop);
        }
        cluster.members[2].role = NodeRole::Witness;
        cluster.members[1].alive = false;
        let trip = |from, to, micros| RoundTrip { from: NodeId(from), to: NodeId(to), micros };
        cluster.round_trips =
            vec![trip(2, 3, 100), trip(1, 3, 7_000), trip(1, 2, 6_000), trip(2, 9, 1)];
        let view = pops_view(&cluster);
        let names: Vec<_> = view.pops.iter().map(|it| it.pop.as_str()).collect();
        assert_eq!(names, ["ams", "fra"]);
        let (ams, fra) = (&view.pops[0], &view.pops[1]);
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
