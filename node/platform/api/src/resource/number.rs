//! The number table: the telephone numbers (DIDs) of tenants, and where calls to them go.

use axum::body::Body;
use holdline_derive::{TenantQuery, View, endpoints};
use holdline_model::Name;
use holdline_model::number::NumberEntry;
pub use holdline_model::number::{MAX_NUMBER_TARGETS, NumberRange};
pub use holdline_routing::numbers::MAX_FILE_BYTES as MAX_NUMBER_FILE_BYTES;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::Raw;
use crate::operation::{RequestBody, Segment, SegmentForm, status};
use crate::page::PageView;
use crate::route::Reply;
use crate::schema;

const NUMBERS: Segment = Segment {
    description: "A number in E.164 form, or a range such as `+4930555100..+4930555149` or `+49305551XX`",
    example: "+4930555100",
    form: SegmentForm::Text,
};

endpoints! {
    handler: NumberApi,
    tag: "numbers",

    /// List numbers and ranges, shortest and lowest first
    fn list_numbers(query: NumberQuery) -> PageView<NumberView> {
        route: GET "/v1/numbers",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "A page")],
        command: "number list",
    }

    /// Import a number file atomically; numbers that it does not list stay as they are
    fn import_numbers(query: NumberChangeQuery, file: Body) -> NumbersChangedView {
        route: PATCH "/v1/numbers",
        roles: OPERATOR,
        audit: Change,
        body: RequestBody::csv("number,tenant,target\n+49305552XX,,pbx:alice@example.com\n")
            .description("A CSV or XLSX file with the columns number,tenant,target (docs/how-to/manage-numbers.md)"),
        responses: [status(200, "The changes")],
        problems: [InvalidNumbers, ConfirmationRequired, ChangeRejected],
    }

    /// Download the numbers as a file that can be imported again
    fn export_numbers(query: NumberExportQuery) -> Reply<Raw> {
        route: GET "/v1/numbers/export",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "One version of the table").content(&[("text/csv", schema::text)])],
        handler_filters: true,
    }

    /// Show the entry that has a number, or all numbers of a range
    fn show_number(#[path(NUMBERS)] id: String) -> NumberView {
        route: GET "/v1/numbers/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Read,
        responses: [status(200, "The entry")],
        problems: [NotFound],
        command: "number show",
    }

    /// Assign a number or range, or change its targets
    fn put_number(
        #[path(NUMBERS)] id: String,
        query: NumberChangeQuery,
        body: NumberBody,
    ) -> NumbersChangedView {
        route: PUT "/v1/numbers/{id}",
        roles: OPERATOR,
        scope: OwnTenant,
        audit: Change,
        body: RequestBody::json(
            r#"{"targets": ["user:alice@example.com", "+4915112345678"]}"#,
            r#"send, for example, {"targets": ["trunk:office"]}"#,
        ),
        responses: [status(200, "The changes")],
        problems: [InvalidNumbers, ConfirmationRequired, ChangeRejected],
    }

    /// Remove a number, or all numbers of a range
    fn remove_number(#[path(NUMBERS)] id: String, query: NumberChangeQuery) -> NumbersChangedView {
        route: DELETE "/v1/numbers/{id}",
        roles: OPERATOR,
        audit: Change,
        responses: [status(200, "The changes")],
        problems: [NotFound, InvalidNumbers, ConfirmationRequired, ChangeRejected],
    }
}

/// An entry of the number table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct NumberView {
    /// A number such as `+4930555100`, or a range such as `+4930555100..+4930555199`.
    #[view(tenant, column = "Number")]
    pub number: String,
    /// How many numbers the entry has.
    #[view(tenant, column = "Count")]
    pub count: u64,
    /// The tenant that owns them.
    #[view(tenant, column = "Tenant")]
    #[schema(value_type = schema::Name)]
    pub tenant: Name,
    /// Where calls go, in the order in which they are tried: `user:NAME@DOMAIN`, `pbx:NAME@DOMAIN`,
    /// `trunk:NAME`, `application:NAME` or `number:+NUMBER`.
    #[view(tenant, column = "Targets")]
    pub targets: Vec<String>,
}

impl From<NumberEntry<'_>> for NumberView {
    fn from(NumberEntry { range, tenant, targets }: NumberEntry<'_>) -> Self {
        let number = range.to_string();
        let targets = targets.iter().map(ToString::to_string).collect();
        Self { number, count: range.count(), tenant: tenant.into(), targets }
    }
}

/// The assignment of a number or range.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NumberBody {
    /// Where calls go, in the order in which they are tried: `user:NAME@DOMAIN`, `pbx:NAME@DOMAIN`,
    /// `trunk:NAME`, `application:NAME` or `+NUMBER`.
    #[serde(default)]
    pub targets: Vec<String>,
    /// Short for `targets` with one item. If both are given, this one is tried first.
    pub target: Option<String>,
    /// The tenant that owns the numbers; defaults to that of the targets, or to their present owner.
    pub tenant: Option<String>,
}

/// The result of a change to the number table. Each number of a range counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct NumbersChangedView {
    /// How many numbers are new.
    #[view(tenant)]
    pub added: u64,
    /// How many numbers have new targets.
    #[view(tenant)]
    pub changed: u64,
    /// How many numbers are removed.
    #[view(tenant)]
    pub removed: u64,
    /// How many of the given numbers were already assigned as requested.
    #[view(tenant)]
    pub unchanged: u64,
    /// The destructive effects, which need confirmation.
    #[view(tenant)]
    pub effects: Vec<String>,
    /// For an import, how the file was read, and its first rows.
    #[view(tenant)]
    #[serde(default)]
    pub understood: Vec<String>,
}

impl NumbersChangedView {
    /// Returns the counts as one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { added, changed, removed, unchanged, .. } = self;
        format!(
            "numbers: {added} added, {changed} changed, {removed} removed, {unchanged} unchanged"
        )
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NumberQuery {
    /// Only entries that have this number, or numbers of this range
    #[view(tenant)]
    pub number: Option<String>,
    /// Only entries of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
    /// Only entries that have this target, such as `trunk:office`; `user:` also matches `pbx:`
    #[view(tenant)]
    pub target: Option<String>,
    /// Maximum number of items
    #[view(tenant)]
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NumberExportQuery {
    /// Only entries of this tenant
    #[view(tenant)]
    pub tenant: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NumberChangeQuery {
    /// Return the result without applying the change
    #[serde(default)]
    pub dry_run: bool,
    /// Confirm that existing numbers are rerouted or removed
    #[serde(default)]
    pub yes: bool,
}
