//! The verdict on the cluster: green, yellow or red, with reasons and next steps. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use holdline_model::NodeId;

use super::cluster_api::{ClusterFacts, LostMessages, MemberFacts};

/// How the cluster is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// All is well, and at least one more node may fail.
    Green,
    /// Calls are served, but somebody should look.
    Yellow,
    /// Some or all calls are not served.
    Red,
}

/// Why the cluster is not green.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Reason {
    /// How bad it is.
    pub status: HealthStatus,
    /// The kind, for programs.
    pub code: String,
    /// The node that it is about; `null`: the cluster.
    pub node: Option<u64>,
    /// What is the case.
    pub detail: String,
    /// What to do about it.
    pub next_step: String,
}

impl Reason {
    fn about(self, node: NodeId) -> Self {
        Self { node: Some(node.0), ..self }
    }
}

/// The verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthVerdict {
    /// The worst of the reasons' status.
    pub status: HealthStatus,
    /// The reasons, the worst first; empty if the cluster is green.
    pub reasons: Vec<Reason>,
    /// Voters that are needed for a majority.
    pub quorum: usize,
    /// Voters that are alive.
    pub voters_alive: usize,
    /// How many more nodes may fail before calls are not served any more.
    pub failure_tolerance: usize,
}

/// Judges the facts. `certificates`: where those of the node that answers were read, and the days that
/// they have left.
#[must_use]
pub fn judge(facts: &ClusterFacts, certificates: &[(String, i64)]) -> HealthVerdict {
    let voters = facts.members.iter().filter(|member| member.voter);
    let voters_alive = voters.clone().filter(|member| member.alive).count();
    let quorum = majority_of(voters.count());
    let serving = facts.formed && facts.leader.is_some();
    let failure_tolerance = if serving { voters_alive.saturating_sub(quorum) } else { 0 };
    let mut reasons = Vec::new();
    majority(facts, voters_alive, quorum, &mut reasons);
    slots(facts, &mut reasons);
    members(facts, &mut reasons);
    for detail in super::spread::sites(facts) {
        let next_step = "see holdline member list, and docs/membership.md";
        reasons.push(reason(HealthStatus::Yellow, "quorum_in_one_pop", detail, next_step));
    }
    expiring(facts, certificates, &mut reasons);
    if serving && failure_tolerance == 0 && voters_alive >= quorum {
        reasons.push(reason(
            HealthStatus::Yellow,
            "quorum_at_risk",
            "no more node may fail".to_owned(),
            "bring back the members that are down, or add members",
        ));
    }
    reasons.sort_by_key(|reason| std::cmp::Reverse(reason.status));
    let status = reasons.iter().map(|reason| reason.status).max().unwrap_or(HealthStatus::Green);
    HealthVerdict { status, reasons, quorum, voters_alive, failure_tolerance }
}

/// How many of so many make a majority.
pub(super) const fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}

fn majority(facts: &ClusterFacts, alive: usize, quorum: usize, reasons: &mut Vec<Reason>) {
    if facts.leader.is_none() || alive < quorum {
        let (answers, term) = (facts.served_by, facts.term);
        reasons.push(reason(
            HealthStatus::Red,
            "no_quorum",
            format!(
                "node {answers} sees {alive} of the {quorum} voters needed and {} in term {term}",
                if facts.leader.is_some() { "a leader" } else { "no leader" }
            ),
            REGAIN_MAJORITY,
        ));
    } else if facts.formed && !facts.configured {
        reasons.push(reason(
            HealthStatus::Red,
            "not_configured",
            "the cluster has no configuration and accepts no calls".to_owned(),
            "run `holdline config apply FILE`",
        ));
    } else if !facts.formed {
        reasons.push(reason(
            HealthStatus::Red,
            "not_formed",
            "the cluster was not formed yet".to_owned(),
            "wait some seconds; if it stays so, look into the leader's log",
        ));
    }
}

fn slots(facts: &ClusterFacts, reasons: &mut Vec<Reason>) {
    let dead = facts.members.iter().filter(|member| !member.alive);
    let orphans: usize = dead.map(|member| member.slots_owned).sum();
    if orphans > 0 {
        reasons.push(reason(
            HealthStatus::Red,
            "takeover_stalled",
            format!("{orphans} slots are owned by nodes that are down; their calls wait"),
            "a leader moves them within a second; if it does not, see no_quorum",
        ));
    }
    if let Some(why) = &facts.refused_moves {
        reasons.push(reason(
            HealthStatus::Red,
            "slot_moves_rejected",
            format!("the leader cannot move slots: {why}"),
            "compare holdline member list with the owners in GET /v1/slots, and look into the leader's log",
        ));
    }
    let owned: usize = facts.members.iter().map(|member| member.slots_owned).sum();
    if facts.formed && owned < facts.slots {
        reasons.push(reason(
            HealthStatus::Red,
            "slots_orphaned",
            format!(
                "{} of {} slots belong to nodes that are no members",
                facts.slots - owned,
                facts.slots
            ),
            "look at GET /v1/slots for their owners, and bring those nodes back",
        ));
    }
    let away = facts.members.iter().filter(|member| member.alive && !is_draining(member));
    let away: usize = away.map(|member| member.slots_preferred.saturating_sub(member.slots_owned)).sum();
    if away > 0 && orphans == 0 {
        reasons.push(reason(
            HealthStatus::Yellow,
            "failback_pending",
            format!("{away} slots are not at their home although it is up"),
            "they are handed back when it has been up for cluster.failback_delay_ms",
        ));
    }
}

fn members(facts: &ClusterFacts, reasons: &mut Vec<Reason>) {
    for member in &facts.members {
        let node = member.node;
        if let Some(lost) = member.lost {
            reasons.push(unheard(facts.served_by, member, lost));
        } else if !member.alive {
            reasons.push(
                reason(
                    HealthStatus::Yellow,
                    "node_down",
                    format!("node {node} is down"),
                    "start it, and look into its log for why it ended",
                )
                .about(node),
            );
        } else if is_draining(member) {
            reasons.push(
                reason(
                    HealthStatus::Yellow,
                    "draining",
                    format!("node {node} is drained"),
                    &format!(
                        "undrain it when the work on it is done: holdline node undrain {node}"
                    ),
                )
                .about(node),
            );
        }
        if let (true, Some(lag)) = (member.alive, member.log_lag)
            && lag > MAX_LOG_LAG
        {
            reasons.push(
                reason(
                    HealthStatus::Yellow,
                    "replication_lag",
                    format!("node {node} lags behind by {lag} entries"),
                    "look at its disk (holdline_log_sync_duration_seconds) and its network",
                )
                .about(node),
            );
        }
    }
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for record in facts.members.iter().filter_map(|member| member.record.as_ref()) {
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

/// A node that is up, of which something does not arrive.
fn unheard(here: NodeId, member: &MemberFacts, lost: LostMessages) -> Reason {
    let (node, record) = (member.node, member.record.as_ref());
    let (code, what, way, address) = match lost {
        LostMessages::Gossip => ("gossip_unreachable", "gossip", "UDP", record.map(|it| it.gossip)),
        LostMessages::Rpc => ("rpc_unreachable", "traffic", "TCP", None),
    };
    let port = address.unwrap_or(member.rpc).port();
    let detail = format!(
        "node {node} is up, but its {what} ({way} port {port}) does not arrive at node {here}"
    );
    let next_step = format!("let {way} port {port} through between all nodes, in both directions");
    reason(HealthStatus::Yellow, code, detail, &next_step).about(node)
}

fn expiring(facts: &ClusterFacts, certificates: &[(String, i64)], reasons: &mut Vec<Reason>) {
    for (file, days) in certificates.iter().filter(|(_, days)| *days < DAYS_BEFORE_EXPIRY) {
        let node = facts.served_by;
        let detail = match days {
            ..0 => format!("the certificate {file} of node {node} is over: no TLS peer accepts it"),
            _ => format!("the certificate {file} of node {node} is good for {days} more days"),
        };
        reasons
            .push(reason(HealthStatus::Yellow, "certificate_expiring", detail, RENEW).about(node));
    }
}

fn is_draining(member: &MemberFacts) -> bool {
    member.record.as_ref().is_some_and(|record| record.draining)
}

fn reason(status: HealthStatus, code: &str, detail: String, next_step: &str) -> Reason {
    Reason { status, code: code.to_owned(), node: None, detail, next_step: next_step.to_owned() }
}

/// Next steps that alarms name, too.
pub(super) const RENEW: &str =
    "put a new one in its place: it is read within seconds, and connections stay";
pub(super) const REGAIN_MAJORITY: &str =
    "start the members that are down, and look at the network between the members";

/// With less left it is time to replace a certificate.
const DAYS_BEFORE_EXPIRY: i64 = 14;

/// More entries than a busy follower has in flight.
pub(super) const MAX_LOG_LAG: u64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;

    fn judged(change: fn(&mut ClusterFacts)) -> (HealthStatus, Vec<String>, usize) {
        let mut facts = fake::cluster_facts();
        change(&mut facts);
        let verdict = judge(&facts, &[]);
        let codes = verdict.reasons.into_iter().map(|reason| reason.code).collect();
        (verdict.status, codes, verdict.failure_tolerance)
    }

    fn codes(codes: &[&str]) -> Vec<String> {
        codes.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn three_nodes_that_are_well_are_green_and_one_may_fail() {
        assert_eq!(judged(|_| {}), (HealthStatus::Green, codes(&[]), 1));
    }

    #[test]
    fn a_dead_node_is_red_until_its_slots_have_moved_and_then_yellow() {
        assert_eq!(
            judged(|facts| facts.members[2].alive = false),
            (HealthStatus::Red, codes(&["takeover_stalled", "node_down", "quorum_at_risk"]), 0)
        );
        assert_eq!(
            judged(|facts| {
                facts.members[2].alive = false;
                facts.members[0].slots_owned += facts.members[2].slots_owned;
                facts.members[2].slots_owned = 0;
            }),
            (HealthStatus::Yellow, codes(&["node_down", "quorum_at_risk"]), 0)
        );
    }

    #[test]
    fn it_is_red_while_slots_cannot_be_moved() {
        let refused = judged(|facts| facts.refused_moves = Some("node 4 is no member".to_owned()));
        assert_eq!(refused, (HealthStatus::Red, codes(&["slot_moves_rejected"]), 1));
    }

    #[test]
    fn a_certificate_that_ends_within_two_weeks_is_yellow() {
        let facts = fake::cluster_facts();
        let judged = |days| judge(&facts, &[("/etc/sip.pem".to_owned(), days)]);
        assert_eq!(judged(14).status, HealthStatus::Green);
        let verdict = judged(13);
        assert_eq!(verdict.status, HealthStatus::Yellow);
        let detail = "the certificate /etc/sip.pem of node 1 is good for 13 more days";
        assert_eq!(verdict.reasons[0].detail, detail);
        assert!(judged(-1).reasons[0].detail.contains("is over"));
    }

    #[test]
    fn without_a_majority_it_is_red() {
        let (status, codes, failure_tolerance) = judged(|facts| facts.leader = None);
        assert_eq!((status, codes[0].as_str(), failure_tolerance), (HealthStatus::Red, "no_quorum", 0));
        let (status, codes, _) = judged(|facts| facts.formed = false);
        assert_eq!((status, codes[0].as_str()), (HealthStatus::Red, "not_formed"));
        let (status, codes, _) = judged(|facts| facts.configured = false);
        assert_eq!((status, codes[0].as_str()), (HealthStatus::Red, "not_configured"));
    }

    #[test]
    fn what_somebody_should_look_at_is_yellow() {
        for (change, code) in [
            ((|facts| facts.members[1].log_lag = Some(10_001)) as fn(&mut ClusterFacts), "replication_lag"),
            (
                |facts| facts.members[1].record.as_mut().unwrap().version = "9".to_owned(),
                "version_mismatch",
            ),
            (
                |facts| {
                    facts.members[0].slots_owned += 1;
                    facts.members[1].slots_owned -= 1;
                },
                "failback_pending",
            ),
            (|facts| facts.members[1].record.as_mut().unwrap().draining = true, "draining"),
            (|facts| facts.members[1].lost = Some(LostMessages::Gossip), "gossip_unreachable"),
        ] {
            let (status, codes, failure_tolerance) = judged(change);
            assert_eq!((status, codes, failure_tolerance), (HealthStatus::Yellow, vec![code.to_owned()], 1));
        }
    }
}
