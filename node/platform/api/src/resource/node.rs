//! The responding node's own endpoints: the probes, metrics and the OpenAPI document.

use holdline_derive::{TenantQuery, endpoints};
use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

use crate::endpoint::Raw;
use crate::operation::status;
use crate::route::Reply;
use crate::schema::{self, BodySchema};

const PLAIN_TEXT: &[(&str, BodySchema)] = &[("text/plain", schema::text)];

endpoints! {
    handler: LocalNodeApi,
    tag: "node",

    /// Liveness probe
    fn livez() -> Reply<Raw> {
        route: GET "/livez",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        consistency: Local,
        authentication: Probe,
        responses: [
            status(200, "The node's loops are running, with or without a quorum").content(PLAIN_TEXT),
        ],
        problems: [Unavailable],
    }

    /// Readiness probe
    fn readyz(query: ReadyQuery) -> Reply<Raw> {
        route: GET "/readyz",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        consistency: Local,
        authentication: Probe,
        responses: [
            status(200, "The node is ready").content(PLAIN_TEXT),
            status(503, "The node is not ready").content(PLAIN_TEXT),
        ],
        problems: [BadRequest, Unavailable],
    }

    /// Export metrics in the Prometheus text format
    fn metrics() -> Reply<Raw> {
        route: GET "/metrics",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        authentication: Optional,
        responses: [status(200, "All metrics").content(PLAIN_TEXT)],
        handler_filters: true,
    }

    /// Download the OpenAPI document
    fn openapi() -> Reply<Raw> {
        route: GET "/v1/openapi.json",
        roles: ANY,
        scope: OwnTenant,
        audit: Never,
        consistency: Local,
        responses: [
            status(200, "The OpenAPI document").content(&[("application/json", schema::object)]),
        ],
        handler_filters: true,
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReadyQuery {
    /// List each check
    #[param(example = "")]
    pub verbose: Option<String>,
    /// Also fail while the node is fetching old CDRs, which calls do not need
    #[param(example = "")]
    pub cdrs: Option<String>,
}
