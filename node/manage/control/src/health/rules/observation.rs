//! Detects the alarm conditions that hold at one point in time.
//!
//! Cluster-level conditions come from [`crate::health::rules`]. In addition, each node reports the
//! conditions that only it can see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{Reason, alarm_subject, time};
use holdline_model::alarm::{AlarmKey, AlarmMatcher, AlarmTable, Finding};
use holdline_model::{Millis, Name, NodeId, counted};
use holdline_raft::Impairment;
use holdline_routing::{Reachability, TrunkHealth, TrunkState};
use serde::{Deserialize, Serialize};

use super::AlarmKind::{
    self, Anomaly, ConfigMismatch, GossipUnreachable, RpcUnreachable, TrunkDown,
};
use super::alerts::AlertReport;
use crate::health::rules;
use crate::health::rules::{StallVitals, readiness};
use crate::health::status::{ClusterStatus, LocalStatus, NOT_RESOLVED_YET, TrunkStatus};

/// How long a takeover or failback may take to acquire a virtual IP before that counts as a failure.
const ACQUIRE_GRACE: Duration = Duration::from_secs(3);

/// The state of all alarm conditions at one point in time. A condition in neither list is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// Conditions that hold. If several have the same key, the first is used.
    pub found: Vec<Finding>,
    /// Conditions that cannot be checked, or whose value is between the raise and clear thresholds.
    /// `found` takes precedence.
    pub unknown: Vec<AlarmMatcher>,
    /// Single alerts whose condition is unknown. They can be too many for `unknown`.
    pub undecided: BTreeSet<AlarmKey>,
}

/// A node's measurements of itself that the status API does not provide.
#[derive(Clone, Debug, Default)]
pub struct NodeVitals {
    /// Cluster time.
    pub now: Millis,
    /// The file name and expiry of each certificate in use.
    pub certificates: Vec<(String, Millis)>,
    /// True if disk usage has reached the warning threshold.
    pub is_disk_filling: bool,
    /// Additional disk space needed for a snapshot that is due.
    pub snapshot_missing_bytes: u64,
    /// Offset of the system clock from cluster time, positive if it is ahead.
    pub clock_ahead_ms: i64,
    /// Messages per second dropped by the per-source rate limiter.
    pub dropped_per_s: u64,
    /// How long the node has been without a virtual IP that it should hold.
    pub addresses_missing_for: Duration,
    /// True if the node is rejecting new calls because of overload.
    pub is_overloaded: bool,
    /// Recent stalls and CPU throttling. `None` on a machine that does not watch them.
    pub stalls: Option<StallVitals>,
    /// Why relayed calls lack audio, if they do.
    pub media_failure: Option<&'static str>,
    /// True if the media relay has too little CPU time, and gets no new calls.
    pub is_media_overloaded: bool,
    /// Why prompts, speech, streams or transcoding fail, if they do.
    pub audio_failure: Option<&'static str>,
    /// True if a call has recently found no free media ports.
    pub lacks_media_ports: bool,
    /// The limits at which SIP connections were recently refused.
    pub refused_connections: holdline_transport::Refusals,
    /// Why recordings cannot be stored, if they cannot.
    pub recording_failure: Option<String>,
    /// Why the push webhook keeps failing, if it does.
    pub push_failure: Option<String>,
    /// True if the active configuration is older than the latest one that the node has applied.
    pub is_config_behind: bool,
    /// The resources that the node cannot use, each with the cause.
    pub unusable_resources: Vec<String>,
    /// The trunks whose certificate is only in memory, each with the cause.
    pub unreadable_certificates: Vec<String>,
    /// The subject and description of each anomaly. `None` while the statistics are catching up.
    pub anomalies: Option<Vec<(String, String)>>,
    /// The inbound trunks that exceed the thresholds for rejected calls. `None` if that is unknown.
    pub rejected: Option<Vec<holdline_stats::RejectedShare>>,
}

/// A node's report to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// False while the node has no current findings: just after it started, or if its disk hangs.
    /// The report then holds only its readiness.
    pub(crate) is_complete: bool,
    own: Observation,
    pop: Name,
    has_stats: bool,
    /// `cluster.raft.lease_ms`. `None` while the report is incomplete.
    pub(crate) lease_ms: Option<u64>,
    /// Trunks with an active alarm that have responded, are disabled, or were removed.
    trunks_cleared: BTreeSet<String>,
    /// Trunks with an active alarm that are in the `recovering` state.
    trunks_recovering: BTreeSet<String>,
    /// The readiness checks that fail, each with its cause.
    failed_checks: Vec<(String, String)>,
    /// Whether the node is a voter that holds the whole log.
    is_caught_up: bool,
    /// The problems of customers. They have a query of their own, so that the verdict never waits for
    /// them.
    #[serde(skip)]
    pub(crate) alerts: Arc<AlertReport>,
}

impl Observation {
    /// Returns an observation that neither raises nor clears anything.
    pub(crate) fn all_unknown() -> Self {
        Self { unknown: vec![AlarmMatcher::default()], ..Self::default() }
    }

    /// Combines one node's view of the cluster with the reports that it received.
    #[must_use]
    pub fn of_cluster(
        facts: &ClusterStatus,
        reports: &BTreeMap<NodeId, NodeReport>,
        table: &AlarmTable,
    ) -> Self {
        let mut all = Self { found: of_health(facts).collect(), ..Self::default() };
        for member in &facts.members {
            let subject = alarm_subject(Some(member.node));
            if member.log_lag.is_none_or(|lag| lag > rules::MAX_LOG_LAG / 2) {
                all.unknown.push(AlarmKind::ReplicationLag.matcher(Some(&subject)));
            }
            if let Some(report) = reports.get(&member.node).filter(|_| !member.alive) {
                // The node serves no calls, so only its findings about itself are current.
                let cause =
                    format!("node {} is running, but is not renewing its lease", member.node);
                let running = AlarmKind::NodeDown.finding(&subject, &cause, "check its log");
                if let Some(down) = all.found.iter_mut().find(|finding| finding.key == running.key)
                {
                    *down = running;
                }
                let own = report.own.found.iter().filter(|finding| finding.key.subject == subject);
                all.found.extend(own.cloned());
            } else if let Some(report) =
                reports.get(&member.node).filter(|report| report.is_complete)
            {
                all.found.extend_from_slice(&report.own.found);
                all.unknown.extend_from_slice(&report.own.unknown);
                continue;
            }
            all.unknown.push(AlarmMatcher { kind: None, subject: Some(subject) });
            // A live node without a report may see problems that no other node sees. The view of a
            // dead node is irrelevant.
            if member.alive {
                all.unknown.extend(BETWEEN_NODES.map(|kind| kind.matcher(None)));
                let kinds = [TrunkDown, Anomaly, AlarmKind::CustomersFailing];
                all.unknown.extend(kinds.map(|kind| kind.matcher(None)));
            }
        }
        // Gossip may notice that a node has died before another node's RPC probes do.
        for member in facts.members.iter().filter(|member| !member.alive) {
            let gossip = GossipUnreachable.matcher(Some(&alarm_subject(Some(member.node))));
            all.found.retain(|finding| !gossip.matches(&finding.key));
        }
        if !reports.values().any(|report| report.has_stats) {
            all.unknown.extend([Anomaly, AlarmKind::CallsRejected].map(|kind| kind.matcher(None)));
        }
        for (trunk, _) in trunks_down(table) {
            // A trunk has recovered when one node in each affected PoP has reached it. The nodes of
            // a PoP open their circuit breakers together, but a node that gets no calls stays in
            // `recovering`.
            let cleared_pops =
                reports.values().filter(|report| report.trunks_cleared.contains(trunk));
            let cleared_pops: BTreeSet<_> = cleared_pops.map(|report| &report.pop).collect();
            let mut recovering =
                reports.values().filter(|report| report.trunks_recovering.contains(trunk));
            if cleared_pops.is_empty()
                || recovering.any(|report| !cleared_pops.contains(&report.pop))
            {
                all.unknown.push(TrunkDown.matcher(Some(trunk)));
            }
        }
        all
    }

    /// Returns whether the state of a condition that was not found is unknown. That includes alarm
    /// kinds from a newer version.
    pub(crate) fn is_unknown(&self, key: &AlarmKey) -> bool {
        AlarmKind::from_name(&key.kind).is_none()
            || self.undecided.contains(key)
            || self.unknown.iter().any(|matcher| matcher.matches(key))
    }
}

impl NodeReport {
    /// Builds the local node's report. `vitals` and `trunks` must hold nothing of a single customer.
    #[must_use]
    pub fn new(
        facts: &ClusterStatus,
        local: &LocalStatus,
        vitals: &NodeVitals,
        trunks: &[TrunkStatus],
        table: &AlarmTable,
    ) -> Self {
        let me = facts.members.iter().find(|member| member.node == local.node);
        let pop = me.map(|me| me.pop.clone()).unwrap_or_default();
        let mut report =
            Self { is_complete: true, own: of_node(local, vitals), pop, ..Self::default() };
        report.lease_ms = Some(Millis::from(facts.times.configured_lease).0);
        report.own.found.extend(of_resources(local.node, vitals));
        let is_own =
            |finding: &Finding| BETWEEN_NODES.iter().any(|kind| kind.as_str() == finding.key.kind);
        report.own.found.extend(of_health(facts).filter(is_own));
        let down = trunks.iter().filter_map(|trunk| of_trunk(trunk, &report.pop));
        report.own.found.extend(down.take(AlarmTable::MAX_ACTIVE));
        report
            .own
            .found
            .extend(trunks.iter().filter_map(of_registration).take(AlarmTable::MAX_ACTIVE));
        // Every node reports anomalies, because a single node may lack the baselines.
        report.has_stats = vitals.anomalies.is_some() && vitals.rejected.is_some();
        report.own.found.extend(vitals.rejected.iter().flatten().map(of_rejected));
        for (subject, cause) in vitals.anomalies.iter().flatten().take(AlarmTable::MAX_ACTIVE) {
            report.own.found.push(of_anomaly(subject, cause));
        }
        for (name, cause) in trunks_down(table) {
            let trunk = trunks.iter().find(|trunk| trunk.name.as_str() == name);
            // A trunk that has been tried since startup is up only if its breaker has closed again.
            let tried = |health: &TrunkHealth| health.latency_ms.or(health.quality.map(u32::from));
            let health = trunk
                .map(|trunk| trunk.health.as_ref().map(|health| (&health.state, tried(health))));
            let is_resolved = trunk.is_some_and(|trunk| !matches!(trunk.resolves_to, Some(Err(_))));
            match health {
                None | Some(Some((TrunkState::Disabled, _) | (TrunkState::Up, Some(_)))) => {
                    report.trunks_cleared.insert(name.to_owned());
                }
                // This alarm needs only a successful DNS lookup to clear. A failed lookup was
                // reported above.
                Some(Some((TrunkState::Up, None))) if cause.contains(UNRESOLVED) && is_resolved => {
                    report.trunks_cleared.insert(name.to_owned());
                }
                Some(Some((TrunkState::Recovering(_), _))) => {
                    report.trunks_recovering.insert(name.to_owned());
                }
                // After a restart every trunk is up before it has responded, which proves nothing.
                Some(
                    None
                    | Some((TrunkState::Up | TrunkState::Down { .. } | TrunkState::Unusable(_), _)),
                ) => {}
            }
        }
        report.with_readiness(local)
    }

    /// Adds the problems of customers.
    #[must_use]
    pub(crate) fn with_alerts(mut self, alerts: AlertReport) -> Self {
        self.alerts = Arc::new(alerts);
        self
    }

    /// Updates the parts of the report that change from one moment to the next.
    #[must_use]
    pub fn with_readiness(mut self, local: &LocalStatus) -> Self {
        let checks = readiness::checks(local).into_iter();
        self.failed_checks =
            checks.filter_map(|check| Some((check.name.to_owned(), check.failure?))).collect();
        self.is_caught_up = local.safe && local.takes_part;
        // The address may have been acquired since the findings were made.
        if local.addresses_missing + local.addresses_elsewhere == 0 {
            self.own
                .found
                .retain(|finding| finding.key.kind != AlarmKind::VirtualIpUnavailable.as_str());
        }
        self
    }

    /// Returns the name and cause of each readiness check that fails.
    pub(crate) fn failed_checks(&self) -> impl Iterator<Item = (&str, &str)> {
        self.failed_checks.iter().map(|(check, why)| (&**check, &**why))
    }

    pub(crate) const fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }
}

/// Returns the health reasons that are also alarm kinds. Others, such as a drained node, raise no
/// alarm.
fn of_health(facts: &ClusterStatus) -> impl Iterator<Item = Finding> {
    rules::evaluate(facts).reasons.into_iter().filter_map(|reason| {
        let Reason { code, node, detail, next_step, .. } = reason;
        Some(AlarmKind::from_name(&code)?.finding(
            &alarm_subject(node.map(NodeId)),
            &detail,
            &next_step,
        ))
    })
}

#[expect(clippy::too_many_lines, reason = "one message per alarm condition")]
fn of_node(local: &LocalStatus, vitals: &NodeVitals) -> Observation {
    let node = local.node;
    let subject = alarm_subject(Some(local.node));
    let mut observation = Observation::default();
    let mut find = |kind: AlarmKind, problem: &str, next_step: &str| {
        observation.found.push(kind.finding(
            &subject,
            &format!("node {node} {problem}"),
            next_step,
        ));
    };
    if let Some((file, end)) = vitals.certificates.iter().min_by_key(|(_, end)| *end) {
        let until = time::format(*end);
        let problem = |verb| format!("has a certificate that {verb} at {until}: {file}");
        if *end <= vitals.now {
            find(AlarmKind::CertificateExpired, &problem("expired"), rules::RENEW);
        } else if end.since(vitals.now) < CERTIFICATE_MS {
            find(AlarmKind::CertificateExpiring, &problem("expires"), rules::RENEW);
        }
    }
    let free_space = "enlarge the disk, or delete old CDRs with `holdline cdr purge --before DATE`; \
         `holdline cdr retention show` names a sink or consumer that holds them back";
    if vitals.is_disk_filling {
        let free = local.disk_free_bytes.map(|bytes| format!(": {} MiB free", bytes >> 20));
        let problem = format!("is low on disk space{}", free.unwrap_or_default());
        find(AlarmKind::DiskSpaceLow, &problem, free_space);
    }
    if let mib @ 1.. = vitals.snapshot_missing_bytes.div_ceil(1 << 20) {
        let problem = format!(
            "needs at least {mib} MiB more disk space for a snapshot, so its Raft log keeps growing"
        );
        find(AlarmKind::SnapshotPostponed, &problem, free_space);
    }
    if local.disk_protected {
        find(
            AlarmKind::DiskFull,
            "admits no new calls because its disk is nearly full",
            free_space,
        );
    }
    if vitals.addresses_missing_for >= ACQUIRE_GRACE || local.addresses_elsewhere > 0 {
        let problem = match local.addresses_elsewhere {
            0 => "has not bound all of its virtual IPs",
            _ => "holds a virtual IP that is also in use on another host",
        };
        find(
            AlarmKind::VirtualIpUnavailable,
            problem,
            "find the address in the node's log, and run `holdline doctor`",
        );
    }
    let off_ms = vitals.clock_ahead_ms.unsigned_abs();
    let dropped = vitals.dropped_per_s;
    if off_ms > CLOCK_OFF_MS {
        let direction = if vitals.clock_ahead_ms > 0 { "ahead of" } else { "behind" };
        let problem = format!("has a system clock that is {off_ms} ms {direction} cluster time");
        find(
            AlarmKind::ClockSkew,
            &problem,
            "synchronize the clock with NTP; calls use cluster time meanwhile",
        );
    }
    if dropped >= FLOOD_PER_S {
        let problem = format!(
            "is dropping {dropped} messages per second from banned or rate-limited sources"
        );
        find(
            AlarmKind::Flood,
            &problem,
            "find the sources with `holdline top sources`, and block them upstream",
        );
    }
    if vitals.is_overloaded {
        let next_step = "run `holdline protection` to see what is slow, and `holdline top tenants` to \
             see where the calls come from";
        find(AlarmKind::Overload, "is overloaded and limits the rate of new calls", next_step);
    }
    if let Some(problem) = vitals.media_failure {
        let next_step = "find the `media.` events in the node's log, and drain the node meanwhile";
        find(AlarmKind::MediaRelayFailing, problem, next_step);
    }
    if vitals.is_media_overloaded {
        let problem = "has too little CPU time for its media relay: audio is late or lost, and new \
             calls that need the relay get 503";
        let next_step = "raise the node's CPU limit, stop other processes on its cores, or add cores \
             or nodes";
        find(AlarmKind::MediaOverload, problem, next_step);
    }
    if let Some(problem) = vitals.audio_failure {
        let next_step = "find the `audio.`, `conference.` and `media.` events in the node's log";
        find(AlarmKind::AudioFailing, problem, next_step);
    }
    if let Some(cause) = &vitals.recording_failure {
        let problem = format!("cannot store recordings in {cause}");
        let next_step = "free disk space, or check the bucket and its credentials";
        find(AlarmKind::RecordingStoreFailing, &problem, next_step);
    }
    if vitals.lacks_media_ports {
        let next_step = "widen `media.ports` in the node files, or add SIP addresses";
        find(AlarmKind::MediaPortsExhausted, "has found no free media ports for a call", next_step);
    }
    if vitals.refused_connections.at_total {
        let kind = AlarmKind::ConnectionsExhausted;
        find(kind, "refuses SIP connections because it has reached its limit", kind.remedy());
    }
    if let Some(source) = vitals.refused_connections.of_source {
        let kind = AlarmKind::SourceConnectionsExhausted;
        let problem = format!("refuses SIP connections from {source}, which has reached its limit");
        find(kind, &problem, kind.remedy());
    }
    if let Some(why @ Impairment::ApplyStalled) = local.impairment {
        find(AlarmKind::NodeImpaired, &why.to_string(), why.next_step());
    }
    if let Some(cause) = &vitals.push_failure {
        let problem = format!("cannot post push notifications: {cause}");
        find(
            AlarmKind::PushFailing,
            &problem,
            "check the webhook, and `url` and `token` in [push]",
        );
    }
    if vitals.is_config_behind {
        let next_step = "check the node's log for the reason, then upgrade the node or run `holdline config rollback`";
        find(
            ConfigMismatch,
            "is using an outdated version of the cluster configuration",
            next_step,
        );
    }
    let near =
        [(AlarmKind::ClockSkew, off_ms, CLOCK_OFF_MS), (AlarmKind::Flood, dropped, FLOOD_PER_S)];
    let near = near.into_iter().filter(|(_, value, threshold)| *value > threshold / 2);
    observation.unknown.extend(near.map(|(kind, ..)| kind.matcher(Some(&subject))));
    if let Some(stalls) = vitals.stalls.filter(StallVitals::keeps_alarm) {
        observation.found.extend(stalls.finding(node));
        observation.unknown.push(AlarmKind::NodeStalling.matcher(Some(&subject)));
    }
    observation
}

pub(crate) fn of_anomaly(subject: &str, cause: &str) -> Finding {
    let next_step =
        "run `holdline stats compare`, then route around the trunk or contact its operator";
    Anomaly.finding(subject, cause, next_step)
}

/// Returns one finding per kind. It names the first resource, and counts the other problems.
fn of_resources(node: NodeId, vitals: &NodeVitals) -> impl Iterator<Item = Finding> {
    let kinds = [
        (AlarmKind::ResourceUnusable, "cannot use", &vitals.unusable_resources),
        (
            AlarmKind::CertificateUnreadable,
            "cannot reload the certificate of",
            &vitals.unreadable_certificates,
        ),
    ];
    kinds.into_iter().filter_map(move |(kind, verb, problems)| {
        let (first, others) = problems.split_first()?;
        let more = match others.len() {
            0 => String::new(),
            count => format!(" (the node's log has {})", counted(count, "more problem")),
        };
        let cause = format!("node {node} {verb} {first}{more}");
        Some(kind.finding(
            &alarm_subject(Some(node)),
            &cause,
            "fix this on the node, or change the resource",
        ))
    })
}

pub(crate) fn of_trunk(trunk: &TrunkStatus, pop: &str) -> Option<Finding> {
    let name = &trunk.name;
    let health = trunk.health.as_ref()?;
    let why = match (&health.state, &trunk.resolves_to, health.reachability) {
        (TrunkState::Disabled | TrunkState::Unusable(_), ..) => return None,
        (_, Some(Err(error)), _) if error != NOT_RESOLVED_YET => format!("{UNRESOLVED}: {error}"),
        (TrunkState::Down { .. }, _, Reachability::Unreachable) => {
            "OPTIONS pings timed out or were rejected".into()
        }
        (TrunkState::Down { .. }, ..) => "calls failed, or it sent 503 with Retry-After".into(),
        (TrunkState::Up | TrunkState::Recovering(_), ..) => return None,
    };
    let cause = format!("trunk {name} ({}) is down from PoP {pop}: {why}", trunk.address);
    let next_step = format!("run `holdline trunk show {name}`, and contact the trunk's operator");
    Some(TrunkDown.finding(name, &cause, &next_step))
}

pub(crate) fn of_rejected(rejected: &holdline_stats::RejectedShare) -> Finding {
    let tenant = &rejected.mostly.tenant;
    let trunk = &rejected.mostly.trunk_in;
    let next_step = format!("run `holdline stats --tenant {tenant}` to see all reasons");
    AlarmKind::CallsRejected.finding(
        &format!("{tenant}/{trunk}"),
        &rejected.to_string(),
        &next_step,
    )
}

pub(crate) fn of_registration(trunk: &TrunkStatus) -> Option<Finding> {
    let mut all = trunk.registrations.iter().filter(|_| trunk.disabled_since.is_none());
    let (failed, why) =
        all.find_map(|registration| Some((registration, registration.failure.as_ref()?)))?;
    let name = &trunk.name;
    let aor = &failed.aor;
    let pop = failed.pop.as_ref().map(|pop| format!(" from PoP {pop}")).unwrap_or_default();
    let cause = format!("trunk {name} cannot register {aor}{pop}: {why}");
    let next_step =
        format!("run `holdline trunk show {name}`, and check the account with the carrier");
    Some(AlarmKind::TrunkRegistrationFailed.finding(name, &cause, &next_step))
}

/// Returns the trunk name and cause of each active `trunk_down` alarm.
fn trunks_down(table: &AlarmTable) -> impl Iterator<Item = (&str, &str)> {
    let all = table.active.iter().map(|alarm| &alarm.finding);
    all.filter(|finding| finding.key.kind == TrunkDown.as_str())
        .map(|finding| (&*finding.key.subject, &*finding.cause))
}

/// Conditions between two nodes, which the leader may not see itself.
const BETWEEN_NODES: [AlarmKind; 2] = [GossipUnreachable, RpcUnreachable];

const UNRESOLVED: &str = "its host name does not resolve";

const CERTIFICATE_MS: u64 = 14 * 86_400_000;
const CLOCK_OFF_MS: u64 = 1_000;
const FLOOD_PER_S: u64 = 100;
