//! The doctor, which collects every node's host and cluster checks, and a node's support report.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join, join_all};
use holdline_api::{DiagnosticsApi, DoctorView, FindingView, NodeReportView, Problem, Reason};
use holdline_config::SharedConfig;
use holdline_control::health::rules::{placement, pop_loss};
use holdline_control::{Checkup, ClusterMonitor, Control, Diagnostics, HealthMonitor};
use holdline_model::NodeId;
use holdline_routing::EMERGENCY_NUMBERS;
use holdline_runtime::active_config::ActiveConfig;
use tokio::sync::watch;

use super::cluster::pending_upgrade;
use crate::dispatch::Context;

pub(super) struct Doctor {
    cluster: Arc<ClusterMonitor>,
    health: Arc<HealthMonitor>,
    diagnostics: Arc<Diagnostics>,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

impl DiagnosticsApi<Context> for Doctor {
    async fn doctor(&self, _: &Context) -> Result<DoctorView, Problem> {
        let cluster = self.cluster.status().await?;
        let me = cluster.served_by.0;
        let checks =
            join_all(cluster.members.iter().map(|member| self.diagnostics.checkup(member.node)));
        let (health, responses) = join(self.health.verdict(), checks).await;
        let health = health?.with_calls(&cluster);
        let cluster = cluster.with_down(&health.down);
        let advisory = |reason: &Reason| FindingView {
            nodes: vec![reason.node.unwrap_or(me)],
            ..finding(reason)
        };
        let mut view = DoctorView {
            status: health.status,
            responded: 0,
            members: responses.len(),
            items: Vec::new(),
            advisories: health.advisories.iter().map(advisory).collect(),
            pop_losses: pop_loss::predict(&cluster),
        };
        view.advisories.extend(pending_upgrade(&cluster).map(|pending| FindingView {
            nodes: vec![me],
            ..FindingView::new("upgrade", pending.to_string(), pending.next_step())
        }));
        let emergency = emergency_routes(&self.config.borrow().shared);
        view.advisories.extend(emergency.map(|found| FindingView { nodes: vec![me], ..found }));
        for reason in &health.reasons {
            add(&mut view, me, finding(reason));
        }
        for warning in placement::layout(&cluster) {
            add(&mut view, me, FindingView::new("layout", warning.detail, warning.next_step));
        }
        let mut checkups = BTreeMap::new();
        for (member, response) in cluster.members.iter().zip(responses) {
            match response {
                Ok(checkup) => {
                    for found in &checkup.findings {
                        add(&mut view, member.node.0, found.clone());
                    }
                    checkups.insert(member.node.0, checkup);
                }
                Err(error) if !health.down.contains(&member.node) => {
                    let next_step = "run holdline doctor on its host";
                    add(&mut view, me, FindingView::new("unchecked", error.to_string(), next_step));
                }
                // The health reasons already include this node.
                Err(_) => {}
            }
        }
        view.responded = checkups.len();
        compare(&mut view, &checkups);
        Ok(view)
    }

    async fn node_report(&self, _: &Context, node: NodeId) -> Result<NodeReportView, Problem> {
        Ok(self.diagnostics.report(node).await?)
    }
}

impl Doctor {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            cluster: Arc::clone(&control.cluster),
            health: Arc::clone(&control.health),
            diagnostics: Arc::clone(&control.diagnostics),
            config: control.services.config.clone(),
        }
    }
}

fn finding(reason: &Reason) -> FindingView {
    FindingView::new(&reason.code, reason.detail.clone(), &reason.next_step)
}

/// Reports the emergency numbers without a route. A transit switch needs none, so this is an advisory.
fn emergency_routes(config: &SharedConfig) -> Option<FindingView> {
    let mut unrouted = config.unrouted_emergency_numbers();
    // Most countries use only one of the numbers that always count.
    if !EMERGENCY_NUMBERS.iter().all(|number| unrouted.contains(number)) {
        unrouted
            .retain(|number| config.quotas.limits.emergency.iter().any(|listed| listed == number));
    }
    let numbers = Vec::from_iter(unrouted).join(", ");
    (!numbers.is_empty() && !config.routes.is_empty()).then(|| {
        FindingView::new(
            "emergency",
            format!("emergency calls to {numbers} have no route"),
            "if your customers may dial one, give it a route to a carrier: `holdline route add NUMBER trunks=CARRIER emergency=true`",
        )
    })
}

/// Adds a node's finding, or adds the node to the finding with the same detail.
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
            for name in theirs.certified.iter().flatten().filter(|name| !names.contains(name)) {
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
            view.items
                .iter()
                .map(|item| format!("{} {:?}", item.check, item.nodes))
                .collect::<Vec<_>>()
        };
        assert!(found(checkup(2, 1_500, &["a"]), checkup(1, 1_500, &["a"])).is_empty());
        let unlike = found(checkup(2, 9_000, &["a", "b"]), checkup(1, 1_500, &["a"]));
        assert_eq!(unlike, ["mtu [1]", "certificates [2]"]);
    }
}
