//! Passes each query, from another node or from this one, to the component that serves it.

use std::pin::pin;
use std::sync::Arc;

use holdline_api::QuotaView;
use holdline_cluster::forward::Forwarder;
use holdline_delivery::{FeedKind, Outbox};
use holdline_runtime::{NodeRuntime, Replica, SearchCdrs};

use crate::components::Control;
use crate::health::queries::{GetAlarmReport, GetAlertReport, GetHealth};
use crate::queries::{
    AwaitConfig, AwaitTenants, AwaitTrunk, EraseTraces, GetDigest, GetPurgeProgress, GetQuotaUsage,
    GetSinkStates, GetSupportReport, ReadTraces, RunCheckup, ServeCall, SyncKeys, TestCall,
    ValidateConfig,
};

/// Registers the handler of each query. They serve until the node halts.
pub(crate) fn serve(
    runtime: &NodeRuntime,
    forwarder: &Forwarder,
    control: &Arc<Control>,
    outbox: Outbox,
) {
    let Control { calls, configuration, trunks, health, diagnostics, services, .. } = &**control;
    let outbox = Arc::new(outbox);
    forwarder
        .serve(calls, |calls, _, ServeCall(request)| async move { Ok(calls.serve(request).await) });
    forwarder.serve(control, |control, _, AwaitConfig(version)| async move {
        expedited(&control.replica, control.configuration.await_version(version)).await
    });
    forwarder.serve(configuration, |configuration, _, ValidateConfig(text)| async move {
        configuration.validator.validate_here(text).await
    });
    forwarder.serve(control, |control, _, AwaitTenants(revision)| async move {
        expedited(&control.replica, control.tenants.await_revision(revision)).await
    });
    forwarder.serve(trunks, |trunks, _, AwaitTrunk(trunk, enabled)| async move {
        trunks.await_state(&trunk, enabled).await
    });
    forwarder.serve(control, |control, _, GetAlarmReport()| async move {
        let report = control.alarm_report.borrow().clone().unwrap_or_default();
        Ok(report.with_readiness(&control.node.status()))
    });
    forwarder.serve(control, |control, _, GetAlertReport()| async move {
        let alerts =
            control.alarm_report.borrow().as_ref().map(|report| Arc::clone(&report.alerts));
        Ok(alerts.map(Arc::unwrap_or_clone))
    });
    forwarder.serve(&control.purger, |purger, _, GetPurgeProgress(floor)| async move {
        purger.own_progress(floor).await.map_err(|error| error.to_string())
    });
    forwarder.serve(control, |control, _, search: SearchCdrs| async move {
        control.replica.serve_search(search).await
    });
    forwarder.serve(control, |control, _, GetDigest(index)| async move {
        Ok(control.replica.state.digest(index))
    });
    forwarder.serve(health, |health, _, GetHealth()| async move { Ok(health.as_leader().await) });
    forwarder.serve(&outbox, |outbox, _, GetSinkStates()| async move {
        Ok(outbox.states(FeedKind::Sink))
    });
    forwarder.serve(&services.protection, |protection, _, GetQuotaUsage(tenant)| async move {
        let usage = protection.quotas.of(&tenant).usage(protection.clock.now());
        Ok(Some(QuotaView {
            max_commits_per_second: usage.rate.get(),
            commits_per_second: usage.commits_per_second,
            call_bytes: usage.bytes as u64,
            limited: usage.is_limited,
        }))
    });
    forwarder.serve(control, |control, from, SyncKeys(keys)| async move {
        control.keys.accept(from, &keys).await
    });
    forwarder.serve(&services.traces, |traces, _, ReadTraces(request)| async move {
        traces.read(request).await.map_err(|error| error.to_string())
    });
    forwarder.serve(control, |control, _, EraseTraces(number)| async move {
        control.services.protection.tops.erase(&number);
        control.services.traces.erase(number).await.map_err(|error| error.to_string())
    });
    forwarder.serve(diagnostics, |diagnostics, _, RunCheckup()| async move {
        Ok(diagnostics.host_checks.run().await)
    });
    forwarder.serve(diagnostics, |diagnostics, _, GetSupportReport()| async move {
        Ok(diagnostics.own_report())
    });
    forwarder.serve(diagnostics, |diagnostics, _, TestCall(name, order)| async move {
        Ok(diagnostics.test_calls.find_or_place(&name, order))
    });
    // The forwarder's references are weak, because most components hold the forwarder.
    let control = Arc::clone(control);
    runtime.spawn(async move {
        let _control = control;
        let _outbox = outbox;
        std::future::pending::<()>().await;
    });
}

/// Waits for `activation`, which completes when a committed change is active on this node. Unless it
/// already is, a read barrier makes the leader send the change at once instead of in its next batches.
async fn expedited<T>(replica: &Replica, activation: impl Future<Output = T>) -> T {
    let mut activation = pin!(activation);
    tokio::select! {
        biased;
        outcome = &mut activation => outcome,
        _ = replica.linearize() => activation.await,
    }
}
