//! Keeps this node's alarm report up to date, and exports the active alarms and the balances as metrics.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdline_guard::OverloadState;
use holdline_model::alarm::AlarmTable;
use holdline_model::balance::Account;
use holdline_model::{Millis, Money};
use holdline_switch::active_config::{NodeProblem, Resource};
use holdline_switch::protect::disk::DiskFill;
use holdline_telemetry::cgroup;
use holdline_transport::Tls;

use crate::admin_backend::api::NodeApi;
use crate::health::stalls::{self, Throttling};
use crate::health::{AlarmKind, NodeReport, NodeVitals, StallVitals, fraud};

pub(super) async fn run(
    api: Arc<NodeApi>,
    certificates: Vec<(PathBuf, Tls)>,
    watches_stalls: bool,
) {
    api.clock.wait_until_set().await;
    let count = || (api.clock.elapsed_ms(), api.protection.dropped.load(Ordering::Relaxed));
    let mut before = count();
    let mut throttling = Throttling::default();
    loop {
        let now = count();
        let dropped_per_s = (now.1 - before.1) * 1_000 / (now.0 - before.0).max(1);
        before = now;
        let stalls = watches_stalls.then(|| StallVitals {
            stalls: api.raft.stalls(stalls::WINDOW),
            throttled: throttling.update(Duration::from_millis(now.0), cgroup::throttled),
            lease: api.raft.lease_duration(),
        });
        let vitals = vitals(&api, &certificates, dropped_per_s, stalls);
        let mut report = std::pin::pin!(report(&api, &vitals));
        let in_time = tokio::time::timeout(STALE_AFTER, &mut report).await;
        let is_late = in_time.is_err();
        api.alarm_report.send_replace(in_time.unwrap_or_default());
        if is_late {
            // Wait for the pending read, so that reads do not pile up on a hung disk.
            report.await;
        }
        tokio::time::sleep(super::period(&api)).await;
    }
}

/// Builds the report. Returns `None` if the state cannot be read, so that the leader treats this
/// node's conditions as unknown.
async fn report(api: &NodeApi, vitals: &NodeVitals) -> Option<NodeReport> {
    let table = api.alarms().await.ok()?;
    export_metrics(&table);
    for (tenant, account) in api.balances().accounts().await.ok()? {
        export_account(&tenant, &account, api.clock.utc());
    }
    let now = api.clock.now();
    let fraud = api.read(move |state| state.limits(|it| fraud::findings(it, now))).await.ok()?;
    let trunks = api.trunks();
    let report =
        NodeReport::new((&api.status_without_calls(), &api.local()), vitals, &trunks, &table);
    Some(report.with_findings(fraud))
}

fn vitals(
    api: &NodeApi,
    certificates: &[(PathBuf, Tls)],
    dropped_per_s: u64,
    stalls: Option<StallVitals>,
) -> NodeVitals {
    let of_sip = api.certificates().into_iter().map(|it| (it.path, it.contents));
    let others = certificates.iter().flat_map(|(path, tls)| {
        tls.certificates().into_iter().map(move |contents| (path.clone(), contents))
    });
    let all = of_sip.chain(others);
    let (active, disabled) = (Arc::clone(&api.config.borrow()), api.state.disabled_trunks());
    let active_version = active.version;
    let describe = |problems: &[NodeProblem]| {
        let is_disabled = |it: &&NodeProblem| match &it.resource {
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
        problems.iter().filter(|it| !is_disabled(it)).map(ToString::to_string).collect()
    };
    NodeVitals {
        now: api.clock.utc(),
        certificates: all
            .map(|(path, it)| (path.display().to_string(), it.not_after.into()))
            .chain(active.stir.expiry().map(|(path, end)| (path.display().to_string(), end)))
            .collect(),
        is_disk_filling: api.fill.as_ref().is_some_and(|fill| *fill.borrow() >= DiskFill::Warn),
        snapshot_missing_bytes: api.raft.snapshot_missing_bytes(),
        clock_ahead_ms: api.clock.host_ahead_ms(),
        dropped_per_s,
        stalls,
        unusable_resources: describe(&active.problems),
        unreadable_certificates: describe(&active.unreadable_certificates),
        anomalies: api
            .stats
            .anomalies()
            .map(|all| all.iter().map(|it| (it.subject.to_string(), it.to_string())).collect()),
        rejected: api
            .stats
            .rejected_shares()
            .map(|all| over_thresholds(all, &active.shared.alarms)),
        addresses_missing_for: api.progress.borrow().addresses_missing_for(api.clock.monotonic()),
        media_failure: api.media.failure(api.clock.monotonic()),
        lacks_media_ports: api.media.is_exhausted(api.clock.monotonic()),
        push_failure: api.push.failure(),
        failing_applications: api.applications.failing(),
        is_overloaded: api.protection.overload().0 != OverloadState::Open,
        is_config_behind: api.state.config().is_some_and(|newest| newest.version > active_version),
    }
}

fn over_thresholds(
    all: Vec<holdline_stats::RejectedShare>,
    config: &holdline_config::AlarmsConfig,
) -> Vec<holdline_stats::RejectedShare> {
    let over = all.into_iter().filter(|it| {
        let holdline_stats::Ratio { part, whole } = it.share;
        (1..=part).contains(&config.rejected_calls) && part * 100 >= whole * config.rejected_percent
    });
    // Customers cause these alarms, so they must not crowd out the others.
    over.take(AlarmTable::MAX_ACTIVE / 8).collect()
}

fn export_metrics(table: &AlarmTable) {
    for kind in AlarmKind::ALL {
        let (kind, severity) = (kind.as_str(), kind.severity().as_str());
        let keys = table.active.iter().map(|alarm| &alarm.finding.key);
        let firing = keys.filter(|key| key.kind == kind && table.silenced_until(key).is_none());
        holdline_metrics::alarms_active(kind, severity).set(firing.count() as f64);
    }
    let cursors = table.receivers.values();
    let pending: u64 =
        cursors.clone().map(|it| table.last_event.saturating_sub(it.delivered)).sum();
    holdline_metrics::alarm_events_pending().set(pending as f64);
    holdline_metrics::alarm_events_dropped_total().absolute(cursors.map(|it| it.dropped).sum());
}

fn export_account(tenant: &str, account: &Account, utc: Millis) {
    let (tenant, units) = (|| tenant.to_owned(), |it: Money| it.0 as f64 / Money::ONE.0 as f64);
    let available = account.available(utc).map_or(f64::INFINITY, |(left, _)| units(left));
    holdline_metrics::tenant_balance(tenant()).set(units(account.balance()));
    holdline_metrics::tenant_available(tenant()).set(available);
    holdline_metrics::tenant_spent_today(tenant()).set(units(account.spent_on(utc)));
    holdline_metrics::tenant_calls_exhausted_total(tenant()).absolute(account.calls_exhausted);
}

/// If building a report takes longer than this, the previous one is withdrawn.
const STALE_AFTER: Duration = Duration::from_secs(5);
