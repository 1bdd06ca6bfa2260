//! Route tests, and how a planned configuration would have routed the last hour's calls.

use holdline_derive::{View, endpoints};
use holdline_model::Name;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::operation::{RequestBody, status};
use crate::schema;

endpoints! {
    handler: RouteApi,
    tag: "configuration",

    /// Explain how a call would be routed, without placing it
    fn test_route(body: RouteTestBody) -> RouteTestView {
        route: POST "/v1/route-tests",
        roles: OPERATOR,
        // It can reveal a past call.
        audit: Read,
        body: RequestBody::json(
            r#"{"to": "+4969123", "trunk": "carrier-a"}"#,
            r#"send, for example, {"to": "+4969123"}"#,
        ),
        responses: [status(200, "The routing decisions")],
        problems: [NotFound, RecordsGone],
    }
}

/// A comparison of how the active and the planned configuration route the calls that ended in the
/// last hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReroutedView {
    /// The number of calls examined.
    pub calls: u64,
    /// Whether only a sample of the hour's calls was examined.
    pub sampled: bool,
    /// The number of calls whose first target would have been different.
    pub changed: u64,
    /// The 20 most frequent differences, most frequent first.
    pub moves: Vec<CallMoveView>,
}

/// Calls that would have been routed differently in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CallMoveView {
    /// The result under the active version: a trunk, `users`, or a rejection with its status.
    pub from: String,
    /// The result under the planned version.
    pub to: String,
    pub calls: u64,
}

/// The call to route. Either `to` or `cdr` is required.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteTestBody {
    /// The called number or SIP URI.
    pub to: Option<String>,
    /// The calling number or SIP URI; anonymous if omitted.
    pub from: Option<String>,
    /// The inbound trunk; if omitted, the call comes from a user.
    pub trunk: Option<String>,
    /// The tenant, if neither the trunk nor a known user determines it.
    pub tenant: Option<String>,
    /// The PoP where the call arrives; defaults to the responding node's.
    pub pop: Option<String>,
    /// The time of the call (RFC 3339); defaults to now.
    pub at: Option<String>,
    /// Additional header fields of the INVITE, each as `Name: value`.
    #[serde(default)]
    pub headers: Vec<String>,
    /// The id of a CDR or of its call. Omitted fields are taken from that CDR.
    pub cdr: Option<String>,
}

/// The result of a route test.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RouteTestView {
    /// The configuration version that was used.
    pub config_version: u64,
    /// The routing decisions, in order.
    pub steps: Vec<String>,
    /// The targets in the order in which they would be tried; empty if the call would be rejected.
    pub targets: Vec<RouteTargetView>,
    /// The limits that would apply.
    pub limits: Vec<String>,
    /// The SIP status if the call would be rejected; the last step gives the reason.
    pub status: Option<u16>,
}

/// A target of a route test.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema, View)]
pub struct RouteTargetView {
    /// The outbound trunk.
    #[view(column = "Trunk")]
    #[schema(value_type = schema::Name)]
    pub trunk: Name,
    /// The Request-URI.
    #[view(column = "Request-URI")]
    pub uri: String,
    /// The transport and destination address.
    #[view(column = "Address")]
    pub address: String,
    /// The header fields that would be sent, without Via, Call-ID, CSeq and tags.
    pub headers: Vec<String>,
}
