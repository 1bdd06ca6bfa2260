//! The endpoint handlers, one file per resource, each with its OpenAPI annotations.
//!
//! Listing an endpoint in one of the three routers here serves, guards and documents it; a probe
//! must also be in `audience::PROBES`. Its path, role and types are declared in
//! [`holdline_api`].

mod alarms;
mod audit;
mod balance;
mod call;
mod call_control;
pub(crate) mod call_service;
mod calls;
mod cdr_export;
mod cdr_loss;
mod cdr_retention;
mod cdr_summary;
mod cdrs;
mod cluster;
mod config;
mod config_change;
mod config_resources;
pub(super) mod deck_import;
mod decks;
mod doctor;
mod events;
mod interim;
mod limits;
mod members;
mod node;
mod numbers;
mod privacy;
mod protection;
mod registrations;
mod route_tests;
mod sinks;
mod snapshot;
mod stats;
mod subscriptions;
mod tenants;
mod test_calls;
mod tokens;
mod traces;
mod trunk;
mod users;
mod webhooks;

use axum::http::{HeaderName, StatusCode};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::AdminOptions;

/// The response to a committed change, with its log index in a header.
type LoggedChange<T> = (StatusCode, [(HeaderName, String); 1], T);

/// The log index of a change. Changes take effect in index order, and a node reflects one once its
/// `applied_index` has reached it.
const LOG_INDEX: HeaderName = HeaderName::from_static("holdline-log-index");

/// Returns the probes for orchestrators. They need no token and never block.
pub(super) fn probes() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default().routes(routes!(node::livez)).routes(routes!(node::readyz))
}

/// Returns the endpoints that need no linearizable read: reads of local status, and changes that
/// are forwarded to the leader or spread by gossip.
pub(super) fn local_endpoints() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default()
        .routes(routes!(node::metrics))
        .routes(routes!(node::openapi))
        .routes(routes!(cluster::cluster_health))
        .routes(routes!(cluster::init))
        .routes(routes!(cluster::nodes))
        .routes(routes!(alarms::list))
        .routes(routes!(doctor::doctor))
        .routes(routes!(doctor::report))
        .routes(routes!(test_calls::show, test_calls::place))
        .routes(routes!(tokens::whoami))
        .routes(routes!(members::list, members::expect))
        .routes(routes!(members::remove))
        .routes(routes!(members::promote))
        .routes(routes!(members::demote))
        .routes(routes!(members::replace))
        .routes(routes!(members::transfer))
        .routes(routes!(members::pops))
        .routes(routes!(cluster::key))
        .routes(routes!(cluster::rotate_key))
        .routes(routes!(cluster::slots))
        .routes(routes!(protection::top))
        .routes(routes!(traces::list))
        .routes(routes!(traces::show))
        .routes(routes!(traces::pcap))
        .routes(routes!(protection::protection))
        .routes(routes!(protection::add_ban, protection::remove_ban))
        .routes(routes!(node::listeners))
        .routes(routes!(node::certificates))
}

/// Returns the endpoints that read or change replicated state. They are linearizable unless a GET
/// opts out ([`crate::consistency`]).
#[expect(clippy::too_many_lines, reason = "it is a list with one line per path")]
pub(super) fn linearizable_endpoints() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default()
        .routes(routes!(calls::list, call_control::create))
        .routes(routes!(call_control::hold))
        .routes(routes!(call_control::resume))
        .routes(routes!(call_control::transfer))
        .routes(routes!(call_control::redirect))
        .routes(routes!(call_control::digits))
        .routes(routes!(call::show, call::hang_up))
        .routes(routes!(events::listen))
        .routes(routes!(cdrs::list))
        .routes(routes!(interim::list))
        .routes(routes!(cdr_export::export))
        .routes(routes!(cdr_retention::show, cdr_retention::retain))
        .routes(routes!(cdr_retention::resume))
        .routes(routes!(cdr_retention::purge))
        .routes(routes!(cdr_loss::accept))
        .merge(sinks::router())
        .merge(webhooks::router())
        .merge(config_resources::webhooks::router())
        .routes(routes!(cdr_summary::show))
        .routes(routes!(stats::show))
        .routes(routes!(stats::compare))
        .routes(routes!(snapshot::back_up))
        .routes(routes!(config::show, config::replace))
        .routes(routes!(config::versions))
        .routes(routes!(route_tests::test))
        .routes(routes!(config::confirm))
        .routes(routes!(config::diff))
        .merge(config_resources::trunks::router())
        .merge(config_resources::groups::router())
        .merge(config_resources::routes::router())
        .merge(config_resources::applications::router())
        .merge(config_resources::barrings::router())
        .merge(config_resources::tenants::router())
        .routes(routes!(tenants::list))
        .routes(routes!(tenants::show))
        .routes(routes!(tenants::auth_token, tenants::rotate_auth_token))
        .routes(routes!(tenants::suspend_tenant))
        .routes(routes!(tenants::resume_tenant))
        .routes(routes!(tenants::suspend_user))
        .routes(routes!(tenants::resume_user))
        .routes(routes!(tenants::fraud_status))
        .merge(config_resources::fraud_rules::router())
        .merge(config_resources::domains::router())
        .routes(routes!(decks::list))
        .routes(routes!(decks::show, deck_import::put, decks::remove))
        .routes(routes!(decks::versions))
        .routes(routes!(decks::export))
        .routes(routes!(decks::rates))
        .routes(routes!(limits::show, limits::replace))
        .routes(routes!(limits::reset))
        .routes(routes!(balance::show))
        .routes(routes!(balance::list, balance::top_up))
        .merge(config_resources::concurrent_limits::router())
        .routes(routes!(numbers::list, numbers::import))
        .routes(routes!(numbers::export))
        .routes(routes!(numbers::show, numbers::put, numbers::remove))
        .routes(routes!(users::list))
        .routes(routes!(users::show, users::put, users::remove))
        .routes(routes!(registrations::list))
        .routes(routes!(registrations::show, registrations::remove))
        .routes(routes!(subscriptions::list))
        .routes(routes!(alarms::history))
        .routes(routes!(alarms::acknowledge))
        .routes(routes!(alarms::silence))
        .routes(routes!(alarms::unsilence))
        .routes(routes!(protection::bans))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::create_for_join))
        .routes(routes!(tokens::renew))
        .routes(routes!(tokens::revoke))
        .routes(routes!(privacy::export))
        .routes(routes!(privacy::erase))
        .routes(routes!(audit::list))
        .routes(routes!(audit::show, audit::retain))
        .routes(routes!(cluster::drain, cluster::undrain))
        .routes(routes!(trunk::list))
        .routes(routes!(trunk::show))
        .routes(routes!(trunk::disable, trunk::enable))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_change_catches_up_before_it_reads() {
        // These are forwarded to the leader or the named node, or spread by gossip, or precede the
        // cluster. All others are among the linearizable endpoints.
        let passed_on = [
            "/v1/members",
            "/v1/leader",
            "/v1/key",
            "/v1/bans",
            "/v1/nodes/{id}/test",
            "/v1/cluster/init",
        ];
        for (path, item) in super::local_endpoints().into_openapi().paths.paths {
            let is_change =
                [item.put, item.post, item.patch, item.delete].iter().any(Option::is_some);
            assert!(!is_change || passed_on.iter().any(|it| path.starts_with(it)), "{path}");
        }
    }
}
