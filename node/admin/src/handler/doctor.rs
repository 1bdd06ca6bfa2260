//! `GET /v1/doctor`: what all nodes find wrong with their hosts and the cluster. `GET /v1/nodes/{id}/report`: what
//! support asks of one node.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::cluster_health::health_of;
use crate::cluster_api::Checkup;
use crate::params::{NodePath, PathParams};
use crate::problem::kind::{BadRequest, NotFound};
use crate::{AdminOptions, ClusterApi, Problem};

/// What the nodes find.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DoctorView {
    /// How many nodes answered.
    pub responded: usize,
    /// How many members there are.
    pub members: usize,
    /// What is to be mended; empty if nothing is.
    pub items: Vec<FindingView>,
}

/// Something to mend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FindingView {
    /// The nodes that find it.
    pub nodes: Vec<u64>,
    /// The kind, for programs: `clock`, `ports`, `dns`, `mtu`, `certificates`, `floating`, a check of `/readyz`, or
    /// a reason's code of the cluster's health.
    pub check: String,
    /// What is the case.
    pub detail: String,
    /// How to mend it.
    pub next_step: String,
}

/// What support asks of a node. It holds no numbers, users or addresses of peers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct NodeReportView {
    /// Kernel, processors, memory and load.
    pub host: BTreeMap<String, String>,
    /// Its metrics, a sample each.
    pub metrics: Vec<String>,
    /// The latest lines of its log, oldest first: time, level, event name, and the fields that are no text.
    pub events: Vec<String>,
}

/// What each node finds wrong with its host and the cluster, and how to mend it
#[utoipa::path(
    get, path = "/v1/doctor", operation_id = "doctor", tag = "cluster",
    responses((status = 200, description = "The findings; 200 whatever they are", body = DoctorView)),
)]
pub(crate) async fn doctor(
    State(options): State<AdminOptions>,
) -> Result<Json<DoctorView>, Problem> {
    let facts = options.api.quick_facts();
    let answers = join_all(facts.members.iter().map(|it| options.api.checkup(it.node))).await;
    let mut view = DoctorView { responded: 0, members: answers.len(), items: Vec::new() };
    let mut checkups = BTreeMap::new();
    for (member, answer) in facts.members.iter().zip(answers) {
        match answer {
            Ok(checkup) => {
                checkup.findings.iter().for_each(|found| view.add(member.node.0, found.clone()));
                checkups.insert(member.node.0, checkup);
            }
            Err(error) if member.alive => {
                let next_step = "run holdline doctor on its host";
                let found = FindingView::new("unchecked", error.to_string(), next_step);
                view.add(facts.served_by.0, found);
            }
            // Those who answer say that it is down.
            Err(_) => {}
        }
    }
    view.responded = checkups.len();
    view.compare(&checkups);
    Ok(Json(view))
}

/// A node's host, metrics and latest events, without personal data
#[utoipa::path(
    get, path = "/v1/nodes/{id}/report", operation_id = "nodeReport", tag = "node", params(NodePath),
    responses((status = 200, description = "The report", body = NodeReportView), BadRequest, NotFound),
)]
pub(crate) async fn report(
    State(options): State<AdminOptions>,
    PathParams(path): PathParams<NodePath>,
) -> Result<Json<NodeReportView>, Problem> {
    Ok(Json(options.api.report(path.node()?).await?))
}

impl DoctorView {
    fn add(&mut self, node: u64, found: FindingView) {
        match self.items.iter_mut().find(|known| known.detail == found.detail) {
            Some(known) if known.nodes.contains(&node) => {}
            Some(known) => known.nodes.push(node),
            None => self.items.push(FindingView { nodes: vec![node], ..found }),
        }
    }

    /// What is wrong only between two nodes.
    fn compare(&mut self, checkups: &BTreeMap<u64, Checkup>) {
        for (node, ours) in checkups {
            for (other, theirs) in checkups {
                if let Some((there, back)) = ours.mtu.get(other).zip(theirs.mtu.get(node))
                    && there > back
                {
                    let detail = format!(
                        "the MTU to node {other} is {there} bytes, and {back} on the way back: large datagrams may vanish"
                    );
                    let next_step = format!("give both the same: ip link set INTERFACE mtu {back}");
                    self.add(*node, FindingView::new("mtu", detail, &next_step));
                }
                let Some(names) = &ours.certified else { continue };
                for name in theirs.certified.iter().flatten().filter(|it| !names.contains(it)) {
                    let detail = format!(
                        "no certificate for {name}, which another node has: TLS peers fail when that node's address floats here"
                    );
                    let next_step = "give all nodes one certificate with all names, in [sip.tls]";
                    self.add(*node, FindingView::new("certificates", detail, next_step));
                }
            }
        }
    }
}

impl FindingView {
    /// One that no node is named for yet.
    #[must_use]
    pub fn new(check: &str, detail: String, next_step: &str) -> Self {
        Self { nodes: Vec::new(), check: check.to_owned(), detail, next_step: next_step.to_owned() }
    }

    /// Why a node is not ready, and why it does not see the cluster green.
    pub async fn of_health(api: &dyn ClusterApi) -> Vec<Self> {
        let health = match health_of(api).await {
            Ok(health) => health,
            Err(problem) => return vec![Self::new("state", problem.detail, &problem.next_step)],
        };
        let next_step = "the node is not ready until that is over; its log says more";
        let failed_checks =
            health.failed_checks.into_iter().map(|(check, why)| Self::new(&check, why, next_step));
        let reasons = health.reasons.into_iter();
        reasons.map(|it| Self::new(&it.code, it.detail, &it.next_step)).chain(failed_checks).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_with_the_larger_mtu_and_the_one_that_lacks_a_name_are_named() {
        let checkup = |to, mtu, names: &[&str]| Checkup {
            mtu: [(to, mtu)].into(),
            certified: Some(names.iter().map(ToString::to_string).collect()),
            ..Checkup::default()
        };
        let found = |one, two| {
            let mut view = DoctorView { responded: 3, members: 3, items: Vec::new() };
            view.compare(&[(1, one), (2, two), (3, Checkup::default())].into());
            view.items.iter().map(|it| format!("{} {:?}", it.check, it.nodes)).collect::<Vec<_>>()
        };
        assert!(found(checkup(2, 1_500, &["a"]), checkup(1, 1_500, &["a"])).is_empty());
        let unlike = found(checkup(2, 9_000, &["a", "b"]), checkup(1, 1_500, &["a"]));
        assert_eq!(unlike, ["mtu [1]", "certificates [2]"]);
    }
}
