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
mod config;
mod deck;
mod diagnostics;
mod event;
mod limits;
mod media;
mod member;
mod node;
mod number;
mod privacy;
mod protection;
mod retention;
mod route;
mod sink;
mod slot;
mod stats;
mod subscription;
mod tenant;
mod token;
mod trace;
mod trunk;
mod user;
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
pub use config::*;
pub use deck::*;
pub use diagnostics::*;
pub use event::*;
pub use limits::*;
pub use media::*;
pub use member::*;
pub use node::*;
pub use number::*;
pub use privacy::*;
pub use protection::*;
pub use retention::*;
pub use route::*;
pub use sink::*;
pub use slot::*;
pub use stats::*;
pub use subscription::*;
pub use tenant::*;
pub use token::*;
pub use trace::*;
pub use trunk::*;
pub use user::*;
pub use webhook::*;

use axum::http::Method;

use crate::endpoint::Endpoint;
use crate::rights::AuditRule::{Change, Read};
use crate::rights::{ADMIN, Right, TenantScope};

/// Returns all endpoints.
pub fn endpoints() -> impl Iterator<Item = Endpoint> {
    const DECLARED: &[&[Endpoint]] = &[
        alarm::ENDPOINTS,
        audit::ENDPOINTS,
        balance::ENDPOINTS,
        call::ENDPOINTS,
        call_control::ENDPOINTS,
        cdr::ENDPOINTS,
        cdr_summary::ENDPOINTS,
        cluster::ENDPOINTS,
        config::ENDPOINTS,
        deck::ENDPOINTS,
        diagnostics::ENDPOINTS,
        event::ENDPOINTS,
        limits::ENDPOINTS,
        member::ENDPOINTS,
        node::ENDPOINTS,
        number::ENDPOINTS,
        privacy::ENDPOINTS,
        protection::ENDPOINTS,
        retention::ENDPOINTS,
        route::ENDPOINTS,
        sink::ENDPOINTS,
        slot::ENDPOINTS,
        stats::ENDPOINTS,
        subscription::ENDPOINTS,
        tenant::ENDPOINTS,
        token::ENDPOINTS,
        trace::ENDPOINTS,
        trunk::ENDPOINTS,
        user::ENDPOINTS,
        webhook::ENDPOINTS,
    ];
    let resources = ResourceKind::ALL.into_iter().flat_map(ResourceKind::endpoints);
    DECLARED.iter().copied().flatten().cloned().chain(resources)
}

impl Right {
    /// Looks up an endpoint by its path template. An endpoint that is not declared requires an admin
    /// for all tenants, and is audited.
    #[must_use]
    pub fn of(method: &Method, path: &str) -> Self {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let audit = if method == Method::GET { Read } else { Change };
        let found = endpoints().find(|it| it.method == method && it.path == path);
        found.map_or(Self::new(ADMIN, TenantScope::AllTenants, audit), |it| it.right)
    }

    /// Returns the right to change a top-level section of the configuration by any means. It is
    /// that of the section's own endpoint, or else that of the whole document. The latter includes
    /// `emergency`, because emergency calls override the policy of trunks.
    #[must_use]
    pub fn of_section(section: &str) -> Self {
        match section {
            "route" => ROUTES.write,
            "trunk_group" => GROUPS.write,
            "barring" => BARRINGS.write,
            "fraud_rule" => FRAUD_RULES.write,
            "deck" => put_deck::ENDPOINT.right,
            "limits" => set_limits::ENDPOINT.right,
            _ => set_config::ENDPOINT.right,
        }
    }
}
