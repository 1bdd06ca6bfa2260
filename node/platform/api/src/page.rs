//! Paged lists.

use holdline_derive::TenantQuery;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::restrict::{Restrict, TenantFilter};

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PageView<T> {
    /// The items. A page may be shorter than requested, or empty, although `next` is set.
    pub items: Vec<T>,
    /// The next page's cursor; `null` at the end of the list.
    pub next: Option<String>,
}

impl<T: Restrict> Restrict for PageView<T> {
    fn restrict(&mut self, tenant: &TenantFilter) {
        self.items.restrict(tenant);
    }
}

/// The parameters of a list that has no filters.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams, TenantQuery)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PagingQuery {
    /// Maximum number of items
    #[param(minimum = 1, maximum = 1000, default = 100)]
    #[view(tenant)]
    pub limit: Option<usize>,
    /// `next` from the previous page
    #[view(tenant)]
    pub cursor: Option<String>,
}
