//! An observation: what is wrong at one moment, and of what that is not known. The rest is well.
//!
//! What health judges is taken from [`crate::health`]. Each node reports what only it can see.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::alarm::{AlarmKey, AlarmMatcher, AlarmTable, Finding};
use holdline_model::{Millis, Name, NodeId};
use holdline_routing::{TrunkState, Reachability};
use serde::{Deserialize, Serialize};

use super::AlarmKind::{self, Anomaly, ConfigMismatch, GossipUnreachable, RpcUnreachable, TrunkDown};
use crate::cluster_api::{ClusterStatus, LocalStatus, TrunkStatus};
use crate::health::{self, Reason};
use crate::view::time;

/// What is wrong at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// Of several with one key the first counts.
    pub found: Vec<Finding>,
    /// Neither wrong nor well, unless it is found: nobody can tell, or it lies between two thresholds.
    pub unknown: Vec<AlarmMatcher>,
}

/// What a node measures of itself, besides [`LocalStatus`].
#[derive(Clone, Debug, Default)]
pub struct NodeVitals {
    /// The cluster's time.
    pub now: Millis,
    /// The files of the certificates in use, and when they expire.
    pub certificates: Vec<(String, Millis)>,
    /// Its disk is beyond the first watermark.
    pub is_disk_filling: bool,
    /// What its disk lacks for a snapshot that is due.
    pub snapshot_missing_bytes: u64,
    /// How far its machine's clock is ahead of the cluster's time.
    pub clock_ahead_ms: i64,
    /// Messages a second that its shield drops.
    pub dropped_per_s: u64,
    /// It sheds new calls.
    pub is_overloaded: bool,
    /// It acts by an older configuration than it has applied.
    pub is_config_behind: bool,
    /// Subject and sentence of the figures that have broken away; `None` while it catches up.
    pub breakaways: Option<Vec<(String, String)>>,
}

/// What a node tells the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    own: Observation,
    pop: Name,
    knows_figures: bool,
    /// Of the trunks that have an alarm: those that have answered, are disabled, or are gone.
    trunks_well: BTreeSet<String>,
    /// Of the same: those that are on trial.
    trunks_on_trial: BTreeSet<String>,
}

impl Observation {
    /// The whole cluster, by the facts of one node and the reports that it has.
    #[must_use]
    pub fn of_cluster(
        facts: &ClusterStatus,
        reports: &BTreeMap<NodeId, NodeReport>,
        table: &AlarmTable,
    ) -> Self {
        let mut all = Self { found: of_health(facts).collect(), unknown: Vec::new() };
        for member in &facts.members {
            let subject = subject(Some(member.node));
            if member.log_lag.is_none_or(|lag| lag > health::MAX_LOG_LAG / 2) {
                all.unknown.push(AlarmKind::ReplicationLag.matcher(Some(&subject)));
            }
            if let Some(report) = reports.get(&member.node) {
                all.found.extend_from_slice(&report.own.found);
                all.unknown.extend_from_slice(&report.own.unknown);
                continue;
            }
            all.unknown.push(AlarmMatcher { kind: None, subject: Some(subject) });
            // What a dead node saw of others matters no more.
            if member.alive {
                all.unknown.extend(BETWEEN_NODES.map(|kind| kind.matcher(None)));
                all.unknown.extend([TrunkDown, Anomaly].map(|kind| kind.matcher(None)));
            }
        }
        if !reports.values().any(|it| it.knows_figures) {
            all.unknown.push(Anomaly.matcher(None));
        }
        for (trunk, _) in trunks_down(table) {
            // The nodes of a site share a breaker's opening, but one without calls never ends its trial.
            let well = reports.values().filter(|it| it.trunks_well.contains(trunk));
            let well: BTreeSet<_> = well.map(|it| &it.pop).collect();
            let mut on_trial = reports.values().filter(|it| it.trunks_on_trial.contains(trunk));
            if well.is_empty() || on_trial.any(|it| !well.contains(&it.pop)) {
                all.unknown.push(TrunkDown.matcher(Some(trunk)));
            }
        }
        all
    }

    /// Whether nothing can be said of a key that is not found. So it is with the kinds of a newer program.
    pub(super) fn is_unknown(&self, key: &AlarmKey) -> bool {
        AlarmKind::from_word(&key.kind).is_none() || self.unknown.iter().any(|it| it.matches(key))
    }
}

impl NodeReport {
    /// That of the node whose facts these are.
    #[must_use]
    pub fn new(
        (facts, local): (&ClusterStatus, &LocalStatus),
        vitals: &NodeVitals,
        trunks: &[TrunkStatus],
        table: &AlarmTable,
    ) -> Self {
        let me = facts.members.iter().find(|member| member.node == local.node);
        let pop = me.map(|me| me.pop.clone()).unwrap_or_default();
        let mut report = Self { own: of_node(local, vitals), pop, ..Self::default() };
        let is_own = |it: &Finding| BETWEEN_NODES.iter().any(|kind| kind.as_str() == it.key.kind);
        report.own.found.extend(of_health(facts).filter(is_own));
        let down = trunks.iter().filter_map(|trunk| of_trunk(trunk, &report.pop));
        report.own.found.extend(down.take(AlarmTable::MAX_ACTIVE));
        // Every node tells of them: one that has just started has forgotten their baselines.
        report.knows_figures = vitals.breakaways.is_some();
        for (subject, cause) in vitals.breakaways.iter().flatten().take(AlarmTable::MAX_ACTIVE) {
            let next_step = "see holdline stats compare; route around it, or ask the carrier";
            report.own.found.push(Anomaly.finding(subject, cause, next_step));
        }
        for (name, cause) in trunks_down(table) {
            let trunk = trunks.iter().find(|trunk| trunk.name.as_str() == name);
            let health = trunk.map(|it| it.health.as_ref().map(|it| (&it.state, it.latency_ms)));
            match health {
                None | Some(Some((TrunkState::Disabled, _) | (TrunkState::Up, Some(_)))) => {
                    report.trunks_well.insert(name.to_owned());
                }
                // The name servers' answer is proof enough; without one it is found above.
                Some(Some((TrunkState::Up, None))) if cause.contains(UNRESOLVED) => {
                    report.trunks_well.insert(name.to_owned());
                }
                Some(Some((TrunkState::Recovering(_), _))) => {
                    report.trunks_on_trial.insert(name.to_owned());
                }
                // After a start every gate is open, although nothing was heard.
                Some(None | Some((TrunkState::Up | TrunkState::Down { .. }, _))) => {}
            }
        }
        report
    }
}

/// The reasons of health that are kinds of alarms: a drain, for one, is none.
fn of_health(facts: &ClusterStatus) -> impl Iterator<Item = Finding> {
    health::evaluate(facts, &[]).reasons.into_iter().filter_map(|reason| {
        let Reason { code, node, detail, next_step, .. } = reason;
        Some(AlarmKind::from_word(&code)?.finding(&subject(node.map(NodeId)), &detail, &next_step))
    })
}

fn of_node(local: &LocalStatus, vitals: &NodeVitals) -> Observation {
    let (node, subject, mut seen) = (local.node, subject(Some(local.node)), Observation::default());
    let mut find = |kind: AlarmKind, what: &str, next_step: &str| {
        seen.found.push(kind.finding(&subject, &format!("node {node} {what}"), next_step));
    };
    if let Some((file, end)) = vitals.certificates.iter().min_by_key(|(_, end)| *end) {
        let until = time::format(*end);
        let what = |verb| format!("has a certificate that {verb} at {until}: {file}");
        if end.since(vitals.now) < CERTIFICATE_MS {
            find(AlarmKind::CertificateExpiring, &what("expires"), health::RENEW);
        }
        if *end <= vitals.now {
            find(AlarmKind::CertificateExpired, &what("expired"), health::RENEW);
        }
    }
    let make_room = "make room on it, or keep fewer records: holdline cdr retention show";
    if vitals.is_disk_filling {
        let free = local.disk_free_bytes.map(|bytes| format!(": {} MiB are left", bytes >> 20));
        let what = format!("has a disk that is filling up{}", free.unwrap_or_default());
        find(AlarmKind::DiskSpaceLow, &what, make_room);
    }
    if let mib @ 1.. = vitals.snapshot_missing_bytes.div_ceil(1 << 20) {
        let what = format!("lacks at least {mib} MiB for a snapshot, and its log grows");
        find(AlarmKind::SnapshotPostponed, &what, make_room);
    }
    if local.disk_protected {
        find(AlarmKind::DiskFull, "admits no calls, because its disk is nearly full", make_room);
    }
    if local.addresses_missing + local.addresses_elsewhere > 0 {
        let what = "cannot bind a floating address, or another host has it, too";
        find(AlarmKind::VirtualIpUnavailable, what, "its log names the address; run holdline doctor");
    }
    let (off_ms, dropped) = (vitals.clock_ahead_ms.unsigned_abs(), vitals.dropped_per_s);
    if off_ms > CLOCK_OFF_MS {
        let way = if vitals.clock_ahead_ms > 0 { "ahead of" } else { "behind" };
        let what = format!("has a clock that is {off_ms} ms {way} the cluster's time");
        find(AlarmKind::ClockSkew, &what, "set it by NTP; calls go by the cluster's time meanwhile");
    }
    if dropped >= FLOOD_PER_S {
        let what = format!("drops {dropped} messages a second of banned or limited sources");
        find(AlarmKind::Flood, &what, "see holdline top sources, and block them upstream");
    }
    if vitals.is_overloaded {
        let next_step =
            "see holdline protection for what is slow, holdline top tenants for who calls";
        find(AlarmKind::Overload, "is overloaded, and answers new calls with 503", next_step);
    }
    if vitals.is_config_behind {
        let next_step = "its log says why: upgrade it, or holdline config rollback";
        find(ConfigMismatch, "acts by an old version of the configuration", next_step);
    }
    let near = [(AlarmKind::ClockSkew, off_ms, CLOCK_OFF_MS), (AlarmKind::Flood, dropped, FLOOD_PER_S)];
    let near = near.into_iter().filter(|(_, value, threshold)| *value > threshold / 2);
    seen.unknown.extend(near.map(|(kind, ..)| kind.matcher(Some(&subject))));
    seen
}

fn of_trunk(trunk: &TrunkStatus, pop: &str) -> Option<Finding> {
    let (name, health) = (&trunk.name, trunk.health.as_ref()?);
    let why = match (&health.state, &trunk.resolves_to, health.reachability) {
        (TrunkState::Disabled, ..) => return None,
        (_, Some(Err(error)), _) => format!("{UNRESOLVED}: {error}"),
        (TrunkState::Down { .. }, _, Reachability::Unreachable) => "it answers no OPTIONS".into(),
        (TrunkState::Down { .. }, ..) => "too many of its calls failed".into(),
        (TrunkState::Up | TrunkState::Recovering(_), ..) => return None,
    };
    let cause = format!("trunk {name} ({}) gets no calls from PoP {pop}: {why}", trunk.address);
    let next_step = format!("see holdline trunk show {name}, and ask the carrier");
    Some(TrunkDown.finding(name, &cause, &next_step))
}

/// Their names, and the causes of their alarms.
fn trunks_down(table: &AlarmTable) -> impl Iterator<Item = (&str, &str)> {
    let all = table.active.iter().map(|alarm| &alarm.finding);
    all.filter(|it| it.key.kind == TrunkDown.as_str()).map(|it| (&*it.key.subject, &*it.cause))
}

fn subject(node: Option<NodeId>) -> String {
    node.map_or_else(|| "cluster".to_owned(), |node| format!("node-{node}"))
}

/// What any node may see of another, and the leader not.
const BETWEEN_NODES: [AlarmKind; 2] = [GossipUnreachable, RpcUnreachable];

const UNRESOLVED: &str = "its name leads nowhere";

/// Health is yellow four days earlier.
const CERTIFICATE_MS: u64 = 10 * 86_400_000;
const CLOCK_OFF_MS: u64 = 1_000;
const FLOOD_PER_S: u64 = 100;
