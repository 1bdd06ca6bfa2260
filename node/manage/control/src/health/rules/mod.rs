//! The cluster's health: green, yellow or red, with reasons and next steps. No I/O.
//!
//! [`evaluate`] finds the problems that show in the cluster's status. They feed both the alarms and
//! `verdict`, which adds the nodes' reports and the active alarms and is what operators see.
//!
//! Invariant: no alarm depends on the verdict, so an alarm cannot keep itself active.
//!
//! Invariant: nothing that is about one customer is a reason. `alerts` has those problems.

pub(crate) mod alerts;
mod balance;
pub mod cdr_copies;
pub(crate) mod fraud;
mod observation;
pub mod placement;
pub mod pop_loss;
pub mod readiness;
pub(crate) mod replicas;
mod retention;
#[cfg(test)]
pub(crate) mod samples;
pub(crate) mod stalls;
mod verdict;

pub(crate) use balance::of_account;
pub use holdline_api::AlarmKind;
pub use observation::{NodeReport, NodeVitals, Observation};
pub(crate) use observation::{of_anomaly, of_registration, of_rejected, of_trunk};
pub(crate) use retention::of_retention;
pub use stalls::StallVitals;
pub(crate) use verdict::{overdue, unconfirmed, verdict};

use std::collections::BTreeMap;

use holdline_api::{HealthStatus, Reason, ReplicasView, alarm_subject};
use holdline_model::{NodeId, counted};
use holdline_raft::FoundingProblem;
use serde::{Deserialize, Serialize};

use crate::health::status::{ClusterStatus, LostMessages, MemberStatus};

/// The result of evaluating the cluster's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthVerdict {
    /// The worst status among the reasons.
    pub status: HealthStatus,
    /// The reasons, worst first; empty if the cluster is green.
    pub reasons: Vec<Reason>,
    /// The conditions and alarms of the advisory kinds, and `lease_mismatch`. They do not affect the
    /// status.
    pub advisories: Vec<Reason>,
    /// The number of voters needed for a quorum.
    pub quorum: usize,
    /// The number of voters that are alive.
    pub voters_alive: usize,
    /// The members that are not alive, or do not respond.
    pub down: Vec<NodeId>,
    /// How many more nodes can fail without losing the quorum or the last copy of any CDRs.
    pub failure_tolerance: usize,
    /// The number of customers' open alerts of each kind. They do not affect the status.
    pub alerts: BTreeMap<String, usize>,
    /// The results of the replica checks, if the leader gave the verdict.
    pub replicas: Option<ReplicasView>,
}

impl HealthVerdict {
    /// Adds the calls that still use a draining node. The leader does not count them for its verdict,
    /// because that reads all calls, so `cluster` must come from [`crate::ClusterMonitor::status`].
    #[must_use]
    pub fn with_calls(mut self, cluster: &ClusterStatus) -> Self {
        for member in cluster.members.iter().filter(|member| member.calls_at_address.count > 0) {
            let counted = draining(member);
            let is_same =
                |reason: &&mut Reason| reason.code == counted.code && reason.node == counted.node;
            if let Some(known) = self.reasons.iter_mut().find(is_same) {
                *known = counted;
            }
        }
        self
    }
}

/// Finds the problems that show in one node's view of the cluster. For the complete picture, see
/// `verdict`.
#[must_use]
pub fn evaluate(cluster: &ClusterStatus) -> HealthVerdict {
    let voters = cluster.members.iter().filter(|member| member.voter);
    let voters_alive = voters.clone().filter(|member| member.alive).count();
    let quorum = quorum_of(voters.count());
    let serving = cluster.formed && cluster.leader.is_some();
    let failure_tolerance = if serving { voters_alive.saturating_sub(quorum) } else { 0 };
    let mut reasons = Vec::new();
    founding(cluster, &mut reasons);
    // A node that is not part of a cluster yet knows nothing about the other members.
    if cluster.cluster_id.is_some() || reasons.is_empty() {
        check_quorum(cluster, voters_alive, quorum, &mut reasons);
        slots(cluster, &mut reasons);
        members(cluster, &mut reasons);
    }
    for detail in placement::pops(cluster) {
        let next_step = "see holdline member list and docs/how-to/deploy-a-cluster.md";
        reasons.push(reason(HealthStatus::Yellow, "quorum_in_one_pop", detail, next_step));
    }
    reasons.extend(cdr_copies::reasons(cluster));
    if serving && failure_tolerance == 0 && voters_alive >= quorum && !cluster.is_standalone() {
        let is_joining = cluster.members.iter().any(|member| member.alive && !member.voter);
        let next_step = if is_joining {
            "wait until the learner has caught up and is promoted (see holdline member list)"
        } else {
            "start the members that are down, or add members"
        };
        let detail = "quorum at risk: failure tolerance is 0".to_owned();
        reasons.push(reason(HealthStatus::Yellow, "quorum_at_risk", detail, next_step));
    }
    let copies = cdr_copies::fewest(cluster).unwrap_or(usize::MAX);
    let failure_tolerance = failure_tolerance.min(copies.saturating_sub(1));
    reasons.sort_by_key(|reason| std::cmp::Reverse(reason.status));
    let status = reasons.iter().map(|reason| reason.status).max().unwrap_or(HealthStatus::Green);
    let down =
        cluster.members.iter().filter(|member| !member.alive).map(|member| member.node).collect();
    let advisories = Vec::new();
    let alerts = BTreeMap::new();
    HealthVerdict {
        status,
        reasons,
        advisories,
        quorum,
        voters_alive,
        down,
        failure_tolerance,
        alerts,
        replicas: None,
    }
}

/// Returns the size of a quorum among `voters`.
pub const fn quorum_of(voters: usize) -> usize {
    voters / 2 + 1
}

/// Adds the reasons why the members are not one cluster.
fn founding(cluster: &ClusterStatus, reasons: &mut Vec<Reason>) {
    for problem in &cluster.founding_problems {
        // If a member of another cluster costs the quorum, that is a reason of its own.
        let is_member_lost = matches!(problem, FoundingProblem::OtherCluster { .. });
        let status = if is_member_lost { HealthStatus::Yellow } else { HealthStatus::Red };
        let reason = reason(status, problem.code(), problem.to_string(), problem.next_step());
        reasons.push(problem.node().into_iter().fold(reason, Reason::about));
    }
}

fn check_quorum(cluster: &ClusterStatus, alive: usize, quorum: usize, reasons: &mut Vec<Reason>) {
    if cluster.leader.is_none() || alive < quorum {
        let node = cluster.served_by;
        let term = cluster.term;
        let detail = if alive < quorum {
            format!(
                "no quorum: node {node} reaches {alive} of the {} needed",
                counted(quorum, "voter")
            )
        } else {
            format!("no quorum: node {node} is not in contact with a leader in term {term}")
        };
        reasons.push(reason(HealthStatus::Red, "no_quorum", detail, RESTORE_QUORUM));
    } else if cluster.formed && !cluster.configured {
        reasons.push(reason(
            HealthStatus::Red,
            "not_configured",
            "the cluster has no configuration and accepts no calls".to_owned(),
            "run `holdline config apply FILE`",
        ));
    } else if !cluster.formed {
        reasons.push(reason(
            HealthStatus::Red,
            "not_formed",
            "the cluster has not been formed yet".to_owned(),
            "wait a few seconds; if this persists, check the leader's log",
        ));
    }
}

fn slots(cluster: &ClusterStatus, reasons: &mut Vec<Reason>) {
    let dead = cluster.members.iter().filter(|member| !member.alive);
    let orphans: usize = dead.map(|member| member.slots_owned).sum();
    if orphans > 0 {
        reasons.push(reason(
            HealthStatus::Red,
            "takeover_stalled",
            format!("no node has taken over {} from a failed node", counted(orphans, "slot")),
            "the leader normally moves them within a second; if it does not, check the quorum",
        ));
    }
    if let Some(why) = &cluster.rejected_moves {
        reasons.push(reason(
            HealthStatus::Red,
            "slot_moves_rejected",
            format!("the leader cannot move slots: {why}"),
            "compare holdline member list with the owners in GET /v1/slots, and check the leader's log",
        ));
    }
    let owned: usize = cluster.members.iter().map(|member| member.slots_owned).sum();
    if cluster.formed && owned < cluster.slots {
        reasons.push(reason(
            HealthStatus::Red,
            "slots_orphaned",
            format!(
                "nodes that are not members own {} of {}",
                cluster.slots - owned,
                counted(cluster.slots, "slot")
            ),
            "find their owners with GET /v1/slots, and bring those nodes back",
        ));
    }
    let away = cluster.members.iter().filter(|member| member.alive && !is_draining(member));
    let away: usize =
        away.map(|member| member.slots_preferred.saturating_sub(member.slots_owned)).sum();
    if away > 0 && orphans == 0 {
        reasons.push(reason(
            HealthStatus::Yellow,
            "failback_pending",
            format!("failback pending for {}", counted(away, "slot")),
            "they move back once their preferred owner has been up for cluster.failback_delay_ms, and no call at its address has a stream",
        ));
    }
}

fn members(cluster: &ClusterStatus, reasons: &mut Vec<Reason>) {
    // These members are running, and `founding` has already reported them.
    let empty = cluster.founding_problems.iter().find_map(|problem| match problem {
        FoundingProblem::MembersEmpty { nodes } => Some(nodes.as_slice()),
        _ => None,
    });
    for member in
        cluster.members.iter().filter(|member| !empty.unwrap_or_default().contains(&member.node))
    {
        let node = member.node;
        if let Some(why) = member.impairment {
            let detail = format!("node {node} {why}");
            let next_step = why.next_step();
            reasons
                .push(reason(HealthStatus::Yellow, "node_impaired", detail, next_step).about(node));
        } else if let Some(lost) =
            member.lost.filter(|lost| member.alive || *lost == LostMessages::Rpc)
        {
            // Missing gossip from a node that is not alive is only a symptom.
            reasons.push(traffic_lost(cluster.served_by, member, lost));
        } else if !member.alive {
            reasons.push(
                reason(
                    HealthStatus::Yellow,
                    "node_down",
                    format!("node {node} is down, or unreachable from node {}", cluster.served_by),
                    "if it has stopped, check its log and start it; otherwise check the network",
                )
                .about(node),
            );
        } else if is_draining(member) {
            reasons.push(draining(member));
        }
        if let (true, Some(lag)) = (member.alive, member.log_lag)
            && lag > MAX_LOG_LAG
        {
            reasons.push(
                reason(
                    HealthStatus::Yellow,
                    "replication_lag",
                    format!("node {node} has a replication lag of {lag} entries"),
                    "check its disk (holdline_log_sync_duration_seconds) and its network",
                )
                .about(node),
            );
        }
    }
    versions(cluster, reasons);
}

fn versions(cluster: &ClusterStatus, reasons: &mut Vec<Reason>) {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let running = cluster.members.iter().filter(|member| member.alive);
    for record in running.filter_map(|member| member.record.as_ref()) {
        versions.entry(&record.version).or_default().push(format!("node {}", record.node));
    }
    if versions.len() > 1 {
        let versions: Vec<_> = versions
            .iter()
            .map(|(version, nodes)| format!("{version} ({})", nodes.join(", ")))
            .collect();
        reasons.push(reason(
            HealthStatus::Yellow,
            "version_mismatch",
            format!("the members run different versions: {}", versions.join(", ")),
            "finish the upgrade",
        ));
    }
}

/// Returns the reason for a member that is up but whose gossip or RPC traffic does not arrive.
fn traffic_lost(here: NodeId, member: &MemberStatus, lost: LostMessages) -> Reason {
    let node = member.node;
    let record = member.record.as_ref();
    let (code, what, way, address) = match lost {
        LostMessages::Gossip => {
            ("gossip_unreachable", "gossip", "UDP", record.map(|record| record.gossip))
        }
        LostMessages::Rpc => ("rpc_unreachable", "traffic", "TCP", None),
    };
    let port = address.map_or(member.rpc.port(), |address| address.port());
    let detail =
        format!("node {node} is up, but its {what} ({way} port {port}) does not reach node {here}");
    let next_step = format!("allow {way} port {port} between all nodes, in both directions");
    reason(HealthStatus::Yellow, code, detail, &next_step).about(node)
}

fn draining(member: &MemberStatus) -> Reason {
    let node = member.node;
    let calls = &member.calls_at_address;
    let detail = match (member.slots_owned, calls.count) {
        (0, 0) => format!("node {node} is drained"),
        (_, 1..) => format!("node {node} is draining, and is still used by {calls}"),
        (slots, 0) => format!("node {node} is draining, and still owns {}", counted(slots, "slot")),
    };
    let next_step = if calls.count > 0 {
        format!("before you stop it, wait for these calls with holdline node drain {node} --wait")
    } else {
        format!("when maintenance is finished, run holdline node undrain {node}")
    };
    reason(HealthStatus::Yellow, "draining", detail, &next_step).about(node)
}

fn is_draining(member: &MemberStatus) -> bool {
    member.record.as_ref().is_some_and(|record| record.draining)
}

fn reason(status: HealthStatus, code: &str, detail: String, next_step: &str) -> Reason {
    // A code that is not an alarm kind, such as `draining`, is about the state of the members.
    let blocks_restart = AlarmKind::from_name(code).is_none_or(AlarmKind::blocks_restart);
    let code = code.to_owned();
    let subject = alarm_subject(None);
    let next_step = next_step.to_owned();
    Reason {
        status,
        code,
        node: None,
        subject,
        alarm: None,
        resolved: false,
        blocks_restart,
        detail,
        next_step,
    }
}

/// Next steps that are shared with alarms.
const RENEW: &str = "replace the file; it is reloaded within seconds, without closing connections";
/// The next step when the quorum is lost.
pub const RESTORE_QUORUM: &str =
    "start the members that are down, and check the network between the members";

/// Replication lag beyond this is more than a busy follower has in flight.
const MAX_LOG_LAG: u64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::rules::samples;

    fn evaluated(change: fn(&mut ClusterStatus)) -> (HealthStatus, Vec<String>, usize) {
        let mut cluster = samples::cluster_status();
        change(&mut cluster);
        let verdict = evaluate(&cluster);
        let codes = verdict.reasons.into_iter().map(|reason| reason.code).collect();
        (verdict.status, codes, verdict.failure_tolerance)
    }

    fn codes(codes: &[&str]) -> Vec<String> {
        codes.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn three_healthy_nodes_are_green_with_a_failure_tolerance_of_one() {
        assert_eq!(evaluated(|_| {}), (HealthStatus::Green, codes(&[]), 1));
    }

    #[test]
    fn a_dead_node_is_red_until_its_slots_have_moved_and_then_yellow() {
        assert_eq!(
            evaluated(|cluster| cluster.members[2].alive = false),
            (HealthStatus::Red, codes(&["takeover_stalled", "node_down", "quorum_at_risk"]), 0)
        );
        assert_eq!(
            evaluated(|cluster| {
                cluster.members[2].alive = false;
                cluster.members[0].slots_owned += cluster.members[2].slots_owned;
                cluster.members[2].slots_owned = 0;
            }),
            (HealthStatus::Yellow, codes(&["node_down", "quorum_at_risk"]), 0)
        );
    }

    #[test]
    fn a_single_node_is_green_only_if_it_has_always_been_alone() {
        let mut cluster = samples::single_node();
        assert_eq!(evaluate(&cluster).status, HealthStatus::Green);
        cluster.roster.entries.push(holdline_model::RosterEntry {
            node: NodeId(2),
            state: holdline_model::MemberState::Removed,
            rpc: cluster.members[0].rpc.clone(),
            pop: "fra".into(),
            role: cluster.members[0].role,
            manual_promotion: false,
            at: samples::START,
        });
        assert_eq!(evaluate(&cluster).reasons[0].code, "quorum_at_risk");
    }

    #[test]
    fn health_is_red_while_slots_cannot_be_moved() {
        let rejected =
            evaluated(|cluster| cluster.rejected_moves = Some("node 4 is not a member".to_owned()));
        assert_eq!(rejected, (HealthStatus::Red, codes(&["slot_moves_rejected"]), 1));
    }

    #[test]
    fn health_is_red_without_a_quorum() {
        let (status, codes, failure_tolerance) = evaluated(|cluster| cluster.leader = None);
        assert_eq!(
            (status, codes[0].as_str(), failure_tolerance),
            (HealthStatus::Red, "no_quorum", 0)
        );
        let (status, codes, _) = evaluated(|cluster| cluster.formed = false);
        assert_eq!((status, codes[0].as_str()), (HealthStatus::Red, "not_formed"));
        let (status, codes, _) = evaluated(|cluster| cluster.configured = false);
        assert_eq!((status, codes[0].as_str()), (HealthStatus::Red, "not_configured"));
    }

    #[test]
    fn conditions_that_need_attention_are_yellow() {
        for (change, code) in [
            (
                (|cluster| cluster.members[1].log_lag = Some(10_001)) as fn(&mut ClusterStatus),
                "replication_lag",
            ),
            (
                |cluster| cluster.members[1].record.as_mut().unwrap().version = "9".to_owned(),
                "version_mismatch",
            ),
            (
                |cluster| {
                    cluster.members[0].slots_owned += 1;
                    cluster.members[1].slots_owned -= 1;
                },
                "failback_pending",
            ),
            (|cluster| cluster.members[1].record.as_mut().unwrap().draining = true, "draining"),
            (|cluster| cluster.members[1].lost = Some(LostMessages::Gossip), "gossip_unreachable"),
        ] {
            let (status, codes, failure_tolerance) = evaluated(change);
            assert_eq!(
                (status, codes, failure_tolerance),
                (HealthStatus::Yellow, vec![code.to_owned()], 1)
            );
        }
    }
}
