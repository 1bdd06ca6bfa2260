//! The endpoints, one subject a file: what each takes, does and answers, with its part of the document.
//!
//! An endpoint is served, guarded and documented by being in one of the three lists here; a probe is
//! also named in `routes::PROBES`. What only its
//! own file answers lies in that file; what several answer with is in [`crate::view`].

mod alarms;
mod audit;
mod bans;
mod call;
mod calls;
pub(super) mod cdr_export;
mod cdr_keeping;
mod cdrs;
mod cdrs_reverse;
mod certificates;
mod cluster_health;
mod config;
mod config_change;
mod config_things;
pub(super) mod deck_import;
mod decks;
mod doctor;
mod drain;
mod key;
mod limits;
mod listeners;
mod livez;
mod members;
mod metrics;
mod nodes;
mod openapi;
mod pops;
mod protection;
mod readyz;
mod registrations;
mod route_tests;
mod slots;
pub(super) mod snapshot;
mod stats;
mod test_calls;
mod tokens;
mod top;
mod traces;
mod trunk;
mod trunks;
pub(super) mod users;

pub use cdr_keeping::{CdrKeepingView, CdrSinkView, PurgedView};
pub use config::{ConfigBody, ConfigChangedView, ConfigDiffView, ConfigView};
pub use config_things::ResourceView;
pub use deck_import::DeckChangedView;
pub use doctor::{DoctorView, FindingView, NodeReportView};
pub use key::KeyView;
pub use listeners::ListenerView;
pub use members::{MembershipChangeView, MemberChangeView, MemberView, MembersView, ToleranceView};
pub use pops::{PopView, PopsView, RoundTripView};
pub use route_tests::{RouteTargetView, RouteTestBody, RouteTestView};
pub use test_calls::{TestCallBody, TestCallView};
pub use tokens::{IdentityView, TokenView};
pub use trunk::TrunkDetailView;

use axum::http::{HeaderName, StatusCode};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::AdminOptions;

/// The answer to a change that is committed, with the entry of the log that holds it.
type LoggedChange<T> = (StatusCode, [(HeaderName, String); 1], T);

/// Which entry of the log a change is: changes took effect in the order of their entries, and a node whose
/// `applied_index` has come so far shows it.
const LOG_INDEX: HeaderName = HeaderName::from_static("holdline-log-index");

/// What an orchestrator asks, without a token and without waiting for anything.
pub(super) fn probes() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default().routes(routes!(livez::livez)).routes(routes!(readyz::readyz))
}

/// What whoever is asked answers from what it knows, and changes that it passes on as they are: to the
/// leader, which looks for itself, or by gossip.
pub(super) fn of_any_node() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default()
        .routes(routes!(metrics::metrics))
        .routes(routes!(openapi::openapi))
        .routes(routes!(cluster_health::cluster_health))
        .routes(routes!(nodes::list))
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
        .routes(routes!(pops::list))
        .routes(routes!(key::show))
        .routes(routes!(key::exchange))
        .routes(routes!(slots::list))
        .routes(routes!(top::top))
        .routes(routes!(traces::list))
        .routes(routes!(traces::show))
        .routes(routes!(traces::pcap))
        .routes(routes!(protection::protection))
        .routes(routes!(bans::add, bans::remove))
        .routes(routes!(listeners::list))
        .routes(routes!(certificates::list))
}

/// What reads and changes replicated state. All goes by everything that was committed before, unless a
/// GET says otherwise ([`crate::consistency`]).
pub(super) fn of_the_cluster() -> OpenApiRouter<AdminOptions> {
    OpenApiRouter::default()
        .routes(routes!(calls::list))
        .routes(routes!(call::show, call::hang_up))
        .routes(routes!(cdrs::list))
        .routes(routes!(cdr_export::export))
        .routes(routes!(cdr_keeping::show, cdr_keeping::retain))
        .routes(routes!(cdr_keeping::purge))
        .routes(routes!(cdr_keeping::sink, cdr_keeping::set_cursor, cdr_keeping::remove))
        .routes(routes!(stats::show))
        .routes(routes!(stats::compare))
        .routes(routes!(snapshot::back_up))
        .routes(routes!(config::show, config::replace))
        .routes(routes!(config::versions))
        .routes(routes!(route_tests::test))
        .routes(routes!(config::confirm))
        .routes(routes!(config::diff))
        .merge(config_things::trunks::router())
        .merge(config_things::groups::router())
        .merge(config_things::routes::router())
        .merge(config_things::barrings::router())
        .merge(config_things::tenants::router())
        .merge(config_things::domains::router())
        .routes(routes!(decks::list))
        .routes(routes!(decks::show, deck_import::put, decks::remove))
        .routes(routes!(decks::rates))
        .routes(routes!(limits::show, limits::replace))
        .routes(routes!(limits::reset))
        .merge(config_things::concurrent_limits::router())
        .routes(routes!(users::list))
        .routes(routes!(users::show, users::put, users::remove))
        .routes(routes!(registrations::list))
        .routes(routes!(registrations::show, registrations::remove))
        .routes(routes!(alarms::history))
        .routes(routes!(alarms::acknowledge))
        .routes(routes!(alarms::silence))
        .routes(routes!(alarms::unsilence))
        .routes(routes!(bans::list))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::renew))
        .routes(routes!(tokens::revoke))
        .routes(routes!(audit::list))
        .routes(routes!(audit::show, audit::retain))
        .routes(routes!(drain::drain, drain::undrain))
        .routes(routes!(trunks::list))
        .routes(routes!(trunk::show))
        .routes(routes!(trunk::disable, trunk::enable))
}
