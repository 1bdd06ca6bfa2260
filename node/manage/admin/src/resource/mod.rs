//! The resources, one file each. A file implements the handler trait that `node/platform/api` declares for
//! the resource, on a type that holds only the handles that it uses.

mod alarm;
mod audit;
mod balance;
pub(crate) mod call;
pub(crate) mod call_control;
pub(crate) mod cdr;
mod cdr_comparison;
mod cdr_summary;
mod cdr_upload;
mod cluster;
pub(crate) mod conference;
mod config;
pub(crate) mod config_resource;
mod deck;
mod deck_changes;
mod diagnostics;
mod event;
mod fraud;
mod key;
mod limits;
mod listener;
mod member;
mod node;
pub(crate) mod number;
mod privacy;
mod progress;
mod prompt;
mod protection;
pub(crate) mod recording;
mod rerate;
mod retention;
mod route;
mod sink;
mod slot;
mod snapshot;
mod stats;
mod subscription;
mod tenant;
mod tenant_file;
mod test_call;
mod token;
mod trace;
mod trunk;
pub(crate) mod user;
mod user_file;
mod user_import;
mod webhook;

use holdline_api as api;

use crate::AdminOptions;
use crate::dispatch::Route;
use crate::file_import::FileImports;
use crate::pool::Pools;

/// Returns the routes of all resources.
pub(crate) fn routes(options: &AdminOptions, pools: &Pools) -> Vec<Route> {
    let control = &*options.control;
    let imports = FileImports::new(options.limits.head_timeout, control.replica.progress.clone());
    let mut routes = Vec::new();
    routes.extend(api::AlarmApi::routes(alarm::Alarms::new(control)));
    routes.extend(api::AuditApi::routes(audit::Audit::new(control)));
    routes.extend(api::BalanceApi::routes(balance::Balances::new(control)));
    routes.extend(api::CallApi::routes(call::Calls::new(control)));
    routes.extend(api::CallControlApi::routes(call_control::CallControl::new(control)));
    routes.extend(api::CdrApi::routes(cdr::Cdrs::new(control, options.limits)));
    routes.extend(api::CdrSummaryApi::routes(cdr_summary::CdrSummaries::new(control)));
    routes.extend(api::ClusterApi::routes(cluster::Cluster::new(control)));
    routes.extend(api::ConferenceApi::routes(conference::Conferences::new(control)));
    routes.extend(api::ConfigApi::routes(config::ConfigDocument::new(control)));
    routes.extend(api::DeckApi::routes(deck::RateDecks::new(control, imports.clone())));
    routes.extend(api::DiagnosticsApi::routes(diagnostics::Doctor::new(control)));
    routes.extend(api::EventApi::routes(event::Events::new(control, pools.streams.clone())));
    routes.extend(api::FraudApi::routes(fraud::FraudControl::new(control)));
    routes.extend(api::KeyApi::routes(key::Keys::new(control)));
    routes.extend(api::LimitsApi::routes(limits::Limits::new(control)));
    routes.extend(api::ListenerApi::routes(listener::SipListeners::new(control)));
    routes.extend(api::LocalNodeApi::routes(node::LocalNode::new(control)));
    routes.extend(api::MemberApi::routes(member::Members::new(control)));
    routes.extend(api::NumberApi::routes(number::Numbers::new(control, imports.clone())));
    routes.extend(api::PrivacyApi::routes(privacy::Privacy::new(control)));
    routes
        .extend(api::ProgressApi::routes(progress::NodeProgress(control.replica.progress.clone())));
    routes.extend(api::PromptApi::routes(prompt::Prompts::new(control)));
    routes.extend(api::ProtectionApi::routes(protection::NodeProtection::new(control)));
    let recordings = recording::Recordings::new(control, pools.downloads.clone());
    routes.extend(api::RecordingApi::routes(recordings));
    routes.extend(api::RerateApi::routes(rerate::Rerates::new(control, imports.clone())));
    routes.extend(api::RetentionApi::routes(retention::Retention::new(control)));
    routes.extend(api::RouteApi::routes(route::RouteTests::new(control)));
    routes.extend(api::SinkApi::routes(sink::Sinks::new(control)));
    routes.extend(api::SlotApi::routes(slot::Slots::new(control)));
    routes
        .extend(api::SnapshotApi::routes(snapshot::Snapshots::new(control, pools.backups.clone())));
    routes.extend(api::StatsApi::routes(stats::Statistics::new(control)));
    routes.extend(api::SubscriptionApi::routes(subscription::Subscriptions::new(control)));
    routes.extend(api::TenantApi::routes(tenant::TenantStates::new(control, imports.clone())));
    routes.extend(api::TestCallApi::routes(test_call::TestCalls::new(control)));
    routes.extend(api::TokenApi::routes(token::Tokens::new(control)));
    routes.extend(api::TraceApi::routes(trace::Traces::new(control)));
    routes.extend(api::TrunkApi::routes(trunk::TrunkStates::new(control)));
    routes.extend(api::UserApi::routes(user::Users::new(control)));
    routes.extend(api::UserImportApi::routes(user_import::UserImports::new(control, imports)));
    routes.extend(api::WebhookApi::routes(webhook::Webhooks::new(control)));
    routes.extend(config_resource::routes(control));
    routes
}

#[cfg(test)]
mod tests {
    use axum::http::Method;
    use holdline_api::Consistency;

    #[test]
    fn every_change_catches_up_before_it_reads() {
        // These are forwarded to the leader or the named node, or spread by gossip, or precede the
        // cluster. All others are linearizable.
        let passed_on = [
            "/v1/members",
            "/v1/leader",
            "/v1/key",
            "/v1/bans",
            "/v1/nodes/{id}/test",
            "/v1/cluster/init",
        ];
        for operation in holdline_api::operations() {
            let path = operation.endpoint.path;
            let is_local_change = operation.consistency == Consistency::Local
                && operation.endpoint.method != Method::GET;
            let is_passed_on = passed_on.iter().any(|prefix| path.starts_with(prefix));
            assert!(!is_local_change || is_passed_on, "{path}");
        }
    }
}
