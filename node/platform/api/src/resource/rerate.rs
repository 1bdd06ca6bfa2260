//! Past calls, priced again: Holdline's own under other prices, and another switch's under Holdline's.

use axum::body::Body;
use holdline_derive::{View, endpoints};
use holdline_model::{Currency, Money, Name};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::operation::{RequestBody, status};
use crate::schema;
use crate::time::Timestamp;

/// The maximum size of a file of another switch's CDRs.
pub const MAX_CDR_FILE_BYTES: usize = 256 << 20;

endpoints! {
    handler: RerateApi,
    tag: "cdrs",

    /// Price past calls under the active configuration, another deck or another configuration
    ///
    /// No CDR is changed. With `book`, each tenant's balance is adjusted by what has not yet been booked for the month, so the request can be repeated.
    fn rerate_cdrs(body: RerateBody) -> ReratedView {
        route: POST "/v1/cdrs/rerate",
        roles: OPERATOR,
        audit: Change,
        body: RequestBody::json(r#"{"month": "2026-12"}"#, r#"send, for example, {"month": "2026-12", "deck": "retail"}"#),
        responses: [status(200, "The differences by tenant")],
        problems: [NotFound, InvalidConfig, ConfirmationRequired, ChangeRejected, KeyReused],
    }

    /// Report where Holdline would have routed or priced the calls of another switch differently
    fn compare_cdrs(query: CompareQuery, file: Body) -> ComparedView {
        route: POST "/v1/cdrs/compare",
        roles: OPERATOR,
        audit: Read,
        body: RequestBody::csv("start,caller,callee,seconds,price\n2026-12-01 08:00:00,+4930555100,+4969123456,61,0.02\n")
            .description("A CSV or XLSX file with a header (docs/how-to/check-prices.md)"),
        responses: [status(200, "The differences")],
        problems: [InvalidFile],
    }
}

/// Which calls are priced again, and under which prices.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RerateBody {
    /// The calls that ended in this month of the billing time zone, such as `2026-12`.
    pub month: Option<String>,
    /// Without `month`: the calls that ended at or after this time. The default is 30 days ago.
    pub from: Option<String>,
    /// Without `month`: the calls that ended before this time.
    pub to: Option<String>,
    /// Only this tenant's calls.
    pub tenant: Option<String>,
    /// The deck that prices the outgoing calls, in place of each tenant's sell deck.
    pub deck: Option<String>,
    /// A configuration document in TOML, in place of the active one.
    pub config: Option<String>,
    /// Adjust the balances. It requires `month`.
    pub book: bool,
    /// Confirm the adjustments.
    pub yes: bool,
}

/// The result of pricing calls again.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReratedView {
    /// The start of the period.
    pub from: Timestamp,
    /// Its end (exclusive).
    pub to: Timestamp,
    /// One row per tenant and currency.
    pub rows: Vec<ReratedRowView>,
    /// Why some calls are missing; `null` if none is.
    pub incomplete: Option<String>,
}

/// The answered calls of one tenant, under both prices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct ReratedRowView {
    #[view(column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The number of CDRs.
    #[view(column = "Calls")]
    pub calls: u64,
    /// How many of them have another price.
    #[view(column = "Changed")]
    pub changed: u64,
    /// How many have no new price, because there is no rate for their number, time or currency. They
    /// count with the old one.
    #[view(column = "No rate")]
    pub unpriced: u64,
    /// The sum of the CDRs' prices.
    #[view(column = "Price")]
    #[schema(value_type = schema::Money)]
    pub price: Money,
    /// The sum of the new prices.
    #[view(column = "New price")]
    #[schema(value_type = schema::Money)]
    pub new_price: Money,
    /// `new_price` minus `price`.
    #[view(column = "Difference")]
    #[schema(value_type = schema::Money)]
    pub difference: Money,
    /// The sum of the CDRs' costs.
    #[view(column = "Cost")]
    #[schema(value_type = schema::Money)]
    pub cost: Money,
    /// What the same carriers would have charged.
    #[view(column = "New cost")]
    #[schema(value_type = schema::Money)]
    pub new_cost: Money,
    /// What this request has added to the balance; `null` without `book`.
    #[view(column = "Booked")]
    #[schema(value_type = Option<schema::Money>)]
    pub booked: Option<Money>,
    /// The currency of the amounts.
    #[view(column = "Currency")]
    #[schema(value_type = Option<schema::Currency>)]
    pub currency: Option<Currency>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CompareQuery {
    /// The tenant of the rows that name neither a tenant nor an inbound trunk; defaults to `default`
    pub tenant: Option<String>,
    /// The inbound trunk of those rows
    pub trunk_in: Option<String>,
}

/// Another switch's calls, beside what Holdline would have done.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ComparedView {
    /// How the file was read, and its first rows.
    pub understood: Vec<String>,
    /// One row per tenant.
    pub rows: Vec<ComparedRowView>,
    /// The first 1,000 calls that differ.
    pub differences: Vec<CallDifferenceView>,
}

/// The calls of one tenant in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct ComparedRowView {
    #[view(column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The number of rows.
    #[view(column = "Calls")]
    pub calls: u64,
    /// How many Holdline would have rejected.
    #[view(column = "Rejected")]
    pub rejected: u64,
    /// How many it would have offered to another trunk first.
    #[view(column = "Other trunk")]
    pub rerouted: u64,
    /// How many it would have priced differently, by more than rounding.
    #[view(column = "Other price")]
    pub repriced: u64,
    /// The sum of the file's prices.
    #[view(column = "Price in file")]
    #[schema(value_type = schema::Money)]
    pub price: Money,
    /// The sum of Holdline's.
    #[view(column = "Holdline's price")]
    #[schema(value_type = schema::Money)]
    pub new_price: Money,
}

/// A call that Holdline would have handled differently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CallDifferenceView {
    /// The line of the file.
    #[view(column = "Line")]
    pub line: u32,
    #[view(column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// The called number.
    #[view(column = "To")]
    pub callee: String,
    /// What differs, in words.
    #[view(column = "Difference")]
    pub difference: String,
}
