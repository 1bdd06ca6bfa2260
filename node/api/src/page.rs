//! Paged lists.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PageView<T> {
    /// The items. A page may be shorter than requested, or empty, although `next` is set.
    pub items: Vec<T>,
    /// The next page's cursor; `null` at the end of the list.
    pub next: Option<String>,
}
