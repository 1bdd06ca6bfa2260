//! Keeps this node's alarm report up to date, and exports the active alarms and the balances as metrics.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdline_guard::OverloadState;
use holdline_model::alarm::{AlarmTable, Finding};
use holdline_model::balance::Account;
use holdline_model::{Millis, Money};
use holdline_replica::Replica;
use holdline_switch::Switch;
use holdline_switch::active_config::{NodeProblem, Resource};
use holdline_switch::protect::disk::DiskFill;
use holdline_telemetry::cgroup;
use holdline_transport::Tls;
use tokio::sync::watch;

use crate::health::stalls::{self, Throttling};
use crate::health::{AlarmKind, NodeReport, NodeVitals, StallVitals, fraud};
use crate::health_monitor::accounts;
use crate::monitor::{ClusterMonitor, Listeners, NodeMonitor};
use crate::trunks::Trunks;

/// Checks the conditions that only this node can see.
pub(super) struct Reporter {
    pub(super) replica: Replica,
    /// Most of its components have a condition of their own.
    pub(super) switch: Switch,
    pub(super) node: Arc<NodeMonitor>,
    pub(super) cluster: Arc<ClusterMonitor>,
    pub(super) trunks: Arc<Trunks>,
    pub(super) listeners: Arc<Listeners>,
    /// The certificates in use other than those for SIP.
    pub(super) certificates: Vec<(PathBuf, Tls)>,
    pub(super) watches_stalls: bool,
}

impl Reporter {
    pub(super) async fn run(self, publish: watch::Sender<Option<NodeReport>>) {
        let Replica { raft, clock, .. } = &self.replica;
        clock.wait_until_set().await;
        let mut before_ms = clock.elapsed_ms();
        let mut dropped_before = self.switch.protection.dropped.load(Ordering::Relaxed);
        let mut throttling = Throttling::default();
        loop {
            let now_ms = clock.elapsed_ms();
            let dropped = self.switch.protection.dropped.load(Ordering::Relaxed);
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
            let period = self.switch.config.borrow().shared.alarms.period();
            tokio::time::sleep(period).await;
        }
    }

    /// Builds the report. Returns `None` if the state cannot be read, so that the leader treats this
    /// node's conditions as unknown.
    async fn report(&self, vitals: &NodeVitals) -> Option<NodeReport> {
        let table = self.replica.singleton::<AlarmTable>().await.ok()?;
        export_metrics(&table);
        for (tenant, account) in accounts(&self.replica).await.ok()? {
            export_account(&tenant, &account, self.replica.clock.utc());
        }
        let now = self.replica.clock.now();
        let fraud =
            self.replica.read(move |state| state.limits(|limits| fraud::findings(limits, now)));
        let fraud = fraud.await.ok()?;
        let trunks = self.trunks.status();
        let cluster = self.cluster.status_without_calls();
        let report = NodeReport::new(&cluster, &self.node.status(), vitals, &trunks, &table);
        let limited = self.switch.protection.quotas.limited(now);
        // Customers cause these alarms, so they must not crowd out the others.
        let limited = limited.iter().take(AlarmTable::MAX_ACTIVE / 8);
        let quotas = limited.map(|tenant| over_quota(tenant)).collect();
        Some(report.with_findings(fraud).with_findings(quotas))
    }

    fn vitals(&self, dropped_per_s: u64, stalls: Option<StallVitals>) -> NodeVitals {
        let Replica { raft, state, clock, .. } = &self.replica;
        let switch = &self.switch;
        let of_sip =
            self.listeners.certificates().into_iter().map(|file| (file.path, file.contents));
        let others = self.certificates.iter().flat_map(|(path, tls)| {
            tls.certificates().into_iter().map(move |contents| (path.clone(), contents))
        });
        let all = of_sip.chain(others);
        let active = Arc::clone(&switch.config.borrow());
        let disabled = state.disabled_trunks();
        let active_version = active.version;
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
            is_disk_filling: switch
                .fill
                .as_ref()
                .is_some_and(|fill| *fill.borrow() >= DiskFill::Warn),
            snapshot_missing_bytes: raft.snapshot_missing_bytes(),
            clock_ahead_ms: clock.host_ahead_ms(),
            dropped_per_s,
            stalls,
            unusable_resources: describe(&active.problems),
            unreadable_certificates: describe(&active.unreadable_certificates),
            anomalies: switch.stats.anomalies().map(|all| {
                all.iter()
                    .map(|anomaly| (anomaly.subject.to_string(), anomaly.to_string()))
                    .collect()
            }),
            rejected: switch
                .stats
                .rejected_shares()
                .map(|all| over_thresholds(all, &active.shared.alarms)),
            addresses_missing_for: switch
                .progress
                .borrow()
                .addresses_missing_for(clock.monotonic()),
            media_failure: switch.media.failure(clock.monotonic()),
            is_media_overloaded: switch.media.is_overloaded(),
            lacks_media_ports: switch.media.is_exhausted(clock.monotonic()),
            push_failure: switch.push.failure(),
            failing_applications: switch.applications.failing(),
            is_overloaded: switch.protection.overload().0 != OverloadState::Open,
            is_config_behind: state.config().is_some_and(|newest| newest.version > active_version),
        }
    }
}

fn over_quota(tenant: &str) -> Finding {
    let cause =
        format!("tenant \"{tenant}\" is over its quota, so its work is rejected or delayed");
    let next_step = format!("run `holdline tenant show {tenant}`");
    AlarmKind::TenantOverQuota.finding(tenant, &cause, &next_step)
}

fn over_thresholds(
    all: Vec<holdline_stats::RejectedShare>,
    config: &holdline_config::AlarmsConfig,
) -> Vec<holdline_stats::RejectedShare> {
    let over = all.into_iter().filter(|rejected| {
        let holdline_stats::Ratio { part, whole } = rejected.share;
        (1..=part).contains(&config.rejected_calls) && part * 100 >= whole * config.rejected_percent
    });
    // Customers cause these alarms, so they must not crowd out the others.
    over.take(AlarmTable::MAX_ACTIVE / 8).collect()
}

fn export_metrics(table: &AlarmTable) {
    for kind in AlarmKind::ALL {
        let severity = kind.severity().as_str();
        let kind = kind.as_str();
        let keys = table.active.iter().map(|alarm| &alarm.finding.key);
        let firing = keys.filter(|key| key.kind == kind && table.silenced_until(key).is_none());
        holdline_metrics::alarms_active(kind, severity).set(firing.count() as f64);
    }
    let cursors = table.receivers.values();
    let pending: u64 =
        cursors.clone().map(|cursor| table.last_event.saturating_sub(cursor.delivered)).sum();
    holdline_metrics::alarm_events_pending().set(pending as f64);
    holdline_metrics::alarm_events_dropped_total()
        .absolute(cursors.map(|cursor| cursor.dropped).sum());
}

fn export_account(tenant: &str, account: &Account, utc: Millis) {
    let tenant = || tenant.to_owned();
    let units = |amount: Money| amount.0 as f64 / Money::ONE.0 as f64;
    let available = account.available(utc).map_or(f64::INFINITY, |(left, _)| units(left));
    holdline_metrics::tenant_balance(tenant()).set(units(account.balance()));
    holdline_metrics::tenant_available(tenant()).set(available);
    holdline_metrics::tenant_spent_today(tenant()).set(units(account.spent_on(utc)));
    holdline_metrics::tenant_calls_exhausted_total(tenant()).absolute(account.calls_exhausted);
}

/// If building a report takes longer than this, the previous one is withdrawn.
const STALE_AFTER: Duration = Duration::from_secs(5);
