//! The one health verdict, which the API, the CLI, the console and the metrics all show unchanged.
//!
//! Invariants: it is green only if every member has just reported that it is ready, and no alarm other
//! than an advisory is active, even an acknowledged or silenced one. A problem is listed once, by code
//! and subject.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdline_api::HealthStatus::{Green, Red, Yellow};
use holdline_api::Reason;
use holdline_model::alarm::{Alarm, AlarmKey, AlarmTable, Finding, Severity};
use holdline_model::{NodeId, mutant};

use super::{AlarmKind, NodeReport, Observation};
use super::{HealthVerdict, evaluate, reason};
use crate::health::status::{ClusterStatus, MemberStatus};

/// Returns the leader's verdict. `seen` is its observation of `cluster` and `reports`.
#[must_use]
pub(crate) fn verdict(
    cluster: &ClusterStatus,
    reports: &BTreeMap<NodeId, NodeReport>,
    seen: &Observation,
    table: &AlarmTable,
) -> HealthVerdict {
    let mut verdict = evaluate(cluster);
    verdict.alerts = table.open_alerts.clone();
    let reasons = &mut verdict.reasons;
    let advisories = &mut verdict.advisories;
    advisories.extend(lease_mismatch(reports));
    // In reverse, because the first of several findings with the same key is the one that counts.
    for finding in seen.found.iter().rev() {
        let Finding { key, cause, next_step, .. } = finding;
        let list = if is_advisory(key) { &mut *advisories } else { &mut *reasons };
        match list.iter_mut().find(|reason| is_about(reason, key)) {
            Some(known) => (known.detail, known.next_step) = (cause.clone(), next_step.clone()),
            None => list.push(of_finding(finding)),
        }
    }
    let has_quorum = cluster.leader.is_some()
        && reasons.iter().all(|reason| reason.code != AlarmKind::NoQuorum.as_str());
    for member in &cluster.members {
        let node = member.node;
        let report = reports.get(&member.node);
        if member.alive && report.is_none() {
            // A lease outlasts its node, and a new leader assumes that every member has one.
            let detail = format!("node {node} does not respond to node {}", cluster.served_by);
            reasons.push(reason(Yellow, "no_report", detail, CHECK_LOG).about(node));
            verdict.down.push(node);
            verdict.voters_alive -= usize::from(member.voter);
        } else if reasons.iter().all(|reason| reason.node != Some(node.0)) {
            reasons
                .extend(report.and_then(|report| readiness(cluster, member, report, has_quorum)));
        }
    }
    // A voter that is still catching up could not replace a failed one.
    let is_caught_up = |node| reports.get(node).is_some_and(NodeReport::is_caught_up);
    let voters = cluster.members.iter().filter(|member| member.voter && member.alive);
    let spare =
        voters.filter(|member| is_caught_up(&member.node)).count().saturating_sub(verdict.quorum);
    // Any other problem of such a voter, even clock skew, is listed instead of its readiness.
    let is_explained = if spare < verdict.failure_tolerance {
        reasons.iter().any(|reason| matches!(reason.code.as_str(), "not_ready" | "no_report"))
    } else {
        !reasons.is_empty()
    };
    verdict.failure_tolerance = verdict.failure_tolerance.min(spare);
    if verdict.failure_tolerance == 0 && !is_explained && !cluster.is_standalone() {
        let detail = "failure tolerance is 0: a member is not known to be up to date".to_owned();
        reasons.push(reason(Yellow, "quorum_at_risk", detail, "wait a few seconds"));
    }
    for alarm in &table.active {
        let key = &alarm.finding.key;
        let list = if is_advisory(key) { &mut *advisories } else { &mut *reasons };
        match list.iter_mut().find(|reason| is_about(reason, key)) {
            Some(known) => known.alarm = Some(alarm.id),
            None => list.push(of_alarm(alarm, has_quorum && !seen.is_unknown(key))),
        }
    }
    if mutant::is("green-while-down") && has_quorum {
        reasons.retain(|reason| reason.status == Red);
        verdict.failure_tolerance = verdict.quorum - 1;
    }
    reasons.sort_by_key(|reason| (reason.resolved, Reverse(reason.status)));
    verdict.status = reasons.iter().map(|reason| reason.status).max().unwrap_or(Green);
    verdict
}

/// Returns the verdict of a node that could not get the leader's. It is always red.
#[must_use]
pub(crate) fn unconfirmed(
    cluster: &ClusterStatus,
    reports: &BTreeMap<NodeId, NodeReport>,
    table: &AlarmTable,
) -> HealthVerdict {
    let mut cluster = ClusterStatus { leader: None, ..cluster.clone() };
    // Only the leader tracks leases. Gossip would list a dead node as alive for several seconds.
    for member in &mut cluster.members {
        member.alive = member.node == cluster.served_by || reports.contains_key(&member.node);
    }
    let seen = Observation::of_cluster(&cluster, reports, table);
    HealthVerdict { status: Red, ..verdict(&cluster, reports, &seen, table) }
}

/// Returns the verdict of a node whose leader is too slow to provide one, but still renews its
/// lease, which takes a quorum. It is never green.
#[must_use]
pub(crate) fn overdue(
    cluster: &ClusterStatus,
    reports: &BTreeMap<NodeId, NodeReport>,
    table: &AlarmTable,
) -> HealthVerdict {
    let mut seen = Observation::of_cluster(cluster, reports, table);
    // Only the leader observes all conditions.
    seen.unknown.extend(AlarmKind::ALL.iter().map(|kind| kind.matcher(None)));
    let mut verdict = verdict(cluster, reports, &seen, table);
    let detail = format!(
        "node {} is in contact with the leader, but did not get its health report in time",
        cluster.served_by
    );
    let next_step = "check the CPU load and the disks of both nodes: holdline doctor";
    let after_red = verdict.reasons.partition_point(|reason| reason.status == Red);
    verdict.reasons.insert(after_red, reason(Yellow, "health_overdue", detail, next_step));
    HealthVerdict { status: verdict.status.max(Yellow), failure_tolerance: 0, ..verdict }
}

/// Different leases are safe, but the tolerance of stalls then depends on which node leads.
fn lease_mismatch(reports: &BTreeMap<NodeId, NodeReport>) -> Option<Reason> {
    let leases = reports.iter().filter_map(|(node, report)| Some((node, report.lease_ms?)));
    let (_, first) = leases.clone().next()?;
    if leases.clone().all(|(_, lease_ms)| lease_ms == first) {
        return None;
    }
    let leases: Vec<_> = leases.map(|(node, ms)| format!("{ms} on node {node}")).collect();
    let detail = format!("cluster.raft.lease_ms differs: {}", leases.join(", "));
    let next_step = "set the same value in all node files, and restart the nodes one at a time";
    Some(reason(Yellow, "lease_mismatch", detail, next_step))
}

/// Returns why a member that has no other problem is not known to accept calls.
fn readiness(
    cluster: &ClusterStatus,
    member: &MemberStatus,
    report: &NodeReport,
    has_quorum: bool,
) -> Option<Reason> {
    let node = member.node;
    let is_serving = has_quorum && cluster.formed && cluster.configured;
    let has_another_reason = |check: &str| match check {
        "formed" | "leader" | "configuration" | "lease" | "sip" | "dns" => !is_serving,
        "admitted" => !cluster.founding_problems.is_empty(),
        // A learner is never ready, and the cluster does not depend on it.
        "failover" => !is_serving || !member.voter,
        "failback" => !is_serving || member.slots_owned < member.slots_preferred,
        _ => false,
    };
    let failed = report.failed_checks();
    let why: Vec<_> =
        failed.filter(|check| !has_another_reason(check.0)).map(|check| check.1).collect();
    let (code, detail) = if !why.is_empty() {
        ("not_ready", format!("node {node} is not ready: {}", why.join("; ")))
    } else if is_serving && !report.is_complete {
        ("no_report", format!("node {node} has not reported its health to the leader"))
    } else {
        return None;
    };
    Some(reason(Yellow, code, detail, CHECK_LOG).about(node))
}

/// Returns the reason for an active alarm whose condition was not found just now.
fn of_alarm(alarm: &Alarm, resolved: bool) -> Reason {
    let id = alarm.id;
    let raised = of_finding(&alarm.finding);
    let cause = &raised.detail;
    if !resolved {
        let detail = format!("alarm {id} is still active: {cause}");
        return Reason { alarm: Some(id), detail, ..raised };
    }
    let detail = format!("alarm {id} is resolved, but has not cleared yet (was: {cause})");
    let next_step = "wait: it clears after alarms.clear_after_ms without a recurrence".to_owned();
    Reason { status: Yellow, alarm: Some(id), resolved, detail, next_step, ..raised }
}

fn of_finding(Finding { key, severity, cause, next_step }: &Finding) -> Reason {
    // Calls are still served while the quorum is only at risk.
    let is_red = *severity == Severity::Critical && key.kind != AlarmKind::QuorumAtRisk.as_str();
    Reason {
        node: key.subject.strip_prefix("node-").and_then(|id| id.parse().ok()),
        subject: key.subject.clone(),
        ..reason(if is_red { Red } else { Yellow }, &key.kind, cause.clone(), next_step)
    }
}

fn is_about(reason: &Reason, key: &AlarmKey) -> bool {
    reason.code == key.kind && reason.subject == key.subject
}

fn is_advisory(key: &AlarmKey) -> bool {
    AlarmKind::from_name(&key.kind).is_some_and(AlarmKind::is_advisory)
}

const CHECK_LOG: &str = "if this persists, check the node's log";

#[cfg(test)]
mod tests {
    use holdline_model::alarm::{AlarmCommand, AlarmReview, OperatorNote, Silence};

    use super::*;
    use crate::health::rules::NodeVitals;
    use crate::health::rules::samples::{self, AlarmState};
    use crate::health::status::LocalStatus;

    struct Scene {
        cluster: ClusterStatus,
        /// The status of each node that reports.
        nodes: BTreeMap<NodeId, LocalStatus>,
        alarms: AlarmState,
    }

    impl Scene {
        fn new() -> Self {
            let local = |node| (node, LocalStatus { node, ..samples::local_status() });
            let nodes = (1..=3).map(NodeId).map(local).collect();
            Self { cluster: samples::cluster_status(), nodes, alarms: AlarmState::default() }
        }

        fn node(&mut self, id: u64) -> &mut LocalStatus {
            self.nodes.get_mut(&NodeId(id)).unwrap()
        }

        fn raise(&self, kind: AlarmKind, subject: &str) {
            let begin = vec![kind.finding(subject, "cause", "step")];
            let revision = self.alarms.table().revision;
            let review = AlarmReview { begin, revision, ..AlarmReview::default() };
            self.alarms.apply(AlarmCommand::Review(review));
        }

        fn reports(&self) -> BTreeMap<NodeId, NodeReport> {
            let vitals = NodeVitals::default();
            let table = self.alarms.table();
            let report = |local| NodeReport::new(&self.cluster, local, &vitals, &[], &table);
            self.nodes.iter().map(|(node, local)| (*node, report(local))).collect()
        }

        fn verdict(&self) -> HealthVerdict {
            let reports = self.reports();
            let table = self.alarms.table();
            let seen = Observation::of_cluster(&self.cluster, &reports, &table);
            verdict(&self.cluster, &reports, &seen, &table)
        }

        /// Returns the status, the failure tolerance and the reasons' codes.
        fn summary(&self) -> String {
            let verdict = self.verdict();
            let codes: String =
                verdict.reasons.iter().flat_map(|reason| [" ", &reason.code]).collect();
            format!("{} {}{codes}", verdict.status.as_str(), verdict.failure_tolerance)
        }
    }

    #[test]
    fn no_active_alarm_except_an_advisory_is_green_even_if_acknowledged_and_silenced() {
        assert_eq!(Scene::new().summary(), "green 1");
        for kind in AlarmKind::ALL.iter().filter(|kind| !kind.is_advisory()) {
            let scene = Scene::new();
            scene.raise(*kind, "node-2");
            let matcher = kind.matcher(None);
            let until = samples::START;
            let silence = Silence { matcher, until, ..Silence::default() };
            scene.alarms.apply(AlarmCommand::Silence(silence));
            let note = OperatorNote::default();
            scene.alarms.apply(AlarmCommand::Acknowledge { id: 1, note });
            let verdict = scene.verdict();
            assert_ne!(verdict.status, Green, "{kind:?}");
            assert_eq!(verdict.reasons[0].alarm, Some(1), "{kind:?}");
        }
    }

    #[test]
    fn alerts_are_counted_and_leave_the_cluster_green() {
        let scene = Scene::new();
        let kinds = [AlarmKind::TrunkDown, AlarmKind::BalanceLow];
        let begin = kinds.map(|kind| kind.alert(&"acme".into(), "cause", "step")).into();
        scene.alarms.apply(AlarmCommand::Review(AlarmReview { begin, ..AlarmReview::default() }));
        assert_eq!(scene.summary(), "green 1");
        assert_eq!(scene.verdict().alerts.into_values().collect::<Vec<_>>(), [1, 1]);
    }

    #[test]
    fn a_node_that_has_always_been_alone_is_green() {
        let mut scene = Scene { cluster: samples::single_node(), ..Scene::new() };
        scene.nodes.retain(|node, _| *node == NodeId(1));
        assert_eq!(scene.summary(), "green 0");
    }

    #[test]
    fn an_advisory_is_listed_once_stays_green_and_hides_no_problem_of_its_node() {
        let mut scene = Scene::new();
        let stalling = |scene: &Scene| {
            let reports = scene.reports();
            let table = scene.alarms.table();
            let mut seen = Observation::of_cluster(&scene.cluster, &reports, &table);
            seen.found.push(AlarmKind::NodeStalling.finding("node-2", "cause", "step"));
            let verdict = verdict(&scene.cluster, &reports, &seen, &table);
            let alarms: Vec<_> = verdict.advisories.iter().map(|advisory| advisory.alarm).collect();
            (verdict.status, alarms)
        };
        assert_eq!(stalling(&scene), (Green, vec![None]));
        scene.raise(AlarmKind::NodeStalling, "node-2");
        assert_eq!(stalling(&scene), (Green, vec![Some(1)]));
        assert_eq!(scene.summary(), "green 1");
        assert!(scene.verdict().advisories[0].resolved);
        scene.node(2).sip_open = false;
        assert_eq!(stalling(&scene), (Yellow, vec![Some(1)]));
    }

    #[test]
    fn busy_calls_to_a_destination_leave_the_cluster_green() {
        let scene = Scene::new();
        scene.raise(AlarmKind::Anomaly, "+33 via b");
        assert_eq!(scene.summary(), "green 1");
        assert_eq!(scene.verdict().advisories[0].code, "anomaly");
    }

    #[test]
    fn different_leases_are_an_advisory() {
        let scene = Scene::new();
        assert!(scene.verdict().advisories.is_empty());
        let mut reports = scene.reports();
        reports.get_mut(&NodeId(3)).unwrap().lease_ms = Some(300);
        let table = scene.alarms.table();
        let seen = Observation::of_cluster(&scene.cluster, &reports, &table);
        let verdict = verdict(&scene.cluster, &reports, &seen, &table);
        assert_eq!(verdict.status, Green);
        assert_eq!(
            verdict.advisories[0].detail,
            "cluster.raft.lease_ms differs: 1500 on node 1, 1500 on node 2, 300 on node 3"
        );
    }

    #[test]
    fn only_problems_that_a_restart_could_make_worse_block_it() {
        let blocks = |kind: AlarmKind| {
            let scene = Scene::new();
            scene.raise(kind, "acme");
            scene.verdict().reasons[0].blocks_restart
        };
        assert!(!blocks(AlarmKind::TrunkDown));
        assert!(!blocks(AlarmKind::PasswordGuessing));
        assert!(blocks(AlarmKind::CdrCopiesLow));

        let mut scene = Scene::new();
        scene.node(3).sip_open = false;
        assert!(scene.verdict().reasons[0].blocks_restart, "not_ready is not an alarm kind");
    }

    #[test]
    fn a_problem_is_listed_once_before_during_and_after_its_alarm() {
        let mut scene = Scene::new();
        scene.node(2).disk_protected = true;
        assert_eq!(scene.summary(), "red 1 disk_full");
        scene.raise(AlarmKind::DiskFull, "node-2");
        assert_eq!(scene.summary(), "red 1 disk_full");
        scene.node(2).disk_protected = false;
        assert_eq!(scene.summary(), "yellow 1 disk_full");
        assert!(scene.verdict().reasons[0].resolved);
        scene.nodes.remove(&NodeId(2));
        assert_eq!(scene.summary(), "red 0 disk_full no_report", "unknown is not resolved");
    }

    #[test]
    fn a_node_that_is_silent_or_not_ready_is_not_green() {
        let mut scene = Scene::new();
        scene.node(3).sip_open = false;
        assert_eq!(scene.summary(), "yellow 1 not_ready");
        scene.node(3).safe = false;
        assert_eq!(scene.summary(), "yellow 0 not_ready");
        scene.nodes.remove(&NodeId(3));
        assert_eq!(scene.summary(), "yellow 0 no_report");
        assert_eq!(scene.verdict().down, [NodeId(3)]);
    }

    #[test]
    fn a_failure_tolerance_of_0_is_never_green_and_always_has_its_own_reason() {
        let mut scene = Scene::new();
        scene.cluster.cdr_copies.ranges[0].holders = [NodeId(1)].into();
        assert_eq!(scene.summary(), "yellow 0 quorum_at_risk");

        let mut scene = Scene::new();
        scene.node(3).safe = false;
        scene.node(3).disk_protected = true;
        assert_eq!(scene.summary(), "red 0 disk_full quorum_at_risk");
        scene.raise(AlarmKind::QuorumAtRisk, "cluster");
        assert_eq!(scene.summary(), "red 0 disk_full quorum_at_risk");
        assert!(!scene.verdict().reasons[1].resolved);
    }

    #[test]
    fn a_node_that_responds_is_not_reported_as_down() {
        let mut scene = Scene::new();
        scene.cluster.members[2].alive = false;
        let down = |scene: &Scene| {
            scene
                .verdict()
                .reasons
                .into_iter()
                .find(|reason| reason.code == "node_down")
                .unwrap()
                .detail
        };
        assert_eq!(down(&scene), "node 3 is running, but is not renewing its lease");
        scene.nodes.remove(&NodeId(3));
        scene.cluster.members[2].lost = Some(crate::health::status::LostMessages::Gossip);
        assert_eq!(down(&scene), "node 3 is down, or unreachable from node 1");
        assert_eq!(scene.summary(), "red 0 takeover_stalled node_down quorum_at_risk");
    }

    #[test]
    fn a_node_without_the_leaders_verdict_is_red_and_resolves_nothing() {
        let scene = Scene::new();
        scene.raise(AlarmKind::ClockSkew, "node-2");
        let verdict = unconfirmed(&scene.cluster, &scene.reports(), &scene.alarms.table());
        assert_eq!((verdict.status, verdict.failure_tolerance), (Red, 0));
        let details: Vec<_> = verdict.reasons.iter().map(|reason| &reason.detail).collect();
        let no_leader = "no quorum: node 1 is not in contact with a leader in term 3";
        assert_eq!(details, [no_leader, "alarm 1 is still active: cause"]);
    }

    #[test]
    fn a_slow_leader_is_not_reported_as_a_lost_quorum() {
        let scene = Scene::new();
        scene.raise(AlarmKind::ClockSkew, "node-2");
        let verdict = overdue(&scene.cluster, &scene.reports(), &scene.alarms.table());
        assert_eq!((verdict.status, verdict.failure_tolerance), (Yellow, 0));
        let codes: Vec<_> = verdict.reasons.iter().map(|reason| &reason.code).collect();
        assert_eq!(codes, ["health_overdue", "clock_skew"]);
        assert!(verdict.reasons[0].blocks_restart && !verdict.reasons[1].resolved);
    }
}
