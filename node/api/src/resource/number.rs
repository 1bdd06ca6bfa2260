//! The number table: the telephone numbers (DIDs) of tenants, and where calls to them go.

use holdline_model::number::NumberEntry;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::endpoint::{Raw, declare};
use crate::page::PageView;

declare! {
    list_numbers() ?NumberQuery -> PageView<NumberView>:
        GET "/v1/numbers", OPERATOR, OwnTenant, Read;
    import_numbers() ?NumberChangeQuery -> NumbersChangedView:
        PATCH "/v1/numbers", OPERATOR, AllTenants, Change;
    export_numbers() ?NumberExportQuery -> Raw:
        GET "/v1/numbers/export", OPERATOR, OwnTenant, Read;
    show_number(id: &str) -> NumberView: GET "/v1/numbers/{id}", OPERATOR, OwnTenant, Read;
    put_number(id: &str) ?NumberChangeQuery +NumberBody -> NumbersChangedView:
        PUT "/v1/numbers/{id}", OPERATOR, OwnTenant, Change;
    remove_number(id: &str) ?NumberChangeQuery -> NumbersChangedView:
        DELETE "/v1/numbers/{id}", OPERATOR, AllTenants, Change;
}

/// An entry of the number table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NumberView {
    /// A number such as `+4930555100`, or a range such as `+4930555100..+4930555199`.
    pub number: String,
    /// How many numbers the entry has.
    pub count: u64,
    /// The tenant that owns them.
    pub tenant: String,
    /// Where calls go: `user:NAME@DOMAIN`, `pbx:NAME@DOMAIN`, `trunk:NAME`, `application:NAME` or
    /// `number:+NUMBER`.
    pub target: String,
}

impl From<NumberEntry<'_>> for NumberView {
    fn from(NumberEntry { range, tenant, target }: NumberEntry<'_>) -> Self {
        let (number, target) = (range.to_string(), target.to_string());
        Self { number, count: range.count(), tenant: tenant.to_owned(), target }
    }
}

/// The assignment of a number or range.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NumberBody {
    /// Where calls go: `user:NAME@DOMAIN`, `pbx:NAME@DOMAIN`, `trunk:NAME`, `application:NAME` or
    /// `number:+NUMBER`.
    pub target: String,
    /// The tenant that owns the numbers; defaults to the target's, or to their present owner.
    pub tenant: Option<String>,
}

/// The result of a change to the number table. Each number of a range counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NumbersChangedView {
    /// How many numbers are new.
    pub added: u64,
    /// How many numbers have a new target.
    pub changed: u64,
    /// How many numbers are removed.
    pub removed: u64,
    /// How many of the given numbers were already assigned as requested.
    pub unchanged: u64,
    /// The destructive effects, which need confirmation.
    pub effects: Vec<String>,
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

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NumberQuery {
    /// Only entries that have this number, or numbers of this range
    pub number: Option<String>,
    /// Only entries of this tenant
    pub tenant: Option<String>,
    /// Only entries with this target, such as `trunk:office`; `user:` also matches `pbx:`
    pub target: Option<String>,
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    pub cursor: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct NumberExportQuery {
    /// Only entries of this tenant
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
