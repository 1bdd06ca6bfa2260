//! The endpoints, each next to its query, body and response types.

mod alarm;
mod audit;
mod balance;
mod call;
mod call_control;
mod cdr;
mod cdr_csv;
mod cdr_summary;
mod cluster;
mod conference;
mod config;
mod config_resource;
mod deck;
mod diagnostics;
mod event;
mod fraud;
mod key;
mod limits;
mod listener;
mod media;
mod member;
mod node;
mod number;
mod privacy;
mod progress;
mod prompt;
mod protection;
mod recording;
mod rerate;
mod retention;
mod route;
mod segment;
mod sink;
mod slot;
mod snapshot;
mod stats;
mod subscription;
mod tenant;
mod test_call;
mod token;
mod trace;
mod trunk;
mod user;
mod user_import;
mod webhook;

pub use alarm::*;
pub use audit::*;
pub use balance::*;
pub use call::*;
pub use call_control::*;
pub use cdr::*;
pub use cdr_csv::*;
pub use cdr_summary::*;
pub use cluster::*;
pub use conference::*;
pub use config::*;
pub use config_resource::*;
pub use deck::*;
pub use diagnostics::*;
pub use event::*;
pub use fraud::*;
pub use key::*;
pub use limits::*;
pub use listener::*;
pub use media::*;
pub use member::*;
pub use node::*;
pub use number::*;
pub use privacy::*;
pub use progress::*;
pub use prompt::*;
pub use protection::*;
pub use recording::*;
pub use rerate::*;
pub use retention::*;
pub use route::*;
pub use segment::*;
pub use sink::*;
pub use slot::*;
pub use snapshot::*;
pub use stats::*;
pub use subscription::*;
pub use tenant::*;
pub use test_call::*;
pub use token::*;
pub use trace::*;
pub use trunk::*;
pub use user::*;
pub use user_import::*;
pub use webhook::*;

use axum::http::Method;

use crate::endpoint::Endpoint;
use crate::operation::Operation;
use crate::rights::AuditRule::{Change, Read};
use crate::rights::{ADMIN, Right, TenantScope};

/// Returns the declarations of all endpoints.
pub fn operations() -> impl Iterator<Item = &'static Operation> {
    const RESOURCES: &[&[Operation]] = &[
        alarm::OPERATIONS,
        audit::OPERATIONS,
        balance::OPERATIONS,
        call::OPERATIONS,
        call_control::OPERATIONS,
        cdr::OPERATIONS,
        cdr_summary::OPERATIONS,
        cluster::OPERATIONS,
        conference::OPERATIONS,
        config::OPERATIONS,
        deck::OPERATIONS,
        diagnostics::OPERATIONS,
        event::OPERATIONS,
        fraud::OPERATIONS,
        key::OPERATIONS,
        limits::OPERATIONS,
        listener::OPERATIONS,
        member::OPERATIONS,
        node::OPERATIONS,
        number::OPERATIONS,
        privacy::OPERATIONS,
        progress::OPERATIONS,
        prompt::OPERATIONS,
        protection::OPERATIONS,
        recording::OPERATIONS,
        rerate::OPERATIONS,
        retention::OPERATIONS,
        route::OPERATIONS,
        sink::OPERATIONS,
        slot::OPERATIONS,
        snapshot::OPERATIONS,
        stats::OPERATIONS,
        subscription::OPERATIONS,
        tenant::OPERATIONS,
        test_call::OPERATIONS,
        token::OPERATIONS,
        trace::OPERATIONS,
        trunk::OPERATIONS,
        user::OPERATIONS,
        user_import::OPERATIONS,
        webhook::OPERATIONS,
    ];
    let in_configuration = ResourceKind::ALL.into_iter().flat_map(ResourceKind::operations);
    RESOURCES.iter().copied().flatten().chain(in_configuration)
}

/// Returns all endpoints.
pub fn endpoints() -> impl Iterator<Item = Endpoint> {
    operations().map(|operation| operation.endpoint.clone())
}

impl Right {
    /// Looks up an endpoint by its path template. An endpoint that is not declared requires an admin
    /// for all tenants, and is audited.
    #[must_use]
    pub fn of(method: &Method, path: &str) -> Self {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let audit = if method == Method::GET { Read } else { Change };
        let found = endpoints().find(|endpoint| endpoint.method == method && endpoint.path == path);
        found.map_or(Self::new(ADMIN, TenantScope::AllTenants, audit), |endpoint| endpoint.right)
    }

    /// Returns the right to change a top-level section of the configuration by any means. It is
    /// that of the section's own endpoint, or else that of the whole document. The latter includes
    /// `emergency`, because emergency calls override the policy of trunks.
    #[must_use]
    pub fn of_section(section: &str) -> Self {
        match section {
            "route" => ROUTES.write(),
            "trunk_group" => GROUPS.write(),
            "barring" => BARRINGS.write(),
            "fraud_rule" => FRAUD_RULES.write(),
            "deck" => put_deck::ENDPOINT.right,
            "limits" => set_limits::ENDPOINT.right,
            _ => set_config::ENDPOINT.right,
        }
    }
}
