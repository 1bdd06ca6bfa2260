//! Serves the queries of other nodes, and those that this node sends to itself.

use std::sync::Arc;

use crate::admin_backend::api::NodeApi;
use crate::admin_backend::diagnostics::report;
use crate::admin_backend::health;
use crate::outbox::FeedKind;
use crate::queries::{
    AwaitConfig, AwaitTrunk, EraseTraces, GetAlarmReport, GetHealth, GetSinkStates,
    GetSupportReport, ReadTraces, RunCheckup, ServeCall, SyncKeys, TestCall, ValidateConfig,
};

/// Registers the handler of each query. They serve for as long as `api` exists.
pub(crate) fn serve(api: &Arc<NodeApi>) {
    let node = &api.forwarder;
    node.serve(api, |api, _, ServeCall(request)| async move { Ok(api.serve_call(request).await) });
    node.serve(api, |api, _, AwaitConfig(version)| async move { api.await_config(version).await });
    node.serve(api, |api, _, AwaitTrunk(trunk, enabled)| async move {
        api.await_trunk(&trunk, enabled).await
    });
    node.serve(api, |api, _, ValidateConfig(text)| async move { api.validate_here(text).await });
    node.serve(api, |api, _, GetAlarmReport()| async move {
        Ok(api.alarm_report().unwrap_or_default().with_readiness(&api.local()))
    });
    node.serve(api, |api, _, GetHealth()| async move { Ok(health::as_leader(&api).await) });
    node.serve(api, |api, _, GetSinkStates()| async move { Ok(api.outbox.states(FeedKind::Sink)) });
    node.serve(api, |api, from, SyncKeys(keys)| async move { api.keys.accept(from, &keys).await });
    node.serve(api, |api, _, ReadTraces(request)| async move {
        api.traces.read(request).await.map_err(|error| error.to_string())
    });
    node.serve(api, |api, _, EraseTraces(number)| async move {
        api.traces.erase(number).await.map_err(|error| error.to_string())
    });
    node.serve(api, |api, _, RunCheckup()| async move { Ok(api.diagnostics.checkup(&api).await) });
    node.serve(
        api,
        |api, _, GetSupportReport()| async move { Ok(report(&api.diagnostics.metrics)) },
    );
    node.serve(api, |api, _, TestCall(name, order)| async move {
        Ok(api.diagnostics.test_calls.find_or_place(&api, &name, order))
    });
}
