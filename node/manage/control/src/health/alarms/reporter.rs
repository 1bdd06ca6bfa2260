//! Keeps this node's alarm report up to date, and exports the active alarms and the open alerts as metrics.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::Concern;
use holdline_model::alarm::AlarmTable;
use holdline_protect::disk::DiskFill;
use holdline_routing::TrunkRole;
use holdline_runtime::Replica;
use holdline_runtime::active_config::{NodeProblem, Resource};
use holdline_runtime::switch_handle::SwitchHandle;
use holdline_telemetry::cgroup;
use holdline_transport::Tls;
use tokio::sync::watch;

use super::customers::{self, Owners};
use crate::health::monitor::{ClusterMonitor, Listeners, NodeMonitor, TrunkMonitor};
use crate::health::rules::stalls::{self, Throttling};
use crate::health::rules::{AlarmKind, NodeReport, NodeVitals, StallVitals};
use crate::services::Services;

/// Checks the conditions that only this node can see.
pub(crate) struct Reporter {
    pub(crate) replica: Replica,
    /// Most of them have a condition of their own.
    pub(crate) services: Services,
    pub(crate) switch: Arc<dyn SwitchHandle>,
    pub(crate) node: Arc<NodeMonitor>,
    pub(crate) cluster: Arc<ClusterMonitor>,
    pub(crate) trunks: Arc<TrunkMonitor>,
    pub(crate) listeners: Arc<Listeners>,
    /// The certificates in use other than those for SIP.
    pub(crate) certificates: Vec<(PathBuf, Tls)>,
    pub(crate) watches_stalls: bool,
}

impl Reporter {
    pub(crate) async fn run(self, publish: watch::Sender<Option<NodeReport>>) {
        let Replica { raft, clock, .. } = &self.replica;
        clock.wait_until_set().await;
        let mut before_ms = clock.elapsed_ms();
        let mut dropped_before = self.services.protection.status().dropped;
        let mut throttling = Throttling::default();
        loop {
            let now_ms = clock.elapsed_ms();
            let dropped = self.services.protection.status().dropped;
            let dropped_per_s = (dropped - dropped_before) * 1_000 / (now_ms - before_ms).max(1);
            before_ms = now_ms;
            dropped_before = dropped;
            let stalls = self.watches_stalls.then(|| StallVitals {
                stalls: raft.stalls(stalls::WINDOW),
                throttled: throttling.update(Duration::from_millis(now_ms), cgroup::throttled),
                lease: raft.lease_duration(),
            });
            let vitals = self.vitals(dropped_per_s, stalls);
            let mut report = std::pin::pin!(self.report(&vitals));
            let in_time = tokio::time::timeout(STALE_AFTER, &mut report).await;
            let is_late = in_time.is_err();
            publish.send_replace(in_time.unwrap_or_default());
            if is_late {
                // Wait for the pending read, so that reads do not pile up on a hung disk.
                report.await;
            }
            let period = self.services.config.borrow().shared.alarms.period();
            tokio::time::sleep(period).await;
        }
    }

    /// Builds the report. Returns `None` if the state cannot be read, so that the leader treats this
    /// node's conditions as unknown.
    async fn report(&self, vitals: &NodeVitals) -> Option<NodeReport> {
        let table = self.replica.singleton::<AlarmTable>().await.ok()?;
        export_metrics(&table);
        let active = Arc::clone(&self.services.config.borrow());
        let cluster = self.cluster.status_without_calls();
        let (of_customers, carriers): (Vec<_>, Vec<_>) =
            self.trunks.tracked().into_iter().partition(|trunk| trunk.role == TrunkRole::Customer);
        let report = NodeReport::new(&cluster, &self.node.status(), vitals, &carriers, &table);
        let me = cluster.members.iter().find(|member| member.node == self.replica.node);
        let pop = me.map(|me| me.pop.clone()).unwrap_or_default();
        let clock = &self.replica.clock;
        Some(report.with_alerts(customers::report(
            &self.services,
            &active,
            &of_customers,
            &pop,
            clock,
        )))
    }

    fn vitals(&self, dropped_per_s: u64, stalls: Option<StallVitals>) -> NodeVitals {
        let Replica { raft, state, clock, .. } = &self.replica;
        let services = &self.services;
        let stats = services.stats.status();
        let media = services.media.current(clock.monotonic());
        let of_sip =
            self.listeners.certificates().into_iter().map(|file| (file.path, file.contents));
        let others = self.certificates.iter().flat_map(|(path, tls)| {
            tls.certificates().into_iter().map(move |contents| (path.clone(), contents))
        });
        let all = of_sip.chain(others);
        let active = Arc::clone(&services.config.borrow());
        let disabled = state.disabled_trunks();
        let active_version = active.version;
        let owners = Owners(&active);
        let describe = |problems: &[NodeProblem]| {
            let is_disabled = |problem: &&NodeProblem| match &problem.resource {
                Resource::Trunk(name) => disabled.since(name).is_some(),
                Resource::Deck(_)
                | Resource::Receiver(_)
                | Resource::Sink(_)
                | Resource::Webhook(_)
                | Resource::Collector(_)
                | Resource::CallApi
                | Resource::Push
                | Resource::Recording
                | Resource::Stir => false,
            };
            problems
                .iter()
                .filter(|problem| !is_disabled(problem))
                .map(ToString::to_string)
                .collect()
        };
        NodeVitals {
            now: clock.utc(),
            certificates: all
                .map(|(path, contents)| (path.display().to_string(), contents.not_after.into()))
                .chain(active.stir.expiry().map(|(path, end)| (path.display().to_string(), end)))
                .collect(),
            is_disk_filling: services
                .fill
                .as_ref()
                .is_some_and(|fill| *fill.borrow() >= DiskFill::Warn),
            snapshot_missing_bytes: raft.snapshot_missing_bytes(),
            clock_ahead_ms: clock.host_ahead_ms(),
            dropped_per_s,
            stalls,
            unusable_resources: describe(&active.problems),
            unreadable_certificates: describe(&active.unreadable_certificates),
            anomalies: stats.anomalies.map(|all| {
                all.iter()
                    .filter(|anomaly| owners.is_platform_anomaly(anomaly))
                    .map(|anomaly| (anomaly.subject.to_string(), anomaly.to_string()))
                    .collect()
            }),
            rejected: stats.rejected_shares.map(|mut all| {
                all.retain(|rejected| owners.is_platform(rejected));
                customers::over_thresholds(all, &active.shared.alarms)
            }),
            addresses_missing_for: self
                .switch
                .progress()
                .borrow()
                .addresses_missing_for(clock.monotonic()),
            media_failure: media.failure,
            is_media_overloaded: media.is_overloaded,
            audio_failure: media
                .audio_failure
                .or_else(|| services.recordings.transcription_failure()),
            lacks_media_ports: media.lacks_ports,
            refused_connections: (services.ports.streams())
                .map(holdline_transport::Streams::refusals)
                .unwrap_or_default(),
            recording_failure: services.recordings.failure(),
            push_failure: self.switch.status().push_failure,
            is_overloaded: services.protection.status().is_overloaded,
            is_config_behind: state.config().is_some_and(|newest| newest.version > active_version),
        }
    }
}

fn export_metrics(table: &AlarmTable) {
    for kind in AlarmKind::ALL {
        let name = kind.as_str();
        if kind.concern() != Concern::Tenant {
            let keys = table.active.iter().map(|alarm| &alarm.finding.key);
            let firing = keys.filter(|key| key.kind == name && table.silenced_until(key).is_none());
            holdline_metrics::alarms_active(name, kind.severity().as_str())
                .set(firing.count() as f64);
        }
        if kind.concern() != Concern::Platform {
            let open = table.open_alerts.get(name).copied().unwrap_or(0);
            holdline_metrics::alerts_open(name).set(open as f64);
        }
    }
    // A receiver may take long over thousands of alerts, which is not a fault.
    let cursors = table.platform.receivers.values();
    let pending: u64 = cursors.clone().map(|cursor| table.platform.pending(cursor)).sum();
    holdline_metrics::alarm_events_pending().set(pending as f64);
    let cursors = cursors.chain(table.customers.receivers.values());
    holdline_metrics::alarm_events_dropped_total()
        .absolute(cursors.map(|cursor| cursor.dropped).sum());
}

/// If building a report takes longer than this, the previous one is withdrawn.
const STALE_AFTER: Duration = Duration::from_secs(5);
