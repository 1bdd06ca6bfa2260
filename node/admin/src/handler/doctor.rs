//! `GET /v1/doctor` collects every node's host and cluster checks. `GET /v1/nodes/{id}/report`
//! returns one node's support report.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use futures::future::{join, join_all};
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{DoctorView, FindingView, NodeReportView, Problem};
use holdline_control::Checkup;
use holdline_control::health::{placement, pop_loss};

use crate::AdminOptions;
use crate::params::{NodePath, PathParams};

/// Check every node's host and the cluster for problems, and suggest fixes
#[utoipa::path(
    get, path = api::doctor::PATH, operation_id = "doctor", tag = "cluster",
    responses((status = 200, description = "The findings; the status is 200 even if there are problems", body = DoctorView)),
)]
pub(crate) async fn doctor(
    State(options): State<AdminOptions>,
) -> Result<Json<DoctorView>, Problem> {
    let cluster = options.api.cluster().await?;
    let checks = join_all(cluster.members.iter().map(|it| options.api.checkup(it.node)));
    let (health, responses) = join(options.api.health(), checks).await;
    let health = health?.with_calls(&cluster);
    let cluster = cluster.with_down(&health.down);
    let advisories = health.advisories.iter().map(|it| FindingView {
        nodes: vec![it.node.unwrap_or(cluster.served_by.0)],
        ..FindingView::new(&it.code, it.detail.clone(), &it.next_step)
    });
    let mut view = DoctorView {
        status: health.status,
        responded: 0,
        members: responses.len(),
        items: Vec::new(),
        advisories: advisories.collect(),
        pop_losses: pop_loss::predict(&cluster),
    };
    for it in &health.reasons {
        add(
            &mut view,
            cluster.served_by.0,
            FindingView::new(&it.code, it.detail.clone(), &it.next_step),
        );
    }
    for it in placement::layout(&cluster) {
        add(&mut view, cluster.served_by.0, FindingView::new("layout", it.detail, it.next_step));
    }
    let mut checkups = BTreeMap::new();
    for (member, response) in cluster.members.iter().zip(responses) {
        match response {
            Ok(checkup) => {
                checkup
                    .findings
                    .iter()
                    .for_each(|found| add(&mut view, member.node.0, found.clone()));
                checkups.insert(member.node.0, checkup);
            }
            Err(error) if !health.down.contains(&member.node) => {
                let next_step = "run holdline doctor on its host";
                let found = FindingView::new("unchecked", error.to_string(), next_step);
                add(&mut view, cluster.served_by.0, found);
            }
            // The health reasons already include this node.
            Err(_) => {}
        }
    }
    view.responded = checkups.len();
    compare(&mut view, &checkups);
    Ok(Json(view))
}

/// Show a node's host details, metrics and recent events, without personal data
#[utoipa::path(
    get, path = api::node_report::PATH, operation_id = "nodeReport", tag = "node", params(NodePath),
    responses((status = 200, description = "The report", body = NodeReportView), BadRequest, NotFound),
)]
pub(crate) async fn report(
    State(options): State<AdminOptions>,
    PathParams(path): PathParams<NodePath>,
) -> Result<Json<NodeReportView>, Problem> {
    Ok(Json(options.api.report(path.node()?).await?))
}

fn add(view: &mut DoctorView, node: u64, found: FindingView) {
    match view.items.iter_mut().find(|known| known.detail == found.detail) {
        Some(known) if known.nodes.contains(&node) => {}
        Some(known) => known.nodes.push(node),
        None => view.items.push(FindingView { nodes: vec![node], ..found }),
    }
}

/// Adds the problems that show only when two nodes are compared.
fn compare(view: &mut DoctorView, checkups: &BTreeMap<u64, Checkup>) {
    for (node, ours) in checkups {
        for (other, theirs) in checkups {
            if let Some((there, back)) = ours.mtu.get(other).zip(theirs.mtu.get(node))
                && there > back
            {
                let detail = format!(
                    "the MTU to node {other} is {there} bytes but {back} in the other \
                     direction: large datagrams may be dropped"
                );
                let next_step =
                    format!("use the same MTU on both nodes: ip link set INTERFACE mtu {back}");
                add(view, *node, FindingView::new("mtu", detail, &next_step));
            }
            let Some(names) = &ours.certified else { continue };
            for name in theirs.certified.iter().flatten().filter(|it| !names.contains(it)) {
                let detail = format!(
                    "the certificate lacks the name {name}, which another node has: TLS \
                     peers will fail when that node's virtual IP moves here"
                );
                let next_step =
                    "install one certificate with all names on every node, in [sip.tls]";
                add(view, *node, FindingView::new("certificates", detail, next_step));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdline_api::HealthStatus;

    use super::*;

    #[test]
    fn reports_the_node_with_the_larger_mtu_and_the_node_that_lacks_a_certificate_name() {
        let checkup = |to, mtu, names: &[&str]| Checkup {
            mtu: [(to, mtu)].into(),
            certified: Some(names.iter().map(ToString::to_string).collect()),
            ..Checkup::default()
        };
        let found = |one, two| {
            let mut view = DoctorView {
                status: HealthStatus::Green,
                responded: 3,
                members: 3,
                items: Vec::new(),
                advisories: Vec::new(),
                pop_losses: Vec::new(),
            };
            compare(&mut view, &[(1, one), (2, two), (3, Checkup::default())].into());
            view.items.iter().map(|it| format!("{} {:?}", it.check, it.nodes)).collect::<Vec<_>>()
        };
        assert!(found(checkup(2, 1_500, &["a"]), checkup(1, 1_500, &["a"])).is_empty());
        let unlike = found(checkup(2, 9_000, &["a", "b"]), checkup(1, 1_500, &["a"]));
        assert_eq!(unlike, ["mtu [1]", "certificates [2]"]);
    }
}
